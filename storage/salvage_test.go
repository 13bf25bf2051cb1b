package storage

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/api"
)

// TestSalvageOfAnEarlierRow has lost the row that a point got together with its first vector.
func TestSalvageOfAnEarlierRow(t *testing.T) {
	b := newDirectBench(t, vfs.NewMem(), "data", 1)
	id, want := api.NumberID(1), []uint16{0}
	b.write(func(batch *Batch) {
		batch.PutPoint(0, id, PointRow{Payload: []byte("{}")})
		batch.PutSlot(0, 0, SlotRow{ID: id, Vectors: want})
		batch.PutVector(VectorSet{}, 0, []float32{1})
	})

	to := newDirectBench(t, vfs.NewMem(), "salvaged", 1)
	_, err := b.Salvage(t.Context(), to.Store, nil)
	b.must(err)

	if row, _, err := to.Point(0, id); err != nil || !slices.Equal(row.Vectors, want) {
		t.Errorf("got the vectors %v and %v, want %v", row.Vectors, err, want)
	}
}
