package replica

import (
	"context"
	"errors"
	"fmt"

	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/storage"
)

func openStore(o *Options) (*storage.Store, error) {
	cache, table := engine.StoreShares(o.Engine.Process.MemoryLimit(), max(o.StorageShare, 1))
	s := storage.Options{Dir: o.Dir, FS: o.FS, CacheBytes: cache, MemTableBytes: table, Logger: o.Logger, Fatal: o.Fatal}
	if o.Group == nil {
		return storage.Open(s)
	}
	s.TableDamaged = func(error) { o.Group.Options.Reopen() }
	return openReplicated(s, o.Group.Options)
}

// openReplicated opens the store of a member of a group. It first replaces the data if they are
// damaged, or if a Raft snapshot from another node is ahead of them.
func openReplicated(o storage.Options, g raftgroup.Options) (*storage.Store, error) {
	store, err := storage.Open(o)
	if storage.IsDamage(err) {
		return replaceDamaged(o, g, err)
	}
	if err != nil {
		return nil, err
	}
	ahead, err := pending(store, g)
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	if !ahead {
		return store, nil
	}
	if err := store.Close(); err != nil {
		return nil, err
	}
	if store, err = openNewest(o, g); storage.IsDamage(err) {
		return startOver(o, g, err)
	}
	return store, err
}

// pending reports whether the newest Raft snapshot must replace the data.
func pending(store *storage.Store, g raftgroup.Options) (bool, error) {
	last, err := store.LastApplied()
	if err != nil {
		return false, err
	}
	index, logHash, err := store.LogHash()
	if err == nil && index == last.Index {
		err = raftgroup.CheckTerm(g, index, logHash)
	}
	if err != nil {
		return false, err
	}
	_, ok, err := raftgroup.Pending(g, last.Index)
	return ok, err
}

// openNewest replaces the data of a closed store by the newest Raft snapshot, and opens the
// store.
func openNewest(o storage.Options, g raftgroup.Options) (*storage.Store, error) {
	checkpoint, index, err := raftgroup.Newest(g)
	if errors.Is(err, raftgroup.ErrDamaged) {
		err = fmt.Errorf("%w: %w", storage.ErrDamaged, err)
	}
	if err == nil {
		err = storage.Replace(o.FS, o.Dir, checkpoint)
	}
	if err != nil {
		return nil, err
	}
	store, err := storage.Open(o)
	if err != nil {
		return nil, err
	}
	last, err := store.LastApplied()
	if err == nil && last.Index < index {
		err = fmt.Errorf("snapshot %q is %w: it ends with entry %d instead of %d",
			checkpoint, storage.ErrDamaged, last.Index, index)
	}
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return store, nil
}

// replaceDamaged replaces damaged data by the newest Raft snapshot. The replica then applies the
// entries of the log that follow the snapshot again. If the snapshot is damaged or missing, the
// replica gets everything from other nodes.
func replaceDamaged(o storage.Options, g raftgroup.Options, damage error) (*storage.Store, error) {
	if err := raftgroup.MayForget(g); err != nil {
		return nil, errors.Join(damage, err)
	}
	o.Logger.Error("the data of this node are damaged: it goes back to its newest snapshot", "err", damage)
	store, err := openNewest(o, g)
	if err == nil {
		if err = check(store); err == nil {
			_, err = pending(store, g)
		}
		if err != nil {
			err = errors.Join(err, store.Close())
			store = nil // so that the caller does not close it again
		}
	}
	if storage.IsDamage(err) || errors.Is(err, raftgroup.ErrNoSnapshot) {
		return startOver(o, g, err)
	}
	return store, err
}

// check reads everything in a store.
func check(store *storage.Store) error {
	report, err := store.Verify(context.Background(), nil)
	if err == nil && report.ProblemCount > 0 {
		err = fmt.Errorf("%w: %d problems, the first is: %s",
			storage.ErrDamaged, report.ProblemCount, report.Problems[0])
	}
	return err
}

// startOver removes the data, and makes the replica get everything from other nodes. The store must
// be closed.
func startOver(o storage.Options, g raftgroup.Options, damage error) (*storage.Store, error) {
	if err := raftgroup.MayForget(g); err != nil {
		return nil, errors.Join(damage, err)
	}
	o.Logger.Error(
		"the newest snapshot is damaged or lost: this node gets everything from the others, and has no vote until then",
		"err", damage)
	err := raftgroup.StartOver(g.Logs)
	if err == nil {
		err = storage.Remove(o.FS, o.Dir)
	}
	if err == nil {
		_, _, err = raftgroup.Pending(g, 0)
	}
	if err != nil {
		return nil, err
	}
	return storage.Open(o)
}
