package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The codes with which a graph can compare vectors.
const (
	CodecInt8    = "int8"    // a byte for each component
	CodecFloat32 = "float32" // the vectors themselves
	CodecBinary  = "binary"  // a bit for each component
	CodecProduct = "product" // a byte for several components together
)

// Quantization says with which codes the graph of a collection compares vectors.
type Quantization struct {
	Codec    string
	Quantile float32 // with int8: the codes cover at most this share of the components, from 0.5 to 1

	// Compression is the size of a vector divided by the size of its code, for CodecProduct. It is
	// one of Compressions. For other codecs, it is 0.
	Compression int

	// Memory says where the codes are, as long as there is room. "": on disk if the vectors or the
	// graph are cold.
	Memory Residency

	// Replaces names the codes that the settings ask for, if vectord does not have them. Codec is
	// then a substitute, which gives way to finer codes if searches miss the recall target.
	Replaces string
}

// Compressions returns the possible values of Quantization.Compression. With 4, a code has one byte
// for each component. With 64, it has one byte for sixteen components.
func Compressions() []int { return []int{4, 8, 16, 32, 64} }

// QuantizationDisabled is the JSON form of CodecFloat32, which means no quantization.
const QuantizationDisabled = `"Disabled"`

// The substitutes for the codes that vectord does not have, by bits per component.
// docs/internals/decisions/index.md has the measurements.
var (
	oneBit    = Quantization{Codec: CodecBinary, Quantile: 1}
	oneBitL1  = Quantization{Codec: CodecProduct, Quantile: 1, Compression: 32} // binary codes do not estimate Manhattan
	twoBits   = Quantization{Codec: CodecProduct, Quantile: 1, Compression: 16}
	fourBits  = Quantization{Codec: CodecProduct, Quantile: 1, Compression: 8}
	eightBits = Quantization{Codec: CodecInt8, Quantile: 1}

	turboCodes = map[string]Quantization{"bits1": oneBit, "bits1_5": oneBit, "bits2": twoBits, "bits4": fourBits,
		"bits8": eightBits}
	binaryCodes = map[string]Quantization{"one_bit": oneBit, "one_and_half_bits": oneBit, "two_bits": twoBits}
)

// codeOptions has the settings of all kinds of quantization.
type codeOptions struct {
	Type          *string  `json:"type"`
	Quantile      *float64 `json:"quantile"`
	Encoding      string   `json:"encoding"`
	QueryEncoding string   `json:"query_encoding"`
	Compression   *string  `json:"compression"`
	AlwaysRAM     bool     `json:"always_ram"`
	// Only turbo reads Bits, and CheckChoices checks Memory. So stored settings can have any JSON in
	// these fields, which must not make decoding fail.
	Bits   any `json:"bits"`
	Memory any `json:"memory"`
}

const quantizationField = "quantization_config"

// ParseQuantization parses the quantization_config of a collection. If it is absent or null, the
// codes are int8. "Disabled" means float32. The other forms are
//
//	{"scalar": {"type": "int8", "quantile": 0.99}}
//	{"binary": {"encoding": "one_bit", "query_encoding": "scalar4bits"}}
//	{"product": {"compression": "x16"}}
//	{"turbo": {"bits": "bits4"}}
//
// where only type and compression are required. Each kind also takes memory and always_ram.
func ParseQuantization(raw json.RawMessage) (Quantization, error) {
	raw = bytes.TrimSpace(raw)
	switch {
	case len(raw) == 0 || string(raw) == "null":
		return Quantization{Codec: CodecInt8, Quantile: 1}, nil
	case string(raw) == QuantizationDisabled:
		return Quantization{Codec: CodecFloat32, Quantile: 1}, nil
	}
	var given struct {
		Scalar  *codeOptions `json:"scalar"`
		Binary  *codeOptions `json:"binary"`
		Product *codeOptions `json:"product"`
		// Beside another kind, Turbo is stored and ignored, so it can be any JSON.
		Turbo *json.RawMessage `json:"turbo"`
	}
	if err := json.Unmarshal(raw, &given); err != nil {
		return Quantization{}, Errorf(KindInvalid, "%s: %v, expected an object or %s", quantizationField, err,
			QuantizationDisabled)
	}
	var kinds []string
	for i, kind := range []*codeOptions{given.Scalar, given.Binary, given.Product} {
		if kind != nil {
			kinds = append(kinds, [...]string{"scalar", "binary", "product"}[i])
		}
	}
	switch {
	case len(kinds) > 1:
		return Quantization{}, Errorf(KindInvalid, "%s: %s are given, expected one", quantizationField,
			strings.Join(kinds, " and "))
	case given.Scalar != nil:
		return given.Scalar.placed(given.Scalar.scalar())
	case given.Binary != nil:
		return given.Binary.placed(given.Binary.binary())
	case given.Product != nil:
		return given.Product.placed(given.Product.product())
	case given.Turbo != nil:
		var o codeOptions
		if err := json.Unmarshal(*given.Turbo, &o); err != nil {
			return Quantization{}, Errorf(KindInvalid, "%s.turbo: %v", quantizationField, err)
		}
		return o.placed(o.turbo())
	}
	return Quantization{}, Errorf(KindUnsupported,
		"%s: only scalar, binary, product and turbo are offered by this server, got %q", quantizationField, Excerpt(raw))
}

// placed adds the placement of the codes to q. memory overrides always_ram.
func (o *codeOptions) placed(q Quantization, err error) (Quantization, error) {
	if memory, _ := o.Memory.(string); slices.Contains(residencies, memory) {
		q.Memory = Residency(memory)
	} else if o.AlwaysRAM {
		q.Memory = ResidencyPinned
	}
	return q, err
}

// quantileMin is the least quantile that Qdrant's API allows.
const quantileMin = 0.5

func (o *codeOptions) scalar() (Quantization, error) {
	quantile := *cmp.Or(o.Quantile, new(1.0))
	switch {
	case o.Type == nil:
		return Quantization{}, Errorf(KindInvalid, "%s.scalar.type is missing, expected int8", quantizationField)
	case !(quantile >= quantileMin && quantile <= 1):
		return Quantization{}, Errorf(KindUnprocessable,
			"%s.scalar.quantile: value %v invalid, must be from %v to 1", quantizationField, quantile, quantileMin)
	case *o.Type != CodecInt8:
		return Quantization{}, Errorf(KindUnsupported,
			"%s.scalar.type: only int8 is offered by this server, got %q", quantizationField, Excerpt(*o.Type))
	}
	return Quantization{Codec: CodecInt8, Quantile: float32(quantile)}, nil
}

func (o *codeOptions) binary() (Quantization, error) {
	const field = quantizationField + ".binary."
	encoding, query := cmp.Or(o.Encoding, "one_bit"), cmp.Or(o.QueryEncoding, "default")
	q := binaryCodes[encoding]
	switch {
	case encoding != "one_bit":
		q.Replaces = "binary with the encoding " + encoding
	case query != "default" && query != "scalar4bits":
		q.Replaces = "binary with the query_encoding " + query
	}
	return q, cmp.Or(checkEnum(field+"encoding", encoding, slices.Sorted(maps.Keys(binaryCodes))),
		checkEnum(field+"query_encoding", query, []string{"default", "binary", "scalar4bits", "scalar8bits"}))
}

func (o *codeOptions) product() (Quantization, error) {
	got := *cmp.Or(o.Compression, new("none"))
	var names []string
	for _, c := range Compressions() {
		name := fmt.Sprintf("x%d", c)
		if got == name {
			return Quantization{Codec: CodecProduct, Quantile: 1, Compression: c}, nil
		}
		names = append(names, name)
	}
	return Quantization{}, checkEnum(quantizationField+".product.compression", got, names)
}

func (o *codeOptions) turbo() (Quantization, error) {
	bits := "bits4"
	if o.Bits != nil {
		bits = fmt.Sprint(o.Bits)
	}
	q := turboCodes[bits]
	q.Replaces = "turbo with " + bits
	return q, checkEnum(quantizationField+".turbo.bits", bits, slices.Sorted(maps.Keys(turboCodes)))
}

// comparing returns q, or a substitute if its codes cannot compare vectors by the distance d.
func (q Quantization) comparing(d Distance) Quantization {
	if q.Codec != CodecBinary || d != Manhattan {
		return q
	}
	substitute := oneBitL1
	substitute.Memory, substitute.Replaces = q.Memory, cmp.Or(q.Replaces, "binary with the distance Manhattan")
	return substitute
}
