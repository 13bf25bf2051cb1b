package node

import (
	"path/filepath"

	"github.com/vectord/vectord/node/internal/migration"
	"github.com/vectord/vectord/storage"
)

// CheckAge returns an error if a data directory has data that are too old to be migrated. It
// changes no file. Open, Check, Salvage and Restore begin with it, so only a program that changes
// the directory before them needs to call it.
func CheckAge(dir string) error { return checkAge(nil, dir) }

// checkAge is CheckAge for any file system; nil means the operating system's.
func checkAge(fsys storage.FS, dir string) error {
	folders := []string{"."}
	if fsys == nil { // only a cluster has further stores, and it uses the operating system's files
		var err error
		if folders, err = stores(dir); err != nil {
			return err
		}
	}

	for i, folder := range folders {
		refuse := func(rows storage.Reader) error { return migration.Refuse(rows, i == 0) }
		if err := storage.Inspect(fsys, filepath.Join(dir, folder), refuse); err != nil {
			return err
		}
	}
	return nil
}
