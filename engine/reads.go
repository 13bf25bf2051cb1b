package engine

import (
	"context"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/history"
	"github.com/vectord/vectord/internal/slow"
)

// This file has the reads that a DB answers. Package query does the work. If the shards of a placed
// collection are being replaced meanwhile, a read begins again (see DB.steady).

// Facet counts the matching points by their values at a payload path. The values with the most
// points come first, and values with equal counts are in ascending order. Counts are exact. A point
// with several values counts once for each.
func (db *DB) Facet(ctx context.Context, name string, f vectord.Facet) ([]vectord.FacetHit, error) {
	return steadily(ctx, db, func() ([]vectord.FacetHit, error) { return db.reader.Facet(ctx, name, f) })
}

// SearchGroups returns the best groups, ordered by their best hits, and the best hits of each. If
// the query uses mmr, SearchGroups ranks at least as many candidates as fit into all groups.
func (db *DB) SearchGroups(ctx context.Context, name string, of vectord.Groups) ([]vectord.Group, error) {
	began := time.Now()
	groups, err := steadily(ctx, db, func() ([]vectord.Group, error) { return db.reader.SearchGroups(ctx, name, of) })
	db.searched(began, err, func() slow.Search {
		return db.describe(name, slow.SearchedGroups, &of.Query, len(groups))
	})
	return groups, err
}

// Matrix compares the points of a random sample with each other. The rows are ordered by id. A
// sample of fewer than two points gives no rows.
func (db *DB) Matrix(ctx context.Context, name string, m vectord.Matrix) ([]vectord.MatrixRow, error) {
	return steadily(ctx, db, func() ([]vectord.MatrixRow, error) { return db.reader.Matrix(ctx, name, m) })
}

// Map places points in a plane, so that points with near vectors are near each other. The same
// points always get the same map.
func (db *DB) Map(ctx context.Context, name string, m vectord.MapRequest) (vectord.PointMap, error) {
	return steadily(ctx, db, func() (vectord.PointMap, error) { return db.reader.Map(ctx, name, m) })
}

// Frequencies returns the number n of sparse vectors with the given vector name. For each of the
// given components, df is the number of these vectors that contain it.
func (db *DB) Frequencies(ctx context.Context, name, vectors string, components []uint32) (n int, df []int, err error) {
	return db.reader.Frequencies(ctx, name, vectors, components)
}

// Retrieve returns the points with the given ids, in that order. It skips ids without a point.
func (db *DB) Retrieve(ctx context.Context, name string, ids []vectord.PointID,
	s vectord.Selection) ([]vectord.Record, error) {
	return steadily(ctx, db, func() ([]vectord.Record, error) { return db.reader.Retrieve(ctx, name, ids, s) })
}

// Scroll returns a page of the matching points, ordered by id or by a payload value.
func (db *DB) Scroll(ctx context.Context, name string, p vectord.ScrollRequest) (page vectord.ScrollPage, err error) {
	return steadily(ctx, db, func() (vectord.ScrollPage, error) { return db.reader.Scroll(ctx, name, p) })
}

// Count returns the exact number of matching points.
func (db *DB) Count(ctx context.Context, name string, f *vectord.Filter) (int, error) {
	return steadily(ctx, db, func() (int, error) { return db.reader.Count(ctx, name, f) })
}

// HasMatch reports whether any point matches. The collection's limits for clients do not apply.
// Before a replica answers no, it catches up with its leader, if it has one.
func (db *DB) HasMatch(ctx context.Context, name string, f *vectord.Filter) (bool, error) {
	ask := func() (bool, error) { return db.reader.HasMatch(ctx, name, f) }
	found, err := steadily(ctx, db, ask)
	if !found && db.replicated && !db.untrusted {
		if _, behind := db.log.Barrier(ctx); behind == nil {
			return steadily(ctx, db, ask)
		}
	}
	return found, err
}

// Search returns the points that match the query, best first. Equal scores are ordered by id.
// Scores are exact.
func (db *DB) Search(ctx context.Context, name string, q vectord.Query) ([]vectord.Hit, error) {
	began := time.Now()
	if q.Explain == nil {
		q.Explain = new(vectord.Explanation) // for the list of slow searches
	}
	hits, err := steadily(ctx, db, func() ([]vectord.Hit, error) { return db.reader.Search(ctx, name, q) })
	db.searched(began, err, func() slow.Search {
		return db.describe(name, slow.SearchedPoints, &q, len(hits))
	})
	return hits, err
}

// SearchBatch answers several queries, each like Search. If a query fails, its error is returned
// for the whole batch and names the query.
func (db *DB) SearchBatch(ctx context.Context, name string, queries []vectord.Query) ([][]vectord.Hit, error) {
	began := time.Now()
	answers, err := steadily(ctx, db, func() ([][]vectord.Hit, error) {
		return db.reader.SearchBatch(ctx, name, queries)
	})
	if len(queries) == 0 {
		return answers, err
	}
	db.searched(began, err, func() slow.Search {
		hits := 0
		for i := range answers {
			hits += len(answers[i])
		}
		s := db.describe(name, slow.SearchedBatch, &queries[0], hits)
		s.Queries = len(queries)
		return s
	})
	return answers, err
}

// searched records how long a search took. If it is one of the slowest, it calls the function
// describe. Searches that fail are not recorded, unless they ran out of time. Those of a placed
// shard are recorded by the DB that the client has asked.
func (db *DB) searched(began time.Time, err error, describe func() slow.Search) {
	late := err != nil && vectord.KindOf(err) == vectord.KindTimeout
	if !db.own || err != nil && !late {
		return
	}
	ended := time.Now()
	db.latencies.searches.Note(ended.Sub(began))
	db.slow.Note(began, ended, func() slow.Search {
		s := describe()
		s.TimedOut = late
		return s
	})
}

func (db *DB) describe(name string, kind slow.Kind, q *vectord.Query, hits int) slow.Search {
	s := slow.Describe(db.catalog.ResolveAlias(name), kind, q)
	s.Hits = hits
	return s
}

// SlowSearches returns the slowest searches of the last hour, the slowest first.
func (db *DB) SlowSearches() []slow.Search { return db.slow.Slowest(time.Now()) }

// Measures returns how many searches and writes the DB answers, and how long they take.
func (db *DB) Measures() []history.Group {
	return []history.Group{db.latencies.searches.Group("search", "searches"), db.latencies.writes.Group("write", "writes")}
}
