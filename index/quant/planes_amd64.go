package quant

import (
	"golang.org/x/sys/cpu"

	"github.com/vectord/vectord/internal/simd"
)

// hasPopcount tells whether the processor can count bits in 512-bit registers. Not every processor
// with AVX-512 can.
var hasPopcount = cpu.X86.HasAVX512VPOPCNTDQ

// compareAt does the same as compare, with the kernel of level l. It calls the kernels by name, so
// that dst and slots do not escape to the heap.
func (b *Binary) compareAt(l simd.Level, dst []int32, q *Query, rows []byte, slots []uint32) {
	if l == simd.Go {
		b.comparePortable(dst, q, rows, slots)
		return
	}
	reportAccesses(dst, q.codes, rows, b.rowSize, slots)
	if l.Wide() && hasPopcount {
		planesAVX512(&dst[0], len(dst), &q.codes[0], &rows[0], b.rowSize, &slots[0])
	} else {
		planesAVX2(&dst[0], len(dst), &q.codes[0], &rows[0], b.rowSize, &slots[0])
	}
}

// hadamardAt does the same as hadamard, with the kernel of level l.
func hadamardAt(l simd.Level, v []float32) {
	if l == simd.Go {
		hadamardPortable(v)
		return
	}
	hadamardAVX2(&v[0], len(v))
}
