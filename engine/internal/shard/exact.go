package shard

import (
	"context"
	"math"
	"slices"

	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/hnsw"
)

// An exact search returns the same points in the same order as a comparison of the query with every
// vector. Most of the time it need not read every vector. It begins with an approximate search. The
// distance of that search's last hit is an upper bound for the distances of the exact hits. The
// codes in the graph prove that nearly all other vectors are further away than this bound (see
// quant.Bounded). The few remaining vectors are compared at full precision.
//
// If the codes prove nothing or leave too many vectors, the search reads every vector.

// prove takes the candidates of an approximate search and adds the points that only an exact search
// finds. It returns false if the search must read every vector.
func (a *attempt) prove(ctx context.Context) (bool, error) {
	x, n := a.vectors.Dense, &a.nearest
	if a.plan != planIndex || a.work.Plan == hnsw.PlanNone {
		return true, nil // the graph was not searched or is empty, so all vectors were compared
	}
	if len(a.candidates) < n.Wanted {
		return false, nil
	}
	last := a.candidates[n.Wanted-1].distance
	if !(last < math.MaxFloat32) {
		return false, nil
	}
	near, proven := x.Within(ctx, n, last)
	if !proven {
		return false, ctx.Err()
	}
	known := make([]uint32, len(a.candidates))
	for i, c := range a.candidates {
		known[i] = c.slot
	}
	slices.Sort(known)
	a.found = a.found[:0]
	for _, slot := range near {
		if _, ok := slices.BinarySearch(known, slot); !ok {
			a.found = append(a.found, index.Neighbor{Slot: slot, Distance: vectorindex.Unmeasured})
		}
	}
	if err := a.compareFound(ctx); err != nil {
		return false, err
	}
	return true, nil
}
