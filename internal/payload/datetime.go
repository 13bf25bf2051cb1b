package payload

import "github.com/vectord/vectord/api"

// datetimeRange compiles {"range": {"gte": "2026-08-04"}}.
func datetimeRange(f *api.FieldCondition, at Path, _ Rules) test {
	r := f.Datetime
	if r == nil {
		return nil
	}
	return anyElement(at, func(e Value) bool {
		moment, ok := e.Time()
		return ok && r.Contains(moment)
	})
}
