package hnsw

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/testutil"
)

// TestLongFarQueries searches vectors on many topics with an ef that is enough for queries about
// these topics. The nearest nodes of other queries belong to several topics. A walk used to fill
// its candidate list with one of them, and missed the others.
func TestLongFarQueries(t *testing.T) {
	testutil.Long(t)
	oneGoroutine(t)
	const dim, topics, n, queries, k, ef = 48, 40, 8000, 100, 10, 16
	f := func(d api.Distance) {
		t.Run(d.String(), func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(5, 0))
			// The vectors of a topic vary along a few axes around its center.
			var axes [2 * topics][1 + 8][]float32
			for topic := range axes {
				for i := range axes[topic] {
					axes[topic][i] = near(random, make([]float32, dim), 1)
				}
			}
			about := func(first, n int) (vectors [][]float32) {
				for i := range n {
					of := &axes[first+i%topics]
					v := near(random, of[0], 0.03)
					for _, axis := range of[1:] {
						x := float32(0.15 * random.NormFloat64())
						for j := range v {
							v[j] += x * axis[j]
						}
					}
					api.Normalize(v)
					vectors = append(vectors, v)
				}
				return vectors
			}
			w := newWorld(t, d, about(0, n), n, Config{})
			check := func(what string, queries [][]float32, far bool) {
				t.Helper()
				found, widened := 0, 0
				for _, q := range queries {
					var work Work
					got := w.graph.Search(nil, q,
						Params{K: k, Depth: 3 * k, Plausible: true, Ef: ef, WidenFar: true, Work: &work})
					if work.Widened {
						widened++
					}
					for _, want := range w.flat.Search(nil, q, k, nil, nil) {
						if slices.ContainsFunc(got, func(hit index.Neighbor) bool { return hit.Slot == want.Slot }) {
							found++
						}
					}
				}
				recall := float64(found) / float64(k*len(queries))
				if recall < 0.97 || far && widened < len(queries)/2 || !far && widened > 0 {
					t.Errorf("%s: recall %.3f, and %d searches were widened", what, recall, widened)
				}
			}
			check("stored topics", about(0, queries), false)
			check("other topics", about(topics, queries), true)
			w.reload(t)
			if d == api.Dot {
				long := about(topics, queries)
				for _, q := range long {
					vek32.MulNumber_Inplace(q, 7)
				}
				check("long queries", long, true)
			}
			check("other topics after a restart", about(topics, queries), true)
			var deleted [][]float32
			for slot, v := range w.vectors {
				if slot%topics < 4 {
					w.delete(t, uint32(slot))
					deleted = append(deleted, v)
				}
			}
			check("deleted topics", deleted[:queries], true)
		})
	}
	f(api.Cosine)
	f(api.Dot)
	f(api.Euclid)
	f(api.Manhattan)
}

// TestOrdinaryQueriesAreNotWidened checks that ordinary queries never take the slow ways, also if
// the candidate list is always full, as by Dot, or if duplicates cut it short.
func TestOrdinaryQueriesAreNotWidened(t *testing.T) {
	oneGoroutine(t)
	const n, dim = 2000, 32
	for _, d := range []api.Distance{api.Cosine, api.Dot, api.Euclid, api.Manhattan} {
		vectors := clustered(9, n+50, dim)
		for i := range 2 * nodesPerCode {
			copy(vectors[i], vectors[0])
		}
		w := newWorld(t, d, vectors, n, Config{})
		for _, ef := range []int{16, 64} {
			for _, q := range vectors[n:] {
				var work Work
				w.graph.Search(nil, q, Params{K: 10, Depth: 30, Plausible: true, Ef: ef, WidenFar: true, WidenDense: true, Work: &work})
				if work.Widened || work.Blurred {
					t.Fatalf("%s with ef %d: %+v", d, ef, work)
				}
			}
		}
	}
}
