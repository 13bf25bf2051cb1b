package engine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/documents"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/testutil"
)

// countingModel counts the stored texts that it embeds, apart from those of a relevance.Scale.
type countingModel struct {
	toyModel
	of *documentBench
}

func (m countingModel) Embed(ctx context.Context, all []string) ([][]float32, error) {
	for _, s := range all {
		if !strings.Contains(s, "# ") {
			continue
		}
		if before := m.of.beforeEmbedding.Load(); before != nil {
			if err := (*before)(ctx, s); err != nil {
				return nil, err
			}
		}
		m.of.embedded.Add(1)
	}
	return m.toyModel.Embed(ctx, all)
}

// documentBench has a collection "c" for documents.
type documentBench struct {
	t        *testing.T
	engine   *Coordinator
	embedded atomic.Int64
	// beforeEmbedding, if set, can hold up or fail the embedding of a passage.
	beforeEmbedding atomic.Pointer[func(ctx context.Context, text string) error]
}

func newDocumentBench(t *testing.T, shards int, distributed bool) *documentBench {
	c := newCluster(t)
	b := &documentBench{t: t, engine: c.base.engine}
	models := schema.Models{countingModel{of: b}}
	b.engine.main().models, b.engine.main().reader.Models, b.engine.reader.Models = models, models, models
	b.engine.main().backfiller.models = models
	config := api.DefaultCollectionConfig(toyDim, api.Cosine)
	config.Params.ShardNumber, config.Params.Distributed = shards, distributed
	testutil.Must(b.t, b.engine.CreateCollection(t.Context(), "c", config))
	for _, p := range b.documents().Collection.Placement {
		c.Shard(p)
		db := c.shards[p.Shard].db
		db.models, db.reader.Models, db.backfiller.models = models, models, models
	}
	return b
}

// forEachLayout runs a test with one shard, with several, and with distributed ones.
func forEachLayout(t *testing.T, test func(t *testing.T, b *documentBench)) {
	t.Run("one", func(t *testing.T) { test(t, newDocumentBench(t, 1, false)) })
	t.Run("several", func(t *testing.T) { test(t, newDocumentBench(t, 3, false)) })
	t.Run("distributed", func(t *testing.T) { test(t, newDocumentBench(t, 3, true)) })
}

func (b *documentBench) documents() documents.Store {
	s, err := b.engine.documentsOf("c")
	testutil.Must(b.t, err)
	return s
}

// store stores a document, and checks its result and how many texts the model has embedded.
func (b *documentBench) store(d api.NewDocument, status api.DocumentStatus, passages, embedded int) {
	b.t.Helper()
	b.embedded.Store(0)
	got, err := b.engine.StoreDocuments(b.t.Context(), "c", []api.NewDocument{d}, api.DocumentOptions{})
	testutil.Must(b.t, err)
	want := api.DocumentResult{Name: d.Name, Status: status, Passages: passages, Embedded: embedded}
	if got[0] != want || b.embedded.Load() != int64(embedded) {
		b.t.Fatalf("got %+v after embedding %d texts, want %+v", got[0], b.embedded.Load(), want)
	}
}

func (b *documentBench) search(q api.DocumentQuery) []api.DocumentHit {
	b.t.Helper()
	found, err := b.engine.SearchDocuments(b.t.Context(), "c", q)
	testutil.Must(b.t, err)
	return found.Passages
}

func (b *documentBench) hasPoints(want int) {
	b.t.Helper()
	if n, err := b.engine.Count(b.t.Context(), "c", api.CountRequest{}); err != nil || n != want {
		b.t.Fatalf("%d points, want %d: %v", n, want, err)
	}
}

const editionPassages = 6

// edition returns a version of a document, whose passages all contain its word.
func edition(name, word string) api.NewDocument {
	d := api.NewDocument{Name: name, Format: api.FormatMarkdown}
	for i := range editionPassages {
		d.Text += fmt.Sprintf("# Part %d\nRefunds %s\n", i, word)
	}
	return d
}

var allOfEdition = api.DocumentQuery{Text: "refunds", Limit: 2 * editionPassages}

// editionOf returns the word of the edition if the hits are all its passages and nothing else.
func editionOf(hits []api.DocumentHit) (word string, ok bool) {
	words := map[string]bool{}
	for _, h := range hits {
		_, word, _ = strings.Cut(h.Text, "Refunds ")
		words[word] = true
	}
	return word, len(words) == 1 && len(hits) == editionPassages
}

func (b *documentBench) finds(want string) {
	b.t.Helper()
	hits := b.search(allOfEdition)
	if word, ok := editionOf(hits); word != want || !ok && want != "" {
		b.t.Fatalf("want the edition %q, got %+v", want, hits)
	}
}

func TestDocuments(t *testing.T) {
	forEachLayout(t, func(t *testing.T, b *documentBench) {
		shop := api.NewDocument{Name: "help/shop.md", Text: "# Cars\nWe sell an automobile.\n# Dogs\nBring your hound."}
		b.store(shop, api.DocumentCreated, 2, 2)
		b.store(shop, api.DocumentUnchanged, 2, 0)
		shop.Text = "# Hours\nWe open at nine.\n" + shop.Text
		b.store(shop, api.DocumentUpdated, 3, 1)
		shop.Metadata = json.RawMessage(`{"team":"sales"}`)
		b.store(shop, api.DocumentUpdated, 3, 0)
		b.store(api.NewDocument{Name: "book", Pages: []string{"", "# hound"}}, api.DocumentCreated, 1, 1)
		b.store(api.NewDocument{Name: "empty"}, api.DocumentCreated, 0, 0)
		b.hasPoints(3 + 4)
		_, err := b.engine.StoreMemories(t.Context(), "c", []api.Memory{{Text: "dog"}}, nil, api.WriteOptions{})
		testutil.Must(b.t, err)

		best := func(q api.DocumentQuery, want string) {
			t.Helper()
			q.Text, q.Limit = "dog", 1
			got := ""
			for _, h := range b.search(q) {
				got = fmt.Sprint(h.Document, "|", h.Heading, "|", h.Line, "|", h.Page, "|", string(h.Metadata))
			}
			if got != want {
				t.Errorf("%+v: got %s, want %s", q, got, want)
			}
		}
		const inShop = `help/shop.md|Dogs|5|0|{"team":"sales"}`
		best(api.DocumentQuery{Prefix: "b"}, "book||0|2|")
		best(api.DocumentQuery{Prefix: "help/"}, inShop)
		best(api.DocumentQuery{Filter: &api.Filter{Must: []api.Condition{api.Equals("metadata.team", "sales")}}}, inShop)
		best(api.DocumentQuery{MinScore: new(2.0)}, "")

		lists := func(l api.DocumentList, want string) {
			t.Helper()
			page, err := b.engine.ListDocuments(t.Context(), "c", l)
			got := ""
			for _, d := range page.Documents {
				got += fmt.Sprint(d.Name, ":", d.Passages, " ")
			}
			if got += "> " + page.Next; err != nil || got != want {
				t.Errorf("%+v: got %q, want %q: %v", l, got, want, err)
			}
		}
		lists(api.DocumentList{Limit: 1}, "book:1 > book")
		lists(api.DocumentList{Limit: 2, After: "book"}, "empty:0 help/shop.md:3 > ")
		lists(api.DocumentList{Prefix: "e"}, "empty:0 > ")

		lookalike := api.Point{ID: api.NumberID(1), Payload: []byte(`{"kind":"passage","document":"empty"}`)} // of a client
		testutil.Must(b.t, testutil.ErrOf(b.engine.Write(t.Context(), "c", api.Upsert(lookalike), api.WriteOptions{})))
		if n, err := b.engine.DeleteDocuments(t.Context(), "c", []string{shop.Name, "empty", "empty", "none"}); err != nil || n != 2 {
			t.Fatalf("deleted %d: %v", n, err)
		}
		lists(api.DocumentList{}, "book:1 > ")
		b.hasPoints(2 + 1 + 1)
	})
}

func TestDocumentsFitTheModel(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	// The model reads toyTokens words, and makes no vector of digits.
	results, err := b.engine.StoreDocuments(t.Context(), "c", []api.NewDocument{
		{Name: "a", Pages: []string{strings.Repeat("word ", 2*toyTokens) + "hound", "12345", "cat"}}}, api.DocumentOptions{})
	if err != nil || results[0].Passages != 5 || results[0].Waiting != 0 {
		t.Fatalf("%+v: %v", results, err)
	}
	if hits := b.search(api.DocumentQuery{Text: "dog"}); hits[0].Text != "hound" {
		t.Errorf("%+v", hits)
	}
	if hits := b.search(api.DocumentQuery{Text: "12345"}); hits[0].Text != "12345" { // neither text has a vector
		t.Errorf("%+v", hits)
	}
	b.waits(0)
}

func TestDocumentsAreRefused(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	f := func(d api.NewDocument, kind api.Kind, want string) {
		t.Helper()
		_, err := b.engine.StoreDocuments(t.Context(), "c", []api.NewDocument{edition("good", "old"), d}, api.DocumentOptions{})
		if api.KindOf(err) != kind || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s with %q", err, kind, want)
		}
		b.hasPoints(0)
	}
	large := json.RawMessage(fmt.Sprintf(`{"a":%q}`, strings.Repeat("x", 60_000)))
	f(api.NewDocument{}, api.KindUnprocessable, "name: is empty")
	f(api.NewDocument{Name: "good"}, api.KindUnprocessable, "twice")
	f(api.NewDocument{Name: "a", Text: "\xff"}, api.KindUnprocessable, "UTF-8")
	f(api.NewDocument{Name: "a", Text: "a", Pages: []string{"a"}}, api.KindUnprocessable, "together")
	f(api.NewDocument{Name: "a", Format: "pdf"}, api.KindUnprocessable, "format")
	f(api.NewDocument{Name: "a", Metadata: json.RawMessage(`[]`)}, api.KindInvalid, "object")
	f(api.NewDocument{Name: "a", Text: strings.Repeat("a", api.MaxDocumentTextBytes)}, api.KindTooLarge, "fewer")
	f(api.NewDocument{Name: "a", Pages: slices.Repeat([]string{"a"}, api.MaxDocumentPassages)}, api.KindTooLarge, "passages")
	f(api.NewDocument{Name: "a", Pages: slices.Repeat([]string{"a"}, 600), Metadata: large}, api.KindTooLarge, "copy")
}

// crashingPoints writes one point at a time, and fails after some of them.
type crashingPoints struct {
	documents.Points
	left int
}

var errCrashed = errors.New("crashed")

func (p *crashingPoints) Write(ctx context.Context, name string, ops []api.Operation, o api.WriteOptions) ([]api.UpdateResult, error) {
	var steps []api.Operation
	for _, op := range ops {
		for _, point := range op.Points {
			steps = append(steps, api.Operation{Kind: op.Kind, Points: []api.Point{point}})
		}
		for _, id := range op.IDs {
			steps = append(steps, api.Operation{Kind: op.Kind, IDs: []api.PointID{id}})
		}
	}
	for _, step := range steps {
		if p.left--; p.left < 0 {
			return nil, errCrashed
		}
		if _, err := p.Points.Write(ctx, name, []api.Operation{step}, o); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// storeUntil stores a document, but stops after it has changed some points.
func (b *documentBench) storeUntil(points int, d api.NewDocument) {
	b.t.Helper()
	ctx, s := b.t.Context(), b.documents()
	s.Points = &crashingPoints{s.Points, points}
	w, err := s.NewWrite(ctx, toyModel{}, []api.NewDocument{d})
	testutil.Must(b.t, err)
	if err = w.Stage(ctx); err == nil {
		ops, failed := w.Finish(1)
		testutil.Must(b.t, failed)
		err = s.Commit(ctx, ops)
	}
	if !errors.Is(err, errCrashed) {
		b.t.Fatalf("no crash after %d points: %v", points, err)
	}
}

func TestInterruptedDocument(t *testing.T) {
	forEachLayout(t, func(t *testing.T, b *documentBench) {
		b.storeUntil(editionPassages, edition("a", "old"))
		b.finds("")
		for _, points := range []int{1, editionPassages, editionPassages + 1, 2 * editionPassages} {
			_, err := b.engine.StoreDocuments(t.Context(), "c", []api.NewDocument{edition("a", "old")}, api.DocumentOptions{})
			testutil.Must(b.t, err)
			b.hasPoints(editionPassages + 1)
			b.storeUntil(points, edition("a", "new"))
			if points <= editionPassages {
				b.finds("old")
			} else {
				b.finds("new")
			}
		}
		s := b.documents()
		s.Points = &crashingPoints{s.Points, 2}
		ops, _, err := s.Delete(t.Context(), []string{"a"})
		if err != nil || !errors.Is(s.Commit(t.Context(), ops), errCrashed) {
			t.Fatalf("no crash: %v", err)
		}
		b.finds("")
		_, err = b.engine.DeleteDocuments(t.Context(), "c", []string{"a"})
		testutil.Must(b.t, err)
		b.hasPoints(0)
	})
}

// TestDocumentChangesDuringSearch writes just before or after a round of a search.
func TestDocumentChangesDuringSearch(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	store := func(word string) {
		_, err := b.engine.StoreDocuments(t.Context(), "c", []api.NewDocument{edition("a", word)}, api.DocumentOptions{})
		testutil.Must(b.t, err)
	}
	f := func(round int, before, after func(), want string) {
		t.Helper()
		store("old")
		hits, err := b.documents().Search(t.Context(), func(ctx context.Context, q api.MemoryQuery) ([]backend.MemoryHit, *memories.Outcome, error) {
			if round--; round == 0 {
				before()
				defer after()
			}
			hits, outcome, err := b.engine.memories.SearchTexts(ctx, "c", q)
			if round > 0 { // force another round
				outcome.Lost.Store(true)
			}
			return hits, outcome, err
		}, allOfEdition)
		if word, ok := editionOf(hits.Passages); err != nil || !ok || word != want {
			t.Errorf("want the edition %q, got %+v: %v", want, hits, err)
		}
	}
	for round := 1; round <= 2; round++ {
		f(round, func() { store("new") }, func() {}, "new")
		f(round, func() { b.storeUntil(2, edition("a", "new")) }, func() { store("new") }, "new")
		f(round, func() { store("new") }, func() { store("old") }, "old")
	}
}

func TestConcurrentDocuments(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	b.store(edition("a", "first"), api.DocumentCreated, editionPassages, editionPassages)
	var writers sync.WaitGroup
	var running atomic.Int64
	for _, word := range []string{"red", "green", "blue"} {
		running.Add(1)
		writers.Go(func() {
			defer running.Add(-1)
			for i := range 15 {
				if _, err := b.engine.StoreDocuments(t.Context(), "c", []api.NewDocument{edition("a", fmt.Sprint(word, i))}, api.DocumentOptions{}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	for running.Load() > 0 && !t.Failed() {
		hits, err := b.engine.SearchDocuments(t.Context(), "c", allOfEdition)
		if _, ok := editionOf(hits.Passages); !ok {
			t.Errorf("%+v: %v", hits, err)
		}
	}
	writers.Wait()
	b.hasPoints(editionPassages + 1)
}

// TestSearchDuringImport checks that the passages of many unfinished documents hide no hit.
func TestSearchDuringImport(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	b.store(api.NewDocument{Name: "done", Text: "# Refunds take a week or two"}, api.DocumentCreated, 1, 1)
	var many []api.NewDocument
	for i := range 150 {
		many = append(many, api.NewDocument{Name: fmt.Sprint(i), Text: "Refunds"})
	}
	w, err := b.documents().NewWrite(t.Context(), toyModel{}, many)
	testutil.Must(b.t, err)
	testutil.Must(b.t, w.Stage(t.Context()))
	if hits := b.search(api.DocumentQuery{Text: "refunds", Limit: 1}); len(hits) != 1 || hits[0].Document != "done" {
		t.Errorf("%+v", hits)
	}
}

func TestStoringRepairsDocument(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	b.store(edition("a", "old"), api.DocumentCreated, editionPassages, editionPassages)
	_, err := b.engine.Write(t.Context(), "c", []api.Operation{{Kind: api.OpDelete,
		Filter: &api.Filter{Must: []api.Condition{api.Equals("heading", "Part 2")}}}}, api.WriteOptions{})
	testutil.Must(b.t, err)
	b.store(edition("a", "old"), api.DocumentUpdated, editionPassages, 1)
	b.finds("old")
}

// TestPassagesWithoutPositions has a document whose passages a client has changed.
func TestPassagesWithoutPositions(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	b.store(edition("a", "old"), api.DocumentCreated, editionPassages, editionPassages)
	strip := api.Operation{Kind: api.OpDeletePayload, Filter: api.FieldIs("kind", "passage"), Keys: []string{"position"}}
	testutil.Must(t, testutil.ErrOf(b.engine.Write(t.Context(), "c", []api.Operation{strip}, api.WriteOptions{})))
	b.finds("old")
	testutil.Must(t, testutil.ErrOf(b.engine.CreateFieldIndex(t.Context(), "c", "org", api.TenantFieldSchema(), true)))
	testutil.Must(t, testutil.ErrOf(b.engine.DeleteDocuments(t.Context(), "c", []string{"a"})))
	if n, err := b.engine.Count(t.Context(), "c", api.CountRequest{}); n != 0 || err != nil {
		t.Errorf("%d points are left, %v", n, err)
	}
}

// TestDocumentsInStrictMode has limits that are lower than the pages and batches of the server.
func TestDocumentsInStrictMode(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	b.store(edition("a", "old"), api.DocumentCreated, editionPassages, editionPassages)
	testutil.Must(b.t, b.engine.UpdateCollection(t.Context(), "c", api.CollectionUpdate{StrictMode: json.RawMessage(
		`{"enabled":true,"max_query_limit":2,"upsert_max_batchsize":1,"unindexed_filtering_retrieve":false}`)}))
	b.store(edition("a", "new"), api.DocumentUpdated, editionPassages, editionPassages)
	b.hasPoints(editionPassages + 1)
	if hits := b.search(api.DocumentQuery{Text: "refunds", Limit: 2}); len(hits) != 2 {
		t.Errorf("%+v", hits)
	}
}

// TestPassagesVanishDuringSearch has a round whose passages were all deleted before it read them.
func TestPassagesVanishDuringSearch(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	b.store(edition("a", "old"), api.DocumentCreated, editionPassages, editionPassages)
	first := true
	hits, err := b.documents().Search(t.Context(), func(ctx context.Context, q api.MemoryQuery) ([]backend.MemoryHit, *memories.Outcome, error) {
		if first {
			first = false
			lost := new(memories.Outcome)
			lost.Lost.Store(true)
			return nil, lost, nil
		}
		return b.engine.memories.SearchTexts(ctx, "c", q)
	}, allOfEdition)
	if _, ok := editionOf(hits.Passages); !ok {
		t.Errorf("%+v: %v", hits, err)
	}
}

func TestMovedDocumentKeepsItsVectors(t *testing.T) {
	forEachLayout(t, func(t *testing.T, b *documentBench) {
		b.store(edition("inbox/a", "hound"), api.DocumentCreated, editionPassages, editionPassages)
		b.store(edition("archive/b", "hound"), api.DocumentCreated, editionPassages, 0)
		testutil.Must(t, testutil.ErrOf(b.engine.DeleteDocuments(t.Context(), "c", []string{"inbox/a"})))
		b.waits(0)
		b.first("dog", "archive/b")
	})
}

func TestPassagesKnowTheirPlace(t *testing.T) {
	forEachLayout(t, func(t *testing.T, b *documentBench) {
		b.add(api.NewDocument{Name: "people/Hana Brandt.md", Text: "phone 1"}, api.NewDocument{Name: "people/Emil Novak.md", Text: "phone 2"},
			api.NewDocument{Name: "calls.md", Text: "Hana Brandt has asked for a phone"},
			api.NewDocument{Name: "one.md", Text: "# Kettle\nhot\n## Cleaning\nuse vinegar"},
			api.NewDocument{Name: "two.md", Text: "# Oven\nwarm\n## Cleaning\nuse soap"},
			api.NewDocument{Name: "code", Pages: []string{"x = time.perf_counter()", "lorem", "ipsum", "dolor"}})
		b.awaitEmbedded()
		b.first("phone of Hana Brandt", "people/Hana Brandt.md")
		b.first("phone of Emil Novak", "people/Emil Novak.md")
		for question, want := range map[string]string{"cleaning kettle": "one.md", "cleaning oven": "two.md"} {
			if hits := b.search(api.DocumentQuery{Text: question, Filter: &api.Filter{MustNot: []api.Condition{
				api.Equals("heading", "Kettle"), api.Equals("heading", "Oven")}}}); hits[0].Document != want {
				t.Errorf("%s: %+v", question, hits)
			}
		}
		if hits := b.search(api.DocumentQuery{Text: "perf_counter"}); hits[0].Text != "x = time.perf_counter()" ||
			hits[1].Text != "lorem" || hits[1].Score < 0.2*hits[0].Score {
			t.Errorf("want the passage and its neighbor, got %+v", hits)
		}
	})
}

func TestEqualPassagesAppearOnce(t *testing.T) {
	forEachLayout(t, func(t *testing.T, b *documentBench) {
		var all []api.NewDocument
		for i := range 100 {
			all = append(all, api.NewDocument{Name: fmt.Sprint("copy/", i), Text: "licence terms"})
		}
		b.add(append(all, api.NewDocument{Name: "a", Text: "a licence to drive a car"}, api.NewDocument{Name: "b", Text: "a licence to drive a car"})...)
		b.storeUntil(1, api.NewDocument{Name: "unfinished", Text: "a licence to drive a car"})
		b.awaitEmbedded()
		hits := b.search(api.DocumentQuery{Text: "licence terms", Limit: 3})
		if len(hits) != 2 || len(hits[0].Copies) != api.MaxPassageCopies || len(hits[1].Copies) != 1 ||
			len(hits[1].Document+hits[1].Copies[0].Document) != 2 || hits[1].Copies[0].Document == hits[1].Document {
			t.Errorf("%+v", hits)
		}
		if hits := b.search(api.DocumentQuery{Text: "car", Prefix: "a"}); len(hits) != 1 || hits[0].Copies != nil {
			t.Errorf("the prefix also holds for copies: %+v", hits)
		}
	})
}

func TestReadDocument(t *testing.T) {
	forEachLayout(t, func(t *testing.T, b *documentBench) {
		code := strings.Repeat("func f() {\n\tif a {\n\t\tb(c, d, e)\n\t}\n}\n\n", 50)
		b.add(edition("a", "old"), api.NewDocument{Name: "f.go", Text: code}, api.NewDocument{Name: "empty"},
			api.NewDocument{Name: "book", Pages: []string{"one", "", "two\n"}})
		f := func(r api.DocumentRange, want string) {
			t.Helper()
			got, err := b.engine.ReadDocument(t.Context(), "c", r)
			if err == nil && got.Text != want || err != nil && (want == "" || !strings.Contains(err.Error(), want)) {
				t.Errorf("%+v: got %q and %v, want %q", r, got.Text, err, want)
			}
		}
		f(api.DocumentRange{Name: "f.go"}, code)
		f(api.DocumentRange{Name: "empty"}, "")
		f(api.DocumentRange{Name: "book", To: 9}, "one\n\ntwo\n\n")
		f(api.DocumentRange{Name: "none"}, "has no document")
		f(api.DocumentRange{Name: "a", From: 7}, "has 6 passages")
		f(api.DocumentRange{Name: "a", From: 3, To: 2}, "must be 3 or larger")
		hit := b.search(api.DocumentQuery{Text: "part 0", Prefix: "a"})[0]
		f(hit.Around(1), "# Part 0\nRefunds old\n# Part 1\nRefunds old\n")
		b.add(edition("a", "new"))
		f(hit.Around(1), "has changed")
		testutil.Must(t, testutil.ErrOf(b.engine.Write(t.Context(), "c", []api.Operation{{Kind: api.OpDelete,
			Filter: &api.Filter{Must: []api.Condition{api.Equals("heading", "Part 2")}}}}, api.WriteOptions{})))
		f(api.DocumentRange{Name: "a"}, "store it again")
	})
}
