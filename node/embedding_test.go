package node

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/models/embedding/minilm/minilmtest"
	"github.com/vectord/vectord/storage/storagetest"
)

func document(text, model string) api.Vector {
	return api.Vector{Kind: api.TextVector, Text: &api.Document{Text: text, Model: model}}
}

// TestTexts checks that texts of points and queries are converted to dense vectors, both by the
// built-in model and by an HTTP endpoint.
func TestTexts(t *testing.T) {
	calls := 0
	endpoint := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var request struct {
			Input []string `json:"input"`
		}
		if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
			t.Error(err)
		}
		type item struct {
			Index     int       `json:"index"`
			Embedding []float32 `json:"embedding"`
		}
		var answer struct {
			Data []item `json:"data"`
		}
		for i, text := range request.Input {
			calls++ // makes every answer different, like a model that is not deterministic
			answer.Data = append(answer.Data, item{i, []float32{float32(len(text)), float32(calls) / 1e6}})
		}
		if err := json.NewEncoder(w).Encode(answer); err != nil {
			t.Error(err)
		}
	}))
	defer endpoint.Close()
	lengths, err := embedding.NewHTTP(embedding.HTTPOptions{URL: endpoint.URL, Model: "lengths", Dim: 2})
	if err != nil {
		t.Fatal(err)
	}
	n, err := Open(Config{DataDir: "data", FS: storagetest.NewCrashFS(nil), Logger: quiet, Fatal: func(err error) { panic(err) },
		Embedder: embedding.Prefixed{Embedder: lengths}})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	db := n.Engine()
	config := api.DefaultCollectionConfig(embedding.StaticDim, api.Cosine)
	config.Params.Vectors["lengths"] = api.VectorParams{Size: 2, Distance: api.Euclid}
	if err := db.CreateCollection(background, "c", config); err != nil {
		t.Fatal(err)
	}
	upsert := func(o api.WriteOptions, texts ...string) error {
		op := api.Operation{Kind: api.OpUpsert}
		for i, text := range texts {
			op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(i)), Vectors: api.Vectors{
				{Vector: document(text, embedding.StaticModel)}, {Name: "lengths", Vector: document(text, "LENGTHS")}}})
		}
		_, err := db.Write(background, "c", []api.Operation{op}, o)
		return err
	}
	texts := []string{"the build of the program failed", "we had soup and bread for lunch", "rain"}
	key := api.WriteOptions{IdempotencyKey: "once"}
	for range 2 {
		if err := upsert(key, texts...); err != nil {
			t.Fatal(err)
		}
	}
	if err := upsert(key, "another text"); api.KindOf(err) != api.KindUnprocessable {
		t.Errorf("another text under the same key: %v", err)
	}
	nearest := func(want uint64, q api.Query) {
		t.Helper()
		q.Limit = 1
		hits, err := db.Search(background, "c", q)
		if err != nil || len(hits) != 1 || hits[0].ID != api.NumberID(want) {
			t.Errorf("%+v: found %+v (%v), want point %d", q, hits, err, want)
		}
	}
	meal := &api.Example{Vector: document("a meal at noon", embedding.StaticModel)}
	nearest(1, api.Query{Nearest: meal})
	nearest(0, api.Query{Nearest: &api.Example{Vector: document("software compile error", embedding.StaticModel)}})
	nearest(2, api.Query{Nearest: &api.Example{Vector: document("1234", "lengths")}, Using: "lengths"})
	nearest(1, api.Query{Fusion: &api.Fusion{}, Prefetch: []api.Query{{Nearest: meal, Limit: 1}}})
	nearest(1, api.Query{Recommend: &api.Recommend{Positive: []api.Example{*meal},
		Strategy: api.BestScore}})

	refused := func(kind api.Kind, v api.Vector, name string) {
		t.Helper()
		op := api.Operation{Kind: api.OpUpsert,
			Points: []api.Point{{Vectors: api.Vectors{{Name: name, Vector: v}}}}}
		if _, err := db.Write(background, "c", []api.Operation{op}, api.WriteOptions{}); api.KindOf(err) != kind {
			t.Errorf("upsert of %+v: %v", v.Text, err)
		}
		if _, err := db.Search(background, "c", api.Query{Nearest: &api.Example{Vector: v}, Using: name, Limit: 1}); api.KindOf(err) != kind {
			t.Errorf("query of %+v: %v", v.Text, err)
		}
	}
	refused(api.KindUnsupported, document("x", "unknown"), "")
	refused(api.KindInvalid, document("x", "lengths"), "")
	refused(api.KindInvalid, document("x", embedding.StaticModel), "lengths")
	options := document("x", embedding.StaticModel)
	options.Text.Options = json.RawMessage(`{"a":1}`)
	refused(api.KindUnsupported, options, "")
	endpoint.Close()
	if _, err := db.Search(background, "c", api.Query{Nearest: &api.Example{Vector: document("12345678", "lengths")}, Using: "lengths", Limit: 1}); err == nil {
		t.Error("a query through an endpoint that is gone")
	}
}

// reversed makes the opposite vectors of the built-in encoder.
type reversed struct{ embedding.Embedder }

func (reversed) Name() string { return "reversed" }

func (r reversed) Embed(ctx context.Context, texts []string) ([][]float32, error) {
	vectors, err := r.Embedder.Embed(ctx, texts)
	opposite := make([][]float32, len(vectors))
	for i, v := range vectors {
		opposite[i] = make([]float32, len(v))
		for j, x := range v {
			opposite[i][j] = -x
		}
	}
	return opposite, err
}

// TestModelsStay starts a server again with another model of the same size. Collections and queues
// that exist keep the model that they have; new ones get the operator's.
func TestModelsStay(t *testing.T) {
	minilmtest.Need(t)
	fs := storagetest.NewCrashFS(nil)
	open := func(own embedding.Embedder) *Node {
		n, err := Open(Config{DataDir: "data", FS: fs, Logger: quiet, Fatal: func(err error) { panic(err) }, Embedder: embedding.Prefixed{Embedder: own}})
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	create := func(n *Node, name string) {
		t.Helper()
		config := api.DefaultCollectionConfig(embedding.MiniLMDim, api.Cosine)
		if err := n.Engine().CreateCollection(t.Context(), name, config); err != nil {
			t.Fatal(err)
		}
		write := []api.Operation{{Kind: api.OpUpsert, Points: []api.Point{{ID: api.NumberID(1),
			Vectors: api.Vectors{{Vector: document("the build broke", "")}}}}}}
		if _, err := n.Engine().Write(t.Context(), name, write, api.WriteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	score := func(n *Node, name, model string) float32 {
		t.Helper()
		hits, err := n.Engine().Search(t.Context(), name,
			api.Query{Nearest: &api.Example{Vector: document("the build broke", model)}, Limit: 1})
		if err != nil || len(hits) != 1 {
			t.Fatalf("%s: %v, %v", name, hits, err)
		}
		return hits[0].Score
	}
	n := open(nil)
	create(n, "old")
	table, err := embedding.StaticMiniLM().Embed(t.Context(), []string{"fix programs"})
	if err != nil {
		t.Fatal(err)
	}
	agent := api.AgentConfig{Queues: []string{"old"}, Vectors: table}
	if err := n.Scheduler().Agents().Register(t.Context(), "ann", agent); err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	n = open(reversed{embedding.MiniLM()})
	defer n.Close()
	create(n, "new")
	for name, model := range map[string]string{"old": embedding.MiniLMModel, "new": "reversed"} {
		if got := score(n, name, ""); got < 0.99 {
			t.Errorf("%s: a text has the similarity %v with itself", name, got)
		}
		if got := score(n, name, model); got < 0.99 {
			t.Errorf("%s was not embedded by %s", name, model)
		}
	}
	info, err := n.Engine().CollectionInfo("new")
	if err != nil || info.Config.Params.Vectors[""].Model != "" {
		t.Errorf("clients see the model, which some of them refuse: %+v, %v", info, err)
	}
	d, err := n.Scheduler().Router().Route(t.Context(), api.RouteRequest{Queue: "old", Text: "fix a program"})
	if err != nil || d.AgentID != "ann" {
		t.Errorf("routed to %q, %v", d.AgentID, err)
	}
}

// listener is a model that remembers its texts.
type listener struct {
	mu    sync.Mutex // guards texts
	texts []string
}

func (*listener) Name() string { return "listener" }
func (*listener) Dim() int     { return 2 }

func (l *listener) Embed(_ context.Context, texts []string) ([][]float32, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.texts = append(l.texts, texts...)
	vectors := make([][]float32, len(texts))
	for i := range vectors {
		vectors[i] = []float32{1, 0}
	}
	return vectors, nil
}

// TestPrefixes checks which texts get the prefix of queries, and which texts get the prefix of
// passages.
func TestPrefixes(t *testing.T) {
	l := &listener{}
	n, err := Open(Config{DataDir: "data", FS: storagetest.NewCrashFS(nil), Logger: quiet, Fatal: func(err error) { panic(err) },
		Embedder: embedding.Prefixed{Embedder: l, Query: "Q ", Passage: "P "}})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	f := func(want string, err error) {
		t.Helper()
		l.mu.Lock()
		defer l.mu.Unlock()
		if got := strings.Join(l.texts, ", "); err != nil || got != want {
			t.Errorf("got %q, want %q; %v", got, want, err)
		}
		l.texts = nil
	}
	f("", n.Engine().CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Cosine)))
	write := []api.Operation{{Kind: api.OpUpsert, Points: []api.Point{{ID: api.NumberID(1),
		Vectors: api.Vectors{{Vector: document("point", "")}}}}}}
	_, err = n.Engine().Write(t.Context(), "c", write, api.WriteOptions{})
	l.texts = l.texts[max(len(l.texts)-1, 0):] // the first write of a text also takes the model's fingerprint
	f("P point", err)
	_, err = n.Engine().Search(t.Context(), "c", api.Query{Nearest: &api.Example{Vector: document("search", "")}, Limit: 1})
	f("Q search", err)
	testutil.Must(t, n.Scheduler().Agents().Register(t.Context(), "first", api.AgentConfig{Queues: []string{"other"}, Texts: []string{"first"}}))
	// The scheduler also measures the model, and compares the agent's texts with some vague requests.
	if !slices.Contains(l.texts, "Q Can you help me?") {
		t.Errorf("got %q, want a vague request as a query", l.texts)
	}
	l.texts = nil
	err = n.Scheduler().Agents().Register(t.Context(), "ann", api.AgentConfig{Queues: []string{"q"}, Texts: []string{"agent"}})
	f("P agent", err)
	_, err = n.Scheduler().Router().Route(t.Context(), api.RouteRequest{Queue: "q", Text: "request"})
	f("Q request", err)
	_, err = n.Scheduler().Tasks().Submit(t.Context(), "q", []api.NewTask{{Text: "task"}})
	f("Q task", err)
}

// TestTextsWaitAtTheGate checks that the gate sees a write as a whole, and tells it from a query.
func TestTextsWaitAtTheGate(t *testing.T) {
	minilmtest.Need(t)
	metrics := prometheus.NewRegistry()
	n, err := Open(Config{DataDir: "data", FS: storagetest.NewCrashFS(nil), Logger: quiet, Metrics: metrics,
		Fatal: func(err error) { panic(err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if err := n.Engine().CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(embedding.MiniLMDim, api.Cosine)); err != nil {
		t.Fatal(err)
	}
	admitted := func(class string) float64 { return counted(t, metrics, "vectord_admission_admitted_total", class) }
	op := api.Operation{Kind: api.OpUpsert}
	for i := range 70 {
		op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(i)), Vectors: api.Vectors{{Vector: document(fmt.Sprint(i), "")}}})
	}
	if _, err := n.Engine().Write(t.Context(), "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
	queries := admitted("query_texts")
	if _, err := n.Engine().Search(t.Context(), "c", api.Query{Nearest: &api.Example{Vector: document("seven", "")}, Limit: 1}); err != nil {
		t.Fatal(err)
	}
	if writes, queries := admitted("write_texts"), admitted("query_texts")-queries; writes != 1 || queries != 1 {
		t.Errorf("the gate has admitted %v writes and %v queries, want one of each", writes, queries)
	}
}
