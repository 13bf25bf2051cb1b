package query

import (
	"context"
	"slices"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/ranking"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/reqctx"
)

// union returns all rows of the positive examples and the negated rows of the negative ones. It
// replaces the method mean for multivectors, because these have no mean.
func (s *Search) union(r *api.Recommend) (api.Vector, error) {
	all := api.Vector{Kind: api.MultiVector}
	add := func(examples []api.Example, sign float32) error {
		for i := range examples {
			v, err := s.ExampleAsGiven(&examples[i])
			if err != nil {
				return err
			}
			if all.Rows += v.Rows; all.Rows > api.MaxMultiVectorRows ||
				4*(len(all.Values)+len(v.Values)) > api.MaxMultiVectorBytes {
				return api.Errorf(api.KindUnprocessable,
					"strategy average_vector: the examples have too many vectors together, use best_score or sum_scores")
			}
			for _, x := range v.Values {
				all.Values = append(all.Values, sign*x)
			}
		}
		return nil
	}
	if err := add(r.Positive, 1); err != nil {
		return all, err
	}
	if err := add(r.Negative, -1); err != nil {
		return all, err
	}
	return s.Spec.ForQuery(all), nil
}

// mean returns the mean of the positive examples. If there are negative examples, the result is
// 2*P-N, where P is the mean of the positive examples and N is the mean of the negative ones.
func (s *Search) mean(r *api.Recommend) (api.Vector, error) {
	positive, negative := 1/float64(len(r.Positive)), 0.0
	if len(r.Negative) > 0 {
		positive, negative = 2/float64(len(r.Positive)), -1/float64(len(r.Negative))
	}
	sums := map[uint32]float64{} // by component
	add := func(examples []api.Example, weight float64) error {
		for i := range examples {
			v, err := s.ExampleAsGiven(&examples[i])
			if err != nil {
				return err
			}
			for j, x := range v.Values {
				component := uint32(j)
				if v.Kind == api.SparseVector {
					component = v.Indices[j]
				}
				sums[component] += weight * float64(x)
			}
		}
		return nil
	}
	if err := add(r.Positive, positive); err != nil {
		return api.Vector{}, err
	}
	if err := add(r.Negative, negative); err != nil {
		return api.Vector{}, err
	}
	mean := api.Vector{Kind: s.Spec.Kind}
	for component := range sums {
		mean.Indices = append(mean.Indices, component)
	}
	slices.Sort(mean.Indices)
	for _, component := range mean.Indices {
		mean.Values = append(mean.Values, api.Finite(sums[component]))
	}
	if mean.Kind == api.DenseVector {
		mean.Indices = nil
	}
	if len(mean.Indices) > api.MaxSparseComponents { // many examples together can exceed the limit
		return mean, api.Errorf(api.KindUnprocessable,
			"the mean of the examples has %d components, at most %d are accepted",
			len(mean.Indices), api.MaxSparseComponents)
	}
	return s.Spec.ForQuery(mean), nil
}

// newScorer returns the scorer for a query with several examples.
func (s *Search) newScorer(ctx context.Context) (*shard.Scorer, error) {
	q := s.Query
	if q.Feedback != nil {
		return s.feedbackScorer(ctx)
	}
	var target, likes, unlikes []api.Example
	if q.Recommend != nil {
		likes, unlikes = q.Recommend.Positive, q.Recommend.Negative
	} else {
		pairs := q.Context
		if q.Discover != nil {
			target, pairs = []api.Example{q.Discover.Target}, &q.Discover.Context
		}
		for _, pair := range *pairs {
			likes, unlikes = append(likes, pair.Positive), append(unlikes, pair.Negative)
		}
	}
	vectors, err := s.examples(ctx, slices.Concat(target, likes, unlikes))
	if err != nil {
		return nil, err
	}
	n, m := len(target), len(target)+len(likes)
	c := &shard.Scorer{Target: vectors[:n], Positive: vectors[n:m:m], Negative: vectors[m:]}
	c.Around = c.Positive
	switch {
	case q.Recommend != nil && q.Recommend.Strategy == api.BestScore:
		c.Score = ranking.BestScore(c.Positive, c.Negative)
	case q.Recommend != nil:
		c.Score = ranking.SumScores(c.Positive, c.Negative)
		if len(likes) > len(unlikes) {
			// The combined vector has the best score for squared distances. For dot products, the
			// score grows fastest in its direction.
			c.Around = append(c.Around, s.combined(c.Positive, c.Negative)...)
		}
	case q.Discover == nil:
		c.Score = ranking.Context(c.Positive, c.Negative)
		c.Around = append(c.Around, s.combined(c.Positive, nil)...)
	default:
		c.Score = ranking.Discover(&c.Target[0], c.Positive, c.Negative)
		// If the target is nearer to the negative vector of a pair than to the positive one, the
		// best points lie near the border, where both vectors of the pair are equally near.
		c.Around = vectors[:m:m]
		for i := range c.Positive {
			c.Around = append(c.Around, s.combined([]api.Vector{c.Target[0], c.Positive[i]}, nil)...)
		}
	}
	return c, nil
}

// examples returns the weighted vectors of examples, in the form in which they are compared.
func (s *Search) examples(ctx context.Context, examples []api.Example) (vectors []api.Vector, err error) {
	vectors = make([]api.Vector, len(examples))
	weighed := make([]*api.Vector, len(examples))
	for i := range examples {
		if vectors[i], err = s.example(&examples[i]); err != nil {
			return nil, err
		}
		// A short list of ids can name the same large vector very often.
		if err := reqctx.ReserveWork(ctx, 4*(len(vectors[i].Values)+len(vectors[i].Indices))); err != nil {
			return nil, err
		}
		weighed[i] = &vectors[i]
	}
	return vectors, s.weigh(ctx, weighed...)
}

// combined returns a vector that is near the positive vectors and far from the negative ones.
// Without negative vectors, it returns the mean of the positive ones. The result is empty if the
// vectors are not dense.
func (s *Search) combined(positive, negative []api.Vector) []api.Vector {
	if s.Spec.Kind != api.DenseVector {
		return nil
	}
	values, part := make([]float32, s.Spec.Dim), make([]float32, s.Spec.Dim)
	weight := 1 / float32(len(positive)-len(negative))
	for _, v := range positive {
		vek32.Add_Inplace(values, vek32.MulNumber_Into(part, v.Values, weight))
	}
	for _, v := range negative {
		vek32.Sub_Inplace(values, vek32.MulNumber_Into(part, v.Values, weight))
	}
	if s.Spec.Distance == api.Cosine {
		s.Spec.Normalize(values)
	}
	return []api.Vector{api.Dense(values)}
}
