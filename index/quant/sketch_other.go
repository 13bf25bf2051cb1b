//go:build !amd64

package quant

import "github.com/vectord/vectord/internal/simd"

// These functions are documented in sketch_amd64.go.

func sketchesAreFast(simd.Level) bool { return false }

func (s *Sketcher) estimatesAt(_ simd.Level, dst []int32, operand, sketches []byte, slots []uint32) {
	s.estimatesPortable(dst, operand, sketches, slots)
}

func projectAt(_ simd.Level, dst *[panelAxes]int32, panel, codes []byte, add int32) {
	projectPortable(dst, panel, codes, add)
}
