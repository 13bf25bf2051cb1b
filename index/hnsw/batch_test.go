package hnsw

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/bench/zoo"
	"github.com/vectord/vectord/internal/simd"
	"github.com/vectord/vectord/internal/testutil"
)

// batchedMin is the size of the smallest graph into which nodes are inserted together.
const batchedMin = growthShare * togetherMin

func needBlocks(t *testing.T) {
	t.Helper()
	if simd.Chosen == simd.Go {
		testutil.Inapplicable(t, "this machine has no kernel for blocks")
	}
}

// batch returns a batch for the slots from first to end-1, which runs in one goroutine. It adds the
// inserted vectors to the exact index.
func (w *world) batch(first, end int) Batch {
	return Batch{
		Slots: numbers(end)[first:],
		Read: func(slots []uint32, use func(uint32, []float32) error) error {
			for _, slot := range slots {
				if err := use(slot, w.vectors[slot]); err != nil {
					return err
				}
			}
			return nil
		},
		Inserted: func(slots []uint32) {
			for _, slot := range slots {
				w.flat.Add(slot, w.vectors[slot])
			}
		},
		Run:   func(work func()) { work() },
		Burst: 1000,
	}
}

// batchedWorld does the same as newWorld, but with InsertBatch.
func batchedWorld(t testing.TB, d api.Distance, vectors [][]float32, n int, cfg Config) *world {
	t.Helper()
	w := newWorld(t, d, vectors, 0, cfg)
	testutil.Must(t, w.graph.InsertBatch(t.Context(), w.batch(0, n)))
	return w
}

// unreached returns how many ordinary live nodes no walk on layer 0 reaches.
func (g *Graph) unreached() (n int) {
	a, reached := g.arena.Load(), flood{}
	reached.spread(a, uint32(g.entry.Load()), g.high.Load())
	for _, slot := range g.AppendLive(nil) {
		if !reached.slots.Contains(slot) && !a.isDuplicate(slot) {
			n++
		}
	}
	return n
}

// verifyCells checks that each member of a cell is an ordinary node, and in no other cell.
func verifyCells(t *testing.T, g *Graph) {
	t.Helper()
	members := slices.Sorted(slices.Values(slices.Concat(g.cells.members...)))
	if !slices.Equal(members, g.cells.housed.AppendSlots(nil)) || len(members) != g.cells.nodes {
		t.Fatalf("%d members, %d housed nodes, %d counted", len(members), g.cells.housed.Count(), g.cells.nodes)
	}
	if i := slices.IndexFunc(members, func(slot uint32) bool { return !g.Occupied(slot) || g.arena.Load().isDuplicate(slot) }); i >= 0 {
		t.Fatalf("slot %d is in a cell, with the state %b", members[i], g.state(members[i]))
	}
}

// compareWithInserts checks that a graph from batches finds about as much as one from inserts.
func compareWithInserts(t *testing.T, d api.Distance, vectors [][]float32, n int) {
	t.Helper()
	const k, ef, slack = 10, 32, 0.03
	single, w := newWorld(t, d, vectors, n, Config{}), batchedWorld(t, d, vectors, n, Config{})
	verify(t, w.graph)
	verifyCells(t, w.graph)
	got, want := w.recall(vectors[n:], k, ef, nil), single.recall(vectors[n:], k, ef, nil)
	if got < want-slack {
		t.Errorf("recall %.4f, but %.4f after single inserts", got, want)
	}
	if got, want := w.graph.unreached(), single.graph.unreached(); got > want+n/100 {
		t.Errorf("no walk reaches %d nodes, but only %d after single inserts", got, want)
	}
}

func TestBatchesAreAsGoodAsInserts(t *testing.T) {
	oneGoroutine(t)
	needBlocks(t)
	const n = 8000
	f := func(name string, d api.Distance, vectors [][]float32) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			compareWithInserts(t, d, vectors, n)
		})
	}
	f("codes", api.Euclid, clustered(1, n+200, 30))
	unit := clustered(2, n+200, 32)
	for _, v := range unit {
		api.Normalize(v)
	}
	f("dot product", api.Dot, unit)
	f("sketches", api.Cosine, topic(1, n+200, nil, 1, 0, 12))
	// The later vectors differ in components that sketches do not cover.
	f("new topic", api.Euclid, slices.Concat(topic(1, n/2+500, nil, 1, 0, 12), topic(2, n/2-300, nil, 1, 100, 112)))
}

func TestLongBatchesOfZoo(t *testing.T) {
	testutil.Long(t)
	oneGoroutine(t)
	needBlocks(t)
	for i, kind := range zoo.Kinds() {
		t.Run(kind.Name, func(t *testing.T) {
			t.Parallel()
			n := min(20_000, 20<<20/kind.Dim)
			base, asked := kind.Vectors(1, n, 300)
			vectors := slices.Collect(slices.Chunk(slices.Concat(base.Data, asked.Data), kind.Dim))
			compareWithInserts(t, []api.Distance{api.Euclid, api.Cosine}[i%2], vectors, n)
		})
	}
}

// TestBatchesFindNodesOutsideTheirCells takes some nodes out of their cells, and then inserts a
// close neighbor of each. Only links lead to these nodes.
func TestBatchesFindNodesOutsideTheirCells(t *testing.T) {
	oneGoroutine(t)
	needBlocks(t)
	const old, n, hidden = batchedMin + togetherMin, batchedMin + 2*togetherMin, 100
	vectors := clustered(1, n, 30)
	for i := range hidden {
		for j, x := range vectors[i] {
			vectors[old+i][j] = 0.9*x + 0.1*vectors[old+i][j]
		}
	}
	w := batchedWorld(t, api.Euclid, vectors, old, Config{})
	for i, members := range w.graph.cells.members {
		w.graph.cells.members[i] = slices.DeleteFunc(members, func(slot uint32) bool { return slot < hidden })
	}
	testutil.Must(t, w.graph.InsertBatch(t.Context(), w.batch(old, n)))
	linked := 0
	for i := range uint32(hidden) {
		if slices.Contains(w.graph.arena.Load().links(old+i, 0), i) {
			linked++
		}
	}
	if linked < hidden*9/10 {
		t.Errorf("only %d of %d new nodes link to their nearest neighbor", linked, hidden)
	}
}

// TestBatchesLinkNewTopics inserts topics that are far from all older nodes, each within one batch.
// Their nodes find all candidates among themselves.
func TestBatchesLinkNewTopics(t *testing.T) {
	oneGoroutine(t)
	needBlocks(t)
	const dim, topics, each = 64, 4, togetherMin / 4
	vectors := clustered(1, batchedMin, dim)
	for i, center := range clustered(2, topics, dim) {
		for _, v := range clustered(uint64(3+i), each, dim) {
			for j := range v {
				v[j] = center[j]*float32(i%2*2-1) + v[j]/8
			}
			vectors = append(vectors, v)
		}
	}
	w := batchedWorld(t, api.Euclid, vectors, len(vectors), Config{M: 4})
	reached := flood{}
	reached.spread(w.graph.arena.Load(), uint32(w.graph.entry.Load()), w.graph.high.Load())
	if i := slices.IndexFunc(numbers(len(vectors))[batchedMin:], func(slot uint32) bool { return !reached.slots.Contains(slot) }); i >= 0 {
		t.Errorf("no walk reaches slot %d", batchedMin+i)
	}
}

// TestScansFitTheData checks that scans are short if cells separate the data well, and that the
// nodes walk if no scan is short enough.
func TestScansFitTheData(t *testing.T) {
	oneGoroutine(t)
	needBlocks(t)
	const n, dim = 8000, 48
	f := func(name string, vectors [][]float32, ef, least, most int) {
		t.Helper()
		g := batchedWorld(t, api.Euclid, vectors, n, Config{EfConstruction: ef}).graph
		b := &inserter{Batch: Batch{Run: func(work func()) { work() }}, graph: g, ctx: t.Context()}
		testutil.Must(t, b.once(func(w *worker) { w.chooseRows(numbers(n)) }))
		b.packCentroids()
		if rows, err := b.planScan(numbers(n)); err != nil || rows < least || rows > most {
			t.Errorf("%s: scans compare %d rows, want %d to %d; %v", name, rows, least, most, err)
		}
	}
	f("clusters", clustered(1, n, dim), 60, 3*cellNodesMax, cheapRows*60)
	noise := topic(1, n, nil, 1, 0, dim)
	f("noise", noise, 60, cheapRows*60+1, sampleRows*60/2)
	f("short walks", noise, 8, 0, 0)
}

// TestScansNoticeMisleadingSketches adds a topic whose vectors differ only in components that the
// sketches do not cover.
func TestScansNoticeMisleadingSketches(t *testing.T) {
	oneGoroutine(t)
	const old, n, sample = batchedMin + togetherMin, batchedMin + 2*togetherMin, 100
	vectors := slices.Concat(topic(1, old, nil, 1, 0, 12), topic(2, n-old, nil, 1, 100, 112))
	g := batchedWorld(t, api.Euclid, vectors, n, Config{EfConstruction: 60}).graph
	if g.sketcher == nil {
		testutil.Inapplicable(t, "this machine has no kernel for sketches")
	}
	// f scans for some nodes, as a part of a batch with the given nodes.
	f := func(nodes, batch []uint32, wantSketches, wantTrusted bool) {
		t.Helper()
		b, trusted := &inserter{graph: g, ctx: t.Context()}, 0
		testutil.Must(t, b.once(func(w *worker) {
			w.chooseRows(batch)
			b.packCentroids()
			w.scanCells(nodes, n)
			for i, slot := range nodes {
				if w.endScan(i, slot) {
					trusted++
				}
			}
		}))
		if b.sketches != wantSketches || wantTrusted && trusted < sample*3/4 || !wantTrusted && trusted > sample/4 {
			t.Errorf("from slot %d: sketches is %v, and %d scans are trusted", nodes[0], b.sketches, trusted)
		}
	}
	all := numbers(n)
	f(all[:sample], all[:old], true, true)
	f(all[n-sample:], all[:old], true, false)
	f(all[n-sample:], all[old:], false, true)
}

func TestCopiesInBatchesBecomeDuplicates(t *testing.T) {
	oneGoroutine(t)
	const n, copies = batchedMin + togetherMin, 100
	vectors := clustered(1, n, 16)
	for i := range copies { // of an old node, and of one in the same batch
		vectors[n-1-2*i], vectors[n-2-2*i] = vectors[0], vectors[batchedMin]
	}
	g := batchedWorld(t, api.Euclid, vectors, n, Config{EfConstruction: 40}).graph
	verify(t, g)
	if got, want := g.duplicates.Load(), int64(2*(1+copies-nodesPerCode)); got != want {
		t.Errorf("%d nodes are duplicates, want %d", got, want)
	}
}

// TestBatchHistory applies random batches, some of which fail, between deletes, unlinking, single
// inserts and reloads.
func TestBatchHistory(t *testing.T) {
	oneGoroutine(t)
	needBlocks(t)
	const n, dim, rounds = 8000, 16, 12
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	vectors := clustered(seed, n+100, dim)
	for range n / 10 { // copies, some of which become duplicates
		vectors[rng.IntN(n)] = vectors[rng.IntN(30)]
	}
	w := batchedWorld(t, api.Euclid, vectors, n, Config{EfConstruction: 60})
	for range rounds {
		for _, slot := range rng.Perm(n)[:togetherMin*5/4] {
			w.delete(t, uint32(slot))
		}
		w.unlink(t)
		b := w.batch(0, n)
		b.Slots = slices.DeleteFunc(b.Slots, w.graph.Occupied)
		w.insert(t, b.Slots[0])
		b.Slots = b.Slots[1:]
		// The batch ends after so many reads and inserts.
		ctx, cancel := context.WithCancel(t.Context())
		left, read, inserted := rng.IntN(3*len(b.Slots)), b.Read, b.Inserted
		b.Read = func(slots []uint32, use func(uint32, []float32) error) error {
			if left -= len(slots); left < 0 {
				return context.Canceled
			}
			return read(slots, use)
		}
		b.Inserted = func(slots []uint32) {
			if left -= len(slots); left < 0 {
				cancel()
			}
			inserted(slots)
		}
		if err := w.graph.InsertBatch(ctx, b); (err != nil) != (left < 0) || err != nil && !errors.Is(err, context.Canceled) {
			t.Fatalf("%v, with %d steps left", err, left)
		}
		cancel()
		verify(t, w.graph)
		verifyCells(t, w.graph)
		if got, want := w.graph.AppendLive(nil), slices.Sorted(slices.Values(w.flat.AppendSlots(nil, n))); !slices.Equal(got, want) {
			t.Fatalf("%d nodes are live, but %d were reported", len(got), len(want))
		}
		if rng.IntN(3) == 0 {
			w.reload(t)
		}
		w.unlink(t)
		b = w.batch(0, n)
		b.Slots = slices.DeleteFunc(b.Slots, w.graph.Occupied)
		testutil.Must(t, w.graph.InsertBatch(t.Context(), b))
	}
	if r := w.recall(vectors[n:], 10, 64, nil); r < 0.95 {
		t.Errorf("recall %.3f", r)
	}
}

func TestBatchErrors(t *testing.T) {
	oneGoroutine(t)
	const n = batchedMin + togetherMin
	vectors := clustered(1, n, 8)
	w := batchedWorld(t, api.Euclid, vectors, batchedMin, Config{EfConstruction: 20})
	f := func(want api.Kind) {
		t.Helper()
		if err := w.graph.InsertBatch(t.Context(), w.batch(batchedMin, n)); api.KindOf(err) != want {
			t.Errorf("got %v, want an error of the kind %v", err, want)
		}
		verify(t, w.graph)
	}
	w.insert(t, n-1)
	f(api.KindExists)
	w.unlink(t)
	vectors[batchedMin] = []float32{1}
	f(api.KindInvalid)
	vectors[batchedMin] = vectors[0]
	w.graph.Close()
	f(api.KindClosed)
}

// TestBatchesWithOtherCalls runs batches on several goroutines, while the arena grows and other
// goroutines search, insert, delete and unlink.
func TestBatchesWithOtherCalls(t *testing.T) {
	needBlocks(t)
	const batched, n = batchedMin + 3*togetherMin, batchedMin + 4*togetherMin
	w := newWorld(t, api.Euclid, clustered(1, n, 8), 0, Config{M: 4, EfConstruction: 16})
	g := w.graph
	g.arenaSlots = func(least, _ uint64, _ int) uint64 { return least + togetherMin/2 }
	b := w.batch(0, batched)
	b.Run = Goroutines(4)
	var done atomic.Bool
	var wg sync.WaitGroup
	meanwhile := func(f func(i int)) {
		wg.Go(func() {
			for i := 0; i < togetherMin && !done.Load(); i++ {
				f(i)
			}
		})
	}
	var begin sync.Once
	b.Inserted = func(slots []uint32) {
		if slots[0] < batchedMin {
			return
		}
		begin.Do(func() {
			meanwhile(func(i int) {
				if found := g.Search(nil, w.vectors[i], Params{K: 5, Ef: 16}); len(found) != 5 {
					t.Errorf("found %v", found)
				}
			})
			meanwhile(func(i int) {
				if err := g.Insert(uint32(batched+i), w.vectors[batched+i]); err != nil {
					t.Error(err)
				}
				g.Delete(uint32(batchedMin + 3*i))
			})
			meanwhile(func(int) {
				if _, err := g.Unlink(t.Context()); err != nil {
					t.Error(err)
				}
			})
		})
	}
	err := g.InsertBatch(t.Context(), b)
	done.Store(true)
	wg.Wait()
	testutil.Must(t, err)
	verify(t, g)
	verifyCells(t, g)
	if i := slices.IndexFunc(b.Slots, func(slot uint32) bool { return !g.Live(slot) && (slot < batchedMin || (slot-batchedMin)%3 != 0) }); i >= 0 {
		t.Errorf("slot %d is not live", i)
	}
}

// TestBatchesWhilePaged checks that paging changes no graph, and so that batches are repeatable.
func TestBatchesWhilePaged(t *testing.T) {
	oneGoroutine(t)
	needBlocks(t)
	needMapping(t)
	const dim, n = filedBytesMin / batchedMin, batchedMin + togetherMin
	vectors, cfg := clustered(1, n+20, dim), Config{EfConstruction: 32}
	plain, paged := batchedWorld(t, api.Euclid, vectors, n, cfg), batchedWorld(t, api.Euclid, vectors, batchedMin, cfg)
	testutil.Must(t, paged.graph.PageOut(&folder{dir: t.TempDir()}, 0))
	testutil.Must(t, paged.graph.InsertBatch(t.Context(), paged.batch(batchedMin, n)))
	if got, want := paged.graph.arena.Load().base[:2*DefaultM*n], plain.graph.arena.Load().base[:2*DefaultM*n]; paged.graph.PagedBytes() == 0 || !slices.Equal(got, want) {
		t.Errorf("the links differ with %d paged bytes", paged.graph.PagedBytes())
	}
}

func TestSortAndSelectKeys(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	for n := 1; n < 200; n++ {
		keys := make([]uint64, n)
		for i, slot := range rng.Perm(n) {
			keys[i] = key(rng.Int32N(20)-10, uint32(slot))
		}
		want, k := slices.Sorted(slices.Values(keys)), rng.IntN(n)
		selectKey(keys, k)
		if keys[k] != want[k] || slices.Max(keys[:k+1]) != want[k] {
			t.Fatalf("key %d of %x is not in its place", k, keys)
		}
		sortKeys(keys)
		if !slices.Equal(keys, want) {
			t.Fatalf("%x is not sorted", keys)
		}
	}
}
