package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/vectord/vectord/internal/durable"
	"github.com/vectord/vectord/replication/logstore"
	"github.com/vectord/vectord/replication/raftgroup"
)

// Folders beside the store of the replicated logs.
const (
	newLogs     = LogDir + ".new"
	damagedLogs = LogDir + ".damaged"
)

// openLogs opens the store of the replicated logs. If the store is missing or has lost entries that
// other members still have, the node starts with an empty store. The node then has no vote until it
// has got everything from these members. The damaged store is kept beside the new one until the
// next damaged store takes its place.
func (m *Member) openLogs(c *Options) (*logstore.Store, error) {
	dir := filepath.Join(c.DataDir, RaftDir)
	path := filepath.Join(dir, LogDir)
	o := logstore.Options{Logger: c.Logger, Fatal: c.Fatal}
	if err := finishNewLogs(dir); err != nil {
		return nil, fmt.Errorf("open the store of the replicated logs: %w", err)
	}
	_, err := os.Stat(path)
	if err == nil || m.identity.fresh {
		var store *logstore.Store
		if store, err = logstore.Open(m.config.LogStore, path, o); !errors.Is(err, logstore.ErrDamaged) {
			return store, err
		}
	} else if !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	if mayErr := raftgroup.MayForget(m.options()); mayErr != nil {
		return nil, fmt.Errorf(
			"%w: %w. Remove this node from its cluster, empty its data directory and let it join again", err, mayErr)
	}
	c.Logger.Error("the replicated log is damaged: this node gets it from the others, and has no vote until then",
		"err", err)
	if err := m.makeNewLogs(c, o); err != nil {
		return nil, fmt.Errorf("replace the damaged store of the replicated logs: %w", err)
	}
	return logstore.Open(m.config.LogStore, path, o)
}

// makeNewLogs replaces the damaged store by a new one, in which every group is marked as having
// lost entries (see forgetAll).
func (m *Member) makeNewLogs(c *Options, o logstore.Options) error {
	dir := filepath.Join(c.DataDir, RaftDir)
	store, err := logstore.Open(m.config.LogStore, filepath.Join(dir, newLogs), o)
	if err != nil {
		return err
	}
	if err = errors.Join(forgetAll(store, c.DataDir), store.Close()); err != nil {
		return err
	}
	err = os.RemoveAll(filepath.Join(dir, damagedLogs))
	if err == nil {
		err = os.Rename(filepath.Join(dir, LogDir), filepath.Join(dir, damagedLogs))
	}
	if errors.Is(err, os.ErrNotExist) {
		err = nil // all of it was lost
	}
	if err == nil {
		err = durable.SyncDir(durable.OS, dir)
	}
	if err == nil {
		err = finishNewLogs(dir)
	}
	return err
}

// forgetAll records, for each replication group, that this node has no vote until it has caught up
// with the group's other members.
func forgetAll(store *logstore.Store, dataDir string) error {
	ids, err := groupsIn(filepath.Join(dataDir, ShardsDir))
	for _, id := range append(ids, MainGroup) {
		var logs *logstore.Group
		if err == nil {
			logs, err = store.Group(id)
		}
		if err == nil {
			err = raftgroup.Forget(logs)
		}
	}
	if err != nil {
		return err
	}
	return forgetUnknown(store)
}

// finishNewLogs renames the new store to its final name if the old store is gone. Otherwise the new
// store may be incomplete, and finishNewLogs removes it.
func finishNewLogs(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, LogDir)); err == nil {
		return os.RemoveAll(filepath.Join(dir, newLogs)) // it was not completed
	} else if !errors.Is(err, os.ErrNotExist) {
		return err
	}
	err := os.Rename(filepath.Join(dir, newLogs), filepath.Join(dir, LogDir))
	if errors.Is(err, os.ErrNotExist) {
		return nil // the node starts for the first time
	}
	if err == nil {
		err = durable.SyncDir(durable.OS, dir)
	}
	return err
}
