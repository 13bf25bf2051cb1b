// Package vectors keeps the dense vectors and multivectors of one name in one shard searchable.
//
// Points in storage are the truth, and the indexes here are derived from them. An index identifies
// vectors by their slots. Its caller keeps track of which point is in a slot.
//
// A dense vector goes through these steps:
//
//   - Apply puts it into the fresh buffer, where every search compares it (index.go).
//   - A background goroutine moves it into a graph of codes, which searches walk (indexing.go).
//   - The same goroutine writes the graph to a checkpoint from time to time, so that the next start
//     can load it (checkpoint.go).
//   - If the settings change, or if new vectors no longer fit the codes, a graph with new codes
//     replaces the old one (rebuild.go).
//
// A search finds candidates by their codes (search.go). Then the caller compares their full
// vectors, of which HotSet caches the most used (hotset.go).
package vectors

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/hnsw"
	"github.com/vectord/vectord/storage"
)

// Index finds the slots of one shard whose vectors are nearest to a query. A vector is in one of
// three places:
//
//   - fresh: full vectors in memory, scanned exactly. Apply puts new vectors here, so searches find
//     them as soon as their write is acknowledged.
//   - cold: only the number of the slot. Every search reads the vector from storage. Vectors wait
//     here when fresh is full, and after a start without the graph's checkpoint. This is slow, but
//     exact and bounded in memory.
//   - graph: codes in an HNSW graph.
//
// A background goroutine moves vectors into the graph, unlinks deleted nodes and writes
// checkpoints. Kick starts it, and it ends when nothing is left to do. A vector is in the graph
// before it leaves fresh or cold, and searches visit the graph last. So a search may see a slot
// twice but never misses one. Vectors that the codes of the graph cannot represent stay in fresh,
// or move there from cold.
//
// The index may return a slot that was just freed or given to another point. The caller must check
// each slot that it gets.
type Index struct {
	shared  *Resources
	shard   Shard
	id      uint32 // unique within the process
	set     storage.VectorSet
	vectors source
	files   files

	distance vectord.Distance
	dim      int
	compare  func(query, stored []float32) float32
	spec     atomic.Pointer[Spec]

	tuning   tuning
	scans    scanRate
	writers  writerLine
	removals atomic.Uint64 // see Removals

	fresh *index.Flat
	graph atomic.Pointer[hnsw.Graph]

	// The graph that will replace the present one, or nil (see rebuild.go), and the slots that it
	// may still lack. Only the background goroutine changes these two fields.
	next         atomic.Pointer[hnsw.Graph]
	toCopy       []uint32
	rebuilds     atomic.Int64 // how often a new graph has replaced the old one since the start
	rebuildAfter atomic.Int64 // no rebuild begins before this time; nanoseconds since the Unix epoch
	trainedSince atomic.Int64 // vectors added since the codes were trained, or since the start
	// trainedOn is how many vectors there were when the codes were trained, or at the start.
	trainedOn atomic.Int64

	mu      sync.Mutex     // guards the fields below, and changes of x.fresh, x.graph and x.next by Apply
	cold    roaring.Bitmap // slots whose vectors are only in storage
	coldLen atomic.Int64   // size of cold; searches read it without holding mu
	// The slots that stay in x.fresh, because the codes of the graph cannot represent their
	// vectors. All values are true.
	apart map[uint32]bool
	// The slots whose vectors are being put into the graph. A value is false if Apply has changed
	// the slot in the meantime. The map is nil before the first move.
	moving map[uint32]bool

	failed atomic.Pointer[error] // why the background work last failed; nil if it did not
	// unsaved counts the nodes that entered or left the graph since the last checkpoint. savedAt is
	// the time of the last attempt to write a checkpoint.
	unsaved atomic.Int64
	savedAt atomic.Int64 // milliseconds since the Unix epoch
	// trimmed is the log index up to which the change feed was trimmed while there was no graph.
	trimmed atomic.Uint64

	purgesWanted, purgesDone atomic.Uint64 // calls of Purge, and those that the background goroutine has served

	unlinkedAt time.Time    // time of the last unlinking; only the background goroutine uses it
	blocked    atomic.Int64 // vectors that were waiting for the slots of deleted nodes at the last look

	stop    context.Context // ends the background work; equals shared.Stop before the first run
	cancel  context.CancelFunc
	halted  bool           // guarded by mu; no new background work may begin
	running bool           // guarded by mu
	wait    sync.WaitGroup // for the background goroutine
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
	// FreshBytesMax bounds the vectors that an index keeps in memory until they are in the graph.
	FreshBytesMax int64

	newest atomic.Uint32 // id of the newest index
}

// Budget limits the memory of graphs.
type Budget interface {
	// IndexingPaused reports whether graphs must not grow at present.
	IndexingPaused() bool
	// HasRoom reports whether the indexes could still grow after this many more bytes are used.
	HasRoom(bytes int64) bool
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
	x := &Index{shared: r, shard: shard, id: r.newest.Add(1),
		set: storage.VectorSet{Shard: shard.ID, Number: spec.Number}, vectors: r.Store, files: r.Store,
		distance: spec.Distance, dim: spec.Dim, compare: spec.Compare(),
		fresh: index.NewFlat(spec.Distance, spec.Dim), stop: r.Stop,
		writers: writerLine{turn: make(chan struct{}, 1)}}
	if spec.keepsLength() {
		x.vectors = normalizedVectors{r.Store, spec}
	}
	x.spec.Store(spec)
	x.savedAt.Store(time.Now().UnixMilli())
	x.trimmed.Store(shard.Through.Load())
	return x
}

// Apply adds the vectors of newly filled slots and removes those of freed slots, whose Vector is
// nil. No slot may occur twice. The caller holds Shard.Applying.
//
// A point whose vector changes moves to another slot. No search may miss it. So the new vectors are
// added first, and x.removals increases before any old vector is hidden. Only x.fresh may hide one
// earlier, because it makes all of its changes at once.
func (x *Index) Apply(changes []index.Change) {
	x.mu.Lock()
	defer x.mu.Unlock()
	fresh := make([]index.Change, 0, len(changes))
	freed := 0
	for _, c := range changes {
		if _, ok := x.moving[c.Slot]; ok {
			x.moving[c.Slot] = false
		}
		switch {
		case c.Vector == nil:
			fresh = append(fresh, c)
			freed++
		case x.fitsFresh(x.fresh.Len() + len(fresh)):
			fresh = append(fresh, index.Change{Slot: c.Slot, Vector: x.spec.Load().Compared(c.Vector)})
		default:
			x.cold.Add(c.Slot)
		}
	}
	x.coldLen.Store(int64(x.cold.GetCardinality()))
	x.fresh.Apply(fresh)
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

// hide removes a freed slot from everything but x.fresh. The caller holds x.mu.
func (x *Index) hide(slot uint32) {
	x.cold.Remove(slot)
	delete(x.apart, slot)
	if g := x.graph.Load(); g != nil && g.Delete(slot) {
		x.unsaved.Add(1)
	}
	if next := x.next.Load(); next != nil {
		next.Delete(slot)
	}
}

// fitsFresh reports whether x.fresh may hold more than n vectors. All vectors in x.fresh must have
// the same length, so multivectors never fit.
func (x *Index) fitsFresh(n int) bool {
	return x.spec.Load().Kind == vectord.DenseVector && int64(n)*int64(4*x.dim) < x.shared.FreshBytesMax
}

// Follow applies changed settings.
func (x *Index) Follow(spec *Spec) {
	old := x.spec.Swap(spec)
	if old.quantization != spec.quantization || old.HNSW.M != spec.HNSW.M {
		x.tuning.remedies.Store(0) // they were for the old graph settings
		x.saveTuning()
		x.rebuildAfter.Store(0)
	}
	if g := x.graph.Load(); g != nil {
		_, ef := x.linksWanted()
		g.SetEfConstruction(ef)
	}
}

// VectorSet returns the shard and the number of the vector name that the index is for. Log messages
// contain them.
func (x *Index) VectorSet() storage.VectorSet { return x.set }

// Waiting returns how many vectors wait to be moved into the graph.
func (x *Index) Waiting() int {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.fresh.Len() - len(x.apart) + int(x.cold.GetCardinality())
}

// Indexed returns how many vectors are in the graph. The number includes the vectors that stay in
// x.fresh because the codes of the graph cannot represent them.
func (x *Index) Indexed() int {
	if g := x.graph.Load(); g != nil {
		return g.Len() + x.apartLen()
	}
	return 0
}

// Rebuilds returns how often a new graph has replaced the old one since the start.
func (x *Index) Rebuilds() int64 { return x.rebuilds.Load() }

// Status describes the work on an index.
type Status struct {
	Err        error // why the background work stopped; nil if it did not
	Busy       bool  // vectors wait for the graph, or the graph waits to be replaced or dropped
	Rebuilding bool  // a graph is being built that will replace the present one
	Apart      int   // vectors that every search compares, because the codes of the graph do not fit them
}

// Status returns the present state of the work on the index.
func (x *Index) Status() Status {
	s := Status{Busy: x.busy(), Rebuilding: x.next.Load() != nil, Apart: x.apartLen()}
	if err := x.failed.Load(); err != nil {
		s.Err = *err
	}
	return s
}

// MemoryBytes returns the size of the fresh buffer, and the total size of the graph and the graph
// that will replace it. Graphs are outside the Go heap.
func (x *Index) MemoryBytes() (fresh, graphs int64) {
	for _, g := range []*hnsw.Graph{x.graph.Load(), x.next.Load()} {
		if g != nil {
			graphs += g.MemoryBytes()
		}
	}
	return x.fresh.MemoryBytes(), graphs
}

// Save ends the background work and writes the graph to a checkpoint if it has changed.
func (x *Index) Save() error {
	x.halt()
	if x.unsaved.Load() == 0 {
		return nil
	}
	return x.checkpoint()
}

// Close ends the background work. It frees the memory of the graph once running searches have
// ended.
func (x *Index) Close() {
	x.halt()
	x.dropNext()
	if g := x.graph.Load(); g != nil {
		g.Close()
	}
}

// Drop closes the index of vectors that were dropped, and removes its files.
func (x *Index) Drop() {
	x.Close()
	x.shard.Feed.drop(x.set.Number) // the background work that could set it again has ended
	for _, name := range []string{checkpointName(x.set), tuningName(x.set)} {
		if err := x.files.RemoveFile(name); err != nil {
			x.shared.Log.Error("remove a file of dropped vectors", "name", name, "error", err)
		}
	}
}

// Removals returns how many slots the index has lost so far. While a search runs, a point may move
// to another slot. The search may have looked at the new slot before it was filled, and at the old
// one after it was freed. If the count has changed in the meantime, the search knows that it may
// have missed the point.
func (x *Index) Removals() uint64 { return x.removals.Load() }
