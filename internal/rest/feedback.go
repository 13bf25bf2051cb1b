package rest

import (
	"fmt"

	"github.com/vectord/vectord/api"
)

// feedbackForm improves a search for a target with the ratings of some examples.
type feedbackForm struct {
	Feedback struct {
		Target   *exampleJSON     `json:"target"`
		Examples list[ratingJSON] `json:"feedback"`
		Strategy struct {
			Naive naiveJSON `json:"naive"`
		} `json:"strategy"`
	} `json:"relevance_feedback"`
}

type ratingJSON struct {
	Example *exampleJSON `json:"example"`
	Score   *float32     `json:"score"`
}

// naiveJSON has the coefficients of the only strategy.
type naiveJSON struct {
	A *float32 `json:"a"`
	B *float32 `json:"b"`
	C *float32 `json:"c"`
}

func (f *feedbackForm) read(q *api.Query) error {
	in, naive := &f.Feedback, f.Feedback.Strategy.Naive
	switch {
	case in.Target == nil:
		return missing("relevance_feedback.target")
	case in.Examples == nil:
		return missing("relevance_feedback.feedback")
	case naive.A == nil || naive.B == nil || naive.C == nil:
		return api.Errorf(api.KindInvalid, "relevance_feedback.strategy: expected naive with a, b and c")
	}
	q.Feedback = &api.Feedback{Target: in.Target.Example, A: *naive.A, B: *naive.B, C: *naive.C}
	for i, r := range in.Examples {
		switch {
		case r.Example == nil:
			return missing(fmt.Sprintf("relevance_feedback.feedback[%d].example", i))
		case r.Score == nil:
			return missing(fmt.Sprintf("relevance_feedback.feedback[%d].score", i))
		}
		q.Feedback.Examples = append(q.Feedback.Examples, api.RatedExample{Example: r.Example.Example, Rating: *r.Score})
	}
	return nil
}

func (f *feedbackForm) write(q *api.Query) (bool, error) {
	of, out := q.Feedback, &f.Feedback
	if of == nil {
		return false, nil
	}
	out.Target, out.Strategy.Naive = &exampleJSON{of.Target}, naiveJSON{&of.A, &of.B, &of.C}
	for _, e := range of.Examples {
		out.Examples = append(out.Examples, ratingJSON{&exampleJSON{e.Example}, &e.Rating})
	}
	return true, nil
}
