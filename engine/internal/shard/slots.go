package shard

import (
	"cmp"
	"encoding/binary"
	"sync/atomic"

	"github.com/RoaringBitmap/roaring/v2"
	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
)

// slotTable stores for every slot of a shard which point is in it, and the version of that point.
// It takes 24 bytes per slot. Only Apply writes to it, and readers take no lock.
//
// The version also validates everything else that is stored by slot. When a slot is freed or given
// to another point, its version changes. So if a reader finds the same version before and after it
// used a slot's vector, the vector belonged to that point. Apply clears a slot before the commit
// that frees it, and sets it after the commit that fills it. In between, the slot is empty.
type slotTable struct {
	chunks atomic.Pointer[[]*slotChunk] // replaced as a whole when the table grows; chunks never move
}

// slotChunkSize is small, because each collection with a point has a chunk.
const slotChunkSize = 256

type slotChunk [slotChunkSize]slotEntry

// slotEntry describes the point in a slot. The fields high and low hold its id. If the id is a
// number, high is 0. The field stamp holds the version, shifted left by one. The lowest bit of
// stamp is set if the id is a UUID. If the slot is empty, stamp is 0.
type slotEntry struct {
	stamp, high, low atomic.Uint64
}

// slotPoint is the content of a slot.
type slotPoint struct {
	id      api.PointID
	version uint64
}

func (t *slotTable) entry(slot uint32) *slotEntry {
	chunks := t.chunks.Load()
	if chunks == nil || int(slot/slotChunkSize) >= len(*chunks) {
		return nil
	}
	return &(*chunks)[slot/slotChunkSize][slot%slotChunkSize]
}

// slotWords are the raw words of a slotEntry. Equal words mean the same point at the same version.
type slotWords struct{ stamp, high, low uint64 }

func (w slotWords) version() uint64 { return w.stamp >> 1 }

func (w slotWords) id() api.PointID {
	if w.stamp&1 == 0 {
		return api.NumberID(w.low)
	}
	var b [16]byte
	binary.BigEndian.PutUint64(b[:8], w.high)
	binary.BigEndian.PutUint64(b[8:], w.low)
	return api.UUIDID(b)
}

func (w slotWords) point() slotPoint { return slotPoint{id: w.id(), version: w.version()} }

// words returns the content of the slot. It returns false if the slot is empty or just being
// changed.
func (t *slotTable) words(slot uint32) (slotWords, bool) {
	e := t.entry(slot)
	if e == nil {
		return slotWords{}, false
	}
	stamp := e.stamp.Load()
	high, low := e.high.Load(), e.low.Load()
	if stamp == 0 || e.stamp.Load() != stamp {
		return slotWords{}, false
	}
	return slotWords{stamp, high, low}, true
}

// get returns the point in the slot, if there is one.
func (t *slotTable) get(slot uint32) (slotPoint, bool) {
	w, ok := t.words(slot)
	if !ok {
		return slotPoint{}, false
	}
	return w.point(), true
}

// compare orders two slots by the ids of their points, and empty slots by number.
func (t *slotTable) compare(a, b uint32) int {
	inA, _ := t.words(a)
	inB, _ := t.words(b)
	return cmp.Or(inA.id().Compare(inB.id()), cmp.Compare(a, b))
}

// set puts a point into the slot. Only Apply and the loading of a shard call it.
func (t *slotTable) set(slot uint32, p slotPoint) {
	e := t.entry(slot)
	if e == nil {
		var grown []*slotChunk
		if chunks := t.chunks.Load(); chunks != nil {
			grown = *chunks // readers of the old slice never see what is appended
		}
		for len(grown) <= int(slot/slotChunkSize) {
			grown = append(grown, new(slotChunk))
		}
		t.chunks.Store(&grown)
		e = t.entry(slot)
	}
	stamp, high, low := p.version<<1, uint64(0), p.id.Number()
	if p.id.IsUUID() {
		b := p.id.UUID()
		stamp, high, low = stamp|1, binary.BigEndian.Uint64(b[:8]), binary.BigEndian.Uint64(b[8:])
	}
	e.stamp.Store(0)
	e.high.Store(high)
	e.low.Store(low)
	e.stamp.Store(stamp)
}

// clear empties the slot. Only Apply calls it.
func (t *slotTable) clear(slot uint32) {
	if e := t.entry(slot); e != nil {
		e.stamp.Store(0)
	}
}

// limit returns a number that is higher than every slot in use.
func (t *slotTable) limit() uint32 {
	chunks := t.chunks.Load()
	if chunks == nil {
		return 0
	}
	return uint32(len(*chunks) * slotChunkSize)
}

func (t *slotTable) memoryBytes() int64 {
	chunks := t.chunks.Load()
	if chunks == nil {
		return 0
	}
	return int64(len(*chunks)) * slotChunkSize * 24
}

// allocator assigns slots. Its choice depends only on the live slots and the index of the applied
// entry. So every replica assigns the same slots to the same commands, and so does a restarted
// node.
//
// The graph still has a node for a slot that was freed recently. A new vector in that slot must
// wait until the node is unlinked. Therefore the allocator always keeps some slots free and picks a
// pseudo-random one of them, which has usually been free for long.
type allocator struct {
	free roaring.Bitmap // free slots below next
	next uint32
}

const (
	freeSlotsMin   = 1024 // least number of slots that stay free
	freeSlotsShare = 16   // 1/freeSlotsShare of the slots stay free, if that is more than freeSlotsMin
)

// allocate returns a slot for the entry with the given log index.
func (a *allocator) allocate(entry uint64) uint32 {
	free := a.free.GetCardinality()
	if free > max(freeSlotsMin, uint64(a.next/freeSlotsShare)) {
		var b [16]byte
		binary.LittleEndian.PutUint64(b[:], entry)
		binary.LittleEndian.PutUint64(b[8:], free) // differs for each slot of the same entry
		slot, err := a.free.Select(uint32(xxh3.Hash(b[:]) % free))
		if err != nil {
			panic(err) // Select only fails if the rank is too high, which the modulo prevents
		}
		a.free.Remove(slot)
		return slot
	}
	a.next++
	return a.next - 1
}

func (a *allocator) release(slot uint32) {
	if slot != a.next-1 {
		a.free.Add(slot)
		return
	}
	a.next--
	for a.next > 0 && a.free.Contains(a.next-1) {
		a.free.Remove(a.next - 1)
		a.next--
	}
}

// take undoes release.
func (a *allocator) take(slot uint32) {
	if slot < a.next {
		a.free.Remove(slot)
	} else {
		a.load(slot)
	}
}

// load marks a slot as live. At the start, it is called for all live slots in ascending order.
func (a *allocator) load(slot uint32) {
	if slot > a.next {
		a.free.AddRange(uint64(a.next), uint64(slot))
	}
	a.next = slot + 1
}
