package mcpserver

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/vectord/vectord/api"
)

// mismatch tells a model where a decoded JSON value differs from its schema, and names the expected
// form. The validator's own errors describe the schema and Go's values instead. path
// names the value, and is empty for the arguments themselves. mismatch returns "" if it finds no
// difference.
func mismatch(path string, value any, s *jsonschema.Schema) string {
	if !fits(value, s) {
		text, _ := json.Marshal(value) // it was JSON before
		return fmt.Sprintf("%s: expected %s, got %s", cmp.Or(path, "arguments"), expected(s), api.Excerpt(text))
	}
	switch value := value.(type) {
	case []any:
		for i := 0; i < len(value) && s.Items != nil; i++ {
			if m := mismatch(fmt.Sprintf("%s[%d]", path, i), value[i], s.Items); m != "" {
				return m
			}
		}
	case map[string]any:
		return mismatchedMember(path, value, s)
	}
	return ""
}

// mismatchedMember is like mismatch for the members of an object.
func mismatchedMember(path string, object map[string]any, s *jsonschema.Schema) string {
	pathOf := func(name string) string { return strings.TrimPrefix(path+"."+api.Excerpt(name), ".") }
	for _, name := range slices.Sorted(maps.Keys(object)) {
		member := s.Properties[name]
		if member == nil && s.Properties != nil {
			if path == "" { // the caller lists the arguments
				return pathOf(name) + ": is unknown"
			}
			return fmt.Sprintf("%s: is unknown, %s has %s", pathOf(name), path, usage(s))
		}
		if member = cmp.Or(member, s.AdditionalProperties); member != nil {
			if m := mismatch(pathOf(name), object[name], member); m != "" {
				return m
			}
		}
	}
	for _, name := range s.Required {
		if _, given := object[name]; !given {
			return fmt.Sprintf("%s: is missing, expected %s", pathOf(name), expected(s.Properties[name]))
		}
	}
	return ""
}

// fits reports whether a schema permits a value. It ignores the members of arrays and objects.
func fits(value any, s *jsonschema.Schema) bool {
	types := typesOf(s)
	is := func(name string) bool { return len(types) == 0 || slices.Contains(types, name) }
	switch value := value.(type) {
	case bool:
		return is("boolean")
	case float64:
		return (is("number") || is("integer") && value == math.Trunc(value)) &&
			(s.Minimum == nil || value >= *s.Minimum) && (s.Maximum == nil || value <= *s.Maximum)
	case string:
		return is("string") && (s.Enum == nil || slices.Contains(s.Enum, any(value)))
	case []any:
		return is("array")
	case map[string]any:
		return is("object")
	}
	return is("null")
}

func typesOf(s *jsonschema.Schema) []string {
	if s.Type != "" {
		return []string{s.Type}
	}
	return s.Types
}

// expected describes the values that a schema permits.
func expected(s *jsonschema.Schema) string {
	if s.Enum != nil {
		return fmt.Sprintf("one of %q", s.Enum)
	}
	types := slices.DeleteFunc(slices.Clone(typesOf(s)), func(name string) bool { return name == "null" })
	text := cmp.Or(strings.Join(types, " or "), "JSON")
	if s.Minimum != nil {
		text += fmt.Sprintf(" from %.0f", *s.Minimum)
	}
	if s.Maximum != nil {
		text += fmt.Sprintf(" up to %.0f", *s.Maximum)
	}
	switch {
	case s.Description != "":
		return text + " (" + s.Description + ")"
	case s.Properties != nil:
		return text + " with " + usage(s)
	case s.Items != nil:
		return text + " of " + expected(s.Items)
	}
	return text
}
