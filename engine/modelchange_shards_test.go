package engine

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/testutil"
)

// mirrorModel makes the vectors of a toyModel backwards. They have the same size, so only a wrong
// result shows that the two were mixed up.
type mirrorModel struct{ toyModel }

func (mirrorModel) Name() string { return "mirror" }

func (m mirrorModel) EmbedQueries(ctx context.Context, all []string) ([][]float32, error) {
	return m.Embed(ctx, all)
}

func (m mirrorModel) Embed(ctx context.Context, all []string) ([][]float32, error) {
	made, err := m.toyModel.Embed(ctx, all)
	for _, v := range made {
		slices.Reverse(v)
	}
	return made, err
}

// switchBench has a distributed collection "c" with a point for each of the switchWords. The test
// takes the part of the cluster's leader, and shards only get the definitions that it sends.
type switchBench struct {
	*cluster
	t  *testing.T
	co *Coordinator
}

var switchWords = []string{"tea", "rain", "bread", "horse", "lamp", "river", "stone", "cloud", "apple"}

func withSwitchBench(t *testing.T, test func(b *switchBench)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		b, models := &switchBench{c, t, c.base.engine}, schema.Models{mirrorModel{}, toyModel{}}
		give := func(db *DB) { db.models, db.reader.Models, db.backfiller.models = models, models, models }
		give(c.base.db)
		b.co.reader.Models = models
		config := api.DefaultCollectionConfig(toyDim, api.Cosine)
		config.Params.ShardNumber, config.Params.Distributed = 3, true
		testutil.Must(t, b.co.CreateCollection(t.Context(), "c", config))
		for _, s := range c.shards {
			give(s.db)
		}
		for i, word := range switchWords {
			testutil.Must(t, b.write(wordPoint(i, word)))
		}
		testutil.Must(t, b.co.ChangeModel(t.Context(), "c", api.ModelChange{Model: "mirror"}))
		test(b)
	})
}

func wordPoint(id int, word string) api.Point {
	return api.Point{ID: api.NumberID(uint64(id)), Payload: fmt.Appendf(nil, `{"text":%q}`, word),
		Vectors: api.Vectors{{Vector: api.Vector{Kind: api.TextVector, Text: &api.Document{Text: word}}}}}
}

func (b *switchBench) col() *catalog.Collection { return b.co.catalog.Get(1) }

// briefly returns a context for a request that may have to wait for the test.
func (b *switchBench) briefly() context.Context {
	ctx, cancel := context.WithTimeout(b.t.Context(), time.Second)
	b.t.Cleanup(cancel)
	return ctx
}

func (b *switchBench) write(points ...api.Point) error {
	return testutil.ErrOf(b.co.Write(b.briefly(), "c", []api.Operation{{Kind: api.OpUpsert, Points: points}}, api.WriteOptions{}))
}

// find searches for a word. If the search succeeds, it must find the word's point.
func (b *switchBench) find(id int, word string) error {
	b.t.Helper()
	hits, err := b.co.Search(b.briefly(), "c", api.Query{Nearest: &api.Example{Vector: wordPoint(id, word).Vectors[0].Vector}, Limit: 1})
	if err == nil && (len(hits) != 1 || hits[0].ID != api.NumberID(uint64(id)) || hits[0].Score < 0.99) {
		b.t.Fatalf("%q finds %+v", word, hits)
	}
	return err
}

func (b *switchBench) findAll() {
	b.t.Helper()
	for i, word := range switchWords {
		testutil.Must(b.t, b.find(i, word))
	}
}

// advance takes the leader's steps for open shards until a condition holds.
func (b *switchBench) advance(what string, holds func(*catalog.Collection) bool) {
	b.t.Helper()
	testutil.Eventually(b.t, what, func() bool {
		b.co.fanout.advanceChange(b.t.Context(), b.col(), true)
		return holds(b.col())
	})
}

func (b *switchBench) seal() {
	b.t.Helper()
	b.advance("the seal", func(c *catalog.Collection) bool { return c.Switches.Sealed })
}

func (b *switchBench) finish() {
	b.t.Helper()
	b.advance("the end of the change", func(c *catalog.Collection) bool { return !c.ChangingModel() })
}

func TestShardsSwitchTogether(t *testing.T) {
	withSwitchBench(t, func(b *switchBench) {
		t, ctx, f := b.t, b.t.Context(), b.co.fanout
		prepared, err := b.co.PrepareWrites(ctx, &api.Effects{Points: map[string][]api.Point{"c": {wordPoint(20, "late")}}}, false)
		testutil.Must(t, err)
		deliver := func() error {
			return testutil.ErrOf(b.co.Deliver(ctx, prepared.Outbox[0].To, logentry.Delivery{From: 7, Messages: prepared.Outbox}))
		}
		b.seal()
		testutil.Must(t, f.settle(ctx, "c"))
		b.findAll()
		if info, err := b.co.CollectionInfo("c"); err != nil || info.Status != api.StatusYellow ||
			*info.ModelChange != (api.ModelChangeProgress{Model: "mirror", Points: len(switchWords), Embedded: len(switchWords)}) {
			t.Errorf("the sealed collection is %s with %+v: %v", info.Status, info.ModelChange, err)
		}
		if err, late := b.write(wordPoint(21, "sealed")), deliver(); api.KindOf(err) != api.KindTimeout || !catalog.IsStale(late) {
			t.Errorf("a sealed shard answers a write with %v, and a delivery with %v", err, late)
		}

		before := b.col()
		if f.switchSealed(ctx, before.ID) || len(b.col().Switches.Names) != 1 {
			t.Fatalf("no switch: %+v", b.col().Switches)
		}
		definition, err := definitionOf(b.col(), nil, f.db.Version())
		testutil.Must(t, err)
		testutil.Must(t, b.Shard(before.Placement[0]).Follow(ctx, definition))
		for i, word := range switchWords {
			if err := b.find(i, word); api.KindOf(err) != api.KindTimeout {
				t.Fatalf("a search of shards with different models: %v", err)
			}
		}
		testutil.Must(t, f.settle(ctx, "c"))
		b.findAll()

		// These requests were made for the former model.
		if _, err := b.co.reader.CountIn(ctx, before, nil); !catalog.IsStale(err) {
			t.Errorf("a read: %v", err)
		}
		run := func(p api.Point) error {
			return testutil.ErrOf(f.writeTo(before, writeRequest{}).Run(ctx, []api.Operation{{Kind: api.OpUpsert, Points: []api.Point{p}}}))
		}
		if err := run(api.Point{ID: api.NumberID(22), Vectors: api.Unnamed(slices.Repeat([]float32{1}, toyDim))}); api.CodeOf(err) != api.CodeModelChanged {
			t.Errorf("a write of a vector: %v", err)
		}
		testutil.Must(t, run(wordPoint(23, "text")))
		testutil.Must(t, deliver())
		testutil.Must(t, b.find(23, "text"))
		testutil.Must(t, b.find(20, "late"))
		b.finish()
	})
}

// A shard that has got a point without a text after it was ready must keep its old vectors.
func TestShardsOpenWithoutSwitch(t *testing.T) {
	withSwitchBench(t, func(b *switchBench) {
		t, ctx := b.t, b.t.Context()
		b.seal()
		bare := api.Point{ID: api.NumberID(30), Vectors: api.Unnamed(slices.Repeat([]float32{1}, toyDim))}
		testutil.Must(t, b.write(bare)) // its shard does not know of the seal yet
		if !b.co.fanout.switchSealed(ctx, b.col().ID) || b.col().Change == nil {
			t.Fatalf("the shards were not opened: %+v", b.col().Switches)
		}
		b.advance("the report", func(c *catalog.Collection) bool { return c.Switches.WithoutText == 1 })
		if info, err := b.co.CollectionInfo("c"); err != nil || info.Status != api.StatusRed {
			t.Errorf("the status is %s: %v", info.Status, err)
		}
		testutil.Must(t, b.write(wordPoint(30, "found")))
		b.seal()
		b.co.fanout.switchSealed(ctx, b.col().ID)
		b.finish()
		b.findAll()
		testutil.Must(t, b.find(30, "found"))
	})
}

// A shard may skip definitions, and so the end of one change and the beginning of the next.
func TestShardsSkipStepsOfChanges(t *testing.T) {
	withSwitchBench(t, func(b *switchBench) {
		t, ctx := b.t, b.t.Context()
		b.seal()
		testutil.Must(t, b.co.fanout.settle(ctx, "c"))
		testutil.Must(t, testutil.ErrOf(b.co.CancelModelChange(ctx, "c")))
		for _, model := range []string{"mirror", "toy"} {
			testutil.Must(t, b.co.ChangeModel(ctx, "c", api.ModelChange{Model: model}))
			b.seal()
			b.findAll()
			b.co.fanout.switchSealed(ctx, b.col().ID)
		}
		b.finish()
		b.findAll()
		if model := b.col().Config.Params.Vectors[""].Model; model != "toy" {
			t.Errorf("the model is %s", model)
		}
	})
}

// TestMemoriesRepeatedAfterSwitch: the model that the server chooses is no part of a request. A
// request that names its model gets the first result even if the server no longer has that model.
func TestMemoriesRepeatedAfterSwitch(t *testing.T) {
	withSwitchBench(t, func(b *switchBench) {
		store := func(model, key string) ([]api.MemoryResult, error) {
			return b.co.StoreMemories(b.t.Context(), "c", []api.Memory{{Text: "tea", Model: model}}, nil,
				api.WriteOptions{IdempotencyKey: key})
		}
		first, err := store("", "key")
		testutil.Must(b.t, err)
		old := toyModel{}.Name()
		testutil.Must(b.t, testutil.ErrOf(store(old, "named")))
		b.seal()
		b.co.fanout.switchSealed(b.t.Context(), b.col().ID)
		b.finish()
		if again, err := store("", "key"); err != nil || again[0].ID != first[0].ID {
			b.t.Errorf("first %+v, then %+v: %v", first, again, err)
		}
		if _, err := store("mirror", "key"); api.KindOf(err) != api.KindUnprocessable {
			b.t.Errorf("a request that names a model: %v", err)
		}
		b.co.reader.Models = b.co.reader.Models[:1]
		testutil.Must(b.t, testutil.ErrOf(store(old, "named")))
		if _, err := store(old, "new"); api.KindOf(err) != api.KindUnsupported {
			b.t.Errorf("a new request for a model that is gone: %v", err)
		}
	})
}
