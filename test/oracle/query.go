package oracle

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
)

// Search scores every matching point. Points with equal scores are in ascending order of their ids.
// If the query asks for a random sample, Search returns the first points.
func (m *Model) Search(_ context.Context, name string, q api.Query) ([]api.Hit, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, err := m.find(name)
	if err != nil {
		return nil, err
	}
	if err := q.Check(); err != nil {
		return nil, err
	}
	pick, err := c.picker(q.Select)
	if err != nil {
		return nil, err
	}
	asked := question{model: m, collection: c, examples: map[api.PointID]bool{}}
	if err := asked.noteExamples(&q); err != nil {
		return nil, err
	}
	found, err := asked.rankPages(q)
	if err != nil {
		return nil, err
	}
	var hits []api.Hit
	for _, r := range cut(found, q.Offset, q.Limit) {
		hit := api.Hit{Record: pick(r.id, c.points[r.id]), Score: r.score}
		hit.Order = r.order
		if q.PrefetchScores {
			hit.Prefetch = r.prefetch
		}
		hits = append(hits, hit)
	}
	return hits, nil
}

// rankPages ranks the points of all pages up to the query's. By default, MMR chooses among more
// candidates for later pages. It then continues the first page with the best 25, 50, 100 and so on.
func (a *question) rankPages(q api.Query) (found []ranked, err error) {
	if q.MMR == nil || q.MMR.Candidates > 0 || q.Offset == 0 {
		return a.rank(&q, nil)
	}
	end := q.Offset + q.Limit
	q.Limit, q.Offset = cmp.Or(q.Offset%q.Limit, q.Limit), 0
	for next := 25; ; q.Limit = next {
		round, err := a.rank(&q, nil)
		for _, r := range round {
			if placeOf(r.id, found) < 0 {
				found = append(found, r)
			}
		}
		if err != nil || q.Limit >= end {
			return found, err
		}
		for next <= q.Limit {
			next *= 2
		}
	}
}

// question is a query together with its prefetches.
type question struct {
	model      *Model
	collection *collection
	examples   map[api.PointID]bool // points used as examples, which are excluded from the result
}

type ranked struct {
	id    api.PointID
	score float32
	order *api.OrderValue // set if the query orders by a payload value

	prefetch []*api.PrefetchScore
}

func cut(list []ranked, offset, limit int) []ranked {
	list = list[min(offset, len(list)):]
	return list[:min(limit, len(list))]
}

// examplesOf returns the positive and the negative examples of a query. The two examples of a
// context pair have the same index.
func examplesOf(q *api.Query) (near, far []api.Example) {
	if q.Nearest != nil {
		near = append(near, *q.Nearest)
	}
	if q.Recommend != nil {
		near, far = append(near, q.Recommend.Positive...), append(far, q.Recommend.Negative...)
	}
	if q.Feedback != nil {
		near = append(near, q.Feedback.Target)
		for _, e := range q.Feedback.Examples {
			near = append(near, e.Example)
		}
	}
	var pairs []api.ContextPair
	if q.Discover != nil {
		pairs = q.Discover.Context
	}
	if q.Context != nil {
		pairs = *q.Context
	}
	for _, p := range pairs {
		near, far = append(near, p.Positive), append(far, p.Negative)
	}
	return near, far
}

func (a *question) noteExamples(q *api.Query) error {
	at := a.collection
	if q.Lookup != nil {
		var err error
		if at, err = a.model.findLookup(q.Lookup.Collection); err != nil {
			return err
		}
	}
	near, far := examplesOf(q)
	if q.Discover != nil {
		near = append(near, q.Discover.Target)
	}
	for _, e := range slices.Concat(near, far) {
		if e.ID != nil && at == a.collection {
			a.examples[*e.ID] = true
		}
	}
	for i := range q.Prefetch {
		if err := a.noteExamples(&q.Prefetch[i]); err != nil {
			return err
		}
	}
	return nil
}

// rank returns all points that a query finds, the best first. outer has the filters of the
// enclosing queries.
func (a *question) rank(q *api.Query, outer []*api.Filter) (found []ranked, err error) {
	if err := checkPaths(q.Filter); err != nil {
		return nil, err
	}
	filters := append(slices.Clone(outer), q.Filter)
	score, larger, err := a.scoring(q)
	if err != nil {
		return nil, err
	}
	if q.OrderBy != nil {
		if _, err := a.collection.inOrder(q.OrderBy, nil); err != nil {
			return nil, err
		}
	}
	var lists [][]ranked
	for i := range q.Prefetch {
		list, err := a.rank(&q.Prefetch[i], filters)
		if err != nil {
			return nil, err
		}
		if q.Prefetch[i].OrderBy != nil { // a point with several values is in the list several times
			list = onceEach(cut(list, 0, q.Prefetch[i].Offset+q.Prefetch[i].Limit))
		}
		lists = append(lists, cut(list, q.Prefetch[i].Offset, q.Prefetch[i].Limit))
	}
	defer func() { notePrefetches(found, q, lists) }()
	ids := slices.DeleteFunc(a.collection.matching(nil), func(id api.PointID) bool { return a.examples[id] })
	for _, f := range filters {
		matching := a.collection.matching(f)
		ids = slices.DeleteFunc(ids, func(id api.PointID) bool { return !slices.Contains(matching, id) })
	}
	if lists != nil {
		ids = slices.DeleteFunc(ids, func(id api.PointID) bool { return placeOf(id, slices.Concat(lists...)) < 0 })
	}
	switch {
	case q.OrderBy != nil:
		return a.collection.inOrder(q.OrderBy, ids)
	case q.Fusion != nil:
		score, larger = a.fusion(q, lists), true
	case q.Formula != nil:
		score, larger, err = a.formula(q.Formula, lists), true, checkFormula(q.Formula)
	}
	if err != nil {
		return nil, err
	}
	for _, id := range ids {
		value, ok, err := score(id)
		if err != nil {
			return nil, err
		}
		if !ok {
			continue
		}
		r := ranked{id: id, score: float32(value)}
		if t := q.ScoreThreshold; t != nil {
			better := larger && r.score > *t || !larger && r.score < *t
			if !better && !((q.Fusion != nil || q.Formula != nil) && r.score == *t) {
				continue
			}
		}
		found = append(found, r)
	}
	slices.SortStableFunc(found, func(a, b ranked) int {
		if larger {
			a, b = b, a
		}
		return cmp.Compare(a.score, b.score)
	})
	if q.MMR != nil {
		found = a.diverse(q, found)
	}
	return found, nil
}

// notePrefetches says for each point how it was found by the prefetches of q, which have these
// lists.
func notePrefetches(found []ranked, q *api.Query, lists [][]ranked) {
	for i := range found {
		for j, list := range lists {
			var score *api.PrefetchScore
			if place := placeOf(found[i].id, list); place >= 0 {
				score = &api.PrefetchScore{Prefetch: list[place].prefetch}
				if q.Prefetch[j].Scores() {
					score.Score = &list[place].score
				}
			}
			found[i].prefetch = append(found[i].prefetch, score)
		}
	}
}

func placeOf(id api.PointID, list []ranked) int {
	return slices.IndexFunc(list, func(r ranked) bool { return r.id == id })
}

// scoring returns the function that scores a point by comparing it with the vectors in the query.
// If the query has neither vectors nor a text, the score is 1.
func (a *question) scoring(q *api.Query) (score func(api.PointID) (float64, bool, error), larger bool, err error) {
	c := a.collection
	near, far := examplesOf(q)
	if q.Text != nil {
		score, err = a.bm25(q)
		if err != nil {
			return nil, true, err
		}
		return score, true, checkPaths(q.Params.Corpus())
	}
	if near == nil && far == nil && q.Discover == nil {
		return func(api.PointID) (float64, bool, error) { return 1, true, nil }, true, nil
	}
	if _, err := c.kind(q.Using); err != nil {
		return nil, false, err
	}
	if q.Params.IDF != nil && c.config.Params.SparseVectors[q.Using].Modifier != api.ModifierIDF {
		return nil, false, wrong("vector %q has no IDF", q.Using)
	}
	if err := checkPaths(q.Params.Corpus()); err != nil {
		return nil, false, err
	}
	average := q.Recommend != nil && q.Recommend.Strategy == api.AverageVector
	likes, err := a.vectorsOf(q, near)
	if err != nil {
		return nil, false, err
	}
	unlikes, err := a.vectorsOf(q, far)
	if err != nil {
		return nil, false, err
	}
	distance := c.distance(q.Using)
	// The function with returns a function that scores a point by comparing it with the single
	// vector v.
	with := func(v api.Vector) func(api.PointID) (float64, bool, error) {
		v = shortened(v, q)
		return func(id api.PointID) (float64, bool, error) {
			stored, ok := c.points[id].vectors[q.Using]
			if !ok {
				return 0, false, nil
			}
			value, overlap := c.similarity(q.Using, &v, &stored)
			return shown(distance, value), overlap, nil
		}
	}
	if q.Nearest != nil {
		return with(likes[0]), distance.LargerIsNearer(), nil
	}
	if average {
		mean, err := a.mean(q, near, far)
		return with(c.weighed(q.Using, mean, q.Params.Corpus())), distance.LargerIsNearer(), err
	}
	var target []api.Vector
	if q.Discover != nil {
		if target, err = a.vectorsOf(q, []api.Example{q.Discover.Target}); err != nil {
			return nil, false, err
		}
	}
	return func(id api.PointID) (float64, bool, error) {
		stored, ok := c.points[id].vectors[q.Using]
		if !ok {
			return 0, false, nil
		}
		similar := func(examples []api.Vector) (all []float64) {
			for i := range examples {
				value, _ := c.similarity(q.Using, &examples[i], &stored)
				all = append(all, value)
			}
			return all
		}
		return byExamples(q, similar(target), similar(likes), similar(unlikes)), true, nil
	}, true, nil
}

// byExamples returns the score of a point from its similarities to the examples.
func byExamples(q *api.Query, target, near, far []float64) (total float64) {
	bounded := func(x float64) float64 { return x / (1 + math.Abs(x)) }
	share := func(x float64) float64 { return (bounded(x) + 1) / 2 }
	switch {
	case q.Feedback != nil:
		f := q.Feedback
		total = float64(f.A) * near[0]
		for i, better := range f.Examples {
			for j, worse := range f.Examples {
				if lead := float64(better.Rating - worse.Rating); lead > 0 {
					total += float64(f.C) * math.Pow(lead, float64(f.B)) * (near[1+i] - near[1+j])
				}
			}
		}
	case q.Recommend != nil && q.Recommend.Strategy == api.SumScores:
		for _, x := range near {
			total += x
		}
		for _, x := range far {
			total -= x
		}
	case q.Recommend != nil && (len(far) == 0 || len(near) > 0 && slices.Max(near) > slices.Max(far)):
		total = share(slices.Max(near))
	case q.Recommend != nil:
		total = -share(slices.Max(far))
	default:
		for i := range near {
			switch {
			case q.Context != nil:
				total += bounded(min(near[i]-far[i]-api.ContextMargin, 0))
			case near[i] > far[i]:
				total++
			case near[i] < far[i]:
				total--
			}
		}
		if q.Discover != nil {
			total += share(target[0])
		}
	}
	return total
}

// vectorsOf returns the vectors of examples in the form in which they are compared.
func (a *question) vectorsOf(q *api.Query, examples []api.Example) (vectors []api.Vector, err error) {
	for _, e := range examples {
		v, err := a.given(q, e)
		if err != nil {
			return nil, err
		}
		if v, err = a.collection.vector(q.Using, v); err != nil {
			return nil, err
		}
		vectors = append(vectors, a.collection.weighed(q.Using, v, q.Params.Corpus()))
	}
	return vectors, nil
}

// given returns the vector of an example as the client gave it or as it is stored.
func (a *question) given(q *api.Query, e api.Example) (api.Vector, error) {
	if e.ID == nil {
		_, err := a.collection.vector(q.Using, e.Vector)
		return e.Vector, err
	}
	c, name := a.collection, q.Using
	if q.Lookup != nil {
		var err error
		if c, err = a.model.findLookup(q.Lookup.Collection); err != nil {
			return api.Vector{}, err
		}
		if q.Lookup.Vector != nil {
			name = *q.Lookup.Vector
		}
	}
	p, ok := c.points[*e.ID]
	if !ok {
		return api.Vector{}, &api.MissingExampleError{ID: *e.ID}
	}
	if _, err := c.kind(name); err != nil {
		return api.Vector{}, err
	}
	v, ok := p.vectors[name]
	if !ok {
		return v, api.Errorf(api.KindNotFound, "point %s has no vector %q", *e.ID, name)
	}
	_, err := a.collection.vector(q.Using, v)
	return v, err
}

// mean returns the vector with which the strategy AverageVector compares points. For multivectors
// it has the rows of all examples, and the signs are changed in the rows of negative examples.
func (a *question) mean(q *api.Query, near, far []api.Example) (api.Vector, error) {
	if kind, _ := a.collection.kind(q.Using); kind == api.MultiVector {
		all := api.Vector{Kind: kind}
		for i, e := range slices.Concat(near, far) {
			v, err := a.given(q, e)
			if err != nil {
				return v, err
			}
			all.Rows += max(v.Rows, 1)
			for _, x := range v.Values {
				if i >= len(near) {
					x = -x
				}
				all.Values = append(all.Values, x)
			}
		}
		return a.collection.vector(q.Using, all)
	}
	sum := map[uint32]float64{}
	for i, examples := range [][]api.Example{near, far} {
		factor := []float64{1, -1}[i]
		if i == 0 && len(far) > 0 {
			factor = 2
		}
		for _, e := range examples {
			v, err := a.given(q, e)
			if err != nil {
				return v, err
			}
			for j, x := range v.Values {
				at := uint32(j)
				if v.Kind == api.SparseVector {
					at = v.Indices[j]
				}
				sum[at] += factor * float64(x) / float64(len(examples))
			}
		}
	}
	var indices []uint32
	for at := range sum {
		indices = append(indices, at)
	}
	slices.Sort(indices)
	values := make([]float32, len(indices))
	for i, at := range indices {
		values[i] = float32(sum[at])
	}
	if kind, _ := a.collection.kind(q.Using); kind == api.SparseVector {
		return api.Sparse(indices, values), nil
	}
	return a.collection.vector(q.Using, api.Dense(values))
}

// diverse reorders the best points (MMR). It takes the most relevant point first. Then it
// repeatedly takes the best of the remaining points: relevant to the query, but not similar to a
// point that was already taken.
func (a *question) diverse(q *api.Query, near []ranked) []ranked {
	c, d := a.collection, float64(q.MMR.Diversity)
	candidates := q.MMR.Candidates
	if candidates == 0 {
		candidates = q.Limit + q.Offset
	}
	left := slices.Clone(cut(near, 0, candidates))
	slices.SortFunc(left, func(a, b ranked) int { return a.id.Compare(b.id) })
	vectors, _ := a.vectorsOf(q, []api.Example{*q.Nearest}) // cannot fail: it succeeded before
	vectors[0] = shortened(vectors[0], q)
	relevance := func(r ranked) float64 {
		stored := c.points[r.id].vectors[q.Using]
		value, _ := c.similarity(q.Using, &vectors[0], &stored)
		return value
	}
	likeness := func(r, other ranked) float64 {
		v, w := c.points[r.id].vectors[q.Using], c.points[other.id].vectors[q.Using]
		value, _ := c.similarity(q.Using, &v, &w)
		return value
	}
	var placed []ranked
	for len(left) > 0 {
		worth := make([]float64, len(left))
		for i, r := range left {
			worth[i] = relevance(r)
			if len(placed) > 0 {
				most := math.Inf(-1)
				for _, p := range placed {
					most = max(most, likeness(r, p))
				}
				worth[i] = (1-d)*relevance(r) - d*most
			}
		}
		best := slices.Index(worth, slices.Max(worth))
		placed = append(placed, left[best])
		left = slices.Delete(left, best, best+1)
	}
	return placed
}

func (c *collection) distance(name string) api.Distance {
	if v, ok := c.config.Params.Vectors[name]; ok {
		return v.Distance
	}
	return api.Dot
}

// fusion scores points by their places in the prefetched lists.
func (a *question) fusion(q *api.Query, lists [][]ranked) func(api.PointID) (float64, bool, error) {
	return func(id api.PointID) (total float64, _ bool, _ error) {
		for i, list := range lists {
			place := placeOf(id, list)
			if place < 0 {
				continue
			}
			weight := 1.0
			if q.Fusion.Weights != nil {
				weight = float64(q.Fusion.Weights[i])
			}
			if q.Fusion.Method == api.ReciprocalRank {
				k := 2.0
				if q.Fusion.K > 0 {
					k = float64(q.Fusion.K)
				}
				total += 1 / (float64(place+1)/weight + k - 1)
				continue
			}
			scores := make([]float64, len(list))
			var mean, variance float64
			for j, r := range list {
				scores[j] = float64(r.score)
				if a.distances(&q.Prefetch[i]) {
					scores[j] = -scores[j]
				}
				mean += scores[j] / float64(len(list))
			}
			for _, x := range scores {
				variance += (x - mean) * (x - mean) / float64(len(list)-1)
			}
			if slices.Min(scores) == slices.Max(scores) {
				total += weight / 2
				continue
			}
			low, high := mean-3*math.Sqrt(variance), mean+3*math.Sqrt(variance)
			total += weight * (scores[place] - low) / (high - low)
		}
		return total, true, nil
	}
}

// distances reports whether a smaller score of the query is better.
func (a *question) distances(q *api.Query) bool {
	compares := q.Nearest != nil || q.Recommend != nil && q.Recommend.Strategy == api.AverageVector
	return compares && !a.collection.distance(q.Using).LargerIsNearer()
}

// formula returns the function that evaluates a formula for a point.
func (a *question) formula(f *api.Formula, lists [][]ranked) func(api.PointID) (float64, bool, error) {
	return func(id api.PointID) (float64, bool, error) {
		p := a.collection.points[id]
		e := evaluation{f, a.collection.seen(id, p), lists}
		value, err := e.of(&f.Expression)
		if err == nil && (math.IsNaN(value) || math.Abs(value) > math.MaxFloat32) {
			err = wrong("the score is %v", value)
		}
		return value, true, err
	}
}

func wrong(format string, args ...any) error {
	return api.Errorf(api.KindInvalid, format, args...)
}

// evaluation evaluates a formula for one point.
type evaluation struct {
	formula *api.Formula
	point   subject
	lists   [][]ranked
}

func (e *evaluation) of(x *api.Expression) (float64, error) {
	switch x.Kind {
	case api.ExprNumber:
		return x.Number, nil
	case api.ExprTime:
		return float64(x.Time) / 1_000_000, nil
	case api.ExprScore:
		if place := placeOf(e.point.id, e.lists[x.Score]); place >= 0 {
			return float64(e.lists[x.Score][place].score), nil
		}
		score, err := e.fallback(scoreNames(x.Score)...)
		if err != nil || score == nil {
			return 0, err
		}
		return asNumber(x, score)
	case api.ExprCondition:
		if holds(x.Condition, e.point) {
			return 1, nil
		}
		return 0, nil
	case api.ExprValue, api.ExprTimeKey, api.ExprGeoDistance:
		value, err := e.value(x.Key)
		if err != nil {
			return 0, err
		}
		return asNumber(x, value)
	}
	// If a factor or the numerator is 0, the result is 0. Then the arguments after it are not
	// evaluated, so they cannot cause an error.
	var args []float64
	for i := range x.Args {
		arg, err := e.of(&x.Args[i])
		if err != nil {
			return 0, err
		}
		if arg == 0 && (x.Kind == api.ExprMult || x.Kind == api.ExprDiv && i == 0) {
			return 0, nil
		}
		args = append(args, arg)
	}
	value := operate(x, args)
	if (math.IsNaN(value) || math.IsInf(value, 0)) && !slices.Contains(unchecked, x.Kind) {
		return 0, wrong("kind %d of %v is %v", x.Kind, args, value)
	}
	return value, nil
}

// unchecked are the kinds of expressions whose values need not be finite.
var unchecked = []api.ExpressionKind{api.ExprSum, api.ExprMult, api.ExprMax, api.ExprMin}

func operate(x *api.Expression, args []float64) (value float64) {
	switch x.Kind {
	case api.ExprSum:
		for _, arg := range args {
			value += arg
		}
		return value
	case api.ExprMult:
		value = 1
		for _, arg := range args {
			value *= arg
		}
		return value
	case api.ExprMax:
		return slices.Max(append(slices.DeleteFunc(args, math.IsNaN), math.Inf(-1)))
	case api.ExprMin:
		return slices.Min(append(slices.DeleteFunc(args, math.IsNaN), math.Inf(1)))
	case api.ExprAcosh:
		return math.Acosh(args[0])
	case api.ExprNeg:
		return -args[0]
	case api.ExprAbs:
		return math.Abs(args[0])
	case api.ExprDiv:
		if args[1] == 0 && x.HasNumber {
			return x.Number
		}
		return args[0] / args[1]
	case api.ExprSqrt:
		return math.Sqrt(args[0])
	case api.ExprPow:
		return math.Pow(args[0], args[1])
	case api.ExprExp:
		return math.Exp(args[0])
	case api.ExprLog10:
		return math.Log10(args[0])
	case api.ExprLn:
		return math.Log(args[0])
	}
	// Only the three decay functions remain as values of x.Kind.
	scale, midpoint, away := 1.0, 0.5, args[0]
	if x.HasNumber {
		scale = x.Number
	}
	if x.Midpoint != nil {
		midpoint = *x.Midpoint
	}
	if len(args) == 2 {
		away -= args[1]
	}
	switch away = math.Abs(away); x.Kind {
	case api.ExprLinDecay:
		return max(0, 1-away*(1-midpoint)/scale)
	case api.ExprExpDecay:
		return math.Exp(math.Log(midpoint) / scale * away)
	default:
		return math.Exp(math.Log(midpoint) / (scale * scale) * away * away)
	}
}

func scoreNames(i int) []string {
	if i == 0 {
		return []string{"$score", "$score[0]"}
	}
	return []string{fmt.Sprintf("$score[%d]", i)}
}

// fallback returns the formula's default for the first of the names that has one, or nil.
func (e *evaluation) fallback(names ...string) (value any, err error) {
	for _, name := range names {
		if raw, ok := e.formula.Defaults[name]; ok {
			object, err := decodePayload(fmt.Appendf(nil, `{"v":%s}`, raw))
			if err != nil {
				return nil, err
			}
			return object["v"], nil
		}
	}
	return nil, nil
}

// value returns the single value at a path. It ignores nulls.
func (e *evaluation) value(path string) (any, error) {
	var values []any
	anyElement(lookUp(e.point.payload, path), func(v any) bool {
		if v != nil {
			values = append(values, v)
		}
		return false
	})
	if len(values) == 0 {
		if v, err := e.fallback(path); v != nil || err != nil {
			return v, err
		}
	}
	if len(values) != 1 {
		return nil, wrong("%d values at %q", len(values), path)
	}
	return values[0], nil
}

// asNumber converts a payload value or a default to the number that an expression uses.
func asNumber(x *api.Expression, value any) (float64, error) {
	switch x.Kind {
	case api.ExprTimeKey:
		if t, ok := moment(value); ok {
			return float64(t.UnixMicro()) / 1_000_000, nil
		}
	case api.ExprGeoDistance:
		if lon, lat, ok := place(value); ok {
			return metres(lon, lat, x.Origin.Lon, x.Origin.Lat), nil
		}
	default:
		if n, ok := value.(json.Number); ok {
			return n.Float64()
		}
	}
	return 0, wrong("%v is no value for an expression of kind %d", value, x.Kind)
}

// checkFormula returns an error if a formula is invalid for every point, because it has an
// unreadable path or a default of the wrong type.
func checkFormula(f *api.Formula) error {
	e := evaluation{formula: f}
	var check func(x *api.Expression) error
	check = func(x *api.Expression) error {
		names := []string{x.Key}
		switch x.Kind {
		case api.ExprValue, api.ExprTimeKey, api.ExprGeoDistance:
			if _, err := parsePath(x.Key); err != nil {
				return err
			}
		case api.ExprScore:
			names = scoreNames(x.Score)
		case api.ExprCondition:
			return checkPaths(&api.Filter{Must: []api.Condition{*x.Condition}})
		default:
			for i := range x.Args {
				if err := check(&x.Args[i]); err != nil {
					return err
				}
			}
			return nil
		}
		value, err := e.fallback(names...)
		if err != nil || value == nil {
			return err
		}
		_, err = asNumber(x, value)
		return err
	}
	return check(&f.Expression)
}
