//go:build !amd64

package index

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/simd"
)

// distanceAt returns the function of DistanceFunc. This build has no assembly, so the function is
// in Go.
func distanceAt(_ simd.Level, d api.Distance) func(a, b []float32) float32 {
	return distancePortable(d)
}

// compareAt sets dst[i] to the distance d from q to row slots[i] of rows.
func compareAt(_ simd.Level, d api.Distance, dst, q, rows []float32, slots []uint32) {
	distance := distancePortable(d)
	for i, slot := range slots {
		dst[i] = distance(q, rows[int(slot)*len(q):][:len(q)])
	}
}

// compareFirstAt does the same as compareAt for the first len(dst) rows, at most len(ascending).
func compareFirstAt(l simd.Level, d api.Distance, dst, q, rows []float32) {
	compareAt(l, d, dst, q, rows, ascending[:len(dst)])
}

// prefetchSome does nothing in this build.
func prefetchSome(v []float32, _ int) []float32 { return v }
