package quant

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"sync"

	"github.com/vectord/vectord/api"
)

// Binary keeps one bit of each component, and estimates the distance that index.DistanceFunc would
// compute. It is meant for long vectors. The error falls with the square root of the dimension;
// below about 500 components it is too large to rank the nearest vectors. So the caller must
// request many more results than it needs, and compare these again at full precision (see Depth).
// Manhattan has no such estimate.
//
// Binary implements RaBitQ (Gao and Long, "RaBitQ: Quantizing High-Dimensional Vectors with a
// Theoretical Error Bound for Approximate Nearest Neighbor Search", SIGMOD 2024). The residual r of
// a vector is its difference from the mean of the sample, turned by a random rotation (see the type
// rotation). A row stores the signs s of the components of r. It also stores the length |r| and a
// factor derived from the dot product r.s.
//
// For a query q, the dot product r.q is about s.q * |r|²/(r.s). This estimate is unbiased. The
// components of q are rounded to planeBits bits. So s.q is a sum of integers, which takes a few
// population counts.
//
// Two rows are compared by the angle between their residuals. This angle is estimated as the share
// of bits that differ, times half a circle.
//
// Distances are the same on all machines, bit for bit: the sums are integers, and each later
// operation on float32 is rounded separately. A distance is an int32 that sorts like the estimate
// (see orderOf). A Binary is immutable and safe for concurrent use.
type Binary struct {
	distance api.Distance
	dim      int
	center   []float32
	rotation rotation
	rowSize  int
	square   float32   // squared length of the center, for Cosine and Dot
	cosines  []float32 // cosine of the angle between two rows, by the number of bits that differ
}

// A row begins with the bits and ends with three float32 that describe the residual. Between them
// is padding, so that the row's size is a multiple of 64 bytes. These are the offsets of the floats
// from the end of the row.
const (
	binaryNorm   = 12 // the residual's length
	binaryFactor = 8  // multiplied by the signed sum of the query's components, it gives the dot product
	binaryShift  = 4  // for Cosine and Dot: the residual's product with the center
	binaryFloats = 12
)

// planeBits is the number of bits of a query's component, in two's complement.
const planeBits = 4

// planeLimit is the largest component of a query.
const planeLimit = 1<<(planeBits-1) - 1

// binaryQuery holds what a Query for a Binary needs besides its planes.
//
// The planes are in Query.codes. Plane k consists of bit k of all components. Planes are
// interleaved in blocks of 64 bytes, to match the rows: first planes 0 to planeBits-1 of the
// components whose signs are in the first 64 bytes of a row, then those for the next 64 bytes, and
// so on. Bits beyond the last component are 0.
type binaryQuery struct {
	isRow bool
	sum   int32   // sum of the components
	step  float32 // value of one unit of the components
	norm  float32 // length of the residual
	shift float32 // for a row, its binaryShift; for a vector, its product with the center
	extra float32 // for a row, the squared length of the center; for a vector, 0
	spare []float32
}

// newBinary returns a Binary, with all fields that follow from the distance and the center.
func newBinary(d api.Distance, center []float32) *Binary {
	b := &Binary{distance: d, dim: len(center), center: center, rotation: newRotation(len(center))}
	b.rowSize = alignRow(b.rotation.size/8 + binaryFloats)
	if d != api.Euclid {
		b.square = toFloat32(b.centerSquare())
	}
	b.cosines = make([]float32, b.rotation.size+1)
	for i := range b.cosines {
		b.cosines[i] = halfCosine(i, b.rotation.size)
	}
	return b
}

// centerSquare returns the squared length of the center.
func (b *Binary) centerSquare() float64 {
	sum := 0.0
	for _, c := range b.center {
		sum += float64(float64(c) * float64(c))
	}
	return sum
}

// halfCosine returns the cosine of i/n of half a circle. Unlike math.Cos, it gives the same result
// on all machines.
func halfCosine(i, n int) float32 {
	if 2*i > n {
		return -halfCosine(n-i, n)
	}
	x := math.Pi * float64(i) / float64(n)
	square := float64(x * x)
	sum, term := 1.0, 1.0
	for k := 1.0; k < 24; k += 2 { // 1 - x²/2! + x⁴/4! …; the last term is below 1e-18
		term = float64(term*square) / (k * (k + 1))
		term = -term
		sum += term
	}
	return float32(sum)
}

// TrainBinary returns a Binary for vectors of length dim compared by d, trained on a sample of at
// least one vector. Some ten thousand vectors are enough. If the sample is larger or the vectors
// are very long, TrainBinary uses only some of them, evenly spread over the sample. The same sample
// always gives the same Binary. Vectors for Cosine must be normalised. TrainBinary returns an error
// of kind KindInvalid if d, dim or the sample is unusable.
func TrainBinary(d api.Distance, dim int, sample [][]float32) (*Binary, error) {
	if err := checkBinary(d, dim); err != nil {
		return nil, api.Errorf(api.KindInvalid, "binary quantizer: %v", err)
	}
	sample, err := checkSample(dim, sample)
	if err != nil {
		return nil, err
	}
	return newBinary(d, mean(sample, dim)), nil
}

// checkBinary returns an error if Binary does not support the distance d or the dimension dim.
func checkBinary(d api.Distance, dim int) error {
	if d == api.Manhattan {
		return fmt.Errorf("distance %s has no binary codes", d)
	}
	return checkShape(d, dim)
}

// Name returns "binary".
func (b *Binary) Name() string { return "binary" }

// Depth returns max(10k, 100). With 768 components, the true nearest ten are among the nearest
// hundred by their bits.
func (*Binary) Depth(k int) int { return max(10*k, 100) }

// Doubt returns math.MaxInt32, because the errors of the estimates depend on the vector.
func (*Binary) Doubt(*Query, int32) int32 { return math.MaxInt32 }

// The standard deviation of an estimated product of two residuals has two parts. Both are divided
// by the root of the dimension.
const (
	// signsError times the area between the residuals comes from keeping only the signs of the row.
	// It is the root of π/2 - 1 (theorem 3.2 of the paper).
	signsError = 0.756
	// planesError times the lengths of the residuals comes from rounding the query to planeBits.
	planesError = 0.18
	// If two residuals nearly agree, rounding the query also makes their product too small, by up to
	// planesBias of it. That ends where the squared length between them is 1/planesBiasEnd of theirs.
	planesBias, planesBiasEnd = 0.012, 8
	// marginDeviations is the number of standard deviations that Margin allows for.
	marginDeviations = 2.5
)

// Margin returns by how much the estimate may be too large for a vector that is within the given
// distance from v. Both are values of index.DistanceFunc. A vector at exactly that distance exceeds
// the margin once in 160 times, and nearer vectors far less often. For Dot, the margin is infinite,
// because a distance says nothing about the length of the vector.
func (b *Binary) Margin(v []float32, distance float32) float32 {
	// apart is the squared length between the two vectors, and scale converts an error of their
	// product to one of their distance.
	var apart, scale float64
	switch b.distance {
	case api.Cosine:
		apart, scale = 2*(1+float64(distance)), 1
	case api.Euclid:
		apart, scale = float64(distance), 2
	default:
		return float32(math.Inf(1))
	}
	query := 0.0 // the squared length of its residual
	for i, x := range v {
		d := float64(x) - float64(b.center[i])
		query += d * d
	}
	// The area is at most the length of the query's residual times the length between the vectors.
	// The squared length of the other residual is hardly ever more than the sum of their squares.
	apart = max(apart, 0)
	variance := query * (signsError*signsError*apart + planesError*planesError*(query+apart)) / float64(b.rotation.size)
	bias := planesBias * max(query-planesBiasEnd*apart, 0)
	return float32(scale * (bias + marginDeviations*math.Sqrt(variance)))
}

// Dim returns the length of the vectors.
func (b *Binary) Dim() int { return b.dim }

// Distance returns the distance by which the vectors are compared.
func (b *Binary) Distance() api.Distance { return b.distance }

// RowSize returns the size of a row in bytes, a multiple of 64.
func (b *Binary) RowSize() int { return b.rowSize }

// Fits returns true, because a Binary has no range that a component could exceed.
func (b *Binary) Fits([]float32) bool { return true }

// residual computes v minus the center, clamped to the range of residualMax. It stores the rotated
// result in q.vector. It returns the residual's length and the residual's dot product with the
// center.
func (b *Binary) residual(q *Query, v []float32) (norm, product float64) {
	if len(v) != b.dim {
		panic(fmt.Sprintf("quant: vector of length %d for dimension %d", len(v), b.dim))
	}
	q.vector = slices.Grow(q.vector[:0], b.rotation.size)[:b.rotation.size]
	q.binary.spare = slices.Grow(q.binary.spare[:0], b.rotation.size)[:b.rotation.size]
	clear(q.vector[b.dim:])
	r, center := q.vector[:len(v)], b.center[:len(v)]
	for i, x := range v {
		d := x - center[i]
		if !(d >= -residualMax && d <= residualMax) {
			d = clamp(d, residualMax)
		}
		r[i] = d
		norm += float64(float64(d) * float64(d))
		product += float64(float64(d) * float64(center[i]))
	}
	q.vector, q.binary.spare = b.rotation.apply(q.vector, q.binary.spare)
	return math.Sqrt(norm), product
}

// residualMax limits the components of a residual, so that no sum in the rotation overflows. Real
// data is far below it.
const residualMax = 0x1p+100

// clamp limits x to the range from -most to most. It turns NaN into 0.
func clamp(x, most float32) float32 {
	if x != x {
		return 0
	}
	return min(max(x, -most), most)
}

// toFloat32 converts x, limited to the range of float32.
func toFloat32(x float64) float32 { return float32(min(max(x, -math.MaxFloat32), math.MaxFloat32)) }

// scratch holds queries whose vector field EncodeRow uses as temporary memory.
var scratch = sync.Pool{New: func() any { return new(Query) }}

// EncodeRow writes the row of v to row[:RowSize()]. It panics unless v has the Binary's dimension
// and row is long enough.
func (b *Binary) EncodeRow(row []byte, v []float32) {
	row = row[:b.rowSize]
	clear(row)
	q := scratch.Get().(*Query)
	defer scratch.Put(q)
	norm, product := b.residual(q, v)
	sum := 0.0
	for i := 0; i < len(q.vector); i += 64 {
		var word uint64
		for j, x := range q.vector[i : i+64] {
			signed := math.Float32bits(x) >> 31
			word |= uint64(signed^1) << j
			sum += math.Abs(float64(x))
		}
		binary.LittleEndian.PutUint64(row[i/8:], word)
	}
	factor := 0.0
	if sum > 0 {
		factor = norm / sum * norm
	}
	end := row[b.rowSize-binaryFloats:]
	putFloat(end, toFloat32(norm))
	putFloat(end[binaryNorm-binaryFactor:], toFloat32(factor))
	if b.distance != api.Euclid {
		putFloat(end[binaryNorm-binaryShift:], toFloat32(product))
	}
}

func putFloat(dst []byte, x float32) { binary.LittleEndian.PutUint32(dst, math.Float32bits(x)) }

// float returns one of the floats of a row. place is its offset from the end of the row.
func (b *Binary) float(row []byte, place int) float32 {
	return math.Float32frombits(binary.LittleEndian.Uint32(row[b.rowSize-place:]))
}

// EncodeQuery prepares v as a query. It panics unless v has the Binary's dimension.
func (b *Binary) EncodeQuery(q *Query, v []float32) {
	norm, product := b.residual(q, v)
	step, inverse := stepOf(maxAbs(q.vector), planeLimit)
	q.binary = binaryQuery{step: step, norm: toFloat32(norm), spare: q.binary.spare}
	if b.distance != api.Euclid {
		// For a stored vector x and the center c, q.x = (q-c).(x-c) + c.(x-c) + q.c. The last term
		// is (q-c).c + c.c.
		q.binary.shift = toFloat32(product + b.centerSquare())
	}
	q.reserve(planeBits * b.rowSize)
	clear(q.codes)
	sum := int32(0)
	for i := 0; i < len(q.vector); i += 64 {
		var p0, p1, p2, p3 uint64
		for j, x := range q.vector[i : i+64] {
			// The value stays positive until the subtraction, so that truncating it rounds down.
			c := int32(float32(x*inverse)+(planeLimit+1.5)) - (planeLimit + 1)
			sum += c
			b := uint64(c)
			p0 |= b & 1 << j
			p1 |= b >> 1 & 1 << j
			p2 |= b >> 2 & 1 << j
			p3 |= b >> 3 & 1 << j
		}
		q.setPlanes(i, [planeBits]uint64{p0, p1, p2, p3})
	}
	q.binary.sum = sum
}

// setPlanes sets the bits of the 64 components that begin at component i.
func (q *Query) setPlanes(i int, planes [planeBits]uint64) {
	at := i/8/rowAlign*rowAlign*planeBits + i/8%rowAlign
	for _, plane := range planes {
		binary.LittleEndian.PutUint64(q.codes[at:], plane)
		at += rowAlign
	}
}

// QueryFromRow prepares a stored row as a query. It panics if row is too short.
func (b *Binary) QueryFromRow(q *Query, row []byte) {
	row = row[:b.rowSize]
	q.binary = binaryQuery{isRow: true, norm: b.float(row, binaryNorm), shift: b.float(row, binaryShift),
		extra: b.square, spare: q.binary.spare}
	q.reserve(planeBits * b.rowSize)
	clear(q.codes)
	for i := 0; i < b.rotation.size; i += 64 {
		positive := binary.LittleEndian.Uint64(row[i/8:])
		q.binary.sum += int32(2*bits.OnesCount64(positive) - 64)
		// A set bit means 1. A clear bit means -1, which has all bits set.
		q.setPlanes(i, [planeBits]uint64{math.MaxUint64, ^positive, ^positive, ^positive})
	}
}

// Distances sets dst[i] to the distance from the query to row slots[i] of rows, see Codec.
func (b *Binary) Distances(dst []int32, q *Query, rows []byte, slots []uint32) {
	dst = dst[:len(slots)]
	for n := b.callRows(); len(slots) > 0; {
		n = min(n, len(slots))
		b.measure(dst[:n], q, rows, slots[:n])
		dst, slots = dst[n:], slots[n:]
	}
}

// Scan sets dst[i] to the distance from the query to row i of rows, see Codec.
func (b *Binary) Scan(dst []int32, q *Query, rows []byte) {
	dst = dst[:len(rows)/b.rowSize]
	for n := min(b.callRows(), len(ascending)); len(dst) > 0; {
		n = min(n, len(dst))
		b.measure(dst[:n], q, rows, ascending[:n])
		dst, rows = dst[n:], rows[n*b.rowSize:]
	}
}

// callRows returns how many rows one call of a kernel may compare, at least 1.
func (b *Binary) callRows() int { return max(callBytes/b.rowSize, 1) }

// measure converts the kernel's sums to distances. The explicit conversions of products to float32
// keep the compiler from fusing multiplications and additions.
func (b *Binary) measure(dst []int32, q *Query, rows []byte, slots []uint32) {
	b.compare(dst, q, rows, slots)
	norm, shift, extra := q.binary.norm, q.binary.shift, q.binary.extra
	square := float32(norm * norm)
	for i, slot := range slots {
		row := rows[int(slot)*b.rowSize:][:b.rowSize]
		signed := 2*dst[i] - q.binary.sum // the sum of the components, each with the sign of its bit
		var product float32               // dot product of the residuals
		if q.binary.isRow {
			differ := (int32(b.rotation.size) - signed) / 2
			product = float32(norm*b.float(row, binaryNorm)) * b.cosines[differ]
		} else {
			product = float32(float32(signed)*q.binary.step) * b.float(row, binaryFactor)
		}
		product = float32(product)
		if b.distance == api.Euclid {
			other := b.float(row, binaryNorm)
			dst[i] = orderOf(square + float32(other*other) - 2*product)
		} else {
			dst[i] = orderOf(-(product + (shift + b.float(row, binaryShift) + extra)))
		}
	}
}

// Float returns the estimate of index.DistanceFunc that d represents.
func (b *Binary) Float(_ *Query, d int32) float32 { return floatOf(d) }

// Quantum is the inverse of Float.
func (b *Binary) Quantum(_ *Query, f float32) int32 { return orderOf(f) }
