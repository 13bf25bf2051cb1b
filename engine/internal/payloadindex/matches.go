package payloadindex

import (
	"slices"
	"sync"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/index"
)

// Matches is the set of slots whose points pass a filter, as of a log index. It is immutable. A nil
// *Matches stands for all slots.
//
// A set of few slots is a list, and any other is a bitset. So the time and memory for the points of
// one tenant do not depend on the size of the shard.
type Matches struct {
	Count int
	AsOf  uint64
	// Ahead is set if some of the slots come from a batch that was just being applied. The indexes
	// get these slots only when the batch is complete.
	Ahead bool

	list []uint32 // ascending; nil if the set is in bits
	bits index.Bitset
}

// A set is a list if it has less than 1/listShare of the slots up to its last one.
const listShare = 64

// NewMatches returns the slots of a bitmap as Matches.
func NewMatches(slots *roaring.Bitmap, asOf uint64) *Matches {
	m := &Matches{Count: int(slots.GetCardinality()), AsOf: asOf}
	switch {
	case m.Count == 0:
	case m.Count < int(slots.Maximum()/listShare):
		m.list = slots.ToArray()
	default:
		m.bits = slots.ToDense()
	}
	return m
}

// MatchesOf returns the slots of a bitset as Matches. The bitset must not change afterwards.
func MatchesOf(slots index.Bitset, asOf uint64) *Matches {
	m := &Matches{Count: slots.Count(), AsOf: asOf, bits: slots}
	if m.Count < 64*len(slots)/listShare {
		m.list, m.bits = slots.AppendSlots(nil), nil
	}
	return m
}

// Changed returns a copy of m with some slots added and others removed. m must not be nil.
func (m *Matches) Changed(added, removed []uint32, asOf uint64) *Matches {
	if m.bits == nil {
		slots := roaring.BitmapOf(m.list...)
		slots.AddMany(added)
		slots.AndNot(roaring.BitmapOf(removed...))
		return NewMatches(slots, asOf)
	}
	slots := slices.Clone(m.bits)
	for _, slot := range added {
		slots = slots.Set(slot)
	}
	for _, slot := range removed {
		slots.Clear(slot)
	}
	return MatchesOf(slots, asOf)
}

// AsFilter returns m in the form that indexes take.
func (m *Matches) AsFilter() *index.Filter {
	if m == nil {
		return nil
	}
	return m.filterIn(new(index.Filter))
}

// filterIn fills a filter whose bitset is empty, and returns it.
func (m *Matches) filterIn(f *index.Filter) *index.Filter {
	f.Count, f.List = m.Count, m.list
	if m.list == nil {
		f.Slots = m.bits
		return f
	}
	f.Slots = f.Slots.Grow(int(m.list[len(m.list)-1]) + 1)
	for _, slot := range m.list {
		f.Slots.Set(slot)
	}
	return f
}

// lendable has filters whose bitsets are empty.
var lendable = sync.Pool{New: func() any { return new(index.Filter) }}

// Lend does the same as AsFilter, but allocates no bitset. The filter is valid until the caller
// passes it to Reclaim.
func (m *Matches) Lend() *index.Filter {
	if m == nil || m.list == nil {
		return m.AsFilter()
	}
	return m.filterIn(lendable.Get().(*index.Filter))
}

// Reclaim takes back a result of Matches.Lend.
func Reclaim(f *index.Filter) {
	if f == nil || f.List == nil {
		return
	}
	for _, slot := range f.List {
		f.Slots.Clear(slot)
	}
	f.List = nil
	lendable.Put(f)
}
