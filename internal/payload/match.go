package payload

import (
	"bytes"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/postings"
)

// match compiles {"match": {...}}.
func match(f *api.FieldCondition, at Path, rules Rules) test {
	if f.Match == nil {
		return nil
	}
	if t := matchTokens(f.Match, at, rules.Text); t != nil {
		return t
	}
	return anyElement(at, matchOne(f.Match, rules))
}

// matchOne returns a function that compares a single value.
func matchOne(m *api.Match, rules Rules) func(Value) bool {
	switch {
	case m.Value != nil:
		return newScalarSet([]api.Scalar{*m.Value}, rules).contains
	case m.Any != nil:
		return newScalarSet(*m.Any, rules).contains
	case m.Except != nil:
		set := newScalarSet(*m.Except, rules)
		return func(e Value) bool { return !e.IsNull() && !set.contains(e) }
	case m.Prefix != nil:
		return onText(bytes.HasPrefix, *m.Prefix)
	default:
		return onText(bytes.Contains, *m.Substring)
	}
}

// onText returns a test for a single value. The test passes if the value is a string and
// holds(string, part) is true.
func onText(holds func(text, part []byte) bool, part string) func(Value) bool {
	wanted := []byte(part)
	return func(e Value) bool {
		text, ok := e.Text()
		return ok && holds(text, wanted)
	}
}

// scalarSet is the set of values of a match condition.
type scalarSet struct{ scalarMap[struct{}] }

func newScalarSet(scalars []api.Scalar, rules Rules) *scalarSet {
	s := &scalarSet{scalarMap[struct{}]{rules: rules}}
	for _, scalar := range scalars {
		s.put(scalar, struct{}{})
	}
	return s
}

func (s *scalarSet) contains(e Value) bool {
	_, ok := s.get(e)
	return ok
}

// scalarMap is a map whose keys compare as the values of a match condition do. Unless the rules say
// otherwise, a JSON number with a fraction or an exponent equals no integer.
type scalarMap[T any] struct {
	rules   Rules
	strings map[string]T // if rules.UUIDs is set, UUIDs are in the form of postings.UUIDOrString
	ints    map[int64]T
	bools   map[bool]T
}

func (m *scalarMap[T]) put(key api.Scalar, value T) {
	switch key = m.rules.normal(key); key.Kind {
	case api.ScalarString:
		m.strings = with(m.strings, key.String, value)
	case api.ScalarInt:
		m.ints = with(m.ints, key.Int, value)
	case api.ScalarBool:
		m.bools = with(m.bools, key.Bool, value)
	}
}

// with adds an entry to a map that may be nil, and returns the map.
func with[K comparable, T any](m map[K]T, key K, value T) map[K]T {
	if m == nil {
		m = map[K]T{}
	}
	m[key] = value
	return m
}

// get returns the entry whose key equals a value of a payload.
func (m *scalarMap[T]) get(e Value) (value T, ok bool) {
	if text, ok := e.Text(); ok {
		if m.rules.UUIDs {
			value, ok = m.strings[postings.UUIDOrString(string(text))]
		} else {
			value, ok = m.strings[string(text)] // this conversion does not copy
		}
		return value, ok
	}
	if b, ok := e.Bool(); ok {
		value, ok = m.bools[b]
		return value, ok
	}

	n, ok := e.Int()
	if !ok && m.rules.Whole {
		var number api.Number
		if number, ok = e.Number(); ok {
			n, ok = number.Int64()
		}
	}
	if ok {
		value, ok = m.ints[n]
	}
	return value, ok
}

// normal returns the same result for all scalars that are equal by the rules.
func (r Rules) normal(s api.Scalar) api.Scalar {
	if r.UUIDs && s.Kind == api.ScalarString {
		s.String = postings.UUIDOrString(s.String)
	}
	return s
}
