package ranking

import (
	"testing"

	"github.com/vectord/vectord/api"
)

// TestDiversifyAsksWithTheCandidate uses a similarity that depends on the order of its arguments,
// like that of multivectors. Point 2 has only a row of point 1, so it adds nothing. Point 3 has all
// rows of point 1, and a new one.
func TestDiversifyAsksWithTheCandidate(t *testing.T) {
	candidate := func(id uint64, relevance float64, rows ...float32) Candidate {
		return Candidate{Hit: api.Hit{Record: api.Record{ID: api.NumberID(id)}}, Relevance: relevance,
			Vector: api.Vector{Kind: api.MultiVector, Rows: len(rows), Values: rows}}
	}
	maxSim := func(query, stored *api.Vector) (sum float64) {
		for _, q := range query.Values {
			nearest := float32(1e9)
			for _, s := range stored.Values {
				nearest = min(nearest, max(q-s, s-q))
			}
			sum -= float64(nearest)
		}
		return sum
	}
	candidates := []Candidate{candidate(1, 1, 0, 10), candidate(2, 0, 0), candidate(3, 0, 0, 10, 20)}
	hits, err := Diversify(t.Context(), candidates, 1, 2, maxSim)
	if err != nil || len(hits) != 2 || hits[1].ID != api.NumberID(3) {
		t.Errorf("got %v, %v; want the points 1 and 3", hits, err)
	}
}
