package engine

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/recall"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/testutil"
)

const (
	recallDim = 20
	recallM   = 6

	// These are constants of package recall.
	recallK          = 10
	recallSample     = 300
	recallQueriesMin = 100
	recallVectorsMin = 1000
	recallRestMin    = 30 * time.Second
)

// recallBench is a collection whose recall the test measures step by step, with a clock of its own.
type recallBench struct {
	*replica
	distance api.Distance
	rng      *rand.Rand
	now      time.Time
	points   map[api.PointID][]float32 // the points in the collection
}

// newRecallBench creates a collection whose graph has few links, so that searches miss many points.
// One thread builds the graph from a fixed seed, so that all runs measure the same graph.
func newRecallBench(t *testing.T) *recallBench { return newRecallBenchOf(t, api.Euclid, 1) }

func newRecallBenchOf(t *testing.T, d api.Distance, shards int) *recallBench {
	b := emptyRecallBench(t, d)
	if err := b.engine.CreateCollection(context.Background(), "c", recallConfig(d, shards)); err != nil {
		t.Fatal(err)
	}
	return b
}

// emptyRecallBench returns a recallBench without the collection.
func emptyRecallBench(t *testing.T, d api.Distance) *recallBench {
	b := &recallBench{replica: newReplica(t), distance: d, now: time.Unix(1_000_000, 0), points: map[api.PointID][]float32{}}
	t.Cleanup(func() { b.close() })
	b.rng = rand.New(rand.NewPCG(1, 0))
	b.serve()
	return b
}

func recallConfig(d api.Distance, shards int) api.CollectionConfig {
	config := api.DefaultCollectionConfig(recallDim, d)
	config.HNSW.M, config.HNSW.EfConstruct = recallM, 100
	config.Optimizer.IndexingThreshold = 1
	config.Params.ShardNumber = shards
	return config
}

// serve lets the engine accept writes without the goroutines that Start would begin.
func (b *recallBench) serve() {
	last, _, err := b.db.LastApplied()
	if err != nil {
		b.t.Fatal(err)
	}
	b.db.resources.Indexing.Workers = make(vectorindex.Workers, 1)
	b.db.log.Log = &logOf{r: b.replica, last: last}
	b.db.started.Store(true)
}

func (b *recallBench) restart() {
	b.close()
	b.open()
	b.serve()
}

// hard returns a vector from a distribution in which all distances are about the same. Searches in
// a graph miss many of these vectors.
func (b *recallBench) hard() []float32 {
	v := make([]float32, recallDim)
	for i := range v {
		v[i] = float32(b.rng.NormFloat64())
	}
	return v
}

// easy returns a vector from a four-dimensional subspace. Any graph finds these vectors.
func (b *recallBench) easy() []float32 {
	v := make([]float32, recallDim)
	for d := range 4 {
		x := 3*b.rng.Float32() - 1.5
		for i := range v {
			v[i] += x * float32(1-(i>>d&1)*2)
		}
	}
	return v
}

func (b *recallBench) upsert(first, n int, vector func() []float32) {
	b.t.Helper()
	for n > 0 {
		op := api.Operation{Kind: api.OpUpsert}
		for range min(n, 500) {
			p := api.Point{ID: api.NumberID(uint64(first)), Vectors: api.Unnamed(vector())}
			b.points[p.ID] = p.Vectors.Unnamed()
			op.Points = append(op.Points, p)
			first++
			n--
		}
		b.write(op)
	}
	b.settle()
}

func (b *recallBench) delete(first, n int) {
	op := api.Operation{Kind: api.OpDelete}
	for i := range n {
		op.IDs = append(op.IDs, api.NumberID(uint64(first+i)))
		delete(b.points, op.IDs[i])
	}
	b.write(op)
}

func (b *recallBench) write(op api.Operation) {
	b.t.Helper()
	if _, err := b.engine.Write(context.Background(), "c", []api.Operation{op}, api.WriteOptions{}); err != nil {
		b.t.Fatal(err)
	}
}

// settle waits until all vectors are in the graph. Then the background work ends.
func (b *recallBench) settle() {
	for _, s := range b.collection().Shards {
		s.VectorsOf(0).Dense.Settle()
	}
}

func (b *recallBench) collection() *catalog.Collection {
	b.t.Helper()
	c, err := b.db.catalog.Resolve("c")
	if err != nil {
		b.t.Fatal(err)
	}
	return c
}

func (b *recallBench) shard() *shard.Shard { return b.collection().Shards[0] }

func (b *recallBench) vectors() *shard.Vectors { return b.shard().VectorsOf(0) }

func (b *recallBench) ef() int { return b.collection().RecallState(b.collection().Specs[0]).Ef }

// ask sends n queries as a client would and returns their recall.
func (b *recallBench) ask(n, ef int, vector func() []float32) float64 {
	b.t.Helper()
	return b.askFor(recallK, n, ef, vector)
}

// askFor is the same as ask for any number of hits.
func (b *recallBench) askFor(hits, n, ef int, vector func() []float32) float64 {
	b.t.Helper()
	found := 0
	distance := index.DistanceFunc(b.distance)
	var top index.Top
	for range n {
		q := api.Query{Nearest: api.Near(vector()), Limit: hits, Params: api.SearchParams{HNSWEf: ef}}
		top.Reset(hits)
		for _, v := range b.points {
			top.Offer(index.Neighbor{Distance: distance(q.Nearest.Vector.Values, v)})
		}
		furthest := index.Score(b.distance, top.Worst().Distance)
		for _, h := range b.search(q) {
			if !b.distance.Nearer(furthest, h.Score) {
				found++
			}
		}
	}
	return float64(found) / float64(n*hits)
}

func (b *recallBench) search(q api.Query) []api.Hit {
	b.t.Helper()
	hits, err := b.engine.Search(context.Background(), "c", q)
	if err != nil {
		b.t.Fatal(err)
	}
	return hits
}

// measure advances the clock, runs all measurements that are due, and returns their number.
func (b *recallBench) measure(after time.Duration) (passes int) {
	b.t.Helper()
	b.now = b.now.Add(after)
	for b.db.recall.Step(b.now) {
		if !b.db.recall.Progress().Running {
			passes++
		}
	}
	if b.vectors().Recall.Last.Failed {
		b.t.Fatal("a measurement failed")
	}
	return passes
}

func (b *recallBench) update(u api.CollectionUpdate) {
	b.t.Helper()
	if err := b.engine.UpdateCollection(context.Background(), "c", u); err != nil {
		b.t.Fatal(err)
	}
}

// held fails the test unless searches with the default ef reach the target recall. It tolerates the
// random error of 300 queries.
func (b *recallBench) held(target float64, vector func() []float32) {
	b.t.Helper()
	recall := b.ask(300, 0, vector)
	b.t.Logf("recall %.4f with ef %d, the target is %v", recall, b.ef(), target)
	if recall < target-0.02 {
		b.t.Errorf("recall %.4f with ef %d, the target is %v", recall, b.ef(), target)
	}
}

// TestRecallIsHeld checks that ef is raised if it is too low, and lowered if it is too high.
func TestRecallIsHeld(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	b.upsert(0, 3000, b.hard)
	if b.ef() != api.UncalibratedEf {
		t.Errorf("ef %d before anything was measured", b.ef())
	}
	const low = 32
	b.vectors().Dense.SetEf(low, vectorindex.GrowthMin, vectorindex.Measurement{})
	if recall := b.ask(100, 0, b.hard); recall > 0.93 {
		t.Fatalf("recall %v with ef %d: the test needs harder data", recall, b.ef())
	}
	if n := b.measure(0); n != 1 || b.ef() <= low {
		t.Errorf("ef %d after %d measurements", b.ef(), n)
	}
	b.held(0.95, b.hard)
	info, err := b.engine.CollectionInfo("c")
	if r := info.Recall[""]; err != nil || r.Ef != b.ef() || r.Ratio == nil || *r.Ratio < 0.955 ||
		r.Queries < recallQueriesMin {
		t.Errorf("the collection says %+v (%v)", r, err)
	}
	if recall := b.ask(100, 10, b.hard); recall > 0.9 {
		t.Errorf("recall %v with ef 10 asked for: the request's ef is not what counts", recall)
	}

	easy := newRecallBench(t)
	easy.upsert(0, 3000, easy.easy)
	easy.measure(0)
	if easy.ef() >= api.UncalibratedEf {
		t.Errorf("ef %d where %d was far more than needed", easy.ef(), api.UncalibratedEf)
	}
	easy.held(0.95, easy.easy)
}

// TestYellowUntilMeasured checks that a collection is not green while its recall is unknown.
func TestYellowUntilMeasured(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	f := func(when string, want api.CollectionStatus) {
		t.Helper()
		if info, err := b.engine.CollectionInfo("c"); err != nil || info.Status != want {
			t.Errorf("%s: status %s, want %s: %v", when, info.Status, want, err)
		}
	}
	b.upsert(0, 1200, b.easy)
	f("before the first measurement", api.StatusYellow)
	b.measure(0)
	b.upsert(1200, 200, b.easy)
	f("after a little growth", api.StatusGreen)
	b.upsert(1400, 100, b.easy)
	f("after the graph has grown by a quarter", api.StatusYellow)
	b.upsert(1500, 900, b.easy)
	b.measure(0)
	f("after the next measurement", api.StatusGreen)
	b.upsert(0, 600, b.easy)
	f("after a few points were replaced", api.StatusGreen)
	b.upsert(600, 600, b.easy)
	f("after half of the points were replaced", api.StatusYellow)
	b.measure(0)
	f("after they were measured", api.StatusGreen)
	b.update(api.CollectionUpdate{Quantization: []byte(api.QuantizationDisabled)})
	b.settle()
	f("after the graph was built again", api.StatusYellow)
	b.measure(0)
	f("after the new graph was measured", api.StatusGreen)
	b.update(api.CollectionUpdate{HNSW: []byte(`{"recall_target":0.97}`)})
	f("after a new target", api.StatusYellow)
	b.measure(0)
	f("after its ef was found", api.StatusGreen)
	b.restart()
	b.settle()
	f("after a start", api.StatusGreen)
	b.upsert(0, 1200, b.easy)
	f("after half of the points were replaced since the start", api.StatusYellow)
	b.measure(0)
	b.restart()
	b.update(api.CollectionUpdate{HNSW: []byte(`{"ef_construct":128}`)})
	f("after a start and a setting for future inserts", api.StatusGreen)
	b.upsert(2400, 2400, b.easy)
	f("after the graph has doubled since the start", api.StatusYellow)

	across := func(what string, before, after func()) {
		t.Helper()
		b.measure(0)
		before()
		b.restart()
		after()
		b.settle()
		f(what, api.StatusYellow)
		b.measure(0)
		f(what+", and measured", api.StatusGreen)
	}
	nothing := func() {}
	across("replaced before a start", func() { b.upsert(0, 2400, b.easy) }, nothing)
	across("replaced around a start", func() { b.upsert(0, 1200, b.easy) }, func() { b.upsert(1200, 1200, b.easy) })
	across("emptied before a start", func() { b.delete(0, 4800) }, func() { b.upsert(0, 1200, b.easy) })
	across("with a new target during a measurement", func() {
		b.ask(recallQueriesMin, 0, b.easy)
		b.db.recall.Step(b.now.Add(time.Hour))
		b.update(api.CollectionUpdate{HNSW: []byte(`{"recall_target":0.99}`)})
		for b.db.recall.Progress().Running {
			b.db.recall.Step(b.now)
		}
	}, nothing)
	across("dropped and built again", nothing, func() {
		b.update(api.CollectionUpdate{HNSW: []byte(`{"m":0}`)})
		b.settle()
		b.update(api.CollectionUpdate{HNSW: []byte(`{"m":4}`)})
	})
	across("without its checkpoint", func() {
		b.restart()
		testutil.Must(t, b.store.RemoveFile("shard-1-0.graph"))
	}, nothing)
}

// unreadableShard fails all searches of a measurement.
type unreadableShard struct{ recall.Shard }

func (unreadableShard) Search(context.Context, *vectorindex.Spec, []float32, *uint32, int, int) ([]api.Hit, bool, error) {
	return nil, false, io.ErrUnexpectedEOF
}

func TestRedAfterFailedMeasurement(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	f := func(want api.CollectionStatus, problem string) {
		t.Helper()
		if info, err := b.engine.CollectionInfo("c"); err != nil || info.Status != want || info.Problem != problem {
			t.Fatalf("the status is %s with the problem %q, want %s; %v", info.Status, info.Problem, want, err)
		}
	}
	fail := func() {
		t.Helper()
		b.upsert(0, 1200, b.easy)
		b.db.recall.Next = func(now time.Time) (recall.Subject, bool) {
			subject, ok := b.db.vectorsToMeasure(now)
			subject.Shard = unreadableShard{subject.Shard}
			return subject, ok
		}
		for b.db.recall.Step(b.now) {
		}
		b.db.recall.Next = b.db.vectorsToMeasure
		f(api.StatusRed, "measure the recall: unexpected EOF")
	}
	fail()
	b.measure(recallRestMin)
	f(api.StatusGreen, "")
	fail()
	b.delete(0, 600) // so few points are never measured
	f(api.StatusGreen, "")
}

// TestGreenWithoutIndexing checks that the status does not wait for vectors that stay outside the
// graph.
func TestGreenWithoutIndexing(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	b.upsert(0, 1200, b.easy)
	b.vectors().Dense.SetEf(vectorindex.EfMin, vectorindex.GrowthMin, vectorindex.Measurement{})
	b.measure(0)
	b.upsert(1200, 1200, b.easy)
	b.update(api.CollectionUpdate{Optimizer: []byte(`{"indexing_threshold": 0}`)})
	b.upsert(2400, 1200, b.easy)
	b.measure(0)
	if info, err := b.engine.CollectionInfo("c"); err != nil || info.Status != api.StatusGreen {
		t.Errorf("status %s: %v", info.Status, err)
	}
}

// TestRoutineMakesWay checks that a yellow collection need not wait for the routine measurement of
// another one.
func TestRoutineMakesWay(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	b.upsert(0, 1200, b.easy)
	if err := b.engine.CreateCollection(t.Context(), "d", recallConfig(api.Euclid, 1)); err != nil {
		t.Fatal(err)
	}
	grow := func(first int) {
		op := api.Operation{Kind: api.OpUpsert}
		for i := range 1200 {
			op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(first + i)), Vectors: api.Unnamed(b.easy())})
		}
		if _, err := b.engine.Write(t.Context(), "d", []api.Operation{op}, api.WriteOptions{}); err != nil {
			t.Fatal(err)
		}
		d, _ := b.db.catalog.Resolve("d")
		d.Shards[0].VectorsOf(0).Dense.Settle()
	}
	grow(0)
	b.measure(0)
	b.ask(recallQueriesMin, 0, b.easy)
	now := b.now.Add(time.Hour)
	b.db.recall.Step(now)
	if began := b.db.recall.Progress(); !began.Running || began.Urgent {
		t.Fatalf("no routine measurement has begun: %+v", began)
	}
	grow(1200)
	b.db.recall.Step(now)
	b.db.recall.Step(now)
	if next := b.db.recall.Progress(); !next.Urgent {
		t.Errorf("the measurement of the doubled graph has not begun: %+v", next)
	}
}

// TestRecallAfterRecovery checks that the recall of a restored collection is measured before
// anything is written to it.
func TestRecallAfterRecovery(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	b.upsert(0, recallVectorsMin+100, b.hard)
	b.recover(b.archive())
	b.settle()
	if n := b.measure(0); n != 1 {
		t.Errorf("%d measurements, want 1", n)
	}
}

// TestRecallOfManyHits checks that searches for more hits than are measured find as large a share
// of them.
func TestRecallOfManyHits(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	b.upsert(0, 6000, b.hard)
	b.vectors().Dense.SetEf(74, vectorindex.GrowthMin, vectorindex.Measurement{})
	if few, many := b.ask(200, 0, b.hard), b.askFor(3*recallK, 200, 0, b.hard); many < few-0.01 {
		t.Errorf("recall %.4f of %d hits, but %.4f of %d", few, recallK, many, 3*recallK)
	}
}

// order returns a row of a table of orders: the price, the quantity, the day, and the category as
// ones and zeros. By dot product, the most expensive orders are the nearest to everything. So the
// first ten hits are easy to find, and the others are not.
func (b *recallBench) order() []float32 {
	v := make([]float32, recallDim)
	category := b.rng.IntN(recallDim - 3)
	v[0] = float32(math.Exp(3 + float64(category)/10 + 0.7*b.rng.NormFloat64()))
	v[1] = float32(1 + b.rng.IntN(8))
	v[2] = float32(b.rng.IntN(365))
	v[3+category] = 1
	return v
}

// TestRecallOfHubs checks that searches for many hits reach the target although ten hits are much
// easier to find.
func TestRecallOfHubs(t *testing.T) {
	t.Parallel()
	b := newRecallBenchOf(t, api.Dot, 1)
	b.upsert(0, 6000, b.order)
	b.measure(0)
	for _, hits := range []int{recallK, 2 * recallK, 5 * recallK, 10 * recallK} {
		if recall := b.askFor(hits, 100, 0, b.order); recall < 0.93 {
			t.Errorf("recall %.4f of %d hits, the target is 0.95 (ef %d, growth %d)", recall, hits, b.ef(),
				b.vectors().Dense.Growth())
		}
	}
}

// TestRecallOfBlends checks that recommendations reach the target even if the measured ef is low.
// They search near the mean of their examples, often between groups of vectors. The points are in a
// shard of a distributed collection, which the test searches directly and through that collection.
func TestRecallOfBlends(t *testing.T) {
	t.Parallel()
	b, whole := emptyRecallBench(t, api.Euclid), newCluster(t)
	b.db.catalog.OfShard = true
	whole.shards[1] = &fieldBench{replica: b.replica}
	config := recallConfig(api.Euclid, 1)
	config.Params.Distributed = true
	if err := whole.base.engine.CreateCollection(context.Background(), "c", config); err != nil {
		t.Fatal(err)
	}
	groups := make([][]float32, 60)
	for i := range groups {
		groups[i] = b.hard()
	}
	b.upsert(0, 6000, func() []float32 {
		v := b.hard()
		for i, x := range groups[b.rng.IntN(len(groups))] {
			v[i] = 0.3*v[i] + x
		}
		return v
	})
	const low = vectorindex.EfMin // enough for searches near a single vector
	b.vectors().Dense.SetEf(low, vectorindex.GrowthMin, vectorindex.Measurement{})
	recall := func(co *Coordinator, ef int) float64 {
		const queries = 200
		found := 0
		for range queries {
			blend := api.Recommend{Positive: make([]api.Example, 2)}
			for i := range blend.Positive {
				blend.Positive[i].ID = new(api.NumberID(b.rng.Uint64N(6000)))
			}
			q := api.Query{Recommend: &blend, Limit: recallK, Params: api.SearchParams{HNSWEf: ef}}
			hits, err := co.Search(context.Background(), "c", q)
			if err != nil {
				t.Fatal(err)
			}
			q.Params.Exact = true
			furthest := b.search(q)[recallK-1].Score
			for _, h := range hits {
				if h.Score <= furthest {
					found++
				}
			}
		}
		return float64(found) / (queries * recallK)
	}
	if r := recall(b.engine, low); r > 0.9 {
		t.Fatalf("recall %.4f with ef %d: the test needs harder data", r, low)
	}
	for what, co := range map[string]*Coordinator{"shard": b.engine, "distributed collection": whole.base.engine} {
		r := recall(co, 0)
		t.Logf("%s: recall %.4f", what, r)
		if r < 0.93 {
			t.Errorf("%s: recall %.4f, the target is 0.95", what, r)
		}
	}
}

// TestRecallOfAllShards checks that the recall that is measured in the shards is that of the whole
// collection. A shard misses more of its own nearest points, but most of these are not among the
// nearest points of all shards.
func TestRecallOfAllShards(t *testing.T) {
	t.Parallel()
	b := newRecallBenchOf(t, api.Euclid, 4)
	b.upsert(0, 6000, b.hard)
	b.update(api.CollectionUpdate{HNSW: []byte(`{"ef_search":16}`)})
	b.ask(300, 0, b.hard) // these queries are the sample of the measurements
	if n := b.measure(0); n != 4 {
		t.Errorf("%d measurements of 4 shards", n)
	}
	state := b.collection().RecallState(b.collection().Specs[0])
	if got := b.ask(600, 0, b.hard); state.Ratio == nil || math.Abs(got-*state.Ratio) > 0.015 {
		t.Errorf("recall %.4f, but the shards say %+v", got, *state.Ratio)
	}
}

// TestLongRecallFollowsTheSettings changes the recall settings of a collection.
func TestLongRecallFollowsTheSettings(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	b := newRecallBench(t)
	b.upsert(0, 3000, b.hard)
	b.ask(recallSample, 0, b.hard)
	b.measure(0)
	first := b.ef()
	set := func(target float64) int {
		t.Helper()
		b.update(api.CollectionUpdate{HNSW: fmt.Appendf(nil, `{"recall_target":%v}`, target)})
		if n := b.measure(0); n != 1 {
			t.Errorf("%d measurements after the target became %v", n, target)
		}
		b.held(target, b.hard)
		return b.ef()
	}
	lowest, low, high := set(0.55), set(0.8), set(0.99)
	// Above a certain ef, a search scans such a small graph and misses nothing.
	if !(lowest < first && lowest <= low && low <= first && first <= high) {
		t.Errorf("ef %d for 0.55, %d for 0.8, %d for 0.95, %d for 0.99", lowest, low, first, high)
	}
	fixed, none := 33, 0
	b.update(api.CollectionUpdate{HNSW: fmt.Appendf(nil, `{"ef_search":%d}`, fixed)})
	if b.ef() != fixed {
		t.Errorf("ef %d, the collection fixes %d", b.ef(), fixed)
	}
	if state := b.collection().RecallState(b.collection().Specs[0]); state.Ratio != nil {
		t.Errorf("a recall is shown that was measured with another ef: %+v", state)
	}
	b.measure(0)
	if state := b.collection().RecallState(b.collection().Specs[0]); state.Ef != fixed ||
		state.Ratio == nil || *state.Ratio > 0.9 {
		t.Errorf("with a fixed ef: %+v", state)
	}
	b.update(api.CollectionUpdate{HNSW: fmt.Appendf(nil, `{"ef_search":%d}`, none)})
	if n := b.measure(0); n != 1 || b.ef() < high*2/3 {
		t.Errorf("%d measurements and ef %d after the ef was let go, for 0.99 it was %d", n, b.ef(), high)
	}
}

// TestLongRecallFollowsTheGraph checks that the recall is measured when a graph with fewer links
// has replaced the old one, although the points and the settings of searches are the same.
func TestLongRecallFollowsTheGraph(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	b := newRecallBench(t)
	b.upsert(0, 3000, b.hard)
	b.measure(0)
	b.update(api.CollectionUpdate{HNSW: []byte(`{"m":2,"ef_construct":10}`)})
	b.settle()
	if n := b.measure(0); n == 0 {
		t.Error("the recall of the new graph was not measured")
	}
	b.held(0.95, b.hard)
}

func TestRecallFollowsTheData(t *testing.T) { testRecallFollowsTheData(t, 1) }

// TestLongRecallFollowsTheData also measures after half of the points were replaced.
func TestLongRecallFollowsTheData(t *testing.T) {
	testutil.Long(t)
	testRecallFollowsTheData(t, 2)
}

// testRecallFollowsTheData replaces all easy points by hard ones, in the given number of steps, and
// then does the reverse.
func testRecallFollowsTheData(t *testing.T, steps int) {
	t.Parallel()
	const n = 3000
	b := newRecallBench(t)
	b.upsert(0, n, b.easy)
	b.measure(0)
	first := b.ef()
	drift := func(to func() []float32) {
		t.Helper()
		for i := range steps {
			b.upsert(i*n/steps, n/steps, to)
			b.ask(150, 0, to)
			b.measure(time.Minute)
			b.held(0.95, to)
		}
	}
	drift(b.hard)
	top := b.ef()
	if top <= 2*first {
		t.Errorf("ef went from %d to %d as the points became hard to find", first, top)
	}
	drift(b.easy)
	b.ask(recallSample, 0, b.easy)
	b.measure(time.Minute) // the points no longer change
	b.held(0.95, b.easy)
	if b.ef() >= top/2 {
		t.Errorf("ef went from %d to %d as the points became easy to find", top, b.ef())
	}
}

// TestRecallFollowsTheQueries checks that ef is tuned for the queries that clients send, once there
// are enough of them, even if they are unlike the points.
func TestRecallFollowsTheQueries(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	b.upsert(0, 2500, b.easy)
	b.upsert(2500, 500, b.hard)
	b.measure(0)
	first := b.ef()
	b.ask(50, 0, b.hard)
	if n := b.measure(time.Hour); n != 0 {
		t.Errorf("%d measurements after 50 queries", n)
	}
	b.ask(400, 0, b.hard)
	if n := b.measure(time.Hour); n != 1 || b.ef() <= first {
		t.Errorf("%d measurements, ef %d and before %d", n, b.ef(), first)
	}
	b.held(0.95, b.hard)
}

func TestRecallDoesNotFlap(t *testing.T) { testRecallDoesNotFlap(t, 2) }

// TestLongRecallDoesNotFlap also detects an ef that changes only now and then.
func TestLongRecallDoesNotFlap(t *testing.T) {
	testutil.Long(t)
	testRecallDoesNotFlap(t, 10)
}

// testRecallDoesNotFlap repeats the measurement with new queries of the same kind. ef must not keep
// changing.
func testRecallDoesNotFlap(t *testing.T, measurements int) {
	t.Parallel()
	b := newRecallBench(t)
	b.upsert(0, 3000, b.hard)
	b.measure(0)
	changes, ef := 0, b.ef()
	for range measurements {
		for range 300 {
			b.search(api.Query{Nearest: api.Near(b.hard()), Limit: recallK})
		}
		if n := b.measure(time.Minute); n != 1 {
			t.Fatalf("%d measurements of 300 new queries", n)
		}
		if b.ef() != ef {
			changes++
			ef = b.ef()
		}
	}
	if changes > 1 {
		t.Errorf("ef changed %d times in %d measurements of the same", changes, measurements)
	}
	if b.measure(recallRestMin-1) != 0 {
		t.Error("measured again without new queries")
	}
}

// TestMeasurementIsOvertaken checks that a measurement which began during a bulk load is stopped
// when the load ends, because its result would mean little. The next measurement must be urgent.
func TestMeasurementIsOvertaken(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	b.upsert(0, 1500, b.hard)
	b.db.resources.Indexing.Workers <- struct{}{} // stops indexing
	op := api.Operation{Kind: api.OpUpsert}
	for i := range 500 {
		op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(5000 + i)),
			Vectors: api.Unnamed(b.hard())})
	}
	b.write(op)
	b.db.recall.Step(b.now)
	if began := b.db.recall.Progress(); !began.Running || began.Urgent {
		t.Fatalf("measurement %+v during a load, urgent or none", began)
	}
	<-b.db.resources.Indexing.Workers
	b.settle()
	b.db.recall.Step(b.now)
	if b.db.recall.Progress().Running {
		t.Fatal("the measurement goes on after the load")
	}
	b.db.recall.Step(b.now)
	if !b.db.recall.Progress().Urgent {
		t.Fatal("the next measurement is not urgent")
	}
	b.measure(0)
	if b.vectors().Recall.Last.State.Indexed != 2000 {
		t.Errorf("measured with %d vectors indexed", b.vectors().Recall.Last.State.Indexed)
	}
	b.ask(400, 0, b.hard)
	b.db.recall.Step(b.now.Add(time.Hour))
	if next := b.db.recall.Progress(); !next.Running || next.Urgent {
		t.Error("no measurement with new queries, or one that is urgent though the points were measured before")
	}
}

// TestMeasurementAfterSlowLoad checks the same for a load with which indexing keeps up. If small
// loads come again and again, a measurement must end all the same, and hurry between them.
func TestMeasurementAfterSlowLoad(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	points := 1500
	b.upsert(0, points, b.hard)
	f := func(added int, wantDropped bool) {
		t.Helper()
		b.db.recall.Step(b.now)
		b.upsert(points, added, b.hard)
		points += added
		b.db.recall.Step(b.now)
		if during := b.db.recall.Progress(); !during.Running || during.Urgent {
			t.Fatalf("during the load to %d points: measurement %+v, want one that is not urgent", points, during)
		}
		b.now = b.now.Add(time.Second)
		b.db.recall.Step(b.now)
		if after := b.db.recall.Progress(); after.Running == wantDropped || after.Running != after.Urgent {
			t.Fatalf("after the load to %d points: measurement %+v, want it dropped (%v) or else urgent",
				points, after, wantDropped)
		}
	}
	f(100, true)
	f(100, false)
	f(1000, true) // the graph has outgrown the measurement
}

// TestLoadOvertakesRoutine loads points during a routine measurement, which is slow. The collection
// must not stay yellow until that has ended.
func TestLoadOvertakesRoutine(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	b.upsert(0, 1500, b.hard)
	b.measure(0)
	b.ask(400, 0, b.hard)
	b.now = b.now.Add(time.Hour)
	b.db.recall.Step(b.now)
	if began := b.db.recall.Progress(); !began.Running || began.Urgent {
		t.Fatalf("measurement %+v, want a routine", began)
	}
	b.upsert(1500, 1500, b.hard)
	for range 3 { // it notices the load, ends, and the next one begins
		b.db.recall.Step(b.now)
		b.now = b.now.Add(time.Second)
	}
	if next := b.db.recall.Progress(); !next.Urgent || next.Compared > 0 {
		t.Errorf("after the load: measurement %+v, want a new and urgent one", next)
	}
}

// TestLongRecallIsMeasuredWhileItMatters checks under which conditions a measurement is due.
func TestLongRecallIsMeasuredWhileItMatters(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	b := newRecallBench(t)
	none := 0
	b.update(api.CollectionUpdate{Optimizer: fmt.Appendf(nil, `{"indexing_threshold":%d}`, none)})
	op := api.Operation{Kind: api.OpUpsert}
	for i := range 2000 {
		op.Points = append(op.Points, api.Point{ID: api.NumberID(uint64(i)),
			Vectors: api.Unnamed(b.hard())})
	}
	b.write(op)
	if n := b.measure(time.Hour); n != 0 {
		t.Errorf("%d measurements without a graph", n)
	}
	b.delete(recallVectorsMin-1, 2000)
	b.update(api.CollectionUpdate{Optimizer: []byte(`{"indexing_threshold":1}`)})
	b.settle()
	if n := b.measure(time.Hour); n != 0 {
		t.Errorf("%d measurements of %d points", n, b.shard().Size())
	}
	b.upsert(5000, 1, b.hard)
	if n := b.measure(0); n != 1 {
		t.Errorf("%d measurements of %d points", n, b.shard().Size())
	}
	b.upsert(6000, 150, b.hard)
	if n := b.measure(time.Hour); n != 0 {
		t.Errorf("%d measurements after 150 more points", n)
	}
	b.upsert(7000, 800, b.hard)
	if n := b.measure(0); n != 1 {
		t.Errorf("%d measurements after the points have nearly doubled", n)
	}
	b.delete(0, 800)
	if n := b.measure(0); n != 1 {
		t.Errorf("%d measurements after half of the points were deleted", n)
	}
}

// TestRecallOfMovingPoints changes points during a measurement. Deleted points must not count as
// missed, and new points in the results must not count as errors.
func TestRecallOfMovingPoints(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	fixed := 3000 // finds everything
	b.update(api.CollectionUpdate{HNSW: fmt.Appendf(nil, `{"ef_search":%d}`, fixed)})
	b.upsert(0, 3000, b.hard)
	b.ask(400, 0, b.hard)
	step := func(until func(p recall.Progress) bool) {
		t.Helper()
		for !until(b.db.recall.Progress()) {
			if !b.db.recall.Step(b.now) {
				t.Fatal("the measurement ended early")
			}
		}
	}
	move := func(first int) {
		b.delete(first, 200)
		b.upsert(first+200, 200, b.hard)
		b.upsert(10_000+first, 200, b.hard)
	}
	step(func(p recall.Progress) bool { return p.Compared > 300 })
	move(0)
	step(func(p recall.Progress) bool { return p.Queries > 0 })
	move(1000)
	step(func(p recall.Progress) bool { return p.Queries > 100 })
	move(2000)
	for b.db.recall.Progress().Running { // ends this measurement, but does not start the next
		b.db.recall.Step(b.now)
	}
	if m := b.collection().RecallState(b.collection().Specs[0]); m.Ratio == nil || *m.Ratio != 1 || m.Queries < 200 {
		t.Errorf("searches that find everything were measured as %+v", m)
	}
}

// TestGreenAfterDisturbedMeasurement changes a collection while its new target is being measured.
// Whenever the status is green afterwards, searches must reach the target.
func TestGreenAfterDisturbedMeasurement(t *testing.T) {
	t.Parallel()
	const points = 1500
	target := func(b *recallBench, recall float64) {
		b.update(api.CollectionUpdate{HNSW: fmt.Appendf(nil, `{"recall_target":%v}`, recall)})
	}
	f := func(name string, before, measured float64, want api.CollectionStatus, disturb func(*recallBench)) {
		t.Run(name, func(t *testing.T) {
			b := newRecallBench(t)
			expect := func(want api.CollectionStatus) {
				t.Helper()
				if info, err := b.engine.CollectionInfo("c"); err != nil || info.Status != want {
					t.Fatalf("status %s, want %s: %v", info.Status, want, err)
				}
			}
			target(b, before)
			b.upsert(0, points, b.hard)
			b.measure(0)
			target(b, measured)
			b.db.recall.Step(b.now)
			disturb(b)
			for b.db.recall.Progress().Running {
				b.db.recall.Step(b.now)
			}
			expect(want)
			if want != api.StatusGreen {
				b.measure(time.Hour)
				expect(api.StatusGreen)
			}
			b.held(0.97, b.hard)
		})
	}
	f("payloads", 0.5, 0.97, api.StatusGreen, func(b *recallBench) {
		b.write(api.Operation{Kind: api.OpSetPayload, IDs: slices.Collect(maps.Keys(b.points)), Payload: []byte(`{"a":1}`)})
	})
	f("vectors", 0.5, 0.97, api.StatusYellow, func(b *recallBench) {
		for p := b.db.recall.Progress(); p.Running && p.Queries == 0; p = b.db.recall.Progress() {
			b.db.recall.Step(b.now)
		}
		b.delete(0, points)
		b.upsert(points, points, b.hard)
	})
	f("withdrawn target", 0.97, 0.5, api.StatusGreen, func(b *recallBench) { target(b, 0.97) })
}

// TestRecallOfADroppedCollection checks that dropping a collection stops its measurement and frees
// its data.
func TestRecallOfADroppedCollection(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	b.upsert(0, 3000, b.hard)
	b.ask(150, 0, b.hard)
	b.measure(0)
	if b.db.resources.Sampled.Load() == 0 {
		t.Error("no query was kept")
	}
	b.update(api.CollectionUpdate{HNSW: []byte(`{"recall_target":0.9}`)})
	for range 3 {
		b.db.recall.Step(b.now)
	}
	estimate := &b.vectors().Recall
	if !b.db.recall.Progress().Running {
		t.Fatal("no measurement is under way")
	}
	if _, err := b.engine.DeleteCollection(context.Background(), "c"); err != nil {
		t.Fatal(err)
	}
	b.db.background.Wait()
	b.db.recall.Step(b.now)
	if b.db.recall.Progress().Running || b.db.recall.Step(b.now) {
		t.Error("a dropped collection is measured")
	}
	estimate.Offer(b.hard(), &b.db.resources.Sampled)
	if n := b.db.resources.Sampled.Load(); n != 0 {
		t.Errorf("%d bytes of queries are kept of a dropped collection", n)
	}
	if names, err := b.store.ListFiles(); err != nil || len(names) != 0 {
		t.Errorf("files %q are left (%v)", names, err)
	}
}

// TestStaleEfAfterAStart restarts after a change, before its measurement has ended.
func TestStaleEfAfterAStart(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	b.upsert(0, 1200, b.easy)
	f := func(what string, change func()) {
		t.Helper()
		b.measure(0)
		change()
		b.restart()
		b.db.recall.Step(b.now)
		if !b.db.recall.Progress().Urgent {
			t.Errorf("the measurement after %s and a restart is not urgent", what)
		}
	}
	f("a load", func() { b.upsert(1200, 600, b.easy) })
	f("a new target", func() { b.update(api.CollectionUpdate{HNSW: []byte(`{"recall_target":0.99}`)}) })
	f("a large load", func() { b.upsert(1800, 1800, b.easy) })
	if !b.vectors().Recall.Unknown(b.vectors().Dense, &b.collection().Specs[0].HNSW) {
		t.Error("the recall counts as known, although the graph has doubled since its measurement")
	}
}

// TestRecallAfterAStart checks that a measurement survives a restart and is only repeated for the
// usual reasons, and that a damaged file does no harm.
func TestRecallAfterAStart(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	b.upsert(0, 1200, b.hard)
	b.measure(0)
	state := func() api.RecallState { return b.collection().RecallState(b.collection().Specs[0]) }
	before := state()
	f := func(what string, change func(), want int) {
		t.Helper()
		b.restart()
		b.measure(0)
		change()
		if n := b.measure(0); n != want {
			t.Errorf("%d measurements after a restart and %s, want %d", n, what, want)
		}
	}
	f("a few points", func() { b.upsert(1200, 10, b.hard) }, 0)
	if after := state(); !reflect.DeepEqual(after, before) || after.Ratio == nil {
		t.Errorf("after a restart %+v, before it %+v", after, before)
	}
	f("many searches", func() {
		b.ask(recallQueriesMin, 0, b.hard)
		b.db.recall.Step(b.now)
		if b.db.recall.Progress().Urgent {
			t.Error("the measurement after the restart is urgent, and competes with the first searches")
		}
	}, 1)
	f("replaced points", func() { b.upsert(0, 300, b.hard) }, 1)
	f("a lower target", func() { b.update(api.CollectionUpdate{HNSW: []byte(`{"recall_target":0.8}`)}) }, 1)
	if b.ef() >= before.Ef {
		t.Errorf("ef %d for the lower target, %d before", b.ef(), before.Ef)
	}
	err := b.store.WriteFile("shard-1-0.recall", func(w io.Writer) error {
		_, err := io.WriteString(w, "damaged")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	b.restart()
	if b.ef() != api.UncalibratedEf {
		t.Errorf("ef %d from a damaged file", b.ef())
	}
}

// TestRecallMetrics checks the metrics of a collection, and that at most recallSeriesMax
// collections have their own series.
func TestRecallMetrics(t *testing.T) {
	t.Parallel()
	b := newRecallBench(t)
	b.upsert(0, 1500, b.hard)
	b.measure(0)
	for i := range recallSeriesMax + 10 {
		if err := b.engine.CreateCollection(context.Background(), fmt.Sprint("few", i), api.DefaultCollectionConfig(2, api.Dot)); err != nil {
			t.Fatal(err)
		}
		upsertInto(t, b.engine, fmt.Sprint("few", i))
	}
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(recallCollector{b.db.process})
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	values, series := map[string]float64{}, map[string]int{}
	for _, f := range families {
		series[f.GetName()] = len(f.GetMetric())
		for _, m := range f.GetMetric() {
			if m.GetLabel()[0].GetValue() == "c" {
				values[f.GetName()] = m.GetGauge().GetValue()
			}
		}
	}
	state := b.collection().RecallState(b.collection().Specs[0])
	want := map[string]float64{"vectord_recall_ratio": *state.Ratio, "vectord_recall_target_ratio": 0.95,
		"vectord_search_ef": float64(state.Ef)}
	if fmt.Sprint(values) != fmt.Sprint(want) {
		t.Errorf("metrics %v, want %v", values, want)
	}
	if series["vectord_search_ef"] != recallSeriesMax || series["vectord_recall_ratio"] != 1 {
		t.Errorf("series %v", series)
	}
}

// upsertInto writes a point with two dimensions.
func upsertInto(t *testing.T, co *Coordinator, name string) {
	t.Helper()
	point := api.Point{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{1, 0})}
	if _, err := co.Write(context.Background(), name, []api.Operation{{Kind: api.OpUpsert, Points: []api.Point{point}}}, api.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
}

// TestBinaryCodesRuleOutCandidates compares a default search with a search that sets oversampling,
// and so reads all candidates.
func TestBinaryCodesRuleOutCandidates(t *testing.T) {
	const dim, queries = 256, 50
	b := emptyRecallBench(t, api.Cosine)
	config := api.DefaultCollectionConfig(dim, api.Cosine)
	config.HNSW.EfConstruct, config.Optimizer.IndexingThreshold = 16, 1
	config.Quantization = []byte(`{"binary":{}}`)
	if err := b.engine.CreateCollection(t.Context(), "c", config); err != nil {
		t.Fatal(err)
	}
	vector := func() []float32 { // with 20 degrees of freedom
		free, v := b.hard(), make([]float32, dim)
		for i := range v {
			v[i] = free[i%recallDim]
		}
		return v
	}
	b.upsert(0, 1500, vector)
	search := func(v []float32, oversampling float64, compared *int) []api.Hit {
		q := api.Query{Nearest: api.Near(v), Limit: recallK, Explain: &api.Explanation{}}
		q.Params.Quantization.Oversampling = oversampling
		hits := b.search(q)
		*compared += q.Explain.Candidates
		return hits
	}
	var some, all int
	lost := 0
	for range queries {
		v := vector()
		hits := search(v, 0, &some)
		for _, want := range search(v, 10, &all) {
			if !slices.ContainsFunc(hits, func(h api.Hit) bool { return h.ID == want.ID && h.Score == want.Score }) {
				lost++
			}
		}
	}
	if lost > 2 || some > all*2/3 || some <= 2*recallK*queries {
		t.Errorf("%d instead of %d vectors were compared, and %d hits were lost", some, all, lost)
	}
}
