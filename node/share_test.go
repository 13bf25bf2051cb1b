package node

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// TestNewNodeGetsItsShare adds a node during writes, and kills the leader after the first move.
// Afterwards an operator takes a copy from the node, which must not get it back.
func TestNewNodeGetsItsShare(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var nodes []*clusterNode
		join := func() {
			c := describeNode(t)
			c.cluster.ReplaceAfter, c.mayEnd = time.Minute, true
			if len(nodes) > 0 {
				c.cluster.Join = []string{nodes[0].address()}
			}
			nodes = append(nodes, c.run())
			for _, c := range nodes {
				votes(t, c, len(nodes))
			}
		}
		join()
		join()
		join()
		createDistributed(t, nodes[0], 4, 2)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		w := &reshardWriter{t: t, nodes: nodes, rng: rand.New(rand.NewPCG(1, 0)), points: map[uint64]string{}}
		var writing sync.WaitGroup
		writing.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
				w.write()
			}
		})
		join()
		added := nodes[3]
		id := added.get().cluster.Self()
		share := func() []api.ShardPlacement {
			return slices.DeleteFunc(slices.Clone(placementOf(t, leaderOf(t, nodes))),
				func(p api.ShardPlacement) bool { return !slices.Contains(p.Nodes, id) })
		}
		testutil.Eventually(t, "the first move", func() bool { return len(share()) > 0 })
		leader := leaderOf(t, nodes)
		leader.kill()
		leader.start()
		testutil.Eventually(t, "the last move", func() bool { return len(leaderOf(t, nodes).get().replica.DB.Joining()) == 0 })
		cancel()
		writing.Wait()
		w.check()
		for _, n := range awaitHealthy(t, added).Nodes {
			if n.Copies != 2 {
				t.Errorf("node %d has %d of the 8 copies", n.ID, n.Copies)
			}
		}
		p := share()[0]
		other := without(nodes, p)[0].get().cluster.Self()
		p.Nodes = append(slices.DeleteFunc(slices.Clone(p.Nodes), func(node uint64) bool { return node == id }), other)
		if err := leaderOf(t, nodes).get().Membership().MoveShard(t.Context(), "c", p); err != nil {
			t.Fatal(err)
		}
		awaitHealthy(t, added)
		time.Sleep(6 * time.Second) // of virtual time
		if left := share(); len(left) != 1 {
			t.Errorf("the operator's move was undone: %+v", left)
		}
	})
}
