package hnsw

import (
	"math"
	"sync/atomic"
)

//go:generate go run -C ../asm ./hnsw -pkg hnsw -out ../hnsw/kernel_amd64.s -stubs ../hnsw/kernel_stubs_amd64.go

// fetcher describes how much of each code to prefetch before the next step scores the codes. The
// zero fetcher prefetches nothing.
type fetcher struct {
	codes []byte
	size  int // bytes of a code
	lines int // cache lines to prefetch of each code
}

// fetchLines is the maximum number of cache lines to prefetch of a code. The processor's own
// prefetcher loads the rest in time once the comparison has begun.
const fetchLines = 13

// visitPortable is the Go version of the kernel visitLinks.
//
// It writes every link to met, and advances n only if the link is unvisited. So the unpredictable
// condition becomes an addition instead of a branch.
func visitPortable(row []uint32, words []uint64, limit uint32, met []uint32) int {
	n := 0
	for i := range row {
		slot := atomic.LoadUint32(&row[i])
		if slot >= limit {
			if slot == none {
				break
			}
			continue
		}
		w := &words[slot/64]
		old := *w
		*w = old | 1<<(slot%64)
		met[n] = slot
		n += int(^old >> (slot % 64) & 1)
	}
	return n
}

// visitVisiblePortable is the Go version of the kernel visitVisible.
func visitVisiblePortable(row []uint32, words, allow []uint64, limit uint32, met []uint32) int {
	n := 0
	for i := range row {
		slot := atomic.LoadUint32(&row[i])
		if slot >= limit {
			if slot == none {
				break
			}
			continue
		}
		w := &words[slot/64]
		fresh := allow[slot/64] &^ *w >> (slot % 64) & 1
		*w |= fresh << (slot % 64)
		met[n] = slot
		n += int(fresh)
	}
	return n
}

// admitPortable is the Go version of the kernel behind candidateList.admit.
func (c *candidateList) admitPortable(slots []uint32, distances []int32) int {
	lowest := math.MaxInt
	for i, d := range distances {
		lowest = min(lowest, c.insert(key(d, slots[i])))
	}
	return lowest
}
