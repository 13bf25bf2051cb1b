package engine

import (
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/testutil"
)

// newTenantBench returns a collection "c" with tenants, and the models "toy" and "mirror".
func newTenantBench(t *testing.T, l tenantLayout) *documentBench {
	c := newCluster(t)
	b := &documentBench{t: t, engine: c.base.engine}
	models := schema.Models{mirrorModel{toyModel{offset: 1}}, countingModel{of: b}}
	give := func(db *DB) { db.models, db.reader.Models, db.backfiller.models = models, models, models }
	give(c.base.db)
	b.engine.reader.Models = models

	l.create(t, b.engine, api.DefaultCollectionConfig(toyDim, api.Cosine))
	for _, p := range b.engine.catalog.Get(1).Placement {
		c.Shard(p)
		give(c.shards[p.Shard].db)
	}
	return b
}

// ownVector is a vector that no model has made.
var ownVector = slices.Repeat([]float32{0.0625}, toyDim)

func (b *documentBench) writeOwnVector(name string, id api.PointID, payload string) error {
	point := api.Point{ID: id, Vectors: api.Unnamed(slices.Clone(ownVector)), Payload: []byte(payload)}
	return testutil.ErrOf(b.engine.Write(b.t.Context(), name, api.Upsert(point), api.WriteOptions{}))
}

func (b *documentBench) remember(name, model string) error {
	m := api.Memory{Text: "likes tea", Model: model}
	return testutil.ErrOf(b.engine.StoreMemories(b.t.Context(), name, []api.Memory{m}, &api.MemoryDedup{}, api.WriteOptions{}))
}

func TestOwnVectorsRefuseOnlyOwnTexts(t *testing.T) {
	t.Parallel()
	forEachTenantLayout(t, func(t *testing.T, l tenantLayout) {
		b := newTenantBench(t, l)
		f := func(name string, want api.Code) {
			t.Helper()
			_, searched := b.engine.SearchMemories(t.Context(), name, api.MemoryQuery{Text: "tea", Limit: 1})
			_, stored := b.engine.StoreDocuments(t.Context(), name, []api.NewDocument{edition("a", "new")}, api.DocumentOptions{})
			for i, err := range []error{searched, stored, b.remember(name, "")} {
				if (err == nil) != (want == "") || err != nil && api.CodeOf(err) != want {
					t.Errorf("%s, request %d: got %v, want %q", name, i, err, want)
				}
			}
		}

		if err := b.remember("c:a", "mirror"); api.CodeOf(err) != api.CodeModelMismatch {
			t.Errorf("a tenant has chosen the model: %v", err)
		}
		testutil.Must(t, b.writeOwnVector("c:a", randomUUID(1), `{"text":"mine"}`))
		f("c:a", api.CodeModelMismatch)
		if l.keys == nil {
			f("c", "")
		}
		f("c:b", "")
		f("c:a", api.CodeModelMismatch) // although the collection has a fingerprint now

		testutil.Must(t, b.engine.ChangeModel(t.Context(), "c", api.ModelChange{Model: "toy", KeepVectors: true}))
		f("c:a", "")
	})
}
