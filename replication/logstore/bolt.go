package logstore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/vectord/vectord/internal/durable"
	"go.etcd.io/bbolt"
)

const (
	boltSuffix = ".bolt"
	boltNew    = "~" // ends the name of a file that is being created
	// boltLockWait bounds the wait for a file that another process has open.
	boltLockWait = time.Second
)

// boltEngine keeps each group in a file of its own, with raft-boltdb. Its entries have no
// checksums. So boltEngine uses a whole row, with its checksum, as the data of an entry.
type boltEngine struct {
	fs  vfs.FS // the operating system's, wrapped by durable.WatchSyncs
	dir string
	// tables has the open tables (*boltTable), by group (uint32).
	tables *sync.Map
	fail   func(error) // Store.fail
}

func (s *Store) openBolt(path string, o Options) (engine, error) {
	return boltEngine{fs: o.FS, dir: path, tables: &sync.Map{}, fail: s.fail}, nil
}

func (e boltEngine) path(group uint32) string {
	return filepath.Join(e.dir, strconv.FormatUint(uint64(group), 10)+boltSuffix)
}

func (e boltEngine) open(group uint32) (table, error) {
	path := e.path(group)
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		err = e.create(path)
		if err != nil {
			return nil, err
		}
	}
	db, err := openBoltFile(path)
	if err != nil {
		return nil, err
	}
	t := &boltTable{db: db}
	e.tables.Store(group, t)
	return t, nil
}

// create creates an empty file in steps, so that a power cut leaves either all of it or nothing.
// Neither bbolt nor raft-boltdb makes the file's name durable, and bbolt refuses a file that is
// only partly written.
func (e boltEngine) create(path string) error {
	temp := path + boltNew
	if err := os.Remove(temp); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	db, err := openBoltFile(temp)
	if err == nil {
		err = db.Close()
	}
	if err == nil {
		err = os.Rename(temp, path)
	}
	if err == nil {
		err = durable.SyncDir(e.fs, e.dir)
	}
	return err
}

func openBoltFile(path string) (*raftboltdb.BoltStore, error) {
	return raftboltdb.New(raftboltdb.Options{
		Path: path,
		// Keep the list of free pages in memory only, and rebuild it at each start. A log that was
		// once long leaves a long list. Writing the list with each commit would make every commit
		// slow, even when the log is short again.
		BoltOptions: &bbolt.Options{Timeout: boltLockWait, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType},
	})
}

// reclaim replaces the file of a group by a copy of its rows. A file of bbolt never shrinks, and
// its free pages keep their contents. The group waits meanwhile, but its log was just trimmed.
func (e boltEngine) reclaim(_ context.Context, group uint32) error {
	found, ok := e.tables.Load(group)
	if !ok {
		return nil
	}
	t, path := found.(*boltTable), e.path(group)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil
	}
	err := t.db.Close()
	if err == nil {
		err = e.rewrite(path)
	}
	db, openErr := openBoltFile(path)
	if openErr != nil {
		e.fail(openErr)
		return openErr
	}
	t.db = db
	return err
}

// boltCopyBytes is how many bytes rewrite copies in one transaction.
const boltCopyBytes = 16 << 20

// rewrite replaces a closed file by a copy without free pages.
func (e boltEngine) rewrite(path string) error {
	temp := path + boltNew
	if err := os.Remove(temp); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	defer os.Remove(temp)
	from, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: boltLockWait, ReadOnly: true})
	if err != nil {
		return err
	}
	to, err := bbolt.Open(temp, 0o600, &bbolt.Options{Timeout: boltLockWait})
	if err == nil {
		err = errors.Join(bbolt.Compact(to, from, boltCopyBytes), to.Close())
	}
	if err = errors.Join(err, from.Close()); err == nil {
		err = os.Rename(temp, path)
	}
	if err != nil {
		return err
	}
	return durable.SyncDir(e.fs, e.dir)
}

func (e boltEngine) purge(ctx context.Context) (err error) {
	for group := range e.tables.Range {
		err = errors.Join(err, e.reclaim(ctx, group.(uint32)))
	}
	return err
}

func (e boltEngine) drop(group uint32) error {
	e.tables.Delete(group)
	if err := os.Remove(e.path(group)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return durable.SyncDir(e.fs, e.dir)
}

func (boltEngine) close() error { return nil }

type boltTable struct {
	mu     sync.RWMutex // guards the fields below; read-locked while db is in use
	db     *raftboltdb.BoltStore
	closed bool
}

func (t *boltTable) bounds() (first, last uint64, err error) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if first, err = t.db.FirstIndex(); err != nil {
		return 0, 0, err
	}
	last, err = t.db.LastIndex()
	return first, last, err
}

func (t *boltTable) entry(index uint64) ([]byte, error) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	var log raft.Log
	err := t.db.GetLog(index, &log)
	if errors.Is(err, raft.ErrLogNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return log.Data, nil
}

func (t *boltTable) putEntries(rows []row) error {
	t.mu.RLock()
	defer t.mu.RUnlock()
	logs := make([]*raft.Log, len(rows))
	for i, r := range rows {
		logs[i] = &raft.Log{Index: r.index, Data: r.value}
	}
	return t.db.StoreLogs(logs)
}

func (t *boltTable) deleteEntries(first, last uint64) error {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.db.DeleteRange(first, last)
}

func (t *boltTable) value(key []byte) ([]byte, error) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	value, err := t.db.Get(key)
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, nil
	}
	return value, err
}

func (t *boltTable) putValue(key, value []byte) error {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.db.Set(key, value)
}

func (t *boltTable) close() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	return t.db.Close()
}
