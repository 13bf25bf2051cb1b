//go:build !amd64 && !arm64

package quant

import "github.com/vectord/vectord/internal/simd"

// compareAt does the same as compare. This build only has the kernels in Go.
func (s *Scalar) compareAt(_ simd.Level, dst []int32, q *Query, rows []byte, slots []uint32) {
	s.comparePortable(dst, q, rows, slots)
}
