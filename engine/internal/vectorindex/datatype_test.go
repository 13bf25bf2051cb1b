package vectorindex

import (
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
)

func TestRoundTo(t *testing.T) {
	f := func(datatype string, values, want []float32) {
		t.Helper()
		got := slices.Clone(values)
		roundTo(datatype, got)
		if !slices.Equal(got, want) {
			t.Errorf("%v as %s: %v, want %v", values, datatype, got, want)
		}
	}
	f(api.Float32, []float32{0.1, 300.7}, []float32{0.1, 300.7})
	f(api.Uint8, []float32{-3, 0.99, 1.5, 254.9, 300}, []float32{0, 0, 1, 254, 255})
	f(api.Float16, []float32{0.1, 1, 1e9}, []float32{0.099975586, 1, 65504})
	f(api.Float16, []float32{-65520, 2049, 2051, 0x1p-25, 0x3p-25}, []float32{-65504, 2048, 2052, 0, 0x1p-23})
}
