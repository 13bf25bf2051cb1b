package relevance

import (
	"slices"

	"github.com/vectord/vectord/index"
)

// postings tell which slots have a word. The zero value is empty. The lock of the Index guards
// them.
//
// Most slots are in a compact segment. The slots that have changed since it was built are in
// layers above it, and each layer hides its slots in all below. Only the top layer changes. So a
// merge can read the others without the lock, while writes go on in a new top layer.
type postings struct {
	merged segment
	frozen []*layer // the oldest first; merges have begun for them
	top    *layer   // nil: nothing has changed
}

// layer has the words of some slots.
type layer struct {
	changed index.Bitset
	words   map[uint32][]Word // of each changed slot that has any
	slots   map[Word][]uint32 // ascending
	count   int               // pairs of a word and a slot
}

// set replaces the words of a slot. It keeps words, which must have no duplicates.
func (p *postings) set(slot uint32, words []Word) {
	isEmpty := p.top == nil && p.frozen == nil && len(p.merged.words) == 0
	if isEmpty && len(words) == 0 {
		return
	}
	if p.top == nil {
		p.top = &layer{words: map[uint32][]Word{}, slots: map[Word][]uint32{}}
	}

	p.top.remove(slot)
	p.top.add(slot, words)
}

func (l *layer) remove(slot uint32) {
	for _, w := range l.words[slot] {
		slots := l.slots[w]
		if len(slots) == 1 {
			delete(l.slots, w)
			continue
		}
		at, _ := slices.BinarySearch(slots, slot)
		l.slots[w] = slices.Delete(slots, at, at+1)
	}

	l.count -= len(l.words[slot])
	delete(l.words, slot)
}

func (l *layer) add(slot uint32, words []Word) {
	l.changed = l.changed.Set(slot)
	if len(words) == 0 {
		return
	}

	for _, w := range words {
		slots := l.slots[w]
		if len(slots) == 0 || slots[len(slots)-1] < slot { // slots ascend until points are deleted
			l.slots[w] = append(slots, slot)
			continue
		}
		at, _ := slices.BinarySearch(slots, slot)
		l.slots[w] = slices.Insert(slots, at, slot)
	}

	l.count += len(words)
	l.words[slot] = words
}

// layers returns all layers, the oldest first.
func (p *postings) layers() []*layer {
	if p.top == nil {
		return p.frozen
	}
	return append(slices.Clip(p.frozen), p.top)
}

// slotsOf returns the ascending slots that have a word and are in a set. The caller owns them.
func (p *postings) slotsOf(w Word, among *index.Filter) []uint32 {
	slots := p.merged.slotsOf(w, among)
	for _, l := range p.layers() {
		var own []uint32
		for _, slot := range l.slots[w] {
			if among.Slots.Contains(slot) {
				own = append(own, slot)
			}
		}
		slots = l.cover(slots, own)
	}
	return slots
}

// cover replaces the layer's slots in a list by own. Both lists ascend, and so does the result,
// which reuses the memory of below.
func (l *layer) cover(below, own []uint32) []uint32 {
	below = slices.DeleteFunc(below, l.changed.Contains)

	// Merge from the end, so that no slot is overwritten before it has moved.
	kept := len(below)
	all := append(below, own...)
	for to := len(all) - 1; len(own) > 0; to-- {
		if last := own[len(own)-1]; kept == 0 || all[kept-1] < last {
			all[to] = last
			own = own[:len(own)-1]
		} else {
			all[to] = all[kept-1]
			kept--
		}
	}
	return all
}

// freeze begins a new top layer. It returns a copy of the postings that no longer changes.
func (p *postings) freeze() postings {
	p.frozen = p.layers()
	p.top = nil
	return *p
}

// replaceFrozen takes the result of a merge in place of all but the top layer.
func (p *postings) replaceFrozen(merged segment) {
	p.merged = merged
	p.frozen = nil
}

// mergeStepWords is how many words a merge handles between two calls of its function next.
const mergeStepWords = 256

// merge returns a segment with all of the frozen postings. It calls next regularly, and stops if
// that returns an error.
func (p *postings) merge(next func() error) (segment, error) {
	old := &p.merged
	if len(p.frozen) == 0 {
		return *old, nil
	}

	var added []Word
	addedBytes := 0
	for _, l := range p.frozen {
		for w := range l.slots {
			added = append(added, w)
		}
		addedBytes += 2 * (l.count + len(l.slots))
	}
	slices.Sort(added)
	words := union(old.words, slices.Compact(added))

	s := segment{
		words:  make([]Word, 0, len(words)),
		ends:   make([]int, 0, len(words)),
		blocks: make([]byte, 0, len(old.blocks)+addedBytes),
	}
	var slots []uint32
	at := 0 // in old.words
	for i, w := range words {
		if i%mergeStepWords == 0 {
			if err := next(); err != nil {
				return segment{}, err
			}
		}

		slots = slots[:0]
		if at < len(old.words) && old.words[at] == w {
			for blocks := old.blocksAt(at); blocks.next(); {
				slots = blocks.appendSlots(slots)
			}
			at++
		}
		for _, l := range p.frozen {
			slots = l.cover(slots, l.slots[w])
		}
		s.add(w, slots)
	}
	return segment{trimmed(s.words), trimmed(s.ends), trimmed(s.blocks)}, nil
}

// union returns the words of two ascending lists in ascending order, each once.
func union(a, b []Word) []Word {
	all := make([]Word, 0, len(a)+len(b))
	for len(a) > 0 && len(b) > 0 {
		least := min(a[0], b[0])
		all = append(all, least)
		if a[0] == least {
			a = a[1:]
		}
		if b[0] == least {
			b = b[1:]
		}
	}
	return append(append(all, a...), b...)
}

// trimmed returns a list without much unused capacity.
func trimmed[T any](list []T) []T {
	if cap(list)-len(list) > len(list)/16 {
		return append(make([]T, 0, len(list)), list...)
	}
	return list
}

// Estimated sizes in a layer, in bytes.
const (
	listBytes    = 64 // an element of a map, whose table has unused places
	postingBytes = 10 // a word of a slot, and a slot of a word in a list that grows in steps
)

// layerBytes returns the estimated size of the layers.
func (p *postings) layerBytes() (bytes int64) {
	add := func(l *layer) {
		bytes += int64(8*cap(l.changed) + listBytes*(len(l.words)+len(l.slots)) + postingBytes*l.count)
	}
	for _, l := range p.frozen {
		add(l)
	}
	if p.top != nil {
		add(p.top)
	}
	return bytes
}
