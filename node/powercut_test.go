package node

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage"
	"github.com/vectord/vectord/storage/storagetest"
)

var quiet = slog.New(slog.NewTextHandler(io.Discard, nil))

// seedOf returns the seed of a random test, from VECTORD_TEST_SEED if that is set. A failed test
// prints its seed.
func seedOf(t *testing.T) uint64 {
	seed := rand.Uint64()
	if text := os.Getenv("VECTORD_TEST_SEED"); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("VECTORD_TEST_SEED: %v", err)
		}
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("repeat with VECTORD_TEST_SEED=%d", seed)
		}
	})
	return seed
}

const cutDim = 8

// cutState is the expected content of a collection: the vector and payload of each point as text,
// by id.
type cutState map[uint64]string

func pointText(v []float32, payload []byte) string { return fmt.Sprint(v, " ", string(payload)) }

// cutHistory creates random operations and records the state after each.
type cutHistory struct {
	rng    *rand.Rand
	states []cutState // states[i] is the state after i operations
	points map[uint64]api.Point
}

func (h *cutHistory) vector() []float32 {
	v := make([]float32, cutDim)
	for i := range v {
		v[i] = float32(h.rng.NormFloat64())
	}
	return v
}

func (h *cutHistory) ids(n int) []api.PointID {
	ids := make([]api.PointID, 0, n)
	for id := range h.points {
		if len(ids) == n {
			break
		}
		ids = append(ids, api.NumberID(id))
	}
	return ids
}

// next creates an operation and records the state after it.
func (h *cutHistory) next() api.Operation {
	var op api.Operation
	switch k := h.rng.IntN(10); {
	case k < 6 || len(h.points) < 20:
		op.Kind = api.OpUpsert
		for _, id := range h.rng.Perm(120)[:1+h.rng.IntN(30)] {
			p := api.Point{ID: api.NumberID(uint64(id)), Vectors: api.Unnamed(h.vector()),
				Payload: fmt.Appendf(nil, `{"group":%d}`, h.rng.IntN(5))}
			op.Points = append(op.Points, p)
			h.points[uint64(id)] = p
		}
	case k < 8:
		op.Kind, op.IDs = api.OpDelete, h.ids(1+h.rng.IntN(10))
		for _, id := range op.IDs {
			delete(h.points, id.Number())
		}
	case k < 9:
		op.Kind, op.IDs = api.OpOverwritePayload, h.ids(1+h.rng.IntN(10))
		op.Payload = fmt.Appendf(nil, `{"group":%d,"again":%d}`, h.rng.IntN(5), len(h.states))
		for _, id := range op.IDs {
			p := h.points[id.Number()]
			p.Payload = op.Payload
			h.points[id.Number()] = p
		}
	default:
		op.Kind = api.OpUpdateVectors
		for _, id := range h.ids(1 + h.rng.IntN(10)) {
			p := h.points[id.Number()]
			p.Vectors = api.Unnamed(h.vector())
			h.points[id.Number()] = p
			op.Points = append(op.Points, api.Point{ID: id, Vectors: api.Unnamed(p.Vectors.Unnamed())})
		}
	}
	state := cutState{}
	for id, p := range h.points {
		state[id] = pointText(p.Vectors.Unnamed(), p.Payload)
	}
	h.states = append(h.states, state)
	return op
}

// cut is a simulated power cut. It records which operations had begun and which were acknowledged
// at that moment.
type cut struct {
	operation     string
	disk          *storagetest.CrashFS
	percent       int
	acked, begun  int64
	hadCollection bool
}

// keptPercents are the shares of the unsynced data that survive power cuts.
var keptPercents = []int{0, 50, 100}

func TestPowerCuts(t *testing.T) { powerCuts(t, 12, 1) }

// TestLongPowerCuts uses a longer history and tries every share of the unsynced data at each cut.
func TestLongPowerCuts(t *testing.T) {
	testutil.Long(t)
	powerCuts(t, 60, len(keptPercents))
}

// powerCuts cuts the power after every file operation of a history, and starts a node on the
// remaining data. The node must have the state after some operation that is not earlier than the
// last acknowledged one. Its index must find exactly the points of this state.
func powerCuts(t *testing.T, operations, cutsEach int) {
	seed := seedOf(t)
	var begun, acked atomic.Int64
	var created atomic.Bool
	var mu sync.Mutex
	var cuts []cut
	var disk *storagetest.CrashFS
	var stopped atomic.Bool
	disk = storagetest.NewCrashFS(func(operation string) {
		if stopped.Load() {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		for range cutsEach {
			percent := keptPercents[len(cuts)%len(keptPercents)]
			// Read the variable acked before copying the disk, and the variable begun after that,
			// so that both limits are safe.
			c := cut{operation: operation, percent: percent, acked: acked.Load(), hadCollection: created.Load()}
			c.disk = disk.Crash(percent, seed+uint64(len(cuts)))
			c.begun = begun.Load()
			cuts = append(cuts, c)
		}
	})
	n := open(t, disk)
	ctx := context.Background()
	config := api.DefaultCollectionConfig(cutDim, api.Euclid)
	config.Optimizer.IndexingThreshold = 1 // builds a graph from the first points on
	if err := n.Engine().CreateCollection(ctx, "c", config); err != nil {
		t.Fatal(err)
	}
	created.Store(true)
	h := &cutHistory{rng: rand.New(rand.NewPCG(seed, 1)), states: []cutState{{}}, points: map[uint64]api.Point{}}
	for i := range operations {
		op := h.next()
		begun.Add(1)
		if _, err := n.Engine().Write(ctx, "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
			t.Fatal(err)
		}
		acked.Add(1)
		if i%(operations/3) == 1 { // closing writes the graph's checkpoint, which the next start reads
			if err := n.Close(); err != nil {
				t.Fatal(err)
			}
			n = open(t, disk)
		}
	}
	stopped.Store(true)
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d power cuts", len(cuts))
	for _, c := range cuts {
		checkCut(t, c, h.states)
		if t.Failed() {
			return
		}
	}
}

func open(t *testing.T, fs storage.FS) *Node {
	t.Helper()
	n, err := Open(Config{DataDir: "data", FS: fs, MemoryLimit: 256 << 20, Logger: quiet,
		Fatal: func(err error) { panic(err) }})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func checkCut(t *testing.T, c cut, states []cutState) {
	t.Helper()
	n := open(t, c.disk)
	defer n.Close()
	name := fmt.Sprintf("after %q with %d%% of unsynced data", c.operation, c.percent)
	db, ctx := n.Engine(), context.Background()
	if !db.CollectionExists("c") {
		if c.hadCollection {
			t.Errorf("%s: the collection is gone", name)
		}
		return
	}
	page, err := db.Scroll(ctx, "c", api.ScrollRequest{Limit: api.MaxLimit,
		Select: api.Selection{Payload: true, Vectors: true}})
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	found := cutState{}
	for _, r := range page.Points {
		found[r.ID.Number()] = pointText(r.Vectors.Unnamed(), r.Payload)
	}
	if !slices.ContainsFunc(states[c.acked:c.begun+1], func(s cutState) bool { return maps.Equal(s, found) }) {
		t.Errorf("%s: %d points are no state between operation %d, acknowledged, and %d, begun", name,
			len(found), c.acked, c.begun)
		return
	}
	// Whatever the graph's checkpoint contained, the index must find these points and no others.
	for _, r := range page.Points {
		hits, err := db.Search(ctx, "c", api.Query{Nearest: api.Near(r.Vectors.Unnamed()), Limit: 1,
			Params: api.SearchParams{HNSWEf: 200}})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if len(hits) != 1 || hits[0].ID != r.ID || hits[0].Score > 1e-3 {
			t.Errorf("%s: a search for the vector of point %s found %v", name, r.ID, hits)
			return
		}
	}
	hits, err := db.Search(ctx, "c", api.Query{Nearest: api.Near(make([]float32, cutDim)), Limit: 1000,
		Params: api.SearchParams{HNSWEf: 1000}})
	if err != nil || len(hits) != len(found) {
		t.Errorf("%s: a search for all points found %d of %d (%v)", name, len(hits), len(found), err)
	}
}
