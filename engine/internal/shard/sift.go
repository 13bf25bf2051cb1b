package shard

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/internal/admission"
)

// If the indexes cannot decide a filter, evaluating it takes a read of very many payloads. But if
// many points match, the nearest matches are among the few nearest points. So a search first
// *sifts*: it finds the nearest points that may match, and tests only their payloads. If too few
// pass, it tries again with more. When that would cost a noticeable part of the complete
// evaluation, the search evaluates the filter after all.

const (
	// testCost is the time to find, rescore and test one candidate. The unit is the time in which a
	// scan reads one row.
	testCost = 2 * payloadindex.ReadCost

	// A round of sifting may cost at most 1/siftShare of the complete evaluation.
	siftShare = 12

	// If no candidate has passed, the next round tests siftGrowth times as many.
	siftGrowth = 4
)

// sieve is the plan to test a filter on candidates only. The zero value forbids that.
type sieve struct {
	tests int // how many of the nearest candidates may be tested
	cost  int // of the search with these tests, in the unit of testCost
}

// errTooFew means that too few of the tested candidates have passed the filter.
type errTooFew struct{ passed int }

func (*errTooFew) Error() string { return "too few candidates have passed the filter" }

// search searches the shard, in as many rounds as sifting needs.
func (s *Shard) search(ctx context.Context, q *Search) ([]api.Hit, error) {
	if q.Field != nil {
		return s.searchText(ctx, q)
	}
	// A search that compares all vectors would do so in each round.
	if q.Filter != nil && q.Scorer == nil && !q.Query.Params.Exact {
		sifting := *q
		sifting.tests = testsFor(min(q.Wanted, s.Size()), 1)
		q = &sifting
	}
	for {
		hits, err := retrySettled(ctx, s, func(ctx context.Context, settled bool) ([]api.Hit, error) {
			return q.attempt(ctx, s, settled)
		})
		few, ok := errors.AsType[*errTooFew](err)
		switch {
		case !ok:
			return hits, err
		case few.passed == 0:
			q.tests *= siftGrowth
		default:
			q.tests = max(2*q.tests, testsFor(q.Wanted, float64(few.passed)/float64(q.tests)))
		}
	}
}

// testsFor returns how many candidates probably contain the wanted number of matches, if the given
// share of them matches.
func testsFor(wanted int, share float64) int {
	const slack, slackMin = 1.25, 3
	return int(min(slack*float64(wanted)/share, math.MaxInt32)) + slackMin
}

// sieveFor returns the plan for sifting the given vectors.
func (s *Search) sieveFor(v *Vectors) sieve {
	plan := sieve{tests: s.tests, cost: s.tests * testCost}
	if v.Dense != nil {
		plan.cost += v.Dense.Waiting() // each round compares all vectors outside the graph
	}
	return plan
}

// siftedHits returns how many hits a search must look for, to test the given number. A walk misses
// the last of its hits most often, so the tests leave these out.
func siftedHits(tests int) int { return tests + tests/3 + 1 }

// doubt is the state of an attempt whose matches are only the slots that may match.
type doubt struct {
	payloadindex.Bounds
	asOf           uint64
	tested, passed int // candidates that the bounds have left open
	dropped        int // candidates that sift has removed
}

// matching estimates how many points match.
func (d *doubt) matching() int {
	return int(d.Sure.GetCardinality()) + d.Unsure()*d.passed/max(d.tested, 1)
}

// sift removes the candidates that are not among the wanted number of nearest matches. It returns
// an *errTooFew if there may be further matches that it cannot reach.
func (a *attempt) sift(ctx context.Context) error {
	s, kept, tests := a.search, a.candidates[:0], 0
	var read admission.Steps
	// The search has looked for more candidates than this loop tests. So if they run out, no other
	// point may match.
	for _, c := range a.candidates {
		limit := s.Query.ScoreThreshold
		if len(kept) == s.Wanted || c.distance != c.distance ||
			limit != nil && !s.Order.Nearer(ScoreOf(s.Order, c.distance), *limit) {
			break
		}
		if _, ok := s.Exclude[c.held.id()]; ok || slices.Contains(a.expired, c.slot) {
			continue
		}
		if tests++; tests > s.tests {
			return &errTooFew{passed: len(kept)}
		}
		if err := read.Next(ctx); err != nil {
			return err
		}
		holds, err := a.passes(c)
		if err != nil {
			return err
		}
		if holds {
			kept = append(kept, c)
		}
	}
	a.doubt.dropped, a.candidates = len(a.candidates)-len(kept), kept
	return nil
}

// passes reports whether the point of a candidate passes the filter.
func (a *attempt) passes(c candidate) (bool, error) {
	d := a.doubt
	newer := c.held.version() > d.asOf
	if !newer && d.Sure.Contains(c.slot) {
		return true, nil
	}
	holds, err := a.shard.slotMatches(a.search.Filter, c.slot, d.asOf, a.settled)
	if err != nil {
		return false, err
	}
	// The write that made a point fail may have made others match, which the bounds leave out.
	if now, _ := a.shard.slots.words(c.slot); now != c.held || newer && !holds && a.matches != nil {
		return false, errChanged
	}
	d.tested++
	if holds {
		d.passed++
	}
	return holds, nil
}
