package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
)

// Match compares a payload value with given values. Exactly one field is set.
//
// Text, TextAny and Phrase compare the words of a string, whatever the case of their letters. If
// the path has a text index, its tokenizer splits the string and the text of the condition into the
// tokens that are compared.
type Match struct {
	Value  *Scalar
	Any    *[]Scalar // equals one of these; never holds for an empty list
	Except *[]Scalar // exists, is not null and equals none of these
	// Text holds if the string contains all words of this text, in any order. With a text index, the
	// words may be spread over all strings at the path.
	Text      *string
	TextAny   *string // the string contains one of the words of this text
	Phrase    *string // the string contains the words of this text, one after the other
	Prefix    *string // the string begins with these bytes
	Substring *string // the string contains these bytes
}

// Scalar is a payload value that a match condition can name: a string, an integer or a bool. Use
// Range for floats.
type Scalar struct {
	Kind   ScalarKind
	String string
	Int    int64
	Bool   bool
}

// ScalarKind says which field of a Scalar has its value.
type ScalarKind uint8

// The kinds of scalar.
const (
	ScalarString ScalarKind = iota + 1
	ScalarInt
	ScalarBool
)

func (m *Match) check() error {
	set := 0
	for _, list := range []*[]Scalar{m.Any, m.Except} {
		if list != nil {
			set++
		}
	}
	for _, text := range []*string{m.Text, m.TextAny, m.Phrase, m.Prefix, m.Substring} {
		if text != nil {
			set++
			if len(*text) > MaxMatchTextBytes {
				return Errorf(KindInvalid, "match: a text of %d bytes, at most %d are accepted", len(*text), MaxMatchTextBytes)
			}
		}
	}
	if m.Value != nil {
		set++
	}
	if set != 1 {
		return Errorf(KindInvalid,
			"match: exactly one of value, any, except, text, text_any, phrase, prefix, substring must be given, got %d", set)
	}
	return nil
}

// UnmarshalJSON accepts an object with exactly one of the fields.
func (m *Match) UnmarshalJSON(b []byte) error {
	f, err := object(b, "match", "value", "any", "except", "text", "text_any", "phrase", "prefix", "substring")
	if err != nil {
		return err
	}
	*m = Match{}
	const list, text = "a list of strings, integers or bools", "a string"
	return cmp.Or(
		decode(f, "value", "a string, an integer or a bool", &m.Value),
		decodeList(f, "any", list, &m.Any),
		decodeList(f, "except", list, &m.Except),
		decode(f, "text", text, &m.Text),
		decode(f, "text_any", text, &m.TextAny),
		decode(f, "phrase", text, &m.Phrase),
		decode(f, "prefix", text, &m.Prefix),
		decode(f, "substring", text, &m.Substring))
}

// MarshalJSON implements json.Marshaler.
func (m Match) MarshalJSON() ([]byte, error) {
	for _, list := range []**[]Scalar{&m.Any, &m.Except} {
		if *list != nil && **list == nil { // it would be encoded as null
			*list = &[]Scalar{}
		}
	}
	return json.Marshal(struct {
		Value     *Scalar   `json:"value,omitempty"`
		Any       *[]Scalar `json:"any,omitempty"`
		Except    *[]Scalar `json:"except,omitempty"`
		Text      *string   `json:"text,omitempty"`
		TextAny   *string   `json:"text_any,omitempty"`
		Phrase    *string   `json:"phrase,omitempty"`
		Prefix    *string   `json:"prefix,omitempty"`
		Substring *string   `json:"substring,omitempty"`
	}(m))
}

// UnmarshalJSON accepts a string, an integer or a bool.
func (s *Scalar) UnmarshalJSON(b []byte) error {
	*s = Scalar{}
	b = bytes.TrimSpace(b)
	switch {
	case len(b) > 0 && b[0] == '"':
		s.Kind = ScalarString
		return json.Unmarshal(b, &s.String)
	case string(b) == "true" || string(b) == "false":
		s.Kind, s.Bool = ScalarBool, b[0] == 't'
		return nil
	}
	n, ok := parseInt(b)
	if !ok {
		return Errorf(KindInvalid, "match: expected a string, an integer or a bool, got %s", Excerpt(b))
	}
	s.Kind, s.Int = ScalarInt, n
	return nil
}

// MarshalJSON implements json.Marshaler.
func (s Scalar) MarshalJSON() ([]byte, error) {
	switch s.Kind {
	case ScalarString:
		return json.Marshal(s.String)
	case ScalarInt:
		return json.Marshal(s.Int)
	case ScalarBool:
		return json.Marshal(s.Bool)
	}
	return nil, fmt.Errorf("scalar of unknown kind %d", s.Kind)
}
