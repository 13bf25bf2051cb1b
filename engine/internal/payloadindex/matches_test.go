package payloadindex

import (
	"fmt"
	"slices"
	"testing"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/api"
)

// TestMatchesInBothForms changes sets until lists become bitsets and the reverse. Lent filters must
// not keep the slots of earlier ones.
func TestMatchesInBothForms(t *testing.T) {
	m := NewMatches(roaring.New(), 0)
	f := func(added, removed []uint32, listed bool, want ...uint32) {
		t.Helper()
		m = m.Changed(added, removed, 0)
		lent := m.Lend()
		defer Reclaim(lent)
		if !slices.Equal(lent.Slots.AppendSlots(nil), want) || !slices.Equal(lent.AppendSlots(nil), want) ||
			lent.Count != len(want) || (lent.List != nil) != listed {
			t.Errorf("%d slots %v, list %v; want %v", lent.Count, lent.Slots.AppendSlots(nil), lent.List, want)
		}
	}
	f([]uint32{1_000_000, 5}, nil, true, 5, 1_000_000)
	f([]uint32{900_000}, []uint32{5, 6}, true, 900_000, 1_000_000)
	f([]uint32{1, 2}, []uint32{900_000, 1_000_000}, false, 1, 2)
	f([]uint32{70_000}, []uint32{1}, true, 2, 70_000)
	f(nil, []uint32{2, 70_000}, false)
}

// BenchmarkTenant turns the condition on a tenant of 200 points into the filter of a search. The
// time should hardly grow with the shard.
func BenchmarkTenant(b *testing.B) {
	for _, points := range []uint32{100_000, 1_000_000} {
		b.Run(fmt.Sprintf("points=%d", points), func(b *testing.B) {
			specs := Specs{mustSpec(b, Meta{Name: "tenant", Schema: api.FieldSchema{Type: api.FieldKeyword}, Ready: true})}
			f := newIndexes(specs)
			for slot := range points {
				f.Add(slot)
			}
			for slot := uint32(0); slot < points; slot += points / 200 {
				f.put(b, specs, slot, []byte(`{"tenant":"a"}`))
			}
			filter, err := api.ParseFilter([]byte(`{"must":{"key":"tenant","match":{"value":"a"}}}`))
			if err != nil {
				b.Fatal(err)
			}
			b.ReportAllocs()
			for b.Loop() {
				bounds, err := f.Evaluate(Question{Filter: filter, Known: specs})
				if err != nil {
					b.Fatal(err)
				}
				Reclaim(NewMatches(bounds.Sure, 0).Lend())
			}
		})
	}
}
