package ranking

import (
	"cmp"
	"math"

	"github.com/vectord/vectord/api"
)

// Score scores a point by its similarities to several examples. Higher is better.
type Score func(similarity func(example *api.Vector) float32) float32

// sigmoid maps similarities to the range from -1 to 1.
func sigmoid(x float32) float32 { return x / (1 + abs(x)) }

// share maps similarities to the range from 0 to 1.
func share(x float32) float32 { return 0.5 * (sigmoid(x) + 1) }

func abs(x float32) float32 { return math.Float32frombits(math.Float32bits(x) &^ (1 << 31)) }

// BestScore scores points by the most similar example, which may be a negative one.
func BestScore(positive, negative []api.Vector) Score {
	best := func(examples []api.Vector, similarity func(*api.Vector) float32) float32 {
		most := float32(math.Inf(-1))
		for i := range examples {
			most = max(most, similarity(&examples[i]))
		}
		return most
	}
	return func(similarity func(*api.Vector) float32) float32 {
		like, unlike := best(positive, similarity), best(negative, similarity)
		if like > unlike {
			return share(like)
		}
		return -share(unlike)
	}
}

// SumScores scores points by the similarities to all examples.
func SumScores(positive, negative []api.Vector) Score {
	return func(similarity func(*api.Vector) float32) float32 {
		var likes, unlikes float32
		for i := range positive {
			likes += similarity(&positive[i])
		}
		for i := range negative {
			unlikes += similarity(&negative[i])
		}
		return likes - unlikes
	}
}

// Discover scores a point by the number of pairs in which the point is more similar to positive[i]
// than to negative[i]. If two points have equally many such pairs, the one that is more similar to
// the target gets the higher score.
func Discover(target *api.Vector, positive, negative []api.Vector) Score {
	return func(similarity func(*api.Vector) float32) float32 {
		sides := 0
		for i := range positive {
			sides += cmp.Compare(similarity(&positive[i]), similarity(&negative[i]))
		}
		return float32(sides) + share(similarity(target))
	}
}

// Context scores points by the pairs of positive[i] and negative[i]. The best score is 0. A point
// gets it if, in every pair, it is more similar to positive[i] than to negative[i] by at least
// api.ContextMargin.
func Context(positive, negative []api.Vector) Score {
	return func(similarity func(*api.Vector) float32) float32 {
		var sum float32
		for i := range positive {
			sum += sigmoid(min(similarity(&positive[i])-similarity(&negative[i])-api.ContextMargin, 0))
		}
		return sum
	}
}

// FeedbackWeights returns the weight of the target, and then of each example. The score of a
// point is the weighted sum of its similarities to them. So a point costs one comparison for each
// example, and not two for each pair. The weights of the examples add up to 0.
func FeedbackWeights(f *api.Feedback) ([]float64, error) {
	weights := make([]float64, 1+len(f.Examples))
	weights[0] = float64(f.A)
	for i := range f.Examples {
		for j := range f.Examples {
			lead := f.Examples[i].Rating - f.Examples[j].Rating
			if lead <= 0 {
				continue
			}
			weight := float64(f.C) * math.Pow(float64(lead), float64(f.B))
			if !isFinite(float64(float32(weight))) {
				return nil, api.Errorf(api.KindInvalid, "relevance_feedback: examples %d and %d get the weight %v", i, j, weight)
			}
			weights[1+i] += weight
			weights[1+j] -= weight
		}
	}
	return weights, nil
}

// WeightedSum scores points by their similarities to the examples, each multiplied by its weight.
func WeightedSum(examples []api.Vector, weights []float64) Score {
	return func(similarity func(*api.Vector) float32) float32 {
		sum := 0.0
		for i, weight := range weights {
			if weight != 0 {
				sum += weight * float64(similarity(&examples[i]))
			}
		}
		return api.Finite(sum)
	}
}
