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
	add := s.addAt(l, q)
	switch s.distance {
	case api.Euclid:
		switch l {
		case simd.VNNI:
			euclidVNNI(d, n, c, r, size, p, add)
		case simd.AVX512:
			euclidAVX512(d, n, c, r, size, p, add)
		default:
			euclidAVX2(d, n, c, r, size, p, add)
		}
	case api.Manhattan:
		if l.Wide() {
			manhattanAVX512(d, n, c, r, size, p)
		} else {
			manhattanAVX2(d, n, c, r, size, p)
		}
	default:
		switch l {
		case simd.VNNI:
			dotVNNI(d, n, c, r, size, p, add)
		case simd.AVX512:
			dotAVX512(d, n, c, r, size, p, add)
		default:
			dotAVX2(d, n, c, r, size, p, add)
		}
	}
}
