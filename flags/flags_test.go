package flags

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"testing"

	"github.com/vectord/vectord/api"
)

// compile returns the flag that a JSON text describes.
func compile(t testing.TB, name, text string) *Flag {
	t.Helper()
	info := api.FlagInfo{Name: name}
	if err := json.Unmarshal([]byte(text), &info.Flag); err != nil {
		t.Fatal(err)
	}
	if err := (definition{&info.Flag}).check(); err != nil {
		t.Fatal(err)
	}
	f, err := Compile(info)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func subject(t testing.TB, attributes string) *Subject {
	t.Helper()
	s, err := NewSubject([]byte(attributes))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

const variants = `"variants": {"on": 1.0, "off": {"a": [1, null]}}, "default_variant": "off"`

func TestEvaluate(t *testing.T) {
	f := func(fields, attributes, want string) {
		t.Helper()
		a := compile(t, "f", `{`+variants+fields+`}`).Evaluate(subject(t, attributes))
		if got := fmt.Sprintf("%s %s %s", a.Variant, a.Reason, a.Value); got != want {
			t.Errorf("%s for %s: got %s, want %s", fields, attributes, got, want)
		}
	}
	const (
		on       = `on TARGETING_MATCH 1.0`
		off      = `off STATIC {"a": [1, null]}`
		disabled = `off DISABLED `
		rules    = `, "rules": [
			{"filter": {"must": [{"key": "plan", "match": {"any": ["pro", "team"]}}], "must_not": [{"key": "country", "match": {"value": "FR"}}]}, "variant": "on"},
			{"filter": {"must": [{"key": "age", "range": {"gte": 18}}]}, "variant": "off"},
			{"filter": {"must": [{"key": "targetingKey", "match": {"value": "ann"}}]}, "variant": "on"}]`
	)
	f(``, ``, off)
	f(``, `{}`, off)
	f(rules, `{"plan": "pro"}`, on)
	f(rules, `{"plan": "pro", "country": "FR"}`, off)
	f(rules, `{"plan": "free"}`, off)
	f(rules, `{"targetingKey": "ann"}`, on)
	f(rules, `{"targetingKey": "ann", "age": 20}`, `off TARGETING_MATCH {"a": [1, null]}`)
	f(`, "disabled": true`+rules, `{"plan": "pro"}`, disabled)
	f(`, "split": [{"variant": "on", "percent": 100}]`, `{"targetingKey": "ann"}`, `on SPLIT 1.0`)
	f(`, "split": [{"variant": "on", "percent": 100}]`, `{"plan": "pro"}`, off) // nothing keeps it stable
	f(`, "split": [{"variant": "on", "percent": 0}]`, `{"targetingKey": "ann"}`, off)
}

func TestKeysOfOtherTypes(t *testing.T) {
	f := func(key, want string) {
		t.Helper()
		if got := subject(t, `{"targetingKey": `+key+`}`).key; got != want {
			t.Errorf("%s: got %q, want %q", key, got, want)
		}
	}
	f(`123`, "123")
	f(`null`, "")
	for _, key := range []string{`1.5`, `true`, `["a"]`, `18446744073709551615`} {
		if _, err := NewSubject([]byte(`{"targetingKey": ` + key + `}`)); api.KindOf(err) != api.KindUnprocessable {
			t.Errorf("%s: %v", key, err)
		}
	}
}

func TestReturnedFlagIgnoresRules(t *testing.T) {
	info := compile(t, "f", `{`+variants+`, "rules": [{"filter": {"must": [{"key": "a", "match": {"value": 1}}]}, "variant": "on"}]}`).Info
	info.Returned = "off"
	f, err := Compile(info)
	if err != nil {
		t.Fatal(err)
	}
	if a := f.Evaluate(subject(t, `{"a": 1}`)); a.Variant != "off" {
		t.Errorf("got %+v", a)
	}
}

func TestNewSubjectRefuses(t *testing.T) {
	for _, attributes := range []string{`[]`, `{"a": }`, `1`, `{"a": 01}`} {
		if _, err := NewSubject([]byte(attributes)); api.KindOf(err) != api.KindInvalid {
			t.Errorf("%s: got %v", attributes, err)
		}
	}
}

// TestRolloutIsStable checks that a growing rollout only adds subjects, that it reaches the share
// that it should, and that other flags choose other subjects.
func TestRolloutIsStable(t *testing.T) {
	const subjects = 20_000
	const rollout = `{` + variants + `, "rollout": {"variant": "on", "steps": [
		{"percent": 10, "duration_seconds": 60}, {"percent": 50, "duration_seconds": 60}, {"percent": 100}]}}`
	info := compile(t, "f", rollout).Info
	steps := make([]*Flag, 3)
	for i := range steps {
		info.Step = i
		var err error
		if steps[i], err = Compile(info); err != nil {
			t.Fatal(err)
		}
	}
	other := compile(t, "g", rollout)
	counts, both := [3]int{}, 0
	for n := range subjects {
		s := subject(t, fmt.Sprintf(`{"targetingKey": "user-%d"}`, n))
		had := false
		for i, f := range steps {
			has := f.Evaluate(s).Variant == "on"
			if had && !has {
				t.Fatalf("user-%d had the variant in step %d and lost it", n, i-1)
			}
			had = has
			if has {
				counts[i]++
			}
		}
		if steps[0].Evaluate(s).Variant == "on" && other.Evaluate(s).Variant == "on" {
			both++
		}
	}
	// The names are fixed, so the counts never change. They may differ from the mean by 5 standard
	// deviations.
	near := func(what string, got int, share float64) {
		if want := share * subjects; math.Abs(float64(got)-want) > 5*math.Sqrt(want*(1-share)) {
			t.Errorf("%s: %d of %d subjects, want about %.0f", what, got, subjects, want)
		}
	}
	near("10 percent", counts[0], 0.1)
	near("50 percent", counts[1], 0.5)
	near("100 percent", counts[2], 1)
	near("10 percent of both flags", both, 0.01)
}

func TestSplitGivesEachVariantItsShare(t *testing.T) {
	f := compile(t, "f", `{"variants": {"a": 1, "b": 2, "c": 3}, "default_variant": "c",
		"split": [{"variant": "a", "percent": 33.3}, {"variant": "b", "percent": 33.3}]}`)
	counts := map[string]int{}
	for n := range 10_000 {
		counts[f.Evaluate(subject(t, fmt.Sprintf(`{"targetingKey": "%d"}`, n))).Variant]++
	}
	for variant, n := range counts {
		if n < 3_000 || n > 3_700 {
			t.Errorf("variant %s: %d of 10,000 subjects", variant, n)
		}
	}
}

func BenchmarkEvaluate(b *testing.B) {
	s := subject(b, `{"targetingKey": "user-1017", "plan": "pro", "country": "DE", "age": 41}`)
	f := func(name, fields string) {
		flag := compile(b, "f", `{`+variants+fields+`}`)
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				flag.Evaluate(s)
			}
		})
	}
	f("split", `, "split": [{"variant": "on", "percent": 10}]`)
	f("rules", `, "rules": [
		{"filter": {"must": [{"key": "plan", "match": {"any": ["team", "free"]}}]}, "variant": "on"},
		{"filter": {"must": [{"key": "country", "match": {"value": "FR"}}]}, "variant": "on"},
		{"filter": {"must": [{"key": "country", "match": {"value": "DE"}}]}, "variant": "on"}]`)
	f("range", `, "rules": [{"filter": {"must": [{"key": "age", "range": {"gte": 18}}]}, "variant": "on"}]`)
}

func TestEvaluateDoesNotAllocate(t *testing.T) {
	f := compile(t, "f", `{`+variants+`, "split": [{"variant": "on", "percent": 10}], "rules": [
		{"filter": {"must": [{"key": "plan", "match": {"value": "pro"}}, {"key": "age", "range": {"lt": 18}}]}, "variant": "on"}]}`)
	s := subject(t, `{"targetingKey": "ann", "plan": "pro", "age": 41}`)
	if n := testing.AllocsPerRun(100, func() { f.Evaluate(s) }); n != 0 {
		t.Errorf("%g allocations", n)
	}
}

func TestEnabled(t *testing.T) {
	set := NewSet(slog.New(slog.DiscardHandler), nil)
	const name = api.FlagHotSet
	if on, variant := set.Enabled(name, "c", 1); !on || variant != "" || set.Has(name) {
		t.Errorf("without a flag: %t, %q", on, variant)
	}
	f := func(fields, collection string, want bool, variant string) {
		t.Helper()
		set.flags.Set(name, compile(t, name, `{"variants": {"on": true, "off": false}, "default_variant": "off"`+fields+`}`))
		if on, got := set.Enabled(name, collection, 1); on != want || got != variant {
			t.Errorf("%s for %q: got %t by %q, want %t by %q", fields, collection, on, got, want, variant)
		}
	}
	f(``, "c", false, "off")
	f(`, "disabled": true`, "c", true, "")
	f(`, "split": [{"variant": "on", "percent": 100}]`, "c", true, "on")
	const rules = `, "rules": [{"filter": {"must": [{"key": "collection", "match": {"value": "a \"b\""}}]}, "variant": "on"}]`
	f(rules, `a "b"`, true, "on")
	f(rules, "c", false, "off")
}
