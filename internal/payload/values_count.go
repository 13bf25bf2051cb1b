package payload

import "github.com/vectord/vectord/api"

// valuesCount compiles {"values_count": {"gt": 1}}. The count of an array is the number of its
// elements. Null and a missing value count as 0, and all other values as 1.
func valuesCount(f *api.FieldCondition, at Path, _ Rules) test {
	r := f.ValuesCount
	if r == nil {
		return nil
	}
	return func(_ View, v Value) bool {
		missing := true
		held := at.any(v, func(found Value) bool {
			missing = false
			return r.Contains(countOf(found))
		})
		return held || missing && r.Contains(0)
	}
}

func countOf(v Value) api.Count {
	switch {
	case v.IsNull():
		return 0
	case v.IsArray() && v.wide != nil:
		n := 0
		for range v.children {
			n++
		}
		return api.Count(n)
	case v.IsArray():
		return api.Count(len(v.json.GetArray()))
	}
	return 1
}
