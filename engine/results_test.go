package engine

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// newResultsBench returns an engine whose collection "c" has vectors with two components.
func newResultsBench(t *testing.T, shards int, distance api.Distance, datatype string) *fieldBench {
	b := &fieldBench{replica: newReplica(t)}
	b.start()
	t.Cleanup(b.stop)
	config := api.DefaultCollectionConfig(2, distance)
	config.Params.ShardNumber = shards
	params := config.Params.Vectors[""]
	params.Datatype = datatype
	config.Params.Vectors[""] = params
	if err := b.engine.CreateCollection(t.Context(), "c", config); err != nil {
		t.Fatal(err)
	}
	return b
}

func pointAt(id uint64, x, y float32, payload string) api.Point {
	return api.Point{ID: api.NumberID(id), Vectors: api.Unnamed([]float32{x, y}), Payload: []byte(payload)}
}

func (b *fieldBench) search(q api.Query) []api.Hit {
	b.t.Helper()
	hits, err := b.engine.Search(context.Background(), "c", q)
	if err != nil {
		b.t.Fatal(err)
	}
	return hits
}

// TestScoresAreFinite checks that scores stay finite even if the vectors are so large that the
// squares and products of their components overflow.
func TestScoresAreFinite(t *testing.T) {
	t.Parallel()
	for _, distance := range []api.Distance{api.Cosine, api.Dot, api.Euclid, api.Manhattan} {
		b := newResultsBench(t, 1, distance, "")
		b.write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{
			pointAt(1, 1, 0, ""), pointAt(2, 2e19, 0, ""), pointAt(3, -3e38, 3e38, ""), pointAt(4, 3e38, -3e38, "")}})
		queries := []api.Query{
			{Nearest: api.Near([]float32{1, 0})},
			{Nearest: api.Near([]float32{3e38, 3e38})},
			{Nearest: api.Near([]float32{3e38, 3e38}), Params: api.SearchParams{Exact: true}},
		}
		for strategy := api.AverageVector; strategy <= api.SumScores; strategy++ {
			queries = append(queries, api.Query{Recommend: &api.Recommend{Strategy: strategy,
				Positive: []api.Example{*api.Near([]float32{3e38, 1}), *api.Near([]float32{-3e38, 1})},
				Negative: []api.Example{*api.Near([]float32{1, 3e38})}}})
		}
		queries = append(queries, api.Query{Fusion: &api.Fusion{Method: api.DistributionScore},
			Prefetch: slices.Clone(queries)})
		for i := range queries {
			queries[i].Limit = 10
			for j := range queries[i].Prefetch {
				queries[i].Prefetch[j].Limit = 10
			}
			hits := b.search(queries[i])
			if len(hits) != 4 {
				t.Errorf("%v, query %d: %d hits, want 4", distance, i, len(hits))
			}
			for _, h := range hits {
				if x := float64(h.Score); math.IsNaN(x) || math.IsInf(x, 0) {
					t.Errorf("%v, query %d: point %s has score %v", distance, i, h.ID, x)
				}
			}
		}
	}
}

// TestSparseScoresAreFinite is TestScoresAreFinite for sparse vectors. Their products may overflow
// to infinities of both signs, whose sum is not a number.
func TestSparseScoresAreFinite(t *testing.T) {
	t.Parallel()
	b := newResultsBench(t, 1, api.Dot, "")
	if _, err := b.engine.CreateVectorName(t.Context(), "c", "s", api.NewVectors{Sparse: &api.SparseParams{}}); err != nil {
		t.Fatal(err)
	}
	sparse := func(x, y float32) api.Vector { return api.Sparse([]uint32{1, 2}, []float32{x, y}) }
	var points []api.Point
	for i, v := range []api.Vector{sparse(3e38, 1), sparse(3e38, -3e38), sparse(-3e38, 2e38), sparse(1, 1)} {
		points = append(points, api.Point{ID: api.NumberID(uint64(i)),
			Vectors: api.Vectors{{Name: "s", Vector: v}}})
	}
	b.write(api.Operation{Kind: api.OpUpsert, Points: points})
	nearest := api.Query{Nearest: &api.Example{Vector: sparse(3e38, 3e38)}, Using: "s", Limit: 10}
	among := nearest
	among.Prefetch = []api.Query{{Limit: 10}}
	for _, q := range []api.Query{nearest, among} {
		var got []string
		for _, h := range b.search(q) {
			got = append(got, fmt.Sprint(h.ID, " ", h.Score))
		}
		want := []string{"0 3.4028235e+38", "3 3.4028235e+38", "1 0", "2 -3.4028235e+38"}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// TestUint8CosineKeepsVectors checks that vectors are returned as they were written, although the
// search compares only their directions. This must hold before and after they are in the graph, and
// after a restart.
func TestUint8CosineKeepsVectors(t *testing.T) {
	t.Parallel()
	b := newResultsBench(t, 1, api.Cosine, api.Uint8)
	b.write(api.Operation{Kind: api.OpUpsert,
		Points: []api.Point{pointAt(1, 200, 100, ""), pointAt(2, 10, 250, ""), pointAt(3, 4, 2.9, "")}})
	want := "1:1.0000[200 100] 3:1.0000[4 2] 2:0.4826[10 250]"
	check := func(what string, q api.Query) {
		t.Helper()
		q.Limit, q.Select = strings.Count(want, ":"), api.Selection{Vectors: true}
		got := ""
		for i, h := range b.search(q) {
			got += fmt.Sprintf("%s%s:%.4f%v", map[bool]string{true: " "}[i > 0], h.ID, h.Score, h.Vectors.Unnamed())
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", what, got, want)
		}
	}
	near := api.Query{Nearest: api.Near([]float32{100, 50})}
	all := func(what string) {
		t.Helper()
		check(what+", by the index", near)
		exact := near
		exact.Params.Exact = true
		check(what+", exact", exact)
		check(what+", of prefetched points", api.Query{Nearest: near.Nearest,
			Prefetch: []api.Query{{Limit: 10}}})
	}
	all("fresh")
	others := api.Operation{Kind: api.OpUpsert}
	for i := range uint64(300) {
		others.Points = append(others.Points, pointAt(100+i, 0, 200, ""))
	}
	b.write(others)
	if err := b.engine.UpdateCollection(t.Context(), "c", api.CollectionUpdate{Optimizer: []byte(`{"indexing_threshold":1}`)}); err != nil {
		t.Fatal(err)
	}
	testutil.Eventually(t, "all vectors are in the graph", func() bool {
		info, err := b.engine.CollectionInfo("c")
		return err == nil && info.IndexedVectors == len(others.Points)+3
	})
	all("in the graph")
	b.restart()
	all("restarted")
	want = "3:1.0000[4 2] 2:0.4826[10 250]"
	check("by id", api.Query{Nearest: api.NearPoint(api.NumberID(1))})
	check("like a point", api.Query{Recommend: &api.Recommend{Positive: []api.Example{*api.NearPoint(api.NumberID(1))}}})
}

// TestLargeLimits requests all points with limits far above the size of the collection.
func TestLargeLimits(t *testing.T) {
	t.Parallel()
	for _, shards := range []int{1, 3} {
		b := newResultsBench(t, shards, api.Euclid, "")
		const points = 12_000 // above the engine's internal limits, such as groupHitsMax
		op := api.Operation{Kind: api.OpUpsert}
		var ids []api.PointID
		for i := range uint64(points) {
			op.Points = append(op.Points, pointAt(i, float32(i), 1, fmt.Sprintf(`{"k":"%d","n":%d}`, i, i)))
			ids = append(ids, api.NumberID(i))
		}
		b.write(op)
		b.index("k", api.FieldSchema{Type: api.FieldKeyword}, true)
		b.index("n", api.FieldSchema{Type: api.FieldInteger}, true)
		near := api.Near([]float32{0, 0})
		for _, q := range []api.Query{{}, {Nearest: near}, {OrderBy: &api.OrderBy{Key: "n"}}, {Sample: true},
			{Nearest: near, Prefetch: []api.Query{{Nearest: near, Limit: api.MaxLimit}}}} {
			q.Limit = api.MaxLimit
			if n := len(b.search(q)); n != points {
				t.Errorf("%d shards, %+v: %d hits, want %d", shards, q, n, points)
			}
			q.Offset = points - 3
			if hits := b.search(q); len(hits) != 3 || !q.Sample && hits[0].ID != api.NumberID(points-3) {
				t.Errorf("%d shards, %+v: %d hits, want the last 3", shards, q, len(hits))
			}
			q.Offset = api.MaxLimit
			if n := len(b.search(q)); n != 0 {
				t.Errorf("%d shards, %+v: %d hits, want none", shards, q, n)
			}
		}
		if hits, err := b.engine.Facet(t.Context(), "c", api.Facet{Key: "k", Limit: api.MaxLimit}); len(hits) != points || err != nil {
			t.Errorf("%d shards: %d values (%v), want %d", shards, len(hits), err, points)
		}
		groups, err := b.engine.SearchGroups(t.Context(), "c", api.Groups{By: "k", Size: api.MaxLimit,
			Query: api.Query{Nearest: near, Limit: api.MaxLimit}})
		if len(groups) != points || err != nil {
			t.Errorf("%d shards: %d groups (%v), want %d", shards, len(groups), err, points)
		}
		if records, err := b.engine.Retrieve(t.Context(), "c", api.RetrieveRequest{IDs: ids}); len(records) != points || err != nil {
			t.Errorf("%d shards: %d points by id (%v), want %d", shards, len(records), err, points)
		}
		missing := api.Operation{Kind: api.OpClearPayload,
			IDs: append(slices.Clone(ids), api.NumberID(points))}
		if _, err := b.engine.Write(t.Context(), "c", []api.Operation{missing}, api.WriteOptions{}); api.KindOf(err) != api.KindNotFound {
			t.Errorf("%d shards: a change of a point that is not there: %v", shards, err)
		}
		if hits := b.search(api.Query{Limit: 1, Select: api.Selection{Payload: true}}); string(hits[0].Payload) != `{"k":"0","n":0}` {
			t.Errorf("%d shards: a refused operation was applied in part: %s", shards, hits[0].Payload)
		}
		b.write(api.Operation{Kind: api.OpDelete, IDs: ids[1:]})
		if n, err := b.engine.Count(t.Context(), "c", api.CountRequest{}); n != 1 || err != nil {
			t.Errorf("%d shards: %d points left (%v), want 1", shards, n, err)
		}
	}
}

// TestLastOfTwice upserts one point several times in one operation. The last version must win.
func TestLastOfTwice(t *testing.T) {
	t.Parallel()
	for mode := api.WriteAll; mode <= api.WriteExists; mode++ {
		b := newResultsBench(t, 1, api.Dot, "")
		if mode == api.WriteExists {
			b.write(api.Operation{Kind: api.OpUpsert,
				Points: []api.Point{pointAt(1, 9, 9, ""), pointAt(2, 9, 9, "")}})
		}
		b.write(api.Operation{Kind: api.OpUpsert, UpdateMode: mode, Points: []api.Point{
			pointAt(1, 1, 0, `{"v":1}`), pointAt(2, 2, 0, ""), pointAt(1, 3, 0, `{"v":2}`),
			pointAt(1, 4, 0, `{"v":3}`)}})
		records, err := b.engine.Retrieve(t.Context(), "c", api.RetrieveRequest{IDs: []api.PointID{api.NumberID(1), api.NumberID(2)}, Select: api.Selection{Payload: true, Vectors: true}})
		if err != nil || len(records) != 2 || string(records[0].Payload) != `{"v":3}` ||
			records[0].Vectors.Unnamed()[0] != 4 || records[1].Vectors.Unnamed()[0] != 2 {
			t.Errorf("mode %d: %+v, %v", mode, records, err)
		}
		wrong := api.Operation{Kind: api.OpUpsert,
			Points: []api.Point{{ID: api.NumberID(1),
				Vectors: api.Unnamed([]float32{1})}, pointAt(1, 1, 1, "")}}
		if _, err := b.engine.Write(t.Context(), "c", []api.Operation{wrong}, api.WriteOptions{}); api.KindOf(err) != api.KindInvalid {
			t.Errorf("mode %d: a vector of the wrong size, in a point that another one replaces: %v", mode, err)
		}
	}
}

// TestGroupsOfPrefetched checks that groups are filled even if few points were prefetched and most
// of them belong to the same group.
func TestGroupsOfPrefetched(t *testing.T) {
	t.Parallel()
	b := newResultsBench(t, 1, api.Euclid, "")
	op := api.Operation{Kind: api.OpUpsert}
	for i := range uint64(400) {
		group := "near"
		if i >= 200 {
			group = fmt.Sprintf("far%d", i%4)
		}
		op.Points = append(op.Points, pointAt(i, float32(i), 0, fmt.Sprintf(`{"g":%q}`, group)))
	}
	b.write(op)
	near := api.Near([]float32{0, 0})
	for name, q := range map[string]api.Query{
		"nearest": {Nearest: near, Prefetch: []api.Query{{Nearest: near, Limit: 2}}},
		"fusion": {Fusion: &api.Fusion{}, Prefetch: []api.Query{{Nearest: near, Limit: 2},
			{Nearest: near, Limit: 3}}},
		"nested": {Nearest: near, Prefetch: []api.Query{{Nearest: near, Limit: 5,
			Prefetch: []api.Query{{Nearest: near, Limit: 2}}}}},
		"formula": {Formula: &api.Formula{Expression: api.Expression{Kind: api.ExprNeg, Args: []api.Expression{{Kind: api.ExprScore}}}},
			Prefetch: []api.Query{{Nearest: near, Limit: 2}}},
	} {
		q.Limit = 4
		groups, err := b.engine.SearchGroups(t.Context(), "c", api.Groups{By: "g", Size: 5, Query: q})
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, g := range groups {
			got += g.Value.String
			for i, h := range g.Hits {
				got += " " + h.ID.String()
				if i > 0 && name == "fusion" && h.Score > g.Hits[i-1].Score {
					t.Errorf("%s: %s has a better score than the hit before it", name, h.ID)
				}
			}
			got += "; "
		}
		if want := "near 0 1 2 3 4; far0 200 204 208 212 216; far1 201 205 209 213 217; far2 202 206 210 214 218; "; got != want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, want)
		}
	}
}

// TestGroupsOfDroppedHits checks that groups are filled even if the query drops most of the points
// that were prefetched first, because of their scores or because they lack the vector.
func TestGroupsOfDroppedHits(t *testing.T) {
	t.Parallel()
	b := newResultsBench(t, 1, api.Euclid, "")
	if _, err := b.engine.CreateVectorName(t.Context(), "c", "other", api.NewVectors{Dense: &api.VectorParams{Size: 1, Distance: api.Euclid}}); err != nil {
		t.Fatal(err)
	}
	op := api.Operation{Kind: api.OpUpsert}
	for i := range uint64(400) {
		p := pointAt(i, float32(i), 0, fmt.Sprintf(`{"g":%d}`, i%2))
		if i >= 200 {
			p.Vectors = append(p.Vectors, api.NamedVector{Name: "other", Vector: api.Dense([]float32{float32(i)})})
		}
		op.Points = append(op.Points, p)
	}
	b.write(op)
	first := []api.Query{{Nearest: api.Near([]float32{0, 0}), Limit: 2}}
	most := float32(210)
	for name, q := range map[string]api.Query{
		"by score":    {Nearest: api.Near([]float32{400, 0}), ScoreThreshold: &most},
		"no vector":   {Nearest: api.Near([]float32{0}), Using: "other"},
		"none at all": {Nearest: api.Near([]float32{1000, 0}), ScoreThreshold: &most},
	} {
		q.Limit, q.Prefetch = 2, first
		groups, err := b.engine.SearchGroups(t.Context(), "c", api.Groups{By: "g", Size: 3, Query: q})
		if err != nil {
			t.Fatal(err)
		}
		hits := 0
		for _, g := range groups {
			hits += len(g.Hits)
		}
		if want := map[bool]int{true: 0, false: 6}[name == "none at all"]; hits != want {
			t.Errorf("%s: %d hits in %d groups, want %d", name, hits, len(groups), want)
		}
	}
}
