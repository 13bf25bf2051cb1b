package vectorindex

import (
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index/hnsw"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/storage"
)

// batchedNodes is the size of a graph that takes batches.
const batchedNodes = 6000

// newBatchedBench returns an index with such a graph. The test does the background work.
func newBatchedBench(t *testing.T, vector func(uint32) []float32) (*bench, *hnsw.Graph) {
	t.Helper()
	b := newBench(t, len(vector(0)), api.Euclid)
	config := api.DefaultCollectionConfig(b.dim, api.Euclid)
	config.Optimizer.IndexingThreshold, config.HNSW.M, config.HNSW.EfConstruct = 1, 4, 32
	b.Follow(b.specOf(config))
	b.put(upTo(0, batchedNodes), vector)
	b.Settle()
	g := b.graph.Load()
	if least, most := g.BatchSizes(); least > most {
		testutil.Inapplicable(t, "this machine has no kernel for batches")
	}
	return b, g
}

// set makes a rate say that something last happened at the given time, and so often per second.
func (r *rate) set(last, now time.Time, perSecond float64) {
	r.last.Store(last.UnixNano())
	r.count.Store(0)
	r.since, r.previous = now, perSecond
}

// limited is a Budget with room for some bytes.
type limited struct {
	unlimited
	room int64
}

func (l limited) HasRoom(bytes int64) bool { return bytes <= l.room }

func TestGathering(t *testing.T) {
	const dim, waiting = 24, 100
	vector := near(rand.New(rand.NewPCG(1, 0)), dim, 0)
	b, g := newBatchedBench(t, vector)
	b.bufferBytesMax = 1 << 30
	b.put(upTo(batchedNodes, batchedNodes+waiting), vector)
	now := time.Now()
	f := func(name string, writes float64, pause time.Duration, searches float64, want bool) {
		t.Helper()
		b.writeGap.Store(0)
		b.arrivals.set(now.Add(-pause), now, writes)
		b.scans.set(now, now, searches)
		if searches == 0 {
			b.scans.set(now.Add(-searchedTime), now, 0)
		}
		if got := b.builder.gathering(g, now); got != want {
			t.Errorf("%s: gathering is %v", name, got)
		}
		if got := b.Unattended(now); got != (searches == 0 && writes >= loadRateMin && pause < pauseMin) {
			t.Errorf("%s: Unattended is %v", name, got)
		}
	}
	f("a load", 5000, 0, 0, true)
	f("a trickle", loadRateMin-1, 0, 0, false)
	f("the end of a load", 5000, pauseMin, 0, false)
	f("a few searches", 5000, 0, 10, true)
	f("many searches", 5000, 0, 2000, false)
	_, most := g.BatchSizes()
	b.put(upTo(batchedNodes+waiting, batchedNodes+uint32(most)), vector)
	f("a full batch", 5000, 0, 0, false)
	if !b.builder.gathering(nil, now) {
		t.Error("the first codes would be trained on few vectors")
	}
	b.builder.gatherBegan = now.Add(-gatherTime)
	if b.builder.gathering(nil, now) {
		t.Error("gathering does not end")
	}
}

func TestLoading(t *testing.T) {
	f := func(writes, vectors int, gap, pause time.Duration, want bool) {
		t.Helper()
		var of tiers
		now := time.Unix(1e9, 0)
		for range writes {
			now = now.Add(gap)
			of.noteArrivals(vectors, now)
			of.loading(now)
		}
		if got := of.loading(now.Add(pause)); got != want {
			t.Errorf("%v after %d writes of %d vectors, %v apart: loading is %v", pause, writes, vectors, gap, got)
		}
	}
	const ms = time.Millisecond
	f(1, 1000, 0, 0, true)
	f(1, 1000, 0, pauseMin, false)
	f(100, 100, 50*ms, 200*ms, true)
	f(100, 100, 50*ms, pauseMin, false)
	f(100, 10, 50*ms, 0, false)
	f(5, 5000, 2*time.Second, 3*time.Second, true) // a client that is slow to encode its large requests
	f(5, 5000, 2*time.Second, pauseMax, false)
}

func TestBatchesAndSamplesFitIntoMemory(t *testing.T) {
	b, g := newBatchedBench(t, near(rand.New(rand.NewPCG(1, 0)), 24, 0))
	_, most := g.BatchSizes()
	f := func(room, least, most int) {
		t.Helper()
		b.builder.shared.Budget = limited{room: g.BatchBytes(room)}
		if got := b.builder.batchSize(g); got < least || got > most {
			t.Errorf("with room for %d vectors, a batch has %d", room, got)
		}
	}
	f(most, most, most)
	f(most-1, most/2, most-1)
	defer b.builder.shared.reserve(1)() // for another index
	f(most, most/2, most-1)

	b.builder.shared.Budget = limited{}
	sample, release, err := b.builder.sample(upTo(0, batchedNodes))
	release()
	if err != nil || len(sample) > trainSampleMin {
		t.Errorf("without room, a sample has %d vectors; %v", len(sample), err)
	}
}

// changingSource calls change after it has read the vector of a slot, before it passes it on.
type changingSource struct {
	source
	change func(slot uint32) error
}

func (s changingSource) Vectors(set storage.VectorSet, slots []uint32, fn func(uint32, []float32) error) error {
	return s.source.Vectors(set, slots, func(slot uint32, v []float32) error {
		if err := s.change(slot); err != nil {
			return err
		}
		return fn(slot, v)
	})
}

// TestSlotsChangeDuringBatches gives slots to other vectors while their old ones move into a graph,
// and into the graph that replaces it, and adds further vectors. No graph may keep an old vector,
// or lack a new one.
func TestSlotsChangeDuringBatches(t *testing.T) {
	const dim, all = 24, batchedNodes + 1500
	vector := near(rand.New(rand.NewPCG(1, 0)), dim, 0)
	b, _ := newBatchedBench(t, vector)
	var mu sync.Mutex
	var changed map[uint32]bool
	fresh := uint32(all)
	b.tiers.vectors = changingSource{b.tiers.vectors, func(slot uint32) error {
		mu.Lock()
		defer mu.Unlock()
		// The second slot has been read a moment ago, and its node has no links yet.
		if slot%50 == 1 && !changed[slot] {
			slots := []uint32{slot, slot - 1}
			changed[slot] = true
			b.free(slots)
			b.put(slots, vector)
			b.put([]uint32{fresh}, vector)
			fresh += 50 // so that it does not change
		}
		return nil
	}}
	f := func(what string) {
		t.Helper()
		changed = map[uint32]bool{}
		b.Settle()
		if b.Indexed() != len(b.vectors) || len(changed) == 0 {
			t.Fatalf("%s: %d of %d vectors are indexed, after %d changes", what, b.Indexed(), len(b.vectors), len(changed))
		}
		for slot := range changed {
			for _, slot := range []uint32{slot, slot - 1} {
				if found := b.Estimate(nil, b.vectors[slot], []uint32{slot}); len(found) > 0 && found[0].Distance > 0.1 {
					t.Fatalf("%s: the graph has another vector in slot %d: %v", what, slot, found)
				}
			}
		}
	}
	b.put(upTo(batchedNodes, all), vector)
	f("a load")
	b.AddRemedy(MoreLinks)
	f("a rebuild")
}

func TestFailedMoveDuringRebuildLosesNothing(t *testing.T) {
	const first, all = 2000, 2900
	vector := near(rand.New(rand.NewPCG(1, 0)), 24, 0)
	b := newBench(t, 24, api.Euclid)
	b.put(upTo(0, first), vector)
	b.Settle()
	b.AddRemedy(MoreLinks)
	testutil.Must(t, b.builder.rebuildSome())
	b.put(upTo(first, all), vector)
	var failed atomic.Bool
	b.tiers.vectors = changingSource{b.tiers.vectors, func(slot uint32) error {
		if slot == all-100 && !failed.Swap(true) {
			return io.ErrUnexpectedEOF
		}
		return nil
	}}
	b.Kick()
	b.builder.wait.Wait()
	b.builder.rebuildAfter.Store(0)
	b.Settle()
	if b.Indexed() != all || !b.Configured() || !failed.Load() {
		t.Errorf("%d of %d vectors are indexed", b.Indexed(), all)
	}
}

func TestUnattendedLoadWaitsInStorage(t *testing.T) {
	const dim = 1024
	b := newBench(t, dim, api.Euclid)
	b.bufferBytesMax = 1 << 30
	n := unattendedBytesMax / (4 * dim)
	if !b.waitsInBuffer(n, false) || !b.waitsInBuffer(n-1, true) || b.waitsInBuffer(n, true) {
		t.Error("vectors wait in the wrong place")
	}
}

// TestFinerCodesReplaceMoreLinks adds near copies that int8 codes cannot tell apart. A measurement
// asks for more links then, but the new graph needs only finer codes.
func TestFinerCodesReplaceMoreLinks(t *testing.T) {
	const dim, first, all = 64, 300, 1500
	rng := rand.New(rand.NewPCG(1, 0))
	b := newBench(t, dim, api.Euclid)
	b.put(upTo(0, first), near(rng, dim, 0))
	b.Settle()
	b.put(upTo(first, all), func(slot uint32) []float32 {
		v := near(rng, dim, 0)(slot)
		for i := range v {
			v[i] = b.vectors[slot%5][i]/2 + v[i]/1000
		}
		return v
	})
	b.Settle()
	b.AddRemedy(MoreLinks)
	b.Settle()
	if got := b.Remedies(); got != FinerCodes || !b.Configured() {
		t.Errorf("the remedies are %v", got.Names())
	}
}
