package shard

import (
	"slices"
	"sync/atomic"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/recall"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/sparse"
	"github.com/vectord/vectord/storage"
)

// Vectors are the vectors of one name in one shard, with their index.
type Vectors struct {
	number uint16
	Dense  *vectorindex.Index // for dense vectors and multivectors, else nil
	sparse *sparse.Index      // for sparse vectors, else nil
	lost   atomic.Uint64      // sparse vectors that were removed, and one if the name was dropped
	Recall recall.Estimate    // only used for dense vectors
	size   vectorSize

	// The changes that Apply has not made to Dense yet, and their slots. Only Apply uses them.
	changes []index.Change
	changed map[uint32]bool
}

func (s *Shard) newVectors(spec *vectorindex.Spec) *Vectors {
	v := &Vectors{number: spec.Number}
	if spec.Kind == api.SparseVector {
		v.sparse = sparse.New()
	} else {
		v.Dense = vectorindex.New(s.Indexing,
			vectorindex.Shard{ID: s.ID, Through: &s.through, Applying: &s.applying, Feed: &s.feed}, spec)
	}
	return v
}

// removals returns how many slots the index has lost so far. If the number changes during a search,
// the search may miss a point that moved.
func (v *Vectors) removals() uint64 {
	if v.Dense != nil {
		return v.lost.Load() + v.Dense.Removals()
	}
	return v.lost.Load()
}

func (v *Vectors) kick() {
	if v.Dense != nil {
		v.Dense.Kick()
	}
}

// VectorsOf returns the vectors with the given number, or nil if their name was dropped.
func (s *Shard) VectorsOf(number uint16) *Vectors {
	for _, v := range *s.vectors.Load() {
		if v.number == number {
			return v
		}
	}
	return nil
}

// indexBytes returns the memory of the index of the vectors with the given number. ok is false if
// their name was dropped, or while they have two graphs.
func (s *Shard) indexBytes(number uint16) (bytes int64, ok bool) {
	switch v := s.VectorsOf(number); {
	case v == nil:
		return 0, false
	case v.sparse != nil:
		return v.sparse.MemoryBytes(), true
	default:
		buffer, graphs := v.Dense.MemoryBytes()
		return buffer + graphs, !v.Dense.Status().Rebuilding
	}
}

// Indexes returns the indexes of dense vectors and multivectors.
func (s *Shard) Indexes() []*vectorindex.Index {
	var all []*vectorindex.Index
	for _, v := range *s.vectors.Load() {
		if v.Dense != nil {
			all = append(all, v.Dense)
		}
	}
	return all
}

// Close frees the memory that the indexes of dense vectors hold outside the Go heap.
func (s *Shard) Close() {
	for _, x := range s.Indexes() {
		x.Close()
	}
}

// bytes returns the approximate size of the vectors, as clients sent them. Multivectors and sparse
// vectors that were loaded at the start count with their size on disk.
func (v *Vectors) bytes(c *schema.Schema) int64 {
	if spec := c.SpecOf(v.number); spec != nil && spec.Kind == api.DenseVector {
		return int64(v.Dense.Waiting()+v.Dense.Indexed()) * int64(4*spec.Dim)
	}
	return v.size.bytes.Load()
}

// vectorSize tracks the approximate bytes of vectors with different lengths. A removed vector
// counts with the mean length.
type vectorSize struct{ bytes, count atomic.Int64 }

// Only Apply calls add and remove.
func (s *vectorSize) add(v *api.Vector) {
	s.bytes.Add(int64(4 * (len(v.Values) + len(v.Indices))))
	s.count.Add(1)
}

func (s *vectorSize) remove() {
	if n := s.count.Load(); n > 0 {
		s.bytes.Add(-s.bytes.Load() / n)
		s.count.Add(-1)
	}
}

func (s *vectorSize) mean() int64 { return s.bytes.Load() / max(s.count.Load(), 1) }

// Drop deletes all rows of the shard. Only Apply calls it.
func (s *Shard) Drop(b *storage.Batch) {
	b.DropShard(s.ID)
	// The store finds the size of its tables by itself, but the rows may also be in logs.
	b.Discard(s.ID, s.payload.Load())
	for _, v := range *s.vectors.Load() {
		b.Discard(s.ID, v.size.bytes.Load())
	}
}

// AddName adds the vectors of a new name, whose number is the highest so far. Only Apply calls it.
func (s *Shard) AddName(spec *vectorindex.Spec) {
	all := append(slices.Clone(*s.vectors.Load()), s.newVectors(spec))
	s.vectors.Store(&all)
}

// DropName removes the vectors of a name. New searches of the name are refused from here on. A
// running search notices that the count of removals has changed, and starts again. Only Apply calls
// DropName. The returned function frees the vectors. It must be called after the change is
// committed.
func (s *Shard) DropName(number uint16) (release func()) {
	dropped := s.VectorsOf(number)
	others := slices.DeleteFunc(slices.Clone(*s.vectors.Load()), func(v *Vectors) bool { return v == dropped })
	s.vectors.Store(&others)
	dropped.lost.Add(1)
	return func() {
		// Some searches may have found the vectors before the drop, but read the count of removals
		// after it was first increased.
		dropped.lost.Add(1)
		s.releaseVectors(dropped)
	}
}

// Release frees the memory and the derived files of a dropped shard.
func (s *Shard) Release() {
	for _, v := range *s.vectors.Load() {
		s.releaseVectors(v)
	}
	s.dropTexts()
	s.columns.Drop()
}

func (s *Shard) releaseVectors(v *Vectors) {
	if v.Dense != nil {
		v.Dense.Drop()
		v.Recall.Close(&s.Sampled)
	}
}

// FollowConfig passes a changed configuration to the indexes.
func (s *Shard) FollowConfig(c *schema.Schema) {
	for _, v := range *s.vectors.Load() {
		// There is no spec if a later command of the batch created the vector name.
		if spec := c.SpecOf(v.number); spec != nil && v.Dense != nil {
			v.Dense.Follow(spec)
			v.Dense.Kick()
		}
	}
}
