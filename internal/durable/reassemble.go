package durable

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// reassemble opens a database without its manifest. It copies the rows of all tables and logs to a
// new database, in a subfolder of scratch. It adds everything that it cannot read to damages.
// Without the manifest, it cannot tell which tables are obsolete. So a row that was deleted
// recently may reappear.
func reassemble(dir, scratch string, view *readable, damages *[]*Damage) (db *DB, err error) {
	a := assembler{fs: view, dir: dir, options: view.options, damages: damages}
	names, err := a.fs.List(dir)
	if err != nil {
		return nil, err
	}
	versions, err := a.create(a.fs.PathJoin(scratch, "versions"))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, versions.Close()) }()
	a.versions = versions.DB
	if err := a.read(names); err != nil {
		return nil, err
	}
	if db, err = a.create(a.fs.PathJoin(scratch, "rows")); err != nil {
		return nil, err
	}
	if err := a.newest(db.DB); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

type assembler struct {
	fs       *readable
	dir      string
	options  *pebble.Options
	versions *pebble.DB // all versions of each key from the tables and logs, see versionKey
	erased   []erasure
	damages  *[]*Damage
}

// erasure is a range deletion. It deletes all older versions of the keys in [start, end).
type erasure struct {
	start, end []byte
	sequence   uint64
}

func (a *assembler) create(dir string) (*DB, error) {
	o := *a.options
	o.ReadOnly, o.ErrorIfNotExists = false, false
	if err := MakeDir(a.fs, a.fs.PathDir(dir)); err != nil {
		return nil, err
	}
	return Open(dir, &o)
}

// read copies the contents of all tables and logs to versions.
func (a *assembler) read(names []string) error {
	for _, name := range names {
		var err error
		path := a.fs.PathJoin(a.dir, name)
		if number, ok := strings.CutSuffix(name, TableSuffix); ok {
			file, parseErr := strconv.ParseUint(number, 10, 64)
			if parseErr != nil {
				continue
			}
			if err = a.table(path, file); err == nil {
				*a.damages = append(*a.damages, a.fs.tables[path].lost...)
			}
		} else if log, ok := logOf(name); ok && log&manifestBit == 0 {
			err = a.log(path, log)
		}
		if pebble.IsCorruptionError(err) {
			*a.damages = append(*a.damages, &Damage{Path: path, Table: fmt.Sprintf("%s: %v", path, err)})
			continue
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// versionKey returns the key under which a.versions stores one version of a key. All versions of a
// key are adjacent, newest first. If two versions have the same sequence number, the one from the
// file with the higher number is newer.
func versionKey(key []byte, sequence, file uint64) []byte {
	b := make([]byte, 0, len(key)+20)
	b = binary.BigEndian.AppendUint32(b, uint32(len(key)))
	b = append(b, key...)
	b = binary.BigEndian.AppendUint64(b, math.MaxUint64-sequence)
	return binary.BigEndian.AppendUint64(b, math.MaxUint64-file)
}

func splitVersionKey(b []byte) (key []byte, sequence uint64) {
	key = b[4:][:binary.BigEndian.Uint32(b)]
	return key, math.MaxUint64 - binary.BigEndian.Uint64(b[4+len(key):])
}

// note records one version of a key: a value or a deletion.
func (a *assembler) note(kind pebble.InternalKeyKind, key, value []byte, sequence, file uint64) error {
	switch kind {
	case pebble.InternalKeyKindRangeDelete:
		a.erased = append(a.erased, erasure{slices.Clone(key), slices.Clone(value), sequence})
		return nil
	case pebble.InternalKeyKindSet, pebble.InternalKeyKindSetWithDelete:
		value = append([]byte{1}, value...)
	case pebble.InternalKeyKindDelete, pebble.InternalKeyKindSingleDelete, pebble.InternalKeyKindDeleteSized:
		value = nil
	default:
		return nil // only used by Pebble itself
	}
	return a.versions.Set(versionKey(key, sequence, file), value, pebble.NoSync)
}

func (a *assembler) table(path string, file uint64) (err error) {
	f, err := a.fs.Open(path)
	if err != nil {
		return err
	}
	r, err := openTable(f, a.options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	spans, err := r.NewRawRangeDelIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if err != nil {
		return err
	}
	if spans != nil {
		defer spans.Close()
		span, err := spans.First()
		for ; span != nil && err == nil; span, err = spans.Next() {
			for _, k := range span.Keys {
				if err := a.note(pebble.InternalKeyKindRangeDelete, span.Start, span.End, uint64(k.SeqNum()), file); err != nil {
					return err
				}
			}
		}
		if err != nil {
			return err
		}
	}
	it, err := r.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for kv := it.First(); kv != nil; kv = it.Next() {
		value, _, err := kv.Value(nil)
		if err != nil {
			return err
		}
		if err := a.note(kv.K.Kind(), kv.K.UserKey, value, uint64(kv.K.SeqNum()), file); err != nil {
			return err
		}
	}
	return it.Error()
}

// log reads all batches in a log.
func (a *assembler) log(path string, number uint64) (err error) {
	f, err := a.fs.Open(path, vfs.SequentialReadsOption)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	r := reader{r: f, number: uint32(number)}
	return r.records(func(b []byte) error {
		header, ok := batchrepr.ReadHeader(b)
		if !ok {
			return nil
		}
		sequence := uint64(header.SeqNum)
		for batch := batchrepr.Read(b); ; {
			kind, key, value, ok, err := batch.Next()
			if !ok || err != nil {
				return err
			}
			if kind == pebble.InternalKeyKindLogData {
				continue // has no sequence number
			}
			if err := a.note(kind, key, value, sequence, 0); err != nil {
				return err
			}
			sequence++
		}
	})
}

// newest copies the newest version of each key to another database, unless the key was deleted.
func (a *assembler) newest(to *pebble.DB) error {
	it, err := a.versions.NewIter(nil)
	if err != nil {
		return err
	}
	var last []byte
	for valid := it.First(); valid && err == nil; valid = it.Next() {
		key, sequence := splitVersionKey(it.Key())
		if last != nil && bytes.Equal(key, last) {
			continue
		}
		last = append(last[:0], key...)
		if value := it.Value(); len(value) > 0 && !a.isErased(key, sequence) {
			err = to.Set(key, value[1:], pebble.NoSync)
		}
	}
	return errors.Join(err, it.Close())
}

func (a *assembler) isErased(key []byte, sequence uint64) bool {
	return slices.ContainsFunc(a.erased, func(e erasure) bool {
		return e.sequence > sequence && bytes.Compare(e.start, key) <= 0 && bytes.Compare(key, e.end) < 0
	})
}
