package quant

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/simd"
)

//go:generate go run -C ../asm ./product -pkg quant -out ../quant/product_amd64.s -stubs ../quant/product_stubs_amd64.go

// compare sets dst[i] to the distance from a padded vector to row slots[i] of rows, that is, to the
// centroids that the row's codes select. The order of additions is fixed: component i is added to
// lane i modulo productLanes, and then the lanes are added pairwise. Products are rounded before
// they are added. So the kernels of all levels give the same bits. dst and slots must have the same
// length, at least 1.
func (p *Product) compare(dst, vector []float32, rows []byte, slots []uint32) {
	p.compareAt(simd.Chosen, dst, vector, rows, slots)
}

// comparePortable implements the kernels in Go. It is the reference for those in assembly.
func (p *Product) comparePortable(dst, vector []float32, rows []byte, slots []uint32) {
	for i, slot := range slots {
		codes := rows[int(slot)*p.rowSize:][:p.rowSize]
		centroids := p.centroids
		var sums [productLanes]float32
		for at := 0; at < len(vector); at += productLanes {
			var y [productLanes]float32
			for lane := 0; lane < productLanes; lane += p.width {
				copy(y[lane:], centroids[int(codes[0])*p.width+at%p.width:][:min(p.width, productLanes)])
				if (at+lane)%p.width+productLanes >= p.width { // the last group of the piece
					codes, centroids = codes[1:], centroids[productCentroids*p.width:]
				}
			}
			x := (*[productLanes]float32)(vector[at:])
			switch p.distance {
			case api.Euclid:
				for lane := range sums {
					d := x[lane] - y[lane]
					sums[lane] += float32(d * d) // the conversion prevents a fused multiply-add
				}
			case api.Manhattan:
				for lane := range sums {
					d := x[lane] - y[lane]
					sums[lane] += max(d, -d)
				}
			default:
				for lane := range sums {
					sums[lane] -= float32(x[lane] * y[lane])
				}
			}
		}
		dst[i] = ((sums[0] + sums[4]) + (sums[2] + sums[6])) + ((sums[1] + sums[5]) + (sums[3] + sums[7]))
	}
}

// tabulate sets table[c] to the distance d between piece and centroid c. The centroids are given as
// columns (see Product). The kernels of all levels give the same bits.
func tabulate(d api.Distance, table *[productCentroids]float32, piece, columns []float32) {
	tabulateAt(simd.Chosen, d, table, piece, columns)
}

// leastOf returns the index of the smallest entry, or the first of several equal ones. The table
// must not contain NaN.
func leastOf(table *[productCentroids]float32) byte { return leastOfAt(simd.Chosen, table) }

// leastOfPortable implements the kernel in Go.
func leastOfPortable(table *[productCentroids]float32) (place byte) {
	least := table[0]
	for i, x := range table {
		if x < least {
			place, least = byte(i), x
		}
	}
	return place
}

// tabulatePortable implements the kernels in Go.
func tabulatePortable(d api.Distance, table *[productCentroids]float32, piece, columns []float32) {
	clear(table[:])
	for j, x := range piece {
		column := (*[productCentroids]float32)(columns[j*productCentroids:])
		switch d {
		case api.Euclid:
			for c, y := range column {
				y -= x
				table[c] += float32(y * y)
			}
		case api.Manhattan:
			for c, y := range column {
				y -= x
				table[c] += max(y, -y)
			}
		default:
			for c, y := range column {
				table[c] -= float32(x * y)
			}
		}
	}
}
