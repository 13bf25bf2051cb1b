package grpcserver

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
	"github.com/qdrant/go-client/qdrant"

	"github.com/vectord/vectord/api"
)

// payloadJSON returns a payload as a JSON object, or nil if it is empty. It sorts the keys, because
// the fields in a message have no order and the retry of a write must produce the same bytes.
func payloadJSON(field string, payload map[string]*qdrant.Value) ([]byte, error) {
	if len(payload) == 0 {
		return nil, nil
	}
	out, err := appendObject(nil, payload, 1)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", field, err)
	}
	return out, nil
}

func appendObject(dst []byte, fields map[string]*qdrant.Value, depth int) (_ []byte, err error) {
	if depth > api.MaxPayloadDepth {
		return nil, api.Errorf(api.KindUnprocessable, "nested deeper than the limit of %d",
			api.MaxPayloadDepth)
	}
	dst = append(dst, '{')
	for i, key := range slices.Sorted(maps.Keys(fields)) {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = append(appendString(dst, key), ':')
		if dst, err = appendValue(dst, fields[key], depth); err != nil {
			return nil, err
		}
	}
	return append(dst, '}'), nil
}

// appendValue appends a value as JSON. A double becomes the shortest decimal that reads back as the
// same value. It always has a point or an exponent, which distinguishes it from an integer.
func appendValue(dst []byte, v *qdrant.Value, depth int) (_ []byte, err error) {
	switch kind := v.GetKind().(type) {
	case nil, *qdrant.Value_NullValue:
		return append(dst, "null"...), nil
	case *qdrant.Value_BoolValue:
		return strconv.AppendBool(dst, kind.BoolValue), nil
	case *qdrant.Value_IntegerValue:
		return strconv.AppendInt(dst, kind.IntegerValue, 10), nil
	case *qdrant.Value_DoubleValue:
		return appendDouble(dst, kind.DoubleValue)
	case *qdrant.Value_StringValue:
		return appendString(dst, kind.StringValue), nil
	case *qdrant.Value_StructValue:
		return appendObject(dst, kind.StructValue.GetFields(), depth+1)
	case *qdrant.Value_ListValue:
		if depth++; depth > api.MaxPayloadDepth {
			return nil, api.Errorf(api.KindUnprocessable, "nested deeper than the limit of %d",
				api.MaxPayloadDepth)
		}
		dst = append(dst, '[')
		for i, element := range kind.ListValue.GetValues() {
			if i > 0 {
				dst = append(dst, ',')
			}
			if dst, err = appendValue(dst, element, depth); err != nil {
				return nil, err
			}
		}
		return append(dst, ']'), nil
	default:
		return nil, fmt.Errorf("a value of type %T", kind)
	}
}

func appendDouble(dst []byte, x float64) ([]byte, error) {
	if math.IsNaN(x) || math.IsInf(x, 0) {
		return nil, api.Errorf(api.KindInvalid, "%v is no number that JSON has", x)
	}
	const plainMin, plainMax = 1e-5, 1e16 // outside this range an exponent is shorter
	if a := math.Abs(x); a != 0 && (a < plainMin || a >= plainMax) {
		return strconv.AppendFloat(dst, x, 'e', -1, 64), nil
	}
	begin := len(dst)
	if dst = strconv.AppendFloat(dst, x, 'f', -1, 64); !bytes.Contains(dst[begin:], []byte{'.'}) {
		dst = append(dst, ".0"...)
	}
	return dst, nil
}

func appendString(dst []byte, s string) []byte {
	dst, _ = jsontext.AppendQuote(dst, strings.ToValidUTF8(s, "\uFFFD")) // fails on invalid UTF-8 only
	return dst
}

// payloadValues decodes a stored payload.
func payloadValues(payload []byte) (map[string]*qdrant.Value, error) {
	if len(payload) == 0 {
		return nil, nil
	}
	d := jsontext.NewDecoder(bytes.NewReader(payload))
	value, err := readValue(d)
	if err != nil {
		return nil, fmt.Errorf("a stored payload: %w", err)
	}
	object := value.GetStructValue()
	if object == nil {
		return nil, fmt.Errorf("a stored payload is no object: %.60s", payload)
	}
	return object.GetFields(), nil
}

// readValue reads one JSON value. A number becomes an integer if it is written as one and fits an
// int64, otherwise a double.
func readValue(d *jsontext.Decoder) (*qdrant.Value, error) {
	token, err := d.ReadToken()
	if err != nil {
		return nil, err
	}
	switch token.Kind() {
	case 'n':
		return qdrant.NewValueNull(), nil
	case 't', 'f':
		return qdrant.NewValueBool(token.Bool()), nil
	case '"':
		return qdrant.NewValueString(token.String()), nil
	case '0':
		text := token.String()
		if n, err := strconv.ParseInt(text, 10, 64); err == nil && text != "-0" {
			return qdrant.NewValueInt(n), nil
		}
		x, _ := strconv.ParseFloat(text, 64) // infinite if out of range
		return qdrant.NewValueDouble(x), nil
	case '[':
		list := &qdrant.ListValue{}
		for d.PeekKind() != ']' {
			element, err := readValue(d)
			if err != nil {
				return nil, err
			}
			list.Values = append(list.Values, element)
		}
		_, err := d.ReadToken()
		return qdrant.NewValueList(list), err
	default:
		fields := map[string]*qdrant.Value{}
		for d.PeekKind() != '}' {
			key, err := d.ReadToken()
			if err != nil {
				return nil, err
			}
			name := key.String() // copy it now: the next token reuses the decoder's memory
			if fields[name], err = readValue(d); err != nil {
				return nil, err
			}
		}
		_, err := d.ReadToken()
		return qdrant.NewValueFromFields(fields), err
	}
}

func idOf(field string, id *qdrant.PointId) (out api.PointID, err error) {
	switch id := id.GetPointIdOptions().(type) {
	case *qdrant.PointId_Num:
		return api.NumberID(id.Num), nil
	case *qdrant.PointId_Uuid:
		// As in JSON, a string is always a UUID, never a number.
		if err := out.UnmarshalJSON([]byte(`"` + id.Uuid + `"`)); err != nil {
			return out, fmt.Errorf("%s: %w", field, err)
		}
		return out, nil
	}
	return out, missing(field)
}

func idsOf(field string, ids []*qdrant.PointId) ([]api.PointID, error) {
	out := make([]api.PointID, len(ids))
	for i, id := range ids {
		var err error
		if out[i], err = idOf(fmt.Sprintf("%s[%d]", field, i), id); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func pointID(id api.PointID) *qdrant.PointId {
	if id.IsUUID() {
		return qdrant.NewIDUUID(id.String())
	}
	return qdrant.NewIDNum(id.Number())
}
