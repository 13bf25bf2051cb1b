package recall

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/vectorindex"
)

// This file decides which trials a pass needs, and what follows from their results: an ef, its
// growth, or a remedy.

// If even the largest ef does not reach the target, a pass accepts a recall that is outOfReach
// below the best recall. More candidates would cost time and improve nothing.
const outOfReach = 0.001

// EfOfScan stands for searches that compare all codes.
const EfOfScan = -1

// choose returns the ef for future searches, after a complete pass.
//
// A new target takes effect at once. Otherwise ef is raised if the measured recall is below the
// target, or if it is close to the target and the points have changed. ef is lowered only if it is
// far too high and the points have not changed. After a change, the sampled queries may be older
// than the points.
func (p *pass) choose() int {
	if p.config.EfSearch > 0 {
		return p.config.EfSearch
	}

	needed, _ := p.neededEf()
	if p.replacedBy(needed) {
		return needed
	}
	if needed <= p.efBefore {
		return p.efBefore
	}

	target := p.config.RecallTarget
	recallMin := target
	if p.outdated {
		recallMin += marginOf(target)
	}
	if before := p.tallies[p.efBefore]; before.recall() < recallMin || !before.findsSelves(target) {
		return needed
	}
	return p.efBefore
}

// replacedBy reports whether the needed ef replaces p.efBefore, regardless of the recall that
// p.efBefore has.
func (p *pass) replacedBy(needed int) bool {
	if p.efBefore == 0 || p.retarget {
		return true
	}

	farTooHigh := needed*efTooMuch <= p.efBefore*efEnough
	return farTooHigh && !p.outdated
}

// efToMeasure returns the ef that must be measured next, or 0 if no further measurement is needed.
func (p *pass) efToMeasure() int {
	if fixed := p.config.EfSearch; fixed > 0 {
		if p.tallies[fixed] == nil {
			return fixed
		}
		return 0
	}

	needed, unmeasured := p.neededEf()
	if unmeasured != 0 {
		return unmeasured
	}

	// Measure the ef in force only if it may stay. Before a remedy, it is often the largest one,
	// whose searches are very slow.
	if p.tallies[p.efBefore] == nil && !p.replacedBy(needed) {
		return p.efBefore
	}

	// The choice of a remedy depends on the recall of a scan.
	if !p.reachable() && p.tallies[EfOfScan] == nil {
		return EfOfScan
	}
	return 0
}

// neededEf returns the smallest ef that is enough. If that is not known yet, it returns 0 and the
// ef that must be measured next.
func (p *pass) neededEf() (ef, unmeasured int) {
	ef, unmeasured = p.smallestEf(func(t *tally) bool { return t.reaches(p.config.RecallTarget) })
	if ef != 0 || unmeasured != 0 {
		return ef, unmeasured
	}

	// No ef reaches the target, so it is enough to be nearly as good as the largest one.
	best := p.tallyOfLargestEf()
	return p.smallestEf(func(t *tally) bool {
		return t.recall() >= best.recall()-outOfReach && t.lost <= best.lost
	})
}

// reachable reports whether any ef reaches the target. It may only be called after neededEf has
// returned an ef.
func (p *pass) reachable() bool {
	best := p.tallyOfLargestEf()
	return best == nil || best.reaches(p.config.RecallTarget)
}

// tallyOfLargestEf returns the tally of the last ef in efLadder, or nil if it was not measured.
func (p *pass) tallyOfLargestEf() *tally { return p.tallies[efLadder[len(efLadder)-1]] }

// smallestEf returns the smallest ef in efLadder whose tally the given function accepts. It assumes
// that a higher ef is never worse. If it needs a tally that does not exist yet, it returns 0 and
// the ef that must be measured for it. If the function accepts no tally, both results are 0.
func (p *pass) smallestEf(enough func(*tally) bool) (ef, unmeasured int) {
	low, high := 0, len(efLadder)
	for low < high {
		// Double ef until it is enough, and only then bisect, because a low ef is quick to measure.
		nextDouble := (low + efPerDouble - 1) / efPerDouble * efPerDouble
		mid := min((low+high)/2, nextDouble)

		t := p.tallies[efLadder[mid]]
		switch {
		case t == nil:
			return 0, efLadder[mid]
		case enough(t):
			high = mid
		default:
			low = mid + 1
		}
	}

	if low == len(efLadder) {
		return 0, 0
	}
	return efLadder[low], 0
}

// neededGrowth returns the least growth of ef with which searches for more hits reach the target.
// If that is not known yet, it returns what must be measured next. If no growth is enough, it
// returns the least one that finds nearly as much as the largest. It may only be called after
// efToMeasure has returned 0.
func (p *pass) neededGrowth() (growth vectorindex.Growth, unmeasured trial) {
	if p.config.EfSearch > 0 || !p.reachable() || !p.quiet() {
		return p.Index.Growth(), trial{}
	}

	ef := p.choose()
	growth = vectorindex.GrowthMin
	for _, hits := range manyHits {
		needed, unmeasured := p.neededGrowthFor(ef, hits)
		if unmeasured.ef != 0 {
			return 0, unmeasured
		}
		growth = max(growth, needed)
	}
	return growth, trial{}
}

// neededGrowthFor is neededGrowth for one number of hits.
func (p *pass) neededGrowthFor(ef, hits int) (growth vectorindex.Growth, unmeasured trial) {
	trialWith := func(g vectorindex.Growth) trial { return trial{hits: hits, ef: g.Ef(ef, hits)} }

	recallMin := p.config.RecallTarget - manySlack
	for growth = vectorindex.GrowthMin; ; growth += vectorindex.GrowthStep {
		if growth > vectorindex.GrowthMax || trialWith(growth).ef > efOfManyMax {
			// No growth is enough. Begin again, and ask for nearly as much as the largest one finds.
			largest := p.many[trialWith(growth-vectorindex.GrowthStep)]
			recallMin = largest.recall() - outOfReach
			growth = vectorindex.GrowthMin
		}

		t := p.many[trialWith(growth)]
		if t == nil {
			return 0, trialWith(growth)
		}
		if t.recall() >= recallMin {
			return growth, trial{}
		}
	}
}

// remedy applies a remedy because no ef reaches the target.
func (p *pass) remedy() {
	target := p.config.RecallTarget
	scan := p.tallies[EfOfScan]

	var next vectorindex.Remedies
	switch {
	case scan.recall() < target || !scan.findsSelves(target): // the codes are the cause, not the graph
		next = vectorindex.FinerCodes
	case p.remedies&vectorindex.MoreLinks == 0:
		next = vectorindex.MoreLinks
	default:
		next = vectorindex.ScanCodes
	}
	p.apply(next, "searches miss too much with any number of candidates",
		"recall", p.tallyOfLargestEf().recall(), "target", target)
}

// apply applies a remedy if that is possible now, and logs the reason with the given attributes.
func (p *pass) apply(remedy vectorindex.Remedies, reason string, attributes ...any) {
	x := p.Index
	codec := x.Codec()
	beingReplaced := codec == "" || x.Status().Rebuilding || p.remedies != x.Remedies()
	if beingReplaced {
		return
	}

	if remedy == vectorindex.FinerCodes && codec != api.CodecInt8 {
		if codec == api.CodecFloat32 { // the codes are exact, so too many vectors are equal
			return
		}
		if !p.Spec.Substitutes() { // the collection asks for coarser codes
			return
		}
		remedy = vectorindex.Int8Codes
	}

	log := p.measurer.Log.With("collection", p.Collection, "of", x.VectorSet(), "remedy", remedy.Names()[0])
	log.Warn(reason+", applying a remedy", attributes...)
	x.AddRemedy(remedy)
	x.Kick()
}
