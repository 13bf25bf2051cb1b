//go:build !race

package sparse

import "github.com/vectord/vectord/internal/simd"

// addGroups does the same as addGroupsPortable. Builds with the race detector use only the Go
// versions, because the detector does not see memory accesses in assembly.
func (s *sums) addGroups(postings []posting, weight float32, last uint32, ahead []posting) int {
	if simd.Chosen == simd.Go || len(postings) == 0 {
		return s.addGroupsPortable(postings, weight, last)
	}
	if len(ahead) == 0 {
		ahead = postings
	}
	return accumulateAVX2(&s[0], windowSlots-1, &postings[0].slot, len(postings), weight, last, &ahead[0].slot, len(ahead))
}

// reaching does the same as reachingPortable.
func (s *sums) reaching(dst *marks, bound float32) {
	if simd.Chosen == simd.Go {
		s.reachingPortable(dst, bound)
		return
	}
	reachingAVX2(&dst[0], len(dst), &s[0], bound)
}
