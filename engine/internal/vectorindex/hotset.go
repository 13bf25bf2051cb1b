package vectorindex

import (
	"fmt"
	"math/bits"
	"sync"
	"sync/atomic"
	"unsafe"
)

// HotSet caches the full-precision vectors that searches have read, up to a limit in bytes. Each
// entry has the version at which its slot was read, and is only returned for that version. So
// writers do not have to invalidate anything.
//
// S3-FIFO decides which vectors stay (Yang, Zhang, Qiu, Yue, Rashmi: "FIFO queues are all you need
// for cache eviction", 2023). New vectors enter a small queue. They move on to the main queue only
// if they were used in the meantime, or if they come back soon after their eviction. A scan uses
// each vector once, so it passes through the small queue and leaves the main queue alone. Both
// queues are first in, first out. So readers only maintain a counter of uses, which soon reaches
// its maximum and is no longer written.
//
// Vectors are stored as rows of slabs. All rows of a slab have the same dimension. The queues
// contain slabs, not single vectors. A slab is filled from front to back and evicted as a whole,
// after the rows worth keeping were copied to another slab. One allocation serves many vectors, and
// the garbage collector need not scan the vectors.
//
// A row is written once, before it is published, and never again. So readers take no lock. The
// garbage collector frees a slab after its last reader. We also tried to reuse the rows of a slab
// one by one. That failed, because writers would then have to wait for readers.
//
// The set is striped by key, so that cores that add vectors rarely contend. All methods are safe
// for concurrent use.
type HotSet struct {
	stripes       [1 << hotStripeBits]hotStripe
	capacityBytes atomic.Int64
	offered       atomic.Pointer[hotOffers] // nil before the first call of offeredBefore

	hits     atomic.Uint64
	misses   atomic.Uint64
	promoted atomic.Uint64 // vectors that entered a main queue
	evicted  atomic.Uint64
}

const (
	hotStripeBits = 2
	hotSlabBytes  = 16 << 10 // vector bytes of a slab; a longer vector gets a slab of its own
	hotRowBits    = 12       // bits of a row's number within its slab
	hotSlabsMax   = 1 << (32 - hotRowBits)
	hotUsesMax    = 3  // the counter of uses stops here
	hotSmallShare = 10 // the small queue gets 1/hotSmallShare of the bytes
	// hotSmallBytesMax limits the small queue of a stripe even while the set has room. Otherwise,
	// vectors that were used only once would fill the whole set.
	hotSmallBytesMax = 16 << 20
	// An eviction may free no memory, because the rows that it keeps need a new slab. After
	// hotFruitlessMax such evictions without a break, the next one keeps nothing. This bounds the
	// work of adding a vector.
	hotFruitlessMax = 8
)

// hotOffers has the tags of vectors that were lately offered to a HotSet. Each tag has one place,
// and overwrites the earlier tag there.
type hotOffers [1 << 16]atomic.Uint32

// offeredBefore notes that a search has read a vector, and reports whether another one did so
// lately. It is the doorkeeper of TinyLFU (Einziger, Friedman and Manes, 2017).
func (h *HotSet) offeredBefore(k hotKey) bool {
	if h.offered.Load() == nil {
		h.offered.CompareAndSwap(nil, new(hotOffers))
	}
	offers, hash := h.offered.Load(), k.hash()
	return offers[hotTag(hash)%uint32(len(offers))].Swap(hotTag(hash)) == hotTag(hash)
}

// hotKey identifies a slot of an index.
type hotKey struct{ index, slot uint32 }

// hash spreads keys over 64 bits. The highest bits choose the stripe, and the next 32 bits are the
// tag.
func (k hotKey) hash() uint64 {
	x := uint64(k.index)<<32 | uint64(k.slot)
	x = (x ^ x>>32) * 0x9e3779b97f4a7c15
	return (x ^ x>>29) * 0xbf58476d1ce4e5b9
}

func hotTag(hash uint64) uint32 { return uint32(hash >> (32 - hotStripeBits)) }

func (h *HotSet) stripe(hash uint64) *hotStripe { return &h.stripes[hash>>(64-hotStripeBits)] }

// hotStripe is one part of a HotSet.
type hotStripe struct {
	view atomic.Pointer[hotView]
	// bytes is written under mu. Invariant: bytes <= capacity, except while SetCapacity runs.
	bytes atomic.Int64
	live  atomic.Int64 // vectors that can be found; written under mu

	mu       sync.Mutex // guards the fields below, and writes to view and its contents
	set      *HotSet
	capacity int64
	rows     int   // number of rows in all slabs, including unused rows
	largest  int64 // size of the largest slab so far
	queues   [2]hotQueue
	ghosts   []uint32 // tags of vectors evicted from the small queue; the method ghost returns a tag's position
	freeIDs  []uint32 // ids of evicted slabs, to be reused
	lastID   uint32   // the highest id so far
}

const (
	hotSmall = iota
	hotMain
)

// hotQueue is a queue of slabs, the oldest first. The map has, for each dimension, the slab that is
// being filled.
type hotQueue struct {
	slabs []*hotSlab
	open  map[int]*hotSlab
	bytes int64
}

// hotView is the part that readers use: a hash table with linear probing. When the table grows, a
// new view replaces it, and the old one stays valid for readers that still use it. A reader may
// miss an entry that is just being moved. It then reads the vector from storage. An entry that a
// reader finds is always right, because each row contains its key and version.
type hotView struct {
	// words has the entries of the table. An empty entry is 0. In other entries, the upper half is
	// a tag and the lower half refers to a row. The highest bits of the tag give the position of
	// the entry. If that position is taken, the entry is at the next free position.
	words []atomic.Uint64
	shift uint                      // a tag shifted right by this many bits is its position in words
	slabs []atomic.Pointer[hotSlab] // by id
}

// hotSlab is memory for rows of one dimension.
type hotSlab struct {
	id    uint32 // starts at 1
	dim   int
	bytes int64
	// used is the number of rows written so far. A written row never changes, except for the counter
	// hotHead.uses. The stripe's mu guards writes to used.
	used    atomic.Int32
	heads   []hotHead
	vectors []float32
}

// hotHead describes the contents of a row.
type hotHead struct {
	version uint64
	key     hotKey
	uses    atomic.Uint32
}

func (s *hotSlab) vector(row uint32) []float32 {
	i := int(row) * s.dim
	return s.vectors[i : i+s.dim : i+s.dim]
}

func (s *hotSlab) ref(row uint32) uint32 { return s.id<<hotRowBits | row }

// hotSlabOverhead is what a slab costs besides its rows: the struct, and its places in the view and
// in a queue.
const hotSlabOverhead = int64(unsafe.Sizeof(hotSlab{})) + 64

// NewHotSet returns an empty set of limited size.
func NewHotSet(capacityBytes int64) *HotSet {
	h := &HotSet{}
	for i := range h.stripes {
		s := &h.stripes[i]
		s.set = h
		s.view.Store(&hotView{})
		for q := range s.queues {
			s.queues[q].open = map[int]*hotSlab{}
		}
	}
	h.SetCapacity(capacityBytes)
	return h
}

// Count counts how many vectors searches have found in the set, and how many they had to read from
// storage. A search calls Count once for many vectors.
func (h *HotSet) Count(hits, misses int) {
	h.hits.Add(uint64(hits))
	h.misses.Add(uint64(misses))
}

// Lookups returns the sum of all hits and misses so far.
func (h *HotSet) Lookups() uint64 { return h.hits.Load() + h.misses.Load() }

// AddCounts adds the counters of another set, which is not used any more.
func (h *HotSet) AddCounts(other *HotSet) {
	h.hits.Add(other.hits.Load())
	h.misses.Add(other.misses.Load())
	h.promoted.Add(other.promoted.Load())
	h.evicted.Add(other.evicted.Load())
}

// get returns the vector of the slot at the given version. The caller must not change it.
func (h *HotSet) get(k hotKey, version uint64) ([]float32, bool) {
	hash := k.hash()
	v := h.stripe(hash).view.Load()
	tag := hotTag(hash)
	for i := range v.words {
		w := v.words[v.place(tag, i)].Load()
		if w == 0 {
			return nil, false
		}
		if uint32(w>>32) != tag {
			continue
		}
		slab := v.slabs[uint32(w)>>hotRowBits].Load()
		row := uint32(w) & (1<<hotRowBits - 1)
		if slab == nil || int32(row) >= slab.used.Load() {
			continue // evicted just now, and another slab may have got its id
		}
		if head := &slab.heads[row]; head.key == k && head.version == version {
			if n := head.uses.Load(); n < hotUsesMax {
				head.uses.Store(n + 1) // losing a concurrent use does no harm
			}
			return slab.vector(row), true
		}
	}
	return nil, false
}

// place returns the i-th position in words at which to look for a tag.
func (v *hotView) place(tag uint32, i int) int { return (int(tag>>v.shift) + i) & (len(v.words) - 1) }

// add caches a copy of the vector, unless the set has the same or a newer version, or no room at
// all.
func (h *HotSet) add(k hotKey, version uint64, vector []float32) {
	hash := k.hash()
	s := h.stripe(hash)
	tag := hotTag(hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, old := s.find(tag, k); old != nil && old.version >= version {
		return
	}
	queue := hotSmall
	if len(s.ghosts) > 0 && s.ghosts[s.ghost(tag)] == tag {
		s.ghosts[s.ghost(tag)] = 0
		queue = hotMain
	}
	slab := s.open(queue, len(vector), true)
	if slab == nil {
		return
	}
	if queue == hotMain {
		h.promoted.Add(1)
	}
	ref := slab.put(k, version, vector, 0)
	if i, old := s.find(tag, k); old != nil { // look again: opening a slab may have evicted the entry
		s.view.Load().words[i].Store(hotWord(tag, ref))
		return
	}
	s.view.Load().insert(hotWord(tag, ref))
	s.live.Add(1)
}

func hotWord(tag, ref uint32) uint64 { return uint64(tag)<<32 | uint64(ref) }

// put fills the next row and returns its reference.
func (s *hotSlab) put(k hotKey, version uint64, vector []float32, uses uint32) uint32 {
	row := s.used.Load()
	head := &s.heads[row]
	head.key, head.version = k, version
	head.uses.Store(uses)
	copy(s.vector(uint32(row)), vector)
	s.used.Store(row + 1)
	return s.ref(uint32(row))
}

// find returns the position of a key's entry in the table, and the head of its row. The head is nil
// if the table does not have the key.
func (s *hotStripe) find(tag uint32, k hotKey) (int, *hotHead) {
	v := s.view.Load()
	for i := range v.words {
		at := v.place(tag, i)
		w := v.words[at].Load()
		if w == 0 {
			break
		}
		if uint32(w>>32) != tag {
			continue
		}
		head := &v.slabs[uint32(w)>>hotRowBits].Load().heads[uint32(w)&(1<<hotRowBits-1)]
		if head.key == k {
			return at, head
		}
	}
	return 0, nil
}

// insert puts a word into the table, which must have room.
func (v *hotView) insert(w uint64) {
	for i := range v.words {
		if at := v.place(uint32(w>>32), i); v.words[at].Load() == 0 {
			v.words[at].Store(w)
			return
		}
	}
	panic(fmt.Sprintf("vectors: the hot set's table of %d words is full", len(v.words)))
}

// remove deletes the entry at the position hole, and moves back the entries that it had displaced.
func (s *hotStripe) remove(hole int) {
	v := s.view.Load()
	mask := len(v.words) - 1
	for at := (hole + 1) & mask; ; at = (at + 1) & mask {
		w := v.words[at].Load()
		if w == 0 {
			break
		}
		home := int(uint32(w>>32) >> v.shift)
		if (at-home)&mask >= (at-hole)&mask { // its home is at the hole or before it
			v.words[hole].Store(w)
			hole = at
		}
	}
	v.words[hole].Store(0)
}

// open returns a slab of the queue with room for a vector, or nil if there is no room. If evict is
// true, it may evict other slabs to make room for a new one.
func (s *hotStripe) open(queue, dim int, evict bool) *hotSlab {
	q := &s.queues[queue]
	if slab := q.open[dim]; slab != nil && slab.hasRoom() {
		return slab
	}
	if evict {
		for queue == hotSmall && q.bytes > hotSmallBytesMax {
			s.evict(true)
		}
		// Leave room for one more slab, for the rows that evictions keep.
		if !s.shrink(func() int64 { return s.capacity - s.need(dim) - max(s.largest, hotSlabSize(dim)) }) {
			return nil
		}
		if slab := q.open[dim]; slab != nil && slab.hasRoom() {
			return slab // an eviction opened it
		}
	}
	if s.bytes.Load()+s.need(dim) > s.capacity || s.nextID() == hotSlabsMax {
		return nil
	}
	rows := hotRows(dim)
	slab := &hotSlab{id: s.nextID(), dim: dim, bytes: hotSlabSize(dim),
		heads: make([]hotHead, rows), vectors: make([]float32, hotVectorBytes(dim)/4)}
	if n := len(s.freeIDs); n > 0 {
		s.freeIDs = s.freeIDs[:n-1]
	} else {
		s.lastID++
	}
	s.bytes.Add(slab.bytes)
	s.largest = max(s.largest, slab.bytes)
	s.rows += rows
	if v := s.view.Load(); hotWords(s.rows) > len(v.words) || int(slab.id) >= len(v.slabs) {
		s.resize()
	}
	s.view.Load().slabs[slab.id].Store(slab)
	q.slabs = append(q.slabs, slab)
	q.bytes += slab.bytes
	q.open[dim] = slab
	return slab
}

func (s *hotSlab) hasRoom() bool { return int(s.used.Load()) < len(s.heads) }

// nextID returns the id for the next new slab.
func (s *hotStripe) nextID() uint32 {
	if n := len(s.freeIDs); n > 0 {
		return s.freeIDs[n-1]
	}
	return s.lastID + 1
}

// need returns how many bytes a new slab takes, including the growth of the view.
func (s *hotStripe) need(dim int) int64 {
	v := s.view.Load()
	words := max(hotWords(s.rows+hotRows(dim)), len(v.words))
	slabs := max(hotSlabPlaces(int(s.nextID())+1), len(v.slabs))
	return hotSlabSize(dim) + hotViewSize(words, slabs) - hotViewSize(len(v.words), len(v.slabs))
}

// hotRows returns the number of rows of a slab. hotVectorBytes returns the size of their vectors,
// rounded up to whole pages as the allocator does. hotSlabSize returns the size of the whole slab.
func hotRows(dim int) int { return min(max(hotSlabBytes/(4*dim), 1), 1<<hotRowBits) }

func hotVectorBytes(dim int) int64 {
	const page = 8 << 10
	return max(hotSlabBytes, (int64(4*dim)+page-1)/page*page)
}

func hotSlabSize(dim int) int64 {
	return hotVectorBytes(dim) + int64(hotRows(dim))*int64(unsafe.Sizeof(hotHead{})) + hotSlabOverhead
}

// hotWords returns how many words a view needs for a number of rows. hotSlabPlaces returns how long
// its list of slabs must be for a number of slabs.
func hotWords(rows int) int { return max(1<<bits.Len(uint(rows+rows/2)), 64) }

func hotSlabPlaces(slabs int) int { return max(1<<bits.Len(uint(slabs-1)), 8) }

// hotViewSize returns the size in bytes of a view and of the ghosts. There is one ghost for every
// two words.
func hotViewSize(words, slabs int) int64 { return int64(words)*(8+4/2) + int64(slabs)*8 }

// resize replaces the view by one that fits the current number of rows and slabs.
func (s *hotStripe) resize() {
	old := s.view.Load()
	words, slabs := hotWords(s.rows), hotSlabPlaces(int(s.lastID)+1)
	v := &hotView{words: make([]atomic.Uint64, words), shift: uint(32 - bits.TrailingZeros(uint(words))),
		slabs: make([]atomic.Pointer[hotSlab], slabs)}
	for i := range min(len(old.slabs), len(v.slabs)) {
		v.slabs[i].Store(old.slabs[i].Load())
	}
	for i := range old.words {
		if w := old.words[i].Load(); w != 0 {
			v.insert(w)
		}
	}
	ghosts := s.ghosts
	s.ghosts = make([]uint32, words/2)
	for _, tag := range ghosts {
		s.ghosts[s.ghost(tag)] = tag
	}
	s.bytes.Add(hotViewSize(len(v.words), len(v.slabs)) - hotViewSize(len(old.words), len(old.slabs)))
	s.view.Store(v)
}

// ghost returns the position of a tag in ghosts.
func (s *hotStripe) ghost(tag uint32) int { return int(uint64(tag) * uint64(len(s.ghosts)) >> 32) }

// shrink evicts slabs until at most target() bytes are used. It returns false if nothing is left to
// evict.
func (s *hotStripe) shrink(target func() int64) bool {
	for fruitless := 0; s.bytes.Load() > target(); fruitless++ {
		if len(s.queues[hotSmall].slabs)+len(s.queues[hotMain].slabs) == 0 {
			return false
		}
		before := s.bytes.Load()
		s.evict(fruitless < hotFruitlessMax)
		if s.bytes.Load() < before {
			fruitless = -1
		}
	}
	return true
}

// evict drops the oldest slab of one queue. It chooses the small queue if that exceeds its share or
// the main queue is empty. If spare is true, rows that were used move to the end of the main queue.
func (s *hotStripe) evict(spare bool) {
	queue := hotMain
	if len(s.queues[hotMain].slabs) == 0 || s.queues[hotSmall].bytes > min(s.capacity/hotSmallShare, hotSmallBytesMax) &&
		len(s.queues[hotSmall].slabs) > 0 {
		queue = hotSmall
	}
	q := &s.queues[queue]
	slab := q.slabs[0]
	q.slabs[0] = nil
	q.slabs = q.slabs[1:]
	q.bytes -= slab.bytes
	if q.open[slab.dim] == slab {
		delete(q.open, slab.dim)
	}
	s.rows -= len(slab.heads)
	for row := range uint32(slab.used.Load()) {
		head := &slab.heads[row]
		tag := hotTag(head.key.hash())
		if _, found := s.find(tag, head.key); found != head {
			continue // replaced by a newer version
		}
		var to *hotSlab
		uses := head.uses.Load()
		if spare && uses > 0 {
			to = s.open(hotMain, slab.dim, false)
		}
		at, _ := s.find(tag, head.key) // look again: opening a slab may have replaced the view
		if to == nil {
			s.remove(at)
			s.live.Add(-1)
			s.set.evicted.Add(1)
			if queue == hotSmall {
				s.ghosts[s.ghost(tag)] = tag
			}
			continue
		}
		if queue == hotSmall {
			uses = 1 // start counting again
			s.set.promoted.Add(1)
		}
		s.view.Load().words[at].Store(hotWord(tag, to.put(head.key, head.version, slab.vector(row), uses-1)))
	}
	s.view.Load().slabs[slab.id].Store(nil)
	s.freeIDs = append(s.freeIDs, slab.id)
	s.bytes.Add(-slab.bytes)
	switch {
	case s.rows == 0: // nothing is left
		v := s.view.Load()
		s.bytes.Add(-hotViewSize(len(v.words), len(v.slabs)))
		s.view.Store(&hotView{})
		s.ghosts, s.freeIDs, s.lastID = nil, nil, 0
	case hotWords(s.rows) <= len(s.view.Load().words)/4:
		s.resize()
	}
}

// SetCapacity changes the limit and evicts slabs that no longer fit.
func (h *HotSet) SetCapacity(bytes int64) {
	h.capacityBytes.Store(bytes)
	for i := range h.stripes {
		s := &h.stripes[i]
		s.mu.Lock()
		capacity := bytes / int64(len(h.stripes))
		s.shrink(func() int64 { return capacity })
		s.capacity = capacity
		s.mu.Unlock()
	}
}

// MemoryBytes returns the size of the set in memory.
func (h *HotSet) MemoryBytes() (sum int64) {
	for i := range h.stripes {
		sum += h.stripes[i].bytes.Load()
	}
	return sum
}

// vectors returns how many vectors can be found.
func (h *HotSet) vectors() (sum int64) {
	for i := range h.stripes {
		sum += h.stripes[i].live.Load()
	}
	return sum
}
