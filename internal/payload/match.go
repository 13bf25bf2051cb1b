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

// scalarSet is the set of values of a match condition. Unless the rules say otherwise, a JSON
// number with a fraction or an exponent equals no integer.
type scalarSet struct {
	rules   Rules
	strings map[string]struct{} // if rules.UUIDs is set, UUIDs are in the form of postings.UUIDOrString
	ints    map[int64]struct{}
	bools   [2]bool
}

func newScalarSet(scalars []api.Scalar, rules Rules) *scalarSet {
	s := &scalarSet{rules: rules, strings: map[string]struct{}{}, ints: map[int64]struct{}{}}
	for _, scalar := range scalars {
		switch scalar.Kind {
		case api.ScalarString:
			text := scalar.String
			if rules.UUIDs {
				text = postings.UUIDOrString(text)
			}
			s.strings[text] = struct{}{}
		case api.ScalarInt:
			s.ints[scalar.Int] = struct{}{}
		case api.ScalarBool:
			if scalar.Bool {
				s.bools[1] = true
			} else {
				s.bools[0] = true
			}
		}
	}
	return s
}

func (s *scalarSet) contains(e Value) bool {
	if text, ok := e.Text(); ok {
		if s.rules.UUIDs {
			_, ok = s.strings[postings.UUIDOrString(string(text))]
		} else {
			_, ok = s.strings[string(text)] // this conversion does not copy
		}
		return ok
	}
	if b, ok := e.Bool(); ok {
		return b && s.bools[1] || !b && s.bools[0]
	}
	n, ok := e.Int()
	if !ok && s.rules.Whole {
		var number api.Number
		if number, ok = e.Number(); ok {
			n, ok = number.Int64()
		}
	}
	if ok {
		_, ok = s.ints[n]
	}
	return ok
}
