package query

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/index/sparse"
	"github.com/vectord/vectord/internal/admission"
)

// Rare terms count more, in text queries and for sparse vectors with api.ModifierIDF. Their weight
// is their inverse document frequency (IDF). A query first counts its terms in all shards, and then
// sends the weights with the search. So scores do not depend on how points are divided among
// shards.

// weigh multiplies the components of query vectors by their IDF, if the vector name uses it. It
// changes copies of the values, not the client's values.
func (s *Search) weigh(ctx context.Context, queries ...*api.Vector) error {
	if !s.Spec.IDF || s.Query.Shard != nil || len(queries) == 0 {
		return nil
	}
	components := queries[0].Indices
	if len(queries) > 1 {
		components = nil
		for _, q := range queries {
			components = append(components, q.Indices...)
		}
		slices.Sort(components)
		components = slices.Compact(components)
	}
	f, err := s.frequencies(ctx, &shard.Terms{Vectors: s.Spec, Components: components}, s.Query.Params.Corpus())
	if err != nil {
		return err
	}
	for _, q := range queries {
		*q = q.Clone()
		for i, component := range q.Indices {
			at, _ := slices.BinarySearch(components, component)
			q.Values[i] *= idf(&f, at)
		}
	}
	return nil
}

// idf returns the weight of a term.
func idf(f *shard.Frequencies, term int) float32 {
	// f.Documents is counted before f.Having, and vectors may be added in between.
	return sparse.IDF(max(f.Documents, f.Having[term]), f.Having[term])
}

// heaviest returns the n components of a sparse vector that have the largest absolute values. Among
// equal values, it keeps the lower indices.
func heaviest(v *api.Vector, n int) api.Vector {
	order := make([]int, len(v.Values))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int {
		return cmp.Compare(math.Abs(float64(v.Values[b])), math.Abs(float64(v.Values[a])))
	})
	indices, values := make([]uint32, n), make([]float32, n)
	for i, from := range order[:n] {
		indices[i], values[i] = v.Indices[from], v.Values[from]
	}
	return api.Sparse(indices, values)
}

// frequencies counts terms among the points that match a filter.
func (s Shards) frequencies(ctx context.Context, t *shard.Terms, corpus *api.Filter) (sum shard.Frequencies, err error) {
	filter, err := s.Collection.CompileFilter(corpus)
	if err != nil {
		return sum, err
	}
	if t.Field != nil {
		if err := s.reader.awaitIndex(ctx, s.Collection, t.Field); err != nil {
			return sum, err
		}
	}
	if filter != nil { // this costs as much as a count
		var leave func()
		if ctx, leave, err = s.reader.enter(ctx, s.Collection, admission.Light); err != nil {
			return sum, err
		}
		defer leave()
	}
	r := s.Request(filter)
	found, err := Ask(s, func(_ int, shard Shard) (shard.Frequencies, error) { return shard.Frequencies(ctx, r, t) })
	sum.Having = make([]int, t.Len())
	for _, f := range found {
		sum.Documents, sum.Tokens = sum.Documents+f.Documents, sum.Tokens+f.Tokens
		for i, n := range f.Having {
			sum.Having[i] += n
		}
	}
	return sum, err
}

// FrequenciesRequest asks a shard how rare some terms are: the Components of the sparse vectors
// with a name, or the Tokens of the text index on Field.
type FrequenciesRequest struct {
	Vectors    string
	Components []uint32
	Field      string // "": the terms are Components
	Tokens     []string
	Corpus     *api.Filter // the points to count; nil: all
}

func (s remoteShard) Frequencies(ctx context.Context, r *shard.Request, t *shard.Terms) (f shard.Frequencies, err error) {
	asked := FrequenciesRequest{Components: t.Components, Tokens: t.Tokens, Corpus: r.Filter.Source()}
	if t.Field != nil {
		asked.Field = t.Field.Name
	} else {
		asked.Vectors = t.Vectors.Name
	}
	err = s.ask(ctx, func(db ShardClient) error {
		f, err = db.Frequencies(ctx, s.collection.Name, asked)
		return err
	})
	return f, err
}

// Frequencies answers a FrequenciesRequest in the DB of a shard.
func (rd *Reader) Frequencies(ctx context.Context, name string, r FrequenciesRequest) (f shard.Frequencies, err error) {
	col, err := rd.Catalog.Resolve(name)
	if err != nil {
		return f, err
	}
	t := shard.Terms{Components: r.Components, Tokens: r.Tokens}
	if r.Field != "" {
		t.Field, err = col.Fields.Scored(r.Field)
	} else {
		t.Vectors, err = col.Spec(r.Vectors)
	}
	if err != nil {
		return f, err
	}
	return rd.Of(col).frequencies(ctx, &t, r.Corpus)
}
