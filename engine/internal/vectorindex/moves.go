package vectorindex

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/index/hnsw"
	"github.com/vectord/vectord/internal/service"
)

// This file moves waiting vectors into the graph.
//
// The graph inserts many vectors at once about twice as fast as it inserts them singly (see
// hnsw.Graph.InsertBatch). So during a load, the builder gathers vectors: it lets them wait until
// there are enough, or until the writes pause. Before the first graph, that also gives the codes a
// full sample, so that they need no second training. Every search scans the waiting vectors, so the
// builder gathers fewer or none while clients search.

const (
	// An index is being loaded if it gets loadRateMin vectors per second. The load has ended after a
	// pause of pauseFactor times the longest recent gap between its writes, within the given limits.
	loadRateMin = 500
	pauseFactor = 3
	pauseMin    = 250 * time.Millisecond
	pauseMax    = 5 * time.Second

	// The builder gathers for at most gatherTime, and checks the load every gatherPoll.
	gatherTime = 30 * time.Second
	gatherPoll = 20 * time.Millisecond

	// For searchedTime after a search, gathered vectors must fit into memory, and all searches
	// together may scan gatheredScanMax bytes of them per second.
	searchedTime    = time.Minute
	gatheredScanMax = scannedMax / 4

	// An indexing goroutine yields to searches and writes after at least 1 + waiting/yieldBacklog
	// steps (see hnsw.Batch), where waiting is the number of vectors that wait for the graph. So a
	// busy server indexes slowly at first. It indexes faster when more vectors wait, because every
	// search has to scan them.
	yieldBacklog = 256
)

// noteArrivals counts the new vectors of a write. The caller holds t.mu.
func (t *tiers) noteArrivals(n int, now time.Time) {
	if n == 0 {
		return
	}
	longest := time.Duration(0)
	if gap := t.arrivals.idle(now); gap < pauseMax {
		longest = max(gap, time.Duration(t.writeGap.Load())*7/8)
	}
	t.writeGap.Store(int64(longest))
	t.arrivals.add(n, now)
}

// loading reports whether many vectors arrive at present.
func (t *tiers) loading(now time.Time) bool {
	pause := min(max(pauseFactor*time.Duration(t.writeGap.Load()), pauseMin), pauseMax)
	return t.arrivals.idle(now) < pause && t.arrivals.perSecond(now) >= loadRateMin
}

// Unattended reports whether the index is being loaded, and no client has searched it lately.
func (t *tiers) Unattended(now time.Time) bool { return t.loading(now) && !t.searched(now) }

// searched reports whether a client has searched lately.
func (t *tiers) searched(now time.Time) bool { return t.scans.idle(now) < searchedTime }

// gathering reports whether the vectors outside the graph should wait for more. g may be nil.
func (b *builder) gathering(g *hnsw.Graph, now time.Time) bool {
	// The time must have a limit, because overwriting the same points lets no more vectors wait.
	if b.settling.Load() > 0 || !b.loading(now) || !b.gatherBegan.IsZero() && now.Sub(b.gatherBegan) >= gatherTime {
		return false
	}
	least, most, bytesMax := trainSampleMax, trainSampleMax, b.bufferBytesMax
	if g != nil {
		least, _ = g.BatchSizes()
		most, bytesMax = b.batchSize(g), min(bytesMax, BacklogBytesMax)
	}
	most = min(most, int(b.arrivals.perSecond(now)*gatherTime.Seconds()))
	waiting := b.Waiting()
	if b.searched(now) {
		bytesMax = min(bytesMax, int64(gatheredScanMax/max(b.scans.perSecond(now), 1)))
		most = min(most, int(bytesMax)/(4*b.dim))
		if !b.shared.hasRoom(int64(most-waiting) * int64(4*b.dim)) {
			return false
		}
	}
	return most >= least && waiting < most
}

// gather waits a moment for more vectors.
func (b *builder) gather() error {
	if b.gatherBegan.IsZero() {
		b.gatherBegan, b.gathered = time.Now(), true
	}
	return service.Sleep(b.stop, gatherPoll)
}

// gatherOrMove waits a moment if vectors are being gathered and the graph is not being replaced.
// Otherwise it calls moveSome.
func (b *builder) gatherOrMove() (moved, blocked int, err error) {
	if b.next.Load() == nil && b.gathering(b.graph.Load(), time.Now()) {
		return 0, 0, b.gather()
	}
	b.gatherBegan = time.Time{}
	return b.moveSome()
}

// batchSize returns how many vectors to insert into a graph at a time. The builder cannot page out
// their codes meanwhile, so these must fit into memory, twice if the graph is being replaced.
func (b *builder) batchSize(g *hnsw.Graph) int {
	least, most := g.BatchSizes()
	for graphs := int64(len(b.graphs())); most >= least && !b.shared.hasRoom(graphs*g.BatchBytes(most)); {
		most -= most / 4
	}
	if most < least {
		return moveBatch
	}
	return most
}

// moveSome moves some vectors into the graph. It returns how many no longer wait, and how many must
// wait because deleted nodes still occupy their slots.
func (b *builder) moveSome() (moved, blocked int, err error) {
	g := b.graph.Load()
	if g == nil || !b.mayIndex() {
		return 0, 0, nil
	}
	size := moveBatch
	if least, _ := g.BatchSizes(); b.Waiting() >= least {
		size = b.batchSize(g)
	}
	slots := b.waitingSlots(size)
	blocked = len(slots)
	next := b.next.Load() // only this goroutine changes it
	slots = slices.DeleteFunc(slots, func(slot uint32) bool { return g.Occupied(slot) || next != nil && next.Occupied(slot) })
	blocked -= len(slots)

	var inserted, apart atomic.Int64
	err = b.insert(g, slots, func(slots []uint32, use func(uint32, []float32) error) error {
		return b.readWaiting(slots, func(slot uint32, v []float32) error {
			if b.keepOutlier(g, slot, v) {
				apart.Add(1)
				return nil
			}
			return use(slot, v)
		})
	}, func(slots []uint32) {
		b.arrived(slots)
		inserted.Add(int64(len(slots)))
	})
	moved = int(inserted.Load() + apart.Load())
	b.trainedSince.Add(int64(moved))
	b.shared.Metrics.indexed.Add(float64(inserted.Load()))
	switch {
	case next == nil:
	case err == nil:
		err = b.copyNodes(g, next, slots)
	case b.stop.Err() == nil:
		b.abandon(err) // the next graph would lack the vectors that have moved
	}
	return moved, blocked, err
}

// readWaiting calls use with the vector of each given slot that waits for the graph. It marks the
// slot as moving first.
func (b *builder) readWaiting(slots []uint32, use func(slot uint32, v []float32) error) error {
	var cold []uint32
	var v []float32
	for _, slot := range slots {
		var buffered bool
		func() {
			b.mu.Lock() // so that v is the slot's vector when the slot is marked
			defer b.mu.Unlock()
			if v, buffered = b.buffer.Vector(slot, v[:0]); buffered {
				b.markMoving(slot)
			} else if b.cold.Contains(slot) {
				b.markMoving(slot)
				cold = append(cold, slot)
			}
		}()
		if buffered {
			if err := use(slot, v); err != nil {
				return err
			}
		}
	}
	return b.vectors.Vectors(b.set, cold, use)
}

// insert inserts vectors into a graph, on as many goroutines as there are free workers. See
// hnsw.Batch for the arguments. read must mark each slot as moving before it reads its vector.
func (b *builder) insert(g *hnsw.Graph, slots []uint32, read func([]uint32, func(uint32, []float32) error) error,
	inserted func(slots []uint32)) error {
	defer b.clearMoving()
	defer b.shared.reserve(g.BatchBytes(len(slots)))()
	readCurrent := func(slots []uint32, use func(uint32, []float32) error) error {
		defer b.deleteChanged(g, slots)
		return read(slots, use)
	}
	err := g.InsertBatch(b.stop, hnsw.Batch{Slots: slots, Read: readCurrent, Inserted: inserted,
		Run: func(work func()) { b.shared.Workers.run(b.stop, work) }, Burst: 1 + b.Waiting()/yieldBacklog})
	if err != nil {
		return fmt.Errorf("insert %d vectors: %w", len(slots), err)
	}
	return nil
}

// Workers limits how many goroutines build graphs at the same time. Each of them has an element in
// the channel, whose capacity is the limit.
type Workers chan struct{}

// run calls fn on as many goroutines as the channel has room for, at least one, and returns when
// all have returned.
func (w Workers) run(ctx context.Context, fn func()) {
	var wg service.WaitGroup
	for i := range cap(w) {
		if i == 0 {
			select {
			case w <- struct{}{}:
			case <-ctx.Done():
				return
			}
		} else {
			select {
			case w <- struct{}{}:
			default:
				continue
			}
		}
		wg.Go(func() {
			defer func() { <-w }()
			fn()
		})
	}
	wg.Wait()
}
