package shards

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/reshard"
	"github.com/vectord/vectord/internal/replica"
)

// When the number of shards of a collection changes, the leader of each present shard copies it to
// the new shards. The leader of the cluster decides when the new shards take over (see
// engine/resharding.go for the steps). If one of these leaders fails, the next one continues. All
// that it needs to know is in the catalog and in the new shards.

const (
	// reshardPause is the time between two looks at the copies.
	reshardPause = 100 * time.Millisecond
	// sealedMax is how long the present shards may refuse requests. If the copies are not complete by
	// then, for example because a node has failed, the shards are opened again.
	sealedMax = 2 * time.Second
	// sealedPause is the time between two looks at the copies while the shards refuse requests.
	sealedPause = 2 * time.Millisecond
	// resealPause is how long the shards stay open before they are sealed again.
	resealPause = 5 * time.Second
	// copyRetryPause is the time between two attempts to copy a shard.
	copyRetryPause = 200 * time.Millisecond
)

// copyOut copies a shard, which this node leads, to the shards that will replace it. It ends when
// that is no longer necessary, or when this node does not lead the shard any more.
func (k *keeper) copyOut(ctx context.Context, r *replica.Replica) {
	defer k.copied.Store(nil)
	said := ""
	for ctx.Err() == nil && r.Group.Leading() {
		p, ok := k.set.placement(k.shard)
		if !ok || p.resharding == nil {
			return
		}
		targets := make([]reshard.Target, len(p.resharding.Shards))
		for i, to := range p.resharding.Shards {
			targets[i] = reach{k.set, to}
		}
		leading, cancel := context.WithCancel(ctx)
		err := r.DB.CopyTo(leading, k.shard, p.resharding.ID(), targets, func(s reshard.CopyStatus) {
			k.copied.Store(&s)
			if !r.Group.Leading() {
				cancel()
			}
		})
		if err != nil && leading.Err() == nil && err.Error() != said {
			said = err.Error()
			k.set.logger(k.shard).Warn("a shard is not copied completely yet to those that will replace it", "err", err)
		}
		cancel()
		select {
		case <-ctx.Done():
		case <-time.After(copyRetryPause):
		}
	}
}

// ownCopies returns how far this node has copied a shard, if the node leads the shard's group.
func (s *Set) ownCopies(shard uint32) ([]byte, error) {
	k := s.keeper(shard)
	if g := s.group(shard); k == nil || g == nil || !g.Leading() {
		return nil, errElsewhere()
	}
	status := k.copied.Load()
	if status == nil {
		status = &reshard.CopyStatus{}
	}
	return encode(nil, status)
}

// reshard takes the next steps for all collections whose number of shards changes, while this node
// leads the cluster.
func (s *Set) reshard() {
	opened := map[string]time.Time{} // by collection: when its shards were opened again
	for s.stop.Err() == nil {
		collections, changed, err := s.catalog.PlacedCollections()
		collections = slices.DeleteFunc(collections, func(c engine.PlacedCollection) bool { return c.Resharding == nil })
		if err != nil || len(collections) == 0 {
			clear(opened)
			select {
			case <-changed:
			case <-s.stop.Done():
			}
			continue
		}
		for _, c := range collections {
			if s.cluster.Leading() && time.Since(opened[c.Name]) > resealPause {
				again, err := s.advance(&c)
				if err != nil && s.stop.Err() == nil {
					s.o.Logger.Warn("the number of shards cannot change yet", "collection", c.Name, "err", err)
				}
				if again {
					opened[c.Name] = time.Now()
				}
			}
		}
		s.pause(reshardPause)
	}
}

// advance lets the new shards of a collection take over, if their copies are nearly complete. If
// the copies do not become complete in time, it opens the present shards and returns true.
func (s *Set) advance(c *engine.PlacedCollection) (opened bool, err error) {
	near := func(status reshard.CopyStatus) bool { return status.Near }
	if !c.Resharding.Sealed {
		if !s.copiesAre(c, near) {
			return false, nil
		}
		if err := s.catalog.StepResharding(s.stop, c.Name, c.Resharding, engine.SealShards); err != nil {
			return false, err
		}
		if c, err = s.resharding(c.Name); c == nil || !c.Resharding.Sealed {
			return false, err
		}
	}
	begun := time.Now()
	ctx, cancel := context.WithTimeout(s.stop, sealedMax)
	defer cancel()
	// Every node does this by itself when it learns of the change, but here it is faster.
	s.followAll(ctx, c.Shards, c.Definition)
	s.followAll(ctx, c.Resharding.Shards, c.NewDefinition)
	complete := func(status reshard.CopyStatus) bool { return status.Complete && status.Step == c.Resharding.Step }
	for !s.copiesAre(c, complete) {
		if ctx.Err() != nil {
			return true, s.catalog.StepResharding(s.stop, c.Name, c.Resharding, engine.OpenShards)
		}
		s.pause(sealedPause)
	}
	if err := s.catalog.StepResharding(s.stop, c.Name, c.Resharding, engine.ReplaceShards); err != nil {
		return false, err
	}
	s.o.Logger.Info("the number of shards has changed", "collection", c.Name, "before", len(c.Shards),
		"now", len(c.Resharding.Shards), "requests_waited", time.Since(begun).String())
	return false, nil
}

// resharding returns a collection whose number of shards changes, or nil if it does not.
func (s *Set) resharding(name string) (*engine.PlacedCollection, error) {
	collections, _, err := s.catalog.PlacedCollections()
	for i := range collections {
		if collections[i].Name == name && collections[i].Resharding != nil {
			return &collections[i], err
		}
	}
	return nil, err
}

// followAll sends a definition to several shards. Shards that do not answer get it later.
func (s *Set) followAll(ctx context.Context, shards []vectord.ShardPlacement, definition []byte) {
	var sent sync.WaitGroup
	for _, p := range shards {
		sent.Go(func() {
			if err := (reach{s, p}).Follow(ctx, definition); err != nil {
				s.logger(p.Shard).Debug("a shard does not follow its collection yet", "err", err)
			}
		})
	}
	sent.Wait()
}

// copiesAre reports whether a condition holds for the copies of all present shards of a collection.
func (s *Set) copiesAre(c *engine.PlacedCollection, holds func(reshard.CopyStatus) bool) bool {
	ctx, cancel := context.WithTimeout(s.stop, leaderLook)
	defer cancel()
	hold := make([]bool, len(c.Shards))
	var asked sync.WaitGroup
	for i, p := range c.Shards {
		asked.Go(func() {
			reply, err := reach{s, p}.fromLeader(ctx, call{shard: p.Shard, method: copiesNumber}.append(nil))
			var status reshard.CopyStatus
			// The status of an earlier change would replace the shards by new ones that are still empty.
			hold[i] = err == nil && decode(reply, &status) == nil && status.Change == c.Resharding.ID() && holds(status)
		})
	}
	asked.Wait()
	return !slices.Contains(hold, false)
}

// fromLeader sends a call to the nodes of a shard, one after the other, until its leader has
// answered.
func (r reach) fromLeader(ctx context.Context, body []byte) (reply []byte, err error) {
	for _, node := range r.nodes() {
		if reply, err = r.set.callNode(ctx, node, body); err == nil {
			r.set.led.Store(r.placement.Shard, node)
			return reply, nil
		}
	}
	return nil, err
}

// replaced returns an error if other shards have replaced the shard, or its collection was deleted.
// This node may learn that later than the nodes that kept the shard.
func (r reach) replaced() error {
	if _, ok := r.set.placement(r.placement.Shard); ok {
		return nil
	}
	r.set.look() // the shard may also be new
	if _, ok := r.set.placement(r.placement.Shard); ok {
		return nil
	}
	return catalog.ErrReplaced()
}
