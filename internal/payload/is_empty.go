package payload

import "github.com/vectord/vectord/api"

// isEmpty compiles {"is_empty": {"key": "a"}}.
func isEmpty(c *compiler, of *api.Condition) test {
	if of.IsEmpty == "" {
		return nil
	}
	at := c.path(of.IsEmpty)
	return func(_ View, v Value) bool { return emptyAt(at, v) }
}

// fieldIsEmpty compiles {"key": "a", "is_empty": true}.
func fieldIsEmpty(f *api.FieldCondition, at Path, _ Rules) test {
	if f.IsEmpty == nil {
		return nil
	}
	want := *f.IsEmpty
	return func(_ View, v Value) bool { return emptyAt(at, v) == want }
}

// emptyAt reports whether every value at the path is missing, null or an empty array.
func emptyAt(at Path, v Value) bool {
	return !at.any(v, func(found Value) bool { return countOf(found) > 0 })
}
