package engine

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/logentry"
)

// strictCollection is a collection "c" with five points and all kinds of vectors.
type strictCollection struct {
	*replica
	t *testing.T
}

func newStrictCollection(t *testing.T) strictCollection {
	l := strictCollection{newReplica(t), t}
	t.Cleanup(l.close)
	l.db.Start(&logOf{r: l.replica})
	config := api.DefaultCollectionConfig(1, api.Dot)
	config.Params.Vectors["multi"] = api.VectorParams{Size: 1, Distance: api.Dot, Multi: &api.MultiParams{Comparator: api.MaxSim}}
	config.Params.SparseVectors = map[string]api.SparseParams{"sparse": {}}
	l.want("", l.engine.CreateCollection(t.Context(), "c", config))
	for id := range uint64(5) {
		l.want("", l.upsert(id, api.NamedVector{Vector: api.Dense([]float32{1})}, multiOf(3)))
	}
	return l
}

// want checks that err contains the text, or that it is nil if the text is empty.
func (l strictCollection) want(text string, err error) {
	l.t.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		l.t.Errorf("got the error %v, want %q", err, text)
	}
}

func (l strictCollection) set(strict string) error {
	return l.engine.UpdateCollection(l.t.Context(), "c", api.CollectionUpdate{StrictMode: json.RawMessage(strict)})
}

func (l strictCollection) index(path, schema string) {
	s, err := api.ParseFieldSchema([]byte(schema))
	l.want("", err)
	_, err = l.engine.CreateFieldIndex(l.t.Context(), "c", path, s, false)
	l.want("", err)
}

func (l strictCollection) filter(text string) *api.Filter { return filterFrom(l.t, text) }

func (l strictCollection) write(op api.Operation) error {
	_, err := l.engine.Write(l.t.Context(), "c", []api.Operation{op}, api.WriteOptions{})
	return err
}

func (l strictCollection) upsert(id uint64, vectors ...api.NamedVector) error {
	return l.write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{{ID: api.NumberID(id), Vectors: vectors}}})
}

func (l strictCollection) count(filter string) error {
	_, err := l.engine.Count(l.t.Context(), "c", api.CountRequest{Filter: l.filter(filter)})
	return err
}

func (l strictCollection) search(q api.Query) error {
	q.Limit = 1
	_, err := l.engine.Search(l.t.Context(), "c", q)
	return err
}

func multiOf(rows int) api.NamedVector {
	return api.NamedVector{Name: "multi", Vector: api.Vector{Kind: api.MultiVector, Rows: rows, Values: make([]float32, rows)}}
}

func TestTenantFilter(t *testing.T) {
	l := newStrictCollection(t)
	l.want("", l.set(`{"enabled":true,"require_tenant_filter":true}`))
	l.index("other", `"keyword"`)
	l.want("", l.count(`{}`)) // no index is for tenants yet
	l.index("user", `{"type":"keyword","is_tenant":true}`)
	f := func(filter, want string) {
		t.Helper()
		l.want(want, l.count(filter))
		l.want(want, l.search(api.Query{Filter: l.filter(filter), Nearest: api.Near([]float32{1}),
			Prefetch: []api.Query{{Limit: 1}}}))
	}
	const refused = "require_tenant_filter"
	f(`{"must":{"key":"user","match":{"value":"a"}}}`, "")
	f(`{"must":[{"has_id":[1]},{"key":"user","match":{"any":["a","b"]}}]}`, "")
	f(`{}`, refused)
	f(`{"must":{"key":"other","match":{"value":"a"}}}`, refused)
	f(`{"must":{"key":"user","match":{"except":["a"]}}}`, refused)
	f(`{"must":{"key":"user","match":{"value":"a"},"is_empty":false}}`, refused)
	f(`{"must_not":{"key":"user","match":{"value":"a"}}}`, refused)
	f(`{"should":[{"key":"user","match":{"value":"a"}},{"has_id":[1]}]}`, refused)
	_, err := l.engine.Retrieve(t.Context(), "c", api.RetrieveRequest{IDs: []api.PointID{api.NumberID(1)}})
	l.want("", err)
}

func TestSearchWithoutGraphIsExact(t *testing.T) {
	l := newStrictCollection(t)
	l.want("", l.set(`{"enabled":true,"search_allow_exact":false}`))
	l.index("user", `{"type":"keyword","is_tenant":true}`)
	near, tenant := api.Near([]float32{1}), l.filter(`{"must":{"key":"user","match":{"value":"a"}}}`)
	f := func(graph string, q api.Query, want string) {
		t.Helper()
		l.want("", l.engine.UpdateCollection(t.Context(), "c", api.CollectionUpdate{HNSW: json.RawMessage(graph)}))
		l.want(want, l.search(q))
	}
	const refused = "Request is forbidden"
	f(`{"m":16}`, api.Query{Nearest: near}, "")
	f(`{"m":0}`, api.Query{Nearest: near}, refused)
	f(`{"m":0}`, api.Query{Nearest: near, Filter: tenant}, refused)
	f(`{"m":0}`, api.Query{Nearest: near, Prefetch: []api.Query{{Limit: 1}}}, "")
	f(`{"m":0}`, api.Query{Sample: true, Prefetch: []api.Query{{Nearest: near, Limit: 1}}}, refused)
	f(`{"payload_m":16}`, api.Query{Nearest: near}, refused)
	f(`{"payload_m":16}`, api.Query{Nearest: near, Filter: tenant}, "")
}

func TestIndexNeedsItsOption(t *testing.T) {
	l := newStrictCollection(t)
	l.want("", l.set(`{"enabled":true,"unindexed_filtering_retrieve":false}`))
	f := func(test, suitable, unsuitable string) {
		t.Helper()
		filter := `{"must":{"key":"a",` + test + `}}`
		l.index("a", suitable)
		l.want("", l.count(filter))
		l.index("a", unsuitable)
		l.want("Index required but not found", l.count(filter))
	}
	f(`"match":{"value":1}`, `"integer"`, `{"type":"integer","lookup":false}`)
	f(`"range":{"gt":1}`, `{"type":"integer","lookup":false}`, `{"type":"integer","range":false}`)
	f(`"match":{"prefix":"x"}`, `{"type":"keyword","prefix":true}`, `"keyword"`)
	f(`"match":{"phrase":"x y"}`, `{"type":"text","phrase_matching":true}`, `"text"`)
	l.want("", l.count(`{"must":{"key":"unindexed","match":{"any":[]}}}`))
}

func TestResidentMemory(t *testing.T) {
	l := newStrictCollection(t)
	used := l.db.process.Memory()
	l.db.process.machineMemory = func() (int64, error) { return 10 * used, nil }
	l.want("", l.set(`{"enabled":true,"max_resident_memory_percent":100}`))
	l.want("", l.upsert(7))
	l.want("", l.set(`{"max_resident_memory_percent":1}`))
	l.want("max_resident_memory_percent", l.upsert(8))
	l.want("", l.write(api.Operation{Kind: api.OpDelete, IDs: []api.PointID{api.NumberID(7)}}))
	l.want("must be from 1 to 100", l.set(`{"max_resident_memory_percent":101}`))
}

// TestTokens checks that a request passes a rate limit that equals its cost, and no lower one.
func TestTokens(t *testing.T) {
	l := newStrictCollection(t)
	f := func(cost int, request func() error) {
		t.Helper()
		l.want("", l.set(fmt.Sprintf(`{"enabled":true,"read_rate_limit":%d}`, cost-1)))
		l.want(fmt.Sprintf("it costs %d tokens", cost), request())
		l.want("", l.set(fmt.Sprintf(`{"read_rate_limit":%d}`, cost)))
		l.want("", request())
		l.want("Read rate limit exceeded: ", request())
	}
	search := func(q api.Query) func() error { return func() error { return l.search(q) } }
	const two = `{"must":[{"has_id":[1]},{"should":{"has_id":[2]}}]}`
	one := api.Example{ID: new(api.NumberID(1))}
	f(3, func() error { return l.count(two) })
	f(7, search(api.Query{Using: "multi", Nearest: &api.Example{Vector: multiOf(7).Vector}}))
	f(4, search(api.Query{Using: "multi", Nearest: &one}))
	f(6, search(api.Query{Sample: true, Filter: l.filter(two), Prefetch: []api.Query{{Limit: 1}, {Limit: 1}}}))
	f(3, search(api.Query{Recommend: &api.Recommend{Positive: []api.Example{one, one}}}))
	f(6, search(api.Query{Recommend: &api.Recommend{Positive: []api.Example{one, one, one}, Strategy: api.BestScore}}))

	all := api.Operation{Kind: api.OpSetPayload, Payload: []byte(`{}`), Filter: l.filter(`{"must":{"has_vector":""}}`)}
	l.want("", l.set(`{"write_rate_limit":7}`))
	l.want("", l.write(all))
	var refused *api.Error
	if err := l.write(all); !errors.As(err, &refused) || refused.Code != api.CodeRateLimited ||
		refused.RetryAfter <= 0 || refused.RetryAfter.Round(5*time.Second) > 35*time.Second {
		t.Errorf("5 matches with 2 of 7 tokens: %v", err)
	}
	l.want("", l.set(`{"write_rate_limit":2}`))
	l.want("", l.write(all)) // it cannot be split, so it must be able to pass
}

// largeOperations returns operations that just exceed the limits that writes once had.
func (l strictCollection) largeOperations() []api.Operation {
	many := func(text string, n int) string { return strings.Repeat(text+",", n-1) + text }
	indices := make([]uint32, 1<<16+1)
	for i := range indices {
		indices[i] = uint32(i)
	}
	point := func(v ...api.NamedVector) []api.Point { return []api.Point{{ID: api.NumberID(9), Vectors: v}} }
	conditions := l.filter(`{"must":[` + many(`{"has_id":[7]}`, 1001) + `]}`)
	ops := []api.Operation{
		{Kind: api.OpUpsert, Points: point(multiOf(4097))},
		{Kind: api.OpUpsert, Points: point(api.NamedVector{Name: "sparse", Vector: api.Sparse(indices, make([]float32, len(indices)))})},
		{Kind: api.OpUpsert, Points: point(), UpdateFilter: conditions},
	}
	for _, f := range []*api.Filter{conditions,
		l.filter(`{"must":{"has_id":[` + many("7", 100_001) + `]}}`),
		l.filter(strings.Repeat(`{"must":`, 33) + `{"has_id":[7]}` + strings.Repeat(`}`, 33)),
		l.filter(`{"must":{"key":"a","geo_polygon":{"exterior":{"points":[` + many(`{"lon":0,"lat":0}`, 10_001) + `]}}}}`),
	} {
		ops = append(ops, api.Operation{Kind: api.OpClearPayload, Filter: f})
	}
	return ops
}

func TestLargeWritesAreAccepted(t *testing.T) {
	l := newStrictCollection(t)
	col, err := l.db.catalog.Resolve("c")
	l.want("", err)
	member := &Applier{db: l.db, entry: logentry.Entry{Group: col.Shards[0].Group}}
	for _, op := range l.largeOperations() {
		l.want("", l.write(op))
		// Every member of a ledger checks the commands itself.
		l.want("", member.checkWrite(&commands.Write{Operations: []api.Operation{op}, Collection: col.ID, Shard: col.Shards[0].ID}))
	}
}
