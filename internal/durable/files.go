package durable

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Modes of new directories and of the files that OS creates.
const (
	dirMode  = 0o700
	fileMode = 0o600
)

// OS is the file system of the operating system. Only their owner may read the files that it
// creates.
var OS vfs.FS = privateFS{vfs.Default}

// File is an open file of any file system.
type File = vfs.File

type privateFS struct{ vfs.FS }

func (p privateFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := p.FS.Create(name, category)
	if err == nil {
		_ = os.Chmod(name, fileMode) // some file systems have no modes
	}
	return f, err
}

// ReplaceFile creates or replaces the file at path atomically: after a power cut, the file is
// either complete or as it was before. The new file is durable when ReplaceFile returns nil.
//
// ReplaceFile creates a file at temp, which must be in the same directory, and calls write to fill
// it. Then it syncs, closes and renames the file. A crash may leave the file at temp behind; the
// next call overwrites it.
func ReplaceFile(fsys vfs.FS, path, temp string, write func(File) error) error {
	f, err := fsys.Create(temp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if err := install(fsys, f, temp, path, true, func() error { return write(f) }); err != nil {
		return err
	}
	return SyncDir(fsys, fsys.PathDir(path))
}

// SaveOptions say how SaveFile writes a file.
type SaveOptions struct {
	// Mode has the permissions of the file. 0: only its owner may read and write it. Until the file is
	// complete, only its owner may read it in any case.
	Mode fs.FileMode
	// Sync makes the content durable before the file gets its name, so that a power cut leaves the
	// old file or the new one. false: it may leave a damaged one.
	Sync bool
	// Temp is the path of the unfinished file, in the same directory. The next call overwrites what a
	// crash leaves there. Empty: a unique name, so that several processes may save the file at once.
	Temp string
}

// SaveFile creates or replaces a file outside the data directory, so that no reader sees a part of
// it. If it fails, the file is as before. Unlike ReplaceFile, it does not sync the directory, which
// a user's directory may not allow.
func SaveFile(path string, o SaveOptions, write func(io.Writer) error) (err error) {
	var f *os.File
	if o.Temp == "" {
		f, err = os.CreateTemp(filepath.Dir(path), ".vectord-")
	} else {
		f, err = os.OpenFile(o.Temp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, fileMode)
	}
	if err != nil {
		return err
	}

	return install(OS, f, f.Name(), path, o.Sync, func() error {
		if err := write(f); err != nil || o.Mode == 0 {
			return err
		}
		return f.Chmod(o.Mode)
	})
}

// SaveBytes is SaveFile for content that is in memory.
func SaveBytes(path string, o SaveOptions, content []byte) error {
	return SaveFile(path, o, func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
}

type syncCloser interface {
	Sync() error
	Close() error
}

// install fills and closes f, the new file at temp, and renames it to path. After an error, it
// removes the file.
func install(fsys vfs.FS, f syncCloser, temp, path string, sync bool, fill func() error) error {
	err := fill()
	if err == nil && sync {
		err = f.Sync()
	}
	closeErr := f.Close()
	if err == nil {
		err = closeErr
	}
	if err == nil {
		err = fsys.Rename(temp, path)
	}

	if err != nil {
		if removeErr := fsys.Remove(temp); !errors.Is(removeErr, fs.ErrNotExist) {
			err = errors.Join(err, removeErr)
		}
	}
	return err
}

// WriteFile is ReplaceFile for content that is in memory. It also creates the file's directory if
// that is missing. Only one call at a time may write to a path.
func WriteFile(fsys vfs.FS, path string, content []byte) error {
	if err := MakeDir(fsys, fsys.PathDir(path)); err != nil {
		return err
	}
	return ReplaceFile(fsys, path, path+".tmp", func(f File) error {
		_, err := f.Write(slices.Clone(content)) // a vfs.File may change its argument
		return err
	})
}

// ReadFile returns the content of a file.
func ReadFile(fsys vfs.FS, path string) ([]byte, error) {
	f, err := fsys.Open(path)
	if err != nil {
		return nil, err
	}
	content, err := io.ReadAll(f)
	return content, errors.Join(err, f.Close())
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
	return SyncDir(fsys, parent)
}

// SyncDir makes the names in a directory durable.
func SyncDir(fsys vfs.FS, dir string) error {
	d, err := fsys.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
