package api

import (
	"encoding/json"
)

// Nested holds if a single element of the array at a payload path matches the filter. The paths in
// the filter's conditions start at the element. An element that is not an object never matches. The
// filter must not use HasID, HasVector or Slice, because these test the point and not its payload.
type Nested struct {
	Key    string // a and a[] mean the same
	Filter *Filter
}

var nestedCondition = conditionKind{
	key: "nested",
	read: func(c *Condition, _ fields) error { // readNested has read it
		if c.Nested == nil {
			return Errorf(KindInvalid, "filter condition: nested is missing")
		}
		return nil
	},
	value: func(c *Condition) (any, bool) { return c.Nested, c.Nested != nil },
}

func (n *Nested) check(depth int, conditions *int) error {
	if n.Key == "" {
		return Errorf(KindUnprocessable, "filter.nested.key: is empty")
	}
	if n.Filter == nil {
		return Errorf(KindInvalid, "filter.nested on %q: filter is missing", n.Key)
	}
	return n.Filter.check(depth+1, true, conditions)
}

func readNested(d *json.Decoder) (*Nested, error) {
	const what = "nested"
	if ok, err := open(d, what); err != nil || !ok {
		return nil, err
	}
	n := &Nested{}
	f := fields{}
	err := eachMember(d, func(key string) error {
		if key != "filter" {
			return f.read(d, key)
		}
		ok, err := open(d, key)
		if err != nil || !ok {
			return err
		}
		n.Filter = &Filter{}
		return n.Filter.read(d)
	})
	if err != nil {
		return n, err
	}

	if err := f.only(what, "key"); err != nil {
		return n, err
	}
	return n, required(f, what, "key", "a payload path", &n.Key)
}

// MarshalJSON implements json.Marshaler.
func (n *Nested) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct {
		Key    string  `json:"key"`
		Filter *Filter `json:"filter"`
	}{n.Key, n.Filter})
}
