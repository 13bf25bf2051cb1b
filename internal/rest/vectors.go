package rest

import (
	"maps"
	"slices"
	"strconv"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// vectorJSON is one vector: an array of numbers, an array of such arrays, {"indices": […],
// "values": […]}, or a text for an embedding model. Two arrays may also be the indices and the
// values of a sparse vector; see api.Vector.Check.
type vectorJSON struct {
	api.Vector
	given bool
}

func (v *vectorJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*v = vectorJSON{}
	raw, err := d.ReadValue()
	if err != nil {
		return err
	}
	return v.parse(raw)
}

func (v vectorJSON) MarshalJSON() ([]byte, error) {
	if err := CheckFinite(v.Values); err != nil {
		return nil, err
	}
	return appendVector(nil, &v.Vector, AppendFloats), nil
}

func (v *vectorJSON) parse(raw jsontext.Value) (err error) {
	switch raw.Kind() {
	case 'n':
		return nil
	case '[':
		v.given = true
		if trimSpace(raw[1:])[0] == '[' {
			return v.parseRows(raw)
		}
		v.Values, err = ParseFloats(raw)
		if err == nil && len(v.Values) == 0 {
			err = ErrEmptyVector
		}
		return err
	case '{':
		var object map[string]jsontext.Value
		if err := decodeInner(raw, &object); err != nil {
			return err
		}
		return v.parseObject(object)
	}
	return api.Errorf(api.KindInvalid, "expected an array of numbers, got %s", api.Excerpt(raw))
}

// ErrEmptyVector refuses a dense vector without components.
var ErrEmptyVector = api.Errorf(api.KindUnprocessable, "dense vector must not be empty")

// parseRows reads a multivector.
func (v *vectorJSON) parseRows(raw jsontext.Value) error {
	var rows longList[jsontext.Value]
	if err := decodeInner(raw, &rows); err != nil {
		return err
	}
	if len(rows) == 2 && isEmptyArray(rows[0]) && isEmptyArray(rows[1]) { // no multivector has empty rows
		v.Vector = api.Sparse([]uint32{}, []float32{})
		return nil
	}
	v.Kind, v.Rows = api.MultiVector, len(rows)
	for i, row := range rows {
		values, err := ParseFloats(row)
		switch {
		case err != nil:
			return err
		case len(values) == 0:
			return api.Errorf(api.KindUnprocessable, "all vectors must be non-empty, but row %d of the multivector is empty", i)
		case i > 0 && len(values)*i != len(v.Values):
			return api.Errorf(api.KindUnprocessable,
				"all vectors must have the same dimension, but row %d of the multivector has %d and those before it %d",
				i, len(values), len(v.Values)/i)
		}
		v.Values = append(v.Values, values...)
	}
	if len(rows) == 2 && slices.Max(v.Values[:len(v.Values)/2]) > api.MaxExactIndex {
		var indices longList[uint32]
		if decodeInner(rows[0], &indices) == nil {
			v.Indices = indices
		}
	}
	return nil
}

func isEmptyArray(raw jsontext.Value) bool { return raw.Kind() == '[' && trimSpace(raw[1:])[0] == ']' }

// vector returns the vector, or nil if it is absent.
func (v *vectorJSON) vector() *api.Vector {
	if v == nil || !v.given {
		return nil
	}
	return &v.Vector
}

// vectorOf is the reverse of the method vector.
func vectorOf(v *api.Vector) *vectorJSON {
	if v == nil {
		return nil
	}
	return &vectorJSON{Vector: *v}
}

// isVector reports whether object is a vector rather than several vectors by name.
func isVector(object map[string]jsontext.Value) bool {
	kind := func(key string) jsontext.Kind {
		if value, ok := object[key]; ok {
			return value.Kind()
		}
		return 0
	}
	return kind("model") == '"' || kind("text") == '"' || kind("indices") == '[' && kind("values") == '['
}

func (v *vectorJSON) parseObject(object map[string]jsontext.Value) (err error) {
	v.given = true
	if text, ok := object["text"]; ok {
		return v.parseText(text, object)
	}
	for _, key := range []string{"image", "object", "model"} {
		if _, ok := object[key]; ok {
			return api.Errorf(api.KindUnsupported, "inference (%q) is not offered by this server", key)
		}
	}
	for _, key := range []string{"indices", "values"} {
		if value, ok := object[key]; !ok || value.Kind() != '[' {
			return api.Errorf(api.KindInvalid, "expected a vector, but %q is missing or is no array", key)
		}
	}
	var indices []uint32
	if err := decodeInner(object["indices"], (*longList[uint32])(&indices)); err != nil {
		return api.Errorf(api.KindOf(err), "indices: %v", err)
	}
	values, err := parseFloats(object["values"], api.MaxSparseComponents)
	if err != nil {
		return err
	}
	if len(indices) != len(values) {
		return api.Errorf(api.KindUnprocessable,
			"values: must be the same length as indices, got %d values and %d indices", len(values), len(indices))
	}
	v.Vector = api.Sparse(indices, values)
	for i := 1; i < len(v.Indices); i++ {
		if v.Indices[i] == v.Indices[i-1] {
			return api.Errorf(api.KindUnprocessable, "indices: must be unique, %d occurs twice", v.Indices[i])
		}
	}
	return nil
}

func (v *vectorJSON) parseText(text jsontext.Value, object map[string]jsontext.Value) error {
	v.Kind, v.Text = api.TextVector, &api.Document{}
	if err := decodeInner(text, &v.Text.Text); err != nil {
		return err
	}
	if model := object["model"]; given(model) {
		if err := decodeInner(model, &v.Text.Model); err != nil {
			return err
		}
	}
	if options := object["options"]; given(options) {
		var err error
		v.Text.Options, err = rawObject(options, "options")
		return err
	}
	return nil
}

// vectorsJSON holds the vectors of a point: a single vector, which is the default one, or an object
// of vectors by name.
type vectorsJSON struct {
	vectors api.Vectors
	given   bool
}

func (v *vectorsJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*v = vectorsJSON{}
	raw, err := d.ReadValue()
	if err != nil {
		return err
	}
	switch raw.Kind() {
	case 'n':
		return nil
	case '{':
		var object map[string]jsontext.Value
		if err := decodeInner(raw, &object); err != nil {
			return err
		}
		if !isVector(object) {
			return v.parseNamed(object)
		}
	}
	var one vectorJSON
	if err := one.parse(raw); err != nil {
		return err
	}
	v.given, v.vectors = true, api.Vectors{{Vector: one.Vector}}
	return nil
}

// ReadVectors reads the field "vector" of a point.
func ReadVectors(field []byte) (api.Vectors, error) {
	var v vectorsJSON
	err := decodeInner(field, &v)
	return v.vectors, err
}

func (v *vectorsJSON) parseNamed(object map[string]jsontext.Value) error {
	if len(object) > api.MaxVectorNames {
		return api.Errorf(api.KindUnprocessable, "%d vectors of one point, at most %d are accepted",
			len(object), api.MaxVectorNames)
	}
	v.given, v.vectors = true, api.Vectors{}
	for _, name := range slices.Sorted(maps.Keys(object)) {
		var one vectorJSON
		if err := one.parse(object[name]); err != nil {
			return api.Errorf(api.KindOf(err), "%s: %v", api.Excerpt(name), err)
		}
		if !one.given {
			return api.Errorf(api.KindInvalid, "%s: null, expected a vector", api.Excerpt(name))
		}
		v.vectors = append(v.vectors, api.NamedVector{Name: name, Vector: one.Vector})
	}
	return nil
}

// floatsJSON is an array of numbers; nil for null.
type floatsJSON []float32

func (f *floatsJSON) UnmarshalJSONFrom(d *jsontext.Decoder) (err error) {
	*f = nil
	raw, err := d.ReadValue()
	if err != nil || raw.Kind() == 'n' {
		return err
	}
	*f, err = ParseFloats(raw)
	return err
}

// appendVector appends a vector. appendFloats writes its components.
func appendVector(dst []byte, v *api.Vector, appendFloats func([]byte, []float32) []byte) []byte {
	switch v.Kind {
	case api.SparseVector:
		dst = appendIndices(append(dst, `{"indices":`...), v.Indices)
		return append(appendFloats(append(dst, `,"values":`...), v.Values), '}')
	case api.MultiVector:
		size := len(v.Values) / max(v.Rows, 1)
		return AppendArray(dst, v.Rows, func(dst []byte, row int) []byte {
			if row == 0 && v.Indices != nil {
				return appendIndices(dst, v.Indices)
			}
			return appendFloats(dst, v.Values[row*size:(row+1)*size])
		})
	case api.TextVector:
		dst = AppendString(append(dst, `{"text":`...), v.Text.Text)
		if v.Text.Model != "" {
			dst = AppendString(append(dst, `,"model":`...), v.Text.Model)
		}
		if len(v.Text.Options) > 0 {
			dst = append(append(dst, `,"options":`...), v.Text.Options...)
		}
		return append(dst, '}')
	}
	return appendFloats(dst, v.Values)
}

func appendIndices(dst []byte, indices []uint32) []byte {
	return AppendArray(dst, len(indices), func(dst []byte, i int) []byte { return strconv.AppendUint(dst, uint64(indices[i]), 10) })
}

// appendVectors appends the vectors of a point: a bare vector if it only has the default one,
// otherwise an object with the names.
func appendVectors(dst []byte, vectors api.Vectors, appendFloats func([]byte, []float32) []byte) []byte {
	if len(vectors) == 1 && vectors[0].Name == "" {
		return appendVector(dst, &vectors[0].Vector, appendFloats)
	}
	dst = append(dst, '{')
	for i := range vectors {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = append(AppendString(dst, vectors[i].Name), ':')
		dst = appendVector(dst, &vectors[i].Vector, appendFloats)
	}
	return append(dst, '}')
}
