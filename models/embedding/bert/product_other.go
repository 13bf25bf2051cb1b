//go:build !amd64 && !arm64

package bert

// panelWidth returns the number of outputs in a panel of new matrices.
func panelWidth() int { return panelColumns }

func (p *panel) multiply(dst []float32, stride int, x *codes) { p.multiplyGo(dst, stride, x) }
