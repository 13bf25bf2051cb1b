//go:build !amd64 || race

package sparse

// These functions are documented in kernel_amd64.go.

func (s *sums) addGroups(postings []posting, weight float32, last uint32, _ []posting) int {
	return s.addGroupsPortable(postings, weight, last)
}

func (s *sums) reaching(dst *marks, bound float32) { s.reachingPortable(dst, bound) }
