package index

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/simd"
)

// distanceAt returns the function of DistanceFunc for level l, with the widest registers that the
// level has.
func distanceAt(l simd.Level, d api.Distance) func(a, b []float32) float32 {
	switch {
	case l.Wide() && d == api.Euclid:
		return squaredL2AVX512
	case l.Wide() && d == api.Manhattan:
		return l1AVX512
	case l.Wide():
		return negativeDotAVX512
	case l == simd.AVX2 && d == api.Euclid:
		return squaredL2AVX2
	case l == simd.AVX2 && d == api.Manhattan:
		return l1AVX2
	case l == simd.AVX2:
		return negativeDotAVX2
	}
	return distancePortable(d)
}

func negativeDotAVX2(a, b []float32) float32 {
	checkPair(a, b)
	reportReads(a, b)
	return dotAVX2(&a[0], &b[0], len(a))
}

func squaredL2AVX2(a, b []float32) float32 {
	checkPair(a, b)
	reportReads(a, b)
	return euclidAVX2(&a[0], &b[0], len(a))
}

func l1AVX2(a, b []float32) float32 {
	checkPair(a, b)
	reportReads(a, b)
	return manhattanAVX2(&a[0], &b[0], len(a))
}

func negativeDotAVX512(a, b []float32) float32 {
	checkPair(a, b)
	reportReads(a, b)
	return dotAVX512(&a[0], &b[0], len(a))
}

func squaredL2AVX512(a, b []float32) float32 {
	checkPair(a, b)
	reportReads(a, b)
	return euclidAVX512(&a[0], &b[0], len(a))
}

func l1AVX512(a, b []float32) float32 {
	checkPair(a, b)
	reportReads(a, b)
	return manhattanAVX512(&a[0], &b[0], len(a))
}

// compareAt sets dst[i] to the distance d from q to row slots[i] of rows, with the kernels of level
// l. dst and slots must have the same length, at least 1, and every slot must be in rows. It calls
// the kernels by name: if it called them through variables, dst and slots would escape to the heap.
func compareAt(l simd.Level, d api.Distance, dst, q, rows []float32, slots []uint32) {
	if !l.Wide() {
		compareEach(distanceAt(l, d), dst, q, rows, slots)
		return
	}
	reportAccesses(dst, q, rows, slots)
	switch d {
	case api.Euclid:
		euclidListAVX512(&dst[0], len(dst), &q[0], &rows[0], len(q), &slots[0])
	case api.Manhattan:
		manhattanListAVX512(&dst[0], len(dst), &q[0], &rows[0], len(q), &slots[0])
	default:
		dotListAVX512(&dst[0], len(dst), &q[0], &rows[0], len(q), &slots[0])
	}
}

// compareFirstAt does the same as compareAt for the first len(dst) rows, at most len(ascending).
func compareFirstAt(l simd.Level, d api.Distance, dst, q, rows []float32) {
	if l != simd.AVX2 {
		compareAt(l, d, dst, q, rows, ascending[:len(dst)])
		return
	}
	reportAccesses(dst, q, rows, ascending[:len(dst)])
	switch d {
	case api.Euclid:
		euclidScanAVX2(&dst[0], len(dst), &q[0], &rows[0], len(q))
	case api.Manhattan:
		manhattanScanAVX2(&dst[0], len(dst), &q[0], &rows[0], len(q))
	default:
		dotScanAVX2(&dst[0], len(dst), &q[0], &rows[0], len(q))
	}
}

// prefetchAhead is how many rows compareEach prefetches at a time, before it compares them.
const prefetchAhead = 4

// compareEach calls distance for one row after the other.
func compareEach(distance func(a, b []float32) float32, dst, q, rows []float32, slots []uint32) {
	for i, slot := range slots {
		if next := i + prefetchAhead; i%prefetchAhead == 0 && next < len(slots) {
			prefetch(min(prefetchAhead, len(slots)-next), &rows[0], len(q), &slots[next])
		}
		dst[i] = distance(q, rows[int(slot)*len(q):][:len(q)])
	}
}

// prefetchSome prefetches about the first n components of v, and returns the rest.
func prefetchSome(v []float32, n int) []float32 {
	const piece = 128 // components that the kernel prefetches of each row
	pieces := min((n+piece-1)/piece, len(v)/piece, len(ascending))
	if pieces > 0 {
		prefetch(pieces, &v[0], piece, &ascending[0])
	}
	return v[pieces*piece:]
}
