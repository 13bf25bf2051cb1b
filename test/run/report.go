package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"
)

type outcome int

const (
	passed outcome = iota
	failed
	skipped
)

// result is the result of one test.
type result struct {
	part    string // row in the table
	place   string // package or file
	test    string
	outcome outcome
	took    time.Duration
	output  string // output, if the test failed
	repeat  string // command that repeats the test

	why          string // reason, if the test was skipped
	inapplicable bool   // it was skipped, and no installation would change that
}

// expensiveTests is the number of tests whose time the report prints.
const expensiveTests = 20

// report collects the results of all parts. Its methods may be called concurrently.
type report struct {
	out    io.Writer
	begin  time.Time
	strict bool // a skipped test or part fails, unless it is inapplicable

	mu      sync.Mutex // guards the fields below, and out
	rows    []*row
	results []result
}

// row counts the results of a part.
type row struct {
	part   string
	counts [skipped + 1]int
	took   time.Duration
}

// row returns the row of a part. The caller must hold mu.
func (r *report) row(part string) *row {
	for _, row := range r.rows {
		if row.part == part {
			return row
		}
	}
	r.rows = append(r.rows, &row{part: part})
	return r.rows[len(r.rows)-1]
}

// add counts a result. It prints failures immediately.
func (r *report) add(res result) {
	if r.strict && res.outcome == skipped && !res.inapplicable {
		res.outcome, res.output = failed, "CI must not skip this: "+res.why
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.row(res.part).counts[res.outcome]++
	r.results = append(r.results, res)
	if res.outcome == failed {
		fmt.Fprintf(r.out, "\nFAILED %s: %s\n%s\nrepeat it: %s\n\n", res.part, res.test, strings.TrimSpace(res.output),
			res.repeat)
	}
}

// hasFailure says whether a test of the part, or of one of its packages, has failed.
func (r *report) hasFailure(part string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.rows, func(row *row) bool {
		return (row.part == part || strings.HasPrefix(row.part, part+"/")) && row.counts[failed] > 0
	})
}

// took adds d to the duration of a part.
func (r *report) took(part string, d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.row(part).took += d
}

// used prints the processor time of a part, including the child processes that it has awaited.
func (r *report) used(part string, cpu time.Duration) {
	r.say("%s has used %.0f s of processor time", part, cpu.Seconds())
}

// say prints a line about the progress.
func (r *report) say(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintf(r.out, "%5.0f s  %s\n", time.Since(r.begin).Seconds(), fmt.Sprintf(format, args...))
}

// printExpensive prints the tests that took longest. Tests share their processes, so they have no
// processor time of their own.
func (r *report) printExpensive() {
	r.mu.Lock()
	defer r.mu.Unlock()
	slices.SortStableFunc(r.results, func(a, b result) int { return cmp.Compare(b.took, a.took) })

	fmt.Fprintln(r.out, "\nthe most expensive tests, in seconds from start to end:")
	for _, res := range r.results[:min(len(r.results), expensiveTests)] {
		part, _, _ := strings.Cut(res.part, "/")
		fmt.Fprintf(r.out, "%7.1f  %-14s  %s %s\n", res.took.Seconds(), part, res.place, res.test)
	}
	fmt.Fprintln(r.out)
}

// finish prints the table and returns false if a test failed. Below each part it lists the failed
// and skipped tests, with the command that repeats them or with the reason.
func (r *report) finish() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	slices.SortFunc(r.rows, func(a, b *row) int { return strings.Compare(a.part, b.part) })
	const columns = "%-22s %7v %7v %7v %8v\n"
	fmt.Fprintf(r.out, "\n"+columns, "part", "passed", "failed", "skipped", "seconds")
	var total [skipped + 1]int
	for _, row := range r.rows {
		fmt.Fprintf(r.out, columns, row.part, row.counts[passed], row.counts[failed], row.counts[skipped],
			int(row.took.Seconds()+0.5))
		for outcome, n := range row.counts {
			total[outcome] += n
		}
		for _, res := range r.results {
			if res.part != row.part || res.outcome == passed {
				continue
			}
			if res.outcome == skipped {
				fmt.Fprintf(r.out, "    skipped %s: %s\n", res.test, res.why)
			} else {
				fmt.Fprintf(r.out, "    failed %s; repeat it: %s\n", res.test, res.repeat)
			}
		}
	}
	fmt.Fprintf(r.out, "\n%d passed, %d failed, %d skipped\n", total[passed], total[failed], total[skipped])
	return total[failed] == 0
}
