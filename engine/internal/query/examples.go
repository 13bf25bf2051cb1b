package query

import (
	"context"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/reqctx"
)

// Queries compare points with examples. An example is a vector, a text, or the id of a point whose
// vector is used. All points that are examples are read before the query starts.

// exampleID identifies a point that is an example of a query.
type exampleID struct {
	lookup *api.Lookup // nil: it is in the searched collection
	point  api.PointID
}

// wantedExamples are the examples to fetch from one place.
type wantedExamples struct {
	lookup     *api.Lookup
	collection *catalog.Collection
	ids        []api.PointID
	names      []string // of the vectors to fetch
}

// fetchExamples returns the vectors of the points that are examples of a query or its prefetches.
func (rd *Reader) fetchExamples(ctx context.Context, col *catalog.Collection,
	q *api.Query) (map[exampleID]api.Vectors, error) {
	all, err := rd.wantExamples(nil, col, q)
	if err != nil || len(all) == 0 {
		return nil, err
	}
	fetched := map[exampleID]api.Vectors{}
	for _, w := range all {
		if err := catchUp(ctx, w.collection); err != nil {
			return nil, err
		}

		slices.SortFunc(w.ids, api.PointID.Compare)
		slices.Sort(w.names)
		of := rd.Of(w.collection)
		r := of.Request(nil)
		r.Selection.Selection = api.Selection{Vectors: true, VectorNames: slices.Compact(w.names)}
		err := of.Each(reqctx.RequireShards(ctx), r, slices.Compact(w.ids), r.Selection.Selection, func(p shard.Point) error {
			id := exampleID{w.lookup, p.ID.InPartition(0)}
			if _, twice := fetched[id]; twice {
				return api.Errorf(api.KindInvalid,
					"several shard keys have a point with id %s: name the key of this example in lookup_from", p.ID)
			}
			record, err := p.Selected(ctx, r)
			fetched[id] = record.Vectors
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return fetched, nil
}

// wantExamples collects the examples that a query and its prefetches give by id. It appends them to
// the given slice.
func (rd *Reader) wantExamples(all []wantedExamples, col *catalog.Collection, q *api.Query) ([]wantedExamples, error) {
	in, err := rd.lookedUp(col, q)
	if err != nil {
		return nil, err
	}
	if q.Lookup != nil {
		if err := checkLookup(col, in, q); err != nil {
			return nil, err
		}
	}
	eachExample(q, func(e *api.Example) {
		if e.ID == nil {
			return
		}
		i := slices.IndexFunc(all, func(w wantedExamples) bool { return w.lookup == q.Lookup })
		if i < 0 {
			i, all = len(all), append(all, wantedExamples{lookup: q.Lookup, collection: in})
		}
		all[i].ids, all[i].names = append(all[i].ids, *e.ID), append(all[i].names, lookupName(q))
	})
	for i := range q.Prefetch {
		if all, err = rd.wantExamples(all, col, &q.Prefetch[i]); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// checkLookup returns an error if the examples of a query come from another model than the vectors
// that it searches. The lengths do not count, because they keep the order of most searches.
func checkLookup(col, in *catalog.Collection, q *api.Query) error {
	searched, examples := col.Config.Params.Vectors[q.Using], in.Config.Params.Vectors[lookupName(q)]
	advice := ""
	switch a, b := searched.Fingerprint, examples.Fingerprint; {
	case a == nil && b == nil: // clients may have made all vectors
		return nil
	case a == nil || b == nil:
		if searched.Model == "" || examples.Model == "" || strings.EqualFold(searched.Model, examples.Model) {
			return nil
		}
		advice = ", with keep_vectors if only the name is wrong"
	case a.Matches(b, api.Cosine):
		return nil
	}
	return api.Refuse(api.KindUnsupported, api.CodeModelMismatch,
		"lookup_from: the vectors of `%s` come from another model (%q) than those of `%s` (%q): change the model of one of them%s",
		in.Name, examples.Model, col.Name, searched.Model, advice)
}

// vectorOf returns the vector of an example that is given by id.
func (s *Search) vectorOf(spec *vectorindex.Spec, id api.PointID) (api.Vector, error) {
	all, ok := s.fetched[exampleID{s.Query.Lookup, id}]
	if !ok {
		return api.Vector{}, &api.MissingExampleError{ID: id}
	}
	v, ok := shard.VectorNamed(all, spec.Name)
	if !ok {
		return v, noVector(id, spec)
	}
	return v, nil
}

func noVector(id api.PointID, spec *vectorindex.Spec) error {
	return api.Errorf(api.KindNotFound, "Point with id %s has no vector with name %q", id, spec.Name)
}

// lookupName returns the name of the vector to take from examples that are given by id.
func lookupName(q *api.Query) string {
	if q.Lookup != nil && q.Lookup.Vector != nil {
		return *q.Lookup.Vector
	}
	return q.Using
}

// lookedUp returns the collection that contains the examples given by id.
func (rd *Reader) lookedUp(col *catalog.Collection, q *api.Query) (*catalog.Collection, error) {
	if q.Lookup == nil {
		return col, nil
	}
	col, err := rd.resolveLookup(q.Lookup.Collection)
	if err != nil {
		return nil, err
	}
	return col.Select(q.Lookup.ShardKeys)
}

// resolveLookup returns a collection in which a query looks up points. Its error differs from the
// one for the query's own collection, so that programs can tell them apart.
func (rd *Reader) resolveLookup(name string) (*catalog.Collection, error) {
	col, err := rd.Catalog.View(name)
	if api.KindOf(err) == api.KindNotFound && api.CodeOf(err) != api.CodeNoTenantKey {
		return nil, api.Errorf(api.KindNotFound, "Collection %s not found", name)
	}
	return col, err
}

// eachExample calls fn for each example of a query, but not for those of its prefetches.
func eachExample(q *api.Query, fn func(*api.Example)) {
	pairs := func(pairs []api.ContextPair) {
		for i := range pairs {
			fn(&pairs[i].Positive)
			fn(&pairs[i].Negative)
		}
	}
	if q.Nearest != nil {
		fn(q.Nearest)
	}
	if r := q.Recommend; r != nil {
		for i := range r.Positive {
			fn(&r.Positive[i])
		}
		for i := range r.Negative {
			fn(&r.Negative[i])
		}
	}
	if d := q.Discover; d != nil {
		fn(&d.Target)
		pairs(d.Context)
	}
	if q.Context != nil {
		pairs(*q.Context)
	}
	if f := q.Feedback; f != nil {
		fn(&f.Target)
		for i := range f.Examples {
			fn(&f.Examples[i].Example)
		}
	}
}

// embedQuery embeds the texts that a query and its prefetches compare with dense vectors.
func (rd *Reader) embedQuery(ctx context.Context, col *catalog.Collection,
	q *api.Query) (map[*api.Document][]float32, error) {
	batch := schema.TextBatch{Queries: true}
	made := map[*api.Document][]float32{}
	if err := rd.queryTexts(ctx, col, q, &batch, made); err != nil {
		return nil, err
	}
	return made, batch.Embed(ctx)
}

// queryTexts adds the texts of a query to a batch. When the batch has embedded a text, it stores
// the text's vector in the given map.
func (rd *Reader) queryTexts(ctx context.Context, col *catalog.Collection, q *api.Query, batch *schema.TextBatch,
	made map[*api.Document][]float32) (err error) {
	eachExample(q, func(x *api.Example) {
		if err != nil || x.ID != nil || x.Vector.Kind != api.TextVector {
			return
		}
		var spec *vectorindex.Spec
		if spec, err = col.Spec(q.Using); err != nil || spec.Kind != api.DenseVector {
			return
		}
		var e schema.Embedder
		if e, err = rd.ModelFor(ctx, col, spec, x.Vector.Text); err == nil {
			batch.Add(e, x.Vector.Text.Text, func(v []float32) { made[x.Vector.Text] = v })
		}
	})
	for i := range q.Prefetch {
		if err == nil {
			err = rd.queryTexts(ctx, col, &q.Prefetch[i], batch, made)
		}
	}
	return err
}

// excludeExamples excludes the points of the collection that are examples of the query or of its
// prefetches.
func (s *Search) excludeExamples(q *api.Query) error {
	lookup, err := s.reader.lookedUp(s.Collection, q)
	if err != nil {
		return err
	}
	// An example from a shard key that is not searched is another point than one with the same id.
	searched := func(k catalog.Key) bool { return s.Collection.KeyIndex(k.Value) >= 0 }
	if lookup.ID == s.Collection.ID && (!lookup.Keyed() || slices.ContainsFunc(lookup.Keys, searched)) {
		eachExample(q, func(e *api.Example) {
			if e.ID != nil {
				s.leaveOut(*e.ID)
			}
		})
	}
	for i := range q.Prefetch {
		if err := s.excludeExamples(&q.Prefetch[i]); err != nil {
			return err
		}
	}
	return nil
}

// leaveOut excludes a point from the hits.
func (s *Search) leaveOut(id api.PointID) {
	if s.Exclude == nil {
		s.Exclude = map[api.PointID]struct{}{}
	}
	s.Exclude[id] = struct{}{}
}
