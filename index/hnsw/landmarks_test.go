package hnsw

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
)

// TestTopicsFarApart inserts a few hundred vectors of one topic, then thousands of another that is
// far away. The first ones must still be found.
func TestTopicsFarApart(t *testing.T) {
	oneGoroutine(t)
	const old, later, dim = 400, 8000, 16
	const seed = 13 // with this seed most vectors were lost once
	random := rand.New(rand.NewPCG(seed, 9))
	vectors := make([][]float32, old+later)
	for i := range vectors {
		vectors[i] = make([]float32, dim)
		for j := range vectors[i] {
			vectors[i][j] = float32(random.NormFloat64())
			if i >= old {
				vectors[i][j] += 20
			}
		}
	}
	w := newWorld(t, api.Euclid, vectors, len(vectors), Config{})
	finds := func(when string) {
		t.Helper()
		lost := 0
		for slot := range uint32(old) {
			got := w.graph.Search(nil, vectors[slot], Params{K: 10, Ef: 50, Unaided: true})
			if w.graph.Live(slot) && !slices.ContainsFunc(got, func(n index.Neighbor) bool { return n.Slot == slot }) {
				lost++
			}
		}
		if lost > 0 {
			t.Errorf("%s, %d of %d old vectors are not found", when, lost, old)
		}
	}
	walks := 0.0
	w.graph.costs.fixed = &walks
	finds("at first")
	w.reload(t)
	finds("after a restart")
	for _, l := range w.graph.landmarks.all() {
		w.delete(t, l.slot)
	}
	w.unlink(t)
	finds("without the first landmarks")
}

// TestTopicsAmongOutliers inserts so many outliers that most landmarks are outliers, then small
// topics, and then large ones. Only the landmarks lead to some of the small topics.
func TestTopicsAmongOutliers(t *testing.T) {
	oneGoroutine(t)
	const dim, small, large = 96, 36, 6
	random := rand.New(rand.NewPCG(3, 9))
	around := func(center []float32, deviation float64, n int) (vectors [][]float32) {
		for range n {
			vectors = append(vectors, near(random, center, deviation))
		}
		return vectors
	}
	origin := make([]float32, dim)
	vectors, queries := around(origin, 3, 170), [][]float32(nil)
	for topic, center := range around(origin, 1, small+large) {
		n := 25
		if topic >= small {
			n = 600
		}
		vectors, queries = append(vectors, around(center, 0.25, n)...), append(queries, around(center, 0.25, 10)...)
	}
	vectors = append(vectors, around(origin, 0.25, 1500)...)
	w := newWorld(t, api.Euclid, vectors, len(vectors), Config{})
	if recall := w.recall(queries, 10, 50, nil); recall < 0.98 {
		t.Errorf("recall %.3f", recall)
	}
}
