package api

import (
	"bytes"
	"encoding/json"
	"fmt"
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

	// AlwaysRAM keeps the codes in memory although on_disk is set, as long as there is room.
	AlwaysRAM bool
}

// Compressions returns the possible values of Quantization.Compression. With 4, a code has one byte
// for each component. With 64, it has one byte for sixteen components.
func Compressions() []int { return []int{4, 8, 16, 32, 64} }

// QuantizationDisabled is the JSON form of CodecFloat32, which means no quantization.
const QuantizationDisabled = `"Disabled"`

// ParseQuantization parses the quantization_config of a collection. If it is absent or null, the
// codes are int8. "Disabled" means float32. The other forms are
//
//	{"scalar": {"type": "int8", "quantile": 0.99, "always_ram": true}}
//	{"binary": {"encoding": "one_bit", "query_encoding": "scalar4bits", "always_ram": true}}
//	{"product": {"compression": "x16", "always_ram": true}}
//
// where only type and compression are required. Other kinds of Qdrant's API are refused with an
// error of KindUnsupported.
func ParseQuantization(raw json.RawMessage) (Quantization, error) {
	const field = "quantization_config"
	raw = bytes.TrimSpace(raw)
	switch {
	case len(raw) == 0 || string(raw) == "null":
		return Quantization{Codec: CodecInt8, Quantile: 1}, nil
	case string(raw) == QuantizationDisabled:
		return Quantization{Codec: CodecFloat32, Quantile: 1}, nil
	}
	type options struct {
		Type          *string  `json:"type"`
		Quantile      *float64 `json:"quantile"`
		Encoding      *string  `json:"encoding"`
		QueryEncoding *string  `json:"query_encoding"`
		Compression   *string  `json:"compression"`
		AlwaysRAM     *bool    `json:"always_ram"`
	}
	var q struct {
		Scalar  *options `json:"scalar"`
		Binary  *options `json:"binary"`
		Product *options `json:"product"`
	}
	if err := json.Unmarshal(raw, &q); err != nil {
		return Quantization{}, Errorf(KindInvalid, "%s: %v, expected an object or %s", field, err, QuantizationDisabled)
	}
	oneOf := func(name string, value *string, offered ...string) error {
		if value == nil {
			return nil
		}
		for _, o := range offered {
			if *value == o {
				return nil
			}
		}
		return Errorf(KindUnsupported,
			"%s.%s: only %s is offered by this server, got %q", field, name, offered[0], Excerpt(*value))
	}
	var kinds []string
	alwaysRAM := false
	for i, kind := range []*options{q.Scalar, q.Binary, q.Product} {
		if kind != nil {
			kinds = append(kinds, [...]string{"scalar", "binary", "product"}[i])
			alwaysRAM = kind.AlwaysRAM != nil && *kind.AlwaysRAM
		}
	}
	switch {
	case len(kinds) > 1:
		return Quantization{}, Errorf(KindInvalid, "%s: %s are given, expected one", field, strings.Join(kinds, " and "))
	case q.Scalar != nil:
		if q.Scalar.Type == nil {
			return Quantization{}, Errorf(KindInvalid, "%s.scalar.type is missing, expected int8", field)
		}
		quantile := 1.0
		if q.Scalar.Quantile != nil {
			quantile = *q.Scalar.Quantile
		}
		if !(quantile >= quantileMin && quantile <= 1) {
			return Quantization{}, Errorf(KindUnprocessable,
				"%s.scalar.quantile: value %v invalid, must be from %v to 1", field, quantile, quantileMin)
		}
		return Quantization{Codec: CodecInt8, Quantile: float32(quantile), AlwaysRAM: alwaysRAM},
			oneOf("scalar.type", q.Scalar.Type, CodecInt8)
	case q.Binary != nil:
		if err := oneOf("binary.encoding", q.Binary.Encoding, "one_bit"); err != nil {
			return Quantization{}, err
		}
		return Quantization{Codec: CodecBinary, Quantile: 1, AlwaysRAM: alwaysRAM},
			oneOf("binary.query_encoding", q.Binary.QueryEncoding, "scalar4bits", "default")
	case q.Product != nil:
		var names []string
		for _, c := range Compressions() {
			name := fmt.Sprintf("x%d", c)
			if q.Product.Compression != nil && *q.Product.Compression == name {
				return Quantization{Codec: CodecProduct, Quantile: 1, Compression: c, AlwaysRAM: alwaysRAM}, nil
			}
			names = append(names, name)
		}
		got := "none"
		if q.Product.Compression != nil {
			got = Excerpt(*q.Product.Compression)
		}
		return Quantization{}, Errorf(KindInvalid,
			"%s.product.compression: expected one of %s, got %s", field, strings.Join(names, ", "), got)
	}
	return Quantization{}, Errorf(KindUnsupported,
		"%s: only scalar, binary and product are offered by this server, got %q", field, Excerpt(raw))
}

// quantileMin is the least quantile that Qdrant's API allows.
const quantileMin = 0.5

// fits returns an error if the codes cannot compare vectors by the distance d.
func (q Quantization) fits(d Distance) error {
	if q.Codec == CodecBinary && d == Manhattan {
		return Errorf(KindInvalid,
			"quantization_config: binary codes do not estimate the distance %s, use scalar or product", d)
	}
	return nil
}
