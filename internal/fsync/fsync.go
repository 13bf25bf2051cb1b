// Package fsync makes file names durable, and reports every failed fsync.
package fsync

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/internal/yield"
)

// dirMode is the mode of the directories that MakeDir creates.
const dirMode = 0o700

// markerPrefix begins the names of Pebble's marker files. These are empty; their names tell which
// manifest is current.
const markerPrefix = "marker."

// TableSuffix ends the names of Pebble's tables.
const TableSuffix = ".sst"

// Watch returns a file system that does the same as fsys, with three additions.
//
// It calls the function report for every failed fsync of a file or directory, before the caller of
// the fsync gets the error. So report also gets the errors that Pebble would hide by retrying.
//
// It also makes changes of Pebble's markers safe. To change one, Pebble creates the new marker,
// removes the old one, and then syncs the directory. This is only safe if the file system keeps the
// order of changes within a directory. Otherwise, after a power cut, the new marker may exist
// without its manifest, or neither marker may exist. Then the database cannot be opened or seems to
// be new. So Watch syncs the directory before a marker is created, and again before one is removed.
// That costs two fsyncs at each start and whenever Pebble starts a new manifest.
//
// Finally, while searches wait for a processor (see yield.Hurry), it lets them run during long work
// with files.
func Watch(fsys vfs.FS, report func(error)) vfs.FS { return &watchedFS{fsys, report} }

type watchedFS struct {
	vfs.FS
	report func(error)
}

func (w *watchedFS) watch(f vfs.File, name string, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &watchedFile{File: f, name: name, report: w.report, direct: w.FS == vfs.Default,
		pace: yield.Pace{Priority: yield.Essential}}, nil
}

// settle must be called before a file is created or removed. It syncs the directory if the file is
// one of Pebble's markers.
func (w *watchedFS) settle(name string) error {
	if !strings.HasPrefix(w.PathBase(name), markerPrefix) {
		return nil
	}
	return Dir(w, w.PathDir(name))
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
	defer w.freeLater(name)()
	return w.FS.Remove(name)
}

func (w *watchedFS) Rename(oldName, newName string) error {
	defer w.freeLater(newName)()
	return w.FS.Rename(oldName, newName)
}

// freeLater must be called before a file is removed or replaced, and the function free afterwards.
// If searches wait for a processor, they can then use it while the file's blocks are freed.
func (w *watchedFS) freeLater(name string) (free func()) {
	if w.FS == vfs.Default && yield.InHurry() {
		return hold(name)
	}
	return func() {}
}

func (w *watchedFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := w.FS.Open(name, opts...)
	if err != nil || !slices.Contains(opts, vfs.SequentialReadsOption) {
		return f, err
	}
	return &scannedFile{File: f, pace: yield.Pace{Priority: yield.Essential}}, nil
}

// scannedFile is a file that one goroutine reads from front to back, usually for a compaction.
type scannedFile struct {
	vfs.File
	pace yield.Pace
}

// ReadAt yields while searches wait for a processor. Yielding in Write is not enough: another
// goroutine writes the output of a compaction, and there is little output if most rows are deleted.
func (f *scannedFile) ReadAt(b []byte, offset int64) (int, error) {
	f.pace.Next()
	return f.File.ReadAt(b, offset)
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
	direct bool // File is a file of the operating system, without a wrapper
	pace   yield.Pace
}

// Write makes Pebble's flushes and compactions yield while searches wait for a processor. They
// would otherwise keep theirs for dozens of milliseconds.
func (f *watchedFile) Write(b []byte) (int, error) {
	if strings.HasSuffix(f.name, TableSuffix) {
		f.pace.Next()
	}
	return f.File.Write(b)
}

func (f *watchedFile) check(err error) error {
	if err != nil {
		f.report(fmt.Errorf("fsync %q: %w", f.name, err))
	}
	return err
}

func (f *watchedFile) Sync() error { return f.check(f.File.Sync()) }

// SyncData gives up its processor only if searches wait for one. Otherwise work in the background
// would take it, and the writers would wait for that work after each sync.
func (f *watchedFile) SyncData() error {
	if f.direct && yield.InHurry() {
		return f.check(syncData(f.File))
	}
	return f.check(f.File.SyncData())
}

func (f *watchedFile) SyncTo(length int64) (fullSync bool, err error) {
	fullSync, err = f.File.SyncTo(length)
	return fullSync, f.check(err)
}

// MakeDir creates a directory and its missing parents. All of them are durable when it returns.
func MakeDir(fsys vfs.FS, dir string) error {
	if _, err := fsys.Stat(dir); err == nil {
		return nil
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	parent := fsys.PathDir(dir)
	if parent != dir {
		if err := MakeDir(fsys, parent); err != nil {
			return err
		}
	}
	if err := fsys.MkdirAll(dir, dirMode); err != nil {
		return err
	}
	return Dir(fsys, parent)
}

// Dir makes the names in a directory durable.
func Dir(fsys vfs.FS, dir string) error {
	d, err := fsys.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
