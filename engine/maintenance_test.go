package engine

import (
	"fmt"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/testutil"
)

// TestIdleCollectionsRest counts the collections that the periodic loops visit.
func TestIdleCollectionsRest(t *testing.T) {
	t.Parallel()
	const collections = 2 * catalog.RestRoundsMax
	b := newClockBench(t)
	defer b.close()

	write := func(name string, point api.Point) {
		t.Helper()
		_, err := b.engine.Write(t.Context(), name, []api.Operation{upsertOf(point)}, api.WriteOptions{})
		testutil.Must(t, err)
	}
	for i := range collections {
		b.must(b.engine.CreateCollection(t.Context(), fmt.Sprint(i), api.DefaultCollectionConfig(2, api.Dot)))
		write(fmt.Sprint(i), expiringPoint(0, 0))
	}

	// pass runs rounds of a second, and returns how often the loops find each collection awake.
	pass := func(rounds int) map[string]int {
		t.Helper()
		visits := map[string]int{}
		for range rounds {
			for _, col := range b.db.catalog.Awake() {
				visits[col.Name]++
			}

			var want catalog.Size
			b.db.eachShard(func(s *shard.Shard) { want.Add(sizeOf(s)) })
			if got := b.db.size(); got != want {
				t.Fatalf("got the total size %+v, want %+v", got, want)
			}

			b.log.now += maintenanceInterval.Milliseconds()
			b.db.maintainOnce(time.UnixMilli(b.log.now))
		}
		return visits
	}
	f := func(name string, least, most int, visits map[string]int) {
		t.Helper()
		if got := visits[name]; got < least || got > most {
			t.Errorf("collection %s was visited %d times, want %d to %d", name, got, least, most)
		}
	}

	pass(catalog.QuietRounds + 1)
	visits := pass(catalog.RestRoundsMax)
	for i := range collections {
		f(fmt.Sprint(i), 1, 1, visits)
	}

	write("0", expiringPoint(1, 0))
	b.must(testutil.ErrOf(b.engine.Scroll(t.Context(), "1", api.ScrollRequest{Limit: 1})))
	b.must(testutil.ErrOf(b.engine.DeleteCollection(t.Context(), "2")))
	write("3", expiringPoint(1, b.log.now+restMax.Milliseconds()/2)) // nobody removes it here
	write("4", expiringPoint(1, b.log.now+10*restMax.Milliseconds()))
	b.db.catalog.Use(b.db.catalog.Collections["5"].ID) // as on a follower, which gets no requests

	visits = pass(catalog.RestRoundsMax)
	for _, name := range []string{"0", "1", "4", "5"} {
		f(name, catalog.QuietRounds, catalog.QuietRounds+2, visits)
	}
	f("2", 0, 0, visits)
	f("3", catalog.RestRoundsMax, catalog.RestRoundsMax, visits)
}
