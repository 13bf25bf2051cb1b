package recall

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/yield"
)

// Measurer measures one subject after the other, in one goroutine.
type Measurer struct {
	// Next chooses among the subjects that are due (see Estimate.Due). It returns the first one in
	// the order of Subject.Before.
	Next func(now time.Time) (s Subject, ok bool)
	// Searching is the number of running searches. Measurements pause for them.
	Searching    *atomic.Int64
	Stop         context.Context // ends Run
	Wake         <-chan struct{} // a value ends a rest, because a subject may have become due
	Log          *slog.Logger
	Measurements prometheus.Counter // successful ones
	Seconds      prometheus.Counter // spent measuring

	pass   *pass     // the running measurement, or nil
	looked time.Time // when the method makesWay last called Next
}

// Subject is the target of a measurement: the dense vectors of one name in one shard.
type Subject struct {
	Collection string // its name, for logs
	Spec       *vectorindex.Spec
	Index      *vectorindex.Index
	Estimate   *Estimate
	Shard      Shard
	Shards     int // number of shards that the collection's points are divided among
}

// Before reports whether s should be measured before another subject. An awaited subject comes
// first. Otherwise, the subject with the older measurement comes first.
func (s *Subject) Before(other *Subject) bool {
	if s.awaited() != other.awaited() {
		return s.awaited()
	}
	return s.Estimate.Last.Ended.Before(other.Estimate.Last.Ended)
}

// awaited reports whether the recall is unknown for another reason than replaced vectors. These do
// not count, because a busy collection could then keep all others from being measured.
func (s *Subject) awaited() bool {
	awaited, _ := s.Estimate.changed(s.Index, &s.Spec.HNSW)
	return awaited
}

// Shard has the points of a Subject. They may change during a measurement.
type Shard interface {
	// ID returns the number of the shard.
	ID() uint32
	// Through returns the log index up to which the points reflect all changes.
	Through() uint64
	// SlotsEnd returns a number that is higher than every slot in use.
	SlotsEnd() uint32
	// Point returns the point in a slot. ok is false if the slot is empty.
	Point(slot uint32) (p Point, ok bool)
	// Search searches as for a client. ok is false if points moved during the search. If ef is
	// EfOfScan, the search compares all codes instead of walking a graph. Walks do not pass the slot
	// avoid, unless it is nil.
	Search(ctx context.Context, spec *vectorindex.Spec, query []float32, avoid *uint32,
		wanted, ef int) (hits []api.Hit, ok bool, err error)
}

// Point identifies one version of a point. Version is the log index at which it was written.
type Point struct {
	ID      api.PointID
	Version uint64
}

// idleInterval is the time between two looks for something to measure.
const idleInterval = time.Second

// Between two rests, a measurement does steps for sliceTime. One search is a step and often takes
// 50 µs, but the shortest rest takes a millisecond. sliceSteps ends a slice if the clock stands
// still.
const (
	sliceTime  = time.Millisecond
	sliceSteps = 64
)

// Run measures until Stop ends.
func (m *Measurer) Run() {
	timer := time.NewTimer(idleInterval)
	defer timer.Stop()

	pause := idleInterval
	yieldMax := recallYieldMax
	for m.rest(timer, pause) && m.yieldToSearches(timer, yieldMax) {
		worked, ok := m.workSlice()
		if !ok {
			pause = service.Aligned(idleInterval)
			continue
		}
		m.Seconds.Add(worked.Seconds())

		if m.Progress().Urgent {
			pause = (urgentShare - 1) * worked
			yieldMax = recallYieldPoll
		} else {
			pause = (recallShare - 1) * worked
			yieldMax = recallYieldMax
		}
	}
}

// rest waits for a duration, or until Wake has a value. It returns false if Stop has ended.
func (m *Measurer) rest(timer *time.Timer, d time.Duration) bool {
	timer.Reset(d)
	select {
	case <-timer.C:
		return true
	case <-m.Wake:
		return true
	case <-m.Stop.Done():
		return false
	}
}

// yieldToSearches rests while searches are running, up to a timeout. It returns false if Stop has
// ended.
func (m *Measurer) yieldToSearches(timer *time.Timer, timeout time.Duration) bool {
	for yielded := time.Duration(0); yielded < timeout; yielded += recallYieldPoll {
		if m.Searching.Load() <= 0 {
			break
		}
		if !m.rest(timer, recallYieldPoll) {
			return false
		}
	}
	return true
}

// workSlice does the steps between two rests, and returns the time that they took. ok is false if
// there was nothing to do.
func (m *Measurer) workSlice() (worked time.Duration, ok bool) {
	start := time.Now()
	var pace yield.Pace
	pace.Next()
	if !m.Step(start) {
		return 0, false
	}
	worked = time.Since(start)

	for range sliceSteps - 1 {
		if m.pass == nil || worked >= sliceTime {
			break
		}
		pace.Next()
		began := time.Now()
		m.Step(start)
		worked += time.Since(began)
	}
	return worked, true
}

// Progress describes the running measurement.
type Progress struct {
	Running  bool
	Urgent   bool   // searches may miss too much until it ends
	Compared uint32 // slots that were compared with the queries
	Queries  int    // searches with the present ef
}

// Progress returns the progress of the running measurement. Only the measuring goroutine calls it.
func (m *Measurer) Progress() Progress {
	p := m.pass
	if p == nil {
		return Progress{}
	}
	return Progress{Running: true, Urgent: p.urgent(), Compared: p.nextSlot, Queries: p.nextQuery}
}

// Step does one small step of measuring. It returns false if there was nothing to do. Only one
// goroutine calls it.
func (m *Measurer) Step(now time.Time) bool {
	if m.pass == nil {
		return m.startPass(now)
	}

	p := m.pass
	done, err := p.step()
	switch {
	// Misses must not lead to a remedy if damage has caused them.
	case done && p.missesTooMuch() && p.Index.Verify(m.Stop) != nil:
		m.pass = nil
	// The collection was dropped, the node is closing, or a new pass is more useful.
	case p.Index.Stopped(), p.overtaken(now), !done && m.makesWay(now):
		m.pass = nil
	case done || err != nil:
		m.pass = nil
		m.end(p, now, err)
	}
	return true
}

// startPass begins to measure the next subject. It returns false if none is due.
func (m *Measurer) startPass(now time.Time) bool {
	subject, ok := m.Next(now)
	if !ok {
		return false
	}

	p, err := m.newPass(subject, now)
	if err != nil {
		m.end(p, now, err)
	} else {
		m.pass = p
	}
	return true
}

// missesTooMuch reports whether end may apply a remedy after this complete pass.
func (p *pass) missesTooMuch() bool { return !p.reachable() || p.Estimate.blurred.Load() >= blurredMax }

// makesWay reports whether the running measurement is a routine, and clients wait for another one.
// A routine may take minutes.
func (m *Measurer) makesWay(now time.Time) bool {
	if now.Sub(m.looked) < idleInterval {
		return false
	}
	routine := !m.pass.pressing() && !m.pass.awaited()
	if !routine {
		return false
	}

	m.looked = now
	next, ok := m.Next(now)
	return ok && next.awaited()
}

// end evaluates a measurement, which may have failed.
func (m *Measurer) end(p *pass, now time.Time, err error) {
	last := &p.Estimate.Last
	last.Ended = now
	last.took = now.Sub(p.began)
	last.Failed = err != nil
	last.dropped = false
	if err != nil {
		m.fail(p, err)
		return
	}

	last.Count++
	last.State = p.state
	last.config = p.config
	last.remedies = p.remedies
	last.settled = p.quiet()
	m.Measurements.Inc()

	if p.Estimate.blurred.Swap(0) >= blurredMax {
		p.apply(vectorindex.FinerCodes, "many searches had to be exact because the codes are too coarse")
	}
	m.tune(p)

	// This comes last, because the status may only turn green when searches use the result.
	if p.state.settled() {
		p.Estimate.covered.Store(&coverage{p.state, p.config})
	}
	p.Estimate.failure.Store(nil)
}

// tune lets searches use the result of a complete pass.
func (m *Measurer) tune(p *pass) {
	last := &p.Estimate.Last
	x := p.Index
	fixedEf := p.config.EfSearch != 0

	// If the points were not at rest, the result is no reason to lower ef.
	ef := p.choose()
	lowers := !fixedEf && ef < cmp.Or(p.efBefore, api.UncalibratedEf)
	if lowers && !last.settled {
		last.moved = true
		return
	}

	last.moved = p.outdated || ef != p.efBefore
	t := p.tallies[ef]
	p.Estimate.measured.Store(&measurement{ef: ef, ratio: t.recall(), queries: t.n()})
	if !fixedEf && !p.reachable() {
		p.remedy()
	}

	// The index saves the measurement for the next start, unless it is outdated already.
	var saved vectorindex.Measurement
	sameSettings := p.remedies == x.Remedies() && p.config == x.Spec().HNSW
	if last.settled && sameSettings && x.Configured() {
		saved = vectorindex.Measurement{Through: p.through, Vectors: int(p.state.Points), Queries: t.n(), Recall: t.recall()}
	}

	unchanged := ef == p.efBefore && p.growth == x.Growth()
	if fixedEf || unchanged {
		if saved.Queries > 0 {
			x.SetMeasured(saved)
		}
		return
	}

	m.Log.Info("changed the number of candidates that searches use",
		"collection", p.Collection, "of", x.VectorSet(),
		"ef", ef, "before", p.efBefore, "recall", t.recall(), "target", p.config.RecallTarget, "growth", p.growth)
	x.SetEf(ef, p.growth, saved)
}

// fail evaluates a measurement that has no result.
func (m *Measurer) fail(p *pass, err error) {
	m.Log.Warn("could not measure the recall of searches, they keep their settings", "collection", p.Collection,
		"of", p.Index.VectorSet(), "error", err)

	e := p.Estimate
	switch {
	case !errors.Is(err, errFewQueries):
		e.Last.moved = true // shortens the rest
		e.failure.Store(new(fmt.Errorf("measure the recall: %w", err)))
		return
	case p.Shard.Through() != p.through: // writes have disturbed the pass, so the status waits for the next one
		e.Last.moved = true
	default: // hardly any point has a vector of this name, so the status would wait forever
		e.measured.Store(nil)
		e.covered.Store(&coverage{stateOf(p.Index), p.config})
	}
	e.failure.Store(nil)
}
