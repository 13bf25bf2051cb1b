package engine

import (
	"context"
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

// These tests construct one part of the engine each, without the parts above it.

// recordingLog records the kinds of commands, and returns the given results in turn.
type recordingLog struct {
	kinds   []commands.Kind
	results []logentry.Result
}

func (l *recordingLog) Propose(_ context.Context, _ uint32, command []byte) (r logentry.Result, err error) {
	l.kinds = append(l.kinds, commands.Kind(command[1]))
	if len(l.results) > 0 {
		r, l.results = l.results[0], l.results[1:]
	}
	return r, nil
}

func (l *recordingLog) Barrier(context.Context) (uint64, error) { return 0, nil }

func (l *recordingLog) proposer() *proposer { return &proposer{Log: l, version: &versionGate{}} }

func TestDBServesAShardWithoutCoordinator(t *testing.T) {
	store, err := storage.Open(storage.Options{Dir: "data", FS: storagetest.NewCrashFS(nil), Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	db, err := Open(store, Options{Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	db.Start(&fieldLog{r: &replica{t: t, db: db}})

	d, err := json.Marshal(definition{Name: "c", Version: logversion.Newest, Revision: 1,
		Config: api.DefaultCollectionConfig(1, api.Dot), Numbers: map[string]uint16{"": 0}, NextNumber: 1})
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Follow(t.Context(), d); err != nil {
		t.Fatal(err)
	}
	if _, err := db.Write(t.Context(), "c", partOf(pointsTo(5))); err != nil {
		t.Fatal(err)
	}
	hits, err := db.Search(t.Context(), "c", api.Query{Nearest: &api.Example{Vector: api.Dense([]float32{1})}, Limit: 1})
	if err != nil || len(hits) != 1 || hits[0].ID != api.NumberID(4) {
		t.Errorf("found %v, want point 4: %v", hits, err)
	}
}

// replacedShard is a shard that refuses its first calls of Count, as if it were sealed.
type replacedShard struct {
	Shards
	deadShard
	refusals int
}

func (s *replacedShard) Shard(api.ShardPlacement) ShardClient { return s }

func (s *replacedShard) Count(context.Context, string, *api.Filter) (int, error) {
	if s.refusals--; s.refusals >= 0 {
		return 0, ErrShardReplaced()
	}
	return 7, nil
}

func TestCoordinatorRetriesReplacedShards(t *testing.T) {
	// The DB has only a catalog: neither a store nor a log.
	db := newDB(nil, Options{Process: NewProcess(0, nil), Now: time.Now})
	defer db.cancel()
	col, err := collectionOf(db.shapes, catalog.Meta{ID: 1, Name: "c", Config: api.DefaultCollectionConfig(1, api.Dot),
		Numbers: map[string]uint16{"": 0}, Placement: []api.ShardPlacement{{Shard: 1}}})
	if err != nil {
		t.Fatal(err)
	}
	db.catalog.Put(col)
	co, err := NewCoordinator(db, CoordinatorOptions{Shards: &replacedShard{refusals: 2}})
	if err != nil {
		t.Fatal(err)
	}
	defer co.Close()
	if n, err := co.Count(t.Context(), "c", api.CountRequest{}); n != 7 || err != nil {
		t.Errorf("counted %d points, want 7: %v", n, err)
	}
}

func TestFieldBuilderFillsAllShardsFirst(t *testing.T) {
	log := &recordingLog{results: []logentry.Result{{Value: filled{next: 10, more: true}}}}
	b := &fieldBuilder{log: log.proposer()}
	col := &catalog.Collection{ShardMap: catalog.ShardMap{Shards: []*shard.Shard{{}, {}}}}
	if err := b.build(t.Context(), col, &payloadindex.Spec{}); err != nil {
		t.Fatal(err)
	}
	fill := commands.KindFillField
	if want := []commands.Kind{fill, fill, fill, commands.KindFieldReady}; !slices.Equal(log.kinds, want) {
		t.Errorf("proposed %v, want %v", log.kinds, want)
	}

	deposed, resign := context.WithCancel(t.Context())
	resign()
	log.kinds = nil
	if err := b.build(deposed, col, &payloadindex.Spec{}); err == nil || log.kinds != nil {
		t.Errorf("a former leader has proposed %v: %v", log.kinds, err)
	}
}

func TestJanitorDropsOnlyUnrenewedCollections(t *testing.T) {
	log, name, now := &recordingLog{}, catalog.StagedName("c", "x"), time.Now()
	j := &stagingJanitor{catalog: catalog.New(), log: log.proposer(), logger: quiet}
	j.catalog.Put(&catalog.Collection{ID: 1, Name: name, Schema: schema.Schema{Shape: &schema.Shape{}}})
	j.dropAbandoned(t.Context(), now)
	j.renewed(name)
	j.dropAbandoned(t.Context(), now.Add(abandonedAfter))
	if log.kinds != nil {
		t.Fatalf("proposed %v in spite of a renewal", log.kinds)
	}
	j.dropAbandoned(t.Context(), now.Add(2*abandonedAfter))
	if !slices.Equal(log.kinds, []commands.Kind{commands.KindDeleteCollection}) {
		t.Errorf("proposed %v, want a deletion", log.kinds)
	}
}

func TestSnapshotterLimitsAndEndsOperations(t *testing.T) {
	s, err := newSnapshotter(&fanout{}, nil, CoordinatorOptions{SnapshotDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	for range snapshotOperationsMax {
		ctx, end, err := s.gate.enter(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		context.AfterFunc(ctx, end)
	}
	if _, err := s.CreateSnapshot(t.Context(), "c"); api.KindOf(err) != api.KindOverloaded {
		t.Errorf("one operation too many: %v", err)
	}
	s.close() // returns only if it has canceled all operations
	if _, err := s.CreateSnapshot(t.Context(), "c"); api.KindOf(err) != api.KindClosed {
		t.Errorf("an operation after close: %v", err)
	}
}
