package scale

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/payload"
)

// TestTruthAgreesWithSorting compares the streamed truth with all points that the query's filter
// matches, sorted by distance. The sizes are no multiples of truthRows.
func TestTruthAgreesWithSorting(t *testing.T) {
	const dim, queries = 16, 3
	c := newCorpus(dim)
	s := &stream{corpus: c, truth: newTruth(c, queries), vector: make([]float32, dim)}
	distance := index.DistanceFunc(api.Cosine)
	var points []api.Hit
	for _, s.end = range []int{203, 1001} {
		for p, err := s.Next(); err == nil; p, err = s.Next() {
			points = append(points, api.Hit{Record: api.Record{ID: p.ID, Payload: p.Payload,
				Vectors: api.Unnamed(slices.Clone(p.Vectors.Unnamed()))}})
		}
		for _, k := range warmKinds {
			for i := range queries {
				vector := c.query(i)
				q, err := k.query(vector, i)
				if err != nil {
					t.Fatal(err)
				}
				hits := matching(t, q.Filter, points)
				slices.SortFunc(hits, func(a, b api.Hit) int {
					return cmp.Compare(distance(vector, a.Vectors.Unnamed()), distance(vector, b.Vectors.Unnamed()))
				})
				n := min(len(hits), k.hits)
				if found, wanted := s.truth.judge(&k, i, hits[:n]); found != n || wanted != n {
					t.Errorf("%d points, %s, query %d: found %d of %d, want %d", s.end, k.name, i, found, wanted, n)
				}
				if n == 0 {
					continue
				}
				if found, _ := s.truth.judge(&k, i, hits[1:]); found != n-1 {
					t.Errorf("%d points, %s, query %d: found %d of %d without the nearest", s.end, k.name, i, found, n)
				}
			}
		}
	}
}

func matching(t *testing.T, f *api.Filter, points []api.Hit) []api.Hit {
	t.Helper()
	filter, err := payload.NewFilter(f, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(slices.Clone(points), func(h api.Hit) bool {
		matches, err := filter.Matches(payload.View{ID: h.ID, Payload: h.Payload})
		if err != nil {
			t.Fatal(err)
		}
		return !matches
	})
}

// BenchmarkStream measures what it costs to generate a point and to keep the truth.
func BenchmarkStream(b *testing.B) {
	const dim = 768
	c := newCorpus(dim)
	s := &stream{corpus: c, truth: newTruth(c, judgedMax), end: PointsMax, vector: make([]float32, dim)}
	for b.Loop() {
		if _, err := s.Next(); err != nil {
			b.Fatal(err)
		}
	}
}

func TestReportComparesRunsWithTheSameLimit(t *testing.T) {
	load := func(points int, cpu float64) Step {
		return Step{Name: loadStep, Points: points, CPUSeconds: cpu, Written: 3 << 29}
	}
	search := func(cpu float64) Step {
		return Step{Name: searchStep, Points: 1000, Searches: &Searches{CPU: cpu, Recall: 0.97}}
	}
	r := Report{Dim: 8, Runs: []*Run{
		{Server: "old", Steps: []Step{load(100, 7), load(1000, 100), search(1400)}},
		{Server: "new", Steps: []Step{load(100, 7), load(1000, 50), search(350)}},
		{Server: "old", MemoryLimit: 512 << 20, Steps: []Step{load(100, 7), {Name: loadStep, Points: 325, Error: "no memory"}}},
		{Server: "missing"},
	}}
	var b strings.Builder
	if err := r.WriteMarkdown(&b); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"**old, 1000 × 8**\n", "| load and index | 100 s |", "| load and index | 50 s (0.5) |", "| 1.5 GiB (1) |",
		"| search with payloads | 350 µs (0.25) |", "| 0.970 |",
		"**old within 512 MiB, 325 × 8**\n\nFailed: load and index: no memory",
	} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("no %q in\n%s", want, &b)
		}
	}
	if p := r.Plots()["load"]; len(p.Series) != 3 || len(p.Series[0].Points) != 2 || len(p.Series[2].Points) != 1 {
		t.Errorf("plot of the loads: %+v", p)
	}
}
