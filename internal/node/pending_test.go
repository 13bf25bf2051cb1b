package node

import (
	"context"
	"testing"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/eventually"
)

// TestPendingWriteOutlivesItsNode stops the leader while it deletes by a filter, in an ordinary and
// in a placed collection. The other nodes must finish the work, and spare the points that come
// later.
func TestPendingWriteOutlivesItsNode(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var nodes []*clusterNode
		for i := range 3 {
			c := describeNode(t)
			if c.commandBytes = 2; i > 0 {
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
			op := vectord.Operation{Kind: vectord.OpUpsert}
			for i := range n {
				op.Points = append(op.Points, vectord.Point{ID: vectord.NumberID(i)})
			}
			_, err := at.get().Engine().Write(t.Context(), name, []vectord.Operation{op}, vectord.WriteOptions{})
			return err
		}
		configs := map[string]vectord.CollectionConfig{"placed": placedConfig(2, 3), "ordinary": vectord.DefaultCollectionConfig(1, vectord.Dot)}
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
			_, err := leader.get().Engine().Write(ctx, name, []vectord.Operation{{Kind: vectord.OpDelete, Filter: &vectord.Filter{}}}, vectord.WriteOptions{})
			if cancel(); vectord.CodeOf(err) != vectord.CodeWritePending {
				t.Fatalf("%s: the delete has no time to finish: %v", name, err)
			}
		}
		leader.shut()
		for name := range configs {
			eventually.True(t, name+" accepts writes", func() bool { return upsert(other, name, 3) == nil })
			eventually.True(t, name+" has no pending writes", func() bool { return other.get().Engine().AwaitWrites(t.Context(), name, 0) == nil })
			eventually.True(t, name+" has only the later points", func() bool {
				n, err := other.get().Engine().Count(t.Context(), name, nil)
				return n == 3 && err == nil
			})
		}
	})
}
