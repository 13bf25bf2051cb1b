package api

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"unicode/utf8"
)

// FieldType is the type of the values in a payload index.
type FieldType string

// The types of payload indexes.
const (
	FieldKeyword  FieldType = "keyword"
	FieldInteger  FieldType = "integer"
	FieldFloat    FieldType = "float"
	FieldBool     FieldType = "bool"
	FieldDatetime FieldType = "datetime"
	FieldUUID     FieldType = "uuid"
	FieldGeo      FieldType = "geo"
	FieldText     FieldType = "text"
)

// fieldParams lists the parameters of each type. Only the parameters of text affect which points a
// filter finds. The others are hints (see settings.go): every index is in memory and supports
// lookups, ranges and prefixes.
var fieldParams = map[FieldType][]string{
	FieldKeyword:  {"is_tenant", "prefix"},
	FieldInteger:  {"lookup", "range", "is_principal"},
	FieldFloat:    {"is_principal"},
	FieldBool:     nil,
	FieldDatetime: {"is_principal"},
	FieldUUID:     {"is_tenant"},
	FieldGeo:      nil,
	FieldText: {"tokenizer", "min_token_len", "max_token_len", "lowercase", "ascii_folding", "phrase_matching", "stopwords",
		"stemmer", "scoring"},
}

// Valid reports whether t is one of the types above.
func (t FieldType) Valid() bool {
	_, ok := fieldParams[t]
	return ok
}

// FieldSchema describes a payload index. As soon as the index exists, its type decides how a match
// condition compares values: for text, the tokens decide what text, text_any and phrase find; for
// uuid, all spellings of a UUID are equal; for integer, 1.0 equals 1.
type FieldSchema struct {
	Type FieldType `json:"data_type"`
	// Params is the object with which the index was created, including the type, with sorted keys and
	// without nulls. It is nil if only a type was given.
	Params json.RawMessage `json:"params,omitempty"`
}

// Limits of payload indexes.
const (
	MaxFieldIndexes     = 1024 // of one collection
	MaxFieldNameBytes   = 1024 // of one field's path
	maxFieldParamsBytes = 1 << 20
)

// ParseFieldSchema parses the name of a type, or an object with a type and parameters. It checks
// everything except the parameters of text indexes, which are checked when the index is created.
func ParseFieldSchema(b []byte) (FieldSchema, error) {
	var s FieldSchema
	b = bytes.TrimSpace(b)
	if len(b) > maxFieldParamsBytes {
		return s, Errorf(KindTooLarge, "field_schema: %d bytes, at most %d are accepted", len(b), maxFieldParamsBytes)
	}
	if len(b) > 0 && b[0] == '"' {
		if err := json.Unmarshal(b, &s.Type); err != nil {
			return s, Errorf(KindInvalid, "field_schema: %v", err)
		}
		return s, s.Type.check()
	}
	var params map[string]json.RawMessage
	if err := json.Unmarshal(b, &params); err != nil || params == nil {
		return s, Errorf(KindInvalid,
			"field_schema: expected the name of a type or an object with a type, got %s", Excerpt(b))
	}
	if err := json.Unmarshal(params["type"], &s.Type); err != nil {
		return s, Errorf(KindInvalid, "field_schema: type is missing or not a string in %s", Excerpt(b))
	}
	if err := s.Type.check(); err != nil {
		return s, err
	}
	for name, value := range params {
		if string(value) == "null" {
			delete(params, name)
			continue
		}
		if err := s.Type.checkParam(name, value); err != nil {
			return s, err
		}
	}
	if string(params["lookup"]) == "false" && string(params["range"]) == "false" {
		return s, Errorf(KindUnprocessable,
			"field_schema: Validation error: the 'lookup' and 'range' capabilities can't be both disabled")
	}
	if len(params) == 1 {
		return s, nil
	}
	var err error
	if s.Params, err = json.Marshal(params); err != nil {
		return s, Errorf(KindInvalid, "field_schema: %v", err)
	}
	return s, nil
}

func (t FieldType) check() error {
	if !t.Valid() {
		return Errorf(KindInvalid,
			"field_schema: unknown type %q, expected one of keyword, integer, float, bool, datetime, uuid, geo, text",
			Excerpt(t))
	}
	return nil
}

func (t FieldType) checkParam(name string, value json.RawMessage) error {
	switch name {
	case "type":
		return nil
	case "memory":
		return checkEnum("field_schema.memory", strings.Trim(string(value), `"`), residencies)
	case "nested":
		return Errorf(KindUnsupported, "field_schema: nested is not offered by this server: "+
			"create the index without it, and use a nested condition to test single elements")
	case "on_disk", "enable_hnsw":
	default:
		if !slices.Contains(fieldParams[t], name) {
			known := append(slices.Clone(fieldParams[t]), "on_disk", "memory", "enable_hnsw")
			return Errorf(KindInvalid, "field_schema: an index of type %s has no parameter %q, only %s", t,
				Excerpt(name), strings.Join(known, ", "))
		}
		if t == FieldText {
			return nil
		}
	}
	if s := string(value); s != "true" && s != "false" {
		return Errorf(KindInvalid, "field_schema: %s is %s, expected true or false", name, Excerpt(value))
	}
	return nil
}

// Equal reports whether two schemas are the same.
func (s FieldSchema) Equal(other FieldSchema) bool {
	return s.Type == other.Type && bytes.Equal(s.Params, other.Params)
}

// CheckFieldName returns an error unless the path of a payload index has a valid length and
// encoding.
func CheckFieldName(name string) error {
	switch {
	case name == "" || len(name) > MaxFieldNameBytes:
		return Errorf(KindUnprocessable, "field_name: %d bytes, must be from 1 to %d", len(name), MaxFieldNameBytes)
	case !utf8.ValidString(name):
		return Errorf(KindUnprocessable, "field_name: %q is not valid UTF-8", name)
	}
	return nil
}

// FieldInfo is the current state of a payload index.
type FieldInfo struct {
	FieldSchema
	Points int `json:"points"` // points with a value in the index; grows while the index is being built
}
