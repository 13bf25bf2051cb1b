package vectors

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/hnsw"
	"github.com/vectord/vectord/index/quant"
	"github.com/vectord/vectord/internal/yield"
)

// This file contains the background work of an Index: one goroutine that builds the graph,
// unlinks deleted nodes and writes checkpoints.

const (
	loadVectorsMax = 65_536 // most vectors to read into x.fresh at once; if there are more, all go to x.cold
	moveBatch      = 1024   // vectors moved to the graph at a time
	arriveBatch    = 32     // vectors removed from x.fresh at a time, because searches wait meanwhile
	trainSampleMax = 20_000 // vectors that the quantizer is trained on, at most

	// Scanning a row costs at least one cache line of codes, so vectors with fewer dimensions count
	// as if they had scanDim dimensions.
	scanDim = 64

	// An indexing goroutine yields to searches and writes after each 1 + waiting/yieldBacklog
	// vectors, where waiting is the number of vectors that wait for the graph. So a busy server
	// indexes slowly at first. It indexes faster when more vectors wait, because every search has
	// to scan them. But while searches wait for a processor, it yields as often as other work.
	yieldBacklog = 256

	// One pass over all links unlinks any number of deleted nodes. To keep the cost per delete
	// constant, a pass waits until 1/unlinkShare of the nodes are deleted. Until then, new vectors
	// that need the slots of deleted nodes wait too, and every search scans them. Therefore a pass
	// also starts when unlinkBlockedMax such vectors wait, or unlinkInterval after the last pass.
	unlinkMin        = 256
	unlinkShare      = 50
	unlinkBlockedMax = 1024
	unlinkInterval   = time.Second

	// A checkpoint is due after checkpointChangesMin changed nodes, if they are also at least
	// 1/checkpointChangeShare of all nodes. It is not due until checkpointAgeMin after the previous
	// checkpoint. After checkpointAgeMax, any change makes it due.
	checkpointChangesMin  = 20_000
	checkpointChangeShare = 10
	checkpointAgeMin      = 5 * time.Second
	checkpointAgeMax      = time.Minute
	// feedEntriesMax is how many log entries the change feed keeps while there is no graph.
	feedEntriesMax = 10_000
)

// Kick starts the background work if there is any and it is not running. Work that becomes due just
// before the goroutine ends waits for the next Kick; maintenance calls it every second.
func (x *Index) Kick() {
	if !x.hasWork() {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.running || x.halted || x.shared.Stop.Err() != nil {
		return
	}
	if x.cancel == nil {
		x.stop, x.cancel = context.WithCancel(x.shared.Stop)
	}
	x.running = true
	x.wait.Go(func() {
		x.failed.Store(nil)
		if err := x.work(); err != nil && x.stop.Err() == nil {
			x.failed.Store(&err)
			x.shared.Log.Error("background indexing stopped, searches scan the vectors outside the graph",
				"of", x.set, "error", err)
		}
		x.mu.Lock()
		defer x.mu.Unlock()
		x.running = false
	})
}

// Settle does all background work that is due. It does not wait for unlinkInterval before it
// unlinks nodes again. Tests call it instead of waiting.
func (x *Index) Settle() {
	x.wait.Wait()
	for x.busy() {
		x.unlinkedAt = time.Time{}
		x.Kick()
		x.wait.Wait()
	}
}

// halt ends the background work for good and waits until it has stopped.
func (x *Index) halt() {
	x.Stop()
	x.wait.Wait()
}

// Stop tells the background work to end for good. Searches continue.
func (x *Index) Stop() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.halted = true // from now on Kick starts no goroutine
	if x.cancel != nil {
		x.cancel()
	}
}

// Stopped reports whether the background work was told to end for good.
func (x *Index) Stopped() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.halted || x.shared.Stop.Err() != nil
}

// buildThreshold returns how many vectors make a graph worth its memory; negative means never.
func (x *Index) buildThreshold() int {
	kib := x.spec.Load().thresholdKiB
	if kib == 0 {
		return -1
	}
	return max(1, kib*1024/(4*max(x.dim, scanDim)))
}

func (x *Index) hasWork() bool {
	g := x.graph.Load()
	if g == nil {
		return x.buildDue() || x.trimDue()
	}
	return x.unwanted() || x.mayIndex() && (x.Waiting() > 0 || x.rebuildDue(g)) || x.next.Load() != nil ||
		x.unlinkDue(g) || x.checkpointDue() || x.purgeDue()
}

// busy reports whether vectors wait for the graph, or the graph waits to be replaced or dropped.
func (x *Index) busy() bool {
	threshold := x.buildThreshold()
	waiting := x.Waiting()
	g := x.graph.Load()
	return threshold >= 0 && waiting > 0 && (g != nil || waiting >= threshold) ||
		g != nil && (x.unwanted() || threshold >= 0 && !x.asConfigured(g)) || x.next.Load() != nil
}

// unwanted reports whether the collection is configured to have no graph, with M = 0.
func (x *Index) unwanted() bool { return x.spec.Load().HNSW.M == 0 }

// mayIndex reports whether vectors may move into an existing graph.
func (x *Index) mayIndex() bool { return x.buildThreshold() >= 0 && !x.shared.Budget.IndexingPaused() }

// buildDue reports whether there are enough vectors for a first graph.
func (x *Index) buildDue() bool {
	threshold := x.buildThreshold()
	return threshold >= 0 && x.Waiting() >= threshold
}

// trimDue reports whether the change feed has grown although no checkpoint needs it.
func (x *Index) trimDue() bool { return x.shard.Through.Load() > x.trimmed.Load()+feedEntriesMax }

// unlinkDue reports whether enough deleted nodes wait in the graph to be unlinked.
func (x *Index) unlinkDue(g *hnsw.Graph) bool { return g.Deleted() > unlinkBatch(g) }

// unlinkBatch returns how many deleted nodes are worth a pass over all links.
func unlinkBatch(g *hnsw.Graph) int { return max(unlinkMin, g.Len()/unlinkShare) }

func (x *Index) checkpointDue() bool {
	unsaved := x.unsaved.Load()
	g := x.graph.Load()
	if unsaved == 0 || g == nil {
		return false
	}
	age := time.Since(time.UnixMilli(x.savedAt.Load()))
	return age >= checkpointAgeMax ||
		age >= checkpointAgeMin && unsaved >= max(checkpointChangesMin, int64(g.Len()/checkpointChangeShare))
}

// work does everything that is due and returns when nothing is left.
func (x *Index) work() error {
	for x.stop.Err() == nil && x.hasWork() {
		if x.graph.Load() == nil {
			if err := x.begin(); err != nil {
				return err
			}
			continue
		}
		if x.unwanted() {
			if err := x.dropGraph(); err != nil {
				return err
			}
			continue
		}
		if x.purgeDue() {
			if err := x.purge(); err != nil {
				return err
			}
		}
		yield.IfInHurry() // a commit has often just ended, and requests have already waited for it
		moved, blocked, err := x.moveSome()
		if err != nil {
			return err
		}
		x.blocked.Store(int64(blocked))
		if err := x.rebuildSome(); err != nil {
			return err
		}
		g := x.graph.Load()
		// The waiting vectors need slots that deleted nodes still occupy.
		stuck := moved == 0 && blocked > 0
		patient := stuck && blocked < min(unlinkBatch(g), unlinkBlockedMax) && time.Since(x.unlinkedAt) < unlinkInterval
		if stuck && !patient || x.unlinkDue(g) {
			if err := x.unlink(); err != nil {
				return err
			}
			patient = false
		}
		if x.checkpointDue() {
			if err := x.checkpoint(); err != nil {
				x.shared.Log.Error("could not write the graph's checkpoint, will try again; "+
					"without it a restart rebuilds the graph", "of", x.set, "error", err)
			}
		}
		if patient && x.next.Load() == nil {
			return nil // until the next Kick
		}
	}
	return nil
}

// begin does the background work of an index without a graph: it creates the graph or trims the
// change feed.
func (x *Index) begin() error {
	if x.buildDue() {
		return x.create()
	}
	through := x.shard.Through.Load()
	if err := x.files.SyncAndTrim(x.set.Shard, x.shard.Feed.spare(through)); err != nil {
		return fmt.Errorf("trim the change feed: %w", err)
	}
	x.trimmed.Store(through)
	return nil
}

// create trains the quantizer on the waiting vectors and creates an empty graph.
func (x *Index) create() error {
	slots := x.appendOutside(nil)
	waiting := len(slots)
	sample, err := x.stored(x.thinned(slots))
	if err != nil {
		return err
	}
	if len(sample) == 0 {
		return nil // everything was deleted meanwhile
	}
	g, err := x.newGraph(sample)
	if err != nil {
		return err
	}
	x.trainedOn.Store(int64(waiting))
	// From here on, the feed must keep all changes, because the next start needs the changes that
	// the first checkpoint does not contain.
	x.shard.Feed.set(x.set.Number, x.shard.Through.Load())
	x.graph.Store(g)
	return nil
}

// dropGraph removes the graph and frees its memory. Its vectors move to x.fresh if all of them fit
// there, and otherwise to x.cold.
func (x *Index) dropGraph() error {
	x.dropNext()
	g := x.graph.Load()
	var moves []move
	if slots := g.AppendLive(nil); len(slots) <= loadVectorsMax && x.fitsFresh(x.fresh.Len()+len(slots)) {
		err := x.vectors.Vectors(x.set, slots, func(slot uint32, v []float32) error {
			moves = append(moves, move{slot, slices.Clone(v)})
			return x.stop.Err()
		})
		if err != nil {
			return fmt.Errorf("read vectors: %w", err)
		}
	}
	x.takeBack(g, moves)
	g.Close()
	x.unsaved.Store(0)
	// A start without the file reads the vectors from storage, so the feed is not needed any more.
	if err := x.files.RemoveFile(checkpointName(x.set)); err != nil {
		return err
	}
	x.shard.Feed.drop(x.set.Number)
	x.shared.Log.Info("the graph was dropped, searches compare with all vectors", "of", x.set)
	return nil
}

// takeBack moves the slots of the graph back to x.fresh and x.cold, where searches find them
// without the graph. A search that has already scanned these two notices that the count of removals
// has changed, and starts again. If a search has locked writers out, takeBack waits until that
// search has ended.
func (x *Index) takeBack(g *hnsw.Graph, moves []move) {
	x.shard.Applying.Lock()
	defer x.shard.Applying.Unlock()
	x.mu.Lock()
	defer x.mu.Unlock()
	x.cold.AddMany(g.AppendLive(nil))
	for _, m := range moves {
		if g.Live(m.slot) { // still the point whose vector was read
			x.fresh.Add(m.slot, m.vector)
			x.cold.Remove(m.slot)
		}
	}
	x.coldLen.Store(int64(x.cold.GetCardinality()))
	clear(x.apart)
	x.removals.Add(1) // when x.fresh and x.cold are complete, and before the graph is hidden
	x.graph.Store(nil)
}

// thinned returns at most trainSampleMax of the slots, evenly spread.
func (x *Index) thinned(slots []uint32) []uint32 {
	step := max(1, (len(slots)+trainSampleMax-1)/trainSampleMax)
	few := slots[:0]
	for i := 0; i < len(slots); i += step {
		few = append(few, slots[i])
	}
	return few
}

// appendOutside appends the slots of all vectors outside the graph, and sorts all slots.
func (x *Index) appendOutside(slots []uint32) []uint32 {
	x.mu.Lock()
	defer x.mu.Unlock()
	slots = x.fresh.AppendSlots(slots, x.fresh.Len())
	slots = append(slots, x.cold.ToArray()...)
	slices.Sort(slots)
	return slots
}

// This method reads the vectors of the slots from storage. It skips slots without a vector.
func (x *Index) stored(slots []uint32) (vectors [][]float32, err error) {
	err = x.vectors.Vectors(x.set, slots, func(_ uint32, v []float32) error {
		vectors = append(vectors, slices.Clone(v))
		return x.stop.Err()
	})
	if err != nil {
		return nil, fmt.Errorf("read a sample of vectors: %w", err)
	}
	return vectors, nil
}

// newGraph returns an empty graph with the configured codec, trained on the sample.
func (x *Index) newGraph(sample [][]float32) (*hnsw.Graph, error) {
	codec, err := x.train(sample)
	if err != nil {
		return nil, fmt.Errorf("train the quantizer: %w", err)
	}
	m, efConstruct := x.linksWanted()
	g, err := hnsw.New(codec, hnsw.Config{M: m, EfConstruction: efConstruct, MaxLayers: x.spec.Load().HNSW.MaxLayers})
	if err != nil {
		return nil, fmt.Errorf("create the graph: %w", err)
	}
	return g, nil
}

func (x *Index) train(sample [][]float32) (quant.Codec, error) {
	switch q := x.spec.Load().quantization; x.codecWanted() {
	case vectord.CodecFloat32:
		return quant.NewFloat32(x.distance, x.dim)
	case vectord.CodecBinary:
		return quant.TrainBinary(x.distance, x.dim, sample)
	case vectord.CodecProduct:
		return quant.TrainProduct(x.distance, x.dim, sample, q.Compression)
	default:
		codec, err := quant.TrainWithin(x.distance, x.dim, sample, q.Quantile)
		if err != nil || codec.Suits(sample) {
			return codec, err
		}
		x.shared.Log.Warn("int8 codes would lose neighbors of these vectors, so their graph uses float32", "of", x.set)
		x.AddRemedy(FinerCodes)
		return quant.NewFloat32(x.distance, x.dim)
	}
}

func (x *Index) coldSlots(limit int) []uint32 {
	x.mu.Lock()
	defer x.mu.Unlock()
	slots := make([]uint32, 0, min(limit, int(x.cold.GetCardinality())))
	for it := x.cold.Iterator(); it.HasNext() && len(slots) < limit; {
		slots = append(slots, it.Next())
	}
	return slots
}

// moveSome moves up to moveBatch vectors into the graph. It returns how many it has moved, and how
// many must wait because deleted nodes still occupy their slots.
func (x *Index) moveSome() (moved, blocked int, err error) {
	g := x.graph.Load()
	if g == nil || !x.mayIndex() {
		return 0, 0, nil
	}
	next := x.next.Load() // only this goroutine changes it
	occupied := func(slot uint32) bool { return g.Occupied(slot) || next != nil && next.Occupied(slot) }
	var moves []move
	slots := x.fresh.AppendSlots(nil, moveBatch+x.apartLen())
	x.mu.Lock()
	for _, slot := range slots {
		if x.apart[slot] {
			continue
		}
		if occupied(slot) {
			blocked++
			continue
		}
		// Slots in x.fresh only change while x.mu is held, so v is still the slot's vector when
		// x.moving[slot] is set.
		v, ok := x.fresh.Vector(slot, nil)
		switch {
		case !ok:
		case x.staysApart(g, v):
			x.apart[slot] = true
			moved++
		default:
			moves = append(moves, move{slot, v})
			x.moves(slot)
		}
	}
	x.mu.Unlock()
	if len(moves) == 0 && moved == 0 {
		cold := x.coldSlots(moveBatch)
		x.mu.Lock()
		cold = slices.DeleteFunc(cold, func(slot uint32) bool {
			if occupied(slot) {
				blocked++
				return true
			}
			if !x.cold.Contains(slot) {
				return true
			}
			x.moves(slot)
			return false
		})
		x.mu.Unlock()
		// If Apply changes one of the slots from here on, it marks the slot in x.moving. Then
		// x.arrived discards the vector that is read here.
		err := x.vectors.Vectors(x.set, cold, func(slot uint32, v []float32) error {
			moves = append(moves, move{slot, slices.Clone(v)})
			return nil
		})
		if err != nil {
			return 0, blocked, fmt.Errorf("read vectors: %w", err)
		}
		read := len(moves)
		moves = x.keepApart(g, moves)
		moved = read - len(moves)
	}
	var nextFailed atomic.Pointer[error]
	err = x.insertAll(moves, func(m move) error {
		if next != nil && nextFailed.Load() == nil {
			if err := next.Insert(m.slot, m.vector); err != nil {
				nextFailed.Store(&err)
			}
		}
		if err := g.Insert(m.slot, m.vector); err != nil {
			return err
		}
		return nil
	}, func(slots []uint32) { x.arrived(g, slots) })
	if failed := nextFailed.Load(); failed != nil {
		x.abandon(*failed)
	}
	if err != nil {
		return 0, blocked, err
	}
	x.trainedSince.Add(int64(moved + len(moves)))
	x.shared.Metrics.indexed.Add(float64(len(moves)))
	return moved + len(moves), blocked, x.stop.Err()
}

// keepApart moves vectors that the codes of the graph cannot represent from x.cold to x.fresh, as
// long as x.fresh has room. It returns the other vectors, which go into the graph.
func (x *Index) keepApart(g *hnsw.Graph, moves []move) (others []move) {
	x.mu.Lock()
	defer x.mu.Unlock()
	var apart []index.Change
	others = slices.DeleteFunc(moves, func(m move) bool {
		if !x.moving[m.slot] || !x.fitsFresh(x.fresh.Len()+len(apart)) || !x.staysApart(g, m.vector) {
			return false
		}
		x.apart[m.slot] = true
		apart = append(apart, index.Change{Slot: m.slot, Vector: m.vector})
		return true
	})
	x.fresh.Apply(apart) // before the slots leave x.cold, see Outside
	for _, c := range apart {
		x.cold.Remove(c.Slot)
	}
	x.coldLen.Store(int64(x.cold.GetCardinality()))
	return others
}

// staysApart reports whether a vector must stay in x.fresh, where it is compared exactly, because
// the codes of the graph cannot represent it. It returns false when too many vectors stay apart
// already. The caller holds x.mu.
func (x *Index) staysApart(g *hnsw.Graph, v []float32) bool {
	if x.apart == nil {
		x.apart = map[uint32]bool{}
	}
	most := max(apartMin, apartBytesMax/(4*x.dim)) + moveBatch
	return len(x.apart) < most && !g.Codec().Fits(v)
}

// insertAll calls the function insert for each of the moves until a call fails, and arrived for the
// slots that were inserted, some at a time. It uses as many goroutines as there are free workers.
// Afterwards it clears x.moving.
func (x *Index) insertAll(moves []move, insert func(m move) error, arrived func(slots []uint32)) error {
	var failed atomic.Pointer[error]
	var next atomic.Int64
	burst := 1 + x.Waiting()/yieldBacklog
	x.shared.Workers.run(x.stop, func() {
		pace := yield.Pace{Priority: yield.Urgent} // every search scans the vectors that wait
		inserted := make([]uint32, 0, arriveBatch)
		defer func() { arrived(inserted) }()
		for done := 1; failed.Load() == nil && x.stop.Err() == nil; done++ {
			i := int(next.Add(1)) - 1
			if i >= len(moves) {
				return
			}
			if err := insert(moves[i]); err != nil {
				err = fmt.Errorf("insert slot %d: %w", moves[i].slot, err)
				failed.Store(&err)
				return
			}
			if inserted = append(inserted, moves[i].slot); len(inserted) == arriveBatch {
				arrived(inserted)
				inserted = inserted[:0]
			}
			// Without this, the goroutine would keep its processor for 10 ms, until the runtime
			// preempts it. A write needs several goroutines in turn and would wait that long for
			// each.
			if yield.InHurry() {
				pace.Next()
			} else if done%burst == 0 {
				pace.Yield()
			}
		}
	})
	x.mu.Lock()
	clear(x.moving)
	x.mu.Unlock()
	if err := failed.Load(); err != nil {
		return *err
	}
	return nil
}

// arrived removes slots from x.fresh and x.cold once their vectors are in the graph. But if Apply
// changed a slot in the meantime, arrived deletes the outdated copy from the graph.
func (x *Index) arrived(g *hnsw.Graph, slots []uint32) {
	x.mu.Lock()
	defer x.mu.Unlock()
	fresh := make([]index.Change, 0, len(slots))
	for _, slot := range slots {
		if !x.moving[slot] {
			g.Delete(slot)
			if next := x.next.Load(); next != nil {
				next.Delete(slot)
			}
			continue
		}
		fresh = append(fresh, index.Change{Slot: slot})
		x.cold.Remove(slot)
	}
	x.fresh.Apply(fresh)
	x.coldLen.Store(int64(x.cold.GetCardinality()))
	x.unsaved.Add(int64(len(fresh)))
}

// This method records that a slot's vector is being put into a graph. The caller holds x.mu.
func (x *Index) moves(slot uint32) {
	if x.moving == nil {
		x.moving = map[uint32]bool{}
	}
	x.moving[slot] = true
}

// move is a vector that is being put into a graph.
type move struct {
	slot   uint32
	vector []float32
}

// Workers limits how many goroutines build graphs at the same time. Each of them has an element in
// the channel, whose capacity is the limit.
type Workers chan struct{}

// run calls fn on as many goroutines as the channel has room for, at least one, and returns when
// all have returned.
func (w Workers) run(ctx context.Context, fn func()) {
	var wg sync.WaitGroup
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
