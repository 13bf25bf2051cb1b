package engine

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/testutil"
)

// TestSettingsWaitForTheVersion checks that requests get an error for settings that not all nodes
// know, and that Apply treats such settings as the older nodes do.
func TestSettingsWaitForTheVersion(t *testing.T) {
	b, ctx := emptyRecallBench(t, api.Euclid), t.Context()
	b.useVersion(settingsVersion - 1)
	plain := recallConfig(api.Euclid, 1)
	plain.Params.SparseVectors = map[string]api.SparseParams{"s": {Modifier: api.ModifierIDF}}
	if err := b.engine.CreateCollection(ctx, "c", plain); err != nil {
		t.Fatal(err)
	}
	turbo, cold := plain, plain
	turbo.Quantization, cold.HNSW.Memory = json.RawMessage(`{"turbo":{}}`), api.ResidencyCold
	update := func(u api.CollectionUpdate) error { return b.engine.UpdateCollection(ctx, "c", u) }
	propose := func(u api.CollectionUpdate) error {
		return b.db.log.proposeCatalog(ctx, commands.KindUpdateCollection, updateCollection{Name: "c", Update: u})
	}
	second := func(_ api.UpdateResult, err error) error { return err }
	requests := func() []error {
		return []error{
			b.engine.CreateCollection(ctx, "turbo", turbo),
			b.engine.CreateCollection(ctx, "cold", cold),
			update(api.CollectionUpdate{WriteConsistencyFactor: new(2)}),
			update(api.CollectionUpdate{Vectors: map[string]api.VectorUpdate{"": {Memory: api.ResidencyCold}}}),
			propose(api.CollectionUpdate{Quantization: turbo.Quantization}),
			second(b.engine.CreateVectorName(ctx, "c", "t",
				api.NewVectors{Dense: &api.VectorParams{Size: 2, Distance: api.Dot, Datatype: api.Turbo4}})),
			second(b.engine.CreateFieldIndex(ctx, "c", "f",
				api.FieldSchema{Type: api.FieldText, Params: json.RawMessage(`{"tokenizer":"code"}`)}, false)),
		}
	}
	for i, err := range requests() {
		if api.CodeOf(err) != api.CodeUpgrade {
			t.Errorf("request %d before the upgrade: %v", i, err)
		}
	}
	err := propose(api.CollectionUpdate{WriteConsistencyFactor: new(2), RescoringStrategy: "by_shard",
		SparseVectors: map[string]api.SparseParams{"s": {}}})
	if c := b.collection(); err != nil || c.Created != 0 || c.Config.Params.WriteConsistencyFactor != 1 ||
		c.Config.RescoringStrategy != "" || c.Config.Params.SparseVectors["s"].Modifier != "" {
		t.Errorf("older nodes would not store %+v, created at %d: %v", c.Config, c.Created, err)
	}

	if err := b.db.RaiseVersion(ctx, settingsVersion); err != nil {
		t.Fatal(err)
	}
	for i, err := range requests() {
		if err != nil {
			t.Errorf("request %d after the upgrade: %v", i, err)
		}
	}
}

func TestCreationTimeComesFromTheLog(t *testing.T) {
	b := emptyRecallBench(t, api.Euclid)
	if err := b.engine.CreateCollection(t.Context(), "c", recallConfig(api.Euclid, 1)); err != nil {
		t.Fatal(err)
	}
	_, created, err := b.db.LastApplied()
	if err != nil || created == 0 {
		t.Fatalf("time %d: %v", created, err)
	}
	b.update(api.CollectionUpdate{Metadata: json.RawMessage(`{"a":1}`)})
	b.restart()
	if info, err := b.engine.CollectionInfo("c"); err != nil || int64(info.Created) != created {
		t.Errorf("created at %d, want %d: %v", info.Created, created, err)
	}
}

// TestLongSubstitutesReachTheTarget uses two clusters, within which binary codes are nearly equal.
// A collection that asks for these codes keeps them. As a substitute, they give way to finer ones.
func TestLongSubstitutesReachTheTarget(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	b := emptyRecallBench(t, api.Euclid)
	config := recallConfig(api.Euclid, 1)
	config.Quantization = json.RawMessage(`{"binary":{}}`)
	if err := b.engine.CreateCollection(t.Context(), "c", config); err != nil {
		t.Fatal(err)
	}
	vector := func() []float32 {
		v, center := b.hard(), float32(b.rng.IntN(2)*20)
		for i := range v {
			v[i] += center
		}
		return v
	}
	b.upsert(0, recallVectorsMin, vector)
	remedied := func() bool {
		b.measure(recallRestMin)
		b.settle()
		return slices.Contains(b.vectors().Dense.Remedies().Names(), "int8_codes")
	}
	if recall := b.ask(30, vectorindex.EfMax, vector); remedied() || recall > 0.9 {
		t.Fatalf("binary: the graph has %s codes, and the recall is %v", b.vectors().Dense.Codec(), recall)
	}
	b.update(api.CollectionUpdate{Quantization: json.RawMessage(`{"turbo":{"bits":"bits1"}}`)})
	b.upsert(recallVectorsMin, recallVectorsMin/4, vector) // makes a measurement due
	if !remedied() {
		t.Errorf("turbo: the graph still has %s codes", b.vectors().Dense.Codec())
	}
	b.held(api.DefaultRecallTarget, vector)
}
