package hnsw

import (
	"bytes"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/yield"
)

// codeTable finds the nodes that have a given code. A walk on layer 0 also starts from the nodes
// that have the query's own code.
//
// Without the table, a search for a stored vector may miss that vector, however large ef is. This
// happens with the dot product: few links lead to short vectors, and half of the data set may be
// nearer to the query than the query's own node. With the table, a search for a stored vector finds
// that vector and its neighbors.
//
// The table uses open addressing with linear probing. A cell holds the upper half of the code's
// hash and 1 + the slot, and is 0 if it is free. The hash also determines the first cell to look
// at, so the cells are roughly in the order of their hashes. Readers take no lock. A reader may
// find the slot of a node that was just deleted. It never finds a free slot, because Unlink first
// drops the deleted nodes from the table, then waits for the readers, and then frees the slots.
// Duplicates are not in the table.
//
// A checkpoint may contain any number of ordinary nodes with the same code. Probing past thousands
// of them would take quadratic time. So only codeCopiesMax of them are where searches look. The
// others are at random positions until Unlink makes room.
type codeTable struct {
	cells atomic.Pointer[[]uint64] // length is a power of two; nil if the table is empty

	mu   sync.Mutex // held while changing cells; guards used
	used int        // cells that are not free
}

// Sizes of the table. It doubles when less than 1/codeCellsFreeShare of the cells are free.
const (
	codeCellsMin       = 1 << 10
	codeCellsFreeShare = 3
)

// codeCellsChunk is how many cells rebuild copies before it considers yielding.
const codeCellsChunk = 2048

// codeCopiesMax is how many nodes with the same code searches can find in the table. Nodes whose
// codes only have the same hash count too.
const codeCopiesMax = 4 * nodesPerCode

// codeCell returns the cell for a node.
func codeCell(code []byte, slot uint32) uint64 { return xxh3.Hash(code)>>32<<32 | uint64(slot+1) }

// place puts a cell into a table that has room. If it finds a deleted node with the same hash, it
// replaces that node's cell and returns false.
func place(cells []uint64, cell uint64, deleted func(slot uint32) bool) (added bool) {
	i := firstCell(cells, cell)
	for copies := 0; cells[i] != 0; i = (i + 1) & (len(cells) - 1) {
		if cells[i]>>32 != cell>>32 {
			continue
		}
		if deleted(uint32(cells[i]) - 1) {
			break
		}
		if copies++; copies == codeCopiesMax {
			i = firstCell(cells, splitmix64(cell))
		}
	}
	added = cells[i] == 0
	atomic.StoreUint64(&cells[i], cell)
	return added
}

// firstCell returns the index of the first cell that may hold a hash.
func firstCell(cells []uint64, hash uint64) int {
	return int(hash >> (64 - bits.TrailingZeros(uint(len(cells)))))
}

// add adds a node, whose code and links must already be written.
func (t *codeTable) add(a *arena, slot uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if cells := t.all(); codeCellsFreeShare*(len(cells)-t.used-1) < len(cells) {
		t.rebuild(max(2*len(cells), codeCellsMin), a.isDead)
	}
	if place(*t.cells.Load(), codeCell(a.code(slot), slot), a.isDead) {
		t.used++
	}
}

// drop removes the nodes that Unlink is about to free.
func (t *codeTable) drop(victims index.Bitset) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.used > 0 {
		t.rebuild(len(t.all()), victims.Contains)
	}
}

// rebuild copies the cells to a new array of the given size, and leaves out deleted nodes. mu must
// be held.
func (t *codeTable) rebuild(size int, deleted func(slot uint32) bool) {
	cells := make([]uint64, size)
	t.used = 0
	pace := yield.Pace{Priority: yield.Urgent}
	for _, cell := range t.all() {
		pace.NextEvery(codeCellsChunk)
		if cell != 0 && !deleted(uint32(cell)-1) && place(cells, cell, deleted) {
			t.used++
		}
	}
	t.cells.Store(&cells)
}

func (t *codeTable) all() []uint64 {
	if cells := t.cells.Load(); cells != nil {
		return *cells
	}
	return nil
}

// encodeOwn sets s.own to the code that q would have if it were stored.
func (s *searcher) encodeOwn(q []float32) {
	s.row = slices.Grow(s.row[:0], s.arena.rowSize)[:s.arena.rowSize]
	s.graph.codec.EncodeRow(s.row, q)
	s.own = s.row
}

// findCopies sets s.slots to live nodes with the given code, at most nodesPerCode of them.
func (s *searcher) findCopies(code []byte) {
	s.slots = s.slots[:0]
	cells := s.graph.codes.all()
	if len(cells) == 0 {
		return
	}
	wanted := codeCell(code, 0)
	for i := firstCell(cells, wanted); len(s.slots) < nodesPerCode; i = (i + 1) & (len(cells) - 1) {
		cell := atomic.LoadUint64(&cells[i])
		if cell == 0 {
			break
		}
		slot := uint32(cell) - 1
		if cell>>32 == wanted>>32 && slot < s.limit && !s.arena.isDead(slot) && bytes.Equal(s.arena.code(slot), code) {
			s.slots = append(s.slots, slot)
		}
	}
}

// startAtCopies adds nodes that have the query's own code to the starting points of a walk on layer
// 0.
func (s *searcher) startAtCopies() {
	if s.own == nil {
		return
	}
	s.findCopies(s.own)
	s.slots = slices.DeleteFunc(s.slots, func(slot uint32) bool { return !s.visited.add(slot) })
	if len(s.slots) == 0 {
		return
	}
	s.batch = s.slots
	s.scoreBy(&s.query) // not by sketches, whose estimates could be so high that the walk drops them
	for i, d := range s.scores {
		s.candidates.insert(key(d, s.batch[i]))
	}
}
