package shards

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/vectord/vectord"
)

// Purge calls replica.Replica.Purge for all replicas on this node. The node's catalog must contain
// all changes from before the request. After an error, Purge continues with the other replicas.
func (s *Set) Purge(ctx context.Context, request vectord.Timestamp) (err error) {
	s.look()
	for _, k := range s.allKeepers() {
		if failed := k.purge(ctx, request); failed != nil {
			err = cmp.Or(err, fmt.Errorf("replica %d: %w", k.shard, failed))
		}
	}
	return err
}

// Purged returns the latest request that all replicas on this node have purged, but at most the
// given one.
func (s *Set) Purged(request vectord.Timestamp) vectord.Timestamp {
	for _, k := range s.allKeepers() {
		r := k.opened.Load()
		if r == nil {
			return 0
		}
		request = min(request, r.Purged())
	}
	return request
}

func (s *Set) allKeepers() []*keeper {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.Collect(maps.Values(s.keepers))
}

func (k *keeper) purge(ctx context.Context, request vectord.Timestamp) error {
	k.users.enter()
	defer k.users.leave()
	r := k.opened.Load()
	p, ok := k.set.placement(k.shard)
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
		patient, cancel := context.WithTimeout(ctx, k.set.o.LeaderWait)
		defer cancel()
		if err := r.DB.Follow(patient, p.definition); err != nil {
			return err
		}
	}
	return r.Purge(ctx, request)
}
