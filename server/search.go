package server

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/rest"
)

// This file contains the handlers of pointsAPI that search.

func (a *pointsAPI) query(r *request, q rest.Query) error {
	return a.hits(r, &q, `{"points":`, func(dst []byte) []byte { return rest.AppendExplanation(dst, &q) })
}

// hits answers with the array of hits of a query. The text begin comes before the array, and the
// function end appends the text after it.
func (a *pointsAPI) hits(r *request, q *rest.Query, begin string, end func(dst []byte) []byte) error {
	var hits []api.Hit
	split, err := perhapsSplit(r, &q.Select, func() (err error) {
		hits, err = a.search(r, q)
		return err
	})
	if err != nil {
		return err
	}
	r.out = append(r.out, begin...)
	if !split {
		r.out = end(rest.AppendHits(r.out, hits, &q.Response))
		return nil
	}
	r.out = append(r.out, '[')
	found := pointList{}
	for i := range hits {
		found.add(&hits[i].Record)
	}
	return a.recordsInPieces(r, found, firstRecords, &q.Response, func(dst []byte, i int, record *api.Record) []byte {
		record.Order = hits[i].Order
		return rest.AppendHit(dst, &api.Hit{Record: *record, Score: hits[i].Score, Prefetch: hits[i].Prefetch}, &q.Response)
	}, func(dst []byte) []byte { return end(append(dst, ']')) })
}

// search runs a query.
func (a *pointsAPI) search(r *request, q *rest.Query) ([]api.Hit, error) {
	if err := a.authorizeLookups(r, &q.Query); err != nil {
		return nil, err
	}

	hits, err := a.engine.Search(r.ctx, r.collection, q.Query)
	if err != nil {
		return nil, err
	}
	return hits, reqctx.RunDeferredCheck(r.ctx) // before the response begins to stream
}

// authorizeLookups checks that the caller may read the collections in which the query looks up
// examples.
func (a *pointsAPI) authorizeLookups(r *request, q *api.Query) (err error) {
	if q.Lookup != nil {
		if q.Lookup.Collection, err = a.authorizer.Authorize(&r.caller, permissionRead, scopeTenant, q.Lookup.Collection); err != nil {
			return err
		}
	}
	for i := range q.Prefetch {
		if err := a.authorizeLookups(r, &q.Prefetch[i]); err != nil {
			return err
		}
	}
	return nil
}

// batch returns a handler that answers a batch of queries with an array. appendResponse appends
// each response.
func (a *pointsAPI) batch(appendResponse func([]byte, []api.Hit, *rest.Query) []byte) func(*request, []rest.Query) error {
	return func(r *request, decoded []rest.Query) error {
		queries := make([]api.Query, len(decoded))
		for i := range decoded {
			if err := a.authorizeLookups(r, &decoded[i].Query); err != nil {
				return err
			}
			queries[i] = decoded[i].Query
		}
		results, err := a.engine.SearchBatch(r.ctx, r.collection, queries)
		r.out = rest.AppendArray(r.out, len(results),
			func(dst []byte, i int) []byte { return appendResponse(dst, results[i], &decoded[i]) })
		return err
	}
}

// bareHits answers an older kind of query with a bare array of hits.
func (a *pointsAPI) bareHits(r *request, q rest.Query) error {
	return a.hits(r, &q, "", func(dst []byte) []byte { return dst })
}

func appendBare(dst []byte, hits []api.Hit, q *rest.Query) []byte {
	return rest.AppendHits(dst, hits, &q.Response)
}

func (a *pointsAPI) groups(r *request, g rest.Groups) (err error) {
	if err := a.authorizeLookups(r, &g.Query); err != nil {
		return err
	}
	if w := g.WithPoint; w != nil {
		if w.Collection, err = a.authorizer.Authorize(&r.caller, permissionRead, scopeTenant, w.Collection); err != nil {
			return err
		}
	}
	found, err := a.engine.SearchGroups(r.ctx, r.collection, g.Groups)
	r.out = rest.AppendGroups(r.out, found, &g)
	return err
}

func (a *pointsAPI) facet(r *request, f api.Facet) error {
	hits, err := a.engine.Facet(r.ctx, r.collection, f)
	r.out = rest.AppendFacet(r.out, hits)
	return err
}

func (a *pointsAPI) pointMap(r *request, m api.MapRequest) error {
	found, err := a.engine.Map(r.ctx, r.collection, m)
	r.out = rest.AppendMap(r.out, &found)
	return err
}

// matrix returns a handler that answers with a matrix in the form that appendRows writes.
func (a *pointsAPI) matrix(appendRows func(dst []byte, rows []api.MatrixRow) []byte) func(*request, api.Matrix) error {
	return func(r *request, m api.Matrix) error {
		rows, err := a.engine.Matrix(r.ctx, r.collection, m)
		r.out = appendRows(r.out, rows)
		return err
	}
}
