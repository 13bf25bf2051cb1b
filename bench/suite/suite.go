// Package suite runs the parts of vectord bench all. It compares their results with targets and
// with an earlier run, and finds out what limits them.
package suite

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/pprof"
	"slices"
	"time"

	"github.com/vectord/vectord/bench/plot"
)

// Measure is a number that a benchmark measures.
type Measure struct {
	Name   string   `json:"name"`
	Unit   string   `json:"unit"`
	More   bool     `json:"more"`             // higher values are better
	Target *float64 `json:"target,omitempty"` // nil: there is no target
	// If the measure shows what an optimization gains, Without holds the values without the
	// optimization.
	Without []float64 `json:"without,omitempty"`
	Values  []float64 `json:"values"` // one value per round
}

// AtLeast returns a measure whose value should not be lower than the target.
func AtLeast(target float64, name, unit string, value float64) Measure {
	return Measure{Name: name, Unit: unit, More: true, Target: &target, Values: []float64{value}}
}

// AtMost returns a measure whose value should not be higher than the target.
func AtMost(target float64, name, unit string, value float64) Measure {
	return Measure{Name: name, Unit: unit, Target: &target, Values: []float64{value}}
}

// More returns a measure without a target. Higher values are better.
func More(name, unit string, value float64) Measure {
	return Measure{Name: name, Unit: unit, More: true, Values: []float64{value}}
}

// Less returns a measure without a target. Lower values are better.
func Less(name, unit string, value float64) Measure {
	return Measure{Name: name, Unit: unit, Values: []float64{value}}
}

// Gain returns a measure that shows what an optimization gains. Higher values are better.
func Gain(name, unit string, without, with float64) Measure {
	m := More(name, unit, with)
	m.Without = []float64{without}
	return m
}

// Median returns the median of the values.
func (m *Measure) Median() float64 { return median(m.Values) }

// Passed reports whether the median reaches the target. A measure without a target always passes.
func (m *Measure) Passed() bool {
	switch {
	case m.Target == nil:
		return true
	case m.More:
		return m.Median() >= *m.Target
	}
	return m.Median() <= *m.Target
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	n := len(sorted)
	return (sorted[(n-1)/2] + sorted[n/2]) / 2
}

// Part is a benchmark of the suite.
type Part struct {
	Name string
	Once bool // takes long, so it runs in the first round only
	Run  func(ctx context.Context, progress func(step string)) (Result, error)
}

// Result is what one run of a Part returns. Every run of a part returns the same measures.
type Result struct {
	Measures []Measure
	// Limit says what limits the results. If it is empty, Run derives the limit from a processor
	// profile.
	Limit string
	Curve []plot.Point // recall and speed of searches; nil: the part has none
}

// Report is the result of a suite.
type Report struct {
	Time      time.Time    `json:"time"`
	Version   string       `json:"version"`
	Platform  string       `json:"platform"` // operating system, architecture and number of processors
	Processor string       `json:"processor"`
	Rounds    int          `json:"rounds"`
	Seconds   float64      `json:"seconds"`
	Parts     []PartReport `json:"parts"`
}

// PartReport is the result of one part.
type PartReport struct {
	Name     string       `json:"name"`
	Seconds  float64      `json:"seconds"`         // all rounds together
	Error    string       `json:"error,omitempty"` // why the part failed; it has no measures then
	Limit    string       `json:"limit,omitempty"`
	Measures []Measure    `json:"measures"`
	Curve    []plot.Point `json:"curve,omitempty"`
}

// Run runs all parts once per round. So a change of the machine's load affects all of them. A part
// that fails is reported and left out of the next rounds. If ctx ends, Run returns its error.
func Run(ctx context.Context, version string, parts []Part, rounds int, progress func(step string)) (*Report, error) {
	if len(parts) == 0 || rounds < 1 {
		return nil, fmt.Errorf("%d parts and %d rounds: both must be 1 or more", len(parts), rounds)
	}
	begin := time.Now()
	r := &Report{Time: begin.UTC().Truncate(time.Second), Version: version, Processor: processor(), Rounds: rounds,
		Platform: fmt.Sprintf("%s/%s, %d processors", runtime.GOOS, runtime.GOARCH, runtime.GOMAXPROCS(0)),
		Parts:    make([]PartReport, len(parts))}
	for round := range rounds {
		for i := range parts {
			part, report := &parts[i], &r.Parts[i]
			report.Name = part.Name
			if report.Error != "" || part.Once && round > 0 {
				continue
			}
			err := report.run(ctx, part, func(step string) {
				progress(fmt.Sprintf("round %d of %d, %s: %s", round+1, rounds, part.Name, step))
			})
			if ctx.Err() != nil {
				return nil, ctx.Err()
			}
			if err != nil {
				report.Error, report.Measures, report.Curve = err.Error(), nil, nil
			}
		}
	}
	r.Seconds = time.Since(begin).Seconds()
	return r, nil
}

func (r *PartReport) run(ctx context.Context, part *Part, progress func(step string)) error {
	runtime.GC() // so that no part collects the garbage of the one before
	begin := time.Now()
	var profile bytes.Buffer
	if err := pprof.StartCPUProfile(&profile); err != nil {
		return err
	}
	result, err := part.Run(ctx, progress)
	pprof.StopCPUProfile()
	took := time.Since(begin)
	r.Seconds += took.Seconds()
	if err != nil {
		return err
	}
	r.Curve = result.Curve
	if r.Limit = result.Limit; r.Limit == "" {
		if r.Limit, err = limit(profile.Bytes(), took); err != nil {
			return err
		}
	}
	if r.Measures == nil {
		r.Measures = result.Measures
		return nil
	}
	if len(r.Measures) != len(result.Measures) {
		return errors.New("the rounds have different measures")
	}
	for i, m := range result.Measures {
		r.Measures[i].Values = append(r.Measures[i].Values, m.Values...)
		r.Measures[i].Without = append(r.Measures[i].Without, m.Without...)
	}
	return nil
}

// A Change compares a measure with its value in an earlier run.
type Change struct {
	Part, Measure string
	Before, Now   float64 // medians
	// Worse is true if the change is a regression beyond noise: the medians differ by more than
	// changeMin, and every round is worse than every round of the earlier run. If both runs have
	// five rounds, chance alone causes this once in 252 comparisons.
	Worse bool
}

// changeMin is the smallest relative change that counts as a regression.
const changeMin = 0.05

// Since returns the changes since an earlier run, for measures that both runs have.
func (r *Report) Since(before *Report) []Change {
	var changes []Change
	for i := range r.Parts {
		p := &r.Parts[i]
		j := slices.IndexFunc(before.Parts, func(b PartReport) bool { return b.Name == p.Name })
		if j < 0 {
			continue
		}
		for _, now := range p.Measures {
			k := slices.IndexFunc(before.Parts[j].Measures, func(m Measure) bool { return m.Name == now.Name })
			if k < 0 {
				continue
			}
			was := &before.Parts[j].Measures[k]
			changes = append(changes, Change{p.Name, now.Name, was.Median(), now.Median(), worse(was, &now)})
		}
	}
	return changes
}

// worse reports whether a measure got worse, see Change.Worse.
func worse(was, now *Measure) bool {
	better, other := was.Values, now.Values
	if !now.More {
		better, other = other, better
	}
	// Every value in the slice better must be higher than every value in the slice other.
	return slices.Min(better) > slices.Max(other) &&
		median(better)-median(other) > changeMin*cmp.Or(was.Median(), 1)
}
