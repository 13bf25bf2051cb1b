package storage

import (
	"crypto/md5"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/durable"
	"github.com/vectord/vectord/internal/testutil"
)

// loader writes points with random ids and long vectors, as a large load does.
type loader struct {
	*Store
	t    *testing.T
	next uint32 // slot
	rng  *rand.Rand
}

const loadedDim = 768

func newLoader(t *testing.T, memTableBytes int64) *loader {
	s, err := Open(Options{Dir: "data", FS: vfs.NewMem(), MemTableBytes: memTableBytes})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return &loader{Store: s, t: t, rng: rand.New(rand.NewPCG(1, 2))}
}

// write commits batches of 100 points, which are spread over the given number of shards. It waits
// for flushes and compactions after each batch, so it must run in a bubble of synctest.
func (l *loader) write(batches int, shards uint32) {
	v := make([]float32, loadedDim)
	for range batches {
		b := l.NewBatch()
		for range 100 {
			for i := range v {
				v[i] = l.rng.Float32()
			}
			shard, id := 1+l.next%shards, api.UUIDID(md5.Sum(fmt.Append(nil, l.next)))
			b.PutVector(VectorSet{Shard: shard}, l.next, v)
			b.PutPoint(shard, id, PointRow{Slot: l.next, Payload: []byte(`{"a":1}`)})
			b.PutSlot(shard, l.next, SlotRow{ID: id})
			l.next++
		}
		b.PutMeta("last", nil) // sorts after the vectors
		if err := b.CommitUnsynced(); err != nil {
			l.t.Fatal(err)
		}
		synctest.Wait()
	}
}

func TestLoadedVectorsAreWrittenOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoader(t, 16<<20)
		l.write(110, 1) // until the memtables have their full size
		time.Sleep(time.Minute)
		before := l.db.Metrics().Total()
		l.write(160, 1)
		time.Sleep(time.Minute)
		after := l.db.Metrics().Total()
		if moved := after.TableBytesMoved - before.TableBytesMoved; moved < 24<<20 {
			t.Errorf("of 48 MiB, only %d bytes were moved, and %d were rewritten", moved,
				after.TableBytesCompacted-before.TableBytesCompacted)
		}
	})
}

func TestFirstFullFlushHasBorders(t *testing.T) {
	l := newLoader(t, 16<<20)
	l.load.add(map[stream]int{{set: VectorSet{Shard: 1}}: 12 << 20}, 12<<20) // with their overhead, these rows may fill it
	if l.load.borders.Load() == nil {
		t.Error("got no borders before the memtable is full")
	}
}

func TestSmallShardsShareTables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoader(t, 1<<20)
		l.write(12, 100)
		if m := l.db.Metrics(); m.Levels[0].TablesFlushed > 2*uint64(m.Flush.Count) || m.Flush.Count < 3 {
			t.Errorf("%d flushes wrote %d tables", m.Flush.Count, m.Levels[0].TablesFlushed)
		}
	})
}

// TestOtherRowsRewriteNoPoints writes keys on both sides of the shards, as each start does.
func TestOtherRowsRewriteNoPoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoader(t, 16<<20)
		flush := func() (compacted uint64) {
			testutil.Must(t, l.db.Flush())
			time.Sleep(time.Minute)
			return l.db.Metrics().Total().TableBytesCompacted
		}
		l.write(5, 1)
		before := flush()

		b := l.NewBatch()
		b.SetApplied(0, Applied{Index: 1})
		b.PutMeta("last", nil)
		testutil.Must(t, b.CommitUnsynced())

		if got := flush() - before; got > 16<<10 {
			t.Errorf("two small rows have made compactions write %d bytes", got)
		}
	})
}

func TestCompactionsWaitDuringALoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoader(t, 1<<20)
		deepest, caughtUp := 0, false
		for i := 0; i < 100 && (!caughtUp || l.Metrics().L0Sublevels < 2); i++ {
			l.write(1, 1)
			depth := l.Metrics().L0Sublevels
			deepest, caughtUp = max(deepest, depth), caughtUp || depth < deepest
		}
		if deepest != durable.DeferredFlushesMax-1 || !caughtUp {
			t.Errorf("level 0 had up to %d sublevels; compacted: %t", deepest, caughtUp)
		}
		time.Sleep(time.Minute)
		if depth := l.Metrics().L0Sublevels; depth != 0 {
			t.Errorf("%d sublevels are left after the load", depth)
		}
	})
}

func TestRequestedCompactionDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoader(t, 1<<20)
		l.write(12, 1)
		begun := time.Now()
		if err := l.Compact(t.Context()); err != nil || time.Since(begun) > 0 {
			t.Errorf("took %v: %v", time.Since(begun), err)
		}
	})
}

func TestNewRandomIDsCostNoBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoader(t, 16<<20)
		l.write(30, 1)
		if err := l.Compact(t.Context()); err != nil {
			t.Fatal(err)
		}
		allNew := func(first uint32) bool {
			points := make([]api.Point, 100)
			for i := range points {
				points[i].ID = api.UUIDID(md5.Sum(fmt.Append(nil, first+uint32(i))))
			}
			found, err := l.AllNew(1, points)
			if err != nil {
				t.Fatal(err)
			}
			return found
		}
		before := l.db.Metrics().Filter.Hits
		if !allNew(l.next) {
			t.Error("new ids exist")
		}
		if got := l.db.Metrics().Filter.Hits - before; got < 90 {
			t.Errorf("Bloom filters have ruled out %d of 100 ids", got)
		}
		if allNew(l.next - 1) {
			t.Error("a stored id is new")
		}
	})
}

func TestScatteredVectorsCostOneBlockEach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoader(t, 16<<20)
		l.write(2, 1)
		if err := l.Compact(t.Context()); err != nil {
			t.Fatal(err)
		}
		read := func(slots ...uint32) int64 {
			before := l.Metrics().CacheBytes
			if err := l.Vectors(VectorSet{Shard: 1}, slots, func(uint32, []float32) error { return nil }); err != nil {
				t.Fatal(err)
			}
			return l.Metrics().CacheBytes - before
		}
		read(0, 100, 199) // and the indexes
		if got := read(10, 30, 50, 70); got > 4*(4*loadedDim+1024) {
			t.Errorf("four vectors took %d bytes", got)
		}
	})
}

func TestTrimmingAShortFeedCausesNoFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := func(entries uint64, flushes bool) {
			t.Helper()
			l := newLoader(t, 64<<20)
			b := l.NewBatch()
			for index := range entries + 1 {
				b.AppendChange(1, 1+index, nil)
			}
			if err := b.CommitUnsynced(); err != nil {
				t.Fatal(err)
			}
			if err := l.SyncAndTrim(1, entries); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * dropDelay)
			left := 0
			err := l.Changes(1, 0, func(uint64, []uint32) error { left++; return nil })
			if n := l.db.Metrics().Flush.Count; err != nil || left != 1 || (n > 0) != flushes {
				t.Errorf("%d entries: %d are left after %d flushes: %v", entries, left, n, err)
			}
		}
		f(100, false)
		f(trimmedSinglyMax+1, true)
	})
}

func TestLargeRowsDoNotPileUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLoader(t, 1<<20)
		for i := range durable.DeferredFlushesMax {
			b := l.NewBatch()
			if n := l.Metrics().L0Sublevels; n > largeRowSublevelsMin {
				t.Errorf("batch %d begins with %d sublevels", i, n)
			}
			b.PutRow(1, []byte("key"), make([]byte, largeRowBytes))
			if err := b.CommitUnsynced(); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
	})
}
