package cluster

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/replication/raftgroup"
)

// When the number of shards of a collection changes, the leader of each present shard copies it to
// the new shards. The leader of the cluster decides when the new shards take over (see
// engine/resharding.go for the steps). If one of these leaders fails, the next one continues. All
// that it needs to know is in the catalog and in the new shards. When an ordinary collection is
// spread, the leader of the cluster also copies its shards.

const (
	// reshardInterval is the time between two looks at the copies.
	reshardInterval = 100 * time.Millisecond
	// The present shards may refuse requests for sealedPerCopy for each copy of a new shard, within
	// these bounds. Each copy must commit twice meanwhile, and shard keys may have hundreds. If the
	// copies are not complete in time, for example because a node has failed, the shards open again.
	sealedPerCopy        = 15 * time.Millisecond
	sealedMin, sealedMax = 2 * time.Second, 10 * time.Second
	// sealedInterval is the time between two looks at the copies while the shards refuse requests.
	sealedInterval = 2 * time.Millisecond
	// resealBackoff is how long the shards stay open before they are sealed again.
	resealBackoff = 5 * time.Second
	// copyBackoff is the time between two attempts to copy a shard.
	copyBackoff = 200 * time.Millisecond
)

// copier is this node's part in copying one shard.
type copier struct {
	running atomic.Bool
	status  atomic.Pointer[engine.CopyStatus] // nil: it has not begun
}

// progress returns how far the copier is.
func (c *copier) progress() engine.CopyStatus { return *cmp.Or(c.status.Load(), &engine.CopyStatus{}) }

// copySource is this node's replica of a shard that others will replace.
type copySource struct {
	db     *engine.DB
	group  *raftgroup.Group
	shard  uint32
	change func() *engine.Resharding // returns the running change, or nil
}

// copyOut starts a goroutine that copies a shard to the shards that will replace it, if this node
// leads the shard and the copier does not run yet. The goroutine ends when copying is no longer
// necessary, or when this node does not lead the shard any more.
func (m *Manager) copyOut(ctx context.Context, work *sync.WaitGroup, c *copier, from copySource) {
	if !from.group.Leading() || !c.running.CompareAndSwap(false, true) {
		return
	}
	work.Go(func() {
		defer c.running.Store(false)
		defer c.status.Store(nil)
		var last service.LastError
		for ctx.Err() == nil && from.group.Leading() {
			change := from.change()
			if change == nil {
				return
			}
			err := service.Try(m.logger(from.shard), func() error { return m.copyWhileLeading(ctx, c, from, change) })
			if last.Changed(err) {
				m.logger(from.shard).Warn("a shard is not copied completely yet to those that will replace it", "err", err)
			}
			_ = service.Sleep(ctx, copyBackoff)
		}
	})
}

// copyWhileLeading makes one attempt of copyOut.
func (m *Manager) copyWhileLeading(ctx context.Context, c *copier, from copySource, change *engine.Resharding) error {
	targets := make([]engine.CopyTarget, len(change.Shards))
	for i, to := range change.Shards {
		targets[i] = shardClient{m, to}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	err := from.db.CopyTo(ctx, from.shard, change.ID(), targets, func(status engine.CopyStatus) {
		c.status.Store(&status)
		if !from.group.Leading() {
			cancel()
		}
	})
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// copyLocal starts the copiers for the shards of an ordinary collection that is being spread.
func (m *Manager) copyLocal(c *engine.DistributedCollection) {
	for _, shard := range c.Local {
		if m.local[shard] == nil {
			m.local[shard] = &copier{}
		}
		m.copyOut(m.stop, &m.work, m.local[shard], copySource{m.catalog, m.cluster, shard, func() *engine.Resharding {
			if now, _ := m.resharding(c.Name); now != nil { // readCatalog logs errors
				return now.ReplacedBy(shard)
			}
			return nil
		}})
	}
}

// ownCopies returns how far this node has copied a shard, if the node leads the shard's group.
func (m *Manager) ownCopies(shard uint32) ([]byte, error) {
	k := m.runner(shard)
	if g := m.group(shard); k == nil || g == nil || !g.Leading() {
		return nil, errElsewhere()
	}
	return encode(nil, k.copier.progress())
}

// reshard is the leader's service that takes the next steps for all collections whose number of
// shards changes.
func (m *Manager) reshard(term context.Context) {
	opened := map[string]time.Time{} // by collection: when its shards were opened again
	for term.Err() == nil {
		collections, changed, err := m.catalog.DistributedCollections()
		collections = slices.DeleteFunc(collections, func(c engine.DistributedCollection) bool { return c.Resharding == nil })
		if err != nil || len(collections) == 0 {
			clear(opened)
			maps.DeleteFunc(m.local, func(_ uint32, c *copier) bool { return !c.running.Load() })
			select {
			case <-changed:
			case <-term.Done():
			}
			continue
		}
		for _, c := range collections {
			m.copyLocal(&c)
			if term.Err() == nil && time.Since(opened[c.Name]) > resealBackoff {
				again, err := m.advance(term, &c)
				if err != nil && term.Err() == nil {
					m.o.Logger.Warn("the number of shards cannot change yet", "collection", c.Name, "err", err)
				}
				if again {
					opened[c.Name] = time.Now()
				}
			}
		}
		_ = service.Sleep(term, reshardInterval)
	}
}

// advance lets the new shards of a collection take over, if their copies are nearly complete. If
// the copies do not become complete in time, it opens the present shards and returns true.
func (m *Manager) advance(term context.Context, c *engine.DistributedCollection) (opened bool, err error) {
	near := func(status engine.CopyStatus) bool { return status.Near }
	if !c.Resharding.Sealed {
		if !m.copiesAre(term, c, near) {
			return false, nil
		}
		if err := m.catalog.StepResharding(term, c.Name, c.Resharding, engine.SealShards); err != nil {
			return false, err
		}
		if c, err = m.resharding(c.Name); c == nil || !c.Resharding.Sealed {
			return false, err
		}
	}
	begun := time.Now()
	ctx, cancel := context.WithTimeout(term, sealTimeout(c.Resharding))
	defer cancel()
	// Every node does this by itself when it learns of the change, but here it is faster.
	m.followAll(ctx, c, c.Replaced())
	m.followAll(ctx, c, c.Resharding.Shards)
	complete := func(status engine.CopyStatus) bool { return status.Complete && status.Step == c.Resharding.Step }
	for !m.copiesAre(term, c, complete) {
		if term.Err() != nil { // the next leader goes on with the sealed shards
			return false, nil
		}
		if ctx.Err() != nil {
			return true, m.catalog.StepResharding(term, c.Name, c.Resharding, engine.OpenShards)
		}
		_ = service.Sleep(term, sealedInterval)
	}
	if err := m.catalog.StepResharding(term, c.Name, c.Resharding, engine.ReplaceShards); err != nil {
		return false, err
	}
	m.o.Logger.Info("the number of shards has changed", "collection", c.Name, "before", len(c.Replaced())+len(c.Local),
		"now", len(c.Resharding.Shards), "requests_waited", time.Since(begun).String())
	return false, nil
}

// sealTimeout returns how long the present shards may refuse requests for a change.
func sealTimeout(r *engine.Resharding) time.Duration {
	copies := 0
	for _, p := range r.Shards {
		copies += len(p.Nodes)
	}
	return min(max(sealedMin, time.Duration(copies)*sealedPerCopy), sealedMax)
}

// resharding returns a collection whose number of shards changes, or nil if it does not.
func (m *Manager) resharding(name string) (*engine.DistributedCollection, error) {
	collections, _, err := m.catalog.DistributedCollections()
	for i := range collections {
		if collections[i].Name == name && collections[i].Resharding != nil {
			return &collections[i], err
		}
	}
	return nil, err
}

// followAll sends some shards of a collection their definitions. Shards that do not answer get them
// later.
func (m *Manager) followAll(ctx context.Context, c *engine.DistributedCollection, shards []api.ShardPlacement) {
	var sent service.WaitGroup
	for _, p := range shards {
		sent.Go(func() {
			if err := (shardClient{m, p}).Follow(ctx, c.Definition(p.Shard)); err != nil {
				m.logger(p.Shard).Debug("a shard does not follow its collection yet", "err", err)
			}
		})
	}
	sent.Wait()
}

// copiesAre reports whether a condition holds for the copies of all shards that are replaced.
func (m *Manager) copiesAre(ctx context.Context, c *engine.DistributedCollection, holds func(engine.CopyStatus) bool) bool {
	// The status of an earlier change would replace the shards by new ones that are still empty.
	counts := func(shard uint32, status engine.CopyStatus) bool {
		return status.Change == c.ReplacedBy(shard).ID() && holds(status)
	}
	if slices.ContainsFunc(c.Local, func(shard uint32) bool { return m.local[shard] == nil || !counts(shard, m.local[shard].progress()) }) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, leaderLookupTimeout)
	defer cancel()
	shards := c.Replaced()
	hold := make([]bool, len(shards))
	var asked service.WaitGroup
	for i, p := range shards {
		asked.Go(func() {
			reply, err := shardClient{m, p}.fromLeader(ctx, call{shard: p.Shard, method: copiesNumber}.append(nil))
			var status engine.CopyStatus
			hold[i] = err == nil && decode(reply, &status) == nil && counts(p.Shard, status)
		})
	}
	asked.Wait()
	return !slices.Contains(hold, false)
}

// fromLeader sends a call to the nodes of a shard, one after the other, until its leader has
// answered.
func (sc shardClient) fromLeader(ctx context.Context, body []byte) (reply []byte, err error) {
	for _, node := range sc.nodes() {
		if reply, err = sc.manager.callNode(ctx, node, body); err == nil {
			sc.manager.led.Store(sc.placement.Shard, node)
			return reply, nil
		}
	}
	return nil, err
}

// replaced returns an error if other shards have replaced the shard, or its collection was deleted.
// This node may learn that later than the nodes that kept the shard.
func (sc shardClient) replaced() error {
	if _, ok := sc.manager.placement(sc.placement.Shard); ok {
		return nil
	}
	sc.manager.readCatalog() // the shard may also be new
	if _, ok := sc.manager.placement(sc.placement.Shard); ok {
		return nil
	}
	return engine.ErrShardReplaced()
}
