package query

import (
	"context"
	"math"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/admission"
)

// The work of a read is estimated in rows: one row is the work of reading one point in a scan.
const (
	// A read whose estimate is at least heavyRows has the class admission.Heavy from the start.
	// Other reads change to this class when they have taken too many steps.
	heavyRows = 2048

	// A shorter read has the class admission.Medium if it has at least mediumRows besides its walks.
	mediumRows = 384

	// searchRows is the estimate for a search through an index.
	searchRows = 128

	// rowCandidates is how many candidates of hnsw_ef count as one row. It is so large that only an
	// unusual hnsw_ef changes the class of a search.
	rowCandidates = 16

	// rowBytes is how many bytes of a result can be read and encoded with the work of one row.
	// Every payload is assumed to have this size.
	rowBytes = 512

	// rowCodes is how many components of quantized vectors can be compared with the work of one
	// row. This is enough for a hundred vectors of 128 components. An exact search that must also
	// read vectors takes longer than estimated, and changes to the class admission.Heavy when it
	// has taken too many steps.
	rowCodes = 100 * 128

	// rowPostings is how many postings a text query scores with the work of one row.
	rowPostings = 32
)

// Enter waits until the payload indexes that the search needs are ready, and then until the gate
// admits the search.
func (s *Search) Enter(ctx context.Context) (working context.Context, leave func(), err error) {
	if err := s.awaitIndexes(ctx); err != nil {
		return nil, nil, err
	}
	return s.reader.enter(ctx, s.Collection, class(s))
}

// awaitIndexes waits for the payload indexes that are needed to sort the hits of the search and its
// prefetches.
func (s *Search) awaitIndexes(ctx context.Context) error {
	if s.ordering != nil {
		if err := s.reader.awaitIndex(ctx, s.Collection, s.ordering.Field); err != nil {
			return err
		}
	}
	for _, p := range s.prefetch {
		if err := p.awaitIndexes(ctx); err != nil {
			return err
		}
	}
	return nil
}

// class returns the admission class of several searches together.
func class(searches ...*Search) admission.Class {
	walks, rows := 0, 0
	for _, s := range searches {
		w, r := s.work()
		walks, rows = walks+w, rows+r
	}
	if classOf(walks*searchRows+rows) == admission.Heavy {
		return admission.Heavy
	}
	return classOf(rows) // a walk never yields, so a few of them are light
}

func classOf(rows int) admission.Class {
	switch {
	case rows >= heavyRows:
		return admission.Heavy
	case rows >= mediumRows:
		return admission.Medium
	}
	return admission.Light
}

// work estimates the work of a search: its walks through indexes, and the rows besides.
func (s *Search) work() (walks, rows int) {
	walks, rows = 1, rowsOf(s.Collection, s.Wanted, &s.Selection)
	rows += min(s.Query.Params.HNSWEf, api.MaxEf) / rowCandidates
	if s.compares() && s.Query.Params.Exact {
		rows += s.Collection.Points() * s.Spec.Dim / rowCodes
	}
	if s.Tokens != nil {
		for _, weight := range s.Tokens.Weights { // about minus the logarithm of the share of texts with the token
			rows += int(math.Exp(-float64(weight))*float64(s.Collection.Points())) / rowPostings
		}
	}
	for _, p := range s.prefetch {
		w, r := p.work()
		walks, rows = walks+w, rows+r
	}
	return walks, rows
}

// rowsOf estimates the work of reading up to the given number of points.
func rowsOf(c *catalog.Collection, points int, sel *schema.Selection) int {
	bytes := rowBytes
	if sel.Payload {
		bytes += rowBytes
	}
	for _, spec := range c.Specs {
		if sel.Vectors && sel.WantsVector(spec.Name) {
			bytes += 4 * spec.Dim
		}
	}
	return min(points, c.Points()) * bytes / rowBytes
}
