package engine

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/snapshot"
	"github.com/vectord/vectord/storage"
)

// Backups reads backups, which contain the files of whole DBs.
type Backups interface {
	// Is reports whether a file begins like a backup. It reads from the file.
	Is(file io.Reader) (bool, error)
	// Unpack verifies a backup and writes its files to a new folder. The folder is then the data
	// directory of the DB that has the catalog.
	Unpack(backup io.Reader, dir string) error
	// ShardDir returns the data directory of a placed shard within such a folder.
	ShardDir(dir string, shard uint32) string
}

// recoverAny recovers a collection from a snapshot or a backup.
func (db *DB) recoverAny(ctx context.Context, name string, file io.ReadSeeker, size int64, checksum string) error {
	if db.snapshots.backups == nil {
		return db.recoverFile(ctx, name, file, size, checksum)
	}
	isBackup, err := db.snapshots.backups.Is(file)
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
	}
	switch {
	case err != nil:
		return err
	case isBackup:
		return db.recoverBackup(ctx, db.catalog.ResolveAlias(name), file, size, checksum)
	}
	return db.recoverFile(ctx, name, file, size, checksum)
}

// recoverBackup turns one collection of a backup into a snapshot, and recovers that.
func (db *DB) recoverBackup(ctx context.Context, name string, backup io.Reader, size int64,
	checksum string) (err error) {
	if err := db.mayRecover(name); err != nil {
		return err
	}
	dir, remove, err := db.snapshots.dir.Scratch(2 * uint64(size)) // for its files and the snapshot
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, remove()) }()
	files := filepath.Join(dir, "files")
	err = snapshot.Checked(ctx, backup, checksum, func(r io.Reader) error { return db.snapshots.backups.Unpack(r, files) })
	if err != nil {
		return damagedBackup(err)
	}
	archive, err := os.Create(filepath.Join(dir, "snapshot"))
	if err != nil {
		return snapshot.NoSpace(err)
	}
	defer archive.Close() // it is only needed while it is open
	err = db.readScratch(files, func(state storage.Reader) error {
		return archiver{state, func(ctx context.Context, p vectord.ShardPlacement, v snapshot.Visitor) error {
			return db.visitBackedUp(ctx, db.snapshots.backups.ShardDir(files, p.Shard), v)
		}}.write(ctx, archive, name)
	})
	if vectord.KindOf(err) == vectord.KindNotFound {
		return vectord.Errorf(vectord.KindNotFound, "the backup has no collection `%s`", name)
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
	return db.recoverFile(ctx, name, archive, size, "")
}

// damagedBackup returns the error for a backup that could not be read.
func damagedBackup(err error) error {
	if err = snapshot.NoSpace(err); vectord.KindOf(err) != vectord.KindInternal {
		return err
	}
	return vectord.Errorf(vectord.KindInvalid, "the backup is damaged, or cannot be read: %v", err)
}

// readScratch calls fn with the data of a data directory from a backup.
func (db *DB) readScratch(dir string, fn func(storage.Reader) error) error {
	store, err := db.openScratch(dir, true)
	if err != nil {
		return err
	}
	return errors.Join(fn(store.Reader), store.Close())
}

// visitBackedUp passes the collection and the rows of a placed shard from a backup to v.
func (db *DB) visitBackedUp(ctx context.Context, dir string, v snapshot.Visitor) error {
	if _, err := os.Stat(dir); errors.Is(err, os.ErrNotExist) {
		return vectord.Errorf(vectord.KindInvalid, "the backup was made without it")
	}
	return db.readScratch(dir, func(state storage.Reader) error {
		return state.ScanMeta(func(key string, value []byte) error {
			if !strings.HasPrefix(key, catalog.MetaCollectionPrefix) {
				return nil
			}
			var m catalog.Meta
			if err := json.Unmarshal(value, &m); err != nil {
				return err
			}
			if shards, err := v.Collection(value); err != nil || shards == 0 {
				return err
			}
			return state.ExportShard(ctx, m.Shards[0].ID, func(key, value []byte) error { return v.Row(0, key, value) })
		})
	})
}
