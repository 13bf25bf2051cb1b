package node

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/guard"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/server"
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
