package rest

import (
	"reflect"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// TestQueriesAreWrittenAsRead reads a query, and compares the members that the Go client writes
// for it.
func TestQueriesAreWrittenAsRead(t *testing.T) {
	var others string
	f := func(member string) {
		t.Helper()
		q, err := ReadQuery([]byte(`{` + others + `,` + member + `}`))
		if body, _ := MarshalQuery(&q.Query); err != nil || !strings.Contains(string(body), member) {
			t.Errorf("%s was written as %s: %v", member, body, err)
		}
	}
	others = `"prefetch":{}`
	f(`"query":{"dbsf":{"weights":[0.5]}}`)
	f(`"query":{"fusion":"dbsf"}`)
	f(`"query":{"formula":{"max":[{"acosh":"n"},{"min":[1,2]}]}}`)
	f(`"query":{"relevance_feedback":{"target":1,"feedback":[{"example":[1,2],"score":0}],"strategy":{"naive":{"a":1,"b":2,"c":3}}}}`)
	f(`"query":{"text":"red"}`)
	f(`"query":[[16777217,2],[0.5,1]]`)

	others = `"using":"x"`
	f(`"query":{"text":{"query":"red"}}`)
	f(`"query":{"text":{"query":"red","scoring":{"bm25":{"k":0,"b":1}}}}`)
	f(`"params":{"idf":"global","max_sparse_dims":3}`)
	f(`"params":{"idf":{"corpus":{"must":[{"has_id":[1]}]}}}`)
	f(`"with_prefetch_scores":true`)
}

func TestWrongQueryBatches(t *testing.T) {
	f := func(body, want string) {
		t.Helper()
		if _, err := ReadQueryBatch([]byte(body)); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", body, err, want)
		}
	}
	f(`{"searches":[{"prefetch":{}}]}`, "searches[0].")
	f(`{"searches":[{"prefetch":{}}],"on_error":"fail_batch"}`, "searches[0].")
	f(`{"searches":[{"prefetch":{}}],"on_error":"fail_query"}`, "")
	f(`{"searches":[],"on_error":"ignore"}`, "on_error")
	f(`{"searches":[{"params":{"idf":"local"}}]}`, "idf")
	f(`{"searches":[{"params":{"idf":{}}}]}`, "corpus")
	f(`{"searches":[{"params":{"max_sparse_dims":0}}]}`, "max_sparse_dims")
	f(`{"searches":[{"params":{"max_sparse_dims":1,"exact":true}}]}`, "max_sparse_dims")
	f(`{"searches":[{"prefetch":{},"query":{"dbsf":{"weights":[1,1]}}}]}`, "dbsf.weights")
	f(`{"searches":[{"prefetch":{},"query":{"formula":{"max":[]}}}]}`, "at least one operand")
	f(`{"searches":[{"using":"x","query":{"text":{"query":"a","scoring":{"bm25":{"b":2}}}}}]}`, "bm25.b")
}

func TestPairOfLists(t *testing.T) {
	f := func(text string, kind api.VectorKind, want api.Vector) {
		t.Helper()
		vectors, err := ReadVectors([]byte(text))
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		v := vectors[0].Vector
		if err := v.Check("", kind, 2); (err != nil) != (want.Values == nil) || err == nil && !reflect.DeepEqual(v, want) {
			t.Errorf("%s is %+v, want %+v: %v", text, v, want, err)
		}
	}
	f(`[[7,2],[0.5,1]]`, api.SparseVector, api.Sparse([]uint32{2, 7}, []float32{1, 0.5}))
	f(`[[4294967295,16777217],[0.5,1]]`, api.SparseVector, api.Sparse([]uint32{16777217, 4294967295}, []float32{1, 0.5}))
	f(`[[], [ ]]`, api.SparseVector, api.Sparse([]uint32{}, []float32{}))
	f(`[[33554432,2],[0.5,1]]`, api.MultiVector, api.Vector{Kind: api.MultiVector, Rows: 2, Values: []float32{1 << 25, 2, 0.5, 1}})
	for _, wrong := range []string{`[[1,1],[1,2]]`, `[[1.5],[1]]`, `[[-1],[1]]`, `[[4294967296],[1]]`, `[[1],[2],[3]]`} {
		f(wrong, api.SparseVector, api.Vector{})
	}
}
