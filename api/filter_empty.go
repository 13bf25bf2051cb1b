package api

var (
	isEmptyCondition = pathCondition("is_empty", func(c *Condition) *string { return &c.IsEmpty })
	isNullCondition  = pathCondition("is_null", func(c *Condition) *string { return &c.IsNull })
)

// pathCondition returns a condition that tests the value at a payload path. The function field
// returns a pointer to the field of the Condition that holds the path.
func pathCondition(key string, field func(c *Condition) *string) conditionKind {
	return conditionKind{
		key: key,
		read: func(c *Condition, f fields) error {
			var path pathJSON
			if err := required(f, inCondition, key, `{"key": path}`, &path); err != nil {
				return err
			}
			if path.Key == "" {
				return Errorf(KindUnprocessable, "filter condition: key of %s is empty", key)
			}
			*field(c) = path.Key
			return nil
		},
		value: func(c *Condition) (any, bool) {
			if path := *field(c); path != "" {
				return &pathJSON{path}, true
			}
			return nil, false
		},
	}
}

// pathJSON is the object {"key": path}.
type pathJSON struct {
	Key string `json:"key"`
}

// UnmarshalJSON implements json.Unmarshaler.
func (p *pathJSON) UnmarshalJSON(b []byte) error {
	return readMembers(b, inCondition, member{"key", "a payload path", &p.Key})
}
