package query

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/shard"
)

// SearchBatch answers several queries, each like Search. It asks each shard only once. If a query
// fails, SearchBatch returns no hits for any query, and an error that names the failed query.
func (db *Reader) SearchBatch(ctx context.Context, name string, queries []api.Query) ([][]api.Hit, error) {
	col, err := db.Readable(ctx, name, len(queries))
	if err != nil {
		return nil, err
	}
	if err := col.Strict().Batch(len(queries)); err != nil {
		return nil, err
	}
	searches, trials := make([]*Search, len(queries)), make([]trial, len(queries))
	queries = slices.Clone(queries) // do not modify the caller's queries
	for i := range queries {
		if err = col.Strict().Query(&queries[i]); err == nil {
			trials[i] = db.try(col, &queries[i])
			searches[i], err = db.NewSearch(ctx, col, &queries[i])
		}
		if err != nil {
			trials[i].failed(err)
			return nil, shard.OfQuery(i, err)
		}
	}
	for _, s := range searches {
		if err := s.awaitIndexes(ctx); err != nil {
			return nil, err
		}
	}
	ctx, leave, err := db.enter(ctx, col, class(searches...))
	if err != nil {
		return nil, err
	}
	defer leave()
	db.Searching.Add(1)
	defer db.Searching.Add(-1)
	direct := make([]*shard.Search, len(searches)) // nil for searches that are not direct
	for i, s := range searches {
		if s.direct() {
			direct[i] = &s.Search
		}
	}
	found, err := Ask(db.Of(col), func(_ int, s Shard) ([][]api.Hit, error) {
		return s.SearchBatch(ctx, direct)
	})
	if err != nil {
		for i := range trials {
			trials[i].failed(err)
		}
		return nil, err
	}
	results := make([][]api.Hit, len(searches))
	for i, s := range searches {
		if !s.direct() {
			if results[i], err = s.execute(ctx); err != nil {
				trials[i].failed(err)
				return nil, shard.OfQuery(i, err)
			}
			continue
		}
		hits := make([][]api.Hit, len(found))
		for place := range found {
			hits[place] = found[place][i]
		}
		results[i] = s.page(s.merge(hits))
	}
	for i := range trials {
		trials[i].done(searches[i], results[i], len(queries))
	}
	return results, nil
}
