package rest

import (
	"encoding"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// FormError is an error in the form of a request, found before any collection is accessed.
type FormError struct {
	Place string // "JSON body", "query parameters" or "path parameters"
	Err   error
}

func (e *FormError) Error() string { return e.Err.Error() }
func (e *FormError) Unwrap() error { return e.Err }

// InBody returns err as an error in a body.
func InBody(err error) error { return &FormError{"JSON body", err} }

// InQuery returns err as an error in the parameters after the path.
func InQuery(err error) error { return &FormError{"query parameters", err} }

// InPath returns err as an error in the path.
func InPath(err error) error { return &FormError{"path parameters", err} }

// OutOfRange returns the error for a well-formed value that a field cannot take.
func OutOfRange(field string, value any, must string) error {
	return api.Errorf(api.KindUnprocessable, "%s: %v", field, invalid(value, must))
}

// invalid returns the same error as OutOfRange, but without the name of the field. It is for values
// that the decoder is reading, because the decoder adds the name.
func invalid(value any, must string) error {
	return api.Errorf(api.KindUnprocessable, "value %v invalid, must be %s", value, must)
}

// missing returns the error for a required field that is absent or null.
func missing(field string) error {
	return InBody(api.Errorf(api.KindInvalid, "missing field `%s`", field))
}

// absent is the error for an object that the decoder has read and that lacks a required field. The
// decoder adds the path of the object to the field.
type absent string

func (field absent) Error() string { return field.Unwrap().Error() }
func (field absent) Unwrap() error { return missing(string(field)) }

// bodyError converts an error of the JSON decoder into an error for the client. The new error names
// the wrong value and its path in the body.
func bodyError(err error) error {
	var syntactic *jsontext.SyntacticError
	if errors.As(err, &syntactic) {
		return InBody(api.Errorf(api.KindInvalid, "%s%v at byte %d",
			at(syntactic.JSONPointer), syntactic.Err, syntactic.ByteOffset))
	}
	var semantic *jsonv2.SemanticError
	if !errors.As(err, &semantic) {
		return InBody(api.Errorf(api.KindInvalid, "%v", err))
	}
	var field absent
	if errors.As(semantic.Err, &field) {
		return missing(strings.TrimPrefix(pathOf(semantic.JSONPointer)+"."+string(field), "."))
	}
	var own *api.Error
	if errors.As(semantic.Err, &own) {
		return InBody(&api.Error{Kind: own.Kind, Text: at(semantic.JSONPointer) + own.Text})
	}
	if errors.Is(semantic.Err, jsonv2.ErrUnknownName) {
		return InBody(api.Refuse(api.KindInvalid, api.CodeUnknownField, "%sunknown field", at(semantic.JSONPointer)))
	}
	got := describeKind(semantic.JSONKind)
	if len(semantic.JSONValue) > 0 {
		got = api.Excerpt(semantic.JSONValue)
	}
	return InBody(api.Errorf(api.KindInvalid, "%sexpected %s, got %s",
		at(semantic.JSONPointer), describe(semantic.GoType), got))
}

// at formats a JSON pointer as a path followed by a colon.
func at(p jsontext.Pointer) string {
	if p == "" {
		return ""
	}
	return pathOf(p) + ": "
}

// pathOf formats a JSON pointer as a path such as points[3].id.
func pathOf(p jsontext.Pointer) string {
	var b strings.Builder
	for token := range p.Tokens() {
		if _, err := strconv.ParseUint(token, 10, 32); err == nil {
			b.WriteString("[" + token + "]")
			continue
		}
		if b.Len() > 0 {
			b.WriteByte('.')
		}
		b.WriteString(api.Excerpt(token))
	}
	return b.String()
}

var textUnmarshaler = reflect.TypeFor[encoding.TextUnmarshaler]()

// describe names the kind of JSON value that a Go type is decoded from.
func describe(t reflect.Type) string {
	if t == nil {
		return "another value"
	}
	if reflect.PointerTo(t).Implements(textUnmarshaler) {
		return "a string"
	}
	switch t.Kind() {
	case reflect.Bool:
		return "true or false"
	case reflect.String:
		return "a string"
	case reflect.Int, reflect.Int64:
		return "an integer"
	case reflect.Uint32, reflect.Uint64:
		return "a non-negative integer"
	case reflect.Float32, reflect.Float64:
		return fmt.Sprintf("a number within the range of a %d-bit float", t.Bits())
	case reflect.Slice:
		return "an array"
	case reflect.Struct, reflect.Map:
		return "an object"
	case reflect.Pointer:
		return describe(t.Elem())
	}
	return "another value"
}

func describeKind(k jsontext.Kind) string {
	switch k {
	case 'n':
		return "null"
	case 't', 'f':
		return "a bool"
	case '"':
		return "a string"
	case '0':
		return "a number"
	case '[':
		return "an array"
	case '{':
		return "an object"
	}
	return "another value"
}

// The beginnings of the texts of errors, which Qdrant's clients know.
const (
	PrefixFormat        = "Format error in "
	PrefixWrongInput    = "Wrong input: "
	PrefixValidation    = "Validation error in "
	PrefixBadRequest    = "Bad request: "
	PrefixNotFound      = "Not found: "
	PrefixTooMany       = "Too many requests: "
	PrefixNoMemory      = "Insufficient memory: "
	PrefixNoSpace       = "Insufficient storage: "
	PrefixTimeout       = "Timeout: "
	PrefixUnavailable   = "Service unavailable: "
	PrefixForbidden     = "Forbidden: "
	PrefixInternalError = "Service internal error: "
)
