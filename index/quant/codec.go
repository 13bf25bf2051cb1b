package quant

import (
	"fmt"

	"github.com/vectord/vectord/api"
)

// A Codec encodes vectors of length Dim as rows of RowSize bytes, and computes distances between
// them. It is immutable and safe for concurrent use.
//
// A distance is an int32; smaller means nearer. Each codec has its own unit, which Float converts.
// Equal rows have equal distances from every query.
type Codec interface {
	// Name returns the user-visible name of the codec: "int8", "float32", "binary" or "product".
	Name() string
	// Dim returns the length of the vectors.
	Dim() int
	// Distance returns the distance by which the vectors are compared.
	Distance() api.Distance
	// RowSize returns the size of a row in bytes, a multiple of 64.
	RowSize() int

	// EncodeRow writes the row of v to row[:RowSize()]. It panics unless v has the codec's
	// dimension and row is long enough.
	EncodeRow(row []byte, v []float32)
	// Fits reports whether a row can represent v about as well as the vectors that the codec was
	// trained on.
	Fits(v []float32) bool
	// EncodeQuery prepares v as a query. It panics unless v has the codec's dimension.
	EncodeQuery(q *Query, v []float32)
	// QueryFromRow prepares a stored row as a query. Distances between rows are symmetric: the
	// distance from a to b equals that from b to a.
	QueryFromRow(q *Query, row []byte)

	// Doubt returns a safety margin for rows at about distance d from q: if the distances of two
	// rows differ by more than this margin, their vectors are almost certainly in the same order as
	// the rows. The margin is math.MaxInt32 if the codec does not know it. q must come from
	// EncodeQuery. Walks call it often.
	Doubt(q *Query, d int32) int32

	// Distances sets dst[i] to the distance from the query to row slots[i] of rows, in which row r
	// begins at r*RowSize(). It panics if dst is shorter than slots.
	//
	// The caller must make sure that this codec encoded q and that every slot lies within rows:
	// kernels do not check this, and would read other memory. Calls with some ten to a hundred
	// slots are fastest. Other goroutines may write to rows at the same time, but not to the given
	// slots.
	Distances(dst []int32, q *Query, rows []byte, slots []uint32)
	// Scan sets dst[i] to the distance from the query to row i of rows, for every row. It panics if
	// dst is shorter than the number of rows.
	Scan(dst []int32, q *Query, rows []byte)
	// Float converts the distance d to an approximate value of index.DistanceFunc.
	Float(q *Query, d int32) float32
	// Quantum is the inverse of Float, rounded to an int32.
	Quantum(q *Query, f float32) int32

	// Depth returns how many of the nearest rows the caller must compare again at full precision to
	// find the k nearest vectors among them.
	Depth(k int) int

	// AppendBinary appends the binary form of the codec, which Decode reads, to dst.
	AppendBinary(dst []byte) []byte
}

// The binary form of every codec begins with one byte, which identifies the codec and the version
// of its format. Never use 1 or 4: files from before the first release have them.
const (
	float32Version        = 2
	binaryVersion         = 3
	productVersion        = 5
	scalarVersion         = 6
	scalarVersionSketches = 7 // a Scalar with a Sketcher
)

// Decode reads a codec from the binary form that AppendBinary has written. b must contain nothing
// else. If the form is not valid, the error says why.
func Decode(b []byte) (Codec, error) {
	if len(b) == 0 {
		return nil, fmt.Errorf("decode quantizer: empty")
	}
	switch b[0] {
	case scalarVersion, scalarVersionSketches:
		return DecodeScalar(b)
	case float32Version:
		return DecodeFloat32(b)
	case binaryVersion:
		return DecodeBinary(b)
	case productVersion:
		return DecodeProduct(b)
	}
	return nil, fmt.Errorf("decode quantizer: version %d is unknown", b[0])
}
