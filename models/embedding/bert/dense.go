package bert

import (
	"fmt"

	"github.com/viterin/vek/vek32"
)

// Dense is a linear layer that some encoders apply to the vector of a text. It runs only once for
// each text, so its weights stay float32.
type Dense struct {
	weights []float32 // a row for each output
	bias    []float32
}

// OpenDense reads a Dense module of sentence-transformers from a safetensors file.
func OpenDense(file string, inputs, outputs int, hasBias bool) (*Dense, error) {
	if outputs < 1 || outputs > innerMax {
		return nil, fmt.Errorf("a layer has %d outputs, expected 1 to %d", outputs, innerMax)
	}
	tensors, err := parse(file)
	if err != nil {
		return nil, err
	}
	r := newReader(tensors)
	d := &Dense{weights: r.floats("linear.weight", outputs, inputs), bias: make([]float32, outputs)}
	if hasBias {
		d.bias = r.floats("linear.bias", outputs)
	}
	return d, r.err
}

// Apply returns the outputs for a vector, before any activation.
func (d *Dense) Apply(v []float32) []float32 {
	outputs := make([]float32, len(d.bias))
	for i := range outputs {
		outputs[i] = vek32.Dot(d.weights[i*len(v):][:len(v)], v) + d.bias[i]
	}
	return outputs
}
