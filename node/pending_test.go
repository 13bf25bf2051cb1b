package node

import (
	"context"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// TestPendingWriteOutlivesItsNode stops the leader while it deletes by a filter, in an ordinary and
// in a distributed collection. The other nodes must finish the work, and spare the points that come
// later.
func TestPendingWriteOutlivesItsNode(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var nodes []*clusterNode
		for i := range 3 {
			c := describeNode(t)
			c.commandBytes = 2
			if i > 0 {
				c.cluster.Join = []string{nodes[0].address()}
			}
			nodes = append(nodes, c.run())
		}
		votes(t, nodes[0], 3)
		leader := leaderOf(t, nodes)
		other := nodes[0]
		if other == leader {
			other = nodes[1]
		}
		upsert := func(at *clusterNode, name string, n uint64) error {
			op := api.Operation{Kind: api.OpUpsert}
			for i := range n {
				op.Points = append(op.Points, api.Point{ID: api.NumberID(i)})
			}
			_, err := at.get().Engine().Write(t.Context(), name, []api.Operation{op}, api.WriteOptions{})
			return err
		}
		configs := map[string]api.CollectionConfig{"placed": placedConfig(2, 3), "ordinary": api.DefaultCollectionConfig(1, api.Dot)}
		for name, config := range configs {
			if err := leader.get().Engine().CreateCollection(t.Context(), name, config); err != nil {
				t.Fatal(err)
			}
			if err := upsert(leader, name, 60); err != nil {
				t.Fatal(err)
			}
		}
		leader.net.setLatency(20 * time.Millisecond)
		for name := range configs {
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			_, err := leader.get().Engine().Write(ctx, name, []api.Operation{{Kind: api.OpDelete, Filter: &api.Filter{}}}, api.WriteOptions{})
			cancel()
			if api.CodeOf(err) != api.CodeWritePending {
				t.Fatalf("%s: the delete has no time to finish: %v", name, err)
			}
		}
		leader.shut()
		for name := range configs {
			testutil.Eventually(t, name+" accepts writes", func() bool { return upsert(other, name, 3) == nil })
			testutil.Eventually(t, name+" has no pending writes", func() bool { return other.get().Engine().AwaitWrites(t.Context(), name, 0) == nil })
			testutil.Eventually(t, name+" has only the later points", func() bool {
				n, err := other.get().Engine().Count(t.Context(), name, api.CountRequest{})
				return n == 3 && err == nil
			})
		}
	})
}
