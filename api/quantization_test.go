package api

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
)

func TestParseQuantization(t *testing.T) {
	f := func(raw string, want Quantization) {
		t.Helper()
		if got, err := ParseQuantization(json.RawMessage(raw)); err != nil || got != want {
			t.Errorf("%s is %+v, error %v; want %+v", raw, got, err, want)
		}
	}
	f(``, Quantization{CodecInt8, 1, 0, "", ""})
	f(`null`, Quantization{CodecInt8, 1, 0, "", ""})
	f(`"Disabled"`, Quantization{CodecFloat32, 1, 0, "", ""})
	f(`{"scalar":{"type":"int8"}}`, Quantization{CodecInt8, 1, 0, "", ""})
	f(` {"scalar": {"type": "int8", "quantile": 0.5, "always_ram": true, "new": 1}} `, Quantization{CodecInt8, 0.5, 0, ResidencyPinned, ""})
	f(`{"scalar":{"type":"int8","quantile":null}}`, Quantization{CodecInt8, 1, 0, "", ""})
	f(`{"binary":{}}`, Quantization{CodecBinary, 1, 0, "", ""})
	f(`{"product":{"compression":"x4"}}`, Quantization{CodecProduct, 1, 4, "", ""})
	f(`{"product":{"compression":"x8","always_ram":true}}`, Quantization{CodecProduct, 1, 8, ResidencyPinned, ""})
	f(`{"product":{"compression":"x16"},"scalar":null}`, Quantization{CodecProduct, 1, 16, "", ""})
	f(`{"product":{"compression":"x32"}}`, Quantization{CodecProduct, 1, 32, "", ""})
	f(`{"product":{"compression":"x64"}}`, Quantization{CodecProduct, 1, 64, "", ""})
	f(`{"binary":{"always_ram":false,"encoding":"one_bit","query_encoding":"default"}}`,
		Quantization{CodecBinary, 1, 0, "", ""})
	f(`{"binary":{"query_encoding":"scalar4bits"},"scalar":null}`, Quantization{CodecBinary, 1, 0, "", ""})
	f(`{"binary":{"always_ram":true,"memory":"cold"},"turbo":{}}`, Quantization{CodecBinary, 1, 0, ResidencyCold, ""})
	f(`{"binary":{"query_encoding":"binary"}}`, Quantization{CodecBinary, 1, 0, "", "binary with the query_encoding binary"})
	f(`{"binary":{"encoding":"two_bits"}}`, Quantization{CodecProduct, 1, 16, "", "binary with the encoding two_bits"})
	f(`{"turbo":{"bits":"bits1_5"}}`, Quantization{CodecBinary, 1, 0, "", "turbo with bits1_5"})
	f(`{"turbo":{"memory":"cached"}}`, Quantization{CodecProduct, 1, 8, ResidencyCached, "turbo with bits4"})
	f(`{"turbo":{"bits":"bits8"}}`, Quantization{CodecInt8, 1, 0, "", "turbo with bits8"})

	refused := func(raw string, kind Kind, want string) {
		t.Helper()
		_, err := ParseQuantization(json.RawMessage(raw))
		var e *Error
		if !errors.As(err, &e) || e.Kind != kind || !strings.Contains(e.Text, want) {
			t.Errorf("%s: error %v, want one of kind %s with %s", raw, err, kind, want)
		}
	}
	refused(`"disabled"`, KindInvalid, "expected an object")
	refused(`7`, KindInvalid, "expected an object")
	refused(`{"scalar":7}`, KindInvalid, "scalar")
	refused(`{}`, KindUnsupported, "only scalar, binary, product and turbo")
	refused(`{"turbo":{"bits":"bits3"}}`, KindInvalid, "turbo.bits")
	refused(`{"product":{}}`, KindInvalid, "product.compression: expected one of x4, x8, x16, x32, x64, got none")
	refused(`{"product":{"compression":"x128"}}`, KindInvalid, "x128")
	refused(`{"product":{"compression":16}}`, KindInvalid, "compression")
	refused(`{"product":{"compression":"x4"},"binary":{}}`, KindInvalid, "binary and product")
	refused(`{"scalar":{}}`, KindInvalid, "scalar.type is missing")
	refused(`{"scalar":{"type":"int4"}}`, KindUnsupported, "int4")
	refused(`{"scalar":{"type":"int8","quantile":0.49}}`, KindUnprocessable, "0.49")
	refused(`{"scalar":{"type":"int8","quantile":1.01}}`, KindUnprocessable, "1.01")
	refused(`{"scalar":{"type":"int8"},"binary":{}}`, KindInvalid, "scalar and binary")
	refused(`{"binary":{"encoding":"six_bits"}}`, KindInvalid, "six_bits")
	refused(`{"binary":{"query_encoding":"scalar9bits"}}`, KindInvalid, "scalar9bits")
}

func TestBinaryCodesByDistance(t *testing.T) {
	for d, want := range map[Distance]string{Cosine: CodecBinary, Dot: CodecBinary, Euclid: CodecBinary, Manhattan: CodecProduct} {
		c := DefaultCollectionConfig(4, d)
		c.Quantization = json.RawMessage(`{"binary":{}}`)
		if q, err := c.QuantizationOf(""); err != nil || q.Codec != want || (q.Replaces != "") != (d == Manhattan) {
			t.Errorf("binary codes with %s: %+v, %v", d, q, err)
		}
	}
}

// TestStoredTurboBesideAnotherKind parses a setting that stored collections can have.
func TestStoredTurboBesideAnotherKind(t *testing.T) {
	if q, err := ParseQuantization([]byte(`{"binary":{},"turbo":7}`)); q.Codec != CodecBinary || err != nil {
		t.Errorf("got %+v, %v", q, err)
	}
}
