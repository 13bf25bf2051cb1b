package quant

import (
	"encoding/binary"
	"fmt"
	"math"
	"unsafe"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
)

// Float32 stores vectors unchanged, and computes the same distances as index.DistanceFunc. It loses
// no precision, but it needs four times the memory of a Scalar, and the time to read that memory.
// It is immutable and safe for concurrent use.
//
// Its distances are int32 that sort like the floats (see orderOf). The last bits of floating-point
// sums depend on the processor's instruction set. So, unlike with a Scalar, a graph may differ
// between machines.
type Float32 struct {
	distance api.Distance
	dim      int
	rowSize  int
}

const float32Bytes = 4

// NewFloat32 returns a Float32 for vectors of length dim compared by d. Vectors for Cosine must be
// normalised. It returns an error of kind KindInvalid if d or dim is unusable.
func NewFloat32(d api.Distance, dim int) (*Float32, error) {
	if err := checkShape(d, dim); err != nil {
		return nil, api.Errorf(api.KindInvalid, "float32 rows: %v", err)
	}
	return &Float32{d, dim, alignRow(float32Bytes * dim)}, nil
}

// Float32AsSmall reports whether the rows of a Float32 are no larger than those of a Scalar. This
// can happen with short vectors, because row sizes are rounded up.
func Float32AsSmall(d api.Distance, dim int) bool {
	return alignRow(float32Bytes*dim) <= newScalar(d, dim, 1, nil).rowSize
}

// Name returns "float32".
func (f *Float32) Name() string { return "float32" }

// Depth returns k: the rows are the vectors.
func (*Float32) Depth(k int) int { return k }

// Doubt returns 0: the rows are the vectors.
func (*Float32) Doubt(*Query, int32) int32 { return 0 }

// Dim returns the length of the vectors.
func (f *Float32) Dim() int { return f.dim }

// Distance returns the distance by which the vectors are compared.
func (f *Float32) Distance() api.Distance { return f.distance }

// RowSize returns the size of a row in bytes, a multiple of 64.
func (f *Float32) RowSize() int { return f.rowSize }

// EncodeRow writes the components of v to row[:RowSize()], little-endian, and fills the rest with
// zeros. It panics unless v has the Float32's dimension and row is long enough.
func (f *Float32) EncodeRow(row []byte, v []float32) {
	row = row[:f.rowSize]
	f.check(v)
	for i, x := range v {
		binary.LittleEndian.PutUint32(row[float32Bytes*i:], math.Float32bits(x))
	}
	clear(row[float32Bytes*f.dim:])
}

func (f *Float32) check(v []float32) {
	if len(v) != f.dim {
		panic(fmt.Sprintf("quant: vector of length %d for dimension %d", len(v), f.dim))
	}
}

// EncodeQuery prepares v as a query. It panics unless v has the Float32's dimension.
func (f *Float32) EncodeQuery(q *Query, v []float32) {
	f.check(v)
	q.vector = append(q.vector[:0], v...)
	for len(q.vector) < f.rowSize/float32Bytes {
		q.vector = append(q.vector, 0)
	}
}

// QueryFromRow prepares a stored row as a query, with the same result as EncodeQuery for the row's
// vector. It panics if row is too short.
func (f *Float32) QueryFromRow(q *Query, row []byte) {
	q.vector = append(q.vector[:0], floats(row[:f.rowSize])...)
}

// floats returns the memory of rows as float32. This works because vectord is only built for
// little-endian machines.
func floats(rows []byte) []float32 {
	return unsafe.Slice((*float32)(unsafe.Pointer(unsafe.SliceData(rows))), len(rows)/float32Bytes)
}

// Distances implements Codec. rows must be aligned to 4 bytes. The zeros at the end of the query
// and the rows do not change any distance.
func (f *Float32) Distances(dst []int32, q *Query, rows []byte, slots []uint32) {
	dst = dst[:len(slots)]
	index.Distances(f.distance, measured(dst), q.vector, floats(rows), slots)
	toOrder(dst)
}

// Scan implements Codec. rows must be aligned to 4 bytes.
func (f *Float32) Scan(dst []int32, q *Query, rows []byte) {
	dst = dst[:len(rows)/f.rowSize]
	index.Scan(f.distance, measured(dst), q.vector, floats(rows))
	toOrder(dst)
}

// measured returns the memory of dst as float32, so that kernels can write floats to it.
func measured(dst []int32) []float32 {
	return unsafe.Slice((*float32)(unsafe.Pointer(unsafe.SliceData(dst))), len(dst))
}

// toOrder replaces the bits of each float by the result of orderOf.
func toOrder(dst []int32) {
	for i, bits := range dst {
		dst[i] = orderOf(math.Float32frombits(uint32(bits)))
	}
}

// Float returns the distance that d represents.
func (f *Float32) Float(_ *Query, d int32) float32 { return floatOf(d) }

// Quantum is the inverse of Float.
func (f *Float32) Quantum(_ *Query, distance float32) int32 { return orderOf(distance) }

// Fits returns true, because a Float32 can store every vector.
func (f *Float32) Fits([]float32) bool { return true }

// orderOf maps floats to int32 so that the integers sort like the floats. The bits of positive
// floats already sort this way. The bits of negative floats sort in reverse, so orderOf flips all
// bits except the sign. NaN, which can result from sums that overflow, comes last. Both zeros map
// to 0.
func orderOf(x float32) int32 {
	if x != x {
		return math.MaxInt32
	}
	bits := int32(math.Float32bits(x + 0)) // -0 + 0 is 0
	return bits ^ int32(uint32(bits>>31)>>1)
}

// floatOf is the inverse of orderOf.
func floatOf(order int32) float32 {
	return math.Float32frombits(uint32(order ^ int32(uint32(order>>31)>>1)))
}
