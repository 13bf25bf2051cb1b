package shards

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord"
)

// Place implements engine.Shards.
func (s *Set) Place(collection string, shards, copies int) ([][]uint64, error) {
	nodes, err := s.enough(copies, "each shard")
	if err != nil {
		return nil, err
	}
	return place(collection, shards, copies, nodes, nil), nil
}

// enough returns the nodes that may get new copies. If there are fewer of them than copies are
// wanted, the method waits for more, because some nodes may just have started. The parameter `of`
// says what is copied, for the texts of errors.
func (s *Set) enough(copies int, of string) ([]uint64, error) {
	for patience := time.Now().Add(s.o.LeaderWait); ; s.pause(surveyPauseStarting) {
		h, err := s.Health(s.stop)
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
			return nil, vectord.Errorf(vectord.KindInvalid,
				"replication_factor: %d copies of %s need as many nodes, and the cluster has %d", copies, of, voters)
		case s.stop.Err() != nil || time.Now().After(patience):
			return nil, vectord.Refuse(vectord.KindClosed, vectord.CodeShardUnavailable,
				"replication_factor: %d copies of %s need as many nodes, and of %d only %d answer", copies, of, voters, len(nodes))
		}
	}
}

// MoveShard moves a shard of a collection to the nodes in p, which must all be members of the
// cluster. The present nodes keep the shard until the new nodes have caught up. p.Version is the
// version of the placement that the caller has seen.
func (s *Set) MoveShard(ctx context.Context, collection string, p vectord.ShardPlacement) error {
	return s.move(ctx, placed{ShardPlacement: p, collection: collection},
		fmt.Sprintf("the shard of collection `%s`", collection))
}

// MoveTeam moves a team in the same way as MoveShard moves a shard.
func (s *Set) MoveTeam(ctx context.Context, t vectord.Team) error {
	return s.move(ctx, placed{ShardPlacement: t.ShardPlacement, team: t.Name}, fmt.Sprintf("team %q", t.Name))
}

func (s *Set) move(ctx context.Context, p placed, name string) error {
	if len(p.Nodes) == 0 {
		return vectord.Errorf(vectord.KindInvalid, "%s would have no copy", name)
	}
	for i, node := range p.Nodes {
		if slices.Contains(p.Nodes[:i], node) {
			return vectord.Errorf(vectord.KindInvalid, "peer %d has a copy of %s already", node, name)
		}
		if _, err := s.address(node); err != nil {
			return vectord.Errorf(vectord.KindNotFound, "peer %d is not a member of the cluster", node)
		}
	}
	return s.assign(ctx, p, p.Nodes)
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
// The parameter others contains placements of other shards or teams, which count as if they
// belonged to the collection.
func place(collection string, shards, copies int, nodes []uint64, others []vectord.ShardPlacement) [][]uint64 {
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
