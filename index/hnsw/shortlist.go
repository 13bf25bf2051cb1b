package hnsw

import (
	"math"
	"math/bits"
	"slices"

	"github.com/vectord/vectord/index/quant"
)

// shortlist keeps the keys of the best rows that a scan of blocks has met. Unlike a candidateList,
// it is not sorted: it grows until it is full, and then drops its worse part.
type shortlist struct {
	keys   []uint64
	wanted int
	limit  int32 // higher scores are of no use
}

// reset empties the list, and makes it keep the given number of keys, at least 1.
func (l *shortlist) reset(wanted int) {
	l.keys, l.wanted, l.limit = slices.Grow(l.keys[:0], 2*wanted+quant.BlockRows), wanted, math.MaxInt32
}

// compare adds the near rows of a block. The keys get the given ids as their slots.
func (l *shortlist) compare(w *worker, block, operand []byte, ids []uint32) {
	near := w.of.blocks.Compare(&w.blockScores, block, operand, l.limit)
	keys := l.keys
	for near &= 1<<len(ids) - 1; near != 0; near &= near - 1 {
		i := bits.TrailingZeros64(near) % quant.BlockRows
		keys = append(keys, key(w.blockScores[i], ids[i]))
	}
	l.keys = keys
	if len(keys) >= 2*l.wanted {
		l.best()
	}
}

// best drops all keys but the wanted number, and returns these in any order.
func (l *shortlist) best() []uint64 {
	if len(l.keys) > l.wanted {
		selectKey(l.keys, l.wanted-1)
		l.keys = l.keys[:l.wanted]
		l.limit = keyDistance(l.keys[l.wanted-1])
	}
	return l.keys
}

// fewKeys are sorted by insertion.
const fewKeys = 6

// sortKeys sorts distinct keys. For a hundred of them it is faster than slices.Sort, because its
// inner loops have no branch that the processor could mispredict.
func sortKeys(keys []uint64) {
	for len(keys) > fewKeys {
		at := partitionKeys(keys)
		sortKeys(keys[:at])
		keys = keys[at:]
	}
	for i := 1; i < len(keys); i++ {
		for j := i; j > 0; j-- {
			keys[j-1], keys[j] = min(keys[j-1], keys[j]), max(keys[j-1], keys[j])
		}
	}
}

// selectKey moves the key that belongs at position k there, with all lower keys before it. The keys
// must be distinct.
func selectKey(keys []uint64, k int) {
	for len(keys) > fewKeys {
		if at := partitionKeys(keys); k < at {
			keys = keys[:at]
		} else {
			keys, k = keys[at:], k-at
		}
	}
	sortKeys(keys)
}

// partitionKeys moves the keys below the median of three of them to the front, and returns their
// number. Neither part is empty.
func partitionKeys(keys []uint64) (lower int) {
	a, b, c := keys[0], keys[len(keys)/2], keys[len(keys)-1]
	pivot := max(min(a, b), min(max(a, b), c))
	for i, k := range keys {
		keys[i], keys[lower] = keys[lower], k
		_, less := bits.Sub64(k, pivot, 0)
		lower += int(less)
	}
	return lower
}
