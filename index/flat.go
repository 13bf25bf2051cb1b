package index

import (
	"fmt"
	"math"
	"math/bits"
	"slices"
	"sync"

	"github.com/vectord/vectord/api"
)

// flatChunkBytes is the approximate size of the chunks in which a Flat allocates and frees memory.
// A longer row gets a chunk of its own.
const flatChunkBytes = 64 << 10

// flatRowOverhead is the estimated size in bytes of a row's entry in bySlot.
const flatRowOverhead = 24

// noRow marks the ends of the list of rows.
const noRow = -1

// Flat is the exact index: it compares the query with every vector. Tests compare the other indexes
// with it, and a shard keeps its latest writes in a Flat until they are in the graph.
//
// Rows 0 to Len-1 are always in use: when a row is removed, the last row takes its place. So a
// search reads memory from front to back. A linked list through the rows keeps the order of
// insertion, so that every change takes constant time. Shifting the rows down would keep them in
// order without a list, but emptying the index would take quadratic time.
//
// Flat is safe for concurrent use. Searches run in parallel; a change waits until the running
// searches have ended.
type Flat struct {
	distance api.Distance
	dim      int
	shift    uint // a chunk has 1<<shift rows

	mu     sync.RWMutex // guards the fields below
	chunks [][]float32  // at most one more than the rows need; only the first may be short
	rows   []flatRow    // the rows' slots and list links, without the vectors
	bySlot map[uint32]int32
	oldest int32 // first row of the list, or noRow
	newest int32 // last row of the list, or noRow
}

// flatTops holds the temporary memory of searches. All Flats share it, because there may be many
// empty ones.
var flatTops = sync.Pool{New: func() any { return new(Top) }}

// flatRow is a row's slot and its links in the list by age.
type flatRow struct {
	slot         uint32
	older, newer int32
}

// NewFlat returns an empty index of vectors of length dim compared by d. It panics unless d is
// valid and dim positive.
func NewFlat(d api.Distance, dim int) *Flat {
	checkDistance(d)
	if dim <= 0 {
		panic(fmt.Sprintf("index: dimension %d is not positive", dim))
	}
	perChunk := max(flatChunkBytes/(4*dim), 1)
	f := &Flat{
		distance: d,
		dim:      dim,
		shift:    uint(bits.Len(uint(perChunk)) - 1),
	}
	f.reset()
	return f
}

func (f *Flat) reset() {
	f.chunks, f.rows = nil, nil
	f.bySlot = nil // a map never shrinks, so drop it when it is empty
	f.oldest, f.newest = noRow, noRow
}

// vector returns a row's vector without copying it.
func (f *Flat) vector(row int32) []float32 {
	i := (int(row) & (1<<f.shift - 1)) * f.dim
	return f.chunks[row>>f.shift][i : i+f.dim : i+f.dim]
}

// Add stores a copy of v under slot. If the slot already has a vector, Add replaces it, and the
// slot keeps its place in the order of insertion. It panics unless v has the index's dimension.
func (f *Flat) Add(slot uint32, v []float32) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.add(slot, v)
}

func (f *Flat) add(slot uint32, v []float32) {
	if len(v) != f.dim {
		panic(fmt.Sprintf("index: vector of length %d added to an index of dimension %d", len(v), f.dim))
	}
	row, ok := f.bySlot[slot]
	if !ok {
		row = f.append(slot)
	}
	copy(f.vector(row), v)
}

// Change is one change of a Flat.
type Change struct {
	Slot   uint32
	Vector []float32 // must have the index's dimension; nil removes the slot's vector
}

// Apply makes several changes in order. Searches see all of them or none.
func (f *Flat) Apply(changes []Change) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range changes {
		if c.Vector == nil {
			f.remove(c.Slot)
		} else {
			f.add(c.Slot, c.Vector)
		}
	}
}

// append adds a row for slot and returns its number. The caller must set the row's vector.
func (f *Flat) append(slot uint32) int32 {
	row := int32(len(f.rows))
	f.makeRoom(int(row))
	f.rows = append(f.rows, flatRow{slot: slot, older: f.newest, newer: noRow})
	f.setNewer(f.newest, row)
	f.newest = row
	if f.bySlot == nil {
		f.bySlot = map[uint32]int32{}
	}
	f.bySlot[slot] = row
	return row
}

// makeRoom allocates the memory for the row after the last one. The first chunk grows in small
// steps, because a server may have thousands of indexes with a few vectors each.
func (f *Flat) makeRoom(row int) {
	chunk := row >> f.shift
	if chunk > 0 {
		if chunk == len(f.chunks) {
			f.chunks = append(f.chunks, make([]float32, f.dim<<f.shift))
		}
		return
	}

	if f.chunks == nil {
		f.chunks = make([][]float32, 1)
	}
	if row*f.dim < len(f.chunks[0]) {
		return
	}
	rows := min(row+1+row/4, 1<<f.shift)
	grown := make([]float32, rows*f.dim)
	copy(grown, f.chunks[0])
	f.chunks[0] = grown
}

// Remove deletes the vector of slot, and reports whether there was one.
func (f *Flat) Remove(slot uint32) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.remove(slot)
}

func (f *Flat) remove(slot uint32) bool {
	row, ok := f.bySlot[slot]
	if !ok {
		return false
	}
	if len(f.rows) == 1 {
		f.reset()
		return true
	}
	delete(f.bySlot, slot)
	gone := f.rows[row]
	f.setNewer(gone.older, gone.newer)
	f.setOlder(gone.newer, gone.older)

	last := int32(len(f.rows) - 1)
	if row != last {
		moved := f.rows[last]
		copy(f.vector(row), f.vector(last))
		f.rows[row] = moved
		f.bySlot[moved.slot] = row
		f.setNewer(moved.older, row)
		f.setOlder(moved.newer, row)
	}
	f.rows = f.rows[:last]
	f.shrink()
	return true
}

// setNewer and setOlder set one link of a row. If the row is noRow, they set the matching end of
// the list instead.
func (f *Flat) setNewer(row, newer int32) {
	if row == noRow {
		f.oldest = newer
	} else {
		f.rows[row].newer = newer
	}
}

func (f *Flat) setOlder(row, older int32) {
	if row == noRow {
		f.newest = older
	} else {
		f.rows[row].older = older
	}
}

// shrink frees memory that the rows no longer need. It keeps one empty chunk. Otherwise an index
// whose length varies around a multiple of the chunk size would allocate at every other change.
func (f *Flat) shrink() {
	needed := (len(f.rows) + 1<<f.shift - 1) >> f.shift
	if n := len(f.chunks); n > needed+1 {
		f.chunks[n-1] = nil
		f.chunks = f.chunks[:n-1]
	}
	if cap(f.rows) > 4*len(f.rows)+64 {
		f.rows = slices.Clone(f.rows)
	}
}

// Vector appends the vector of slot to dst and reports whether there is one.
func (f *Flat) Vector(slot uint32, dst []float32) ([]float32, bool) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	row, ok := f.bySlot[slot]
	if !ok {
		return dst, false
	}
	return append(dst, f.vector(row)...), true
}

// Each calls fn for each of the slots with its vector, or with nil if the slot has none. Changes
// wait meanwhile. fn must not call the index or keep the vector.
func (f *Flat) Each(slots []uint32, fn func(i int, v []float32)) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for i, slot := range slots {
		if row, ok := f.bySlot[slot]; ok {
			fn(i, f.vector(row))
		} else {
			fn(i, nil)
		}
	}
}

// Len returns the number of vectors.
func (f *Flat) Len() int {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return len(f.rows)
}

// MemoryBytes returns the approximate size of the index in memory.
func (f *Flat) MemoryBytes() int64 {
	const rowBytes = 12
	f.mu.RLock()
	defer f.mu.RUnlock()
	if len(f.chunks) == 0 {
		return 0
	}

	components := len(f.chunks[0]) + (len(f.chunks)-1)*(f.dim<<f.shift)
	return int64(4*components + cap(f.rows)*rowBytes + len(f.rows)*flatRowOverhead)
}

// Search appends to dst the k vectors that are nearest to q, nearest first. If allow is not nil,
// Search considers only slots for which allow returns true. allow and ties must not call the index.
// Distances are those of FiniteDistanceFunc. Search panics unless q has the index's dimension.
func (f *Flat) Search(dst []Neighbor, q []float32, k int, allow func(slot uint32) bool, ties Ties) []Neighbor {
	if len(q) != f.dim {
		panic(fmt.Sprintf("index: query of length %d to an index of dimension %d", len(q), f.dim))
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	if len(f.rows) == 0 {
		return dst
	}
	top := flatTops.Get().(*Top)
	defer flatTops.Put(top)
	top.ResetTies(min(k, len(f.rows)), ties)
	step := min(flatStepRows, 1<<f.shift)
	for first := 0; first < len(f.rows); first += step {
		rows := f.rows[first:min(first+step, len(f.rows))]
		begin := (first & (1<<f.shift - 1)) * f.dim
		vectors := f.chunks[first>>f.shift][begin:][:len(rows)*f.dim]
		if allow == nil {
			f.scan(top, q, rows, vectors)
		} else {
			f.scanAllowed(top, q, rows, vectors, allow)
		}
	}
	return top.AppendSorted(dst)
}

// flatStepRows is how many rows a search compares at a time. Like the number of rows in a chunk it
// is a power of two, so that no step crosses the end of a chunk.
const flatStepRows = 256

// scan offers rows to top. vectors holds their vectors, one after the other.
func (f *Flat) scan(top *Top, q []float32, rows []flatRow, vectors []float32) {
	var distances [flatStepRows]float32
	Scan(f.distance, distances[:], q, vectors)
	f.offer(top, q, rows, vectors, everyRow[:len(rows)], distances[:])
}

// everyRow contains the indexes of all rows of a step.
var everyRow = func() (all [flatStepRows]uint32) {
	for i := range all {
		all[i] = uint32(i)
	}
	return all
}()

// scanAllowed does the same as scan, but only for slots for which allow returns true.
func (f *Flat) scanAllowed(top *Top, q []float32, rows []flatRow, vectors []float32, allow func(slot uint32) bool) {
	var distances [flatStepRows]float32
	var allowed [flatStepRows]uint32 // indexes into rows
	n := 0
	for i, row := range rows {
		if allow(row.slot) {
			allowed[n] = uint32(i)
			n++
		}
	}
	Distances(f.distance, distances[:], q, vectors, allowed[:n])
	f.offer(top, q, rows, vectors, allowed[:n], distances[:])
}

// offer offers the rows with the given indexes to top. distances has an element for each index.
func (f *Flat) offer(top *Top, q []float32, rows []flatRow, vectors []float32, indexes []uint32, distances []float32) {
	worst := top.Worst().Distance
	for i, d := range distances[:len(indexes)] {
		if d > worst && d <= math.MaxFloat32 { // an infinite distance may be an overflow
			continue
		}
		at := int(indexes[i])
		top.Offer(Neighbor{Slot: rows[at].slot, Distance: finite(f.distance, d, q, vectors[at*len(q):][:len(q)])})
		worst = top.Worst().Distance
	}
}

// AppendSlots appends up to limit slots to dst in the order of insertion, starting with the oldest.
func (f *Flat) AppendSlots(dst []uint32, limit int) []uint32 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for row := f.oldest; row != noRow && limit > 0; limit-- {
		dst = append(dst, f.rows[row].slot)
		row = f.rows[row].newer
	}
	return dst
}
