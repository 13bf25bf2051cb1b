package node

import (
	"path/filepath"

	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/scheduler"
	"github.com/vectord/vectord/storage"
)

// CheckAge returns an error if a data directory has data from before the release candidate. It
// changes no file. Open, Check, Salvage and Restore begin with it, so only a program that changes
// the directory before them needs to call it.
func CheckAge(dir string) error { return checkAge(nil, dir) }

// checkAge is CheckAge for any file system; nil means the operating system's.
func checkAge(fsys storage.FS, dir string) error {
	if err := storage.Inspect(fsys, dir, checkMainStoreAge); err != nil {
		return err
	}
	if fsys != nil { // only a cluster has further stores, and it uses the operating system's files
		return nil
	}

	folders, err := stores(dir)
	if err != nil {
		return err
	}
	for _, folder := range folders[1:] {
		if err := storage.Inspect(nil, filepath.Join(dir, folder), scheduler.CheckAge); err != nil {
			return err
		}
	}
	return nil
}

func checkMainStoreAge(rows storage.Reader) error {
	if err := engine.CheckAge(rows); err != nil {
		return err
	}
	return scheduler.CheckAge(rows)
}
