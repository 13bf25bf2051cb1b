package engine

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
)

// tenantLayout is a way in which a collection tells the tenants "a" and "b" apart.
type tenantLayout struct {
	name        string
	field       string   // the tenant field; "": none
	keys        []string // nil: the collection has no shard keys
	distributed bool
}

func (l tenantLayout) sharesIDs() bool {
	return !slices.Contains(l.keys, "a") && !slices.Contains(l.keys, "b")
}

func forEachTenantLayout(t *testing.T, test func(t *testing.T, l tenantLayout)) {
	for _, l := range []tenantLayout{
		{"field", "org.name", nil, false},
		{"distributed field", "tenant", nil, true},
		{"keys", "", []string{"b", "a"}, false},
		{"distributed keys", "", []string{"b", "a"}, true},
		{"shared key", "tenant", []string{"c", api.SharedShardKey}, false},
		{"own and shared key", "tenant", []string{api.SharedShardKey, "a"}, true},
	} {
		t.Run(l.name, func(t *testing.T) {
			t.Parallel()
			test(t, l)
		})
	}
}

// create creates the collection "c" with two shards for each key.
func (l tenantLayout) create(t testing.TB, co *Coordinator, config api.CollectionConfig) {
	t.Helper()
	config.Params.ShardNumber, config.Params.Distributed = 2, l.distributed
	if l.keys != nil {
		config.Params.ShardingMethod = api.ShardingCustom
	}
	testutil.Must(t, co.CreateCollection(t.Context(), "c", config))
	for _, key := range l.keys {
		testutil.Must(t, co.CreateShardKey(t.Context(), "c", api.NewShardKey{Key: api.ShardKey{Name: key}}))
	}
	if l.field != "" {
		testutil.Must(t, testutil.ErrOf(co.CreateFieldIndex(t.Context(), "c", l.field, api.TenantFieldSchema(), true)))
	}
}

// TestTenantIsAsAlone compares the parts of two tenants with a collection for each.
func TestTenantIsAsAlone(t *testing.T) {
	t.Parallel()
	forEachTenantLayout(t, func(t *testing.T, l tenantLayout) {
		c, seed := newCluster(t), rand.Uint64()
		w := &twins{t: t, rng: rand.New(rand.NewPCG(seed, 0)), seed: seed, distributed: c.base.engine, ordinary: c.bench().engine, distance: api.Dot}
		config := spreadConfig(w.distance, 1)
		config.Params.Distributed = false
		l.create(t, w.distributed, config)
		scored, err := api.ParseFieldSchema([]byte(`{"type":"text","scoring":{"type":"bm25"}}`))
		testutil.Must(t, err)
		for name, co := range map[string]*Coordinator{"c": w.distributed, "a": w.ordinary, "b": w.ordinary} {
			if name != "c" {
				testutil.Must(t, co.CreateCollection(t.Context(), name, config))
			}
			for field, schema := range map[string]api.FieldSchema{"n": {Type: api.FieldInteger}, "k": {Type: api.FieldKeyword}, "t": scored} {
				testutil.Must(t, testutil.ErrOf(co.CreateFieldIndex(t.Context(), name, field, schema, true)))
			}
		}
		for range 120 {
			w.tenantRound([]string{"a", "b"}[w.rng.IntN(2)], l.sharesIDs())
		}
	})
}

// tenantRound makes a write and all kinds of reads. They name the ids of both tenants.
func (w *twins) tenantRound(tenant string, sharesIDs bool) {
	w.t.Helper()
	ctx := reqctx.Unrestricting(w.t.Context()) // the ids are not random
	both := func(what any, call func(co *Coordinator, name string) (any, error)) {
		w.t.Helper()
		got, gotErr := call(w.distributed, api.OfTenant("c", tenant))
		want, wantErr := call(w.ordinary, tenant)
		w.same(what, got, want, gotErr, wantErr)
	}
	op, key := w.operation(), []string{"", "", fmt.Sprint(w.rng.IntN(1000))}[w.rng.IntN(3)]
	if sharesIDs && op.Kind == api.OpUpsert {
		op.Points = slices.DeleteFunc(op.Points, func(p api.Point) bool { return p.ID.Hash()/2%2 == 0 == (tenant == "a") })
	}
	if key != "" { // both tenants use the same keys, each for one request only
		key = fmt.Sprint(op.Kind, asJSON(op))
	}
	both(op, func(co *Coordinator, name string) (any, error) {
		return nil, testutil.ErrOf(co.Write(ctx, name, cloned([]api.Operation{op}), api.WriteOptions{IdempotencyKey: key}))
	})
	q, f, s, ids := w.query(0), w.filter(), w.selection(), []api.PointID{w.id(), w.id(), w.id()}
	both(q, func(co *Coordinator, name string) (any, error) {
		hits, err := co.Search(ctx, name, lookingUpIn(name, q))
		return tenantless(hits), err
	})
	both(q, func(co *Coordinator, name string) (any, error) {
		results, err := co.SearchBatch(ctx, name, []api.Query{lookingUpIn(name, q)})
		return tenantless(slices.Concat(results...)), err
	})
	groups := api.Groups{Query: api.Query{Nearest: &api.Example{Vector: w.vector("")}, Filter: f}, By: "n", Size: 2}
	groups.Limit = 3
	both(groups, func(co *Coordinator, name string) (any, error) {
		groups.WithPoint = &api.GroupLookup{Collection: name}
		found, err := co.SearchGroups(ctx, name, groups)
		var hits []api.Hit
		for _, g := range found {
			hits = append(hits, g.Hits...)
			if g.Point != nil {
				hits = append(hits, api.Hit{Record: *g.Point})
			}
		}
		return tenantless(hits), err
	})
	both(ids, func(co *Coordinator, name string) (any, error) {
		records, err := co.Retrieve(ctx, name, api.RetrieveRequest{IDs: ids, Select: s})
		return tenantless(hitsOf(records)), err
	})
	both(f, func(co *Coordinator, name string) (any, error) {
		page, err := co.Scroll(ctx, name, api.ScrollRequest{Filter: f, Offset: &ids[0], Limit: 9, Select: s})
		return []any{tenantless(hitsOf(page.Points)), page.Next}, err
	})
	both(f, func(co *Coordinator, name string) (any, error) {
		return co.Count(ctx, name, api.CountRequest{Filter: f})
	})
	both(f, func(co *Coordinator, name string) (any, error) {
		return co.Facet(ctx, name, api.Facet{Key: "k", Filter: f, Limit: 9})
	})
	both(f, func(co *Coordinator, name string) (any, error) {
		return co.Map(ctx, name, api.MapRequest{Filter: f, Limit: 10})
	})
	both(f, func(co *Coordinator, name string) (any, error) {
		rows, err := co.Matrix(ctx, name, api.Matrix{Filter: f, Sample: twinPoints, Limit: 1})
		return len(rows), err
	})
	both("sample and info", func(co *Coordinator, name string) (any, error) {
		hits, err := co.Search(ctx, name, api.Query{Sample: true, Limit: twinPoints})
		testutil.Must(w.t, err)
		info, err := co.CollectionInfo(name)
		return []int{len(hits), info.Points}, err
	})
}

func lookingUpIn(name string, q api.Query) api.Query {
	if q.Lookup != nil {
		q.Lookup = &api.Lookup{Collection: name}
	}
	q.Prefetch = slices.Clone(q.Prefetch)
	for i := range q.Prefetch {
		q.Prefetch[i] = lookingUpIn(name, q.Prefetch[i])
	}
	return q
}

func hitsOf(records []api.Record) (hits []api.Hit) {
	for _, r := range records {
		hits = append(hits, api.Hit{Record: r})
	}
	return hits
}

// tenantless returns hits without versions, shard keys and tenant fields.
func tenantless(hits []api.Hit) (plain []api.Hit) {
	for _, h := range hits {
		fields := map[string]any{}
		_ = json.Unmarshal(h.Payload, &fields) // there may be none
		delete(fields, "tenant")
		delete(fields, "org")
		h.Version, h.ShardKey, h.Payload = 0, nil, []byte(asJSON(fields))
		plain = append(plain, h)
	}
	return plain
}

func randomUUID(n int) api.PointID { return api.UUIDID([16]byte{byte(n), 6: 0x40, 8: 0x80}) }

func tenantPoint(id api.PointID, payload string) []api.Operation {
	return api.Upsert(api.Point{ID: id, Vectors: api.Unnamed([]float32{1, 2}), Payload: []byte(payload)})
}

func TestTenantsRefuse(t *testing.T) {
	t.Parallel()
	co, ctx := newCluster(t).base.engine, t.Context()
	tenantLayout{field: "org.name"}.create(t, co, api.DefaultCollectionConfig(2, api.Dot))
	write := func(name string, ops []api.Operation) error {
		return testutil.ErrOf(co.Write(ctx, name, ops, api.WriteOptions{}))
	}
	f := func(err error, kind api.Kind, want string) {
		t.Helper()
		if api.KindOf(err) != kind || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, expected %q", err, want)
		}
	}
	one, two := api.NumberID(1), api.NumberID(2)
	testutil.Must(t, write("c", tenantPoint(one, `{"org":{"name":"a"}}`)))
	testutil.Must(t, write("c:a", tenantPoint(one, `{"org":{"size":5}}`))) // it exists, and is the tenant's
	testutil.Must(t, write("c:a", tenantPoint(randomUUID(1), `{"org":null}`)))
	testutil.Must(t, write("c:a", tenantPoint(one.ForTenant("a"), ``)))
	f(write("c:b", tenantPoint(one, ``)), api.KindDenied, "random UUID")
	f(write("c:b", tenantPoint(two, ``)), api.KindDenied, "random UUID")
	f(write("c:b", tenantPoint(one.ForTenant("a"), ``)), api.KindDenied, "random UUID")
	f(write("c:b", slices.Concat(tenantPoint(randomUUID(2), ``), tenantPoint(randomUUID(1), ``))), api.KindConflict, "is taken")
	for _, payload := range []string{`{"org":{"name":"b"}}`, `{"org":{"name":["a","b"]}}`, `{"org":[{"name":"b"}]}`, `{"org":7}`,
		`{"org":{"name":["a","a"]}}`, `{"org":{"name":[]}}`} {
		f(write("c:a", tenantPoint(one, payload)), api.KindDenied, "tenant field")
	}
	f(write("c:a", tenantPoint(one, `{"org":{"name":"a"},"org":{"name":"b"}}`)), api.KindInvalid, "twice")
	for _, op := range []api.Operation{
		{Kind: api.OpSetPayload, Payload: []byte(`{"org":{"size":1}}`)},
		{Kind: api.OpSetPayload, Payload: []byte(`{"org":null}`)},
		{Kind: api.OpSetPayload, Key: "org", Payload: []byte(`{"name":"b"}`)},
		{Kind: api.OpSetPayload, Key: "org.name", Payload: []byte(`{"x":1}`)},
		{Kind: api.OpOverwritePayload, Payload: []byte(`{"org":{"name":"b"}}`)},
		{Kind: api.OpDeletePayload, Keys: []string{"org"}},
		{Kind: api.OpDeletePayload, Keys: []string{"org.name[]"}},
	} {
		op.IDs = []api.PointID{one}
		f(write("c:a", []api.Operation{op}), api.KindDenied, "tenant field")
	}
	for name, want := range map[string]int{"c:a": 3, "c:b": 0, "c": 3} {
		if n, err := co.Count(ctx, name, api.CountRequest{}); n != want || err != nil {
			t.Errorf("%s has %d points, want %d: %v", name, n, want, err)
		}
	}

	count := func(name string, keys *api.ShardSelector) error {
		return testutil.ErrOf(co.Count(ctx, name, api.CountRequest{ShardKeys: keys}))
	}
	f(count("c:", nil), api.KindUnprocessable, "tenant: is empty")
	f(testutil.ErrOf(co.CreateFieldIndex(ctx, "c:a", "n", api.FieldSchema{Type: api.FieldInteger}, true)), api.KindNotFound, "doesn't exist")
	testutil.Must(t, testutil.ErrOf(co.CreateFieldIndex(ctx, "c", "user", api.TenantFieldSchema(), true)))
	f(count("c:a", nil), api.KindInvalid, "keep it on one of them")
	for _, field := range []string{"user", "org.name"} {
		testutil.Must(t, testutil.ErrOf(co.DeleteFieldIndex(ctx, "c", field)))
	}
	f(count("c:a", nil), api.KindInvalid, "cannot tell tenants apart")
	byUUID := api.FieldSchema{Type: api.FieldUUID, Params: []byte(`{"type":"uuid","is_tenant":true}`)}
	testutil.Must(t, testutil.ErrOf(co.CreateFieldIndex(ctx, "c", "user", byUUID, true)))
	testutil.Must(t, count("c:5c56c793-69f3-4fbf-87e6-c4bf54c28c26", nil))
	f(count("c:5C56C793-69F3-4FBF-87E6-C4BF54C28C26", nil), api.KindInvalid, "in lower case")

	testutil.Must(t, testutil.ErrOf(co.DeleteCollection(ctx, "c")))
	tenantLayout{keys: []string{"a", "b", api.SharedShardKey}}.create(t, co, api.DefaultCollectionConfig(2, api.Dot))
	testutil.Must(t, co.CreateShardKey(ctx, "c", api.NewShardKey{Key: api.ShardKey{Number: 7}}))
	testutil.Must(t, count("c:7", nil))
	testutil.Must(t, count("c:a", only(api.ShardKey{Name: "a"})))
	f(count("c:07", nil), api.KindNotFound, "create it")
	f(count("c:x", nil), api.KindNotFound, "create it") // without a tenant field, nobody shares a key
	f(count("c:a", only(api.ShardKey{Name: "b"})), api.KindDenied, "no other key")
	f(count("c:a", only(api.ShardKey{Name: "x"})), api.KindDenied, "no other key")
	f(write("c:a", []api.Operation{in(tenantPoint(one, ``)[0], api.ShardKey{Name: "b"})}), api.KindDenied, "no other key")
}

// TestTenantsRaceForAnID checks that no write is acknowledged whose point another tenant has got.
func TestTenantsRaceForAnID(t *testing.T) {
	t.Parallel()
	co := newCluster(t).base.engine
	tenantLayout{field: "tenant"}.create(t, co, api.DefaultCollectionConfig(2, api.Dot))
	for n := range 100 {
		var wg sync.WaitGroup
		for _, name := range []string{"c:a", "c:b", "c:c"} {
			wg.Go(func() {
				_, refusal := co.Write(t.Context(), name, tenantPoint(randomUUID(n), ``), api.WriteOptions{})
				found, err := co.Retrieve(t.Context(), name, api.RetrieveRequest{IDs: []api.PointID{randomUUID(n)}})
				if err != nil || (len(found) == 1) != (refusal == nil) {
					t.Errorf("%s: the write returned %v, and then there were %d points: %v", name, refusal, len(found), err)
				}
			})
		}
		wg.Wait()
	}
}

// TestTenantsKeepTheirMemories stores equal memories for two tenants, under equal idempotency keys.
func TestTenantsKeepTheirMemories(t *testing.T) {
	t.Parallel()
	forEachTenantLayout(t, func(t *testing.T, l tenantLayout) {
		co, ctx := newCluster(t).base.engine, t.Context()
		l.create(t, co, api.DefaultCollectionConfig(2, api.Cosine))
		m := api.Memory{Text: "likes tea", Vector: new(api.Dense([]float32{1, 2})), Scope: api.MemoryScope{UserID: "ada"}}
		ids := map[string]api.PointID{}
		for _, name := range []string{"c:a", "c:b"} {
			results, err := co.StoreMemories(ctx, name, []api.Memory{m}, &api.MemoryDedup{}, api.WriteOptions{IdempotencyKey: "k"})
			if err != nil || results[0].Outcome != api.MemoryCreated {
				t.Fatalf("%s: %+v, %v", name, results, err)
			}
			ids[name] = results[0].ID
		}
		sees := func(name string, want int) {
			t.Helper()
			for _, weights := range []api.MemoryWeights{{}, {Similarity: 1, Importance: 1}} {
				hits, err := co.SearchMemories(ctx, name, api.MemoryQuery{Vector: m.Vector, AllUsers: true, Limit: 9, Weights: weights})
				if err != nil || len(hits) != want || want > 0 && hits[0].ID != ids[name] {
					t.Fatalf("%s: %+v, %v", name, hits, err)
				}
			}
		}
		sees("c:a", 1)
		correction := m
		correction.Supersedes = new(ids["c:b"])
		if _, err := co.StoreMemories(ctx, "c:a", []api.Memory{correction}, nil, api.WriteOptions{}); api.KindOf(err) != api.KindUnprocessable {
			t.Errorf("corrected the memory of another tenant: %v", err)
		}
		for _, s := range []api.MemorySelector{{IDs: []api.PointID{ids["c:b"]}}, {Scope: m.Scope}} {
			testutil.Must(t, testutil.ErrOf(co.ForgetMemories(ctx, "c:a", s)))
		}
		sees("c:a", 0)
		sees("c:b", 1)
	})
}

func TestTenantFieldInTheScope(t *testing.T) {
	t.Parallel()
	co := newCluster(t).base.engine
	tenantLayout{field: "scope.user_id"}.create(t, co, api.DefaultCollectionConfig(2, api.Cosine))
	for user, ok := range map[string]bool{"ada": true, "": false, "bob": false} {
		m := api.Memory{Text: "likes tea", Vector: new(api.Dense([]float32{1, 2})), Scope: api.MemoryScope{UserID: user}}
		if _, err := co.StoreMemories(t.Context(), "c:ada", []api.Memory{m}, nil, api.WriteOptions{}); (err == nil) != ok {
			t.Errorf("user %q: %v", user, err)
		}
	}
}

// TestTenantCannotDisturbDocuments gives a tenant points that look like parts of a document which
// was stored without a tenant.
func TestTenantCannotDisturbDocuments(t *testing.T) {
	t.Parallel()
	original := api.NewDocument{Name: "x.md", Text: "# Kettle\n\nA note about the kettle and its many other parts."}
	// f gives the tenant copies of the document's passage, with some other fields.
	f := func(name string, copies int, fields string) {
		t.Run(name, func(t *testing.T) {
			b, ctx := newDocumentBench(t, 1, false), t.Context()
			co := b.engine
			testutil.Must(t, testutil.ErrOf(co.CreateFieldIndex(ctx, "c", "org", api.TenantFieldSchema(), true)))
			b.store(original, api.DocumentCreated, 1, 1)
			page, err := co.Scroll(ctx, "c", api.ScrollRequest{Filter: api.FieldIs("kind", "passage"), Limit: 1,
				Select: api.Selection{Payload: true, Vectors: true}})
			testutil.Must(t, err)
			points := make([]api.Point, copies)
			for i := range points {
				points[i] = api.Point{ID: api.NumberID(uint64(i)).ForTenant("b"), Vectors: page.Points[0].Vectors, Payload: page.Points[0].Payload}
			}
			edit := api.Operation{Kind: api.OpSetPayload, Filter: api.FieldIs("org", "b"), Payload: []byte(fields)}
			testutil.Must(t, testutil.ErrOf(co.Write(ctx, "c:b", append(api.Upsert(points...), edit), api.WriteOptions{})))

			if hits := b.search(api.DocumentQuery{Text: "note zebra", Limit: 1}); len(hits) != 1 || hits[0].Text != original.Text || hits[0].Copies != nil {
				t.Errorf("found %+v", hits)
			}
			if list, err := co.ListDocuments(ctx, "c", api.DocumentList{}); len(list.Documents) != 1 {
				t.Errorf("listed %+v, %v", list, err)
			}
			testutil.Must(t, testutil.ErrOf(co.DeleteDocuments(ctx, "c", []string{original.Name})))
			b.store(original, api.DocumentCreated, 1, 1) // not with the tenant's vector
			if n, err := co.Count(ctx, "c:b", api.CountRequest{}); n != copies {
				t.Errorf("the tenant has %d of its %d points, %v", n, copies, err)
			}
		})
	}
	f("a copy", 1, `{"heading":"mine"}`)
	f("no position", 1, `{"document":"y.md","position":null}`)
	f("no position in the same document", 1, `{"position":null}`)
	f("another document", 1, `{"document":"y.md"}`)
	f("better hits", api.MaxMemories+1, `{"text":"note zebra"}`)
	f("more better hits than a search skips", 6_000, `{"text":"note zebra"}`)
	f("a passage with other types", 1, `{"position":"first","revision":3}`)
	f("a head with other types", 1, `{"kind":"document","document":{"title":"mine"}}`)
}

// TestTenantsKeepTheirDocuments stores one name for two tenants, and without a tenant.
func TestTenantsKeepTheirDocuments(t *testing.T) {
	t.Parallel()
	co, ctx := newDocumentBench(t, 2, false).engine, t.Context()
	testutil.Must(t, testutil.ErrOf(co.CreateFieldIndex(ctx, "c", "metadata.org", api.TenantFieldSchema(), true)))
	store := func(name, text, metadata string) {
		t.Helper()
		d := api.NewDocument{Name: "x", Text: text, Metadata: []byte(metadata)}
		testutil.Must(t, testutil.ErrOf(co.StoreDocuments(ctx, name, []api.NewDocument{d}, api.DocumentOptions{NoWait: true})))
	}
	f := func(name string, filter *api.Filter, want string) {
		t.Helper()
		found, err := co.SearchDocuments(ctx, name, api.DocumentQuery{Text: "note", Filter: filter})
		testutil.Must(t, err)
		page, err := co.ListDocuments(ctx, name, api.DocumentList{})
		testutil.Must(t, err)
		read, _ := co.ReadDocument(ctx, name, api.DocumentRange{Name: "x"}) // it may be missing
		texts := ""
		for _, hit := range found.Passages {
			texts += hit.Text
		}
		if texts != want || strings.TrimSpace(read.Text) != want || len(page.Documents) != min(len(want), 1) {
			t.Errorf("%s: found %q, read %q and listed %v, want %q", name, texts, read.Text, page.Documents, want)
		}
	}
	store("c:b", "note of b", "")
	store("c", "note for a", `{"org":"a"}`)
	f("c", nil, "note for a")
	testutil.Must(t, co.UpdateCollection(ctx, "c", api.CollectionUpdate{
		StrictMode: []byte(`{"enabled":true,"require_tenant_filter":true,"condition_max_size":1}`)}))
	f("c", api.FieldIs("metadata.org", "a"), "note for a")
	f("c:a", nil, "note for a")
	f("c:b", nil, "note of b")
	if _, err := co.SearchDocuments(ctx, "c", api.DocumentQuery{Text: "note"}); api.KindOf(err) != api.KindLimited {
		t.Errorf("a search without a tenant: %v", err)
	}
	store("c:a", "note of a", "")
	f("c:a", nil, "note of a")
	f("c", api.FieldIs("metadata.org", "a"), "")
	for _, name := range []string{"c", "c:a"} {
		testutil.Must(t, testutil.ErrOf(co.DeleteDocuments(ctx, name, []string{"x", "y"})))
	}
	f("c:a", nil, "")
	f("c:b", nil, "note of b")
	if info, err := co.CollectionInfo("c"); info.Points != 2 || err != nil {
		t.Errorf("%d points are left, want a head and a passage: %v", info.Points, err)
	}
}

// manyTenants returns an engine whose collection has a shard key for each tenant, and a limit.
func manyTenants(t testing.TB, tenants, pointsMax int) *Coordinator {
	co := newCluster(t).base.engine
	config := api.DefaultCollectionConfig(2, api.Dot)
	config.Params.ShardingMethod = api.ShardingCustom
	config.StrictMode = &api.StrictMode{Enabled: new(pointsMax > 0), MaxPointsCount: new(int64(max(pointsMax, 1)))}
	testutil.Must(t, co.CreateCollection(context.Background(), "c", config))
	for n := range tenants {
		testutil.Must(t, co.CreateShardKey(context.Background(), "c", api.NewShardKey{Key: api.ShardKey{Name: fmt.Sprint("t", n)}}))
	}
	return co
}

func TestLimitOfManyTenantsIsExact(t *testing.T) {
	t.Parallel()
	co := manyTenants(t, api.MaxShards+1, 10)
	f := func(tenant, id int, ok bool) {
		t.Helper()
		_, err := co.Write(t.Context(), fmt.Sprint("c:t", tenant), tenantPoint(api.NumberID(uint64(id)), ``), api.WriteOptions{})
		if (err == nil) != ok || strings.Contains(fmt.Sprint(err), "10") {
			t.Fatalf("tenant %d, point %d: %v", tenant, id, err)
		}
	}
	for range 20 {
		f(0, 0, true) // the bound grows, but the collection does not
	}
	for n := 1; n < 12; n++ {
		f(n, 0, n < 10)
	}
	testutil.Must(t, co.DeleteShardKey(t.Context(), "c", api.ShardKey{Name: "t0"}))
	f(11, 0, true)
	f(12, 0, false)
}

// TestCompletionsWriteForTenants prepares a completion for the second key. With dedup, the main DB
// passes its memories on to the distributed shards.
func TestCompletionsWriteForTenants(t *testing.T) {
	t.Parallel()
	co, ctx := newCluster(t).base.engine, t.Context()
	tenantLayout{keys: []string{"b", "a", "gone"}, distributed: true}.create(t, co, api.DefaultCollectionConfig(1, api.Dot))
	var last logentry.MessageID
	for _, tenant := range []string{"gone", "a"} {
		effects := api.Effects{Memories: &api.MemoryEffects{Collection: "c:" + tenant, Memories: sixUsers(0), Dedup: supersede}}
		w, err := co.PrepareWrites(ctx, &effects, false)
		testutil.Must(t, err)
		w.Release()
		if tenant == "gone" {
			testutil.Must(t, co.DeleteShardKey(ctx, "c", api.ShardKey{Name: tenant}))
		}
		testutil.Must(t, co.fanout.settleOnce(ctx, "c")) // as a node does in the background
		got, err := co.Deliver(ctx, w.Outbox[0].To, logentry.Delivery{From: 1, After: last, Messages: w.Outbox})
		last = w.Outbox[0].ID
		if err != nil || got.Last != last {
			t.Fatalf("%s: %+v, %v", tenant, got, err)
		}
	}
	for name, want := range map[string]int{"c:a": 6, "c": 6} {
		if n, err := co.Count(ctx, name, api.CountRequest{}); n != want || err != nil {
			t.Errorf("%s has %d points, want %d: %v", name, n, want, err)
		}
	}
}

// TestMemoriesWithoutTenantAreApart gives a tenant a memory, and tries to reach it without a
// tenant.
func TestMemoriesWithoutTenantAreApart(t *testing.T) {
	t.Parallel()
	for _, l := range []tenantLayout{{field: "tenant"}, {field: "metadata.org", distributed: true}} {
		co, ctx := newCluster(t).base.engine, t.Context()
		l.create(t, co, api.DefaultCollectionConfig(2, api.Cosine))
		m := api.Memory{Text: "likes tea", Vector: new(api.Dense([]float32{1, 2})), Scope: api.MemoryScope{UserID: "ada"}}
		store := func(name string, m api.Memory) (api.PointID, error) {
			results, err := co.StoreMemories(ctx, name, []api.Memory{m}, &api.MemoryDedup{}, api.WriteOptions{})
			if err != nil {
				return api.PointID{}, err
			}
			return results[0].ID, nil
		}
		f := func(what string, got, want int, err error) {
			t.Helper()
			if got != want || err != nil {
				t.Errorf("%s: %s has reached %d memories, want %d: %v", l.field, what, got, want, err)
			}
		}

		foreign, err := store("c:a", m)
		testutil.Must(t, err)
		if own, err := store("c", m); own == foreign || err != nil {
			t.Errorf("the tenant's memory counts as a duplicate: %v", err)
		}
		correction, repetition := m, m
		correction.Supersedes, repetition.ID = &foreign, &foreign
		for _, m := range []api.Memory{correction, repetition} {
			if _, err := store("c", m); err == nil {
				t.Error("a write has replaced the tenant's memory")
			}
		}

		for _, weights := range []api.MemoryWeights{{}, {Similarity: 1, Importance: 1}} {
			hits, err := co.SearchMemories(ctx, "c", api.MemoryQuery{Vector: m.Vector, AllUsers: true, Limit: 9, Weights: weights})
			f("a search", len(hits), 1, err)
		}
		page, err := co.ListMemories(ctx, "c", api.MemoryList{AllUsers: true, Limit: 9})
		f("a list", len(page.Memories), 1, err)
		history, err := co.MemoryHistory(ctx, "c", foreign)
		f("a history", len(history), 0, err)
		n, err := co.PinMemories(ctx, "c", []api.PointID{foreign}, true)
		f("a pin", n, 0, err)
		n, err = co.ForgetMemories(ctx, "c", api.MemorySelector{IDs: []api.PointID{foreign}})
		f("forgetting by id", n, 0, err)
		n, err = co.ForgetMemories(ctx, "c", api.MemorySelector{Scope: m.Scope})
		f("forgetting by scope", n, 1, err)
		n, err = co.Count(ctx, "c", api.CountRequest{})
		f("a count of points", n, 1, err)
		if l.field == "tenant" {
			continue
		}

		m.Metadata = []byte(`{"org":"a"}`)
		if id, err := store("c", m); id != foreign || err != nil {
			t.Errorf("a memory that names its tenant is no duplicate there: %v", err)
		}
		page, err = co.ListMemories(ctx, "c", api.MemoryList{AllUsers: true, Limit: 9, Filter: api.FieldIs(l.field, "a")})
		f("a list for the tenant", len(page.Memories), 1, err)
	}
}

// TestTenantCannotSpoilAnIndex stores a point with too many values for an index of memories.
func TestTenantCannotSpoilAnIndex(t *testing.T) {
	t.Parallel()
	co, ctx := newCluster(t).base.engine, t.Context()
	tenantLayout{field: "tenant"}.create(t, co, api.DefaultCollectionConfig(2, api.Dot))
	values := []byte(`"a"`)
	for i := range payloadindex.TermsMax {
		values = fmt.Appendf(values, `,"%x"`, i+0x100)
	}
	point := tenantPoint(randomUUID(1), fmt.Sprintf(`{"sources":[%s]}`, values))
	testutil.Must(t, testutil.ErrOf(co.Write(ctx, "c:a", point, api.WriteOptions{})))

	_, err := co.CreateFieldIndex(ctx, "c", "sources", api.FieldSchema{Type: api.FieldKeyword}, true)
	testutil.Must(t, err)
}
