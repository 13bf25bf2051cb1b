package query

import (
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/admission"
)

// TestClass checks which searches count as light, medium and heavy for admission.
func TestClass(t *testing.T) {
	const dim = 128
	batch := 1
	f := func(points, limit int, exact bool, want admission.Class) {
		t.Helper()
		spec := &vectorindex.Spec{Dim: dim}
		local := new(shard.Shard)
		local.Points.Store(int64(points))
		col := &catalog.Collection{ShardMap: catalog.ShardMap{Shards: []*shard.Shard{local}},
			Schema: schema.Schema{Shape: &schema.Shape{Specs: []*vectorindex.Spec{spec}}}}
		s := &Search{Shards: Shards{Collection: col}, Search: shard.Search{Spec: spec, Wanted: limit,
			Query: &api.Query{Nearest: api.Near(make([]float32, dim)),
				Params: api.SearchParams{Exact: exact}}}}
		if got := class(slices.Repeat([]*Search{s}, batch)...); got != want {
			t.Errorf("%d points, limit %d, exact %v: %s, want %s", points, limit, exact, got, want)
		}
	}
	f(10_000_000, 10, false, admission.Light)
	f(10_000_000, 100, false, admission.Light)
	f(10_000_000, 1000, false, admission.Medium)
	f(10_000_000, 10_000, false, admission.Heavy)
	f(50_000, 10, true, admission.Medium)
	f(10_000_000, 10, true, admission.Heavy)
	batch = 3
	f(10_000_000, 10, false, admission.Light)
	batch = 20
	f(10_000_000, 10, false, admission.Heavy)
}
