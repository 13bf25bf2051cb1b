package quant

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/simd"
)

// compareAt does the same as compare, with the kernels of level l. It calls them by name: if it
// called them through variables, dst and slots would escape to the heap.
func (s *Scalar) compareAt(l simd.Level, dst []int32, q *Query, rows []byte, slots []uint32) {
	if l == simd.Go {
		s.comparePortable(dst, q, rows, slots)
		return
	}
	reportAccesses(dst, q.codes, rows, s.rowSize, slots)
	d, n, c, r, size, p := &dst[0], len(dst), &q.codes[0], &rows[0], s.rowSize, &slots[0]
	switch s.distance {
	case api.Euclid:
		euclidNEON(d, n, c, r, size, p, q.add)
	case api.Manhattan:
		manhattanNEON(d, n, c, r, size, p)
	default:
		dotNEON(d, n, c, r, size, p, q.add)
	}
}
