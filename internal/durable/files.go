package durable

import (
	"errors"
	"io/fs"
	"os"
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
	if err = write(f); err == nil {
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
		return err
	}
	return SyncDir(fsys, fsys.PathDir(path))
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
