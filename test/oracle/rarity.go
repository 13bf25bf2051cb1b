package oracle

import (
	"cmp"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
)

// rarity returns the inverse document frequency of a term among documents.
func rarity[T comparable](term T, documents [][]T) float64 {
	n, df := float64(len(documents)), 0.0
	for _, d := range documents {
		if slices.Contains(d, term) {
			df++
		}
	}
	return math.Log((n-df+0.5)/(df+0.5) + 1)
}

// weighed returns a query's vector with the weights of IDF, if the vector name uses them.
func (c *collection) weighed(name string, v api.Vector, corpus *api.Filter) api.Vector {
	if c.config.Params.SparseVectors[name].Modifier != api.ModifierIDF {
		return v
	}
	var documents [][]uint32
	for _, id := range c.matching(corpus) {
		if stored, ok := c.points[id].vectors[name]; ok {
			documents = append(documents, stored.Indices)
		}
	}
	v = v.Clone()
	for i, index := range v.Indices {
		v.Values[i] *= float32(rarity(index, documents))
	}
	return v
}

// shortened removes the lightest components of a sparse vector, and of equal ones the last, until
// it has as many as the query allows.
func shortened(v api.Vector, q *api.Query) api.Vector {
	v = v.Clone()
	for q.Params.MaxSparseDims > 0 && len(v.Indices) > q.Params.MaxSparseDims {
		lightest := 0
		for i, x := range v.Values {
			if cmp.Compare(max(x, -x), max(v.Values[lightest], -v.Values[lightest])) <= 0 {
				lightest = i
			}
		}
		v.Indices, v.Values = slices.Delete(v.Indices, lightest, lightest+1), slices.Delete(v.Values, lightest, lightest+1)
	}
	return v
}

// bm25 returns the function that scores a point for a text query.
func (a *question) bm25(q *api.Query) (func(api.PointID) (float64, bool, error), error) {
	c := a.collection
	if _, err := parsePath(q.Using); err != nil {
		return nil, err
	}
	if scoring, _ := c.fields[q.Using].Scoring(); !scoring {
		return nil, wrong("no text index with scoring on %q", q.Using)
	}
	analyzer := c.texts[q.Using]
	tokensOf := func(id api.PointID) (tokens []string) {
		eachValue(c.points[id].payload, q.Using, func(v any) {
			if s, ok := v.(string); ok {
				tokens = analyzer.Tokens(tokens, s)
			}
		})
		return tokens
	}
	var documents [][]string
	for _, id := range c.matching(q.Params.Corpus()) {
		if tokens := tokensOf(id); len(tokens) > 0 {
			documents = append(documents, tokens)
		}
	}
	terms := slices.Compact(slices.Sorted(slices.Values(analyzer.QueryTokens(nil, q.Text.Text))))
	k32, b32 := q.Text.Params()
	k, b := float64(k32), float64(b32)
	return func(id api.PointID) (score float64, _ bool, _ error) {
		tokens, relative := tokensOf(id), 1.0
		if len(documents) > 0 {
			relative = float64(len(tokens)*len(documents)) / float64(len(slices.Concat(documents...)))
		}
		for _, term := range terms {
			if n := float64(len(slices.DeleteFunc(slices.Clone(tokens), func(t string) bool { return t != term }))); n > 0 {
				score += rarity(term, documents) * n * (k + 1) / (n + k*(1-b+b*relative))
			}
		}
		return score, score > 0, nil
	}, nil
}
