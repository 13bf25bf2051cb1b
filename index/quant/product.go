package quant

import (
	"fmt"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
)

// Product cuts vectors into short pieces. For each piece of 1, 2, 4, 8 or 16 components it stores
// one byte: the number of the nearest of 256 centroids. This is product quantization (Jégou, Douze
// and Schmid, "Product Quantization for Nearest Neighbor Search", PAMI 2011).
//
// A Product works with all distances. It suits vectors whose components are correlated: k-means
// makes use of correlations, and the codes of a Scalar do not. The caller must compare the nearest
// rows again at full precision. The longer the pieces, the more rows it must compare (see Depth).
//
// A query has a table of the distances from each of its pieces to each centroid. The distance to a
// row is then a sum of table entries, one for each byte of the row. If a row serves as the query,
// there is no table. Rows serve as queries while a graph is built. Each such query is compared with
// only a few rows, so computing the distances between centroids is faster than filling a table.
//
// Pieces differ in length by at most one component. They are padded with zeros to the length of the
// longest, which changes no distance. Every product and sum is rounded separately, so distances are
// the same on all machines, bit for bit. A distance is an int32 that sorts like the float32 (see
// orderOf). A Product is immutable and safe for concurrent use.
type Product struct {
	distance    api.Distance
	dim         int
	compression int
	width       int // components of a piece, including padding
	rowSize     int
	starts      []int     // where each piece begins in a vector; the last element is the dimension
	low, high   []float32 // smallest and largest value of each component in the sample

	// centroids holds the centroids of the first piece, then those of the next, with width
	// components each. It is padded with zeros for the kernels. columns has the same numbers
	// transposed: for each piece, first the first component of all centroids, then the second, and
	// so on.
	centroids, columns []float32
}

const (
	// productCentroids is the number of centroids of a piece: as many as one byte can distinguish.
	productCentroids = 256

	// productTables is the maximum number of pieces for which a query gets tables, so the tables
	// take at most 4 MiB. With more pieces, the query is compared with the centroids.
	productTables = 4096

	// The length of a padded vector is a multiple of productLanes.
	productLanes = 8

	// productMax limits the components of vectors and centroids, so that no sum overflows. Real
	// data is far below it.
	productMax = 0x1p+50
)

// newProduct returns a Product without centroids.
func newProduct(d api.Distance, dim, compression int) *Product {
	p := &Product{distance: d, dim: dim, compression: compression, width: compression / float32Bytes}
	pieces := (dim + p.width - 1) / p.width
	p.starts = make([]int, pieces+1)
	for i := range p.starts {
		p.starts[i] = i * dim / pieces
	}
	p.rowSize = alignRow(pieces)
	p.low, p.high = make([]float32, dim), make([]float32, dim)
	p.centroids = make([]float32, p.padded()*productCentroids)
	p.columns = make([]float32, pieces*p.width*productCentroids)
	return p
}

// padded returns the length of a vector after padding.
func (p *Product) padded() int {
	return (p.pieces()*p.width + productLanes - 1) / productLanes * productLanes
}

// setCentroids sets the centroids of a piece, with width components each.
func (p *Product) setCentroids(piece int, centroids []float32) {
	copy(p.centroids[piece*productCentroids*p.width:], centroids)
	transpose(p.of(piece), centroids, p.width)
}

// transpose writes the centroids to columns, see Product.
func transpose(columns, centroids []float32, width int) {
	for i, x := range centroids {
		columns[i%width*productCentroids+i/width] = x
	}
}

// checkProduct returns an error if Product does not support d, dim or compression.
func checkProduct(d api.Distance, dim, compression int) error {
	if !slices.Contains(api.Compressions(), compression) {
		return fmt.Errorf("compression %d is not one of %v", compression, api.Compressions())
	}
	return checkShape(d, dim)
}

// Name returns "product".
func (p *Product) Name() string { return api.CodecProduct }

// Compression returns how many times smaller than the vectors the codes are: 4, 8, 16, 32 or 64.
func (p *Product) Compression() int { return p.compression }

// Depth returns 3k for pieces of one or two components, and 10k, 30k or 60k for longer ones. It
// counts a k below 10 as 10. With vectors of 100 components, this keeps 0.99 of the true nearest
// ten at compressions 4 to 16, 0.98 at 32 and 0.93 at 64.
func (p *Product) Depth(k int) int {
	factor := 3
	switch p.width {
	case 4:
		factor = 10
	case 8:
		factor = 30
	case 16:
		factor = 60
	}
	return factor * max(k, 10)
}

// Doubt returns math.MaxInt32, because the errors of the estimates depend on the vector.
func (*Product) Doubt(*Query, int32) int32 { return math.MaxInt32 }

// Dim returns the length of the vectors.
func (p *Product) Dim() int { return p.dim }

// Distance returns the distance by which the vectors are compared.
func (p *Product) Distance() api.Distance { return p.distance }

// RowSize returns the size of a row in bytes, a multiple of 64.
func (p *Product) RowSize() int { return p.rowSize }

// pieces returns the number of pieces of a vector, which is also the number of codes in a row.
func (p *Product) pieces() int { return len(p.starts) - 1 }

// of selects the columns of a piece.
func (p *Product) of(piece int) []float32 {
	size := productCentroids * p.width
	return p.columns[piece*size:][:size]
}

// centroid returns centroid c of a piece.
func (p *Product) centroid(piece, c int) []float32 {
	return p.centroids[(piece*productCentroids+c)*p.width:][:p.width]
}

// Fits reports whether at most 1/productBeyond of the components of v lie outside the range of the
// sample, where no centroid is near. It panics unless v has the Product's dimension.
func (p *Product) Fits(v []float32) bool {
	p.check(v)
	beyond := 0
	for i, x := range v {
		if x < p.low[i] || x > p.high[i] {
			beyond++
		}
	}
	return beyond*productBeyond <= p.dim
}

const productBeyond = 4

func (p *Product) check(v []float32) {
	if len(v) != p.dim {
		panic(fmt.Sprintf("quant: vector of length %d for dimension %d", len(v), p.dim))
	}
}

// pad sets q.vector to the pieces of v, each padded to the same width.
func (p *Product) pad(q *Query, v []float32) {
	p.check(v)
	q.vector = slices.Grow(q.vector[:0], p.padded())[:p.padded()]
	clear(q.vector)
	for i := range p.pieces() {
		piece := q.vector[i*p.width:][:p.width]
		for j, x := range v[p.starts[i]:p.starts[i+1]] {
			piece[j] = clamp(x, productMax)
		}
	}
}

// EncodeRow writes the row of v to row[:RowSize()]. It treats NaN as 0. It panics unless v has the
// Product's dimension and row is long enough.
func (p *Product) EncodeRow(row []byte, v []float32) {
	row = row[:p.rowSize]
	q := scratch.Get().(*Query)
	defer scratch.Put(q)
	p.pad(q, v)
	for i := range p.pieces() {
		row[i], _ = nearest(q.vector[i*p.width:][:p.width], p.of(i))
	}
	clear(row[p.pieces():])
}

// EncodeQuery prepares v as a query. It panics unless v has the Product's dimension.
func (p *Product) EncodeQuery(q *Query, v []float32) {
	p.pad(q, v)
	q.tables = q.tables[:0]
	if p.pieces() > productTables {
		return
	}
	size := p.pieces() * productCentroids
	q.tables = slices.Grow(q.tables, size)[:size]
	for i := range p.pieces() {
		table := (*[productCentroids]float32)(q.tables[i*productCentroids:])
		tabulate(p.distance, table, q.vector[i*p.width:][:p.width], p.of(i))
	}
}

// QueryFromRow prepares a stored row as a query. It panics if row is too short.
func (p *Product) QueryFromRow(q *Query, row []byte) {
	q.tables = q.tables[:0]
	q.vector = slices.Grow(q.vector[:0], p.padded())[:p.padded()]
	vector, centroids := q.vector, p.centroids
	for _, code := range row[:p.rowSize][:p.pieces()] {
		from := int(code) * p.width
		switch p.width { // avoid the cost of a call for short pieces
		case 1:
			vector[0] = centroids[from]
		case 2:
			*(*[2]float32)(vector) = *(*[2]float32)(centroids[from:])
		case 4:
			*(*[4]float32)(vector) = *(*[4]float32)(centroids[from:])
		default:
			copy(vector, centroids[from:][:p.width])
		}
		vector, centroids = vector[p.width:], centroids[productCentroids*p.width:]
	}
	clear(q.vector[p.pieces()*p.width:])
}

// Distances sets dst[i] to the distance from the query to row slots[i] of rows, see Codec.
func (p *Product) Distances(dst []int32, q *Query, rows []byte, slots []uint32) {
	dst = dst[:len(slots)]
	for n := p.callRows(); len(slots) > 0; {
		n = min(n, len(slots))
		p.measure(dst[:n], q, rows, slots[:n])
		dst, slots = dst[n:], slots[n:]
	}
}

// Scan sets dst[i] to the distance from the query to row i of rows, see Codec.
func (p *Product) Scan(dst []int32, q *Query, rows []byte) {
	dst = dst[:len(rows)/p.rowSize]
	for n := min(p.callRows(), len(ascending)); len(dst) > 0; {
		n = min(n, len(dst))
		p.measure(dst[:n], q, rows, ascending[:n])
		dst, rows = dst[n:], rows[n*p.rowSize:]
	}
}

// callRows returns how many rows one call of a kernel may compare, at least 1.
func (p *Product) callRows() int { return max(callBytes/(float32Bytes*p.padded()), 1) }

// measure sets dst to the distances between the query and the rows at slots.
func (p *Product) measure(dst []int32, q *Query, rows []byte, slots []uint32) {
	sums := measured(dst)
	if len(q.tables) == 0 {
		p.compare(sums, q.vector, rows, slots)
	} else {
		for i, slot := range slots {
			sums[i] = sumEntries(q.tables, rows[int(slot)*p.rowSize:][:p.pieces()])
		}
	}
	toOrder(dst)
}

// Float returns the approximate value of index.DistanceFunc that d represents.
func (p *Product) Float(_ *Query, d int32) float32 { return floatOf(d) }

// Quantum is the inverse of Float.
func (p *Product) Quantum(_ *Query, f float32) int32 { return orderOf(f) }

// sumEntries adds up the table entries that the codes select. It uses four independent sums, so
// that the processor can add in parallel.
func sumEntries(tables []float32, codes []byte) float32 {
	var a, b, c, d float32
	for len(codes) >= 4 {
		t := (*[4 * productCentroids]float32)(tables)
		a += t[codes[0]]
		b += t[productCentroids+int(codes[1])]
		c += t[2*productCentroids+int(codes[2])]
		d += t[3*productCentroids+int(codes[3])]
		tables, codes = tables[len(t):], codes[4:]
	}
	for _, code := range codes {
		a += tables[code]
		tables = tables[productCentroids:]
	}
	return (a + b) + (c + d)
}

// nearest returns the number of the centroid nearest to a piece, or the first of several equally
// near ones, and the square of its distance.
func nearest(piece, columns []float32) (code byte, square float32) {
	var table [productCentroids]float32
	tabulate(api.Euclid, &table, piece, columns)
	code = leastOf(&table)
	return code, table[code]
}
