package relevance

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/RoaringBitmap/roaring/v2"
	"github.com/tidwall/btree"
	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/postings"
)

// Index has the words, times and sessions of the memories and passages in a shard, by their slots.
// It is only in memory, and derived from the payloads. The zero value is empty. All methods are
// safe for concurrent use.
type Index struct {
	bytes atomic.Int64

	mu       sync.RWMutex // guards the fields below
	entries  []Entry
	created  []api.Datetime // repeats a field of the entries, so that a scan for dates is fast
	postings map[Word]postings.Slots
	turns    *btree.BTreeG[slotTurn] // the texts that are in a session; nil: none so far
	long     roaring.Bitmap          // the slots of long texts
	dated    roaring.Bitmap          // the slots of texts with mentions
	held     int64                   // bytes that the entries refer to
}

// Entry describes one point in an Index. The zero value describes a point that is not a memory.
type Entry struct {
	turn     Turn
	words    []Word    // ascending; for a passage, also those of its headings and its name
	name     []Word    // ascending; only for a passage: the words of its document's name
	long     *longText // nil for a short text
	mentions []mention
	hash     uint64 // of all that the words and passages were made of
}

type slotTurn struct {
	Turn
	slot uint32
}

// Read makes the entry for the point in a slot. That takes long, so it does not lock out searches.
// tenant is the path of the collection's tenant field, or nil.
func (x *Index) Read(slot uint32, id api.PointID, object []byte, tenant payload.Path) (e Entry) {
	parsed, err := payload.Parse(object)
	if err != nil {
		return e
	}
	defer parsed.Close()
	root := parsed.Root
	s, ok := root.Get("text").Text()
	if _, isMemory := root.Get("kind").Text(); !ok || !isMemory {
		return e
	}
	if position := positionOf(root); position > 0 {
		return passageEntry(root, s, position)
	}
	e.turn.Created, _ = root.Get("created_at").Time()
	kind, _ := root.Get("kind").Text()
	if session, _ := root.Get("scope", "session_id").Text(); len(session) > 0 || string(kind) == string(api.MemoryMessage) {
		user, _ := root.Get("scope", "user_id").Text()
		owner := xxh3.Hash(user)
		tenant.Each(root, func(v payload.Value, _ bool) {
			if name, ok := v.Text(); ok {
				owner = xxh3.HashSeed(name, owner)
			}
		})
		e.turn.Session = xxh3.HashSeed(session, owner) | 1
	}
	// Clients count their numbers up, and slots ascend as long as few points were deleted.
	e.turn.Order = uint64(slot)
	if !id.IsUUID() {
		e.turn.Order = id.Number()
	}
	model, embedded := root.Get(api.PassagesKey, "model").Text()
	e.hash = xxh3.HashSeed(s, xxh3.Hash(model))
	if old := x.entry(slot); old.hash == e.hash && old.turn.Created == e.turn.Created { // most changes only count a use
		e.words, e.long, e.mentions = old.words, old.long, old.mentions
		return e
	}
	e.mentions = mentionsOf(string(s), e.turn.Created)
	if e.long = newLongText(string(s), object, embedded); e.long == nil {
		e.words = wordsOf(string(s))
	} else {
		for i := range e.long.passages {
			e.words = append(e.words, e.long.passages[i].words...)
		}
		e.words = distinct(e.words)
	}
	return e
}

func (x *Index) entry(slot uint32) Entry {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return *x.at(slot)
}

var noEntry Entry

// at returns the entry of a slot, which the caller must not change. The caller holds the lock.
func (x *Index) at(slot uint32) *Entry {
	if int(slot) < len(x.entries) {
		return &x.entries[slot]
	}
	return &noEntry
}

// Set replaces the entry of a slot.
func (x *Index) Set(slot uint32, e Entry) {
	x.mu.Lock()
	defer x.mu.Unlock()
	old := x.at(slot)
	if old.hash == e.hash && old.turn == e.turn {
		return
	}
	if x.turns == nil {
		x.postings = map[Word]postings.Slots{}
		x.turns = btree.NewBTreeGOptions(func(a, b slotTurn) bool {
			return cmp.Or(a.compare(b.Turn), cmp.Compare(a.slot, b.slot)) < 0
		}, btree.Options{NoLocks: true})
	}
	x.turns.Delete(slotTurn{old.turn, slot})
	if e.turn.Session != 0 {
		x.turns.Set(slotTurn{e.turn, slot})
	}
	if old.hash != e.hash {
		x.post(slot, old.words, e.words)
	}
	x.long.Remove(slot)
	if e.long != nil {
		x.long.Add(slot)
	}
	x.dated.Remove(slot)
	if len(e.mentions) > 0 {
		x.dated.Add(slot)
	}
	x.held += e.memoryBytes() - old.memoryBytes()
	if more := int(slot) + 1 - len(x.entries); more > 0 {
		x.entries = slices.Grow(x.entries, more)[:slot+1]
		x.created = slices.Grow(x.created, more)[:slot+1]
	}
	x.entries[slot], x.created[slot] = e, e.turn.Created
	x.bytes.Store(x.held +
		int64(cap(x.entries)*int(unsafe.Sizeof(e))+8*cap(x.created)+turnBytes*x.turns.Len()+wordBytes*len(x.postings)))
}

// Estimated sizes in bytes.
const (
	turnBytes    = 2 * int(unsafe.Sizeof(slotTurn{})) // the nodes of a tree are half full
	wordBytes    = 100                                // an element of the map, and its set
	postingBytes = 8                                  // a word in an entry, and its slot in the word's set
)

// post replaces the words of a slot in the postings. The caller holds the lock.
func (x *Index) post(slot uint32, removed, added []Word) {
	for _, w := range removed {
		if slots := x.postings[w]; slots == postings.One(slot) {
			delete(x.postings, w)
		} else {
			x.postings[w], _ = slots.Without(slot)
		}
	}
	for _, w := range added {
		if slots, ok := x.postings[w]; ok {
			x.postings[w], _ = slots.With(slot)
		} else {
			x.postings[w] = postings.One(slot)
		}
	}
}

func (e *Entry) memoryBytes() int64 {
	bytes := int64(postingBytes*len(e.words) + 4*len(e.name) + int(unsafe.Sizeof(mention{}))*cap(e.mentions))
	if e.long != nil {
		bytes += e.long.memoryBytes()
	}
	return bytes
}

// MemoryBytes returns the estimated size of the index on the heap.
func (x *Index) MemoryBytes() int64 { return x.bytes.Load() }
