package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/vectord/vectord/internal/shards"
	"github.com/vectord/vectord/replication/group"
	"github.com/vectord/vectord/replication/logstore"
)

// Folders beside the store of the replicated logs.
const (
	newLogs     = logDir + ".new"
	damagedLogs = logDir + ".damaged"
)

// openLogs opens the store of the replicated logs. If the store is missing or has lost entries that
// other members still have, the node starts with an empty store. The node then has no vote until it
// has got everything from these members. The damaged store is kept beside the new one until the
// next damaged store takes its place.
func (k *cluster) openLogs(c *Config) (*logstore.Store, error) {
	dir := filepath.Join(c.DataDir, raftDir)
	path := filepath.Join(dir, logDir)
	o := logstore.Options{Logger: c.Logger, Fatal: c.Fatal}
	if err := finishNewLogs(dir); err != nil {
		return nil, fmt.Errorf("open the store of the replicated logs: %w", err)
	}
	_, err := os.Stat(path)
	if err == nil || k.identity.fresh {
		var store *logstore.Store
		if store, err = logstore.Open(k.c.LogStore, path, o); !errors.Is(err, logstore.ErrDamaged) {
			return store, err
		}
	} else if !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	if mayErr := group.MayForget(k.options()); mayErr != nil {
		return nil, fmt.Errorf(
			"%w: %w. Remove this node from its cluster, empty its data directory and let it join again", err, mayErr)
	}
	c.Logger.Error("the replicated log is damaged: this node gets it from the others, and has no vote until then",
		"err", err)
	if err := k.makeNewLogs(c, o); err != nil {
		return nil, fmt.Errorf("replace the damaged store of the replicated logs: %w", err)
	}
	return logstore.Open(k.c.LogStore, path, o)
}

// makeNewLogs replaces the damaged store by a new one, in which every group is marked as having
// lost entries (see forgetAll).
func (k *cluster) makeNewLogs(c *Config, o logstore.Options) error {
	dir := filepath.Join(c.DataDir, raftDir)
	store, err := logstore.Open(k.c.LogStore, filepath.Join(dir, newLogs), o)
	if err != nil {
		return err
	}
	if err = errors.Join(forgetAll(store, c.DataDir), store.Close()); err != nil {
		return err
	}
	err = os.RemoveAll(filepath.Join(dir, damagedLogs))
	if err == nil {
		err = os.Rename(filepath.Join(dir, logDir), filepath.Join(dir, damagedLogs))
	}
	if errors.Is(err, os.ErrNotExist) {
		err = nil // all of it was lost
	}
	if err == nil {
		err = syncDir(dir)
	}
	if err == nil {
		err = finishNewLogs(dir)
	}
	return err
}

// forgetAll records, for each replication group, that this node has no vote until it has caught up
// with the group's other members.
func forgetAll(store *logstore.Store, dataDir string) error {
	ids, err := shards.Groups(filepath.Join(dataDir, shardsDir))
	for _, id := range append(ids, groupID) {
		var logs *logstore.Group
		if err == nil {
			logs, err = store.Group(id)
		}
		if err == nil {
			err = group.Forget(logs)
		}
	}
	if err != nil {
		return err
	}
	return shards.ForgetUnknown(store)
}

// finishNewLogs renames the new store to its final name if the old store is gone. Otherwise the new
// store may be incomplete, and finishNewLogs removes it.
func finishNewLogs(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, logDir)); err == nil {
		return os.RemoveAll(filepath.Join(dir, newLogs)) // it was not completed
	} else if !errors.Is(err, os.ErrNotExist) {
		return err
	}
	err := os.Rename(filepath.Join(dir, newLogs), filepath.Join(dir, logDir))
	if errors.Is(err, os.ErrNotExist) {
		return nil // the node starts for the first time
	}
	if err == nil {
		err = syncDir(dir)
	}
	return err
}

// syncDir makes the names in a folder durable.
func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
