package engine

import (
	"fmt"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/internal/testutil"
)

// TestReadsCreateIndexesOfMemories has memories without indexes, as a restored collection may have.
func TestReadsCreateIndexesOfMemories(t *testing.T) {
	t.Parallel()
	f := func(payload string, want int, read func(b *memoryBench)) {
		t.Helper()
		b := newMemoryBench(t, api.Cosine, 2)
		point := api.Point{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{1, 0}), Payload: []byte(payload)}
		b.must(b.write(upsertOf(point)))
		b.db.started.Store(true)

		read(b)
		b.db.background.Wait()
		if got := len(b.collection().Fields); got != want {
			t.Errorf("%s: got %d payload indexes, want %d", payload, got, want)
		}
	}

	search := func(b *memoryBench) { b.find(api.MemoryQuery{}) }
	list := func(b *memoryBench) { _, _ = b.engine.ListMemories(t.Context(), "c", api.MemoryList{Limit: 1}) }
	all := len(memoryIndexesOf(new(catalog.Collection)))
	f(`{"kind": "semantic", "text": "tea"}`, all, search)
	f(`{"kind": "semantic", "text": "tea"}`, all, list)
	f(`{"text": "no memory"}`, 0, search)
	f(`{"text": "no memory"}`, 0, list)
}

func TestStrictModeLimitsIndexesOfMemories(t *testing.T) {
	t.Parallel()
	f := func(limit *int, want int) {
		t.Helper()
		b := &memoryBench{newClockBench(t)}
		defer b.close()
		config := api.DefaultCollectionConfig(2, api.Cosine)
		config.StrictMode = &api.StrictMode{Enabled: new(true), MaxPayloadIndexCount: limit}
		b.must(b.engine.CreateCollection(t.Context(), "c", config))

		b.store(nil, said(1, "tea", 0))
		if got := len(b.collection().Fields); got != want {
			t.Errorf("got %d payload indexes, want %d", got, want)
		}
	}

	all := len(memoryIndexesOf(new(catalog.Collection)))
	f(nil, all)
	f(new(all), all)
	f(new(all-1), 0)
}

// TestRangeAmongFewSlots filters by a range that has the times of thousands of other users.
func TestRangeAmongFewSlots(t *testing.T) {
	t.Parallel()
	const users, each = 1000, 3
	b := newMemoryBench(t, api.Cosine, 1)
	for first := range uint64(each) {
		var all []api.Memory
		for user := range uint64(users) {
			m := aMemory(1+first*users+user, fmt.Sprint(user), 1, 0)
			m.Created = api.Datetime(m.ID.Number())
			all = append(all, m)
		}
		b.store(nil, all...)
	}
	b.indexed()

	early := memories.OnField(memories.CreatedPath, api.FieldCondition{Datetime: &api.DatetimeRange{LTE: new(api.Datetime(2 * users))}})
	scope := api.MemoryScope{UserID: "6"}
	b.finds(api.MemoryQuery{Scope: scope, Filter: &api.Filter{Must: []api.Condition{early}}}, 7, users+7)
	b.finds(api.MemoryQuery{Scope: scope, Filter: &api.Filter{MustNot: []api.Condition{early}}}, 2*users+7)
}

// TestSmallCollectionIsSmall checks the memory that counts against the limit.
func TestSmallCollectionIsSmall(t *testing.T) {
	t.Parallel()
	const dim, points = 384, 5
	b := newClockBench(t)
	defer b.close()
	b.must(b.engine.CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(dim, api.Dot)))
	for id := range uint64(points) {
		point := api.Point{ID: api.NumberID(id), Vectors: api.Unnamed(make([]float32, dim))}
		testutil.Must(t, b.write(upsertOf(point)))
	}

	if heap, outside := b.db.memoryBytes(); heap+outside > 20<<10 {
		t.Errorf("the collection takes %d bytes, want at most 20 KiB", heap+outside)
	}
}
