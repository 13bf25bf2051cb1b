package engine

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/logversion"
)

// heard is a log that remembers its entries.
type heard struct {
	logOf

	proposing sync.Mutex // keeps the entries in the order of the log when shards propose at once
	entries   []logentry.Entry
}

func (l *heard) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	l.proposing.Lock()
	defer l.proposing.Unlock()
	r, err := l.logOf.Propose(ctx, group, command)
	l.entries = append(l.entries, logentry.Entry{Group: group, Index: l.last, Time: int64(l.last), Command: command})
	return r, err
}

// newUntrusted returns a DB whose log may contain lies, with a collection of 10 points.
func newUntrusted(t testing.TB) *heard {
	r := newBlankReplica(t, true)
	if err := r.db.RaiseVersionAlone(logversion.Newest); err != nil {
		t.Fatal(err)
	}
	l := &heard{logOf: logOf{r: r, last: 1}}
	r.db.Start(l)
	t.Cleanup(r.close)
	ctx := context.Background()
	config := api.DefaultCollectionConfig(2, api.Cosine)
	config.Params.ShardNumber = 2
	if err := r.engine.CreateCollection(ctx, "c", config); err != nil {
		t.Fatal(err)
	}
	for id := range uint64(10) {
		l.write(t, api.Operation{Kind: api.OpUpsert, Points: []api.Point{
			{ID: api.NumberID(id), Vectors: api.Unnamed([]float32{1, float32(id)}), Payload: []byte(`{"n": 7}`)}}})
	}
	return l
}

func (l *heard) write(t testing.TB, ops ...api.Operation) {
	t.Helper()
	if _, err := l.r.engine.Write(context.Background(), "c", ops, api.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
}

// TestLiesAreRefused checks that commands that no honest member sends are refused, and do not stop
// the DB.
func TestLiesAreRefused(t *testing.T) {
	l := newUntrusted(t)
	col := l.r.db.catalog.Collections["c"]
	here := col.ShardOf(api.NumberID(1))
	there := col.Shards[0]
	if here == there {
		there = col.Shards[1]
	}
	f := func(group uint32, command []byte, want string) {
		t.Helper()
		result, err := l.logOf.Propose(t.Context(), group, command)
		if err != nil || result.Err == nil || !strings.Contains(result.Err.Error(), want) {
			t.Errorf("got %v (%v), want %q", result.Err, err, want)
		}
	}
	encoded := func(kind commands.Kind, body any) []byte {
		b, err := commands.Encode(kind, body)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	write := func(shard uint32, values ...float32) []byte {
		w := commands.Write{Collection: col.ID, Shard: shard, Operations: []api.Operation{{Kind: api.OpUpsert,
			Points: []api.Point{{ID: api.NumberID(1), Vectors: api.Unnamed(values)}}}}}
		b, err := w.Append(nil)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	f(here.Group, write(here.ID, 1), "expected dim: 2, got 1")
	f(there.Group, write(there.ID, 1, 2), "point 1 is not one of shard")
	f(there.Group, write(here.ID, 1, 2), "is not one of collection")
	f(here.Group, write(here.ID, 1, 2)[:20], "no honest member sends this")
	f(catalog.MetaGroup, nil, "command of 0 bytes")
	f(catalog.MetaGroup, []byte{1, 15, 1}, "commands of kind 15")
	f(catalog.MetaGroup, encoded(commands.KindSetVersion, setVersion{nextVersion}), "commands of kind 17")
	f(catalog.MetaGroup, encoded(commands.KindFieldReady, fieldReady{Collection: col.ID}), "commands of kind 10")
	for kind := commands.KindReshard; kind <= commands.KindForward; kind++ {
		f(catalog.MetaGroup, encoded(kind, nil), fmt.Sprintf("commands of kind %d", kind))
	}
	f(here.Group, encoded(commands.KindDeleteCollection, deleteCollection{Name: "c"}), "in group")
	f(catalog.MetaGroup, encoded(commands.KindCreateCollection, createCollection{Name: "d"}), "shard_number")
	f(catalog.MetaGroup, nextCommand, "this needs version")
	keyed, modeled := api.DefaultCollectionConfig(2, api.Dot), api.DefaultCollectionConfig(2, api.Dot)
	keyed.Params.ShardingMethod = api.ShardingCustom
	changing := api.VectorParams{Size: 2, Distance: api.Dot, Next: &api.NextModel{Size: 2}}
	modeled.Params.Vectors[""] = changing
	f(catalog.MetaGroup, encoded(commands.KindCreateCollection, createCollection{Name: "d", Config: keyed}), "nor shard keys")
	f(catalog.MetaGroup, encoded(commands.KindCreateCollection, createCollection{Name: "d", Config: modeled}), "change the model")
	f(catalog.MetaGroup, encoded(commands.KindCreateVectorName,
		createVectorName{Collection: "c", Name: "v", Vectors: api.NewVectors{Dense: &changing}}), "change the model")
	f(catalog.MetaGroup, encoded(commands.KindBeginModelChange, nil), "change the model")
	if result, err := l.logOf.Propose(t.Context(), here.Group, write(here.ID, 1, 2)); err != nil || result.Err != nil {
		t.Errorf("an honest write: %v, %v", result.Err, err)
	}
}

// TestLargeFilterInLedger checks that a write by a large filter reaches all points, although the
// members cut its commands short.
func TestLargeFilterInLedger(t *testing.T) {
	const points, conditions = 500, 2000
	l := newUntrusted(t)
	upsert := upsertFirst(points, `{"n":1}`)
	l.write(t, upsert)
	op := api.Operation{Kind: api.OpDelete,
		Filter: &api.Filter{Should: slices.Repeat(filterFrom(t, keyIs("n", 1)).Must, conditions)}}
	l.write(t, op)
	if n, err := l.r.engine.Count(t.Context(), "c", api.CountRequest{}); n != 0 || err != nil {
		t.Errorf("%d points are left: %v", n, err)
	}
}

// TestLargeForgetInLedger is TestLargeFilterInLedger for memories, with ids beside the filter.
func TestLargeForgetInLedger(t *testing.T) {
	const conditions, count = 1000, 2000
	l := newUntrusted(t)
	l.write(t, upsertFirst(count, `{"n":1,"text":"x","kind":"semantic","created_at":"2026-01-01T00:00:00Z"}`))
	s := api.MemorySelector{Filter: &api.Filter{Should: slices.Repeat(filterFrom(t, keyIs("n", 1)).Must, conditions)}}
	for id := range uint64(count) {
		s.IDs = append(s.IDs, api.NumberID(id))
	}
	if n, err := l.r.engine.ForgetMemories(t.Context(), "c", s); n != count || err != nil {
		t.Errorf("%d of %d memories were forgotten: %v", n, count, err)
	}
}

// TestIndexOfUntrusted checks that a new payload index is complete at once, so that nobody has to
// say when it is.
func TestIndexOfUntrusted(t *testing.T) {
	l := newUntrusted(t)
	result, err := l.r.engine.CreateFieldIndex(t.Context(), "c", "n", api.FieldSchema{Type: api.FieldInteger}, false)
	if err != nil || result.Pending {
		t.Fatalf("pending: %t, %v", result.Pending, err)
	}
	filter, err := api.ParseFilter([]byte(`{"must": {"key": "n", "match": {"value": 7}}}`))
	if err != nil {
		t.Fatal(err)
	}
	if n, err := l.r.engine.Count(t.Context(), "c", api.CountRequest{Filter: filter}); err != nil || n != 10 {
		t.Errorf("%d points match (%v), want 10", n, err)
	}
	if d := l.r.db.catalog.Collections["c"].Fields.ByName("n"); !d.Ready {
		t.Error("the index is not ready")
	}
}

// FuzzUntrusted changes and mixes honest commands at random, also those of other kinds of logs. The
// DB must refuse or apply them, and continue. Another member must then have the same data.
func FuzzUntrusted(f *testing.F) {
	for seed := range uint64(40) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 0))
		l := newUntrusted(t)
		l.write(t, api.Operation{Kind: api.OpSetPayload, IDs: []api.PointID{api.NumberID(1)}, Payload: []byte(`{"a": {"b": 2}}`), Key: "a"})
		honest := slices.Clone(l.entries)
		for _, generate := range []func(*randomLog, int){(*randomLog).ofMain, (*randomLog).ofShard} {
			honest = append(honest, randomEntries(t, rng, generate, 20)...)
		}
		for range 200 {
			e := honest[rng.IntN(len(honest))]
			if _, err := l.Propose(t.Context(), e.Group, damaged(rng, e.Command, 0)); err != nil {
				t.Fatal(err)
			}
		}
		other := newBlankReplica(t, true)
		defer other.close()
		if err := other.db.RaiseVersionAlone(logversion.Newest); err != nil {
			t.Fatal(err)
		}
		other.apply(l.entries...)
		if a, b := l.r.dump(), other.dump(); a != b {
			t.Errorf("two members differ:\n%s\n\n%s", a, b)
		}
	})
}
