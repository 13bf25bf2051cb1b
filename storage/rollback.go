package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/vectord/vectord/internal/durable"
)

// The functions in this file work on a data directory that no store has open. The caller holds its
// Lock. The parameter others names the parts of the directory's state that are outside its store.

// Preserve copies the state of a data directory to the folder to, which it creates. Unlike
// Store.Checkpoint, it keeps the files exactly as they are, so the program that wrote them can open
// the copy. Files that never change become hard links, if the file system has these.
func Preserve(fsys FS, dir, to string, others []string) error {
	fsys = orDefault(fsys)
	return preserveAll(fsys, dir, to, append(namesBesideFormat(others), formatFile))
}

// Rollback replaces the state of a data directory by a copy that Preserve has made. The copy stays
// as it is. After an interruption, no program opens the directory until Rollback is called again.
func Rollback(fsys FS, dir, from string, others []string) error {
	fsys = orDefault(fsys)
	format, err := durable.ReadFile(fsys, fsys.PathJoin(from, formatFile))
	if err != nil {
		return err
	}
	if err := durable.WriteFile(fsys, fsys.PathJoin(dir, formatFile), []byte(formatText(formatRollback))); err != nil {
		return err
	}

	names := namesBesideFormat(others)
	for _, name := range names {
		if err := fsys.RemoveAll(fsys.PathJoin(dir, name)); err != nil {
			return err
		}
	}
	if err := preserveAll(fsys, from, dir, names); err != nil {
		return err
	}
	return durable.WriteFile(fsys, fsys.PathJoin(dir, formatFile), format)
}

func errRollback(dir string) error {
	return fmt.Errorf("a rollback of data directory %q was interrupted: run vectord rollback again", dir)
}

func namesBesideFormat(others []string) []string {
	return slices.Concat([]string{pebbleDir, indexDir, replacementDir}, others)
}

// preserveAll copies some files and folders from one folder to another, and syncs them. It skips
// missing ones.
func preserveAll(fsys FS, from, to string, names []string) error {
	if err := durable.MakeDir(fsys, to); err != nil {
		return err
	}
	for _, name := range names {
		if err := preserve(fsys, fsys.PathJoin(from, name), fsys.PathJoin(to, name)); err != nil {
			return err
		}
	}
	return durable.SyncDir(fsys, to)
}

func preserve(fsys FS, from, to string) error {
	info, err := fsys.Stat(from)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	if info.IsDir() {
		names, err := fsys.List(from)
		if err != nil {
			return err
		}
		return preserveAll(fsys, from, to, names)
	}
	if neverChanges(fsys, from) && fsys.Link(from, to) == nil {
		return nil
	}
	return copyFile(fsys, from, to) // also if the file system has no hard links
}
