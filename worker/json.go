package worker

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// nestingMax limits the depth of values, counting pointers and interfaces.
const nestingMax = 10_000

// encode returns v as JSON that the server accepts.
func encode(v any) (json.RawMessage, error) {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false) // a web page would grow by a multiple
	if err := encoder.Encode(v); err != nil {
		return nil, err
	}
	if !jsontext.Value(b.Bytes()).IsValid() { // a json.RawMessage or a MarshalJSON method can cause this
		return nil, errors.New("the JSON has invalid UTF-8, or an object with the same name twice")
	}
	return bytes.TrimSpace(b.Bytes()), nil
}

// encodeValue is like encode, but refuses a value of which JSON would lose a part.
func encodeValue(v any) (json.RawMessage, error) {
	data, err := encode(v)
	if err != nil {
		return nil, err
	}
	return data, walk(reflect.ValueOf(v), 0, refuseLoss)
}

// encodeAtMost is like encodeValue, but refuses more than bytesMax bytes. Errors begin with what.
func encodeAtMost(what string, v any, bytesMax int) (json.RawMessage, error) {
	data, err := encodeValue(v)
	if err != nil {
		return nil, api.Errorf(api.KindInvalid, "%s: %v", what, err)
	}
	if len(data) > bytesMax {
		return nil, api.Errorf(api.KindTooLarge, "%s: %d bytes, at most %d are accepted", what, len(data), bytesMax)
	}
	return data, nil
}

func encodeResult(v any) (json.RawMessage, error) {
	data, err := encodeAtMost("result", v, api.MaxResultBytes)
	if err != nil {
		return nil, &Fail{Code: codeInvalidResult, Err: err}
	}
	return data, nil
}

// decode returns the value of JSON. No bytes stand for null.
func decode[T any](data json.RawMessage) (value T, err error) {
	if len(data) == 0 {
		return value, nil
	}
	if err := json.Unmarshal(data, &value); err != nil || !hasLongInteger(data) {
		return value, err
	}
	var exact T
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if err := decoder.Decode(&exact); err != nil {
		return value, err
	}
	return value, walk(reflect.ValueOf(&exact), 0, refuseRounding)
}

// refuseRenaming returns an error if an object in data has an unknown field, while a field of its
// struct in T is missing. New code may add a field or remove one. But a renamed field would
// silently be zero.
func refuseRenaming[T any](data json.RawMessage) error {
	var stored any
	_ = json.Unmarshal(data, &stored) // it stays nil for a number that is too large, or no bytes
	return compareFields(stored, reflect.TypeFor[T]())
}

func compareFields(stored any, t reflect.Type) (err error) {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if p := reflect.PointerTo(t); marshalsItself(p) || p.Implements(reflect.TypeFor[json.Unmarshaler]()) {
		return nil
	}
	items, _ := stored.([]any)
	object, _ := stored.(map[string]any)
	switch t.Kind() {
	case reflect.Slice, reflect.Array, reflect.Map:
		for _, item := range slices.AppendSeq(items, maps.Values(object)) {
			if err := compareFields(item, t.Elem()); err != nil {
				return err
			}
		}
	case reflect.Struct:
		missing, unknown := jsonFields(t), []string(nil)
		for _, name := range slices.Sorted(maps.Keys(object)) {
			if field, ok := missing[strings.ToLower(name)]; ok {
				if err == nil {
					err = compareFields(object[name], field.Type)
				}
				delete(missing, strings.ToLower(name))
			} else {
				unknown = append(unknown, name)
			}
		}
		for _, name := range unknown {
			for _, field := range missing {
				if mayReplace(field, object[name]) {
					return fmt.Errorf("it has the field %q, and the code has %s instead", name, field.Name)
				}
			}
		}
	default:
	}
	return err
}

// mayReplace reports whether a missing field may be the new name of a stored one. A field that JSON
// omits may also be missing because it was empty, so it counts only if the stored value fits it.
func mayReplace(field reflect.StructField, stored any) bool {
	data, _ := json.Marshal(stored) // cannot fail: it was just decoded
	return !strings.Contains(field.Tag.Get("json"), ",omit") || json.Unmarshal(data, reflect.New(field.Type).Interface()) == nil
}

// jsonFields returns the fields of a struct by their names in JSON, in lower case.
func jsonFields(t reflect.Type) map[string]reflect.StructField {
	fields := map[string]reflect.StructField{}
	for field := range t.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		inner := field.Type
		if inner.Kind() == reflect.Pointer {
			inner = inner.Elem()
		}
		switch {
		case !isWritten(field):
		case field.Anonymous && name == "" && inner.Kind() == reflect.Struct && inner != t:
			outer := fields
			fields = jsonFields(inner)
			maps.Copy(fields, outer)
		default:
			fields[strings.ToLower(cmp.Or(name, field.Name))] = field
		}
	}
	return fields
}

// hasLongInteger reports whether data may contain an integer beyond 2^53, which has 16 digits.
func hasLongInteger(data []byte) bool {
	digits := 0
	for i, c := range data {
		digits++
		if c < '0' || c > '9' {
			digits = 0
		} else if digits == 16 && (i < digits || data[i-digits] != '.') {
			return true
		}
	}
	return false
}

// refuseRounding returns an error for an integer in an interface that a float64 would change.
func refuseRounding(v reflect.Value) error {
	if v.Kind() != reflect.Interface {
		return nil
	}
	number, ok := v.Interface().(json.Number)
	if !ok || strings.ContainsAny(string(number), ".eE") {
		return nil
	}
	// The float64 must have this value, and must be written with the same digits again.
	f, _ := number.Float64() // an infinite result fails below
	if strconv.FormatFloat(f, 'f', 0, 64) != string(number) || strconv.FormatFloat(f, 'f', -1, 64) != string(number) {
		return fmt.Errorf("the integer %.40s would be rounded in an any: use int64, uint64 or json.Number", number)
	}
	return nil
}

// refuseLoss returns an error for a value that encoding/json changes without one.
func refuseLoss(v reflect.Value) error {
	if v.Kind() == reflect.String && !utf8.ValidString(v.String()) {
		return errors.New("a string has invalid UTF-8: use []byte, or strings.ToValidUTF8")
	}
	if v.Kind() != reflect.Struct {
		return nil
	}
	for field, value := range v.Fields() {
		if !isWritten(field) && field.Tag.Get("json") != "-" && !value.IsZero() {
			return fmt.Errorf(`the field %s of %s would be lost: export it, or tag it with json:"-"`, field.Name, v.Type())
		}
	}
	return nil
}

// isWritten reports whether encoding/json writes a field, or the fields of an embedded struct.
func isWritten(field reflect.StructField) bool {
	t := field.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return field.Tag.Get("json") != "-" && (field.IsExported() || field.Anonymous && t.Kind() == reflect.Struct)
}

// walk calls check for v and for all parts of it that encoding/json writes. It skips values with
// their own marshaler.
func walk(v reflect.Value, depth int, check func(reflect.Value) error) error {
	if !v.IsValid() || marshalsItself(v.Type()) || v.CanAddr() && marshalsItself(reflect.PointerTo(v.Type())) {
		return nil
	}
	if depth > nestingMax {
		return fmt.Errorf("the value has more than %d levels", nestingMax)
	}
	err := check(v)
	visit := func(part reflect.Value) {
		if err == nil {
			err = walk(part, depth+1, check)
		}
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		visit(v.Elem())
	case reflect.Struct:
		for field, value := range v.Fields() {
			if isWritten(field) {
				visit(value)
			}
		}
	case reflect.Map:
		for key, value := range v.Seq2() {
			visit(key)
			visit(value)
		}
	case reflect.Slice, reflect.Array:
		if v.Type().Elem().Kind() > reflect.Complex128 { // numbers need no check
			for i := range v.Len() {
				visit(v.Index(i))
			}
		}
	default:
	}
	return err
}

func marshalsItself(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}
