// Package recall keeps the recall of searches at the target of their collection.
//
// A Measurer measures the shards of a node one after the other. For a sample of queries it finds
// the nearest points by comparing all vectors. Then it searches for them as clients do, and chooses
// the number of candidates (ef) that is needed. The type pass describes one such measurement. Each
// replica chooses its own ef, which is not in the log.
//
// Measuring takes at most 1/recallShare of one core, in steps of about a millisecond, and less
// while searches are running. Urgent measurements may take more if the node is idle.
package recall

import (
	"cmp"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/vectorindex"
)

const (
	// recallK is the number of nearest neighbors that a search should find. Recall is the share
	// that it finds.
	recallK = vectorindex.MeasuredHits
	// recallMany is the largest number of hits with which the growth of ef is measured. Every
	// manyShare-th query is enough for that. Their recall may be manySlack below the target, because
	// chance must not raise the growth: for most data, the least one is right.
	recallMany = 100
	manyShare  = 4
	manySlack  = 0.01
	// efOfManyMax is the largest ef that such a measurement tries.
	efOfManyMax = 8192

	// recallSample is the number of queries in a measurement. If the mean recall is near 0.95, the
	// recall of single queries has a standard deviation of about 0.12. The mean of 300 queries then
	// has a standard error of 0.007.
	recallSample = 300
	// selfSample is the number of searches that look for a point by its own vector. At the usual
	// recall target, at most two of these searches may miss their point.
	selfSample = 2000
	// recallQueriesMin is the number of client queries that are enough for a measurement. If there are
	// fewer, vectors of the collection serve as further queries.
	recallQueriesMin = 100
	// New points may be quite different from older ones, for example about a new topic. If
	// 1/renewedShare of the points are new since the last measurement, the shard is measured again.
	renewedShare = 5
	// recallVectorsMin is the smallest graph whose recall is measured. Searches of smaller graphs
	// compare nearly all vectors.
	recallVectorsMin = 1000
	// A graph gets finer codes if blurredMax searches since the last measurement had to become exact.
	blurredMax = 300

	// An ef reaches a target if the mean recall of the sample is at least recallMargin above the
	// target, and is still not below the target after subtracting recallDeviations standard
	// deviations of the mean. Then the recall of all queries reaches the target in 19 of 20 cases.
	recallMargin     = 0.005
	recallDeviations = 1.645

	// efPerDouble is the number of steps in efLadder from an ef to its double.
	efPerDouble = 6

	// An ef is only lowered if it is at least efTooMuch/efEnough times as high as needed. A smaller
	// step might be undone by the next sample.
	efTooMuch, efEnough = 3, 2

	// If the points of a shard do not change, the shard is measured again with newer queries after
	// a rest. The rest is recallRest times as long as the last measurement took, and at least
	// recallRestMin. If the last measurement found changed points or chose another ef, the rest is
	// only recallRestMin, because the clients' queries may soon change as well.
	recallRest    = 20
	recallRestMin = 30 * time.Second

	recallShare = 10 // after each step, rest nine times as long as the step took
	urgentShare = 2  // after a step of an urgent measurement, rest only as long as the step took
	// recallYieldMax is how much longer each rest may last while searches are running.
	recallYieldMax   = 20 * time.Millisecond
	recallYieldPoll  = time.Millisecond
	sampleBytesMax   = 4 << 20  // bytes of queries kept per shard
	samplesBytesMax  = 16 << 20 // bytes of queries kept for all shards together
	settledWaitShare = 10       // a graph has settled if the waiting vectors are at most 1/settledWaitShare of those in it
)

// manyHits are the numbers of hits with which the growth of ef is measured. recallMany alone is not
// enough: a search for so many hits may compare all codes instead of walking the graph. Its recall
// then does not show how much ef must grow for fewer hits.
var manyHits = [...]int{2 * recallK, 3 * recallK, recallMany}

// efLadder contains the values that ef can take, in ascending order.
var efLadder = func() (ladder []int) {
	for i := 0; ; i++ {
		ef := int(math.Round(vectorindex.EfMin * math.Pow(2, float64(i)/efPerDouble)))
		ladder = append(ladder, ef)
		if ef >= vectorindex.EfMax {
			return ladder
		}
	}
}()

// Estimate stores the recall of searches among the vectors of one name in one shard, as last
// measured. It also stores a sample of the clients' queries for the next measurement.
type Estimate struct {
	Last Last // only the measuring goroutine uses it

	measured atomic.Pointer[measurement] // the last one; nil if there is none
	// covered describes the last measurement with few vectors waiting. It is nil if there was none.
	covered atomic.Pointer[coverage]
	failure atomic.Pointer[error] // see Err
	queries querySample
	blurred atomic.Int64 // calls of NoteBlurred since the last measurement
}

// coverage is the state and the settings for which a measurement holds.
type coverage struct {
	State
	config api.HNSWConfig
}

// measurement is the recall that was measured at an ef.
type measurement struct {
	ef      int
	ratio   float64
	queries int
}

// Last describes the last measurement, to decide when the next one is due.
type Last struct {
	Ended   time.Time // zero before the first measurement since the start
	Failed  bool
	took    time.Duration
	dropped bool // since then, a measurement was dropped at the end of a load
	moved   bool // the measurement found changed points or chose another ef
	// The following fields describe the last successful measurement.
	Count    uint64 // measurements so far
	State    State
	config   api.HNSWConfig
	remedies vectorindex.Remedies
	settled  bool // the points were at rest during the measurement, see pass.quiet
}

// State counts the vectors of an index.
type State struct {
	Changes int64 // vectors added or removed so far; a moved vector counts as both
	Points  int64
	Indexed int
	Waiting int // for the graph

	rebuilds int64 // see vectorindex.Index.Rebuilds
}

func stateOf(x *vectorindex.Index) State {
	s := State{Indexed: x.Indexed(), Waiting: x.Waiting(), rebuilds: x.Rebuilds()}
	s.Points = int64(s.Indexed + s.Waiting)
	s.Changes = s.Points + 2*int64(x.Removals())
	return s
}

// added returns how many vectors were added so far, even if they were removed again.
func (s *State) added() int64 { return (s.Changes + s.Points) / 2 }

// outgrew reports whether the graph has grown by 1/renewedShare since an earlier state.
func (s *State) outgrew(earlier *State) bool {
	return s.Indexed >= earlier.Indexed+earlier.Indexed/renewedShare
}

// settled reports whether only few vectors wait for the graph.
func (s *State) settled() bool { return s.Waiting*settledWaitShare <= s.Indexed }

// measurable reports whether a measurement is of use. Otherwise searches compare most of the points
// anyway.
func (s *State) measurable() bool { return s.Indexed >= recallVectorsMin && s.Waiting <= s.Indexed }

// Restore makes the measurement that an index has saved the last one, so that a start is no reason
// to measure again. The caller has just loaded the index, and no other goroutine uses e yet. kept
// returns how many of the index's vectors were written up to a log index.
func (e *Estimate) Restore(x *vectorindex.Index, config *api.HNSWConfig, kept func(through uint64) int) {
	saved := x.Measured()
	if saved.Queries == 0 || x.Codec() == "" { // without its checkpoint, the index builds another graph
		return
	}
	// The index counts removals from its start, so the earlier ones count backwards.
	removed := max(saved.Vectors-kept(saved.Through), 0)
	state := State{Changes: int64(saved.Vectors - 2*removed), Points: int64(saved.Vectors), Indexed: saved.Vectors}
	e.Last = Last{Count: 1, State: state, config: *config, remedies: x.Remedies(), settled: true}
	e.covered.Store(&coverage{state, *config})
	e.measured.Store(&measurement{ef: x.EfFor(config, recallK), ratio: saved.Recall, queries: saved.Queries})
}

// Offer adds the query of a client to the sample, or ignores it. total counts the bytes of all
// samples.
func (e *Estimate) Offer(query []float32, total *atomic.Int64) { e.queries.offer(query, total) }

// NoteBlurred counts a search that became exact because codes could not rank its candidates.
func (e *Estimate) NoteBlurred() { e.blurred.Add(1) }

// Close drops the sample for good.
func (e *Estimate) Close(total *atomic.Int64) { e.queries.close(total) }

// RecallState returns what clients see of the recall of an index.
func (e *Estimate) RecallState(x *vectorindex.Index, config *api.HNSWConfig) api.RecallState {
	r := api.RecallState{Ef: x.EfFor(config, recallK), Remedies: x.Remedies().Names(),
		CodesOnDisk: x.Status().CodesOnDisk}
	if m := e.measured.Load(); m != nil && m.ef == r.Ef {
		r.Ratio, r.Queries = &m.ratio, m.queries
	}
	return r
}

// Err returns the error of the last measurement, if it could not read or search the points and will
// be retried. Any goroutine may call it.
func (e *Estimate) Err(x *vectorindex.Index) error {
	if err := e.failure.Load(); err != nil && new(stateOf(x)).measurable() {
		return *err
	}
	return nil
}

// Unknown reports whether the recall of a graph is not known: it was never measured, or since then
// it was built again, has grown by 1/renewedShare, has got another target, or half of its vectors
// were replaced. Unknown is false while many vectors wait for the graph, which may be for good if
// indexing is off. Any goroutine may call it.
func (e *Estimate) Unknown(x *vectorindex.Index, config *api.HNSWConfig) bool {
	awaited, renewed := e.changed(x, config)
	return awaited || renewed
}

// changed returns the reasons for Unknown. awaited means that the graph was never measured, has
// outgrown its measurement, or has another target.
func (e *Estimate) changed(x *vectorindex.Index, config *api.HNSWConfig) (awaited, renewed bool) {
	state := stateOf(x)
	if config.EfSearch > 0 || state.Indexed < recallVectorsMin || !state.settled() || x.Remedies()&vectorindex.ScanCodes != 0 {
		return false, false
	}
	covered := cmp.Or(e.covered.Load(), new(coverage))
	return state.outgrew(&covered.State) || retargeted(&covered.config, config),
		2*(state.added()-covered.added()) >= state.Points || state.rebuilds != covered.rebuilds && x.Configured()
}

// Merge merges the states of the shards of a collection.
func Merge(shards []api.RecallState) (r api.RecallState) {
	sum := 0.0
	for i := range shards {
		of := &shards[i]
		r.Ef = max(r.Ef, of.Ef)
		if r.CodesOnDisk == "" || of.CodesOnDisk == api.OnDiskForMemory {
			r.CodesOnDisk = of.CodesOnDisk
		}
		for _, name := range of.Remedies {
			if !slices.Contains(r.Remedies, name) {
				r.Remedies = append(r.Remedies, name)
			}
		}
		if of.Ratio != nil {
			r.Queries += of.Queries
			sum += *of.Ratio * float64(of.Queries)
		}
	}
	if r.Queries > 0 {
		r.Ratio = new(sum / float64(r.Queries))
	}
	return r
}

// Due reports whether it is time to measure the recall of an index.
func (e *Estimate) Due(x *vectorindex.Index, spec *vectorindex.Spec, now time.Time) bool {
	state, last := stateOf(x), &e.Last
	rest := recallRestMin
	if !last.moved {
		rest = max(rest, recallRest*last.took)
	}
	rested := now.Sub(last.Ended) >= rest
	switch {
	case !state.measurable():
		return false
	case x.Unattended(now):
		return false // the result would be outdated before a search uses it
	case last.Failed:
		return rested
	case last.Count == 0:
		return true
	case last.remedies != x.Remedies():
		return x.Configured()
	case last.State.rebuilds != state.rebuilds && x.Configured(): // the new graph may miss more or less
		return true
	case last.retargeted(&spec.HNSW):
		return true
	case !last.settled && state.settled():
		return true
	case last.outdated(&state), e.blurred.Load() >= blurredMax:
		return true
	}
	return rested && e.queries.fresh.Load() >= uint64(queriesNeeded(spec.Dim))
}

// retargeted reports whether the target has changed since the last measurement.
func (l *Last) retargeted(now *api.HNSWConfig) bool { return l.Count > 0 && retargeted(&l.config, now) }

// retargeted reports whether two settings differ in the recall target or the fixed ef.
func retargeted(before, now *api.HNSWConfig) bool {
	return now.RecallTarget != before.RecallTarget || now.EfSearch != before.EfSearch
}

// outdated reports whether the points have changed a lot since the last measurement. That is so if
// at least 1/renewedShare of them were added or removed, or if the graph has grown by that share.
func (l *Last) outdated(now *State) bool {
	return now.Changes-l.State.Changes >= max(now.Points/renewedShare, 1) || now.outgrew(&l.State)
}

// queriesNeeded returns how many queries of clients are enough for a measurement.
func queriesNeeded(dim int) int { return min(recallQueriesMin, sampleSize(dim)) }

// sampleSize returns the number of queries in a measurement.
func sampleSize(dim int) int { return max(1, min(recallSample, sampleBytesMax/(4*dim))) }
