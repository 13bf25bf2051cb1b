package cluster

import (
	"math"
	"reflect"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
)

// TestCodec checks that values of every kind survive the way to another node.
func TestCodec(t *testing.T) {
	id, zero, yes := api.NumberID(math.MaxUint64), float32(0), true
	f := func(value any) {
		t.Helper()
		b, err := encode(nil, value)
		if err != nil {
			t.Fatal(err)
		}
		got := reflect.New(reflect.TypeOf(value))
		if err := decode(b, got.Interface()); err != nil {
			t.Fatalf("%v: %s", err, b)
		}
		if !reflect.DeepEqual(got.Elem().Interface(), value) {
			t.Errorf("got  %+v\nwant %+v\nby %s", got.Elem().Interface(), value, b)
		}
	}
	filter := &api.Filter{Must: []api.Condition{{HasID: &[]api.PointID{id}},
		{Field: &api.FieldCondition{Key: "a[].b", IsNull: &yes}}}}
	f(askCall[api.Query]{"c", api.Query{
		Nearest: api.Near([]float32{1, float32(math.Copysign(0, -1)), math.SmallestNonzeroFloat32, math.MaxFloat32}), Filter: filter, Limit: 10, ScoreThreshold: &zero,
		Params: api.SearchParams{HNSWEf: 7}, Select: api.Selection{Include: []string{"a"}, Payload: true},
		Explain: &api.Explanation{Plans: []string{"walk"}},
		Shard:   &api.ShardQuery{Exclude: []api.PointID{id}, Blend: true}}})
	f(api.Query{Context: &[]api.ContextPair{}, Using: "v"})
	f(api.Query{Feedback: &api.Feedback{A: 1, Examples: []api.RatedExample{{Example: *api.Near([]float32{1}), Rating: -1}}}})
	f(api.Query{Text: &api.TextQuery{K: &zero},
		Shard: &api.ShardQuery{Tokens: &api.WeightedTokens{Tokens: []string{"ä"}, Weights: []float32{2}, MeanLength: 1.5}}})
	f(frequenciesCall{"c", engine.FrequenciesRequest{Field: "x", Tokens: []string{"ä"}, Corpus: filter}})
	f(api.Query{OrderBy: &api.OrderBy{Key: "k",
		StartFrom: &api.OrderValue{Kind: api.OrderTime, Int: math.MinInt64}}})
	f(writeCall{"c", []api.Operation{{Kind: api.OpUpsert, UpdateFilter: filter, Points: []api.Point{{ID: api.UUIDID([16]byte{1, 15: 2}), Payload: []byte(`{"a": 1.0}`), Expires: 5,
		Vectors: api.Vectors{{Vector: api.Dense([]float32{1})}, {Name: "s", Vector: api.Sparse([]uint32{3}, []float32{4})},
			{Name: "t", Vector: api.Vector{Kind: api.TextVector,
				Text: &api.Document{Text: "ä", Model: "m"}}}}}}}}, api.WriteOptions{IdempotencyKey: "k"}})
	f(searchResponse{Hits: []api.Hit{{Record: api.Record{ID: id, Version: math.MaxUint64, Payload: []byte(`{}`),
		Order: &api.OrderValue{Kind: api.OrderFloat, Float: 0.1}}, Score: -1.5}}})
	f([]api.Group{{Value: api.Scalar{Kind: api.ScalarInt, Int: math.MaxInt64}}})
	f(api.FacetHit{Value: api.Scalar{Kind: api.ScalarBool}, Count: 2})
}

// FuzzDecode checks that damaged calls cause no panic.
func FuzzDecode(f *testing.F) {
	f.Add([]byte(`{"Collection":"c","Ask":{"Nearest":{"Vector":{"Values":"AACAPw=="}},"Filter":{"must":[]}}}`))
	f.Add([]byte(`{"Operations":[{"Points":[{"ID":1,"Vectors":[{"Name":"a","Values":null}]}]}]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, body, err := splitCall(b); err == nil {
			b = body
		}
		_ = decode(b, new(askCall[api.Query]))
		_ = decode(b, new(writeCall))
		_ = decode(b, new(searchResponse))
	})
}
