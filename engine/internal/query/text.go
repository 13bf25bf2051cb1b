package query

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
)

// readTexts decides what a text without a model means, in a query and in its prefetches. It is an
// example to embed, or the short form of a text query. readTexts reports whether it has changed q.
// It does not modify the caller's prefetches.
func readTexts(col *catalog.Collection, q *api.Query) (changed bool) {
	for i := range q.Prefetch {
		if p := q.Prefetch[i]; readTexts(col, &p) {
			if !changed {
				q.Prefetch, changed = slices.Clone(q.Prefetch), true
			}
			q.Prefetch[i] = p
		}
	}
	if q.Nearest == nil || q.MMR != nil {
		return changed
	}
	d := q.Nearest.Vector.Text
	if d == nil || d.Model != "" || d.Options != nil || !namesField(col, q.Using) {
		return changed
	}
	q.Nearest, q.Text = nil, &api.TextQuery{Text: d.Text}
	return true
}

// namesField reports whether Query.Using is a payload path. If vectors have the same name, the path
// needs a text index with scoring.
func namesField(col *catalog.Collection, using string) bool {
	if using == "" {
		return false
	}
	if _, err := col.Spec(using); err != nil {
		return true
	}
	_, err := col.Fields.Scored(using)
	return err == nil
}

// prepareText determines the tokens of a text query, and their weights.
func (s *Search) prepareText(ctx context.Context) (err error) {
	q := s.Query
	if s.Field, err = s.Collection.Fields.Scored(q.Using); err != nil {
		return err
	}
	s.Order = api.Dot // larger is better
	if q.Shard != nil {
		if s.Tokens = q.Shard.Tokens; s.Tokens == nil || len(s.Tokens.Weights) != len(s.Tokens.Tokens) {
			return api.Errorf(api.KindInvalid, "a text query for a shard needs a weight for each token")
		}
		return s.reader.awaitIndex(ctx, s.Collection, s.Field)
	}
	tokens := s.Field.QueryTokens(q.Text.Text)
	if len(tokens) > api.MaxSparseComponents {
		return api.Errorf(api.KindUnprocessable, "query.text: %d different tokens, at most %d are accepted",
			len(tokens), api.MaxSparseComponents)
	}
	f, err := s.frequencies(ctx, &shard.Terms{Field: s.Field, Tokens: tokens}, q.Params.Corpus())
	if err != nil {
		return err
	}
	s.Tokens = &api.WeightedTokens{Tokens: tokens, Weights: make([]float32, len(tokens)),
		MeanLength: float64(f.Tokens) / float64(max(f.Documents, 1))}
	for i := range tokens {
		s.Tokens.Weights[i] = idf(&f, i)
	}
	return nil
}

// textsAmong ranks the given points by a text query.
func (s *Search) textsAmong(ctx context.Context, ids []api.PointID) ([]api.Hit, error) {
	bare := *s
	bare.Selection = schema.Selection{}
	return bare.searchAmong(ctx, ids)
}
