package rest

import (
	"strconv"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/vectord/vectord/api"
)

// contextForm prefers points that, for each pair of examples, are nearer to the positive example
// than to the negative one.
type contextForm struct {
	Context pairsJSON `json:"context"`
}

func (f *contextForm) read(q *api.Query) error {
	pairs, err := f.Context.pairs("context")
	q.Context = &pairs
	return err
}

func (f *contextForm) write(q *api.Query) (bool, error) {
	if q.Context == nil {
		return false, nil
	}
	f.Context = pairsOf(*q.Context)
	return true, nil
}

// pairsJSON is one pair of a positive and a negative example, or a list of such pairs.
type pairsJSON []pairJSON

type pairJSON struct {
	Positive *exampleJSON `json:"positive"`
	Negative *exampleJSON `json:"negative"`
}

func (p *pairsJSON) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	return oneOrMore(d, (*[]pairJSON)(p))
}

func (p pairsJSON) pairs(field string) ([]api.ContextPair, error) {
	pairs := make([]api.ContextPair, len(p))
	for i := range p {
		if p[i].Positive == nil {
			return nil, missing(field + "[" + strconv.Itoa(i) + "].positive")
		}
		if p[i].Negative == nil {
			return nil, missing(field + "[" + strconv.Itoa(i) + "].negative")
		}
		pairs[i] = api.ContextPair{Positive: p[i].Positive.Example, Negative: p[i].Negative.Example}
	}
	return pairs, nil
}

func pairsOf(pairs []api.ContextPair) pairsJSON {
	out := make(pairsJSON, len(pairs))
	for i, p := range pairs {
		out[i] = pairJSON{&exampleJSON{p.Positive}, &exampleJSON{p.Negative}}
	}
	return out
}
