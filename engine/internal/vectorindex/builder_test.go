package vectorindex

import (
	"math/rand/v2"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/viterin/vek/vek32"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
)

// upTo returns the slots from first to end-1.
func upTo(first, end uint32) (slots []uint32) {
	for slot := first; slot < end; slot++ {
		slots = append(slots, slot)
	}
	return slots
}

// near returns random vectors whose components differ from middle by at most 1.
func near(rng *rand.Rand, dim int, middle float32) func(uint32) []float32 {
	return func(uint32) []float32 {
		v := make([]float32, dim)
		for i := range v {
			v[i] = middle + 2*rng.Float32() - 1
		}
		return v
	}
}

// lost returns how many of the slots a search for their own vectors misses.
func (b *bench) lost(slots []uint32) (n int) {
	b.t.Helper()
	for _, slot := range slots {
		found, _, err := b.Candidates(b.t.Context(), nil, Query{Vector: b.vectors[slot], Wanted: 1, K: 30, Ef: 64})
		if err != nil {
			b.t.Fatal(err)
		}
		if !slices.ContainsFunc(found, func(n index.Neighbor) bool { return n.Slot == slot }) {
			n++
		}
	}
	return n
}

// TestCodesSuitAllWaitingVectors builds a graph while the first vectors wait in memory and the
// others, which are far from them, wait in storage. The codes must suit both.
func TestCodesSuitAllWaitingVectors(t *testing.T) {
	const dim, early, all = 32, benchBufferBytes / (4 * 32), 3000
	rng := rand.New(rand.NewPCG(1, 0))
	b := newBench(t, dim, api.Euclid)
	b.put(upTo(0, early), near(rng, dim, 0))
	b.put(upTo(early, all), near(rng, dim, 10))
	if cold := b.coldLen.Load(); cold != all-early {
		t.Fatalf("%d vectors wait in storage, want %d", cold, all-early)
	}
	b.Settle()
	if n := b.lost(upTo(early, all)); n > 0 {
		t.Errorf("%d of %d later vectors are not found", n, all-early)
	}
	if n := b.Rebuilds(); n > 0 {
		t.Errorf("the codes were trained again %d times", n)
	}
}

// TestGrowthRetrains lets a graph grow to trainGrowth times its sample, without gathering.
func TestGrowthRetrains(t *testing.T) {
	const dim = 24
	f := func(sample, far uint32, spread float32, want bool) {
		t.Helper()
		rng := rand.New(rand.NewPCG(1, 0))
		b := newBench(t, dim, api.Euclid)
		config := api.DefaultCollectionConfig(dim, api.Euclid)
		config.Optimizer.IndexingThreshold, config.HNSW.M, config.HNSW.EfConstruct = 1, 4, 16
		b.Follow(b.specOf(config))
		b.put(upTo(0, sample), near(rng, dim, 0))
		b.Settle()
		b.put(upTo(sample, sample+far), near(rng, dim, 10))
		b.put(upTo(sample+far, trainGrowth*sample+2*far+100), func(slot uint32) []float32 {
			return vek32.MulNumber(near(rng, dim, 0)(slot), spread)
		})
		b.Settle()
		if got := b.Rebuilds() > 0; got != want || b.builder.hasWork() {
			t.Errorf("a sample of %d, %d distant vectors, spread %v: retraining is %v", sample, far, spread, got)
		}
	}
	f(trainSampleMin, 0, 1, false)
	f(trainSampleMin, 200, 1, true)
	f(trainSampleMin, 0, 0.01, true)
	f(trainSampleMin/10, 0, 1, true)
}

// TestColdOutliersStayOutOfTheGraph restarts an index whose checkpoint lacks so many vectors that
// they wait in storage. Those that the codes cannot represent must stay out of the graph.
func TestColdOutliersStayOutOfTheGraph(t *testing.T) {
	const dim, far = 32, 20
	rng := rand.New(rand.NewPCG(1, 0))
	b := newBench(t, dim, api.Euclid)
	b.put(upTo(0, 1500), near(rng, dim, 0))
	b.Settle()
	if err := b.Save(); err != nil {
		t.Fatal(err)
	}
	b.put(upTo(1500, 2000), near(rng, dim, 0))
	b.put(upTo(2000, 2000+far), near(rng, dim, 1000))
	b.Close()
	b.open()
	if cold := b.coldLen.Load(); cold != 500+far {
		t.Fatalf("%d vectors wait in storage, want %d", cold, 500+far)
	}
	b.Settle()
	if s := b.Status(); s.Outliers != far || b.coldLen.Load() != 0 || b.Indexed() != 2000+far {
		t.Errorf("%d vectors are apart, want %d; %d wait in storage, %d are indexed", s.Outliers, far, b.coldLen.Load(),
			b.Indexed())
	}
	if n := b.lost(upTo(2000, 2000+far)); n > 0 {
		t.Errorf("%d of %d distant vectors are not found", n, far)
	}
}

// TestColdVectorsRetrain moves many vectors from storage to a graph whose codes cannot represent
// them. The index must train new codes, as it does for vectors that wait in memory.
func TestColdVectorsRetrain(t *testing.T) {
	const dim, full = 32, benchBufferBytes / (4 * 32)
	rng := rand.New(rand.NewPCG(1, 0))
	b := newBench(t, dim, api.Euclid)
	b.put(upTo(0, full), near(rng, dim, 0))
	b.Settle()
	b.put(upTo(full, 2*full), near(rng, dim, 0))
	b.put(upTo(2*full, 4*full), near(rng, dim, 10))
	if cold := b.coldLen.Load(); cold != 2*full {
		t.Fatalf("%d vectors wait in storage, want %d", cold, 2*full)
	}
	b.Settle()
	if n := b.lost(upTo(2*full, 4*full)); n > 0 || b.Rebuilds() == 0 || b.Codec() != api.CodecInt8 {
		t.Errorf("%d later vectors are not found after %d rebuilds, codes %s", n, b.Rebuilds(), b.Codec())
	}
}

// TestIndexingYields checks that other goroutines get to run while vectors are added to the graph,
// even on a single processor.
func TestIndexingYields(t *testing.T) {
	b := newBench(t, 2, api.Euclid)
	b.Stop() // the test does the work of the background goroutine
	const points = 200
	b.put(upTo(0, points), func(slot uint32) []float32 { return []float32{float32(slot), 1} })
	if err := b.builder.create(); err != nil {
		t.Fatal(err)
	}

	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var turns atomic.Int64
	done, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		for {
			select {
			case <-done:
				return
			default:
				turns.Add(1)
				runtime.Gosched()
			}
		}
	}()
	moved, _, err := b.builder.moveSome()
	got := turns.Load()
	close(done)
	<-ended
	if err != nil || moved != points {
		t.Fatalf("%d vectors moved, %v", moved, err)
	}
	if got < points/10 { // other goroutines also take turns; without yielding, there would be no turns at all
		t.Errorf("another goroutine had %d turns while %d vectors went into the graph", got, points)
	}
}

func TestBuilderWorksWithoutAnIndex(t *testing.T) {
	const dim, vectors = 8, 100
	b := newBench(t, dim, api.Euclid)
	b.put(upTo(0, vectors), near(rand.New(rand.NewPCG(1, 0)), dim, 0)) // for the rows in storage
	shared := b.builder.shared
	var of tiers
	of.init(shared, b.shard, b.spec)
	alone := newBuilder(shared, &of, &tuning{of: of.set, store: b.store, log: shared.Log})
	defer alone.close()
	if err := alone.load(roaring.BitmapOf(upTo(0, vectors)...), nil); err != nil {
		t.Fatal(err)
	}
	alone.settle()
	if of.Indexed() != vectors || of.Waiting() != 0 {
		t.Errorf("%d vectors are indexed and %d wait, want %d and 0", of.Indexed(), of.Waiting(), vectors)
	}
}
