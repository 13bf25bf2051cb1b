package cluster

import (
	"fmt"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
)

// TestNextMove moves copies until new nodes have their share. The arguments count collections, the
// shards of each, their copies, and the new nodes that join three old ones.
func TestNextMove(t *testing.T) {
	f := func(count, shards, copies, added, wantMoves int, wantLeads int) {
		t.Helper()
		collections := make([]engine.DistributedCollection, count)
		for i := range collections {
			c := &collections[i]
			c.Name = fmt.Sprint(i)
			for number, nodes := range place(c.Name, shards, copies, []uint64{1, 2, 3}, nil) {
				c.Shards = append(c.Shards, api.ShardPlacement{Shard: uint32(number), Nodes: nodes})
			}
		}
		takers, moves, leads := []uint64{4, 5, 6}[:added], 0, 0
		for m, ok := nextMove(collections, takers); ok && moves <= wantMoves; m, ok = nextMove(collections, takers) {
			moves++
			if len(slices.Compact(slices.Sorted(slices.Values(m.to)))) != copies {
				t.Fatalf("a move to %v", m.to)
			}
			if m.to[0] != m.Nodes[0] {
				leads++
			}
			i := slices.IndexFunc(collections, func(c engine.DistributedCollection) bool { return c.Name == m.collection })
			collections[i].Shards[m.Shard].Nodes = m.to
		}
		if moves != wantMoves || leads != wantLeads {
			t.Errorf("%d copies have moved, %d of them leaders; want %d and %d: %+v", moves, leads, wantMoves, wantLeads, collections)
		}
	}
	f(1, 12, 3, 1, 9, 3)
	f(1, 12, 2, 3, 12, 6)
	f(1, 12, 2, 0, 0, 0)
	f(1, 1, 3, 1, 0, 0)  // a move would only change which node has nothing
	f(12, 1, 3, 1, 9, 3) // small collections are shared too
}
