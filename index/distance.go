package index

import (
	"fmt"
	"math"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/simd"
)

//go:generate go run -C asm ./float32 -pkg index -out ../kernel_amd64.s -stubs ../kernel_stubs_amd64.go

// DistanceFunc returns the exact distance for d: the negative dot product for Cosine and Dot (the
// vectors of a Cosine collection have length 1), the squared L2 distance for Euclid, the L1
// distance for Manhattan. The returned function panics unless a and b have the same length, at
// least 1. DistanceFunc panics if d is not valid.
//
// The distance is a sum of float32, rounded at every step. For vectors of up to 4,096 components,
// the error is less than 1e-5 of the sum of the terms' absolute values; longer vectors can have
// larger errors. The distance is NaN if a component is NaN, and may be NaN or infinite if terms
// overflow. It depends only on the two vectors and simd.Chosen. The functions Distances and Scan
// give the same bits, wherever the vectors are in memory.
func DistanceFunc(d api.Distance) func(a, b []float32) float32 {
	checkDistance(d)
	return distanceAt(simd.Chosen, d)
}

// FiniteDistanceFunc does the same as DistanceFunc, but its function never returns NaN or infinity
// if all components are finite. If a distance exceeds the range of float32, the function returns
// the nearest finite float32.
func FiniteDistanceFunc(d api.Distance) func(a, b []float32) float32 {
	quick := DistanceFunc(d)
	return func(a, b []float32) float32 { return finite(d, quick(a, b), a, b) }
}

// finite returns the given distance between a and b if it is finite. Otherwise terms have
// overflowed, and the function computes the distance again in float64.
func finite(d api.Distance, distance float32, a, b []float32) float32 {
	if distance-distance == 0 {
		return distance
	}
	var sum float64
	for i := range a {
		x, y := float64(a[i]), float64(b[i])
		switch d {
		case api.Euclid:
			sum += (x - y) * (x - y)
		case api.Manhattan:
			sum += math.Abs(x - y)
		default:
			sum -= x * y
		}
	}
	return api.Finite(sum)
}

// Distances sets dst[i] to the distance from q to row slots[i] of rows, in which row r begins at
// r*len(q). It uses the distance of DistanceFunc(d). Use it to compare one vector with many: while
// it compares some rows, it prefetches the next ones. It panics if d is not valid, q is empty, dst
// is shorter than slots, or a slot is not in rows.
func Distances(d api.Distance, dst, q, rows []float32, slots []uint32) {
	distancesAt(simd.Chosen, d, dst, q, rows, slots)
}

// Scan sets dst[i] to the distance from q to row i of rows, for every row. It uses the distance of
// DistanceFunc(d). It panics if d is not valid, q is empty, len(rows) is not a multiple of len(q),
// or dst has fewer elements than there are rows.
func Scan(d api.Distance, dst, q, rows []float32) { scanAt(simd.Chosen, d, dst, q, rows) }

// kernelBytes limits how much one call of a kernel reads, so that the call takes at most some ten
// microseconds. If a single row is longer, a call reads that whole row. The Go runtime cannot
// preempt a goroutine in assembly, so a longer call would delay a garbage collection, and with it
// all goroutines.
const kernelBytes = 128 << 10

// kernelRows returns how many rows of dim components one call of a kernel may compare, at least 1.
func kernelRows(dim int) int { return max(kernelBytes/(4*dim), 1) }

// distancesAt does the same as Distances, with the kernels of level l.
func distancesAt(l simd.Level, d api.Distance, dst, q, rows []float32, slots []uint32) {
	checkQuery(d, q)
	dst = dst[:len(slots)]
	checkSlots(slots, len(rows)/len(q))
	for n := kernelRows(len(q)); len(slots) > 0; {
		n = min(n, len(slots))
		compareAt(l, d, dst[:n], q, rows, slots[:n])
		dst, slots = dst[n:], slots[n:]
	}
}

// scanAt does the same as Scan, with the kernels of level l.
func scanAt(l simd.Level, d api.Distance, dst, q, rows []float32) {
	checkQuery(d, q)
	if len(rows)%len(q) != 0 {
		panic(fmt.Sprintf("index: %d components are not rows of %d", len(rows), len(q)))
	}
	dst = dst[:len(rows)/len(q)]
	for n := min(kernelRows(len(q)), len(ascending)); len(dst) > 0; {
		n = min(n, len(dst))
		compareFirstAt(l, d, dst[:n], q, rows)
		dst, rows = dst[n:], rows[n*len(q):]
	}
}

// ascending lists the slots of contiguous rows.
var ascending = func() (slots [256]uint32) {
	for i := range slots {
		slots[i] = uint32(i)
	}
	return slots
}()

func checkDistance(d api.Distance) {
	if !d.Valid() {
		panic(fmt.Sprintf("index: distance %d is not valid", d))
	}
}

func checkQuery(d api.Distance, q []float32) {
	checkDistance(d)
	if len(q) == 0 {
		panic("index: the query has no components")
	}
}

// checkSlots panics if a slot is not below n, the number of rows.
func checkSlots(slots []uint32, n int) {
	last := uint32(0)
	for _, slot := range slots {
		last = max(last, slot)
	}
	if len(slots) > 0 && int(last) >= n {
		panic(fmt.Sprintf("index: distance to row %d of %d", last, n))
	}
}

func checkPair(a, b []float32) {
	if len(a) != len(b) || len(a) == 0 {
		panicPair(len(a), len(b))
	}
}

func panicPair(a, b int) {
	panic(fmt.Sprintf("index: distance between vectors of %d and %d components", a, b))
}

// distancePortable returns the distance function written in Go, which is the reference for the
// kernels in assembly.
func distancePortable(d api.Distance) func(a, b []float32) float32 {
	switch d {
	case api.Euclid:
		return squaredL2Portable
	case api.Manhattan:
		return l1Portable
	}
	return negativeDotPortable
}

// The portable functions add up each block of portableBlock components on its own, and then add its
// sum to the total. In one long chain of additions, the rounding errors would be larger.
const portableBlock = 256

func negativeDotPortable(a, b []float32) float32 {
	checkPair(a, b)
	var sum float32
	for len(a) > 0 {
		n := min(len(a), portableBlock)
		sum -= dotBlock(a[:n], b[:n])
		a, b = a[n:], b[n:]
	}
	return sum
}

func squaredL2Portable(a, b []float32) float32 {
	checkPair(a, b)
	var sum float32
	for len(a) > 0 {
		n := min(len(a), portableBlock)
		sum += squaredL2Block(a[:n], b[:n])
		a, b = a[n:], b[n:]
	}
	return sum
}

func l1Portable(a, b []float32) float32 {
	checkPair(a, b)
	var sum float32
	for len(a) > 0 {
		n := min(len(a), portableBlock)
		sum += l1Block(a[:n], b[:n])
		a, b = a[n:], b[n:]
	}
	return sum
}

// The block functions use four independent sums, so that the processor can add in parallel.

func dotBlock(a, b []float32) float32 {
	var s0, s1, s2, s3 float32
	for len(a) >= 4 && len(b) >= 4 {
		s0 += a[0] * b[0]
		s1 += a[1] * b[1]
		s2 += a[2] * b[2]
		s3 += a[3] * b[3]
		a, b = a[4:], b[4:]
	}
	for i, x := range a {
		s0 += x * b[i]
	}
	return (s0 + s1) + (s2 + s3)
}

func squaredL2Block(a, b []float32) float32 {
	var s0, s1, s2, s3 float32
	for len(a) >= 4 && len(b) >= 4 {
		d0, d1, d2, d3 := a[0]-b[0], a[1]-b[1], a[2]-b[2], a[3]-b[3]
		s0 += d0 * d0
		s1 += d1 * d1
		s2 += d2 * d2
		s3 += d3 * d3
		a, b = a[4:], b[4:]
	}
	for i, x := range a {
		d := x - b[i]
		s0 += d * d
	}
	return (s0 + s1) + (s2 + s3)
}

func l1Block(a, b []float32) float32 {
	var s0, s1, s2, s3 float32
	for len(a) >= 4 && len(b) >= 4 {
		s0 += abs(a[0] - b[0])
		s1 += abs(a[1] - b[1])
		s2 += abs(a[2] - b[2])
		s3 += abs(a[3] - b[3])
		a, b = a[4:], b[4:]
	}
	for i, x := range a {
		s0 += abs(x - b[i])
	}
	return (s0 + s1) + (s2 + s3)
}

func abs(x float32) float32 { return math.Float32frombits(math.Float32bits(x) &^ (1 << 31)) }
