//go:build !amd64

package quant

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/simd"
)

// compareAt does the same as compare. This build only has the kernel in Go.
func (p *Product) compareAt(_ simd.Level, dst, vector []float32, rows []byte, slots []uint32) {
	p.comparePortable(dst, vector, rows, slots)
}

// leastOfAt does the same as leastOf. This build only has the kernel in Go.
func leastOfAt(_ simd.Level, table *[productCentroids]float32) byte { return leastOfPortable(table) }

// tabulateAt does the same as tabulate. This build only has the kernel in Go.
func tabulateAt(_ simd.Level, d api.Distance, table *[productCentroids]float32, piece, columns []float32) {
	tabulatePortable(d, table, piece, columns)
}
