package grpcserver

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/test/oracle"
)

// TestNewerQueries compares queries with the same ones over HTTP.
func TestNewerQueries(t *testing.T) {
	f := func(m *qdrant.QueryPoints, body string) {
		t.Helper()
		want, err := rest.ReadQuery([]byte(body))
		if err != nil {
			t.Fatal(err)
		}
		got, err := new(call).queryOf(m)
		got.Select = want.Select
		if err != nil || !reflect.DeepEqual(got, want.Query) {
			t.Errorf("%s:\n got %+v, %v\nwant %+v", body, got, err, want.Query)
		}
	}
	lists := []*qdrant.PrefetchQuery{{}}
	f(extended(t, &qdrant.QueryPoints{Prefetch: lists, Query: extended(t, &qdrant.Query{}, &newerQuery{DBSF: &dbsfMessage{[]float32{2}}})},
		&newerQueryPoints{WithPrefetchScores: &enableMessage{new(true)}}),
		`{"prefetch":{},"query":{"dbsf":{"weights":[2]}},"with_prefetch_scores":true}`)
	f(&qdrant.QueryPoints{Using: new("x"),
		Query: extended(t, &qdrant.Query{}, &newerQuery{Text: &textQueryMessage{new("red"), &bm25Message{new(float32(2)), new(float32(0))}}}),
		Params: extended(t, &qdrant.SearchParams{Idf: &qdrant.IdfParams{Corpus: &qdrant.Filter{
			Must: []*qdrant.Condition{qdrant.NewHasID(qdrant.NewIDNum(1))}}}}, &newerSearchParams{MaxSparseDims: new(uint64(3))})},
		`{"using":"x","query":{"text":{"query":"red","scoring":{"bm25":{"k":2,"b":0}}}},
		"params":{"idf":{"corpus":{"must":[{"has_id":[1]}]}},"max_sparse_dims":3}}`)
	f(&qdrant.QueryPoints{Query: qdrant.NewQueryRelevanceFeedback(&qdrant.RelevanceFeedbackInput{Target: qdrant.NewVectorInput(1),
		Feedback: []*qdrant.FeedbackItem{{Example: qdrant.NewVectorInputID(qdrant.NewIDNum(2)), Score: 0.5}},
		Strategy: &qdrant.FeedbackStrategy{Variant: &qdrant.FeedbackStrategy_Naive{Naive: &qdrant.NaiveFeedbackStrategy{A: 1, B: 2, C: 3}}}})},
		`{"query":{"relevance_feedback":{"target":[1],"feedback":[{"example":2,"score":0.5}],"strategy":{"naive":{"a":1,"b":2,"c":3}}}}}`)
	e := qdrant.NewExpressionConstant(2)
	e = extended(t, &qdrant.Expression{}, &newerExpression{Acosh: e})
	e = extended(t, &qdrant.Expression{}, &newerExpression{Min: &operandsMessage{[]*qdrant.Expression{e}}})
	e = extended(t, &qdrant.Expression{}, &newerExpression{Max: &operandsMessage{[]*qdrant.Expression{e}}})
	f(&qdrant.QueryPoints{Prefetch: lists, Query: qdrant.NewQueryFormula(&qdrant.Formula{Expression: e})},
		`{"prefetch":{},"query":{"formula":{"max":[{"min":[{"acosh":2}]}]}}}`)
}

// TestNewerResults asks for the scores of prefetches, in a batch whose queries fail alone.
func TestNewerResults(t *testing.T) {
	engine, ctx := oracle.New(), t.Context()
	if err := engine.CreateCollection(ctx, "c", api.DefaultCollectionConfig(1, api.Dot)); err != nil {
		t.Fatal(err)
	}
	op := api.Operation{Kind: api.OpUpsert, Points: []api.Point{{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{2})}}}
	if _, err := engine.Write(ctx, "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
	points := qdrant.NewPointsClient(serveAndDial(t, engine, Options{}))
	batch := &qdrant.QueryBatchPoints{CollectionName: "c", QueryPoints: []*qdrant.QueryPoints{
		{Query: qdrant.NewQueryID(qdrant.NewIDNum(7))},
		extended(t, &qdrant.QueryPoints{Query: qdrant.NewQuery(1), Prefetch: []*qdrant.PrefetchQuery{
			{Query: qdrant.NewQuery(3), Prefetch: []*qdrant.PrefetchQuery{{}}},
			{Query: qdrant.NewQuery(1), ScoreThreshold: new(float32(5))}}},
			&newerQueryPoints{WithPrefetchScores: &enableMessage{new(true)}})}}
	if _, err := points.QueryBatch(ctx, batch); status.Code(err) != codes.NotFound {
		t.Errorf("a batch with a missing example: %v", err)
	}
	response, err := points.QueryBatch(ctx, extended(t, batch, &newerQueryBatchPoints{OnError: new(failQuery)}))
	if err != nil {
		t.Fatal(err)
	}
	failed, _ := newer[newerBatchResult](response.GetResult()[0])
	if e := failed.Error; e == nil || *e.Code != batchPointNotFound || e.PointID.GetNum() != 7 || *e.Message == "" {
		t.Errorf("the error is %+v", e)
	}
	hit, _ := newer[newerScoredPoint](response.GetResult()[1].GetResult()[0])
	var describe func(all []*prefetchMessage) string
	describe = func(all []*prefetchMessage) (text string) {
		for _, m := range all {
			switch {
			case m.Score != nil:
				text += fmt.Sprintf("[%v%s]", *m.Score, describe(m.Prefetch))
			case m.Unscored != nil:
				text += "[unscored]"
			default:
				text += "[absent]"
			}
		}
		return text
	}
	if got, want := describe(hit.Prefetch), "[6[unscored]][absent]"; got != want {
		t.Errorf("the scores of the prefetches are %s, want %s", got, want)
	}
}
