package query

import (
	"context"
	"math"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/ranking"
	"github.com/vectord/vectord/engine/internal/shard"
)

// feedbackScorer returns the scorer for a query with relevance feedback. Its positive vectors are
// the rated examples, whatever their ratings are.
func (s *Search) feedbackScorer(ctx context.Context) (*shard.Scorer, error) {
	f := s.Query.Feedback
	if err := ctx.Err(); err != nil { // the weights of many prefetches take long
		return nil, err
	}
	weights, err := ranking.FeedbackWeights(f)
	if err != nil {
		return nil, err
	}
	examples := []api.Example{f.Target}
	for i := range f.Examples {
		examples = append(examples, f.Examples[i].Example)
	}
	vectors, err := s.examples(ctx, examples)
	if err != nil {
		return nil, err
	}
	return &shard.Scorer{Score: ranking.WeightedSum(vectors, weights), Target: vectors[:1], Positive: vectors[1:],
		Around: s.aroundSum(vectors, weights)}, nil
}

// aroundSum returns the vectors near which points have the greatest weighted sum of similarities,
// or nil if these points may lie anywhere. All weights after the first add up to 0.
//
// A sum of dot products is the dot product with the sum of the vectors. A sum of squared distances
// differs from the squared distance to the weighted mean only by a constant and a factor, the first
// weight. So in both cases, the best points are the nearest to one vector.
func (s *Search) aroundSum(vectors []api.Vector, weights []float64) []api.Vector {
	if s.Spec.Kind != api.DenseVector {
		return nil
	}
	divisor := 1.0
	if !s.Spec.Distance.LargerIsNearer() {
		divisor = weights[0]
	}
	center := make([]float32, s.Spec.Dim)
	for i := range center {
		sum := 0.0
		for j := range vectors {
			sum += weights[j] * float64(vectors[j].Values[i])
		}
		if center[i] = float32(sum / divisor); divisor <= 0 || math.IsInf(float64(center[i]), 0) {
			return nil
		}
	}
	around := []api.Vector{api.Dense(center)}
	switch s.Spec.Distance {
	case api.Cosine:
		s.Spec.Normalize(center)
	case api.Manhattan: // here the mean is only a guess
		for i, weight := range weights {
			if weight > 0 {
				around = append(around, vectors[i])
			}
		}
	}
	return around
}
