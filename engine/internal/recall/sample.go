package recall

import (
	"slices"
	"sync"
	"sync/atomic"
)

// querySample keeps a random sample of the clients' queries. All queries since the last call of
// take have the same chance to be in the sample. Older queries stay until enough new ones have
// replaced them.
type querySample struct {
	fresh atomic.Uint64 // queries since the last call of take

	mu      sync.Mutex  // guards the fields below
	vectors [][]float32 // the vectors are never modified after they were added
	closed  bool
}

// offer adds a query to the sample, or ignores it. total counts the bytes of all samples.
func (s *querySample) offer(v []float32, total *atomic.Int64) {
	size := uint64(sampleSize(len(v)))
	n := s.fresh.Add(1)
	place := n - 1
	if place >= size {
		if place = scatter(n) % n; place >= size {
			return
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch bytes := int64(4 * len(v)); {
	case s.closed:
	case place < uint64(len(s.vectors)):
		s.vectors[place] = slices.Clone(v)
	case total.Add(bytes) > samplesBytesMax:
		total.Add(-bytes)
	default:
		s.vectors = append(s.vectors, slices.Clone(v))
	}
}

// take returns the sample and starts the next one. If the sample has fewer queries than the caller
// needs, take returns nil and the sample continues. The caller must not change the vectors.
func (s *querySample) take(least int) [][]float32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.vectors) < least {
		return nil
	}
	s.fresh.Store(0)
	return slices.Clone(s.vectors)
}

// close drops the sample for good.
func (s *querySample) close(total *atomic.Int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range s.vectors {
		total.Add(-int64(4 * len(v)))
	}
	s.vectors, s.closed = nil, true
}

// scatter maps n to a number that looks random: the finalizer of SplitMix64 (Steele, Lea and Flood,
// 2014).
func scatter(n uint64) uint64 {
	n *= 0x9e3779b97f4a7c15
	n = (n ^ n>>30) * 0xbf58476d1ce4e5b9
	n = (n ^ n>>27) * 0x94d049bb133111eb
	return n ^ n>>31
}
