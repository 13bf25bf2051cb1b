// Package durable keeps written data on the disk: it syncs files and their names, reports every
// failed fsync, and refuses to open a Pebble database whose log has lost data that was durable.
//
// Pebble replays its write-ahead log up to the first record that it cannot read. After a power cut
// that is right, because later records were never acknowledged. But after a flipped bit, a hole or
// a lost file, Pebble silently drops acknowledged writes. The same applies to its manifest. So this
// package records how far each log is synced, in a separate file, and checks the logs before the
// next start. docs/internals/decisions/storage.md explains the reasons and the cost.
//
// The package also frees the space of deleted rows (space.go), and erases them from all files
// (purge.go).
package durable

import (
	"errors"
	"io"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// DB is a database that records how far its logs are synced.
type DB struct {
	*pebble.DB
	fs     vfs.FS
	dir    string
	lock   *pebble.Lock
	marker *marker // nil if the database is read-only

	compactions *compactions // nil if the database is read-only
	opened      atomic.Bool  // Pebble may ask compactions before that

	view *readable // set by OpenDamaged if it reads the database in place

	turn     chan struct{}            // has an element while the method alone runs
	stepEnds atomic.Pointer[[][]byte] // see planSteps; nil: there are no steps
	copying  sync.RWMutex             // read-locked while Checkpoint copies logs, locked while logs are removed
}

// Open opens the database in a folder. It creates the folder unless o.ReadOnly is set. If a log has
// lost data, the error is a *Damage. If the disk is too full, it is a *NoRoom.
func Open(dir string, o *pebble.Options) (db *DB, err error) {
	if !o.ReadOnly {
		if err := MakeDir(o.FS, dir); err != nil {
			return nil, err
		}
	}
	db = &DB{fs: o.FS, dir: dir, turn: make(chan struct{}, 1)}
	if db.lock, err = pebble.LockDirectory(dir, o.FS); err != nil {
		return nil, err
	}
	if err := db.open(dir, o); err != nil {
		return nil, errors.Join(err, db.release())
	}
	return db, nil
}

func (db *DB) open(dir string, o *pebble.Options) error {
	found := &checker{fs: o.FS, dir: dir}
	damages, err := found.check()
	if err != nil {
		return err
	}
	if len(damages) > 0 {
		return damages[0]
	}
	watched := *o
	watched.Lock = db.lock
	if !o.ReadOnly {
		if err := dropDamagedOptions(dir, o); err != nil {
			return err
		}
		if db.marker, err = openMarker(o.FS, dir); err != nil {
			return err
		}
		if err := db.makeRoom(found); err != nil {
			return err
		}
		watched.FS = db.marker
		watched.MaxManifestFileSize = manifestBytes
		watched.Experimental.SpanPolicyFunc = db.withSteps(o.Experimental.SpanPolicyFunc)
		db.compactions = newCompactions(db.sublevels)
		db.DeferCompactions() // the flush of the log makes one due, which would slow down the start
		watched.Experimental.CompactionScheduler = db.compactions
		watched.EventListener = watchLogs(o)
	}
	db.DB, err = pebble.Open(dir, &watched)
	db.opened.Store(err == nil)
	return err
}

// sublevels returns the depth of level 0, or 0 until the database is open.
func (db *DB) sublevels() int {
	if !db.opened.Load() {
		return 0
	}
	return int(db.Metrics().Levels[0].Sublevels)
}

// watchLogs returns the listener of o, which now also passes on why a log cannot be created. Pebble
// would panic without telling its Logger.
func watchLogs(o *pebble.Options) *pebble.EventListener {
	watching := pebble.EventListener{}
	if o.EventListener != nil {
		watching = *o.EventListener
	}
	watching.WALCreated = func(info pebble.WALCreateInfo) {
		if info.Err != nil && o.Logger != nil {
			o.Logger.Fatalf("create a log: %v", info.Err)
		}
	}
	return &watching
}

// dropDamagedOptions removes the file in which Pebble has stored the options of its last start, if
// they do not match ours. Our options never change, so a difference means that the file is damaged.
// With a damaged file, Pebble would refuse to start.
func dropDamagedOptions(dir string, o *pebble.Options) error {
	last, err := pebble.Peek(dir, o.FS)
	if err != nil || !last.Exists || last.OptionsFilename == "" {
		return err
	}
	f, err := o.FS.Open(last.OptionsFilename)
	if err != nil {
		return err
	}
	text, err := io.ReadAll(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	ours := *o
	ours.EnsureDefaults()
	if ours.CheckCompatibility(dir, string(text)) == nil {
		return nil
	}
	return o.FS.Remove(last.OptionsFilename)
}

// Close closes the database and releases its folder.
func (db *DB) Close() error { return errors.Join(db.DB.Close(), db.release()) }

func (db *DB) release() (err error) {
	if db.compactions != nil {
		db.compactions.Unregister() // Pebble does not, if it fails to open
	}
	if db.marker != nil {
		err = db.marker.close()
	}
	return errors.Join(err, db.lock.Close())
}
