package client

import (
	"strconv"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// AppendVector appends v as a JSON array. Each number has the fewest digits that give the same
// float32 when parsed. Servers refuse NaN and infinite numbers.
func AppendVector(dst []byte, v []float32) []byte {
	dst = append(dst, '[')
	for i, x := range v {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = strconv.AppendFloat(dst, float64(x), 'g', -1, 32)
	}
	return append(dst, ']')
}

// ParseVector appends the numbers of the JSON array b to dst. Unlike encoding/json, it refuses null
// components.
func ParseVector(dst []float32, b []byte) ([]float32, error) {
	values, err := rest.ParseFloats(b)
	return append(dst, values...), err
}

// AppendPoint appends p in the JSON form of the API: {"id": …, "vector": […], "payload": {…}}.
func AppendPoint(dst []byte, p api.Point) []byte { return rest.AppendPoint(dst, &p, AppendVector) }

// AppendQuery appends the JSON form of q, as Search sends it. It sets no defaults.
func AppendQuery(dst []byte, q api.Query) ([]byte, error) {
	body, err := rest.MarshalQuery(&q)
	return append(dst, body...), err
}
