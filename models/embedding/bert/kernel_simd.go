//go:build amd64 || arm64

package bert

import "github.com/vectord/vectord/internal/simd"

// The kernels whose names end in SIMD use AVX2 or NEON.

func quantize(dst []byte, x, factors, size []float32) {
	if simd.Chosen == simd.Go {
		quantizeGo(dst, x, factors, size)
		return
	}
	n := len(x)
	quantizeSIMD(&dst[:n][0], &x[0], &factors[:n][0], n, &size[:2][0])
}

func rotate(dst, x, factors []float32) {
	n := len(x)
	if simd.Chosen == simd.Go || n%blockInputs != 0 { // weights are rotated before newMatrix checks n
		rotateGo(dst, x, factors)
		return
	}
	rotateSIMD(&dst[:n][0], &x[0], &factors[:n][0], n)
}

func gelu(x []float32) {
	if simd.Chosen == simd.Go {
		geluGo(x)
		return
	}
	geluSIMD(&x[0], len(x))
}

func softmax(x []float32, factor float32) {
	if simd.Chosen == simd.Go {
		softmaxGo(x, factor)
		return
	}
	softmaxSIMD(&x[0], len(x), factor)
}

func normalize(x, add, factors, shifts []float32, epsilon float32) {
	if simd.Chosen == simd.Go {
		normalizeGo(x, add, factors, shifts, epsilon)
		return
	}
	n := len(x)
	normalizeSIMD(&x[0], &add[:n][0], &factors[:n][0], &shifts[:n][0], n, 1/float32(n), epsilon)
}

func (p product) compute() {
	if simd.Chosen == simd.Go {
		p.computeGo()
		return
	}
	last := roundUp(p.rows, group) - 1
	_ = p.dst[last*p.dstStride+p.columns-1]
	_, _ = p.a[last*p.aStride+p.inputs-1], p.b[(p.inputs-1)*p.bStride+p.columns-1]
	for row := 0; row < p.rows; row += group {
		for column := 0; column < p.columns; column += tileColumns {
			multiplySIMD(&p.dst[row*p.dstStride+column], 4*p.dstStride, &p.a[row*p.aStride], 4*p.aStride,
				&p.b[column], 4*p.bStride, p.inputs)
		}
	}
}
