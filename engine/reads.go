package engine

import (
	"context"
	"time"

	"github.com/vectord/vectord/api"
)

// This file has the reads of a Coordinator. Package query does the work. If the collection
// changes meanwhile, a read begins again (see retry.go).

// Facet counts the matching points by their values at a payload path. The values with the most
// points come first, and values with equal counts are in ascending order. Counts are exact. A point
// with several values counts once for each.
func (co *Coordinator) Facet(ctx context.Context, name string, f api.Facet) ([]api.FacetHit, error) {
	return retry(ctx, co.fanout, func() ([]api.FacetHit, error) { return co.reader.Facet(ctx, name, f) })
}

// SearchGroups returns the best groups, ordered by their best hits, and the best hits of each. If
// the query uses mmr, SearchGroups ranks at least as many candidates as fit into all groups.
func (co *Coordinator) SearchGroups(ctx context.Context, name string, of api.Groups) ([]api.Group, error) {
	began := time.Now()
	groups, err := retry(ctx, co.fanout, func() ([]api.Group, error) { return co.reader.SearchGroups(ctx, name, of) })
	co.searched(api.SearchedGroups, began, err, func() api.SlowSearch {
		return co.describe(name, &of.Query, len(groups))
	})
	hideVisits(name, of.Query)
	return groups, err
}

// Matrix compares the points of a random sample with each other. The rows are ordered by id. A
// sample of fewer than two points gives no rows.
func (co *Coordinator) Matrix(ctx context.Context, name string, m api.Matrix) ([]api.MatrixRow, error) {
	return retry(ctx, co.fanout, func() ([]api.MatrixRow, error) { return co.reader.Matrix(ctx, name, m) })
}

// Map places points in a plane, so that points with near vectors are near each other. The same
// points always get the same map.
func (co *Coordinator) Map(ctx context.Context, name string, m api.MapRequest) (api.PointMap, error) {
	return retry(ctx, co.fanout, func() (api.PointMap, error) { return co.reader.Map(ctx, name, m) })
}

// Retrieve returns the points with the given ids, in that order. It skips ids without a point.
func (co *Coordinator) Retrieve(ctx context.Context, name string, r api.RetrieveRequest) ([]api.Record, error) {
	return retry(ctx, co.fanout, func() ([]api.Record, error) { return co.reader.Retrieve(ctx, name, r) })
}

// Scroll returns a page of the matching points, ordered by id or by a payload value.
func (co *Coordinator) Scroll(ctx context.Context, name string, p api.ScrollRequest) (page api.ScrollPage, err error) {
	return retry(ctx, co.fanout, func() (api.ScrollPage, error) { return co.reader.Scroll(ctx, name, p) })
}

// Count returns the exact number of matching points.
func (co *Coordinator) Count(ctx context.Context, name string, r api.CountRequest) (int, error) {
	return retry(ctx, co.fanout, func() (int, error) { return co.reader.Count(ctx, name, r) })
}

// HasMatch reports whether any point matches. The collection's limits for clients do not apply.
// Before a replica answers no, it catches up with its leader, if it has one.
func (co *Coordinator) HasMatch(ctx context.Context, name string, f *api.Filter) (bool, error) {
	ask := func() (bool, error) { return co.reader.HasMatch(ctx, name, f) }
	found, err := retry(ctx, co.fanout, ask)
	if !found && co.db.followsLeader() {
		if _, behind := co.db.Barrier(ctx); behind == nil {
			return retry(ctx, co.fanout, ask)
		}
	}
	return found, err
}

// Search returns the points that match the query, best first. Equal scores are ordered by id.
// Scores are exact.
func (co *Coordinator) Search(ctx context.Context, name string, q api.Query) ([]api.Hit, error) {
	began := time.Now()
	if q.Explain == nil {
		q.Explain = new(api.Explanation) // for the list of slow searches
	}
	hits, err := retry(ctx, co.fanout, func() ([]api.Hit, error) { return co.reader.Search(ctx, name, q) })
	co.searched(api.SearchedPoints, began, err, func() api.SlowSearch {
		return co.describe(name, &q, len(hits))
	})
	hideVisits(name, q)
	return hits, err
}

// SearchBatch answers several queries, each like Search. If a query fails, its error is returned
// for the whole batch and names the query, unless its Failure catches the error.
func (co *Coordinator) SearchBatch(ctx context.Context, name string, queries []api.Query) ([][]api.Hit, error) {
	began := time.Now()
	results, err := retry(ctx, co.fanout, func() ([][]api.Hit, error) {
		return co.reader.SearchBatch(ctx, name, queries)
	})
	if len(queries) == 0 {
		return results, err
	}
	co.searched(api.SearchedBatch, began, err, func() api.SlowSearch {
		hits := 0
		for i := range results {
			hits += len(results[i])
		}
		s := co.describe(name, &queries[0], hits)
		s.Queries = len(queries)
		return s
	})
	hideVisits(name, queries...)
	return results, err
}
