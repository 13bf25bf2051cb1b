// Package postings keeps the postings of a payload field: for each term, the set of slots that have
// it. The terms are sorted.
//
// The package only handles slots, terms and bitmaps. The caller decides which terms a payload has
// and which terms a filter selects.
package postings

import (
	"slices"

	"github.com/RoaringBitmap/roaring/v2"
	"github.com/tidwall/btree"
)

// Postings map terms to sets of slots. They sort terms by their bytes. Use New to create them.
//
// Any number of goroutines may read them at once, as long as none changes them.
type Postings struct {
	terms    btree.Map[string, Slots]
	postings int   // pairs of a term and a slot
	bytes    int64 // estimated
}

// New returns empty postings.
func New() *Postings { return new(Postings) }

// Slots is the set of slots of a term. It is never empty, because Postings drop terms without
// slots. A term that only one slot has, such as an id, needs no memory besides its entry in the
// map.
type Slots struct {
	one  uint32     // the only slot; used if the field more is nil
	more *moreSlots // two or more slots
}

// moreSlots is a sorted list of up to fewSlotsMax slots, or else a bitmap.
type moreSlots struct {
	few  []uint32        // sorted; nil if the set is a bitmap
	many *roaring.Bitmap // nil if the set is a list
}

const (
	fewSlotsMax = 32

	// Estimated sizes in bytes. termBytes is a term's entry in the map: its string header, its
	// Slots, and the slack of half-full nodes. moreBytes is a moreSlots and its allocation
	// overhead.
	termBytes = 64
	moreBytes = 48
)

// Count returns the number of slots.
func (s Slots) Count() int {
	switch {
	case s.more == nil:
		return 1
	case s.more.many != nil:
		return int(s.more.many.GetCardinality())
	}
	return len(s.more.few)
}

// Contains reports whether the slot is in the set.
func (s Slots) Contains(slot uint32) bool {
	switch {
	case s.more == nil:
		return s.one == slot
	case s.more.many != nil:
		return s.more.many.Contains(slot)
	}
	_, ok := slices.BinarySearch(s.more.few, slot)
	return ok
}

// AppendTo appends the slots to dst in ascending order.
func (s Slots) AppendTo(dst []uint32) []uint32 {
	switch {
	case s.more == nil:
		return append(dst, s.one)
	case s.more.many != nil:
		n := len(dst)
		dst = slices.Grow(dst, s.Count())[:n+s.Count()]
		s.more.many.ManyIterator().NextMany(dst[n:])
		return dst
	}
	return append(dst, s.more.few...)
}

// In returns the slots that are also in b, in ascending order.
func (s Slots) In(b *roaring.Bitmap) []uint32 {
	if s.more != nil && s.more.many != nil {
		return roaring.And(s.more.many, b).ToArray()
	}
	return slices.DeleteFunc(s.AppendTo(nil), func(slot uint32) bool { return !b.Contains(slot) })
}

// CountIn returns how many of the slots are in the bitmap.
func (s Slots) CountIn(b *roaring.Bitmap) int {
	switch {
	case s.more == nil:
		if b.Contains(s.one) {
			return 1
		}
		return 0
	case s.more.many != nil:
		return int(s.more.many.AndCardinality(b))
	}
	n := 0
	for _, slot := range s.more.few {
		if b.Contains(slot) {
			n++
		}
	}
	return n
}

func (s Slots) memoryBytes() int64 {
	switch {
	case s.more == nil:
		return 0
	case s.more.many != nil:
		return moreBytes + int64(s.more.many.GetSizeInBytes())
	}
	return moreBytes + 4*int64(cap(s.more.few))
}

// slotsOf returns a set with copies of the given slots. There must be at least one slot, and the
// slots must ascend.
func slotsOf(slots []uint32) Slots {
	switch {
	case len(slots) == 1:
		return Slots{one: slots[0]}
	case len(slots) <= fewSlotsMax:
		return Slots{more: &moreSlots{few: slices.Clone(slots)}}
	}
	many := roaring.BitmapOf(slots...)
	many.RunOptimize()
	return Slots{more: &moreSlots{many: many}}
}

// with adds slot and returns the changed set. It also reports whether the slot was new.
func (s Slots) with(slot uint32) (_ Slots, added bool) {
	switch {
	case s.more == nil && s.one == slot:
		return s, false
	case s.more == nil:
		return Slots{more: &moreSlots{few: []uint32{min(s.one, slot), max(s.one, slot)}}}, true
	case s.more.many != nil:
		return s, s.more.many.CheckedAdd(slot)
	}
	at, ok := slices.BinarySearch(s.more.few, slot)
	if ok {
		return s, false
	}
	s.more.few = slices.Insert(s.more.few, at, slot)
	if len(s.more.few) > fewSlotsMax {
		s.more.few, s.more.many = nil, roaring.BitmapOf(s.more.few...)
	}
	return s, true
}

// without removes slot and returns the changed set. It also reports whether the slot was in the
// set. If the set had only this slot, the caller must drop the set.
func (s Slots) without(slot uint32) (_ Slots, removed bool) {
	switch {
	case s.more == nil:
		return s, s.one == slot
	case s.more.many != nil:
		if !s.more.many.CheckedRemove(slot) {
			return s, false
		}
		// Convert at half the limit, so that adding and removing one slot does not convert back and
		// forth.
		if n := s.more.many.GetCardinality(); n <= fewSlotsMax/2 {
			s.more.few, s.more.many = s.more.many.ToArray(), nil
		}
		return s, true
	}
	at, ok := slices.BinarySearch(s.more.few, slot)
	if !ok {
		return s, false
	}
	s.more.few = slices.Delete(s.more.few, at, at+1)
	if len(s.more.few) == 1 {
		return Slots{one: s.more.few[0]}, true
	}
	return s, true
}

// Add adds the slot to the term's set, unless it is already there.
func (p *Postings) Add(term string, slot uint32) {
	old, ok := p.terms.Get(term)
	if !ok {
		p.terms.Set(term, Slots{one: slot})
		p.postings++
		p.bytes += termBytes + int64(len(term))
		return
	}
	before := old.memoryBytes()
	changed, added := old.with(slot)
	if !added {
		return
	}
	if changed != old {
		p.terms.Set(term, changed)
	}
	p.postings++
	p.bytes += changed.memoryBytes() - before
}

// Remove removes the slot from the term's set, if it is there.
func (p *Postings) Remove(term string, slot uint32) {
	old, ok := p.terms.Get(term)
	if !ok {
		return
	}
	before := old.memoryBytes()
	changed, removed := old.without(slot)
	if !removed {
		return
	}
	p.postings--
	if old.more == nil {
		p.terms.Delete(term)
		p.bytes -= termBytes + int64(len(term))
		return
	}
	if changed != old {
		p.terms.Set(term, changed)
	}
	p.bytes += changed.memoryBytes() - before
}

// Loader fills new postings with pairs of a term and a slot. The pairs must ascend by term, and
// then by slot. A Loader is faster than Postings.Add. Its method Done returns the postings.
type Loader struct {
	postings *Postings
	term     string
	slots    []uint32
}

// NewLoader returns a loader for new postings.
func NewLoader() *Loader { return &Loader{postings: New()} }

// Add adds the next pair. It copies the term.
func (l *Loader) Add(term []byte, slot uint32) {
	if len(l.slots) > 0 && l.term != string(term) {
		l.flush()
	}
	if len(l.slots) == 0 {
		l.term = string(term)
	}
	l.slots = append(l.slots, slot)
}

func (l *Loader) flush() {
	s := slotsOf(l.slots)
	l.postings.terms.Load(l.term, s)
	l.postings.postings += len(l.slots)
	l.postings.bytes += termBytes + int64(len(l.term)) + s.memoryBytes()
	l.slots = l.slots[:0]
}

// Done returns the postings. The loader must not be used afterwards.
func (l *Loader) Done() *Postings {
	if len(l.slots) > 0 {
		l.flush()
	}
	return l.postings
}

// Len returns the number of pairs of a term and a slot.
func (p *Postings) Len() int { return p.postings }

// MemoryBytes returns the estimated size of the postings on the heap.
func (p *Postings) MemoryBytes() int64 { return p.bytes }

// Count returns how many slots have the term.
func (p *Postings) Count(term string) int {
	s, ok := p.terms.Get(term)
	if !ok {
		return 0
	}
	return s.Count()
}

// Get returns the slots that have a term; ok is false if there are none. The result is valid until
// the next change.
func (p *Postings) Get(term string) (s Slots, ok bool) { return p.terms.Get(term) }

// Of builds a new bitmap of the slots that have any of the terms.
func (p *Postings) Of(terms ...string) *roaring.Bitmap {
	var g gatherer
	for _, term := range terms {
		if s, ok := p.terms.Get(term); ok {
			g.add(s)
		}
	}
	return g.bitmap()
}

// Range contains the terms from From up to, but not including, To. If To is empty, there is no
// upper limit.
type Range struct{ From, To string }

// OfRanges returns a new bitmap of the slots that have a term in any of the ranges.
func (p *Postings) OfRanges(ranges []Range) *roaring.Bitmap {
	var g gatherer
	for _, r := range ranges {
		p.Ascend(r.From, r.To, func(_ string, s Slots) bool {
			g.add(s)
			return true
		})
	}
	return g.bitmap()
}

// OfRange is like OfRanges for one range. It gives up if the range has more than termsMax terms.
func (p *Postings) OfRange(r Range, termsMax int) (slots *roaring.Bitmap, ok bool) {
	var g gatherer
	terms := 0
	p.Ascend(r.From, r.To, func(_ string, s Slots) bool {
		g.add(s)
		terms++
		return terms <= termsMax
	})

	if terms > termsMax {
		return nil, false
	}
	return g.bitmap(), true
}

// Ascend calls fn with each term in [from, to) and its slots, in ascending order, until fn returns
// false. If to is empty, there is no upper limit. fn must not change the postings.
func (p *Postings) Ascend(from, to string, fn func(term string, s Slots) bool) {
	p.terms.Ascend(from, func(term string, s Slots) bool {
		return (to == "" || term < to) && fn(term, s)
	})
}

// Descend does the same as Ascend, but in descending order.
func (p *Postings) Descend(from, to string, fn func(term string, s Slots) bool) {
	each := func(term string, s Slots) bool {
		if to != "" && term >= to {
			return true // skip the upper limit, which is not in the range
		}
		return term >= from && fn(term, s)
	}
	if to == "" {
		p.terms.Reverse(each)
		return
	}
	p.terms.Descend(to, each)
}

// gatherer builds the union of sets. The method add only collects the slots of small sets in a
// slice. The method bitmap then adds them all at once, because adding them one by one in arbitrary
// order is slow.
type gatherer struct {
	slots []uint32
	many  []*roaring.Bitmap
}

// denseSlots is a threshold: with at least that many slots, gatherer.bitmap first sets their bits
// in a plain array, and then converts the array to a roaring bitmap.
const denseSlots = 4096

func (g *gatherer) add(s Slots) {
	if s.more != nil && s.more.many != nil {
		g.many = append(g.many, s.more.many)
		return
	}
	g.slots = s.AppendTo(g.slots)
}

func (g *gatherer) bitmap() *roaring.Bitmap {
	var b *roaring.Bitmap
	if len(g.slots) < denseSlots {
		b = roaring.BitmapOf(g.slots...)
	} else {
		words := make([]uint64, slices.Max(g.slots)/64+1)
		for _, slot := range g.slots {
			words[slot/64] |= 1 << (slot % 64)
		}
		b = roaring.FromDense(words, false)
	}
	for _, many := range g.many {
		b.Or(many)
	}
	return b
}
