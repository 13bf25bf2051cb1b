package query

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/internal/payload"
)

// This file computes how many tokens of a collection's read_rate_limit a read costs.

// sparseUnit is how many components of a sparse vector cost as much as a dense vector.
const sparseUnit = 64

// filterCost returns the cost of a read that only evaluates a filter.
func filterCost(f *api.Filter) int { return 1 + payload.SizeOf(f).Tests }

// queryCost returns the cost of a query as far as it is known before the examples are fetched.
// Each example that is given by id costs a token. Each search in the shards costs one for every
// vector that it compares with the points, and one for every test in its filters. outerTests is the
// number of tests in the filters above the query.
func queryCost(q *api.Query, outerTests int) (cost int) {
	tests, compared := outerTests+payload.SizeOf(q.Filter).Tests, 0
	eachExample(q, func(e *api.Example) {
		compared += vectorCost(&e.Vector)
		if e.ID != nil {
			cost++
		}
	})
	for i := range q.Prefetch {
		cost += queryCost(&q.Prefetch[i], tests)
	}
	if len(q.Prefetch) > 0 {
		return cost
	}
	if r := q.Recommend; r != nil && r.Strategy == api.AverageVector { // the examples become one vector
		compared -= len(r.Positive) + len(r.Negative) - 1
	}
	return cost + max(compared, 1) + tests
}

func vectorCost(v *api.Vector) int {
	return max(1, v.Rows, (len(v.Indices)+sparseUnit-1)/sparseUnit)
}

// chargeFetched takes the tokens for fetched examples that cost more than queryCost has assumed.
func (rd *Reader) chargeFetched(col *catalog.Collection, q *api.Query, fetched map[exampleID]api.Vectors) error {
	more := 0
	for _, vectors := range fetched {
		for i := range vectors {
			more += vectorCost(&vectors[i].Vector) - 1
		}
	}
	if more == 0 {
		return nil
	}
	paid := queryCost(q, 0)
	return rd.Catalog.Rates.Read(col, paid+more, paid)
}
