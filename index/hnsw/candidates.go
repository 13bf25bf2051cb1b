package hnsw

import (
	"math"
	"math/bits"
	"slices"
)

// A key describes a node during a walk: its distance, its slot and a flag in one word. Keys sort by
// distance, then by slot.
//
//	bits 63..32  distance, offset so that unsigned order is signed order
//	bits 31..1   slot
//	bit 0        expanded: the walk has followed the node's links
const (
	expandedBit = 1 << iota
	keyShift    = iota
	keySlots    = 1 << (32 - keyShift) // number of slots that a key can distinguish
)

func key(distance int32, slot uint32) uint64 {
	return uint64(uint32(distance)^1<<31)<<32 | uint64(slot)<<keyShift
}

func keySlot(k uint64) uint32 { return uint32(k) >> keyShift }

func keyDistance(k uint64) int32 { return int32(uint32(k>>32) ^ 1<<31) }

// candidateList holds the best keys of a walk, nearest first.
//
// A sorted array is faster than a pair of heaps here. Late in a walk few keys are still inserted,
// the array is in the cache, and the kernels move eight keys at once.
type candidateList struct {
	memory   []uint64 // candidatesFront zeros, then room for collectedMax keys and candidatesBack more
	keys     []uint64
	capacity int
	next     int    // all keys before this position are expanded
	bound    uint64 // only keys less than bound are inserted
}

// The kernels move keys in blocks. They stop at the zeros in front, because no key is less than 0,
// and they may write past the end.
const (
	candidatesFront = 8
	candidatesBack  = 8
)

// reset empties the candidate list and sets its capacity, which must be at least 1.
func (c *candidateList) reset(capacity int) {
	c.capacity, c.next, c.bound = capacity, 0, math.MaxUint64
	if need := candidatesFront + c.collectedMax() + candidatesBack; need > len(c.memory) {
		c.memory = make([]uint64, need)
	}
	c.keys = c.memory[candidatesFront:candidatesFront]
}

// insert adds a key if it is less than bound. The key's slot must not be in the candidate list yet.
// A full candidate list drops its last key, and bound falls to the new last key. insert returns the
// key's position, or a number beyond all positions if it did not add the key.
func (c *candidateList) insert(k uint64) int {
	if k >= c.bound {
		return math.MaxInt
	}
	n := len(c.keys)
	at := c.search(k)
	if n < c.capacity {
		c.keys = c.keys[:n+1]
	}
	copy(c.keys[at+1:], c.keys[at:])
	c.keys[at] = k
	c.next = min(c.next, at)
	if last := len(c.keys) - 1; last == c.capacity-1 {
		c.bound = min(c.bound, c.keys[last])
	}
	return at
}

// cut keeps the first n keys.
func (c *candidateList) cut(n int) { c.keys = c.keys[:n] }

// collect adds a key if it is less than bound. Unlike the method insert, it leaves the keys
// unsorted. The candidate list may grow beyond its capacity, until collect calls the method settle.
// So for most keys, a scan only needs one comparison with bound.
func (c *candidateList) collect(k uint64) {
	if k >= c.bound {
		return
	}
	c.keys = append(c.keys, k)
	if len(c.keys) >= c.collectedMax() {
		c.settle()
	}
}

// collectedMax returns the number of keys at which collect sorts them.
func (c *candidateList) collectedMax() int { return max(2*c.capacity, collectMin) }

// collectMin is the minimum number of keys that collect sorts at a time.
const collectMin = 128

// settle sorts the collected keys and drops those beyond the capacity.
func (c *candidateList) settle() {
	slices.Sort(c.keys)
	if len(c.keys) >= c.capacity {
		c.keys = c.keys[:c.capacity]
		c.bound = c.keys[c.capacity-1]
	}
}

// search returns the number of keys that are less than k. It is a binary search. Each comparison
// only decides whether i grows, which needs no branch that the processor could mispredict. For an
// if statement, the compiler would still emit a branch, because the next load depends on i.
func (c *candidateList) search(k uint64) int {
	i, n := 0, len(c.keys)
	for n > 1 {
		half := n / 2
		_, less := bits.Sub64(c.keys[i+half-1], k, 0)
		i += half & -int(less)
		n -= half
	}
	if n == 1 {
		_, less := bits.Sub64(c.keys[i], k, 0)
		i += int(less)
	}
	return i
}

// peek returns the nearest unexpanded key, or false if there is none.
func (c *candidateList) peek() (uint64, bool) {
	for ; c.next < len(c.keys); c.next++ {
		if k := c.keys[c.next]; k&expandedBit == 0 {
			return k, true
		}
	}
	return 0, false
}

// expand marks the key that peek returned as expanded.
func (c *candidateList) expand() {
	c.keys[c.next] |= expandedBit
	c.next++
}
