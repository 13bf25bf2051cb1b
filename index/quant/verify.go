package quant

import (
	"math"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/simd"
)

func init() { simd.Verify(tryKernels) }

// tryKernels calls all kernels. They must give the same bits as their Go versions.
func tryKernels(t *simd.Trial) {
	slots := []uint32{5, 0, 6, 2, 2, 4, 1} // a group of four rows, and a rest
	tryScalar(t, slots, 40)
	tryScalar(t, slots, 300)
	trySketches(t, slots)
	tryBlock(t)
	tryBinary(t, slots)
	tryProduct(t, slots)
}

var triedDistances = []api.Distance{api.Dot, api.Euclid, api.Manhattan}

// triedBytes returns n numbers from low to high, with the alignment of rows.
func triedBytes(t *simd.Trial, n, low, high int) []byte {
	return append(aligned(nil, n)[:0], t.Bytes(n, low, high)...)
}

func tryScalar(t *simd.Trial, slots []uint32, dim int) {
	vectors, query := t.Floats(len(slots)*dim), t.Floats(dim)
	for _, d := range triedDistances {
		var center []float32
		if centered(d) {
			center = t.Floats(dim)
		}
		s := newScalar(d, dim, 0.9/codeLimit, center) // so that some components are clipped
		rows := aligned(nil, len(slots)*s.rowSize)
		for i := range slots {
			s.EncodeRow(rows[i*s.rowSize:], vectors[i*dim:][:dim])
		}
		simd.Record(t, "int8 codes", 0, rows[:s.rowSize]...)
		var q Query
		s.EncodeQuery(&q, query)
		simd.Record(t, "sums of int8 codes", 0, q.norm, q.sum, q.absolute)
		dst := make([]int32, len(slots))
		s.Distances(dst, &q, rows, slots)
		simd.Record(t, "distances of int8 codes", 0, dst...)
	}
}

func trySketches(t *simd.Trial, slots []uint32) {
	const size, steps = 2 * rowAlign, 12
	operand := triedBytes(t, 2*size+sketchTerms*float32Bytes, -codeLimit, codeLimit)
	appendFloats(operand[:2*size], t.Floats(sketchTerms))
	sketches := triedBytes(t, len(slots)*size, 0, 255)
	for i := range slots {
		appendFloats(sketches[:(i+1)*size-sketchTail], t.Floats(sketchTail/float32Bytes))
	}
	dst := make([]int32, len(slots))
	EstimateSketches(dst, operand, sketches, slots)
	simd.Record(t, "estimates of sketches", 0, dst...)

	var products [panelAxes]int32
	panel, codes := triedBytes(t, steps*stepBytes, 0, 2*panelBias), triedBytes(t, steps*stepCodes, -codeLimit, codeLimit)
	projectAt(simd.Chosen, &products, panel, codes, -1000)
	simd.Record(t, "products with the axes of sketches", 0, products[:]...)
}

func tryBlock(t *simd.Trial) {
	var scores [BlockRows]int32
	block, operand := triedBlock(t.Bytes, t.Floats, 6)
	near := compareBlockAt(simd.Chosen, &scores, block, operand, 0)
	simd.Record(t, "scores of a block", 0, append(scores[:], int32(near), int32(near>>32))...)
}

// triedBlock returns a block and an operand of random numbers.
func triedBlock(bytes func(n, low, high int) []byte, floats func(n int) []float32, steps int) (block, operand []byte) {
	block = appendFloats(bytes(steps*stepBytes, 0, codeLimit), floats(2*BlockRows))
	operand = append(bytes(steps*stepCodes, -codeLimit, codeLimit), 0x12, 0x34, 0, 0)
	return block, appendFloats(operand, floats(1))
}

func tryBinary(t *simd.Trial, slots []uint32) {
	b := Binary{rowSize: 2 * rowAlign}
	q := Query{codes: triedBytes(t, planeBits*b.rowSize, 0, 255)}
	dst := make([]int32, len(slots))
	b.compare(dst, &q, triedBytes(t, len(slots)*b.rowSize, 0, 255), slots)
	simd.Record(t, "distances of binary codes", 0, dst...)

	v := t.Floats(128)
	hadamard(v)
	simd.Record(t, "Hadamard transform", 0, v...)
}

func tryProduct(t *simd.Trial, slots []uint32) {
	const dim = 32
	vector, centroids := t.Floats(dim), t.Floats(dim*productCentroids)
	rows := triedBytes(t, len(slots)*rowAlign, 0, productCentroids-1)
	for _, d := range triedDistances {
		for _, compression := range api.Compressions() {
			p := Product{distance: d, width: compression / float32Bytes, rowSize: rowAlign, centroids: centroids}
			dst := make([]float32, len(slots))
			p.compare(dst, vector, rows, slots)
			simd.Record(t, "distances of product codes", 0, dst...)
		}
		var table [productCentroids]float32
		tabulate(d, &table, vector[:4], centroids)
		simd.Record(t, "distances of centroids", 0, table[:]...)
		nearest := leastOf(&table)
		table[nearest] = math.MaxFloat32 // a single byte could be right by chance
		simd.Record(t, "nearest centroids", 0, nearest, leastOf(&table))
	}
}
