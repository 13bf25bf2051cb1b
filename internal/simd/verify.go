package simd

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime/debug"
	"slices"
)

// Verify compares a package's kernels with their Go versions. If they differ, it lowers Chosen to
// the best level at which the kernels of all packages agree with Go, and Faults tells why. A kernel
// can be wrong because of a mistake that only shows on some processors, or because of an emulator
// or a faulty processor.
//
// try must call every kernel of the package at the level Chosen, on a few inputs, and Record the
// results. It should take well below a millisecond, and must end whatever a kernel returns.
//
// Only an init function may call Verify. So Chosen changes before any other code has used a kernel
// or has arranged data for one, and needs no lock.
func Verify(try func(*Trial)) { process.verify(try) }

// Faults returns an error for each level that Verify has switched off.
func Faults() []error { return process.faults }

// process verifies the kernels of this process.
var process = verifier{chosen: &Chosen, levels: Available()}

type verifier struct {
	chosen *Level
	levels []Level // from Go to the best
	tries  []func(*Trial)
	faults []error
}

func (v *verifier) verify(try func(*Trial)) {
	v.tries = append(v.tries, try)
	for pending := v.tries[len(v.tries)-1:]; len(pending) > 0 && *v.chosen != Go; {
		level := *v.chosen
		err := v.compare(pending[0], level)
		if err == nil {
			pending = pending[1:]
			continue
		}
		v.faults = append(v.faults, fmt.Errorf("kernels for %s: %w", level, err))
		*v.chosen = v.levels[slices.Index(v.levels, level)-1]
		pending = v.tries // the earlier packages have not run at this level
	}
}

// compare runs a trial in Go and at the given level, and returns the first difference.
func (v *verifier) compare(try func(*Trial), level Level) (err error) {
	var got, want Trial
	*v.chosen = Go
	try(&want)
	*v.chosen = level

	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%s: %v", want.results[min(len(got.results), len(want.results)-1)].name, p)
		}
	}()
	try(&got)
	for i, w := range want.results {
		if err := got.results[i].compare(w); err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
	}
	return nil
}

// A Trial is one run of a package's kernels. It provides inputs that look random but are the same
// in every run, and collects the results.
type Trial struct {
	random  rand.PCG
	results []result
}

// Floats returns n numbers between -1 and 1.
func (t *Trial) Floats(n int) []float32 {
	v := make([]float32, n)
	for i := range v {
		v[i] = float32(int32(t.random.Uint64())) / (1 << 31)
	}
	return v
}

// Bytes returns n numbers from low to high. Negative ones are in two's complement.
func (t *Trial) Bytes(n, low, high int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(low + int(t.random.Uint64()>>48)*(high-low+1)>>16)
	}
	return b
}

// Record adds what a kernel has computed to the results of a trial. The kernel and its Go version
// may differ by at most tolerance in each value.
func Record[T byte | int | int32 | uint32 | float32](t *Trial, name string, tolerance float64, values ...T) {
	r := result{name, tolerance, make([]float64, len(values))}
	for i, x := range values {
		r.values[i] = float64(x)
	}
	t.results = append(t.results, r)
}

type result struct {
	name      string
	tolerance float64
	values    []float64
}

func (r result) compare(want result) error {
	if len(r.values) != len(want.values) {
		return fmt.Errorf("%d results, but %d in Go", len(r.values), len(want.values))
	}
	for i, x := range r.values {
		if !(math.Abs(x-want.values[i]) <= r.tolerance) { // also true for NaN
			return fmt.Errorf("result %d is %v, but %v in Go", i, x, want.values[i])
		}
	}
	return nil
}
