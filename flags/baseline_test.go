package flags

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/vectord/vectord/api"
)

var strictGuard = &api.FlagGuard{Baseline: "old"}

// acts reports whether a guard without a margin finds the window worse than the baseline.
func acts(w *window, baseline total) bool {
	_, found := w.worseThan(baseline, strictGuard)
	return found
}

// alarms returns how many of 300 rollouts a guard ends, and after how many outcomes on average. The
// variants fail with the given probabilities, and a tenth of the tasks goes to the new one. The
// guard looks after every 10 tasks, up to 20,000.
func alarms(baseline, changed float64) (share, after float64) {
	const rollouts = 300
	rng := rand.New(rand.NewPCG(1, 2))
	ended := 0
	for range rollouts {
		var w window
		var old total
		for n := 1; n <= 20_000; n++ {
			side, probability := &old, baseline
			if rng.IntN(10) == 0 {
				side, probability = &w.total, changed
			}
			side.Count++
			if rng.Float64() < probability {
				side.Sum++
				side.Squares++
			}
			if n%10 == 0 && acts(&w, old) {
				ended++
				after += float64(n)
				break
			}
		}
	}
	return float64(ended) / rollouts, after / max(float64(ended), 1)
}

// TestWorse checks that a guard with a baseline acts if the new variant is worse, and nearly never
// if it is not, however often the guard looks.
func TestWorse(t *testing.T) {
	f := func(baseline, changed, least, most float64) {
		t.Helper()
		share, after := alarms(baseline, changed)
		t.Logf("failures of %g %% and %g %%: %.1f %% of the rollouts end, on average after %.0f tasks", 100*baseline, 100*changed, 100*share, after)
		if share < least || share > most {
			t.Errorf("want %g to %g %%", 100*least, 100*most)
		}
	}
	f(0.001, 0.001, 0, 2*falseAlarms)
	f(0.02, 0.02, 0, falseAlarms)
	f(0.5, 0.5, 0, falseAlarms)
	f(0.05, 0.02, 0, 0)
	f(0.02, 0.05, 1, 1)
	f(0.02, 0.5, 1, 1)
}

// TestFrozenBaseline compares a long run of an equally good variant with few outcomes of the
// baseline, or with many. Neither their sampling error nor the many blocks may end the rollout.
func TestFrozenBaseline(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	f := func(name string, baselineOutcomes int, outcome func() float64) {
		t.Helper()
		draw := func(n int) (sum total) {
			for range n {
				x := outcome()
				sum = sum.plus(total{1, x, x * x})
			}
			return sum
		}
		const rollouts = 50
		ended := 0
		for range rollouts {
			var w window
			baseline := draw(baselineOutcomes)
			for w.Count < 30_000 && !acts(&w, baseline) {
				outcomes := draw(50)
				w.total = w.plus(outcomes)
				w.addToBlocks(outcomes, strictGuard)
			}
			if w.Count < 30_000 {
				ended++
			}
		}
		if ended > 0 {
			t.Errorf("%s: %d of %d rollouts end", name, ended, rollouts)
		}
	}
	failing := func(probability float64) func() float64 {
		return func() float64 { return math.Floor(rng.Float64() + probability) }
	}
	f("small baseline", 100, failing(0.1))
	f("rare failures", 20_000, failing(0.001))
	f("durations", 100, rng.ExpFloat64)
	f("constant", 100, func() float64 { return 0.1 })
}
