package hnsw

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/quant"
)

// TestFoundByOwnVector checks that a search for a stored vector finds it, even if few links lead
// there. This happens with the dot product, for which short vectors get few links. It must also
// work with deleted and reused slots, and after the graph was saved and loaded.
func TestFoundByOwnVector(t *testing.T) {
	oneGoroutine(t)
	const n, dim = 6000, 24
	rng := rand.New(rand.NewPCG(11, 7))
	vectors := make([][]float32, n)
	for i := range vectors {
		vectors[i] = make([]float32, dim)
		length := rng.ExpFloat64() * rng.ExpFloat64()
		for j := range vectors[i] {
			vectors[i][j] = float32(length * (rng.NormFloat64() + 0.5))
		}
	}
	codec, err := quant.Train(api.Dot, dim, vectors)
	if err != nil {
		t.Fatal(err)
	}
	g, err := New(codec, Config{M: 8, EfConstruction: 40})
	if err != nil {
		t.Fatal(err)
	}
	defer g.Close()
	for i, v := range vectors {
		if err := g.Insert(uint32(i), v); err != nil {
			t.Fatal(err)
		}
	}
	// missed counts the nodes that a walk for their own vector misses although a scan finds them.
	missed := func(g *Graph, unaided bool) (n int) {
		t.Helper()
		found := func(slot uint32, p Params) bool {
			return slices.ContainsFunc(g.Search(nil, vectors[slot], p),
				func(hit index.Neighbor) bool { return hit.Slot == slot })
		}
		for _, slot := range g.AppendLive(nil) {
			if found(slot, Params{K: 10, Scan: true}) && !found(slot, Params{K: 10, Ef: 40, Unaided: unaided}) {
				n++
			}
		}
		return n
	}
	if n := missed(g, true); n < 20 {
		t.Errorf("a walk that does not know the node misses %d, which makes the data too easy", n)
	}
	all := func(what string, g *Graph) {
		t.Helper()
		if n := missed(g, false); n > 0 {
			t.Errorf("%s: %d vectors are not found by themselves", what, n)
		}
	}
	all("built", g)
	for slot := uint32(0); slot < n; slot += 3 {
		g.Delete(slot)
	}
	all("a third deleted", g)
	if _, err := g.Unlink(t.Context()); err != nil {
		t.Fatal(err)
	}
	all("and unlinked", g)
	for slot := uint32(0); slot < n; slot += 6 {
		vectors[slot] = vectors[(slot+1)%n] // copies of other vectors
		if err := g.Insert(slot, vectors[slot]); err != nil {
			t.Fatal(err)
		}
	}
	all("and half of them given to others", g)
	var saved bytes.Buffer
	if err := g.Save(&saved); err != nil {
		t.Fatal(err)
	}
	loaded, err := Load(&saved, Limits{})
	if err != nil {
		t.Fatal(err)
	}
	defer loaded.Close()
	all("loaded", loaded)
}

// TestCodeTableWithManyCopies puts many nodes with the same code into a table. Probing must not
// pass all of them, and a search must find live ones as long as there are any.
func TestCodeTableWithManyCopies(t *testing.T) {
	const n = 1000
	a, err := newArena(2*n, 64, 0, 2, 1)
	if err != nil {
		t.Fatal(err)
	}
	defer release(a.memory)
	s := &searcher{graph: &Graph{}, arena: a, limit: 2 * n}
	table := &s.graph.codes
	for slot := range uint32(n) {
		table.add(a, slot)
	}
	cells, passed := table.all(), 0
	for i := firstCell(cells, codeCell(a.code(0), 0)); cells[i] != 0; i = (i + 1) % len(cells) {
		passed++
	}
	if passed > n/4 {
		t.Errorf("a search passes %d cells", passed)
	}
	for left := n; left > 0; left -= len(s.slots) {
		s.findCopies(a.code(0))
		if len(s.slots) != min(left, nodesPerCode) {
			t.Fatalf("found %d of %d copies", len(s.slots), left)
		}
		var victims index.Bitset
		for _, slot := range s.slots {
			victims = victims.Set(slot)
		}
		table.drop(victims)
	}
	// Nodes that are deleted, but not yet unlinked, must not hide a new one.
	for slot := range uint32(n) {
		table.add(a, slot)
		a.dead[slot/64] |= 1 << (slot % 64)
	}
	table.add(a, n)
	s.findCopies(a.code(0))
	if !slices.Equal(s.slots, []uint32{n}) {
		t.Errorf("found %v, want %d", s.slots, n)
	}
}

// TestAvoid checks that a walk does not visit the node to avoid, and still finds its neighbors.
func TestAvoid(t *testing.T) {
	const dim, n = 8, 2000
	vectors := clustered(7, n, dim)
	w := newWorld(t, api.Euclid, vectors, n, Config{})
	for slot := uint32(0); slot < n; slot += 100 {
		nearest := w.graph.Search(nil, vectors[slot], Params{K: 11, Scan: true})
		found := w.graph.Search(nil, vectors[slot], Params{K: 10, Ef: 200, Avoid: &slot})
		if len(found) != 10 || found[0].Slot != nearest[1].Slot {
			t.Errorf("slot %d: found %v, the nearest are %v", slot, found, nearest)
		}
	}
}
