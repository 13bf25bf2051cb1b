package rest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// checkDecoder checks what holds for every decoder and every body. Refusals must count as the
// client's error. Accepted values must not refer to the body, because its memory is reused for the
// next request.
func checkDecoder[T any](t *testing.T, decode func([]byte) (T, error), body []byte) (T, bool) {
	t.Helper()
	scratch := bytes.Clone(body)
	got, err := decode(scratch)
	if err != nil {
		switch api.KindOf(err) {
		case api.KindInvalid, api.KindUnprocessable, api.KindUnsupported, api.KindLimited:
		default:
			t.Fatalf("%q is refused with an error of kind %v: %v", body, api.KindOf(err), err)
		}
		if err.Error() == "" {
			t.Fatalf("%q is refused without a reason", body)
		}
		return got, false
	}
	for i := range scratch {
		scratch[i] = '#'
	}
	again, err := decode(bytes.Clone(body))
	if err != nil || !reflect.DeepEqual(got, again) {
		t.Fatalf("%q is decoded to %+v and, after its memory was used again, to %+v, %v", body, again, got, err)
	}
	return got, true
}

func checkOperations(t *testing.T, ops ...api.Operation) {
	t.Helper()
	for _, op := range ops {
		for _, p := range op.Points {
			for _, v := range p.Vectors {
				checkVector(t, &v.Vector)
			}
			if p.Payload != nil && p.Payload[0] != '{' {
				t.Fatalf("payload %q was accepted", p.Payload)
			}
		}
		if op.Kind != api.OpUpsert && op.Kind != api.OpUpdateVectors && (op.IDs == nil) == (op.Filter == nil) {
			t.Fatalf("%+v selects neither by ids nor by filter, or by both", op)
		}
	}
}

func checkVector(t *testing.T, v *api.Vector) {
	t.Helper()
	if v.Kind == api.DenseVector && (len(v.Values) == 0 || len(v.Values) > api.MaxDimension) ||
		v.Kind == api.MultiVector && (v.Rows < 1 || len(v.Values)%v.Rows != 0) ||
		v.Kind == api.SparseVector && len(v.Indices) != len(v.Values) ||
		v.Kind == api.TextVector && v.Text == nil {
		t.Fatalf("the vector %+v was accepted", v)
	}
	for _, x := range v.Values {
		if math.IsNaN(float64(x)) || math.IsInf(float64(x), 0) {
			t.Fatalf("component %v was accepted", x)
		}
	}
}

func checkQueries(t *testing.T, queries ...Query) {
	t.Helper()
	for _, q := range queries {
		if err := q.Check(); err != nil {
			t.Fatalf("%+v was accepted: %v", q, err)
		}
		if q.Limit < 1 || q.Limit > api.MaxLimit || q.Offset < 0 || q.Offset > api.MaxLimit ||
			q.Params.HNSWEf < 0 || q.Params.HNSWEf > api.MaxEf {
			t.Fatalf("%+v was accepted", q)
		}
	}
}

func fuzzOperation(f *testing.F, decode func([]byte) (api.Operation, error), seeds ...string) {
	for _, s := range seeds {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		if op, ok := checkDecoder(t, decode, body); ok {
			checkOperations(t, op)
		}
	})
}

func ofKind(kind api.OperationKind) func([]byte) (api.Operation, error) {
	return func(body []byte) (api.Operation, error) { return ReadOperation(kind, body) }
}

func FuzzDecodeUpsert(f *testing.F) {
	fuzzOperation(f, ofKind(api.OpUpsert),
		`{"points":[{"id":1,"vector":[1,2e-3],"payload":{"a":[1,{"b":null}]}},{"id":"550e8400-e29b-41d4-a716-446655440000","vector":{"":[0]}}]}`,
		`{"batch":{"ids":[1,2],"vectors":[[1],{"":[2]}],"payloads":[null,{"a":"\u00e9"}]},"shard_key":null,"update_mode":"upsert"}`,
		`{"batch":{"ids":[1],"vectors":{"":[[1,2]]}}}`, `{"points":[{"id":1,"vector":{"text":"x","model":"m"}}]}`)
}

func FuzzDecodeUpdateVectors(f *testing.F) {
	fuzzOperation(f, ofKind(api.OpUpdateVectors), `{"points":[{"id":1,"vector":[1,2]},{"id":2,"vector":{"":[3]}}]}`, `{"points":[]}`)
}

func FuzzDecodeDelete(f *testing.F) {
	fuzzOperation(f, ofKind(api.OpDelete), `{"points":[1,"550e8400e29b41d4a716446655440000"]}`,
		`{"filter":{"must":{"key":"a","match":{"value":1}}}}`, `{"filter":{}}`)
}

func FuzzDecodeClearPayload(f *testing.F) {
	fuzzOperation(f, ofKind(api.OpClearPayload), `{"points":[1]}`, `{"filter":{"should":[{"is_null":{"key":"a"}}]}}`)
}

func FuzzDecodeSetPayload(f *testing.F) {
	fuzzOperation(f, ofKind(api.OpSetPayload), `{"payload":{"a":1},"points":[1],"key":"b.c"}`, `{"payload":{},"filter":{}}`)
}

func FuzzDecodeOverwritePayload(f *testing.F) {
	fuzzOperation(f, ofKind(api.OpOverwritePayload), `{"payload":{"a":18446744073709551615},"points":[18446744073709551615]}`)
}

func FuzzDecodeDeletePayload(f *testing.F) {
	fuzzOperation(f, ofKind(api.OpDeletePayload), `{"keys":["a","b[].c"],"points":[1]}`, `{"keys":[],"filter":{}}`)
}

func FuzzDecodeOperations(f *testing.F) {
	f.Add([]byte(`{"operations":[{"upsert":{"points":[{"id":1,"vector":[1]}]}},{"delete":{"points":[1]}},{"set_payload":{"payload":{},"points":[1]}},
		{"overwrite_payload":{"payload":{},"filter":{}}},{"delete_payload":{"keys":["a"],"points":[1]}},{"clear_payload":{"points":[1]}},
		{"update_vectors":{"points":[{"id":1,"vector":[2]}]}}]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if ops, ok := checkDecoder(t, ReadOperations, body); ok {
			checkOperations(t, ops...)
		}
	})
}

// plainBodies have few fields besides the vector. Most of them contain an error.
var plainBodies = []string{`{"FIELD":[1,-2.5e3],"limit":3}`, ` { "FIELD" : [ 1 , 2 ] , "limit" : 3 } `, `{"FIELD":[1]}`, `{"FIELD":[1],}`,
	`{"FIELD":[1]} x`, `{"FIELD":[1],"limit":3,"FIELD":[2]}`, `{"FIELD":[1],"limit":3,"\u0071uery":[2]}`,
	`{"FIELD":[1],"limit":3,"\u0076ector":[2]}`, `{"FIELD":[1],"limit":0}`,
	`{"FIELD":[],"limit":3}`, `{"FIELD":[01],"limit":3}`, `{"FIELD":[1e99],"limit":3}`, `{"FIELD":[1 2],"limit":3}`,
	`{"FIELD":[[1]],"limit":3}`,
	`{"FIELD":["]"],"limit":3}`, `{"FIELD":[1],"limit":3,"filter":{"must":[{"key":"FIELD","match":{"value":"]"}}]}}`,
	`{"FIELD":[1] "limit":3}`,
	`{"limit":3,"FIELD":[1]}`, `{ "limit" : 3 , "FIELD" : [1] , "offset":2}`, `{"using":","FIELD":[1],"}`,
	`{"limit":3,,"FIELD":[1]}`, `{,"FIELD":[1]}`,
	`{"params":{"exact":true},"FIELD":[1]}`, `{"using":"FIELD","FIELD":[1]}`, `{"limit":3 "FIELD":[1]}`,
	"{\"limit\":3,\v\"FIELD\":[1]}",
	`{"FIELD":[1],"limit":3`, `{"FIELD":[1`, `{"FIELD"`, `{"FIELDS":[1],"limit":3}`, `[{"FIELD":[1]}]`,
	`{"FIELD":[1],"limit":"ÿ"}`}

// checkShortCut checks that a decoder's fast path gives the same result as the full decoder.
func checkShortCut(t *testing.T, body []byte, decode func([]byte) (Query, error), whole func() (Query, error)) {
	t.Helper()
	got, err := decode(body)
	want, wantErr := whole()
	// If a filter has several errors, any of them may be reported, so the texts may differ.
	if api.KindOf(err) != api.KindOf(wantErr) || (err == nil) != (wantErr == nil) ||
		!reflect.DeepEqual(got, want) {
		t.Fatalf("%q is decoded to %+v, %v, and without the short cut to %+v, %v", body, got, err, want, wantErr)
	}
}

func TestDecodeQuantizationParams(t *testing.T) {
	f := func(params string, want api.QuantizationParams) {
		t.Helper()
		q, err := ReadQuery([]byte(`{"query":[1],"params":` + params + `}`))
		if err != nil || q.Params.Quantization != want {
			t.Errorf("%s is %+v, error %v; want %+v", params, q.Params.Quantization, err, want)
		}
	}
	f(`null`, api.QuantizationParams{})
	f(`{}`, api.QuantizationParams{})
	f(`{"quantization":null}`, api.QuantizationParams{})
	f(`{"quantization":{"ignore":false,"rescore":null,"oversampling":null}}`, api.QuantizationParams{})
	f(`{"quantization":{"rescore":true}}`, api.QuantizationParams{})
	f(`{"quantization":{"ignore":true,"rescore":false,"oversampling":1}}`,
		api.QuantizationParams{Ignore: true, ByCodes: true, Oversampling: 1})
}

func TestDecodeForms(t *testing.T) {
	f := func(query string, want api.Query) {
		t.Helper()
		q, err := ReadQuery([]byte(`{"query":` + query + `}`))
		want.Limit = 10
		if err != nil || !reflect.DeepEqual(q.Query, want) {
			t.Errorf("%s is %+v, error %v; want %+v", query, q.Query, err, want)
		}
	}
	one, two := api.NearPoint(api.NumberID(1)), api.Near([]float32{2, 3})
	pair := api.ContextPair{Positive: *one, Negative: *two}
	nearest := func(e *api.Example) api.Query { return api.Query{Nearest: e} }
	f(`null`, api.Query{})
	f(`[2,3]`, nearest(two))
	f(`1`, nearest(one))
	f(`{"nearest":1}`, nearest(one))
	f(`{"nearest":[2,3],"mmr":null}`, nearest(two))
	f(`{"indices":[2,1],"values":[3,4]}`, nearest(&api.Example{Vector: api.Sparse([]uint32{1, 2}, []float32{4, 3})}))
	f(`[[1,2],[3,4]]`, nearest(&api.Example{Vector: api.Vector{Kind: api.MultiVector, Rows: 2,
		Values: []float32{1, 2, 3, 4}}}))
	f(`{"text":"x","model":"m"}`, nearest(&api.Example{Vector: api.Vector{Kind: api.TextVector,
		Text: &api.Document{Text: "x", Model: "m"}}}))
	f(`{"nearest":1,"mmr":{}}`, api.Query{Nearest: one, MMR: &api.MMR{Diversity: 0.5}})
	f(`{"nearest":1,"mmr":{"diversity":0,"candidates_limit":7}}`,
		api.Query{Nearest: one, MMR: &api.MMR{Candidates: 7}})
	f(`{"recommend":{"positive":[1,[2,3]],"negative":null,"strategy":null}}`,
		api.Query{Recommend: &api.Recommend{Positive: []api.Example{*one, *two}}})
	f(`{"recommend":{"negative":[1],"strategy":"best_score"}}`,
		api.Query{Recommend: &api.Recommend{Negative: []api.Example{*one}, Strategy: api.BestScore}})
	f(`{"discover":{"target":1,"context":{"positive":1,"negative":[2,3]}}}`,
		api.Query{Discover: &api.Discover{Target: *one, Context: []api.ContextPair{pair}}})
	f(`{"context":{"positive":1,"negative":[2,3]}}`, api.Query{Context: &[]api.ContextPair{pair}})
	f(`{"context":[{"positive":1,"negative":[2,3]},{"positive":1,"negative":[2,3]}]}`,
		api.Query{Context: &[]api.ContextPair{pair, pair}})
	f(`{"sample":"random"}`, api.Query{Sample: true})
	f(`1,"using":"a","lookup_from":{"collection":"d"}`,
		api.Query{Nearest: one, Using: "a", Lookup: &api.Lookup{Collection: "d"}})

	list := api.Query{Limit: 10}
	f(`1,"prefetch":{}`, api.Query{Nearest: one, Prefetch: []api.Query{list}})
	f(`1,"prefetch":[{"query":[2,3],"using":"a","limit":4,"score_threshold":null,"prefetch":{"limit":5}},{}]`, api.Query{Nearest: one,
		Prefetch: []api.Query{{Nearest: two, Using: "a", Limit: 4, Prefetch: []api.Query{{Limit: 5}}}, list}})
	fused := func(f api.Fusion) api.Query {
		return api.Query{Fusion: &f, Prefetch: []api.Query{list}}
	}
	f(`{"fusion":"rrf"},"prefetch":{}`, fused(api.Fusion{}))
	f(`{"fusion":"dbsf"},"prefetch":{}`, fused(api.Fusion{Method: api.DistributionScore}))
	f(`{"rrf":{}},"prefetch":{}`, fused(api.Fusion{}))
	f(`{"rrf":{"k":60,"weights":[0.5]}},"prefetch":{}`, fused(api.Fusion{K: 60, Weights: []float32{0.5}}))

	formula := func(text string, want api.Expression) {
		t.Helper()
		f(`{"formula":`+text+`},"prefetch":{}`, api.Query{Formula: &api.Formula{Expression: want},
			Prefetch: []api.Query{list}})
	}
	number := func(x float64) api.Expression { return api.Expression{Number: x} }
	formula(`-1.5`, number(-1.5))
	formula(`"$score"`, api.Expression{Kind: api.ExprScore})
	formula(`"$score[0]"`, api.Expression{Kind: api.ExprScore})
	formula(`"a.b[0]"`, api.Expression{Kind: api.ExprValue, Key: "a.b[0]"})
	formula(`{"must":[{"has_id":[1]}]}`, api.Expression{Kind: api.ExprCondition, Condition: &api.Condition{
		Filter: &api.Filter{Must: []api.Condition{{HasID: &[]api.PointID{api.NumberID(1)}}}}}})
	formula(`{"has_id":[1]}`, api.Expression{Kind: api.ExprCondition,
		Condition: &api.Condition{HasID: &[]api.PointID{api.NumberID(1)}}})
	for name, kind := range map[string]api.ExpressionKind{"sum": api.ExprSum, "mult": api.ExprMult} {
		formula(`{"`+name+`":[1,2]}`, api.Expression{Kind: kind, Args: []api.Expression{number(1), number(2)}})
		formula(`{"`+name+`":[]}`, api.Expression{Kind: kind})
	}
	for name, kind := range map[string]api.ExpressionKind{"neg": api.ExprNeg, "abs": api.ExprAbs, "sqrt": api.ExprSqrt, "exp": api.ExprExp,
		"log10": api.ExprLog10, "ln": api.ExprLn} {
		formula(`{"`+name+`":2}`, api.Expression{Kind: kind, Args: []api.Expression{number(2)}})
	}
	formula(`{"div":{"left":1,"right":2}}`, api.Expression{Kind: api.ExprDiv,
		Args: []api.Expression{number(1), number(2)}})
	formula(`{"div":{"left":1,"right":2,"by_zero_default":0}}`,
		api.Expression{Kind: api.ExprDiv, HasNumber: true, Args: []api.Expression{number(1), number(2)}})
	formula(`{"pow":{"base":1,"exponent":2}}`, api.Expression{Kind: api.ExprPow,
		Args: []api.Expression{number(1), number(2)}})
	formula(`{"geo_distance":{"origin":{"lon":1,"lat":2},"to":"p"}}`,
		api.Expression{Kind: api.ExprGeoDistance, Key: "p", Origin: api.GeoPoint{Lon: 1, Lat: 2}})
	formula(`{"datetime":"1970-01-01T00:00:02.5Z"}`, api.Expression{Kind: api.ExprTime, Time: 2_500_000})
	formula(`{"datetime_key":"at"}`, api.Expression{Kind: api.ExprTimeKey, Key: "at"})
	midpoint := 0.25
	for name, kind := range map[string]api.ExpressionKind{"lin_decay": api.ExprLinDecay, "exp_decay": api.ExprExpDecay, "gauss_decay": api.ExprGaussDecay} {
		formula(`{"`+name+`":{"x":1}}`, api.Expression{Kind: kind, Args: []api.Expression{number(1)}})
		formula(`{"`+name+`":{"x":1,"target":2,"scale":3,"midpoint":0.25}}`,
			api.Expression{Kind: kind, Args: []api.Expression{number(1), number(2)}, Number: 3,
				HasNumber: true, Midpoint: &midpoint})
	}
	f(`{"formula":1,"defaults":{"a":[1],"$score":2}},"prefetch":{}`,
		api.Query{Prefetch: []api.Query{list}, Formula: &api.Formula{
			Expression: number(1), Defaults: map[string]json.RawMessage{"a": json.RawMessage("[1]"),
				"$score": json.RawMessage("2")}}})
}

func TestExplainIsAskedFor(t *testing.T) {
	q, err := ReadQuery([]byte(`{"query":[1],"params":{"explain":true},"prefetch":{"params":{"explain":true}}}`))
	if err != nil || q.Explain == nil || q.Prefetch[0].Explain != nil {
		t.Fatalf("%+v, %v", q, err)
	}
	*q.Explain = api.Explanation{Plans: []string{"exact", "walk"}, Matching: 4, Candidates: 3,
		Visited: 2, Exact: true}
	const want = `{"points":[],"explain":{"plans":["exact","walk"],"matching":4,"candidates":3,"visited":2,"exact":true}}`
	if got := string(AppendQueryResponse(nil, nil, &q)); got != want {
		t.Errorf("%s, want %s", got, want)
	}
	if q, err = ReadQuery([]byte(`{"query":[1]}`)); err != nil ||
		string(AppendQueryResponse(nil, nil, &q)) != `{"points":[]}` {
		t.Errorf("%+v, %v", q, err)
	}
}

func FuzzDecodeQuery(f *testing.F) {
	for _, s := range []string{`{"query":[1,2],"limit":5,"filter":{"must_not":[{"has_id":[1]}]},"params":{"hnsw_ef":10,"exact":true},"with_payload":["a"]}`,
		`{"query":{"nearest":7,"mmr":null},"score_threshold":0.5,"offset":3,"with_vector":[""],"with_payload":{"exclude":["b"]}}`,
		`{"query":"550e8400-e29b-41d4-a716-446655440000","using":""}`, `{}`,
		`{"query":[1],"params":{"explain":true,"quantization":{"ignore":true,"rescore":false,"oversampling":2.5}}}`,
		`{"query":{"nearest":{"indices":[1],"values":[2]},"mmr":{"diversity":0.3,"candidates_limit":9}},"using":"s"}`,
		`{"query":{"text":"x","model":"Qdrant/bm25"},"lookup_from":{"collection":"d","vector":"v"}}`,
		`{"query":{"recommend":{"positive":[1,[2]],"negative":["550e8400-e29b-41d4-a716-446655440000"],"strategy":"sum_scores"}}}`,
		`{"query":{"discover":{"target":[1],"context":{"positive":1,"negative":[[2]]}}}}`,
		`{"query":{"context":[{"positive":1,"negative":2}]}}`,
		`{"query":{"fusion":"rrf"},"prefetch":[{"query":[1],"limit":3,"filter":{"must":{"has_id":[1]}}},{"prefetch":{"query":1},"query":{"sample":"random"}}]}`,
		`{"query":{"rrf":{"k":60,"weights":[1,0.5]}},"prefetch":[{},{}]}`,
		`{"query":{"formula":{"sum":["$score",{"mult":["price",{"key":"a","match":{"value":1}}]},{"exp_decay":{"x":{"datetime_key":"at"},
			"target":{"datetime":"2026-01-01"},"scale":86400,"midpoint":0.25}},{"geo_distance":{"origin":{"lon":1,"lat":2},"to":"place"}},
			{"div":{"left":1,"right":{"ln":2},"by_zero_default":3}},{"pow":{"base":2,"exponent":{"neg":"$score[0]"}}}]},"defaults":{"price":1}},"prefetch":{}}`} {
		f.Add([]byte(s))
	}
	for _, s := range plainBodies {
		f.Add([]byte(strings.ReplaceAll(s, "FIELD", "query")))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		if q, ok := checkDecoder(t, ReadQuery, body); ok {
			checkQueries(t, q)
		}
		checkShortCut(t, body, ReadQuery, func() (Query, error) {
			var q queryJSON
			if err := decode(body, &q); err != nil {
				return Query{}, err
			}
			return q.query("")
		})
	})
}

func FuzzDecodeSearch(f *testing.F) {
	f.Add([]byte(`{"vector":[1,2],"limit":5,"with_vectors":true}`))
	f.Add([]byte(`{"vector":{"name":"","vector":[1]},"top":5}`))
	for _, s := range plainBodies {
		f.Add([]byte(strings.ReplaceAll(s, "FIELD", "vector")))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		if q, ok := checkDecoder(t, ReadSearch, body); ok {
			checkQueries(t, q)
		}
		checkShortCut(t, body, ReadSearch, func() (Query, error) {
			var s searchJSON
			if err := decode(body, &s); err != nil {
				return Query{}, err
			}
			return s.query("")
		})
	})
}

func FuzzDecodeQueryBatch(f *testing.F) {
	f.Add([]byte(`{"searches":[{"query":[1]},{"query":1}]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if q, ok := checkDecoder(t, ReadQueryBatch, body); ok {
			checkQueries(t, q...)
		}
	})
}

func FuzzDecodeSearchBatch(f *testing.F) {
	f.Add([]byte(`{"searches":[{"vector":[1],"limit":1}]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if q, ok := checkDecoder(t, ReadSearchBatch, body); ok {
			checkQueries(t, q...)
		}
	})
}

func FuzzDecodeRecommend(f *testing.F) {
	f.Add([]byte(`{"positive":[1,[2,3]],"negative":["550e8400e29b41d4a716446655440000"],"strategy":"best_score","limit":3,"using":"a","lookup_from":{"collection":"b","vector":"c"}}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if q, ok := checkDecoder(t, ReadRecommend, body); ok {
			checkQueries(t, q)
		}
	})
}

func FuzzDecodeRecommendBatch(f *testing.F) {
	f.Add([]byte(`{"searches":[{"positive":[1],"limit":1}]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if q, ok := checkDecoder(t, ReadRecommendBatch, body); ok {
			checkQueries(t, q...)
		}
	})
}

func FuzzDecodeDiscover(f *testing.F) {
	f.Add([]byte(`{"target":1,"context":[{"positive":2,"negative":[3]}],"limit":3}`))
	f.Add([]byte(`{"context":{"positive":2,"negative":[3]},"limit":3}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if q, ok := checkDecoder(t, ReadDiscover, body); ok {
			checkQueries(t, q)
		}
	})
}

func FuzzDecodeDiscoverBatch(f *testing.F) {
	f.Add([]byte(`{"searches":[{"target":[1],"limit":1}]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if q, ok := checkDecoder(t, ReadDiscoverBatch, body); ok {
			checkQueries(t, q...)
		}
	})
}

func FuzzDecodeQueryGroups(f *testing.F) {
	fuzzGroups(f, ReadQueryGroups, `{"query":[1],"group_by":"a","group_size":2,"with_lookup":{"collection":"b","with_payload":["c"],"with_vectors":true}}`,
		`{"prefetch":[{"query":{"order_by":{"key":"n","direction":"desc","start_from":"2026-01-01"}}}],"query":{"fusion":"rrf"},"group_by":"a","with_lookup":"b"}`)
}

func FuzzDecodeSearchGroups(f *testing.F) {
	fuzzGroups(f, ReadSearchGroups, `{"vector":[1],"group_by":"a","group_size":2,"limit":3}`)
}

func FuzzDecodeRecommendGroups(f *testing.F) {
	fuzzGroups(f, ReadRecommendGroups, `{"positive":[1],"group_by":"a","group_size":2,"limit":3}`)
}

func fuzzGroups(f *testing.F, decode func([]byte) (Groups, error), seeds ...string) {
	for _, s := range seeds {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		if g, ok := checkDecoder(t, decode, body); ok {
			checkQueries(t, Query{Query: g.Query})
			if g.By == "" || g.Size < 1 || g.Size > api.MaxLimit {
				t.Fatalf("%+v was accepted", g)
			}
		}
	})
}

func FuzzDecodeFacet(f *testing.F) {
	f.Add([]byte(`{"key":"a","limit":3,"filter":{"must":{"has_id":[1]}},"exact":true}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if x, ok := checkDecoder(t, ReadFacet, body); ok && (x.Limit < 1 || x.Limit > api.MaxLimit) {
			t.Fatalf("%+v was accepted", x)
		}
	})
}

func FuzzDecodeMatrix(f *testing.F) {
	f.Add([]byte(`{"sample":3,"limit":2,"using":"a"}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if m, ok := checkDecoder(t, ReadMatrix, body); ok && (m.Limit < 1 || m.Limit > api.MaxLimit ||
			m.Sample < 2 || m.Sample > api.MaxMatrixSample) {
			t.Fatalf("%+v was accepted", m)
		}
	})
}

func FuzzDecodeRetrieve(f *testing.F) {
	f.Add([]byte(`{"ids":[1,"550e8400e29b41d4a716446655440000"],"with_payload":{"include":["a"]},"with_vector":true}`))
	f.Fuzz(func(t *testing.T, body []byte) { checkDecoder(t, ReadRetrieve, body) })
}

func FuzzDecodeScroll(f *testing.F) {
	f.Add([]byte(`{"offset":7,"limit":100,"filter":{"min_should":{"conditions":[{"key":"a","range":{"gt":1}}],"min_count":1}},"order_by":null}`))
	f.Add([]byte(`{"order_by":{"key":"a","direction":"asc","start_from":2.5}}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if r, ok := checkDecoder(t, ReadScroll, body); ok && (r.Limit < 1 || r.Limit > api.MaxLimit) {
			t.Fatalf("limit %d was accepted", r.Limit)
		}
	})
}

func FuzzDecodeCount(f *testing.F) {
	f.Add([]byte(`{"filter":{"must":[{"key":"a","match":{"except":["x"]}},{"key":"b","values_count":{"gte":2}}]},"exact":true}`))
	f.Fuzz(func(t *testing.T, body []byte) { checkDecoder(t, ReadCount, body) })
}

func FuzzDecodeAliases(f *testing.F) {
	f.Add([]byte(`{"actions":[{"create_alias":{"collection_name":"c","alias_name":"a"}},{"delete_alias":{"alias_name":"a"}},
		{"rename_alias":{"old_alias_name":"a","new_alias_name":"b"}}]}`))
	f.Fuzz(func(t *testing.T, body []byte) { checkDecoder(t, ReadAliases, body) })
}

func FuzzDecodeCreateCollection(f *testing.F) {
	f.Add([]byte(`{"vectors":{"":{"size":4,"distance":"Cosine","hnsw_config":{"m":8}}},"optimizers_config":{"deleted_threshold":0.5,
		"max_optimization_threads":"auto"},"quantization_config":{"scalar":{"type":"int8"}},"metadata":{"a":1},"wal_config":{"wal_capacity_mb":1}}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if c, ok := checkDecoder(t, ReadCollection, body); ok {
			if err := c.Validate(); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func FuzzDecodeUpdateCollection(f *testing.F) {
	f.Add([]byte(`{"vectors":{"":{"hnsw_config":{"ef_construct":100}}},"hnsw_config":{"ef_search":9},"quantization_config":"Disabled",
		"optimizers_config":{"indexing_threshold":0},"params":{"on_disk_payload":true},"metadata":{"a":null}}`))
	f.Fuzz(func(t *testing.T, body []byte) { checkDecoder(t, ReadCollectionUpdate, body) })
}

// TestSmallBodyLargeMemory decodes bodies with as many elements as possible. The memory needed must
// not exceed a small multiple of the body's size. Only the server's estimate limits ids, operations
// and searches; see package quota.
func TestSmallBodyLargeMemory(t *testing.T) {
	const size = 8 << 20
	f := func(name string, decode func([]byte) error, begin, element, end string) {
		t.Helper()
		body := []byte(begin + strings.Repeat(element+",", size/(len(element)+1)) + element + end)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := decode(body)
		runtime.ReadMemStats(&after)
		if err == nil {
			t.Errorf("%s: accepted", name)
		}
		if taken := after.TotalAlloc - before.TotalAlloc; taken > 8*size {
			t.Errorf("%s: %d bytes of body take %d bytes of memory (%v)", name, len(body), taken, err)
		}
	}
	upsert := func(b []byte) error { _, err := ofKind(api.OpUpsert)(b); return err }
	scroll := func(b []byte) error { _, err := ReadScroll(b); return err }
	f("points", upsert, `{"points":[`, `{}`, `]}`)
	f("vectors", upsert, `{"batch":{"ids":[1],"vectors":[`, `[]`, `]}}`)
	f("named vectors", upsert, `{"batch":{"ids":[1],"vectors":{"":[`, `[]`, `]}}}`)
	f("components", upsert, `{"points":[{"id":1,"vector":[`, `0`, `]}]}`)
	f("with_payload", scroll, `{"with_payload":[`, `"a"`, `]}`)
	f("include", scroll, `{"with_payload":{"include":[`, `"a"`, `]}}`)
	query := func(b []byte) error { _, err := ReadQuery(b); return err }
	f("prefetches", query, `{"query":1,"prefetch":[`, `{}`, `]}`)
	f("examples", query, `{"query":{"recommend":{"positive":[`, `1`, `]}}}`)
	f("pairs", query, `{"query":{"context":[`, `{}`, `]}}`)
	f("expressions", query, `{"query":{"formula":{"sum":[`, `1`, `]}},"prefetch":{}}`)
	submission := func(b []byte) error { _, err := ReadSubmission(b); return err }
	f("tasks", submission, `{"tasks":[`, `{}`, `]}`)
	f("tags", submission, `{"tags":[`, `""`, `]}`)
	f("dependencies", submission, `{"depends_on":[`, `"01900000-0000-7000-8000-00000000000b"`, `]}`)
	f("heartbeats", func(b []byte) error { _, err := ReadHeartbeats(b); return err }, `{"tasks":[`, `{}`, `]}`)
	f("statuses", func(b []byte) error { _, err := ReadTaskScroll(b); return err }, `{"status":[`, `"failed"`, `]}`)
	agent := func(b []byte) error { _, err := ReadOwn[api.AgentConfig](b); return err }
	f("vectors of an agent", agent, `{"vectors":[`, `[]`, `]}`)
	f("actions", func(b []byte) error { _, err := ReadAliases(b); return err }, `{"actions":[`, `{}`, `]}`)
}

func randomVector(dim int) []byte {
	rng := rand.New(rand.NewPCG(1, 2))
	v := make([]float64, dim)
	for i := range v {
		v[i] = rng.NormFloat64() / 20
	}
	text, _ := json.Marshal(v)
	return text
}

func BenchmarkDecodeUpsert(b *testing.B) {
	vector := randomVector(384)
	body := []byte(`{"points":[`)
	for i := range 256 {
		if i > 0 {
			body = append(body, ',')
		}
		body = append(body, `{"id":`...)
		body = strconv.AppendUint(body, uint64(i), 10)
		body = append(body, `,"payload":{"city":"Berlin","n":1},"vector":`...)
		body = append(append(body, vector...), '}')
	}
	body = append(body, "]}"...)
	b.SetBytes(int64(len(body)))
	b.ReportAllocs()
	for b.Loop() {
		if _, err := ofKind(api.OpUpsert)(body); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkDecodeQuery compares bodies that allow the fast path with bodies that have other fields
// before the vector.
func BenchmarkDecodeQuery(b *testing.B) {
	for _, dim := range []int{100, 384} {
		vector := string(randomVector(dim))
		for _, body := range []string{`{"limit":10,"query":` + vector + `,"with_payload":["a"]}`, `{"with_payload":["a"],"limit":10,"query":` + vector + `}`} {
			b.Run(fmt.Sprintf("dim=%d/plain=%v", dim, strings.HasPrefix(body, `{"limit"`)), func(b *testing.B) {
				b.SetBytes(int64(len(body)))
				b.ReportAllocs()
				for b.Loop() {
					if _, err := ReadQuery([]byte(body)); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}

func BenchmarkAppendHits(b *testing.B) {
	hits := make([]api.Hit, 10)
	for i := range hits {
		hits[i] = api.Hit{Record: api.Record{ID: api.NumberID(uint64(i)), Version: 7,
			Payload: []byte(`{"city":"Berlin"}`)}, Score: 0.9123}
	}
	with := &Selection{payload: true}
	var out []byte
	b.ReportAllocs()
	for b.Loop() {
		out = AppendHits(out[:0], hits, with)
	}
}

func readMemories(body []byte) ([]api.Memory, error) {
	b, err := ReadMemories(body)
	if err != nil {
		return nil, err
	}
	memories, _, err := b.Write()
	return memories, err
}

func FuzzDecodeMemories(f *testing.F) {
	f.Add([]byte(`{"memories":[{"id":1,"text":"x","vector":{"text":"y","model":"m"},"scope":{"user_id":"u"},"kind":"episodic","importance":0.5,"ttl_seconds":3,
		"metadata":{"a":[1]}},{"text":"z","expires_at":"2026-01-01T00:00:00Z","valid_from":5,"superseded_by":7}],"dedup":{"threshold":0.9,"action":"refresh"}}`))
	f.Add([]byte(`{"text":"x","model":"m","using":"v","pinned":true,"uses":3,"last_used_at":"2026-01-01"}`))
	f.Fuzz(func(t *testing.T, body []byte) { checkDecoder(t, readMemories, body) })
}

func FuzzDecodeSearchMemories(f *testing.F) {
	f.Add([]byte(`{"vector":[1,2],"scope":{"run_id":"r"},"kind":"semantic","filter":{"must":{"has_id":[1]}},"limit":3,"weights":{"similarity":0.5,"recency":1,"importance":2},
		"recency":{"half_life_seconds":5,"of":"last_used"},"as_of":"1965-01-01","min_score":-1,"touch":true,"include_superseded":false,"with_payload":["a"]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if q, ok := checkDecoder(t, ReadMemoryQuery, body); ok && (q.Limit < 1 || q.Limit > api.MaxMemories) {
			t.Fatalf("%+v was accepted", q)
		}
	})
}

func FuzzDecodeTouchMemories(f *testing.F) {
	f.Add([]byte(`{"ids":[1,"550e8400e29b41d4a716446655440000"]}`))
	f.Fuzz(func(t *testing.T, body []byte) { checkDecoder(t, ReadOwn[TouchedMemories], body) })
}

func FuzzDecodeForgetMemories(f *testing.F) {
	f.Add([]byte(`{"ids":[1],"scope":{"session_id":"s"},"kind":"procedural","filter":{"must":{"has_id":[1]}},"include_pinned":true}`))
	f.Fuzz(func(t *testing.T, body []byte) { checkDecoder(t, ReadMemorySelector, body) })
}

func FuzzDecodeRecover(f *testing.F) {
	f.Add([]byte(`{"location":"file:///a","priority":"replica","checksum":"` + strings.Repeat("0f", 32) + `","api_key":"k"}`))
	f.Add([]byte(`{"location":null}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if source, ok := checkDecoder(t, ReadSnapshotSource, body); ok &&
			api.CheckSnapshotChecksum(source.Checksum) != nil {
			t.Errorf("checksum %q was accepted", source.Checksum)
		}
	})
}

// TestLongSparseVector reads a vector with as many components as one may have.
func TestLongSparseVector(t *testing.T) {
	testutil.Long(t)
	indices := make([]string, api.MaxSparseComponents)
	for i := range indices {
		indices[i] = strconv.Itoa(i)
	}
	values := strings.Repeat("1,", len(indices)-1) + "1"
	op, err := ofKind(api.OpUpsert)([]byte(`{"points":[{"id":1,"vector":{"s":{"indices":[` + strings.Join(indices, ",") +
		`],"values":[` + values + `]}}}]}`))
	if err != nil {
		t.Fatal(err)
	}
	if n := len(op.Points[0].Vectors[0].Indices); n != len(indices) {
		t.Errorf("got %d components, want %d", n, len(indices))
	}
}

func FuzzDecodeEmbeddings(f *testing.F) {
	f.Add([]byte(`{"model":"m","input":["a","\ud83d"],"encoding_format":"base64","dimensions":2,"input_type":"query"}`))
	f.Add([]byte(`{"input":"a"}`))
	f.Add([]byte(`{"input":[[1,2]]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		if e, ok := checkDecoder(t, ReadEmbeddings, body); ok && (len(e.Texts) == 0 || slices.Contains(e.Texts, "")) {
			t.Fatalf("the texts %q were accepted", e.Texts)
		}
	})
}
