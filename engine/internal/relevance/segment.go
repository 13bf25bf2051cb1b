package relevance

import (
	"encoding/binary"
	"slices"

	"github.com/vectord/vectord/index"
)

// segment has the slots of each word in a compact form. It never changes after it is built. The
// zero value is empty.
//
// The slots of a word ascend, and are divided into blocks. All numbers of a block are uvarints:
//
//	last slot · bytes of the other slots · the other slots
//
// Each slot is stored as its distance from the slot before it. The last slot of a block counts from
// the last slot of the block before. So a search among a few slots can skip a block by its first
// two numbers.
type segment struct {
	words  []Word // ascending
	ends   []int  // for each word, where its blocks end
	blocks []byte
}

const blockSlotsMax = 128

// add appends a word that is greater than all others. slots ascend, and may be empty.
func (s *segment) add(w Word, slots []uint32) {
	if len(slots) == 0 {
		return
	}

	var buffer [blockSlotsMax * binary.MaxVarintLen32]byte
	before := uint32(0)
	for block := range slices.Chunk(slots, blockSlotsMax) {
		last := block[len(block)-1]
		s.blocks = binary.AppendUvarint(s.blocks, uint64(last-before))

		gaps := buffer[:0]
		for _, slot := range block[:len(block)-1] {
			gaps = binary.AppendUvarint(gaps, uint64(slot-before))
			before = slot
		}
		s.blocks = binary.AppendUvarint(s.blocks, uint64(len(gaps)))
		s.blocks = append(s.blocks, gaps...)
		before = last
	}

	s.words = append(s.words, w)
	s.ends = append(s.ends, len(s.blocks))
}

// blocksAt returns the blocks of the word at a position of s.words.
func (s *segment) blocksAt(i int) blockReader {
	start := 0
	if i > 0 {
		start = s.ends[i-1]
	}
	return blockReader{rest: s.blocks[start:s.ends[i]]}
}

// slotsOf returns the ascending slots that have a word and are in among.Slots. If among has a List,
// it may leave out the slots that are not in it.
func (s *segment) slotsOf(w Word, among *index.Filter) (slots []uint32) {
	at, found := slices.BinarySearch(s.words, w)
	if !found {
		return nil
	}

	blocks := s.blocksAt(at)
	wanted := among.List
	var buffer [blockSlotsMax]uint32
	for blocks.next() {
		if among.List != nil {
			if len(wanted) == 0 {
				break
			}
			if wanted[0] > blocks.last {
				continue
			}
			passed, _ := slices.BinarySearch(wanted, blocks.last+1)
			wanted = wanted[passed:]
		}

		for _, slot := range blocks.appendSlots(buffer[:0]) {
			if among.Slots.Contains(slot) {
				slots = append(slots, slot)
			}
		}
	}
	return slots
}

func (s *segment) memoryBytes() int64 {
	return int64(4*cap(s.words) + 8*cap(s.ends) + cap(s.blocks))
}

// blockReader reads the blocks of one word. It ends early at malformed bytes, which only a forged
// file can have.
type blockReader struct {
	rest []byte
	// These describe the present block:
	before uint32 // the last slot of the block before it
	last   uint32
	gaps   []byte
}

// next moves to the next block, and reports whether there is one.
func (r *blockReader) next() bool {
	distance, n := binary.Uvarint(r.rest)
	if n <= 0 {
		return false
	}
	r.rest = r.rest[n:]

	size, n := binary.Uvarint(r.rest)
	if n <= 0 || size > uint64(len(r.rest)-n) {
		return false
	}
	r.gaps = r.rest[n:][:size]
	r.rest = r.rest[n:][size:]

	r.before = r.last
	r.last += uint32(distance)
	return true
}

// appendSlots appends the slots of the present block.
func (r *blockReader) appendSlots(dst []uint32) []uint32 {
	slot := r.before
	for gaps := r.gaps; len(gaps) > 0; {
		gap, n := binary.Uvarint(gaps)
		if n <= 0 {
			break
		}
		gaps = gaps[n:]

		slot += uint32(gap)
		dst = append(dst, slot)
	}
	return append(dst, r.last)
}
