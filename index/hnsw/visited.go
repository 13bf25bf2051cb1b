package hnsw

import "slices"

// visited is the set of slots that a walk has met. It also lists them in the order in which the
// walk met them. Each step of a walk scores the end of this list, and reset uses the list to clear
// a large set quickly.
type visited struct {
	words []uint64
	met   []uint32
	// unlisted means that words may have slots that met lacks. It stays set if a memory fault ends a
	// walk inside a kernel (see Graph.guard).
	unlisted bool
}

// clearRatio is how many words Go's function clear can erase in the time that reset needs to erase
// the word of one slot in met.
const clearRatio = 8

// reset empties the set and makes room for the slots below limit.
func (v *visited) reset(limit uint32) {
	if clearRatio*len(v.met) < len(v.words) && !v.unlisted {
		for _, slot := range v.met {
			v.words[slot/64] = 0
		}
	} else {
		clear(v.words)
	}
	v.met, v.unlisted = v.met[:0], false
	n := (int(limit) + 63) / 64
	if n > cap(v.words) {
		v.words = make([]uint64, n+n/8) // extra room, so that searches in a growing graph do not all allocate
	}
	v.words = v.words[:n]
}

// add adds a slot. It reports false if the slot was already in the set.
func (v *visited) add(slot uint32) bool {
	w := &v.words[slot/64]
	bit := uint64(1) << (slot % 64)
	if *w&bit != 0 {
		return false
	}
	*w |= bit
	v.met = append(v.met, slot)
	return true
}

// addLinks adds the links of a row that are below limit. It returns the links that were not in the
// set before. The result is valid until reset.
func (v *visited) addLinks(row []uint32, limit uint32, f fetcher) []uint32 {
	n := len(v.met)
	v.met = slices.Grow(v.met, len(row))
	v.met = v.met[:n+visitLinks(row, v.words, limit, v.met[n:n+len(row)], f)]
	return v.met[n:]
}

// addVisible adds the links of a row that are below limit and whose bits in shown are set. It
// appends to dst the links that were not in the set before.
func (v *visited) addVisible(dst, row []uint32, shown []uint64, limit uint32, f fetcher) []uint32 {
	n := len(v.met)
	v.met = slices.Grow(v.met, len(row))
	v.met = v.met[:n+visitVisible(row, v.words, shown, limit, v.met[n:n+len(row)], f)]
	return append(dst, v.met[n:]...)
}
