package affinity

import (
	"cmp"
	"slices"
)

const (
	// spreadUsual is the mean of 1 - cosine between the descriptions of different trades with the
	// built-in model. The default margin suits this spread.
	spreadUsual = 0.8
	// spreadSamples is how many descriptions of a queue are compared to measure their spread.
	spreadSamples = 32
	// rounding makes equal descriptions alike even without a margin.
	rounding = 1e-5
)

// Tolerance says which differences between the agents of a queue do not matter.
type Tolerance struct {
	Margin float64 // the queue's similarity_margin
	// Scaled is Margin, reduced as far as the trades of the queue lie closer together than usual. To
	// some models all texts are similar, and a fixed margin would include every agent.
	Scaled float64

	parted pairs // corrections have shown that these differ
}

// toleranceOf measures how far apart the descriptions are. It leaves out those within the margin of
// each other, because a queue may have many variants of one trade.
func toleranceOf(trades []*Description, margin float64) Tolerance {
	trades = trades[:min(len(trades), spreadSamples)]
	sum, n := 0.0, 0
	for i, a := range trades {
		for _, b := range trades[:i] {
			if d := distance(a.center, b.center); d > 2*margin {
				sum, n = sum+d, n+1
			}
		}
	}
	if n == 0 {
		return Tolerance{Margin: margin, Scaled: margin}
	}
	return Tolerance{Margin: margin, Scaled: margin * min(sum/float64(n)/spreadUsual, 1)}
}

// Alike reports whether two agents do the same kind of work, as far as a task is concerned. This
// depends on their descriptions, not on their similarities to the task: for a third of all tasks,
// an agent of another trade is nearly as similar as the right one.
func (t Tolerance) Alike(a, b *Description, task []float32) bool {
	if t.parted.has(a.Trade, b.Trade) {
		return false
	}
	if t.alike(a, b) {
		return true
	}
	// An agent's own vectors are separate skills. It is enough to share the skill for this task.
	if len(a.texts)+len(b.texts) > 0 || len(a.exact)+len(b.exact) < 3 || SizeOf(a.exact) != len(task) || SizeOf(b.exact) != len(task) {
		return false
	}
	return distance(a.nearest(task), b.nearest(task)) <= 2*t.Scaled+rounding
}

// alike compares two descriptions as a whole.
func (t Tolerance) alike(a, b *Description) bool {
	if a.Trade == b.Trade {
		return true
	}
	margin := t.Scaled
	if len(a.texts) > 0 && len(b.texts) > 0 {
		margin = t.Margin // Blend has removed what all texts have in common for the model
	}
	return distance(a.center, b.center) <= 2*margin+rounding
}

// distance returns 1 - cosine for vectors of length 1, and the maximum if they cannot be compared.
func distance(a, b []float32) float64 {
	if len(a) != len(b) || len(a) == 0 {
		return 2
	}
	return 1 + float64(dotDistance(a, b))
}

func (d *Description) nearest(task []float32) []float32 {
	return slices.MinFunc(d.exact, func(a, b []float32) int { return cmp.Compare(distance(a, task), distance(b, task)) })
}
