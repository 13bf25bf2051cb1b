package node

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/storage/storagetest"
)

// TestMemoriesByText stores and finds memories by text alone, with the model that fits the
// collection, and again after a restart.
func TestMemoriesByText(t *testing.T) {
	disk := storagetest.NewCrashFS(nil)
	open := func() *Node {
		n, err := Open(Config{DataDir: "data", FS: disk, Logger: quiet, Fatal: func(err error) { panic(err) }})
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	n := open()
	config := api.DefaultCollectionConfig(embedding.StaticDim, api.Cosine)
	config.Params.SparseVectors = map[string]api.SparseParams{"words": {}}
	if err := n.Engine().CreateCollection(background, "c", config); err != nil {
		t.Fatal(err)
	}
	texts := []string{"The user drinks green tea in the morning.", "The user's dog is called Bella.",
		"Deployments run on Fridays."}
	dedup := &api.MemoryDedup{}
	var memories []api.Memory
	for _, text := range append(texts, texts[1]) {
		memories = append(memories, api.Memory{Text: text, Scope: api.MemoryScope{UserID: "u"}})
	}
	results, err := n.Engine().StoreMemories(background, "c", memories, dedup, api.WriteOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if results[2].Outcome != api.MemoryCreated || results[3].Outcome != api.MemorySkipped ||
		results[3].ID != results[1].ID {
		t.Errorf("%+v", results)
	}
	words := []api.Memory{{Text: texts[2], Using: "words", Scope: api.MemoryScope{UserID: "v"}}}
	if _, err := n.Engine().StoreMemories(background, "c", words, nil, api.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	n = open()
	defer n.Close()
	f := func(q api.MemoryQuery, want string) {
		t.Helper()
		q.AllUsers, q.Limit, q.Select.Payload = true, 1, true
		hits, err := n.Engine().SearchMemories(context.Background(), "c", q)
		if err != nil || len(hits) != 1 {
			t.Fatalf("%q: %d hits, %v", q.Text, len(hits), err)
		}
		if m, err := api.ParseMemory(hits[0].Payload); err != nil || m.Text != want {
			t.Errorf("%q finds %q (%v), want %q", q.Text, m.Text, err, want)
		}
	}
	f(api.MemoryQuery{Text: "what is the name of the pet dog"}, texts[1])
	f(api.MemoryQuery{Text: "morning drink tea", Model: embedding.StaticModel,
		Weights: api.MemoryWeights{Similarity: 1, Recency: 0.1}}, texts[0])
	f(api.MemoryQuery{Text: "fridays", Using: "words"}, texts[2])
	info, err := n.Engine().CollectionInfo("c")
	if err != nil || len(info.Fields) != 14 {
		t.Errorf("payload indexes: %v (%v)", info.Fields, err)
	}
}

// limitOf is the limit of a model whose tokens are bytes.
type limitOf int

func (l limitOf) TokensMax() int             { return int(l) }
func (l limitOf) Truncates(text string) bool { return len(text) > int(l) }

// TestLongTextsAreReported writes texts that just fit the limit of their model, and longer ones.
// Then it starts the server with another limit.
func TestLongTextsAreReported(t *testing.T) {
	testutil.Long(t)
	disk := storagetest.NewCrashFS(nil)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	open := func(limit limitOf) *Node {
		n, err := Open(Config{DataDir: "data", FS: disk, Logger: quiet, Fatal: func(err error) { panic(err) },
			Embedder: embedding.Prefixed{Embedder: embedding.StaticMiniLM(), Limit: limit}})
		must(err)
		return n
	}
	store := func(n *Node) ([]api.MemoryResult, error) {
		return n.Engine().StoreMemories(background, "c", []api.Memory{{Text: "coffee"},
			{Text: strings.Repeat("tea", api.MaxMemoryPassages+1)}}, nil, api.WriteOptions{})
	}
	n := open(3)
	must(n.Engine().CreateCollection(background, "c", api.DefaultCollectionConfig(embedding.StaticDim, api.Cosine)))
	if r, err := store(n); err != nil || r[0].Truncated || !r[1].Truncated {
		t.Errorf("memories: %+v, %v", r, err)
	}
	upsert := api.Operation{Kind: api.OpUpsert}
	for i, text := range []string{"tea", "coffee"} {
		upsert.Points = append(upsert.Points, api.Point{ID: api.NumberID(uint64(i)),
			Vectors: api.Vectors{{Vector: document(text, "")}}})
	}
	r, err := n.Engine().Write(background, "c", []api.Operation{upsert}, api.WriteOptions{})
	if err != nil || r[0].Truncated != 1 {
		t.Errorf("points: %+v, %v", r, err)
	}
	for _, ref := range []string{"", "a"} {
		tasks, err := n.Scheduler().Tasks().Submit(background, "q", []api.NewTask{{Text: "tea", Ref: ref}, {Text: "coffee"}})
		if err != nil || tasks[0].Truncated || !tasks[1].Truncated {
			t.Errorf("tasks: %+v, %v", tasks, err)
		}
	}
	must(n.Close())

	n = open(9)
	defer n.Close()
	info, err := n.Engine().CollectionInfo("c")
	if want := (api.CollectionModel{Name: embedding.StaticModel, TokensMax: 3}); err != nil || info.Models[""].Name != want.Name ||
		info.Models[""].TokensMax != want.TokensMax {
		t.Errorf("the collection has the models %+v (%v), want %+v", info.Models, err, want)
	}
	if _, err := store(n); api.KindOf(err) != api.KindUnsupported {
		t.Errorf("with another limit: %v", err)
	}

	// The built-in encoder adds a token before and after the words.
	builtIn, words := builtInModels(nil, slog.Default())[1], strings.Repeat("tea ", embedding.MiniLMTokens-2)
	if builtIn.TokensMax() != 256 || builtIn.Truncates(words, false) || !builtIn.Truncates(words+"tea", false) {
		t.Errorf("the limit of the built-in encoder is not 256 tokens")
	}
}
