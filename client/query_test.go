package client

import (
	"context"
	"encoding/json"
	"net"
	"reflect"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/server"
	"github.com/vectord/vectord/test/oracle"
)

// asked is an engine that records the query and finds nothing.
type asked struct {
	*oracle.Model
	query api.Query
}

func (a *asked) Search(_ context.Context, _ string, q api.Query) ([]api.Hit, error) {
	a.query = q
	return nil, nil
}

// TestQueryForms sends queries of every form to a server, and checks that the engine gets the same
// query.
func TestQueryForms(t *testing.T) {
	engine := &asked{Model: oracle.New()}
	s := server.New(engine, server.Options{})
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(ln) }()
	defer func() {
		if err := s.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
		if err := <-served; err != nil {
			t.Error(err)
		}
	}()
	c, err := New("http://"+ln.Addr().String(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	if err := engine.CreateCollection(t.Context(), "other", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	f := func(name string, q api.Query) {
		t.Helper()
		if q.Limit == 0 {
			q.Limit = 3
		}
		if _, err := c.Points().Search(t.Context(), "c", q); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if !reflect.DeepEqual(engine.query, q) {
			t.Errorf("%s was read as\n%+v, want\n%+v", name, engine.query, q)
		}
	}
	one, uuid := api.NumberID(1<<64-1), api.UUIDID([16]byte{7})
	near := func(v ...float32) api.Example { return *api.Near(v) }
	threshold, half, other := float32(0.25), 0.5, "other"
	filter, err := api.ParseFilter([]byte(`{"must":[{"key":"a","range":{"gt":9007199254740993}}]}`))
	if err != nil {
		t.Fatal(err)
	}
	f("list", api.Query{Offset: 2, Filter: filter,
		Select: api.Selection{Vectors: true, VectorNames: []string{"a", ""}, Payload: true}})
	f("dense", api.Query{Nearest: api.Near([]float32{1, 0.1}), ScoreThreshold: &threshold, Using: "a",
		Params: api.SearchParams{HNSWEf: 5, Exact: true, IndexedOnly: true,
			Quantization: api.QuantizationParams{ByCodes: true, Oversampling: 2.5}}})
	f("point", api.Query{Nearest: api.NearPoint(uuid), Lookup: &api.Lookup{Collection: "other", Vector: &other},
		Params: api.SearchParams{Quantization: api.QuantizationParams{Ignore: true}}})
	f("sparse", api.Query{Nearest: &api.Example{Vector: api.Sparse([]uint32{1,
		1<<32 - 1}, []float32{1, 2})}})
	f("multi", api.Query{Nearest: &api.Example{Vector: api.Vector{Kind: api.MultiVector, Rows: 2,
		Values: []float32{1, 2, 3, 4}}}})
	f("text", api.Query{Nearest: &api.Example{Vector: api.Vector{Kind: api.TextVector,
		Text: &api.Document{Text: "a \"b\"", Model: "Qdrant/bm25", Options: json.RawMessage(`{"k":2}`)}}}})
	f("mmr", api.Query{Nearest: api.Near([]float32{1}), MMR: &api.MMR{Diversity: 0.25, Candidates: 7}})
	f("recommend", api.Query{Recommend: &api.Recommend{Positive: []api.Example{{ID: &one}, near(1)}, Negative: []api.Example{near(2)},
		Strategy: api.SumScores}})
	pairs := []api.ContextPair{{Positive: near(1), Negative: api.Example{ID: &one}}}
	f("discover", api.Query{Discover: &api.Discover{Target: near(3), Context: pairs}})
	f("context", api.Query{Context: &pairs})
	f("order", api.Query{OrderBy: &api.OrderBy{Key: "a.b", Descending: true,
		StartFrom: &api.OrderValue{Kind: api.OrderInt, Int: 1<<63 - 1}}})
	f("order by time", api.Query{OrderBy: &api.OrderBy{Key: "t",
		StartFrom: &api.OrderValue{Kind: api.OrderTime, Int: 1_700_000_000_000_001}}})
	f("order from a float", api.Query{OrderBy: &api.OrderBy{Key: "t",
		StartFrom: &api.OrderValue{Kind: api.OrderFloat, Float: 0.1}}})
	f("sample", api.Query{Sample: true})
	prefetch := []api.Query{{Nearest: api.Near([]float32{1}), Using: "a", Limit: 4, Prefetch: []api.Query{{Sample: true, Limit: 9, Filter: filter}}},
		{Nearest: api.NearPoint(one), Limit: 5}}
	f("rrf", api.Query{Prefetch: prefetch, Fusion: &api.Fusion{}})
	f("weighted rrf", api.Query{Prefetch: prefetch, Fusion: &api.Fusion{K: 60, Weights: []float32{1, 2}}})
	f("dbsf", api.Query{Prefetch: prefetch, Fusion: &api.Fusion{Method: api.DistributionScore}})

	number := func(n float64) api.Expression { return api.Expression{Kind: api.ExprNumber, Number: n} }
	value := api.Expression{Kind: api.ExprValue, Key: "a.b"}
	of := func(kind api.ExpressionKind, args ...api.Expression) api.Expression {
		return api.Expression{Kind: kind, Args: args}
	}
	div := of(api.ExprDiv, number(1), value)
	div.Number, div.HasNumber = 3, true
	decay := of(api.ExprGaussDecay, value, of(api.ExprTime))
	decay.Args[1].Time = 1_700_000_000_000_001
	decay.Number, decay.HasNumber, decay.Midpoint = 86400, true, &half
	f("formula", api.Query{Prefetch: prefetch, Formula: &api.Formula{Defaults: map[string]json.RawMessage{"a.b": json.RawMessage("1")},
		Expression: of(api.ExprSum, api.Expression{Kind: api.ExprScore, Score: 1}, of(api.ExprMult, number(2), value),
			of(api.ExprNeg, of(api.ExprAbs, of(api.ExprSqrt, of(api.ExprExp, of(api.ExprLog10, of(api.ExprLn, value)))))),
			of(api.ExprPow, value, number(2)), div, decay, of(api.ExprLinDecay, value),
			of(api.ExprExpDecay, value),
			api.Expression{Kind: api.ExprGeoDistance, Key: "place", Origin: api.GeoPoint{Lon: 1, Lat: 2}},
			api.Expression{Kind: api.ExprTimeKey, Key: "when"},
			api.Expression{Kind: api.ExprCondition, Condition: &api.Condition{IsEmpty: "a"}})}})

	if _, err := c.Points().Search(t.Context(), "c", api.Query{Limit: 1, Sample: true, Nearest: api.NearPoint(one)}); err == nil {
		t.Error("a query of two forms was sent")
	}
	if _, err := c.Points().Search(t.Context(), "c", api.Query{Limit: 1, Formula: &api.Formula{Expression: of(api.ExprPow, value)}}); err == nil {
		t.Error("a power without an exponent was sent")
	}
}
