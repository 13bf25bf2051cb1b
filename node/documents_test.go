package node

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/guard"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/server"
	"github.com/vectord/vectord/storage/storagetest"
)

// TestDocumentsOverHTTP uses the Go client.
func TestDocumentsOverHTTP(t *testing.T) {
	t.Parallel()
	n, _, o := documented(t)
	if err := n.Engine().CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(embedding.StaticDim, api.Cosine)); err != nil {
		t.Fatal(err)
	}
	c, err := client.New("http://"+listen(t, server.New(n.Engine(), o)), client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	useDocuments(t.Context(), t, c.Documents(), c.Documents())
}

// TestStaticPassagesAreWrittenOnce checks that the vectors need no writes of their own.
func TestStaticPassagesAreWrittenOnce(t *testing.T) {
	t.Parallel()
	n, _, _ := documented(t)
	ctx, e := t.Context(), n.Engine()
	testutil.Must(t, e.CreateCollection(ctx, "c", api.DefaultCollectionConfig(embedding.StaticDim, api.Cosine)))
	book := api.NewDocument{Name: "book", Pages: slices.Repeat([]string{"Apples."}, 200)}
	testutil.Must(t, testutil.ErrOf(e.StoreDocuments(ctx, "c", []api.NewDocument{book}, api.DocumentOptions{})))

	page, err := e.Scroll(ctx, "c", api.ScrollRequest{Limit: 1000, Filter: api.FieldIs("kind", "passage")})
	testutil.Must(t, err)
	writes := map[uint64]bool{}
	for _, p := range page.Points {
		writes[p.Version] = true
	}
	if len(writes) != 1 {
		t.Errorf("the passages come from %d writes, want 1", len(writes))
	}
}

// TestWaitingPassagesSurvive cuts the power while passages wait. After that, the collection changes
// its model while they still wait, and the new model accepts a text that the old one has refused.
func TestWaitingPassagesSurvive(t *testing.T) {
	const passages = 100
	book, old, stalled := api.NewDocument{Name: "book"}, oldModel, make(chan struct{})
	for i := range passages {
		book.Pages = append(book.Pages, fmt.Sprint("page ", i))
	}
	old.before = func(ctx context.Context, texts []string) error {
		if slices.Contains(texts, "odd") {
			return api.Refuse(api.KindUnprocessable, api.CodeNothingToEmbed, "has nothing to embed")
		}
		return stallAt(oldModel, "page 50", make(chan struct{}), nil).before(ctx, texts)
	}
	disk := storagetest.NewCrashFS(nil)
	b := openChangeBench(t, disk, old)
	must(b.CreateCollection(background, "c", api.DefaultCollectionConfig(old.dim, api.Cosine)))
	must(testutil.ErrOf(b.StoreDocuments(background, "c", []api.NewDocument{{Name: "odd", Text: "odd"}}, api.DocumentOptions{})))
	must(testutil.ErrOf(b.StoreDocuments(background, "c", []api.NewDocument{book}, api.DocumentOptions{NoWait: true})))
	crashed := disk.Crash(0, 1)
	must(b.node.Close())

	next, resume := seededModel{name: "new", weights: 2, dim: 40}, make(chan struct{})
	b = openChangeBench(t, crashed, next, stallAt(oldModel, "page 50", stalled, resume))
	defer b.node.Close()
	testutil.Receive(t, "the model to continue", stalled)
	found, err := b.SearchDocuments(background, "c", api.DocumentQuery{Text: "50"})
	if err != nil || found.Embedding == nil || found.Passages[0].Text != "page 50" {
		t.Fatalf("%+v: %v", found, err)
	}
	must(b.ChangeModel(background, "c", api.ModelChange{Model: "new"}))
	testutil.Eventually(t, "the new model to embed all passages, while the old one hangs", func() bool {
		return b.await(changeEnded).Embedding == nil
	})
	close(resume) // these vectors come too late
	page, err := b.Scroll(background, "c", api.ScrollRequest{Limit: 2 * passages, Select: api.Selection{Payload: true, Vectors: true},
		Filter: &api.Filter{MustNot: []api.Condition{{IsEmpty: "text"}}}})
	if err != nil || len(page.Points) != passages+1 {
		t.Fatalf("%d passages: %v", len(page.Points), err)
	}
	for _, r := range page.Points {
		var p struct{ Text string }
		must(json.Unmarshal(r.Payload, &p))
		if v, _ := r.Vectors.Get(""); !slices.EqualFunc(v.Values, seededVector(p.Text, next.weights, next.dim),
			func(a, b float32) bool { return max(a-b, b-a) < 1e-5 }) {
			t.Fatalf("%q has the vector %v", p.Text, v.Values)
		}
	}
}

// TestDistributedDocuments writes on the leader, and reads on another node.
func TestDistributedDocuments(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := newTestCluster(t, 3)
		ctx, cancel := context.WithTimeout(reqctx.WithLinearizable(t.Context()), testutil.Timeout)
		defer cancel()
		leader, other := leaderOf(t, nodes), nodes[0]
		if other == leader {
			other = nodes[1]
		}
		config := api.DefaultCollectionConfig(embedding.StaticDim, api.Cosine)
		config.Params.Distributed, config.Params.ShardNumber, config.Params.ReplicationFactor = true, 3, 2
		if err := other.get().Engine().CreateCollection(ctx, "c", config); err != nil {
			t.Fatal(err)
		}
		if err := leader.get().Membership().Synced(ctx); err != nil {
			t.Fatal(err)
		}
		useDocuments(ctx, t, guard.New().Documents(leader.get().Engine()), guard.New().Documents(other.get().Engine()))
	})
}

func useDocuments(ctx context.Context, t *testing.T, writer, reader api.Documents) {
	book := api.NewDocument{Name: "book.md", Metadata: []byte(`{"year":2020}`)}
	for i := range 10 {
		book.Text += fmt.Sprintf("# Chapter %d\nThe weather was fine.\n", i)
	}
	store := func(want api.DocumentResult) {
		t.Helper()
		if got, err := writer.Store(ctx, "c", []api.NewDocument{book, {Name: "empty"}}, api.DocumentOptions{}); err != nil || got[0] != want {
			t.Fatalf("got %+v, want %+v: %v", got, want, err)
		}
	}
	store(api.DocumentResult{Name: book.Name, Status: api.DocumentCreated, Passages: 10, Embedded: 10})
	book.Text += "# Money\nWe refund the price within a month."
	store(api.DocumentResult{Name: book.Name, Status: api.DocumentUpdated, Passages: 11, Embedded: 1})
	store(api.DocumentResult{Name: book.Name, Status: api.DocumentUnchanged, Passages: 11})

	question := api.DocumentQuery{Text: "How do I get a refund?", Prefix: "book"}
	found, err := reader.Search(ctx, "c", question)
	hits := found.Passages
	if err != nil || found.Embedding != nil || len(hits) != api.DefaultDocumentHits || hits[0].Heading != "Money" || hits[0].Line != 21 ||
		!strings.Contains(string(hits[0].Metadata), "2020") {
		t.Fatalf("%+v: %v", hits, err)
	}
	if read, err := reader.Read(ctx, "c", api.DocumentRange{Name: book.Name}); err != nil || read.Text != book.Text {
		t.Fatalf("%+v: %v", read, err)
	}
	page, err := reader.List(ctx, "c", api.DocumentList{Limit: 1})
	if err != nil || page.Next != book.Name || page.Documents[0].Bytes != len(book.Text) || page.Documents[0].Updated == 0 {
		t.Fatalf("%+v: %v", page, err)
	}
	if deleted, err := writer.Delete(ctx, "c", []string{book.Name}); err != nil || deleted != 1 {
		t.Fatalf("deleted %d: %v", deleted, err)
	}
	if found, err := reader.Search(ctx, "c", question); err != nil || len(found.Passages) > 0 {
		t.Fatalf("%+v: %v", found, err)
	}
}
