package payload

import (
	"context"
	"encoding/json"
	"strconv"
	"testing"

	"pgregory.net/rapid"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload/payloadtest"
	"github.com/vectord/vectord/internal/text"
	"github.com/vectord/vectord/test/oracle"
)

func TestFilter(t *testing.T) {
	f := func(filter, payload string, want bool) {
		t.Helper()
		parsed, err := api.ParseFilter([]byte(filter))
		if err != nil {
			t.Fatalf("filter %s: %v", filter, err)
		}
		m, err := NewFilter(parsed, nil, unnamedOnly)
		if err != nil {
			t.Fatalf("filter %s: %v", filter, err)
		}
		got, err := m.Matches(View{ID: api.NumberID(7), Payload: []byte(payload), Vectors: []uint16{0}})
		if err != nil {
			t.Fatal(err)
		}
		if got != want {
			t.Errorf("filter %s on %s is %v, want %v", filter, payload, got, want)
		}
		if modelMatches(t, parsed, api.NumberID(7), payload) != want {
			t.Errorf("filter %s on %s is %v in the model", filter, payload, !want)
		}
	}
	one := func(condition, payload string, want bool) {
		t.Helper()
		f(`{"must":`+condition+`}`, payload, want)
		f(`{"must_not":[`+condition+`]}`, payload, !want)
		f(`{"should":[`+condition+`]}`, payload, want)
		f(`{"must":[{"must_not":[{"must_not":[`+condition+`]}]}]}`, payload, want)
	}
	f(`{}`, `{}`, true)
	one(`{"key":"a","match":{"value":"x"}}`, `{"a":"x"}`, true)
	one(`{"key":"a","match":{"value":"x"}}`, `{"a":"X"}`, false)
	one(`{"key":"a","match":{"value":"x"}}`, `{"a":["y","x"]}`, true)
	one(`{"key":"a","match":{"value":"x"}}`, `{}`, false)
	one(`{"key":"a","match":{"value":1}}`, `{"a":1}`, true)
	one(`{"key":"a","match":{"value":1}}`, `{"a":1.0}`, false)
	one(`{"key":"a","match":{"value":9007199254740993}}`, `{"a":9007199254740992}`, false)
	one(`{"key":"a","match":{"value":9007199254740993}}`, `{"a":9007199254740993}`, true)
	one(`{"key":"a","match":{"value":true}}`, `{"a":true}`, true)
	one(`{"key":"a","match":{"value":true}}`, `{"a":"true"}`, false)
	one(`{"key":"a","match":{"any":["x","y"]}}`, `{"a":"y"}`, true)
	one(`{"key":"a","match":{"any":[]}}`, `{"a":"y"}`, false)
	one(`{"key":"a","match":{"except":["x"]}}`, `{"a":"y"}`, true)
	one(`{"key":"a","match":{"except":["x"]}}`, `{"a":"x"}`, false)
	one(`{"key":"a","match":{"except":["x"]}}`, `{"a":null}`, false)
	one(`{"key":"a","match":{"except":["x"]}}`, `{}`, false)
	one(`{"key":"a","match":{"text":"cat"}}`, `{"a":"a cat sat"}`, true)
	one(`{"key":"a","match":{"text":"SAT Cat"}}`, `{"a":"a cat, sat"}`, true)
	one(`{"key":"a","match":{"text":"ca"}}`, `{"a":"a cat sat"}`, false)
	one(`{"key":"a","match":{"text":"cat sat"}}`, `{"a":["cat","sat"]}`, false)
	one(`{"key":"a","range":{"gte":1,"lt":3}}`, `{"a":1}`, true)
	one(`{"key":"a","range":{"gte":1,"lt":3}}`, `{"a":3}`, false)
	one(`{"key":"a","range":{"gt":1}}`, `{"a":1.5}`, true)
	one(`{"key":"a","range":{"gt":1}}`, `{"a":"2"}`, false)
	one(`{"key":"a","range":{"gt":1}}`, `{"a":[0,2]}`, true)
	one(`{"key":"a","values_count":{"gte":2}}`, `{"a":[1,2]}`, true)
	one(`{"key":"a","values_count":{"lt":1}}`, `{}`, true)
	one(`{"key":"a","values_count":{"gte":1}}`, `{"a":"x"}`, true)
	one(`{"is_empty":{"key":"a"}}`, `{}`, true)
	one(`{"is_empty":{"key":"a"}}`, `{"a":[]}`, true)
	one(`{"is_empty":{"key":"a"}}`, `{"a":null}`, true)
	one(`{"is_empty":{"key":"a"}}`, `{"a":0}`, false)
	one(`{"is_null":{"key":"a"}}`, `{"a":null}`, true)
	one(`{"is_null":{"key":"a"}}`, `{"a":[1,null]}`, true)
	one(`{"is_null":{"key":"a"}}`, `{}`, false)
	one(`{"key":"a","is_empty":false}`, `{"a":1}`, true)
	one(`{"key":"a","is_null":true}`, `{"a":null}`, true)
	one(`{"key":"a.b","match":{"value":1}}`, `{"a":{"b":1}}`, true)
	one(`{"key":"a.b","match":{"value":1}}`, `{"a":[{"b":1}]}`, false)
	one(`{"key":"a[].b","match":{"value":1}}`, `{"a":[{"b":2},{"b":1}]}`, true)
	one(`{"key":"a[0].b","match":{"value":1}}`, `{"a":[{"b":2},{"b":1}]}`, false)
	one(`{"key":"\"a.b\"","match":{"value":1}}`, `{"a.b":1}`, true)
	one(`{"has_id":[7,8]}`, `{}`, true)
	one(`{"has_id":[8]}`, `{}`, false)
	one(`{"has_id":[]}`, `{}`, false)
	one(`{"key":"a","match":{"value":-0}}`, `{"a":-0}`, true)
	one(`{"key":"a","match":{"value":1}}`, `{"a":1e0}`, false)
	one(`{"key":"a","match":{"value":9223372036854775807}}`, `{"a":9223372036854775808}`, false)
	one(`{"key":"a","match":{"text":""}}`, `{"a":""}`, false)
	one(`{"key":"a","match":{"text":"1"}}`, `{"a":1}`, false)
	one(`{"key":"a","match":{"phrase":"cat sat"}}`, `{"a":"a cat sat"}`, true)
	one(`{"key":"a","match":{"phrase":"cat sat"}}`, `{"a":["cat","sat"]}`, false)
	one(`{"key":"a","match":{"phrase":"sat cat"}}`, `{"a":"a cat sat"}`, false)
	one(`{"key":"a","match":{"text_any":"dog  at"}}`, `{"a":"a cat sat"}`, false)
	one(`{"key":"a","match":{"text_any":"dog Cat"}}`, `{"a":"a cat sat"}`, true)
	one(`{"key":"a","match":{"text_any":"cat"}}`, `{"a":[["a cat"]]}`, false)
	one(`{"key":"a","match":{"text_any":" "}}`, `{"a":"a cat sat"}`, false)
	one(`{"key":"a","match":{"prefix":"a c"}}`, `{"a":["x","a cat"]}`, true)
	one(`{"key":"a","match":{"prefix":"cat"}}`, `{"a":"a cat"}`, false)
	one(`{"key":"a","match":{"substring":"at s"}}`, `{"a":["x","a cat sat"]}`, true)
	one(`{"key":"a","match":{"substring":"CAT"}}`, `{"a":"a cat sat"}`, false)
	one(`{"key":"a","match":{"prefix":"é"}}`, `{"a":"\u00e9t\u00e9"}`, true)
	one(`{"key":"a","range":{"gte":9007199254740993}}`, `{"a":9007199254740992}`, false)
	one(`{"key":"a","range":{"gt":9007199254740992}}`, `{"a":9007199254740993}`, true)
	one(`{"key":"a","range":{"lt":9007199254740993.0}}`, `{"a":9007199254740992}`, false)
	one(`{"key":"a","range":{"gt":9223372036854775807}}`, `{"a":9223372036854775808}`, true)
	// The payload parser rounds this number to 0.5.
	one(`{"key":"a","range":{"lt":0.5}}`, `{"a":0.49999999999999997}`, true)
	one(`{"key":"a","range":{}}`, `{"a":1}`, true)
	one(`{"key":"a","range":{}}`, `{"a":"2026-08-04"}`, false)
	one(`{"key":"a","range":{"lt":1e308}}`, `{"a":1e999}`, false)
	one(`{"key":"a","range":{"gt":1e308}}`, `{"a":1e999}`, false)
	one(`{"key":"a","range":{"gte":"2026-08-04","lt":"2026-08-05"}}`, `{"a":"2026-08-05T01:30:00+02:00"}`, true)
	one(`{"key":"a","range":{"gte":"2026-08-04","lt":"2026-08-05"}}`, `{"a":"2026-08-05"}`, false)
	one(`{"key":"a","range":{"gt":"2026-08-04T10:00:00.000001"}}`, `{"a":["soon","2026-08-04 10:00:00.000002Z"]}`, true)
	one(`{"key":"a","range":{"gt":"2026-08-04T10:00:00.000001"}}`, `{"a":"2026-08-04 10:00:00.0000019Z"}`, false)
	one(`{"key":"a","range":{"gt":"1970-01-01"}}`, `{"a":1785000000}`, false)
	one(`{"key":"a","values_count":{"gt":0}}`, `{"a":{"b":1}}`, true)
	one(`{"key":"a[]","match":{"value":1}}`, `{"a":[[2,1]]}`, true)
	one(`{"key":"\"a.b\".c[1]","match":{"value":1}}`, `{"a.b":{"c":[2,1]}}`, true)
	one(`{"key":"a","match":{"value":1},"range":{"gt":5}}`, `{"a":6}`, true)
	one(`{"key":"a","match":{"value":1},"range":{"gt":5}}`, `{"a":2}`, false)
	const radius = `{"key":"a","geo_radius":{"center":{"lon":180,"lat":10},"radius":1e6}}`
	one(radius, `{"a":{"lon":-179,"lat":10}}`, true)
	one(radius, `{"a":[{"lon":0,"lat":0},{"lon":-179.0,"lat":1e1,"name":"x"}]}`, true)
	one(radius, `{"a":{"lon":181,"lat":10}}`, false) // not a valid location, although it would be within the radius
	one(radius, `{"a":{"lon":179,"lat":"10"}}`, false)
	one(radius, `{"a":{"lon":179}}`, false)
	one(radius, `{"a":[179,10]}`, false)
	one(`{"key":"a","geo_bounding_box":{"top_left":{"lon":170,"lat":20},"bottom_right":{"lon":-170,"lat":0}}}`,
		`{"a":{"lon":-175,"lat":10}}`, true)
	one(`{"key":"a","geo_polygon":{"exterior":{"points":[{"lon":0,"lat":0},{"lon":4,"lat":0},{"lon":0,"lat":4},{"lon":0,"lat":0}]}}}`, `{"a":{"lon":1,"lat":1}}`, true)
	one(`{"key":"a","geo_polygon":{"exterior":{"points":[{"lon":0,"lat":0},{"lon":4,"lat":0},{"lon":0,"lat":4},{"lon":0,"lat":0}]}}}`, `{"a":{"lon":2,"lat":2}}`, false)
	one(`{"has_vector":""}`, `{}`, true)
	one(`{"has_vector":"other"}`, `{}`, false)
	one(`{"slice":{"total":1,"index":0}}`, `{}`, true)
	one(`{"nested":{"key":"a","filter":{"must":[{"key":"b","match":{"value":1}},{"key":"c","match":{"value":2}}]}}}`,
		`{"a":[{"b":1,"c":3},{"b":4,"c":2}]}`, false)
	one(`{"nested":{"key":"a","filter":{"must":[{"key":"b","match":{"value":1}},{"key":"c","match":{"value":2}}]}}}`,
		`{"a":[{"b":4},{"b":1,"c":2}]}`, true)
	one(`{"nested":{"key":"a[]","filter":{"must":{"key":"b","match":{"value":1}}}}}`, `{"a":[{"b":1}]}`, true)
	one(`{"nested":{"key":"a","filter":{"must_not":{"key":"b","match":{"value":1}}}}}`, `{"a":[{"b":1},{}]}`, true)
	one(`{"nested":{"key":"a","filter":{"must_not":{"key":"b","match":{"value":1}}}}}`, `{"a":[{"b":1},2]}`, false)
	one(`{"nested":{"key":"a","filter":{}}}`, `{"a":[{}]}`, true)
	one(`{"nested":{"key":"a","filter":{}}}`, `{"a":[]}`, false)
	one(`{"nested":{"key":"a","filter":{}}}`, `{"a":{"b":1}}`, false)
	one(`{"nested":{"key":"a.b","filter":{"must":{"nested":{"key":"c","filter":{"must":{"key":"d","is_null":true}}}}}}}`, `{"a":{"b":[{"c":[{"d":null}]}]}}`, true)
	one(`{"nested":{"key":"a[0].b","filter":{"must":{"key":"c","match":{"value":1}}}}}`,
		`{"a":[{"b":[{"c":2}]},{"b":[{"c":1}]}]}`, false)
	f(`{"min_should":{"min_count":2,"conditions":[{"has_id":[7]},{"has_id":[8]},{"is_empty":{"key":"a"}}]}}`, `{}`, true)
	f(`{"min_should":{"min_count":2,"conditions":[{"has_id":[7]},{"has_id":[8]},{"is_empty":{"key":"a"}}]}}`, `{"a":1}`, false)
	f(`{"must":[{"has_id":[7]}],"should":[{"has_id":[8]}]}`, `{}`, false)
}

// TestFilterRefuses covers the errors that only NewFilter finds: invalid paths, and filters
// that a program built without api.ParseFilter.
func TestFilterRefuses(t *testing.T) {
	f := func(c api.Condition, want api.Kind) {
		t.Helper()
		if _, err := NewFilter(&api.Filter{MustNot: []api.Condition{c}}, nil, nil); err == nil ||
			api.KindOf(err) != want {
			t.Errorf("%+v: error %v, want one of kind %v", c, err, want)
		}
	}
	f(api.Condition{}, api.KindInvalid)
	f(api.Condition{IsEmpty: "a."}, api.KindInvalid)
	f(api.Condition{IsNull: "a[x]"}, api.KindInvalid)
	f(api.Condition{Nested: &api.Nested{Key: "[]", Filter: &api.Filter{}}}, api.KindInvalid)
	f(api.Condition{Nested: &api.Nested{Key: "a",
		Filter: &api.Filter{Must: []api.Condition{{IsNull: `"b`}}}}}, api.KindInvalid)
	f(api.Condition{Field: &api.FieldCondition{Key: "a"}}, api.KindUnprocessable)
	f(api.Condition{Field: &api.FieldCondition{Key: "a..b",
		Match: &api.Match{Any: &[]api.Scalar{}}}}, api.KindInvalid)
	f(api.Condition{Field: &api.FieldCondition{Key: "a", Match: &api.Match{}}}, api.KindInvalid)
	f(api.Condition{Field: &api.FieldCondition{Key: "a", GeoPolygon: &api.GeoPolygon{}}},
		api.KindUnprocessable)
	f(api.Condition{Slice: &api.Slice{}}, api.KindInvalid)
}

// TestSlices checks that each ID is in exactly one of the slices.
func TestSlices(t *testing.T) {
	counts := make([]int, 7)
	for n := range uint64(7_000) {
		id := api.NumberID(n)
		if n%2 == 1 {
			id = api.UUIDID([16]byte{byte(n >> 8), byte(n), 15: 1})
		}
		found := 0
		for i := range counts {
			f := &api.Filter{Must: []api.Condition{{Slice: &api.Slice{Total: uint32(len(counts)), Index: uint32(i)}}}}
			if held(t, f, View{ID: id}) {
				found++
				counts[i]++
			}
		}
		if found != 1 {
			t.Fatalf("point %s is in %d slices", id, found)
		}
	}
	for i, n := range counts {
		if n < 800 || n > 1_200 {
			t.Errorf("slice %d has %d of 7,000 points", i, n)
		}
	}
}

func held(t testing.TB, f *api.Filter, p View) bool {
	t.Helper()
	m, err := NewFilter(f, nil, unnamedOnly)
	if err != nil {
		t.Fatal(err)
	}
	got, err := m.Matches(p)
	if err != nil {
		t.Fatal(err)
	}
	return got
}

// unnamedOnly maps the vector names of a collection that has only the unnamed vector.
var unnamedOnly = map[string]uint16{"": 0}

// TestHasVector checks that has_vector is evaluated on the vectors in the point view, and that an
// unknown name matches nothing.
func TestHasVector(t *testing.T) {
	f := func(name string, want bool, vectors ...uint16) {
		t.Helper()
		m, err := NewFilter(&api.Filter{Must: []api.Condition{{HasVector: &name}}}, nil,
			map[string]uint16{"": 0, "title": 3})
		if err != nil {
			t.Fatal(err)
		}
		if got, err := m.Matches(View{Vectors: vectors}); err != nil || got != want {
			t.Errorf("has_vector %q of %v: %v, %v", name, vectors, got, err)
		}
	}
	f("title", false, 0)
	f("title", true, 0, 3)
	f("", true, 0, 3)
	f("", false, 3)
	f("other", false, 0, 3)
}

// TestFilterAnalyzed checks that the tokenizer of a text index defines the meaning of text,
// text_any and phrase, but only for the indexed field.
func TestFilterAnalyzed(t *testing.T) {
	words, err := text.New(text.Params{Tokenizer: text.Whitespace, MinTokenLen: 2})
	if err != nil {
		t.Fatal(err)
	}
	of := func(path string) Rules {
		if path == "a" || path == "b[].c" || path == "b[].d[].e" {
			return Rules{Text: words}
		}
		return Rules{UUIDs: path == "u", Whole: path == "n"}
	}
	f := func(condition, payload string, want bool) {
		t.Helper()
		filter, err := api.ParseFilter([]byte(`{"must":[` + condition + `]}`))
		if err != nil {
			t.Fatal(err)
		}
		m, err := NewFilter(filter, of, unnamedOnly)
		if err != nil {
			t.Fatal(err)
		}
		for range 2 { // the second evaluation reuses the buffers of the first
			got, err := m.Matches(View{Payload: []byte(payload)})
			if err != nil || got != want {
				t.Errorf("%s on %s is %v (%v), want %v", condition, payload, got, err, want)
			}
		}
	}
	f(`{"key":"a","match":{"text":"SAT cat"}}`, `{"a":"a cat sat"}`, true)
	f(`{"key":"a","match":{"text":"cat cat"}}`, `{"a":"a cat sat"}`, true)
	f(`{"key":"a","match":{"text":"cat dog"}}`, `{"a":"a cat cat"}`, false)
	f(`{"key":"a","match":{"text":"sa"}}`, `{"a":"a cat sat"}`, false)
	f(`{"key":"a","match":{"text":"cat sat"}}`, `{"a":["a cat","sat"]}`, true)
	f(`{"key":"a","match":{"text":"cat sat"}}`, `{"a":["a cat",{"sat":"sat"}]}`, false)
	f(`{"key":"a","match":{"phrase":"cat sat"}}`, `{"a":["a cat","sat"]}`, false)
	f(`{"key":"a","match":{"phrase":"cat sat"}}`, `{"a":["a","a cat sat"]}`, true)
	f(`{"key":"a","match":{"text":"a"}}`, `{"a":"a"}`, false) // the query has no tokens left
	f(`{"key":"a","match":{"text_any":"a"}}`, `{"a":"a"}`, false)
	f(`{"key":"a","match":{"phrase":" "}}`, `{"a":"a"}`, false)
	f(`{"key":"a","match":{"text":"cat"}}`, `{"a":7}`, false)
	f(`{"key":"a","match":{"text_any":"dog SAT"}}`, `{"a":"a cat sat"}`, true)
	f(`{"key":"a","match":{"text_any":"dog at"}}`, `{"a":"a cat sat"}`, false)
	f(`{"key":"a","match":{"phrase":"Cat Sat"}}`, `{"a":"a  cat  sat down"}`, true)
	f(`{"key":"a","match":{"phrase":"sat cat"}}`, `{"a":"a cat sat"}`, false)
	f(`{"key":"a","match":{"phrase":"xx xx yy"}}`, `{"a":"xx xx xx yy"}`, true)
	f(`{"key":"a","match":{"phrase":"xx yy xx yy zz"}}`, `{"a":"xx yy xx yy xx yy zz"}`, true)
	f(`{"key":"a","match":{"phrase":"xx xx yy"}}`, `{"a":"xx yy xx xx"}`, false)
	f(`{"key":"a","match":{"value":"A CAT"}}`, `{"a":"a cat"}`, false)
	f(`{"key":"a","match":{"prefix":"A C"}}`, `{"a":"a cat"}`, false)
	f(`{"key":"c","match":{"text":"a"}}`, `{"c":"a cat"}`, true)
	f(`{"key":"u","match":{"value":"F47AC10B58CC4372A5670E02B2C3D479"}}`,
		`{"u":"f47ac10b-58cc-4372-a567-0e02b2c3d479"}`, true)
	f(`{"key":"u","match":{"any":["f47ac10b-58cc-4372-a567-0e02b2c3d479"]}}`,
		`{"u":["x","urn:uuid:F47AC10B-58CC-4372-A567-0E02B2C3D479"]}`, true)
	f(`{"key":"u","match":{"except":["f47ac10b-58cc-4372-a567-0e02b2c3d479"]}}`,
		`{"u":"{f47ac10b-58cc-4372-a567-0e02b2c3d479}"}`, false)
	f(`{"key":"v","match":{"value":"F47AC10B58CC4372A5670E02B2C3D479"}}`,
		`{"v":"f47ac10b-58cc-4372-a567-0e02b2c3d479"}`, false)
	f(`{"key":"n","match":{"value":2}}`, `{"n":2.0}`, true)
	f(`{"key":"n","match":{"value":200}}`, `{"n":[1,2e2]}`, true)
	f(`{"key":"n","match":{"value":2}}`, `{"n":2.5}`, false)
	f(`{"key":"n","match":{"except":[2]}}`, `{"n":2.0}`, false)
	f(`{"key":"m","match":{"value":2}}`, `{"m":2.0}`, false)
	f(`{"nested":{"key":"b","filter":{"must":{"key":"c","match":{"text":"CAT"}}}}}`, `{"b":[{"c":"a cat"}]}`, true)
	f(`{"nested":{"key":"b[]","filter":{"must":{"key":"a","match":{"text":"a"}}}}}`, `{"b":[{"a":"a cat"}]}`, true)
	f(`{"nested":{"key":"b[]","filter":{"must":{"nested":{"key":"d","filter":{"must":{"key":"e","match":{"text":"CAT"}}}}}}}}`, `{"b":[{"d":[{"e":"a cat"}]}]}`, true)
}

// random makes payloads and filters that rapid can simplify.
func random(t *rapid.T) payloadtest.Random {
	return payloadtest.Random{Choose: func(n int) int { return rapid.IntRange(0, n-1).Draw(t, "choice") }}
}

// TestFilterModel compares filters with an independent model, on random filters and payloads.
func TestFilterModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		text := random(t).Filter(2)
		filter, err := api.ParseFilter([]byte(text))
		if err != nil {
			t.Fatalf("filter %s: %v", text, err)
		}
		compiled, err := NewFilter(filter, nil, unnamedOnly)
		if err != nil {
			t.Fatalf("filter %s: %v", text, err)
		}
		twice := &api.Filter{MustNot: []api.Condition{{Filter: &api.Filter{MustNot: []api.Condition{{Filter: filter}}}}}}
		if filter == nil {
			twice = nil
		}
		negated, err := NewFilter(twice, nil, unnamedOnly)
		if err != nil {
			t.Fatal(err)
		}
		for range 5 {
			id, payload := api.NumberID(1), random(t).Object(3)
			want := modelMatches(t, filter, id, payload)
			view := View{ID: id, Payload: []byte(payload), Vectors: []uint16{0}}
			for _, m := range []*Filter{compiled, negated} {
				if got, err := m.Matches(view); err != nil || got != want {
					t.Fatalf("%s on %s is %v (%v), and %v in the model", text, payload, got, err, want)
				}
			}
		}
	})
}

// modelMatches reports whether a filter matches a point in the model.
func modelMatches(t rapid.TB, filter *api.Filter, id api.PointID, payload string) bool {
	t.Helper()
	ctx, m := context.Background(), oracle.New()
	if err := m.CreateCollection(ctx, "c", api.DefaultCollectionConfig(1, api.Dot)); err != nil {
		t.Fatal(err)
	}
	op := api.Operation{Kind: api.OpUpsert,
		Points: []api.Point{{ID: id, Vectors: api.Unnamed([]float32{1}), Payload: []byte(payload)}}}
	if _, err := m.Write(ctx, "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
	n, err := m.Count(ctx, "c", api.CountRequest{Filter: filter})
	if err != nil {
		t.Fatal(err)
	}
	return n == 1
}

// TestFilterSpellings checks that different filters with the same meaning give the same result.
func TestFilterSpellings(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		inner := random(t).Condition(1)
		var own map[string]json.RawMessage
		if err := json.Unmarshal([]byte(inner), &own); err != nil {
			t.Fatal(err)
		}
		value := random(t).Value(2)
		same := func(payload string, filters ...string) {
			t.Helper()
			var first bool
			for i, text := range filters {
				f, err := api.ParseFilter([]byte(text))
				if err != nil {
					t.Fatalf("%s: %v", text, err)
				}
				m, err := NewFilter(f, nil, unnamedOnly)
				if err != nil {
					t.Fatalf("%s: %v", text, err)
				}
				got, err := m.Matches(View{Payload: []byte(payload)})
				if err != nil {
					t.Fatal(err)
				}
				if i == 0 {
					first = got
				} else if got != first {
					t.Fatalf("%s is %v on %s, %s is %v", filters[0], first, payload, text, got)
				}
			}
		}
		same(`{"a":`+value+`}`, `{"must":`+inner+`}`, `{"should":[`+inner+`]}`, `{"must_not":{"must_not":`+inner+`}}`,
			`{"min_should":{"min_count":1,"conditions":[`+inner+`]}}`,
			`{"min_should":{"min_count":2,"conditions":[{},`+inner+`]}}`)
		same(`{"a":`+value+`}`, `{"must":{"key":"a","range":{"gt":-1,"lte":2}}}`,
			`{"must_not":{"should":[{"must_not":{"key":"a","range":{"gt":-1,"lte":2}}}]}}`)
		small := rapid.SampledFrom([]string{"-1", "0", "1", "2", "3", "[0,3]", "[3,4]", "[]", "null", `"1"`}).Draw(t, "small")
		same(`{"a":`+small+`}`, `{"must":{"key":"a","range":{"gte":0,"lt":3}}}`, `{"must":{"key":"a","range":{"gt":-1,"lte":2}}}`, `{"must":{"key":"a","match":{"any":[0,1,2]}}}`,
			`{"should":[{"key":"a","match":{"value":0}},{"key":"a","match":{"value":1}},{"key":"a","match":{"value":2}}]}`)
		// Match one object in an array with a nested filter, and with a path into the array.
		object := random(t).Object(2)
		if own["key"] != nil {
			var key string
			if err := json.Unmarshal(own["key"], &key); err != nil {
				t.Fatal(err)
			}
			own["key"] = json.RawMessage(strconv.Quote("list[]." + key))
			flat, err := json.Marshal(own)
			if err != nil {
				t.Fatal(err)
			}
			same(`{"list":[`+object+`]}`, `{"must":{"nested":{"key":"list","filter":{"must":`+inner+`}}}}`, `{"must":{"nested":{"key":"list[]","filter":{"must":`+inner+`}}}}`,
				`{"must":`+string(flat)+`}`)
		}
	})
}

// filterBench contains the filters for benchmarks.
var filterBench = map[string]string{
	"id":      `{"must":{"has_id":[1,2,3]}}`,
	"keyword": `{"must":{"key":"city","match":{"value":"Oslo"}}}`,
	"range":   `{"must":{"key":"price","range":{"gte":10,"lt":99.5}}}`,
	"date":    `{"must":{"key":"at","range":{"gte":"2026-01-01","lt":"2027-01-01"}}}`,
	"radius":  `{"must":{"key":"place","geo_radius":{"center":{"lon":10.7,"lat":59.9},"radius":5000}}}`,
	"nested":  `{"must":{"nested":{"key":"items","filter":{"must":[{"key":"sku","match":{"value":"b"}},{"key":"n","range":{"gt":1}}]}}}}`,
	"text":    `{"must":{"key":"text","match":{"text_any":"lake fjord"}}}`,
}

const payloadBench = `{"city":"Oslo","price":42.75,"at":"2026-08-04T12:30:59.5+02:00","place":{"lon":10.7522,"lat":59.9139},` +
	`"items":[{"sku":"a","n":3},{"sku":"b","n":2}],"text":"A short walk from the harbor of the fjord, with a view."}`

func BenchmarkMatches(b *testing.B) {
	for name, text := range filterBench {
		b.Run(name, func(b *testing.B) {
			f, err := api.ParseFilter([]byte(text))
			if err != nil {
				b.Fatal(err)
			}
			m, err := NewFilter(f, nil, unnamedOnly)
			if err != nil {
				b.Fatal(err)
			}
			view := View{ID: api.NumberID(1), Payload: []byte(payloadBench), Vectors: []uint16{0}}
			b.ReportAllocs()
			for b.Loop() {
				if holds, err := m.Matches(view); err != nil || !holds {
					b.Fatal(holds, err)
				}
			}
		})
	}
}

// FuzzFilter checks that an accepted filter can be encoded and parsed again, and that both versions
// give the same result.
func FuzzFilter(f *testing.F) {
	f.Add([]byte(`{"must":[{"key":"a[].b","match":{"any":["x",1,true]}},{"has_id":[1,"0f8fad5b-d9cb-469f-a165-70867728950e"]}]}`), []byte(`{"a":[{"b":"x"}]}`))
	f.Add([]byte(`{"should":{"is_empty":{"key":"a"}},"min_should":{"min_count":1,"conditions":[{"key":"a","range":{"gt":1e3}}]}}`), []byte(`{}`))
	f.Add([]byte(`{"must_not":[{"key":"a","values_count":{"lt":2},"is_null":true}]}`), []byte(`{"a":null}`))
	f.Fuzz(func(t *testing.T, filter, payload []byte) {
		parsed, err := api.ParseFilter(filter)
		if err != nil || parsed == nil {
			return
		}
		m, err := NewFilter(parsed, nil, unnamedOnly)
		if err != nil || Check("payload", payload) != nil {
			return
		}
		encoded, err := parsed.MarshalJSON()
		if err != nil {
			t.Fatalf("encode %s: %v", filter, err)
		}
		again, err := api.ParseFilter(encoded)
		if err != nil {
			t.Fatalf("%s was accepted and its encoding %s is not: %v", filter, encoded, err)
		}
		m2, err := NewFilter(again, nil, unnamedOnly)
		if err != nil {
			t.Fatal(err)
		}
		a, err := m.Matches(View{ID: api.NumberID(1), Payload: payload, Vectors: []uint16{0}})
		if err != nil {
			t.Fatal(err)
		}
		if b, err := m2.Matches(View{ID: api.NumberID(1), Payload: payload, Vectors: []uint16{0}}); err != nil || a != b {
			t.Fatalf("%s is %v on %s, its encoding %s is %v (%v)", filter, a, payload, encoded, b, err)
		}
	})
}
