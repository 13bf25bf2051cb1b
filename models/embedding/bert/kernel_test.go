package bert

import (
	"math"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/internal/simd"
)

// eachLevel runs a test with the kernels of every instruction set that this machine has.
func eachLevel(t *testing.T, f func(t *testing.T)) {
	defer func(chosen simd.Level) { simd.Chosen = chosen }(simd.Chosen)
	for _, l := range simd.Available() {
		simd.Chosen = l
		t.Run(l.String(), f)
	}
}

// random returns n numbers, with a seed that only depends on n.
func random(n int) []float32 {
	rng, v := rand.New(rand.NewPCG(1, uint64(n))), make([]float32, n)
	for i := range v {
		v[i] = float32(rng.NormFloat64())
	}
	return v
}

// similar fails the test if two lists differ by more than the tolerance.
func similar(t *testing.T, got, want []float32, tolerance float64) {
	t.Helper()
	if len(got) != len(want) {
		t.Fatalf("%d numbers, want %d", len(got), len(want))
	}
	for i := range got {
		if diff := math.Abs(float64(got[i] - want[i])); !(diff <= tolerance*max(1, math.Abs(float64(want[i])))) {
			t.Fatalf("number %d of %d is %g, want %g", i, len(got), got[i], want[i])
		}
	}
}

// linear computes a layer in the plainest way.
func linear(x, weights, bias []float32) []float32 {
	inputs := len(weights) / len(bias)
	var out []float32
	for row := range slices.Chunk(x, inputs) {
		for i, b := range bias {
			sum := float64(b)
			for j, w := range weights[i*inputs:][:inputs] {
				sum += float64(w) * float64(row[j])
			}
			out = append(out, float32(sum))
		}
	}
	return out
}

func packed(t *testing.T, inputs int, weights, bias []float32) *matrix {
	t.Helper()
	codes, units := make([]int8, len(weights)), make([]float32, len(bias))
	for i := range units {
		units[i] = quantizeWeights(codes[i*inputs:][:inputs], weights[i*inputs:][:inputs])
	}
	m, err := newMatrix(string(bytesOfCodes(codes)), units, ones(inputs), bias)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func bytesOfCodes(codes []int8) []byte {
	b := make([]byte, len(codes))
	for i, c := range codes {
		b[i] = byte(c)
	}
	return b
}

func ones(n int) []float32 { return slices.Repeat([]float32{1}, n) }

// codesFor returns memory for the quantized inputs of some rows.
func codesFor(rows, n int) *codes {
	return &codes{numbers: make([]byte, (rows+group)*n), ranges: make([]float32, 2*(rows+group))}
}

func TestLinearLayer(t *testing.T) {
	eachLevel(t, func(t *testing.T) {
		f := func(rows, inputs, outputs int) {
			t.Helper()
			x, weights, bias := random(rows*inputs), random(inputs*outputs), random(outputs)
			dst := make([]float32, (rows+group)*outputs)
			packed(t, inputs, weights, bias).multiply(dst, x, rows, codesFor(rows, inputs))
			// Codes have 7 bits, so each of the products is off by about a hundredth.
			similar(t, dst[:rows*outputs], linear(x, weights, bias), 0.06*math.Sqrt(float64(inputs)))
		}
		f(1, 32, 64)
		f(3, 48, 128)
		f(4, 96, 64)
		f(9, 384, 192)
	})
}

// TestPanelsAgreeWithGo is stricter than TestLinearLayer, because both sides get the same codes.
func TestPanelsAgreeWithGo(t *testing.T) {
	eachLevel(t, func(t *testing.T) {
		for _, inputs := range []int{16, 48, 384} {
			outputs := panelWidth()
			m := packed(t, inputs, random(inputs*panelColumns), random(panelColumns))
			p := panel{inputs: inputs, weights: m.weights[:outputs*inputs], columns: m.columns[:3*outputs]}
			for rows := 1; rows <= 2*group+1; rows++ {
				c := codesFor(rows, inputs)
				c.set(random(rows*inputs), rows, m)
				got, want := make([]float32, (rows+group)*outputs), make([]float32, rows*outputs)
				p.multiply(got, outputs, c)
				p.multiplyGo(want, outputs, c)
				similar(t, got[:len(want)], want, 1e-4)
			}
		}
	})
}

// TestLargestSums gives the kernels the largest numbers that they accept. An overflow would change
// the result completely.
func TestLargestSums(t *testing.T) {
	eachLevel(t, func(t *testing.T) {
		const inputs, outputs = 64, 64
		weights, x := make([]float32, inputs*outputs), make([]float32, inputs)
		for i := range weights {
			weights[i] = 1 - 2*float32(i/inputs%2) // all 1 or all -1
		}
		for i := range x {
			x[i] = float32(min(i, 1)) // the first is the lowest, all others are the highest
		}
		dst, bias := make([]float32, group*outputs), make([]float32, outputs)
		packed(t, inputs, weights, bias).multiply(dst, x, 1, codesFor(1, inputs))
		similar(t, dst[:outputs], linear(x, weights, bias), 0.01) // a unit is a 32nd
	})
}

func TestWeightsThatWouldOverflow(t *testing.T) {
	codes := make([]byte, 16*panelColumns)
	for i := range 8 {
		codes[i] = 127
	}
	if _, err := newMatrix(string(codes), make([]float32, panelColumns), ones(16), make([]float32, panelColumns)); err == nil {
		t.Error("accepted weights whose sums do not fit")
	}
}

func TestSmallKernels(t *testing.T) {
	eachLevel(t, func(t *testing.T) {
		for _, n := range []int{16, 48, 96, 384} {
			x := random(n)
			for i := range x {
				x[i] *= 3
			}

			codes, size := make([]byte, n), make([]float32, 2)
			weights := random(n + 9)[:n]
			quantize(codes, x, weights, size)
			for i, c := range codes {
				got, want := size[0]*float32(c)+size[1], x[i]*weights[i]
				if c > inputMax || math.Abs(float64(got-want)) > 0.501*float64(size[0]) {
					t.Fatalf("%g became %d, which is %g", want, c, got)
				}
			}

			got, want := slices.Clone(x), slices.Clone(x)
			gelu(got)
			for i, v := range want {
				want[i] = float32(float64(v) * (1 + math.Erf(float64(v)/math.Sqrt2)) / 2)
			}
			similar(t, got, want, 4e-4)

			got, want = slices.Clone(x), slices.Clone(x)
			sum := 0.0
			for i, v := range x {
				want[i] = float32(math.Exp2(float64(v) * 1.5))
				sum += float64(want[i])
			}
			for i := range want {
				want[i] /= float32(sum)
			}
			softmax(got, 1.5)
			similar(t, got, want, 1e-5)

			add, factors, shifts := random(n + 1)[:n], random(n + 2)[:n], random(n + 3)[:n]
			got, want = slices.Clone(x), slices.Clone(x)
			normalize(got, add, factors, shifts, 1e-12)
			normalizeGo(want, add, factors, shifts, 1e-12)
			similar(t, got, want, 1e-4)
		}
	})
}

// TestRotation compares with the definition of a Hadamard matrix.
func TestRotation(t *testing.T) {
	eachLevel(t, func(t *testing.T) {
		f := func(n, block int) {
			t.Helper()
			x, factors, want := random(n), random(n + 1)[:n], make([]float32, n)
			for i := range want {
				for j := range block {
					sign, from := float32(1-bits.OnesCount(uint(i&j))%2*2), i-i%block+j
					want[i] += sign * x[from] * factors[from]
				}
			}
			rotate(x, x, factors)
			similar(t, x, want, 1e-4)
		}
		f(7, 1)
		f(24, 8)
		f(16, 16)
		f(48, 16)
		f(96, 32)
		f(384, 128)
		f(512, 512)
	})
}

func TestProduct(t *testing.T) {
	eachLevel(t, func(t *testing.T) {
		for _, rows := range []int{1, 4, 7} {
			const inputs, columns, stride = 5, 32, 40
			p := product{a: random(8 * stride), aStride: stride, b: random(inputs * stride), bStride: stride,
				rows: rows, inputs: inputs, columns: columns, dst: make([]float32, 8*stride), dstStride: stride}
			want := p
			want.dst = make([]float32, 8*stride)
			p.compute()
			want.computeGo()
			for row := range rows {
				similar(t, p.dst[row*stride:][:columns], want.dst[row*stride:][:columns], 1e-5)
			}
		}
	})
}

// TestConstantRow checks a row without any range.
func TestConstantRow(t *testing.T) {
	eachLevel(t, func(t *testing.T) {
		x := slices.Repeat([]float32{2.5}, 64)
		codes, size := make([]byte, 64), make([]float32, 2)
		quantize(codes, x, ones(64), size)
		if got := size[0]*float32(codes[9]) + size[1]; got != 2.5 {
			t.Errorf("got %g, want 2.5", got)
		}
	})
}
