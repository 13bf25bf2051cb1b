//go:build !amd64 && !arm64

package bert

// panelWidth returns the number of outputs in a panel of new matrices.
func panelWidth() int { return panelColumns }

func (p *panel) multiply(dst []float32, stride int, x *codes) { p.multiplyGo(dst, stride, x) }

func quantize(dst []byte, x, factors, size []float32) { quantizeGo(dst, x, factors, size) }

func rotate(dst, x, factors []float32) { rotateGo(dst, x, factors) }

func gelu(x []float32) { geluGo(x) }

func softmax(x []float32, factor float32) { softmaxGo(x, factor) }

func normalize(x, add, factors, shifts []float32, epsilon float32) {
	normalizeGo(x, add, factors, shifts, epsilon)
}

func (p product) compute() { p.computeGo() }
