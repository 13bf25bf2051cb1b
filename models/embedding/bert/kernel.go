package bert

import "math"

//go:generate go run -C ../../../index/asm ./bert -pkg bert -out ../../models/embedding/bert/kernel_amd64.s -stubs ../../models/embedding/bert/kernel_stubs_amd64.go
//go:generate go run -C ../../../index/asm ./neon bert

// This file has the Go versions of the kernels. The assembly versions compute the same results,
// except for rounding errors in sums. The Go versions run on processors for which there is no
// assembly version. The assembly versions need lengths that are multiples of 16.

// multiplyGo multiplies all rows of x with the weights of the panel, and writes the results to the
// rows of dst.
func (p *panel) multiplyGo(dst []float32, stride int, x *codes) {
	width := len(p.columns) / 3
	scales, totals, biases := p.columns[:width], p.columns[width:][:width], p.columns[2*width:]
	for row := range x.rows {
		var sums [panelColumns]int32
		for i, code := range x.numbers[row*p.inputs:][:p.inputs] {
			from := p.weights[i/stepInputs*width*stepInputs+i%stepInputs:]
			for column := range width {
				sums[column] += int32(code) * int32(from[column*stepInputs])
			}
		}
		size, low := x.ranges[2*row], x.ranges[2*row+1]
		for column, sum := range sums[:width] {
			dst[row*stride+column] = biases[column] + low*totals[column] + size*(scales[column]*float32(sum))
		}
	}
}

// quantizeGo multiplies the numbers in x with their factors, and converts the products to codes. It
// sets size[0] to the difference between the values of two adjacent codes, and size[1] to the value
// of the code 0.
func quantizeGo(dst []byte, x, factors, size []float32) {
	low, high := x[0]*factors[0], x[0]*factors[0]
	for i, v := range x {
		low, high = min(low, v*factors[i]), max(high, v*factors[i])
	}
	spread := max(high-low, 1e-20)
	size[0], size[1] = spread/inputMax, low
	inverse := inputMax / spread
	for i, v := range x {
		dst[i] = byte(math.RoundToEven(float64((v*factors[i] - low) * inverse)))
	}
}

// rotateGo multiplies the numbers in x with their factors, and writes the Hadamard transform of
// each block of products to dst, which may be x. The transform multiplies dot products by the size
// of a block.
func rotateGo(dst, x, factors []float32) {
	for i, v := range x {
		dst[i] = v * factors[i]
	}
	for half := 1; half < rotationBlock(len(x)); half *= 2 {
		for first := 0; first < len(x); first += 2 * half {
			low, high := dst[first:][:half], dst[first+half:][:half]
			for i := range low {
				low[i], high[i] = low[i]+high[i], low[i]-high[i]
			}
		}
	}
}

// rotationBlock returns the largest power of two that divides n.
func rotationBlock(n int) int { return n & -n }

// geluFactors are the factors of an odd polynomial that approximates the cumulative normal
// distribution minus 1/2, between -geluMax and geluMax. GELU's absolute error is at most 0.0003,
// much less than the error from quantizing its results.
var geluFactors = [...]float32{0.398032201, -0.0647337377, 0.00883268636, -0.000824663568, 4.8919246e-05,
	-1.64188975e-06, 2.35462994e-08}

const geluMax = 4

// geluGo replaces each x by x·Φ(x), where Φ is the cumulative normal distribution (Hendrycks and
// Gimpel, 2016).
func geluGo(x []float32) {
	for i, v := range x {
		z := max(min(v, geluMax), -geluMax)
		square, sum := z*z, float32(0)
		for j := len(geluFactors) - 1; j >= 0; j-- {
			sum = sum*square + geluFactors[j]
		}
		x[i] = v * (z*sum + 0.5)
	}
}

// softmaxGo replaces each x by 2^(x·factor), divided by the sum of these powers for all x.
func softmaxGo(x []float32, factor float32) {
	highest, sum := x[0], float32(0)
	for _, v := range x {
		highest = max(highest, v)
	}
	for i, v := range x {
		x[i] = float32(math.Exp2(float64(max((v-highest)*factor, -126))))
		sum += x[i]
	}
	for i := range x {
		x[i] /= sum
	}
}

// normalizeGo adds the vector called add to x. It shifts and scales the sum so that its numbers
// have the mean 0 and the variance 1. Then it multiplies each number with its factor and adds its
// shift (Ba et al., "Layer Normalization", 2016).
func normalizeGo(x, add, factors, shifts []float32, epsilon float32) {
	sum, squares := float32(0), float32(0)
	for i := range x {
		x[i] += add[i]
		sum += x[i]
	}
	mean := sum / float32(len(x))
	for _, v := range x {
		squares += (v - mean) * (v - mean)
	}
	inverse := 1 / float32(math.Sqrt(float64(squares/float32(len(x))+epsilon)))
	for i, v := range x {
		x[i] = (v-mean)*inverse*factors[i] + shifts[i]
	}
}

// product describes the product of two matrices of float32, row by row. Strides count float32s, not
// bytes.
//
// The kernels compute whole tiles. The constants group and tileColumns are the numbers of rows and
// columns in a tile. So the field columns must be a multiple of tileColumns. The kernels may also
// read up to group-1 rows after the end of the matrix a, and overwrite as many rows after the end
// of dst.
type product struct {
	dst, a, b                   []float32
	dstStride, aStride, bStride int
	rows, inputs, columns       int
}

const tileColumns = 16

func (p product) computeGo() {
	for row := range p.rows {
		dst := p.dst[row*p.dstStride:][:p.columns]
		clear(dst)
		for i, factor := range p.a[row*p.aStride:][:p.inputs] {
			for j, v := range p.b[i*p.bStride:][:p.columns] {
				dst[j] += factor * v
			}
		}
	}
}
