package quant

import (
	"math"
	"math/rand/v2"
	"slices"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/simd"
)

// Limits of the training of a Sketcher.
const (
	sketchedRowMax = 2048 + rowAlign // the time for finding the axes grows with the square of the dimension

	sketchRowsMin = 2_000 // vectors; one half determines the axes, and the other half tests them
	sketchRowsMax = 6_000
	axesRounds    = 3 // multiplications by the covariance matrix

	// Sketches suit the data if sketchShare of a query's judgeNearest nearest rows are among the
	// sketchDepth nearest sketches. A collection is denser than its sample, so this is stricter than
	// searches need it.
	sketchDepth = 15
	sketchShare = 0.98

	// usualShare is the share of the sample whose residuals count as usual, see Sketcher.Prepare.
	usualShare = 0.95
)

// SketchSizeMax returns the size of the largest sketch for rows of the given size, or 0 if they
// cannot have one. Both are in bytes. A sketch is worth its memory up to a third of a row.
func SketchSizeMax(rowSize int) int {
	if rowSize > sketchedRowMax {
		return 0
	}
	return min(rowSize/3/rowAlign, sketchBlocksMax) * rowAlign
}

// sketchSizeMax does the same as SketchSizeMax, but also considers the distance.
func (s *Scalar) sketchSizeMax() int {
	if s.distance != api.Cosine && s.distance != api.Euclid {
		return 0
	}
	return SketchSizeMax(s.rowSize)
}

// trainSketcher returns the Sketcher with the shortest sketches that suit the sample, or nil. It
// also returns nil if this machine has no kernel for sketches, because rows are faster then.
func trainSketcher(s *Scalar, sample [][]float32) *Sketcher {
	most := s.sketchSizeMax()
	if most == 0 || len(sample) < sketchRowsMin || !sketchesAreFast(simd.Chosen) {
		return nil
	}
	var halves [2][]byte
	for i, v := range thin(sample, sketchRowsMax) {
		rows := append(halves[i%2], make([]byte, s.rowSize)...)
		s.EncodeRow(rows[len(rows)-s.rowSize:], v)
		halves[i%2] = rows
	}
	random := rand.New(rand.NewPCG(1, 2))
	center, covariance := s.covariance(halves[0])
	axes := principalAxes(covariance, s.dim, sketchAxes(most), random)
	for size := rowAlign; size <= most; size += rowAlign {
		// The data vary much more along the first axes than along the last ones. A
		// random rotation gives all coordinates the same size, so that they can share a scale.
		n := sketchAxes(size)
		rotation := normalRows(n, n, random)
		orthonormalize(rotation, n, random)
		k := s.sketcherOf(size, center, vek32.MatMul(rotation, axes[:n*s.dim], n))
		if s.try(k, halves[1]) {
			return k
		}
	}
	return nil
}

// covariance returns the rounded mean of the codes of the rows, and their covariance matrix.
func (s *Scalar) covariance(rows []byte) (center, covariance []float32) {
	n := len(rows) / s.rowSize
	columns := make([]float32, s.dim*n)
	for i := range n {
		for j, u := range rows[i*s.rowSize:][:s.dim] {
			columns[j*n+i] = float32(int(u) - codeBias)
		}
	}
	center, covariance = make([]float32, s.dim), make([]float32, s.dim*s.dim)
	for i := range center {
		column := columns[i*n:][:n]
		center[i] = float32(math.Round(float64(vek32.Mean(column))))
		vek32.SubNumber_Inplace(column, center[i])
		for j := range i + 1 {
			c := vek32.Dot(column, columns[j*n:][:n]) / float32(n)
			covariance[i*s.dim+j], covariance[j*s.dim+i] = c, c
		}
	}
	return center, covariance
}

// principalAxes returns n orthonormal rows of length dim. They are roughly the eigenvectors of the
// covariance matrix with the largest eigenvalues, the largest first. The method is orthogonal
// iteration (Golub and Van Loan: Matrix Computations, section 8.2.4).
func principalAxes(covariance []float32, dim, n int, random *rand.Rand) []float32 {
	axes := normalRows(n, dim, random)
	for range axesRounds {
		axes = vek32.MatMul(axes, covariance, dim)
		orthonormalize(axes, dim, random)
	}
	return axes
}

// normalRows returns n rows of dim normally distributed numbers.
func normalRows(n, dim int, random *rand.Rand) []float32 {
	rows := make([]float32, n*dim)
	for i := range rows {
		rows[i] = float32(random.NormFloat64())
	}
	return rows
}

// orthonormalize makes at most dim rows of length dim orthonormal, by the method of Gram and
// Schmidt. It replaces a row by a random one if the earlier rows already cover its direction.
func orthonormalize(rows []float32, dim int, random *rand.Rand) {
	const leftMin = 1e-4 // a smaller share of a row consists mostly of rounding errors
	part := make([]float32, dim)
	for end := 0; end < len(rows); {
		row := rows[end:][:dim]
		before := vek32.Norm(row)
		for earlier := range slices.Chunk(rows[:end], dim) {
			vek32.Sub_Inplace(row, vek32.MulNumber_Into(part, earlier, vek32.Dot(row, earlier)))
		}
		if left := vek32.Norm(row); left > leftMin*before {
			vek32.MulNumber_Inplace(row, 1/left)
			end += dim
		} else {
			copy(row, normalRows(1, dim, random))
		}
	}
}

// sketcherOf returns the Sketcher with the given center and axes.
func (s *Scalar) sketcherOf(size int, center, axes []float32) *Sketcher {
	rows := aligned(nil, (2*size+1)*s.rowSize)
	plain := &Scalar{dim: s.dim, limit: codeLimit}
	step, inverse := stepOf(maxAbs(axes), codeLimit)
	for i := range 2 * size {
		axis := make([]float32, s.dim)
		inTail := i >= 2*(size-rowAlign) && i%rowAlign >= rowAlign-sketchTail
		if !inTail && len(axes) > 0 {
			axis, axes = axes[:s.dim], axes[s.dim:]
		}
		plain.encode(rows[i*s.rowSize:][:s.rowSize], axis, inverse)
	}
	plain.encode(rows[2*size*s.rowSize:], center, 1)
	return newSketcher(s, size, step, rows)
}

// try reports whether the sketches of the rows find nearly the same neighbors as the rows. It also
// sets k.residualMax, because the result only holds for residuals of a similar length.
func (s *Scalar) try(k *Sketcher, rows []byte) bool {
	n := len(rows) / s.rowSize
	sketches, slots, residuals := make([]byte, n*k.size), make([]uint32, n), make([]float32, n)
	var q Query
	for i := range slots {
		slots[i] = uint32(i)
		s.QueryFromRow(&q, rows[i*s.rowSize:])
		k.Encode(sketches[i*k.size:], &q)
		residuals[i] = k.residualOf(sketches, uint32(i))
	}
	k.residualMax = vek32.Quantile(residuals, usualShare)
	distances, estimates := make([]int32, n), make([]int32, n)
	var top index.Top
	nearest := func(by []int32, count, own int) []index.Neighbor {
		top.Reset(count)
		for slot, d := range by {
			if slot != own {
				top.Offer(index.Neighbor{Slot: uint32(slot), Distance: float32(d)})
			}
		}
		return top.AppendSorted(nil)
	}
	kept := 0
	for i := range judgeQueries {
		own := i * n / judgeQueries
		s.QueryFromRow(&q, rows[own*s.rowSize:])
		k.Prepare(&q)
		s.Scan(distances, &q, rows)
		k.Estimates(estimates, &q, sketches, slots)
		last := nearest(distances, judgeNearest, own)[judgeNearest-1].Distance
		found := slices.DeleteFunc(nearest(estimates, sketchDepth, own),
			func(n index.Neighbor) bool { return float32(distances[n.Slot]) > last })
		kept += min(len(found), judgeNearest)
	}
	return float64(kept) >= sketchShare*judgeQueries*judgeNearest
}
