package bert

import "github.com/vectord/vectord/internal/simd"

// narrowColumns is the number of outputs in a panel for the NEON kernel. Their sums for a group of
// rows take half of the registers.
const narrowColumns = 16

// panelWidth returns the number of outputs in a panel of new matrices.
func panelWidth() int {
	if simd.Chosen == simd.NEON {
		return narrowColumns
	}
	return panelColumns
}

// multiply does the same as multiplyGo.
func (p *panel) multiply(dst []float32, stride int, x *codes) {
	if simd.Chosen == simd.Go {
		p.multiplyGo(dst, stride, x)
		return
	}
	groups := (x.rows + group - 1) / group
	_, _ = dst[(groups*group-1)*stride+len(p.columns)/3-1], x.numbers[groups*group*p.inputs-1]
	productNEON(&dst[0], 4*stride, &x.numbers[0], p.inputs, &x.ranges[:2*groups*group][0], &p.weights[0], &p.columns[0], groups)
}
