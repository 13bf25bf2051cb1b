// Package shard keeps a shard of a collection: it changes the points and searches them.
//
// The rows of points are in storage. Shard has the state in memory that is derived from them.
// Writes are in writer.go, reads in read.go and search.go.
package shard

import (
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/index/sparse"

	"sync"
	"sync/atomic"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/storage"
)

// Resources are shared by all shards of a DB.
type Resources struct {
	Store    *storage.Store
	Indexing *vectorindex.Resources
	Metrics  *Metrics
	Columns  *payloadindex.ColumnPool
	Sampled  atomic.Int64 // bytes of the queries kept to measure recall
}

// Shard is a part of a collection: the points whose ids hash to it, and the state in memory that
// their reads need. The rows are in storage, and everything here is derived from them.
type Shard struct {
	*Resources
	ID    uint32
	Group uint32

	slots     slotTable
	allocator allocator // only Apply uses it
	expiry    expiry
	// vectors is ordered by number. Apply replaces the slice when a vector name is added or
	// dropped.
	vectors  atomic.Pointer[[]*Vectors]
	replaced atomic.Uint32 // one more than the number in the last call of ReplaceName
	feed     vectorindex.Feed
	filters  payloadindex.Cache
	columns  payloadindex.Columns
	sizes    sizeCache
	Fields   payloadindex.Indexes
	Points   atomic.Int64
	payload  atomic.Int64 // approximate bytes of all payloads, see Info
	// through is a log index. The state in memory reflects all changes up to this index.
	through atomic.Uint64

	textsOrNil atomic.Pointer[texts] // see the method texts
	// drained is the spec for which WaitingTenants has found nothing since the last batch, or nil.
	drained atomic.Pointer[vectorindex.Spec]

	// Apply takes this lock before it clears the first slot of a batch, and releases it when the
	// indexes have all changes of the batch. If a read notices that a slot has changed, it takes
	// the lock and reads again. So a read never returns half of an update.
	applying sync.RWMutex
	// This is true while Apply holds the lock above. Readers use it to distinguish a deleted point
	// from one that is moving to another slot. A point is deleted if a reader finds, in this order,
	// that its slot is empty, that this field is false, and that the field through has not changed.
	moving atomic.Bool
}

// removals returns how many slots the index of v has lost so far. If the search has a filter,
// removals first waits until no batch is half applied. Without this wait, the count could already
// include a removed slot that the filter still returns. The search would then not notice that the
// slot is gone.
func (s *Shard) removals(v *Vectors, filtered bool) uint64 {
	if filtered {
		s.Fields.RLock()
		defer s.Fields.RUnlock()
	}
	return v.removals()
}

// New returns a shard without points. applied is the index of the last log entry that it has
// applied.
func New(r *Resources, id, group uint32, c *schema.Schema, applied uint64) *Shard {
	s := &Shard{Resources: r, ID: id, Group: group}
	s.through.Store(applied)
	s.filters.Begin(applied)
	all := make([]*Vectors, len(c.Specs))
	for i, spec := range c.Specs {
		all[i] = s.newVectors(spec)
	}
	s.vectors.Store(&all)
	return s
}

// Load loads the shard from storage. files has the names of its derived files.
func (s *Shard) Load(c *schema.Schema, files []string) error {
	live := map[uint16]*roaring.Bitmap{} // by number of the vector name
	for _, spec := range c.Specs {
		live[spec.Number] = roaring.New()
	}
	through := s.through.Load() // lower than the versions of the points if the shard comes from a snapshot
	err := s.Store.ScanSlots(s.ID, func(slot uint32, row storage.SlotRow) error {
		through = max(through, row.Version)
		s.slots.set(slot, slotPoint{row.ID, row.Version})
		s.allocator.load(slot)
		s.Points.Add(1)
		if row.Expires != 0 {
			s.expiry.set(slot, row.Expires)
		}
		s.Fields.Add(slot, row.Vectors...)
		for _, number := range row.Vectors {
			if slots := live[number]; slots != nil {
				slots.Add(slot)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	s.through.Store(through)
	if err := s.loadSizes(live); err != nil {
		return err
	}
	if err := s.Fields.Load(s.Store, s.ID, c.Fields); err != nil {
		return err
	}
	if err := s.loadTexts(files); err != nil {
		return err
	}
	for _, v := range *s.vectors.Load() {
		if v.sparse != nil {
			err = s.Store.ScanSparse(storage.VectorSet{Shard: s.ID, Number: v.number},
				func(slot uint32, indices []uint32, values []float32) error {
					v.sparse.Add(slot, sparse.Vector{Indices: indices, Values: values})
					return nil
				})
		} else {
			err = v.Dense.Load(live[v.number], files)
		}
		if err != nil {
			return err
		}
	}
	for _, spec := range c.Specs {
		s.restoreRecall(spec, live[spec.Number])
	}
	return nil
}

// loadSizes initializes the sizes of the payloads and vectors with their sizes on disk. It gets the
// slots that have vectors, by the number of the vector name.
func (s *Shard) loadSizes(live map[uint16]*roaring.Bitmap) error {
	payloads, err := s.Store.PointBytes(s.ID)
	if err != nil {
		return err
	}
	s.payload.Store(payloads)
	for _, v := range *s.vectors.Load() {
		bytes, err := s.Store.VectorBytes(storage.VectorSet{Shard: s.ID, Number: v.number})
		if err != nil {
			return err
		}
		v.size.bytes.Store(bytes)
		v.size.count.Store(int64(live[v.number].GetCardinality()))
	}
	return nil
}

// Size returns the number of points, including those that have expired and are not removed yet.
func (s *Shard) Size() int { return int(s.Points.Load()) }

// Memory is the memory that a shard takes, in bytes. Graphs are outside the Go heap.
type Memory struct{ Slots, expiry, Fields, Texts, Buffer, Sparse, Graphs int64 }

// Memory returns how much memory the shard takes now.
func (s *Shard) Memory() Memory {
	m := Memory{Slots: s.slots.memoryBytes(), expiry: s.expiry.memoryBytes(), Fields: s.Fields.MemoryBytes(),
		Texts: s.textsOrNil.Load().memoryBytes()}
	m.Fields += s.columns.MemoryBytes()
	for _, v := range *s.vectors.Load() {
		if v.sparse != nil {
			m.Sparse += v.sparse.MemoryBytes()
			continue
		}
		buffer, graphs := v.Dense.MemoryBytes()
		m.Buffer += buffer
		m.Graphs += graphs
	}
	return m
}

// Heap returns the part of the memory that is on the Go heap.
func (m Memory) Heap() int64 { return m.Slots + m.expiry + m.Fields + m.Texts + m.Buffer + m.Sparse }
