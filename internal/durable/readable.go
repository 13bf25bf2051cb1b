package durable

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// OpenDamaged opens a database read-only, with everything that can be read from its logs, and
// returns their damages. It skips damaged records and reads those after them.
//
// The folder scratch must be empty, and Close does not remove it. OpenDamaged uses it in two cases.
// If a table is damaged, it copies the readable rows there; DB.Damages says which are lost. If the
// manifest or a whole table is lost, it copies all rows to a new database there. If scratch is "",
// reads of damaged tables fail, and OpenDamaged reads only the part of the manifest before the
// damage. Pebble may be unable to open the database with this part alone.
func OpenDamaged(dir, scratch string, o *pebble.Options) (db *DB, damages []*Damage, err error) {
	lock, err := pebble.LockDirectory(dir, o.FS)
	if err != nil {
		return nil, nil, err
	}
	damages, err = Check(o.FS, dir)
	view := &readable{FS: o.FS, logs: map[string][]byte{}, options: o}
	if scratch != "" {
		view.scratch = o.FS.PathJoin(scratch, "tables")
	}
	if err == nil && scratch != "" && slices.ContainsFunc(damages, (*Damage).ofManifest) {
		db, err = reassemble(dir, scratch, view, &damages)
		return db, damages, errors.Join(err, lock.Close())
	}
	db = &DB{fs: view, dir: dir, lock: lock, view: view}
	if err == nil {
		for _, d := range damages {
			if !d.Missing && d.Table == "" && err == nil {
				view.logs[d.Path], err = view.repair(d.Path)
			}
		}
		options := *o
		options.FS, options.ReadOnly, options.Lock = view, true, lock
		if err == nil {
			db.DB, err = pebble.Open(dir, &options)
		}
		if err != nil && scratch != "" {
			// Pebble does not open a database if a table is missing or has another size.
			damages = append(damages, &Damage{Path: dir, Table: err.Error()})
			view.logs = nil // reassemble skips damaged records itself
			db, err = reassemble(dir, scratch, view, &damages)
			return db, damages, errors.Join(err, lock.Close())
		}
	}
	if err != nil {
		for _, d := range damages {
			err = errors.Join(err, d)
		}
		return nil, damages, errors.Join(err, lock.Close())
	}
	return db, damages, nil
}

// readable is a file system that hides damaged records of logs and damaged blocks of tables.
type readable struct {
	vfs.FS
	logs    map[string][]byte // repaired logs, by path
	scratch string            // folder for copies of damaged tables; "": do not repair tables
	options *pebble.Options

	mu     sync.Mutex // guards tables
	tables map[string]repaired
}

// Open implements vfs.FS.
func (f *readable) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	if log, ok := f.logs[name]; ok {
		return vfs.NewMemFile(slices.Clone(log)), nil
	}
	if f.scratch != "" && strings.HasSuffix(name, TableSuffix) {
		r, err := f.table(name)
		if err != nil {
			return nil, err
		}
		name = r.path
	}
	return f.FS.Open(name, options...)
}

// repair returns a copy of a log or manifest that contains only the readable records.
func (f *readable) repair(path string) (repaired []byte, err error) {
	log, ok := logOf(f.PathBase(path))
	if !ok {
		return nil, fmt.Errorf("%q is no log", path)
	}
	file, err := f.FS.Open(path, vfs.SequentialReadsOption)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	r := reader{r: file, number: uint32(log), manifest: log&manifestBit != 0}
	var out bytes.Buffer
	w := record.NewWriter(&out) // writes headers without log numbers, which Pebble can read too
	err = r.records(func(b []byte) error {
		_, err := w.WriteRecord(b)
		return err
	})
	return out.Bytes(), errors.Join(err, w.Close())
}

// records calls fn for each readable record. For a log, these are all valid records. For a
// manifest, they are those before the first damage.
func (r *reader) records(fn func([]byte) error) error {
	var whole []byte
	begun := false
	for {
		c, ok, err := r.next()
		if err != nil {
			return err
		}
		if !ok {
			if r.manifest || r.closed || r.ended {
				return nil
			}
			begun = false
			if more, err := r.skip(); err != nil || !more {
				return err
			}
			continue
		}
		if c.first {
			whole, begun = whole[:0], true
		}
		whole = append(whole, c.payload...)
		if !c.last || !begun {
			continue
		}
		begun = false
		if err := fn(whole); err != nil {
			return err
		}
	}
}
