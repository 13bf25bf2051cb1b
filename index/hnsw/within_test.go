package hnsw

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/quant"
)

// TestWithin checks that Within returns every node that is near enough and only few others, both
// before and after a checkpoint.
func TestWithin(t *testing.T) {
	const n, k = 1000, 10
	for _, d := range []api.Distance{api.Cosine, api.Dot, api.Euclid, api.Manhattan} {
		w := newWorld(t, d, clustered(23, n+50, 24), n, Config{M: 8, EfConstruction: 40})
		for slot := uint32(0); slot < n; slot += 7 {
			w.delete(t, slot)
		}
		var odd index.Bitset
		for slot := uint32(1); slot < n; slot += 2 {
			odd = odd.Set(slot)
		}
		var b bytes.Buffer
		if err := w.graph.Save(&b); err != nil {
			t.Fatal(err)
		}
		loaded, err := Load(&b, Limits{})
		if err != nil {
			t.Fatal(err)
		}
		defer loaded.Close()
		returned := 0
		for _, q := range w.vectors[n:] {
			want := w.flat.Search(nil, q, k, odd.Contains, nil)
			for _, g := range []*Graph{w.graph, loaded} {
				got, ok := g.Within(t.Context(), nil, q, want[k-1].Distance, &index.Filter{Slots: odd, Count: n / 2}, n)
				for _, near := range want {
					if !ok || !slices.Contains(got, near.Slot) {
						t.Fatalf("%s: %v of %v are within %v, not slot %d", d, ok, got, want[k-1].Distance, near.Slot)
					}
				}
				for _, slot := range got {
					if slot%2 == 0 || slot%7 == 0 {
						t.Fatalf("%s: slot %d does not match or is deleted", d, slot)
					}
				}
				returned += len(got)
				if _, ok := g.Within(t.Context(), nil, q, want[k-1].Distance, nil, k/2); ok {
					t.Errorf("%s: more than %d nodes are within %v, which was not told", d, k/2, want[k-1].Distance)
				}
			}
		}
		if mean := returned / 100; mean > 5*k {
			t.Errorf("%s: %d nodes for the nearest %d", d, mean, k)
		}
	}
}

// TestSieve checks that a sieve keeps the near nodes of each query, the slots without a live node,
// and only few others.
func TestSieve(t *testing.T) {
	const n, queries, k = 1000, 8, 5
	for _, d := range []api.Distance{api.Cosine, api.Dot, api.Euclid, api.Manhattan} {
		w := newWorld(t, d, clustered(23, n+queries, 24), n, Config{M: 8, EfConstruction: 40})
		w.delete(t, 7)
		sieve, want := w.graph.NewSieve(), []uint32{7, n, n + 99}
		for _, q := range w.vectors[n:] {
			nearest := w.flat.Search(nil, q, k, nil, nil)
			sieve.Add(q, nearest[k-1].Distance)
			for _, near := range nearest {
				want = append(want, near.Slot)
			}
		}
		got := sieve.Keep(append(numbers(n), n, n+99))
		if len(got) > 5*len(want) || slices.ContainsFunc(want, func(slot uint32) bool { return !slices.Contains(got, slot) }) {
			t.Errorf("%s: kept %v, want %v", d, got, want)
		}
		w.graph.Close()
		if len(sieve.Keep(numbers(n))) != n {
			t.Errorf("%s: a closed graph rules out nodes", d)
		}
	}
}

// BenchmarkWithin scans 44,000 codes of 384 components, of which only few are near enough.
func BenchmarkWithin(b *testing.B) {
	const dim, n = 384, 44_000
	codec, err := quant.ScalarWithin(api.Cosine, dim, 0.2)
	if err != nil {
		b.Fatal(err)
	}
	g, err := New(codec, Config{M: 4, EfConstruction: 10})
	if err != nil {
		b.Fatal(err)
	}
	defer g.Close()
	r := rand.New(rand.NewPCG(1, 2))
	v := make([]float32, dim)
	draw := func() {
		for i := range v {
			v[i] = float32(r.NormFloat64())
		}
		api.Normalize(v)
	}
	for slot := range uint32(n) {
		draw()
		if err := g.Insert(slot, v); err != nil {
			b.Fatal(err)
		}
	}
	draw()
	var found []uint32
	for b.Loop() {
		found, _ = g.Within(b.Context(), found[:0], v, -0.2, nil, n)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*n), "ns/row")
}
