package payload

import "github.com/vectord/vectord/api"

// isNull compiles {"is_null": {"key": "a"}}.
func isNull(c *compiler, of *api.Condition) test {
	if of.IsNull == "" {
		return nil
	}
	return anyElement(c.path(of.IsNull), Value.IsNull)
}

// fieldIsNull compiles {"key": "a", "is_null": true}.
func fieldIsNull(f *api.FieldCondition, at Path, _ Rules) test {
	if f.IsNull == nil {
		return nil
	}
	null, want := anyElement(at, Value.IsNull), *f.IsNull
	return func(p View, v Value) bool { return null(p, v) == want }
}
