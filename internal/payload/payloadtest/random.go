// Package payloadtest makes random payloads and filters for tests.
package payloadtest

import (
	"fmt"
	"strconv"
	"strings"
)

// Random makes payloads and filters as JSON. They have few different keys and values, so that many
// of the conditions hold.
type Random struct {
	// Choose returns a number from 0 to n-1. If a test draws the numbers with package rapid, rapid
	// can reduce a failure to a simple example.
	Choose func(n int) int
}

// Paths are the payload paths that random filters use.
var Paths = []string{"a", "b", "c", "a.b", "a[].b", "a[]", "a[0]", "a[1].b", "b[].c[]", `"a".c`, "a[][].b"}

var (
	degrees = []string{"0", "1", "2", "0.5", "-1", "1.5", "89", "-89.5", "179.5", "-180", "181", `"1"`}
	numbers = []string{"0", "-0.0", "1", "1.0", "2", "1e0", "0.1", "-1", "0.49999999999999997", "9007199254740992",
		"9007199254740993", "9007199254740993.0", "9223372036854775807", "9223372036854775808",
		"-9223372036854775808", "1e19", "1e308"}
	dates  = []string{`"2026-08-04"`, `"2026-08-04 10:30:00.000001"`, `"2026-08-04T12:30:00+02:00"`}
	others = []string{`null`, `true`, `false`, `"x"`, `"x y"`, `"y x"`, `""`, `"é"`, `"2026-08-04"`, `"2026-08-04T10:30"`,
		`"2026-08-04 12:30:00.000001+02:00"`, `"2026-08-04T10:30:00Zz"`, `"2026-8-4 12:30 +0200"`,
		`"f47ac10b-58cc-4372-a567-0e02b2c3d479"`, `"F47AC10B58CC4372A5670E02B2C3D479"`}
	matches = []string{`{"value":"x"}`, `{"value":1}`, `{"value":9007199254740993}`, `{"value":true}`,
		`{"any":["x","x y"]}`, `{"any":["F47AC10B-58CC-4372-A567-0E02B2C3D479"]}`, `{"any":[1,0]}`, `{"except":["x"]}`,
		`{"except":[1]}`, `{"except":[]}`, `{"text":"x"}`, `{"substring":"x"}`, `{"text":""}`, `{"text_any":"y é"}`, `{"phrase":"x y"}`,
		`{"prefix":"x"}`, `{"prefix":""}`}
	ofPoints = []string{`{"has_id":[1]}`, `{"has_id":[2]}`, `{"has_vector":""}`, `{"has_vector":"x"}`,
		`{"slice":{"total":2,"index":1}}`}
)

func (r Random) pick(from ...string) string { return from[r.Choose(len(from))] }

// Object returns an object whose values have at most the given number of nesting levels.
func (r Random) Object(depth int) string {
	var members []string
	for _, key := range []string{"a", "b", "c"} {
		if r.Choose(2) == 1 {
			members = append(members, fmt.Sprintf("%q:%s", key, r.Value(depth)))
		}
	}
	return "{" + strings.Join(members, ",") + "}"
}

// Value returns a value of any type, with at most the given number of nesting levels.
func (r Random) Value(depth int) string {
	kind := r.Choose(10)
	switch {
	case kind == 0 && depth > 0:
		return r.Object(depth - 1)
	case kind <= 2 && depth > 0:
		elements := make([]string, r.Choose(4))
		for i := range elements {
			elements[i] = r.Value(depth - 1)
		}
		return "[" + strings.Join(elements, ",") + "]"
	case kind == 3:
		return fmt.Sprintf(`{"lon":%s,"lat":%s}`, r.pick(degrees...), r.pick(degrees...))
	case kind <= 5:
		return r.pick(numbers...)
	}
	return r.pick(others...)
}

// Filter returns a filter that contains other filters, with at most the given number of nesting
// levels.
func (r Random) Filter(depth int) string { return r.filter(depth, false) }

func (r Random) filter(depth int, nested bool) string {
	var clauses []string
	for _, name := range []string{"must", "should", "must_not"} {
		if list := r.conditions(depth, nested); list != "[]" {
			clauses = append(clauses, fmt.Sprintf("%q:%s", name, list))
		}
	}
	if r.Choose(5) == 0 {
		clauses = append(clauses,
			fmt.Sprintf(`"min_should":{"min_count":%d,"conditions":%s}`, 1+r.Choose(2), r.conditions(depth, nested)))
	}
	return "{" + strings.Join(clauses, ",") + "}"
}

func (r Random) conditions(depth int, nested bool) string {
	list := make([]string, r.Choose(3))
	for i := range list {
		list[i] = r.condition(depth, nested)
	}
	return "[" + strings.Join(list, ",") + "]"
}

// Condition returns a condition on the payload. The condition may contain filters, with at most the
// given number of nesting levels.
func (r Random) Condition(depth int) string { return r.condition(depth, true) }

func (r Random) condition(depth int, nested bool) string {
	key := strconv.Quote(r.pick(Paths...))
	kind := r.Choose(16)
	switch {
	case kind == 0 && depth > 0:
		return r.filter(depth-1, nested)
	case kind <= 3 && depth > 0:
		return fmt.Sprintf(`{"nested":{"key":%s,"filter":%s}}`, key, r.filter(depth-1, true))
	case kind == 4 && !nested:
		return r.pick(ofPoints...)
	case kind == 5:
		return fmt.Sprintf(`{%s:{"key":%s}}`, r.pick(`"is_empty"`, `"is_null"`), key)
	}
	tests := []string{`"key":` + key}
	first := r.Choose(8)
	tests = append(tests, r.test(first))
	if second := r.Choose(8); second > first {
		tests = append(tests, r.test(second))
	}
	return "{" + strings.Join(tests, ",") + "}"
}

// test returns one test of a condition on the values at a path.
func (r Random) test(kind int) string {
	switch kind {
	case 0:
		return `"match":` + r.pick(matches...)
	case 1:
		if r.Choose(2) == 0 {
			return `"range":` + r.bounds(numbers)
		}
		return `"range":` + r.bounds(dates)
	case 2:
		return `"values_count":` + r.bounds([]string{"0", "1", "2"})
	case 3:
		return `"is_empty":` + r.pick("true", "false")
	case 4:
		return `"is_null":` + r.pick("true", "false")
	case 5:
		return fmt.Sprintf(`"geo_bounding_box":{"top_left":%s,"bottom_right":%s}`, r.place(), r.place())
	case 6:
		return fmt.Sprintf(`"geo_radius":{"center":%s,"radius":%s}`, r.place(), r.pick("0", "1", "100000", "160000", "3e7"))
	}
	return fmt.Sprintf(`"geo_polygon":{"exterior":%s,"interiors":[%s]}`, r.ring(), r.ring())
}

func (r Random) bounds(values []string) string {
	highest := r.pick(values...)
	if r.Choose(2) == 0 {
		highest = "null"
	}
	return fmt.Sprintf(`{%s:%s,%s:%s}`, r.pick(`"gt"`, `"gte"`), r.pick(values...), r.pick(`"lt"`, `"lte"`), highest)
}

func (r Random) place() string {
	within := []string{"0", "1", "2", "0.5", "-1", "1.5", "-90"}
	return fmt.Sprintf(`{"lon":%s,"lat":%s}`, r.pick(within...), r.pick(within...))
}

func (r Random) ring() string {
	first := r.place()
	return fmt.Sprintf(`{"points":[%s,%s,%s,%s,%s]}`, first, r.place(), r.place(), r.place(), first)
}
