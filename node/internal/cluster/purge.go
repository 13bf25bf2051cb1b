package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"

	"github.com/vectord/vectord/api"
)

// Purge calls replica.Replica.Purge for all replicas on this node. The node's catalog must contain
// all changes from before the request. After an error, Purge continues with the other replicas.
func (m *Manager) Purge(ctx context.Context, request api.Timestamp) (err error) {
	m.readCatalog()
	for _, k := range m.allRunners() {
		if failed := k.purge(ctx, request); failed != nil && err == nil {
			err = fmt.Errorf("replica %d: %w", k.shard, failed)
		}
	}
	return err
}

// Purged returns the latest request that all replicas on this node have purged, but at most the
// given one.
func (m *Manager) Purged(request api.Timestamp) api.Timestamp {
	for _, k := range m.allRunners() {
		r := k.opened.Load()
		if r == nil {
			return 0
		}
		request = min(request, r.Purged())
	}
	return request
}

func (m *Manager) allRunners() []*replicaRunner {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return slices.Collect(maps.Values(m.runners))
}

func (rr *replicaRunner) purge(ctx context.Context, request api.Timestamp) error {
	rr.users.enter()
	defer rr.users.leave()
	r := rr.opened.Load()
	p, ok := rr.manager.placement(rr.shard)
	switch {
	case r == nil:
		return errors.New("it is not open")
	case r.Purged() >= request:
		return nil
	case !ok:
		return errors.New("it was deleted, and is not removed yet")
	case p.resharding != nil || p.hidden: // the new shards get deletes late
		return fmt.Errorf("the number of shards of collection %q is changing", p.collection)
	}
	if p.team == "" { // the catalog may have dropped vectors or an index
		bounded, cancel := context.WithTimeout(ctx, rr.manager.o.LeaderWait)
		defer cancel()
		if err := r.DB.Follow(bounded, p.definition); err != nil {
			return err
		}
	}
	return r.Purge(ctx, request)
}

// keyPurged is a key in the log store of the cluster's group. The node has no data that were
// deleted before the time under this key. A node that the cluster had removed during a purge
// notices this way that it has missed the purge.
var keyPurged = []byte("vectord-purged")

// Purge purges this node's replicas of shards and teams, and then all its Raft logs. The caller has
// purged the main replica.
func (m *Member) Purge(ctx context.Context, request api.Timestamp) error {
	err := errors.Join(m.shards.Purge(ctx, request), os.RemoveAll(filepath.Join(m.identity.dataDir, RaftDir, damagedLogs)))
	if err == nil {
		err = m.store.Purge(ctx)
	}
	if err != nil {
		return err
	}
	return m.logs.SetUint64(keyPurged, uint64(request))
}

// PurgedThrough returns a time such that this node has no data that were deleted before it.
func (m *Member) PurgedThrough() (api.Timestamp, error) {
	millis, err := m.logs.GetUint64(keyPurged)
	return api.Timestamp(millis), err
}

// ServePurgeProgress lets other nodes ask how far this node has purged. Call it before Start.
func (m *Member) ServePurgeProgress(progress func() ([]byte, error)) {
	m.transport.Handle(methodPurge, func(context.Context, string, []byte) ([]byte, error) { return progress() })
}

// AskPurgeProgress asks another node how far it has purged.
func (m *Member) AskPurgeProgress(ctx context.Context, peer raftgroup.Member) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return m.transport.Call(ctx, transport.At(peer.ID, peer.Address), methodPurge, nil)
}
