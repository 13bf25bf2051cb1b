package payload

import "github.com/vectord/vectord/api"

// fieldTests has a function for each kind of test in a field condition. Each function returns nil
// if the condition has no test of that kind.
var fieldTests = [...]func(f *api.FieldCondition, at Path, rules Rules) test{
	match,
	numberRange,
	datetimeRange,
	geoBox,
	geoRadius,
	geoPolygon,
	valuesCount,
	fieldIsEmpty,
	fieldIsNull,
}

// fieldCondition compiles a condition on the values at a payload path. At least one of its tests
// must hold.
func fieldCondition(c *compiler, of *api.Condition) test {
	f := of.Field
	if f == nil {
		return nil
	}
	at, rules := c.path(f.Key), c.rules(c.scope+f.Key)
	var tests []test
	for _, compile := range fieldTests {
		if t := compile(f, at, rules); t != nil {
			tests = append(tests, t)
		}
	}
	return atLeast(1, tests)
}

// anyElement returns a test that passes if the given function returns true for a value at the path,
// or for an element of an array there.
func anyElement(at Path, holds func(Value) bool) test {
	return func(p View, v Value) bool {
		if p.work == nil {
			return at.anyElement(v, holds)
		}
		return at.anyElement(v, func(e Value) bool {
			p.work.add(1)
			return holds(e)
		})
	}
}
