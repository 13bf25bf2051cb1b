package engine

import (
	"reflect"
	"testing"

	"github.com/vectord/vectord/api"
)

// TestPagesNeitherRepeatNorSkip reads all points page by page from graphs whose walks miss many.
func TestPagesNeitherRepeatNorSkip(t *testing.T) {
	t.Parallel()
	const points = 3000
	b := newRecallBenchOf(t, api.Euclid, 2)
	b.upsert(0, points, b.hard)
	f := func(name string, q api.Query, end int) {
		t.Helper()
		seen := map[api.PointID]bool{}
		for q.Params.HNSWEf = 4; q.Offset < end; q.Offset += q.Limit {
			hits := b.search(q)
			for i, hit := range hits {
				seen[hit.ID] = true
				if q.MMR == nil && i > 0 && hit.Score < hits[i-1].Score {
					t.Errorf("%s: the page at %d is not sorted", name, q.Offset)
				}
				if (len(hit.Vectors) > 0) != q.Select.Vectors {
					t.Fatalf("%s: a hit at %d has the vectors %v", name, q.Offset, hit.Vectors)
				}
			}
			batch, err := b.engine.SearchBatch(t.Context(), "c", []api.Query{q})
			if err != nil || !reflect.DeepEqual(batch[0], hits) {
				t.Errorf("%s: a batch has another page at %d: %v", name, q.Offset, err)
			}
		}
		if len(seen) != end {
			t.Errorf("%s: the pages have %d different points, want %d", name, len(seen), end)
		}
	}
	for range 5 {
		f("nearest", api.Query{Nearest: api.Near(b.hard()), Limit: 10, Select: api.Selection{Vectors: true}}, 60)
		f("mmr", api.Query{Nearest: api.Near(b.hard()), MMR: &api.MMR{Diversity: 0.5}, Limit: 7}, 35)
	}
	f("all points", api.Query{Nearest: api.Near(b.hard()), Limit: 300}, points)
}
