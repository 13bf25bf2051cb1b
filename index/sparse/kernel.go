package sparse

import "github.com/vectord/vectord/internal/simd"

//go:generate go run -C ../asm ./sparse -pkg sparse -out ../sparse/kernel_amd64.s -stubs ../sparse/kernel_stubs_amd64.go

// sums are the scores so far of a window's slots.
type sums [windowSlots]float32

// marks has a bit for each slot of a window.
type marks [windowSlots / 64]uint64

// add marks the slots of postings, which must lie in the window.
func (m *marks) add(postings []posting) {
	for _, p := range postings {
		m[p.slot%windowSlots/64] |= 1 << (p.slot % 64)
	}
}

// add adds the postings up to slot last, multiplied by weight, and returns their number. They must
// lie in the window. The kernels of all levels give the same bits.
//
// Long queries spend most of their time here, and would mostly wait for memory. So the kernel in
// assembly prefetches ahead, the postings that will be added next. ahead may be empty.
func (s *sums) add(postings []posting, weight float32, last uint32, ahead []posting) (n int) {
	for n = s.addGroups(postings, weight, last, ahead); n < len(postings) && postings[n].slot <= last; n++ {
		s[postings[n].slot%windowSlots] += float32(weight * postings[n].weight)
	}
	return n
}

// groupPostings is the number of postings in a cache line.
const groupPostings = 8

// addGroupsPortable does the same as add, but only for whole groups of postings. It is the
// reference for the kernel in assembly.
func (s *sums) addGroupsPortable(postings []posting, weight float32, last uint32) (n int) {
	for ; n+groupPostings <= len(postings) && postings[n+groupPostings-1].slot <= last; n += groupPostings {
		for _, p := range (*[groupPostings]posting)(postings[n:]) {
			s[p.slot%windowSlots] += float32(weight * p.weight)
		}
	}
	return n
}

// reachingPortable sets dst to the slots whose sums are at least bound. No sum may be NaN. It is
// the reference for the kernel in assembly.
func (s *sums) reachingPortable(dst *marks, bound float32) {
	clear(dst[:])
	for i := range s {
		if s[i] >= bound {
			dst[i/64] |= 1 << (i % 64)
		}
	}
}

func init() { simd.Verify(tryKernels) }

// tryKernels adds a block in two parts, and picks the larger sums.
func tryKernels(t *simd.Trial) {
	const start, slots = 3 * windowSlots, 100
	var postings []posting
	for i, weight := range t.Floats(slots / 2) {
		postings = append(postings, posting{start + uint32(2*i+i%3/2), weight})
	}
	var s sums
	copy(s[:], t.Floats(slots))
	first := s.addGroups(postings, 0.3, start+slots/2, nil)
	second := s.addGroups(postings[first:], -7, start+slots, postings)
	simd.Record(t, "numbers of sparse postings", 0, first, second)
	simd.Record(t, "sums of sparse postings", 0, s[:slots]...)
	var m marks
	s.reaching(&m, s[slots/2])
	simd.Record(t, "sums that reach a bound", 0, uint32(m[0]), uint32(m[0]>>32), uint32(m[1]), uint32(m[1]>>32), uint32(m[len(m)-1]))
}
