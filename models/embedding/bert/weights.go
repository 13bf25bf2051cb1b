package bert

import (
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"unsafe"
)

// Open returns the encoder whose weights are in file, which has the format safetensors. The weights
// are either floats, or the int8 weights that Pack has written. The model keeps using the memory of
// file.
func Open(c Config, file string) (*Model, error) {
	tensors, err := parse(file)
	if err != nil {
		return nil, err
	}
	return newReader(tensors).model(c)
}

// Pack writes an encoder with int8 weights, in a quarter of the space of float32. Unlike Open, it
// does not rotate the weights, because the vectors of the built-in model must stay the same.
//
// If factors is empty, Pack measures the factors of the layers' inputs (see balance) by running the
// model, so its result depends on how the processor rounds. Otherwise factors is a safetensors file
// with the factors of an earlier result, and Pack reproduces that result on every processor.
func Pack(w io.Writer, c Config, file, factors string) error {
	tensors, err := parse(file)
	if err != nil {
		return err
	}
	r := newReader(tensors)
	if factors != "" {
		fixed, err := parse(factors)
		if err != nil {
			return fmt.Errorf("factors: %w", err)
		}
		maps.Copy(r.tensors, fixed)
	}
	r.packed = map[string]tensor{}
	if _, err := r.model(c); err != nil {
		return err
	}
	return write(w, r.packed)
}

// reader reads the parts of a model from tensors. After the first error, it returns empty parts.
type reader struct {
	tensors  map[string]tensor
	packed   map[string]tensor // for Pack: all parts that were read, as int8 or float32; otherwise nil
	unbiased bool              // the model has no biases
	err      error
}

// newReader returns a reader of tensors. If the encoder was saved or exported as a part of a larger
// model, all names begin with the same prefix, such as "bert.". newReader removes this prefix.
func newReader(tensors map[string]tensor) *reader {
	for name := range tensors {
		prefix := strings.TrimSuffix(strings.TrimSuffix(name, words), modernWords)
		if prefix != name && prefix != "" {
			plain := map[string]tensor{}
			for name, t := range tensors {
				plain[strings.TrimPrefix(name, prefix)] = t
			}
			return &reader{tensors: plain}
		}
	}
	return &reader{tensors: tensors}
}

func (r *reader) model(c Config) (*Model, error) {
	if err := c.check(); err != nil {
		return nil, err
	}
	m := &Model{config: c, layers: make([]layer, c.Layers)}
	if c.Modern != nil {
		r.modern(m)
		return m, r.err
	}
	m.words, m.positions = r.table(words, c.Tokens, c.Size, false), r.table(positions, c.Positions, c.Size, !c.MPNet)
	m.norm = r.norm("embeddings.LayerNorm", c.Size)
	// While a model is converted to int8, a sample runs through the layers that are complete.
	s := &space{size: c.Size, step: func() bool { return true }}
	sample := []Text{{Tokens: make([]uint32, min(c.Tokens, c.Longest(), sampleTokens))}}
	converts := !r.isPacked(words)
	if converts && r.err == nil {
		for i := range sample[0].Tokens {
			sample[0].Tokens[i] = uint32(i)
		}
		m.begin(s, sample)
	}
	names, distances := bertNames, biases(nil)
	if c.MPNet {
		names, distances = mpnetNames, r.biases(&c)
	}
	before := m.norm
	for i := range m.layers {
		l, at := &m.layers[i], fmt.Sprintf("encoder.layer.%d.", i)
		l.attention = r.matrix(c.Size, c.Size, s.largest(before), at+names.query, at+names.key, at+names.value)
		l.biases = distances
		l.mixed = r.matrix(c.Size, c.Size, nil, at+names.mixed)
		l.mixedNorm = r.norm(at+names.norm, c.Size)
		if converts && r.err == nil {
			l.attend(s, sample, &c)
		}
		l.grow = r.matrix(c.Size, c.Inner, s.largest(l.mixedNorm), at+"intermediate.dense")
		l.shrink = r.matrix(c.Inner, c.Size, nil, at+"output.dense")
		l.norm = r.norm(at+"output.LayerNorm", c.Size)
		if converts && r.err == nil {
			l.transform(s, &c)
		}
		before = l.norm
	}
	return m, r.err
}

// attentionNames are the names of the tensors in the first half of a layer.
type attentionNames struct{ query, key, value, mixed, norm string }

var (
	bertNames = attentionNames{"attention.self.query", "attention.self.key", "attention.self.value",
		"attention.output.dense", "attention.output.LayerNorm"}
	mpnetNames = attentionNames{"attention.attn.q", "attention.attn.k", "attention.attn.v",
		"attention.attn.o", "attention.LayerNorm"}
)

// sampleTokens is the maximum number of tokens of the sample. Their choice hardly matters: the
// largest inputs are those of the first token, whatever it is.
const sampleTokens = 64

// largest returns how large each input of a layer can get. It estimates that from the normalization
// before the layer, unless the sample in s.x has a larger input.
func (s *space) largest(before norm) []float32 {
	largest := make([]float32, len(before.factors))
	for i := range largest {
		largest[i] = 3*absolute(before.factors[i]) + absolute(before.shifts[i]) // 3 standard deviations
		for row := range s.rows {
			largest[i] = max(largest[i], absolute(s.row(s.x, row)[i]))
		}
	}
	return largest
}

const (
	words     = "embeddings.word_embeddings.weight"
	positions = "embeddings.position_embeddings.weight"
	// BERT can encode two texts together. The tensor kinds has one vector that is added to all
	// tokens of the first text, and another one for the tokens of the second text. Sentence
	// encoders encode each text alone, so the first vector is added to the vectors of all
	// positions.
	kinds = "embeddings.token_type_embeddings.weight"
)

// Limits of models. They keep a damaged file from using all memory.
const (
	layersMax = 48
	sizeMax   = 4096
	innerMax  = 4 * sizeMax
	tokensMax = 1 << 20
)

func (c *Config) check() error {
	between := func(name string, value, most int) error {
		if value < 1 || value > most {
			return fmt.Errorf("%s is %d, expected 1 to %d", name, value, most)
		}
		return nil
	}
	for _, err := range []error{between("vocab_size", c.Tokens, tokensMax), between("hidden_size", c.Size, sizeMax),
		between("max_position_embeddings", c.Positions, tokensMax), between("num_hidden_layers", c.Layers, layersMax),
		between("intermediate_size", c.Inner, innerMax), between("num_attention_heads", c.Heads, c.Size)} {
		if err != nil {
			return err
		}
	}
	if c.FirstPosition < 0 || c.Longest() < 1 {
		return fmt.Errorf("max_position_embeddings is %d, but the first position is %d", c.Positions, c.FirstPosition)
	}
	if c.Size%c.Heads != 0 || c.Size/c.Heads%tileColumns != 0 {
		return fmt.Errorf("%d heads for %d components, expected a multiple of %d components for each head", c.Heads,
			c.Size, tileColumns)
	}
	if c.Modern != nil {
		return c.Modern.check()
	}
	return nil
}

// floats returns a tensor of float32 with the given shape.
func (r *reader) floats(name string, shape ...int) []float32 {
	t, err := r.find(name, shape)
	if err != nil {
		return nil
	}
	v, err := t.floats()
	if err != nil {
		r.err = fmt.Errorf("tensor %q: %w", name, err)
	}
	return v
}

func (r *reader) find(name string, shape []int) (t tensor, err error) {
	if r.err == nil {
		var found bool
		if t, found = r.tensors[name]; !found {
			r.err = fmt.Errorf("there is no tensor %q", name)
		} else if !slices.Equal(t.Shape, shape) {
			r.err = fmt.Errorf("tensor %q has the shape %v, expected %v", name, t.Shape, shape)
		}
	}
	return t, r.err
}

func (r *reader) norm(name string, size int) norm {
	n := norm{factors: r.floats(name+".weight", size), shifts: r.bias(name, size)}
	if r.err != nil {
		return norm{} // never only one of the two
	}
	r.keep(name+".weight", n.factors)
	r.keep(name+".bias", n.shifts)
	return n
}

// bias returns the biases of a linear layer or a normalization.
func (r *reader) bias(name string, size int) []float32 {
	if r.unbiased {
		return make([]float32, size)
	}
	return r.floats(name+".bias", size)
}

// keep adds numbers to the packed tensors.
func (r *reader) keep(name string, v []float32) {
	if r.packed != nil {
		r.packed[name] = tensor{Type: "F32", Shape: []int{len(v)}, data: bytesOf(v)}
	}
}

// Suffixes of the tensors that belong to an int8 tensor: the value of the code 1 for each row, and
// the factors by which inputs are multiplied.
const (
	unitsOf   = ".units"
	factorsOf = ".factors"
)

// keepCodes adds rows of int8 to the packed tensors.
func (r *reader) keepCodes(name, codes string, units []float32) {
	if r.packed != nil && len(units) > 0 {
		r.packed[name] = tensor{Type: "I8", Shape: []int{len(units), len(codes) / len(units)}, data: codes}
		r.keep(name+unitsOf, units)
	}
}

// isPacked reports whether a tensor has int8 rows.
func (r *reader) isPacked(name string) bool { return r.tensors[name].Type == "I8" }

// packedRows returns a tensor of int8 with its units.
func (r *reader) packedRows(name string, rows, size int) (codes string, units []float32) {
	t, err := r.find(name, []int{rows, size})
	if err != nil {
		return "", nil
	}
	return t.data, r.floats(name+unitsOf, rows)
}

// blockRows is the number of rows of a table that are converted to float32 at the same time.
// Multilingual vocabularies have 250,000 rows, which would take 400 MB as float32.
const blockRows = 4096

// table reads a table. If addKind is true, it adds the first row of kinds to every row.
func (r *reader) table(name string, rows, size int, addKind bool) (t table) {
	t.size = size
	if r.isPacked(name) {
		t.codes, t.units = r.packedRows(name, rows, size)
		return t
	}
	all, err := r.find(name, []int{rows, size})
	if err != nil {
		return t
	}
	var added []float32 // to every row
	if addKind {
		kindRows := 1
		if shape := r.tensors[kinds].Shape; len(shape) > 0 {
			kindRows = max(shape[0], kindRows)
		}
		added = r.floats(kinds, kindRows, size)
		if r.err != nil {
			return t
		}
	}
	var codes strings.Builder
	codes.Grow(rows * size)
	rowBytes := len(all.data) / rows
	for from := 0; from < rows; from += blockRows {
		block := tensor{Type: all.Type, data: all.data[from*rowBytes : min(from+blockRows, rows)*rowBytes]}
		weights, err := block.floats()
		if err != nil {
			r.err = fmt.Errorf("tensor %q, from row %d: %w", name, from, err)
			return t
		}
		if added != nil {
			for i := range weights {
				weights[i] += added[i%size]
			}
		}
		blockCodes, units := quantizeRows(weights, size, quantizeRow)
		codes.WriteString(blockCodes)
		t.units = append(t.units, units...)
	}
	t.codes = codes.String()
	r.keepCodes(name, t.codes, t.units)
	return t
}

// quantizeRows converts rows of numbers to int8. It calls the function quantize for each row. units
// has the results of these calls: for each row, the number that the code 1 stands for.
func quantizeRows(v []float32, size int, quantize func([]int8, []float32) float32) (codes string, units []float32) {
	all := make([]int8, len(v))
	for at := 0; at < len(v); at += size {
		units = append(units, quantize(all[at:][:size], v[at:][:size]))
	}
	return unsafe.String((*byte)(unsafe.Pointer(unsafe.SliceData(all))), len(all)), units
}

// quantizeRow converts a row of a table to int8. It returns unit, the number that the code 1 stands
// for.
func quantizeRow(codes []int8, row []float32) (unit float32) {
	for _, x := range row {
		unit = max(unit, absolute(x)/weightMax)
	}
	for i, x := range row {
		if unit > 0 {
			codes[i] = int8(math.RoundToEven(float64(x / unit)))
		}
	}
	return unit
}

// matrix joins the layers with the given names into one layer. The joined layer has the outputs of
// the first layer, then the outputs of the second, and so on. largest says how large
// each input can get, or is nil.
func (r *reader) matrix(inputs, outputs int, largest []float32, names ...string) matrix {
	first, all := names[0], outputs*len(names)
	var codes string
	var units, factors, rotation, bias []float32
	if r.isPacked(first + ".weight") {
		codes, units = r.packedRows(first+".weight", all, inputs)
		factors, bias = r.floats(first+factorsOf, inputs), r.bias(first, all)
	} else {
		var weights []float32
		for _, name := range names {
			weights = append(weights, r.floats(name+".weight", outputs, inputs)...)
			bias = append(bias, r.bias(name, outputs)...)
		}
		if _, fixed := r.tensors[first+factorsOf]; fixed {
			factors = r.floats(first+factorsOf, inputs)
		} else {
			factors = balance(weights, inputs, largest)
		}
		if r.err == nil {
			for i := range weights {
				weights[i] /= factors[i%inputs]
			}
			if r.packed == nil { // Pack does not rotate
				rotation, factors = rotateWeights(weights, factors)
			}
			codes, units = quantizeRows(weights, inputs, quantizeWeights)
		}
	}
	if r.err != nil {
		return matrix{}
	}
	r.keepCodes(first+".weight", codes, units)
	r.keep(first+factorsOf, factors)
	r.keep(first+".bias", bias)
	m, err := newMatrix(codes, units, factors, bias)
	if err != nil {
		r.err = fmt.Errorf("layer %q: %w", first, err)
		return matrix{}
	}
	m.rotation = rotation
	return *m
}

// balance returns factors for the inputs of a layer. The weights must be divided by them.
//
// In BERT models, a few inputs are much larger than all others. Without factors, there would be
// only few different codes for the small inputs. The factors make the large inputs smaller, and
// their weights larger by the same ratio (Xiao et al., SmoothQuant, ICML 2023).
//
// largest says how large each input can get. If it is nil, all factors are 1.
func balance(weights []float32, inputs int, largest []float32) []float32 {
	factors := make([]float32, inputs)
	for i := range factors {
		factors[i] = 1
		if largest == nil {
			continue
		}
		weight := float32(0)
		for at := i; at < len(weights); at += inputs {
			weight = max(weight, absolute(weights[at]))
		}
		if weight > 0 && largest[i] > 0 {
			factors[i] = float32(math.Sqrt(float64(weight / largest[i])))
		}
	}
	return factors
}
