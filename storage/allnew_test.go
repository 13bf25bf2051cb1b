package storage_test

import (
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/storage"
)

func TestAllNewSeesEveryPoint(t *testing.T) {
	s := open(t, storage.Options{Dir: t.TempDir()})
	defer closeStore(t, s)
	const shard = 1
	from := func(first uint64) []api.Point {
		points := make([]api.Point, 20)
		for i := range points {
			points[i].ID = api.NumberID(first + uint64(i))
		}
		return points
	}
	commit(t, s, func(b *storage.Batch) {
		b.PutPoint(shard, api.NumberID(100), storage.PointRow{})
		b.PutPoint(shard, api.UUIDID([16]byte{1}), storage.PointRow{})
		b.PutPoint(shard+1, api.NumberID(5), storage.PointRow{})
	})
	commit(t, s, func(b *storage.Batch) {
		b.PutPoint(shard, api.NumberID(300), storage.PointRow{})
		f := func(name string, points []api.Point, want bool) {
			t.Helper()
			before := b.Size()
			if got, err := b.AllNew(shard, points); got != want || err != nil || b.Size() != before {
				t.Errorf("%s: %v, %v, and the size grew by %+v", name, got, err, b.Size().Since(before))
			}
		}
		f("a point of another shard", from(0), true)
		f("just before a point", from(80), true)
		f("the last exists", from(81), false)
		f("one in the middle exists", from(90), false)
		f("the first exists", from(100), false)
		f("just after a point", from(101), true)
		f("one is in the batch", from(290), false)
		f("an id twice", slices.Insert(from(0), 3, api.Point{ID: api.NumberID(3)}), false)
		f("out of order", slices.Insert(from(0), 3, api.Point{ID: api.NumberID(100)}), false)
		f("new ones out of order", slices.Insert(from(0), 3, api.Point{ID: api.NumberID(500)}), true)
		f("new ones around a point", append(from(80), from(101)...), true)
		f("an id twice, apart", append(from(0), api.Point{ID: api.NumberID(3)}), false)
		f("out of order in the batch", slices.Insert(from(0), 3, api.Point{ID: api.NumberID(300)}), false)
		f("a UUID exists", append(from(400), api.Point{ID: api.UUIDID([16]byte{1})}), false)

		before := b.Size()
		if _, ok, err := b.Point(shard, api.NumberID(7)); ok || err != nil {
			t.Fatal(ok, err)
		}
		lookup, before := b.Size().Since(before), b.Size()
		b.SkipPoint(shard, api.NumberID(7))
		if b.Size().Since(before) != lookup {
			t.Errorf("a skipped lookup counts %+v, and a real one %+v", b.Size().Since(before), lookup)
		}
	})
}
