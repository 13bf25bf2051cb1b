//go:build !amd64

package quant

import "github.com/vectord/vectord/internal/simd"

// compareAt does the same as compare. This build only has the kernel in Go.
func (b *Binary) compareAt(_ simd.Level, dst []int32, q *Query, rows []byte, slots []uint32) {
	b.comparePortable(dst, q, rows, slots)
}

// hadamardAt does the same as hadamard. This build only has the kernel in Go.
func hadamardAt(_ simd.Level, v []float32) { hadamardPortable(v) }
