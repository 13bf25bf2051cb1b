//go:build !race

package quant

import (
	"unsafe"

	"github.com/vectord/vectord/internal/simd"
)

// codesAt does the same as codesPortable, with the kernel of level l. Builds with the race detector
// use only the Go version, because the detector does not see memory accesses in assembly.
func (s *Scalar) codesAt(l simd.Level, row []byte, v []float32, inverse float32) {
	if !l.Wide() {
		s.codesPortable(row, v, inverse)
		return
	}
	codesAVX512(&row[0], &v[0], len(v), unsafe.SliceData(s.center), inverse, float32(s.limit))
}

// squaresAt does the same as squaresPortable, with the kernel of level l.
func squaresAt(l simd.Level, codes []byte, bias byte) int32 {
	if l == simd.Go {
		return squaresPortable(codes, bias)
	}
	return squaresAVX2(&codes[0], len(codes), bias)
}

// unbiasAt does the same as unbiasPortable, with the kernel of level l.
func unbiasAt(l simd.Level, codes []byte) (sum, absolute int32) {
	if l == simd.Go {
		return unbiasPortable(codes)
	}
	biased, absolute := unbiasAVX2(&codes[0], len(codes))
	return biased - codeBias*int32(len(codes)), absolute
}
