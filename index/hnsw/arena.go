package hnsw

import (
	"fmt"
	"math"
	"runtime"
	"sync/atomic"
	"unsafe"

	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/yield"
)

// none marks the end of a row of links that is not full.
const none = math.MaxUint32

// The bits of a slot's state; zero means that the slot is free. Only inserts, Delete, Unlink and
// Load change the bits other than locked.
const (
	locked    = 1 << iota // a writer is changing the node's links
	occupied              // the slot is taken
	linked                // Insert has finished
	dead                  // deleted; mirrors the slot's bit in arena.dead, which searches read
	duplicate             // a duplicate, see duplicates.go; mirrors the slot's bit in arena.duplicates
)

// arena is the memory of a graph: flat arrays without pointers, with one row or word for each slot.
// Their addresses never change. When a graph outgrows its arena, it copies everything to a larger
// one. No writer runs during the copy, and running searches finish on the old arena.
//
// Once other goroutines can reach a slot, its links, its state and its bit in dead are accessed
// atomically. Its code and its sketch are written only before that.
type arena struct {
	memory []byte
	slots  uint32      // capacity
	paged  atomic.Bool // code files are mapped over some of the memory

	rowSize    int // bytes of one code
	sketchSize int // bytes of one sketch; 0 if the graph has none
	m          int // links of a node on an upper layer; layer 0 has twice as many

	codes         []byte   // [slots][rowSize]
	sketches      []byte   // [slots][sketchSize] see sketch.go
	base          []uint32 // [slots][2m] links of layer 0
	states        []uint32 // [slots]
	towers        []uint32 // [slots] 1 + index of the row in upper with the node's links on layer 1; 0: no such row
	dead          []uint64 // [slots/64] one bit for each dead node
	duplicates    []uint64 // [slots/64] one bit for each duplicate
	nextDuplicate []uint32 // [slots] 1 + the slot of the next duplicate in the node's list; 0 ends the list
	losses        []uint32 // [slots] quantization errors of the codes as float32 bits, see quant.Bounded
	sums          []uint32 // [slots] checksums of the codes and sketches, see damage.go
	upper         []uint32 // [][m] links of layers 1 and up; the rows of one node are adjacent
}

// slotWords is the number of 32-bit words that a slot takes besides its code and links.
const slotWords = 5

// arenaAlign starts each array on a page of its own, so that codes and link rows span as few cache
// lines as possible.
const arenaAlign = 4096

// newArena reserves an arena with room for the given number of slots. towers is the number of rows
// for links on upper layers.
func newArena(slots uint32, rowSize, sketchSize, m int, towers uint64) (*arena, error) {
	n := uint64(slots)
	sizes := [...]uint64{
		alignFile(n * uint64(rowSize)),
		alignFile(n * uint64(sketchSize)),
		n * uint64(2*m) * 4,
		n * 4,
		n * 4,
		(n + 63) / 64 * 8,
		(n + 63) / 64 * 8,
		n * 4,
		n * 4,
		n * 4,
		towers * uint64(m) * 4,
	}
	var total uint64
	for i, size := range sizes {
		sizes[i] = (size + arenaAlign - 1) &^ (arenaAlign - 1)
		total += sizes[i]
	}
	if total > math.MaxInt {
		return nil, fmt.Errorf("reserve %d bytes for %d slots: more than this machine can address", total, slots)
	}
	memory, err := reserve(int(total))
	if err != nil {
		return nil, err
	}
	a := &arena{memory: memory, slots: slots, rowSize: rowSize, sketchSize: sketchSize, m: m}
	cut := func(i int) []byte {
		b := memory[:sizes[i]:sizes[i]]
		memory = memory[sizes[i]:]
		return b
	}
	a.codes = cut(0)
	a.sketches = cut(1)
	a.base = view[uint32](cut(2))
	a.states = view[uint32](cut(3))
	a.towers = view[uint32](cut(4))
	a.dead = view[uint64](cut(5))
	a.duplicates = view[uint64](cut(6))
	a.nextDuplicate = view[uint32](cut(7))
	a.losses = view[uint32](cut(8))
	a.sums = view[uint32](cut(9))
	a.upper = view[uint32](cut(10))
	return a, nil
}

// hugeBytes is a threshold: an arena asks for huge pages once its codes and links of layer 0 take
// that many bytes. A page has 2 MiB, of which a smaller graph would waste a noticeable part.
const hugeBytes = 16 << 20

// hugeSlots returns how many slots must be in use before an arena asks for huge pages.
func (a *arena) hugeSlots() uint32 { return uint32(hugeBytes / (a.rowSize + 2*a.m*4)) }

// adviseHuge asks for huge pages for the links, and optionally for the codes and sketches. Slots
// below high are in use.
func (a *arena) adviseHuge(high uint32, codes bool) {
	adviseHuge(a.baseBytes(), int(high)*2*a.m*4)
	if !codes {
		return
	}
	adviseHuge(a.codes, int(high)*a.rowSize)
	if a.sketchSize > 0 {
		adviseHuge(a.sketches, int(high)*a.sketchSize)
	}
}

// view returns b, which must be aligned to 8 bytes, as a slice of words.
func view[T uint32 | uint64](b []byte) []T {
	return unsafe.Slice((*T)(unsafe.Pointer(unsafe.SliceData(b))), len(b)/int(unsafe.Sizeof(T(0))))
}

// copyNodes copies the slots below high and the rows of upper links from another arena, without
// codes, sketches and the arrays that Delete changes. towers is the number of these rows. No other
// writer may run.
func (a *arena) copyNodes(old *arena, high uint32, towers uint64) {
	n := int(high)
	copyPaced(a.base, old.base[:n*2*a.m])
	copyPaced(a.towers, old.towers[:n])
	copyPaced(a.duplicates, old.duplicates[:(n+63)/64])
	copyPaced(a.nextDuplicate, old.nextDuplicate[:n])
	copyPaced(a.losses, old.losses[:n])
	copyPaced(a.sums, old.sums[:n])
	copyPaced(a.upper, old.upper[:int(towers)*a.m])
}

// copyStates copies the arrays that Delete changes. No Delete may run.
func (a *arena) copyStates(old *arena, high uint32) {
	copy(a.states, old.states[:high])
	copy(a.dead, old.dead[:(high+63)/64])
}

// copyChunk is how many elements copyPaced copies at a time. The runtime cannot preempt a copy.
const copyChunk = 64 << 10

func copyPaced[T any](dst, src []T) {
	var pace yield.Pace
	for at := 0; at < len(src); at += copyChunk {
		pace.Next()
		copy(dst[at:], src[at:min(at+copyChunk, len(src))])
	}
}

// code returns the row of a slot's quantized vector.
func (a *arena) code(slot uint32) []byte {
	i := int(slot) * a.rowSize
	return a.codes[i : i+a.rowSize : i+a.rowSize]
}

// sketch returns a slot's sketch, which is empty if the graph has none.
func (a *arena) sketch(slot uint32) []byte {
	i := int(slot) * a.sketchSize
	return a.sketches[i : i+a.sketchSize : i+a.sketchSize]
}

// links returns the row of a node's links on a layer. The node must reach that layer.
func (a *arena) links(slot uint32, layer int) []uint32 {
	if layer == 0 {
		i := int(slot) * 2 * a.m
		return a.base[i : i+2*a.m : i+2*a.m]
	}
	i := (int(atomic.LoadUint32(&a.towers[slot])) - 1 + layer - 1) * a.m
	return a.upper[i : i+a.m : i+a.m]
}

// width returns the number of links in a row of the layer.
func (a *arena) width(layer int) int {
	if layer == 0 {
		return 2 * a.m
	}
	return a.m
}

// setLinks writes a row, one atomic store at a time. A concurrent reader may see a mixture of old
// and new links; all of them lead to nodes of the layer.
func setLinks(row, slots []uint32) {
	for i := range row {
		link := uint32(none)
		if i < len(slots) {
			link = slots[i]
		}
		atomic.StoreUint32(&row[i], link)
	}
}

// clearLinks empties a row that no other goroutine can reach.
func clearLinks(row []uint32) {
	for i := range row {
		row[i] = none
	}
}

// addLink adds a link to a row, unless the row contains it. It reports false if the row is full.
// The caller holds the node's lock.
func addLink(row []uint32, slot uint32) bool {
	for i := range row {
		switch atomic.LoadUint32(&row[i]) {
		case slot:
			return true
		case none:
			atomic.StoreUint32(&row[i], slot)
			return true
		}
	}
	return false
}

// appendLinks appends the links of a row.
func appendLinks(dst, row []uint32) []uint32 {
	for i := range row {
		slot := atomic.LoadUint32(&row[i])
		if slot == none {
			break
		}
		dst = append(dst, slot)
	}
	return dst
}

// lockSpins is how often the method lock tries before it yields the processor. Rewriting a row
// takes microseconds.
const lockSpins = 30

// lock keeps other writers from changing a node's links. A writer holds only one such lock at a
// time, so there is no deadlock. Searches do not take this lock.
func (a *arena) lock(slot uint32) {
	state := &a.states[slot]
	for spins := 1; ; spins++ {
		old := atomic.LoadUint32(state)
		if old&locked == 0 && atomic.CompareAndSwapUint32(state, old, old|locked) {
			return
		}
		if spins%lockSpins == 0 {
			runtime.Gosched()
		}
	}
}

func (a *arena) unlock(slot uint32) { atomic.AndUint32(&a.states[slot], ^uint32(locked)) }

// isDead reports whether a node is deleted.
func (a *arena) isDead(slot uint32) bool {
	return atomic.LoadUint64(&a.dead[slot/64])>>(slot%64)&1 != 0
}

// isLive reports whether a node has been inserted completely and not deleted.
func (a *arena) isLive(slot uint32) bool {
	return atomic.LoadUint32(&a.states[slot])&(linked|dead) == linked
}

// visibility tells which nodes a walk may return. The walk also passes through hidden nodes, but
// does not return them.
type visibility struct {
	dead     []uint64     // nil if no node was deleted when the walk began
	allow    index.Bitset // if filtered is true: the nodes that match
	list     []uint32     // if not nil: the same nodes as allow
	filtered bool
}

func (v *visibility) hides(slot uint32) bool {
	if v.dead != nil && atomic.LoadUint64(&v.dead[slot/64])>>(slot%64)&1 != 0 {
		return true
	}
	return v.filtered && !v.allow.Contains(slot)
}

// word returns the visible slots among 64*i to 64*i+63, one bit each.
func (v *visibility) word(i int) uint64 {
	w := ^uint64(0)
	if v.filtered {
		if i >= len(v.allow) {
			return 0
		}
		w = v.allow[i]
	}
	if v.dead != nil {
		w &^= atomic.LoadUint64(&v.dead[i])
	}
	return w
}
