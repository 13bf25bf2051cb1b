package bert

import (
	"slices"

	"github.com/vectord/vectord/internal/simd"
)

func init() { simd.Verify(tryKernels) }

// tryKernels calls all kernels.
func tryKernels(t *simd.Trial) {
	const (
		tolerance = 1e-3 // the levels round differently
		n         = 64
		rows      = group + 1
		room      = 2 * group // rows that kernels may read and write
	)
	const weightLimit = laneMax / 8
	m, err := newMatrix(string(t.Bytes(n*panelColumns, -weightLimit, weightLimit)),
		slices.Repeat([]float32{1.0 / 4096}, panelColumns), t.Floats(n), t.Floats(panelColumns))
	if err != nil {
		panic(err)
	}
	dst := make([]float32, room*panelColumns)
	m.multiplyCodes(dst, &codes{rows: rows, numbers: t.Bytes(room*n, 0, inputMax), ranges: t.Floats(2 * room)})
	simd.Record(t, "linear layer", tolerance, dst[:rows*panelColumns]...)

	numbers, size := make([]byte, n), make([]float32, 2)
	quantize(numbers, t.Floats(n), t.Floats(n), size)
	simd.Record(t, "inputs of a layer", 1, numbers...)
	simd.Record(t, "range of inputs", tolerance, size...)

	x := t.Floats(n)
	rotate(x, x, t.Floats(n))
	simd.Record(t, "rotation", tolerance, x...)
	normalize(x, t.Floats(n), t.Floats(n), t.Floats(n), 1e-12)
	simd.Record(t, "layer normalization", tolerance, x...)
	gelu(x)
	simd.Record(t, "GELU", tolerance, x...)
	softmax(x, 1.5)
	simd.Record(t, "softmax", tolerance, x...)

	const inputs = 5
	p := product{dst: make([]float32, room*tileColumns), a: t.Floats(room * inputs), b: t.Floats(inputs * tileColumns),
		dstStride: tileColumns, aStride: inputs, bStride: tileColumns, rows: rows, inputs: inputs, columns: tileColumns}
	p.compute()
	simd.Record(t, "product of matrices", tolerance, p.dst[:rows*tileColumns]...)
}
