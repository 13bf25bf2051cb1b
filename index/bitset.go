package index

import (
	"math/bits"
	"slices"
)

// Bitset is a set of slots with one bit each: slot s is bit s%64 of word s/64. The nil Bitset is
// the empty set. Many goroutines may read it at once, as long as none changes it.
type Bitset []uint64

// Contains reports whether slot is in the set. Slots beyond the last word are not.
func (b Bitset) Contains(slot uint32) bool {
	w := int(slot / 64)
	return w < len(b) && b[w]>>(slot%64)&1 != 0
}

// Set adds slot and returns the set, which has moved in memory if it had to grow.
func (b Bitset) Set(slot uint32) Bitset {
	b = b.Grow(int(slot) + 1)
	b[slot/64] |= 1 << (slot % 64)
	return b
}

// Grow returns the set with room for the slots below n, so that adding these slots does not move
// the set in memory. It never shrinks the set.
func (b Bitset) Grow(n int) Bitset {
	words := (n + 63) / 64
	if words <= len(b) {
		return b
	}
	old := len(b)
	b = slices.Grow(b, words-old)[:words]
	clear(b[old:])
	return b
}

// Clear removes slot.
func (b Bitset) Clear(slot uint32) {
	if w := int(slot / 64); w < len(b) {
		b[w] &^= 1 << (slot % 64)
	}
}

// Count returns the number of slots in the set.
func (b Bitset) Count() int {
	n := 0
	for _, w := range b {
		n += bits.OnesCount64(w)
	}
	return n
}

// AppendSlots appends the slots in the set to dst, in ascending order.
func (b Bitset) AppendSlots(dst []uint32) []uint32 {
	for w, word := range b {
		for ; word != 0; word &= word - 1 {
			dst = append(dst, uint32(64*w+bits.TrailingZeros64(word)))
		}
	}
	return dst
}

// Filter restricts a search to some slots. A nil *Filter allows all slots.
type Filter struct {
	Slots Bitset // must not change until the search returns
	Count int    // number of slots in the set
	// List, if not nil, has the same slots in ascending order. With it, a search among a few slots
	// need not read the whole set.
	List []uint32
}

// AppendSlots appends the slots of the filter to dst, in ascending order. f must not be nil.
func (f *Filter) AppendSlots(dst []uint32) []uint32 {
	if f.List != nil {
		return append(dst, f.List...)
	}
	return f.Slots.AppendSlots(dst)
}

// Allow returns the filter in the form that Flat.Search takes. It returns nil for a nil Filter.
func (f *Filter) Allow() func(slot uint32) bool {
	if f == nil {
		return nil
	}
	return f.Slots.Contains
}
