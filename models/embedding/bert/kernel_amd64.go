package bert

import "github.com/vectord/vectord/internal/simd"

// narrowColumns is the number of outputs in a panel for the AVX2 kernel, which has fewer registers
// than the others.
const narrowColumns = 16

// panelWidth returns the number of outputs in a panel of new matrices.
func panelWidth() int {
	if simd.Chosen == simd.AVX2 {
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
	d, n, r, w, c := &dst[0], &x.numbers[0], &x.ranges[0], &p.weights[0], &p.columns[0]
	switch simd.Chosen {
	case simd.VNNI:
		productVNNI(d, 4*stride, n, p.inputs, r, w, c, groups)
	case simd.AVX512:
		productAVX512(d, 4*stride, n, p.inputs, r, w, c, groups)
	default:
		productAVX2(d, 4*stride, n, p.inputs, r, w, c, x.rows)
	}
}
