// Package flags decides which variant of a feature flag a subject gets.
//
// A Set holds all flags of a node in memory, so an evaluation waits for nothing: not for a disk,
// not for another node, and not for a leader. A Manager changes flags. The replicated log brings
// each change to the Sets of all nodes.
package flags

import (
	"strconv"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
)

// Subject is whom a flag is evaluated for, such as a user. Only one goroutine may use it at a time.
type Subject struct {
	key        string
	attributes *payload.Document
}

// keyAttribute is the name of the attribute that identifies the subject. OpenFeature uses the same
// name.
const keyAttribute = "targetingKey"

// NewSubject returns the subject with the given attributes, which are a JSON object or empty. The
// attribute targetingKey identifies the subject, so that it always gets the same variants. The
// caller must call Close, and must not change attributes before that.
func NewSubject(attributes []byte) (*Subject, error) {
	if err := payload.Check("context", attributes); err != nil {
		return nil, err
	}
	document, err := payload.Parse(attributes)
	if err != nil {
		return nil, err
	}
	key, err := keyOf(document.Root.Get(keyAttribute))
	if err != nil {
		document.Close()
		return nil, err
	}
	return &Subject{key, document}, nil
}

// keyOf returns the key in the attribute targetingKey, or "" if there is none. An integer is the
// same key as its digits in a string.
func keyOf(v payload.Value) (string, error) {
	if text, ok := v.Text(); ok || v.IsNull() || v == (payload.Value{}) {
		return string(text), nil
	}
	if n, ok := v.Int(); ok {
		return strconv.FormatInt(n, 10), nil
	}
	return "", api.Errorf(api.KindUnprocessable, "context.%s: must be a string, or an integer that fits 64 bits with a sign", keyAttribute)
}

// Close releases the subject's memory, so that other subjects can reuse it.
func (s *Subject) Close() { s.attributes.Close() }

// Flag is a flag that is ready to be evaluated. It is immutable.
type Flag struct {
	Info     api.FlagInfo
	rules    []rule
	shares   []share
	fallback api.FlagResult // for subjects that no rule and no share applies to
	seed     uint64
	series   []*series // one for each guard; nil if the guard compares outcomes that programs report
}

type rule struct {
	filter *payload.Filter
	result api.FlagResult
}

// share is the result for subjects for which Flag.place returns a number below share.end. If
// several shares match, the first one applies.
type share struct {
	end    float64 // from 0 to 100
	result api.FlagResult
}

// Compile prepares a flag for evaluation. The flag must be valid.
func Compile(info api.FlagInfo) (*Flag, error) {
	c := &Flag{Info: info, seed: xxh3.HashString(info.Name)}
	f := &c.Info.Flag
	for _, guard := range f.Guards {
		s, err := parseSeries(guard.Metric)
		if err != nil {
			return nil, err
		}
		if s != nil && guard.Baseline != "" {
			return nil, api.Errorf(api.KindUnprocessable,
				"guards: metric %.80q has no variants, so it cannot have a baseline", guard.Metric)
		}
		c.series = append(c.series, s)
	}
	result := func(variant string, reason api.FlagReason) api.FlagResult {
		return api.FlagResult{Name: info.Name, Value: f.Variants[variant], Variant: variant, Reason: reason}
	}
	switch {
	case f.Disabled:
		c.fallback = result(f.DefaultVariant, api.FlagDisabled)
		c.fallback.Value = nil
		return c, nil
	case info.Returned != "":
		c.fallback = result(info.Returned, api.FlagStatic)
		return c, nil
	}
	c.fallback = result(f.DefaultVariant, api.FlagStatic)
	for _, r := range f.Rules {
		filter, err := payload.NewFilter(r.Filter, nil, nil)
		if err != nil {
			return nil, err
		}
		c.rules = append(c.rules, rule{filter, result(r.Variant, api.FlagTargeted)})
	}
	end := 0.0
	for _, s := range (definition{f}).shares(info.Step) {
		end += s.Percent
		c.shares = append(c.shares, share{end, result(s.Variant, api.FlagSplit)})
	}
	return c, nil
}

// Evaluate returns the flag's result for a subject. It does not allocate memory.
func (f *Flag) Evaluate(s *Subject) api.FlagResult {
	for i := range f.rules {
		if f.rules[i].filter.MatchesParsed(payload.View{}, s.attributes.Root) {
			return f.rules[i].result
		}
	}
	if len(f.shares) > 0 && s.key != "" {
		place := f.place(s.key)
		for i := range f.shares {
			if place < f.shares[i].end {
				return f.shares[i].result
			}
		}
	}
	return f.fallback
}

// place returns a number from 0 to below 100 that depends only on the flag's name and the subject.
// So a subject keeps its variant while the variant's share grows, and different flags choose
// different subjects.
func (f *Flag) place(subject string) float64 {
	const bits = 53 // a float64 holds integers of this size exactly
	return float64(xxh3.HashStringSeed(subject, f.seed)>>(64-bits)) * 100 / (1 << bits)
}
