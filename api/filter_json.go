package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// ParseFilter parses the JSON form of a filter and checks its limits. It returns nil for "null" and
// "{}".
func ParseFilter(b []byte) (*Filter, error) {
	if depth := JSONDepth(b); depth > filterBrackets {
		return nil, Errorf(KindInvalid, "filter: nested %d brackets deep, at most %d are accepted", depth, filterBrackets)
	}
	var f *Filter
	if err := json.Unmarshal(b, &f); err != nil {
		if KindOf(err) != KindInternal {
			return nil, err
		}
		return nil, Errorf(KindInvalid, "filter: %v", err)
	}
	if err := f.Check(); err != nil {
		return nil, err
	}
	if f.Empty() {
		return nil, nil
	}
	return f, nil
}

// fields has the members of a JSON object. A null member means the same as an absent one.
type fields map[string]json.RawMessage

// object parses a JSON object. It refuses keys that are not known.
func object(b []byte, what string, known ...string) (f fields, err error) {
	if err := json.Unmarshal(b, &f); err != nil || f == nil {
		return nil, Errorf(KindInvalid, "%s: expected an object, got %s", what, Excerpt(b))
	}
	return f, f.only(what, known...)
}

// read reads the value of key from d.
func (f fields) read(d *json.Decoder, key string) error {
	var value json.RawMessage
	if err := d.Decode(&value); err != nil {
		return err
	}
	f[key] = value
	return nil
}

// only returns an error if the object has unknown keys. Ignoring them would change its meaning.
func (f fields) only(what string, known ...string) error {
	for key := range f {
		if !slices.Contains(known, key) {
			return unknownField(what, key, known)
		}
	}
	return nil
}

func unknownField(what, key string, known []string) error {
	return Errorf(KindInvalid,
		"%s: unknown field %q, expected one of %s", what, Excerpt(key), strings.Join(known, ", "))
}

func (f fields) has(key string) bool {
	value, ok := f[key]
	return ok && string(value) != "null"
}

// wrongForm returns the error for a value of the wrong form. If err already explains more, it
// returns err.
func wrongForm(err error, what, expected string, got []byte) error {
	if KindOf(err) != KindInternal {
		return err
	}
	return Errorf(KindInvalid, "%s: expected %s, got %s", what, expected, Excerpt(got))
}

// decode decodes the value of key into dst. It does nothing if the key is absent.
func decode(f fields, key, expected string, dst any) error {
	if !f.has(key) {
		return nil
	}
	if err := json.Unmarshal(f[key], dst); err != nil {
		return wrongForm(err, key, expected, f[key])
	}
	return nil
}

// required is like decode, but the key must be present.
func required(f fields, what, key, expected string, dst any) error {
	if !f.has(key) {
		return Errorf(KindInvalid, "%s: %s is missing", what, key)
	}
	return decode(f, key, expected, dst)
}

// member is a required member of an object.
type member struct {
	key, expected string
	dst           any
}

// readMembers reads an object with exactly these members.
func readMembers(b []byte, what string, members ...member) error {
	known := make([]string, len(members))
	for i, m := range members {
		known[i] = m.key
	}
	f, err := object(b, what, known...)
	for i := 0; i < len(members) && err == nil; i++ {
		err = required(f, what, members[i].key, members[i].expected, members[i].dst)
	}
	return err
}

// decodeList is like decode, for a list of values. It allocates the list only once.
func decodeList[T any](f fields, key, expected string, dst **[]T) error {
	if !f.has(key) {
		return nil
	}
	list := make([]T, 0, listLength(f[key]))
	if err := decode(f, key, expected, &list); err != nil {
		return err
	}
	*dst = &list
	return nil
}

// Nested filters are decoded from a single stream, so that each byte is read once. If every level
// decoded its text anew, the time would grow with size times depth, and one malicious filter could
// keep the server busy.

var filterKeys = []string{"must", "should", "must_not", "min_should"}

// UnmarshalJSON implements json.Unmarshaler.
func (f *Filter) UnmarshalJSON(b []byte) error {
	*f = Filter{}
	return readObject(b, "filter", f.read)
}

// UnmarshalJSON implements json.Unmarshaler.
func (c *Condition) UnmarshalJSON(b []byte) error {
	*c = Condition{}
	return readObject(b, "filter condition", c.read)
}

// readObject checks that b is an object, and calls the function read with a decoder that has just
// read the opening bracket.
func readObject(b []byte, what string, read func(*json.Decoder) error) error {
	if len(b) == 0 || b[0] != '{' {
		return Errorf(KindInvalid, "%s: expected an object, got %s", what, Excerpt(b))
	}
	d := json.NewDecoder(bytes.NewReader(b))
	if _, err := d.Token(); err != nil {
		return err
	}
	return read(d)
}

// read reads a filter from d, after its opening bracket.
func (f *Filter) read(d *json.Decoder) error {
	return eachMember(d, func(key string) error {
		known, err := f.readMember(d, key)
		if err == nil && !known {
			err = unknownField("filter", key, filterKeys)
		}
		return err
	})
}

// readMember reads the value of key if the key belongs to a filter.
func (f *Filter) readMember(d *json.Decoder, key string) (known bool, err error) {
	switch key {
	case "must":
		f.Must, err = readConditions(d, key, true)
	case "should":
		f.Should, err = readConditions(d, key, true)
	case "must_not":
		f.MustNot, err = readConditions(d, key, true)
	case "min_should":
		f.MinShould, err = readMinShould(d)
	default:
		return false, nil
	}
	return true, err
}

// eachMember reads an object after its opening bracket. It calls the function read for each key,
// and that function must consume the value.
func eachMember(d *json.Decoder, read func(key string) error) error {
	for d.More() {
		token, err := d.Token()
		if err != nil {
			return err
		}
		key, _ := token.(string) // the decoder accepts only strings as keys
		if err := read(key); err != nil {
			return err
		}
	}
	_, err := d.Token()
	return err
}

// open reads the opening bracket of an object. The result ok is false if the value is null.
func open(d *json.Decoder, what string) (ok bool, err error) {
	token, err := d.Token()
	if err != nil || token == nil {
		return false, err
	}
	if token != json.Delim('{') {
		return false, Errorf(KindInvalid, "%s: expected an object, got %s", what, Excerpt(fmt.Append(nil, token)))
	}
	return true, nil
}

// readConditions reads a list of conditions. If orOne is set, a single condition may stand for a
// list. It returns nil for null and for an empty list.
func readConditions(d *json.Decoder, what string, orOne bool) ([]Condition, error) {
	token, err := d.Token()
	switch {
	case err != nil || token == nil:
		return nil, err
	case token == json.Delim('{') && orOne:
		list := make([]Condition, 1)
		return list, list[0].read(d)
	case token != json.Delim('['):
		return nil, Errorf(KindInvalid, "%s: expected a list of conditions, got %s", what, Excerpt(fmt.Append(nil, token)))
	}
	var list []Condition
	for d.More() {
		ok, err := open(d, "filter condition")
		if err == nil && !ok {
			err = Errorf(KindInvalid, "filter condition: expected an object, got null")
		}
		if err != nil {
			return nil, err
		}
		if len(list) == MaxFilterConditions {
			return nil, Errorf(KindInvalid, "filter: more than %d conditions", MaxFilterConditions)
		}
		list = append(list, Condition{})
		if err := list[len(list)-1].read(d); err != nil {
			return nil, err
		}
	}
	_, err = d.Token()
	return list, err
}

func readMinShould(d *json.Decoder) (*MinShould, error) {
	const what = "min_should"
	if ok, err := open(d, what); err != nil || !ok {
		return nil, err
	}
	m := &MinShould{}
	f := fields{}
	given := false
	err := eachMember(d, func(key string) (err error) {
		if key == "conditions" {
			given = true
			m.Conditions, err = readConditions(d, key, false)
			return err
		}
		return f.read(d, key)
	})
	if err != nil {
		return m, err
	}

	if !given {
		return m, Errorf(KindInvalid, "%s: conditions is missing", what)
	}
	if err := f.only(what, "min_count"); err != nil {
		return m, err
	}
	return m, required(f, what, "min_count", "an integer", &m.Count)
}

// filterJSON is the JSON form of a filter.
type filterJSON struct {
	Must      []Condition `json:"must,omitempty"`
	Should    []Condition `json:"should,omitempty"`
	MustNot   []Condition `json:"must_not,omitempty"`
	MinShould *MinShould  `json:"min_should,omitempty"`
}

// MarshalJSON implements json.Marshaler.
func (f *Filter) MarshalJSON() ([]byte, error) {
	return json.Marshal(filterJSON{f.Must, f.Should, f.MustNot, f.MinShould})
}

// MarshalJSON implements json.Marshaler.
func (m *MinShould) MarshalJSON() ([]byte, error) {
	conditions := m.Conditions
	if conditions == nil {
		conditions = []Condition{}
	}
	return json.Marshal(struct {
		Conditions []Condition `json:"conditions"`
		Count      int         `json:"min_count"`
	}{conditions, m.Count})
}

// inCondition begins the errors about the form of a condition.
const inCondition = "filter condition"

// read reads a condition from d, after its opening bracket. The keys determine the kind of
// condition. The method refuses a mixture of keys that belong to different kinds.
func (c *Condition) read(d *json.Decoder) error {
	sub := new(Filter)
	f := fields{}
	ofFilter := ""
	err := eachMember(d, func(key string) (err error) {
		known, err := sub.readMember(d, key)
		switch {
		case err != nil:
			return err
		case known:
			ofFilter = key
			return nil
		case key == "nested":
			f[key] = nil
			c.Nested, err = readNested(d)
			return err
		}
		return f.read(d, key)
	})
	if err != nil {
		return err
	}
	if len(f) == 0 {
		c.Filter = sub // the empty filter holds for every point
		return nil
	}
	if ofFilter != "" {
		f[ofFilter] = nil // makes the checks below refuse the condition
	}
	if _, ok := f["key"]; ok {
		c.Field = new(FieldCondition)
		return c.Field.decode(f)
	}
	for i := range conditionKinds {
		kind := &conditionKinds[i]
		if _, ok := f[kind.key]; ok {
			if err := f.only(inCondition, kind.key); err != nil {
				return err
			}
			return kind.read(c, f)
		}
	}
	known := slices.Clone(filterKeys)
	for i := range conditionKinds {
		known = append(known, conditionKinds[i].key)
	}
	if err := f.only(inCondition, append(known, fieldKeys...)...); err != nil {
		return err
	}
	return Errorf(KindInvalid,
		"filter condition: key is missing beside %s", strings.Join(slices.Sorted(maps.Keys(f)), ", "))
}

// MarshalJSON implements json.Marshaler.
func (c Condition) MarshalJSON() ([]byte, error) {
	switch {
	case c.Filter != nil:
		return json.Marshal(c.Filter)
	case c.Field != nil:
		return json.Marshal(c.Field)
	}
	for i := range conditionKinds {
		if value, ok := conditionKinds[i].value(&c); ok {
			text, err := json.Marshal(value)
			return append(append([]byte(`{"`+conditionKinds[i].key+`":`), text...), '}'), err
		}
	}
	return []byte("{}"), nil
}
