package engine

import (
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// TestIndexedOnly checks that an indexed_only query skips vectors that are not in the graph yet,
// but finds all vectors if there is no graph.
func TestIndexedOnly(t *testing.T) {
	b := newClockBench(t)
	defer b.close()
	config := api.DefaultCollectionConfig(2, api.Dot)
	b.must(b.engine.CreateCollection(t.Context(), "c", config))
	var points []api.Point
	for id := range uint64(50) {
		points = append(points, expiringPoint(id, 0))
	}
	b.must(b.write(upsertOf(points...)))
	search := func(want int) {
		t.Helper()
		q := api.Query{Nearest: api.Near([]float32{1, 1}), Limit: 100,
			Params: api.SearchParams{IndexedOnly: true}}
		if hits, err := b.engine.Search(t.Context(), "c", q); err != nil || len(hits) != want {
			t.Errorf("%d hits, want %d (%v)", len(hits), want, err)
		}
	}
	search(50)
	b.must(b.engine.UpdateCollection(t.Context(), "c",
		api.CollectionUpdate{Optimizer: []byte(`{"indexing_threshold":1}`)}))
	x := b.db.catalog.Get(1).Shards[0].Indexes()[0]
	testutil.Eventually(t, "the graph", func() bool {
		x.Kick()
		return x.Indexed() == len(points)
	})
	x.Stop()
	b.must(b.write(upsertOf(expiringPoint(99, 0))))
	search(50)
}

// TestTenantRecipeGetsAGraph follows Qdrant's advice for many tenants.
func TestTenantRecipeGetsAGraph(t *testing.T) {
	t.Parallel()
	b := emptyRecallBench(t, api.Euclid)
	config := recallConfig(api.Euclid, 1)
	config.HNSW.M, config.HNSW.PayloadM = 0, 8
	if err := b.engine.CreateCollection(t.Context(), "c", config); err != nil {
		t.Fatal(err)
	}
	b.upsert(0, 100, b.easy)
	b.update(api.CollectionUpdate{HNSW: []byte(`{"m":0,"payload_m":8}`)})
	b.settle()
	h := b.collection().Config.HNSW
	if indexed := b.vectors().Dense.Indexed(); indexed != 100 || h.M != 0 || h.PayloadM != 8 {
		t.Errorf("%d vectors are in the graph, with %+v", indexed, h)
	}
}
