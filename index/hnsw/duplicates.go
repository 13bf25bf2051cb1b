package hnsw

import (
	"bytes"
	"math"
	"math/bits"
	"slices"
	"sync/atomic"

	"github.com/vectord/vectord/index"
)

// Many points may have the same vector: placeholders of zeros, texts stored again, ratings with few
// values. As separate nodes they would trap searches. If they lie near the middle of the data, they
// are nearer to a query than nearly everything else, fill the candidate list of the search, and
// link only to each other.
//
// So the graph keeps only nodesPerCode ordinary nodes with the same code (quantized vector). Each
// further node with that code becomes a duplicate of one of these nodes. That node is called the
// duplicate's original. No link leads to a duplicate. When a walk has met an original, unfold adds
// its duplicates, which are at the same distance. Scans compare the codes of duplicates like any
// others.
//
// The duplicates of an original form a linked list in arena.nextDuplicate. Changing the list
// requires the original's lock. A duplicate has one link, which leads to its original.

// nodesPerCode is more than one, so that a few copies of a vector, which ordinary data often has,
// need no special treatment by filtered searches (see showOriginals).
const nodesPerCode = 4

func (a *arena) isDuplicate(slot uint32) bool {
	return atomic.LoadUint64(&a.duplicates[slot/64])>>(slot%64)&1 != 0
}

// makeDuplicate makes a node a duplicate if at least nodesPerCode live nodes have the same code. It
// looks for them in the code table, because a walk may miss them: by dot product, all longer
// vectors in the same direction are nearer to a short vector than its copies. It reports false if
// there are too few such nodes, or if the chosen one has been deleted meanwhile.
func (s *searcher) makeDuplicate(slot uint32, level int) bool {
	a := s.arena
	s.findCopies(a.code(slot))
	if len(s.slots) < nodesPerCode {
		return false
	}
	// Choose pseudorandomly, so that the lists have similar lengths.
	original := s.slots[splitmix64(uint64(slot))%uint64(len(s.slots))]
	a.lock(original)
	defer a.unlock(original)
	if a.isDead(original) {
		return false
	}
	setLinks(a.links(slot, 0), []uint32{original})
	for l := 1; l <= level; l++ {
		setLinks(a.links(slot, l), nil)
	}
	a.setDuplicate(slot)
	s.graph.duplicates.Add(1)
	atomic.StoreUint32(&a.nextDuplicate[slot], atomic.LoadUint32(&a.nextDuplicate[original]))
	atomic.StoreUint32(&a.nextDuplicate[original], slot+1)
	return true
}

func (a *arena) setDuplicate(slot uint32) {
	atomic.OrUint32(&a.states[slot], duplicate)
	atomic.OrUint64(&a.duplicates[slot/64], 1<<(slot%64))
}

func (a *arena) clearDuplicate(slot uint32) {
	atomic.AndUint32(&a.states[slot], ^uint32(duplicate))
	atomic.AndUint64(&a.duplicates[slot/64], ^(1 << (slot % 64)))
}

// unfold adds the duplicates of the nodes in the candidate list, if these duplicates may be among
// the nodes to return. Usually goal.depth nodes are enough. But if codes cannot rank the nodes, it
// keeps plausibleMax times as many, as appendResults does.
func (s *searcher) unfold() {
	a := s.arena
	s.keys = s.keys[:0]
	visible, same := 0, int32(math.MaxInt32) // codes cannot distinguish distances up to same from the k-th best
	for _, k := range s.candidates.keys {
		slot, own := keySlot(k), s.mayHideQuery(k)
		nodesUntil, duplicatesUntil := s.goal.depth, s.goal.depth // limits of visible
		if own || s.certain > 0 && keyDistance(k) <= same {
			nodesUntil *= plausibleMax
			if own || a.duplicatesDiffer(slot) {
				duplicatesUntil = nodesUntil
			}
		}
		if visible >= nodesUntil {
			continue // enough nodes are at least as near
		}
		s.keys = append(s.keys, k&^expandedBit)
		if !s.see.hides(slot) {
			visible++
		}
		for next := atomic.LoadUint32(&a.nextDuplicate[slot]); next != 0 && visible < duplicatesUntil; next = atomic.LoadUint32(&a.nextDuplicate[next-1]) {
			if slot := next - 1; slot < s.limit && !s.see.hides(slot) {
				s.keys = append(s.keys, key(keyDistance(k), slot))
				visible++
			}
		}
		if visible >= s.certain && same == math.MaxInt32 {
			same = indistinct(s.graph.codec, &s.query, keyDistance(k), wideDoubtShare)
		}
	}
	slices.Sort(s.keys)
	s.keys = slices.Compact(s.keys) // while Unlink moves a list, two nodes may share it
	s.candidates.keys = s.keys
}

// duplicatesDiffer reports whether one of a node's newest duplicates has another vector than the
// node. Equal vectors have the same quantization error, and different ones hardly ever do.
func (a *arena) duplicatesDiffer(slot uint32) bool {
	const compared = 8
	next := atomic.LoadUint32(&a.nextDuplicate[slot])
	for range compared {
		if next == 0 {
			break
		}
		if a.losses[next-1] != a.losses[slot] {
			return true
		}
		next = atomic.LoadUint32(&a.nextDuplicate[next-1])
	}
	return false
}

// mayHideQuery reports whether a node has the query's own code, and its duplicates may have
// different vectors. Any of them may be the query itself, and only their full vectors show which
// one.
func (s *searcher) mayHideQuery(k uint64) bool {
	return s.certain > 0 && s.own != nil && bytes.Equal(s.arena.code(keySlot(k)), s.own) &&
		s.graph.codec.Doubt(&s.query, keyDistance(k)) > 0
}

// showOriginals removes the duplicates from the shown nodes and adds their originals instead,
// because no link leads to a duplicate.
func (s *searcher) showOriginals(shown []uint64) {
	a := s.arena
	for i := range shown {
		for duplicates := shown[i] & atomic.LoadUint64(&a.duplicates[i]); duplicates != 0; duplicates &= duplicates - 1 {
			slot := uint32(64*i + bits.TrailingZeros64(duplicates))
			shown[i] &^= duplicates & -duplicates
			if original := atomic.LoadUint32(&a.links(slot, 0)[0]); original < s.limit {
				shown[original/64] |= 1 << (original % 64)
			}
		}
	}
}

// repairDuplicates removes the victims, which are the nodes that Unlink will free, from a node's
// list of duplicates. If the node is a victim itself, one of its duplicates replaces it in the
// graph and gets its list.
func (s *searcher) repairDuplicates(slot uint32, victims index.Bitset) {
	a := s.arena
	if a.isDuplicate(slot) || atomic.LoadUint32(&a.nextDuplicate[slot]) == 0 {
		return
	}
	if !victims.Contains(slot) {
		s.dropDuplicates(slot, victims)
		return
	}
	heir := uint32(none)
	for next := atomic.LoadUint32(&a.nextDuplicate[slot]); next != 0; next = atomic.LoadUint32(&a.nextDuplicate[next-1]) {
		switch other := next - 1; {
		case victims.Contains(other):
		case heir != none:
			setLinks(a.links(other, 0), []uint32{heir})
		case a.isDead(other): // deleted after Unlink listed its victims; the next Unlink frees it
			setLinks(a.links(other, 0), nil)
		default:
			heir = other
		}
	}
	if heir == none {
		return
	}
	// Until the victim's slot is free, searches also find the heir in the victim's list. The
	// duplicates after the heir are in both lists.
	s.dropDuplicates(heir, victims)
	a.clearDuplicate(heir)
	s.graph.duplicates.Add(-1)
	setLinks(a.links(heir, 0), nil)
	s.entry = s.graph.entry.Load()
	s.insert(heir, s.graph.level(heir), false)
}

func (s *searcher) dropDuplicates(original uint32, victims index.Bitset) {
	a := s.arena
	a.lock(original)
	defer a.unlock(original)
	last := original
	for next := atomic.LoadUint32(&a.nextDuplicate[original]); next != 0; next = atomic.LoadUint32(&a.nextDuplicate[next-1]) {
		if victims.Contains(next - 1) {
			continue
		}
		atomic.StoreUint32(&a.nextDuplicate[last], next)
		last = next - 1
	}
	atomic.StoreUint32(&a.nextDuplicate[last], 0)
}
