package rest

import (
	"fmt"

	"github.com/vectord/vectord/api"
)

// recommendForm returns points that resemble some examples and differ from others.
type recommendForm struct {
	Recommend recommendJSON `json:"recommend"`
}

// recommendJSON has positive examples, which results should resemble, and negative ones.
type recommendJSON struct {
	Positive list[exampleJSON] `json:"positive,omitempty"`
	Negative list[exampleJSON] `json:"negative,omitempty"`
	Strategy *string           `json:"strategy,omitempty"`
}

var strategies = [...]string{api.AverageVector: "average_vector", api.BestScore: "best_score",
	api.SumScores: "sum_scores"}

func (f *recommendForm) read(q *api.Query) error { return f.Recommend.read(q) }

func (r *recommendJSON) read(q *api.Query) error {
	q.Recommend = &api.Recommend{Positive: examplesOf(r.Positive), Negative: examplesOf(r.Negative)}
	if r.Strategy == nil {
		return nil
	}
	for strategy, name := range strategies {
		if name == *r.Strategy {
			q.Recommend.Strategy = api.RecommendStrategy(strategy)
			return nil
		}
	}
	return api.Errorf(api.KindInvalid,
		"recommend.strategy: expected average_vector, best_score or sum_scores, got %s", api.Excerpt(*r.Strategy))
}

func (f *recommendForm) write(q *api.Query) (bool, error) {
	r := q.Recommend
	if r == nil {
		return false, nil
	}
	for i := range r.Positive {
		f.Recommend.Positive = append(f.Recommend.Positive, exampleJSON{r.Positive[i]})
	}
	for i := range r.Negative {
		f.Recommend.Negative = append(f.Recommend.Negative, exampleJSON{r.Negative[i]})
	}
	if int(r.Strategy) >= len(strategies) {
		return false, fmt.Errorf("recommend: unknown strategy %d", r.Strategy)
	}
	f.Recommend.Strategy = &strategies[r.Strategy]
	return true, nil
}

func examplesOf(list []exampleJSON) []api.Example {
	var examples []api.Example
	for i := range list {
		examples = append(examples, list[i].Example)
	}
	return examples
}
