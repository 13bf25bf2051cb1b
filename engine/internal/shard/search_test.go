package shard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/reqctx"
)

// TestRankIsTheOrderOfDistancesAndIDs compares the ranking with a plain sort. Many distances are
// equal, zeros of either sign, infinite or NaN, and some slots occur twice.
func TestRankIsTheOrderOfDistancesAndIDs(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	rng := rand.New(rand.NewPCG(seed, 0))
	distances := []float32{0, float32(math.Copysign(0, -1)), 1, -1, 1.5, -2e-40, float32(math.Inf(1)),
		float32(math.Inf(-1)), float32(math.NaN())}
	for range 2000 {
		var r rescoring
		var want []candidate
		for slot := range uint32(rng.IntN(40)) {
			c := candidate{slot: slot, distance: float32(rng.NormFloat64()),
				held: slotWords{stamp: 2, low: rng.Uint64N(1000)<<32 | uint64(slot)}}
			if rng.IntN(2) == 0 {
				c.distance = distances[rng.IntN(len(distances))]
			}
			if rng.IntN(3) == 0 {
				c.held.stamp, c.held.high = 3, rng.Uint64() // a UUID
			}
			want = append(want, c)
			for range 1 + rng.IntN(10)/9 {
				r.candidates = append(r.candidates, c)
			}
		}
		rng.Shuffle(len(r.candidates), func(i, j int) { r.candidates[i], r.candidates[j] = r.candidates[j], r.candidates[i] })
		slices.SortFunc(want, func(a, b candidate) int {
			if a.distance != b.distance && (a.distance == a.distance || b.distance == b.distance) {
				return index.Compare(index.Neighbor{Distance: a.distance}, index.Neighbor{Distance: b.distance})
			}
			return cmp.Or(a.held.id().Compare(b.held.id()))
		})
		r.rank()
		same := slices.EqualFunc(r.candidates, want, func(a, b candidate) bool { return a.slot == b.slot })
		if !same {
			t.Fatalf("seed %d: ranked\n%v, want\n%v", seed, r.candidates, want)
		}
	}
}

// newSearch returns a search and its shard, which holds n random vectors in storage and in the
// write buffer.
func newSearch(t testing.TB, rng *rand.Rand, n, dim int) (*Search, *Shard, [][]float32) {
	t.Helper()
	config := api.DefaultCollectionConfig(dim, api.Cosine)
	config.Optimizer.IndexingThreshold = 0
	b := newBench(t, config)
	vectors := make([][]float32, n)
	op := api.Operation{Kind: api.OpUpsert}
	for i := range vectors {
		vectors[i] = make([]float32, dim)
		for j := range vectors[i] {
			vectors[i][j] = float32(rng.NormFloat64())
		}
		api.Normalize(vectors[i])
		op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(i)), Vectors: api.Unnamed(vectors[i])})
	}
	b.write(op)
	return b.search(vectors[0]), b.shard, vectors
}

// search returns a search for the 10 points that are the nearest to a vector.
func (b *bench) search(v []float32) *Search {
	spec := b.schema.Specs[0]
	return &Search{Request: Request{Schema: b.schema}, Query: &api.Query{}, Spec: spec,
		Distance: index.DistanceFunc(spec.Distance), Order: spec.Distance, Vector: api.Dense(v), Wanted: 10}
}

// newLine returns a shard with the points 0 to n-1 on a line. Their payloads have the field
// "indexed", which has a payload index, and the field "plain", which has none.
func newLine(t testing.TB, n uint64) *bench {
	b := newBench(t, api.DefaultCollectionConfig(1, api.Euclid),
		payloadindex.Meta{Name: "indexed", Schema: api.FieldSchema{Type: api.FieldInteger}})
	b.write(onLine(0, n, 0))
	return b
}

// onLine returns an operation that writes n points, whose distances from x grow with their ids.
func onLine(first, n uint64, x float32) api.Operation {
	op := api.Operation{Kind: api.OpUpsert}
	for id := first; id < first+n; id++ {
		op.Points = append(op.Points, api.Point{ID: api.NumberID(id), Vectors: api.Unnamed([]float32{x + float32(id)}),
			Payload: []byte(`{"indexed":1,"plain":1}`)})
	}
	return op
}

// TestFilteredSearchDuringWrite searches while storage already has a new version of a point, and
// the indexes do not. If the search should find this point, it must notice that it has missed it.
// If another point is written, searches need not run again.
func TestFilteredSearchDuringWrite(t *testing.T) {
	ids := make([]api.PointID, 100)
	for i := range ids {
		ids[i] = api.NumberID(uint64(i))
	}
	f := func(name string, condition api.Condition, written uint64, want error) {
		t.Helper()
		b := newLine(t, 200)
		s := b.search([]float32{0})
		var err error
		if s.Filter, err = b.schema.CompileFilter(&api.Filter{Must: []api.Condition{condition}}); err != nil {
			t.Fatal(err)
		}
		b.writeDuring(func() {
			for range 2 { // the second search uses the cached filter
				if hits, err := s.attempt(t.Context(), b.shard, false); !errors.Is(err, want) {
					t.Errorf("%s, while point %d is written: %v, %v; want %v", name, written, hits, err, want)
				}
			}
		}, onLine(written, 1, 0))
		hits, err := b.shard.Search(t.Context(), s)
		if err != nil || len(hits) != s.Wanted || hits[0].ID != ids[0] {
			t.Errorf("%s, after point %d was written: %v, %v", name, written, hits, err)
		}
	}
	one := api.Match{Value: &api.Scalar{Kind: api.ScalarInt, Int: 1}}
	listed := api.Condition{HasID: &ids}
	plain := api.Condition{Field: &api.FieldCondition{Key: "plain", Match: &one}}
	indexed := api.Condition{Field: &api.FieldCondition{Key: "indexed", Match: &one}}
	f("has_id", listed, 0, errChanged)
	f("has_id", listed, 150, nil)
	f("without an index", plain, 0, errChanged)
	f("with an index", indexed, 0, errChanged)
	f("with an index", indexed, 150, nil)
}

// TestSearchForAllDuringWrite searches for more points than there are. When the search knows their
// number, nearer ones are added. They must not displace the others.
func TestSearchForAllDuringWrite(t *testing.T) {
	for _, added := range []uint64{1, 4, 2 * addedMin} {
		b := newLine(t, 5)
		s := b.search([]float32{-1000})
		write := sync.OnceFunc(func() { b.write(onLine(100, added, -1000)) })
		hits, err := b.shard.Search(reqctx.WithResponseBudget(t.Context(), func(int) error { write(); return nil }), s)
		if want := min(s.Wanted, 5+int(added)); err != nil || len(hits) != want {
			t.Errorf("%d points were added to 5: %d hits (%v), want %d", added, len(hits), err, want)
		}
	}
}

// TestRescoreFindsVectorsWhereverTheyAre rescores candidates from the hot set, from the fresh
// buffer and from storage, some of them twice. Then it does the same again, when the hot set
// contains more of them.
func TestRescoreFindsVectorsWhereverTheyAre(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	rng := rand.New(rand.NewPCG(seed, 0))
	s, sh, stored := newSearch(t, rng, 200, 100)
	x := sh.Indexes()[0]
	cold := map[uint32]bool{}
	for slot := range uint32(len(stored)) {
		switch rng.IntN(3) {
		case 0:
			p, _ := sh.slots.get(slot)
			x.Cache(slot, p.version, stored[slot])
		case 1:
			cold[slot] = true
			x.Apply([]index.Change{{Slot: slot}})
		}
	}
	r := new(rescoring)
	a := &attempt{search: s, shard: sh, vectors: sh.VectorsOf(0), nearest: vectorindex.Query{Vector: stored[0]}, rescoring: r}
	for pass := range 2 {
		r.found = r.found[:0]
		var want []uint32
		for range 120 {
			want = append(want, rng.Uint32N(uint32(len(stored))))
			r.found = append(r.found, index.Neighbor{Slot: want[len(want)-1], Distance: vectorindex.Unmeasured})
		}
		slices.Sort(want)
		want = slices.Compact(want)
		slices.SortFunc(want, func(a, b uint32) int {
			return cmp.Or(cmp.Compare(s.Distance(s.Vector.Values, stored[a]), s.Distance(s.Vector.Values, stored[b])), cmp.Compare(a, b))
		})
		if err := a.rescore(context.Background()); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		for i, c := range r.candidates {
			if len(want) != len(r.candidates) || c.slot != want[i] ||
				c.distance != s.Distance(s.Vector.Values, stored[c.slot]) {
				t.Fatalf("seed %d, pass %d: ranked %v, want the slots %v", seed, pass, r.candidates, want)
			}
		}
		for _, slot := range want {
			p, _ := sh.slots.get(slot)
			if _, hot := x.Cached(slot, p.version); cold[slot] && !hot {
				t.Fatalf("seed %d, pass %d: slot %d was read from storage and is not hot", seed, pass, slot)
			}
		}
	}
	gone := r.candidates[0].slot
	sh.slots.clear(gone)
	if err := a.rescore(context.Background()); !errors.Is(err, errChanged) {
		t.Errorf("seed %d: a slot without a point: %v, want %v", seed, err, errChanged)
	}
	r.found = r.found[:0]
	for i := range uint32(3) {
		r.found = append(r.found, index.Neighbor{Slot: (gone + i) % uint32(len(stored)), Distance: vectorindex.Unmeasured})
	}
	a.settled = true
	if err := a.rescore(context.Background()); err != nil || len(r.candidates) != 2 {
		t.Errorf("seed %d: settled, with one of three slots empty: %v, %v", seed, r.candidates, err)
	}
}

// BenchmarkRescore compares a query with 30 of 20,000 vectors, all in the hot set. It includes the
// version checks and the ranking.
func BenchmarkRescore(b *testing.B) {
	for _, dim := range []int{100, 384, 768} {
		b.Run(fmt.Sprintf("dim=%d", dim), func(b *testing.B) {
			const points, depth = 20_000, 30
			rng := rand.New(rand.NewPCG(1, 1))
			s, sh, stored := newSearch(b, rng, points, dim)
			x := sh.Indexes()[0]
			for slot, v := range stored {
				p, _ := sh.slots.get(uint32(slot))
				x.Cache(uint32(slot), p.version, v)
			}
			for slot := range stored {
				p, _ := sh.slots.get(uint32(slot))
				if _, ok := x.Cached(uint32(slot), p.version); !ok {
					b.Fatalf("slot %d is not in the hot set", slot)
				}
			}
			slots := make([]index.Neighbor, 1<<16)
			for i := range slots {
				slots[i] = index.Neighbor{Slot: rng.Uint32N(points), Distance: vectorindex.Unmeasured}
			}
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				r := rescorings.Get().(*rescoring)
				at := i * depth % (len(slots) - depth)
				r.found = append(r.found[:0], slots[at:at+depth]...)
				a := attempt{search: s, shard: sh, vectors: sh.VectorsOf(0),
					nearest: vectorindex.Query{Vector: stored[0]}, rescoring: r}
				if err := a.rescore(context.Background()); err != nil {
					b.Fatal(err)
				}
				r.release()
			}
		})
	}
}
