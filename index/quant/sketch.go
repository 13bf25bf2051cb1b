package quant

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/simd"
)

// A Sketcher shortens the rows of a Scalar to sketches of one to four cache lines. A walk through a
// graph mostly waits for memory, so it is faster with sketches than with rows. A Sketcher is
// immutable and safe for concurrent use.
//
// A sketch holds the coordinates of a row along the axes on which the data vary most, with four
// bits for each (as in LeanVec: Tepper et al., 2023). Each sketch has a scale of its own, which is
// chosen so that the estimate is exact for the row itself. So the nearer a query is to a row, the
// smaller is the rounding error (as in RaBitQ: Gao and Long, 2024).
//
// Estimates have no error bound. A sketch cannot tell rows apart that only differ in other
// directions than the axes. The caller must check the estimates against the rows.
//
// A sketch consists of 64-byte blocks. The low halves of a block's bytes hold 64 coordinates, and
// the high halves hold the next 64. The last sketchTail bytes hold three float32 instead: the
// squared length of the row's residual, and the length and the scale of the formula at Estimates.
type Sketcher struct {
	distance api.Distance
	size     int // bytes of a sketch

	// The rows of axes have the format of the Scalar's rows. There is one for each half of a byte in
	// a sketch; it is zero if that half holds no coordinate. One more row holds the center of the
	// data.
	axes []byte
	step float32 // one code step in the rows of the axes, which have the length 1
	// residualMax is the largest squared residual of a query for which sketches may be used.
	residualMax float32

	panels panels  // multiply a query by the axes
	dot    *Scalar // multiplies it by the center

	center       []float32 // coordinates of the center
	centerSquare float32   // squared length of the center
}

const (
	sketchTail      = 3 * float32Bytes
	sketchBlocksMax = 4

	// A coordinate is rounded to one of the 16 levels from -levelBias to levelBias. For normally
	// distributed values, the error is smallest if the levels are levelStep standard deviations
	// apart (Max: Quantizing for Minimum Distortion, 1960).
	levelBias = 7.5
	levelStep = 0.335

	// The residual of a row is the part of it that the axes do not cover. Unrelated residuals would
	// add their squared lengths to a distance, and equal ones nothing. Neighbors are in between,
	// so estimates add this share.
	residualShare = 0.5
)

// newSketcher returns the Sketcher for the rows of s that has the given axes.
func newSketcher(s *Scalar, size int, step float32, axes []byte) *Sketcher {
	k := &Sketcher{distance: s.distance, size: size, axes: axes, step: step, dot: newScalar(api.Dot, s.rowSize, 1, nil)}
	k.panels = newPanels(s, axes[:2*size*s.rowSize])
	var q Query
	k.dot.QueryFromRow(&q, axes[2*size*s.rowSize:])
	k.center = make([]float32, 2*size)
	k.center, _ = k.project(&q)
	k.centerSquare = q.sketch.square
	return k
}

// Sketcher returns the Sketcher for the Scalar's rows, or nil if training has found that sketches
// do not suit the data.
func (s *Scalar) Sketcher() *Sketcher { return s.sketcher }

// Size returns the size of a sketch in bytes, a multiple of 64.
func (s *Sketcher) Size() int { return s.size }

// sketchQuery is the part of a Query that a Sketcher uses.
type sketchQuery struct {
	// operand is what the kernels read: a signed byte for each half of a byte in a sketch, and then
	// the four float32 of the formula at Estimates.
	operand     []byte
	products    []int32
	coordinates []float32
	square      float32 // squared length of the query
	residual    float32 // squared length of its residual
	weight      float32 // converts a squared length to the unit of distances
}

// sketchTerms is the number of float32 at the end of sketchQuery.operand.
const sketchTerms = 4

// project subtracts the center from the query. It returns the coordinates of the result, which are
// valid until q is used again, and its squared length. The unit is one code step of a row.
func (s *Sketcher) project(q *Query) (coordinates []float32, square float32) {
	n, of, factor := 2*s.size, &q.sketch, q.factor
	if len(of.coordinates) != n {
		of.products, of.coordinates = make([]int32, n+1), make([]float32, n)
	}
	s.panels.multiply(simd.Chosen, of.products, q)
	codes := Query{codes: q.codes, add: codeBias * q.sum, sum: q.sum, absolute: q.absolute}
	s.dot.Distances(of.products[n:], &codes, s.axes[n*s.dot.rowSize:], ascending[:1]) // the negative product
	vek32.FromInt32_Into(of.coordinates, of.products[:n])
	vek32.MulNumber_Inplace(of.coordinates, factor*panelUnit*s.step)
	vek32.Sub_Inplace(of.coordinates, s.center)
	of.square = factor * factor * float32(squaredLength(q.codes, 0))
	return of.coordinates, of.square + 2*factor*float32(of.products[n]) + s.centerSquare
}

// Encode writes the sketch of a row to sketch[:Size()]. q must come from the Scalar's QueryFromRow.
func (s *Sketcher) Encode(sketch []byte, q *Query) {
	sketch = sketch[:s.size]
	coordinates, square := s.project(q)
	covered := vek32.Dot(coordinates, coordinates)
	clear(sketch)
	var scale float32
	if covered > 0 {
		inverse := 1 / (levelStep * float32(math.Sqrt(float64(covered)/float64(sketchAxes(s.size)))))
		var product float32 // of the coordinates and their levels
		for i, x := range coordinates {
			level := byte(min(max(x*inverse+levelBias+0.5, 0), 2*levelBias))
			sketch[i/(2*rowAlign)*rowAlign+i%rowAlign] |= level << (i / rowAlign % 2 * 4)
			product += x * (float32(level) - levelBias)
		}
		scale = covered / product
	}
	residual := max(square-covered, 0)
	length := covered + residualShare*residual
	if s.distance == api.Cosine {
		length -= q.sketch.square
	}
	appendFloats(sketch[:s.size-sketchTail], []float32{residual, length, scale})
}

// sketchAxes returns how many coordinates a sketch of the given size holds. A sketch is at most a
// third of a row, so these are always fewer than the components of a vector.
func sketchAxes(size int) int { return 2 * (size - sketchTail) }

// Prepare makes a query ready for Estimates. q must come from the Scalar's EncodeQuery or
// QueryFromRow.
//
// own is the estimate for a row that is equal to the query. It is above the true distance, because
// a sketch does not show that the two residuals are the same.
//
// usual is false if the query has a longer residual than most vectors of the training. The query
// may then belong to a group, such as a language, that differs from others only outside the axes.
func (s *Sketcher) Prepare(q *Query) (own int32, usual bool) {
	coordinates, square := s.project(q)
	covered := vek32.Dot(coordinates, coordinates)
	q.sketch.residual = max(square-covered, 0)
	residual := residualShare * q.sketch.residual

	n := len(coordinates)
	q.sketch.operand = aligned(q.sketch.operand, n+sketchTerms*float32Bytes)
	codes := q.sketch.operand[:n]
	step, inverse := stepOf(maxAbs(coordinates), codeLimit)
	(&Scalar{dim: n, limit: codeLimit}).encode(codes, coordinates, inverse)
	sum, _ := unbias(codes)

	// So far, distances are squared Euclidean ones. Cosine has -x.q = (|x-q|² - |x|² - |q|²) / 2
	// instead.
	weight, lengths := float32(1), float32(0)
	if s.distance == api.Cosine {
		weight, lengths = 1/(2*q.factor), q.sketch.square
	}
	q.sketch.weight = weight
	appendFloats(codes, []float32{levelBias * float32(sum), -2 * weight * step, weight, weight * (covered + residual - lengths)})
	return truncate(weight * 2 * (residual - lengths)), q.sketch.residual <= s.residualMax
}

// Estimates does the same as the Scalar's Distances, but with sketches instead of rows. The results
// have the same unit. q must have been prepared. With the terms t of the query, an estimate is
//
//	((sum(level*code) - t[0]) * t[1]) * scale + (t[2]*length + t[3])
//
// All kernels round in the same way, so they give the same results.
func (s *Sketcher) Estimates(dst []int32, q *Query, sketches []byte, slots []uint32) {
	if len(slots) > 0 {
		s.estimatesAt(simd.Chosen, dst[:len(slots)], q.sketch.operand, sketches, slots)
	}
}

// EstimateSketches does the same as Sketcher.Estimates for a query's SketchOperand, whose length
// tells the size of the sketches.
func EstimateSketches(dst []int32, operand, sketches []byte, slots []uint32) {
	k := Sketcher{size: (len(operand) - sketchTerms*float32Bytes) / 2}
	k.Estimates(dst, &Query{sketch: sketchQuery{operand: operand}}, sketches, slots)
}

// Novelty returns by how much the estimates of a prepared query may be too high for rows about a
// topic that training has not seen. It has the unit of distances and is not negative.
//
// The slots must be those with the lowest estimates. If their rows have much shorter residuals than
// the query, the query may have a residual in common with rows of another group. The rows of that
// group are nearer than their estimates say.
func (s *Sketcher) Novelty(q *Query, sketches []byte, slots []uint32) float64 {
	const errorFactor = 1.5 // the largest error of an estimate, in squared residuals of the query
	return float64(errorFactor * q.sketch.weight * max(q.sketch.residual-s.usualAmong(sketches, slots), 0))
}

// Novel reports whether a query with the row in a slot would have any Novelty.
func (s *Sketcher) Novel(slot uint32, sketches []byte, slots []uint32) bool {
	return s.residualOf(sketches, slot) > s.usualAmong(sketches, slots)
}

// Usual reports whether Prepare would call the row in a slot usual.
func (s *Sketcher) Usual(slot uint32, sketches []byte) bool {
	return s.residualOf(sketches, slot) <= s.residualMax
}

// usualAmong returns the largest squared residual that is usual for a neighbor of the given rows.
func (s *Sketcher) usualAmong(sketches []byte, slots []uint32) float32 {
	const usualFactor = 2 // by which the squared residuals of neighbors differ anyway
	var sum float32
	for _, slot := range slots {
		sum += s.residualOf(sketches, slot)
	}
	return usualFactor * sum / float32(len(slots))
}

// residualOf returns the squared length of the residual of a slot's row.
func (s *Sketcher) residualOf(sketches []byte, slot uint32) float32 {
	return floatAt(sketches[(int(slot)+1)*s.size-sketchTail:], 0)
}

// floatAt returns the i-th float32 in b.
func floatAt(b []byte, i int) float32 {
	return math.Float32frombits(binary.LittleEndian.Uint32(b[float32Bytes*i:]))
}

// SketchOperand returns the operand of the kernels for sketches. The caller must not change it.
func (q *Query) SketchOperand() []byte { return q.sketch.operand }

// estimatesPortable implements the kernels in Go. It is the reference for those in assembly.
func (s *Sketcher) estimatesPortable(dst []int32, operand, sketches []byte, slots []uint32) {
	terms := operand[2*s.size:]
	for i, slot := range slots {
		sketch := sketches[int(slot)*s.size:][:s.size]
		var sum int32
		for j, b := range sketch {
			low := j/rowAlign*rowAlign + j
			sum += int32(b&0xf)*int32(int8(operand[low])) + int32(b>>4)*int32(int8(operand[low+rowAlign]))
		}
		// The conversions to float32 prevent fused multiply-adds.
		tail := sketch[s.size-sketchTail:]
		product := float32(float32((float32(sum)-floatAt(terms, 0))*floatAt(terms, 1)) * floatAt(tail, 2))
		dst[i] = truncate(product + float32(float32(floatAt(terms, 2)*floatAt(tail, 1))+floatAt(terms, 3)))
	}
}

// truncate converts x as the kernels do: a value that is out of range becomes the smallest int32.
func truncate(x float32) int32 {
	if !(x > math.MinInt32 && x < math.MaxInt32) {
		return math.MinInt32
	}
	return int32(x)
}

// appendBinary appends the binary form of the Sketcher to dst.
func (s *Sketcher) appendBinary(dst []byte) []byte {
	dst = binary.LittleEndian.AppendUint32(dst, uint32(s.size))
	return append(appendFloats(dst, []float32{s.step, s.residualMax}), s.axes...)
}

// decodeSketcher reads the Sketcher for the rows of s. b must contain nothing else.
func decodeSketcher(s *Scalar, b []byte) (*Sketcher, error) {
	const header = 4 + 2*float32Bytes
	if len(b) < header {
		return nil, fmt.Errorf("decode quantizer: %d bytes are too few for the axes of sketches", len(b))
	}
	size := int(binary.LittleEndian.Uint32(b))
	step, residualMax := floatAt(b, 1), floatAt(b, 2)
	switch {
	case size <= 0 || size%rowAlign != 0 || size > s.sketchSizeMax():
		return nil, fmt.Errorf("decode quantizer: sketches of %d bytes for %d dimensions and %v", size, s.dim, s.distance)
	case !(step > 0 && step <= 1):
		return nil, fmt.Errorf("decode quantizer: the axes of sketches have a step of %v", step)
	case !(residualMax >= 0):
		return nil, fmt.Errorf("decode quantizer: sketches allow residuals of %v", residualMax)
	case len(b)-header != (2*size+1)*s.rowSize:
		return nil, fmt.Errorf("decode quantizer: axes of %d bytes, not %d", len(b)-header, (2*size+1)*s.rowSize)
	}
	axes := aligned(nil, len(b)-header)
	copy(axes, b[header:])
	k := newSketcher(s, size, step, axes)
	k.residualMax = residualMax
	return k, nil
}
