package table

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// packings turn bytes into components. Files do not say what their bytes mean, so the user must.
var packings = map[string]func(b []byte) ([]float32, error){
	"float32": func(b []byte) ([]float32, error) { return appendFloat32s(nil, b), checkMultiple(b, 4) },
	"float16": func(b []byte) ([]float32, error) {
		return appendHalves(nil, b, binary.LittleEndian), checkMultiple(b, 2)
	},
	"bfloat16": unpackBFloat16,
	"bits":     unpackBits,
	"pgvector": unpackPGVector,
}

const packingNames = "float32, float16, bfloat16, bits or pgvector"

func checkMultiple(b []byte, size int) error {
	if len(b)%size != 0 {
		return fmt.Errorf("%d bytes cannot be numbers of %d bytes each", len(b), size)
	}
	return nil
}

func appendHalves(dst []float32, b []byte, order binary.ByteOrder) []float32 {
	for ; len(b) >= 2; b = b[2:] {
		dst = append(dst, halfToFloat(order.Uint16(b)))
	}
	return dst
}

func unpackBFloat16(b []byte) (values []float32, err error) {
	for i := 0; i+2 <= len(b); i += 2 {
		values = append(values, math.Float32frombits(uint32(binary.LittleEndian.Uint16(b[i:]))<<16))
	}
	return values, checkMultiple(b, 2)
}

// unpackBits begins with the highest bit of each byte, as numpy.packbits does.
func unpackBits(b []byte) (values []float32, err error) {
	for i := range 8 * len(b) {
		values = append(values, float32(b[i/8]>>(7-i%8)&1))
	}
	return values, nil
}

// unpackPGVector reads the binary form of vector and halfvec: the size in 16 bits, 16 zero bits and
// big-endian numbers.
func unpackPGVector(b []byte) (values []float32, err error) {
	if len(b) >= 4 && b[2] == 0 && b[3] == 0 {
		switch size, numbers := int(binary.BigEndian.Uint16(b)), b[4:]; len(numbers) {
		case 2 * size:
			return appendHalves(nil, numbers, binary.BigEndian), nil
		case 4 * size:
			values = make([]float32, size)
			_, err = binary.Decode(numbers, binary.BigEndian, values)
			return values, err
		}
	}
	return nil, errors.New("the bytes are not the binary form of pgvector's vector or halfvec")
}

// appendVectors appends the vector in c, if it has one. Only an object of vectors by name, as the
// API has it, yields several.
func (v *vectorColumnMap) appendVectors(dst api.Vectors, c *cell) (api.Vectors, error) {
	if object, ok := c.object(); ok && !sparseByIndex.Match(object) {
		vectors, err := rest.ReadVectors(object)
		if len(vectors) == 1 && vectors[0].Name == "" {
			vectors[0].Name = v.name
		}
		return append(dst, vectors...), err
	}
	vector, err := v.read(c)
	if err == nil && vector.Kind != api.SparseVector && !slices.ContainsFunc(vector.Values, isNumber) {
		return dst, nil // null, empty, or only nulls
	}
	if err == nil && v.packing != "" && c.form != formBytes {
		vector, err = v.unpackList(vector, c)
	}
	if err == nil && c.tensor != nil {
		vector, err = c.tensor.shape(vector.Values)
	}
	if err == nil {
		err = checkFinite(vector.Values)
	}
	return append(dst, api.NamedVector{Name: v.name, Vector: vector}), err
}

func isNumber(x float32) bool { return !math.IsNaN(float64(x)) }

// checkFinite returns an error if v contains NaN or an infinite number, for which there are no
// distances.
func checkFinite(v []float32) error {
	for i, x := range v {
		switch {
		case x-x == 0:
		case isNumber(x):
			return fmt.Errorf("component %d is %v, or too large for float32", i, x)
		default:
			return fmt.Errorf("component %d is NaN or null", i)
		}
	}
	return nil
}

func (v *vectorColumnMap) read(c *cell) (api.Vector, error) {
	switch {
	case c.isNull():
		return api.Vector{}, nil
	case c.form == formFloats:
		return api.Dense(c.floats), nil
	case c.form == formDoubles:
		v.buffer = v.buffer[:0]
		for _, x := range c.doubles {
			v.buffer = append(v.buffer, float32(x))
		}
		return api.Dense(v.buffer), nil
	case c.form == formBytes && v.packing == "":
		return api.Vector{}, fmt.Errorf("it holds bytes: name their type with --vector %s:TYPE, which is %s", c.name, packingNames)
	case c.form == formBytes:
		values, err := packings[v.packing](c.data)
		return api.Dense(values), err
	}
	text, isText := c.text()
	if !isText {
		text = c.data
	}
	switch text = bytes.TrimSpace(text); {
	case len(text) == 0:
		return api.Vector{}, nil
	case text[0] == '{' && (bytes.ContainsRune(text, ':') || bytes.ContainsRune(text, '/')):
		return parseSparse(string(text))
	case isText && v.packing == "bits" && isBitString(text):
		return parseNumbers(strings.Join(strings.Split(string(text), ""), " "))
	case text[0] == '[':
		if values, err := rest.ParseFloats(text); err == nil { // the usual form, and much faster
			return api.Dense(values), nil
		}
	case !isText, isOneNumber(text):
		return api.Vector{}, fmt.Errorf("expected a list of numbers, got %s", api.Excerpt(text))
	}
	return parseNumbers(string(text))
}

func isOneNumber(text []byte) bool {
	x, err := strconv.ParseFloat(string(text), 64)
	return err == nil && !math.IsNaN(x)
}

func isBitString(text []byte) bool { return len(bytes.Trim(text, "01")) == 0 }

// unpackList reads the numbers of a list as bytes. Milvus stores float16, bfloat16 and bits so.
func (v *vectorColumnMap) unpackList(list api.Vector, c *cell) (api.Vector, error) {
	if text, ok := c.text(); ok && v.packing == "bits" && isBitString(text) {
		return list, nil
	}
	b := make([]byte, len(list.Values))
	for i, x := range list.Values {
		if b[i] = byte(x); float32(b[i]) != x || list.Kind != api.DenseVector {
			return list, fmt.Errorf("%s needs bytes or a list of them, but element %d is %v", v.packing, i, x)
		}
	}
	values, err := packings[v.packing](b)
	return api.Dense(values), err
}

// shape returns the vector or multivector whose numbers are stored in values.
func (t *tensor) shape(values []float32) (api.Vector, error) {
	if len(t.Shape) == 1 {
		return api.Dense(values), nil
	}
	if len(t.Shape) != 2 || t.Shape[0] < 1 || t.Shape[1] < 1 || t.Shape[0]*t.Shape[1] != len(values) {
		return api.Vector{}, fmt.Errorf("a tensor of %d numbers with the shape %v is neither a vector nor a multivector",
			len(values), t.Shape)
	}
	rows, columns := t.Shape[0], t.Shape[1]
	if !slices.Equal(t.Permutation, []int{1, 0}) {
		return api.Vector{Kind: api.MultiVector, Values: values, Rows: rows}, nil
	}
	transposed := make([]float32, len(values))
	for i, x := range values {
		transposed[i%columns*rows+i/columns] = x
	}
	return api.Vector{Kind: api.MultiVector, Values: transposed, Rows: columns}, nil
}

// parseNumbers reads a list, or a list of lists, as JSON, Python, NumPy or PostgreSQL print it. A
// null becomes NaN.
func parseNumbers(text string) (v api.Vector, err error) {
	if strings.Contains(text, "...") || strings.Contains(text, "…") {
		return v, errors.New(`the vector contains "...": the program that wrote the file has left out most of its numbers; ` +
			"write Parquet instead, or convert the arrays with tolist() first")
	}
	text = strings.NewReplacer("{", "[", "}", "]").Replace(text)
	if strings.Count(text, "[") != strings.Count(text, "]") {
		return v, errors.New("the brackets of the vector do not match")
	}
	outer, isList := strings.CutPrefix(text, "[")
	if isList {
		text = strings.TrimSuffix(outer, "]")
	}
	if !strings.Contains(text, "[") {
		v.Values, err = appendParsed(nil, text)
		return v, err
	}
	v.Kind = api.MultiVector
	for row := range strings.SplitSeq(strings.TrimSuffix(strings.TrimSpace(text), "]"), "]") {
		before := len(v.Values)
		if v.Values, err = appendParsed(v.Values, strings.TrimPrefix(strings.TrimLeft(row, numberSeparators), "[")); err != nil {
			return v, err
		}
		if size := len(v.Values) - before; size*v.Rows != before {
			return v, fmt.Errorf("row %d of the multivector has %d components, those before it %d", v.Rows, size, before/v.Rows)
		}
		v.Rows++
	}
	return v, nil
}

const numberSeparators = ", \t\r\n"

func appendParsed(dst []float32, numbers string) ([]float32, error) {
	for word := range strings.FieldsFuncSeq(numbers, func(r rune) bool { return strings.ContainsRune(numberSeparators, r) }) {
		if strings.EqualFold(word, null) || word == "None" {
			word = "NaN"
		}
		x, err := strconv.ParseFloat(word, 32)
		if err != nil && !errors.Is(err, strconv.ErrRange) { // checkFinite reports the infinity
			return dst, fmt.Errorf("component %d is %q, expected a number", len(dst), shorten(word))
		}
		dst = append(dst, float32(x))
	}
	return dst, nil
}

// sparseByIndex matches the start of Milvus's sparse vector {"3": 0.5}.
var sparseByIndex = regexp.MustCompile(`^\{\s*"\d+"\s*:\s*[-\d]`)

// parseSparse reads {"3": 0.5}, Python's {3: 0.5}, or pgvector's {4:0.5}/5, which counts from 1.
func parseSparse(text string) (api.Vector, error) {
	pairs, size, closed := strings.Cut(text[1:], "}")
	first := uint64(0)
	if strings.HasPrefix(size, "/") {
		first = 1
	} else if !closed || size != "" {
		return api.Vector{}, fmt.Errorf("expected a sparse vector, got %q", shorten(text))
	}
	var indices []uint32
	var values []float32
	for pair := range strings.FieldsFuncSeq(pairs, func(r rune) bool { return r == ',' }) {
		key, number, _ := strings.Cut(pair, ":")
		index, indexErr := strconv.ParseUint(strings.Trim(key, ` "`), 10, 32)
		value, valueErr := strconv.ParseFloat(strings.TrimSpace(number), 32)
		if indexErr != nil || valueErr != nil || index < first {
			return api.Vector{}, fmt.Errorf("expected an index and a number, got %q", shorten(pair))
		}
		indices, values = append(indices, uint32(index-first)), append(values, float32(value))
	}
	return api.Sparse(indices, values), nil
}
