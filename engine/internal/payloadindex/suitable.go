package payloadindex

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
)

// Option is a parameter of a payload index that declares what the index is for. Every index serves
// all conditions that fit its type, but strict mode allows only the declared ones.
type Option string

// The options. An integer index has Lookup and Range unless they are false, and other indexes
// always have them. An index has the others only if they are true.
const (
	Lookup Option = "lookup"
	Range  Option = "range"
	Prefix Option = "prefix"
	Phrase Option = "phrase_matching"
	Tenant Option = "is_tenant"
)

// optionsOf returns the options that an index has.
func optionsOf(schema api.FieldSchema) (options []Option) {
	var given map[Option]json.RawMessage
	if json.Unmarshal(schema.Params, &given) != nil { // most indexes have no parameters
		return []Option{Lookup, Range}
	}
	for _, o := range []Option{Lookup, Range, Prefix, Phrase, Tenant} {
		if value := string(given[o]); value == "true" || value != "false" && (o == Lookup || o == Range) {
			options = append(options, o)
		}
	}
	return options
}

// Has reports whether the index has an option. Every index has the empty one.
func (s *Spec) Has(o Option) bool { return o == "" || slices.Contains(s.options, o) }

// Path returns the parsed path of the index.
func (s *Spec) Path() payload.Path { return s.path }

// TenantPath returns the path of the first index with the option Tenant, or nil.
func (x *Indexes) TenantPath() payload.Path {
	x.RLock()
	defer x.RUnlock()
	for _, index := range x.indexes {
		if index.spec.Has(Tenant) {
			return index.spec.path
		}
	}
	return nil
}

// Need describes the payload indexes that can serve a request.
type Need struct {
	Types  []api.FieldType // nil: every type
	Option Option          // may be empty
}

// DescribeTypes returns the types as a part of an error message.
func (n Need) DescribeTypes() string {
	if n.Types == nil {
		return ""
	}
	return " of one of the following types: " + strings.ReplaceAll(fmt.Sprint(n.Types), " ", ", ")
}

// Suitable returns the payload indexes that can serve a condition. ok is false if it needs none.
func Suitable(f *api.FieldCondition) (need Need, ok bool) {
	switch {
	case f.Range != nil:
		return Need{[]api.FieldType{api.FieldFloat, api.FieldInteger}, Range}, true
	case f.Datetime != nil:
		return Need{Types: []api.FieldType{api.FieldDatetime}}, true
	case f.GeoBox != nil, f.GeoRadius != nil, f.GeoPolygon != nil:
		return Need{Types: []api.FieldType{api.FieldGeo}}, true
	case f.Match == nil:
		return Need{}, true
	}
	switch m := f.Match; {
	case m.Text != nil, m.TextAny != nil:
		return Need{Types: []api.FieldType{api.FieldText}}, true
	case m.Phrase != nil:
		return Need{[]api.FieldType{api.FieldText}, Phrase}, true
	case m.Prefix != nil:
		return Need{[]api.FieldType{api.FieldKeyword}, Prefix}, true
	case m.Substring != nil:
		return Need{Types: []api.FieldType{api.FieldKeyword}}, true
	case m.Value != nil:
		return suitableFor(*m.Value), true
	case m.Any != nil && len(*m.Any) > 0:
		return suitableFor((*m.Any)[0]), true
	case m.Except != nil && len(*m.Except) > 0:
		return suitableFor((*m.Except)[0]), true
	}
	return Need{}, false
}

// suitableFor returns the payload indexes that can look up a value.
func suitableFor(value api.Scalar) Need {
	switch value.Kind {
	case api.ScalarInt:
		return Need{[]api.FieldType{api.FieldInteger}, Lookup}
	case api.ScalarBool:
		return Need{Types: []api.FieldType{api.FieldBool}}
	}
	return Need{Types: []api.FieldType{api.FieldKeyword, api.FieldUUID}}
}
