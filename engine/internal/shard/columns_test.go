package shard

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/testutil"
)

// newTextBench returns a shard that uses columns. Only the key "digit" has a payload index.
func newTextBench(t *testing.T) *bench {
	digit := payloadindex.Meta{Name: "digit", Schema: api.FieldSchema{Type: api.FieldInteger}}
	b := newBench(t, api.DefaultCollectionConfig(1, api.Euclid), digit)
	b.shard.texts().used.Store(true)
	return b
}

// matchesLikeScan compares the matches of a filter with a test of all payloads.
func (b *bench) matchesLikeScan(m *schema.Filter) {
	b.t.Helper()
	got, err := b.shard.matches(b.t.Context(), m, false)
	testutil.Must(b.t, err)
	want, err := b.shard.evaluate(b.t.Context(), m, 0)
	testutil.Must(b.t, err)
	if !slices.Equal(got.AsFilter().AppendSlots(nil), want.AsFilter().AppendSlots(nil)) {
		key, _ := cacheKey(m)
		b.t.Fatalf("%s: got %d matches, want %d or other ones", key, got.Count, want.Count)
	}
}

// TestColumnsAgreeWithPayloads uses random filters, with writes in between.
func TestColumnsAgreeWithPayloads(t *testing.T) {
	const points = 400
	seed := rand.Uint64()
	t.Log("seed", seed)
	rng, b := rand.New(rand.NewPCG(seed, 0)), newTextBench(t)
	pick := func(all ...string) string {
		return strings.ReplaceAll(all[rng.IntN(len(all))], "N", fmt.Sprint(rng.IntN(4)))
	}

	write := func(id int) api.Operation {
		value := pick(`N`, `"N"`, `"\u003cé\u0001N"`, `[N,2]`, `[]`, `null`, `[null]`, `{"b":N}`, `[{"b":N},{"b":1}]`,
			`[N,"`+strings.Repeat("long ", 300)+`"]`)
		metadata := pick(`{"a":`+value+`}`, `{"c":N,"a":`+value+`}`, `[{"a":N}]`, `{}`, `null`)
		op := onLine(uint64(id), uint64(id+1), 0)
		op.Points[0].Vectors = api.Unnamed([]float32{float32(rng.IntN(2))}) // so half of the writes move the point
		op.Points[0].Payload = fmt.Appendf(nil, `{"digit":%d,"m":%s}`, id%4, metadata)
		return op
	}
	var condition func(depth int) string
	condition = func(depth int) string {
		if depth > 0 && rng.IntN(4) > 0 {
			return fmt.Sprintf(`{%q:[%s,%s]}`, pick("must", "should", "must_not"), condition(depth-1), condition(depth-1))
		}
		return pick(`{"key":"digit","match":{"value":N}}`, `{"key":"m.a","match":{"value":N}}`,
			`{"key":"m.a","match":{"any":["N","<é\u0001N"]}}`, `{"key":"m.a[1]","range":{"gt":N}}`,
			`{"key":"m.a.b","match":{"except":[N]}}`, `{"key":"m[].a","match":{"value":N}}`,
			`{"key":"m.c","range":{"lt":N}}`, `{"key":"m.a","values_count":{"gte":N}}`, `{"is_empty":{"key":"m.a"}}`,
			`{"is_null":{"key":"m.a"}}`, `{"nested":{"key":"m.a","filter":{"must":[{"key":"b","match":{"value":N}}]}}}`)
	}

	for id := range points {
		b.write(write(id))
	}
	for range 300 {
		if rng.IntN(30) == 0 {
			b.shard.Columns.Clear()
		}
		b.matchesLikeScan(b.filter(`{"must":[%s]}`, condition(2)))
		for range rng.IntN(5) {
			b.write(write(rng.IntN(points)))
		}
		b.write(api.Delete(api.NumberID(rng.Uint64N(points)))...)
	}
}

// TestColumnsDecideNewFilters checks that a new filter reads only the payloads that have changed.
func TestColumnsDecideNewFilters(t *testing.T) {
	const points = 500
	b := newTextBench(t)
	op := onLine(0, points, 0)
	for id := range op.Points {
		op.Points[id].Payload = fmt.Appendf(nil, `{"team":%d}`, id%10)
	}
	b.write(op)

	f := func(team, wantRead, wantMatches int) {
		t.Helper()
		m := b.filter(`{"must":{"key":"team","match":{"value":%d}}}`, team)
		bounds, err := b.shard.bounds(m.Question(), false)
		testutil.Must(t, err)
		tests, err := b.shard.columns.Tests(m.Question(), b.shard.Columns)
		testutil.Must(t, err)
		read := int(tests[0].Column.Lacking(b.shard.Fields.UnsureSlots(&bounds)).GetCardinality())

		found, costly, err := b.shard.resolve(t.Context(), m, bounds, b.index, false)
		testutil.Must(t, err)
		if read != wantRead || costly || found.Count != wantMatches {
			t.Errorf("team %d: got %d matches after %d reads (tested payloads: %t), want %d after %d",
				team, found.Count, read, costly, wantMatches, wantRead)
		}
	}
	f(1, points, 50)
	f(2, 0, 50)
	b.write(api.Operation{Kind: api.OpSetPayload, IDs: []api.PointID{api.NumberID(0)}, Payload: []byte(`{"team":3}`)})
	f(3, 1, 51)

	// A read that began before a write may have the former row, so columns must not learn that point.
	b.write(api.Operation{Kind: api.OpSetPayload, IDs: []api.PointID{api.NumberID(0)}, Payload: []byte(`{"team":4}`)})
	m := b.filter(`{"must":{"key":"team","match":{"value":9}}}`)
	tests, err := b.shard.columns.Tests(m.Question(), b.shard.Columns)
	testutil.Must(t, err)
	all := b.shard.Fields.UnsureSlots(new(payloadindex.Bounds))
	testutil.Must(t, b.shard.fillColumns(t.Context(), tests, all, b.index-1))
	f(4, 1, 51)
}

// TestColumnsShareTheirMemory lets two shards filter by values that are all different.
func TestColumnsShareTheirMemory(t *testing.T) {
	const points, poolBytes = 200, 64 << 10
	pool := payloadindex.NewColumnPool(poolBytes)
	op := onLine(0, points, 0)
	for id := range op.Points {
		op.Points[id].Payload = fmt.Appendf(nil, `{"a":"%0500d","b":"%0500d"}`, id, id)
	}
	shards := []*bench{newTextBench(t), newTextBench(t)}
	for _, b := range shards {
		b.shard.Columns = pool
		b.write(op)
	}

	for round := range 4 {
		b := shards[round%2]
		b.matchesLikeScan(b.filter(`{"should":[{"key":"a","match":{"value":"%0500d"}},{"is_null":{"key":"b"}}]}`, round))

		own, other := b.shard.columns.MemoryBytes(), shards[1-round%2].shard.columns.MemoryBytes()
		if own < poolBytes/2 || own+other > poolBytes+poolBytes/10 {
			t.Errorf("round %d: got %d bytes, and %d in the other shard; want half of %d or more, and no more in all",
				round, own, other, poolBytes)
		}
	}
}
