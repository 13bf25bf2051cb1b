package cluster

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/health"
)

// A node that joins a cluster with distributed collections is marked in the catalog. The leader
// moves copies to it, one at a time, and clears the mark when no move would make the numbers of
// copies more even. Nothing moves to nodes without the mark, so the moves of operators stay. Teams
// do not move, because a new leader would lose their queues in memory.

// promiseShare marks a node that is about to join, if there are shards of which it can get a share.
func (m *Member) promiseShare(ctx context.Context, node uint64) error {
	collections, _, err := m.db.DistributedCollections()
	if err != nil || len(collections) == 0 {
		return err
	}
	return m.db.MarkJoining(ctx, node, true)
}

// share takes the next step for one of the new nodes. It does nothing while other copies move or
// are missing, or while a collection gets new shards.
func (hl *healer) share(ctx context.Context, h *health.Cluster) error {
	joining := hl.catalog.Joining()
	if len(joining) == 0 {
		return nil
	}
	collections, _, err := hl.catalog.DistributedCollections()
	if err != nil || slices.ContainsFunc(collections, func(c engine.DistributedCollection) bool { return !settled(h, &c) }) {
		return err
	}
	leaving := hl.catalog.Leaving()
	takers := slices.DeleteFunc(slices.Clone(joining), func(node uint64) bool { return !slices.Contains(hl.eligible, node) })
	if m, ok := nextMove(collections, takers); ok {
		hl.logger(m.Shard).Info("a new node takes over a copy", "before", m.Nodes, "now", m.to)
		return hl.catalog.PlaceShard(ctx, m.collection, m.Shard, m.Version, m.to)
	}
	for _, node := range joining {
		if _, leaves := leaving[node]; leaves || slices.Contains(takers, node) {
			if err := hl.catalog.MarkJoining(ctx, node, false); err != nil {
				return err
			}
		}
	}
	return nil
}

// settled reports whether a collection keeps its shards, and all their copies are current and where
// the catalog wants them. The survey may be older than the catalog.
func settled(h *health.Cluster, c *engine.DistributedCollection) bool {
	return c.Resharding == nil && !slices.ContainsFunc(c.Shards, func(p api.ShardPlacement) bool {
		g := h.Group(p.Shard)
		return g == nil || g.Status != health.Healthy || len(g.Copies) != len(p.Nodes) ||
			slices.ContainsFunc(p.Nodes, func(node uint64) bool { return g.Copy(node) == nil })
	})
}

// move gives a shard other nodes.
type move struct {
	collection string
	api.ShardPlacement
	to []uint64
}

// nextMove returns the move of one copy to one of the takers that makes the nodes most even, or
// false if none does. The copies of each collection count first, because a search asks all of its
// shards. Then the copies of all collections count, so that small ones are shared too. Leaders only
// decide which of the possible copies moves.
func nextMove(collections []engine.DistributedCollection, takers []uint64) (best move, ok bool) {
	all, leads := map[uint64]int{}, map[uint64]int{}
	for _, c := range collections {
		for _, p := range c.Shards {
			leads[p.Nodes[0]]++
			countCopies(all, p)
		}
	}
	var most []int // the gains of the best move
	for _, c := range collections {
		own := map[uint64]int{}
		for _, p := range c.Shards {
			countCopies(own, p)
		}
		for _, p := range c.Shards {
			for i, from := range p.Nodes {
				for _, to := range takers {
					// A move narrows a gap of 2 or more, and only turns around a gap of 1.
					gains := []int{own[from] - own[to] - 1, all[from] - all[to] - 1, 0}
					if slices.Contains(p.Nodes, to) || slices.Compare(gains, []int{0, 0, 0}) <= 0 {
						continue
					}
					if i == 0 {
						gains[2] = leads[from] - leads[to] - 1
					}
					if !ok || slices.Compare(gains, most) > 0 {
						best, most, ok = move{c.Name, p, slices.Clone(p.Nodes)}, gains, true
						best.to[i] = to
					}
				}
			}
		}
	}
	return best, ok
}

func countCopies(copies map[uint64]int, p api.ShardPlacement) {
	for _, node := range p.Nodes {
		copies[node]++
	}
}
