package cluster

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
)

// Place implements engine.Shards.
func (m *Manager) Place(collection string, shards, copies int) ([][]uint64, error) {
	nodes, err := m.enough(copies, "each shard")
	if err != nil {
		return nil, err
	}
	return place(collection, shards, copies, nodes, nil), nil
}

// enough returns the nodes that may get new copies. If there are fewer of them than copies are
// wanted, the method waits for more, because some nodes may just have started. `of`
// names the copied object, for the texts of errors.
func (m *Manager) enough(copies int, of string) ([]uint64, error) {
	for deadline := time.Now().Add(m.o.LeaderWait); ; m.sleep(surveyIntervalStarting) {
		h, err := m.Health(m.stop)
		if err != nil {
			return nil, err
		}
		nodes, voters := h.Eligible(), 0
		for _, c := range h.Own().Copies {
			if c.Voter && !h.Node(c.Node).Leaving {
				voters++
			}
		}
		switch {
		case copies <= len(nodes):
			return nodes, nil
		case copies > voters:
			return nil, api.Errorf(api.KindInvalid,
				"replication_factor: %d copies of %s need as many nodes, and the cluster has %d", copies, of, voters)
		case m.stop.Err() != nil || time.Now().After(deadline):
			return nil, api.Refuse(api.KindClosed, api.CodeShardUnavailable,
				"replication_factor: %d copies of %s need as many nodes, and of %d only %d answer", copies, of, voters, len(nodes))
		}
	}
}

// MoveShard moves a shard of a collection to the nodes in p, which must all be members of the
// cluster. The present nodes keep the shard until the new nodes have caught up. p.Version is the
// version of the placement that the caller has seen.
func (m *Manager) MoveShard(ctx context.Context, collection string, p api.ShardPlacement) error {
	return m.move(ctx, catalogEntry{ShardPlacement: p, collection: collection},
		fmt.Sprintf("the shard of collection `%s`", collection))
}

// MoveTeam moves a team in the same way as MoveShard moves a shard.
func (m *Manager) MoveTeam(ctx context.Context, t api.Team) error {
	return m.move(ctx, catalogEntry{ShardPlacement: t.ShardPlacement, team: t.Name}, fmt.Sprintf("team %q", t.Name))
}

func (m *Manager) move(ctx context.Context, p catalogEntry, name string) error {
	if len(p.Nodes) == 0 {
		return api.Errorf(api.KindInvalid, "%s would have no copy", name)
	}
	for i, node := range p.Nodes {
		if slices.Contains(p.Nodes[:i], node) {
			return api.Errorf(api.KindInvalid, "peer %d has a copy of %s already", node, name)
		}
		if _, err := m.address(node); err != nil {
			return api.Errorf(api.KindNotFound, "peer %d is not a member of the cluster", node)
		}
	}
	// Only the nodes of the first placement may begin the group, so they must have done that.
	if p.Version == 1 {
		ctx, cancel := context.WithTimeout(ctx, attendTimeout)
		defer cancel()
		if !m.awaitLeader(ctx, p.ShardPlacement) {
			return api.Errorf(api.KindConflict, "%s has no leader, and cannot move until it has one", name)
		}
	}
	return m.assign(ctx, p, p.Nodes)
}

// awaitLeader waits until the group of a shard has a leader. It returns false if ctx ends first.
func (m *Manager) awaitLeader(ctx context.Context, p api.ShardPlacement) bool {
	for ; ctx.Err() == nil && m.stop.Err() == nil; m.sleep(askBackoff) {
		if _, led := (shardClient{m, p}).leader(ctx); led {
			return true
		}
	}
	return false
}

// place gives each shard to the nodes that keep the fewest of the collection's shards so far. Ties
// are broken by an order that differs from shard to shard (Thaler and Ravishankar, Using Name-Based
// Mappings to Increase Hit Rates, 1998), so that the first shards of many small collections are
// spread as well.
//
// The first node in the list of a shard will lead the shard. For this, the function takes the
// chosen node that leads the fewest shards so far. If several nodes lead equally few, it takes the
// node that keeps the most shards. Nodes that keep fewer shards will be chosen more often for the
// next shards, and can lead those.
//
// others contains placements of other shards or teams, which count as if they
// belonged to the collection.
func place(collection string, shards, copies int, nodes []uint64, others []api.ShardPlacement) [][]uint64 {
	keeps, leads := map[uint64]int{}, map[uint64]int{}
	for _, p := range others {
		leads[p.Nodes[0]]++
		for _, node := range p.Nodes {
			keeps[node]++
		}
	}
	placement := make([][]uint64, shards)
	for i := range placement {
		order := slices.Clone(nodes)
		slices.SortFunc(order, func(a, b uint64) int {
			return cmp.Or(cmp.Compare(keeps[a], keeps[b]),
				cmp.Compare(rank(collection, i, b), rank(collection, i, a)), cmp.Compare(a, b))
		})
		chosen := order[:copies:copies]
		slices.SortStableFunc(chosen,
			func(a, b uint64) int { return cmp.Or(cmp.Compare(leads[a], leads[b]), cmp.Compare(keeps[b], keeps[a])) })
		leads[chosen[0]]++
		for _, node := range chosen {
			keeps[node]++
		}
		placement[i] = chosen
	}
	return placement
}

// rank returns a node's rank for a shard. If several nodes are equally suitable, the node with the
// highest rank is chosen.
func rank(collection string, shard int, node uint64) uint64 {
	b := binary.BigEndian.AppendUint64(nil, node)
	return xxh3.Hash(append(binary.BigEndian.AppendUint32(b, uint32(shard)), collection...))
}
