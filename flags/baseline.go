package flags

import (
	"math"

	"github.com/vectord/vectord/api"
)

// A guard with a baseline looks at the outcomes every second. An ordinary test of significance,
// repeated so often, would find a difference sooner or later, even between equal variants. So
// guards use limits that hold for all these tests together: a confidence sequence (Waudby-Smith,
// Arbour, Sinha, Kennedy and Ramdas, "Time-uniform central limit theory and asymptotic confidence
// sequences", 2024).
//
// Each step begins without outcomes, so that both sides are from the same time. But in a step of
// 100 percent, the baseline has no subjects any more. It is frozen: the guard keeps its outcomes of
// the step before. The limits always include the sampling error of these outcomes, however many the
// other side collects.
//
// A frozen baseline therefore stops the limits from shrinking, and after a long good run, the mean
// of the step would need a long bad run to cross them. So the guard also tests blocks of the latest
// outcomes, each of them once.

const (
	// falseAlarms is the share of steps in which a guard acts although the variants are equally
	// good. The share is up to twice as high if only one outcome in 1,000 is a failure.
	falseAlarms = 0.005

	// sharpestAt is the number of outcomes at which the guard notices the smallest differences.
	sharpestAt = 1_000

	// minCompared is the default of FlagGuard.MinOutcomes for guards with a baseline. With fewer
	// outcomes, the limits of the confidence sequence would be wrong.
	minCompared = 100

	// blockErrors is how many standard errors a block must be worse than the baseline. Chance does
	// this to one block in 10^12, so blocks add almost nothing to falseAlarms, even in years.
	blockErrors = 7

	// rounding is the relative error of a mean that is only due to floating-point sums.
	rounding = 1e-9
)

// blockSizes are the least numbers of outcomes in blocks. Small blocks show a breakdown soon, and
// large ones show small differences.
var blockSizes = [...]int{minCompared, 1_000, 10_000}

// frozen reports whether a rollout has grown to all subjects, so that baselines have none.
func frozen(info *api.FlagInfo) bool {
	return info.Step > 0 && info.Flag.Rollout.Steps[info.Step].Percent == 100
}

// keepBaselines takes the outcomes of the baselines from the guards of an earlier tally. The guards
// may have been edited since then.
func (t *tally) keepBaselines(earlier []watch) {
	for i := range t.Guards {
		for _, e := range earlier {
			if g := &t.Guards[i]; g.Metric == e.Metric && g.BaselineName == e.BaselineName {
				g.Baseline = e.Baseline
			}
		}
	}
}

// complete reports whether a block is large enough for its test.
func (w *window) complete(block int, guard *api.FlagGuard) bool {
	return w.Blocks[block].Count >= max(blockSizes[block], needed(guard))
}

// addToBlocks adds outcomes to the latest blocks. New blocks replace the complete ones.
func (w *window) addToBlocks(outcomes total, guard *api.FlagGuard) {
	if w.Blocks == nil {
		w.Blocks = make([]total, len(blockSizes))
	}
	for i := range w.Blocks {
		if w.complete(i, guard) {
			w.Blocks[i] = total{}
		}
		w.Blocks[i] = w.Blocks[i].plus(outcomes)
	}
}

// worseThan returns the outcomes of the window, or of one of its blocks, if they are worse than the
// guard allows.
func (w *window) worseThan(baseline total, guard *api.FlagGuard) (outcomes total, found bool) {
	if min(w.Count, baseline.Count) < needed(guard) {
		return total{}, false
	}
	margin := guard.Max + rounding*math.Abs(baseline.mean())
	exceeds := func(of total, errors float64) bool {
		return of.mean()-baseline.mean() > margin+errors*standardError(of, baseline, w.Blocks != nil)
	}
	for i, block := range w.Blocks {
		if w.complete(i, guard) && exceeds(block, blockErrors) {
			return block, true
		}
	}
	return w.total, exceeds(w.total, sequenceErrors(w.Count, baseline.Count))
}

// sequenceErrors returns how many standard errors between the means of a and b outcomes chance can
// explain, however often the guard looks while the outcomes grow.
func sequenceErrors(a, b int) float64 {
	// The difference of the two means varies as much as the mean of n outcomes.
	n := float64(a) * float64(b) / float64(a+b)
	log := -2 * math.Log(falseAlarms)
	mixed := n*(log+math.Log(log+1))/sharpestAt + 1
	return math.Sqrt(2 * mixed / (mixed - 1) * math.Log(math.Sqrt(mixed)/falseAlarms))
}

// standardError returns the standard error of the difference between two means, from the variance
// of all outcomes together. A frozen baseline may have far more outcomes than the other side, where
// a few rare failures would then look like proof. So each side counts with its own variance if that
// is larger. This takes up to twice the outcomes to notice a small difference.
func standardError(of, baseline total, frozen bool) float64 {
	common := of.plus(baseline).variance()
	squared := func(side total) float64 {
		if frozen {
			return max(common, side.variance()) / float64(side.Count)
		}
		return common / float64(side.Count)
	}
	return math.Sqrt(squared(of) + squared(baseline))
}
