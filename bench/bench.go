// Package bench contains the benchmarks of vectord. They measure the index inside one process, or a
// running server over HTTP.
//
// Every speed is reported together with the recall. A point that was found counts as correct if it
// is at most as far from the query as the k-th true neighbor. If several points have that distance,
// any of them is correct.
package bench

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"text/tabwriter"
	"time"
	"unicode/utf8"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Each calls fn with each number below n, on the given number of goroutines. After the first error,
// or when ctx has ended, it begins no more calls, and returns that error.
func Each(ctx context.Context, goroutines, n int, fn func(i int) error) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var next atomic.Int64
	var working sync.WaitGroup
	for range min(goroutines, n) {
		working.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && ctx.Err() == nil; i = int(next.Add(1)) - 1 {
				if err := fn(i); err != nil {
					stop(err)
				}
			}
		})
	}
	working.Wait()
	return context.Cause(ctx)
}

// median returns the median of a figure of several runs. If their number is even, it is the mean of
// the two middle values.
func median[R any](runs []R, figure func(*R) float64) float64 {
	values := make([]float64, len(runs))
	for i := range runs {
		values[i] = figure(&runs[i])
	}
	slices.Sort(values)
	n := len(values)
	return (values[(n-1)/2] + values[n/2]) / 2
}

// Latency summarises the durations of requests, in microseconds.
type Latency struct {
	Mean float64 `json:"mean_us"`
	P50  float64 `json:"p50_us"`
	P95  float64 `json:"p95_us"`
	P99  float64 `json:"p99_us"`
}

// LatencyOf sorts and summarises durations. There must be at least one.
func LatencyOf(durations []time.Duration) Latency {
	slices.Sort(durations)
	var sum time.Duration
	for _, d := range durations {
		sum += d
	}
	// at returns a percentile: the shortest duration that the given share of all durations does not
	// exceed.
	at := func(share float64) float64 {
		rank := int(share*float64(len(durations))+0.999999) - 1
		return micros(durations[min(max(rank, 0), len(durations)-1)])
	}
	return Latency{Mean: micros(sum) / float64(len(durations)), P50: at(0.50), P95: at(0.95), P99: at(0.99)}
}

// medianLatency returns the median of each number in the latencies of several runs.
func medianLatency[R any](runs []R, of func(*R) *Latency) Latency {
	return Latency{
		Mean: median(runs, func(r *R) float64 { return of(r).Mean }),
		P50:  median(runs, func(r *R) float64 { return of(r).P50 }),
		P95:  median(runs, func(r *R) float64 { return of(r).P95 }),
		P99:  median(runs, func(r *R) float64 { return of(r).P99 })}
}

// micros converts a duration to microseconds.
func micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }

// Latencies over HTTP are counted in histograms, in microseconds with three significant digits.
// Everything longer than a minute is counted as one minute.
const (
	histogramMax    = 60_000_000
	histogramDigits = 3
)

func newHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(1, histogramMax, histogramDigits)
}

func record(h *hdrhistogram.Histogram, d time.Duration) {
	// RecordValue only returns an error if the value is out of range, which cannot happen here.
	_ = h.RecordValue(min(max(d.Microseconds(), 1), histogramMax))
}

func latencyOfHistogram(h *hdrhistogram.Histogram) Latency {
	at := func(percentile float64) float64 { return float64(h.ValueAtPercentile(percentile)) }
	return Latency{Mean: h.Mean(), P50: at(50), P95: at(95), P99: at(99)}
}

// Table prints rows of cells as a table. The columns are aligned to the right.
func Table(w io.Writer, header []string, rows [][]string) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	rule := make([]string, len(header))
	for i, h := range header {
		rule[i] = strings.Repeat("-", utf8.RuneCountInString(h))
	}
	for _, row := range append([][]string{header, rule}, rows...) {
		fmt.Fprintln(t, strings.Join(row, "\t")+"\t")
	}
	return t.Flush()
}

// Attempts is how often a benchmark sends a request. Retries would distort the measurement.
const Attempts = 1
