package hnsw

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/simd"
	"github.com/vectord/vectord/internal/testutil"
)

// The vectors of these tests have sketchDim components. newWorld trains the codec on the first
// sketchSample of them.
const sketchDim, sketchSample = 200, 4096

// topic returns n vectors that differ from the given center by the given deviation, but only in the
// components from first to end.
func topic(seed uint64, n int, center []float32, deviation float64, first, end int) [][]float32 {
	rng := rand.New(rand.NewPCG(seed, 5))
	vectors := make([][]float32, n)
	for i := range vectors {
		vectors[i] = append(make([]float32, 0, sketchDim), center...)[:sketchDim]
		for j := first; j < end; j++ {
			vectors[i][j] += float32(deviation * rng.NormFloat64())
		}
	}
	return vectors
}

// sketchWorld returns a world with sketches. It contains all vectors of the sample, and all but the
// last 100 of the later ones. It returns these as queries.
func sketchWorld(t *testing.T, d api.Distance, sample, later [][]float32) (w *world, queries [][]float32) {
	t.Helper()
	vectors := slices.Concat(sample, later)
	n := len(vectors) - 100
	w = newWorld(t, d, vectors, 0, Config{EfConstruction: 60})
	if w.graph.sketcher == nil {
		testutil.Inapplicable(t, "this machine has no kernel for sketches") // quant's TestSketchSize fails if it has one
	}
	for slot := range n {
		w.insert(t, uint32(slot))
	}
	return w, vectors[n:]
}

// trusted returns the share of the queries for which one walk by sketches is enough.
func (w *world) trusted(queries [][]float32) float64 {
	n := 0
	for _, q := range queries {
		s := acquire()
		s.prepare(w.graph, q, Params{K: 10, Ef: 40})
		s.startPlain(q)
		s.walk(0)
		if s.sketching {
			s.compareCodes()
			if s.checkEstimates(10) {
				n++
			}
		}
		s.release()
	}
	return float64(n) / float64(len(queries))
}

// TestLongSketches checks that searches rely on sketches for vectors like the training set,
// and still find the neighbors among vectors that sketches cannot tell apart.
func TestLongSketches(t *testing.T) {
	testutil.Long(t)
	oneGoroutine(t)
	const rank = 104 // a sketch holds as many coordinates, so it leaves out the other components
	usual := func(seed uint64, n int, center []float32) [][]float32 {
		vectors, large := topic(seed, n, center, 0.1, 0, rank), topic(seed+10, n, nil, 1, 0, 16)
		for i, v := range vectors {
			copy(v, large[i][:16])
		}
		return vectors
	}
	outside := func(seed uint64, deviation float64) []float32 {
		return topic(seed, 1, nil, deviation, rank, sketchDim)[0]
	}
	f := func(name string, later [][]float32, trustedMin, trustedMax float64) {
		t.Helper()
		for _, d := range []api.Distance{api.Euclid, api.Cosine} { // Cosine changes the vectors
			sample := usual(1, sketchSample, nil)
			for i := 0; i < len(sample); i += 13 { // real data have some noisy vectors
				copy(sample[i][rank:], outside(uint64(100+i), 0.22)[rank:])
			}
			w, queries := sketchWorld(t, d, sample, later)
			all := filterOf(w.graph.Len(), func(uint32) bool { return true }) // with a filter, walks compare codes
			if recall, byCodes := w.recall(queries, 10, 40, nil), w.recall(queries, 10, 40, all); recall < byCodes-0.02 {
				t.Errorf("%s, %v: recall %.3f, but %.3f by codes", name, d, recall, byCodes)
			}
			if stored := later[:len(later)-len(queries)]; w.recall(stored, 1, 10, nil) < w.recall(stored, 1, 10, all) {
				t.Errorf("%s, %v: searches for stored vectors miss more than by codes", name, d)
			}
			if share := w.trusted(queries); share < trustedMin || share > trustedMax {
				t.Errorf("%s, %v: sketches were enough for %.2f of the queries", name, d, share)
			}
		}
	}
	f("the same topic", usual(2, 200, nil), 0.8, 1)
	f("another language", usual(2, 400, outside(4, 0.2)), 0, 0.5)
	tenants := usual(2, 2000, nil)
	for i, v := range tenants {
		copy(v[rank:], outside(uint64(i%50), 0.4)[rank:])
	}
	f("many tenants", tenants, 0, 0.05)
	f("a topic outside the axes", topic(3, 1000, outside(4, 1), 0.5, rank, rank+12), 0, 0.05)
	f("variants of one vector", topic(3, 1000, usual(2, 1, nil)[0], 0.2, rank, rank+12), 0, 0.05)
	f("nearly equal vectors", topic(3, 1000, usual(2, 1, nil)[0], 0.03, 0, 16), 0, 1)
}

// TestSketchesUnderChanges searches while other goroutines insert and the arena grows. Then it
// checks that the graph gives the same answers after it was saved and loaded.
func TestSketchesUnderChanges(t *testing.T) {
	const n = 600
	w := newWorld(t, api.Euclid, topic(1, sketchSample, nil, 1, 0, 16), 0, Config{EfConstruction: 40})
	g := w.graph
	if g.sketcher == nil {
		testutil.Inapplicable(t, "this machine has no kernel for sketches")
	}
	g.arenaSlots = func(least, _ uint64, _ int) uint64 { return least + n/10 }
	p := Params{K: 10, Depth: 30, Ef: 20}
	var working sync.WaitGroup
	for first := range 2 {
		working.Go(func() {
			for slot := first; slot < n; slot += 2 {
				if err := g.Insert(uint32(slot), w.vectors[slot]); err != nil {
					t.Error(err)
				}
				if found := g.Search(nil, w.vectors[slot], p); found[0].Slot != uint32(slot) {
					t.Errorf("slot %d is not found by its own vector", slot)
				}
			}
		})
	}
	working.Wait()
	var file bytes.Buffer
	if err := g.Save(&file); err != nil {
		t.Fatal(err)
	}
	loaded, err := Load(&file, Limits{})
	if err != nil {
		t.Fatal(err)
	}
	defer loaded.Close()
	loaded.costs.fixed = g.costs.fixed
	queries := w.vectors[n : n+100]
	for i, q := range queries {
		if got, want := loaded.Search(nil, q, p), g.Search(nil, q, p); !slices.Equal(got, want) {
			t.Fatalf("query %d: the loaded graph finds\n%v, want\n%v", i, got, want)
		}
	}
	w.graph = loaded
	if share := w.trusted(queries); share < 0.8 {
		t.Errorf("sketches were enough for %.2f of the queries", share)
	}
}

// TestSketchesOnAllLevels checks that walks by sketches do the same work with all kernels.
func TestSketchesOnAllLevels(t *testing.T) {
	oneGoroutine(t)
	defer func(chosen simd.Level) { simd.Chosen = chosen }(simd.Chosen)
	const n = 1000
	w := newWorld(t, api.Euclid, topic(1, sketchSample, nil, 1, 0, 16), n, Config{EfConstruction: 40})
	for i, q := range w.vectors[n : n+30] {
		var want []index.Neighbor
		var wantWork Work
		for _, simd.Chosen = range simd.Available() {
			var work Work
			got := w.graph.Search(nil, q, Params{K: 10, Ef: 20, Work: &work})
			if want == nil {
				want, wantWork = got, work
			}
			if !slices.Equal(got, want) || work != wantWork || work.Plan != PlanWalk {
				t.Fatalf("query %d: %s found %v with %+v, want %v with %+v", i, simd.Chosen, got, work, want, wantWork)
			}
		}
	}
}
