package vectorindex

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vectord/vectord/api"
)

// TestWaitingFor checks that fewer vectors may wait for the graph when more searches scan them, and
// that the limit rises again afterwards.
func TestWaitingFor(t *testing.T) {
	const dim = 128
	b := newBench(t, dim, api.Euclid)
	now := time.Now()
	for _, step := range []struct{ searches, want int }{
		{0, waitingMax},
		{1, waitingMax},
		{100, scannedMax / (100 * 4 * dim)},
		{100_000, waitingMin},
		{0, waitingMax},
	} {
		b.waitingFor(now)
		b.scans.count.Store(int64(step.searches))
		now = now.Add(rateWindow)
		if got := b.waitingFor(now); got != step.want {
			t.Errorf("%d searches per second: %d vectors may wait, want %d", step.searches, got, step.want)
		}
	}
	b.scans.count.Store(100_000)
	if got := b.waitingFor(now.Add(rateWindow / 10)); got != waitingMin {
		t.Errorf("after a sudden flood of searches, %d vectors may wait, want %d", got, waitingMin)
	}
}

// withGraph returns an index whose graph has the slots below 1,000, and a source of more vectors.
func withGraph(t *testing.T) (b *bench, vector func(uint32) []float32) {
	b = newBench(t, 2, api.Euclid)
	vector = near(rand.New(rand.NewPCG(1, 2)), 2, 0)
	b.put(upTo(0, 1000), vector)
	b.Settle()
	return b, vector
}

// TestBlockedVectorsHoldNobodyBack fills slots that deleted nodes still occupy. These are too few
// for an Unlink right after the last one, so holding writers back would only leave the index idle.
func TestBlockedVectorsHoldNobodyBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, vector := withGraph(t)
		replaced := upTo(0, unlinkMin-1)
		b.free(replaced)
		b.put(replaced, vector)
		b.builder.unlinkedAt = time.Now()
		b.Kick()
		b.builder.wait.Wait()
		b.scans.count.Store(1e9)
		b.scans.since = time.Now()
		if waiting, room := b.Waiting(), b.room(); waiting != len(replaced) || room != waitingMin-len(replaced) {
			t.Errorf("%d vectors wait and %d more may, want %d and %d", waiting, room, len(replaced), waitingMin-len(replaced))
		}
	})
}

// TestHeldBackWriterStartsIndexing has a backlog without background work, as after a missed Kick.
func TestHeldBackWriterStartsIndexing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, vector := withGraph(t)
		b.put(upTo(1000, 1001+waitingMin), vector)
		b.scans.count.Store(1e12)
		b.scans.since = time.Now()
		if room := b.room(); room >= 0 {
			t.Fatalf("there is room for %d vectors, want none", room)
		}
		ctx, cancel := context.WithTimeout(t.Context(), rateWindow/2) // later, the limit rises again
		defer cancel()
		if err := b.AwaitRoom(ctx, time.Now(), 1); err != nil {
			t.Error(err)
		}
		b.builder.wait.Wait()
	})
}

// TestStoppedIndexHoldsNobodyBack has the backlog of a shard that others have replaced. It never
// shrinks, and the writers must go on to the new shards.
func TestStoppedIndexHoldsNobodyBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, vector := withGraph(t)
		b.put(upTo(1000, 1001+waitingMin), vector)
		b.scans.count.Store(1e12)
		b.scans.since = time.Now()
		b.Stop()
		ctx, cancel := context.WithTimeout(t.Context(), rateWindow/2) // later, the limit rises again
		defer cancel()
		if err := b.AwaitRoom(ctx, time.Now(), 1); err != nil {
			t.Error(err)
		}
	})
}

// TestWritersGoInTurn holds many writers back. When there is room again, they must continue in the
// order of their arrival, and only as long as there is room.
func TestWritersGoInTurn(t *testing.T) {
	f := func(writers, each, room int) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			l := writerQueue{turn: make(chan struct{}, 1)}
			var waiting, most, refused atomic.Int64
			most.Store(-1)
			var mu sync.Mutex
			var order []int
			var all sync.WaitGroup
			for i := range writers {
				all.Go(func() {
					err := l.wait(t.Context(), time.Now().Add(writerWaitMax), each, func() int { return int(most.Load() - waiting.Load()) })
					if api.KindOf(err) == api.KindOverloaded {
						refused.Add(1)
						return
					}
					time.Sleep(time.Millisecond) // the write takes virtual time
					waiting.Add(int64(each))
					mu.Lock()
					defer mu.Unlock()
					order = append(order, i)
				})
				synctest.Wait()
			}
			most.Store(int64(room))
			time.Sleep(time.Second)
			mu.Lock()
			passed := len(order)
			mu.Unlock()
			all.Wait()
			if got := passed * each; got <= room || got > room+releaseVectors+each {
				t.Errorf("writers of %d vectors have brought %d within a second, with room for %d", each, got, room)
			}
			if slices.Max(order) != passed-1 || int(refused.Load()) != writers-passed {
				t.Errorf("of %d writers, %d were refused, and these have passed: %v", writers, refused.Load(), order)
			}
		})
	}
	f(300, 100, 2000)
	f(20, 5000, 2000)
	f(3000, 1, 2000)      // small writes need no pause each
	f(1000, 200, 190_000) // with much room, the pauses are rare
}

// TestProbesHoldNobodyBack checks that only the searches of clients lower the limit.
func TestProbesHoldNobodyBack(t *testing.T) {
	b := newBench(t, 2, api.Euclid)
	for _, probe := range []bool{true, false, true} {
		if _, _, err := b.Candidates(t.Context(), nil, Query{Vector: []float32{1, 0}, Wanted: 1, K: 1, Probe: probe}); err != nil {
			t.Fatal(err)
		}
	}
	if n := b.scans.count.Load(); n != 1 {
		t.Errorf("%d searches were counted, want 1", n)
	}
}
