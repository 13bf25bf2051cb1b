package rest

import (
	"bytes"
	"errors"
	"math"
	"reflect"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// maxListLength limits the elements of a list.
const maxListLength = 10_000

// list is a JSON array without nulls. Some programs write numbers that JSON lacks, such as NaN, as
// null, and the decoder would read null as 0. Elements whose types decode null themselves, such as
// payloads, may be null.
//
// A list has at most maxListLength elements. The limit applies while the array is read, not
// afterwards. An element can take more memory than its text, so without the limit a small body
// could take very much memory.
type list[T any] []T

func (l *list[T]) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return readElements(d, (*[]T)(l), maxListLength, readElement[T])
}

// longList is a list of any length. The server limits its memory before it decodes a body; see
// quota.DecodedBytes.
type longList[T any] []T

func (l *longList[T]) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return readLong(d, (*[]T)(l), readElement[T])
}

// readLong reads the elements of a longList.
func readLong[T any](d *jsontext.Decoder, l *[]T, read func(*jsontext.Decoder, *T) error) error {
	return readElements(d, l, math.MaxInt, read)
}

func readElement[T any](d *jsontext.Decoder, element *T) error {
	return jsonv2.UnmarshalDecode(d, element)
}

// readElements reads an array of at most so many elements.
func readElements[T any](d *jsontext.Decoder, l *[]T, most int, read func(*jsontext.Decoder, *T) error) error {
	*l = nil
	switch kind := d.PeekKind(); kind {
	case '[':
	case 'n':
		return d.SkipValue()
	default:
		raw, err := d.ReadValue()
		if err != nil {
			return err
		}
		return api.Errorf(api.KindInvalid, "expected an array, got %s", api.Excerpt(raw))
	}
	if _, err := d.ReadToken(); err != nil {
		return err
	}
	*l = []T{}
	readsNull := false
	switch any(new(T)).(type) {
	case jsonv2.UnmarshalerFrom, jsonv2.Unmarshaler:
		readsNull = true
	}
	for kind := d.PeekKind(); kind != ']'; kind = d.PeekKind() {
		if len(*l) == most {
			return api.Errorf(api.KindUnprocessable, "more than %d elements", len(*l))
		}
		if kind == 'n' && !readsNull {
			return api.Errorf(api.KindInvalid, "null at index %d, expected a value", len(*l))
		}
		var zero T
		*l = append(*l, zero)
		if err := read(d, &(*l)[len(*l)-1]); err != nil {
			return err
		}
	}
	_, err := d.ReadToken()
	return err
}

// idsJSON is a JSON array of ids. It counts the ids before it allocates memory for them.
type idsJSON []api.PointID

func (l *idsJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	*l = nil
	if d.PeekKind() != '[' {
		return (*list[api.PointID])(l).UnmarshalJSONFrom(d)
	}
	raw, err := d.ReadValue()
	if err != nil {
		return err
	}
	ids := make([]api.PointID, 0, bytes.Count(raw, []byte{','})+1)
	err = jsonv2.Unmarshal(raw, &ids)
	var wrong *jsonv2.SemanticError
	if errors.As(err, &wrong) {
		wrong.JSONPointer = d.StackPointer() + wrong.JSONPointer
	}
	*l = ids
	return err
}

// oneOrMore reads a list, or a single object as a list of one element.
func oneOrMore[T any](d *jsontext.Decoder, out *[]T) error {
	if d.PeekKind() == '{' {
		*out = make([]T, 1)
		return jsonv2.UnmarshalDecode(d, &(*out)[0])
	}
	return jsonv2.UnmarshalDecode(d, (*list[T])(out))
}

// checkAlone returns an error if a body has both a list, such as tasks, and fields of one element,
// such as a task. These fields would have no effect.
func checkAlone[T any](list, element string, fields T) error {
	if reflect.ValueOf(fields).IsZero() {
		return nil
	}
	return api.Errorf(api.KindUnprocessable, "%s: cannot be given together with fields of a %s", list, element)
}
