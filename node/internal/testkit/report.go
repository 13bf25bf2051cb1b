package testkit

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
)

const (
	excerptRunesMax = 200 // of a value in a message
	namedMax        = 3   // crashes or effects that a message names
)

// report compares the runs of a test that is over. A problem of several runs appears once.
func report(t *api.CrashTest) *api.CrashReport {
	first := &t.Runs[0]
	r := &api.CrashReport{Crashes: []string{}, Result: first.Result, Problems: append([]api.CrashProblem{}, first.Problems...)}
	if first.Status.Terminal() && first.Status != api.TaskCompleted && !t.MayFail {
		r.Problems = append(r.Problems, api.CrashProblem{Kind: api.CrashFailed, Message: "without a crash, the run " + outcome(first)})
	}

	second := first
	if last := &t.Runs[len(t.Runs)-1]; last.Crash == "" && last.Status.Terminal() {
		second = last
	}

	var found []api.CrashProblem
	crashes := map[api.CrashProblem][]string{}
	for i := range t.Runs[1:] {
		run := &t.Runs[1+i]
		if run.Crash == "" {
			r.Problems = append(r.Problems, run.Problems...)
			continue
		}

		r.Crashes = append(r.Crashes, run.Crash)
		for _, p := range slices.Concat(run.Problems, compare(first, second, run)) {
			if crashes[p] == nil {
				found = append(found, p)
			}
			crashes[p] = append(crashes[p], run.Crash)
		}
	}

	for _, p := range found {
		r.Problems = append(r.Problems, api.CrashProblem{Kind: p.Kind,
			Message: fmt.Sprintf("with a crash %s, %s", some(crashes[p], " or "), p.Message)})
	}
	return r
}

// compare returns how a run differs from two runs without a crash. It ignores the values in which
// those differ from each other, such as the id of the task or the random result of a step.
func compare(first, second, run *api.CrashRun) (problems []api.CrashProblem) {
	note := func(kind api.CrashProblemKind, format string, args ...any) {
		problems = append(problems, api.CrashProblem{Kind: kind, Message: fmt.Sprintf(format, args...)})
	}

	varying := max(len(without(first.Effects, second.Effects)), len(without(second.Effects, first.Effects)))
	usual := without(first.Effects, without(first.Effects, second.Effects))
	missing, extra := without(usual, run.Effects), without(run.Effects, usual)
	if len(extra) > varying+len(missing) {
		note(api.CrashEffectRepeats, "an effect repeats: %s. Move it into a step", list(repeated(extra, run.Effects)))
	}
	if !run.Status.Terminal() {
		return problems
	}

	switch {
	case len(missing) > 0 && len(extra) > 0:
		note(api.CrashEffectMissing, "an effect is missing: %s. The run has instead: %s", list(missing), list(extra))
	case len(missing) > 0:
		note(api.CrashEffectMissing, "an effect is missing: %s", list(missing))
	case len(extra) < min(len(first.Effects), len(second.Effects))-len(usual):
		note(api.CrashEffectMissing, "the run has %d effects instead of %d", len(run.Effects), len(first.Effects))
	}

	switch {
	case !sameEnd(first, second):
	case !sameEnd(first, run):
		note(api.CrashResultDiffers, "the run %s, but without a crash it %s", outcome(run), outcome(first))
	case len(run.Problems) == 0: // otherwise the run has reported its result already
		if d := differ(first.Result, second.Result, run.Result); d != "" {
			note(api.CrashResultDiffers, "the result differs: %s", d)
		}
	}
	return problems
}

func sameEnd(a, b *api.CrashRun) bool {
	return a.Status == b.Status && (a.Error == nil || b.Error == nil || a.Error.Code == b.Error.Code)
}

func outcome(run *api.CrashRun) string {
	switch {
	case run.Status == api.TaskCompleted:
		return "completes"
	case run.Status == api.TaskFailed && run.Error != nil:
		return fmt.Sprintf("fails (%s: %s)", run.Error.Code, excerpt(run.Error.Message))
	}
	return "is " + run.Status.String()
}

// without returns the items of a, less one for each equal item of b.
func without(a, b []string) (rest []string) {
	counts := count(b)
	for _, item := range a {
		if counts[item]--; counts[item] < 0 {
			rest = append(rest, item)
		}
	}
	return rest
}

func count(items []string) map[string]int {
	counts := map[string]int{}
	for _, item := range items {
		counts[item]++
	}
	return counts
}

// repeated returns the extra effects that a run has more than once. If a repeated effect has a new
// value each time, there are none, and it returns all extra effects.
func repeated(extra, all []string) []string {
	counts := count(all)
	twice := slices.DeleteFunc(slices.Clone(extra), func(effect string) bool { return counts[effect] < 2 })
	if len(twice) == 0 {
		return extra
	}
	return twice
}

func list(effects []string) string {
	var distinct []string
	for _, effect := range slices.Compact(slices.Sorted(slices.Values(effects))) {
		distinct = append(distinct, excerpt(effect))
	}
	return some(distinct, ", ")
}

// some joins the first items, and counts the others.
func some(items []string, separator string) string {
	if len(items) <= namedMax {
		return strings.Join(items, separator)
	}
	return fmt.Sprintf("%s (and %d more)", strings.Join(items[:namedMax], separator), len(items)-namedMax)
}

func excerpt(text string) string {
	if short := fmt.Sprintf("%.*s", excerptRunesMax, text); len(short) < len(text) {
		return short + "…"
	}
	return text
}

// differ describes the first part of a result that is equal in first and second, but not in got. It
// returns "" if there is none.
func differ(first, second, got json.RawMessage) string {
	return differAt("result", decode(first), decode(second), decode(got))
}

func differAt(path string, first, second, got any) string {
	if reflect.DeepEqual(first, got) {
		return ""
	}

	firstParts, secondParts, gotParts := parts(first), parts(second), parts(got)
	if sameKeys(firstParts, secondParts) && sameKeys(firstParts, gotParts) {
		for _, key := range slices.Sorted(maps.Keys(firstParts)) {
			if d := differAt(path+key, firstParts[key], secondParts[key], gotParts[key]); d != "" {
				return d
			}
		}
		return ""
	}

	if !reflect.DeepEqual(first, second) && !sameKeys(firstParts, secondParts) {
		return ""
	}
	return fmt.Sprintf("%s is %s instead of %s", path, encode(got), encode(first))
}

// parts returns the members of an object or an array by their paths. Other values have none.
func parts(value any) map[string]any {
	all := map[string]any{}
	switch value := value.(type) {
	case map[string]any:
		for key, member := range value {
			all["."+key] = member
		}
	case []any:
		for i, member := range value {
			all[fmt.Sprintf("[%d]", i)] = member
		}
	}
	return all
}

// sameKeys reports whether two values have parts, and these have the same paths.
func sameKeys(a, b map[string]any) bool {
	return len(a) > 0 && maps.EqualFunc(a, b, func(any, any) bool { return true })
}

func decode(result json.RawMessage) (value any) {
	d := json.NewDecoder(bytes.NewReader(result))
	d.UseNumber()
	_ = d.Decode(&value) // a missing result is null
	return value
}

func encode(value any) string {
	text, _ := json.Marshal(value) // cannot fail: it was decoded from JSON
	return excerpt(string(text))
}
