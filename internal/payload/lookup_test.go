package payload

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload/payloadtest"
	"github.com/vectord/vectord/internal/testutil"
)

// compile parses and compiles a filter with the same rules for all paths.
func compile(t rapid.TB, text string, rules Rules) *Filter {
	t.Helper()
	parsed, err := api.ParseFilter([]byte(text))
	if err != nil {
		t.Fatalf("filter %s: %v", text, err)
	}

	compiled, err := NewFilter(parsed, func(string) Rules { return rules }, unnamedOnly)
	if err != nil {
		t.Fatalf("filter %s: %v", text, err)
	}
	return compiled
}

// TestLookupLikeList compares a long should with min_should, which tests one branch after the
// other.
func TestLookupLikeList(t *testing.T) {
	t.Parallel()
	values := []string{`"x"`, `"x y"`, `1`, `2`, `true`, `false`,
		`"f47ac10b-58cc-4372-a567-0e02b2c3d479"`, `"F47AC10B58CC4372A5670E02B2C3D479"`}

	rapid.Check(t, func(t *rapid.T) {
		equality := func() string {
			return fmt.Sprintf(`{"key":%q,"match":{"value":%s}}`,
				rapid.SampledFrom(payloadtest.Paths).Draw(t, "path"), rapid.SampledFrom(values).Draw(t, "value"))
		}
		branches := make([]string, lookupBranchesMin)
		for i := range branches {
			switch rapid.IntRange(0, 20).Draw(t, "kind") {
			case 10:
				branches[i] = random(t).Condition(1)
			case 11, 12, 13:
				branches[i] = equality()
			default:
				branches[i] = fmt.Sprintf(`{"must":[%s,%s]}`, random(t).Condition(0), equality())
			}
		}

		list := strings.Join(branches, ",")
		rules := Rules{UUIDs: rapid.Bool().Draw(t, "UUIDs"), Whole: rapid.Bool().Draw(t, "whole")}
		lookup := compile(t, `{"should":[`+list+`]}`, rules)
		plain := compile(t, `{"min_should":{"min_count":1,"conditions":[`+list+`]}}`, rules)

		for range 20 {
			view := View{Payload: []byte(random(t).Object(2))}
			got, _ := lookup.Matches(view)
			if want, _ := plain.Matches(view); got != want {
				t.Fatalf("%s on %s is %v, want %v", list, view.Payload, got, want)
			}
		}
	})
}

// TestLookupWork measures the work on a point, which must not grow with the list.
func TestLookupWork(t *testing.T) {
	f := func(clause, payload string, want bool) {
		t.Helper()
		branches := make([]string, 1000)
		for i := range branches {
			branches[i] = fmt.Sprintf(`{"must":[{"key":"dir","match":{"value":"src"}},{"key":"file","match":{"value":%d}}]}`, i)
		}
		filter := compile(t, fmt.Sprintf(`{%q:[%s]}`, clause, strings.Join(branches, ",")), Rules{})

		got, work, err := filter.Measure(View{Payload: []byte(payload)})
		if got != want || err != nil || work > 20 {
			t.Errorf("%s on %s: %v (%v) after %d units, want %v after at most 20", clause, payload, got, err, work, want)
		}
	}
	f("should", `{"dir":"src","file":999}`, true)
	f("should", `{"dir":"src","file":1000}`, false)
	f("should", `{"dir":"lib","file":[7,7,7,7,7,7,7,7]}`, false)
	f("must_not", `{"dir":"src","file":[1000,999]}`, false)
}

// TestLongWorkIsLimited tests many conditions on a large payload. They are cheap here, because the
// payload has few keys and its texts match at once, but the filter cannot know that.
func TestLongWorkIsLimited(t *testing.T) {
	testutil.Long(t)
	payload := fmt.Sprintf(`{"n":1,"text":"x %s"}`, strings.Repeat("y", 200_000))
	f := func(clause, condition string, conditions int, want error) {
		t.Helper()
		list := strings.Repeat(condition+",", conditions-1) + condition
		filter := compile(t, fmt.Sprintf(`{%q:[%s]}`, clause, list), Rules{})

		_, err := filter.Matches(View{Payload: []byte(payload)})
		_, work, measured := filter.Measure(View{Payload: []byte(payload)})
		if !errors.Is(err, want) || !errors.Is(measured, want) || work > workMax+len(payload) {
			t.Errorf("%d times %s in %s: %v and %v after %d units, want %v", conditions, condition, clause, err, measured, work, want)
		}
	}
	f("must", `{"key":"text","match":{"text":"x"}}`, 1000, nil)
	f("must", `{"key":"text","match":{"text":"x"}}`, 2000, ErrTooMuchWork)
	f("must_not", `{"is_null":{"key":"n"}}`, 50_000, nil)
	f("must_not", `{"is_null":{"key":"n"}}`, 100_000, ErrTooMuchWork)

	payload = `{"a":[` + strings.Repeat(`{"b":1},`, 100_000) + `{}]}`
	f("must", `{"nested":{"key":"a","filter":{"should":[{"is_null":{"key":"b"}},{"is_null":{"key":"c"}}]}}}`, 1, nil)
}
