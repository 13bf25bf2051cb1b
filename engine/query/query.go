package query

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/ranking"
	"github.com/vectord/vectord/engine/schema"
	"github.com/vectord/vectord/engine/shard"
	"github.com/vectord/vectord/engine/texts"
	"github.com/vectord/vectord/engine/vectors"
	"github.com/vectord/vectord/index/sparse"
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
	formula  *ranking.Formula // nil if the query has none
	ordering *schema.Order    // nil unless the query orders by a payload value
	own      []choice         // variants of the server's own flags that can change how long the search takes

	texts   map[*vectord.Document][]float32 // embedded texts, to compare with dense vectors
	fetched map[exampleID]vectord.Vectors   // vectors of the points that are examples
}

// Search returns the points that match the query, best first. Equal scores are ordered by id.
// Scores are exact.
func (db *Reader) Search(ctx context.Context, name string, q vectord.Query) ([]vectord.Hit, error) {
	col, err := db.Readable(ctx, name, 1)
	if err != nil {
		return nil, err
	}
	if err := col.Strict().Query(&q); err != nil {
		return nil, err
	}
	t := db.try(col, &q)
	s, err := db.NewSearch(ctx, col, &q)
	var hits []vectord.Hit
	if err == nil {
		hits, err = s.run(ctx)
	}
	if err != nil {
		t.failed(err)
	} else {
		t.done(s, hits, 1)
	}
	return hits, err
}

// searchIn does the same as Search, but does not apply the collection's limits.
func (db *Reader) searchIn(ctx context.Context, col *catalog.Collection, q *vectord.Query) ([]vectord.Hit, error) {
	s, err := db.NewSearch(ctx, col, q)
	if err != nil {
		return nil, err
	}
	return s.run(ctx)
}

// run waits for its turn and answers the search.
func (s *Search) run(ctx context.Context) ([]vectord.Hit, error) {
	ctx, leave, err := s.Enter(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	s.db.Searching.Add(1)
	defer s.db.Searching.Add(-1)
	return s.answer(ctx)
}

// NewSearch checks a query and prepares the search.
func (db *Reader) NewSearch(ctx context.Context, col *catalog.Collection, q *vectord.Query) (*Search, error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	selection, err := col.CompileSelection(q.Select)
	if err != nil {
		return nil, err
	}
	of := db.Of(col)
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
		*q.Explain = vectord.Explanation{Plans: []string{}, Exact: true}
		root.Explain = &shard.Explainer{To: q.Explain}
	}
	var own []choice
	root.Without, own = db.without(col, q)
	if err := root.excludeExamples(q); err != nil {
		return nil, err
	}
	if root.fetched, err = db.fetchExamples(ctx, col, q); err != nil {
		return nil, err
	}
	if root.texts, err = db.embedQuery(ctx, col, q); err != nil {
		return nil, err
	}
	s, err := root.part(ctx, q, nil)
	if err != nil {
		return nil, err
	}
	s.Selection, s.own = selection, own
	return s, nil
}

// part prepares one query of the tree. The receiver is the root of the tree. The parameter outer is
// the combined filter of all queries above this one.
func (s *Search) part(ctx context.Context, q *vectord.Query, outer *vectord.Filter) (*Search, error) {
	p := &Search{Shards: s.Shards, texts: s.texts, fetched: s.fetched,
		Search: shard.Search{Request: shard.Request{Schema: s.Schema, Now: s.Now}, Query: q, Exclude: s.Exclude, Explain: s.Explain, Without: s.Without,
			Wanted: q.Limit + q.Offset}}
	filter := schema.Both(outer, q.Filter)
	var err error
	if p.Filter, err = s.Collection.CompileFilter(filter); err != nil {
		return nil, err
	}
	switch {
	case q.OrderBy != nil:
		p.ordering, err = s.Collection.CompileOrder(q.OrderBy)
	case q.Formula != nil:
		p.formula, err = ranking.NewFormula(q.Formula, s.Collection.Fields.Rules, s.Collection.Numbers)
	case p.compares():
		err = p.prepareVectors(ctx)
	}
	if err != nil {
		return nil, err
	}
	for i := range q.Prefetch {
		prefetch, err := s.part(ctx, &q.Prefetch[i], filter)
		if err != nil {
			return nil, err
		}
		p.prefetch = append(p.prefetch, prefetch)
	}
	return p, nil
}

// prepareVectors determines the vectors with which the query compares points.
func (s *Search) prepareVectors(ctx context.Context) (err error) {
	q := s.Query
	if s.Spec, err = s.Collection.Spec(q.Using); err != nil {
		return err
	}
	s.Order, s.Distance = s.Spec.Distance, s.Spec.Compare()
	switch {
	case q.Nearest != nil:
		s.Vector, err = s.example(q.Nearest)
		s.Blend = q.Shard != nil && q.Shard.Blend
	case q.Recommend != nil && q.Recommend.Strategy == vectord.AverageVector:
		s.Blend = len(q.Recommend.Positive)+len(q.Recommend.Negative) > 1
		if s.Spec.Kind == vectord.MultiVector {
			s.Vector, err = s.union(q.Recommend)
		} else {
			s.Vector, err = s.mean(q.Recommend)
		}
	default:
		if s.Scorer, err = s.newScorer(ctx); err != nil {
			return err
		}
		s.Order = vectord.Dot // larger is better
		compare := s.Distance
		s.Distance = func(_, stored []float32) float32 {
			score := s.Scorer.Score(func(example *vectord.Vector) float32 { return -compare(example.Values, stored) })
			return vectord.Finite(-float64(score))
		}
		return nil
	}
	if err == nil {
		err = s.weigh(ctx, &s.Vector)
	}
	return err
}

// example returns the vector of an example in the form in which it is compared.
func (s *Search) example(e *vectord.Example) (vectord.Vector, error) {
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
func (s *Search) ExampleAsGiven(e *vectord.Example) (vectord.Vector, error) {
	if e.ID == nil {
		if made, ok := s.texts[e.Vector.Text]; ok {
			return checkedVector(s.Spec, vectord.Dense(made))
		}
		return checkedVector(s.Spec, e.Vector)
	}
	if s.Query.Lookup == nil {
		return s.vectorOf(s.Collection, s.Spec, *e.ID)
	}
	col, err := s.db.lookedUp(s.Collection, s.Query)
	if err != nil {
		return vectord.Vector{}, err
	}
	spec, err := col.Spec(lookupName(s.Query))
	if err != nil {
		return vectord.Vector{}, err
	}
	v, err := s.vectorOf(col, spec, *e.ID)
	if err != nil {
		return v, err
	}
	return checkedVector(s.Spec, v) // returns an error if v has another kind or size than s.Spec
}

// checkedVector checks a vector from a client against the settings of its vector name. If the
// vector name is for sparse vectors and v is a text, it converts the text to a sparse vector.
func checkedVector(spec *vectors.Spec, v vectord.Vector) (vectord.Vector, error) {
	if v.Kind == vectord.TextVector && spec.Kind == vectord.SparseVector {
		var err error
		if v, err = texts.Sparse(v.Text, true); err != nil {
			return v, err
		}
	}
	return v, v.Check(spec.Name, spec.Kind, spec.Dim)
}

// weigh multiplies the components of query vectors by their inverse document frequency (IDF), if
// the vector name uses it. It changes copies of the values, not the client's values.
func (s *Search) weigh(ctx context.Context, queries ...*vectord.Vector) error {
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
	f, err := s.frequencies(ctx, s.Spec, components)
	if err != nil {
		return err
	}
	for _, q := range queries {
		*q = q.Clone()
		for i, component := range q.Indices {
			at, _ := slices.BinarySearch(components, component)
			// f.Vectors is counted before f.Having, and vectors may be added in between.
			q.Values[i] *= sparse.IDF(max(f.Vectors, f.Having[at]), f.Having[at])
		}
	}
	return nil
}

// compares reports whether the query ranks points by comparing vectors.
func (s *Search) compares() bool {
	q := s.Query
	return q.Nearest != nil || q.Recommend != nil || q.Discover != nil || q.Context != nil
}

// direct reports whether a search in the indexes of the shards is enough to answer the query.
func (s *Search) direct() bool { return s.compares() && s.Query.MMR == nil && len(s.prefetch) == 0 }

// answer returns the requested page of hits.
func (s *Search) answer(ctx context.Context) ([]vectord.Hit, error) {
	if s.direct() {
		hits, err := s.AllShards(ctx)
		return s.page(hits), err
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
func (s *Search) page(hits []vectord.Hit) []vectord.Hit {
	if s.Query.Offset >= len(hits) {
		return []vectord.Hit{}
	}
	return hits[s.Query.Offset:]
}

// AllShards searches all shards and merges their hits.
func (s *Search) AllShards(ctx context.Context) ([]vectord.Hit, error) {
	if s.Collection.Placement != nil {
		found, err := s.searchPlaced(ctx)
		return s.merge(found), err
	}
	shards := s.Collection.Shards
	if len(shards) == 1 {
		return shards[0].Search(ctx, &s.Search)
	}
	found, err := Ask(s.Shards, func(i int, _ Shard) ([]vectord.Hit, error) { return shards[i].Search(ctx, &s.Search) })
	return s.merge(found), err
}

// merge returns the best hits of all shards.
func (s *Search) merge(found [][]vectord.Hit) []vectord.Hit {
	if len(found) == 1 {
		return found[0]
	}
	hits := slices.Concat(found...)
	s.sort(hits)
	return hits[:min(len(hits), s.Wanted)]
}

func (s *Search) sort(hits []vectord.Hit) {
	distance := s.Order
	slices.SortFunc(hits, func(a, b vectord.Hit) int {
		switch {
		case distance.Nearer(a.Score, b.Score):
			return -1
		case distance.Nearer(b.Score, a.Score):
			return 1
		}
		return a.ID.Compare(b.ID)
	})
}

// rank returns hits with only ids and scores, best first. It returns at least s.Wanted hits, if
// there are that many, and each point only once.
func (s *Search) rank(ctx context.Context) ([]vectord.Hit, error) {
	switch {
	case s.Query.OrderBy != nil:
		hits, err := s.ordered(ctx)
		return onceEach(hits), err
	case len(s.prefetch) > 0:
		return s.rankPrefetched(ctx)
	case s.Query.MMR != nil:
		near := *s
		near.Wanted, near.Selection = s.considered(), schema.Selection{}
		hits, err := near.AllShards(ctx)
		if err != nil {
			return nil, err
		}
		return s.diversify(ctx, hits)
	case s.Query.Sample:
		return s.sample(ctx)
	case s.compares():
		return s.AllShards(ctx)
	}
	return s.list(ctx)
}

// rankPrefetched ranks the points that the prefetches find.
func (s *Search) rankPrefetched(ctx context.Context) ([]vectord.Hit, error) {
	lists, err := s.prefetched(ctx)
	if err != nil {
		return nil, err
	}
	q := s.Query
	if q.Fusion != nil {
		return s.atThreshold(ranking.Fuse(q.Fusion, lists, s.ascending)), nil
	}
	ids := IdsIn(lists)
	switch {
	case q.Sample:
		rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
		hits := make([]vectord.Hit, len(ids))
		for i, id := range ids {
			hits[i] = vectord.Hit{Record: vectord.Record{ID: id}, Score: unranked}
		}
		return hits, nil
	case q.Formula != nil:
		hits, err := s.compute(ctx, ids, lists)
		return s.atThreshold(hits), err
	}
	hits, err := s.among(ctx, ids)
	if err == nil && q.MMR != nil {
		return s.diversify(ctx, hits[:min(len(hits), s.considered())])
	}
	return hits, err
}

// IdsIn returns the ids of all hits in the lists, in ascending order and without duplicates.
func IdsIn(lists [][]vectord.Hit) []vectord.PointID {
	ids := []vectord.PointID{}
	for _, list := range lists {
		for i := range list {
			ids = append(ids, list[i].ID)
		}
	}
	slices.SortFunc(ids, vectord.PointID.Compare)
	return slices.Compact(ids)
}

// prefetched runs all prefetches concurrently. Each returns at most as many hits as its limit.
func (s *Search) prefetched(ctx context.Context) ([][]vectord.Hit, error) {
	lists := make([][]vectord.Hit, len(s.prefetch))
	errs := make([]error, len(s.prefetch))
	var wg sync.WaitGroup
	for i, p := range s.prefetch {
		wg.Go(func() {
			hits, err := p.rank(ctx)
			hits = hits[min(p.Query.Offset, len(hits)):]
			lists[i], errs[i] = hits[:min(len(hits), p.Query.Limit)], err
		})
	}
	wg.Wait()
	for i, p := range s.prefetch {
		s.more = s.more || p.more || len(lists[i]) == p.Query.Limit
	}
	return lists, errors.Join(errs...)
}

// atThreshold drops the hits whose score is below the threshold. The hits must be in descending
// order.
func (s *Search) atThreshold(hits []vectord.Hit) []vectord.Hit {
	if limit := s.Query.ScoreThreshold; limit != nil {
		for i := range hits {
			if hits[i].Score < *limit {
				return hits[:i]
			}
		}
	}
	return hits
}

// The method among ranks the given points by comparing their vectors exactly.
func (s *Search) among(ctx context.Context, ids []vectord.PointID) ([]vectord.Hit, error) {
	hits := make([]vectord.Hit, 0, len(ids))
	err := s.Each(ctx, &s.Search.Request, ids, s.comparedVectors(), func(p shard.Point) error {
		if _, ok := s.Exclude[p.ID]; ok {
			return nil
		}
		v, ok, err := p.Vector(s.Spec)
		if err != nil || !ok {
			return err
		}
		distance, ok := s.DistanceTo(&v)
		if !ok {
			return nil
		}
		score := shard.ScoreOf(s.Order, distance)
		if limit := s.Query.ScoreThreshold; limit == nil || s.Order.Nearer(score, *limit) {
			hits = append(hits, vectord.Hit{Record: vectord.Record{ID: p.ID}, Score: score})
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	s.Explain.Compared(len(ids))
	s.db.Metrics.Candidates.Add(float64(len(ids)))
	s.sort(hits)
	return hits, nil
}

// comparedVectors selects the vectors that the query compares.
func (s *Search) comparedVectors() vectord.Selection {
	return vectord.Selection{Vectors: true, VectorNames: []string{s.Spec.Name}}
}

// Complete returns the requested page of the ranked hits. Each hit has the payload and vectors that
// the request selects. For the hits of earlier pages, Complete only checks whether their points
// still exist and match.
func (s *Search) Complete(ctx context.Context, ranked []vectord.Hit) ([]vectord.Hit, error) {
	snapshot := s.db.Store.NewSnapshot()
	defer snapshot.Close()
	hits := make([]vectord.Hit, 0, min(s.Query.Limit, len(ranked)))
	skip := s.Query.Offset
	for len(ranked) > 0 && len(hits) < s.Query.Limit {
		selected, n := s.Selection.Selection, s.Query.Limit-len(hits)
		if skip > 0 {
			selected, n = vectord.Selection{}, skip
		}
		some := ranked[:min(n, len(ranked))]
		ranked = ranked[len(some):]
		ids := make([]vectord.PointID, len(some))
		for i := range some {
			ids[i] = some[i].ID
		}
		err := s.eachIn(ctx, &s.Search.Request, snapshot.Reader, ids, selected, func(p shard.Point) error {
			if skip > 0 {
				skip--
				return nil
			}
			for some[0].ID != p.ID {
				some = some[1:]
			}
			record, err := p.Selected(ctx, &s.Search.Request)
			if err == nil {
				record.Version, err = p.Version()
			}
			hits = append(hits, vectord.Hit{Record: record, Score: some[0].Score})
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return hits, nil
}
