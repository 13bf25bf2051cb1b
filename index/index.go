// Package index defines what all vector indexes share: neighbors and their order, exact distances
// and sets of slots. It also contains Flat, the exact index, which is the reference for all others.
//
// This package is stable: later releases do not break programs that use it.
//
// An index identifies vectors by slot, a small number that the caller assigns. The caller also
// handles ids, payloads and filters.
package index

import (
	"cmp"
	"math"

	"github.com/vectord/vectord/api"
)

// Neighbor is a slot found by a search. A smaller Distance means nearer, for every
// api.Distance.
type Neighbor struct {
	Slot     uint32
	Distance float32
}

// Compare orders neighbors by distance, nearest first, and by slot if the distances are equal. The
// order is total: NaN comes after every other distance.
func Compare(a, b Neighbor) int {
	switch {
	case a.Distance < b.Distance:
		return -1
	case a.Distance > b.Distance:
		return 1
	case a.Distance == b.Distance:
		return cmp.Compare(a.Slot, b.Slot)
	}
	// At least one is NaN. cmp.Compare would put it first.
	if c := cmp.Compare(b2i(a.Distance != a.Distance), b2i(b.Distance != b.Distance)); c != 0 {
		return c
	}
	return cmp.Compare(a.Slot, b.Slot)
}

func b2i(b bool) int {
	if b {
		return 1
	}
	return 0
}

// Score converts a distance of DistanceFunc to the score that the API returns: the dot product for
// Cosine and Dot, the L2 distance for Euclid, the L1 distance for Manhattan.
func Score(d api.Distance, distance float32) float32 {
	switch d {
	case api.Cosine, api.Dot:
		return 0 - distance // not -distance, which would turn a dot product of zero into -0
	case api.Euclid:
		return float32(math.Sqrt(float64(distance)))
	}
	return distance
}
