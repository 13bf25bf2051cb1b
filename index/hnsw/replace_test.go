package hnsw

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/testutil"
)

// near returns center plus normally distributed noise.
func near(random *rand.Rand, center []float32, deviation float64) []float32 {
	v := slices.Clone(center)
	for i := range v {
		v[i] += float32(deviation * random.NormFloat64())
	}
	return v
}

// TestLongReplaced replaces all points of many clusters again and again, most of them by the same
// vectors and the others by slightly different ones. Searches must find as much as in a new graph
// of the same vectors.
func TestLongReplaced(t *testing.T) {
	testutil.Long(t)
	oneGoroutine(t)
	const (
		seed     = 71
		clusters = 120 // so many that the first points of each cluster matter
		n        = 80 * clusters
		dim      = 64
		rounds   = 5
		batch    = n / 20
		k, ef    = 10, 24
	)
	f := func(d api.Distance) {
		t.Run(d.String(), func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(seed, 0))
			centers := make([][]float32, clusters)
			for i := range centers {
				centers[i] = near(random, make([]float32, dim), 1)
			}
			vectors := make([][]float32, n, n+2*batch)
			for i := range vectors {
				vectors[i] = near(random, centers[random.IntN(clusters)], 1)
				if i%10 == 9 {
					copy(vectors[i], vectors[random.IntN(i)])
				}
			}
			w := newWorld(t, d, vectors[:cap(vectors)], n, Config{EfConstruction: 64})
			var free []uint32
			for slot := uint32(n); slot < n+2*batch; slot++ {
				free = append(free, slot)
			}
			for range rounds {
				live := w.graph.AppendLive(nil)
				random.Shuffle(n, func(i, j int) { live[i], live[j] = live[j], live[i] })
				for old := range slices.Chunk(live, batch) {
					for i, slot := range old {
						w.vectors[free[i]] = w.vectors[slot]
						if i%4 == 0 {
							w.vectors[free[i]] = near(random, w.vectors[slot], 0.01)
						}
						w.delete(t, slot)
						w.insert(t, free[i])
					}
					free = append(free[batch:], old...)
					w.unlink(t)
				}
			}
			verify(t, w.graph)

			var held [][]float32
			for _, slot := range w.graph.AppendLive(nil) {
				held = append(held, w.vectors[slot])
			}
			random.Shuffle(n, func(i, j int) { held[i], held[j] = held[j], held[i] })
			anew := newWorld(t, d, held, n, Config{EfConstruction: 64})
			// Both walk equally far for the same ef.
			w.graph.growth.bits.Store(anew.graph.growth.bits.Load())
			var queries [][]float32
			for _, center := range centers {
				queries = append(queries, near(random, center, 1), near(random, center, 1))
			}
			recall, want := w.recall(queries, k, ef, nil), anew.recall(queries, k, ef, nil)
			lost := w.lost(k, ef)
			t.Logf("recall %.4f, a new graph %.4f; %d of %d nodes lost", recall, want, lost, n)
			if recall < want-0.01 {
				t.Errorf("seed %d: recall %.4f, a new graph has %.4f", seed, recall, want)
			}
			if lost > n/1000 {
				t.Errorf("seed %d: walks to their own vectors do not find %d of %d nodes", seed, lost, n)
			}
		})
	}
	f(api.Cosine)
	f(api.Euclid)
	f(api.Manhattan)
}

// lost returns how many live nodes a walk to their own vectors does not find.
func (w *world) lost(k, ef int) int {
	lost := 0
	for _, slot := range w.graph.AppendLive(nil) {
		got := w.graph.Search(nil, w.vectors[slot], Params{K: k, Ef: ef, Unaided: true})
		if !slices.ContainsFunc(got, func(n index.Neighbor) bool { return n.Slot == slot }) {
			lost++
		}
	}
	return lost
}
