package quant

import (
	"math"
	"slices"

	"github.com/vectord/vectord/internal/simd"
)

// panels hold the axes of a Sketcher, arranged for multiplying a query by all of them. With
// ordinary rows, that multiplication would take up to a sixth of a search.
//
// A panel has panelAxes axes. It consists of steps, and a step has the next stepCodes components of
// each axis. A component is half of the axis's code, plus panelBias. So it is at most 128, and the
// sum of two products fits into the 16 bits of VPMADDUBSW.
type panels struct {
	bytes []byte
	steps int // of one panel
}

const (
	panelAxes = 64
	panelBias = codeBias / panelUnit
	panelUnit = 2 // steps of an axis's codes in one step of a panel's components
	stepCodes = 4
	stepBytes = panelAxes * stepCodes
)

// newPanels converts rows of s. Their number must be a multiple of panelAxes.
func newPanels(s *Scalar, rows []byte) panels {
	n, steps := len(rows)/s.rowSize, (s.dim+stepCodes-1)/stepCodes
	p := panels{bytes: aligned(nil, n*steps*stepCodes), steps: steps}
	for axis := range n {
		for i, u := range rows[axis*s.rowSize:][:steps*stepCodes] {
			step := axis/panelAxes*steps + i/stepCodes
			p.bytes[step*stepBytes+axis%panelAxes*stepCodes+i%stepCodes] = byte(math.RoundToEven(float64(u) / panelUnit))
		}
	}
	return p
}

// multiply sets dst[i] to the product of the query's codes and axis i, with the kernel of level l.
// The unit of the axes is panelUnit code steps.
func (p panels) multiply(l simd.Level, dst []int32, q *Query) {
	for panel := range slices.Chunk(p.bytes, p.steps*stepBytes) {
		projectAt(l, (*[panelAxes]int32)(dst), panel, q.codes[:p.steps*stepCodes], -panelBias*q.sum)
		dst = dst[panelAxes:]
	}
}

// projectPortable sets dst[i] = add + sum(u*c) for the axes u of a panel and the signed codes c. It
// is the reference for the kernels in assembly.
func projectPortable(dst *[panelAxes]int32, panel, codes []byte, add int32) {
	for axis := range dst {
		dst[axis] = add
	}
	for c := range slices.Chunk(codes, stepCodes) {
		for axis := range dst {
			dst[axis] += dotPortable(panel[:stepCodes], c)
			panel = panel[stepCodes:]
		}
	}
}
