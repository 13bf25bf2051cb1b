package payload

import "github.com/vectord/vectord/api"

// numberRange compiles {"range": {"gte": 1, "lt": 2}}.
func numberRange(f *api.FieldCondition, at Path, _ Rules) test {
	r := f.Range
	if r == nil {
		return nil
	}
	return anyElement(at, func(e Value) bool {
		n, ok := e.Number()
		return ok && r.Contains(n)
	})
}
