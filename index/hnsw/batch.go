package hnsw

import (
	"cmp"
	"context"
	"math"
	"runtime"
	"slices"
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/index/quant"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/yield"
)

// Batch describes many inserts. Its functions may be called by several goroutines at once.
type Batch struct {
	// Slots are the slots of the new nodes. Memory is used best if they are in ascending order.
	Slots []uint32

	// Read calls use with the vector of each given slot, and returns the first error. It may skip
	// slots, which then stay free. use does not keep the vector.
	Read func(slots []uint32, use func(slot uint32, v []float32) error) error

	// Inserted receives the slots whose nodes searches find from now on, a few at a time. It must
	// not keep the slice, and may call no other method of the graph than Delete, because the caller
	// holds its locks. It may be nil.
	Inserted func(slots []uint32)

	// Run calls work on any number of goroutines, and returns when all calls have returned. It may
	// make no call only if the context has ended. nil means one goroutine for each processor.
	Run func(work func())

	// Burst is the least number of steps after which a goroutine yields to others. A step takes at
	// most as long as one insert. 0 means 1.
	Burst int
}

// Goroutines returns a function for Batch.Run that uses n goroutines, at least one.
func Goroutines(n int) func(work func()) {
	return func(work func()) {
		var wg service.WaitGroup
		for range max(n, 1) {
			wg.Go(work)
		}
		wg.Wait()
	}
}

// InsertBatch adds a node for each vector of a batch. If there are many (see BatchSizes), it takes
// about half the time of Insert, because it finds the neighbors of most nodes by scanning cells
// instead of walking the graph (see cells.go). Searches of the resulting graph are as good.
//
// It returns the first error of Read, the context's error, or an error that Insert would return.
// The nodes that were not passed to Inserted are then absent or deleted.
//
// Searches, inserts and deletes can run at the same time. Unlink, checkpoints, paging and other
// batches wait. With one goroutine, the same batches always make the same graph.
func (g *Graph) InsertBatch(ctx context.Context, batch Batch) (err error) {
	g.unlinking.Lock()
	defer g.unlinking.Unlock()
	b := &inserter{Batch: batch, graph: g, ctx: ctx}
	for slots := batch.Slots; len(slots) > 0 && err == nil; {
		least, most := g.BatchSizes()
		n := min(len(slots), most)
		if n < least {
			err = b.insertSingly(slots[:n])
		} else {
			err = b.insertTogether(slots[:n])
		}
		slots = slots[n:]
	}
	return err
}

// Limits of the number of nodes that are inserted together.
const (
	togetherMin = 1024
	togetherMax = 65_536 // unless the graph is very large

	// The nodes of a batch link to their near neighbors among all nodes. Long links come from the
	// times when the graph was smaller, so it grows by at most 1/growthShare at once.
	growthShare = 4

	// Each batch visits all nodes once. That pays if it has 1/visitShare as many.
	visitShare = 64
)

// BatchSizes returns the number of vectors from which InsertBatch is faster than Insert at present,
// and the number from which more vectors gain nothing. If least is above most, it is not faster:
// the graph is small, its codec has no quant.Blocks, or it compares vectors of different lengths by
// dot product.
func (g *Graph) BatchSizes() (least, most int) {
	nodes := g.Len()
	scalar, ok := g.codec.(*quant.Scalar)
	if !ok || nodes < growthShare*togetherMin || math.IsNaN(g.origin()) || scalar.Blocks(false) == nil {
		return togetherMin + 1, togetherMin
	}
	least = max(togetherMin, nodes/visitShare)
	return least, min(nodes/growthShare, max(togetherMax, 2*least))
}

// BatchBytes returns roughly how much more memory the graph needs while it inserts n vectors.
func (g *Graph) BatchBytes(n int) int64 {
	scanning := min(n, g.scanNodes()*runtime.GOMAXPROCS(0))
	return int64(n)*int64(g.SlotBytes()) + int64(scanning)*int64(g.scanNodeBytes())
}

// inserter is the state of a call of InsertBatch.
type inserter struct {
	Batch
	graph *Graph
	ctx   context.Context

	// These fields describe the nodes that are being inserted together.
	sketches bool          // scans compare sketches instead of codes
	blocks   *quant.Blocks // for these rows
	apart    float64       // see landmarks
	centroids
}

// worker is the state of one of an inserter's goroutines.
type worker struct {
	of *inserter
	*searcher
	pace     yield.Pace
	finished []uint32 // slots that Inserted has not received yet
	scanner
}

const (
	readChunk   = 256 // vectors that one call of Read gets while they are only encoded
	insertChunk = 32  // most nodes that a worker inserts before it passes them to Inserted
)

// insertSingly does the same as Insert for each slot.
func (b *inserter) insertSingly(slots []uint32) error {
	return b.share(len(slots), insertChunk, func(w *worker, from, to int) error {
		return b.Read(slots[from:to], func(slot uint32, v []float32) error {
			if err := b.graph.Insert(slot, v); err != nil {
				return err
			}
			w.report(slot)
			return b.ctx.Err()
		})
	})
}

// insertTogether writes the codes of all new nodes, and then links them.
func (b *inserter) insertTogether(slots []uint32) error {
	claimed, err := b.claimAll(slots)
	if err == nil && len(claimed) > 0 {
		err = b.linkAll(claimed)
	}
	if err != nil {
		b.graph.abandon(claimed)
	}
	return err
}

// claimAll reads the vectors and writes their codes. It returns the slots that it has claimed, also
// after an error.
func (b *inserter) claimAll(slots []uint32) ([]uint32, error) {
	claimed := make([][]uint32, (len(slots)+readChunk-1)/readChunk)
	err := b.share(len(slots), readChunk, func(w *worker, from, to int) error {
		return b.Read(slots[from:to], func(slot uint32, v []float32) error {
			w.step()
			return b.graph.claim(w.searcher, slot, v, func() {
				claimed[from/readChunk] = append(claimed[from/readChunk], slot)
			})
		})
	})
	return slices.Concat(claimed...), err
}

// linkAll links the claimed nodes. Copies of other nodes come last and get ordinary inserts,
// because they may become duplicates, to which no link may lead.
func (b *inserter) linkAll(claimed []uint32) error {
	var distinct, copies []uint32
	err := b.once(func(w *worker) {
		distinct, copies = w.separateCopies(claimed)
		w.chooseRows(distinct)
		w.graph.landmarks.mu.Lock()
		b.apart = w.graph.landmarks.apart
		w.graph.landmarks.mu.Unlock()
	})
	if err != nil {
		return err
	}
	if len(distinct) < togetherMin/2 {
		return b.walkAll(claimed, true)
	}
	if err := b.house(distinct); err != nil {
		b.graph.cells = cells{}
		return err
	}
	rows, err := b.planScan(distinct)
	switch {
	case err != nil:
	case rows == 0:
		err = b.walkAll(distinct, false)
	default:
		err = b.scanAll(distinct, rows)
	}
	if err != nil {
		return err
	}
	if err := b.walkAll(copies, true); err != nil {
		return err
	}
	// The nodes of a new topic may all have found enough candidates among themselves.
	return b.once(func(w *worker) {
		var reached flood
		for _, slot := range distinct {
			w.step()
			if b.ctx.Err() == nil {
				w.adoptUnreached(slot, &reached)
			}
		}
	})
}

// separateCopies separates the nodes whose code another node of the graph or an earlier one of the
// slots has.
func (w *worker) separateCopies(slots []uint32) (distinct, copies []uint32) {
	seen := make(map[uint64]bool, len(slots))
	for _, slot := range slots {
		w.step()
		hash := xxh3.Hash(w.arena.code(slot))
		w.findCopies(w.arena.code(slot))
		if len(w.slots) > 0 || seen[hash] {
			copies = append(copies, slot)
		} else {
			seen[hash], distinct = true, append(distinct, slot)
		}
	}
	return distinct, copies
}

// walkAll gives ordinary inserts to claimed nodes, to which no link leads yet. If mayStand is true,
// they may become duplicates.
func (b *inserter) walkAll(slots []uint32, mayStand bool) error {
	return b.each(len(slots), insertChunk, func(w *worker, from, to int) {
		for _, slot := range slots[from:to] {
			w.entry = b.graph.entry.Load()
			w.insert(slot, b.graph.level(slot), mayStand)
			w.survey(slot)
			w.complete(slot)
			w.report(slot)
		}
	})
}

// abandon deletes the claimed nodes that are not complete. Links may lead to them, so only Unlink
// can free their slots.
func (g *Graph) abandon(claimed []uint32) {
	g.writers.RLock()
	defer g.writers.RUnlock()
	a := g.arena.Load()
	for _, slot := range claimed {
		if a != nil && atomic.LoadUint32(&a.states[slot])&linked == 0 {
			g.Delete(slot)
			atomic.OrUint32(&a.states[slot], linked)
		}
	}
}

// share calls f for the numbers below n, in ranges of the given size, on the batch's goroutines. It
// ends at the first error.
func (b *inserter) share(n, size int, f func(w *worker, from, to int) error) error {
	var next atomic.Int64
	var failed atomic.Pointer[error]
	run := b.Run
	if run == nil {
		run = Goroutines(runtime.GOMAXPROCS(0))
	}
	run(func() {
		w := &worker{of: b, searcher: acquire(), pace: yield.Pace{Priority: yield.Urgent}}
		defer w.release()
		defer w.flush()
		for failed.Load() == nil && b.ctx.Err() == nil {
			from := int(next.Add(int64(size))) - size
			if from >= n {
				return
			}
			if err := f(w, from, min(from+size, n)); err != nil {
				failed.CompareAndSwap(nil, &err)
			}
		}
	})
	if err := failed.Load(); err != nil {
		return *err
	}
	return b.ctx.Err()
}

// each does the same as share, with workers that may read and change the graph.
func (b *inserter) each(n, size int, f func(w *worker, from, to int)) error {
	return b.share(n, size, func(w *worker, from, to int) error {
		return b.graph.write(w.searcher, func() { f(w, from, to) })
	})
}

// once calls f with one such worker.
func (b *inserter) once(f func(w *worker)) error {
	return b.each(1, 1, func(w *worker, _, _ int) { f(w) })
}

// step yields to other goroutines if that is due.
func (w *worker) step() { w.pace.NextEvery(cmp.Or(w.of.Burst, 1)) }

// report notes that a node is complete. That counts as a step.
func (w *worker) report(slot uint32) {
	if w.finished = append(w.finished, slot); len(w.finished) == insertChunk {
		w.flush()
	}
	w.step()
}

func (w *worker) flush() {
	if w.of.Inserted != nil && len(w.finished) > 0 {
		w.of.Inserted(w.finished)
	}
	w.finished = w.finished[:0]
}
