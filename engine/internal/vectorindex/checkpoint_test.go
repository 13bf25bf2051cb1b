package vectorindex

import (
	"io"
	"math"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/storage"
)

// fileEvents records the order of the steps of a checkpoint.
type fileEvents struct {
	files
	events []string
}

func (f *fileEvents) WriteFile(name string, write func(io.Writer) error) error {
	err := f.files.WriteFile(name, func(w io.Writer) error {
		err := write(w)
		f.events = append(f.events, "written")
		return err
	})
	f.events = append(f.events, "replaced")
	return err
}

func (f *fileEvents) SyncAndTrim(shard uint32, upTo uint64) error {
	err := f.files.SyncAndTrim(shard, upTo)
	f.events = append(f.events, "synced")
	return err
}

// TestCheckpointSyncsBeforeItReplaces checks that a new checkpoint of a graph replaces the old one
// only after all vectors that it may contain are durable. Otherwise a power cut could leave codes
// of vectors that storage does not have.
func TestCheckpointSyncsBeforeItReplaces(t *testing.T) {
	b := newBench(t, 2, api.Dot)
	slots := make([]uint32, 200)
	for i := range slots {
		slots[i] = uint32(i)
	}
	b.put(slots, func(slot uint32) []float32 { return []float32{float32(slot), 1} })
	b.Settle()
	events := &fileEvents{files: b.builder.files}
	b.builder.files = events
	if err := b.builder.checkpoint(); err != nil {
		t.Fatal(err)
	}
	if want := []string{"synced", "written", "replaced"}; !slices.Equal(events.events, want) {
		t.Errorf("the checkpoint was %q, want %q", events.events, want)
	}
	if got, want := b.feed.spare(math.MaxUint64), b.through.Load(); got != want {
		t.Errorf("the checkpoint covers the log to %d, want %d", got, want)
	}
}

func TestDerivedNames(t *testing.T) {
	for _, set := range []storage.VectorSet{{}, {Shard: 1, Number: 2}, {Shard: 1<<32 - 1, Number: 1<<16 - 1}} {
		if got, ok := SetOfFile(checkpointName(set)); !ok || got != set {
			t.Errorf("%q is the checkpoint of %s, %v", checkpointName(set), got, ok)
		}
		if got, ok := SetOfFile(codesName(set, 0xab)); !ok || got != set {
			t.Errorf("%q has codes of %s, %v", codesName(set, 0xab), got, ok)
		}
		if got, ok := SetOfFile(tuningName(set)); !ok || got != set {
			t.Errorf("%q is the recall of %s, %v", tuningName(set), got, ok)
		}
	}
	for _, name := range []string{"", "shard-.graph", "shard-1.graph", "shard-1-.graph", "shard-01-0.graph", "shard-4294967296-0.graph", "shard-1-65536.graph",
		"shard-1-0", "shard-1-0.other", "1-0.graph", "shard-x-0.graph", "shard--1-0.graph", "shard-1-0-0.graph",
		"shard-1-0.codes", "shard-1-0.ab.codes", "shard-1-0.00000000000000ab.graph"} {
		if got, ok := SetOfFile(name); ok {
			t.Errorf("%q is taken for a file of %s", name, got)
		}
	}
}
