package flags

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
)

// Tuning returns the settings that a flag chooses for a search, and the variant that has these
// settings. If there is no such flag, or if the flag is disabled, the variant is "". The subject
// identifies the search.
func (s *Set) Tuning(flag string, subject uint64) (t api.SearchTuning, variant string) {
	f := s.Get(flag)
	if f == nil {
		return t, ""
	}
	of, err := NewSubject(fmt.Appendf(nil, `{%q: "%016x"}`, keyAttribute, subject))
	if err != nil {
		return t, ""
	}
	defer of.Close()
	result := f.Evaluate(of)
	if result.Value == nil {
		return t, ""
	}
	if err := json.Unmarshal(result.Value, &t); err != nil {
		t = api.SearchTuning{} // the value is for something else than searches
	}
	return t, result.Variant
}

// Watches reports whether an active guard of a flag has the given metric.
func (s *Set) Watches(flag, metric string) bool {
	f := s.Get(flag)
	return f != nil && guarded(&f.Info) &&
		slices.ContainsFunc(f.Info.Flag.Guards, func(g api.FlagGuard) bool { return g.Metric == metric })
}

// Searched counts an outcome of a search for the guards of a flag. It does not block.
func (s *Set) Searched(flag, variant, metric string, value float64) {
	if s.Watches(flag, metric) {
		s.own.count(flag, outcomeKind{variant, metric}, value)
	}
}
