package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

var tenantKeys = []api.ShardKey{{Name: "a"}, {Number: 7}, {Name: "7"}}

func only(keys ...api.ShardKey) *api.ShardSelector { return &api.ShardSelector{Keys: keys} }

// tenants compares a collection with shard keys to one without. Each point of the latter has the
// position of its key in the last byte of its id, so both sort their points in the same way.
type tenants struct {
	*twins
	cluster *cluster
}

func newTenants(t *testing.T, seed uint64, distributed bool) tenants {
	c := newCluster(t)
	w := tenants{&twins{t: t, rng: rand.New(rand.NewPCG(seed, 1)), seed: seed, distributed: c.base.engine, ordinary: c.bench().engine}, c}
	w.distance = []api.Distance{api.Cosine, api.Euclid, api.Dot}[w.rng.IntN(3)]
	scored, err := api.ParseFieldSchema([]byte(`{"type":"text","scoring":{"type":"bm25"}}`))
	c.base.must(err)
	keyed := spreadConfig(w.distance, 1)
	keyed.Params.ShardingMethod, keyed.Params.Distributed = api.ShardingCustom, distributed
	for co, config := range map[*Coordinator]api.CollectionConfig{w.distributed: keyed, w.ordinary: spreadConfig(w.distance, 1)} {
		c.base.must(co.CreateCollection(t.Context(), "c", config))
		c.base.must(testutil.ErrOf(co.CreateFieldIndex(t.Context(), "c", "n", api.FieldSchema{Type: api.FieldInteger}, true)))
		c.base.must(testutil.ErrOf(co.CreateFieldIndex(t.Context(), "c", "t", scored, true)))
	}
	w.compareReads(nil) // without any key
	for i, key := range tenantKeys {
		c.base.must(w.distributed.CreateShardKey(t.Context(), "c", api.NewShardKey{Key: key, Shards: i}))
	}
	return w
}

func plainID(id api.PointID, key api.ShardKey) api.PointID {
	b := [16]byte{byte(id.Number()), 15: byte(slices.Index(tenantKeys, key))}
	if id.IsUUID() {
		b[0] = twinPoints + id.UUID()[0]
	}
	return api.UUIDID(b)
}

// plainIDs returns the ids that stand for the given ones in some keys.
func plainIDs(ids []api.PointID, keys []api.ShardKey) (plain []api.PointID) {
	for _, id := range ids {
		for _, key := range keys {
			plain = append(plain, plainID(id, key))
		}
	}
	return plain
}

// plainFilter returns the filter for the points of some keys that match f.
func plainFilter(f *api.Filter, keys []api.ShardKey) *api.Filter {
	var ids []api.PointID
	for i := range twinPoints {
		ids = append(ids, idAt(i))
	}
	plain := api.Filter{}
	if f != nil && len(f.Must) > 0 && f.Must[0].HasID != nil {
		ids = *f.Must[0].HasID
	} else if f != nil {
		plain = *f
	}
	plain.Must = append(slices.Clip(plain.Must), api.Condition{HasID: new(append([]api.PointID{}, plainIDs(ids, keys)...))})
	return &plain
}

// plainRecord returns a record as the collection without keys has it.
func plainRecord(r api.Record) api.Record {
	if r.ShardKey != nil {
		r.ID, r.ShardKey = plainID(r.ID, *r.ShardKey), nil
	}
	r.Version = 0
	return r
}

func plainRecords(records []api.Record) (plain []api.Record) {
	for _, r := range records {
		plain = append(plain, plainRecord(r))
	}
	return plain
}

func plainHits(hits []api.Hit) (plain []api.Hit) {
	for _, h := range hits {
		h.Record = plainRecord(h.Record)
		plain = append(plain, h)
	}
	return plain
}

func (w tenants) someKeys() []api.ShardKey {
	first := w.rng.IntN(len(tenantKeys))
	return tenantKeys[first : first+1+w.rng.IntN(len(tenantKeys)-first)]
}

// writeTo applies an operation to a key on both sides.
func (w tenants) writeTo(key api.ShardKey, op api.Operation) {
	plain, keys := cloned([]api.Operation{op})[0], []api.ShardKey{key}
	for i := range plain.Points {
		plain.Points[i].ID = plainID(plain.Points[i].ID, key)
	}
	plain.IDs = plainIDs(op.IDs, keys)
	if op.Filter != nil {
		plain.Filter = plainFilter(op.Filter, keys)
	}
	if op.UpdateFilter != nil {
		plain.UpdateFilter = plainFilter(op.UpdateFilter, keys)
	}
	op.ShardKeys = only(key)
	_, gotErr := w.distributed.Write(w.t.Context(), "c", []api.Operation{op}, api.WriteOptions{})
	_, wantErr := w.ordinary.Write(w.t.Context(), "c", []api.Operation{plain}, api.WriteOptions{})
	w.same(op, nil, nil, gotErr, wantErr)
}

// queries returns a random query without examples by id, and its form for the other side.
func (w tenants) queries(keys []api.ShardKey) (q, plain api.Query) {
	var convert func(q api.Query) api.Query
	convert = func(q api.Query) api.Query {
		q.Filter, q.Prefetch = plainFilter(q.Filter, keys), slices.Clone(q.Prefetch)
		if q.Using == "rare" || q.Text != nil { // only the selected keys count for IDF
			q.Params.IDF = &api.IDFParams{Corpus: plainFilter(nil, keys)}
		}
		for i := range q.Prefetch {
			q.Prefetch[i] = convert(q.Prefetch[i])
		}
		return q
	}
	for {
		q = w.query(0)
		text := strings.Join(strings.Fields(asJSON(q)), "")
		if strings.Count(text, `"ID":`) == strings.Count(text, `"ID":null`) && !strings.Contains(text, `"Collection"`) &&
			!strings.Contains(text, `"Corpus":{`) {
			return q, convert(q)
		}
	}
}

// compareReads compares all kinds of reads of some keys.
func (w tenants) compareReads(keys []api.ShardKey) {
	ctx := w.t.Context()
	var selected *api.ShardSelector
	if len(keys) > 0 && len(keys) < len(tenantKeys) {
		selected = only(keys...)
	}
	for range 12 {
		q, as := w.queries(keys)
		q.ShardKeys = selected
		got, gotErr := w.distributed.Search(ctx, "c", q)
		want, wantErr := w.ordinary.Search(ctx, "c", as)
		w.same(q, plainHits(got), plainHits(want), gotErr, wantErr)
		batch, err := w.distributed.SearchBatch(ctx, "c", []api.Query{q})
		if wantErr == nil {
			w.same(q, plainHits(slices.Concat(batch...)), plainHits(want), err, nil)
		}
	}
	f, s := w.filter(), w.selection()
	count, gotErr := w.distributed.Count(ctx, "c", api.CountRequest{Filter: f, ShardKeys: selected})
	matching, wantErr := w.ordinary.Count(ctx, "c", api.CountRequest{Filter: plainFilter(f, keys)})
	w.same(f, count, matching, gotErr, wantErr)
	sample, err := w.distributed.Search(ctx, "c", api.Query{Sample: true, Filter: f, Limit: 1000, ShardKeys: selected})
	w.same(f, len(sample), matching, err, nil)
	facets, gotErr := w.distributed.Facet(ctx, "c", api.Facet{Key: "n", Limit: 3, Filter: f, ShardKeys: selected})
	counted, wantErr := w.ordinary.Facet(ctx, "c", api.Facet{Key: "n", Limit: 3, Filter: plainFilter(f, keys)})
	w.same(f, facets, counted, gotErr, wantErr)

	ids := []api.PointID{w.id(), w.id(), w.id()}
	found, gotErr := w.distributed.Retrieve(ctx, "c", api.RetrieveRequest{IDs: ids, Select: s, ShardKeys: selected})
	wanted, wantErr := w.ordinary.Retrieve(ctx, "c", api.RetrieveRequest{IDs: plainIDs(ids, keys), Select: s})
	w.same(ids, plainRecords(found), plainRecords(wanted), gotErr, wantErr)

	all, wantErr := w.ordinary.Scroll(ctx, "c", api.ScrollRequest{Limit: 1000, Filter: plainFilter(f, keys), Select: s})
	found = nil
	for r := (api.ScrollRequest{Limit: 1 + w.rng.IntN(9), Filter: f, Select: s, MaxBytes: 300 * w.rng.IntN(3),
		ShardKeys: selected}); ; {
		page, err := w.distributed.Scroll(ctx, "c", r)
		found, r.Offset = append(found, page.Points...), page.Next
		if page.Next == nil {
			w.same(r, plainRecords(found), plainRecords(all.Points), err, wantErr)
			break
		}
	}

	g := api.Groups{By: "k", Size: 3, Query: api.Query{Nearest: &api.Example{Vector: w.vector("")}, Limit: 3, Filter: f, ShardKeys: selected}}
	groups, gotErr := w.distributed.SearchGroups(ctx, "c", g)
	g.Filter, g.ShardKeys = plainFilter(f, keys), nil
	grouped, wantErr := w.ordinary.SearchGroups(ctx, "c", g)
	for _, side := range [][]api.Group{groups, grouped} {
		for i := range side {
			side[i].Hits = plainHits(side[i].Hits)
		}
	}
	w.same(g, groups, grouped, gotErr, wantErr)
}

// TestShardKeysKeepPointsApart gives several keys the same ids, and compares random writes and
// reads with a collection in which all points have different ids.
func TestShardKeysKeepPointsApart(t *testing.T) {
	t.Parallel()
	for _, distributed := range []bool{false, true} {
		w := newTenants(t, rand.Uint64(), distributed)
		for range 6 {
			for range 10 {
				w.writeTo(w.someKeys()[0], w.operation())
			}
			w.compareReads(w.someKeys())
			w.compareReads(tenantKeys)
		}
	}
}

// newKeyedBench returns a collection "c" whose keys have two shards each. Writes by filter of many
// points become pending.
func newKeyedBench(t *testing.T) *fieldBench {
	b := newLimitedBench(t, 1, 1000)
	b.must(testutil.ErrOf(b.engine.DeleteCollection(t.Context(), "c")))
	config := api.DefaultCollectionConfig(2, api.Euclid)
	config.Params.ShardingMethod, config.Params.ShardNumber = api.ShardingCustom, 2
	b.must(b.engine.CreateCollection(t.Context(), "c", config))
	for _, key := range tenantKeys {
		b.must(b.engine.CreateShardKey(t.Context(), "c", api.NewShardKey{Key: key}))
	}
	b.write(in(upsertFirst(50, `{"n":1}`), tenantKeys...))
	return b
}

func in(op api.Operation, keys ...api.ShardKey) api.Operation {
	op.ShardKeys = only(keys...)
	return op
}

// sizes fails unless the keys have these numbers of matching points.
func (b *fieldBench) sizes(filter, want string) {
	b.t.Helper()
	keys, err := b.engine.ShardKeys("c")
	b.must(err)
	got := ""
	for _, key := range keys {
		n, err := b.engine.Count(b.t.Context(), "c", api.CountRequest{Filter: filterFrom(b.t, filter), ShardKeys: only(key)})
		b.must(err)
		got += fmt.Sprintf("%s:%d ", key, n)
	}
	if got = strings.TrimSpace(got); got != want {
		b.t.Errorf("%s matches %s, expected %s", filter, got, want)
	}
}

func TestPendingWritesStayInTheirKey(t *testing.T) {
	t.Parallel()
	b := newKeyedBench(t)
	b.db.Lead(false)
	b.must(b.accept(in(api.Operation{Kind: api.OpDelete, Filter: &api.Filter{}}, tenantKeys[:2]...)))
	if n := len(b.db.pending.committed()); n != 2 {
		t.Fatalf("%d pending writes", n)
	}
	touch := in(api.Operation{Kind: api.OpSetPayload, IDs: firstIDs(3), Payload: []byte(`{"m":1}`)}, tenantKeys[2])
	b.write(touch) // would first apply a pending write that reached these points
	b.must(b.engine.DeleteShardKey(t.Context(), "c", tenantKeys[0]))
	b.cut(0, 1)
	b.write(touch)
	b.must(b.engine.AwaitWrites(t.Context(), "c", 0))
	b.sizes(`{}`, `7:0 "7":50`)
}

func TestLifeOfShardKeys(t *testing.T) {
	t.Parallel()
	b, ctx, a := newKeyedBench(t), t.Context(), tenantKeys[0]
	b.index("n", api.FieldSchema{Type: api.FieldInteger}, true)
	late := b.engine.fanout.writeTo(b.collection().View(0), writeRequest{})
	b.must(b.engine.DeleteShardKey(ctx, "c", a))
	b.must(b.engine.CreateShardKey(ctx, "c", api.NewShardKey{Key: a}))
	if _, err := late.Run(ctx, []api.Operation{upsertFirst(5, `{}`)}); api.KindOf(err) != api.KindNotFound {
		t.Errorf("a write to the former shards of a key: %v", err)
	}
	fallback := upsertFirst(60, `{"n":2}`)
	fallback.ShardKeys = &api.ShardSelector{Keys: []api.ShardKey{{Name: "small"}}, Fallback: &tenantKeys[1]}
	b.write(in(upsertFirst(4, `{"n":2}`), a), fallback)
	b.sizes(keyIs("n", 2), `7:60 "7":0 "a":4`)

	batch := []api.Operation{in(upsertFirst(9, `{"n":3}`), a), in(upsertFirst(8, `{"n":3}`), tenantKeys[1]),
		in(api.Operation{Kind: api.OpDelete, IDs: firstIDs(2)}, a)}
	for range 2 { // the repetition changes nothing
		b.must(testutil.ErrOf(b.engine.Write(ctx, "c", cloned(batch), api.WriteOptions{IdempotencyKey: "k"})))
		b.write(in(upsertFirst(1, `{"n":4}`), a))
		b.sizes(keyIs("n", 3), `7:8 "7":0 "a":7`)
	}

	var snapshot bytes.Buffer
	b.must(writeArchive(ctx, b.db.reader, &snapshot, "c"))
	b.must(testutil.ErrOf(b.engine.DeleteCollection(ctx, "c")))
	b.must(b.engine.recoverFile(ctx, "c", bytes.NewReader(snapshot.Bytes()), int64(snapshot.Len()), api.RecoverOptions{}))
	b.restart()
	b.sizes(`{}`, `7:60 "7":50 "a":8`)
}

func TestExamplesOfShardKeys(t *testing.T) {
	t.Parallel()
	b := newKeyedBench(t)
	f := func(searched *api.ShardSelector, lookup *api.Lookup, want string) {
		t.Helper()
		hits, err := b.engine.Search(t.Context(), "c", api.Query{Nearest: api.NearPoint(api.NumberID(1)), Limit: 1000, ShardKeys: searched, Lookup: lookup})
		if got := fmt.Sprint(len(hits), " ", err); !strings.HasPrefix(got, want) {
			t.Errorf("got %s, expected %s", got, want)
		}
	}
	f(only(tenantKeys[0]), nil, "49 <nil>")
	f(only(tenantKeys[0]), &api.Lookup{Collection: "c", ShardKeys: only(tenantKeys[1])}, "50 <nil>")
	f(nil, nil, "0 several shard keys have a point with id 1")
}

func TestLookupStaysInItsKey(t *testing.T) {
	t.Parallel()
	b := newKeyedBench(t)
	b.write(in(api.Operation{Kind: api.OpDelete, IDs: firstIDs(2)}, tenantKeys[0]))
	for i, want := range []*api.ShardKey{nil, &tenantKeys[1]} {
		groups, err := b.engine.SearchGroups(t.Context(), "c", api.Groups{By: "n", Size: 1,
			Query: api.Query{Limit: 1, ShardKeys: only(tenantKeys[i])}, WithPoint: &api.GroupLookup{Collection: "c"}})
		b.must(err)
		if p := groups[0].Point; (p == nil) != (want == nil) || p != nil && *p.ShardKey != *want {
			t.Errorf("the group of key %s has %+v", tenantKeys[i], p)
		}
	}
}

// TestRequestsWaitForNewShardKey sends requests while the shard of a new key does not know its
// collection yet.
func TestRequestsWaitForNewShardKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, ctx := newCluster(t).base, t.Context()
		config := api.DefaultCollectionConfig(2, api.Euclid)
		config.Params.ShardingMethod, config.Params.Distributed = api.ShardingCustom, true
		b.must(b.engine.CreateCollection(ctx, "c", config))
		b.must(b.engine.fanout.proposeKey(ctx, b.collection(), api.NewShardKey{Key: tenantKeys[0]}))
		errs := make(chan error, 2)
		go func() { errs <- testutil.ErrOf(b.engine.Count(ctx, "c", api.CountRequest{})) }()
		go func() { errs <- b.accept(in(upsertFirst(1, `{}`), tenantKeys[0])) }()
		synctest.Wait()
		b.must(b.engine.fanout.settleKey(ctx, b.collection().ID, tenantKeys[0]))
		b.must(errors.Join(<-errs, <-errs))
	})
}

func TestShardKeysRefuse(t *testing.T) {
	t.Parallel()
	b, ctx := newKeyedBench(t), t.Context()
	co, unknown := b.engine, api.ShardKey{Name: "x"}
	b.must(co.CreateCollection(ctx, "plain", api.DefaultCollectionConfig(2, api.Euclid)))
	f := func(err error, kind api.Kind, want string) {
		t.Helper()
		if api.KindOf(err) != kind || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, expected %q", err, want)
		}
	}
	write := func(ctx context.Context, name string, ops ...api.Operation) error {
		return testutil.ErrOf(co.Write(ctx, name, ops, api.WriteOptions{}))
	}
	deleteAll := api.Operation{Kind: api.OpDelete, Filter: &api.Filter{}}
	f(write(ctx, "c", deleteAll), api.KindInvalid, "Shard key not specified")
	f(write(ctx, "c", in(deleteAll)), api.KindInvalid, "Empty shard keys selection")
	f(write(ctx, "c", in(deleteAll, tenantKeys[0]), in(deleteAll, unknown)), api.KindNotFound, `Shard key "x" not found`)
	f(write(ctx, "plain", in(deleteAll, unknown)), api.KindInvalid, "Auto sharding method")
	f(testutil.ErrOf(co.Count(ctx, "c", api.CountRequest{ShardKeys: only()})), api.KindInvalid, "Empty shard keys selection")
	f(testutil.ErrOf(co.Count(ctx, "plain", api.CountRequest{ShardKeys: only(unknown)})), api.KindInvalid, "Auto sharding method")
	b.write(in(api.Operation{Kind: api.OpDelete, IDs: firstIDs(1)}, tenantKeys[2]))
	f(write(ctx, "c", in(api.Operation{Kind: api.OpClearPayload, IDs: firstIDs(1)}, tenantKeys...)), api.KindNotFound, `(shard key "7")`)
	f(co.CreateShardKey(ctx, "c", api.NewShardKey{Key: tenantKeys[0]}), api.KindInvalid, "already exists")
	f(co.CreateShardKey(ctx, "c", api.NewShardKey{Key: unknown, Shards: 65}), api.KindUnprocessable, "shards_number")
	f(co.CreateShardKey(ctx, "c", api.NewShardKey{Key: unknown, ReplicationFactor: 2}), api.KindUnsupported, "replication_factor")
	f(co.CreateShardKey(ctx, "plain", api.NewShardKey{Key: unknown}), api.KindInvalid, "Auto sharding method")
	f(co.DeleteShardKey(ctx, "c", unknown), api.KindInvalid, "does not exist")
	f(testutil.ErrOf(co.StoreMemories(ctx, "c", []api.Memory{aMemory(1, "u", 1, 2)}, nil, api.WriteOptions{})), api.KindInvalid, "`c:acme`")
	f(testutil.ErrOf(co.Matrix(ctx, "c", api.Matrix{Sample: 100, Limit: 1})), api.KindInvalid, "several shard keys")
	b.must(co.UpdateCollection(ctx, "c", api.CollectionUpdate{StrictMode: []byte(`{"enabled":true,"write_rate_limit":10}`)}))
	f(write(ctx, "c", in(upsertFirst(4, `{}`), tenantKeys...)), api.KindLimited, "limit")
	f(co.Reshard(ctx, "c", api.Reshard{Shards: 2}), api.KindUnsupported, "not in a cluster")
	b.sizes(keyIs("n", 1), `"a":50 7:50 "7":49`)
}
