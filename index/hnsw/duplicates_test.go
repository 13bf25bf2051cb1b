package hnsw

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
)

// withCopies replaces every n-th vector, n being every, by the mean of all vectors. The copies thus
// lie in the middle of the others.
func withCopies(vectors [][]float32, every int) [][]float32 {
	middle := make([]float32, len(vectors[0]))
	for _, v := range vectors {
		for i, x := range v {
			middle[i] += x / float32(len(vectors))
		}
	}
	for i := 0; i < len(vectors); i += every {
		copy(vectors[i], middle)
	}
	return vectors
}

// finds returns the share of live nodes whose vector, or an equal one, is found by a search for it.
// If filter is not nil, it only counts matching nodes.
func (w *world) finds(ef int, filter *index.Filter) float64 {
	found, all := 0, 0
	distance := index.DistanceFunc(api.Euclid)
	for _, slot := range w.graph.AppendLive(nil) {
		if filter != nil && !filter.Slots.Contains(slot) {
			continue
		}
		all++
		got := w.graph.Search(nil, w.vectors[slot], Params{K: 10, Ef: ef, Filter: filter})
		if slices.ContainsFunc(got, func(n index.Neighbor) bool { return distance(w.vectors[n.Slot], w.vectors[slot]) == 0 }) {
			found++
		}
	}
	return float64(found) / float64(all)
}

// TestDuplicatesAreFoundAndHideNothing checks that copies of a vector are found, and do not hide
// other nodes, throughout deletes, inserts and a checkpoint.
func TestDuplicatesAreFoundAndHideNothing(t *testing.T) {
	oneGoroutine(t)
	const n, dim, every = 3000, 16, 4
	w := newWorld(t, api.Euclid, withCopies(clustered(23, n, dim), every), n, Config{})
	check := func(when string) {
		t.Helper()
		verify(t, w.graph)
		if found := w.finds(64, nil); found < 0.999 {
			t.Errorf("%s: %.4f of the vectors are found", when, found)
		}
		live := w.graph.AppendLive(nil)
		copies := 0
		for _, slot := range live {
			if slot%every == 0 {
				copies++
			}
		}
		got := w.graph.Search(nil, w.vectors[0], Params{K: copies, Ef: copies})
		slots := map[uint32]bool{}
		for _, neighbor := range got {
			if neighbor.Slot%every == 0 {
				slots[neighbor.Slot] = true
			}
		}
		if len(slots) != copies {
			t.Errorf("%s: a search for %d copies found %d", when, copies, len(slots))
		}
	}
	if duplicates := w.graph.duplicates.Load(); duplicates != n/every-nodesPerCode {
		t.Errorf("%d duplicates of %d copies", duplicates, n/every)
	}
	check("inserted")
	w.reload(t)
	check("loaded")

	// Delete every second copy, and the originals of all duplicates.
	a := w.graph.arena.Load()
	for slot := uint32(0); slot < n; slot += every {
		if slot%(2*every) == 0 || !a.isDuplicate(slot) {
			w.delete(t, slot)
		}
	}
	check("deleted")
	w.reload(t)
	check("loaded with deleted ones")
	w.unlink(t)
	check("unlinked")
	for slot := uint32(0); slot < n; slot += every {
		if !w.graph.Occupied(slot) {
			w.insert(t, slot)
		}
	}
	check("inserted again")
}

// TestDuplicatesOfShortVectors inserts copies of a vector that are not among their own nearest
// neighbors. They must become duplicates all the same.
func TestDuplicatesOfShortVectors(t *testing.T) {
	oneGoroutine(t)
	const n, copies, dim = 1000, 500, 16
	f := func(d api.Distance, component float32) {
		t.Helper()
		vectors := clustered(23, n+copies, dim)
		for _, v := range vectors[n:] {
			clear(v)
			v[0] = component
		}
		w := newWorld(t, d, vectors, n+copies, Config{})
		if duplicates := w.graph.duplicates.Load(); duplicates != copies-nodesPerCode {
			t.Errorf("%v: %d duplicates of %d copies", d, duplicates, copies)
		}
		for slot := uint32(n); slot < n+copies; slot += 2 {
			w.delete(t, slot)
		}
		for slot := uint32(0); slot < n; slot += 10 {
			w.delete(t, slot)
		}
		w.unlink(t)
		for slot := uint32(n); slot < n+copies; slot += 2 {
			w.insert(t, slot)
		}
		if duplicates := w.graph.duplicates.Load(); duplicates < copies-3*nodesPerCode {
			t.Errorf("%v: %d duplicates of %d copies after half of them were replaced", d, duplicates, copies)
		}
		verify(t, w.graph)
	}
	f(api.Cosine, 0)
	f(api.Dot, 0)
	f(api.Dot, 0.2)
}

// TestFilteredDuplicates checks that a filtered walk finds duplicates even if their original does
// not match.
func TestFilteredDuplicates(t *testing.T) {
	oneGoroutine(t)
	const n, dim, every = 3000, 16, 4
	w := newWorld(t, api.Euclid, withCopies(clustered(23, n, dim), every), n, Config{})
	walks := 0.0 // forces walks, because a scan would find everything
	w.graph.costs.fixed = &walks
	a := w.graph.arena.Load()
	for _, share := range []uint32{2, 5} { // 2 leads to a walk along all nodes, 5 to one along matching nodes
		filter := filterOf(n, func(slot uint32) bool { return slot/every%share == 0 && (slot%every != 0 || a.isDuplicate(slot)) })
		var work Work
		got := w.graph.Search(nil, w.vectors[0], Params{K: 20, Ef: 100, Filter: filter, Work: &work})
		for _, neighbor := range got {
			if neighbor.Slot%every != 0 || !filter.Slots.Contains(neighbor.Slot) {
				t.Errorf("share %d (%v): slot %d is no copy that matches", share, work.Plan, neighbor.Slot)
			}
		}
		if len(got) != 20 {
			t.Errorf("share %d (%v): %d copies found, want 20", share, work.Plan, len(got))
		}
		if found := w.finds(100, filter); found < 0.999 {
			t.Errorf("share %d (%v): %.4f of the vectors are found", share, work.Plan, found)
		}
	}
}

// TestNearDuplicatesHideNothing checks that many almost equal vectors in the middle of the others
// do not hide them.
func TestNearDuplicatesHideNothing(t *testing.T) {
	oneGoroutine(t)
	const n, dim, every = 4000, 48, 15
	random := rand.New(rand.NewPCG(29, 0))
	vectors := make([][]float32, n)
	for i := range vectors {
		vectors[i] = make([]float32, dim)
		for j := range vectors[i] {
			vectors[i][j] = float32(random.NormFloat64())
			if i%every == 0 {
				vectors[i][j] /= 50
			}
		}
	}
	w := newWorld(t, api.Euclid, vectors, n, Config{})
	spacing := w.graph.growth.spacing()
	w.reload(t)
	if math.Abs(w.graph.growth.spacing()/spacing-1) > 0.25 {
		t.Errorf("the spacing is %v after loading, and was %v", w.graph.growth.spacing(), spacing)
	}
	lost := 0
	for slot := range uint32(n) {
		if slot%every == 0 {
			continue // the codes cannot tell the near-duplicates apart
		}
		if got := w.graph.Search(nil, vectors[slot], Params{K: 10, Ef: 50}); got[0].Slot != slot {
			lost++
		}
	}
	if lost > n/500 {
		t.Errorf("%d of %d vectors are not found", lost, n)
	}
}

// TestEquallyDistantNodesAreFound checks that all of many equally distant nodes can be reached.
func TestEquallyDistantNodesAreFound(t *testing.T) {
	oneGoroutine(t)
	const n, dim = 1600, 80
	vectors := make([][]float32, n)
	for i := range vectors {
		vectors[i] = make([]float32, dim)
		vectors[i][i%dim] = 1
	}
	w := newWorld(t, api.Euclid, vectors, n, Config{})
	walks := 0.0
	w.graph.costs.fixed = &walks
	for i := range dim {
		got := w.graph.Search(nil, vectors[i], Params{K: 10, Ef: 64})
		if slices.ContainsFunc(got, func(neighbor index.Neighbor) bool { return int(neighbor.Slot)%dim != i }) {
			t.Errorf("the nearest of %d are %v", i, got)
		}
	}
}

// TestUnlinkLeavesDuplicates deletes all copies of a vector. One Unlink must free both the
// originals and their duplicates.
func TestUnlinkLeavesDuplicates(t *testing.T) {
	oneGoroutine(t)
	const n, dim = 600, 8
	w := newWorld(t, api.Euclid, withCopies(clustered(23, n, dim), 2), n, Config{})
	for slot := uint32(0); slot < n; slot += 2 {
		w.delete(t, slot)
	}
	if freed, err := w.graph.Unlink(context.Background()); err != nil || freed != n/2 || w.graph.duplicates.Load() != 0 {
		t.Errorf("freed %d of %d slots, %d duplicates are left (%v)", freed, n/2, w.graph.duplicates.Load(), err)
	}
	verify(t, w.graph)
}
