package flags

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
)

// definition is a flag that somebody wants to store.
type definition struct{ *api.Flag }

// check returns an error unless the flag is valid. The error names the field and the value.
func (d definition) check() error {
	for _, check := range []func() error{d.checkSizes, d.checkVariants, d.checkRules, d.checkSplit, d.checkRollout,
		d.checkGuards, d.checkBytes} {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

// checkOwn returns an error if the name is reserved for the server's own flags, and the server
// would not understand the flag.
func (d definition) checkOwn(name string) error {
	if !strings.HasPrefix(name, api.OwnFlagPrefix) {
		return nil
	}
	own := []string{api.FlagBatching, api.FlagBinaryProtocol, api.FlagExactByCodes, api.FlagFastConsensus,
		api.FlagHotSet}
	if !slices.Contains(own, name) {
		return api.Errorf(api.KindUnprocessable, "flag: %.80q is reserved for the server, which only has %s", name,
			strings.Join(own, ", "))
	}
	for variant, value := range d.Variants {
		if text := string(bytes.TrimSpace(value)); text != "true" && text != "false" {
			return api.Errorf(api.KindUnprocessable, "variants.%.80s: the values of %s must be true or false", variant, name)
		}
	}
	return nil
}

func (d definition) checkSizes() error {
	for _, list := range []struct {
		field       string
		length, max int
	}{
		{"variants", len(d.Variants), api.MaxFlagVariants},
		{"rules", len(d.Rules), api.MaxFlagRules},
		{"split", len(d.Split), api.MaxFlagVariants},
		{"guards", len(d.Guards), api.MaxFlagGuards},
	} {
		if list.length > list.max {
			return api.Errorf(api.KindUnprocessable, "%s: %d of them, at most %d are accepted", list.field, list.length, list.max)
		}
	}
	return cmp.Or(api.CheckRange("round", d.Round, 0, api.MaxFlagRound),
		api.CheckText("description", d.Description, api.MaxFlagDescriptionBytes))
}

func (d definition) checkVariants() error {
	if len(d.Variants) == 0 {
		return api.Errorf(api.KindUnprocessable, "variants: a flag needs at least one")
	}
	for name, value := range d.Variants {
		if err := api.CheckLabel("variants", name); err != nil {
			return err
		}
		if !json.Valid(value) {
			return api.Errorf(api.KindInvalid, "variants.%.80s: is not valid JSON", name)
		}
	}
	return d.checkVariant("default_variant", d.DefaultVariant)
}

func (d definition) checkVariant(field, name string) error {
	if _, ok := d.Variants[name]; !ok {
		return api.Refuse(api.KindUnprocessable, api.CodeFlagVariant, "%s: there is no variant %.80q", field, name)
	}
	return nil
}

func (d definition) checkRules() error {
	for i, rule := range d.Rules {
		field := fmt.Sprintf("rules[%d]", i)
		if err := d.checkVariant(field+".variant", rule.Variant); err != nil {
			return err
		}
		if rule.Filter.Empty() {
			return api.Errorf(api.KindUnprocessable, "%s.filter: is empty, and would match all subjects", field)
		}
		if err := rule.Filter.Check(); err != nil {
			return fmt.Errorf("%s.%w", field, err)
		}
		if tooLarge(rule.Filter) {
			return api.Errorf(api.KindUnprocessable, "%s.filter: has too many conditions or levels for a flag", field)
		}
		if testsPoint(rule.Filter) {
			return api.Errorf(api.KindUnprocessable, "%s.filter: has_id, has_vector and slice test points, not attributes", field)
		}
	}
	return nil
}

// testsPoint reports whether a condition tests more of a point than its payload.
func testsPoint(f *api.Filter) bool {
	lists := [][]api.Condition{f.Must, f.Should, f.MustNot}
	if f.MinShould != nil {
		lists = append(lists, f.MinShould.Conditions)
	}
	return slices.ContainsFunc(slices.Concat(lists...), func(c api.Condition) bool {
		return c.HasID != nil || c.HasVector != nil || c.Slice != nil || c.Filter != nil && testsPoint(c.Filter)
	})
}

func checkPercent(field string, percent float64) error {
	return api.CheckRange(field, percent, 0, 100)
}

func (d definition) checkSplit() error {
	if len(d.Split) > 0 && d.Rollout != nil {
		return api.Errorf(api.KindUnprocessable, "split: cannot be given together with rollout")
	}
	total := 0.0
	for i, share := range d.Split {
		field := fmt.Sprintf("split[%d]", i)
		if err := d.checkVariant(field+".variant", share.Variant); err != nil {
			return err
		}
		if err := checkPercent(field+".percent", share.Percent); err != nil {
			return err
		}
		total += share.Percent
	}
	if total > 100+1e-9 { // sums of decimal fractions are not exact
		return api.Errorf(api.KindUnprocessable, "split: the shares add up to %g percent", total)
	}
	return nil
}

func (d definition) checkRollout() error {
	if d.Rollout == nil {
		return nil
	}
	if err := d.checkVariant("rollout.variant", d.Rollout.Variant); err != nil {
		return err
	}
	steps := d.Rollout.Steps
	if len(steps) < 1 || len(steps) > api.MaxFlagSteps {
		return api.Errorf(api.KindUnprocessable, "rollout.steps: %d of them, expected 1 to %d", len(steps), api.MaxFlagSteps)
	}
	for i, step := range steps {
		field := fmt.Sprintf("rollout.steps[%d].", i)
		if err := checkPercent(field+"percent", step.Percent); err != nil {
			return err
		}
		least, most := 1, api.MaxFlagStepSeconds
		if i == len(steps)-1 {
			least, most = 0, 0
		}
		if err := api.CheckRange(field+"duration_seconds", step.DurationSeconds, least, most); err != nil {
			return err
		}
		if i > 0 && step.Percent <= steps[i-1].Percent {
			return api.Errorf(api.KindUnprocessable, "%spercent: value %g invalid, must be larger than in the step before",
				field, step.Percent)
		}
	}
	return nil
}

func (d definition) checkGuards() error {
	for i, guard := range d.Guards {
		field := fmt.Sprintf("guards[%d].", i)
		if err := api.CheckLabel(field+"metric", guard.Metric); err != nil {
			return err
		}
		if err := api.CheckRange(field+"max", guard.Max, -api.MaxFlagOutcome, api.MaxFlagOutcome); err != nil {
			return err
		}
		shortest, longest := api.MinFlagWindowSeconds, api.MaxFlagWindowSeconds
		if guard.Baseline != "" {
			shortest, longest = 0, 0
			if err := d.checkVariant(field+"baseline", guard.Baseline); err != nil {
				return err
			}
			if !d.gives(guard.Baseline, 0) {
				return api.Errorf(api.KindUnprocessable,
					"%sbaseline: no subject gets %.80q at first, so the guard would have nothing to compare with", field, guard.Baseline)
			}
		}
		if err := cmp.Or(api.CheckRange(field+"window_seconds", guard.WindowSeconds, shortest, longest),
			api.CheckRange(field+"min_outcomes", guard.MinOutcomes, 0, api.MaxFlagMinOutcomes)); err != nil {
			return err
		}
		if err := d.checkVariant(field+"return_to", guard.ReturnTo); err != nil {
			return err
		}
	}
	return nil
}

// shares returns the shares of the subjects in a step of the rollout, or else the split.
func (d definition) shares(step int) []api.FlagShare {
	if d.Rollout == nil {
		return d.Split
	}
	return []api.FlagShare{{Variant: d.Rollout.Variant, Percent: d.Rollout.Steps[step].Percent}}
}

// gives reports whether a subject with a key can get a variant in a step.
func (d definition) gives(variant string, step int) bool {
	rest := 100.0
	for _, share := range d.shares(step) {
		if share.Variant == variant && share.Percent > 0 {
			return true
		}
		rest -= share.Percent
	}
	return rest > 0 && variant == d.DefaultVariant ||
		slices.ContainsFunc(d.Rules, func(r api.FlagRule) bool { return r.Variant == variant })
}

func (d definition) checkBytes() error {
	b, err := json.Marshal(d.Flag)
	if err != nil {
		return api.Errorf(api.KindInvalid, "flag: %v", err)
	}
	if len(b) > api.MaxFlagBytes {
		return api.Errorf(api.KindTooLarge, "flag: %d bytes, at most %d are accepted", len(b), api.MaxFlagBytes)
	}
	return nil
}

// tooLarge reports whether a filter is too large for a rule, which every evaluation of the flag
// tests.
func tooLarge(f *api.Filter) bool {
	const conditionsMax, depthMax, listMax, polygonMax = 1_000, 32, 100_000, 10_000
	s := payload.SizeOf(f)
	return s.Conditions > conditionsMax || s.Depth > depthMax || s.ListMax > listMax || s.PolygonMax > polygonMax
}
