package bert

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
)

// A matrix has the weights of a linear layer as int8, and multiplies them with quantized rows.
//
// The outputs are divided into panels. A panel begins with the weights of the first four inputs:
// four weights for the first output, four for the second output, and so on. The weights of the next
// four inputs follow. So one register has the weights that belong to the same four inputs.
type matrix struct {
	inputs  int // a multiple of blockInputs
	outputs int // a multiple of panelColumns
	width   int // outputs in a panel: panelColumns, or fewer if the kernels prefer that
	weights []int8
	// For each panel, columns has the scales of all outputs, then the sums of their weights, and
	// then their biases.
	columns []float32
	factors []float32 // by which inputs are multiplied before they are quantized
	// If rotation is not nil, the weights are rotated, and the inputs must first go through rotate
	// with these factors.
	rotation []float32
}

const (
	panelColumns = 64 // maximum number of outputs in a panel
	stepInputs   = 4
	blockInputs  = 16
	group        = 4 // rows that the kernels multiply at the same time

	inputMax  = 127
	weightMax = 127
)

// laneMax is the largest allowed sum of the absolute values of eight weights. The kernels multiply
// these weights by their inputs and add up the products in an int16, before they convert the sum to
// an int32. The int16 must not overflow, so inputMax·laneMax ≤ 32767.
const laneMax = math.MaxInt16 / inputMax

// quantizeWeights converts the weights of one output to int8. It returns unit, the weight that the
// code 1 stands for.
func quantizeWeights(codes []int8, weights []float32) (unit float32) {
	largest, lane := float32(0), float32(0)
	for _, w := range weights {
		largest = max(largest, absolute(w))
	}
	eachLane(len(weights), func(inputs [8]int) {
		sum := float32(0)
		for _, i := range inputs {
			sum += absolute(weights[i])
		}
		lane = max(lane, sum)
	})
	// Each of the eight weights can be rounded up by half a unit.
	unit = max(largest/weightMax, lane/(laneMax-4))
	if unit == 0 {
		clear(codes)
		return 0
	}
	for i, w := range weights {
		codes[i] = int8(math.RoundToEven(float64(w / unit)))
	}
	return unit
}

// eachLane calls fn with the inputs whose products are added up in the same int16.
func eachLane(inputs int, fn func(inputs [8]int)) {
	for block := 0; block < inputs; block += blockInputs {
		for half := 0; half < stepInputs; half += 2 {
			var lane [8]int
			for i := range lane {
				lane[i] = block + i/2*stepInputs + half + i%2
			}
			fn(lane)
		}
	}
}

func absolute(x float32) float32 { return float32(math.Abs(float64(x))) }

// rotateWeights rotates the weights of each output in place. It takes the factors of the inputs,
// and returns the fields rotation and factors of a matrix with the new weights.
//
// A single large input takes up the range of a row's codes, and leaves only a few codes for the
// other inputs. A rotation spreads it over a whole block. If inputs and weights are rotated alike,
// their products stay the same (Ashkboos et al., QuaRot, NeurIPS 2024).
func rotateWeights(weights, factors []float32) (rotation, after []float32) {
	n := len(factors)
	// Without random signs, the rotation would collect the mean of a block in one large number.
	signs, random := make([]float32, n), rand.NewPCG(1, 1)
	rotation = make([]float32, n)
	for i := range signs {
		signs[i] = 1 - 2*float32(random.Uint64()%2)
		rotation[i] = signs[i] * factors[i]
	}
	for row := range slices.Chunk(weights, n) {
		rotate(row, row, signs)
	}
	return rotation, slices.Repeat([]float32{1 / float32(rotationBlock(n))}, n)
}

// newMatrix packs the weights of a linear layer. codes has the weights of all inputs for the first
// output, then for the second, and so on. For each output, units has the weight that the code 1
// stands for. For each input, factors has the number by which the input is multiplied.
func newMatrix(codes string, units, factors, bias []float32) (*matrix, error) {
	inputs := len(factors)
	m := &matrix{inputs: inputs, outputs: len(units), width: panelWidth(), weights: make([]int8, len(codes)),
		columns: make([]float32, 3*len(units)), factors: factors}
	if inputs%blockInputs != 0 || m.outputs%panelColumns != 0 {
		return nil, fmt.Errorf("a layer has %d inputs and %d outputs; they must be multiples of %d and %d",
			inputs, m.outputs, blockInputs, panelColumns)
	}
	for output := range m.outputs {
		row := codes[output*inputs:][:inputs]
		var err error
		eachLane(inputs, func(lane [8]int) {
			sum := 0
			for _, i := range lane {
				w := int(int8(row[i]))
				sum += max(w, -w)
			}
			if sum > laneMax {
				err = fmt.Errorf("the weights of output %d are too large for this format", output)
			}
		})
		if err != nil {
			return nil, err
		}
		column := output % m.width
		first := output - column // output of the panel
		weights, sum := m.weights[first*inputs:], 0
		for i := range inputs {
			w := int8(row[i])
			weights[(i/stepInputs*m.width+column)*stepInputs+i%stepInputs] = w
			sum += int(w)
		}
		columns := m.columns[3*first+column:]
		columns[0], columns[m.width], columns[2*m.width] = units[output], units[output]*float32(sum), bias[output]
	}
	return m, nil
}

// multiply computes the outputs for each row of x and writes them to the same row of dst. It may
// also overwrite up to group-1 rows of dst after these.
func (m *matrix) multiply(dst, x []float32, rows int, c *codes) {
	c.set(x, rows, m)
	m.multiplyCodes(dst, c)
}

// multiplyCodes does the same as multiply for rows that are already quantized.
func (m *matrix) multiplyCodes(dst []float32, c *codes) {
	for first := 0; first < m.outputs; first += m.width {
		p := panel{inputs: m.inputs, weights: m.weights[first*m.inputs:][:m.width*m.inputs], columns: m.columns[3*first:][:3*m.width]}
		p.multiply(dst[first:], m.outputs, c)
	}
}

// panel is a part of a matrix.
type panel struct {
	inputs  int
	weights []int8
	columns []float32 // scales, sums of weights, and biases
}

// codes has rows of numbers between 0 and inputMax. A number x stands for a·x + b. Each row has its
// own a and b.
type codes struct {
	rows    int
	numbers []byte
	ranges  []float32 // a and b of each row
	rotated []float32 // memory for one row
}

// set quantizes the rows of x for a multiplication with m.
func (c *codes) set(x []float32, rows int, m *matrix) {
	c.rows = rows
	n := m.inputs
	grow(&c.rotated, n)
	for row := range rows {
		inputs := x[row*n:][:n]
		if m.rotation != nil {
			rotate(c.rotated, inputs, m.rotation)
			inputs = c.rotated[:n]
		}
		quantize(c.numbers[row*n:][:n], inputs, m.factors, c.ranges[2*row:][:2])
	}
}

// table has a vector for each token or position, as int8.
type table struct {
	size  int
	codes string    // the rows, each of which has t.size int8 numbers
	units []float32 // the value of the code 1, for each row
}

// read sets x to a row of the table.
func (t *table) read(x []float32, row int) {
	unit, codes := t.units[row], t.codes[row*t.size:][:len(x)]
	for i := range x {
		x[i] = unit * float32(int8(codes[i]))
	}
}
