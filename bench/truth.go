package bench

import (
	"context"
	"fmt"
	"runtime"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/index"
)

// truthQueries is the number of queries that are compared in one pass over the base vectors. The
// base vectors are read from memory only once for all of these queries.
const truthQueries = 16

// Truth compares every query with every base vector, on all cores. For each query it returns the
// rows of the k nearest neighbors, or of all base vectors if there are fewer than k. The neighbors
// are sorted by distance. Neighbors with the same distance are sorted by row. For Cosine, the
// vectors must be normalised. If ctx ends, Truth returns its error.
func Truth(ctx context.Context, d api.Distance, base, queries *table.Vectors, k int) ([][]int32, error) {
	if base.Dim != queries.Dim {
		return nil, fmt.Errorf("the queries have %d components, the base vectors %d", queries.Dim, base.Dim)
	}
	truth := make([][]int32, queries.Len())
	err := Each(ctx, runtime.GOMAXPROCS(0), (len(truth)+truthQueries-1)/truthQueries, func(i int) error {
		first := i * truthQueries
		last := min(first+truthQueries, len(truth))
		newTruthScan(d, k).run(truth[first:last], base, func(i int) []float32 { return queries.At(first + i) })
		return nil
	})
	return truth, err
}

// truthScan finds the true neighbors of a few queries in one pass.
type truthScan struct {
	distance func(a, b []float32) float32
	tops     [truthQueries]index.Top
	k        int
	found    []index.Neighbor
}

func newTruthScan(d api.Distance, k int) *truthScan {
	return &truthScan{distance: index.DistanceFunc(d), k: k}
}

func (s *truthScan) run(out [][]int32, base *table.Vectors, query func(i int) []float32) {
	for i := range out {
		s.tops[i].Reset(s.k)
	}
	for row := range base.Len() {
		v := base.At(row)
		for i := range out {
			s.tops[i].Offer(index.Neighbor{Slot: uint32(row), Distance: s.distance(query(i), v)})
		}
	}
	for i := range out {
		s.found = s.tops[i].AppendSorted(s.found[:0])
		out[i] = make([]int32, len(s.found))
		for j, n := range s.found {
			out[i][j] = int32(n.Slot)
		}
	}
}

// CheckTruth returns an error if the list truth does not contain at least k rows for each of the
// queries, or if a row is not in a base of n vectors.
func CheckTruth(truth [][]int32, queries, k, n int) error {
	if len(truth) < queries {
		return fmt.Errorf("the truth has %d rows for %d queries", len(truth), queries)
	}
	for i, rows := range truth[:queries] {
		if len(rows) < k {
			return fmt.Errorf("the truth of query %d has %d neighbors, recall@%d needs %d", i, len(rows), k, k)
		}
		for _, row := range rows[:k] {
			if row < 0 || int(row) >= n {
				return fmt.Errorf("the truth of query %d names row %d of %d", i, row, n)
			}
		}
	}
	return nil
}
