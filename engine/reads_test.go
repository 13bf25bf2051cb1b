package engine

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// TestMap checks which points a map has, and that they are in groups.
func TestMap(t *testing.T) {
	b := newFieldBench(t, 2)
	defer b.stop()
	op := api.Operation{Kind: api.OpUpsert}
	for i := range 500 {
		at := float32(10 * (i % 2))
		op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(i)), Payload: fmt.Appendf(nil, `{"side":%d,"i":%d}`, i%2, i),
			Vectors: api.Unnamed([]float32{at, at + float32(i%7)/7})})
	}
	op.Points = append(op.Points, api.Point{ID: api.NumberID(500)}) // has no vector
	b.write(op)
	get := func(m api.MapRequest) api.PointMap {
		t.Helper()
		got, err := b.engine.Map(t.Context(), "c", m)
		if err != nil {
			t.Fatal(err)
		}
		if n := len(got.IDs); len(got.X) != n || len(got.Y) != n || m.GroupBy != "" && len(got.Groups) != n || !slices.IsSortedFunc(got.IDs, api.PointID.Compare) {
			t.Fatalf("columns of %d, %d, %d and %d", n, len(got.X), len(got.Y), len(got.Groups))
		}
		return got
	}
	all := get(api.MapRequest{Limit: api.MaxMapPoints, GroupBy: "side"})
	if all.Total != 501 || len(all.IDs) != 500 || len(all.Values) != 2 || all.Values[0].Count != 250 {
		t.Errorf("%d of %d points, values %+v", len(all.IDs), all.Total, all.Values)
	}
	apart := func(i, j int) float32 {
		return max(all.X[i]-all.X[j], all.X[j]-all.X[i], all.Y[i]-all.Y[j], all.Y[j]-all.Y[i])
	}
	for i := range all.IDs {
		if all.Groups[i] != all.Groups[i%2] || apart(i, i%2) > apart(0, 1)/2+0.25 {
			t.Fatalf("point %d is in group %d at %v, %v", i, all.Groups[i], all.X[i], all.Y[i])
		}
	}
	if rare := get(api.MapRequest{Limit: 1000, GroupBy: "i"}); len(rare.Values) != api.MaxMapGroups || rare.Groups[499] != -1 {
		t.Errorf("%d groups, the last point is in %d", len(rare.Values), rare.Groups[499])
	}
	some := get(api.MapRequest{Limit: 100})
	if again := get(api.MapRequest{Limit: 100}); some.Total != 501 || len(some.IDs) != 100 || !slices.Equal(some.IDs, again.IDs) || !slices.Equal(some.X, again.X) {
		t.Errorf("a sample of %d and %d points", len(some.IDs), len(again.IDs))
	}
	if most := get(api.MapRequest{Limit: 300}); most.IDs[len(most.IDs)-1].Number() < 400 {
		t.Errorf("the sample has the lowest ids, up to %s", most.IDs[len(most.IDs)-1])
	}
	for _, m := range []api.MapRequest{{Limit: 1}, {Limit: api.MaxMapPoints + 1}, {Limit: 2, Using: "absent"}, {Limit: 2, GroupBy: "a["}} {
		if _, err := b.engine.Map(t.Context(), "c", m); err == nil {
			t.Errorf("%+v was accepted", m)
		}
	}
}

// TestSlowSearches checks what is remembered about searches.
func TestSlowSearches(t *testing.T) {
	b := newFieldBench(t, 1)
	defer b.stop()
	b.write(api.Operation{Kind: api.OpUpsert, Points: []api.Point{
		{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{1, 2}), Payload: []byte(`{"a":"secret"}`)}}})
	filter, err := api.ParseFilter([]byte(`{"must": {"key": "a", "match": {"value": "secret"}}}`))
	if err != nil {
		t.Fatal(err)
	}
	if err := b.engine.UpdateAliases(t.Context(), []api.AliasAction{{Create: &api.Alias{Name: "alias", Collection: "c"}}}); err != nil {
		t.Fatal(err)
	}
	q := api.Query{Nearest: api.Near([]float32{1, 2}), Limit: 3, Filter: filter}
	if _, err := b.engine.Search(t.Context(), "alias", q); err != nil {
		t.Fatal(err)
	}
	if _, err := b.engine.SearchBatch(t.Context(), "c", []api.Query{q, q}); err != nil {
		t.Fatal(err)
	}
	if _, err := b.engine.SearchGroups(t.Context(), "c", api.Groups{Query: q, By: "a", Size: 1}); err != nil {
		t.Fatal(err)
	}
	if _, err := b.engine.Search(t.Context(), "absent", q); err == nil {
		t.Fatal("searched a collection that does not exist")
	}
	late, cancel := context.WithDeadline(t.Context(), time.Now().Add(-time.Second))
	defer cancel()
	if _, err := b.engine.Search(late, "c", q); api.KindOf(err) != api.KindTimeout {
		t.Fatalf("a late search: %v", err)
	}
	got := map[string]api.SlowSearch{}
	for _, s := range b.engine.SlowSearches() {
		got[fmt.Sprint(s.Kind, s.TimedOut)] = s
		if s.Collection != "c" || !slices.Equal(s.Fields, []string{"a"}) || s.At == 0 {
			t.Errorf("%+v", s)
		}
	}
	if s := got["queryfalse"]; len(got) != 4 || s.Hits != 1 || s.Limit != 3 || len(s.Plans) != 1 || s.Matching != 1 {
		t.Errorf("%+v", got)
	}
	if s := got["batchfalse"]; s.Queries != 2 || s.Hits != 2 {
		t.Errorf("%+v", s)
	}
	if _, ok := got["querytrue"]; !ok {
		t.Errorf("the late search is missing: %+v", got)
	}
	values := make([]float64, 3)
	b.engine.Measures()[0].Read(values)
	if values[0] != 4 {
		t.Errorf("%v searches were measured", values[0])
	}
	b.engine.Measures()[1].Read(values)
	if values[0] != 1 {
		t.Errorf("%v writes were measured", values[0])
	}
}

func TestMemoriesAndDocumentsCountAsWrites(t *testing.T) {
	co, ctx := newDocumentBench(t, 1, false).engine, t.Context()
	f := func(want float64, err error) {
		t.Helper()
		values := make([]float64, 3)
		co.Measures()[1].Read(values)
		if values[0] != want {
			t.Fatalf("%v writes were measured, want %v; the last returned %v", values[0], want, err)
		}
	}
	one := []api.Memory{aMemory(1, "u", slices.Repeat([]float32{1}, toyDim)...)}
	ids := []api.PointID{api.NumberID(1)}
	f(0, testutil.ErrOf(co.StoreMemories(ctx, "absent", one, nil, api.WriteOptions{})))
	f(1, testutil.ErrOf(co.StoreMemories(ctx, "c", one, nil, api.WriteOptions{})))
	f(2, testutil.ErrOf(co.PinMemories(ctx, "c", ids, true)))
	f(3, testutil.ErrOf(co.ForgetMemories(ctx, "c", api.MemorySelector{IDs: ids})))
	// One write stores the passages, and another makes them visible.
	f(5, testutil.ErrOf(co.StoreDocuments(ctx, "c", []api.NewDocument{{Name: "a", Text: "a"}}, api.DocumentOptions{NoWait: true})))
}
