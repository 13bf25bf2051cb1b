package hnsw

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/testutil"
)

// findable returns the share of live nodes that a search for their own vector finds.
func (w *world) findable(ef int) float64 {
	live := w.graph.AppendLive(nil)
	found := 0
	for _, slot := range live {
		got := w.graph.Search(nil, w.vectors[slot], Params{K: 10, Ef: ef})
		if slices.ContainsFunc(got, func(n index.Neighbor) bool { return n.Slot == slot }) {
			found++
		}
	}
	return (float64(found) + 1e-9) / (float64(len(live)) + 1e-9)
}

func (w *world) unlink(t testing.TB) {
	t.Helper()
	deleted := w.graph.Deleted()
	freed, err := w.graph.Unlink(t.Context())
	if freed != deleted || err != nil {
		t.Fatalf("Unlink = %d, %v, want %d", freed, err, deleted)
	}
}

// reload replaces the graph by a copy that was saved and loaded.
func (w *world) reload(t testing.TB) {
	t.Helper()
	var b bytes.Buffer
	if err := w.graph.Save(&b); err != nil {
		t.Fatal(err)
	}
	g, err := Load(&b, Limits{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.Close)
	if b.Len() != 0 {
		t.Fatalf("Load left %d bytes", b.Len())
	}
	g.costs.fixed = w.graph.costs.fixed
	w.graph.Close()
	w.graph = g
}

// TestHistory applies random changes to a graph and to a set of slots. The first seed once led to
// nodes that only linked to each other, so that no walk reached them.
func TestHistory(t *testing.T) {
	const steps, slots, dim = 50, 1500, 8
	seeds := []uint64{6832359728868781813, 1, 2}
	if raceEnabled {
		seeds = seeds[:1] // one seed is enough for the race build's arena; a single goroutine has no races
	}
	for _, seed := range seeds {
		rng := rand.New(rand.NewPCG(seed, 0))
		d := api.Cosine + api.Distance(rng.IntN(4))
		if d == api.Dot {
			d = api.Euclid // by dot product, the nearest node to a vector need not be its own
		}
		w := newWorld(t, d, withCopies(clustered(seed, slots, dim), 3), 0, Config{M: 8, EfConstruction: 64})
		live, gone := map[uint32]bool{}, map[uint32]bool{}
		pick := func(set map[uint32]bool) uint32 {
			all := make([]uint32, 0, len(set))
			for slot := range set {
				all = append(all, slot)
			}
			slices.Sort(all)
			return all[rng.IntN(len(all))]
		}
		for step := range steps {
			switch rng.IntN(6) {
			case 0, 1:
				for range rng.IntN(300) {
					slot := uint32(rng.IntN(slots))
					switch err := w.graph.Insert(slot, w.vectors[slot]); {
					case live[slot] || gone[slot]:
						if api.KindOf(err) != api.KindExists {
							t.Fatalf("seed %d step %d: insert of occupied slot %d: %v", seed, step, slot, err)
						}
					case err != nil:
						t.Fatalf("seed %d step %d: %v", seed, step, err)
					default:
						live[slot] = true
					}
				}
			case 2:
				for n := rng.IntN(1 + len(live)); n > 0; n-- {
					slot := pick(live)
					if !w.graph.Delete(slot) || w.graph.Delete(slot) {
						t.Fatalf("seed %d step %d: delete of live slot %d", seed, step, slot)
					}
					delete(live, slot)
					gone[slot] = true
				}
			case 3:
				w.unlink(t)
				clear(gone)
			case 4:
				w.reload(t)
			case 5:
				q := w.vectors[rng.IntN(slots)]
				k := 1 + rng.IntN(50)
				got := w.graph.Search(nil, q, Params{K: k, Ef: rng.IntN(100)})
				if len(got) != min(k, len(live)) {
					t.Fatalf("seed %d step %d: %d of %d found, %d live", seed, step, len(got), k, len(live))
				}
				for i, n := range got {
					if !live[n.Slot] || slices.ContainsFunc(got[:i], func(m index.Neighbor) bool { return m.Slot == n.Slot }) {
						t.Fatalf("seed %d step %d: found slot %d: live %v, result %v", seed, step,
							n.Slot, live[n.Slot], got)
					}
				}
			}
			if w.graph.Len() != len(live) || w.graph.Deleted() != len(gone) {
				t.Fatalf("seed %d step %d: Len %d and Deleted %d, want %d and %d", seed, step, w.graph.Len(),
					w.graph.Deleted(), len(live), len(gone))
			}
			if err := w.graph.check(); err != nil {
				t.Fatalf("seed %d step %d: %v", seed, step, err)
			}
		}
		if got := w.graph.AppendLive(nil); len(got) != len(live) {
			t.Fatalf("seed %d: %d live slots, want %d", seed, len(got), len(live))
		}
		if share := w.finds(200, nil); share < 0.995 {
			t.Errorf("seed %d: %.4f of %d live nodes found", seed, share, len(live))
		}
	}
}

func TestChurn(t *testing.T) { testChurn(t, 2000) }

// TestLongChurn uses a graph so large that a search sees only a small part of it.
func TestLongChurn(t *testing.T) {
	testutil.Long(t)
	testChurn(t, 10_000)
}

// testChurn replaces a twentieth of the nodes ten times, and checks that recall does not drop much.
func testChurn(t *testing.T, n int) {
	oneGoroutine(t)
	const dim, k, ef = 32, 10, 24 // a large ef would hide lost recall
	vectors := clustered(11, n+200, dim)
	w := newWorld(t, api.Euclid, vectors, n, Config{})
	before := w.codeRecall(vectors[n:], k, ef, nil)
	rng := rand.New(rand.NewPCG(11, 3))
	for range 10 {
		slots := rng.Perm(n)[:n/20]
		for _, slot := range slots {
			w.delete(t, uint32(slot))
		}
		w.unlink(t)
		verify(t, w.graph)
		for _, slot := range slots {
			// The new vector differs from the old one but belongs to the same cluster.
			for j := range vectors[slot] {
				vectors[slot][j] += 0.1 * float32(rng.NormFloat64())
			}
			w.insert(t, uint32(slot))
		}
	}
	verify(t, w.graph)
	after := w.codeRecall(vectors[n:], k, ef, nil)
	t.Logf("recall %.4f before, %.4f after", before, after)
	if after < before-0.01 {
		t.Errorf("recall fell from %.4f to %.4f", before, after)
	}
	if share := w.findable(ef); share < 0.9995 {
		t.Errorf("%.4f of the nodes found", share)
	}
}

// TestMassDelete deletes most of a graph, at random or by region, and then inserts among the
// deleted nodes.
func TestMassDelete(t *testing.T) {
	oneGoroutine(t)
	const n, dim = 1000, 16
	f := func(name string, doomed func(w *world, slot uint32) bool) {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, api.Euclid, clustered(13, n+500, dim), n, Config{})
			for slot := range uint32(n) {
				if doomed(w, slot) {
					w.delete(t, slot)
				}
			}
			if share := w.findable(64); share < 0.99 {
				t.Errorf("after the deletes: %.4f found", share)
			}
			for slot := range uint32(250) {
				w.insert(t, n+slot)
			}
			if share := w.findable(64); share < 0.99 {
				t.Errorf("after inserts among the dead: %.4f found", share)
			}
			w.unlink(t)
			verify(t, w.graph)
			for slot := range uint32(250) {
				w.insert(t, n+250+slot)
			}
			verify(t, w.graph)
			if share := w.findable(64); share < 0.99 {
				t.Errorf("after Unlink: %.4f found", share)
			}
		})
	}
	f("all", func(*world, uint32) bool { return true })
	f("all but one", func(_ *world, slot uint32) bool { return slot != 17 })
	f("most", func(_ *world, slot uint32) bool { return slot%50 != 0 })
	f("half space", func(w *world, slot uint32) bool { return w.vectors[slot][0] > 0 })
	f("none", func(*world, uint32) bool { return false })
}

// TestCopies checks that many copies of one vector do not lose their links to the rest of the
// graph.
func TestCopies(t *testing.T) {
	oneGoroutine(t)
	const copies, n, dim = 500, 2000, 16
	vectors := clustered(17, n, dim)
	for i := range copies {
		copy(vectors[i], vectors[0])
	}
	w := newWorld(t, api.Euclid, vectors, n, Config{})
	verify(t, w.graph)
	if r := w.recall(vectors[copies:copies+200], 1, 64, nil); r < 0.99 {
		t.Errorf("%.4f of the others found", r)
	}
	got := w.graph.Search(nil, vectors[0], Params{K: 300, Ef: 300})
	for _, neighbor := range got {
		if neighbor.Slot >= copies {
			t.Errorf("search for 300 of %d copies found slot %d", copies, neighbor.Slot)
			break
		}
	}
}

// TestConcurrent inserts, deletes, unlinks, saves and searches at the same time. It checks that no
// search returns a node that was deleted before the search began. The race detector, if enabled,
// checks the order of accesses.
func TestConcurrent(t *testing.T) {
	const dim, slots, inserters, rounds = 8, 384, 4, 2
	vectors := withCopies(clustered(19, slots, dim), 4)
	w := newWorld(t, api.Euclid, vectors, 0, Config{M: 6, EfConstruction: 32})
	g := w.graph
	var (
		mu       sync.RWMutex // held to change deleted; read-locked from before a search until its result is checked
		deleted  [slots]bool
		running  atomic.Int32
		changing sync.WaitGroup
		watching sync.WaitGroup
	)
	for i := range inserters {
		changing.Add(1)
		running.Add(1)
		go func() {
			defer changing.Done()
			defer running.Add(-1)
			rng := rand.New(rand.NewPCG(uint64(i), 5))
			for range rounds {
				for slot := uint32(i); slot < slots; slot += inserters {
					if g.Occupied(slot) {
						continue // deleted, but not yet unlinked
					}
					mu.Lock()
					deleted[slot] = false
					mu.Unlock()
					if err := g.Insert(slot, vectors[slot]); err != nil {
						t.Error(err)
						return
					}
					if rng.IntN(3) == 0 {
						if !g.Delete(slot) {
							t.Errorf("slot %d not deleted", slot)
						}
						mu.Lock()
						deleted[slot] = true
						mu.Unlock()
					}
				}
			}
		}()
	}
	watch := func(f func(rng *rand.Rand)) {
		watching.Add(1)
		go func() {
			defer watching.Done()
			rng := rand.New(rand.NewPCG(23, 5))
			for running.Load() > 0 {
				f(rng)
			}
		}()
	}
	for range 3 {
		watch(func(rng *rand.Rand) {
			mu.RLock()
			defer mu.RUnlock()
			got := g.Search(nil, vectors[rng.IntN(slots)], Params{K: 10, Ef: 32})
			for _, neighbor := range got {
				if deleted[neighbor.Slot] {
					t.Errorf("found deleted slot %d", neighbor.Slot)
				}
			}
		})
	}
	watch(func(*rand.Rand) {
		if _, err := g.Unlink(t.Context()); err != nil {
			t.Error(err)
		}
	})
	watch(func(rng *rand.Rand) {
		var b bytes.Buffer
		if err := g.Save(&b); err != nil {
			t.Error(err)
		}
		loaded, err := Load(&b, Limits{})
		if err != nil {
			t.Error(err)
			return
		}
		loaded.Close()
		g.Scan(nil, vectors[0], 5, []uint32{0, 1, 2, uint32(rng.IntN(2 * slots))})
		g.MemoryBytes()
	})
	changing.Wait()
	watching.Wait()
	w.unlink(t)
	verify(t, g)
	if share := w.finds(64, nil); share < 0.99 {
		t.Errorf("%.4f of the nodes found", share)
	}
}

// TestSearchWhileFreed checks that a search never returns a node whose slot Unlink is about to
// free.
func TestSearchWhileFreed(t *testing.T) {
	const n, kept = 64, 8 // so few live nodes that the search walks only along visible ones
	w := newWorld(t, api.Euclid, clustered(37, n, 8), n, Config{})
	for slot := uint32(kept); slot < n; slot++ {
		w.delete(t, slot)
	}
	w.unlink(t)
	// Restore the moment at which Unlink has cleared the bits in arena.dead, but not the states.
	for slot := uint32(kept); slot < n; slot++ {
		w.graph.arena.Load().states[slot] = occupied | linked | dead
		w.graph.deleted.Add(1)
	}
	var work Work
	got := w.graph.Search(nil, w.vectors[n-1], Params{K: kept, Ef: 32, Work: &work})
	if work.Plan != PlanFiltered {
		t.Errorf("searched by plan %v, so that nothing was tested", work.Plan)
	}
	for _, neighbor := range got {
		if neighbor.Slot >= kept {
			t.Errorf("found deleted slot %d", neighbor.Slot)
		}
	}
}

// TestUnlinkGivesUp checks that a cancelled Unlink frees no slot and leaves the graph valid.
func TestUnlinkGivesUp(t *testing.T) {
	const n = 500
	w := newWorld(t, api.Euclid, clustered(29, n, 8), n, Config{})
	for slot := range uint32(100) {
		w.delete(t, slot)
	}
	ctx, cancel := context.WithCancel(t.Context())
	reader := w.graph.epochs.enter(0) // a search that is still running
	go cancel()
	if freed, err := w.graph.Unlink(ctx); freed != 0 || err != context.Canceled {
		t.Fatalf("Unlink beside a search = %d, %v, want 0, %v", freed, err, context.Canceled)
	}
	verify(t, w.graph)
	if err := w.graph.Insert(0, w.vectors[0]); api.KindOf(err) != api.KindExists {
		t.Fatalf("insert in a slot that was not freed: %v", err)
	}
	reader.exit()
	w.unlink(t)
	verify(t, w.graph)
	w.insert(t, 0)
}

// TestUnlinkWaits checks the two waits that make it safe to reuse a slot. Unlink first waits for
// inserts that began earlier, because they may have chosen to link to a victim. Then it waits for
// searches that began before the last link to a victim was removed.
func TestUnlinkWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n, victim = 300, 5
		w := newWorld(t, api.Euclid, clustered(29, n+1, 8), n, Config{})
		g := w.graph
		done := make(chan struct{})

		// An insert of a copy of the victim has chosen its links but not written them yet.
		copy(w.vectors[n], w.vectors[victim])
		a, err := g.lockWriter(n)
		if err != nil {
			t.Fatal(err)
		}
		a.states[n] = occupied
		g.codec.EncodeRow(a.code(n), w.vectors[n])
		g.high.Store(n + 1)
		insert := acquire()
		insert.begin(g)
		insert.plan(n, 0, 0)
		if !slices.ContainsFunc(insert.chosen[0], func(k uint64) bool { return keySlot(k) == victim }) {
			t.Fatalf("copy of the victim does not link to it: %x", insert.chosen[0])
		}
		g.Delete(victim)
		go func() {
			defer close(done)
			if freed, err := g.Unlink(t.Context()); freed != 1 || err != nil {
				t.Errorf("Unlink = %d, %v", freed, err)
			}
		}()
		synctest.Wait() // until Unlink waits for the insert
		insert.publish(n, 0)
		atomic.OrUint32(&a.states[n], linked)
		g.live.Add(1)
		search := g.epochs.enter(1) // may reach the victim, because some nodes still link to it
		insert.release()
		g.writers.RUnlock()

		time.Sleep(time.Second) // virtual time, in which Unlink gets as far as it can
		if !g.Occupied(victim) {
			t.Error("slot free while a search may be looking at it")
		}
		search.exit()
		<-done
		if g.Occupied(victim) {
			t.Error("slot not free")
		}
		verify(t, g)
	})
}

// TestUnlinkAdopts checks that Unlink makes live nodes reachable again if no other node links to
// them, or only nodes that are unreachable themselves.
func TestUnlinkAdopts(t *testing.T) {
	oneGoroutine(t)
	const n = 1000
	w := newWorld(t, api.Euclid, clustered(47, n, 8), n, Config{})
	a := w.graph.arena.Load()
	lost := []uint32{123, 500, 501, 502}
	island := lost[1:]
	for slot := range uint32(n) {
		links := appendLinks(nil, a.links(slot, 0))
		links = slices.DeleteFunc(links, func(link uint32) bool { return slices.Contains(lost, link) })
		if slices.Contains(island, slot) {
			links = island
		}
		setLinks(a.links(slot, 0), slices.DeleteFunc(slices.Clone(links),
			func(link uint32) bool { return link == slot }))
	}
	unreached := func() (slots []uint32) {
		var f flood
		f.spread(a, uint32(w.graph.entry.Load()), n)
		for _, slot := range w.graph.AppendLive(nil) {
			if !f.slots.Contains(slot) {
				slots = append(slots, slot)
			}
		}
		return slots
	}
	if got := unreached(); !slices.Equal(got, lost) {
		t.Fatalf("the test has cut off %d, expected %d", got, lost)
	}
	w.delete(t, 124)
	w.unlink(t)
	verify(t, w.graph)
	if got := unreached(); len(got) != 0 {
		t.Errorf("no walk reaches %d", got)
	}
}

// TestRelinkKeepsNew checks that relink does not remove a link to a node that was inserted after
// its searcher began.
func TestRelinkKeepsNew(t *testing.T) {
	const n, node = 300, 7
	w := newWorld(t, api.Euclid, clustered(53, n+1, 8), n, Config{})
	s := acquire()
	defer s.release()
	s.begin(w.graph)
	copy(w.vectors[n], w.vectors[node])
	w.insert(t, n)
	row := s.arena.links(node, 0)
	if !slices.Contains(row, n) {
		t.Fatalf("no link to the copy in %d", row)
	}
	w.delete(t, row[0])
	s.relink(node, 0)
	if !slices.Contains(row, n) {
		t.Errorf("link to the new node lost, left %d", row)
	}
}

// TestInsertAmongDead inserts a node into a region with more deleted nodes than its search visits.
// The new node must still get links to live ones.
func TestInsertAmongDead(t *testing.T) {
	oneGoroutine(t)
	const n, lone = 3000, 17
	w := newWorld(t, api.Euclid, clustered(59, n+1, 8), n, Config{EfConstruction: 10})
	for slot := range uint32(n) {
		if slot != lone {
			w.delete(t, slot)
		}
	}
	w.insert(t, n)
	if links := appendLinks(nil, w.graph.arena.Load().links(n, 0)); !slices.Equal(links, []uint32{lone}) {
		t.Errorf("links to %d, want %d", links, []uint32{lone})
	}
	w.unlink(t)
	verify(t, w.graph)
	if share := w.findable(10); share < 1 {
		t.Errorf("%.4f found", share)
	}
}

// TestEpochs checks that synchronize waits for earlier readers, but not for later ones.
func TestEpochs(t *testing.T) {
	e := newEpochs()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	before := e.enter(1)
	if err := e.synchronize(ended); err != context.Canceled {
		t.Fatalf("with a reader: %v, want %v", err, context.Canceled)
	}
	if err := e.synchronize(ended); err != context.Canceled {
		t.Fatalf("with the same reader, an epoch later: %v, want %v", err, context.Canceled)
	}
	second := e.enter(2)
	before.exit()
	if err := e.synchronize(ended); err != context.Canceled {
		t.Fatalf("with a second reader: %v, want %v", err, context.Canceled)
	}
	done := make(chan error)
	go func() { done <- e.synchronize(t.Context()) }()
	third := e.enter(3) // may have entered before synchronize, so that synchronize waits for it
	third.exit()
	second.exit()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if err := e.synchronize(ended); err != nil {
		t.Fatalf("without readers: %v", err)
	}
}
