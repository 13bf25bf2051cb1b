package flags

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
)

// A tally counts the outcomes of a flag for its guards. It is stored next to the flag, so that the
// next leader can continue with it.
type tally struct {
	Since  api.Timestamp `json:"since"`  // FlagInfo.StepSince
	Guards []watch       `json:"guards"` // in the order of the flag's guards
}

// watch has the outcomes of one guard.
type watch struct {
	// Metric and BaselineName identify the outcomes in Baseline, which may outlast the guard's place
	// in the list; see tally.keepBaselines.
	Metric       string `json:"metric"`
	BaselineName string `json:"baseline_name,omitempty"`
	Baseline     total  `json:"baseline,omitzero"`
	// Variants keeps the variants apart, so that a good one cannot hide a bad one. The server's own
	// metrics belong to the variant "".
	Variants map[string]window `json:"variants,omitempty"`
}

// window has the latest outcomes of a variant. A guard with a baseline has one window for the whole
// step. Other guards keep the outcomes of a window for the next one if they are too few.
type window struct {
	Number int64 `json:"number"` // of the window within the step, from 0
	total
	Passed bool    `json:"passed,omitempty"` // an earlier window of the step had enough outcomes
	Blocks []total `json:"blocks,omitempty"` // one for each of blockSizes; only while the baseline is frozen
}

// total is a sum of outcomes.
type total struct {
	Count   int     `json:"count"`
	Sum     float64 `json:"sum"`
	Squares float64 `json:"squares,omitempty"` // sum of their squares
}

func (t total) plus(other total) total {
	return total{t.Count + other.Count, t.Sum + other.Sum, t.Squares + other.Squares}
}

func (t total) mean() float64 { return t.Sum / float64(t.Count) }

func (t total) variance() float64 { return max(t.Squares/float64(t.Count)-t.mean()*t.mean(), 0) }

// tallyPrefix begins the keys of tallies; see documentPrefix.
const tallyPrefix = "\x00flag-outcomes/"

// keepTallySeconds is how long a tally is kept after the last outcome. It is much longer than every
// window, because the outcomes of a frozen baseline cannot be collected again.
const keepTallySeconds = keepDeletedSeconds

// guarded reports whether a flag has active guards. Guards are inactive if the flag is disabled, or
// if a guard has already switched it back to a variant.
func guarded(info *api.FlagInfo) bool {
	return len(info.Flag.Guards) > 0 && !info.Flag.Disabled && info.Returned == ""
}

// readTally returns the tally of the flag's current step, and the version under which it is stored.
func (m *Manager) readTally(info *api.FlagInfo) (t tally, version uint64, err error) {
	state, err := m.store.Reserved(tallyPrefix + info.Name)
	if err == nil {
		version = state.Version
		err = json.Unmarshal(state.Value, &t)
	} else if api.CodeOf(err) == api.CodeStateNotFound {
		err = nil
	}
	if err != nil {
		return t, 0, fmt.Errorf("outcomes of flag %q: %w", info.Name, err)
	}
	if t.Since != info.StepSince || len(t.Guards) != len(info.Flag.Guards) {
		earlier := t.Guards
		t = tally{Since: info.StepSince}
		for _, guard := range info.Flag.Guards {
			t.Guards = append(t.Guards, watch{Metric: guard.Metric, BaselineName: guard.Baseline})
		}
		if frozen(info) {
			t.keepBaselines(earlier)
		}
	}
	for i := range t.Guards {
		maps.DeleteFunc(t.Guards[i].Variants, func(variant string, _ window) bool {
			_, exists := info.Flag.Variants[variant]
			return !exists && variant != ""
		})
	}
	return t, version, nil
}

// windowAt returns the number of the window that is current at the time now.
func windowAt(info *api.FlagInfo, guard *api.FlagGuard, now api.Timestamp) int64 {
	if guard.Baseline != "" {
		return 0
	}
	return int64(now-info.StepSince) / (1000 * int64(guard.WindowSeconds))
}

// needed returns how many outcomes a guard needs before it decides.
func needed(guard *api.FlagGuard) int {
	if guard.Baseline != "" {
		return cmp.Or(guard.MinOutcomes, minCompared)
	}
	return max(guard.MinOutcomes, 1)
}

// verdict returns a guard whose metric was too high, and the reason in words. It returns nil if
// there is no such guard. For guards without a baseline, only windows that have ended count. If
// stepEnded is true, the last windows of the step have ended too.
func (t *tally) verdict(info *api.FlagInfo, now api.Timestamp, stepEnded bool) (*api.FlagGuard, string) {
	for i := range info.Flag.Guards {
		guard, g := &info.Flag.Guards[i], &t.Guards[i]
		for _, variant := range slices.Sorted(maps.Keys(g.Variants)) {
			w := g.Variants[variant]
			if guard.Baseline != "" {
				if outcomes, found := w.worseThan(g.Baseline, guard); found {
					return guard, g.describe(variant, outcomes) + ", which is more than chance"
				}
				continue
			}
			ended := stepEnded || w.Number < windowAt(info, guard, now)
			if ended && w.Count >= needed(guard) && w.mean() > guard.Max {
				return guard, fmt.Sprintf("%s at the end of a window of %d s, and %g is the limit",
					g.describe(variant, w.total), guard.WindowSeconds, guard.Max)
			}
		}
	}
	return nil, ""
}

// describe puts outcomes of a variant into words, and adds the baseline if there is one.
func (w *watch) describe(variant string, outcomes total) string {
	text := fmt.Sprintf("%s was %.4g for %d outcomes", w.Metric, outcomes.mean(), outcomes.Count)
	if variant != "" {
		text += fmt.Sprintf(" of %q", variant)
	}
	if w.BaselineName != "" {
		text += fmt.Sprintf(", and %.4g for %d of %q", w.Baseline.mean(), w.Baseline.Count, w.BaselineName)
	}
	return text
}

// proven reports whether all guards have enough outcomes of the rollout's variant for the next
// step. The second result describes the outcomes of the guards with a baseline, each after a
// semicolon. The flag must have a rollout.
func (t *tally) proven(info *api.FlagInfo) (ok bool, numbers string) {
	if !(definition{&info.Flag}).gives(info.Flag.Rollout.Variant, info.Step) {
		return true, "" // the step has 0 percent
	}
	for i := range info.Flag.Guards {
		guard, g, variant := &info.Flag.Guards[i], &t.Guards[i], info.Flag.Rollout.Variant
		if strings.HasPrefix(guard.Metric, ownMetricPrefix) {
			variant = ""
		}
		switch w := g.Variants[variant]; {
		case !judges(guard, variant):
		case guard.Baseline != "":
			if min(w.Count, g.Baseline.Count) < needed(guard) {
				return false, ""
			}
			numbers += "; " + g.describe(variant, w.total)
		case w.Count < guard.MinOutcomes:
			// The next step would forget these outcomes, so they must not be bad.
			if !w.Passed || w.Count > 0 && w.mean() > guard.Max {
				return false, ""
			}
		}
	}
	return true, numbers
}

// judges reports whether the outcomes of a variant can make a guard act.
func judges(guard *api.FlagGuard, variant string) bool {
	return variant == "" || variant != guard.ReturnTo && variant != guard.Baseline
}

// outcomeKind groups outcomes. Outcomes with the same variant and metric are added up.
type outcomeKind struct{ variant, metric string }

// add adds outcomes to the windows of the guards that compare them. It drops complete windows and
// blocks, so the caller must have asked for the verdict.
func (t *tally) add(info *api.FlagInfo, now api.Timestamp, totals map[outcomeKind]total) {
	for i := range info.Flag.Guards {
		guard, g := &info.Flag.Guards[i], &t.Guards[i]
		current := windowAt(info, guard, now)
		for kind, sum := range totals {
			switch {
			case kind.metric != guard.Metric:
			case judges(guard, kind.variant):
				w := g.Variants[kind.variant]
				if w.Number != current && w.Count >= needed(guard) {
					w = window{Passed: true}
				}
				w.Number, w.total = current, w.plus(sum)
				if guard.Baseline != "" && frozen(info) {
					w.addToBlocks(sum, guard)
				}
				if g.Variants == nil {
					g.Variants = map[string]window{}
				}
				g.Variants[kind.variant] = w
			case kind.variant == guard.Baseline:
				g.Baseline = g.Baseline.plus(sum)
			}
		}
	}
}

// Report counts outcomes for the guards of a flag. It returns when the outcomes are stored.
func (m *Manager) Report(ctx context.Context, name string, outcomes []api.FlagOutcome) error {
	flag := m.Get(name)
	if flag == nil {
		return errNotFound(name)
	}
	if len(outcomes) > api.MaxFlagOutcomes {
		return api.Errorf(api.KindUnprocessable, "outcomes: %d of them, at most %d are accepted",
			len(outcomes), api.MaxFlagOutcomes)
	}
	totals := map[outcomeKind]total{}
	for i, o := range outcomes {
		field := fmt.Sprintf("outcomes[%d]", i)
		if err := o.Check(field); err != nil {
			return err
		}
		if _, ok := flag.Info.Flag.Variants[o.Variant]; !ok {
			return api.Refuse(api.KindUnprocessable, api.CodeFlagVariant,
				"%s.variant: flag %q has no variant %.80q", field, name, o.Variant)
		}
		totals[outcomeKind{o.Variant, o.Metric}] = totals[outcomeKind{o.Variant, o.Metric}].plus(total{1, o.Value, o.Value * o.Value})
	}
	return m.reports.add(ctx, name, totals, m.record)
}

// record adds outcomes to the stored tally. If the outcomes begin a new window, they overwrite the
// previous one. So the method checks the previous window first. If a guard's metric was too high
// there, it switches the flag back to the variant that the guard names, and stores nothing.
func (m *Manager) record(ctx context.Context, name string, totals map[outcomeKind]total) error {
	for {
		flag := m.Get(name)
		if flag == nil {
			return errNotFound(name)
		}
		info := &flag.Info
		if !guarded(info) {
			return nil
		}
		t, version, err := m.readTally(info)
		if err != nil {
			return err
		}
		now := m.store.Now()
		if guard, reason := t.verdict(info, now, false); guard != nil {
			return m.returnTo(ctx, info, guard.ReturnTo, reason)
		}
		t.add(info, now, totals)
		value, err := json.Marshal(t)
		if err != nil {
			return fmt.Errorf("outcomes of flag %q: %w", name, err)
		}
		w := api.StateWrite{IfVersion: &version, TTLSeconds: keepTallySeconds}
		if _, err = m.store.PutReserved(ctx, tallyPrefix+name, value, w); api.CodeOf(err) != api.CodeVersionConflict {
			return err
		}
	}
}
