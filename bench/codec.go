package bench

import (
	"fmt"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index/quant"
)

// Codecs are the names of the codecs that a benchmark can use. The names of product codecs end with
// the compression.
var Codecs = func() []string {
	names := []string{api.CodecInt8, api.CodecBinary, api.CodecFloat32}
	for _, c := range api.Compressions() {
		names = append(names, productName(c))
	}
	return names
}()

func productName(compression int) string {
	return fmt.Sprintf("%s-x%d", api.CodecProduct, compression)
}

// codecName returns the name of a codec in Codecs.
func codecName(c quant.Codec) string {
	if p, ok := c.(*quant.Product); ok {
		return productName(p.Compression())
	}
	return c.Name()
}

// checkCodec returns an error if there is no codec with this name.
func checkCodec(name string) error {
	if !slices.Contains(Codecs, name) {
		return fmt.Errorf("codec: %q invalid, must be one of %s", name, strings.Join(Codecs, ", "))
	}
	return nil
}

// trainCodec trains the codec with this name with a sample of vectors.
func trainCodec(name string, d api.Distance, dim int, sample [][]float32) (quant.Codec, error) {
	switch name {
	case api.CodecBinary:
		return quant.TrainBinary(d, dim, sample)
	case api.CodecFloat32:
		return quant.NewFloat32(d, dim)
	}
	for _, c := range api.Compressions() {
		if name == productName(c) {
			return quant.TrainProduct(d, dim, sample, c)
		}
	}
	return quant.Train(d, dim, sample)
}
