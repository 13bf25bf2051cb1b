package engine

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
)

// groupedPoint describes a point for the tests of groups.
type groupedPoint struct {
	id     api.PointID
	x      float32
	values []string // as JSON
}

// newGroupsBench returns an engine with points on a line. Near 0 lie many points of one large
// group, and as many points whose values form no group. Farther away, each of the other groups has
// four points. In half of these groups, the points also belong to the large group.
func newGroupsBench(t testing.TB, rng *rand.Rand, large, others int) (*fieldBench, []groupedPoint) {
	b := newFieldBench(t, 3)
	var points []groupedPoint
	add := func(x float32, values ...string) {
		points = append(points, groupedPoint{api.NumberID(uint64(len(points))), x, values})
	}
	for range large {
		add(rng.Float32(), `"large"`)
		add(rng.Float32(), `2.5`, `true`)
	}
	for i := range others {
		for range 4 {
			values := []string{fmt.Sprint(i)}
			if i%2 == 0 {
				values = append(values, `"large"`, fmt.Sprintf(`"%d"`, i))
			}
			add(2+rng.Float32(), values...)
		}
	}
	for some := range slices.Chunk(points, 5000) {
		op := api.Operation{Kind: api.OpUpsert}
		for _, p := range some {
			payload := "{\"g\":["
			for i, v := range p.values {
				if i > 0 {
					payload += ","
				}
				payload += v
			}
			op.Points = append(op.Points, api.Point{ID: p.id, Vectors: api.Unnamed([]float32{p.x, 0}),
				Payload: []byte(payload + "]}")})
		}
		b.write(op)
	}
	return b, points
}

// TestGroupsAreFull searches for groups whose points come only after more hits than one search may
// return.
func TestGroupsAreFull(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	rng := rand.New(rand.NewPCG(seed, 1))
	const others = 15
	b, points := newGroupsBench(t, rng, 10_500, others) // a search for groups asks for 10,000 hits at most
	defer b.stop()
	slices.SortFunc(points, func(a, b groupedPoint) int { return cmp.Or(cmp.Compare(a.x, b.x), a.id.Compare(b.id)) })
	var names []string // names of all groups, nearest first
	members := map[string][]api.PointID{}
	for _, p := range points {
		for _, v := range p.values {
			if v == "2.5" || v == "true" {
				continue
			}
			if members[v] == nil {
				names = append(names, v)
			}
			members[v] = append(members[v], p.id)
		}
	}
	f := func(limit, size int) {
		t.Helper()
		groups, err := b.engine.SearchGroups(t.Context(), "c", api.Groups{By: "g", Size: size,
			Query: api.Query{Nearest: api.Near([]float32{0, 0}), Limit: limit,
				Params: api.SearchParams{Exact: true}}})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, g := range groups {
			name := fmt.Sprint(g.Value.Int)
			if g.Value.Kind == api.ScalarString {
				name = fmt.Sprintf("%q", g.Value.String)
			}
			got = append(got, name)
			var hits []api.PointID
			for _, hit := range g.Hits {
				hits = append(hits, hit.ID)
			}
			if want := members[name][:min(size, len(members[name]))]; !slices.Equal(hits, want) {
				t.Errorf("seed %d, %d groups of %d: hits %v of %s, want %v", seed, limit, size, hits, name, want)
			}
		}
		if want := names[:min(limit, len(names))]; !slices.Equal(got, want) {
			t.Errorf("seed %d, %d groups of %d: %v, want %v", seed, limit, size, got, want)
		}
	}
	f(1, 1)
	f(2, 5)
	f(40, 3)
	b.index("g", api.FieldSchema{Type: api.FieldKeyword}, true)
	f(1, 3)
	f(10, 1)
	f(len(names), 5)
}

// TestFacetsUnderWrites counts values while updates move the points between slots. Each point must
// always be counted exactly once.
func TestFacetsUnderWrites(t *testing.T) {
	t.Parallel()
	b := newFieldBench(t, 2)
	defer b.stop()
	const points = 300
	op := api.Operation{Kind: api.OpUpsert}
	for i := range uint64(points) {
		op.Points = append(op.Points, api.Point{ID: api.NumberID(i), Vectors: api.Unnamed([]float32{float32(i), 1}),
			Payload: fmt.Appendf(nil, `{"k":"red","n":%d}`, i%7)})
	}
	b.write(op)
	b.index("k", api.FieldSchema{Type: api.FieldKeyword}, true)
	b.index("n", api.FieldSchema{Type: api.FieldInteger}, true)
	ctx, stop := context.WithCancel(context.Background())
	written := make(chan struct{})
	go func() {
		defer close(written)
		for i := 0; ctx.Err() == nil; i++ {
			some := op
			some.Points = op.Points[i%points : min(i%points+20, points)]
			b.write(some)
		}
	}()
	for i := range 200 {
		filter, err := api.ParseFilter([]byte([]string{`{}`, `{"must":{"key":"n","range":{"gte":0}}}`, `{"must":{"key":"n","values_count":{"gte":1}}}`}[i%3]))
		if err != nil {
			t.Fatal(err)
		}
		hits, err := b.engine.Facet(ctx, "c", api.Facet{Key: "k", Limit: 3, Filter: filter})
		if err != nil || len(hits) != 1 || hits[0].Count != points {
			t.Errorf("facet %d: %v, %v, want %d points", i, hits, err, points)
			break
		}
		page, err := b.engine.Scroll(ctx, "c", api.ScrollRequest{Limit: api.MaxLimit,
			OrderBy: &api.OrderBy{Key: "n"}, Filter: filter})
		if err != nil || len(page.Points) != points {
			t.Errorf("scroll %d: %d points, %v, want %d", i, len(page.Points), err, points)
			break
		}
	}
	stop()
	<-written
}

func BenchmarkSearchGroups(b *testing.B) {
	bench, _ := newGroupsBench(b, rand.New(rand.NewPCG(1, 1)), 5000, 1000)
	defer bench.stop()
	bench.index("g", api.FieldSchema{Type: api.FieldKeyword}, true)
	for b.Loop() {
		if _, err := bench.engine.SearchGroups(context.Background(), "c", api.Groups{By: "g", Size: 3,
			Query: api.Query{Nearest: api.Near([]float32{2, 0}), Limit: 10}}); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkFacet(b *testing.B) {
	bench, _ := newGroupsBench(b, rand.New(rand.NewPCG(1, 1)), 5000, 1000)
	defer bench.stop()
	bench.index("g", api.FieldSchema{Type: api.FieldKeyword}, true)
	for b.Loop() {
		if _, err := bench.engine.Facet(context.Background(), "c", api.Facet{Key: "g", Limit: 10}); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkMatrix(b *testing.B) {
	bench, _ := newGroupsBench(b, rand.New(rand.NewPCG(1, 1)), 5000, 1000)
	defer bench.stop()
	for b.Loop() {
		if _, err := bench.engine.Matrix(context.Background(), "c", api.Matrix{Sample: 100, Limit: 10}); err != nil {
			b.Fatal(err)
		}
	}
}

// TestGroupsOfUUIDs expects one group for all spellings of a UUID, because filters on the index
// cannot tell them apart.
func TestGroupsOfUUIDs(t *testing.T) {
	t.Parallel()
	b := newLimitedBench(t, 1, 0)
	b.index("g", api.FieldSchema{Type: api.FieldUUID}, true)
	b.write(upsertFirst(3, `{"g":"550e8400e29b41d4a716446655440000"}`), upsertFirst(1, `{"g":"550E8400-E29B-41D4-A716-446655440000"}`))
	groups, err := b.engine.SearchGroups(t.Context(), "c", api.Groups{Query: api.Query{Limit: 2}, By: "g", Size: 5})
	if err != nil || len(groups) != 1 || len(groups[0].Hits) != 3 {
		t.Errorf("got %+v, %v", groups, err)
	}
}
