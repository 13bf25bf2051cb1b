package main

import (
	"math"
	"slices"
	"time"
)

// A leak is a slow growth below a lot of noise: caches fill, garbage waits for its collection, and
// files wait for a compaction. Collections and compactions lower a series again and again, and a
// leak raises the values that they leave behind. So only the lowest value of each window counts.
//
// The growth is the median of the slopes between all pairs of these values (Sen, "Estimates of the
// regression coefficient based on Kendall's tau", 1968). Some odd values or a single step do not
// change it. Pairs are only formed within each half of the series, because otherwise half of them
// would span a step in the middle (Hirsch, Slack and Smith, "Techniques of trend analysis for
// monthly water quality data", 1982, compare only equal months in the same way).

// certainty is the number of standard deviations between the estimated growth and its lower limit.
// If nothing grows, the limit is above 0 in one of 700 series.
const certainty = 3

// sample is a measured value.
type sample struct {
	at    time.Duration // since the load began
	value float64
}

// valleys returns the lowest sample of each window that begins after the time from.
func valleys(samples []sample, from, window time.Duration) (lowest []sample) {
	last := time.Duration(-1) // number of the window of the last result
	for _, s := range samples {
		if s.at < from {
			continue
		}
		switch number := (s.at - from) / window; {
		case number != last:
			lowest = append(lowest, s)
			last = number
		case s.value < lowest[len(lowest)-1].value:
			lowest[len(lowest)-1] = s
		}
	}
	return lowest
}

// growth estimates how much a value grows per hour, and the lower limit of this estimate. ok is
// false if there are too few samples.
func growth(samples []sample) (perHour, atLeast float64, ok bool) {
	var slopes []float64
	variance := 0.0 // of Kendall's S, which is how many slopes more are positive than negative
	for _, half := range [][]sample{samples[:len(samples)/2], samples[len(samples)/2:]} {
		for i, early := range half {
			for _, late := range half[i+1:] {
				slopes = append(slopes, (late.value-early.value)/(late.at-early.at).Hours())
			}
		}
		n := float64(len(half))
		variance += n * (n - 1) * (2*n + 5) / 18
	}
	lower := int(math.Floor((float64(len(slopes)) - certainty*math.Sqrt(variance)) / 2))
	if lower < 1 {
		return 0, 0, false
	}
	slices.Sort(slopes)
	return median(slopes), slopes[lower-1], true
}

// median returns the median of values, or 0 if there are none.
func median(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
