package durable

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// damageBackoff is how long a read waits after it has found a damaged table. Pebble immediately
// tries again to compact such a table and to collect its statistics. Without the backoff, it would
// do nothing else.
const damageBackoff = 100 * time.Millisecond

// WatchTables makes Pebble call the function damaged when a read finds a damaged table. By default,
// Pebble would end the process.
func WatchTables(l *pebble.EventListener, damaged func(error)) {
	l.DataCorruption = func(info pebble.DataCorruptionInfo) {
		damaged(info.Details)
		time.Sleep(damageBackoff)
	}
	background := l.BackgroundError
	l.BackgroundError = func(err error) {
		background(err)
		// Pebble does not call DataCorruption for damage that it finds while it collects
		// statistics.
		if pebble.IsCorruptionError(err) && pebble.ExtractDataCorruptionInfo(err) == nil {
			damaged(err)
			time.Sleep(damageBackoff)
		}
	}
}

// CheckTables verifies every block of every table in use, also the blocks that a scan skips. It
// does nothing unless the database is read-only, because otherwise tables come and go.
func (db *DB) CheckTables(ctx context.Context) error {
	if db.marker != nil {
		return nil
	}
	levels, err := db.SSTables()
	if err != nil {
		return err
	}
	var names []string
	for _, t := range slices.Concat(levels...) {
		names = append(names, t.BackingSSTNum.String()+TableSuffix)
	}
	return checkTables(ctx, db.fs, db.dir, names)
}

// CheckTablesIn verifies every block of every table in the folder of a checkpoint. It does not suit
// the folder of a database, where a killed process may have left half a table.
func CheckTablesIn(ctx context.Context, fsys vfs.FS, dir string) error {
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, TableSuffix) })
	return checkTables(ctx, fsys, dir, names)
}

// checkTables returns an error that names the first damaged table.
func checkTables(ctx context.Context, fsys vfs.FS, dir string, names []string) error {
	o := &pebble.Options{FS: fsys}
	o.EnsureDefaults()
	for _, name := range names {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		path := fsys.PathJoin(dir, name)
		if err := checkTable(fsys, path, o); err != nil {
			return &Damage{Path: path, Table: fmt.Sprintf("table %s is damaged: %v", path, err)}
		}
	}
	return nil
}

// condemnedFile is a file in the folder of a database with a damaged table. It contains a
// description of the damage.
const condemnedFile = "DAMAGED"

// Condemn records that the database in dir has a damaged table. From then on, Open fails.
func Condemn(fsys vfs.FS, dir, reason string) error {
	f, err := fsys.Create(fsys.PathJoin(dir, condemnedFile), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = io.WriteString(f, reason)
	return errors.Join(err, f.Sync(), f.Close(), SyncDir(fsys, dir))
}

// condemned returns the damage that Condemn has recorded, if any.
func condemned(fsys vfs.FS, dir string) ([]*Damage, error) {
	path := fsys.PathJoin(dir, condemnedFile)
	f, err := fsys.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	reason, err := io.ReadAll(io.LimitReader(f, 1<<10))
	return []*Damage{{Path: path, Table: "a table is damaged: " + string(reason)}}, errors.Join(err, f.Close())
}
