package recall

import (
	"cmp"
	"errors"
	"fmt"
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

// pass is one measurement of a shard. First it finds the nearest points of each query exactly: it
// compares the results of a walk at full precision, and then all vectors that their codes do not
// prove to be further away. It does this in small steps and without a snapshot. Then
// it runs the queries with one ef after the other. In the end it checks whether searches for more
// hits find as large a share of them.
//
// Points may change in the meantime. A point is not expected among the hits if it was deleted or
// got another vector after its comparison.
//
// Only the whole collection's recall counts. So a point that one shard misses counts
// only as much as it is likely to be among the nearest points of all shards (see shares).
type pass struct {
	Subject
	measurer *Measurer
	config   api.HNSWConfig
	began    time.Time
	state    State     // at the beginning
	seen     State     // after the last step
	seenAt   time.Time // when it has last changed
	resting  bool      // it has not changed for restTime, and only few vectors wait for the graph
	through  uint64    // log index at the beginning
	remedies vectorindex.Remedies
	efBefore int  // that an earlier measurement has chosen, or 0
	retarget bool // the target has changed since the last pass
	outdated bool // the points have changed since the last pass

	queries []passQuery // starts with the queries of clients
	asked   int         // number of queries of clients
	stored  int         // how many of these are stored vectors; known after the scan
	// ranked is the number of queries whose nearest points are determined. The remaining queries
	// only check whether a search finds the point to which their vector belongs.
	ranked   int
	distance func(a, b []float32) float32
	walked   int          // queries whose walks are done
	compared index.Bitset // slots that these walks have found
	sieve    *hnsw.Sieve  // nil: the scan reads all vectors
	next     uint32       // slot at which the scan continues
	slots    []uint32     // slots of the current step; kept to reuse its memory
	scanned  bool

	// The points that wait for compareBlock, and their vectors.
	block        []truePoint
	blockVectors []float32

	tallies map[int]*tally     // finished results by ef, for recallK hits
	many    map[trial]*tally   // finished results for more hits
	growth  vectorindex.Growth // of ef with the number of hits; known when the pass is complete

	// What is being measured now.
	trial             // its ef is 0 if nothing is being measured
	shares  []float64 // by rank among the nearest points of the shard
	current tally     // results so far
	at      int       // the next query to run
}

// trial is what searches use and want while they are measured.
type trial struct{ hits, ef int }

// passQuery is a query with the points nearest to it. These points are stored when the scan ends,
// the nearest first.
type passQuery struct {
	vector []float32
	slot   uint32 // slot of the point that the field id names
	// The field id names the point to which the vector belongs. This point does not count as one of
	// the nearest points. The field is nil for a query of a client.
	id      *api.PointID
	top     index.Top
	nearest []truePoint

	// For the query of a client:
	square float32 // squared length of the vector
	stored bool    // it resembles the vector of a point
}

// resembles reports whether v is the query's vector, or nearly. If a text is embedded twice, the
// last digits often differ.
func (q *passQuery) resembles(v []float32) bool {
	left := resemblance * q.square
	for i, x := range q.vector {
		if left -= (x - v[i]) * (x - v[i]); left < 0 {
			return false
		}
	}
	return true
}

type truePoint struct {
	slot  uint32
	id    api.PointID
	score float32
}

// tally counts what the queries of a pass have found. Queries of clients are counted separately
// from vectors of the collection that serve as queries, because each kind reveals misses that the
// other does not.
type tally struct {
	asked, own   recallSum
	selves, lost int // searches for a point by its own vector, and how many did not find it
	nodes        int // of the graph
}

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
	return float64(t.lost) <= slack*float64(max(t.selves, min(t.nodes, selfSample)))*(1-target)/lostShare
}

// A point is lost if a search for its own vector does not find it. The share of lost points may be
// at most 1/lostShare of the share of neighbors that searches may miss.
//
// Beyond lostNodes, that share grows with the graph, up to lostSlackMax times. In so large a graph,
// no ef may find the last few points, and the remedies would cost far more than these are worth.
// Searches of clients find them all the same, because they also start at the query's own code.
const lostShare, lostNodes, lostSlackMax = 50, 1_000_000, 10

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

func (s *recallSum) reaches(target float64) bool {
	mean := s.mean()
	variance := max(s.squares/float64(max(s.n, 1))-mean*mean, 0)
	deviation := math.Sqrt(variance / float64(max(s.n-1, 1)))
	return s.n == 0 || mean >= target+marginOf(target) && mean-recallDeviations*deviation >= target
}

// marginOf returns recallMargin, or less if the target is so high that the margin would require
// nearly perfect recall.
func marginOf(target float64) float64 { return min(recallMargin, (1-target)/4) }

// newPass begins a measurement. If it returns an error, it also returns the pass, which has
// measured nothing.
func (m *Measurer) newPass(of Subject, now time.Time) (*pass, error) {
	last := &of.Estimate.Last
	p := &pass{Subject: of, measurer: m, config: of.Spec.HNSW, began: now, state: stateOf(of.Index),
		through: of.Shard.Through(), distance: of.Spec.Compare(), remedies: of.Index.Remedies(),
		efBefore: of.Index.Ef(), tallies: map[int]*tally{}, many: map[trial]*tally{}}
	p.retarget = last.retargeted(&p.config)
	p.outdated = last.outdated(&p.state)
	for _, v := range of.Estimate.queries.take(queriesNeeded(of.Spec.Dim)) {
		p.queries = append(p.queries, passQuery{vector: v, square: -index.DistanceFunc(api.Dot)(v, v)})
	}
	p.asked = len(p.queries)
	if err := p.ownQueries(last.Count); err != nil {
		return p, err
	}
	for i := range p.queries[:p.ranked] {
		p.queries[i].top.Reset(nearestWanted(i))
	}
	return p, nil
}

// ownQueries adds queries that are vectors of the shard itself.
func (p *pass) ownQueries(seed uint64) error {
	rng := rand.New(rand.NewPCG(uint64(p.Shard.ID()), seed))
	ranked := sampleSize(p.Spec.Dim)
	if p.asked > 0 {
		ranked = min(ranked, recallQueriesMin)
	}
	size := max(ranked, min(selfSample, sampleBytesMax/(4*p.Spec.Dim)))
	points := map[uint32]Point{}
	for limit, tries := p.Shard.SlotsEnd(), size*sampleTries; tries > 0 && limit > 0 && len(points) < size; tries-- {
		slot := rng.Uint32N(limit)
		if point, ok := p.Shard.Point(slot); ok {
			points[slot] = point
		}
	}
	slots := make([]uint32, 0, len(points))
	for slot := range points {
		slots = append(slots, slot)
	}
	slices.Sort(slots)
	var pace yield.Pace
	err := p.Index.Stored(slots, func(slot uint32, v []float32) error {
		pace.Next()
		if now, ok := p.Shard.Point(slot); ok && now == points[slot] {
			p.queries = append(p.queries, passQuery{vector: slices.Clone(v), slot: slot, id: &now.ID})
		}
		return nil
	})
	if err == nil && len(p.queries) == p.asked {
		err = errFewQueries
	}
	own := p.queries[p.asked:]
	// Shuffle, because the vectors were read in the order of their slots.
	rng.Shuffle(len(own), func(i, j int) { own[i], own[j] = own[j], own[i] })
	p.ranked = min(p.asked+ranked, len(p.queries))
	return err
}

// urgent reports whether the pass may take more time than usual. A pass is never urgent while
// points are still changing, because other work is more important then.
func (p *pass) urgent() bool { return p.pressing() && (p.resting || p.quiet()) }

// pressing reports whether searches may miss too much until the pass ends. That is so if the points
// were never measured at rest, or if since the last measurement they have changed a lot, a remedy
// was added (see pass.remedy), the target has changed, or another graph has replaced theirs.
func (p *pass) pressing() bool {
	last := &p.Estimate.Last
	return !last.settled || last.remedies != p.remedies || last.State.rebuilds != p.state.rebuilds ||
		p.retarget || p.outdated || last.outdated(&p.seen)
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
	return p.state.settled() && now.settled() && (now.Changes-p.state.Changes)*movingShare <= now.Points &&
		(now.Indexed-p.state.Indexed)*movingShare <= now.Indexed
}

// restTime is how long the points must stay the same until a load counts as ended.
const restTime = time.Second

// overtaken reports whether the pass should be dropped, because its result would be outdated. That
// is so if the target has changed, if another graph has replaced the measured one, or if the pass
// began during a load that has ended since.
func (p *pass) overtaken(at time.Time) bool {
	now := stateOf(p.Index)
	if now != p.seen {
		p.seen, p.seenAt = now, at
	}
	p.resting = now.settled() && at.Sub(p.seenAt) >= restTime
	if retargeted(&p.config, &p.Index.Spec().HNSW) || now.rebuilds != p.state.rebuilds ||
		!p.state.settled() && now.settled() {
		return true
	}
	// If loads come in bursts, every pass could be dropped. So drop a second one in a row only if the
	// graph has outgrown it, which cannot happen often.
	last := &p.Estimate.Last
	if !p.resting || !p.pressing() || p.quiet() || last.dropped && !now.outgrew(&p.state) {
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
		p.trial = (trial{recallK, p.efToMeasure()})
		if p.ef == 0 {
			p.growth, p.trial = p.neededGrowth()
			if p.ef == 0 {
				return true, nil
			}
		}
		p.current, p.at, p.shares = tally{nodes: p.state.Indexed}, 0, sharesOf(p.Shards, p.hits)
	}
	step, end := 1, len(p.queries)
	if p.hits > recallK {
		step, end = manyShare, p.ranked
	}
	if err := p.search(&p.queries[p.at]); err != nil {
		return false, err
	}
	if p.at += step; p.at < end && !p.ruledOut() {
		return false, nil
	}
	if ranked := (p.ranked + step - 1) / step; p.current.n() < (ranked+1)/2 {
		return false, fmt.Errorf("%w: %d of %d", errFewQueries, p.current.n(), ranked)
	}
	complete := p.current
	if p.hits > recallK {
		p.many[p.trial] = &complete
	} else {
		p.tallies[p.ef] = &complete
	}
	p.ef = 0
	return false, nil
}

// ruledOut reports whether the recall of the ef that is being measured is already known to be too
// low. The remaining queries would only count lost points, so they can be skipped. The ef in force
// and scans are never ruled out, because their lost points decide what happens next.
func (p *pass) ruledOut() bool {
	return p.at >= p.ranked && !p.current.hasRecall(p.config.RecallTarget) &&
		p.ef != EfOfScan && p.ef != p.efInForce()
}

// efInForce returns the ef that an earlier measurement or the collection has set, or 0.
func (p *pass) efInForce() int { return cmp.Or(p.config.EfSearch, p.efBefore) }

// walk compares the queries with the vectors that a walk finds for the next one. After the last
// walk, it makes the sieve.
func (p *pass) walk() error {
	q, k := &p.queries[p.walked], 1+nearestWanted(p.walked) // a query's own point does not count
	found, _, err := p.Index.Candidates(p.measurer.Stop, nil,
		vectorindex.Query{Vector: q.vector, Wanted: k, K: k, Asked: true, Ef: max(k, api.UncalibratedEf), Indexed: true, Probe: true})
	if err != nil {
		return err
	}
	p.slots = p.slots[:0]
	for _, n := range found {
		if !p.compared.Contains(n.Slot) {
			p.compared, p.slots = p.compared.Set(n.Slot), append(p.slots, n.Slot)
		}
	}
	if err := p.compare(p.slots); err != nil {
		return err
	}
	if p.walked++; p.walked == p.ranked {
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
	if p.Spec.Distance == api.Dot && p.asked > 0 {
		return nil // a stored vector that resembles a query need not be near it
	}
	sieve := p.Index.NewSieve()
	for i := 0; i < p.ranked && sieve != nil; i++ {
		worst := p.queries[i].top.Worst().Distance
		if !(math.Abs(float64(worst)) < math.MaxFloat32) {
			return nil
		}
		sieve.Add(p.queries[i].vector, worst)
	}
	return sieve
}

// scan compares the queries with the next vectors.
func (p *pass) scan() error {
	rows := max(recallRowsMin, recallChunkWork/(p.ranked*p.Spec.Dim))
	limit := p.Shard.SlotsEnd()
	p.slots = p.slots[:0]
	for end := min(limit, p.next+recallSlotsMax); p.next < end && len(p.slots) < rows; p.next++ {
		if _, ok := p.Shard.Point(p.next); ok && !p.compared.Contains(p.next) {
			p.slots = append(p.slots, p.next)
		}
	}
	if p.sieve != nil {
		p.slots = p.sieve.Keep(p.slots)
	}
	err := p.compare(p.slots)
	if err != nil || p.next < limit {
		return err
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
		p.block, p.blockVectors = append(p.block, truePoint{slot: slot, id: point.ID}), append(p.blockVectors, v...)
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
	var distances [blockRows]float32
	for i := range p.queries[:p.ranked] {
		q := &p.queries[i]
		index.Scan(p.Spec.Distance, distances[:], q.vector, p.blockVectors)
		worst := q.top.Worst().Distance
		for row := range p.block {
			point, v := &p.block[row], p.blockVectors[row*p.Spec.Dim:][:p.Spec.Dim]
			if q.id == nil && !q.stored && q.resembles(v) {
				q.stored = true
				p.stored++
			}
			// Scan may round differently than a search does, or overflow. So it only preselects.
			far := distances[row] > worst && distances[row] < math.MaxFloat32
			if !far && (q.id == nil || *q.id != point.id) {
				q.top.Offer(index.Neighbor{Slot: point.slot, Distance: p.distance(q.vector, v)})
			}
		}
	}
	p.block, p.blockVectors = p.block[:0], p.blockVectors[:0]
}

// rank stores the nearest points of each query.
func (p *pass) rank() error {
	d := p.Spec.Distance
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
				q.nearest = append(q.nearest, truePoint{n.Slot, point.ID, api.Finite(float64(index.Score(d, n.Distance)))})
			}
		}
	}
	return nil
}

// comparedPoint returns the point of a neighbor, if its slot still has the vector that was
// compared. A newer version does not tell, because a new payload makes one too.
func (p *pass) comparedPoint(q *passQuery, n index.Neighbor) (point Point, ok bool, err error) {
	point, ok = p.Shard.Point(n.Slot)
	if !ok || point.Version <= p.through {
		return point, ok, nil
	}
	same := false
	err = p.Index.Stored([]uint32{n.Slot}, func(_ uint32, v []float32) error {
		same = p.distance(q.vector, v) == n.Distance
		return nil
	})
	return point, same, err
}

// search runs one query as for a client, and counts what it finds.
func (p *pass) search(q *passQuery) error {
	var avoid *uint32
	wanted := p.hits
	if q.id != nil {
		if p.hits == recallK {
			if err := p.searchSelf(q); err != nil {
				return err
			}
		}
		if p.stored*storedShare >= p.asked {
			// The queries of clients are missing or too easy, so this vector stands for a new query. Search
			// as if its point did not exist. Otherwise the walk passes its node, which has links to its
			// neighbors, and finds much more.
			avoid = &q.slot
		}
		wanted++ // the point itself
	}
	if len(q.nearest) == 0 {
		return nil
	}
	hits, ok, err := p.Shard.Search(p.measurer.Stop, p.Spec, q.vector, avoid, wanted, p.ef)
	if !ok || err != nil {
		return err // if points have moved, the other queries are enough
	}
	if q.id != nil {
		hits = slices.DeleteFunc(hits, func(h api.Hit) bool { return h.ID == *q.id })
		hits = hits[:min(len(hits), p.hits)]
	}
	there, missing := 0.0, 0.0
	for rank, n := range q.nearest[:min(p.hits, len(q.nearest))] {
		if now, ok := p.Shard.Point(n.slot); ok && now.ID == n.id {
			there += p.shares[rank]
			missing += p.shares[rank] * p.misses(n, hits)
		}
	}
	switch {
	case there == 0:
	case q.id == nil:
		p.current.asked.add(1 - missing/there)
	default:
		p.current.own.add(1 - missing/there)
	}
	return nil
}

// sharesOf returns, for each of the k nearest points of a shard, how likely it is among the k
// nearest points of the whole collection. Each of the latter is in this shard with the same
// probability, because points are divided by the hashes of their ids. So the number of them in this
// shard has a binomial distribution, and the point with rank i is among them if there are more than
// i.
func sharesOf(shards, k int) []float64 {
	here := 1 / float64(shards)
	shares := make([]float64, k)
	atMost, ways := 0.0, 1.0 // the probability of at most i points; the ways to choose i of k points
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
	if slices.ContainsFunc(hits, func(h api.Hit) bool { return h.ID == *q.id }) {
		return nil
	}
	score := api.Finite(float64(index.Score(p.Spec.Distance, p.distance(q.vector, q.vector))))
	if now, ok := p.Shard.Point(q.slot); ok && now.ID == *q.id &&
		(len(hits) == 0 || p.Spec.Distance.Nearer(score, hits[len(hits)-1].Score)) {
		p.current.lost++
	}
	return nil
}

// misses returns 1 if a near point should be among the hits but is not, and 0 otherwise. The point
// may be absent if enough other points are at least as near.
func (p *pass) misses(n truePoint, hits []api.Hit) float64 {
	if len(hits) == p.hits && !p.Spec.Distance.Nearer(n.score, hits[p.hits-1].Score) ||
		slices.ContainsFunc(hits, func(h api.Hit) bool { return h.ID == n.id }) {
		return 0
	}
	return 1
}

// efToMeasure returns the ef that must be measured next, or 0 if no further measurement is needed.
func (p *pass) efToMeasure() int {
	if fixed := p.config.EfSearch; fixed > 0 {
		if p.tallies[fixed] == nil {
			return fixed
		}
		return 0
	}
	needed, missing := p.needed()
	if missing != 0 {
		return missing
	}
	// Before a remedy, the ef in force is often the largest, whose searches are very slow.
	if p.tallies[p.efBefore] == nil && !p.replacedBy(needed) {
		return p.efBefore
	}
	if !p.reachable() && p.tallies[EfOfScan] == nil {
		return EfOfScan
	}
	return 0
}

// remedy applies a remedy because no ef reaches the target. If searches miss the target even when
// they compare all codes, the codes are the cause.
func (p *pass) remedy() {
	next, scan := vectorindex.ScanCodes, p.tallies[EfOfScan]
	switch {
	case scan.recall() < p.config.RecallTarget || !scan.findsSelves(p.config.RecallTarget):
		next = vectorindex.FinerCodes
	case p.remedies&vectorindex.MoreLinks == 0:
		next = vectorindex.MoreLinks
	}
	p.apply(next, "searches miss too much with any number of candidates",
		"recall", p.tallies[efLadder[len(efLadder)-1]].recall(), "target", p.config.RecallTarget)
}

// apply applies a remedy if that is possible now, and logs the reason with the given attributes.
func (p *pass) apply(remedy vectorindex.Remedies, reason string, attributes ...any) {
	x := p.Index
	codec := x.Codec()
	if codec == "" || x.Status().Rebuilding || p.remedies != x.Remedies() {
		return // the graph is being replaced
	}
	if remedy == vectorindex.FinerCodes && codec != api.CodecInt8 {
		if codec == api.CodecFloat32 || !p.Spec.Substitutes() {
			return // the codes are exact and too many vectors are equal, or the collection asks for coarser codes
		}
		remedy = vectorindex.Int8Codes
	}
	p.measurer.Log.With("collection", p.Collection, "of", x.VectorSet(), "remedy", remedy.Names()[0]).
		Warn(reason+", applying a remedy", attributes...)
	x.AddRemedy(remedy)
	x.Kick()
}

// EfOfScan stands for searches that compare all codes.
const EfOfScan = -1

// needed returns the smallest ef that is enough. If that is not known yet, it returns 0 and the ef
// that must be measured next.
func (p *pass) needed() (ef, missing int) {
	ef, missing = p.smallest(func(t *tally) bool { return t.reaches(p.config.RecallTarget) })
	if ef == 0 && missing == 0 {
		best := p.tallies[efLadder[len(efLadder)-1]]
		return p.smallest(func(t *tally) bool { return t.recall() >= best.recall()-outOfReach && t.lost <= best.lost })
	}
	return ef, missing
}

// reachable reports whether any ef reaches the target. It may only be called after p.needed has
// returned an ef.
func (p *pass) reachable() bool {
	most := p.tallies[efLadder[len(efLadder)-1]]
	return most == nil || most.reaches(p.config.RecallTarget)
}

// smallest returns the smallest ef in efLadder whose tally the given function accepts. It assumes
// that a higher ef is never worse. If it needs a tally that does not exist yet, it returns 0 and
// the ef that must be measured for it. If the function accepts no tally, both results are 0.
func (p *pass) smallest(enough func(*tally) bool) (ef, missing int) {
	low, high := 0, len(efLadder)
	for low < high {
		// Double ef until it is enough, and only then bisect, because a low ef is quick to measure.
		mid := min((low+high)/2, (low+efPerDouble-1)/efPerDouble*efPerDouble)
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
	needed, _ := p.needed()
	if p.replacedBy(needed) {
		return needed
	}
	least := p.config.RecallTarget
	if p.outdated {
		least += marginOf(least)
	}
	if t := p.tallies[p.efBefore]; needed > p.efBefore && (t.recall() < least || !t.findsSelves(p.config.RecallTarget)) {
		return needed
	}
	return p.efBefore
}

// replacedBy reports whether the needed ef replaces p.efBefore, whatever the recall of that is.
func (p *pass) replacedBy(needed int) bool {
	return p.efBefore == 0 || p.retarget || needed*efTooMuch <= p.efBefore*efEnough && !p.outdated
}

// neededGrowth returns the least growth of ef with which searches for more hits reach the target.
// If that is not known yet, it returns what must be measured next. If no growth is enough, it
// returns the least one that finds nearly as much as the largest. It may only be called after
// efToMeasure has returned 0.
func (p *pass) neededGrowth() (g vectorindex.Growth, missing trial) {
	if p.config.EfSearch > 0 || !p.reachable() || !p.quiet() {
		return p.Index.Growth(), trial{}
	}
	g = vectorindex.GrowthMin
	ef := p.choose()
	for _, hits := range manyHits {
		least := p.config.RecallTarget - manySlack
		for at := vectorindex.GrowthMin; ; at += vectorindex.GrowthStep {
			if at > vectorindex.GrowthMax || at.Ef(ef, hits) > efOfManyMax {
				// Look again for the least growth that finds nearly as much as the last one.
				least, at = p.many[trial{hits, (at - vectorindex.GrowthStep).Ef(ef, hits)}].recall()-outOfReach, vectorindex.GrowthMin
			}
			t := p.many[trial{hits, at.Ef(ef, hits)}]
			if t == nil {
				return 0, trial{hits, at.Ef(ef, hits)}
			}
			if t.recall() >= least {
				g = max(g, at)
				break
			}
		}
	}
	return g, trial{}
}
