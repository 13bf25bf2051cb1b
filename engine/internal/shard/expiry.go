package shard

import (
	"math"
	"sync"
	"sync/atomic"

	"github.com/tidwall/btree"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/storage"
)

// overfetchMax is the largest number of expired points that a search without a filter fetches and
// then drops. If more points have expired, the search excludes them with a filter.
const overfetchMax = 256

// expiry holds the expiry times of a shard's slots. Only Apply writes to it. Any goroutine may read
// it.
type expiry struct {
	first atomic.Int64 // earliest expiry time, in milliseconds since the Unix epoch; 0: no point expires

	mu    sync.RWMutex            // guards the fields below, and writes to the field above
	slots *btree.BTreeG[expiring] // sorted by time; nil until the first point that expires
	times map[uint32]int64        // by slot
}

type expiring struct {
	at   int64
	slot uint32
}

// set stores the expiry time of the point in a slot. 0 means never.
func (e *expiry) set(slot uint32, at int64) {
	if at == 0 {
		e.remove(slot)
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.slots == nil {
		e.slots = btree.NewBTreeGOptions(func(a, b expiring) bool { return a.at < b.at || a.at == b.at && a.slot < b.slot },
			btree.Options{NoLocks: true})
		e.times = map[uint32]int64{}
	}
	if old, ok := e.times[slot]; ok {
		e.slots.Delete(expiring{old, slot})
	}
	e.times[slot] = at
	e.slots.Set(expiring{at, slot})
	e.noteFirst()
}

// remove removes the expiry time of a slot, if it has one.
func (e *expiry) remove(slot uint32) {
	if e.first.Load() == 0 {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if at, ok := e.times[slot]; ok {
		delete(e.times, slot)
		e.slots.Delete(expiring{at, slot})
		e.noteFirst()
	}
}

func (e *expiry) noteFirst() {
	first := int64(0)
	if least, ok := e.slots.Min(); ok {
		first = least.at
	}
	e.first.Store(first)
}

// expired returns the slots of points that have expired at the given time. The result has at most
// limit slots. The slots with the earliest expiry times come first.
func (e *expiry) expired(now int64, limit int) (slots []uint32) {
	if first := e.first.Load(); first == 0 || now < first {
		return nil
	}
	e.mu.RLock()
	defer e.mu.RUnlock()
	e.slots.Scan(func(x expiring) bool {
		if x.at > now || len(slots) == limit {
			return false
		}
		slots = append(slots, x.slot)
		return true
	})
	return slots
}

// expiryBytes is the approximate memory for one slot with an expiry time.
const expiryBytes = 64

func (e *expiry) memoryBytes() int64 {
	e.mu.RLock()
	defer e.mu.RUnlock()
	return int64(len(e.times)) * expiryBytes
}

// ExpiredIDs returns the ids of points that have expired at the given time. The result has at most
// limit ids.
func (s *Shard) ExpiredIDs(now int64, limit int) (ids []api.PointID) {
	for _, slot := range s.expiry.expired(now, limit) {
		if p, ok := s.slots.get(slot); ok {
			ids = append(ids, p.id)
		}
	}
	return ids
}

// HasExpired reports whether the shard still has a point that has expired at the given time. It
// waits for a commit that is in progress, so after false the indexes no longer have such a point.
// ExpiredIDs cannot tell that: it skips the points of a commit as soon as the commit begins.
func (s *Shard) HasExpired(now int64) bool {
	s.applying.RLock()
	defer s.applying.RUnlock()
	return len(s.expiry.expired(now, 1)) > 0
}

// without returns the given matches without the expired slots. If the matches are nil, it starts
// from all slots in use.
func (s *Shard) without(found *payloadindex.Matches, expired []uint32) *payloadindex.Matches {
	if found != nil {
		return found.Changed(nil, expired, found.AsOf)
	}
	asOf := s.through.Load()
	var kept index.Bitset
	for slot := range s.slots.limit() {
		if _, ok := s.slots.words(slot); ok {
			kept = kept.Set(slot)
		}
	}
	for _, slot := range expired {
		kept.Clear(slot)
	}
	return payloadindex.MatchesOf(kept, asOf)
}

// beforeAll is a time at which no point has expired yet.
const beforeAll = math.MinInt64

// LiveAt returns the time at which a point must not have expired for a write of this kind to reach
// it. A delete reaches expired points too, because they come back if a wrong clock is repaired.
func LiveAt(kind api.OperationKind, now int64) int64 {
	if kind == api.OpDelete {
		return beforeAll
	}
	return now
}

// Gone reports whether a point has expired at the given time.
func Gone(row storage.PointRow, now int64) bool { return row.Expires != 0 && row.Expires <= now }
