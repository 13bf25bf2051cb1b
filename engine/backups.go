package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/snapshot"
	"github.com/vectord/vectord/storage"
)

// Backups reads backups, which contain the files of whole DBs.
type Backups interface {
	// Is reports whether a file begins like a backup. It reads from the file.
	Is(file io.Reader) (bool, error)
	// Unpack verifies a backup and writes its files to a new folder. The folder is then the data
	// directory of the DB that has the catalog.
	Unpack(backup io.Reader, dir string) error
	// ShardDir returns the data directory of a distributed shard within such a folder.
	ShardDir(dir string, shard uint32) string
}

// recoverAny recovers a collection from a snapshot or a backup.
func (s *snapshotter) recoverAny(ctx context.Context, name string, file io.ReadSeeker, size int64, o api.RecoverOptions) error {
	if s.backups == nil {
		return s.recoverFile(ctx, name, file, size, o)
	}
	isBackup, err := s.backups.Is(file)
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
	}
	switch {
	case err != nil:
		return err
	case isBackup:
		return s.recoverBackup(ctx, s.catalog.ResolveAlias(name), file, size, o)
	}
	return s.recoverFile(ctx, name, file, size, o)
}

// recoverBackup turns one collection of a backup into a snapshot, and recovers that.
func (s *snapshotter) recoverBackup(ctx context.Context, name string, backup io.Reader, size int64,
	o api.RecoverOptions) (err error) {
	if err := s.db.admitRecovery(name); err != nil {
		return err
	}
	dir, remove, err := s.dir.Scratch(2 * uint64(size)) // for its files and the snapshot
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, remove()) }()
	files := filepath.Join(dir, "files")
	err = snapshot.Checked(ctx, backup, o.Checksum, func(r io.Reader) error { return s.backups.Unpack(r, files) })
	if err != nil {
		return damagedBackup(err)
	}
	archive, err := os.Create(filepath.Join(dir, "snapshot"))
	if err != nil {
		return snapshot.NoSpace(err)
	}
	defer archive.Close() // it is only needed while it is open
	err = s.readScratch(files, func(state storage.Reader) error {
		return archiver{state, func(ctx context.Context, p api.ShardPlacement, v snapshot.Visitor) error {
			return s.visitBackedUp(ctx, s.backups.ShardDir(files, p.Shard), v)
		}}.write(ctx, archive, cmp.Or(o.From, name))
	})
	if api.KindOf(err) == api.KindNotFound {
		return api.Errorf(api.KindNotFound, "the backup has no collection `%s`", cmp.Or(o.From, name))
	}
	if err != nil {
		return damagedBackup(err)
	}
	if _, err := archive.Seek(0, io.SeekStart); err != nil {
		return err
	}
	if err := os.RemoveAll(files); err != nil {
		return err
	}
	return s.recoverFile(ctx, name, archive, size, api.RecoverOptions{})
}

// damagedBackup returns the error for a backup that could not be read.
func damagedBackup(err error) error {
	if err = snapshot.NoSpace(err); api.KindOf(err) != api.KindInternal {
		return err
	}
	return api.Errorf(api.KindInvalid, "the backup is damaged, or cannot be read: %v", err)
}

// readScratch calls fn with the data of a data directory from a backup.
func (s *snapshotter) readScratch(dir string, fn func(storage.Reader) error) error {
	store, err := s.openScratch(dir, true)
	if err != nil {
		return err
	}
	return errors.Join(fn(store.Reader), store.Close())
}

// visitBackedUp passes the collection and the rows of a distributed shard from a backup to v.
func (s *snapshotter) visitBackedUp(ctx context.Context, dir string, v snapshot.Visitor) error {
	if _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) {
		return api.Errorf(api.KindInvalid, "the backup was made without it")
	}
	return s.readScratch(dir, func(state storage.Reader) error {
		pending, err := readPending(state)
		if err != nil {
			return err
		}
		return state.ScanMeta(func(key string, value []byte) error {
			if !strings.HasPrefix(key, catalog.MetaCollectionPrefix) {
				return nil
			}
			var m catalog.Meta
			if err := json.Unmarshal(value, &m); err != nil {
				return err
			}
			if _, err := v.Collection(value); err != nil {
				return err
			}
			return exportRows(ctx, state, &m, pending[m.ID], v.Row)
		})
	})
}
