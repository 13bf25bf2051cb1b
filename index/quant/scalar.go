// Package quant quantizes vectors and computes distances between the results, which it calls rows.
//
// This package is stable: later releases do not break programs that use it.
//
// A Scalar stores each component as one byte, with one scale for all of them. A distance between
// rows is an integer, which a few instructions compute and which is the same on every machine, bit
// for bit. This is accurate enough to walk through a graph; the caller then compares the best
// results again at full precision. A Binary stores one bit per component and only estimates
// distances; it is for long vectors when memory is scarce. A Product stores one byte for several
// components together. A Float32 stores vectors unchanged.
package quant

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"unsafe"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/simd"
)

// Limits of the codes. A code is a component divided by the scale and rounded. It is stored as an
// unsigned byte, after adding 128, because VPDPBUSD multiplies unsigned by signed bytes. The bias
// is in the rows and not in the query. So it changes all distances from a query by the same amount,
// which is computed once per query.
//
// Every distance fits into 32 bits. Partial sums may not, but wrapping around is harmless. The
// largest dot product is 127*127*65,536 < 2^31. The largest squared L2 distance is 254*254*dim,
// which is below 2^31 up to euclidFullDim components. For longer vectors, Euclid uses half the
// range of codes.
const (
	codeBias      = 128
	codeLimit     = 127
	codeLimitHalf = 63
	euclidFullDim = (1<<31 - 1) / ((2 * codeLimit) * (2 * codeLimit)) // 33,286
)

// The size of a row is a multiple of rowAlign, which is the size of a cache line and of the widest
// register. If the arena has the same alignment, no two rows share a cache line.
const rowAlign = 64

// normBytes is the size of the norm at the end of each row for Euclid. The norm is the squared
// length of the row's codes, as an int32.
const normBytes = 4

// Scalar quantizes vectors of length dim. All their components have the same scale. It is immutable
// and safe for concurrent use.
type Scalar struct {
	distance api.Distance
	dim      int
	limit    int // largest code
	rowSize  int
	scale    float32 // one code step. Invariant: positive; it and its inverse are normal numbers
	inverse  float32 // 1/scale
	quantile float32 // share of the components that training tried to cover

	tolerance float32   // the largest excess of a vector that Fits accepts
	center    []float32 // subtracted from every vector before encoding; nil if that would change distances
	sketcher  *Sketcher // nil if sketches do not suit the data
}

// Query is a vector prepared for a codec's Distances. The zero value is ready for EncodeQuery. A
// Query can be reused; it allocates only when it grows. It belongs to the codec that encoded it.
// Several goroutines may read it while none encodes it.
type Query struct {
	// For a Scalar: the codes of the vector, padded to RowSize bytes and aligned. They are of type
	// int8, but for Manhattan they have codeBias added, as in a row. For a Binary: the planes, see
	// binaryQuery.
	codes []byte
	add   int32   // for a Scalar: the constant that the kernel adds to its sum to make it a distance
	unit  float64 // for a Scalar: what a distance of 1 means in terms of index.DistanceFunc
	// clipped is set by Scalar.EncodeQuery if too many codes are at the edge of their range.
	clipped bool
	// For a Scalar: the squared length of the codes. EncodeQuery sets it for Dot and Euclid.
	norm int32
	// For a Scalar: the sum of the codes and of their absolute values, and their scale divided by the
	// rows' scale.
	sum, absolute int32
	factor        float32
	sketch        sketchQuery

	vector []float32   // for a Float32: the vector; for a Binary: temporary; for a Product: padded
	binary binaryQuery // for a Binary
	tables []float32   // for a Product: distances of each piece to its centroids, or empty
}

// newScalar returns a Scalar, with all fields that follow from the distance, the dimension, the
// scale and the center.
func newScalar(d api.Distance, dim int, scale float32, center []float32) *Scalar {
	s := &Scalar{distance: d, dim: dim, limit: codeRange(d, dim), scale: scale, inverse: 1 / scale, quantile: 1,
		tolerance: float32(dim), center: center}
	size := dim
	if d == api.Euclid {
		size += normBytes
	}
	s.rowSize = alignRow(size)
	return s
}

// alignRow rounds size up to a valid row size.
func alignRow(size int) int { return (size + rowAlign - 1) / rowAlign * rowAlign }

// codeRange returns the largest code for vectors of length dim compared by d.
func codeRange(d api.Distance, dim int) int {
	if d == api.Euclid && dim > euclidFullDim {
		return codeLimitHalf
	}
	return codeLimit
}

// centered reports whether subtracting the same vector from all vectors leaves the distances d
// between them unchanged.
func centered(d api.Distance) bool { return d == api.Euclid || d == api.Manhattan }

// Name returns "int8".
func (s *Scalar) Name() string { return "int8" }

// Depth returns max(2k, 30). The true nearest ten are among the nearest thirty by int8 codes,
// though not in order.
func (*Scalar) Depth(k int) int { return max(2*k, 30) }

// doubtDeviations is how many standard deviations Doubt allows for. Rounding alone would need
// fewer, but components that were clipped cause larger errors.
const doubtDeviations = 6

// edgeShare is the share of a query's codes that may lie at the edge of their range. If there are
// more, the query probably lies outside the range, and its distances have larger errors than
// rounding causes.
const edgeShare = 0.02

// Doubt assumes that the rounding errors of the components are independent and uniformly
// distributed over one code step. A distance adds up many of them. In units of the code, each error
// has a variance of 1/12. In the distance, the error is multiplied by the other vector's component
// (Cosine and Dot), by twice the difference of the components (Euclid) or by 1 (Manhattan).
//
// For Dot, the lengths of the rows are unknown. Doubt assumes the shortest row that can have the
// distance d.
//
// Doubt returns math.MaxInt32 in two cases: if TrainWithin made the Scalar cover only a part of the
// components, and if the query itself was clipped.
func (s *Scalar) Doubt(q *Query, d int32) int32 {
	if s.quantile < 1 || q.clipped {
		return math.MaxInt32
	}
	var variance float64 // of one distance
	switch s.distance {
	case api.Cosine:
		// These are the lengths of the codes of vectors of length 1.
		query, row := float64(s.scale)/q.unit, float64(s.inverse)
		variance = (query*query + row*row) / 12
	case api.Dot:
		query := float64(max(q.norm, 1))
		variance = (query + float64(d)*float64(d)/query) / 12
	case api.Euclid:
		// The last term is the variance of the squared errors.
		variance = 4*float64(max(d, 0))/6 + float64(s.dim)/25
	case api.Manhattan:
		variance = float64(s.dim) / 6
	}
	return int32(min(doubtDeviations*math.Sqrt(2*variance), math.MaxInt32))
}

// atEdge returns how many biased codes have the largest or smallest value.
func (s *Scalar) atEdge(codes []byte) int {
	return bytes.Count(codes, []byte{byte(codeBias + s.limit)}) + bytes.Count(codes, []byte{byte(codeBias - s.limit)})
}

// Dim returns the length of the vectors.
func (s *Scalar) Dim() int { return s.dim }

// Distance returns the distance by which the vectors are compared.
func (s *Scalar) Distance() api.Distance { return s.distance }

// RowSize returns the size of a row in bytes, a multiple of 64.
func (s *Scalar) RowSize() int { return s.rowSize }

// Quantile returns the share of the components that training was allowed to cover, see TrainWithin.
func (s *Scalar) Quantile() float32 { return s.quantile }

// Fits reports whether the components of v lie in the trained range, or exceed it no more than
// those of nearly all vectors in the sample. It panics unless v has the Scalar's dimension.
func (s *Scalar) Fits(v []float32) bool { return s.excess(v) <= s.tolerance }

// NearlyFits reports whether v exceeds the trained range at most four times as far as Fits allows.
// One in a thousand vectors does not fit even if it comes from the same source as the sample, but
// such a vector nearly fits. It panics unless v has the Scalar's dimension.
func (s *Scalar) NearlyFits(v []float32) bool { return s.excess(v) <= 4*4*s.tolerance }

// excess returns the squared length of the part of v that is outside the range, in code steps.
func (s *Scalar) excess(v []float32) float32 {
	if len(v) != s.dim {
		panic(fmt.Sprintf("quant: vector of length %d for dimension %d", len(v), s.dim))
	}
	limit := float32(s.limit) * s.scale
	var sum float32
	for i, x := range v {
		if s.center != nil {
			x -= s.center[i]
		}
		if x = max(x, -x); x > limit {
			beyond := (x - limit) * s.inverse
			sum += beyond * beyond
		}
	}
	return sum
}

// EncodeRow writes the row of v to row[:RowSize()]. It clips components to the trained range, and
// turns NaN into 0. It panics unless v has the Scalar's dimension and row is long enough.
func (s *Scalar) EncodeRow(row []byte, v []float32) {
	row = row[:s.rowSize]
	s.encode(row, v, s.inverse)
	if s.distance == api.Euclid {
		binary.LittleEndian.PutUint32(row[s.rowSize-normBytes:], uint32(squaredLength(row, codeBias)))
	}
}

// squaredLength returns the sum of the squares of the codes of a whole row. bias is codeBias, or 0
// if the codes are signed.
func squaredLength(codes []byte, bias byte) int32 { return squaresAt(simd.Chosen, codes, bias) }

// squaresPortable does the same as squaredLength. It is the reference for the kernel in assembly.
func squaresPortable(codes []byte, bias byte) int32 {
	var sum int32
	for _, u := range codes {
		c := int32(int8(u - bias))
		sum += c * c
	}
	return sum
}

// unbias converts the biased codes of a whole row to signed bytes in place. It returns their sum,
// and the sum of their absolute values.
func unbias(codes []byte) (sum, absolute int32) { return unbiasAt(simd.Chosen, codes) }

// unbiasPortable does the same as unbias. It is the reference for the kernel in assembly. It adds
// eight codes at a time, in four lanes of 16 bits; a lane can hold the sums of 64 words.
func unbiasPortable(codes []byte) (sum, absolute int32) {
	const (
		lowBits   = 0x0101010101010101
		evenBytes = 0x00ff00ff00ff00ff
		laneWords = 64
	)
	pairs := func(w uint64) uint64 { return w&evenBytes + w>>8&evenBytes }
	total := func(lanes uint64) int32 { return int32(lanes&0xffff + lanes>>16&0xffff + lanes>>32&0xffff + lanes>>48) }
	for part := range slices.Chunk(codes, 8*laneWords) {
		var sums, absolutes uint64
		for ; len(part) >= 8; part = part[8:] {
			biased := binary.LittleEndian.Uint64(part)
			signed := biased ^ codeBias*lowBits
			negative := signed >> 7 & lowBits
			sums, absolutes = sums+pairs(biased), absolutes+pairs((signed^negative*0xff)+negative)
			binary.LittleEndian.PutUint64(part, signed)
		}
		sum, absolute = sum+total(sums), absolute+total(absolutes)
	}
	return sum - codeBias*int32(len(codes)), absolute
}

// encode writes the biased codes of v to row, and fills the rest of the row with the code of 0.
func (s *Scalar) encode(row []byte, v []float32, inverse float32) {
	if len(v) != s.dim {
		panic(fmt.Sprintf("quant: vector of length %d for dimension %d", len(v), s.dim))
	}
	s.codesAt(simd.Chosen, row, v, inverse)
	for i := s.dim; i < len(row); i++ {
		row[i] = codeBias
	}
}

// codesPortable writes the biased codes of v. It is the reference for the kernels in assembly.
func (s *Scalar) codesPortable(row []byte, v []float32, inverse float32) {
	for i, x := range v {
		if s.center != nil {
			x -= s.center[i]
		}
		// The conversion to float32 prevents a fused multiply-add, so that rows are the same on all
		// machines.
		row[i] = s.code(float32(x * inverse))
	}
}

// code rounds x, a component in units of the scale, to the nearest code. Ties round up. Its
// branches depend on whether x is out of range, not on its sign, so they are rarely taken.
func (s *Scalar) code(x float32) byte {
	limit := float32(s.limit)
	if x > limit {
		x = limit
	}
	if x < -limit {
		x = -limit
	}
	if x != x {
		x = 0
	}
	return byte(int32(x + (codeBias + 0.5))) // the sum is positive, so truncating it rounds down
}

// EncodeQuery prepares v as a query. For Cosine and Dot, v gets a scale of its own, because the
// length of the query does not affect the ranking. For Euclid and Manhattan, components outside the
// trained range are moved to its edge. It panics unless v has the Scalar's dimension.
func (s *Scalar) EncodeQuery(q *Query, v []float32) {
	q.reserve(s.rowSize)
	scale, inverse := s.scale, s.inverse
	if !centered(s.distance) {
		scale, inverse = stepOf(maxAbs(v), s.limit)
	}
	s.encode(q.codes, v, inverse)
	q.clipped = centered(s.distance) && s.atEdge(q.codes) > 1+int(edgeShare*float64(s.dim))
	if s.distance == api.Euclid || s.distance == api.Dot {
		q.norm = squaredLength(q.codes, codeBias)
	}
	s.finish(q, scale)
}

// QueryFromRow prepares a stored row as a query. It panics if row is too short.
func (s *Scalar) QueryFromRow(q *Query, row []byte) {
	row = row[:s.rowSize]
	q.reserve(s.rowSize)
	q.clipped = false // Doubt is never called for a row
	copy(q.codes, row)
	if s.distance == api.Euclid {
		end := s.rowSize - normBytes
		q.norm = int32(binary.LittleEndian.Uint32(row[end:]))
		binary.LittleEndian.PutUint32(q.codes[end:], codeBias*0x01010101)
	}
	s.finish(q, s.scale)
}

// reserve makes room for size bytes of codes, with the alignment of rows.
func (q *Query) reserve(size int) { q.codes = aligned(q.codes, size) }

// aligned returns size bytes with the alignment of rows. It reuses b, an earlier result or nil, if
// that is large enough.
func aligned(b []byte, size int) []byte {
	if cap(b) >= size {
		return b[:size]
	}
	b = make([]byte, size+rowAlign-1)
	skip := int(-uintptr(unsafe.Pointer(&b[0])) % rowAlign)
	return b[skip : skip+size : skip+size]
}

// finish computes what the kernels need from the codes in q.codes. These have the form of a row
// without its norm. scale is the scale of the codes.
//
// A row stores u = x + 128 for each code x, and the query has codes c. So x.c = sum(u*c) -
// 128*sum(c), and the distances are:
//
//	Cosine and Dot: -x.c = 128*sum(c) - sum(u*c)
//	Euclid:         |x-c|^2 = |x|^2 + (|c|^2 + 256*sum(c)) - 2*sum(u*c)
func (s *Scalar) finish(q *Query, scale float32) {
	if s.distance == api.Manhattan {
		q.add, q.unit = 0, float64(scale)
		return
	}
	q.sum, q.absolute = unbias(q.codes)
	q.factor = scale / s.scale
	q.add = codeBias * q.sum
	if s.distance == api.Euclid {
		q.add = q.norm + 2*codeBias*q.sum
	}
	q.unit = float64(scale) * float64(s.scale)
}

// Distances implements Codec. While the kernels compare some rows, they prefetch those of the next
// slots.
func (s *Scalar) Distances(dst []int32, q *Query, rows []byte, slots []uint32) {
	dst = dst[:len(slots)]
	for n := s.callRows(); len(slots) > 0; {
		n = min(n, len(slots))
		s.compare(dst[:n], q, rows, slots[:n])
		dst, slots = dst[n:], slots[n:]
	}
}

// scanRows is how many rows Scan compares at a time, at most.
const scanRows = 256

// Scan implements Codec. The kernels compare four rows at the same time. Scan chooses these from
// different quarters of a block, so that the processor loads four parts of the memory at once. If
// the rows are not in its caches, this takes half the time.
func (s *Scalar) Scan(dst []int32, q *Query, rows []byte) {
	dst = dst[:len(rows)/s.rowSize]
	var slots [scanRows]uint32
	var distances [scanRows]int32 // in the order of slots
	for listed := 0; len(dst) > 0; {
		n := min(s.callRows(), scanRows, len(dst))
		if listed != n {
			listQuarters(slots[:n])
			listed = n
		}
		s.compare(distances[:n], q, rows, slots[:n])
		for i, slot := range slots[:n] {
			dst[slot] = distances[i]
		}
		dst, rows = dst[n:], rows[n*s.rowSize:]
	}
}

// listQuarters fills slots with the numbers from 0 to len(slots)-1: first the first number of each
// quarter, then the second one of each, and so on.
func listQuarters(slots []uint32) {
	quarter := len(slots) / 4
	for i := range slots {
		slots[i] = uint32(i%4*quarter + i/4)
		if i >= 4*quarter {
			slots[i] = uint32(i)
		}
	}
}

// callBytes limits what one call of a kernel reads, and so its duration to some ten microseconds.
// The Go runtime cannot preempt a goroutine in assembly. A longer call would delay a garbage
// collection, and with it all goroutines.
const callBytes = 128 << 10

// callRows returns how many rows one call of a kernel may compare, at least 1.
func (s *Scalar) callRows() int { return max(callBytes/s.rowSize, 1) }

// ascending lists the slots of contiguous rows.
var ascending = func() (slots [256]uint32) {
	for i := range slots {
		slots[i] = uint32(i)
	}
	return slots
}()

// Float converts the distance d to an approximate value of index.DistanceFunc.
func (s *Scalar) Float(q *Query, d int32) float32 { return float32(float64(d) * q.unit) }

// Operands returns the operands of the kernels for Cosine, Dot and Euclid: the query's codes, which
// have the size of a row and must not be changed, and the constant that is added to every distance.
func (s *Scalar) Operands(q *Query) (codes []byte, add int32) {
	return q.codes, s.addAt(simd.Chosen, q)
}

// addAt returns the constant that the kernels of level l add to every distance.
//
// With AVX2 and AVX512, they add up |c|*(u-128) where c >= 0, and |c|*(127-u) elsewhere. That is
// less than sum(u*c) by 128*sum(c) plus the absolute values of the negative c: the flip offset.
func (s *Scalar) addAt(l simd.Level, q *Query) int32 {
	if l != simd.AVX2 && l != simd.AVX512 {
		return q.add
	}
	offset := codeBias*q.sum + (q.absolute-q.sum)/2
	if s.distance == api.Euclid {
		offset *= 2
	}
	return q.add - offset
}

// Quantum is the inverse of Float.
func (s *Scalar) Quantum(q *Query, f float32) int32 {
	d := float64(f) / q.unit
	return int32(min(max(d, math.MinInt32), math.MaxInt32))
}

// stepOf returns the scale at which peak becomes the largest code, and the inverse of the scale. It
// limits the scale so that both are normal numbers; real data never reaches the limits.
func stepOf(peak float32, limit int) (scale, inverse float32) {
	scale = min(max(peak/float32(limit), scaleMin), scaleMax)
	return scale, 1 / scale
}

// The range of a scale.
const (
	scaleMin = 0x1p-100
	scaleMax = 0x1p+122
)

// maxAbs returns the largest absolute value of a component, at most the largest float32. No
// component may be NaN; components of stored vectors and queries never are.
func maxAbs(v []float32) float32 {
	return min(max(vek32.Max(v), -vek32.Min(v)), math.MaxFloat32)
}
