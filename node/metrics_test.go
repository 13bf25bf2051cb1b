package node

import (
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

// total returns the sum of all series of a node's metric.
func total(t *testing.T, c *clusterNode, metric string) (sum float64) {
	t.Helper()
	families, err := c.now.metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != metric {
			continue
		}
		for _, m := range f.GetMetric() {
			sum += m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	return sum
}

// TestMetricsOfDistributed checks that a node's metrics include its shards of distributed
// collections, and that counters do not go back when these shards are gone.
func TestMetricsOfDistributed(t *testing.T) {
	virtual(t, func(t *testing.T) {
		node := newTestCluster(t, 1)[0]
		memory := total(t, node, "vectord_memory_bytes")
		for i, p := range createDistributed(t, node, 3, 1) {
			fill(t, node, p, 10+i)
			has(t, node, p, 10+i)
		}
		if points := total(t, node, "vectord_points"); points != 33 {
			t.Errorf("vectord_points is %v, want 33", points)
		}
		if collections := total(t, node, "vectord_collections"); collections != 1 {
			t.Errorf("vectord_collections is %v, want 1", collections)
		}
		if now := total(t, node, "vectord_memory_bytes"); now <= memory {
			t.Errorf("vectord_memory_bytes was %v without points, and is %v with them", memory, now)
		}
		searches := total(t, node, "vectord_searches_total")
		if searches < 3 {
			t.Errorf("vectord_searches_total is %v, want at least 3", searches)
		}
		if _, err := node.get().Engine().DeleteCollection(t.Context(), "c"); err != nil {
			t.Fatal(err)
		}
		testutil.Eventually(t, "the points are gone", func() bool { return total(t, node, "vectord_points") == 0 })
		if now := total(t, node, "vectord_searches_total"); now < searches {
			t.Errorf("vectord_searches_total went from %v to %v", searches, now)
		}
	})
}
