//go:build !amd64 || race

package quant

import "github.com/vectord/vectord/internal/simd"

// codesAt is documented in codes_amd64.go.
func (s *Scalar) codesAt(_ simd.Level, row []byte, v []float32, inverse float32) {
	s.codesPortable(row, v, inverse)
}

// squaresAt is documented in codes_amd64.go.
func squaresAt(_ simd.Level, codes []byte, bias byte) int32 { return squaresPortable(codes, bias) }

// unbiasAt is documented in codes_amd64.go.
func unbiasAt(_ simd.Level, codes []byte) (sum, absolute int32) { return unbiasPortable(codes) }
