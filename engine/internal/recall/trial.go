package recall

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
)

// This file runs the trials of a pass, and counts what their searches find.

// A trial runs the queries with one ef, and asks for one number of hits.
type trial struct{ hits, ef int }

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

// stillHas reports whether a slot still has the point with the given id.
func (p *pass) stillHas(slot uint32, id api.PointID) bool {
	point, ok := p.Shard.Point(slot)
	return ok && point.ID == id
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
