package query

import (
	"cmp"
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
)

// A search for 20 hits walks further than one for 10, and may find a near point that the shorter
// search has missed. If the second page were the second half of its hits, that point would be on no
// page, and it would push the last hit of the first page onto the second.
//
// So a later page is found in rounds, which are the same for all pages of a query. The first round
// repeats the search for the first page. Each further round searches for more hits, and appends
// its hits if the list lacks them. All pages are parts of this one list. The server keeps
// nothing between requests, and a first page costs nothing more.

// After the first round, rounds search for roundHits hits, then for twice as many, and so on. These
// numbers do not depend on the query, so that a client may change its limit between pages.
const roundHits = 25

// dependsOnLimit reports whether the first hits of the query may change if it asks for more.
func (s *Search) dependsOnLimit() bool {
	switch q := s.Query; {
	case q.MMR != nil:
		return q.MMR.Candidates == 0
	case !s.compares() || len(s.prefetch) > 0 || q.Params.Exact || s.Spec.Kind == api.SparseVector:
		return false
	case s.Collection.Distributed:
		return s.Spec.HNSW.M > 0
	}
	return slices.ContainsFunc(s.Collection.Shards, func(of *shard.Shard) bool {
		v := of.VectorsOf(s.Spec.Number)
		return v != nil && v.Dense.HasGraph()
	})
}

// laterPage returns the page of a query with an offset.
func (s *Search) laterPage(ctx context.Context) ([]api.Hit, error) {
	ranked, err := s.rankInRounds(ctx)
	if err != nil {
		return nil, err
	}
	if s.Query.MMR != nil {
		return s.Complete(ctx, ranked)
	}
	ids := IdsIn([][]api.Hit{s.page(ranked[:min(len(ranked), s.Wanted)])})
	// A search among the points of the page reads each score together with its payload and vectors.
	unexplained := *s
	unexplained.Explain = nil
	hits, err := unexplained.searchAmong(ctx, ids)
	if err != nil {
		return nil, err
	}
	if len(hits) < len(ids) { // points have changed meanwhile, and a short page would look like the last
		hits, err = s.AllShards(ctx)
		return s.page(hits), err
	}
	return hits, nil
}

// rankInRounds returns the list of hits at least up to the end of the page, with only ids and
// scores.
func (s *Search) rankInRounds(ctx context.Context) (ranked []api.Hit, err error) {
	round := *s
	round.Selection = schema.Selection{}
	round.Wanted = cmp.Or(s.Query.Offset%s.Query.Limit, s.Query.Limit) // the size of the first page
	listed := map[api.PointID]bool{}
	for next := roundHits; ; round.Wanted = next {
		explanation := api.Explanation{Exact: true}
		if s.Explain != nil {
			round.Explain = &shard.Explainer{To: &explanation}
		}
		hits, err := round.rank(ctx)
		if err != nil {
			return nil, err
		}
		for _, hit := range hits {
			if len(ranked) < round.Wanted && !listed[hit.ID] {
				ranked, listed[hit.ID] = append(ranked, hit), true
			}
		}
		if len(hits) < round.Wanted || round.Wanted >= s.Wanted {
			s.Explain.Add(explanation) // of the last round
			return ranked, nil
		}
		for next <= round.Wanted {
			next *= 2
		}
	}
}
