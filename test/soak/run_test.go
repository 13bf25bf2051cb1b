package main

import (
	"errors"
	"testing"
	"time"
)

func TestDiskCountsAfterTurnover(t *testing.T) {
	const never = 0
	f := func(what string, growsFor, turnover time.Duration, wantKnown, wantGrows bool) {
		t.Helper()
		var samples []sample
		for at := time.Duration(0); at < time.Hour; at += time.Minute {
			samples = append(samples, sample{at, 500 + 300*min(at, growsFor).Hours()})
		}
		r := result{run: &run{options: options{length: time.Hour}, turnover: turnover}}
		r.series = []*series{{needsTurnover: true, samples: samples}}
		err := r.err()
		if known := !errors.Is(err, errTooShort); known != wantKnown || (known && err != nil) != wantGrows {
			t.Errorf("%s: %v", what, err)
		}
	}
	f("levels that fill soon", 15*time.Minute, 10*time.Minute, true, false)
	f("levels that fill late", 44*time.Minute, 44*time.Minute, true, false)
	f("levels that never fill", time.Hour, never, false, false)
	f("a leak", time.Hour, 30*time.Minute, true, true)
}
