package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/internal/durable"
)

// Checkpoint writes a complete, durable copy of the current state to the folder dir, which it
// creates. The result is a data directory without a lock file. Tables and derived files become hard
// links, so the copy is cheap. This requires that dir is on the same file system as the data
// directory. The copy may or may not contain concurrent commits.
func (s *Store) Checkpoint(dir string) error {
	if err := s.users.enter(); err != nil {
		return err
	}
	defer s.users.leave()
	err := s.failure()
	if err == nil {
		err = durable.MakeDir(s.fs, dir)
	}
	if err == nil {
		err = s.db.Checkpoint(s.fs.PathJoin(dir, pebbleDir), pebble.WithFlushedWAL())
	}
	if err == nil {
		err = linkFolder(s.fs, s.path(indexDir), s.fs.PathJoin(dir, indexDir))
	}
	if err == nil {
		err = copyFile(s.fs, s.path(formatFile), s.fs.PathJoin(dir, formatFile))
	}
	if err == nil {
		err = durable.SyncDir(s.fs, dir)
	}
	if err == nil {
		err = s.failure() // Pebble does not learn that it could not flush its log; see failStopFS
	}
	if err != nil {
		return fmt.Errorf("checkpoint: %w", err)
	}
	return nil
}

// VerifyCheckpoint verifies the checksums of all tables in a folder that Checkpoint has written.
// Unlike Open, it creates no lock files there.
func VerifyCheckpoint(ctx context.Context, dir string) error {
	return durable.CheckTablesIn(ctx, vfs.Default, vfs.Default.PathJoin(dir, pebbleDir))
}

// StateNames returns the names of everything that Checkpoint writes into a folder.
func StateNames() []string { return []string{formatFile, indexDir, pebbleDir} }

// replacementDir is the folder that contains a complete new state. finishReplacement moves its
// files to the data directory, where they replace the old state.
const replacementDir = "replacement"

// Replace replaces the state of a data directory by a checkpoint on the same file system. The data
// directory must not be open. The checkpoint remains unchanged. After a power cut, the directory
// has either the old or the new state: Open completes a replacement that was interrupted.
func Replace(fsys FS, dir, checkpoint string) error {
	fsys = orDefault(fsys)
	unfinished := fsys.PathJoin(dir, replacementDir+".tmp")
	err := durable.MakeDir(fsys, dir)
	if err == nil {
		err = fsys.RemoveAll(unfinished)
	}
	for _, folder := range []string{pebbleDir, indexDir} {
		if err == nil {
			err = linkFolder(fsys, fsys.PathJoin(checkpoint, folder), fsys.PathJoin(unfinished, folder))
		}
	}
	if err == nil {
		err = copyFile(fsys, fsys.PathJoin(checkpoint, formatFile), fsys.PathJoin(unfinished, formatFile))
	}
	if err == nil {
		err = durable.SyncDir(fsys, unfinished)
	}
	if err == nil {
		err = Adopt(fsys, dir, unfinished)
	}
	if err != nil {
		return fmt.Errorf("replace the state of data directory %q: %w", dir, err)
	}
	return nil
}

// Adopt does the same as Replace, but moves the files instead of linking them. state is the path of
// a folder that the caller owns and has already synced. Other files in that folder also move to the
// data directory, in the same step.
func Adopt(fsys FS, dir, state string) error {
	fsys = orDefault(fsys)
	err := fsys.Rename(state, fsys.PathJoin(dir, replacementDir))
	if err == nil {
		err = durable.SyncDir(fsys, dir)
	}
	if err == nil {
		err = finishReplacement(fsys, dir)
	}
	return err
}

// Remove removes the state of a data directory, which must not be open. Other files in the
// directory remain.
func Remove(fsys FS, dir string) error {
	fsys = orDefault(fsys)
	// The loop removes FORMAT first, because StateNames begins with it. Without FORMAT, the other
	// files do not count as a state.
	for _, name := range StateNames() {
		if err := fsys.RemoveAll(fsys.PathJoin(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove the state of data directory %q: %w", dir, err)
		}
	}
	return durable.SyncDir(fsys, dir)
}

// finishReplacement moves a complete replacement into place. If an earlier call was interrupted at
// any point, it continues there.
func finishReplacement(fsys vfs.FS, dir string) error {
	from := fsys.PathJoin(dir, replacementDir)
	if _, err := fsys.Stat(from); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	names, err := fsys.List(from) // without the files that an interrupted call has already moved
	if err != nil {
		return err
	}
	for _, name := range names {
		source, target := fsys.PathJoin(from, name), fsys.PathJoin(dir, name)
		if err := fsys.RemoveAll(target); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := durable.SyncDir(fsys, dir); err != nil {
			return err
		}
		if err := fsys.Rename(source, target); err != nil {
			return err
		}
		// Sync both folders, or a power cut could leave the file in neither.
		if err := errors.Join(durable.SyncDir(fsys, dir), durable.SyncDir(fsys, from)); err != nil {
			return err
		}
	}
	if err := fsys.RemoveAll(from); err != nil {
		return err
	}
	return durable.SyncDir(fsys, dir)
}

// linkFolder copies a folder. It links files that never change, and copies the others, because
// Pebble reuses its log files.
func linkFolder(fsys vfs.FS, from, to string) error {
	if err := durable.MakeDir(fsys, to); err != nil {
		return err
	}
	names, err := fsys.List(from)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// A graph's checkpoint is written after its code files, and its name sorts after theirs. So if
	// it is replaced meanwhile, the copy still gets the files that it needs.
	slices.Sort(names)
	derived := fsys.PathBase(from) == indexDir
	for _, name := range names {
		source, target := fsys.PathJoin(from, name), fsys.PathJoin(to, name)
		switch {
		case derived && checkFileName(name) != nil:
			continue // a file that is still being written
		case neverChanges(fsys, source):
			err = fsys.Link(source, target)
		default:
			err = copyFile(fsys, source, target)
		}
		if derived && errors.Is(err, fs.ErrNotExist) {
			continue // removed or replaced meanwhile; the index is valid without it
		}
		if err != nil {
			return err
		}
	}
	return durable.SyncDir(fsys, to)
}

// neverChanges reports whether a file is never changed in place, so that a hard link preserves it.
// That holds for tables and for derived files.
func neverChanges(fsys vfs.FS, path string) bool {
	derived := fsys.PathBase(fsys.PathDir(path)) == indexDir
	return derived || strings.HasSuffix(path, durable.TableSuffix) || strings.HasSuffix(path, ".blob")
}

// copyFile makes a durable copy of a file. The caller must sync the folder that contains it.
func copyFile(fsys vfs.FS, from, to string) (err error) {
	source, err := fsys.Open(from)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, source.Close()) }()
	target, err := fsys.Create(to, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = io.Copy(struct{ io.Writer }{target}, source)
	if err == nil {
		err = target.Sync()
	}
	return errors.Join(err, target.Close())
}
