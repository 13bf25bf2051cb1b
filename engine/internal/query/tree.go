package query

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/ranking"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
)

// This file evaluates the tree of a query: the prefetches find points, and each query above them
// ranks these points.

// part prepares one query of the tree. The receiver is the root of the tree. outer is the combined
// filter of all queries above this one.
func (s *Search) part(ctx context.Context, q *api.Query, outer *api.Filter) (*Search, error) {
	p := &Search{Shards: s.Shards, texts: s.texts, fetched: s.fetched,
		Search: shard.Search{Request: shard.Request{Schema: s.Schema, Now: s.Now}, Query: q, Exclude: s.Exclude, Explain: s.Explain, Without: s.Without,
			Wanted: q.Limit + q.Offset}}
	filter := schema.Both(outer, q.Filter)
	own, repeated := filter, payload.SizeOf(outer)                 // each prefetch compiles that again
	if len(s.Exclude) > 0 && !q.Scores() && len(q.Prefetch) == 0 { // only searches in indexes read Exclude
		ids := slices.SortedFunc(maps.Keys(s.Exclude), api.PointID.Compare)
		own = schema.Both(filter, &api.Filter{MustNot: []api.Condition{{HasID: &ids}}})
		repeated.Elements += len(ids)
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	err := reqctx.ReserveWork(ctx, repeated.Bytes())
	if err != nil {
		return nil, err
	}
	if p.Filter, err = s.Collection.CompileFilter(own); err != nil {
		return nil, err
	}
	switch {
	case q.OrderBy != nil:
		p.ordering, err = s.Collection.CompileOrder(q.OrderBy)
	case q.Formula != nil:
		p.formula, err = ranking.NewFormula(q.Formula, s.Collection.Fields.Rules, s.Collection.Numbers)
	case q.Text != nil:
		err = p.prepareText(ctx)
	case p.compares():
		err = p.prepareVectors(ctx)
	}
	if err != nil {
		return nil, err
	}
	for i := range q.Prefetch {
		prefetch, err := s.part(ctx, &q.Prefetch[i], filter)
		if err != nil {
			return nil, err
		}
		p.prefetch = append(p.prefetch, prefetch)
	}
	return p, nil
}

// rank returns hits with only ids and scores, best first. It returns at least s.Wanted hits, if
// there are that many, and each point only once.
func (s *Search) rank(ctx context.Context) ([]api.Hit, error) {
	switch {
	case s.Query.OrderBy != nil:
		hits, err := s.ordered(ctx)
		return onceEach(hits), err
	case len(s.prefetch) > 0:
		return s.rankPrefetched(ctx)
	case s.Query.MMR != nil:
		near := *s
		near.Wanted, near.Selection = s.considered(), schema.Selection{}
		hits, err := near.AllShards(ctx)
		if err != nil {
			return nil, err
		}
		return s.diversify(ctx, hits)
	case s.Query.Sample:
		return s.sample(ctx)
	case s.indexed():
		return s.AllShards(ctx)
	}
	return s.list(ctx)
}

// rankPrefetched ranks the points that the prefetches find.
func (s *Search) rankPrefetched(ctx context.Context) ([]api.Hit, error) {
	lists, err := s.prefetched(ctx)
	if err != nil {
		return nil, err
	}
	q := s.Query
	if q.Fusion != nil {
		return s.atThreshold(ranking.Fuse(q.Fusion, lists, s.ascending)), nil
	}
	ids := IdsIn(lists)
	switch {
	case q.Sample:
		rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
		hits := make([]api.Hit, len(ids))
		for i, id := range ids {
			hits[i] = api.Hit{Record: api.Record{ID: id}, Score: unranked}
		}
		return hits, nil
	case q.Formula != nil:
		hits, err := s.compute(ctx, ids, lists)
		return s.atThreshold(hits), err
	case q.Text != nil:
		return s.textsAmong(ctx, ids)
	}
	hits, err := s.among(ctx, ids)
	if err == nil && q.MMR != nil {
		return s.diversify(ctx, hits[:min(len(hits), s.considered())])
	}
	return hits, err
}

// IdsIn returns the ids of all hits in the lists, in ascending order and without duplicates.
func IdsIn(lists [][]api.Hit) []api.PointID {
	ids := []api.PointID{}
	for _, list := range lists {
		for i := range list {
			ids = append(ids, list[i].ID)
		}
	}
	slices.SortFunc(ids, api.PointID.Compare)
	return slices.Compact(ids)
}

// prefetchesAtOnce is how many prefetches of one query run at the same time.
const prefetchesAtOnce = 8

// prefetched runs the prefetches concurrently. Each returns at most as many hits as its limit.
func (s *Search) prefetched(ctx context.Context) ([][]api.Hit, error) {
	lists := make([][]api.Hit, len(s.prefetch))
	errs := make([]error, len(s.prefetch))
	var wg service.WaitGroup
	turns := make(chan struct{}, prefetchesAtOnce)
	for i, p := range s.prefetch {
		turns <- struct{}{}
		wg.Go(func() {
			defer func() { <-turns }()
			if errs[i] = ctx.Err(); errs[i] != nil {
				return
			}
			hits, err := p.rank(ctx)
			hits = hits[min(p.Query.Offset, len(hits)):]
			lists[i], errs[i] = hits[:min(len(hits), p.Query.Limit)], err
		})
	}
	wg.Wait()
	for i, p := range s.prefetch {
		p.listed = lists[i]
		s.more = s.more || p.more || len(lists[i]) == p.Query.Limit
	}
	return lists, cmp.Or(errs...)
}

// prefetchScoreBytes is the approximate memory of an api.PrefetchScore and its JSON.
const prefetchScoreBytes = 64

// addPrefetchScores says for each hit how the prefetches have found its point. They must have run.
func (s *Search) addPrefetchScores(ctx context.Context, hits []api.Hit) error {
	if len(s.prefetch) == 0 {
		return nil
	}
	if err := reqctx.ReserveResponse(ctx, len(hits)*len(s.prefetch)*prefetchScoreBytes); err != nil {
		return err
	}
	scores := make(map[api.PointID][]*api.PrefetchScore, len(hits))
	for i := range hits {
		scores[hits[i].ID] = make([]*api.PrefetchScore, len(s.prefetch))
	}
	for i, p := range s.prefetch {
		kept := slices.DeleteFunc(p.listed, func(h api.Hit) bool { return scores[h.ID] == nil })
		if err := p.addPrefetchScores(ctx, kept); err != nil {
			return err
		}
		for _, h := range kept {
			found := &api.PrefetchScore{Prefetch: h.Prefetch}
			if p.Query.Scores() {
				found.Score = new(h.Score)
			}
			scores[h.ID][i] = found
		}
	}
	for i := range hits {
		hits[i].Prefetch = scores[hits[i].ID]
	}
	return nil
}

// atThreshold drops the hits whose score is below the threshold. The hits must be in descending
// order.
func (s *Search) atThreshold(hits []api.Hit) []api.Hit {
	if limit := s.Query.ScoreThreshold; limit != nil {
		for i := range hits {
			if hits[i].Score < *limit {
				return hits[:i]
			}
		}
	}
	return hits
}

// among ranks the given points by comparing their vectors exactly.
func (s *Search) among(ctx context.Context, ids []api.PointID) ([]api.Hit, error) {
	hits := make([]api.Hit, 0, len(ids))
	err := s.Each(ctx, &s.Search.Request, ids, s.comparedVectors(), func(p shard.Point) error {
		if _, ok := s.Exclude[p.ID.InPartition(0)]; ok {
			return nil
		}
		v, ok, err := p.HotVector(&s.Search)
		if err != nil || !ok {
			return err
		}
		distance, ok := s.DistanceTo(&v)
		if !ok {
			return nil
		}
		score := shard.ScoreOf(s.Order, distance)
		if limit := s.Query.ScoreThreshold; limit == nil || s.Order.Nearer(score, *limit) {
			hits = append(hits, api.Hit{Record: api.Record{ID: p.ID}, Score: score})
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	s.Explain.Compared(len(ids))
	s.reader.Metrics.Candidates.Add(float64(len(ids)))
	s.sort(hits)
	return hits, nil
}

// comparedVectors selects the vectors that the query compares.
func (s *Search) comparedVectors() api.Selection {
	return api.Selection{Vectors: true, VectorNames: []string{s.Spec.Name}}
}

// Complete returns the requested page of the ranked hits. Each hit has the payload and vectors that
// the request selects. For the hits of earlier pages, Complete only checks whether their points
// still exist and match.
func (s *Search) Complete(ctx context.Context, ranked []api.Hit) ([]api.Hit, error) {
	snapshot := s.reader.Store.NewSnapshot()
	defer snapshot.Close()
	hits := make([]api.Hit, 0, min(s.Query.Limit, len(ranked)))
	skip := s.Query.Offset
	for len(ranked) > 0 && len(hits) < s.Query.Limit {
		selected, n := s.Selection.Selection, s.Query.Limit-len(hits)
		if skip > 0 {
			selected, n = api.Selection{}, skip
		}
		some := ranked[:min(n, len(ranked))]
		ranked = ranked[len(some):]
		ids := make([]api.PointID, len(some))
		for i := range some {
			ids[i] = some[i].ID
		}
		err := s.eachIn(ctx, &s.Search.Request, snapshot.Reader, ids, selected, func(p shard.Point) error {
			if skip > 0 {
				skip--
				return nil
			}
			for some[0].ID != p.ID {
				some = some[1:]
			}
			record, err := p.Selected(ctx, &s.Search.Request)
			if err == nil {
				record.Version, err = p.Version()
			}
			hits = append(hits, api.Hit{Record: record, Score: some[0].Score})
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return hits, nil
}
