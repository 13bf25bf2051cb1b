package node

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage/storagetest"
)

// queried returns a database with the collections c and other. c has three shards and so few points
// that their scores can be computed by hand. Point 9 of other is at (0, 2).
func queried(t *testing.T) *engine.Coordinator {
	node := open(t, storagetest.NewCrashFS(nil))
	t.Cleanup(func() { node.Close() })
	db := node.Engine()
	config := api.DefaultCollectionConfig(2, api.Dot)
	config.Params.ShardNumber = 3
	config.Params.Vectors["euclid"] = api.VectorParams{Size: 2, Distance: api.Euclid}
	config.Params.Vectors["manhattan"] = api.VectorParams{Size: 2, Distance: api.Manhattan}
	config.Params.Vectors["multi"] = api.VectorParams{Size: 2, Distance: api.Dot,
		Multi: &api.MultiParams{Comparator: api.MaxSim}}
	config.Params.SparseVectors = map[string]api.SparseParams{"sparse": {},
		"words": {Modifier: api.ModifierIDF}}
	for _, name := range []string{"c", "other"} {
		if err := db.CreateCollection(background, name, config); err != nil {
			t.Fatal(err)
		}
	}
	op := api.Operation{Kind: api.OpUpsert}
	add := func(id uint64, x, y float32, payload, text string) {
		dense := api.Dense([]float32{x, y})
		p := api.Point{ID: api.NumberID(id), Payload: []byte(payload), Vectors: api.Vectors{{Vector: dense}, {Name: "euclid", Vector: dense},
			{Name: "manhattan", Vector: dense}, {Name: "multi",
				Vector: api.Vector{Kind: api.MultiVector, Rows: 2, Values: []float32{x, y, y, x}}}}}
		if x > 0 {
			p.Vectors = append(p.Vectors, api.NamedVector{Name: "sparse",
				Vector: api.Sparse([]uint32{7, uint32(id)}, []float32{x, 1})})
		}
		p.Vectors = append(p.Vectors, api.NamedVector{Name: "words",
			Vector: api.Vector{Kind: api.TextVector,
				Text: &api.Document{Text: text, Model: "Qdrant/bm25"}}})
		op.Points = append(op.Points, p)
	}
	add(1, 1, 0, `{"n":1,"place":{"lon":0,"lat":0},"at":"1970-01-01T00:00:10Z","tag":"a"}`, "red apples")
	add(2, 0, 1, `{"n":2,"place":{"lon":0,"lat":1},"at":"1970-01-01T00:00:20Z"}`, "green apples")
	add(3, 2, 2, `{"n":[3],"list":[1,2],"tag":"a"}`, "a red house")
	add(4, -1, 0, `{"n":null}`, "nothing")
	add(5, 3, -1, `{"n":"five"}`, "red red wine")
	for _, name := range []string{"c", "other"} {
		if name == "other" {
			op.Points = op.Points[:0]
			add(9, 0, 2, `{}`, "red")
		}
		if _, err := db.Write(background, name, []api.Operation{op}, api.WriteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	return db
}

// example returns an Example from a vector or from the id of a point.
func example(v any) api.Example {
	switch v := v.(type) {
	case int:
		return *api.NearPoint(api.NumberID(uint64(v)))
	case []float32:
		return *api.Near(v)
	}
	return api.Example{Vector: v.(api.Vector)}
}

func list2(values ...any) (list []api.Example) {
	for _, v := range values {
		list = append(list, example(v))
	}
	return list
}

func TestQueries(t *testing.T) {
	db := queried(t)
	f := func(q api.Query, want string) {
		t.Helper()
		if q.Limit == 0 {
			q.Limit = 10
		}
		hits, err := db.Search(background, "c", q)
		var got []string
		for _, h := range hits {
			got = append(got, fmt.Sprintf("%s:%.4g", h.ID, h.Score))
		}
		text := strings.Join(got, " ")
		if err != nil {
			text = err.Error()
		}
		if text != want {
			t.Errorf("%+v:\n got %s\nwant %s", q, text, want)
		}
		batch, batchErr := db.SearchBatch(background, "c", []api.Query{q, q})
		if (batchErr == nil) != (err == nil) || err == nil && !q.Sample &&
			(len(batch) != 2 || fmt.Sprint(batch[1]) != fmt.Sprint(hits)) {
			t.Errorf("%+v in a batch: %v, %v; alone %v", q, batch, batchErr, hits)
		}
	}
	v := func(x, y float32) []float32 { return []float32{x, y} }
	near := func(e any, using string) api.Query {
		n := example(e)
		return api.Query{Nearest: &n, Using: using}
	}

	f(near(v(1, 0), ""), "5:3 3:2 1:1 2:0 4:-1")
	f(near(3, ""), "5:4 1:2 2:2 4:-2")
	f(near(1, "euclid"), "2:1.414 4:2 3:2.236 5:2.236")
	f(near(api.Vector{Kind: api.MultiVector, Rows: 2,
		Values: []float32{1, 0, 0, -1}}, "multi"), "5:4 1:1 2:1 4:1 3:0")
	f(near(api.Sparse([]uint32{1, 7}, []float32{5, 1}), "sparse"), "1:6 5:3 3:2")
	words := near(api.Vector{Kind: api.TextVector,
		Text: &api.Document{Text: "wine apple", Model: "Qdrant/bm25"}}, "words")
	words.Prefetch, words.Nearest, words.Fusion, words.Using = []api.Query{{Nearest: words.Nearest, Using: "words",
		Limit: 3}}, nil, &api.Fusion{}, ""
	f(words, "5:0.5 1:0.3333 2:0.25") // "wine" is rarer than "apples"
	f(near(3, "nowhere"), "Not existing vector name error: nowhere")
	f(near(7, ""), "No point with id 7 found")
	f(near(2, "sparse"), `Point with id 2 has no vector with name "sparse"`)

	recommend := func(s api.RecommendStrategy, using string, positive, negative []api.Example) api.Query {
		return api.Query{Recommend: &api.Recommend{Positive: positive, Negative: negative,
			Strategy: s}, Using: using}
	}
	f(recommend(api.AverageVector, "", list2(1, 2), nil), "3:2 5:1 4:-0.5")
	f(recommend(api.AverageVector, "", list2(1, 2), list2(v(1, 0))), "3:2 4:0 5:-1") // (1,1) - (1,0)
	f(recommend(api.AverageVector, "sparse", list2(1, api.Sparse([]uint32{5}, []float32{2})), nil), "5:2.5 3:1")
	f(recommend(api.AverageVector, "multi", list2(1, v(0, 1)), list2(v(1, 1))), "5:7 2:2 3:2 4:1") // (1,0), (0,1), (0,1), (-1,-1)
	f(recommend(api.SumScores, "", list2(1, 2), list2(4)), "3:6 5:5")
	f(recommend(api.SumScores, "euclid", list2(1), list2(2)), "5:8 3:0 4:-2") // -5+13, -5+5, -4+2
	f(recommend(api.SumScores, "manhattan", list2(v(0, 0)), nil), "1:-1 2:-1 4:-1 3:-4 5:-4")
	f(recommend(api.SumScores, "sparse", list2(1), list2(api.Sparse([]uint32{3}, []float32{4}))), "5:3 3:-2")
	// Vectors without common terms score 0.
	f(recommend(api.SumScores, "sparse", nil, list2(api.Sparse([]uint32{3}, []float32{4}))), "1:0 5:0 3:-4")
	f(recommend(api.BestScore, "", list2(1), list2(2)), "5:0.875 4:-0.5 3:-0.8333") // s(3), -s(0), -s(2)
	f(recommend(api.BestScore, "", nil, list2(v(1, 0))), "4:-0.25 2:-0.5 1:-0.75 3:-0.8333 5:-0.875")
	f(recommend(api.BestScore, "euclid", list2(v(1, 0), v(0, 2)), nil), "1:0.5 2:0.25 3:0.1 4:0.1 5:0.08333")

	pairs := func(values ...any) (list []api.ContextPair) {
		for i := 0; i < len(values); i += 2 {
			list = append(list, api.ContextPair{Positive: example(values[i]), Negative: example(values[i+1])})
		}
		return list
	}
	discover := func(target any, context ...any) api.Query {
		return api.Query{Discover: &api.Discover{Target: example(target), Context: pairs(context...)}}
	}
	f(discover(v(1, 0)), "5:0.875 3:0.8333 1:0.75 2:0.5 4:0.25")
	f(discover(v(1, 0), v(0, 1), v(1, 0)), "2:1.5 4:1.25 3:0.8333 5:-0.125 1:-0.25")
	context := pairs(v(0, 1), v(1, 0))
	f(api.Query{Context: &context}, "2:0 4:0 3:-1.192e-07 1:-0.5 5:-0.8")
	context = pairs(v(0, 1), v(1, 0), 3, 2)
	f(api.Query{Context: &context}, "1:-0.5 4:-0.6667 5:-0.8")

	fuse := func(fusion api.Fusion, lists ...api.Query) api.Query {
		for i := range lists {
			lists[i].Limit = 3
		}
		return api.Query{Fusion: &fusion, Prefetch: lists}
	}
	x, far := near(v(1, 0), ""), near(v(0, 1), "euclid") // 5 3 1 and 2 1 4
	f(fuse(api.Fusion{}, x, far), "1:0.5833 2:0.5 5:0.5 3:0.3333 4:0.25")
	f(fuse(api.Fusion{K: 1}, x), "5:1 3:0.5 1:0.3333")
	f(fuse(api.Fusion{K: 1, Weights: []float32{1, 3}}, x, far), "2:3 1:1.833 4:1 5:1 3:0.5")
	f(fuse(api.Fusion{Weights: []float32{0, 1}}, x, far), "2:0.5 1:0.3333 4:0.25 3:0 5:0")
	// Scores 3, 2, 1 have mean 2 and deviation 1. Distances 0, 1.414, 1.414 have mean -0.9428 and
	// deviation 0.8165.
	f(fuse(api.Fusion{Method: api.DistributionScore}, x, far), "1:0.7371 2:0.6925 5:0.6667 3:0.5 4:0.4038")
	f(fuse(api.Fusion{Method: api.DistributionScore}, api.Query{}), "1:0.5 2:0.5 3:0.5")
	half := float32(0.5)
	q := fuse(api.Fusion{}, x, far)
	q.ScoreThreshold, q.Limit, q.Offset = &half, 1, 1
	f(q, "2:0.5") // scores at the threshold are included

	// Nested prefetches: the fused hits are ranked by their product with (0, 1).
	q = near(v(0, 1), "")
	q.Prefetch = []api.Query{fuse(api.Fusion{}, x, far)}
	q.Prefetch[0].Limit = 3
	f(q, "2:1 1:0 5:-1")
	q.ScoreThreshold = new(float32)
	f(q, "2:1")
	filter := &api.Filter{Must: []api.Condition{{HasID: &[]api.PointID{api.NumberID(2), api.NumberID(4)}}}}
	q = near(v(1, 0), "")
	q.Prefetch, q.Filter = []api.Query{{Limit: 1}}, filter // the first matching point, not the first of all
	f(q, "2:0")
	q.Prefetch = []api.Query{{Limit: 5, Filter: &api.Filter{MustNot: []api.Condition{{HasID: &[]api.PointID{api.NumberID(2)}}}}}}
	f(q, "4:-1")
	q = near(5, "")
	q.Prefetch = []api.Query{near(3, "euclid")}
	q.Prefetch[0].Limit = 1 // points 1 and 2 are equally near; the example points 3 and 5 are no hits
	f(q, "1:3")

	mmr := func(diversity float32, candidates, limit int) api.Query {
		q := near(v(1, 1), "")
		q.MMR, q.Limit = &api.MMR{Diversity: diversity, Candidates: candidates}, limit
		return q
	}
	f(mmr(0, 0, 3), "3:4 5:2 1:1")
	// Point 4 is least similar to point 3: (-1+2)/2. Then come points 1 and 2 with (1-2)/2, and
	// then point 5 with (2-4)/2.
	f(mmr(0.5, 5, 5), "3:4 4:-1 1:1 2:1 5:2")
	f(mmr(0.5, 2, 5), "3:4 5:2")
	f(mmr(1, 3, 2), "3:4 1:1")

	q = near(9, "")
	f(q, "No point with id 9 found")
	q.Lookup = &api.Lookup{Collection: "other"}
	f(q, "3:4 2:2 1:0 4:0 5:-2")
	manhattan, sparse := "manhattan", "words"
	q.Lookup.Vector = &manhattan
	f(q, "3:4 2:2 1:0 4:0 5:-2")
	q.Lookup.Vector = &sparse
	f(q, `Wrong vector kind: dense vector expected for vector name "", got a sparse vector`)
	q.Lookup.Collection = "missing"
	f(q, "Collection missing not found")

	f(api.Query{Limit: 2, Offset: 1}, "2:1 3:1")
	q = fuse(api.Fusion{}, api.Query{Offset: 3})
	f(q, "4:0.5 5:0.3333")
	f(api.Query{OrderBy: &api.OrderBy{Key: "n"}},
		"No range index for `order_by` key: `n`. Create one of type integer, float or datetime on this field")
}

func TestFormulas(t *testing.T) {
	db := queried(t)
	number := func(x float64) api.Expression { return api.Expression{Number: x} }
	with := func(kind api.ExpressionKind, args ...api.Expression) api.Expression {
		return api.Expression{Kind: kind, Args: args}
	}
	score := api.Expression{Kind: api.ExprScore}
	value := func(key string) api.Expression { return api.Expression{Kind: api.ExprValue, Key: key} }
	// of evaluates an expression for points 1, 2 and 3, whose scores are 10, 20 and 30.
	of := func(e api.Expression, defaults, want string) {
		t.Helper()
		ids := []api.PointID{api.NumberID(1), api.NumberID(2), api.NumberID(3)}
		q := api.Query{Limit: 10, Formula: &api.Formula{Expression: e}, Prefetch: []api.Query{
			{Limit: 3, Nearest: api.Near([]float32{10, 0}),
				Filter: &api.Filter{Must: []api.Condition{{HasID: &ids}}}},
			{Limit: 1, Filter: &api.Filter{Must: []api.Condition{{HasID: &[]api.PointID{ids[0]}}}}}}}
		if defaults != "" {
			if err := json.Unmarshal([]byte(defaults), &q.Formula.Defaults); err != nil {
				t.Fatal(err)
			}
		}
		hits, err := db.Search(background, "c", q)
		scores := map[api.PointID]float32{}
		for i, h := range hits {
			scores[h.ID] = h.Score
			if i > 0 && h.Score > hits[i-1].Score {
				t.Errorf("%+v: not in descending order: %v", e, hits)
			}
		}
		text := fmt.Sprintf("%.5g %.5g %.5g", scores[ids[0]], scores[ids[1]], scores[ids[2]])
		if err != nil {
			text = err.Error()
		}
		if text != want {
			t.Errorf("%+v:\n got %s\nwant %s", e, text, want)
		}
	}
	of(number(1.5), "", "1.5 1.5 1.5")
	of(score, "", "10 0 20")
	of(api.Expression{Kind: api.ExprScore, Score: 1}, "", "1 0 0")
	of(api.Expression{Kind: api.ExprScore, Score: 1}, `{"$score[1]":7}`, "1 7 7")
	of(score, `{"$score":"x"}`, `defaults: "$score[0]": expected a number, got string`)
	of(value("n"), "", "1 2 3")
	of(value("tag"), "", `formula: point 1: "tag" is string, expected a number`)
	of(value("missing"), "", `formula: point 1: "missing" is missing and has no default`)
	of(value("missing"), `{"missing":-1}`, "-1 -1 -1")
	of(value("missing"), `{"missing":null}`, `formula: point 1: "missing" is missing and has no default`)
	of(value("n"), `{"n":"x"}`, `defaults: "n": expected a number, got string`)
	of(value("list"), `{"list":0}`, `formula: point 3: "list" has 2 values, expected a number`)
	of(value("list[1]"), `{"list[1]":0}`, "0 0 2")
	text := "a"
	tagged := api.Expression{Kind: api.ExprCondition, Condition: &api.Condition{Field: &api.FieldCondition{Key: "tag",
		Match: &api.Match{Value: &api.Scalar{Kind: api.ScalarString, String: text}}}}}
	of(tagged, "", "1 0 1")
	of(with(api.ExprSum, score, tagged, number(0.5)), "", "11.5 0.5 21.5")
	of(with(api.ExprSum), "", "0 0 0")
	of(with(api.ExprMult), "", "1 1 1")
	of(with(api.ExprMult, number(2), value("n"), score), "", "20 0 120")
	of(with(api.ExprMult, number(0), value("missing")), "", "0 0 0") // the missing value is not evaluated
	of(with(api.ExprNeg, value("n")), "", "-1 -2 -3")
	of(with(api.ExprAbs, with(api.ExprSum, value("n"), number(-2))), "", "1 0 1")
	of(with(api.ExprSqrt, score), "", "3.1623 0 4.4721")
	of(with(api.ExprSqrt, number(-1)), "", "formula: point 1: sqrt of -1 is NaN")
	of(with(api.ExprPow, value("n"), number(3)), "", "1 8 27")
	of(with(api.ExprPow, number(0), number(-1)), "", "formula: point 1: 0 to the power of -1 is +Inf")
	of(with(api.ExprExp, value("n")), "", "2.7183 7.3891 20.086")
	of(with(api.ExprExp, number(1000)), "", "formula: point 1: exp of 1000 is +Inf")
	of(with(api.ExprExp, number(100)), "", "formula: point 1: the score is 2.6881171418161356e+43")
	of(with(api.ExprLog10, number(100)), "", "2 2 2")
	of(with(api.ExprLog10, number(0)), "", "formula: point 1: log10 of 0 is -Inf")
	of(with(api.ExprLn, number(math.E)), "", "1 1 1")
	of(with(api.ExprDiv, number(6), value("n")), "", "6 3 2")
	of(with(api.ExprDiv, number(1), score), "", "formula: point 2: 1 divided by 0 is +Inf")
	of(with(api.ExprDiv, score, score), "", "1 0 1") // 0 divided by anything is 0
	of(api.Expression{Kind: api.ExprDiv, Args: []api.Expression{number(1), score}, Number: -3,
		HasNumber: true}, "", "0.1 -3 0.05")
	of(api.Expression{Kind: api.ExprTime, Time: 1_500_000}, "", "1.5 1.5 1.5")
	of(api.Expression{Kind: api.ExprTimeKey, Key: "at"}, `{"at":"1970-01-02"}`, "10 20 86400")
	of(api.Expression{Kind: api.ExprTimeKey, Key: "at"}, `{"at":5}`,
		`defaults: "at": expected a date and time, got number`)
	// One degree, and half the equator.
	of(api.Expression{Kind: api.ExprGeoDistance, Key: "place"}, `{"place":{"lon":180,"lat":0}}`,
		"0 1.112e+05 2.0015e+07")
	of(api.Expression{Kind: api.ExprGeoDistance, Key: "place"}, "",
		`formula: point 3: "place" is missing and has no default`)

	of(with(api.ExprLinDecay, value("n")), "", "0.5 0 0")
	of(with(api.ExprExpDecay, value("n")), "", "0.5 0.25 0.125")
	of(with(api.ExprGaussDecay, value("n")), "", "0.5 0.0625 0.0019531")
	midpoint := 0.8
	scaled := func(kind api.ExpressionKind) api.Expression {
		return api.Expression{Kind: kind, Args: []api.Expression{value("n"), number(3)}, Number: 2,
			HasNumber: true, Midpoint: &midpoint}
	}
	of(scaled(api.ExprLinDecay), "", "0.8 0.9 1")
	of(scaled(api.ExprExpDecay), "", "0.8 0.89443 1")
	of(scaled(api.ExprGaussDecay), "", "0.8 0.94574 1")

	threshold := float32(10)
	hits, err := db.Search(background, "c", api.Query{Limit: 2, Offset: 1, ScoreThreshold: &threshold, Formula: &api.Formula{Expression: score},
		Prefetch: []api.Query{{Limit: 5, Nearest: api.Near([]float32{10, 0})}}})
	if err != nil || len(hits) != 2 || hits[0].ID.Number() != 3 || hits[1].ID.Number() != 1 {
		t.Errorf("at the threshold: %v, %v", hits, err)
	}
}

// TestLongScoresAroundExamples: with many points, a search by examples only scores the points near
// the examples. The scored points must include most of the best points. An exact search must score
// all points.
func TestLongScoresAroundExamples(t *testing.T) {
	testutil.Long(t)
	const n = 12_000
	seed := seedOf(t)
	disk, vectors := indexed(t, seed, n)
	node := open(t, disk)
	defer node.Close()
	db := node.Engine()
	rng := rand.New(rand.NewPCG(seed, 9))
	pick := func() api.Example { return api.Example{Vector: api.Dense(vectors[rng.IntN(n)])} }
	recall := func(name string, least float64, draw func(q *api.Query)) {
		t.Helper()
		found, all := 0, 0
		for range 10 {
			q := api.Query{Limit: 10, Explain: new(api.Explanation)}
			draw(&q)
			hits, err := db.Search(background, "c", q)
			if err != nil {
				t.Fatal(err)
			}
			if x := q.Explain; x.Exact || len(x.Plans) != 1 || x.Plans[0] != "examples" || x.Matching != n ||
				x.Candidates < 100 || x.Candidates > n/2 {
				t.Fatalf("%s: %+v", name, x)
			}
			q.Params.Exact = true
			exact, err := db.Search(background, "c", q)
			if err != nil || len(hits) != 10 || len(exact) != 10 || !q.Explain.Exact || q.Explain.Plans[0] != "exact" {
				t.Fatalf("%s: %d and %d hits, %v, %+v", name, len(hits), len(exact), err, q.Explain)
			}
			for i := range exact {
				all++
				if hits[i].Score >= exact[i].Score-1e-6 {
					found++
				}
			}
		}
		if share := float64(found) / float64(all); share < least {
			t.Errorf("%s: %v of the places have the score of the exact answer, want %v (seed %d)",
				name, share, least, seed)
		}
	}
	recall("best_score", 0.95, func(q *api.Query) {
		q.Recommend = &api.Recommend{Positive: []api.Example{pick(), pick()},
			Negative: []api.Example{pick()}, Strategy: api.BestScore}
	})
	recall("sum_scores", 0.95, func(q *api.Query) {
		q.Recommend = &api.Recommend{Positive: []api.Example{pick(), pick()}, Strategy: api.SumScores}
	})
	recall("discover", 0.6, func(q *api.Query) {
		q.Discover = &api.Discover{Target: pick(),
			Context: []api.ContextPair{{Positive: pick(), Negative: pick()}}}
	})
	recall("context", 0.7, func(q *api.Query) {
		q.Context = &[]api.ContextPair{{Positive: pick(), Negative: pick()}, {Positive: pick(), Negative: pick()}}
	})

	// All points are scored if few match the filter, or if there are only negative examples, which
	// give no region to look at.
	q := api.Query{Limit: 10, Explain: new(api.Explanation),
		Filter: &api.Filter{Must: []api.Condition{{Field: &api.FieldCondition{
			Key: "tenth", Match: &api.Match{Value: &api.Scalar{Kind: api.ScalarInt, Int: 3}}}}}}}
	q.Recommend = &api.Recommend{Positive: []api.Example{pick()}, Strategy: api.SumScores}
	if _, err := db.Search(background, "c", q); err != nil || !q.Explain.Exact || q.Explain.Matching != n/10 {
		t.Errorf("of a tenth: %v, %+v", err, q.Explain)
	}
	q.Recommend, q.Filter = &api.Recommend{Negative: []api.Example{pick()}, Strategy: api.SumScores}, nil
	if _, err := db.Search(background, "c", q); err != nil || !q.Explain.Exact {
		t.Errorf("of negative examples: %v, %+v", err, q.Explain)
	}
	// The explanation of a fusion covers all its prefetches. The first one sets ef, because without
	// it a search of a small graph scans all points until recall has been measured.
	q = api.Query{Limit: 10, Explain: new(api.Explanation), Fusion: &api.Fusion{},
		Prefetch: []api.Query{
			{Limit: 10, Nearest: api.Near(vectors[0]), Params: api.SearchParams{HNSWEf: 64}},
			{Limit: 10, Nearest: api.Near(vectors[1]), Params: api.SearchParams{Exact: true}}}}
	if _, err := db.Search(background, "c", q); err != nil || fmt.Sprint(q.Explain.Plans) != "[exact walk]" ||
		q.Explain.Exact || q.Explain.Visited == 0 || q.Explain.Matching != 2*n {
		t.Errorf("of a fusion: %v, %+v", err, q.Explain)
	}
}

// TestQueriesWhilePointsMove rewrites points repeatedly, which moves them from slot to slot. Every
// answer must contain each of them exactly once.
func TestQueriesWhilePointsMove(t *testing.T) {
	const points, rounds = 60, 5 // each round runs all queries
	node := open(t, storagetest.NewCrashFS(nil))
	defer node.Close()
	db := node.Engine()
	config := api.DefaultCollectionConfig(nodeDim, api.Euclid)
	config.Params.ShardNumber = 2
	config.Params.SparseVectors = map[string]api.SparseParams{"sparse": {}}
	if err := db.CreateCollection(background, "c", config); err != nil {
		t.Fatal(err)
	}
	seed := seedOf(t)
	vectors := clustered(rand.New(rand.NewPCG(seed, 1)), points)
	write := func(ids ...int) error {
		op := api.Operation{Kind: api.OpUpsert}
		for _, id := range ids {
			op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(id)), Payload: []byte(`{"n":1}`),
				Vectors: api.Vectors{
					{Vector: api.Dense(slices.Clone(vectors[id]))},
					{Name: "sparse", Vector: api.Sparse([]uint32{1}, []float32{float32(id)})}}})
		}
		_, err := db.Write(background, "c", []api.Operation{op}, api.WriteOptions{})
		return err
	}
	for id := range points {
		if err := write(id); err != nil {
			t.Fatal(err)
		}
	}
	var stop atomic.Bool
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop.Store(true)
	writer.Go(func() {
		rng := rand.New(rand.NewPCG(seed, 2))
		for !stop.Load() {
			if err := write(rng.Perm(points)[:10]...); err != nil {
				t.Error(err)
				return
			}
		}
	})
	one := api.Example{Vector: api.Dense(vectors[0])}
	near := api.Query{Nearest: &one, Limit: points}
	sparse := api.Query{Nearest: &api.Example{Vector: api.Sparse([]uint32{1}, []float32{1})},
		Using: "sparse", Limit: points}
	filter := &api.Filter{Must: []api.Condition{{Field: &api.FieldCondition{Key: "n",
		Match: &api.Match{Value: &api.Scalar{Kind: api.ScalarInt, Int: 1}}}}}}
	queries := []api.Query{
		{Fusion: &api.Fusion{}, Prefetch: []api.Query{near, sparse}, Filter: filter},
		{Fusion: &api.Fusion{Method: api.DistributionScore}, Prefetch: []api.Query{sparse}},
		{Nearest: &one, Prefetch: []api.Query{sparse}},
		{Formula: &api.Formula{Expression: api.Expression{Kind: api.ExprValue, Key: "n"}},
			Prefetch: []api.Query{near}},
		{Recommend: &api.Recommend{Positive: []api.Example{one}, Strategy: api.SumScores}, Filter: filter},
		{Context: &[]api.ContextPair{{Positive: one, Negative: one}}},
		{Context: &[]api.ContextPair{{Positive: *sparse.Nearest, Negative: *sparse.Nearest}}, Using: "sparse"},
		{Nearest: &one, MMR: &api.MMR{Diversity: 0.5}},
		{Sample: true}, {Sample: true, Filter: filter}, {},
	}
	for i := range rounds * len(queries) {
		q := queries[i%len(queries)]
		q.Limit, q.Select = points, api.Selection{Payload: true, Vectors: true}
		hits, err := db.Search(background, "c", q)
		seen := map[api.PointID]bool{}
		for _, h := range hits {
			seen[h.ID] = true
			if len(h.Vectors) != 2 || len(h.Payload) == 0 ||
				!slices.Equal(h.Vectors.Unnamed(), vectors[h.ID.Number()]) {
				t.Fatalf("query %d: %+v", i%len(queries), h)
			}
		}
		if err != nil || len(hits) != points || len(seen) != points {
			t.Fatalf("query %d: %d hits of %d points, error %v (seed %d)", i%len(queries),
				len(hits), len(seen), err, seed)
		}
	}
}

// TestSampleIsFair counts how often each point is sampled. The shards have different sizes.
func TestSampleIsFair(t *testing.T) {
	db := queried(t)
	const draws = 1000
	seen := map[uint64]int{}
	for range draws {
		hits, err := db.Search(background, "c", api.Query{Sample: true, Limit: 2})
		if err != nil || len(hits) != 2 || hits[0].ID == hits[1].ID {
			t.Fatalf("%v, %v", hits, err)
		}
		for _, h := range hits {
			seen[h.ID.Number()]++
		}
	}
	// Each point should be in two fifths of the samples. The standard deviation of the count is
	// 15.5. The test allows six times that, which is exceeded by chance only once in 500 million
	// runs.
	for id := range uint64(5) {
		if n := seen[id+1]; n < draws*2/5-93 || n > draws*2/5+93 {
			t.Errorf("point %d came %d times in %d samples", id+1, n, draws)
		}
	}
}

// BenchmarkFusion measures a fusion of two prefetches with 100 points each.
func BenchmarkFusion(b *testing.B) {
	n, db := benchNode(b, 1)
	defer n.Close()
	rng := rand.New(rand.NewPCG(1, 1))
	op := benchPoints(rng, 0, 5000)
	if _, err := db.Write(background, "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
		b.Fatal(err)
	}
	waitIndexed(b, db, 5000)
	prefetch := func(i int) api.Query {
		return api.Query{Nearest: api.Near(op.Points[i].Vectors.Unnamed()), Limit: 100}
	}
	b.ReportAllocs()
	for b.Loop() {
		q := api.Query{Fusion: &api.Fusion{}, Limit: 10, Prefetch: []api.Query{prefetch(0), prefetch(1)}}
		if _, err := db.Search(background, "c", q); err != nil {
			b.Fatal(err)
		}
	}
}
