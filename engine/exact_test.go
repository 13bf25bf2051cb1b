package engine

import (
	"cmp"
	"context"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/zoo"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage"
)

// plainExact answers a query by comparing it with every vector in storage.
func (b *recallBench) plainExact(q api.Query) []api.Hit {
	b.t.Helper()
	s, err := b.db.reader.NewSearch(b.t.Context(), b.collection(), &q)
	if err != nil {
		b.t.Fatal(err)
	}
	type compared struct {
		id       api.PointID
		distance float32
	}
	var all []compared
	err = b.shard().EachVector(b.t.Context(), &s.Search, s.Filter, func(id api.PointID, _ storage.PointRow, v *api.Vector) bool {
		if distance, ok := s.DistanceTo(v); ok && distance == distance {
			all = append(all, compared{id, distance})
		}
		return true
	})
	if err != nil {
		b.t.Fatal(err)
	}
	slices.SortFunc(all, func(a, b compared) int { return cmp.Or(cmp.Compare(a.distance, b.distance), a.id.Compare(b.id)) })
	hits := []api.Hit{}
	for _, c := range all[min(q.Offset, len(all)):min(q.Offset+q.Limit, len(all))] {
		score := shard.ScoreOf(s.Order, c.distance)
		if q.ScoreThreshold != nil && !s.Order.Nearer(score, *q.ScoreThreshold) {
			break
		}
		row, _, err := b.store.Point(b.shard().ID, c.id)
		if err != nil {
			b.t.Fatal(err)
		}
		slot, _, err := b.store.Slot(b.shard().ID, row.Slot)
		if err != nil {
			b.t.Fatal(err)
		}
		hits = append(hits, api.Hit{Record: api.Record{ID: c.id, Version: slot.Version}, Score: score})
	}
	return hits
}

// TestExact checks that an exact search returns the same hits as a comparison with every vector. It
// covers some kinds of data, TestLongExact covers all.
func TestExact(t *testing.T) {
	testExact(t, 800, map[string][]api.Distance{"clusters": {api.Cosine}, "words": {api.Euclid}, "half-equal": {api.Manhattan},
		"one-long": {api.Dot}, "huge": {api.Dot}, "places": {api.Euclid}})
}

// TestLongExact is TestExact for all kinds of data. Each run picks a random distance for each kind.
func TestLongExact(t *testing.T) {
	testutil.Long(t)
	all := map[string][]api.Distance{}
	distances := []api.Distance{api.Cosine, api.Dot, api.Euclid, api.Manhattan}
	for _, kind := range zoo.Kinds() {
		all[kind.Name] = distances[rand.IntN(len(distances)):][:1]
	}
	testExact(t, 3000, all)
}

func testExact(t *testing.T, n int, cells map[string][]api.Distance) {
	seed := uint64(time.Now().UnixNano())
	for _, kind := range zoo.Kinds() {
		for _, d := range cells[kind.Name] {
			t.Run(kind.Name+"/"+d.String(), func(t *testing.T) {
				t.Parallel()
				rng := rand.New(rand.NewPCG(seed, 1))
				size := min(n, 2_000_000/kind.Dim)
				b, _ := zooBench(t, &kind, d, size)
				base, asked := kind.Vectors(seed, size/10, 100)
				b.delete(rng.IntN(size/2), size/10)
				fresh := api.Operation{Kind: api.OpUpsert}
				for i := range size / 10 { // some are new, some replace others
					fresh.Points = append(fresh.Points, api.Point{ID: api.NumberID(uint64(size*9/10 + 2*i)),
						Vectors: api.Unnamed(base.At(i))})
				}
				b.write(fresh)
				for i := range asked.Len() {
					q := api.Query{Nearest: api.Near(asked.At(i)), Limit: 1 + rng.IntN(20), Offset: rng.IntN(3) * rng.IntN(20),
						Params: api.SearchParams{Exact: true}}
					if i%3 == 0 {
						ids := make([]api.PointID, size/2)
						for j := range ids {
							ids[j] = api.NumberID(rng.Uint64N(uint64(size)))
						}
						q.Filter = &api.Filter{Must: []api.Condition{{HasID: &ids}}}
					}
					want := b.plainExact(q)
					if i%4 == 0 && len(want) > 0 {
						q.ScoreThreshold = &want[len(want)/2].Score
						want = b.plainExact(q)
					}
					if got := b.search(q); !reflect.DeepEqual(got, want) {
						t.Fatalf("seed %d, query %d with limit %d, offset %d:\n%v, want\n%v", seed, i,
							q.Limit, q.Offset, got, want)
					}
				}
			})
		}
	}
}

// TestExactProves checks that an exact search reads only a few vectors if the data is ordinary.
func TestExactProves(t *testing.T) {
	t.Parallel()
	kind := zoo.Kinds()[0]
	b, _ := zooBench(t, &kind, api.Cosine, 1000)
	_, asked := kind.Vectors(2, 1, 20)
	for i := range asked.Len() {
		q := api.Query{Nearest: api.Near(asked.At(i)), Limit: 10, Params: api.SearchParams{Exact: true},
			Explain: &api.Explanation{}}
		b.search(q)
		if x := q.Explain; !x.Exact || x.Candidates > 100 || x.Visited < 1000 ||
			len(x.Plans) != 1 || x.Plans[0] != "exact" {
			t.Errorf("query %d: %+v", i, x)
		}
	}
}

// TestExactDuringWrites checks that exact searches always find an existing point, even while this
// point and others change.
func TestExactDuringWrites(t *testing.T) {
	t.Parallel()
	kind := zoo.Kinds()[0]
	b, _ := zooBench(t, &kind, api.Euclid, 1200)
	base, _ := kind.Vectors(3, 1000, 1)
	var writing sync.WaitGroup
	writing.Go(func() {
		for i := range 100 {
			op := api.Operation{Kind: api.OpUpsert}
			op.Points = append(op.Points, api.Point{ID: api.NumberID(7), Vectors: api.Unnamed(base.At(0))})
			for j := range 5 {
				op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(100 + 5*i + j)),
					Vectors: api.Unnamed(base.At(5*i + j + 1))})
			}
			if _, err := b.engine.Write(context.Background(), "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
				t.Error(err)
				return
			}
		}
	})
	done := make(chan struct{})
	go func() { writing.Wait(); close(done) }()
	q := api.Query{Nearest: api.Near(base.At(0)), Limit: 1, Params: api.SearchParams{Exact: true}}
	for found := false; ; {
		hits, err := b.engine.Search(context.Background(), "c", q)
		if err != nil {
			t.Fatal(err)
		}
		is := len(hits) == 1 && hits[0].ID == api.NumberID(7)
		if found && !is {
			t.Fatalf("the point itself was found, and then %v", hits)
		}
		found = is
		select {
		case <-done:
			return
		default:
		}
	}
}
