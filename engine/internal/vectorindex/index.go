// Package vectorindex keeps the dense vectors and multivectors of one name in one shard searchable.
//
// Points in storage are the truth, and the indexes here are derived from them. An index identifies
// vectors by their slots. Its caller keeps track of which point is in a slot.
//
// A dense vector goes through these steps:
//
//   - Apply puts it into the write buffer, where every search compares it (tiers.go).
//   - The builder moves it into a graph of codes, which searches walk (builder.go).
//   - The builder writes the graph to a checkpoint from time to time, so that the next start
//     can load it (checkpoint.go).
//   - If the settings change, or if new vectors no longer fit the codes, a graph with new codes
//     replaces the old one (rebuild.go).
//   - If memory is short or the index is idle, the codes move to disk (paging.go).
//
// A search finds candidates by their codes (search.go). Then the caller compares their full
// vectors, of which HotSet caches the most used (hotset.go).
package vectorindex

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/storage"
)

// Index finds the slots of one shard whose vectors are nearest to a query. It applies changes and
// searches. Its builder does everything that happens in the background.
//
// The index may return a slot that was just freed or given to another point. The caller must check
// each slot that it gets.
type Index struct {
	tiers
	tuning
	builder *builder

	id      uint32 // unique within the process
	hot     *HotSet
	compare func(query, stored []float32) float32
	writers writerQueue
}

// Resources are shared by all indexes of a database.
type Resources struct {
	Store   *storage.Store
	HotSet  *HotSet
	Budget  Budget
	Workers Workers
	Log     *slog.Logger
	Metrics *Metrics
	Stop    context.Context // ends all background work
	// Loaded gets a value, if it has room, when the work on a load has ended. It may be nil.
	Loaded chan struct{}
	// BufferBytesMax bounds the vectors that an index keeps in memory until they are in the graph.
	BufferBytesMax int64

	newest   atomic.Uint32 // id of the newest index
	reserved atomic.Int64  // bytes that batches and trainings are about to use
}

// hasRoom reports whether the Budget has room for some bytes besides the reserved ones. The shards
// of a collection often need memory at the same moment.
func (r *Resources) hasRoom(bytes int64) bool { return r.Budget.HasRoom(r.reserved.Load() + bytes) }

// reserve makes hasRoom count some bytes until the caller calls the result.
func (r *Resources) reserve(bytes int64) (release func()) {
	r.reserved.Add(bytes)
	return func() { r.reserved.Add(-bytes) }
}

// Budget limits the memory and the disk space of graphs.
type Budget interface {
	// IndexingPaused reports whether graphs must not grow at present.
	IndexingPaused() bool
	// HasRoom reports whether the indexes could still grow after this many more bytes are used.
	HasRoom(bytes int64) bool
	// NoDisk returns an error if only the reserve of the disk is left.
	NoDisk() error
}

// Shard contains the data that an index needs about its shard. The indexes of all vector names
// share it.
type Shard struct {
	ID uint32
	// Through is the log index up to which the indexes have all changes.
	Through *atomic.Uint64
	// Applying is locked while changes are applied to the indexes, and by an index that drops its
	// graph. A search that needs the indexes not to change locks it for reading.
	Applying sync.Locker
	Feed     *Feed
}

// source reads full vectors. storage.Store implements it.
type source interface {
	Vectors(set storage.VectorSet, slots []uint32, fn func(slot uint32, v []float32) error) error
	ScanVectors(set storage.VectorSet, fn func(slot uint32, v []float32) error) error
	Changes(shard uint32, after uint64, fn func(index uint64, slots []uint32) error) error
}

// New returns an empty index. If the shard already has vectors, the caller must call Load next.
func New(r *Resources, shard Shard, spec *Spec) *Index {
	x := &Index{id: r.newest.Add(1), hot: r.HotSet, compare: spec.Compare(),
		writers: writerQueue{turn: make(chan struct{}, 1)}}
	x.init(r, shard, spec)
	x.tuning = tuning{of: x.set, store: r.Store, log: r.Log}
	x.builder = newBuilder(r, &x.tiers, &x.tuning)
	return x
}

// Load loads the index at start. It reads the graph from its checkpoint and corrects it with the
// change feed. The bitmap contains the slots that have a vector. files must include the names of
// the index's derived files.
func (x *Index) Load(live *roaring.Bitmap, files []string) error { return x.builder.load(live, files) }

// Apply adds the vectors of newly filled slots and removes those of freed slots, whose Vector is
// nil. No slot may occur twice. The caller holds Shard.Applying.
//
// A point whose vector changes moves to another slot. No search may miss it. So the new vectors are
// added first, and x.removals increases before any old vector is hidden. Only x.buffer may hide one
// earlier, because it makes all of its changes at once.
func (x *Index) Apply(changes []index.Change) {
	x.builder.paging.use()
	x.mu.Lock()
	defer x.mu.Unlock()
	buffer := make([]index.Change, 0, len(changes))
	freed, now := 0, time.Now()
	unattended := x.Unattended(now)
	for _, c := range changes {
		if _, ok := x.moving[c.Slot]; ok {
			x.moving[c.Slot] = false
		}
		switch {
		case c.Vector == nil:
			buffer = append(buffer, c)
			freed++
		case x.waitsInBuffer(x.buffer.Len()+len(buffer), unattended):
			buffer = append(buffer, index.Change{Slot: c.Slot, Vector: x.spec.Load().Compared(c.Vector)})
		default:
			x.cold.Add(c.Slot)
		}
	}
	x.coldLen.Store(int64(x.cold.GetCardinality()))
	x.buffer.Apply(buffer)
	x.noteArrivals(len(changes)-freed, now)
	if freed == 0 {
		return
	}
	x.removals.Add(uint64(freed))
	for _, c := range changes {
		if c.Vector == nil {
			x.hide(c.Slot)
		}
	}
	x.coldLen.Store(int64(x.cold.GetCardinality()))
}

// hide removes a freed slot from everything but x.buffer. The caller holds x.mu.
func (x *Index) hide(slot uint32) {
	x.cold.Remove(slot)
	delete(x.outliers, slot)
	if g := x.graph.Load(); g != nil && g.Delete(slot) {
		x.unsaved.Add(1)
	}
	if next := x.next.Load(); next != nil {
		next.Delete(slot)
	}
}

// VectorSet returns the shard and the number of the vector name that the index is for. Log messages
// contain them.
func (x *Index) VectorSet() storage.VectorSet { return x.set }

// Status describes the work on an index.
type Status struct {
	Err        error // why the background work stopped; nil if it did not
	Busy       bool  // vectors wait for the graph, or the graph waits to be replaced or dropped
	Rebuilding bool  // a graph is being built that will replace the present one
	Outliers   int   // vectors that every search compares, because the codes of the graph do not fit them
	// CodesOnDisk says why codes of the graph are paged out, see api.RecallState; "": they are not.
	CodesOnDisk string
}

// MemoryBytes returns the size of the write buffer, and the total size of the graph and the graph
// that will replace it. Graphs are outside the Go heap.
func (x *Index) MemoryBytes() (buffer, graphs int64) {
	for _, g := range x.graphs() {
		graphs += g.MemoryBytes()
	}
	return x.buffer.MemoryBytes(), graphs
}

// Removals returns how many slots the index has lost so far. While a search runs, a point may move
// to another slot. The search may have looked at the new slot before it was filled, and at the old
// one after it was freed. If the count has changed in the meantime, the search knows that it may
// have missed the point.
func (x *Index) Removals() uint64 { return x.removals.Load() }

// Rebuilds returns how often a graph was replaced or dropped since the start.
func (x *Index) Rebuilds() int64 { return x.builder.rebuilds.Load() }

// Follow applies changed settings.
func (x *Index) Follow(spec *Spec) { x.builder.follow(spec) }

// Spec returns the settings that the index follows now. The caller must not change them.
func (x *Index) Spec() *Spec { return x.spec.Load() }

// Status returns the present state of the work on the index.
func (x *Index) Status() Status { return x.builder.status() }

// Configured reports whether there is a graph with the configured codes and links, and with the
// remedies that are applied. While a new graph is being built, the present one does not count.
func (x *Index) Configured() bool { return x.builder.configured() }

// Kick starts the background work if there is any and it is not running. Work that becomes due just
// before the goroutine ends waits for the next Kick; maintenance calls it every second.
func (x *Index) Kick() { x.builder.kick() }

// Idle reports whether no background work is due, running or paused.
func (x *Index) Idle() bool {
	b := x.builder
	b.runMu.Lock()
	running := b.running
	b.runMu.Unlock()

	return !running && !b.busy() && !b.hasWork()
}

// Settle does all background work that is due. It does not wait for unlinkInterval before it
// unlinks nodes again. Tests call it instead of waiting.
func (x *Index) Settle() { x.builder.settle() }

// Purge returns when the graph's checkpoint has no code of a vector that was removed before the
// call. It also returns if the index is closed or dropped.
func (x *Index) Purge(ctx context.Context) error { return x.builder.awaitPurge(ctx) }

// Stop tells the background work to end for good. Searches continue.
func (x *Index) Stop() { x.builder.cancelWork() }

// Stopped reports whether the background work was told to end for good.
func (x *Index) Stopped() bool { return x.builder.stopped() }

// Save ends the background work and writes the graph to a checkpoint if it has changed.
func (x *Index) Save() error { return x.builder.save() }

// Close ends the background work. It frees the memory of the graph once running searches have
// ended.
func (x *Index) Close() { x.builder.close() }

// Drop closes the index of vectors that were dropped, and removes its files.
func (x *Index) Drop() { x.builder.drop() }
