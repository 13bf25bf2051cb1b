package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/api"
)

const (
	importTableBytes = 64 << 20 // target size of the tables that an import writes
	importLevel      = 6        // the lowest level, where tables fit because their range is empty
	exportStep       = 1 << 12  // rows between checks of the context
	shardKeySize     = 1 + 4    // kind and shard, which exported keys omit
)

// ExportShard calls fn for every row of a shard, in ascending order of keys, until fn returns an
// error. It skips the change feed. A key omits the shard, so that the row can be imported into
// another shard. A value has its stored form, with its checksum, which ExportShard has verified.
// The key and the value are valid only during fn.
func (r Reader) ExportShard(ctx context.Context, shard uint32, fn func(key, value []byte) error) error {
	if err := r.users.enter(); err != nil {
		return err
	}
	defer r.users.leave()
	prefix := kindPrefix(kindShard, shard)
	it, err := r.r.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: prefixEnd(prefix)})
	if err != nil {
		return fmt.Errorf("export shard %d: %w", shard, err)
	}
	n := 0
	for valid := it.First(); valid && err == nil; {
		if n%exportStep == 0 && ctx.Err() != nil {
			err = fmt.Errorf("export shard %d: %w", shard, context.Cause(ctx))
			break
		}
		n++
		key := it.Key()
		if len(key) > shardKeySize && key[shardKeySize] == subChange {
			valid = it.SeekGE(prefixEnd(shardPrefix(shard, subChange)))
			continue
		}
		value, valueErr := it.ValueAndErr()
		if valueErr == nil {
			valueErr = CheckExported(key[shardKeySize:], value)
		}
		if valueErr != nil {
			err = fmt.Errorf("read %s: %w", keyText(key), valueErr)
			break
		}
		err = fn(key[shardKeySize:], value)
		valid = it.Next()
	}
	return closeIter(it, err)
}

// PointEdit returns the row that a point of this version has in an export, or false to leave the
// point out. It may change the payload and the expiry, and remove vectors. It must not modify the
// memory of the row, and must return the same each time.
type PointEdit func(id api.PointID, row PointRow, version uint64) (edited PointRow, keep bool, err error)

// ExportEdited is like ExportShard, but exports the points as edit returns them. It leaves out all
// postings, because they describe the stored payloads.
func (r Reader) ExportEdited(ctx context.Context, shard uint32, edit PointEdit, fn func(key, value []byte) error) error {
	x := editedShard{Reader: r, shard: shard, edit: edit, changed: map[uint32]uint64{}}
	return r.ExportShard(ctx, shard, func(key, value []byte) (err error) {
		var k parsedKey
		switch k.parseShard(key); k.sub { // ExportShard has checked the key
		case subPosting:
			return nil
		case subPoint:
			value, err = x.pointValue(k.id, value)
		default:
			value, err = x.slotValue(&k, value)
		}
		if err != nil || value == nil {
			return err
		}
		return fn(key, value)
	})
}

// editedShard edits the rows of an export. It relies on their order: points come before slots and
// vectors.
type editedShard struct {
	Reader
	shard uint32
	edit  PointEdit
	// changed is a bit set of the slots whose own row or vectors change. Their points are edited
	// again for each of these rows, because all edited rows may not fit in memory.
	changed map[uint32]uint64
}

// pointValue returns the value to export for a point, or nil.
func (x *editedShard) pointValue(id api.PointID, value []byte) ([]byte, error) {
	row, err := decodePoint(value)
	if err != nil {
		return nil, err
	}
	slot, _, err := x.Slot(x.shard, row.Slot)
	if err != nil {
		return nil, err
	}
	edited, keep, err := x.edit(id, row, slot.Version)
	if !keep || edited.Expires != row.Expires || len(edited.Vectors) != len(row.Vectors) {
		x.changed[row.Slot/64] |= 1 << (row.Slot % 64)
	}
	if err != nil || !keep {
		return nil, err
	}
	return encodePoint(nil, edited), nil
}

// slotValue returns the value to export for a slot or one of its vectors, or nil.
func (x *editedShard) slotValue(k *parsedKey, value []byte) ([]byte, error) {
	if x.changed[k.slot/64]&(1<<(k.slot%64)) == 0 {
		return value, nil
	}
	slot, _, err := x.Slot(x.shard, k.slot)
	if err != nil {
		return nil, err
	}
	row, _, err := x.Point(x.shard, slot.ID)
	if err != nil {
		return nil, err
	}
	row, keep, err := x.edit(slot.ID, row, slot.Version)
	switch {
	case err != nil || !keep:
		return nil, err
	case k.sub == subSlot:
		slot.Expires, slot.Vectors = row.Expires, row.Vectors
		return encodeSlot(nil, slot), nil
	case slices.Contains(row.Vectors, k.number):
		return value, nil
	}
	return nil, nil
}

// CheckExported returns an error unless key and value could come from ExportShard: a known kind of
// key outside the change feed, and a value with a valid checksum.
func CheckExported(key, value []byte) error {
	var k parsedKey
	if !k.parseShard(key) || k.sub == subChange {
		return fmt.Errorf("%w: key % x is not one of a shard's rows", ErrDamaged, key[:min(len(key), 64)])
	}
	_, err := unseal(value)
	return err
}

// PostingField returns the number of the payload index to which a posting belongs. It gets a key
// from ExportShard, and returns false if the key does not belong to a posting.
func PostingField(key []byte) (field uint16, ok bool) {
	if key[0] != subPosting {
		return 0, false
	}
	return binary.BigEndian.Uint16(key[1:]), true
}

// ShardsWithRows calls fn for every shard that has a row, in ascending order. It costs one seek per
// shard.
func (r Reader) ShardsWithRows(fn func(shard uint32) error) (err error) {
	if err := r.users.enter(); err != nil {
		return err
	}
	defer r.users.leave()
	prefix := []byte{kindShard}
	it, err := r.r.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: prefixEnd(prefix)})
	if err != nil {
		return fmt.Errorf("list shards: %w", err)
	}
	defer func() { err = closeIter(it, err) }()
	for valid := it.First(); valid; {
		key := it.Key()
		if len(key) < shardKeySize {
			return fmt.Errorf("list shards: %s: %w", keyText(key), ErrDamaged)
		}
		shard := binary.BigEndian.Uint32(key[1:])
		if err := fn(shard); err != nil {
			return err
		}
		end := prefixEnd(kindPrefix(kindShard, shard))
		valid = it.SeekGE(end)
	}
	return nil
}

// Sync returns when all earlier commits are durable.
func (s *Store) Sync() error {
	if err := s.users.enter(); err != nil {
		return err
	}
	defer s.users.leave()
	err := s.failure()
	if err == nil {
		err = s.db.LogData(nil, pebble.Sync) // an empty batch would sync nothing
	}
	if err == nil {
		err = s.failure()
	}
	if err != nil {
		return fmt.Errorf("sync: %w", err)
	}
	return nil
}

// SyncAndTrim makes all earlier commits durable and removes the entries of the shard's change feed
// whose index is at most upTo.
func (s *Store) SyncAndTrim(shard uint32, upTo uint64) error {
	b := s.NewBatch()
	b.TrimChanges(shard, upTo)
	if err := b.CommitUnsynced(); err != nil {
		return err
	}
	return s.Sync() // the batch may be empty, and Pebble syncs nothing for such a batch
}

// DiskAvailable returns how many bytes this process can still write to the disk of a directory. It
// returns false if that is unknown. It always uses the operating system's file system.
func DiskAvailable(dir string) (bytes uint64, ok bool) { return available(vfs.Default, dir) }

// DiskAvailable returns how many bytes are left on the disk of the data directory, or false if that
// is unknown.
func (s *Store) DiskAvailable() (bytes uint64, ok bool) { return available(s.fs, s.dir) }

func available(fsys vfs.FS, dir string) (bytes uint64, ok bool) {
	usage, err := fsys.GetDiskUsage(dir)
	return usage.AvailBytes, err == nil
}

// Import adds the rows of new shards to the database, all at once. It writes tables next to the
// live data, and Commit links them into the database. So the rows bypass the write-ahead log and
// the memory tables, and delay no commits. Only one goroutine may use an Import.
type Import struct {
	store      *Store
	versionMax uint64
	tables     []string // temporary files; all are complete, except the last one while writer is set
	writer     *sstable.Writer
	written    int    // bytes of rows in the current table
	last       []byte // the previous key
	rows       uint64
}

// NewImport starts an import. It lowers the versions of slots to at most versionMax. A version is
// an index in this store's log, and the index of every future log entry must be higher than the
// versions of all rows. The caller must close the import.
func (s *Store) NewImport(versionMax uint64) *Import {
	return &Import{store: s, versionMax: versionMax}
}

// Add adds a row that ExportShard has returned. Rows must come in ascending order of shard and key,
// and the shards must not have any rows yet.
func (i *Import) Add(shard uint32, key, value []byte) error {
	if err := CheckExported(key, value); err != nil {
		return fmt.Errorf("import into shard %d: %w", shard, err)
	}
	full := append(kindPrefix(kindShard, shard), key...)
	if bytes.Compare(full, i.last) <= 0 {
		return fmt.Errorf("import %s: %w: it does not follow %s", keyText(full), ErrDamaged, keyText(i.last))
	}
	i.last = full
	if key[0] == subSlot {
		row, err := decodeSlot(value)
		if err != nil {
			return fmt.Errorf("import %s: %w", keyText(full), err)
		}
		if row.Version > i.versionMax {
			row.Version = i.versionMax
			value = encodeSlot(nil, row)
		}
	}
	if i.written >= importTableBytes {
		if err := i.finishTable(); err != nil {
			return err
		}
	}
	if i.writer == nil {
		if err := i.beginTable(); err != nil {
			return err
		}
	}
	i.written += len(full) + len(value)
	i.rows++
	if err := i.writer.Set(full, value); err != nil {
		return fmt.Errorf("import %s: %w", keyText(full), err)
	}
	return nil
}

func (i *Import) beginTable() error {
	if err := i.store.users.enter(); err != nil {
		return err
	}
	defer i.store.users.leave()
	s := i.store
	if err := s.failure(); err != nil {
		return err
	}
	path := s.path(fmt.Sprintf("%s%d-import.sst", tempPrefix, s.tempFiles.Add(1)))
	file, err := s.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("create table of import: %w", err)
	}
	i.tables = append(i.tables, path)
	file = vfs.NewSyncingFile(file, vfs.SyncingFileOptions{BytesPerSync: fileSyncBytes})
	options := s.options.MakeWriterOptions(importLevel, s.db.TableFormat())
	i.writer = sstable.NewWriter(objstorageprovider.NewFileWritable(file), options)
	return nil
}

// finishTable completes and syncs the current table.
func (i *Import) finishTable() error {
	if i.writer == nil {
		return nil
	}
	err := i.writer.Close()
	i.writer, i.written = nil, 0
	if err != nil {
		return fmt.Errorf("write table of import: %w", err)
	}
	return nil
}

// Commit adds the rows to the database. When it returns, all of them are visible and durable. After
// an error or a crash, the database has either all of them or none.
func (i *Import) Commit() error {
	if err := i.store.users.enter(); err != nil {
		return err
	}
	defer i.store.users.leave()
	if err := i.finishTable(); err != nil {
		return err
	}
	if err := i.store.failure(); err != nil {
		return err
	}
	if len(i.tables) == 0 {
		return nil
	}
	// Pebble links the files into its own folder, and then removes the temporary files. After an
	// error, Close removes the files that remain.
	if err := i.store.db.Ingest(context.Background(), i.tables); err != nil {
		return fmt.Errorf("import %d rows: %w", i.rows, err)
	}
	return i.store.failure()
}

// Close discards the import. After a commit it does nothing.
func (i *Import) Close() error {
	err := i.finishTable()
	for _, path := range i.tables {
		if removeErr := i.store.fs.Remove(path); !errors.Is(removeErr, fs.ErrNotExist) {
			err = errors.Join(err, removeErr)
		}
	}
	i.tables = nil
	return err
}
