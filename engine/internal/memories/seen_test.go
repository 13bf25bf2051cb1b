package memories

import (
	"slices"
	"testing"

	"github.com/vectord/vectord/engine/internal/relevance"
)

func TestSeenNeedsOneMoment(t *testing.T) {
	round := func(asOf []uint64) (all []relevance.Findings) {
		for _, index := range asOf {
			all = append(all, relevance.Findings{AsOf: index})
		}
		return all
	}
	f := func(first, second, want []uint64) {
		t.Helper()
		if got := seenIn(nil, nil, round(first), round(second)).asOf; !slices.Equal(got, want) {
			t.Errorf("rounds at %v and %v: got %v, want %v", first, second, got, want)
		}
	}
	f([]uint64{5}, []uint64{6}, []uint64{5})
	f([]uint64{5, 9}, []uint64{5, 9}, []uint64{5, 9})
	f([]uint64{5, 9}, []uint64{6, 9}, nil)
	f([]uint64{5, 9}, nil, nil)
	f([]uint64{0, 9}, []uint64{0, 9}, nil) // an older node does not tell its index
}
