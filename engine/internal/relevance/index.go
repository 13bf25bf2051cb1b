package relevance

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/index"
)

// Index has the words, times and sessions of the memories and passages in a shard, by their slots.
// It is derived from the payloads, and can be saved to a file (file.go). The zero value is empty.
//
// Any goroutine may call its methods. Calls of Update must not overlap each other, and neither must
// calls of Merge and Snapshot.
type Index struct {
	bytes atomic.Int64

	mu       sync.RWMutex // guards the fields below
	entries  []entry
	created  []api.Datetime // repeats a field of the entries, so that a scan for dates is fast
	postings [fields]postings
	sessions map[uint64][]uint32 // the slots of each session, in the order of their turns
	long     roaring.Bitmap      // the slots of long texts
	dated    roaring.Bitmap      // the slots of texts with mentions
	held     int64               // bytes of the details and of the slots in sessions
}

// Update replaces the entry of a slot. Reading the point takes long, and does not lock out
// searches.
func (x *Index) Update(slot uint32, p Point) {
	old := x.entry(slot)
	a := analyze(slot, &p, &old)
	if a.entry == old {
		return
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	if a.hash != old.hash {
		for f := range fields {
			x.postings[f].set(slot, a.words[f])
		}
	}

	if a.turn != old.turn {
		x.leaveSession(slot)
	}
	x.setEntry(slot, a.entry)
	if a.turn != old.turn {
		x.joinSession(slot)
	}
	x.measure()
}

// setEntry stores an entry, but changes neither the postings nor the sessions. The caller holds the
// lock.
func (x *Index) setEntry(slot uint32, e entry) {
	old := x.at(slot)
	if old.details != e.details {
		setMember(&x.long, slot, e.long() != nil)
		setMember(&x.dated, slot, len(e.mentions()) > 0)
		x.held += e.details.memoryBytes() - old.details.memoryBytes()
	}

	if more := int(slot) + 1 - len(x.entries); more > 0 {
		x.entries = append(x.entries, make([]entry, more)...)
		x.created = append(x.created, make([]api.Datetime, more)...)
	}
	x.entries[slot] = e
	x.created[slot] = e.turn.Created
}

func setMember(set *roaring.Bitmap, slot uint32, isMember bool) {
	if isMember {
		set.Add(slot)
	} else {
		set.Remove(slot)
	}
}

// placeIn returns the position in a session's slots at which a slot with a turn belongs. The caller
// holds the lock.
func (x *Index) placeIn(session []uint32, t Turn, slot uint32) int {
	at, _ := slices.BinarySearchFunc(session, slot, func(other, slot uint32) int {
		return cmp.Or(x.entries[other].turn.compare(t), cmp.Compare(other, slot))
	})
	return at
}

// joinSession adds a slot to the session of its entry, if that has one. The caller holds the lock.
func (x *Index) joinSession(slot uint32) {
	t := x.at(slot).turn
	if t.Session == 0 {
		return
	}
	if x.sessions == nil {
		x.sessions = map[uint64][]uint32{}
	}

	session := x.sessions[t.Session]
	x.sessions[t.Session] = slices.Insert(session, x.placeIn(session, t, slot), slot)
	x.held += turnBytes
}

// leaveSession undoes joinSession.
func (x *Index) leaveSession(slot uint32) {
	t := x.at(slot).turn
	if t.Session == 0 {
		return
	}

	x.held -= turnBytes
	session := x.sessions[t.Session]
	if len(session) == 1 {
		delete(x.sessions, t.Session)
		return
	}
	at := x.placeIn(session, t, slot)
	x.sessions[t.Session] = slices.Delete(session, at, at+1)
}

func (x *Index) entry(slot uint32) entry {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return *x.at(slot)
}

var noEntry entry

// at returns the entry of a slot, which the caller must not change. The caller holds the lock.
func (x *Index) at(slot uint32) *entry {
	if int(slot) < len(x.entries) {
		return &x.entries[slot]
	}
	return &noEntry
}

// Slots returns a number that is higher than every slot that the index knows.
func (x *Index) Slots() uint32 {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return uint32(len(x.entries))
}

// Stamp returns the stamp of the point that the index has read for a slot, or 0.
func (x *Index) Stamp(slot uint32) uint64 { return x.entry(slot).stamp }

// Stating returns the ascending slots of a set whose memories may have a text, in the sense of
// api.SameText. It leaves out messages. The caller must compare the texts.
func (x *Index) Stating(text string, among *index.Filter) []uint32 {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.postings[fieldStatement].slotsOf(statementWord([]byte(text)), among)
}

// Layers take about eight times the memory of a segment for the same words. A merge is due when
// they have layersPerSegment times the size of the segments. So all merges of a growing index
// together cost about as much as five of the last one.
const (
	layersPerSegment = 2
	layerBytesMin    = 256 << 10 // less is not worth a merge
)

// MergeDue reports whether so many slots have changed that Merge is worth its time.
func (x *Index) MergeDue() bool {
	x.mu.RLock()
	defer x.mu.RUnlock()
	segments, layers := x.postingBytes()
	return layers >= max(layersPerSegment*segments, layerBytesMin)
}

// Merge moves the words of the changed slots into the compact form. It takes time in proportion to
// all words, but holds up neither searches nor Update. It calls next regularly, and stops if that
// returns an error.
func (x *Index) Merge(next func() error) error {
	x.mu.Lock()
	frozen := x.freeze()
	x.mu.Unlock()

	_, err := x.merge(&frozen, next)
	return err
}

// freeze returns the present postings, which no longer change. The caller holds the lock.
func (x *Index) freeze() (frozen [fields]postings) {
	for f := range fields {
		frozen[f] = x.postings[f].freeze()
	}
	return frozen
}

// merge replaces the result of freeze by segments, and returns these.
func (x *Index) merge(frozen *[fields]postings, next func() error) (merged [fields]segment, err error) {
	for f := range fields {
		if merged[f], err = frozen[f].merge(next); err != nil {
			return merged, err
		}
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	for f := range fields {
		x.postings[f].replaceFrozen(merged[f])
	}
	x.measure()
	return merged, nil
}

// turnBytes is the estimated size of a slot in its session, whose list grows in steps.
const turnBytes = 6

// postingBytes returns the sizes of all segments and of all layers. The caller holds the lock.
func (x *Index) postingBytes() (segments, layers int64) {
	for f := range fields {
		segments += x.postings[f].merged.memoryBytes()
		layers += x.postings[f].layerBytes()
	}
	return segments, layers
}

// measure updates the size of the index. The caller holds the lock.
func (x *Index) measure() {
	segments, layers := x.postingBytes()
	entries := cap(x.entries)*int(unsafe.Sizeof(noEntry)) + 8*cap(x.created)
	x.bytes.Store(segments + layers + x.held + int64(entries+listBytes*len(x.sessions)))
}

// MemoryBytes returns the estimated size of the index on the heap.
func (x *Index) MemoryBytes() int64 { return x.bytes.Load() }
