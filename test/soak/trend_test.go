package main

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"
)

// TestGrowth generates series of many kinds. A leak must always be found, and nothing else may be
// taken for one.
func TestGrowth(t *testing.T) {
	const (
		runs  = 100
		every = 5 * time.Second
		level = 1000.0
	)
	f := func(what string, leaks bool, value func(random *rand.Rand, hours float64) float64) {
		t.Helper()
		alarms := 0
		for seed := range uint64(runs) {
			random := rand.New(rand.NewPCG(seed, 1))
			var s series
			for at := time.Duration(0); at < time.Hour; at += every {
				s.samples = append(s.samples, sample{at, value(random, at.Hours())})
			}
			if v := s.judge(time.Hour/2, time.Minute, 0.02); v.grows {
				alarms++
			}
		}
		if leaks && alarms < runs || !leaks && alarms > 0 {
			t.Errorf("%s: %d alarms in %d series", what, alarms, runs)
		}
	}
	noise := func(random *rand.Rand) float64 { return level * 0.02 * random.NormFloat64() }
	// saw returns the height of a tooth that grows by a third of the level, the given number of times
	// per hour.
	saw := func(hours, perHour float64) float64 { return level / 3 * math.Mod(hours*perHour, 1) }

	f("flat", false, func(*rand.Rand, float64) float64 { return level })
	f("noise", false, func(r *rand.Rand, _ float64) float64 { return level + noise(r) })
	f("short teeth", false, func(r *rand.Rand, hours float64) float64 { return level + noise(r) + saw(hours, 107) })
	f("long teeth", false, func(r *rand.Rand, hours float64) float64 { return level + noise(r) + saw(hours, 17) })
	f("peaks", false, func(r *rand.Rand, _ float64) float64 { return level + level*r.ExpFloat64() })
	for _, when := range []float64{0.625, 0.75} { // in the middle of a half, and of the whole
		f("a step", false, func(r *rand.Rand, hours float64) float64 {
			if hours > when {
				return 1.3*level + noise(r)
			}
			return level + noise(r)
		})
	}
	f("warm-up", false, func(r *rand.Rand, hours float64) float64 {
		return level*(1-math.Exp(-hours*10)) + noise(r)
	})
	f("shrinking", false, func(r *rand.Rand, hours float64) float64 { return level - 0.2*level*hours + noise(r) })

	f("a slow leak", true, func(_ *rand.Rand, hours float64) float64 { return level + 0.05*level*hours })
	f("a leak in noise", true, func(r *rand.Rand, hours float64) float64 { return level + 0.3*level*hours + noise(r) })
	f("a leak below short teeth", true, func(r *rand.Rand, hours float64) float64 {
		return level + 0.7*level*hours + noise(r) + saw(hours, 107)
	})
}

func TestGrowthNeedsSamples(t *testing.T) {
	few := []sample{{1, 1}, {2, 2}, {3, 3}}
	if _, _, ok := growth(few); ok {
		t.Error("three samples prove nothing")
	}
	if _, _, ok := growth(nil); ok {
		t.Error("no samples prove nothing")
	}
}
