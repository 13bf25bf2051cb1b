package recall

import (
	"errors"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/hnsw"
)

// pass is one measurement of a shard. It works in small steps and without a snapshot, in these
// phases:
//
//  1. It walks the graph for each query, and compares the results at full precision.
//  2. It scans all vectors whose codes do not prove that they are further away. After that, it
//     knows the nearest points of each query exactly.
//  3. It runs the queries with one ef after the other, until it knows the ef that is needed.
//  4. It checks whether searches for more hits find as large a share of the nearest points.
//
// Points may change in the meantime. A point is not expected among the hits if it was deleted or
// got another vector after its comparison.
//
// Only the whole collection's recall counts. So a point that one shard misses counts only as much
// as it is likely to be among the nearest points of all shards (see sharesOf).
type pass struct {
	Subject
	measurer *Measurer

	// The situation at the beginning.
	config   api.HNSWConfig
	began    time.Time
	state    State
	through  uint64 // log index
	remedies vectorindex.Remedies
	efBefore int  // that an earlier measurement has chosen, or 0
	retarget bool // the target has changed since the last pass
	outdated bool // the points have changed since the last pass

	// The situation after the last step.
	seen    State
	seenAt  time.Time // when seen has last changed
	resting bool      // seen has not changed for restTime, and only few vectors wait for the graph

	queries       []passQuery // starts with the queries of clients
	clientQueries int         // number of queries of clients
	storedQueries int         // how many of these are stored vectors; known after the scan
	// ranked is the number of queries whose nearest points are determined. The remaining queries
	// only check whether a search finds the point to which their vector belongs.
	ranked int

	// The search for the nearest points (phases 1 and 2).
	distance func(a, b []float32) float32
	walked   int          // queries whose walks are done
	compared index.Bitset // slots that these walks have found
	sieve    *hnsw.Sieve  // nil: the scan reads all vectors
	nextSlot uint32       // at which the scan continues
	slots    []uint32     // slots of the current step; kept to reuse its memory
	scanned  bool

	// The points that wait for compareBlock, and their vectors.
	block        []truePoint
	blockVectors []float32

	// The running trial (phases 3 and 4).
	trial               // its ef is 0 if no trial is running
	shares    []float64 // by rank among the nearest points of the shard
	current   tally     // results so far
	nextQuery int       // position in queries

	// The finished trials.
	tallies map[int]*tally     // by ef, for recallK hits
	many    map[trial]*tally   // for more hits
	growth  vectorindex.Growth // of ef with the number of hits; known when the pass is complete
}

// newPass begins a measurement. If it returns an error, it also returns the pass, which has
// measured nothing.
func (m *Measurer) newPass(of Subject, now time.Time) (*pass, error) {
	p := &pass{
		Subject:  of,
		measurer: m,
		config:   of.Spec.HNSW,
		began:    now,
		state:    stateOf(of.Index),
		through:  of.Shard.Through(),
		distance: of.Spec.Compare(),
		remedies: of.Index.Remedies(),
		efBefore: of.Index.Ef(),
		tallies:  map[int]*tally{},
		many:     map[trial]*tally{},
	}
	last := &of.Estimate.Last
	p.retarget = last.retargeted(&p.config)
	p.outdated = last.outdated(&p.state)

	for _, v := range of.Estimate.queries.take(queriesNeeded(of.Spec.Dim)) {
		squaredLength := -index.DistanceFunc(api.Dot)(v, v)
		p.queries = append(p.queries, passQuery{vector: v, squaredLength: squaredLength})
	}
	p.clientQueries = len(p.queries)
	if err := p.addOwnQueries(last.Count); err != nil {
		return p, err
	}

	for i := range p.queries[:p.ranked] {
		p.queries[i].top.Reset(nearestWanted(i))
	}
	return p, nil
}

// step does one step of the pass and reports whether the pass is complete.
func (p *pass) step() (done bool, err error) {
	if p.walked < p.ranked {
		return false, p.walk()
	}
	if !p.scanned {
		return false, p.scan()
	}

	if p.ef == 0 {
		if started := p.startTrial(); !started {
			return true, nil
		}
	}
	return false, p.continueTrial()
}

// errFewQueries means that the points change too fast, or that a sample of them has no vectors.
var errFewQueries = errors.New("too few queries could be measured")

// urgent reports whether the pass may take more time than usual. A pass is never urgent while
// points are still changing, because other work is more important then.
func (p *pass) urgent() bool { return p.pressing() && (p.resting || p.quiet()) }

// pressing reports whether searches may miss too much until the pass ends, because the last
// measurement does not hold for the present graph.
func (p *pass) pressing() bool {
	last := &p.Estimate.Last
	gotRemedy := last.remedies != p.remedies
	rebuilt := last.State.rebuilds != p.state.rebuilds
	pointsChanged := p.outdated || last.outdated(&p.seen)
	return !last.settled || gotRemedy || rebuilt || p.retarget || pointsChanged
}

// movingShare decides whether the points were at rest during a measurement: at most 1/movingShare
// of them may have been added or removed.
//
// A recall that is measured during a bulk load says little about later searches. During the load,
// searches find many points by scanning the vectors that wait for the graph. Besides, the true
// neighbors change while the measurement collects them.
const movingShare = 50

// quiet reports whether the points were at rest during the measurement.
func (p *pass) quiet() bool {
	now := stateOf(p.Index)
	if !p.state.settled() || !now.settled() {
		return false
	}

	fewChanged := (now.Changes-p.state.Changes)*movingShare <= now.Points
	fewIndexed := (now.Indexed-p.state.Indexed)*movingShare <= now.Indexed
	return fewChanged && fewIndexed
}

// restTime is how long the points must stay the same until a load counts as ended.
const restTime = time.Second

// overtaken reports whether the pass should be dropped, because its result would be outdated. That
// is so if the target has changed, if another graph has replaced the measured one, or if the pass
// began during a load that has ended since.
func (p *pass) overtaken(at time.Time) bool {
	now := stateOf(p.Index)
	if now != p.seen {
		p.seen = now
		p.seenAt = at
	}
	p.resting = now.settled() && at.Sub(p.seenAt) >= restTime

	newTarget := retargeted(&p.config, &p.Index.Spec().HNSW)
	rebuilt := now.rebuilds != p.state.rebuilds
	graphCaughtUp := !p.state.settled() && now.settled()
	if newTarget || rebuilt || graphCaughtUp {
		return true
	}

	loadEnded := p.resting && p.pressing() && !p.quiet()
	if !loadEnded {
		return false
	}

	// If loads come in bursts, every pass could be dropped. So drop a second one in a row only if the
	// graph has outgrown it, which cannot happen often.
	last := &p.Estimate.Last
	if last.dropped && !now.outgrew(&p.state) {
		return false
	}
	last.dropped = true
	return true
}
