//go:build !amd64 || race

package hnsw

// These functions are documented in kernel_amd64.go.

func visitLinks(row []uint32, words []uint64, limit uint32, met []uint32, _ fetcher) int {
	return visitPortable(row, words, limit, met)
}

// hop is only used by the amd64 kernels.
type hop struct{}

func (s *searcher) walkByHops() bool { return false }

func visitVisible(row []uint32, words, allow []uint64, limit uint32, met []uint32, _ fetcher) int {
	return visitVisiblePortable(row, words, allow, limit, met)
}

func (c *candidateList) admit(slots []uint32, distances []int32, _ []uint32, _ int) int {
	return c.admitPortable(slots, distances)
}

func prefetchLinks([]uint32) {}
