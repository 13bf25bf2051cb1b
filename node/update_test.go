package node

import (
	"encoding/json"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage/storagetest"
)

func TestUpdatesUnderSearches(t *testing.T) { updatesUnderSearches(t, 600, 1) }

// TestLongUpdatesUnderSearches uses graphs that take so long to change that many searches and
// writes happen meanwhile.
func TestLongUpdatesUnderSearches(t *testing.T) {
	testutil.Long(t)
	updatesUnderSearches(t, 3000, 2)
}

// updatesUnderSearches changes the graph settings of a collection during searches and writes. Each
// change must take effect in the background. Meanwhile no search may return too few or wrong hits,
// and exact answers must stay the same.
func updatesUnderSearches(t *testing.T, points, rounds int) {
	const seed = 11
	rng := rand.New(rand.NewPCG(seed, 1))
	disk := storagetest.NewCrashFS(nil)
	metrics := prometheus.NewRegistry()
	node, err := Open(Config{DataDir: "data", FS: disk, Logger: quiet, Metrics: metrics,
		Fatal: func(err error) { panic(err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := node.Close(); err != nil {
			t.Error(err)
		}
	}()
	db := node.Engine()
	config := api.DefaultCollectionConfig(nodeDim, api.Euclid)
	config.Optimizer.IndexingThreshold = 1
	if err := db.CreateCollection(background, "c", config); err != nil {
		t.Fatal(err)
	}
	vectors := clustered(rng, points)
	upsert(t, db, 0, vectors)
	waitIndexed(t, db, points)
	query := vectors[17]
	want := exactIDs(t, db, query, true)

	var stop atomic.Bool
	var busy sync.WaitGroup
	defer busy.Wait()
	defer stop.Store(true)
	for range 2 {
		busy.Go(func() {
			for !stop.Load() {
				hits, err := db.Search(background, "c",
					api.Query{Nearest: api.Near(query), Limit: 10, Params: api.SearchParams{HNSWEf: 400}})
				if err != nil || len(hits) != 10 {
					t.Errorf("%d hits, %v", len(hits), err)
					return
				}
				if hits[0].ID != api.NumberID(17) {
					t.Errorf("a point is not found where it is: %v", hits[0])
					return
				}
			}
		})
	}
	// Rewrite copies of points that are far from the query, which moves them from slot to slot.
	hits, err := db.Search(background, "c", api.Query{Nearest: api.Near(query), Limit: points,
		Params: api.SearchParams{Exact: true}})
	if err != nil || len(hits) != points {
		t.Fatalf("%d hits, %v", len(hits), err)
	}
	busy.Go(func() {
		for i := 0; !stop.Load(); i = (i + 1) % (points / 6) {
			far := slices.Clone(vectors[hits[points/2+i].ID.Number()])
			if _, err := db.Write(background, "c", []api.Operation{{Kind: api.OpUpsert, Points: []api.Point{{ID: api.NumberID(uint64(points + i)),
				Vectors: api.Unnamed(far)}}}}, api.WriteOptions{}); err != nil {
				t.Error(err)
				return
			}
		}
	})
	update := func(u api.CollectionUpdate) {
		t.Helper()
		if err := db.UpdateCollection(background, "c", u); err != nil {
			t.Fatal(err)
		}
	}
	same := func(what string) {
		t.Helper()
		if got := exactIDs(t, db, query, true); !slices.Equal(got, want) {
			t.Errorf("%s: exact answer %v, was %v", what, got, want)
		}
	}
	checkpoints := func() (n int) {
		files, err := node.replica.Store.ListFiles()
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			if strings.HasSuffix(file, ".graph") {
				n++
			}
		}
		return n
	}
	memory := func() float64 {
		families, err := metrics.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			for _, m := range f.GetMetric() {
				if f.GetName() == "vectord_memory_bytes" && m.GetLabel()[0].GetValue() == "graph" {
					return m.GetGauge().GetValue()
				}
			}
		}
		t.Fatal("no memory of graphs among the metrics")
		return 0
	}
	settledAt := func(indexed int) func(api.CollectionInfo) bool {
		return func(i api.CollectionInfo) bool { return i.IndexedVectors >= indexed }
	}
	for range rounds {
		update(api.CollectionUpdate{HNSW: json.RawMessage(`{"m":0}`)})
		waitFor(t, db, "the end of the graph",
			func(i api.CollectionInfo) bool { return i.IndexedVectors == 0 && i.Status == api.StatusGreen })
		same("without a graph")
		if bytes := memory(); bytes != 0 {
			t.Errorf("a graph that was dropped takes %v bytes", bytes)
		}
		update(api.CollectionUpdate{HNSW: json.RawMessage(`{"m":8,"ef_construct":64}`)})
		waitFor(t, db, "a graph of all points", settledAt(points))
		same("with a graph again")
		update(api.CollectionUpdate{Quantization: json.RawMessage(api.QuantizationDisabled)})
		update(api.CollectionUpdate{Vectors: map[string]api.VectorUpdate{"": {HNSW: json.RawMessage(`{"m":24}`)}}})
		waitFor(t, db, "a graph of all points", settledAt(points))
		update(api.CollectionUpdate{Quantization: json.RawMessage(`null`)})
		waitFor(t, db, "a graph of all points", settledAt(points))
		same("with other codes and links")
		update(api.CollectionUpdate{Vectors: map[string]api.VectorUpdate{"": {HNSW: json.RawMessage(`{}`)}}})
	}
	update(api.CollectionUpdate{HNSW: json.RawMessage(`{"m":0}`)})
	waitFor(t, db, "the end of the graph", func(i api.CollectionInfo) bool { return i.IndexedVectors == 0 && i.Status == api.StatusGreen })
	stop.Store(true)
	busy.Wait()
	if n := checkpoints(); n != 0 {
		t.Errorf("%d checkpoints of graphs that were dropped", n)
	}
	same("at the end")
}

// TestVectorsOnDiskStayOutOfTheHotSet searches the same points with the on_disk flag and without
// it.
func TestVectorsOnDiskStayOutOfTheHotSet(t *testing.T) {
	metrics := prometheus.NewRegistry()
	node, err := Open(Config{DataDir: "data", FS: storagetest.NewCrashFS(nil), Logger: quiet, Metrics: metrics,
		Fatal: func(err error) { panic(err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := node.Close(); err != nil {
			t.Error(err)
		}
	}()
	db := node.Engine()
	config := api.DefaultCollectionConfig(nodeDim, api.Euclid)
	config.Optimizer.IndexingThreshold = 1
	config.HNSW.EfSearch = 64 // with a fixed ef, the node makes no searches of its own to measure recall
	config.Params.Vectors[""] = api.VectorParams{Size: nodeDim, Distance: api.Euclid, OnDisk: new(true)}
	if err := db.CreateCollection(background, "c", config); err != nil {
		t.Fatal(err)
	}
	vectors := clustered(rand.New(rand.NewPCG(5, 1)), 500)
	upsert(t, db, 0, vectors)
	waitIndexed(t, db, 500)
	kept := func() float64 {
		for _, v := range vectors[:100] {
			exactIDs(t, db, v, false)
		}
		families, err := metrics.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			if f.GetName() == "vectord_hot_set_vectors" {
				return f.GetMetric()[0].GetGauge().GetValue()
			}
		}
		t.Fatal("no such metric")
		return 0
	}
	if n := kept(); n != 0 {
		t.Errorf("the hot set has %v vectors that shall be on disk", n)
	}
	off := false
	if err := db.UpdateCollection(background, "c", api.CollectionUpdate{Vectors: map[string]api.VectorUpdate{"": {OnDisk: &off}}}); err != nil {
		t.Fatal(err)
	}
	if n := kept(); n == 0 {
		t.Error("the hot set has no vectors, want those that were compared")
	}
}

// TestFewVectorsAreIndexedByThreshold checks that only the threshold decides whether a graph is
// built, even for few vectors, and that it can be set later.
func TestFewVectorsAreIndexedByThreshold(t *testing.T) {
	node := open(t, storagetest.NewCrashFS(nil))
	defer func() {
		if err := node.Close(); err != nil {
			t.Error(err)
		}
	}()
	db := node.Engine()
	config := api.DefaultCollectionConfig(nodeDim, api.Cosine)
	config.Optimizer.IndexingThreshold = 0
	if err := db.CreateCollection(background, "c", config); err != nil {
		t.Fatal(err)
	}
	upsert(t, db, 0, clustered(rand.New(rand.NewPCG(3, 1)), 100))
	info, err := db.CollectionInfo("c")
	if err != nil || info.IndexedVectors != 0 || info.Points != 100 || info.Status != api.StatusGreen {
		t.Fatalf("without indexing: %+v, %v", info, err)
	}
	if err := db.UpdateCollection(background, "c", api.CollectionUpdate{Optimizer: json.RawMessage(`{"indexing_threshold":10}`)}); err != nil {
		t.Fatal(err)
	}
	waitFor(t, db, "the graph", func(i api.CollectionInfo) bool { return i.IndexedVectors == 100 && i.Status == api.StatusGreen })
}

// TestRerankedMultivectorsAreCached ranks points by multivectors, after a filter and after a
// prefetch. Both must find them in the hot set, and neither may use one that was replaced.
func TestRerankedMultivectorsAreCached(t *testing.T) {
	metrics := prometheus.NewRegistry()
	node, err := Open(Config{DataDir: "data", FS: storagetest.NewCrashFS(nil), Logger: quiet, Metrics: metrics,
		Fatal: func(err error) { panic(err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := node.Close(); err != nil {
			t.Error(err)
		}
	}()
	db := node.Engine()
	config := api.DefaultCollectionConfig(1, api.Dot)
	config.Params.Vectors["rows"] = api.VectorParams{Size: 1, Distance: api.Dot, Multi: &api.MultiParams{Comparator: api.MaxSim}}
	if err := db.CreateCollection(background, "c", config); err != nil {
		t.Fatal(err)
	}
	const points = 20
	one := []float32{1}
	filtered := api.Query{Nearest: api.Near(one), Using: "rows", Limit: 1,
		Filter: &api.Filter{Must: []api.Condition{{HasVector: new("rows")}}}}
	prefetched := api.Query{Nearest: api.Near(one), Using: "rows", Limit: 1,
		Prefetch: []api.Query{{Nearest: api.Near(one), Limit: points}}}
	for round := range 6 { // slots are used again
		op := api.Operation{Kind: api.OpUpsert}
		for id := range points {
			rows := append(make([]float32, id), float32(100*round+id))
			op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(id)), Vectors: api.Vectors{{Vector: api.Dense(one)},
				{Name: "rows", Vector: api.Vector{Kind: api.MultiVector, Rows: len(rows), Values: rows}}}})
		}
		if _, err := db.Write(background, "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
			t.Fatal(err)
		}
		q := []api.Query{filtered, prefetched}[round%2]
		for _, cached := range []bool{false, true} {
			before := counter(t, metrics, "vectord_hot_set_hits_total")
			hits, err := db.Search(background, "c", q)
			if want := float32(100*round + points - 1); err != nil || len(hits) != 1 || hits[0].Score != want {
				t.Fatalf("round %d: got %v, %v; want the score %v", round, hits, err, want)
			}
			if n := counter(t, metrics, "vectord_hot_set_hits_total") - before; cached && n < points {
				t.Errorf("round %d: the second search found %v vectors in the hot set, want %d", round, n, points)
			}
		}
	}
}
