package bert

import "github.com/vectord/vectord/internal/simd"

// productNEON sets s to the products of four rows with one panel.
//
//go:noescape
func productNEON(s *sums, x *byte, inputs int, weights *int8)

// panelWidth returns the number of outputs in a panel of new matrices.
func panelWidth() int { return panelColumns }

// multiply does the same as multiplyGo.
func (p *panel) multiply(dst []float32, stride int, x *codes) {
	if simd.Chosen == simd.Go {
		p.multiplyGo(dst, stride, x)
		return
	}
	p.eachGroup(dst, stride, x, func(s *sums, numbers []byte) {
		productNEON(s, &numbers[:group*p.inputs][0], p.inputs, &p.weights[0])
	})
}
