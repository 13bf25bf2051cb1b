package node

import (
	"context"
	"strings"
	"testing"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/embed"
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
	config := vectord.DefaultCollectionConfig(embed.StaticDim, vectord.Cosine)
	config.Params.SparseVectors = map[string]vectord.SparseParams{"words": {}}
	if err := n.Engine().CreateCollection(background, "c", config); err != nil {
		t.Fatal(err)
	}
	texts := []string{"The user drinks green tea in the morning.", "The user's dog is called Bella.",
		"Deployments run on Fridays."}
	dedup := &vectord.MemoryDedup{}
	var memories []vectord.Memory
	for _, text := range append(texts, texts[1]) {
		memories = append(memories, vectord.Memory{Text: text, Scope: vectord.MemoryScope{UserID: "u"}})
	}
	results, err := n.Engine().StoreMemories(background, "c", memories, dedup, vectord.WriteOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if results[2].Outcome != vectord.MemoryCreated || results[3].Outcome != vectord.MemorySkipped ||
		results[3].ID != results[1].ID {
		t.Errorf("%+v", results)
	}
	words := []vectord.Memory{{Text: texts[2], Using: "words", Scope: vectord.MemoryScope{UserID: "v"}}}
	if _, err := n.Engine().StoreMemories(background, "c", words, nil, vectord.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	n = open()
	defer n.Close()
	f := func(q vectord.MemoryQuery, want string) {
		t.Helper()
		q.AllUsers, q.Limit, q.Select.Payload = true, 1, true
		hits, err := n.Engine().SearchMemories(context.Background(), "c", q)
		if err != nil || len(hits) != 1 {
			t.Fatalf("%q: %d hits, %v", q.Text, len(hits), err)
		}
		if m, err := vectord.ParseMemory(hits[0].Payload); err != nil || m.Text != want {
			t.Errorf("%q finds %q (%v), want %q", q.Text, m.Text, err, want)
		}
	}
	f(vectord.MemoryQuery{Text: "what is the name of the pet dog"}, texts[1])
	f(vectord.MemoryQuery{Text: "morning drink tea", Model: embed.StaticModel,
		Weights: vectord.MemoryWeights{Similarity: 1, Recency: 0.1}}, texts[0])
	f(vectord.MemoryQuery{Text: "fridays", Using: "words"}, texts[2])
	info, err := n.Engine().CollectionInfo("c")
	if err != nil || len(info.Fields) != 5 {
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
	disk := storagetest.NewCrashFS(nil)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	open := func(limit limitOf) *Node {
		n, err := Open(Config{DataDir: "data", FS: disk, Logger: quiet, Fatal: func(err error) { panic(err) },
			Embedder: embed.Prefixed{Embedder: embed.StaticMiniLM(), Limit: limit}})
		must(err)
		return n
	}
	store := func(n *Node) ([]vectord.MemoryResult, error) {
		return n.Engine().StoreMemories(background, "c", []vectord.Memory{{Text: "tea"}, {Text: "coffee"}}, nil,
			vectord.WriteOptions{})
	}
	n := open(3)
	must(n.Engine().CreateCollection(background, "c", vectord.DefaultCollectionConfig(embed.StaticDim, vectord.Cosine)))
	if r, err := store(n); err != nil || r[0].Truncated || !r[1].Truncated {
		t.Errorf("memories: %+v, %v", r, err)
	}
	upsert := vectord.Operation{Kind: vectord.OpUpsert}
	for i, text := range []string{"tea", "coffee"} {
		upsert.Points = append(upsert.Points, vectord.Point{ID: vectord.NumberID(uint64(i)),
			Vectors: vectord.Vectors{{Vector: document(text, "")}}})
	}
	r, err := n.Engine().Write(background, "c", []vectord.Operation{upsert}, vectord.WriteOptions{})
	if err != nil || r[0].Truncated != 1 {
		t.Errorf("points: %+v, %v", r, err)
	}
	for _, ref := range []string{"", "a"} {
		tasks, err := n.Tasks().Submit(background, "q", []vectord.NewTask{{Text: "tea", Ref: ref}, {Text: "coffee"}})
		if err != nil || tasks[0].Truncated || !tasks[1].Truncated {
			t.Errorf("tasks: %+v, %v", tasks, err)
		}
	}
	must(n.Close())

	n = open(9)
	defer n.Close()
	info, err := n.Engine().CollectionInfo("c")
	if want := (vectord.CollectionModel{Name: embed.StaticModel, TokensMax: 3}); err != nil || info.Models[""] != want {
		t.Errorf("the collection has the models %+v (%v), want %+v", info.Models, err, want)
	}
	if _, err := store(n); vectord.KindOf(err) != vectord.KindUnsupported {
		t.Errorf("with another limit: %v", err)
	}

	// The built-in encoder adds a token before and after the words.
	builtIn, words := builtInModels[1], strings.Repeat("tea ", embed.MiniLMTokens-2)
	if builtIn.TokensMax() != 256 || builtIn.Truncates(words, false) || !builtIn.Truncates(words+"tea", false) {
		t.Errorf("the limit of the built-in encoder is not 256 tokens")
	}
}
