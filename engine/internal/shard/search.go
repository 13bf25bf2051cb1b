package shard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/hnsw"
	"github.com/vectord/vectord/index/sparse"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/tracing"
)

// candidatesMax bounds the candidates of a query that asks for oversampling.
const candidatesMax = 100_000

// ScoreOf converts a distance to the score that clients see.
func ScoreOf(d api.Distance, distance float32) float32 {
	return api.Finite(float64(index.Score(d, distance)))
}

// Search is a query that compares vectors or a text, in the form in which each shard gets it.
type Search struct {
	Request
	Query *api.Query

	Spec     *vectorindex.Spec
	Distance func(query, stored []float32) float32
	Order    api.Distance // defines which of two scores is better
	Vector   api.Vector   // the query's vector, in the form in which the collection keeps vectors
	Blend    bool         // Vector combines several examples
	Scorer   *Scorer      // if not nil, its scores replace the distance to Vector

	Field  *payloadindex.Spec  // the index that answers Query.Text; nil if the query compares vectors
	Tokens *api.WeightedTokens // of Query.Text

	Exclude map[api.PointID]struct{}
	Explain *Explainer
	Without Without
	Wanted  int     // hits of this page and all earlier ones
	probe   bool    // the search measures recall; search metrics do not count it, and it caches no vectors
	avoid   *uint32 // see hnsw.Params
	scan    bool    // compare all codes instead of walking a graph
	tests   int     // how many candidates the search may test instead of evaluating the filter; see sift.go
	// among, if not nil, replaces the matches of the filter.
	among *payloadindex.Matches
}

// Without names the optimizations that a search must not use. The hits are the same in any case.
type Without struct {
	HotSet bool // read full vectors from storage
	Proofs bool // exact searches read all vectors, even if codes prove that a vector is too far
}

// caches reports whether the search adds the vectors that it reads to the hot set.
func (s *Search) caches() bool { return !s.Spec.OnDisk && !s.probe && !s.Without.HotSet }

// errChanged means that points moved to other slots during a search, because their vectors changed.
// The search may have missed a point or confused it with another.
var errChanged = errors.New("points moved during the search")

// Search searches the shard.
func (s *Shard) Search(ctx context.Context, q *Search) ([]api.Hit, error) {
	ctx, end := tracing.Start(ctx, "search the shard", s.ID)
	defer end()
	return s.search(ctx, q)
}

// retrySettled makes one attempt without a lock. If points move during it, the second attempt locks
// out the shard's writers, so that index, slots and rows agree.
func retrySettled[T any](ctx context.Context, s *Shard, attempt func(ctx context.Context, settled bool) (T, error)) (T, error) {
	result, err := attempt(ctx, false)
	if !errors.Is(err, errChanged) {
		return result, err
	}

	s.Metrics.retries.Inc()
	s.applying.RLock()
	defer s.applying.RUnlock()
	return attempt(admission.Locked(ctx), true)
}

// attempt searches the shard. If settled is true, writers are locked out. A found slot without a
// point is then a leftover in the index, not a sign that a point has moved.
func (s *Search) attempt(ctx context.Context, shard *Shard, settled bool) ([]api.Hit, error) {
	a, err := s.begin(ctx, shard, settled)
	if a == nil || err != nil {
		return nil, err
	}
	defer a.release()
	return a.finish(ctx)
}

// attempt is the state of one attempt to search a shard.
type attempt struct {
	search   *Search
	shard    *Shard
	vectors  *Vectors
	settled  bool
	removals uint64 // number of removals from the index when the attempt began
	capped   bool   // nearest.Wanted is lower than what the search wants
	matches  *payloadindex.Matches
	doubt    *doubt        // if not nil, the candidates may fail the filter
	lent     *index.Filter // the matches, see payloadindex.Matches.Lend
	expired  []uint32      // expired slots, which the search may find and must leave out
	nearest  vectorindex.Query
	plan     searchPlan // with planIndex, work.Plan tells how the graph was searched
	work     hnsw.Work  // what the search of the graph did
	*rescoring
}

// A search that wants at least 1/largeShare of the matching points compares all vectors instead of
// walking the graph.
const largeShare = 2

// A search for all points expects that at most 1/addedShare of them, and addedMin more, are added
// while it runs.
const addedShare, addedMin = 8, 100

// begin starts an attempt and finds its candidates. It returns nil if nothing matches.
func (s *Search) begin(ctx context.Context, shard *Shard, settled bool) (*attempt, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	v := shard.VectorsOf(s.Spec.Number)
	if v == nil {
		return nil, shard.dropped(s.Spec)
	}
	removals := shard.removals(v, s.Filter != nil)

	var err error
	var open *doubt
	found := s.among
	if found == nil {
		found, open, err = shard.narrow(ctx, s.Filter, settled, s.sieveFor(v))
		if err != nil {
			return nil, err
		}
	}
	if found != nil && found.Count == 0 {
		s.Explain.nothing()
		return nil, nil
	}

	expired := shard.expiry.expired(s.Now, math.MaxInt)
	filtersExpired := found != nil || len(expired) > overfetchMax // otherwise the search skips them
	if len(expired) > 0 && filtersExpired {
		found = shard.without(found, expired)
		expired = nil
		if found.Count == 0 {
			s.Explain.nothing()
			return nil, nil
		}
	}

	params := &s.Query.Params
	dense := v.Dense != nil
	n := vectorindex.Query{
		Vector: s.Vector.Values,
		Ties:   shard.slots.compare,
		Exact:  params.Exact || params.HNSWEf > api.MaxEf, // no timeout could interrupt such a walk
		Probe:  s.probe,
		Avoid:  s.avoid,
		Scan:   s.scan,
	}
	if dense && !s.scan {
		n.Scan = v.Dense.Scans(params.HNSWEf, &s.Spec.HNSW)
	}
	// The option n.Indexed leaves out vectors that still wait for the graph. Without a graph, it
	// would leave out all vectors, so it is ignored.
	n.Indexed = params.IndexedOnly && dense && v.Dense.HasGraph()

	// The search also finds excluded and expired points, so request that many more hits. Clients
	// may pass a huge limit to get all points, so request only as many hits as there may be points
	// before the search ends.
	points := int(shard.Points.Load())
	hits := s.Wanted
	if open != nil {
		hits = siftedHits(s.tests)
	}
	wanted := hits + len(s.Exclude) + len(expired)
	n.Wanted = min(wanted, points+points/addedShare+addedMin)
	if found != nil {
		points = found.Count
	}
	if err := reqctx.ReserveResponse(ctx, min(n.Wanted, points)*api.RecordBytes); err != nil {
		return nil, err
	}

	wantsMany := largeShare*n.Wanted >= points
	if wantsMany && dense && !n.Indexed && v.Dense.Indexed() > 0 {
		n.Exact = true // a walk would visit most vectors anyway, and might miss some
	}
	n.Filter = found.Lend()

	a := &attempt{
		search:    s,
		shard:     shard,
		vectors:   v,
		settled:   settled,
		removals:  removals,
		capped:    n.Wanted < wanted,
		matches:   found,
		doubt:     open,
		lent:      n.Filter,
		expired:   expired,
		rescoring: rescorings.Get().(*rescoring),
	}
	switch {
	case s.Scorer != nil:
		a.found, a.plan, err = a.scored(ctx, &n)
	case v.sparse != nil:
		n.K = n.Wanted
		a.plan = planSparse
		a.found = v.sparse.Search(a.found[:0], sparse.Vector{Indices: s.Vector.Indices, Values: s.Vector.Values},
			sparse.Params{K: n.K, Filter: n.Filter, Ties: n.Ties})
	default:
		if n.Exact && !s.Without.Proofs && v.Dense.Provable(n.Wanted) {
			n.Proves = true
			n.Exact = false
			n.Indexed = false
		}

		n.Ef = min(params.HNSWEf, api.MaxEf)
		if n.Ef == 0 {
			n.Ef = s.ef(v.Dense, n.Wanted)
		}
		clientChoseEf := params.HNSWEf > 0 || s.Spec.HNSW.EfSearch > 0
		if clientChoseEf && open != nil {
			n.Ef = n.Ef * hits / s.Wanted // it was meant for fewer hits
		}
		n.Tuned = s.Spec.HNSW.EfSearch == 0 && (s.probe || params.HNSWEf == 0)
		n.K, n.Asked = s.depth(v.Dense, n.Ef, n.Wanted)
		n.Work = &a.work

		var plan vectorindex.Plan
		a.found, plan, err = v.Dense.Candidates(ctx, a.found[:0], n)
		a.plan = searchPlan(plan)
	}

	a.nearest = n
	if err != nil {
		a.release()
		return nil, err
	}
	return a, nil
}

// release ends an attempt.
func (a *attempt) release() {
	payloadindex.Reclaim(a.lent)
	a.rescoring.release()
}

// finish turns the candidates of an attempt into hits.
func (a *attempt) finish(ctx context.Context) ([]api.Hit, error) {
	if err := a.complete(ctx); err != nil {
		return nil, err
	}
	if a.doubt != nil {
		if err := a.sift(ctx); err != nil {
			return nil, err
		}
	}

	hits, err := a.hits(ctx)
	if err != nil {
		return nil, err
	}
	a.tell()
	return hits, nil
}

// complete compares the candidates at full precision, and finds more if they are too few.
func (a *attempt) complete(ctx context.Context) (err error) {
	if err := a.rescore(ctx); err != nil {
		return err
	}

	sufficient := len(a.candidates) >= a.enough()
	if a.blurred() {
		a.vectors.Recall.NoteBlurred()
		a.nearest.Proves = true
		sufficient = sufficient && !a.search.Without.Proofs && a.vectors.Dense.Provable(a.nearest.Wanted)
	}
	if !a.search.probe {
		a.count()
	}

	if sufficient && a.nearest.Proves {
		sufficient, err = a.prove(ctx)
		if err != nil {
			return err
		}
	}
	if !sufficient {
		// The walks through the graph ended before they met enough matching points, or the codes
		// could not rule out enough of the other vectors. So compare all matching vectors.
		a.plan = planExact
		a.found, err = a.vectors.Dense.Scan(ctx, a.found[:0], a.nearest, nil)
		if err != nil {
			return err
		}
		if err := a.rescore(ctx); err != nil {
			return err
		}
	}

	if !a.settled && a.disturbed() {
		return errChanged
	}
	return nil
}

// disturbed reports whether writes may have hidden points from the attempt.
func (a *attempt) disturbed() bool {
	// While Apply changes the shard, storage may already have points in other slots than the
	// indexes. The search misses these points if it has scanned storage for the slots of the
	// filter, or if the filter has read the new slots from storage.
	usedStorage := a.matches != nil && (a.plan == planExact || a.matches.Ahead)
	if usedStorage && a.shard.moving.Load() {
		return true
	}
	return a.crowded() || a.vectors.removals() != a.removals
}

// blurred reports whether the search must become an exact one, because codes cannot rank the
// vectors around the query. That is slow, so the graph gets finer codes if it happens often.
func (a *attempt) blurred() bool {
	n := &a.nearest
	if !a.work.Blurred || n.Proves || n.Indexed {
		return false
	}
	if a.search.probe { // it measures the codes
		return false
	}
	if len(a.candidates) <= n.Wanted {
		return false
	}

	// If half of the other candidates are as near as the last hit, they are copies of one vector,
	// and their order does not matter.
	lastHit := a.candidates[n.Wanted-1].distance
	median := a.candidates[(n.Wanted+len(a.candidates))/2].distance
	return lastHit < median
}

// crowded reports whether more points were added during a search for all points than it expected.
// They may have displaced others.
func (a *attempt) crowded() bool { return a.capped && len(a.candidates) >= a.nearest.Wanted }

// enough returns the least number of candidates that the attempt must have found. It is 0 for plans
// that cannot end too early.
func (a *attempt) enough() int {
	n := &a.nearest
	switch {
	case n.Indexed, a.plan != planIndex && a.plan != planExamples:
		return 0
	case a.matches != nil:
		return min(n.Wanted, a.matches.Count)
	case a.plan == planExamples:
		return min(n.Wanted, a.vectors.Dense.Waiting()+a.vectors.Dense.Indexed())
	}
	return 0
}

// count updates the metrics. It also offers the query to the measurement of recall, which may
// repeat it.
func (a *attempt) count() {
	plan := a.ran()
	a.shard.Metrics.plans[plan].Inc()

	amongAll := a.matches == nil && len(a.search.Exclude) == 0 && len(a.expired) == 0
	if plan >= planGraph && amongAll {
		a.vectors.Recall.Offer(a.nearest.Vector, &a.shard.Sampled)
	}
}

// ran returns the plan under which the metrics count the search.
func (a *attempt) ran() searchPlan {
	if a.nearest.Proves {
		return planExact
	}
	if a.plan == planIndex && a.work.Plan != hnsw.PlanNone {
		return planGraph + searchPlan(a.work.Plan)
	}
	return a.plan
}

// tell counts the candidates of a finished attempt, and adds to the query's explanation if one was
// requested.
func (a *attempt) tell() {
	exact := a.wasExact()
	matching := int(a.shard.Points.Load())
	compared := len(a.candidates)
	if a.doubt != nil {
		matching = a.doubt.matching()
		compared += a.doubt.dropped
	} else if a.matches != nil {
		matching = a.matches.Count
	}

	if !a.search.probe {
		m := a.shard.Metrics
		m.Candidates.Add(float64(compared))
		if a.work.Widened {
			m.widened.Inc()
		}
		if exact {
			m.exact.Inc()
		}
	}

	a.search.Explain.Add(api.Explanation{
		Plans:      []string{a.ran().String()},
		Matching:   matching,
		Candidates: compared,
		Visited:    a.work.Rows,
		Exact:      exact,
	})
}

// wasExact reports whether a finished attempt cannot have missed a nearer point.
func (a *attempt) wasExact() bool {
	switch {
	case a.nearest.Proves:
		return true
	case a.plan == planExamples:
		return false
	case a.plan == planIndex: // it is exact if it has only scanned the vectors outside of a graph
		return a.work.Plan == hnsw.PlanNone && !a.nearest.Indexed
	}
	return true
}

// ef returns the number of candidates for a query that does not set it. The mean of several
// examples often lies between groups of vectors, where a walk misses far more than the measurement
// of single vectors shows. So such a query keeps at least as many candidates as before the first
// measurement.
func (s *Search) ef(x *vectorindex.Index, wanted int) int {
	ef := x.EfFor(&s.Spec.HNSW, wanted)
	if !s.Blend || s.Spec.HNSW.EfSearch > 0 {
		return ef
	}
	return max(ef, x.Growth().Ef(api.UncalibratedEf, max(wanted, vectorindex.MeasuredHits)))
}

// depth returns how many candidates to compare at full precision after a walk. It also reports
// whether the query sets this number.
func (s *Search) depth(x *vectorindex.Index, ef, wanted int) (candidates int, asked bool) {
	q := s.Query.Params.Quantization
	switch {
	case q.Ignore:
		return max(ef, wanted), true
	case q.Oversampling > 0:
		return max(int(min(math.Ceil(q.Oversampling*float64(wanted)), candidatesMax)), wanted), true
	case q.ByCodes:
		return wanted, true
	}
	return x.Depth(wanted), false
}

// candidate is a slot to compare, its content when the comparison began, and its distance from the
// query.
type candidate struct {
	slot     uint32
	distance float32
	held     slotWords
}

// rescoring is the memory in which one search compares candidates. Later searches reuse it.
type rescoring struct {
	found      []index.Neighbor
	candidates []candidate
	order      []uint64 // upper half: distance as orderedBits; lower half: index in candidates
	missing    []uint64 // upper half: slot whose vector must be read; lower half: index in candidates
	missed     []uint32 // the slots of the field above
}

var rescorings = sync.Pool{New: func() any { return new(rescoring) }}

// rescoringKept limits the memory that is reused. A rescoring with room for more candidates is left
// to the garbage collector.
const rescoringKept = 4096

func (r *rescoring) release() {
	if cap(r.found) <= rescoringKept && cap(r.candidates) <= rescoringKept {
		rescorings.Put(r)
	}
}

// rescoredFirst is how many candidates for each wanted hit rescore compares in any case.
const rescoredFirst = 2

// rescore replaces the candidates by the slots in a.found, compared at full precision.
//
// Coarse codes bring many candidates, and each costs a read. So rescore first compares the
// candidates with the best estimates. The last hit among them is an upper bound for the final one.
// Then it skips every candidate whose estimate is beyond that bound by more than the codes err.
func (a *attempt) rescore(ctx context.Context) error {
	a.candidates = a.candidates[:0]
	n, all := &a.nearest, a.found
	first := rescoredFirst * n.Wanted
	maySkip := a.plan == planIndex && !n.Asked && !n.Proves
	hasMany := first != 0 && len(all) > first
	if !maySkip || !hasMany || a.vectors.Dense.HasFineCodes() {
		return a.compareFound(ctx)
	}

	slices.SortFunc(all, index.Compare)
	a.found = all[:first]
	if err := a.compareFound(ctx); err != nil {
		return err
	}

	a.found = append(all[:0], all[first:]...)
	if len(a.candidates) >= n.Wanted {
		last := a.candidates[n.Wanted-1].distance
		limit := last + a.vectors.Dense.Margin(n.Vector, last)
		a.found = slices.DeleteFunc(a.found, func(f index.Neighbor) bool { return f.Distance > limit })
	}
	return a.compareFound(ctx)
}

// compareFound compares the slots in a.found at full precision and adds them to the candidates. The
// candidates stay sorted and have no duplicates.
func (a *attempt) compareFound(ctx context.Context) error {
	s, r, shard := a.search, a.rescoring, a.shard
	r.missing = r.missing[:0]

	quantization := s.Query.Params.Quantization
	byCodes := quantization.ByCodes && !quantization.Ignore && s.Scorer == nil && !a.nearest.Proves
	measured := byCodes || a.vectors.sparse != nil // distances of sparse vectors are already exact
	if measured {
		// A slot may have been measured twice: exactly first, then by its code. Keep the exact distance.
		slices.SortStableFunc(r.found, func(a, b index.Neighbor) int { return cmp.Compare(a.Slot, b.Slot) })
		r.found = slices.CompactFunc(r.found, func(a, b index.Neighbor) bool { return a.Slot == b.Slot })
	}

	hits := 0
	for _, f := range r.found {
		held, ok := shard.slots.words(f.Slot)
		if !ok && a.settled {
			continue
		}
		if !ok {
			return errChanged
		}

		c := candidate{slot: f.Slot, held: held}
		hasDistance := f.Distance == f.Distance // vectorindex.Unmeasured is NaN
		if measured && hasDistance {
			c.distance = f.Distance
			if s.Order == api.Euclid {
				// The score will be the square root of this estimate, which can be negative.
				c.distance = max(f.Distance, 0)
			}
		} else if v, ok := a.vectors.Dense.Cached(f.Slot, held.version()); ok && !s.Without.HotSet {
			if err := s.ended(ctx); err != nil {
				return err
			}
			c.distance = s.Distance(a.nearest.Vector, v)
			hits++
		} else {
			r.missing = append(r.missing, uint64(f.Slot)<<32|uint64(len(r.candidates)))
		}
		r.candidates = append(r.candidates, c)
	}

	a.shard.Indexing.HotSet.Count(hits, 0)
	if len(r.missing) > 0 {
		if err := a.compareMissing(ctx); err != nil {
			return err
		}
	}

	// If a slot still has the same version, it had that version the whole time while its vector was
	// used.
	for i := range r.candidates {
		c := &r.candidates[i]
		if now, ok := shard.slots.words(c.slot); !ok || now != c.held {
			return errChanged
		}
	}

	r.rank()
	return nil
}

// compareMissing compares the candidates whose vectors are not in the hot set. It takes vectors
// from the write buffer if they are there. It reads the others from storage in one ordered pass,
// and adds them to the hot set.
func (a *attempt) compareMissing(ctx context.Context) error {
	s, r := a.search, a.rescoring
	x := a.vectors.Dense
	query := a.nearest.Vector

	slices.Sort(r.missing) // orders by slot
	r.missed = r.missed[:0]
	for _, m := range r.missing {
		r.missed = append(r.missed, uint32(m>>32))
	}

	kept := 0
	x.EachBuffered(r.missed, func(i int, v []float32) {
		if v != nil {
			r.candidates[uint32(r.missing[i])].distance = s.Distance(query, v)
			return
		}
		r.missing[kept] = r.missing[i]
		r.missed[kept] = r.missed[i]
		kept++
	})
	r.missing = r.missing[:kept]
	r.missed = r.missed[:kept]
	if kept == 0 {
		return nil
	}
	if err := ctx.Err(); err != nil {
		return err
	}

	a.shard.Indexing.HotSet.Count(0, len(r.missed))
	cached := s.caches()
	read := 0
	err := x.Stored(r.missed, func(slot uint32, v []float32) error {
		for read < len(r.missed) && r.missed[read] != slot {
			a.absent(&r.candidates[uint32(r.missing[read])])
			read++
		}
		c := &r.candidates[uint32(r.missing[read])]
		c.distance = s.Distance(query, v)
		if now, ok := a.shard.slots.words(slot); cached && ok && now == c.held {
			x.Cache(slot, c.held.version(), v)
		}
		read++
		return s.ended(ctx)
	})
	if err != nil {
		return err
	}

	for _, m := range r.missing[read:] {
		a.absent(&r.candidates[uint32(m)])
	}
	return nil
}

// ended returns the error of ctx between two comparisons of multivectors, each of which can take a
// second. Other comparisons are too short to be worth the check.
func (s *Search) ended(ctx context.Context) error {
	if s.Spec.Kind != api.MultiVector {
		return nil
	}
	return ctx.Err()
}

// absent marks a candidate for which storage has no vector. If the candidate comes from the filter,
// its point may have no vector of this name. If it comes from the index, the point had a vector, so
// the point has changed during the search. compareFound detects that when it checks the slots
// again.
func (a *attempt) absent(c *candidate) { c.distance = vectorindex.Unmeasured }

// rank sorts the candidates by distance and then by id, and removes duplicates.
func (r *rescoring) rank() {
	r.order = r.order[:0]
	for i := range r.candidates {
		r.order = append(r.order, uint64(orderedBits(r.candidates[i].distance))<<32|uint64(i))
	}
	slices.Sort(r.order)

	n := len(r.candidates)
	for _, o := range r.order { // append sorted copies behind the originals
		r.candidates = append(r.candidates, r.candidates[uint32(o)])
	}

	sorted := r.candidates[n:]
	kept := r.candidates[:0]
	for len(sorted) > 0 {
		same := 1
		for same < len(sorted) && orderedBits(sorted[same].distance) == orderedBits(sorted[0].distance) {
			same++
		}
		if same > 1 {
			slices.SortFunc(sorted[:same], func(a, b candidate) int {
				return cmp.Or(a.held.id().Compare(b.held.id()), cmp.Compare(a.slot, b.slot))
			})
		}

		for i, c := range sorted[:same] {
			if i == 0 || c.slot != sorted[i-1].slot {
				kept = append(kept, c)
			}
		}
		sorted = sorted[same:]
	}
	r.candidates = kept
}

// orderedBits maps distances to integers with the same order. NaN comes last, and both zeros are
// equal.
func orderedBits(distance float32) uint32 {
	if distance != distance {
		return math.MaxUint32
	}
	b := math.Float32bits(distance + 0) // -0 + 0 is 0
	return b ^ (uint32(int32(b)>>31) | 1<<31)
}

// hits turns the nearest candidates into hits with the selected parts.
func (a *attempt) hits(ctx context.Context) ([]api.Hit, error) {
	s, shard, found := a.search, a.shard, a.matches
	hits := make([]api.Hit, 0, min(len(a.candidates), s.Wanted))
	d := s.Order
	for i := range a.candidates {
		c := &a.candidates[i]
		unmeasured := c.distance != c.distance // NaN, which comes last
		if len(hits) == s.Wanted || unmeasured {
			break
		}

		p := c.held.point()
		if _, ok := s.Exclude[p.id]; ok || slices.Contains(a.expired, c.slot) {
			continue
		}
		score := ScoreOf(d, c.distance)
		if limit := s.Query.ScoreThreshold; limit != nil && !d.Nearer(score, *limit) {
			break
		}

		hit := api.Hit{Record: api.Record{ID: p.id, Version: p.version}, Score: score}
		// A point that changed after the filter was evaluated may no longer match.
		recheck := found != nil && p.version > found.AsOf
		if s.Selection.Payload || s.Selection.Vectors || recheck {
			row, ok, err := shard.Store.Point(shard.ID, p.id)
			if err != nil {
				return nil, err
			}
			if !ok || row.Slot != c.slot {
				return nil, errChanged
			}
			if recheck {
				holds, err := s.Filter.Matches(p.id, row)
				if err != nil {
					return nil, err
				}
				if !holds {
					return nil, errChanged
				}
			}
			if s.Selection.Payload {
				if hit.Payload, err = s.Selection.Paths.Of(row.Payload); err != nil {
					return nil, err
				}
			}
			if s.Selection.Vectors {
				if hit.Vectors, err = shard.readVectors(&s.Request, shard.Store.Reader, row); err != nil {
					return nil, err
				}
			}
			if s.Selection.Payload || s.Selection.Vectors {
				// The size of the bare record was reserved at the beginning.
				if err := reqctx.ReserveResponse(ctx, hit.Bytes()-api.RecordBytes); err != nil {
					return nil, err
				}
			}
		}

		if now, ok := shard.slots.words(c.slot); !ok || now != c.held {
			return nil, errChanged
		}
		hits = append(hits, hit)
	}
	return hits, nil
}

// searchPlan tells how a search found its candidates.
type searchPlan uint8

const (
	planExact    = searchPlan(vectorindex.PlanExact)
	planList     = searchPlan(vectorindex.PlanList)
	planIndex    = searchPlan(vectorindex.PlanIndex)
	planSparse   = searchPlan(vectorindex.Plans) // searched the inverted index
	planExamples = planSparse + 1                // scored the points around the examples
	planGraph    = planSparse + 2                // this and higher numbers are the plans of hnsw, in their order
	searchPlans  = planGraph + searchPlan(hnsw.PlanScan) + 1
)

func (p searchPlan) String() string {
	if p >= planGraph {
		return hnsw.Plan(p - planGraph).String()
	}
	return [...]string{"exact", "list", "fresh", "sparse", "examples"}[p]
}

// OfQuery says in an error which query of a batch has failed.
func OfQuery(i int, err error) error { return fmt.Errorf("searches[%d]: %w", i, err) }

// SearchBatch answers several searches. It returns no hits for searches that are nil.
func (s *Shard) SearchBatch(ctx context.Context, searches []*Search) ([][]api.Hit, error) {
	ctx, end := tracing.Start(ctx, "search the shard", s.ID)
	defer end()
	found := make([][]api.Hit, len(searches))
	for i, q := range searches {
		if q == nil {
			continue
		}
		var err error
		if found[i], err = s.search(ctx, q); err != nil {
			return nil, OfQuery(i, err)
		}
	}
	return found, nil
}
