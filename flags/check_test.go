package flags

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

func TestFlagCheck(t *testing.T) {
	f := func(fields, want string) {
		t.Helper()
		var flag api.Flag
		text := `{"variants": {"on": 1.0, "off": null}, "default_variant": "off", ` + fields + `}`
		err := json.Unmarshal([]byte(text), &flag)
		if err == nil {
			err = definition{&flag}.check()
		}
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got %v, want %q", fields, err, want)
		}
		if err != nil && api.KindOf(err) == api.KindInternal {
			t.Errorf("%s: %v has no kind", fields, err)
		}
	}
	const filter = `{"must": [{"key": "plan", "match": {"value": "pro"}}]}`
	f(`"disabled": true`, "")
	if err := (definition{&api.Flag{}}).check(); err == nil || !strings.Contains(err.Error(), "variants: a flag needs at least one") {
		t.Errorf("no variants: %v", err)
	}
	f(`"variants": {"": 1, "off": 1}`, "variants: is empty")
	f(`"default_variant": "of"`, `default_variant: there is no variant "of"`)
	f(`"description": "`+strings.Repeat("x", api.MaxFlagDescriptionBytes+1)+`"`, "description: 1001 bytes")

	f(`"rules": [{"filter": `+filter+`, "variant": "on"}]`, "")
	f(`"rules": [{"filter": `+filter+`, "variant": "no"}]`, `rules[0].variant: there is no variant "no"`)
	f(`"rules": [{"filter": {}, "variant": "on"}]`, "rules[0].filter: is empty")
	f(`"rules": [{"variant": "on"}]`, "rules[0].filter: is empty")
	f(`"rules": [{"filter": {"must": [{"should": [{"has_id": [1]}]}]}, "variant": "on"}]`, "test points")

	f(`"split": [{"variant": "on", "percent": 0.1}, {"variant": "off", "percent": 99.9}]`, "")
	f(`"split": [{"variant": "on", "percent": 60}, {"variant": "off", "percent": 41}]`, "add up to 101 percent")
	f(`"split": [{"variant": "on", "percent": -1}]`, "split[0].percent: value -1 invalid")
	f(`"split": [{"variant": "on", "percent": 1}], "rollout": {"variant": "on"}`, "together with rollout")

	rollout := func(steps, want string) {
		t.Helper()
		f(`"rollout": {"variant": "on", "steps": [`+steps+`]}`, want)
	}
	rollout(`{"percent": 10, "duration_seconds": 60}, {"percent": 100}`, "")
	rollout(``, "rollout.steps: 0 of them")
	rollout(`{"percent": 10}, {"percent": 100}`, "rollout.steps[0].duration_seconds: value 0 invalid")
	rollout(`{"percent": 10, "duration_seconds": 60}`, "must be from 0 to 0")
	rollout(`{"percent": 10, "duration_seconds": 60}, {"percent": 10}`, "larger than in the step before")

	f(`"round": -1`, "round: value -1 invalid")

	guard := func(fields, want string) {
		t.Helper()
		f(`"guards": [{"metric": "errors", "max": 0.1, "window_seconds": 60, "return_to": "off", `+fields+`}]`, want)
	}
	guard(`"min_outcomes": 5`, "")
	guard(`"metric": ""`, "guards[0].metric: is empty")
	guard(`"window_seconds": 1`, "guards[0].window_seconds: value 1 invalid")
	guard(`"baseline": "off", "window_seconds": 0`, "")
	guard(`"baseline": "on", "window_seconds": 0`, `guards[0].baseline: no subject gets "on"`)
	f(`"rollout": {"variant": "on", "steps": [{"percent": 100}]}, "guards": [{"metric": "errors", "baseline": "off", "return_to": "off"}]`,
		`guards[0].baseline: no subject gets "off"`)
	guard(`"return_to": "away"`, `guards[0].return_to: there is no variant "away"`)

	f(`"variants": {"off": "`+strings.Repeat("x", api.MaxFlagBytes)+`"}`, "at most 65536 are accepted")
}
