package index

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/simd"
)

func init() { simd.Verify(tryKernels) }

// tryKernels compares vectors in all forms. The sizes leave a rest after the kernels' whole steps
// and groups of rows.
func tryKernels(t *simd.Trial) {
	const tolerance = 1e-3 // the levels add in different orders
	slots := []uint32{5, 0, 6, 2, 2, 4, 1}
	for _, dim := range []int{5, 187} {
		q, rows := t.Floats(dim), t.Floats(len(slots)*dim)
		for _, d := range []api.Distance{api.Dot, api.Euclid, api.Manhattan} {
			listed, scanned := make([]float32, len(slots)), make([]float32, len(slots))
			simd.Record(t, "distance of a pair", tolerance, DistanceFunc(d)(q, rows[:dim]))
			Distances(d, listed, q, rows, slots)
			simd.Record(t, "distances of listed rows", tolerance, listed...)
			Scan(d, scanned, q, rows)
			simd.Record(t, "distances of scanned rows", tolerance, scanned...)
		}
	}
}
