// Package payloadindex keeps the payload indexes of a shard, and finds the slots that match a
// filter.
//
// A payload index holds posting lists, which map a term to the slots whose payloads contain it. In
// storage, each posting is one row. The batch that writes a payload also writes and removes its
// postings. A Step describes the changes to one slot in one index. When a DB opens, it loads the
// indexes from the rows of the postings, and reads no payloads.
//
// The catalog lists the payload indexes of a collection (Specs). Writes update a payload index as
// soon as it exists. Filters use the index only when it also contains all older points.
//
// An index cannot decide every filter. So Evaluate returns two sets: the slots that match for sure,
// and the slots that may match. For the difference, the caller must read the payloads.
package payloadindex

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/internal/postings"
	"github.com/vectord/vectord/storage"
)

// Indexes holds the payload indexes of a shard in memory.
//
// The lock guards the slots and the indexes. The caller must hold it when calling Add, Remove or
// Apply. So the caller can change slots and vectors in the same step, and a filter sees either all
// changes of a batch or none of them. The other exported methods take the lock themselves if they
// need it.
type Indexes struct {
	sync.RWMutex
	live    roaring.Bitmap             // slots in use
	having  map[uint16]*roaring.Bitmap // by the number of a vector name: the slots with such a vector
	indexes []*fieldIndex

	bytes atomic.Int64
}

// fieldIndex is one payload index of a shard in memory.
type fieldIndex struct {
	spec     *Spec
	postings *postings.Postings
	present  *roaring.Bitmap // slots with a value that is not null
	lengths  lengths         // empty without Spec.Scoring
	ready    bool            // filters may use it
}

// Follow makes the indexes match the specs: it adds an empty index for each new spec, and drops the
// indexes without a spec. It is called before a batch becomes visible.
func (xs *Indexes) Follow(specs Specs) {
	xs.Lock()
	defer xs.Unlock()
	var indexes []*fieldIndex
	for _, s := range specs {
		x := xs.byNumber(s.Number)
		if x == nil {
			x = &fieldIndex{postings: postings.New(), present: roaring.New()}
		}
		x.spec = s
		indexes = append(indexes, x)
	}
	xs.indexes = indexes
}

// Release allows filters to use the indexes whose specs are ready. The caller must first apply all
// changes of the batch to the indexes.
func (xs *Indexes) Release() {
	xs.Lock()
	defer xs.Unlock()
	for _, x := range xs.indexes {
		x.ready = x.spec.Ready
	}
}

// byNumber returns the index with this number, or nil. The caller holds the lock.
func (xs *Indexes) byNumber(number uint16) *fieldIndex {
	for _, x := range xs.indexes {
		if x.spec.Number == number {
			return x
		}
	}
	return nil
}

// Load reads the postings of all indexes from storage.
func (xs *Indexes) Load(store *storage.Store, shard uint32, specs Specs) error {
	xs.Lock()
	defer xs.Unlock()
	for _, s := range specs {
		x := &fieldIndex{spec: s, ready: s.Ready, present: roaring.New()}
		loader := postings.NewLoader()
		var present []uint32
		flush := func() {
			x.present.AddMany(present)
			present = present[:0]
		}
		err := store.ScanPostings(shard, s.Number, func(term []byte, slot uint32) error {
			loader.Add(term, slot)
			if s.Scoring {
				x.lengths.add(string(term), slot)
			}
			if postings.IsValue(string(term)) {
				if present = append(present, slot); len(present) == loadedSlots {
					flush()
				}
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("payload index on %q: %w", s.Name, err)
		}
		flush()
		x.postings = loader.Done()
		xs.indexes = append(xs.indexes, x)
	}
	xs.measure()
	return nil
}

// loadedSlots is how many slots Load collects before it adds them to a bitmap.
const loadedSlots = 4096

// measure updates the size of the indexes. The caller holds the lock.
func (xs *Indexes) measure() {
	bytes := int64(xs.live.GetSizeInBytes())
	for _, slots := range xs.having {
		bytes += int64(slots.GetSizeInBytes())
	}
	for _, x := range xs.indexes {
		bytes += x.postings.MemoryBytes() + int64(x.present.GetSizeInBytes()) + x.lengths.memoryBytes()
	}
	xs.bytes.Store(bytes)
}

// MemoryBytes returns the size of the indexes.
func (xs *Indexes) MemoryBytes() int64 { return xs.bytes.Load() }

// Ready reports whether filters may use the index.
func (xs *Indexes) Ready(number uint16) bool {
	xs.RLock()
	defer xs.RUnlock()
	x := xs.byNumber(number)
	return x != nil && x.ready
}

// Points returns how many slots have a value in the index. It does not count the given expired
// slots.
func (xs *Indexes) Points(number uint16, expired []uint32) int {
	xs.RLock()
	defer xs.RUnlock()
	x := xs.byNumber(number)
	if x == nil {
		return 0
	}
	n := int(x.present.GetCardinality())
	for _, slot := range expired {
		if x.present.Contains(slot) {
			n--
		}
	}
	return n
}

// Add notes that a slot is in use, by a point that has the vectors with these numbers. The caller
// holds the lock.
func (xs *Indexes) Add(slot uint32, vectors ...uint16) {
	xs.live.Add(slot)
	for _, number := range vectors {
		if xs.having[number] == nil {
			if xs.having == nil {
				xs.having = map[uint16]*roaring.Bitmap{}
			}
			xs.having[number] = roaring.New()
		}
		xs.having[number].Add(slot)
	}
}

// Remove undoes Add. The caller holds the lock.
func (xs *Indexes) Remove(slot uint32, vectors ...uint16) {
	xs.live.Remove(slot)
	for _, number := range vectors {
		if slots := xs.having[number]; slots != nil {
			slots.Remove(slot)
		}
	}
}

// Lacking returns the slots that have a vector with one number and none with another. It also
// returns how many slots have the first.
func (xs *Indexes) Lacking(has, lacks uint16) (slots *roaring.Bitmap, having int) {
	xs.RLock()
	defer xs.RUnlock()
	if xs.having[has] == nil {
		return roaring.New(), 0
	}
	slots = xs.having[has].Clone()
	if xs.having[lacks] != nil {
		slots.AndNot(xs.having[lacks])
	}
	return slots, int(xs.having[has].GetCardinality())
}

// Without returns the slots that have no vector with a number, or nil if there are none. It also
// returns how many slots have one.
func (xs *Indexes) Without(number uint16) (slots *roaring.Bitmap, having int) {
	xs.RLock()
	defer xs.RUnlock()
	with := cmp.Or(xs.having[number], &noSlots)
	if with.GetCardinality() < xs.live.GetCardinality() {
		slots = roaring.AndNot(&xs.live, with)
	}
	return slots, int(with.GetCardinality())
}

var noSlots roaring.Bitmap

// Apply applies the steps of a batch that was committed. The caller holds the lock.
func (xs *Indexes) Apply(steps []Step) {
	for i := range steps {
		xs.step(&steps[i])
	}
	xs.measure()
}

func (xs *Indexes) step(s *Step) {
	x := xs.byNumber(s.number)
	if x == nil {
		return // the index was dropped later in the batch
	}
	for _, term := range s.removed {
		x.postings.Remove(term, s.slot)
		x.lengths.remove(term, s.slot)
	}
	for _, term := range s.added {
		x.postings.Add(term, s.slot)
		x.lengths.add(term, s.slot)
	}
	if s.present {
		x.present.Add(s.slot)
	} else {
		x.present.Remove(s.slot)
	}
}

// Describe returns the slots in use and the terms of all ready indexes as text, so that tests can
// compare them.
func (xs *Indexes) Describe() string {
	xs.RLock()
	defer xs.RUnlock()
	text := fmt.Sprintf("in use %v\n", xs.live.ToArray())
	for _, x := range xs.indexes {
		if !x.ready {
			continue
		}
		terms := map[string][]uint32{}
		x.postings.Ascend("", "", func(term string, slots postings.Slots) bool {
			terms[term] = slots.AppendTo(nil)
			return true
		})
		text += fmt.Sprintf("%s: values in %v, terms %v\n", x.spec.Name, x.present.ToArray(), terms)
	}
	return text
}
