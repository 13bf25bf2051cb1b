// Package sparse is an exact in-memory index for searching sparse vectors by dot product.
//
// This package is not stable: its API may change in any release.
//
// It is an inverted index: each dimension has a posting list with the slots of the vectors that
// have this dimension, and their weights in it. A search processes the lists of the query's
// dimensions in windows of slots. It uses the largest weights of their blocks to skip vectors that
// cannot be among the k best (see searcher).
//
// One goroutine changes the index while many search it. The lists are trees whose nodes are
// replaced and never changed (see list). A search copies the roots of its lists under a read lock,
// a few words for each dimension of the query. Then it reads that snapshot without any lock. The
// snapshot is consistent: it has all weights of a vector or none, and the document frequencies
// match.
//
// So a change only waits for the copying of roots, and never for a search. A search waits for the
// change of at most one vector.
//
// Replaced nodes live until the last search that uses them has ended. Removed postings are deleted
// at once, which takes no longer than adding them; docs/internals/decisions/index.md
// explains why they are not just marked.
package sparse

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	"github.com/vectord/vectord/index"
)

// Vector is a sparse vector: Values[i] is its component in dimension Indices[i]. All other
// dimensions are missing, which is not the same as having the value 0. Indices must ascend
// strictly, and Values must be finite.
type Vector struct {
	Indices []uint32
	Values  []float32
}

// check panics if v has different numbers of indices and values, or if the indices do not ascend.
func (v Vector) check() {
	if len(v.Indices) != len(v.Values) {
		panic(fmt.Sprintf("sparse: vector of %d indices and %d values", len(v.Indices), len(v.Values)))
	}
	for i := 1; i < len(v.Indices); i++ {
		if v.Indices[i-1] >= v.Indices[i] {
			panic(fmt.Sprintf("sparse: index %d of a vector does not come after index %d", v.Indices[i], v.Indices[i-1]))
		}
	}
}

// Index is an inverted index. Only one goroutine at a time may call Add and Remove. Any number of
// goroutines may call the other methods at any time. The index's memory grows with the vectors in
// it and with the highest slot that it has had.
type Index struct {
	searchers sync.Pool // of *searcher

	mu       sync.RWMutex // guards the fields below
	lists    map[uint32]*list
	dims     []string // by slot: dimensions of its vector, see appendDims; "" if the slot has no vector
	n        int      // number of vectors
	postings int
	dimBytes int // total length of the strings in dims
}

// New returns an empty index.
func New() *Index {
	return &Index{
		searchers: sync.Pool{New: func() any { return new(searcher) }},
		lists:     map[uint32]*list{},
	}
}

// Add stores v as the vector of slot, and replaces any existing one. It keeps no reference to v. It
// panics unless the indices of v ascend strictly and there is a value for each.
func (x *Index) Add(slot uint32, v Vector) {
	v.check()
	code := string(appendDims(nil, v.Indices))
	x.mu.Lock()
	defer x.mu.Unlock()
	x.remove(slot)
	for int(slot) >= len(x.dims) {
		x.dims = append(x.dims, "")
	}
	x.dims[slot] = code
	x.n++
	x.postings += len(v.Indices)
	x.dimBytes += len(code)
	for i, dim := range v.Indices {
		l := x.lists[dim]
		if l == nil {
			l = new(list)
			x.lists[dim] = l
		}
		l.insert(posting{slot, v.Values[i]})
	}
}

// Remove deletes the vector of slot, and reports whether there was one.
func (x *Index) Remove(slot uint32) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.remove(slot)
}

func (x *Index) remove(slot uint32) bool {
	if int(slot) >= len(x.dims) || x.dims[slot] == "" {
		return false
	}
	for dim := range dimsOf(x.dims[slot]) {
		l := x.lists[dim]
		l.remove(slot)
		if l.n == 0 {
			delete(x.lists, dim)
		}
		x.postings--
	}
	x.n--
	x.dimBytes -= len(x.dims[slot])
	x.dims[slot] = ""
	if x.n == 0 { // a map never shrinks, so drop it when it is empty
		x.lists, x.dims = map[uint32]*list{}, nil
	}
	return true
}

// appendDims encodes the number of dimensions, and then the difference of each from the previous
// one, all as uvarints. So the code of a vector without dimensions is not empty.
func appendDims(dst []byte, dims []uint32) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(dims)))
	last := uint32(0)
	for _, d := range dims {
		dst = binary.AppendUvarint(dst, uint64(d-last))
		last = d
	}
	return dst
}

// dimsOf yields the dimensions that appendDims has encoded.
func dimsOf(code string) func(yield func(uint32) bool) {
	return func(yield func(uint32) bool) {
		b := []byte(code)
		n, size := binary.Uvarint(b)
		dim := uint32(0)
		for b = b[size:]; n > 0; n-- {
			d, size := binary.Uvarint(b)
			b = b[size:]
			dim += uint32(d)
			if !yield(dim) {
				return
			}
		}
	}
}

// Len returns the number of vectors.
func (x *Index) Len() int {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.n
}

// DF returns the document frequency of a dimension: the number of vectors that have it.
func (x *Index) DF(dim uint32) int {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if l := x.lists[dim]; l != nil {
		return l.n
	}
	return 0
}

// CountIn returns how many of the slots that a filter allows have a vector, and how many of these
// vectors have each of the given dimensions. f must not be nil. Add and Remove wait for it.
func (x *Index) CountIn(f *index.Filter, dims []uint32) (n int, df []int) {
	x.mu.RLock()
	defer x.mu.RUnlock()
	slots := slices.DeleteFunc(f.AppendSlots(nil), func(slot uint32) bool {
		return int(slot) >= len(x.dims) || x.dims[slot] == ""
	})
	df = make([]int, len(dims))
	allow := f.Allow()
	for i, dim := range dims {
		if l := x.lists[dim]; l != nil {
			df[i] = l.countIn(slots, allow)
		}
	}
	return len(slots), df
}

// Sizes that MemoryBytes assumes: for a posting, including its share of the block and the block's
// spare room; for a list, including its place in the map; and for a slot.
const (
	postingBytes = 10
	listBytes    = 136
	slotBytes    = 24
)

// MemoryBytes returns the approximate size of the index in memory.
func (x *Index) MemoryBytes() int64 {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return int64(x.postings)*postingBytes + int64(len(x.lists))*listBytes + int64(len(x.dims))*slotBytes + int64(x.dimBytes)
}
