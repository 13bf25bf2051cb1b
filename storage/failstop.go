package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/internal/durable"
)

// failStopFS is the file system that Pebble gets. It lets a process outlive a failed disk.
//
// Pebble expects the process to end if it cannot write its log or its manifest. Otherwise it panics
// at one of its next writes, or continues with a manifest that no longer matches its tables. So
// Pebble never sees these errors. The first one goes to Store.fail. From then on, the file system
// drops all changes of Pebble's folder and reports success, and the store acknowledges no commit.
// The folder stays as if the process had been killed at that moment, and Pebble can still close.
//
// Tables are exempt. Pebble survives their errors, and the next start removes the tables that the
// manifest does not list.
type failStopFS struct {
	vfs.FS
	store *Store
	// opened is false while Pebble opens. During that time Pebble gets the errors and returns them.
	opened atomic.Bool
}

func (f *failStopFS) stopped() bool { return f.opened.Load() && f.store.failed.Load() != nil }

// guards reports whether a path is Pebble's folder or a file in it, and not part of a checkpoint.
func (f *failStopFS) guards(path string) bool {
	dir := f.store.path(pebbleDir)
	return path == dir || f.PathDir(path) == dir
}

// change calls do unless the store has failed. It passes an error to the store instead of Pebble.
func (f *failStopFS) change(verb, path string, do func() error) error {
	if f.stopped() {
		return nil
	}
	err := do()
	if err == nil || !f.opened.Load() {
		return err
	}
	f.store.fail(fmt.Errorf("%s %q: %w", verb, path, err))
	return nil
}

// open calls do, which opens a file for writing. After a failure it returns a file in memory.
func (f *failStopFS) open(path string, do func() (vfs.File, error)) (vfs.File, error) {
	if !f.guards(path) || strings.HasSuffix(path, durable.TableSuffix) {
		return do()
	}
	var file vfs.File
	if err := f.change("open", path, func() (err error) { file, err = do(); return err }); err != nil {
		return nil, err
	}
	if file == nil {
		return vfs.NewMem().Create("dropped", vfs.WriteCategoryUnspecified)
	}
	return &failStopFile{File: file, fs: f, path: path}, nil
}

// Create implements vfs.FS.
func (f *failStopFS) Create(path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return f.open(path, func() (vfs.File, error) { return f.FS.Create(path, category) })
}

// OpenReadWrite implements vfs.FS.
func (f *failStopFS) OpenReadWrite(path string, category vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	return f.open(path, func() (vfs.File, error) { return f.FS.OpenReadWrite(path, category, o...) })
}

// OpenDir implements vfs.FS.
func (f *failStopFS) OpenDir(path string) (vfs.File, error) {
	return f.open(path, func() (vfs.File, error) { return f.FS.OpenDir(path) })
}

// ReuseForWrite implements vfs.FS.
func (f *failStopFS) ReuseForWrite(old, path string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return f.open(path, func() (vfs.File, error) {
		file, err := f.FS.ReuseForWrite(old, path, category)
		if errors.Is(err, fs.ErrNotExist) { // durable.DB.DropLogs has removed the old log
			return f.FS.Create(path, category)
		}
		return file, err
	})
}

// Remove implements vfs.FS. After a failure it keeps all files, because the manifest on the disk
// may still need them.
func (f *failStopFS) Remove(path string) error {
	if f.guards(path) && f.stopped() {
		return nil
	}
	return f.FS.Remove(path)
}

// Unwrap implements vfs.FS.
func (f *failStopFS) Unwrap() vfs.FS { return f.FS }

type failStopFile struct {
	vfs.File
	fs   *failStopFS
	path string
}

// Write implements vfs.File.
func (f *failStopFile) Write(b []byte) (int, error) {
	return f.write(b, func() (int, error) { return f.File.Write(b) })
}

// WriteAt implements vfs.File.
func (f *failStopFile) WriteAt(b []byte, offset int64) (int, error) {
	return f.write(b, func() (int, error) { return f.File.WriteAt(b, offset) })
}

func (f *failStopFile) write(b []byte, do func() (int, error)) (n int, err error) {
	if err = f.fs.change("write", f.path, func() (err error) { n, err = do(); return err }); err != nil {
		return n, err
	}
	return len(b), nil
}

// Sync implements vfs.File.
func (f *failStopFile) Sync() error { return f.fs.change("fsync", f.path, f.File.Sync) }

// SyncData implements vfs.File.
func (f *failStopFile) SyncData() error { return f.fs.change("fsync", f.path, f.File.SyncData) }

// SyncTo implements vfs.File.
func (f *failStopFile) SyncTo(length int64) (fullSync bool, err error) {
	err = f.fs.change("fsync", f.path, func() (err error) { fullSync, err = f.File.SyncTo(length); return err })
	return fullSync, err
}

// Close implements vfs.File. It releases the file even after a failure.
func (f *failStopFile) Close() error {
	err := f.File.Close()
	return f.fs.change("close", f.path, func() error { return err })
}
