package hnsw

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/quant"
	"github.com/vectord/vectord/internal/testutil"
)

// clustered returns n vectors of length dim in clusters of different sizes, like embeddings. The
// same seed gives the same vectors.
func clustered(seed uint64, n, dim int) [][]float32 {
	rng := rand.New(rand.NewPCG(seed, 1))
	centers := make([][]float32, 1+n/200)
	for i := range centers {
		centers[i] = make([]float32, dim)
		for j := range centers[i] {
			centers[i][j] = float32(rng.NormFloat64())
		}
	}
	vectors := make([][]float32, n)
	for i := range vectors {
		center := centers[rng.IntN(len(centers))]
		vectors[i] = make([]float32, dim)
		for j := range vectors[i] {
			vectors[i][j] = center[j] + float32(rng.NormFloat64())
		}
	}
	return vectors
}

// oneGoroutine skips a test under the race detector. The test uses a single goroutine, so there are
// no races to find, and it would take minutes.
func oneGoroutine(t *testing.T) {
	t.Helper()
	if raceEnabled {
		testutil.Inapplicable(t, "runs in one goroutine")
	}
}

// Scan appends to dst the k nearest live nodes among the given slots, nearest first, with the same
// distances as Search. No slot may occur twice. Tests compare searches with it.
func (g *Graph) Scan(dst []index.Neighbor, q []float32, k int, slots []uint32) []index.Neighbor {
	if k <= 0 || g.arena.Load() == nil {
		return dst
	}
	s := acquire()
	defer s.release()
	g.codec.EncodeQuery(&s.query, q)
	if !s.begin(g) {
		return dst
	}
	s.certain = 0
	s.candidates.reset(min(k, len(slots)+1))
	s.slots = s.slots[:0]
	for batch := range slices.Chunk(slots, scanBatch) {
		s.slots = append(s.slots, batch...)
		s.scanFlush()
	}
	s.scanEnd()
	return s.appendResults(dst, k)
}

// world holds a graph and an exact index of the same vectors.
type world struct {
	graph   *Graph
	flat    *index.Flat
	vectors [][]float32 // by slot
}

// newWorld returns a world whose graph contains the first n vectors. The others serve as queries or
// for later inserts.
func newWorld(t testing.TB, d api.Distance, vectors [][]float32, n int, cfg Config) *world {
	t.Helper()
	if d == api.Cosine {
		for _, v := range vectors {
			api.Normalize(v)
		}
	}
	dim := len(vectors[0])
	codec, err := quant.Train(d, dim, vectors[:min(len(vectors), 4096)])
	if err != nil {
		t.Fatal(err)
	}
	g, err := New(codec, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.Close)
	g.costs.fixed = new(float64)
	w := &world{graph: g, flat: index.NewFlat(d, dim), vectors: vectors}
	for slot := range n {
		w.insert(t, uint32(slot))
	}
	return w
}

func (w *world) insert(t testing.TB, slot uint32) {
	t.Helper()
	if err := w.graph.Insert(slot, w.vectors[slot]); err != nil {
		t.Fatal(err)
	}
	w.flat.Add(slot, w.vectors[slot])
}

func (w *world) delete(t testing.TB, slot uint32) {
	t.Helper()
	if got, want := w.graph.Delete(slot), w.flat.Remove(slot); got != want {
		t.Fatalf("Delete(%d) = %v, want %v", slot, got, want)
	}
}

// recall returns the share of the exact k nearest neighbors that are among the graph's best 3k
// candidates. Callers of the graph rescore these candidates at full precision. If filter is not
// nil, only matching slots count.
func (w *world) recall(queries [][]float32, k, ef int, filter *index.Filter) float64 {
	var allow func(uint32) bool
	if filter != nil {
		allow = filter.Slots.Contains
	}
	found, all := 0, 0
	var got, want []index.Neighbor
	for _, q := range queries {
		want = w.flat.Search(want[:0], q, k, allow, nil)
		got = w.graph.Search(got[:0], q, Params{K: k, Depth: 3 * k, Ef: ef, Filter: filter})
		for _, n := range want {
			all++
			if slices.ContainsFunc(got, func(g index.Neighbor) bool { return g.Slot == n.Slot }) {
				found++
			}
		}
	}
	return float64(found) / float64(all)
}

func TestRecall(t *testing.T) { testRecall(t, 2000, 0.99) }

// TestLongRecall checks the recall of graphs so large that a search sees only a small part of them.
func TestLongRecall(t *testing.T) {
	testutil.Long(t)
	testRecall(t, 10_000, 0.95)
}

func testRecall(t *testing.T, n int, least float64) {
	oneGoroutine(t)
	const dim, k, ef = 32, 10, 128
	f := func(d api.Distance) {
		t.Run(d.String(), func(t *testing.T) {
			t.Parallel()
			vectors := clustered(7, n+200, dim)
			w := newWorld(t, d, vectors, n, Config{})
			verify(t, w.graph)
			if r := w.recall(vectors[n:], k, ef, nil); r < least {
				t.Errorf("recall %.4f, want at least %.4f", r, least)
			} else {
				t.Logf("recall %.4f", r)
			}
		})
	}
	f(api.Cosine)
	f(api.Dot)
	f(api.Euclid)
	f(api.Manhattan)
}

// verify checks all invariants of a graph that is not being changed.
func verify(t testing.TB, g *Graph) {
	t.Helper()
	if err := g.check(); err != nil {
		t.Fatal(err)
	}
}

// check returns an error for the first broken invariant.
func (g *Graph) check() error {
	a := g.arena.Load()
	if a == nil {
		return nil
	}
	live, deleted := 0, 0
	for slot := range g.high.Load() {
		state := a.states[slot]
		if state&locked != 0 {
			return fmt.Errorf("slot %d is locked", slot)
		}
		if (state&duplicate != 0) != a.isDuplicate(slot) {
			return fmt.Errorf("slot %d: state %b, duplicate %v", slot, state, a.isDuplicate(slot))
		}
		if (state&dead != 0) != a.isDead(slot) {
			return fmt.Errorf("slot %d: state %b, dead %v", slot, state, a.isDead(slot))
		}
		if state == 0 {
			continue
		}
		if state&(occupied|linked) != occupied|linked {
			return fmt.Errorf("slot %d: state %b", slot, state)
		}
		if state&dead != 0 {
			deleted++
		} else {
			live++
		}
		for l := range g.level(slot) + 1 {
			row := a.links(slot, l)
			links := appendLinks(nil, row)
			for _, link := range row[len(links):] {
				if link != none {
					return fmt.Errorf("slot %d layer %d: link %d after the end", slot, l, link)
				}
			}
			for i, link := range links {
				switch {
				case link == slot:
					return fmt.Errorf("slot %d layer %d: link to itself", slot, l)
				case link >= g.high.Load() || a.states[link]&linked == 0:
					return fmt.Errorf("slot %d layer %d: link to free slot %d", slot, l, link)
				case g.level(link) < l:
					return fmt.Errorf("slot %d layer %d: link to %d of level %d", slot, l, link, g.level(link))
				case a.isDuplicate(link):
					return fmt.Errorf("slot %d layer %d: link to %d, which is a duplicate", slot, l, link)
				case slices.Contains(links[:i], link):
					return fmt.Errorf("slot %d layer %d: two links to %d", slot, l, link)
				}
			}
		}
	}
	if live != g.Len() || deleted != g.Deleted() {
		return fmt.Errorf("%d live and %d deleted nodes, Len %d and Deleted %d", live, deleted, g.Len(), g.Deleted())
	}
	entry := g.entry.Load()
	if entry == noEntry {
		if live+deleted > 0 {
			return fmt.Errorf("no entry point to %d nodes", live+deleted)
		}
		return nil
	}
	slot := uint32(entry)
	if slot >= g.high.Load() || a.states[slot]&linked == 0 || g.level(slot) != int(entry>>32) {
		return fmt.Errorf("entry point %d on layer %d: not a node of that level", slot, entry>>32)
	}
	return nil
}
