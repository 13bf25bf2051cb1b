// Package ranking merges, scores and groups the hits of searches.
package ranking

import (
	"cmp"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
)

// Fuse merges the hits of the prefetches into one ranking. The function ascending reports whether
// lower scores are better in a list.
func Fuse(f *api.Fusion, lists [][]api.Hit, ascending func(list int) bool) []api.Hit {
	sums := map[api.PointID]float64{}
	for i, list := range lists {
		weight := 1.0
		if f.Weights != nil {
			weight = float64(f.Weights[i])
		}
		if f.Method == api.DistributionScore {
			addNormalized(sums, list, ascending(i), weight)
			continue
		}
		k := float64(cmp.Or(f.K, api.DefaultRankConstant))
		for place := range list {
			// If the weight is 0, the quotient is infinite and its inverse 0.
			sums[list[place].ID] += 1 / (float64(place+1)/weight + k - 1)
		}
	}
	hits := make([]api.Hit, 0, len(sums))
	for id, sum := range sums {
		hits = append(hits, api.Hit{Record: api.Record{ID: id}, Score: api.Finite(sum)})
	}
	Descending(hits)
	return hits
}

// addNormalized adds the scores of one list to sums, normalized to a common scale and weighted.
func addNormalized(sums map[api.PointID]float64, list []api.Hit, ascending bool, weight float64) {
	sign := 1.0
	if ascending {
		sign = -1
	}
	var mean, squares float64
	for i := range list {
		mean += sign * float64(list[i].Score) / float64(len(list))
	}
	for i := range list {
		deviation := sign*float64(list[i].Score) - mean
		squares += deviation * deviation
	}
	equal := !slices.ContainsFunc(list, func(h api.Hit) bool { return h.Score != list[0].Score })
	reach := 3 * math.Sqrt(squares/float64(len(list)-1))
	for i := range list {
		share := 0.5
		if !equal {
			share = (sign*float64(list[i].Score) - mean + reach) / (2 * reach)
		}
		sums[list[i].ID] += weight * share
	}
}

// Descending sorts hits by descending score, and then by id.
func Descending(hits []api.Hit) {
	slices.SortFunc(hits, func(a, b api.Hit) int {
		return cmp.Or(cmp.Compare(b.Score, a.Score), a.ID.Compare(b.ID))
	})
}
