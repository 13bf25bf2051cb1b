package ranking

import (
	"context"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/admission"
)

// Candidate is a hit that Diversify may choose.
type Candidate struct {
	Hit       api.Hit
	Vector    api.Vector
	Relevance float64 // similarity to the query

	seen float64 // highest similarity to a hit that was already chosen
}

// Diversify chooses hits by maximal marginal relevance: each hit should be relevant, and should
// differ from the hits before it. diversity, from 0 to 1, says how much the difference counts. The
// function similarity returns higher numbers for more similar vectors. The order of its arguments
// matters for multivectors: the candidate is the query. Diversify modifies the slice of candidates.
func Diversify(ctx context.Context, left []Candidate, diversity float64, wanted int,
	similarity func(candidate, chosen *api.Vector) float64) ([]api.Hit, error) {
	for i := range left {
		left[i].seen = math.Inf(-1)
	}
	var chosen []api.Hit
	var compared admission.Steps
	for len(chosen) < wanted && len(left) > 0 {
		best, most := 0, math.Inf(-1)
		for i := range left {
			c := &left[i]
			worth := c.Relevance
			if len(chosen) > 0 {
				worth = (1-diversity)*c.Relevance - diversity*c.seen
			}
			if worth > most {
				best, most = i, worth
			}
		}
		next := left[best]
		chosen = append(chosen, next.Hit)
		left = slices.Delete(left, best, best+1)
		for i := range left {
			if err := compared.Next(ctx); err != nil {
				return nil, err
			}
			left[i].seen = max(left[i].seen, similarity(&left[i].Vector, &next.Vector))
		}
	}
	return chosen, nil
}
