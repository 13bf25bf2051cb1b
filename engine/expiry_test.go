package engine

import (
	"context"
	"fmt"
	"math"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/logentry"
)

// clockLog is a log that applies each proposal at once. It takes the time from a clock that the
// test sets.
type clockLog struct {
	r    *replica
	mu   sync.Mutex // held while an entry is applied, because several shards may be written at once
	last uint64
	now  int64 // the test's clock
}

func (l *clockLog) Propose(_ context.Context, group uint32, command []byte) (logentry.Result, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last++
	return l.r.apply(logentry.Entry{Group: group, Index: l.last, Time: l.now, Command: command})[0], nil
}

func (l *clockLog) Barrier(context.Context) (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last, nil
}

// clockBench is an engine that uses the test's clock.
type clockBench struct {
	*replica
	log *clockLog
}

func newClockBench(t *testing.T) *clockBench {
	b := &clockBench{replica: newReplica(t)}
	b.log = &clockLog{r: b.replica, now: 1000}
	b.start()
	return b
}

// start makes the engine use the test's clock. It does not start the engine's own goroutines, so
// that the test decides when to sweep.
func (b *clockBench) start() {
	b.db.log.Log = b.log
	b.db.now = func() int64 { return b.log.now }
}

func (b *clockBench) write(ops ...api.Operation) error {
	_, err := b.engine.Write(b.t.Context(), "c", ops, api.WriteOptions{})
	return err
}

func (b *clockBench) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

// sees fails the test unless each way to read the collection finds exactly the points with these
// IDs.
func (b *clockBench) sees(ids ...uint64) {
	b.t.Helper()
	ctx := b.t.Context()
	want := map[api.PointID]bool{}
	for _, id := range ids {
		want[api.NumberID(id)] = true
	}
	check := func(what string, got []api.PointID, err error) {
		b.t.Helper()
		if err != nil {
			b.t.Fatalf("%s: %v", what, err)
		}
		for _, id := range got {
			if !want[id] {
				b.t.Errorf("%s at %d finds %s, which has expired", what, b.log.now, id)
			}
		}
		if len(got) != len(ids) {
			b.t.Errorf("%s at %d finds %d points, want %d", what, b.log.now, len(got), len(ids))
		}
	}
	filter, err := api.ParseFilter([]byte(`{"must":[{"key":"kind","match":{"value":"x"}}]}`))
	b.must(err)
	for _, f := range []*api.Filter{nil, filter} {
		page, err := b.engine.Scroll(ctx, "c", api.ScrollRequest{Limit: api.MaxLimit, Filter: f})
		check("scroll", idsOf(page.Points), err)
		if n, err := b.engine.Count(ctx, "c", api.CountRequest{Filter: f}); err != nil || n != len(ids) {
			b.t.Errorf("count at %d: %d (%v), want %d", b.log.now, n, err, len(ids))
		}
		for _, exact := range []bool{false, true} {
			q := api.Query{Nearest: api.Near([]float32{1, 1}), Limit: max(1, len(ids)+5), Filter: f,
				Params: api.SearchParams{Exact: exact}}
			hits, err := b.engine.Search(ctx, "c", q)
			var found []api.PointID
			for _, h := range hits {
				found = append(found, h.ID)
			}
			check(fmt.Sprintf("search (exact %v, filter %v)", exact, f != nil), found, err)
		}
	}
	var all []api.PointID
	for id := range uint64(1000) {
		all = append(all, api.NumberID(id))
	}
	records, err := b.engine.Retrieve(ctx, "c", api.RetrieveRequest{IDs: all})
	check("retrieve", idsOf(records), err)
	info, err := b.engine.CollectionInfo("c")
	if err != nil || info.Points != len(ids) {
		b.t.Errorf("the collection says %d points, want %d (%v)", info.Points, len(ids), err)
	}
}

func idsOf(records []api.Record) (ids []api.PointID) {
	for _, r := range records {
		ids = append(ids, r.ID)
	}
	return ids
}

func expiringPoint(id uint64, at int64) api.Point {
	return api.Point{ID: api.NumberID(id), Vectors: api.Unnamed([]float32{float32(id%7) + 1, 1}),
		Payload: []byte(`{"kind":"x"}`), Expires: at}
}

func upsertOf(points ...api.Point) api.Operation {
	return api.Operation{Kind: api.OpUpsert, Points: points}
}

// TestExpiry checks that all requests see a point until it expires, and none afterwards. This must
// hold before and after the sweep, and after a restart. A point that was written again in the
// meantime must stay.
func TestExpiry(t *testing.T) {
	b := newClockBench(t)
	defer func() { b.close() }()
	b.must(b.engine.CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Dot)))
	b.must(b.write(upsertOf(expiringPoint(1, 0), expiringPoint(2, 2000), expiringPoint(3, 3000),
		expiringPoint(4, 2000))))
	b.sees(1, 2, 3, 4)
	b.log.now = 1999
	b.sees(1, 2, 3, 4)
	b.log.now = 2000
	b.sees(1, 3)

	// Requests treat expired points as missing.
	set := api.Operation{Kind: api.OpSetPayload, IDs: []api.PointID{api.NumberID(2)},
		Payload: []byte(`{"a":1}`)}
	if err := b.write(set); api.KindOf(err) != api.KindNotFound {
		t.Errorf("a payload for a point that has expired: %v", err)
	}
	if _, err := b.engine.Search(t.Context(), "c", api.Query{Nearest: api.NearPoint(api.NumberID(2)), Limit: 1}); api.KindOf(err) != api.KindNotFound {
		t.Errorf("a query for what is near to a point that has expired: %v", err)
	}
	only := upsertOf(expiringPoint(2, 0))
	only.UpdateMode = api.WriteExists
	b.must(b.write(only))
	b.sees(1, 3)
	fresh := upsertOf(expiringPoint(4, 5000))
	fresh.UpdateMode = api.WriteNew
	b.must(b.write(fresh))
	b.sees(1, 3, 4)

	// A change of the payload does not change the expiry time.
	set.IDs[0] = api.NumberID(3)
	b.must(b.write(set))
	b.replica.close()
	b.open()
	b.start()
	b.sees(1, 3, 4)

	// A sweep deletes only expired points. It must not delete a point that was written again after
	// the sweep selected it.
	col, err := b.db.catalog.Resolve("c")
	b.must(err)
	late := commands.Expire{Collection: col.ID, Shard: col.Shards[0].ID,
		IDs: []api.PointID{api.NumberID(1), api.NumberID(2), api.NumberID(4), api.NumberID(9)}}
	if _, err := b.log.Propose(t.Context(), col.Shards[0].Group, late.Append(nil)); err != nil {
		t.Fatal(err)
	}
	b.sees(1, 3, 4)
	b.log.now = 3000
	b.sees(1, 4)
	b.must(b.db.expirer.sweepShard(t.Context(), col, col.Shards[0]))
	b.sees(1, 4)
	if n := col.Shards[0].Size(); n != 2 {
		t.Errorf("%d points are stored after the sweep, want 2", n)
	}
	if _, ok, err := b.store.Point(col.Shards[0].ID, api.NumberID(3)); ok || err != nil {
		t.Errorf("an expired point is stored after the sweep (%v)", err)
	}
	b.log.now = math.MaxInt64
	b.sees(1)
}

// TestExpiryIsSet checks that the last expiry time set for a point counts, before and after a
// restart.
func TestExpiryIsSet(t *testing.T) {
	b := newClockBench(t)
	defer func() { b.close() }()
	b.must(b.engine.CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Dot)))
	b.must(b.write(upsertOf(expiringPoint(1, 0), expiringPoint(2, 2000), expiringPoint(3, 2000),
		expiringPoint(4, 2000))))
	at := func(expires int64, ids ...uint64) {
		op := api.Operation{Kind: api.OpSetExpiry, Expires: expires}
		for _, id := range ids {
			op.IDs = append(op.IDs, api.NumberID(id))
		}
		b.must(b.write(op))
	}
	at(3000, 1, 2)
	at(0, 3)
	b.log.now = 2000
	b.sees(1, 2, 3)
	b.replica.close()
	b.open()
	b.start()
	b.sees(1, 2, 3)
	b.log.now = 3000
	b.sees(3)
	if err := b.write(api.Operation{Kind: api.OpSetExpiry, IDs: []api.PointID{api.NumberID(1)}}); api.KindOf(err) != api.KindNotFound {
		t.Errorf("a point that has expired is told to stay: %v", err)
	}
	b.sees(3)
}

// TestManyExpire searches while so many expired points await the sweep that a search cannot fetch
// enough extra hits to make up for them.
func TestManyExpire(t *testing.T) {
	b := newClockBench(t)
	defer b.close()
	config := api.DefaultCollectionConfig(2, api.Dot)
	config.Params.ShardNumber = 3
	b.must(b.engine.CreateCollection(t.Context(), "c", config))
	var points []api.Point
	var kept []uint64
	for id := range uint64(1000) {
		at := int64(2000)
		if id%100 == 0 {
			at = 0
			kept = append(kept, id)
		}
		points = append(points, expiringPoint(id, at))
	}
	b.must(b.write(upsertOf(points...)))
	b.log.now = 2000
	b.sees(kept...)
	col, err := b.db.catalog.Resolve("c")
	b.must(err)
	for _, s := range col.Shards {
		b.must(b.db.expirer.sweepShard(t.Context(), col, s))
	}
	b.sees(kept...)
}
