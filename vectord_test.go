package vectord

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/storage/storagetest"
)

// TestMain fails if any test leaves a goroutine behind.
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// openWithCollection opens a DB that has the collection "c", with vectors of two components.
func openWithCollection(t *testing.T, dir string, o *Options) *DB {
	t.Helper()
	db, err := Open(dir, o)
	testutil.Must(t, err)
	t.Cleanup(func() { _ = db.Close() }) // the tests that care check the error
	exists, err := db.Collections().Exists(t.Context(), "c")
	testutil.Must(t, err)
	if !exists {
		testutil.Must(t, db.Collections().Create(t.Context(), "c", api.DefaultCollectionConfig(2, api.Cosine)))
	}
	return db
}

func write(ctx context.Context, db *DB, op api.Operation) error {
	return testutil.ErrOf(db.Points().Write(ctx, "c", []api.Operation{op}, api.WriteOptions{}))
}

func upsert(id uint64, vector ...float32) api.Operation {
	return api.Operation{Kind: api.OpUpsert, Points: []api.Point{{ID: api.NumberID(id), Vectors: api.Unnamed(vector)}}}
}

func wantPoints(t *testing.T, db *DB, want int) {
	t.Helper()
	if got, err := db.Points().Count(t.Context(), "c", api.CountRequest{}); err != nil || got != want {
		t.Errorf("got %d points and error %v, want %d points", got, err, want)
	}
}

func TestTwoDBsKeepTheirOwnData(t *testing.T) {
	dir := t.TempDir()
	first, second := openWithCollection(t, dir, nil), openWithCollection(t, t.TempDir(), nil)
	testutil.Must(t, write(t.Context(), first, upsert(1, 1, 0)))
	testutil.Must(t, first.Close())
	wantPoints(t, second, 0)
	wantPoints(t, openWithCollection(t, dir, nil), 1)
}

func TestOpenDirectoryIsLockedUnderAllItsNames(t *testing.T) {
	parent := t.TempDir()
	t.Chdir(parent)
	testutil.Must(t, os.Symlink(parent, "link"))
	db := openWithCollection(t, "link/data", nil)
	for _, name := range []string{"link/data", "data", filepath.Join(parent, "data")} {
		if _, err := Open(name, nil); !errors.Is(err, ErrLocked) {
			t.Errorf("Open(%q): got %v, want ErrLocked", name, err)
		}
	}
	testutil.Must(t, write(t.Context(), db, upsert(1, 1, 0)))
}

func TestEveryMethodRefusesAfterClose(t *testing.T) {
	db := openWithCollection(t, t.TempDir(), nil)
	testutil.Must(t, db.Close())
	testutil.Must(t, db.Close())
	for _, part := range []any{db.Collections(), db.Points(), db.Memories(), db.Documents(), db.Snapshots(), db.Queues(),
		db.Tasks(), db.Agents(), db.Router(), db.States()} {
		for method, fn := range reflect.ValueOf(part).Methods() {
			var args []reflect.Value
			for in := range fn.Type().Ins() {
				args = append(args, reflect.Zero(in))
			}
			args[0] = reflect.ValueOf(t.Context())
			results := fn.Call(args)
			err, _ := results[len(results)-1].Interface().(error)
			if !errors.Is(err, ErrClosed) || api.KindOf(err) != api.KindClosed {
				t.Errorf("%s: got %v, want ErrClosed", method.Name, err)
			}
		}
	}
}

func TestCloseInterruptsWaitingCalls(t *testing.T) {
	ctx, db := t.Context(), openWithCollection(t, t.TempDir(), nil)
	testutil.Must(t, db.Agents().Register(ctx, "idle", api.AgentConfig{Queues: []string{"empty"}}))
	submitted, err := db.Tasks().Submit(ctx, "unserved", []api.NewTask{{}})
	testutil.Must(t, err)
	state, err := db.States().Put(ctx, "key", nil, api.StateWrite{})
	testutil.Must(t, err)
	calls := []func() error{
		func() error {
			return testutil.ErrOf(db.Tasks().Lease(ctx, api.LeaseRequest{AgentID: "idle", WaitMS: api.MaxLeaseWaitMillis}))
		},
		func() error { return testutil.ErrOf(db.Tasks().Result(ctx, submitted[0].TaskID, time.Hour)) },
		func() error {
			_, _, err := db.States().Wait(ctx, "key", state.Version, time.Hour)
			return err
		},
		func() error {
			return db.Tasks().Events(ctx, api.EventSource{}, func(api.TaskEvent) error { return nil })
		},
	}
	ended := make(chan error)
	for _, call := range calls {
		go func() { ended <- call() }()
	}
	testutil.Must(t, write(ctx, db, upsert(1, 1, 0))) // the calls usually begin to wait meanwhile
	testutil.Must(t, db.Close())
	for range calls {
		if err := <-ended; !errors.Is(err, ErrClosed) {
			t.Errorf("got %v, want ErrClosed", err)
		}
	}
}

func TestFailedDiskMakesCallsFail(t *testing.T) {
	var broken atomic.Bool
	disk, dir := storagetest.Failing(func() error {
		if broken.Load() {
			return syscall.EIO
		}
		return nil
	}), t.TempDir()
	ctx, db := t.Context(), openWithCollection(t, dir, &Options{fs: disk})
	testutil.Must(t, write(ctx, db, upsert(1, 1, 0)))
	broken.Store(true)
	for i, err := range []error{
		write(ctx, db, upsert(2, 0, 1)),
		testutil.ErrOf(db.Points().Count(ctx, "c", api.CountRequest{})),
		testutil.ErrOf(db.Tasks().Submit(ctx, "q", []api.NewTask{{}})),
		db.Err(),
		db.Close(),
	} {
		if !errors.Is(err, ErrFailed) || !errors.Is(err, syscall.EIO) {
			t.Errorf("call %d: got %v, want ErrFailed with its cause", i, err)
		}
	}
	broken.Store(false)
	wantPoints(t, openWithCollection(t, dir, &Options{fs: disk}), 1)
}

func TestProcessKeepsItsSettings(t *testing.T) {
	var logged bytes.Buffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelDebug})))
	limit := debug.SetMemoryLimit(-1)
	db := openWithCollection(t, t.TempDir(), &Options{MemoryLimit: memoryLimitMin})
	testutil.Must(t, write(t.Context(), db, upsert(1, 1, 0)))
	testutil.Must(t, testutil.ErrOf(db.Snapshots().Create(t.Context(), "c")))
	if hasMetrics(t, prometheus.DefaultGatherer) {
		t.Error("the default registry has metrics of the DB")
	}
	testutil.Must(t, db.Close())
	if got := debug.SetMemoryLimit(-1); got != limit {
		t.Errorf("the memory limit has changed from %d to %d", limit, got)
	}
	if logged.Len() > 0 {
		t.Errorf("the default logger got %s", &logged)
	}
}

func hasMetrics(t *testing.T, g prometheus.Gatherer) bool {
	t.Helper()
	families, err := g.Gather()
	testutil.Must(t, err)
	for _, family := range families {
		if strings.HasPrefix(family.GetName(), "vectord_") {
			return true
		}
	}
	return false
}

func TestDBsShareARegistryByLabels(t *testing.T) {
	registry := prometheus.NewRegistry()
	labeled := func(name string) *Options {
		return &Options{Metrics: prometheus.WrapRegistererWith(prometheus.Labels{"db": name}, registry)}
	}
	a, b := openWithCollection(t, t.TempDir(), labeled("a")), openWithCollection(t, t.TempDir(), labeled("b"))
	if _, err := Open(t.TempDir(), labeled("a")); err == nil {
		t.Error("a second DB got the same label")
	}
	if !hasMetrics(t, registry) {
		t.Error("open DBs have no metrics")
	}
	testutil.Must(t, errors.Join(a.Close(), b.Close()))
	if hasMetrics(t, registry) {
		t.Error("closed DBs have metrics")
	}
	openWithCollection(t, t.TempDir(), labeled("a"))
}

func TestZeroFieldsGetDefaults(t *testing.T) {
	ctx, db := t.Context(), openWithCollection(t, t.TempDir(), nil)
	complete, err := db.Collections().Info(ctx, "c")
	testutil.Must(t, err)
	want := complete.Config
	want.HNSW.M = 32
	testutil.Must(t, db.Collections().Create(ctx, "short", api.CollectionConfig{HNSW: api.HNSWConfig{M: 32},
		Params: api.CollectionParams{Vectors: want.Params.Vectors}}))
	if info, err := db.Collections().Info(ctx, "short"); err != nil || !reflect.DeepEqual(info.Config, want) {
		t.Errorf("got %+v and error %v, want %+v", info.Config, err, want)
	}

	queue := func(given, want api.QueueConfig) {
		t.Helper()
		testutil.Must(t, db.Queues().Put(ctx, "q", given))
		if info, err := db.Queues().Get(ctx, "q"); err != nil || !reflect.DeepEqual(info.Config, want) {
			t.Errorf("got %+v and error %v, want %+v", info.Config, err, want)
		}
	}
	config := api.DefaultQueueConfig()
	queue(api.QueueConfig{}, config)
	config.Backoff.Factor = 3
	queue(api.QueueConfig{Backoff: api.Backoff{Factor: 3}}, config)
	config.MaxInFlight = 0
	queue(config, config)

	near := api.Query{Nearest: api.Near([]float32{1, 0})}
	testutil.Must(t, testutil.ErrOf(db.Collections().CreateFieldIndex(ctx, "c", "tag", api.FieldSchema{Type: api.FieldKeyword}, true)))
	testutil.Must(t, errors.Join(
		testutil.ErrOf(db.Points().Search(ctx, "c", api.Query{Prefetch: []api.Query{near}, Fusion: &api.Fusion{}})),
		testutil.ErrOf(db.Points().SearchGroups(ctx, "c", api.Groups{Query: near, By: "tag"})),
		testutil.ErrOf(db.Points().Scroll(ctx, "c", api.ScrollRequest{})),
		testutil.ErrOf(db.Points().Facet(ctx, "c", api.Facet{Key: "tag"})),
		testutil.ErrOf(db.Points().Matrix(ctx, "c", api.Matrix{})),
		testutil.ErrOf(db.Points().Map(ctx, "c", api.MapRequest{})),
		testutil.ErrOf(db.Memories().Search(ctx, "c", api.MemoryQuery{Vector: &near.Nearest.Vector})),
		testutil.ErrOf(db.Memories().List(ctx, "c", api.MemoryList{})),
		testutil.ErrOf(db.Router().Route(ctx, api.RouteRequest{Queue: "q"})),
		testutil.ErrOf(db.States().List(ctx, api.StateList{})),
	))
}

func TestCallerAndDBShareNoMemory(t *testing.T) {
	ctx, db := t.Context(), openWithCollection(t, t.TempDir(), nil)
	vector, explanation := []float32{3, 4}, api.Explanation{}
	testutil.Must(t, write(ctx, db, upsert(1, vector...)))
	testutil.Must(t, testutil.ErrOf(db.Points().Search(ctx, "c", api.Query{Nearest: api.Near(vector), Explain: &explanation})))
	if !slices.Equal(vector, []float32{3, 4}) || explanation.Matching != 1 {
		t.Errorf("the vector is now %v, and the explanation %+v", vector, explanation)
	}

	testutil.Must(t, db.Queues().Put(ctx, "q", api.QueueConfig{Durability: api.InMemory}))
	buffer := []byte(`"mine"`)
	submitted, err := db.Tasks().Submit(ctx, "q", []api.NewTask{{Payload: buffer}})
	testutil.Must(t, err)
	testutil.Must(t, testutil.ErrOf(db.States().Put(ctx, "key", buffer, api.StateWrite{})))
	clear(buffer)
	for range 2 {
		task, err := db.Tasks().Get(ctx, submitted[0].TaskID)
		testutil.Must(t, err)
		state, err := db.States().Get(ctx, "key")
		testutil.Must(t, err)
		if string(task.Payload) != `"mine"` || string(state.Value) != `"mine"` {
			t.Fatalf("the task has %q, and the state %q", task.Payload, state.Value)
		}
		clear(task.Payload)
		clear(state.Value)
	}
}

func TestArgumentsThatNoServerPassesOnAreRefused(t *testing.T) {
	ctx, db := t.Context(), openWithCollection(t, t.TempDir(), nil)
	f := func(err error, want string) {
		t.Helper()
		if api.KindOf(err) == api.KindInternal || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want a refusal with %q", err, want)
		}
	}
	field := func(c api.FieldCondition) *api.Filter { return &api.Filter{Must: []api.Condition{{Field: &c}}} }
	endless := &api.Filter{}
	endless.Must = []api.Condition{{Filter: endless}}
	f(write(ctx, db, api.Operation{}), "Kind is missing")
	f(write(ctx, db, api.Operation{Kind: api.OpDelete}), "needs IDs or Filter")
	f(write(ctx, db, api.Operation{Kind: api.OpSetExpiry, IDs: []api.PointID{{}}, Expires: -1}), "Expires")
	f(write(ctx, db, upsert(1, 1, float32(math.NaN()))), "finite")
	f(write(ctx, db, api.Operation{Kind: api.OpDelete,
		Filter: field(api.FieldCondition{Key: "a", Match: &api.Match{Value: &api.Scalar{}}})}), "Kind must be")
	f(testutil.ErrOf(db.Points().Count(ctx, "c", api.CountRequest{Filter: endless})), "contains itself")
	f(testutil.ErrOf(db.Points().Search(ctx, "c", api.Query{Nearest: &api.Example{Vector: api.Vector{Kind: api.TextVector}}})),
		"needs Text")
	f(testutil.ErrOf(db.Points().Search(ctx, "c", api.Query{Shard: &api.ShardQuery{}})), "Shard")
	f(testutil.ErrOf(db.Memories().Store(ctx, "c", []api.Memory{{Text: "\xff"}}, nil, api.WriteOptions{})), "UTF-8")
	f(db.Collections().UpdateAliases(ctx, []api.AliasAction{{}}), "exactly one")
	f(db.Collections().Update(ctx, "c", api.CollectionUpdate{HNSW: []byte(`{"max_layers":2}`)}), "max_layers")
	f(testutil.ErrOf(db.Collections().CreateFieldIndex(ctx, "c", "a",
		api.FieldSchema{Type: api.FieldBool, Params: []byte(`{"type":"text"}`)}, false)), "Params")
	f(testutil.ErrOf(db.Tasks().Submit(ctx, "q", []api.NewTask{{}, {Payload: []byte("{")}})), "[1]: Payload")
	f(testutil.ErrOf(db.Tasks().Submit(ctx, "q", []api.NewTask{{Metadata: []byte("1")}})), "expected an object")
	f(testutil.ErrOf(db.Tasks().Call(ctx, []api.TaskCall{{ID: api.TaskID{1}, LeaseID: 1}})), "no kind of call")
	f(testutil.ErrOf(db.Tasks().Count(ctx, api.TaskScroll{Status: []api.TaskStatus{99}})), "no status")
	testutil.Must(t, write(ctx, db, upsert(1, 1, 0)))
}

// lengthModel embeds a text as its length and a 1. For the text "broken", it omits the 1.
type lengthModel struct{}

func (lengthModel) Name() string { return "length" }
func (lengthModel) Dim() int     { return 2 }

func (lengthModel) Embed(_ context.Context, texts []string) (vectors [][]float32, _ error) {
	for _, text := range texts {
		vector := []float32{float32(len(text)), 1}
		if text == "broken" {
			vector = vector[:1]
		}
		vectors = append(vectors, vector)
	}
	return vectors, nil
}

func TestOwnEmbedderIsUsedAndChecked(t *testing.T) {
	db := openWithCollection(t, t.TempDir(), &Options{Embedder: lengthModel{}})
	store := func(text string) error {
		return testutil.ErrOf(db.Memories().Store(t.Context(), "c", []api.Memory{{Text: text}}, nil, api.WriteOptions{}))
	}
	if err := store("broken"); err == nil {
		t.Error("a vector of the wrong size was accepted")
	}
	testutil.Must(t, store("sound"))
	wantPoints(t, db, 1)
}

func TestBackupCanBeRestored(t *testing.T) {
	db, dir := openWithCollection(t, t.TempDir(), nil), t.TempDir()
	testutil.Must(t, write(t.Context(), db, upsert(1, 1, 0)))
	var backup bytes.Buffer
	testutil.Must(t, db.Backup(t.Context(), &backup))
	testutil.Must(t, node.Restore(dir, &backup))
	wantPoints(t, openWithCollection(t, dir, nil), 1)
}
