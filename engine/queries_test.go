package engine

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

var scoredText = api.FieldSchema{Type: api.FieldText, Params: json.RawMessage(`{"scoring":true,"type":"text"}`)}

// scoredBench returns a collection with two shards, and an index with scoring on "x". It also has
// sparse vectors with the names "s" and "x".
func scoredBench(t *testing.T) *Coordinator {
	co := newCluster(t).base.engine
	config := api.DefaultCollectionConfig(2, api.Euclid)
	config.Params.ShardNumber = 2
	config.Params.SparseVectors = map[string]api.SparseParams{"s": {Modifier: api.ModifierIDF}, "x": {}}
	if err := co.CreateCollection(t.Context(), "c", config); err != nil {
		t.Fatal(err)
	}
	op := api.Operation{Kind: api.OpUpsert}
	add := func(tenant, text string, components ...uint32) {
		id := len(op.Points)
		p := api.Point{ID: api.NumberID(uint64(id)), Vectors: api.Unnamed([]float32{float32(id), 1}),
			Payload: fmt.Appendf(nil, `{"t":%q,"x":%s}`, tenant, text)}
		if components != nil {
			p.Vectors = append(p.Vectors, api.NamedVector{Name: "s", Vector: ones(components...)})
		}
		op.Points = append(op.Points, p)
	}
	add("a", `"red red pear"`, 0, 1)
	add("a", `["red apple","green apple pie"]`, 0)
	add("b", `"pear"`, 0, 1, 2)
	add("b", `""`, 1)
	add("a", `"the blue sky red"`)
	add("a", `5`, 7)
	if _, err := co.Write(t.Context(), "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := co.CreateFieldIndex(t.Context(), "c", "x", scoredText, false); err != nil { // queries wait for it
		t.Fatal(err)
	}
	return co
}

func ones(components ...uint32) api.Vector {
	values := make([]float32, len(components))
	for i := range values {
		values[i] = 1
	}
	return api.Sparse(components, values)
}

func tenantCorpus(tenant string) api.SearchParams {
	return api.SearchParams{IDF: &api.IDFParams{Corpus: &api.Filter{Must: []api.Condition{{Field: &api.FieldCondition{Key: "t",
		Match: &api.Match{Value: &api.Scalar{Kind: api.ScalarString, String: tenant}}}}}}}}
}

// TestKnownScores expects the scores that Qdrant's engine gives to the same points.
func TestKnownScores(t *testing.T) {
	t.Parallel()
	co := scoredBench(t)
	f := func(q api.Query, want string) {
		t.Helper()
		q.Limit = 10
		hits, err := co.Search(t.Context(), "c", q)
		got := ""
		for _, h := range hits {
			got += fmt.Sprintf(" %s:%.4g", h.ID, h.Score)
		}
		if err != nil {
			got = err.Error()
		}
		if got = strings.TrimSpace(got); got != want {
			t.Errorf("%s:\n got %s\nwant %s", asJSON(q), got, want)
		}
	}
	text := &api.TextQuery{Text: "red pear red"}
	const ranking = "0:1.217 2:0.967 4:0.3259 1:0.2923"
	f(api.Query{Text: text, Using: "x"}, ranking)
	f(api.Query{Text: text, Using: "x", ScoreThreshold: new(float32(1))}, "0:1.217")
	f(api.Query{Text: text, Using: "x", Params: tenantCorpus("a")}, "2:1.415 0:1.29 4:0.1335 1:0.1211")
	f(api.Query{Text: text, Using: "x", Params: tenantCorpus("nobody")}, "0:1.646 1:0.6931 2:0.6931 4:0.6931")
	f(api.Query{Text: &api.TextQuery{Text: "red pear", K: new(float32(0))}, Using: "x"}, "0:1.05 2:0.6931 1:0.3567 4:0.3567")
	f(api.Query{Text: &api.TextQuery{Text: " "}, Using: "x"}, "")

	// A text without a model is a text query, unless only vectors have the name.
	short := func(model string) *api.Example {
		return &api.Example{Vector: api.Vector{Kind: api.TextVector, Text: &api.Document{Text: text.Text, Model: model}}}
	}
	f(api.Query{Nearest: short(""), Using: "x"}, ranking)
	f(api.Query{Nearest: short("Qdrant/bm25"), Using: "x"}, "")
	f(api.Query{Nearest: short(""), Using: "t"}, "a text query needs a text index with `scoring` on `t`")
	prefetch := []api.Query{{Nearest: short(""), Using: "x", Limit: 2}}
	f(api.Query{Fusion: &api.Fusion{}, Prefetch: prefetch}, "0:0.5 2:0.3333")
	if prefetch[0].Text != nil {
		t.Error("a search has changed its caller's prefetch")
	}

	// An example takes no place in a prefetch that only lists points.
	f(api.Query{Nearest: api.NearPoint(api.NumberID(0)), Prefetch: []api.Query{{Limit: 2}}}, "1:1 2:2")

	f(api.Query{Nearest: &api.Example{Vector: ones(2)}, Using: "s", Params: tenantCorpus("a")}, "2:2.079")
	f(api.Query{Nearest: &api.Example{Vector: ones(0, 1, 2)}, Using: "s", Params: api.SearchParams{MaxSparseDims: 1}}, "2:1.386")
	feedback := func(target, better, worse api.Vector) *api.Feedback {
		return &api.Feedback{Target: api.Example{Vector: target}, A: 0.5, B: 2, C: 0.3, Examples: []api.RatedExample{
			{Example: api.Example{Vector: better}, Rating: 0.9}, {Example: api.Example{Vector: worse}, Rating: 0.1}}}
	}
	f(api.Query{Feedback: feedback(api.Dense([]float32{0, 1}), api.Dense([]float32{3, 1}), api.Dense([]float32{1, 0}))},
		"1:-1.076 0:-1.344 2:-1.808 3:-3.54 4:-6.272 5:-10")
	f(api.Query{Feedback: feedback(ones(2), ones(1), ones(0)), Using: "s"}, "2:0.6931 3:0.1035 0:0 5:0 1:-0.1035")
}

func TestQueriesFailAlone(t *testing.T) {
	t.Parallel()
	co := scoredBench(t)
	near := api.Query{Nearest: api.Near([]float32{0, 0}), Limit: 2}
	queries := []api.Query{near,
		{Nearest: api.NearPoint(api.NumberID(77)), Limit: 1},
		{Nearest: api.NearPoint(api.NumberID(4)), Using: "s", Limit: 1},
		{Prefetch: []api.Query{near}, Limit: 1},
		{Prefetch: []api.Query{near}, Formula: &api.Formula{Expression: api.Expression{Kind: api.ExprValue, Key: "t"}}, Limit: 1},
		{Prefetch: []api.Query{near}, Fusion: &api.Fusion{}, Limit: 1}}
	for i := range queries {
		queries[i].Failure = &api.QueryFailure{Code: "of an earlier batch"}
	}
	results, err := co.SearchBatch(t.Context(), "c", queries)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for i, q := range queries {
		got = append(got, fmt.Sprintf("%d %s %v", len(results[i]), q.Failure.Code, q.Failure.Point))
	}
	want := []string{"2  <nil>", "0 point_not_found 77", "0 not_found <nil>", "0 bad_request <nil>", "0 bad_request <nil>", "1  <nil>"}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	queries[0].Limit = 0
	if _, err := co.SearchBatch(t.Context(), "c", queries); api.KindOf(err) != api.KindUnprocessable {
		t.Errorf("a batch with a value out of range: %v", err)
	}
}

// TestTextsOfDistributed compares text queries in a distributed collection with those in an
// ordinary one.
func TestTextsOfDistributed(t *testing.T) {
	t.Parallel()
	w, _ := newTwins(t, rand.Uint64(), 3)
	for _, co := range []*Coordinator{w.distributed, w.ordinary} {
		if _, err := co.CreateFieldIndex(t.Context(), "c", "t", scoredText, true); err != nil {
			t.Fatal(err)
		}
	}
	w.fill("c")
	w.fill("other")
	for range 5 {
		w.write("c", "", w.operation())
		for range 30 {
			w.search()
		}
		w.batch()
	}
}

// TestLongRecallOfFeedback uses so many points that relevance feedback walks the graph.
func TestLongRecallOfFeedback(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	for _, d := range []api.Distance{api.Euclid, api.Cosine, api.Manhattan} {
		b := newRecallBenchOf(t, d, 1)
		b.upsert(0, 12_000, b.hard)
		const queries = 30
		found := 0
		for range queries {
			f := api.Feedback{Target: *api.Near(b.hard()), A: 0.5, B: 1, C: 1}
			for range 4 {
				f.Examples = append(f.Examples, api.RatedExample{Example: *api.Near(b.hard()), Rating: b.rng.Float32()})
			}
			q := api.Query{Feedback: &f, Limit: recallK, Explain: new(api.Explanation)}
			hits := b.search(q)
			if q.Explain.Exact {
				t.Fatalf("%v: the search was exact: %+v", d, q.Explain)
			}
			q.Params.Exact = true
			last := b.search(q)[recallK-1].Score
			for _, h := range hits {
				if h.Score >= last {
					found++
				}
			}
		}
		recall := float64(found) / (queries * recallK)
		t.Logf("%v: recall %.3f", d, recall)
		if recall < 0.95 {
			t.Errorf("%v: the recall is too low", d)
		}
	}
}
