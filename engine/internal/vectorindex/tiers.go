package vectorindex

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/index/hnsw"
	"github.com/vectord/vectord/index/quant"
	"github.com/vectord/vectord/storage"
)

// tiers holds the vectors of an index. It is all that an Index and its builder share, besides the
// tuning. A vector is in one of three tiers:
//
//   - buffer: the write buffer has full vectors in memory, which searches scan exactly. Apply puts
//     new vectors here, so searches find them as soon as their write is acknowledged.
//   - cold: only the number of the slot. Every search reads the vector from storage. Vectors wait
//     here when the buffer is full or paged out, and after a start without the graph's checkpoint.
//     This is slow, but exact and bounded in memory.
//   - graph: codes in an HNSW graph.
//
// A vector is in the graph before it leaves the other tiers, and searches visit the graph last. So
// a search may see a slot twice but never misses one. Outliers are vectors that the codes of the
// graph cannot represent. They stay in the buffer, or move there from cold.
type tiers struct {
	shard          Shard
	set            storage.VectorSet
	vectors        source
	distance       api.Distance
	dim            int
	spec           atomic.Pointer[Spec]
	bufferBytesMax int64

	buffer *index.Flat
	graph  atomic.Pointer[hnsw.Graph]
	// next is the graph that will replace the present one, or nil (see rebuild.go). Only the builder
	// sets it.
	next atomic.Pointer[hnsw.Graph]

	removals atomic.Uint64 // see Index.Removals
	unsaved  atomic.Int64  // nodes that entered or left the graph since the last checkpoint
	scans    rate          // searches of clients, each of which scans the waiting vectors
	arrivals rate          // vectors that Apply adds
	writeGap atomic.Int64  // the longest recent time between two such writes, in nanoseconds

	mu      sync.Mutex     // guards the fields below, and changes of the buffer and the graphs by Apply
	cold    roaring.Bitmap // slots whose vectors are only in storage
	coldLen atomic.Int64   // size of cold; searches read it without holding mu
	// The slots of the outliers. All values are true.
	outliers map[uint32]bool
	// How many vectors the method tolerate has let into the graph since the start.
	tolerated int
	// The slots whose vectors are being put into the graph. A value is false if Apply has changed
	// the slot in the meantime. The map is nil before the first move.
	moving map[uint32]bool
}

// init prepares empty tiers.
func (t *tiers) init(r *Resources, shard Shard, spec *Spec) {
	t.shard, t.set = shard, storage.VectorSet{Shard: shard.ID, Number: spec.Number}
	t.distance, t.dim, t.bufferBytesMax = spec.Distance, spec.Dim, r.BufferBytesMax
	t.buffer = index.NewFlat(spec.Distance, spec.Dim)
	t.outliers = map[uint32]bool{}
	t.spec.Store(spec)
	t.vectors = r.Store
	if spec.keepsLength() {
		t.vectors = normalizedVectors{r.Store, spec}
	}
}

// fitsBuffer reports whether t.buffer may hold more than n vectors. All vectors in t.buffer must
// have the same length, so multivectors never fit.
func (t *tiers) fitsBuffer(n int) bool {
	return t.spec.Load().Kind == api.DenseVector && int64(n)*int64(4*t.dim) < t.bufferBytesMax
}

// BacklogBytesMax is how many bytes of vectors wait for an existing graph in memory. More of them
// only wait during a bulk load, for which reading them from storage again costs little.
const BacklogBytesMax = 32 << 20

// unattendedBytesMax is the same for a load that nobody searches.
const unattendedBytesMax = 4 << 20

// waitsInBuffer reports whether a new vector goes to t.buffer, which has n vectors, or else to
// t.cold. The builder empties t.buffer first. So while many vectors are in t.cold, new ones follow
// them there. Then they enter the graph in the order of their slots, and each code file is written
// once.
//
// During a load that nobody searches, only few vectors wait in memory, even before the first graph.
func (t *tiers) waitsInBuffer(n int, unattended bool) bool {
	bytes, threshold := n*4*t.dim, t.spec.Load().thresholdKiB<<10
	behind := bytes >= BacklogBytesMax || t.coldLen.Load() > waitingMin || unattended && bytes >= unattendedBytesMax
	indexed := threshold > 0 && (t.graph.Load() != nil || unattended && bytes >= threshold)
	return t.fitsBuffer(n) && !(behind && indexed)
}

// Waiting returns how many vectors wait to be moved into the graph.
func (t *tiers) Waiting() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.buffer.Len() - len(t.outliers) + int(t.cold.GetCardinality())
}

// Indexed returns how many vectors are in the graph. The number includes the vectors that stay in
// t.buffer because the codes of the graph cannot represent them.
func (t *tiers) Indexed() int {
	if g := t.graph.Load(); g != nil {
		return g.Len() + t.outlierCount()
	}
	return 0
}

// outlierCount returns how many vectors stay out of the graph because its codes cannot represent
// them.
func (t *tiers) outlierCount() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.outliers)
}

// appendOutside appends the slots of all vectors outside the graph, and sorts all slots.
func (t *tiers) appendOutside(slots []uint32) []uint32 {
	t.mu.Lock()
	defer t.mu.Unlock()
	slots = t.buffer.AppendSlots(slots, t.buffer.Len())
	slots = append(slots, t.cold.ToArray()...)
	slices.Sort(slots)
	return slots
}

// waitingSlots returns the slots of up to limit vectors that wait for the graph, first those in
// t.buffer.
func (t *tiers) waitingSlots(limit int) []uint32 {
	t.mu.Lock()
	slots := t.buffer.AppendSlots(nil, limit+len(t.outliers))
	slots = slices.DeleteFunc(slots, func(slot uint32) bool { return t.outliers[slot] })
	t.mu.Unlock()
	slots = slots[:min(limit, len(slots))]
	slots = append(slots, t.coldSlots(limit-len(slots))...)
	slices.Sort(slots)
	return slices.Compact(slots) // Apply may have moved a slot meanwhile
}

func (t *tiers) coldSlots(limit int) []uint32 {
	t.mu.Lock()
	defer t.mu.Unlock()
	slots := make([]uint32, 0, min(limit, int(t.cold.GetCardinality())))
	for it := t.cold.Iterator(); it.HasNext() && len(slots) < limit; {
		slots = append(slots, it.Next())
	}
	return slots
}

// markMoving records that a slot's vector is being put into a graph. The caller holds t.mu.
func (t *tiers) markMoving(slot uint32) {
	if t.moving == nil {
		t.moving = map[uint32]bool{}
	}
	t.moving[slot] = true
}

// changedWhileMoving reports whether Apply has changed a slot since markMoving. The caller holds
// t.mu.
func (t *tiers) changedWhileMoving(slot uint32) bool {
	unchanged, moving := t.moving[slot]
	return moving && !unchanged
}

// clearMoving ends all moves.
func (t *tiers) clearMoving() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.moving)
}

// deleteChanged deletes the nodes of those moving slots that Apply has changed. Apply may have come
// after the vector was read, but before the graph had a node to delete.
func (t *tiers) deleteChanged(g *hnsw.Graph, slots []uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, slot := range slots {
		if t.changedWhileMoving(slot) {
			g.Delete(slot)
		}
	}
}

// arrived removes slots from t.buffer and t.cold once their vectors are in the graph, unless Apply
// has changed them in the meantime.
func (t *tiers) arrived(slots []uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	buffer := make([]index.Change, 0, len(slots))
	for _, slot := range slots {
		if t.moving[slot] {
			buffer = append(buffer, index.Change{Slot: slot})
			t.cold.Remove(slot)
		}
	}
	t.buffer.Apply(buffer)
	t.coldLen.Store(int64(t.cold.GetCardinality()))
	t.unsaved.Add(int64(len(buffer)))
}

// keepOutlier reports whether a waiting vector must stay outside the graph, because the codes
// cannot represent it. It then stays in t.buffer or moves there, even if that is full, and searches
// compare it exactly. The result is false if too many vectors stay outside already.
func (t *tiers) keepOutlier(g *hnsw.Graph, slot uint32, v []float32) bool {
	if g.Codec().Fits(v) {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	most := max(outliersMin, outlierBytesMax/(4*t.dim)) + moveBatch
	if t.changedWhileMoving(slot) || len(t.outliers) >= most || t.tolerate(g, v) {
		return false
	}
	t.outliers[slot] = true
	if t.cold.Contains(slot) {
		t.buffer.Add(slot, v) // before the slot leaves t.cold, see Index.outside
		t.cold.Remove(slot)
		t.coldLen.Add(-1)
	}
	return true
}

// Up to 1/toleratedShare of a graph's vectors may enter it although they only nearly fit its codes.
const toleratedShare = 200

// tolerate reports whether a vector that does not fit the codes may enter the graph, and counts it
// if so. Any training leaves a small share of such vectors. If all stayed outside, a large
// collection would exceed outlierBytesMax with every million vectors, and build its graph again in
// vain. A larger share means that the data have changed. The caller holds t.mu.
func (t *tiers) tolerate(g *hnsw.Graph, v []float32) bool {
	codec, ok := g.Codec().(*quant.Scalar)
	if !ok || len(t.outliers) < outliersMin || t.tolerated >= g.Len()/toleratedShare || !codec.NearlyFits(v) {
		return false
	}
	t.tolerated++
	return true
}

// takeBack moves the slots of the graph back to t.buffer and t.cold, where searches find them
// without the graph. A search that has already scanned these two notices that the count of removals
// has changed, and starts again. If a search has locked writers out, takeBack waits until that
// search has ended.
func (t *tiers) takeBack(g *hnsw.Graph, moves []move) {
	t.shard.Applying.Lock()
	defer t.shard.Applying.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cold.AddMany(g.AppendLive(nil))
	for _, m := range moves {
		if g.Live(m.slot) { // still the point whose vector was read
			t.buffer.Add(m.slot, m.vector)
			t.cold.Remove(m.slot)
		}
	}
	t.coldLen.Store(int64(t.cold.GetCardinality()))
	clear(t.outliers)
	t.tolerated = 0
	t.removals.Add(1) // when t.buffer and t.cold are complete, and before the graph is hidden
	t.graph.Store(nil)
}
