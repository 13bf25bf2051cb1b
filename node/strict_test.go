package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/storage/storagetest"
)

// TestStrictMode tests each limit with a request at the limit, which must succeed, and one beyond
// it. That one must be refused before it changes anything, with an error that names the limit and
// the value.
func TestStrictMode(t *testing.T) {
	node := open(t, storagetest.NewCrashFS(nil))
	defer func() {
		if err := node.Close(); err != nil {
			t.Error(err)
		}
	}()
	db := node.Engine()
	config := api.DefaultCollectionConfig(2, api.Dot)
	config.Params.ShardNumber = 2
	config.Params.Vectors["multi"] = api.VectorParams{Size: 2, Distance: api.Dot,
		Multi: &api.MultiParams{Comparator: api.MaxSim}}
	config.Params.SparseVectors = map[string]api.SparseParams{"sparse": {}}
	filter := func(text string) *api.Filter {
		f, err := api.ParseFilter([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	write := func(op api.Operation) error {
		_, err := db.Write(background, "c", []api.Operation{op}, api.WriteOptions{})
		return err
	}
	points := func(first, n int, payload string) api.Operation {
		op := api.Operation{Kind: api.OpUpsert}
		for i := range n {
			op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(first + i)),
				Vectors: api.Unnamed([]float32{1, 2}), Payload: []byte(payload)})
		}
		return op
	}
	search := func(q api.Query) error {
		q.Nearest = api.Near([]float32{1, 1})
		if q.Limit == 0 {
			q.Limit = 1
		}
		_, err := db.Search(background, "c", q)
		return err
	}
	// check creates a collection of five points with the given limits. The function at must
	// succeed. The function beyond must be refused with an error that contains all texts.
	check := func(limits string, at, beyond func() error, texts ...string) {
		t.Helper()
		if _, err := db.DeleteCollection(background, "c"); err != nil {
			t.Fatal(err)
		}
		if err := db.CreateCollection(background, "c", config); err != nil {
			t.Fatal(err)
		}
		if err := write(points(0, 5, `{"a":1,"s":"x"}`)); err != nil {
			t.Fatal(err)
		}
		for field, kind := range map[string]api.FieldType{"a": api.FieldInteger, "n[].v": api.FieldInteger} {
			if _, err := db.CreateFieldIndex(background, "c", field, api.FieldSchema{Type: kind}, true); err != nil {
				t.Fatal(err)
			}
		}
		set := func(limits string) {
			t.Helper()
			if err := db.UpdateCollection(background, "c", api.CollectionUpdate{StrictMode: json.RawMessage(limits)}); err != nil {
				t.Fatal(err)
			}
		}
		set(limits)
		if err := beyond(); err != nil {
			t.Errorf("%s is in force without enabled: %v", limits, err)
		}
		if _, err := db.Write(background, "c", []api.Operation{{Kind: api.OpDelete, Filter: filter(`{"must_not":{"has_id":[0,1,2,3,4]}}`)}}, api.WriteOptions{}); err != nil {
			t.Fatal(err)
		}
		set(`{"enabled":true}`)
		if err := at(); err != nil {
			t.Errorf("%s refuses what is allowed: %v", limits, err)
		}
		before, err := db.CollectionInfo("c")
		if err != nil {
			t.Fatal(err)
		}
		err = beyond()
		if kind := api.KindOf(err); kind != api.KindLimited {
			t.Errorf("%s: error %v, want KindLimited", limits, err)
			return
		}
		for _, text := range texts {
			if !strings.Contains(err.Error(), text) {
				t.Errorf("%s: error %q does not name %q", limits, err, text)
			}
		}
		after, err := db.CollectionInfo("c")
		if err != nil || before.Points != after.Points || len(before.Fields) != len(after.Fields) {
			t.Errorf("%s: a refused request changed something (%v)", limits, err)
		}
	}
	query := func(q api.Query) func() error { return func() error { return search(q) } }
	check(`{"max_query_limit":3}`, query(api.Query{Limit: 3}), query(api.Query{Limit: 4}), "4 > 3",
		`"limit"`, "max_query_limit")
	check(`{"max_query_limit":3}`, query(api.Query{}),
		query(api.Query{Prefetch: []api.Query{{Nearest: api.Near([]float32{1, 1}), Limit: 4}}}), "4 > 3")
	check(`{"max_query_limit":3}`, func() error { return nil }, func() error {
		_, err := db.Scroll(background, "c", api.ScrollRequest{Limit: 4})
		return err
	}, "4 > 3")
	check(`{"search_max_hnsw_ef":8}`, query(api.Query{Params: api.SearchParams{HNSWEf: 8}}),
		query(api.Query{Params: api.SearchParams{HNSWEf: 9}}), "9 > 8", "hnsw_ef")
	check(`{"search_allow_exact":false}`, query(api.Query{}),
		query(api.Query{Params: api.SearchParams{Exact: true}}), "exact")
	oversampled := func(by float64) func() error {
		var q api.Query
		q.Params.Quantization.Oversampling = by
		return query(q)
	}
	check(`{"search_max_oversampling":2}`, oversampled(2), oversampled(2.5), "2.5 > 2", "oversampling")
	filtered := func(text string) func() error { return query(api.Query{Filter: filter(text)}) }
	check(`{"filter_max_conditions":2}`, filtered(`{"must":[{"key":"a","match":{"value":1}},{"has_id":[1]}]}`),
		filtered(`{"must":[{"should":[{"key":"a","match":{"value":1}},{"has_id":[1]}]},{"nested":{"key":"n","filter":{"must":{"key":"v","match":{"value":1}}}}}]}`), "3 > 2", "filter_max_conditions")
	check(`{"condition_max_size":2}`, filtered(`{"must":{"has_id":[1,2]}}`),
		filtered(`{"must":{"key":"a","match":{"any":[1,2,3]}}}`), "3 > 2", "condition_max_size")
	check(`{"unindexed_filtering_retrieve":false}`, filtered(`{"must":[{"key":"a","range":{"gt":0}},{"nested":{"key":"n","filter":{"must":{"key":"v","match":{"value":1}}}}}]}`),
		filtered(`{"must":{"key":"s","match":{"value":"x"}}}`), `"s"`, "keyword", "unindexed_filtering_retrieve")
	check(`{"unindexed_filtering_retrieve":false}`, func() error {
		_, err := db.Count(background, "c", api.CountRequest{Filter: filter(`{"must":{"is_empty":{"key":"a"}}}`)})
		return err
	}, func() error {
		// The index has another type.
		_, err := db.Count(background, "c", api.CountRequest{Filter: filter(`{"must":{"key":"a","match":{"value":"text"}}}`)})
		return err
	}, `"a"`)
	formula := func(path string) func() error {
		e := api.Expression{Kind: api.ExprNeg, Args: []api.Expression{{Kind: api.ExprValue, Key: path}}}
		return func() error {
			_, err := db.Search(background, "c", api.Query{Limit: 1, Prefetch: []api.Query{{Nearest: api.Near([]float32{1, 1}), Limit: 1}},
				Formula: &api.Formula{Expression: e, Defaults: map[string]json.RawMessage{path: []byte("1")}}})
			return err
		}
	}
	check(`{"unindexed_filtering_retrieve":false}`, formula("a"), formula("b"), `"b"`)
	grouped := func(path string) func() error {
		return func() error {
			_, err := db.SearchGroups(background, "c",
				api.Groups{Query: api.Query{Nearest: api.Near([]float32{1, 1}),
					Limit: 1}, By: path, Size: 1})
			return err
		}
	}
	check(`{"unindexed_filtering_retrieve":false}`, grouped("a"), grouped("s"), `"s"`)
	matrix := func(limit int) func() error {
		return func() error {
			_, err := db.Matrix(background, "c", api.Matrix{Sample: 5, Limit: limit})
			return err
		}
	}
	check(`{"max_query_limit":10}`, matrix(2), matrix(3), "15 > 10")
	deletion := func(text string) func() error {
		return func() error { return write(api.Operation{Kind: api.OpDelete, Filter: filter(text)}) }
	}
	check(`{"unindexed_filtering_update":false}`, deletion(`{"must":{"key":"a","match":{"value":7}}}`),
		deletion(`{"must":{"key":"s","match":{"value":"y"}}}`), `"s"`, "unindexed_filtering_update")
	upserted := func(first, n int, payload string) func() error {
		return func() error { return write(points(first, n, payload)) }
	}
	check(`{"upsert_max_batchsize":3}`, upserted(0, 3, ``), upserted(0, 4, ``), "4 > 3", "upsert")
	check(`{"max_points_count":6}`, upserted(0, 6, ``), upserted(0, 1, ``), "Max points count limit of 6 reached!",
		"max_points_count")
	batch := func(n int) func() error {
		return func() error {
			queries := make([]api.Query, n)
			for i := range queries {
				queries[i] = api.Query{Nearest: api.Near([]float32{1, 1}), Limit: 1}
			}
			_, err := db.SearchBatch(background, "c", queries)
			return err
		}
	}
	check(`{"search_max_batchsize":2}`, batch(2), batch(3), "3 > 2", "search_max_batchsize")
	within := func(seconds int) func() error {
		return func() error {
			_, err := db.Scroll(reqctx.WithTimeout(background, seconds), "c", api.ScrollRequest{Limit: 1})
			return err
		}
	}
	check(`{"max_timeout":9}`, within(9), within(10), "10 > 9", "timeout")
	created := func(fields ...string) func() error {
		return func() (err error) {
			for _, field := range fields {
				_, one := db.CreateFieldIndex(background, "c", field,
					api.FieldSchema{Type: api.FieldKeyword}, true)
				err = errors.Join(err, one)
			}
			return err
		}
	}
	check(`{"max_payload_index_count":3}`, created("s", "s"), func() error {
		err := created("q")()
		if err == nil { // so that the next call can be refused
			_, err = db.DeleteFieldIndex(background, "c", "q")
		}
		return err
	}, "payload indices (3)", "max_payload_index_count")
	vectors := func(name string, v api.Vector) func() error {
		return func() error {
			return write(api.Operation{Kind: api.OpUpdateVectors,
				Points: []api.Point{{ID: api.NumberID(1),
					Vectors: api.Vectors{{Name: name, Vector: v.Clone()}}}}})
		}
	}
	multi := func(rows int) api.Vector {
		return api.Vector{Kind: api.MultiVector, Rows: rows, Values: make([]float32, 2*rows)}
	}
	check(`{"multivector_config":{"multi":{"max_vectors":2}}}`, vectors("multi", multi(2)),
		vectors("multi", multi(3)), "limit of 2 vectors, but 3", "max_vectors")
	check(`{"sparse_config":{"sparse":{"max_length":2}}}`, vectors("sparse", api.Sparse([]uint32{1, 2}, []float32{1, 1})),
		vectors("sparse", api.Sparse([]uint32{1, 2, 3}, []float32{1, 1, 1})), "limit of 2 indices, but 3", "max_length")
	// Five points have 40 bytes of vectors and 75 bytes of payloads.
	check(`{"max_collection_vector_size_bytes":41}`, upserted(5, 1, ``), upserted(6, 1, ``), "41", "48",
		"max_collection_vector_size_bytes")
	check(`{"max_collection_payload_size_bytes":76}`, upserted(5, 1, `{"a":1}`), upserted(6, 1, ``), "76", "82",
		"max_collection_payload_size_bytes")
	check(`{"write_rate_limit":2}`, upserted(1, 1, ``), func() error {
		_, err := db.Write(background, "c", []api.Operation{points(0, 1, ``), points(1, 1, ``),
			points(2, 1, ``)}, api.WriteOptions{})
		return err
	}, "3 tokens", "write_rate_limit", "2")
	check(`{"write_rate_limit":7}`, upserted(1, 2, ``), upserted(0, 8, ``),
		"8 tokens", "write_rate_limit")
	check(`{"read_rate_limit":2}`, query(api.Query{}), func() error {
		_, err := db.Retrieve(background, "c", api.RetrieveRequest{IDs: []api.PointID{api.NumberID(1), api.NumberID(2),
			api.NumberID(3)}})
		return err
	}, "3 tokens", "read_rate_limit")

	// A request that is refused only because of earlier ones may be repeated later.
	for _, limit := range []string{"read", "write"} {
		if err := db.UpdateCollection(background, "c", api.CollectionUpdate{StrictMode: fmt.Appendf(nil, `{"enabled":true,"%s_rate_limit":3}`, limit)}); err != nil {
			t.Fatal(err)
		}
		var err error
		for i := 0; i < 4 && err == nil; i++ {
			if limit == "read" {
				_, err = db.Retrieve(background, "c", api.RetrieveRequest{})
			} else {
				err = upserted(1, 1, ``)()
			}
		}
		var e *api.Error
		if !errors.As(err, &e) || e.Kind != api.KindOverloaded || e.RetryAfter <= 0 ||
			!strings.Contains(e.Text, limit+"_rate_limit is 3") {
			t.Errorf("the fourth %s within a minute: %v", limit, err)
		}
	}

	for _, wrong := range []string{`{"max_query_limit":0}`, `{"max_timeout":0}`, `{"read_rate_limit":0}`, `{"write_rate_limit":-1}`, `{"max_points_count":0}`, `{"filter_max_conditions":-1}`,
		`{"search_max_oversampling":-1}`, `{"multivector_config":{"multi":{"max_vectors":0}}}`, `{"sparse_config":{"sparse":{"max_length":0}}}`} {
		if err := db.UpdateCollection(background, "c", api.CollectionUpdate{StrictMode: json.RawMessage(wrong)}); api.KindOf(err) != api.KindUnprocessable {
			t.Errorf("%s: %v, want KindUnprocessable", wrong, err)
		}
	}
}

// TestStrictModeSparesTokens checks that tokens with value_exists stay valid, whatever limits the
// collection sets for its clients.
func TestStrictModeSparesTokens(t *testing.T) {
	n := open(t, storagetest.NewCrashFS(nil))
	defer n.Close()
	db := n.Engine()
	if err := db.CreateCollection(background, "users", api.DefaultCollectionConfig(1, api.Dot)); err != nil {
		t.Fatal(err)
	}
	op := api.Operation{Kind: api.OpUpsert, Points: []api.Point{{ID: api.NumberID(1),
		Vectors: api.Unnamed([]float32{1}), Payload: []byte(`{"name":["ann","bob","eve"]}`)}}}
	if _, err := db.Write(background, "users", []api.Operation{op}, api.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
	limits := json.RawMessage(`{"enabled":true,"read_rate_limit":1,"unindexed_filtering_retrieve":false,"max_timeout":1}`)
	if err := db.UpdateCollection(background, "users", api.CollectionUpdate{StrictMode: limits}); err != nil {
		t.Fatal(err)
	}
	keys := auth.New(auth.Keys{APIKey: signingKey, JWTRBAC: true}, db)
	for _, name := range []string{"ann", "bob", "eve"} {
		exists := &token.Exists{Collection: "users", Matches: []token.Match{{Key: "name", Value: fmt.Appendf(nil, "%q", name)}}}
		if _, err := keys.Authenticate(signed(t, token.Claims{Access: token.Read, Exists: exists})); err != nil {
			t.Errorf("token of %s: %v", name, err)
		}
	}
}
