package quant

import "github.com/vectord/vectord/internal/simd"

// sketchesAreFast reports whether the level has a kernel for sketches.
func sketchesAreFast(l simd.Level) bool { return l != simd.Go }

// estimatesAt does the same as estimatesPortable, with the kernel of level l. There must be at
// least one slot.
func (s *Sketcher) estimatesAt(l simd.Level, dst []int32, operand, sketches []byte, slots []uint32) {
	if l == simd.Go {
		s.estimatesPortable(dst, operand, sketches, slots)
		return
	}
	reportAccesses(dst, operand, sketches, s.size, slots)
	if l.Wide() {
		sketchAVX512(&dst[0], len(dst), &operand[0], &sketches[0], s.size, &slots[0])
	} else {
		sketchAVX2(&dst[0], len(dst), &operand[0], &sketches[0], s.size, &slots[0])
	}
}

// projectAt does the same as projectPortable, with the kernel of level l.
func projectAt(l simd.Level, dst *[panelAxes]int32, panel, codes []byte, add int32) {
	switch {
	case l == simd.Go:
		projectPortable(dst, panel, codes, add)
	case l.Wide():
		projectAVX512(&dst[0], &panel[0], &codes[0], len(codes)/stepCodes, add)
	default:
		projectAVX2(&dst[0], &panel[0], &codes[0], len(codes)/stepCodes, add)
	}
}
