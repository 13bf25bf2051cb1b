package durable

import (
	"fmt"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// markerPrefix begins the names of Pebble's marker files. These are empty; their names tell which
// manifest is current.
const markerPrefix = "marker."

// TableSuffix ends the names of Pebble's tables.
const TableSuffix = ".sst"

// WatchSyncs returns a file system that does the same as fsys, with two additions.
//
// It calls the function report for every failed fsync of a file or directory, before the caller of
// the fsync gets the error. So report also gets the errors that Pebble would hide by retrying.
//
// It also makes changes of Pebble's markers safe. To change one, Pebble creates the new marker,
// removes the old one, and then syncs the directory. This is only safe if the file system keeps the
// order of changes within a directory. Otherwise, after a power cut, the new marker may exist
// without its manifest, or neither marker may exist. Then the database cannot be opened or seems to
// be new. So WatchSyncs syncs the directory before a marker is created, and again before one is
// removed. That costs two fsyncs at each start and whenever Pebble starts a new manifest.
func WatchSyncs(fsys vfs.FS, report func(error)) vfs.FS { return &watchedFS{fsys, report} }

type watchedFS struct {
	vfs.FS
	report func(error)
}

func (w *watchedFS) watch(f vfs.File, name string, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &watchedFile{File: f, name: name, report: w.report}, nil
}

// settle must be called before a file is created or removed. It syncs the directory if the file is
// one of Pebble's markers.
func (w *watchedFS) settle(name string) error {
	if !strings.HasPrefix(w.PathBase(name), markerPrefix) {
		return nil
	}
	return SyncDir(w, w.PathDir(name))
}

func (w *watchedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := w.settle(name); err != nil {
		return nil, err
	}
	f, err := w.FS.Create(name, category)
	return w.watch(f, name, err)
}

func (w *watchedFS) Remove(name string) error {
	if err := w.settle(name); err != nil {
		return err
	}
	return w.FS.Remove(name)
}

func (w *watchedFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := w.FS.OpenReadWrite(name, category, opts...)
	return w.watch(f, name, err)
}

func (w *watchedFS) ReuseForWrite(oldName, newName string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := w.FS.ReuseForWrite(oldName, newName, category)
	return w.watch(f, newName, err)
}

func (w *watchedFS) OpenDir(name string) (vfs.File, error) {
	f, err := w.FS.OpenDir(name)
	return w.watch(f, name, err)
}

// Unwrap implements vfs.FS.
func (w *watchedFS) Unwrap() vfs.FS { return w.FS }

type watchedFile struct {
	vfs.File
	name   string
	report func(error)
}

func (f *watchedFile) check(err error) error {
	if err != nil {
		f.report(fmt.Errorf("fsync %q: %w", f.name, err))
	}
	return err
}

func (f *watchedFile) Sync() error { return f.check(f.File.Sync()) }

func (f *watchedFile) SyncData() error { return f.check(f.File.SyncData()) }

func (f *watchedFile) SyncTo(length int64) (fullSync bool, err error) {
	fullSync, err = f.File.SyncTo(length)
	return fullSync, f.check(err)
}
