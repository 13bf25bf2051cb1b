package zoo

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/importer/table"
	"github.com/vectord/vectord/index"
)

// Nearest is the number of neighbors for the recall.
const Nearest = 10

// The lowest acceptable results.
const (
	RecallMin = 0.95
	SelfMin   = 0.999
)

// Searcher searches in a collection that contains the base vectors of a data set. The ID of a
// vector is its index. It returns the same scores as the API.
type Searcher interface {
	Search(ctx context.Context, collection string, q api.Query) ([]api.Hit, error)
}

// Truth contains the correct answers for the queries of a data set. The first queries are vectors
// from the data set itself, the others are new.
type Truth struct {
	distance api.Distance
	queries  [][]float32
	own      int                // number of queries that are stored vectors
	row      []int              // indexes of these vectors
	nearest  [][]index.Neighbor // nearest neighbors of each query, nearest first
}

// NewTruth compares all queries with all vectors. Vectors for which the function deleted returns
// true are not in the collection.
func NewTruth(d api.Distance, base, asked *table.Vectors, own int, deleted func(i int) bool) *Truth {
	t := &Truth{distance: d}
	normalized := func(v []float32) []float32 {
		v = append([]float32(nil), v...)
		if d == api.Cosine {
			api.Normalize(v)
		}
		return v
	}
	var rows []int
	var vectors [][]float32
	for i := range base.Len() {
		if deleted == nil || !deleted(i) {
			rows, vectors = append(rows, i), append(vectors, normalized(base.At(i)))
		}
	}
	own = min(own, len(rows))
	for i := range own {
		row := rows[i*len(rows)/own]
		t.row = append(t.row, row)
		t.queries = append(t.queries, base.At(row))
	}
	t.own = own
	for i := range asked.Len() {
		t.queries = append(t.queries, asked.At(i))
	}
	distance := index.DistanceFunc(d)
	for some := range slices.Chunk(t.queries, truthQueries) {
		queries, tops := make([][]float32, len(some)), make([]index.Top, len(some))
		for i, q := range some {
			queries[i] = normalized(q)
			tops[i].Reset(Nearest)
		}
		for j, v := range vectors {
			for i, q := range queries {
				tops[i].Offer(index.Neighbor{Slot: uint32(rows[j]), Distance: distance(q, v)})
			}
		}
		for i := range tops {
			t.nearest = append(t.nearest, tops[i].AppendSorted(nil))
		}
	}
	return t
}

// truthQueries is how many queries NewTruth compares with each vector while that is in the
// processor's cache.
const truthQueries = 16

// Result says how well a collection answers queries.
type Result struct {
	Recall float64 `json:"recall"` // share of the ten nearest neighbors that were found
	New    float64 `json:"new"`    // the same for queries that are not stored vectors

	// Self is the share of the stored vectors that were found by a search for themselves. It only
	// counts vectors that are among their own ten nearest neighbors, and is 1 if there are none.
	Self float64 `json:"self"`
}

// OK says whether the result is good enough.
func (r Result) OK() bool { return min(r.Recall, r.New) >= RecallMin && r.Self >= SelfMin }

func (r Result) String() string {
	return fmt.Sprintf("recall %.3f, of new queries %.3f, self %.3f", r.Recall, r.New, r.Self)
}

// Measure sends all queries and returns the result.
func (t *Truth) Measure(ctx context.Context, s Searcher, collection string,
	params api.SearchParams) (Result, error) {
	var found, wanted, foundNew, wantedNew, self, selves int
	for i, q := range t.queries {
		hits, err := s.Search(ctx, collection, api.Query{Nearest: api.Near(q), Limit: Nearest, Params: params})
		if err != nil {
			return Result{}, fmt.Errorf("query %d: %w", i, err)
		}
		near := t.nearest[i]
		n := t.found(near, hits)
		found += n
		wanted += len(near)
		if i >= t.own {
			foundNew += n
			wantedNew += len(near)
			continue
		}
		// This query is a stored vector, and the search should find this vector. If others are
		// equally near, the method found accepts these instead. With the dot product, ten longer
		// vectors can be nearer to the query than the vector itself. Then near does not contain it,
		// and it does not count.
		for _, n := range near {
			if n.Slot == uint32(t.row[i]) {
				selves++
				self += t.found([]index.Neighbor{n}, hits)
			}
		}
	}
	r := Result{Recall: float64(found) / float64(max(wanted, 1)), New: float64(foundNew) / float64(max(wantedNew, 1)), Self: 1}
	if selves > 0 {
		r.Self = float64(self) / float64(selves)
	}
	return r, nil
}

// found counts the nearest neighbors that are among the hits. It also counts a missing neighbor if
// the list of hits is full and its last hit is as near (a tie).
func (t *Truth) found(near []index.Neighbor, hits []api.Hit) (found int) {
	for _, n := range near {
		if len(hits) == Nearest && !t.less(n.Distance, t.distanceOf(hits[Nearest-1].Score)) ||
			slices.ContainsFunc(hits, func(h api.Hit) bool { return h.ID == api.NumberID(uint64(n.Slot)) }) {
			found++
		}
	}
	return found
}

// distanceOf converts a score into a distance of index.DistanceFunc.
func (t *Truth) distanceOf(score float32) float32 {
	switch t.distance {
	case api.Cosine, api.Dot:
		return -score
	case api.Euclid:
		return score * score
	}
	return score
}

// less says whether a is smaller than b. It ignores differences that are only caused by rounding,
// if the terms of a sum are added in another order.
func (t *Truth) less(a, b float32) bool {
	return float64(a) < float64(b)-rounding*math.Max(math.Abs(float64(a)), math.Abs(float64(b)))
}

const rounding = 2e-6
