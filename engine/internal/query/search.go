package query

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/ranking"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
)

// Search is a query in progress, or one of its prefetches.
//
// A query is a tree: each query ranks points and may have prefetches, which find the points to
// rank. If a query compares vectors and has no prefetches, it searches the indexes of the shards
// (see AllShards). A query with prefetches collects the ids of the points that the prefetches
// found. Then it reads these points again. So each point occurs only once, even if it was updated
// in the meantime, and points that no longer match are left out.
type Search struct {
	Shards
	// Search is the request to the shards. Its Filter combines the query's own filter with the
	// filters of all queries above it in the tree. Its Spec is set only if the query compares
	// vectors.
	shard.Search
	prefetch []*Search
	more     bool             // a prefetch has reached its limit, so with a higher one it might find more points
	listed   []api.Hit        // of a prefetch: the hits that it has passed to the query above it
	inRounds bool             // the page must continue the earlier ones; see pages.go
	formula  *ranking.Formula // nil if the query has none
	ordering *schema.Order    // nil unless the query orders by a payload value
	own      []choice         // variants of the server's own flags that can change how long the search takes

	texts   map[*api.Document][]float32 // embedded texts, to compare with dense vectors
	fetched map[exampleID]api.Vectors   // vectors of the points that are examples
}

// Search returns the points that match the query, best first. Equal scores are ordered by id.
// Scores are exact.
func (rd *Reader) Search(ctx context.Context, name string, q api.Query) ([]api.Hit, error) {
	col, err := rd.Readable(ctx, name, q.ShardKeys, queryCost(&q, 0))
	if err != nil {
		return nil, err
	}
	if err := col.Strict().Query(&q); err != nil {
		return nil, err
	}
	readTexts(col, &q)
	t := rd.try(col, &q)
	s, err := rd.NewSearch(ctx, col, &q)
	var hits []api.Hit
	if err == nil {
		hits, err = s.run(ctx)
	}
	if err != nil {
		t.failed(err)
	} else {
		t.done(s, hits, 1)
	}
	col.LabelHits(hits)
	return hits, err
}

// searchIn does the same as Search, but does not apply the collection's limits.
func (rd *Reader) searchIn(ctx context.Context, col *catalog.Collection, q *api.Query) ([]api.Hit, error) {
	s, err := rd.NewSearch(ctx, col, q)
	if err != nil {
		return nil, err
	}
	return s.run(ctx)
}

// run waits for its turn and answers the search.
func (s *Search) run(ctx context.Context) ([]api.Hit, error) {
	ctx, leave, err := s.Enter(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	s.reader.Searching.Add(1)
	defer s.reader.Searching.Add(-1)
	return s.execute(ctx)
}

// NewSearch checks a query and prepares the search.
func (rd *Reader) NewSearch(ctx context.Context, col *catalog.Collection, q *api.Query) (*Search, error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	selection, err := col.CompileSelection(q.Select)
	if err != nil {
		return nil, err
	}
	of := rd.Of(col)
	root := &Search{Shards: of, Search: shard.Search{Request: *of.Request(nil)}}
	if q.Shard != nil { // the caller merges several shards, so it also needs the hits of earlier pages
		whole := *q
		whole.Limit, whole.Offset = q.Limit+q.Offset, 0
		q = &whole
		for _, id := range q.Shard.Exclude {
			root.leaveOut(id)
		}
	}
	if q.Explain != nil {
		*q.Explain = api.Explanation{Plans: []string{}, Exact: true}
		root.Explain = &shard.Explainer{To: q.Explain}
	}
	var own []choice
	root.Without, own = rd.without(col, q)
	if err := root.excludeExamples(q); err != nil {
		return nil, err
	}
	if root.fetched, err = rd.fetchExamples(ctx, col, q); err != nil {
		return nil, err
	}
	if err := rd.chargeFetched(col, q, root.fetched); err != nil {
		return nil, err
	}
	if root.texts, err = rd.embedQuery(ctx, col, q); err != nil {
		return nil, err
	}
	s, err := root.part(ctx, q, nil)
	if err != nil {
		return nil, err
	}
	s.Selection, s.own, s.inRounds = selection, own, q.Offset > 0 && s.dependsOnLimit()
	return s, nil
}

// prepareVectors determines the vectors with which the query compares points.
func (s *Search) prepareVectors(ctx context.Context) (err error) {
	q := s.Query
	if s.Spec, err = s.Collection.Spec(q.Using); err != nil {
		return err
	}
	if q.Params.IDF != nil && !s.Spec.IDF {
		return api.Errorf(api.KindInvalid,
			"search param `idf` requires a sparse vector with the `idf` modifier, and vector %q has none", q.Using)
	}
	s.Order, s.Distance = s.Spec.Distance, s.Spec.Compare()
	switch {
	case q.Nearest != nil:
		s.Vector, err = s.example(q.Nearest)
		s.Blend = q.Shard != nil && q.Shard.Blend
	case q.Recommend != nil && q.Recommend.Strategy == api.AverageVector:
		s.Blend = len(q.Recommend.Positive)+len(q.Recommend.Negative) > 1
		if s.Spec.Kind == api.MultiVector {
			s.Vector, err = s.union(q.Recommend)
		} else {
			s.Vector, err = s.mean(q.Recommend)
		}
	default:
		if s.Scorer, err = s.newScorer(ctx); err != nil {
			return err
		}
		s.Order = api.Dot // larger is better
		compare := s.Distance
		s.Distance = func(_, stored []float32) float32 {
			score := s.Scorer.Score(func(example *api.Vector) float32 { return -compare(example.Values, stored) })
			return api.Finite(-float64(score))
		}
		return nil
	}
	if err == nil {
		err = s.weigh(ctx, &s.Vector)
	}
	if most := q.Params.MaxSparseDims; most > 0 && len(s.Vector.Indices) > most {
		s.Vector = heaviest(&s.Vector, most)
	}
	return err
}

// example returns the vector of an example in the form in which it is compared.
func (s *Search) example(e *api.Example) (api.Vector, error) {
	v, err := s.ExampleAsGiven(e)
	switch {
	case err != nil || s.Query.Shard != nil: // shards get vectors that are already in this form
	case e.ID != nil && s.Query.Lookup == nil:
		v.Values = s.Spec.Compared(v.Values)
	default:
		v = s.Spec.ForQuery(v)
	}
	return v, err
}

// ExampleAsGiven returns the vector of an example as the client sent it, or as it is stored in the
// example's point.
func (s *Search) ExampleAsGiven(e *api.Example) (api.Vector, error) {
	if e.ID == nil {
		if made, ok := s.texts[e.Vector.Text]; ok {
			return checkedVector(s.Spec, api.Dense(made))
		}
		return checkedVector(s.Spec, e.Vector)
	}
	if s.Query.Lookup == nil {
		return s.vectorOf(s.Spec, *e.ID)
	}
	col, err := s.reader.lookedUp(s.Collection, s.Query)
	if err != nil {
		return api.Vector{}, err
	}
	if _, ok := s.fetched[exampleID{s.Query.Lookup, *e.ID}]; !ok { // reported before a wrong vector name
		return api.Vector{}, &api.MissingExampleError{ID: *e.ID}
	}
	spec, err := col.Spec(lookupName(s.Query))
	if err != nil {
		return api.Vector{}, err
	}
	v, err := s.vectorOf(spec, *e.ID)
	if err != nil {
		return v, err
	}
	return checkedVector(s.Spec, v) // returns an error if v has another kind or size than s.Spec
}

// checkedVector checks a vector from a client against the settings of its vector name. If the
// vector name is for sparse vectors and v is a text, it converts the text to a sparse vector.
func checkedVector(spec *vectorindex.Spec, v api.Vector) (api.Vector, error) {
	if v.Kind == api.TextVector && spec.Kind == api.SparseVector {
		var err error
		if v, err = schema.SparseVector(v.Text, true); err != nil {
			return v, err
		}
	}
	err := v.Check(spec.Name, spec.Kind, spec.Dim) // may convert v
	return v, err
}

// compares reports whether the query ranks points by comparing vectors.
func (s *Search) compares() bool { return s.Query.Compares() }

// indexed reports whether the shards can rank points for the query by an index.
func (s *Search) indexed() bool { return s.compares() || s.Query.Text != nil }

// direct reports whether a search in the indexes of the shards is enough to answer the query.
func (s *Search) direct() bool {
	return s.indexed() && s.Query.MMR == nil && len(s.prefetch) == 0 && !s.inRounds
}

// execute returns the requested page of hits.
func (s *Search) execute(ctx context.Context) ([]api.Hit, error) {
	if s.direct() {
		hits, err := s.AllShards(ctx)
		return s.page(hits), err
	}
	hits, err := s.executeTree(ctx)
	if err == nil && s.Query.PrefetchScores && len(s.prefetch) > 0 {
		err = s.addPrefetchScores(ctx, hits)
	}
	return hits, err
}

// executeTree answers a query that is not direct.
func (s *Search) executeTree(ctx context.Context) ([]api.Hit, error) {
	if s.inRounds {
		return s.laterPage(ctx)
	}
	if s.Query.OrderBy != nil {
		hits, err := s.ordered(ctx)
		return s.page(hits), err
	}
	ranked, err := s.rank(ctx)
	if err != nil {
		return nil, err
	}
	return s.Complete(ctx, ranked)
}

// page removes the hits of earlier pages.
func (s *Search) page(hits []api.Hit) []api.Hit {
	if s.Query.Offset >= len(hits) {
		return []api.Hit{}
	}
	return hits[s.Query.Offset:]
}

// AllShards searches all shards and merges their hits.
func (s *Search) AllShards(ctx context.Context) ([]api.Hit, error) {
	if s.Collection.Distributed {
		found, err := s.searchDistributed(ctx)
		return s.merge(found), err
	}
	shards := s.Collection.Shards
	if len(shards) == 1 {
		return shards[0].Search(ctx, &s.Search)
	}
	found, err := Ask(s.Shards, func(i int, _ Shard) ([]api.Hit, error) { return shards[i].Search(ctx, &s.Search) })
	return s.merge(found), err
}

// amongMax bounds the ids in the filter of one search.
const amongMax = 100_000

// searchAmong lets the shards rank the points with these ids, and returns the hits, best first.
func (s *Search) searchAmong(ctx context.Context, ids []api.PointID) ([]api.Hit, error) {
	byKey := map[uint32][]api.PointID{} // a filter cannot tell equal ids of several keys apart
	for _, id := range ids {
		byKey[id.Partition()] = append(byKey[id.Partition()], id.InPartition(0))
	}
	hits := make([]api.Hit, 0, len(ids))
	for partition, ids := range byKey {
		among := *s
		if partition != 0 {
			among.Collection = s.Collection.View(int(partition) - 1)
		}
		for some := range slices.Chunk(ids, amongMax) {
			among.Filter, among.Wanted = s.Filter.Among(some), len(some)
			found, err := among.AllShards(ctx)
			if err != nil {
				return nil, err
			}
			markHits(found, partition)
			hits = append(hits, found...)
		}
	}
	s.sort(hits)
	return hits, nil
}

// merge returns the best hits of all shards.
func (s *Search) merge(found [][]api.Hit) []api.Hit {
	if len(found) == 1 {
		return found[0]
	}
	for i := range found {
		markHits(found[i], s.Collection.Partition(i))
	}
	hits := slices.Concat(found...)
	s.sort(hits)
	return hits[:min(len(hits), s.Wanted)]
}

func (s *Search) sort(hits []api.Hit) {
	distance := s.Order
	slices.SortFunc(hits, func(a, b api.Hit) int {
		switch {
		case distance.Nearer(a.Score, b.Score):
			return -1
		case distance.Nearer(b.Score, a.Score):
			return 1
		}
		return a.ID.Compare(b.ID)
	})
}
