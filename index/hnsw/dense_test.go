package hnsw

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
)

// TestDenseTopic stores vectors of one narrow topic (cosine 0.99) among vectors that point in all
// directions. The codes have one scale for all, and hardly tell the topic's vectors apart, so the
// search must return many for the caller to compare. It once returned 30 in any case, and found
// less than half of the true neighbors.
func TestDenseTopic(t *testing.T) {
	oneGoroutine(t)
	const dim, others, topic, queries, cosine = 96, 5000, 2000, 50, 0.99
	rng := rand.New(rand.NewPCG(3, 5))
	vectors := make([][]float32, others+topic+queries)
	center := make([]float32, dim)
	for i := range center {
		center[i] = float32(rng.NormFloat64() * math.Sqrt(cosine/(1-cosine)))
	}
	for i := range vectors {
		vectors[i] = make([]float32, dim)
		for j := range vectors[i] {
			vectors[i][j] = float32(rng.NormFloat64())
			if i >= others {
				vectors[i][j] += center[j]
			}
		}
	}
	w := newWorld(t, api.Cosine, vectors, others+topic, Config{})
	for _, scan := range []bool{false, true} {
		found := 0
		for _, q := range vectors[others+topic:] {
			hits := w.graph.Search(nil, q, Params{K: 10, Depth: 30, Ef: 256, Plausible: true, Scan: scan})
			for _, near := range w.flat.Search(nil, q, 10, nil, nil) {
				if slices.ContainsFunc(hits, func(hit index.Neighbor) bool { return hit.Slot == near.Slot }) {
					found++
				}
			}
		}
		if recall := float64(found) / (10 * queries); recall < 0.95 {
			t.Errorf("scan %v: recall %v, want 0.95", scan, recall)
		}
	}
}

// TestShortVectors searches by dot product among vectors that are a hundred times shorter than the
// others, as with a filter for cheap products. Their codes consist of a few small numbers, so the
// search must return many nodes for the caller to compare.
func TestShortVectors(t *testing.T) {
	oneGoroutine(t)
	const dim, long, short, queries = 32, 3000, 2000, 50
	rng := rand.New(rand.NewPCG(4, 5))
	vectors := make([][]float32, long+short+queries)
	for i := range vectors {
		length := 100.
		if i >= long {
			length = 1
		}
		vectors[i] = make([]float32, dim)
		for j := range vectors[i] {
			vectors[i][j] = float32(length * rng.NormFloat64())
		}
	}
	w := newWorld(t, api.Dot, vectors, long+short, Config{})
	filter := filterOf(long+short, func(slot uint32) bool { return slot >= long })
	found := 0
	for _, q := range vectors[long+short:] {
		hits := w.graph.Search(nil, q, Params{K: 10, Depth: 30, Ef: 256, Plausible: true, Scan: true, Filter: filter})
		for _, near := range w.flat.Search(nil, q, 10, filter.Allow(), nil) {
			if slices.ContainsFunc(hits, func(hit index.Neighbor) bool { return hit.Slot == near.Slot }) {
				found++
			}
		}
	}
	if recall := float64(found) / (10 * queries); recall < 0.95 {
		t.Errorf("recall %v, want 0.95", recall)
	}
}
