package recall

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/hnsw"
	"github.com/vectord/vectord/internal/yield"
)

const (
	// A step of the scan does recallChunkWork multiplications, which take about a millisecond, but
	// compares at least recallRowsMin rows. It looks at no more than recallSlotsMax slots.
	recallChunkWork = 24 << 20
	recallRowsMin   = 16
	recallSlotsMax  = 1 << 16
	// Each query is compared with blockRows vectors at once. They stay in the processor's first
	// cache, which the queries do not fit into.
	blockRows = 8

	// A query counts as a stored vector if their squared distance is at most resemblance times its
	// squared length. If 1/storedShare of the clients' queries are stored vectors, they say too little
	// about new ones.
	resemblance = 1e-3
	storedShare = 10

	// sampleTries bounds how many random slots are tried for each vector of a sample.
	sampleTries = 20

	// If even the largest ef does not reach the target, the smallest ef is chosen whose recall is
	// at most outOfReach below that of the largest. More candidates would cost time and improve
	// nothing.
	outOfReach = 0.001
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

// A trial runs the queries with one ef, and asks for one number of hits.
type trial struct{ hits, ef int }

// passQuery is a query with the points nearest to it.
type passQuery struct {
	vector  []float32
	top     index.Top   // the nearest slots so far
	nearest []truePoint // the nearest first; set when the scan ends

	// id names the point to which the vector belongs. This point does not count as one of the nearest
	// points. id is nil for the query of a client.
	id   *api.PointID
	slot uint32 // of that point

	// For the query of a client:
	squaredLength float32
	stored        bool // it resembles the vector of a point
}

// fromClient reports whether a client has sent the query. Otherwise it is the vector of a point.
func (q *passQuery) fromClient() bool { return q.id == nil }

// belongsTo reports whether the query is the vector of the given point.
func (q *passQuery) belongsTo(id api.PointID) bool { return q.id != nil && *q.id == id }

// resembles reports whether v is the query's vector, or nearly. If a text is embedded twice, the
// last digits often differ.
func (q *passQuery) resembles(v []float32) bool {
	allowance := resemblance * q.squaredLength
	for i, x := range q.vector {
		allowance -= (x - v[i]) * (x - v[i])
		if allowance < 0 {
			return false
		}
	}
	return true
}

// truePoint is a point that was compared with the queries at full precision.
type truePoint struct {
	slot  uint32
	id    api.PointID
	score float32
}

// tally counts what the queries of a trial have found. Queries of clients are counted separately
// from vectors of the collection that serve as queries, because each kind reveals misses that the
// other does not.
type tally struct {
	asked  recallSum // of the queries of clients
	own    recallSum // of the vectors of the collection
	selves int       // searches for a point by its own vector
	lost   int       // how many of these did not find it
	nodes  int       // of the graph
}

// n returns the number of queries whose recall was counted.
func (t *tally) n() int { return t.asked.n + t.own.n }

// recall returns the recall of client queries or of own vectors, whichever is lower.
func (t *tally) recall() float64 { return min(t.asked.mean(), t.own.mean()) }

// reaches reports whether the recall of all queries can be assumed to reach the target, and whether
// nearly every point can be found.
func (t *tally) reaches(target float64) bool { return t.hasRecall(target) && t.findsSelves(target) }

// hasRecall reports whether the recall of all queries can be assumed to reach the target.
func (t *tally) hasRecall(target float64) bool {
	return t.asked.reaches(target) && t.own.reaches(target)
}

// findsSelves reports whether hardly any points are lost: at most one in a thousand at the usual
// target, and up to one in a hundred in a very large graph. Long vectors have a smaller
// sample, of which as many may be lost. Otherwise one or two unlucky points would decide the ef.
func (t *tally) findsSelves(target float64) bool {
	slack := min(max(float64(t.nodes)/lostNodes, 1), lostSlackMax)
	fullSample := min(t.nodes, selfSample)
	searches := max(t.selves, fullSample)
	lostMax := slack * float64(searches) * (1 - target) / lostShare
	return float64(t.lost) <= lostMax
}

// A point is lost if a search for its own vector does not find it. The share of lost points may be
// at most 1/lostShare of the share of neighbors that searches may miss.
//
// Beyond lostNodes, that share grows with the graph, up to lostSlackMax times. In so large a graph,
// no ef may find the last few points, and the remedies would cost far more than these are worth.
// Searches of clients find them all the same, because they also start at the query's own code.
const (
	lostShare    = 50
	lostNodes    = 1_000_000
	lostSlackMax = 10
)

// recallSum accumulates the recall of queries.
type recallSum struct {
	n            int
	sum, squares float64
}

func (s *recallSum) add(ratio float64) {
	s.n++
	s.sum += ratio
	s.squares += ratio * ratio
}

// mean returns the mean recall, or 1 without queries.
func (s *recallSum) mean() float64 {
	if s.n == 0 {
		return 1
	}
	return s.sum / float64(s.n)
}

// reaches reports whether the sample shows that the recall of all queries reaches the target (see
// recallMargin). An empty sample reaches every target.
func (s *recallSum) reaches(target float64) bool {
	if s.n == 0 {
		return true
	}

	mean := s.mean()
	variance := max(s.squares/float64(s.n)-mean*mean, 0)
	standardError := math.Sqrt(variance / float64(max(s.n-1, 1)))

	hasMargin := mean >= target+marginOf(target)
	isSignificant := mean-recallDeviations*standardError >= target
	return hasMargin && isSignificant
}

// marginOf returns recallMargin, or less if the target is so high that the margin would require
// nearly perfect recall.
func marginOf(target float64) float64 { return min(recallMargin, (1-target)/4) }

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

// addOwnQueries adds queries that are vectors of the shard itself, and sets p.ranked.
func (p *pass) addOwnQueries(seed uint64) error {
	ownRanked := sampleSize(p.Spec.Dim)
	if p.clientQueries > 0 {
		ownRanked = min(ownRanked, recallQueriesMin)
	}
	selves := min(selfSample, sampleBytesMax/(4*p.Spec.Dim))

	rng := rand.New(rand.NewPCG(uint64(p.Shard.ID()), seed))
	points := p.samplePoints(rng, max(ownRanked, selves))
	slots := slices.Sorted(maps.Keys(points))

	var pace yield.Pace
	err := p.Index.Stored(slots, func(slot uint32, v []float32) error {
		pace.Next()
		if now, ok := p.Shard.Point(slot); ok && now == points[slot] {
			p.queries = append(p.queries, passQuery{vector: slices.Clone(v), slot: slot, id: &now.ID})
		}
		return nil
	})
	if err != nil {
		return err
	}

	own := p.queries[p.clientQueries:]
	if len(own) == 0 {
		return errFewQueries
	}

	// Shuffle, because the vectors were read in the order of their slots.
	rng.Shuffle(len(own), func(i, j int) { own[i], own[j] = own[j], own[i] })
	p.ranked = min(p.clientQueries+ownRanked, len(p.queries))
	return nil
}

// samplePoints returns up to size random points, by their slots.
func (p *pass) samplePoints(rng *rand.Rand, size int) map[uint32]Point {
	slotsEnd := p.Shard.SlotsEnd()
	if slotsEnd == 0 {
		return nil
	}

	points := map[uint32]Point{}
	for range size * sampleTries {
		slot := rng.Uint32N(slotsEnd)
		if point, ok := p.Shard.Point(slot); ok {
			points[slot] = point
		}
		if len(points) == size {
			break
		}
	}
	return points
}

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

// errFewQueries means that the points change too fast, or that a sample of them has no vectors.
var errFewQueries = errors.New("too few queries could be measured")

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

// startTrial starts the trial whose result is needed next. If the pass needs no further trial, it
// sets p.growth and returns false.
func (p *pass) startTrial() bool {
	p.trial = trial{hits: recallK, ef: p.efToMeasure()}
	if p.ef == 0 {
		p.growth, p.trial = p.neededGrowth()
	}
	if p.ef == 0 {
		return false
	}

	p.current = tally{nodes: p.state.Indexed}
	p.nextQuery = 0
	p.shares = sharesOf(p.Shards, p.hits)
	return true
}

// continueTrial runs the next query of the trial. After the last one, it stores the tally.
func (p *pass) continueTrial() error {
	stride := 1
	end := len(p.queries)
	if p.hits > recallK { // only some queries have so many nearest points, see nearestWanted
		stride = manyShare
		end = p.ranked
	}

	if err := p.search(&p.queries[p.nextQuery]); err != nil {
		return err
	}
	p.nextQuery += stride
	if p.nextQuery < end && !p.ruledOut() {
		return nil
	}

	// At least half of the ranked queries must have counted.
	expected := (p.ranked + stride - 1) / stride
	if p.current.n() < (expected+1)/2 {
		return fmt.Errorf("%w: %d of %d", errFewQueries, p.current.n(), expected)
	}

	complete := p.current
	if p.hits > recallK {
		p.many[p.trial] = &complete
	} else {
		p.tallies[p.ef] = &complete
	}
	p.ef = 0
	return nil
}

// ruledOut reports whether the recall of the running trial is already known to be too low. The
// remaining queries would only count lost points, so they can be skipped.
func (p *pass) ruledOut() bool {
	if p.nextQuery < p.ranked {
		return false
	}
	if p.ef == EfOfScan || p.ef == p.efInForce() { // their lost points decide what happens next
		return false
	}
	return !p.current.hasRecall(p.config.RecallTarget)
}

// efInForce returns the ef that an earlier measurement or the collection has set, or 0.
func (p *pass) efInForce() int { return cmp.Or(p.config.EfSearch, p.efBefore) }

// walk searches the graph for the next query, and compares all queries with the vectors that it
// finds. After the last walk, it makes the sieve.
func (p *pass) walk() error {
	k := 1 + nearestWanted(p.walked) // a query's own point does not count
	found, _, err := p.Index.Candidates(p.measurer.Stop, nil, vectorindex.Query{
		Vector:  p.queries[p.walked].vector,
		Wanted:  k,
		K:       k,
		Asked:   true,
		Ef:      max(k, api.UncalibratedEf),
		Indexed: true,
		Probe:   true,
	})
	if err != nil {
		return err
	}

	p.slots = p.slots[:0]
	for _, n := range found {
		if !p.compared.Contains(n.Slot) {
			p.compared = p.compared.Set(n.Slot)
			p.slots = append(p.slots, n.Slot)
		}
	}
	if err := p.compare(p.slots); err != nil {
		return err
	}

	p.walked++
	if p.walked == p.ranked {
		p.sieve = p.newSieve()
	}
	return nil
}

// nearestWanted returns how many nearest points of the i-th query are determined.
func nearestWanted(i int) int {
	if i%manyShare == 0 {
		return recallMany
	}
	return recallK
}

// newSieve returns a sieve that keeps the vectors that may be nearer to a query than those found so
// far, or nil.
func (p *pass) newSieve() *hnsw.Sieve {
	if p.Spec.Distance == api.Dot && p.clientQueries > 0 {
		return nil // a stored vector that resembles a query need not be near it
	}
	sieve := p.Index.NewSieve()
	if sieve == nil {
		return nil
	}

	for i := range p.ranked {
		q := &p.queries[i]
		worst := q.top.Worst().Distance
		finite := math.Abs(float64(worst)) < math.MaxFloat32 // false for NaN too
		if !finite {
			return nil
		}
		sieve.Add(q.vector, worst)
	}
	return sieve
}

// scan compares the queries with the next vectors. After the last ones, it ranks the results.
func (p *pass) scan() error {
	rowsMax := max(recallRowsMin, recallChunkWork/(p.ranked*p.Spec.Dim))
	slotsEnd := p.Shard.SlotsEnd()
	stepEnd := min(slotsEnd, p.nextSlot+recallSlotsMax)

	p.slots = p.slots[:0]
	for p.nextSlot < stepEnd {
		slot := p.nextSlot
		p.nextSlot++
		if _, ok := p.Shard.Point(slot); ok && !p.compared.Contains(slot) {
			p.slots = append(p.slots, slot)
		}
		if len(p.slots) == rowsMax {
			break
		}
	}
	if p.sieve != nil {
		p.slots = p.sieve.Keep(p.slots)
	}
	if err := p.compare(p.slots); err != nil {
		return err
	}

	if p.nextSlot < slotsEnd {
		return nil
	}
	p.scanned = true
	return p.rank()
}

// compare compares the queries with the full vectors in the given slots.
func (p *pass) compare(slots []uint32) error {
	var pace yield.Pace
	err := p.Index.Stored(slots, func(slot uint32, v []float32) error {
		pace.Next()
		point, ok := p.Shard.Point(slot)
		if !ok {
			return nil
		}

		p.block = append(p.block, truePoint{slot: slot, id: point.ID})
		p.blockVectors = append(p.blockVectors, v...)
		if len(p.block) == blockRows {
			p.compareBlock()
		}
		return nil
	})
	p.compareBlock()
	return err
}

// compareBlock compares the queries with the points in p.block, and empties it.
func (p *pass) compareBlock() {
	dim := p.Spec.Dim
	var distances [blockRows]float32
	for i := range p.queries[:p.ranked] {
		q := &p.queries[i]
		index.Scan(p.Spec.Distance, distances[:], q.vector, p.blockVectors)
		worst := q.top.Worst().Distance

		for row := range p.block {
			point := &p.block[row]
			v := p.blockVectors[row*dim:][:dim]
			if q.fromClient() && !q.stored && q.resembles(v) {
				q.stored = true
				p.storedQueries++
			}

			// Scan may round differently than a search does, or overflow. So it only preselects.
			far := distances[row] > worst && distances[row] < math.MaxFloat32
			if !far && !q.belongsTo(point.id) {
				q.top.Offer(index.Neighbor{Slot: point.slot, Distance: p.distance(q.vector, v)})
			}
		}
	}

	p.block = p.block[:0]
	p.blockVectors = p.blockVectors[:0]
}

// rank stores the nearest points of each query.
func (p *pass) rank() error {
	var sorted []index.Neighbor
	var pace yield.Pace
	for i := range p.queries[:p.ranked] {
		pace.Next()
		q := &p.queries[i]
		sorted = q.top.AppendSorted(sorted[:0])

		for _, n := range sorted {
			point, ok, err := p.comparedPoint(q, n)
			if err != nil {
				return err
			}
			if ok {
				q.nearest = append(q.nearest, truePoint{slot: n.Slot, id: point.ID, score: p.score(n.Distance)})
			}
		}
	}
	return nil
}

// score returns the score that a search gives to a hit at a distance.
func (p *pass) score(distance float32) float32 {
	return api.Finite(float64(index.Score(p.Spec.Distance, distance)))
}

// comparedPoint returns the point of a neighbor, if its slot still has the vector that was
// compared.
func (p *pass) comparedPoint(q *passQuery, n index.Neighbor) (point Point, ok bool, err error) {
	point, ok = p.Shard.Point(n.Slot)
	if !ok || point.Version <= p.through {
		return point, ok, nil
	}

	// The point has a newer version, but perhaps only its payload has changed.
	sameVector := false
	err = p.Index.Stored([]uint32{n.Slot}, func(_ uint32, v []float32) error {
		sameVector = p.distance(q.vector, v) == n.Distance
		return nil
	})
	return point, sameVector, err
}

// search runs one query as for a client, and counts what it finds.
func (p *pass) search(q *passQuery) error {
	if !q.fromClient() && p.hits == recallK {
		if err := p.searchSelf(q); err != nil {
			return err
		}
	}
	if len(q.nearest) == 0 {
		return nil
	}

	hits, ok, err := p.searchOthers(q)
	if err != nil {
		return err
	}
	if !ok { // points have moved, and the other queries are enough
		return nil
	}

	var expected, missed float64 // sums of shares
	for rank, n := range q.nearest[:min(p.hits, len(q.nearest))] {
		if !p.stillHas(n.slot, n.id) {
			continue
		}
		expected += p.shares[rank]
		if p.misses(n, hits) {
			missed += p.shares[rank]
		}
	}
	if expected == 0 {
		return nil
	}

	recall := 1 - missed/expected
	if q.fromClient() {
		p.current.asked.add(recall)
	} else {
		p.current.own.add(recall)
	}
	return nil
}

// searchOthers returns the hits of a query, without the point to which its vector belongs. ok is
// false if points moved during the search.
func (p *pass) searchOthers(q *passQuery) (hits []api.Hit, ok bool, err error) {
	if q.fromClient() {
		return p.Shard.Search(p.measurer.Stop, p.Spec, q.vector, nil, p.hits, p.ef)
	}

	// If the queries of clients are missing or too easy, this vector stands for a new query. Search
	// as if its point did not exist. Otherwise the walk passes its node, which has links to its
	// neighbors, and finds much more.
	var avoid *uint32
	if p.storedQueries*storedShare >= p.clientQueries {
		avoid = &q.slot
	}

	wanted := p.hits + 1 // one hit may be the point itself
	hits, ok, err = p.Shard.Search(p.measurer.Stop, p.Spec, q.vector, avoid, wanted, p.ef)
	if !ok || err != nil {
		return nil, ok, err
	}
	hits = slices.DeleteFunc(hits, func(h api.Hit) bool { return q.belongsTo(h.ID) })
	return hits[:min(len(hits), p.hits)], true, nil
}

// stillHas reports whether a slot still has the point with the given id.
func (p *pass) stillHas(slot uint32, id api.PointID) bool {
	point, ok := p.Shard.Point(slot)
	return ok && point.ID == id
}

// sharesOf returns, for each of the k nearest points of a shard, how likely it is among the k
// nearest points of the whole collection. Each of the latter is in this shard with the same
// probability, because points are divided by the hashes of their ids. So the number of them in this
// shard has a binomial distribution, and the point with rank i is among them if there are more than
// i.
func sharesOf(shards, k int) []float64 {
	here := 1 / float64(shards) // the probability that a point is in this shard
	atMost := 0.0               // the probability that at most i of the k points are
	ways := 1.0                 // to choose i of k points

	shares := make([]float64, k)
	for i := range shares {
		atMost += ways * math.Pow(here, float64(i)) * math.Pow(1-here, float64(k-i))
		shares[i] = max(1-atMost, 0)
		ways *= float64(k-i) / float64(i+1)
	}
	return shares
}

// searchSelf searches for a point by its own vector, and counts it as lost if it is not found. A
// point is not lost if it has changed in the meantime, or if enough other points are nearer to its
// own vector. The latter is possible with the dot product.
func (p *pass) searchSelf(q *passQuery) error {
	hits, ok, err := p.Shard.Search(p.measurer.Stop, p.Spec, q.vector, nil, p.hits, p.ef)
	if !ok || err != nil {
		return err
	}

	p.current.selves++
	found := slices.ContainsFunc(hits, func(h api.Hit) bool { return q.belongsTo(h.ID) })
	if found || !p.stillHas(q.slot, *q.id) {
		return nil
	}

	ownScore := p.score(p.distance(q.vector, q.vector))
	if len(hits) == 0 || p.Spec.Distance.Nearer(ownScore, hits[len(hits)-1].Score) {
		p.current.lost++
	}
	return nil
}

// misses reports whether a near point should be among the hits but is not. The point may be absent
// if enough other points are at least as near.
func (p *pass) misses(n truePoint, hits []api.Hit) bool {
	crowdedOut := len(hits) == p.hits && !p.Spec.Distance.Nearer(n.score, hits[p.hits-1].Score)
	if crowdedOut {
		return false
	}
	return !slices.ContainsFunc(hits, func(h api.Hit) bool { return h.ID == n.id })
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

// EfOfScan stands for searches that compare all codes.
const EfOfScan = -1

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
