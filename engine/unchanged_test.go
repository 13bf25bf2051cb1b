package engine

import (
	"testing"

	"github.com/vectord/vectord/api"
)

// TestUnchangedVectorsKeepTheirSlot writes a point again and again. Only other vectors may cause
// work for the indexes, now or at the next start.
func TestUnchangedVectorsKeepTheirSlot(t *testing.T) {
	t.Parallel()
	b := newFieldBench(t, 1)
	defer b.stop()
	ctx, id := t.Context(), api.NumberID(1)
	if _, err := b.engine.CreateVectorName(ctx, "c", "words", api.NewVectors{Sparse: &api.SparseParams{}}); err != nil {
		t.Fatal(err)
	}
	b.index("n", api.FieldSchema{Type: api.FieldInteger}, true)
	dense := func(x float32) api.NamedVector { return api.NamedVector{Vector: api.Dense([]float32{x, 1})} }
	words := func(word uint32) api.NamedVector {
		return api.NamedVector{Name: "words", Vector: api.Vector{Kind: api.SparseVector, Indices: []uint32{word}, Values: []float32{1}}}
	}
	// state returns the slot and the version of the point, and the length of the change feed.
	state := func() (slot uint32, version uint64, changes int) {
		t.Helper()
		shard := b.collection().Shards[0].ID
		row, _, err := b.store.Point(shard, id)
		in, _, slotErr := b.store.Slot(shard, row.Slot)
		feedErr := b.store.Changes(shard, 0, func(uint64, []uint32) error { changes++; return nil })
		if err != nil || slotErr != nil || feedErr != nil {
			t.Fatal(err, slotErr, feedErr)
		}
		return row.Slot, in.Version, changes
	}
	f := func(moves bool, kind api.OperationKind, payload string, vectors ...api.NamedVector) {
		t.Helper()
		point := api.Point{ID: id, Vectors: vectors}
		if payload != "" {
			point.Payload = []byte(payload)
		}
		slot, version, changes := state()
		b.write(api.Operation{Kind: kind, Points: []api.Point{point}})
		if s, v, c := state(); (s != slot) != moves || (c != changes) != moves || v <= version {
			t.Errorf("slot %d, version %d and %d changes became %d, %d and %d", slot, version, changes, s, v, c)
		}
	}
	count := func(n int64, want int) {
		t.Helper()
		match := &api.Match{Value: &api.Scalar{Kind: api.ScalarInt, Int: n}}
		filter := &api.Filter{Must: []api.Condition{{Field: &api.FieldCondition{Key: "n", Match: match}}}}
		if got, err := b.engine.Count(ctx, "c", api.CountRequest{Filter: filter}); got != want || err != nil {
			t.Errorf("%d points have n = %d, want %d: %v", got, n, want, err)
		}
	}
	b.write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{{ID: id, Vectors: api.Vectors{dense(1), words(1)}}}})
	f(false, api.OpUpsert, `{"n":1}`, dense(1), words(1))
	f(false, api.OpUpsert, `{"n":2}`, words(1), dense(1))
	f(false, api.OpUpdateVectors, "", words(1))
	for range 2 {
		count(1, 0)
		count(2, 1)
		b.restart()
	}
	f(true, api.OpUpdateVectors, "", words(2))
	f(true, api.OpUpsert, "", dense(2), words(2))
	f(true, api.OpUpsert, "", dense(2))
	f(true, api.OpUpdateVectors, "", words(2))
}
