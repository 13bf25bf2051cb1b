package durable

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// A damaged table is repaired before Pebble sees it: readable.Open returns a copy that contains
// only the readable blocks. Pebble then merges the copy with the other tables as usual. So the
// newest readable version of each row wins, and deletions count. Iterators of Pebble could not do
// that, because they stop at the first bad block of any table.

// Damages checks all tables of a database that OpenDamaged has opened with a scratch folder. It
// returns the ranges of rows that are damaged. Iterators skip the damaged rows.
func (db *DB) Damages(ctx context.Context) ([]*Damage, error) {
	if db.view == nil || db.view.scratch == "" {
		return nil, nil
	}
	levels, err := db.SSTables()
	if err != nil {
		return nil, err
	}
	var all []*Damage
	for _, t := range slices.Concat(levels...) {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		r, err := db.view.table(db.view.PathJoin(db.dir, t.BackingSSTNum.String()+TableSuffix))
		if err != nil {
			return nil, err
		}
		for _, lost := range r.lost {
			d, rows := *lost, *lost.Rows
			if rows.First == nil {
				rows.First = t.Smallest.UserKey
			}
			if rows.Last == nil {
				rows.Last = t.Largest.UserKey
			}
			d.Rows = &rows
			all = append(all, &d)
		}
	}
	return all, nil
}

// repaired says where the readable rows of a table are.
type repaired struct {
	path string // that of the table itself if it is intact
	lost []*Damage
}

// table checks the table at path. If it is damaged, table copies what can be read.
func (f *readable) table(path string) (repaired, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if r, ok := f.tables[path]; ok {
		return r, nil
	}
	r := repaired{path: path}
	if cause := checkTable(f.FS, path, f.options); cause != nil {
		r.path = f.PathJoin(f.scratch, f.PathBase(path))
		c := tableCopy{path: path, cause: cause, options: f.options}
		if err := c.copy(f.FS, r.path); err != nil {
			return r, fmt.Errorf("copy what can be read of %s: %w", path, err)
		}
		r.lost = c.lost
	}
	if f.tables == nil {
		f.tables = make(map[string]repaired)
	}
	f.tables[path] = r
	return r, nil
}

// checkTable returns an error if a block of a table cannot be read.
func checkTable(fsys vfs.FS, path string, o *pebble.Options) error {
	file, err := fsys.Open(path, vfs.SequentialReadsOption)
	if err != nil {
		return err
	}
	r, err := openTable(file, o)
	if err != nil {
		return err
	}
	return errors.Join(r.ValidateBlockChecksums(), r.Close())
}

// openTable returns a reader of a table. The reader owns the file.
func openTable(file vfs.File, o *pebble.Options) (*sstable.Reader, error) {
	readable, err := sstable.NewSimpleReadable(file)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return sstable.NewReader(context.Background(), readable, o.MakeReaderOptions()) // closes the file if it fails
}

// tableCopy copies the readable blocks of a damaged table.
type tableCopy struct {
	path    string
	cause   error // why the table is damaged
	options *pebble.Options
	b       []byte // contents of the table
	lost    []*Damage
}

// lose records that rows from first to last cannot be read. nil means the first or last row of the
// table.
func (c *tableCopy) lose(err error, first, last []byte) {
	c.lost = append(c.lost, &Damage{Path: c.path, Table: fmt.Sprintf("%s: %v", c.path, err),
		Rows: &KeyRange{slices.Clone(first), slices.Clone(last)}})
}

func (c *tableCopy) copy(fsys vfs.FS, to string) (err error) {
	if c.b, err = contents(fsys, c.path); err != nil {
		return err
	}
	if err := fsys.MkdirAll(fsys.PathDir(to), 0o700); err != nil {
		return err
	}
	file, err := fsys.Create(to, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	w := sstable.NewRawWriter(objstorageprovider.NewFileWritable(file),
		c.options.MakeWriterOptions(0, c.options.FormatMajorVersion.MaxTableFormat()))
	defer func() { err = errors.Join(err, w.Close()) }()

	r, readErr := openTable(vfs.NewMemFile(c.b), c.options)
	if readErr != nil {
		c.lose(fmt.Errorf("if ranges of rows were deleted, they may be back: %w", readErr), nil, nil)
		return c.rows(w, nil)
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if err := c.deletions(w, r); err != nil {
		return err
	}
	return c.rows(w, r)
}

// deletions copies the range deletions.
func (c *tableCopy) deletions(w sstable.RawWriter, r *sstable.Reader) error {
	spans, err := r.NewRawRangeDelIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if err != nil {
		c.lose(fmt.Errorf("ranges of rows that were deleted may be back: %w", err), nil, nil)
		return nil
	}
	if spans == nil {
		return nil
	}
	defer spans.Close()
	span, err := spans.First()
	for ; span != nil && err == nil; span, err = spans.Next() {
		if err := w.EncodeSpan(*span); err != nil {
			return err
		}
	}
	return err
}

// rows copies the rows of all readable blocks. r is nil if the table cannot be opened.
func (c *tableCopy) rows(w sstable.RawWriter, r *sstable.Reader) error {
	blocks, bad := c.blocks(r)
	var last []byte // the last key that was copied
	var gap error   // why the blocks since then cannot be read
	for _, at := range blocks {
		it, err := c.block(at)
		if err != nil {
			gap = err
			continue
		}
		for kv := it.First(); kv != nil; kv = it.Next() {
			if gap != nil {
				c.lose(gap, last, kv.K.UserKey)
				gap = nil
			}
			value, _, err := kv.Value(nil)
			if err == nil {
				err = w.Add(kv.K, value, false)
			}
			if err != nil {
				return err
			}
			last = append(last[:0], kv.K.UserKey...)
		}
	}
	if gap = errors.Join(gap, bad); gap != nil {
		c.lose(gap, last, nil)
	}
	return nil
}

// blocks returns the places of the data blocks. If some at the end may be missing, it also returns
// an error.
func (c *tableCopy) blocks(r *sstable.Reader) ([]block.Handle, error) {
	total := -1 // number of blocks; -1: unknown
	if r != nil {
		if layout, err := r.Layout(); err == nil {
			var all []block.Handle
			for _, at := range layout.Data {
				all = append(all, at.Handle)
			}
			return all, nil
		}
		if properties, err := r.ReadPropertiesBlock(context.Background(), nil); err == nil {
			total = int(properties.NumDataBlocks)
		}
	}
	// The index is damaged. The data blocks come first in a table, one right after the other, so
	// their checksums show where each ends. This finds no blocks after a damaged one.
	var all []block.Handle
	for start := 0; len(all) != total; {
		size, ok := tableBlockSize(c.b[start:])
		at := block.Handle{Offset: uint64(start), Length: uint64(size)}
		if !ok {
			return all, c.cause
		}
		if _, err := c.block(at); err != nil {
			return all, nil // the index begins here
		}
		all = append(all, at)
		start += size + block.TrailerLen
	}
	return all, nil
}

// tableBlockSize finds out how long the block at the start of b is, without its trailer. The
// trailer is a byte for the compression and a checksum.
func tableBlockSize(b []byte) (size int, ok bool) {
	sum := ^uint32(0)
	for ; size+block.TrailerLen <= len(b); size++ {
		sum = castagnoli[byte(sum)^b[size]] ^ sum>>8
		if size > 0 && mask(^sum) == binary.LittleEndian.Uint32(b[size+1:]) {
			return size, true
		}
	}
	return 0, false
}

// block returns an iterator over the rows of a data block.
func (c *tableCopy) block(at block.Handle) (*colblk.DataBlockIter, error) {
	end := at.Offset + at.Length
	if end+block.TrailerLen > uint64(len(c.b)) {
		return nil, fmt.Errorf("block at byte %d is behind the end of the file", at.Offset)
	}
	raw := c.b[at.Offset : end+block.TrailerLen]
	if err := block.ValidateChecksum(block.ChecksumTypeCRC32c, raw, at); err != nil {
		return nil, err
	}
	compression, raw := block.CompressionIndicator(raw[at.Length]), raw[:at.Length]
	rows := slices.Clone(raw) // aligned, as Pebble requires
	if compression != block.NoCompressionIndicator {
		size, err := block.DecompressedLen(compression, raw)
		if err != nil {
			return nil, err
		}
		rows = make([]byte, size)
		if err := block.DecompressInto(compression, raw, rows); err != nil {
			return nil, err
		}
	}
	schema := c.options.KeySchemas[c.options.KeySchema]
	start := int(schema.HeaderSize) + blockHeaderSize
	if len(rows) < int(colblk.HeaderSize(0, uint32(start))) {
		return nil, fmt.Errorf("block at byte %d is too short", at.Offset)
	}
	header := colblk.DecodeHeader(rows[start:])
	if header.Version != colblk.Version1 || int(header.Columns) != len(schema.ColumnTypes)+blockColumns || header.Rows == 0 {
		return nil, fmt.Errorf("block at byte %d has no rows", at.Offset)
	}
	var decoder colblk.DataBlockDecoder
	decoder.Init(schema, rows)
	it := &colblk.DataBlockIter{}
	it.InitOnce(schema, c.options.Comparer, nil) // nil: we keep all values in the data blocks
	return it, it.Init(&decoder, block.NoTransforms)
}

// These constants describe a data block of Pebble. The key schema adds to both.
const (
	blockHeaderSize = 4 // bytes before the general header of blocks
	blockColumns    = 5 // columns apart from those of the key
)

// contents returns the contents of a file, with zeros where the disk cannot read it.
func contents(fsys vfs.FS, path string) (b []byte, err error) {
	f, err := fsys.Open(path, vfs.SequentialReadsOption)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	b = make([]byte, info.Size())
	if _, err := f.ReadAt(b, 0); err == nil || errors.Is(err, io.EOF) {
		return b, nil
	}
	const sector = 4 << 10
	for start := 0; start < len(b); start += sector {
		part := b[start:min(start+sector, len(b))]
		if _, err := f.ReadAt(part, int64(start)); err != nil && !errors.Is(err, io.EOF) {
			clear(part)
		}
	}
	return b, nil
}
