package engine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage"
)

// hold makes the model wait before each passage. The channel gets the text of a passage, and lets
// the model embed it. release lets it embed all others.
func (b *documentBench) hold() (texts <-chan string, release func()) {
	next, released := make(chan string), make(chan struct{})
	b.beforeEmbedding.Store(new(func(ctx context.Context, text string) error {
		select {
		case next <- text:
		case <-released:
		case <-ctx.Done():
		}
		return ctx.Err()
	}))
	return next, func() { close(released) }
}

// add stores documents without waiting for their vectors.
func (b *documentBench) add(all ...api.NewDocument) []api.DocumentResult {
	b.t.Helper()
	results, err := b.engine.StoreDocuments(b.t.Context(), "c", all, api.DocumentOptions{NoWait: true})
	testutil.Must(b.t, err)
	return results
}

func (b *documentBench) info() api.CollectionInfo {
	b.t.Helper()
	info, err := b.engine.CollectionInfo("c")
	testutil.Must(b.t, err)
	return info
}

// waits checks how many passages the status and a search report as waiting.
func (b *documentBench) waits(want int) {
	b.t.Helper()
	found, err := b.engine.SearchDocuments(b.t.Context(), "c", allOfEdition)
	testutil.Must(b.t, err)
	info := b.info()
	for _, e := range []*api.EmbeddingProgress{info.Embedding, found.Embedding} {
		if (e == nil) != (want == 0) || e != nil && (e.Waiting != want || info.Status == api.StatusGreen) {
			b.t.Fatalf("%s with %+v, want %d waiting passages", info.Status, e, want)
		}
	}
}

func (b *documentBench) awaitEmbedded() {
	b.t.Helper()
	testutil.Eventually(b.t, "all passages are embedded", func() bool {
		info := b.info()
		return info.Embedding == nil && info.Problem == ""
	})
}

func (b *documentBench) first(question, want string) {
	b.t.Helper()
	if hits := b.search(api.DocumentQuery{Text: question}); len(hits) == 0 || hits[0].Document != want {
		b.t.Fatalf("%q: want %s first, got %+v", question, want, hits)
	}
}

func TestWordsComeBeforeMeaning(t *testing.T) {
	forEachLayout(t, func(t *testing.T, b *documentBench) {
		b.store(api.NewDocument{Name: "old", Text: "# the price of the bread"}, api.DocumentCreated, 1, 1)
		_, release := b.hold()
		results := b.add(api.NewDocument{Name: "pets", Text: "# the price of the hound"}, edition("shop", "old"))
		if r := results[1]; r.Embedded != editionPassages || r.Waiting != editionPassages {
			t.Errorf("%+v", r)
		}
		b.waits(1 + editionPassages)
		b.first("the price of the hound", "pets") // although the other passage has most of the meaning
		b.first("dog", "old")
		release()
		b.awaitEmbedded()
		b.waits(0)
		b.first("dog", "pets")
	})
}

func TestScoresOfWaitingPassagesDiffer(t *testing.T) {
	forEachLayout(t, func(t *testing.T, b *documentBench) {
		b.hold()
		filler := strings.Repeat(" lorem ipsum", 4)
		b.add(api.NewDocument{Name: "once", Text: "# refunds" + filler + filler},
			api.NewDocument{Name: "shorter", Text: "# refunds" + filler},
			api.NewDocument{Name: "thrice", Text: "# refunds, refunds and refunds" + filler})
		b.waits(3)

		hits := b.search(api.DocumentQuery{Text: "refunds"})
		for i, want := range []string{"thrice", "shorter", "once"} {
			if hits[i].Document != want || i > 0 && hits[i].Score >= hits[i-1].Score {
				t.Errorf("hit %d is %s with the score %.3f, want %s with a score of its own", i, hits[i].Document, hits[i].Score, want)
			}
		}
	})
}

// hurried is a context whose time is always used up, but which does not end.
type hurried struct{ context.Context }

func (hurried) Deadline() (time.Time, bool) { return time.Now(), true }

func TestLargeDocumentTakesOneRequest(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	b.hold()
	results, err := b.engine.StoreDocuments(hurried{t.Context()}, "c", []api.NewDocument{edition("a", "new")}, api.DocumentOptions{})
	if err != nil || results[0].Waiting != editionPassages {
		t.Fatalf("%+v: %v", results, err)
	}
	b.finds("new")
}

func TestNewestPassagesComeFirst(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	texts, _ := b.hold()
	book := api.NewDocument{Name: "book.md"}
	for i := range 4 * embeddedPerCommand {
		book.Text += fmt.Sprintf("# Chapter\n%d\n", i)
	}
	b.add(book)
	<-texts // a batch has begun
	b.add(api.NewDocument{Name: "note", Text: "# note"})
	for range embeddedPerCommand - 1 {
		<-texts
	}
	if got := <-texts; got != "# note" {
		t.Errorf("the next batch begins with %q", got)
	}
}

func TestPassagesChangeWhileEmbedded(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	texts, release := b.hold()
	b.add(edition("a", "car"))
	<-texts
	b.add(edition("a", "hound"))
	release()
	b.awaitEmbedded()
	b.hasPoints(editionPassages + 1)
	b.finds("hound")
}

func TestEmbeddingStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newDocumentBench(t, 3, true)
		b.beforeEmbedding.Store(new(func(context.Context, string) error { return errors.New("out of order") }))
		results, err := b.engine.StoreDocuments(t.Context(), "c", []api.NewDocument{edition("a", "new")}, api.DocumentOptions{})
		if err != nil || results[0].Waiting != editionPassages {
			t.Fatalf("%+v: %v", results, err)
		}
		if info := b.info(); info.Status != api.StatusRed || !strings.Contains(info.Problem, "out of order") {
			t.Errorf("%s: %s", info.Status, info.Problem)
		}
		b.finds("new")
		b.beforeEmbedding.Store(nil)
		b.awaitEmbedded()
	})
}

func TestPanicOfTheModelCostsOneBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newDocumentBench(t, 1, false)
		before := service.Panics()
		b.beforeEmbedding.Store(new(func(context.Context, string) error { panic("in the model") }))
		b.add(api.NewDocument{Name: "pets", Text: "# the price of the hound"})
		time.Sleep(time.Minute)
		if n, problem := service.Panics()-before, b.info().Problem; n == 0 || n > 60 || !strings.Contains(problem, "in the model") {
			t.Errorf("got %d panics and the problem %q, want a few, and their value", n, problem)
		}

		b.beforeEmbedding.Store(nil)
		time.Sleep(backfillPauseMax)
		b.awaitEmbedded()
	})
}

func TestOnlyPassagesAreEmbedded(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	lookalike := api.Point{ID: api.NumberID(1), Payload: []byte(`{"kind":"passage","document":"a","text":"# mine"}`)}
	testutil.Must(t, testutil.ErrOf(b.engine.Write(t.Context(), "c", api.Upsert(lookalike), api.WriteOptions{})))
	b.store(edition("a", "old"), api.DocumentCreated, editionPassages, editionPassages)
	b.waits(0)
}

// TestShardsTakeTurnsAtTheModel has more shards with passages than the worker serves at once.
func TestShardsTakeTurnsAtTheModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newDocumentBench(t, 2*passageBatchesMax, false)
		var calls atomic.Int64
		b.beforeEmbedding.Store(new(func(context.Context, string) error {
			defer calls.Add(-1)
			if n := calls.Add(1); n > 1 {
				t.Errorf("%d calls at once", n)
			}
			time.Sleep(time.Second)
			return nil
		}))
		const documents = 10
		for i := range documents {
			b.add(edition(fmt.Sprint(i), "soon"))
		}
		time.Sleep(documents*editionPassages*time.Second + time.Minute)
		b.waits(0)
		if got := b.embedded.Load(); got != documents*editionPassages {
			t.Errorf("%d of %d passages were embedded", got, documents*editionPassages)
		}
	})
}

// TestOneTextHoldsUpNoOther has an endpoint that fails for one text, or refuses it.
func TestOneTextHoldsUpNoOther(t *testing.T) {
	for _, failure := range []error{errors.New("internal error"), api.Errorf(api.KindUnprocessable, "too long")} {
		synctest.Test(t, func(t *testing.T) {
			b := newDocumentBench(t, 1, false)
			b.beforeEmbedding.Store(new(func(_ context.Context, text string) error {
				if strings.Contains(text, "Part 2\nRefunds bad") {
					return failure
				}
				return nil
			}))
			b.add(edition("a", "bad"))
			b.add(edition("b", "good"))
			time.Sleep(time.Minute)
			if info := b.info(); info.Status != api.StatusRed || !strings.Contains(info.Problem, "a:5: ") {
				t.Errorf("%s: %s", info.Status, info.Problem)
			}
			b.waits(1)
			b.beforeEmbedding.Store(nil)
			time.Sleep(time.Minute)
			b.awaitEmbedded()
		})
	}
}

func TestWaitingPassagesCountAsVectors(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	b.hold()
	b.add(edition("a", "old"))
	testutil.Must(t, b.engine.UpdateCollection(t.Context(), "c", api.CollectionUpdate{
		StrictMode: []byte(`{"enabled":true,"max_collection_vector_size_bytes":2000}`)}))
	_, err := b.engine.StoreDocuments(t.Context(), "c", []api.NewDocument{edition("b", "new")}, api.DocumentOptions{NoWait: true})
	if api.KindOf(err) != api.KindLimited {
		t.Error(err)
	}
}

// TestPassagesKeepTheirSlots matters because a new slot would write all postings again.
func TestPassagesKeepTheirSlots(t *testing.T) {
	b := newDocumentBench(t, 1, false)
	slots := func() map[uint32]api.PointID {
		ids := map[uint32]api.PointID{}
		testutil.Must(t, b.engine.main().store.ScanSlots(1, func(slot uint32, row storage.SlotRow) error {
			ids[slot] = row.ID
			return nil
		}))
		return ids
	}

	_, release := b.hold()
	b.add(edition("a", "word"))
	before := slots()
	release()
	b.awaitEmbedded()

	if after := slots(); len(after) <= editionPassages || !maps.Equal(after, before) {
		t.Errorf("got the slots %v, want %v", after, before)
	}
}
