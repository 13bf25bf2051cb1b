package vectorindex

import (
	"math"

	"github.com/x448/float16"

	"github.com/vectord/vectord/api"
)

// float16Max is the largest finite half-precision float.
const float16Max = 65504

// roundTo rounds the components in place to values that a datatype can hold. uint8 rounds down to a
// whole number from 0 to 255. float16 rounds to the nearest finite half-precision float (IEEE 754
// binary16), and ties to even.
func roundTo(datatype string, values []float32) {
	switch datatype {
	case api.Uint8:
		for i, x := range values {
			values[i] = float32(math.Floor(float64(min(max(x, 0), 255))))
		}
	case api.Float16:
		for i, x := range values {
			values[i] = float16.Fromfloat32(min(max(x, -float16Max), float16Max)).Float32()
		}
	}
}
