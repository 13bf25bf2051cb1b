//go:build !amd64

package bert

func quantize(dst []byte, x, factors, size []float32) { quantizeGo(dst, x, factors, size) }

func rotate(dst, x, factors []float32) { rotateGo(dst, x, factors) }

func gelu(x []float32) { geluGo(x) }

func softmax(x []float32, factor float32) { softmaxGo(x, factor) }

func normalize(x, add, factors, shifts []float32, epsilon float32) {
	normalizeGo(x, add, factors, shifts, epsilon)
}

func (p product) compute() { p.computeGo() }
