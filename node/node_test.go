package node

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage/storagetest"
)

const nodeDim = 17 // large enough that int8 codes are smaller than the vectors

// clustered returns n vectors around a few centres, like embeddings.
func clustered(rng *rand.Rand, n int) [][]float32 { return clusteredOf(rng, n, nodeDim) }

func clusteredOf(rng *rand.Rand, n, dim int) [][]float32 {
	centres := make([][]float32, 20)
	for i := range centres {
		centres[i] = make([]float32, dim)
		for j := range centres[i] {
			centres[i][j] = float32(rng.NormFloat64())
		}
	}
	all := make([][]float32, n)
	for i := range all {
		centre := centres[rng.IntN(len(centres))]
		all[i] = make([]float32, dim)
		for j := range all[i] {
			all[i][j] = centre[j] + 0.3*float32(rng.NormFloat64())
		}
	}
	return all
}

func upsert(t testing.TB, db *engine.Coordinator, first uint64, vectors [][]float32) {
	t.Helper()
	for len(vectors) > 0 {
		n := min(len(vectors), 500)
		op := api.Operation{Kind: api.OpUpsert}
		for i, v := range vectors[:n] {
			id := first + uint64(i)
			op.Points = append(op.Points, api.Point{ID: api.NumberID(id), Vectors: api.Unnamed(v),
				Payload: fmt.Appendf(nil, `{"tenth":%d}`, id%10)})
		}
		if _, err := db.Write(background, "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
			t.Fatal(err)
		}
		first += uint64(n)
		vectors = vectors[n:]
	}
}

// indexed creates a collection with n points on a new disk and waits until all are in the graph. It
// closes the node, which writes the graph's checkpoint.
func indexed(t *testing.T, seed uint64, n int) (*storagetest.CrashFS, [][]float32) {
	t.Helper()
	disk := storagetest.NewCrashFS(nil)
	node := open(t, disk)
	config := api.DefaultCollectionConfig(nodeDim, api.Euclid)
	config.Optimizer.IndexingThreshold = 1
	if err := node.Engine().CreateCollection(background, "c", config); err != nil {
		t.Fatal(err)
	}
	vectors := clustered(rand.New(rand.NewPCG(seed, 2)), n)
	upsert(t, node.Engine(), 0, vectors)
	waitIndexed(t, node.Engine(), n)
	if err := node.Close(); err != nil {
		t.Fatal(err)
	}
	return disk, vectors
}

// waitFor waits until the description of collection c satisfies wanted.
func waitFor(t testing.TB, db *engine.Coordinator, what string, wanted func(api.CollectionInfo) bool) {
	t.Helper()
	testutil.Eventually(t, what, func() bool {
		info, err := db.CollectionInfo("c")
		if err != nil {
			t.Fatal(err)
		}
		return wanted(info)
	})
}

// waitIndexed waits until n points are in the graph.
func waitIndexed(t testing.TB, db *engine.Coordinator, n int) {
	t.Helper()
	waitFor(t, db, fmt.Sprint(n, " indexed points"),
		func(i api.CollectionInfo) bool { return i.IndexedVectors == n })
}

func exactIDs(t testing.TB, db *engine.Coordinator, q []float32, exact bool) []api.PointID {
	t.Helper()
	hits, err := db.Search(background, "c", api.Query{Nearest: api.Near(q), Limit: 10,
		Params: api.SearchParams{Exact: exact, HNSWEf: 200}})
	if err != nil {
		t.Fatal(err)
	}
	ids := make([]api.PointID, len(hits))
	for i, h := range hits {
		ids[i] = h.ID
	}
	return ids
}

func counter(t *testing.T, r *prometheus.Registry, name string) float64 {
	t.Helper()
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetCounter().GetValue()
		}
	}
	t.Fatalf("no metric %s", name)
	return 0
}

// TestGreenAtStart checks that a collection that was green is green right after a start.
func TestGreenAtStart(t *testing.T) {
	disk, _ := indexed(t, seedOf(t), 1200)
	node := open(t, disk)
	waitGreen(t, node.Engine())
	if err := node.Close(); err != nil {
		t.Fatal(err)
	}
	node = open(t, disk)
	defer node.Close()
	if info, err := node.Engine().CollectionInfo("c"); err != nil || info.Status != api.StatusGreen {
		t.Errorf("status %s at start (%v)", info.Status, err)
	}
}

// TestStartLoadsTheGraph checks that the graph is complete right after a start, because it is
// loaded from its checkpoint.
func TestStartLoadsTheGraph(t *testing.T) {
	const n = 3000
	disk, vectors := indexed(t, seedOf(t), n)
	node := open(t, disk)
	defer node.Close()
	info, err := node.Engine().CollectionInfo("c")
	if err != nil || info.IndexedVectors != n {
		t.Fatalf("%d of %d vectors are in the graph at start (%v)", info.IndexedVectors, n, err)
	}
	for i := 0; i < n; i += 100 {
		if ids := exactIDs(t, node.Engine(), vectors[i], false); len(ids) != 10 ||
			ids[0] != api.NumberID(uint64(i)) {
			t.Errorf("the nearest to vector %d are %v", i, ids)
		}
	}
}

// TestDerivedFilesAreExpendable damages or removes the graph's checkpoint in many ways. The node
// must start, notice the damage, answer exact searches correctly at once, and rebuild the graph.
func TestDerivedFilesAreExpendable(t *testing.T) {
	const n = 600
	seed := seedOf(t)
	rng := rand.New(rand.NewPCG(seed, 3))
	disk, vectors := indexed(t, seed, n)
	const file = "data/index/shard-1-0.graph"
	intact := readFile(t, disk, file)
	reference := open(t, disk)
	want := make([][]api.PointID, 20)
	for i := range want {
		want[i] = exactIDs(t, reference.Engine(), vectors[i*7], true)
	}
	if err := reference.Close(); err != nil {
		t.Fatal(err)
	}
	check := func(what string, content []byte) {
		t.Helper()
		damaged := disk.Crash(100, 1)
		if content == nil {
			if err := damaged.Remove(file); err != nil {
				t.Fatal(err)
			}
		} else {
			writeFile(t, damaged, file, content)
		}
		metrics := prometheus.NewRegistry()
		node, err := Open(Config{DataDir: "data", FS: damaged, Logger: quiet, Metrics: metrics,
			Fatal: func(err error) { panic(err) }})
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		defer node.Close()
		if content != nil && counter(t, metrics, "vectord_index_rebuilds_total") != 1 {
			t.Errorf("%s: the damage was not noticed", what)
		}
		for i := range want {
			if got := exactIDs(t, node.Engine(), vectors[i*7], true); !slices.Equal(got, want[i]) {
				t.Errorf("%s: exact search finds %v, before it was %v", what, got, want[i])
			}
		}
		waitIndexed(t, node.Engine(), n)
		found := 0
		for i := range want {
			for _, id := range exactIDs(t, node.Engine(), vectors[i*7], false) {
				if slices.Contains(want[i], id) {
					found++
				}
			}
		}
		if found < 190 {
			t.Errorf("%s: the graph built again finds %d of 200 neighbors", what, found)
		}
	}
	check("removed", nil)
	check("empty", []byte{})
	check("cut short", intact[:len(intact)/2])
	check("cut by one byte", intact[:len(intact)-1])
	for range 5 {
		at := rng.IntN(len(intact))
		flipped := slices.Clone(intact)
		flipped[at] ^= 1 << rng.IntN(8)
		check(fmt.Sprintf("bit flipped in byte %d", at), flipped)
	}
}

func readFile(t *testing.T, fs *storagetest.CrashFS, name string) []byte {
	t.Helper()
	f, err := fs.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b, err := io.ReadAll(f)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func writeFile(t *testing.T, fs *storagetest.CrashFS, name string, content []byte) {
	t.Helper()
	f, err := fs.Create(name, "")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(f, bytes.NewReader(content)); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestNoSearchMeetsHalfAnUpdate moves all points repeatedly during searches. Every answer must
// contain each point exactly once, and its score must belong to the vector that is returned with
// it.
func TestNoSearchMeetsHalfAnUpdate(t *testing.T) {
	const n, rounds, searchers = 40, 150, 3
	seed := seedOf(t)
	disk := storagetest.NewCrashFS(nil)
	node := open(t, disk)
	defer node.Close()
	db := node.Engine()
	config := api.DefaultCollectionConfig(nodeDim, api.Euclid)
	config.Optimizer.IndexingThreshold = 1
	if err := db.CreateCollection(background, "c", config); err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(seed, 4))
	upsert(t, db, 0, clustered(rng, n))
	filter, err := api.ParseFilter([]byte(`{"must":[{"key":"tenth","range":{"gte":0}}]}`))
	if err != nil {
		t.Fatal(err)
	}
	var done atomic.Bool
	var wg sync.WaitGroup
	for i := range searchers {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(seed, uint64(100+i)))
			for !done.Load() {
				q := api.Query{Nearest: api.Near(clustered(rng, 1)[0]), Limit: n + 5,
					Select: api.Selection{Vectors: true, Payload: true}}
				q.Params.Exact = i == 0
				if i == 1 {
					q.Filter = filter
				}
				hits, err := db.Search(background, "c", q)
				if err != nil {
					t.Error(err)
					return
				}
				seen := map[api.PointID]bool{}
				for _, h := range hits {
					if seen[h.ID] {
						t.Errorf("point %s is in one answer twice", h.ID)
					}
					seen[h.ID] = true
					var sum float64
					for j, x := range h.Vectors.Unnamed() {
						sum += float64(x-q.Nearest.Vector.Values[j]) * float64(x-q.Nearest.Vector.Values[j])
					}
					if diff := float64(h.Score)*float64(h.Score) - sum; diff > 1e-3 || diff < -1e-3 {
						t.Errorf("point %s has score %v, its vector is at squared distance %v", h.ID, h.Score, sum)
					}
				}
				if len(hits) != n {
					t.Errorf("searcher %d found %d of %d points", i, len(hits), n)
				}
				if count, err := db.Count(background, "c", api.CountRequest{Filter: q.Filter}); err != nil || count != n {
					t.Errorf("searcher %d counted %d of %d points, error %v", i, count, n, err)
				}
				if t.Failed() {
					return
				}
			}
		})
	}
	for range rounds {
		at := rng.IntN(n - 10)
		upsert(t, db, uint64(at), clustered(rng, 10))
	}
	done.Store(true)
	wg.Wait()
}

// TestMemoryLimit checks what happens when memory runs out. Writes that add data fail with a typed
// error. Searches, deletes and overwrites of payloads still work, and so do all writes once there
// is room again.
func TestMemoryLimit(t *testing.T) {
	node, err := Open(Config{DataDir: "data", FS: storagetest.NewCrashFS(nil), MemoryLimit: 72 << 20, Logger: quiet,
		Fatal: func(err error) { panic(err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	db := node.Engine()
	const dim = 2048
	config := api.DefaultCollectionConfig(dim, api.Dot)
	if err := db.CreateCollection(background, "c", config); err != nil {
		t.Fatal(err)
	}
	v := make([]float32, dim)
	write := func(op api.Operation) error {
		_, err := db.Write(background, "c", []api.Operation{op}, api.WriteOptions{})
		return err
	}
	add := func(id uint64) error {
		v[0] = float32(id)
		return write(api.Operation{Kind: api.OpUpsert,
			Points: []api.Point{{ID: api.NumberID(id), Vectors: api.Unnamed(v)}}})
	}
	stored := uint64(0)
	for err = nil; err == nil; stored++ {
		if stored > 50_000 {
			t.Fatal("400 MB of vectors fit into a limit of 72 MiB")
		}
		err = add(stored)
	}
	stored--
	if api.KindOf(err) != api.KindNoMemory {
		t.Fatalf("after %d points: %v", stored, err)
	}
	if hits, err := db.Search(background, "c", api.Query{Nearest: api.Near(v), Limit: 1}); err != nil || len(hits) != 1 {
		t.Errorf("search in a full server: %v, %v", hits, err)
	}
	first := []api.PointID{api.NumberID(0)}
	if err := write(api.Operation{Kind: api.OpSetPayload, IDs: first, Payload: []byte(`{"a":1}`)}); err != nil {
		t.Errorf("set payload in a full server: %v", err)
	}
	if existed, err := db.DeleteCollection(background, "c"); err != nil || !existed {
		t.Fatalf("delete the collection: %v, %v", existed, err)
	}
	if err := db.CreateCollection(background, "c", config); err != nil {
		t.Fatal(err)
	}
	testutil.Eventually(t, "room for a point", func() bool { return add(0) == nil })
}

// countdown is a context that ends after its state was checked a number of times.
type countdown struct {
	context.Context
	left atomic.Int64
}

func (c *countdown) Err() error {
	if c.left.Add(-1) < 0 {
		return context.DeadlineExceeded
	}
	return nil
}

// TestDeadlinesEndScans checks that operations that read all points stop at their deadline.
func TestDeadlinesEndScans(t *testing.T) {
	const n = 5000 // enough for several checks of the deadline
	node := open(t, storagetest.NewCrashFS(nil))
	defer node.Close()
	db := node.Engine()
	if err := db.CreateCollection(background, "c", api.DefaultCollectionConfig(nodeDim, api.Dot)); err != nil {
		t.Fatal(err)
	}
	vectors := clustered(rand.New(rand.NewPCG(seedOf(t), 5)), n)
	upsert(t, db, 0, vectors)
	filter := func(value int) *api.Filter {
		f, err := api.ParseFilter(fmt.Appendf(nil, `{"must":[{"key":"tenth","match":{"value":%d}}]}`, value))
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	f := func(what string, call func(ctx context.Context) error) {
		t.Helper()
		ctx := &countdown{Context: background}
		ctx.left.Store(10) // a scan checks 8 times in its first rows
		if err := call(ctx); api.KindOf(err) != api.KindTimeout {
			t.Errorf("%s after its deadline: %v", what, err)
		}
		ctx.left.Store(1000)
		if err := call(ctx); err != nil {
			t.Errorf("%s in time: %v", what, err)
		}
	}
	f("exact search", func(ctx context.Context) error {
		// A search for a third of all points reads every vector.
		_, err := db.Search(ctx, "c", api.Query{Nearest: api.Near(vectors[0]), Limit: n / 3,
			Params: api.SearchParams{Exact: true}})
		return err
	})
	f("filtered search", func(ctx context.Context) error {
		_, err := db.Search(ctx, "c", api.Query{Nearest: api.Near(vectors[0]), Limit: 1, Filter: filter(1)})
		return err
	})
	f("count", func(ctx context.Context) error {
		_, err := db.Count(ctx, "c", api.CountRequest{Filter: filter(2)})
		return err
	})
	f("scroll", func(ctx context.Context) error {
		_, err := db.Scroll(ctx, "c", api.ScrollRequest{Limit: 1, Filter: filter(77)})
		return err
	})

	config := api.DefaultCollectionConfig(1, api.Dot)
	config.Params.Vectors[""] = api.VectorParams{Size: 1, Distance: api.Dot, Multi: &api.MultiParams{Comparator: api.MaxSim}}
	testutil.Must(t, db.CreateCollection(background, "multi", config))
	op := api.Operation{Kind: api.OpUpsert}
	for id := range uint64(20) {
		op.Points = append(op.Points, api.Point{ID: api.NumberID(id), Vectors: api.Unnamed([]float32{1})})
	}
	writeOne(t, db, "multi", op)
	for range 2 { // from storage, then from the hot set
		f("search of a few multivectors", func(ctx context.Context) error {
			_, err := db.Search(ctx, "multi", api.Query{Nearest: api.Near([]float32{1}), Limit: 1})
			return err
		})
	}
}

// TestFilteredHitsMatch changes payloads while searches filter by them. The payload returned with a
// hit must match the filter, even if it changed at the last moment.
func TestFilteredHitsMatch(t *testing.T) {
	const n, rounds, searchers = 60, 200, 3
	seed := seedOf(t)
	node := open(t, storagetest.NewCrashFS(nil))
	defer node.Close()
	db := node.Engine()
	if err := db.CreateCollection(background, "c", api.DefaultCollectionConfig(nodeDim, api.Euclid)); err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(seed, 6))
	upsert(t, db, 0, clustered(rng, n))
	filter, err := api.ParseFilter([]byte(`{"must":[{"key":"flag","match":{"value":true}}]}`))
	if err != nil {
		t.Fatal(err)
	}
	var done atomic.Bool
	var wg sync.WaitGroup
	for i := range searchers {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(seed, uint64(200+i)))
			for !done.Load() && !t.Failed() {
				hits, err := db.Search(background, "c", api.Query{Nearest: api.Near(clustered(rng, 1)[0]), Limit: n, Filter: filter,
					Params: api.SearchParams{Exact: i == 0}, Select: api.Selection{Payload: true}})
				if err != nil {
					t.Error(err)
				}
				for _, h := range hits {
					if !bytes.Contains(h.Payload, []byte(`"flag":true`)) {
						t.Errorf("point %s with payload %s is among the hits", h.ID, h.Payload)
					}
				}
			}
		})
	}
	for range rounds {
		op := api.Operation{Kind: api.OpOverwritePayload,
			Payload: fmt.Appendf(nil, `{"flag":%v}`, rng.IntN(2) == 0)}
		for range 20 {
			op.IDs = append(op.IDs, api.NumberID(uint64(rng.IntN(n))))
		}
		if _, err := db.Write(background, "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	done.Store(true)
	wg.Wait()
}

// TestBadVectorIsNamed checks that the error for a batch names the point that is wrong.
func TestBadVectorIsNamed(t *testing.T) {
	node := open(t, storagetest.NewCrashFS(nil))
	defer node.Close()
	db := node.Engine()
	if err := db.CreateCollection(background, "c", api.DefaultCollectionConfig(2, api.Dot)); err != nil {
		t.Fatal(err)
	}
	op := api.Operation{Kind: api.OpUpsert, Points: []api.Point{
		{ID: api.NumberID(5), Vectors: api.Unnamed([]float32{1, 2})},
		{ID: api.NumberID(7), Vectors: api.Unnamed([]float32{1})}}}
	_, err := db.Write(background, "c", []api.Operation{op}, api.WriteOptions{})
	if want := "Vector dimension error: expected dim: 2, got 1 (points[1], id 7)"; err == nil || err.Error() != want ||
		api.KindOf(err) != api.KindInvalid {
		t.Errorf("error %v, want %q", err, want)
	}
	if n, err := db.Count(background, "c", api.CountRequest{}); n != 0 || err != nil {
		t.Errorf("%d points after a refused write (%v)", n, err)
	}
}
