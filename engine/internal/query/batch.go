package query

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/shard"
)

// SearchBatch answers several queries, each like Search. It asks each shard only once. If a query
// fails, SearchBatch returns no hits for any query, and an error that names the failed query. But
// if the query's Failure catches the error, only this query has no hits.
func (rd *Reader) SearchBatch(ctx context.Context, name string, queries []api.Query) ([][]api.Hit, error) {
	cost := 0
	for i := range queries {
		cost += queryCost(&queries[i], 0)
	}
	col, err := rd.Readable(ctx, name, nil, cost)
	if err != nil {
		return nil, err
	}
	if err := col.Strict().Batch(len(queries)); err != nil {
		return nil, err
	}
	searches, trials := make([]*Search, len(queries)), make([]trial, len(queries))
	queries = slices.Clone(queries) // do not modify the caller's queries
	for i := range queries {
		if searches[i], err = rd.prepareBatched(ctx, col, &queries[i], &trials[i]); err != nil {
			return nil, shard.OfQuery(i, err)
		}
	}
	valid := slices.DeleteFunc(slices.Clone(searches), func(s *Search) bool { return s == nil })
	for _, s := range valid {
		if err := s.awaitIndexes(ctx); err != nil {
			return nil, err
		}
	}
	ctx, leave, err := rd.enter(ctx, col, class(valid...))
	if err != nil {
		return nil, err
	}
	defer leave()
	rd.Searching.Add(1)
	defer rd.Searching.Add(-1)
	direct := make([]*shard.Search, len(searches)) // nil for searches that run on their own
	for i, s := range searches {
		if s != nil && s.direct() && s.Collection == col {
			direct[i] = &s.Search
		}
	}
	var found [][][]api.Hit // by shard and query
	if slices.ContainsFunc(direct, func(s *shard.Search) bool { return s != nil }) {
		found, err = Ask(rd.Of(col), func(_ int, s Shard) ([][]api.Hit, error) { return s.SearchBatch(ctx, direct) })
	}
	if err != nil {
		for i := range trials {
			trials[i].failed(err)
		}
		return nil, err
	}
	results := make([][]api.Hit, len(searches))
	for i, s := range searches {
		switch {
		case s == nil:
		case direct[i] != nil:
			hits := make([][]api.Hit, len(found))
			for place := range found {
				hits[place] = found[place][i]
			}
			results[i] = s.page(s.merge(hits))
		default:
			if results[i], err = s.execute(ctx); err != nil {
				trials[i].failed(err)
				results[i], searches[i] = nil, nil
			}
			if err := queries[i].Failure.Catch(err); err != nil {
				return nil, shard.OfQuery(i, err)
			}
		}
	}
	for i, s := range searches {
		if s != nil {
			trials[i].done(s, results[i], len(queries))
			s.Collection.LabelHits(results[i])
		}
	}
	return results, nil
}

// prepareBatched prepares one query of a batch, and begins its trial. If the query's Failure
// catches an error, both results are nil.
func (rd *Reader) prepareBatched(ctx context.Context, col *catalog.Collection, q *api.Query, t *trial) (*Search, error) {
	if q.Failure != nil {
		*q.Failure = api.QueryFailure{} // an earlier attempt may have set it
	}
	if err := col.Strict().Query(q); err != nil {
		return nil, err
	}
	col, err := col.Select(q.ShardKeys)
	if err != nil {
		return nil, q.Failure.Catch(err)
	}
	readTexts(col, q)
	*t = rd.try(col, q)
	s, err := rd.NewSearch(ctx, col, q)
	if err != nil {
		t.failed(err)
		*t = trial{} // it has ended
	}
	return s, q.Failure.Catch(err)
}
