package engine

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/testutil"
)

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
