package shard

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"slices"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/storage"
)

// matches returns the slots of the shard whose points pass the filter. The result is exact, and its
// count is known before the search is planned. It includes every change that was acknowledged
// before the call. If an update is being applied, the result includes all of it or nothing. If
// settled is true, the caller holds a lock that prevents writes.
func (s *Shard) matches(ctx context.Context, m *schema.Filter, settled bool) (*payloadindex.Matches, error) {
	found, _, err := s.narrow(ctx, m, settled, sieve{})
	return found, err
}

// narrow does the same as matches, unless sifting is much cheaper. Then it returns a doubt, and the
// slots that may match.
func (s *Shard) narrow(ctx context.Context, m *schema.Filter, settled bool,
	plan sieve) (*payloadindex.Matches, *doubt, error) {
	found, d, err := s.tryNarrow(ctx, m, settled, plan)
	if !errors.Is(err, errChanged) {
		return found, d, err
	}
	s.applying.RLock()
	defer s.applying.RUnlock()
	return s.tryNarrow(admission.Locked(ctx), m, true, plan)
}

// tryNarrow does the work of narrow. It returns errChanged if points moved while it ran.
func (s *Shard) tryNarrow(ctx context.Context, m *schema.Filter, settled bool,
	plan sieve) (found *payloadindex.Matches, _ *doubt, err error) {
	if m == nil {
		return nil, nil, nil
	}
	if m.IDs != nil {
		found, err = s.matchesAmong(ctx, m, settled)
		return found, nil, err
	}
	key, err := cacheKey(m)
	if err != nil {
		return nil, nil, err
	}
	// Read asOf before any data. The result may lack changes that are applied after this line.
	// Users of the result recognize them by their log index, which is above asOf, and check their
	// slots again.
	asOf := s.through.Load()
	old, changed, cached := s.filters.Get(key)
	if cached && len(changed) == 0 {
		return old, nil, nil
	}
	var b payloadindex.Bounds
	if !cached || len(changed) > refreshedMax {
		if b, err = s.bounds(m.Question(), settled); err != nil {
			return nil, nil, err
		}
	}
	costly := false
	switch {
	case cached && (len(changed) <= refreshedMax || len(changed) <= b.Unsure() || b.Scan()):
		found, err = s.refresh(m, old, changed, asOf, settled)
	case s.sifts(key, &b, plan, settled):
		if b.Possible() < b.Live {
			found = payloadindex.NewMatches(b.Maybe, asOf)
		}
		return found, &doubt{Bounds: b, asOf: asOf}, nil
	default:
		found, costly, err = s.resolve(ctx, m, b, asOf, settled)
	}
	if err != nil {
		return nil, nil, err
	}
	s.filters.Put(key, found, costly)
	return found, nil, nil
}

// resolve turns the bounds of a filter into its matches. costly says that it has tested payloads.
func (s *Shard) resolve(ctx context.Context, m *schema.Filter, b payloadindex.Bounds, asOf uint64,
	settled bool) (found *payloadindex.Matches, costly bool, err error) {
	b, err = s.refine(ctx, m, b, asOf, settled)
	if err != nil {
		return nil, false, err
	}

	if b.Scan() {
		found, err = s.evaluate(ctx, m, asOf)
		return found, true, err
	}
	costly = b.Unsure() > 0
	found, err = s.decide(ctx, m, &b, asOf, settled)
	return found, costly, err
}

// keyBytesMax is the size from which the cache keeps only the hash of a filter.
const keyBytesMax = 1 << 10

// cacheKey returns the key of a filter in the cache. It includes the schema, because the same
// filter can match other points after a change of the schema.
func cacheKey(m *schema.Filter) (string, error) {
	source, err := json.Marshal(m.Source())
	if len(source) > keyBytesMax {
		hash := sha256.Sum256(source)
		source = hash[:]
	}
	return string(source) + m.Schema, err
}

// sifts reports whether a search should test only its candidates. A filter that searches use again
// and again is evaluated in the end, because cached matches make each search cheaper. Writers must
// not wait for that.
func (s *Shard) sifts(key string, b *payloadindex.Bounds, plan sieve, settled bool) bool {
	if plan.tests == 0 || siftShare*plan.cost > b.Cost() {
		return false
	}
	return settled || !s.filters.Spend(key, plan.tests*payloadindex.ReadCost, b.Cost())
}

// bounds asks the payload indexes about a filter.
func (s *Shard) bounds(q payloadindex.Question, settled bool) (payloadindex.Bounds, error) {
	q.ByID = s.slotsByID
	if !settled && payloadindex.TestsIDs(q.Filter) {
		s.applying.RLock()
		defer s.applying.RUnlock()
	}
	return s.Fields.Evaluate(q)
}

// Up to lookedUpAtLeast ids are looked up in storage, even if testing all slots may be faster,
// because lookups need no lock.
const lookedUpAtLeast = 128

// matchesAmong evaluates a filter that lists the only ids that can match.
func (s *Shard) matchesAmong(ctx context.Context, m *schema.Filter, settled bool) (*payloadindex.Matches, error) {
	asOf := s.through.Load()
	if len(m.IDs) > max(lookedUpAtLeast, s.Size()/idLookupCost) {
		b, err := s.bounds(m.Question(), settled)
		if err != nil {
			return nil, err
		}
		return s.decide(ctx, m, &b, asOf, settled)
	}
	slots, ahead := roaring.New(), false
	var read admission.Steps
	for _, id := range m.IDs {
		if err := read.Next(ctx); err != nil {
			return nil, err
		}
		row, ok, err := s.Store.Point(s.ID, id)
		if err != nil {
			return nil, err
		}
		if !ok {
			continue
		}
		holds, err := m.Matches(id, row)
		if err != nil {
			return nil, err
		}
		if holds {
			slots.Add(row.Slot)
			ahead = ahead || s.ahead(row.Slot, asOf)
		}
	}
	found := payloadindex.NewMatches(slots, asOf)
	found.Ahead = ahead
	return found, nil
}

// ahead reports whether a slot that was just read from storage comes from a batch that is still
// being applied. Its point may be in another slot in the indexes. asOf is the value of the field
// through before the read.
func (s *Shard) ahead(slot uint32, asOf uint64) bool {
	if !s.moving.Load() {
		return false
	}
	p, ok := s.slots.get(slot)
	return !ok || p.version > asOf
}

// If at most refreshedMax slots have changed since a filter was evaluated, the payload of each is
// checked. If more have changed, the payload indexes evaluate the whole filter if that leaves
// fewer payloads to read.
const refreshedMax = 16

// decide reads the payloads of those points that the bounds leave open, and adds the matching ones
// to b.Sure. b.Maybe must not be nil.
//
// Payload indexes, vector index and slots change together. So if the payload indexes alone decide a
// filter, its matches agree with what the following search sees. If payloads must be read, points
// may move to other slots in the meantime. The result may then be errChanged.
func (s *Shard) decide(ctx context.Context, m *schema.Filter, b *payloadindex.Bounds, asOf uint64,
	settled bool) (*payloadindex.Matches, error) {
	if b.Unsure() == 0 {
		return payloadindex.NewMatches(b.Sure, asOf), nil
	}
	var read admission.Steps
	for _, slot := range roaring.AndNot(b.Maybe, b.Sure).ToArray() {
		if err := read.Next(ctx); err != nil {
			return nil, err
		}
		holds, err := s.slotMatches(m, slot, asOf, settled)
		if err != nil {
			return nil, err
		}
		if holds {
			b.Sure.Add(slot)
		}
	}
	return payloadindex.NewMatches(b.Sure, asOf), nil
}

// evaluate tests the filter on all points.
func (s *Shard) evaluate(ctx context.Context, m *schema.Filter, asOf uint64) (*payloadindex.Matches, error) {
	var slots index.Bitset
	ahead := false
	err := scanMatching(ctx, s.Store.Reader, s, beforeAll, nil, m,
		func(_ api.PointID, row storage.PointRow) (bool, error) {
			slots = slots.Set(row.Slot)
			ahead = ahead || s.ahead(row.Slot, asOf)
			return true, nil
		})
	found := payloadindex.MatchesOf(slots, asOf)
	found.Ahead = ahead
	return found, err
}

// refresh updates old matches by checking the slots that changed.
func (s *Shard) refresh(m *schema.Filter, old *payloadindex.Matches, changed []uint32, asOf uint64,
	settled bool) (*payloadindex.Matches, error) {
	var added, removed []uint32
	slices.Sort(changed)
	for _, slot := range slices.Compact(changed) {
		holds, err := s.slotMatches(m, slot, asOf, settled)
		if err != nil {
			return nil, err
		}
		if holds {
			added = append(added, slot)
		} else {
			removed = append(removed, slot)
		}
	}
	return old.Changed(added, removed, asOf), nil
}

// slotMatches reports whether the point in a slot passes the filter. While a point moves, its old
// slot is already empty, or storage already has the point in another slot. The new slot is not
// known yet. Leaving out both slots would lose the point, so slotMatches returns errChanged.
func (s *Shard) slotMatches(m *schema.Filter, slot uint32, asOf uint64, settled bool) (bool, error) {
	p, ok := s.slots.get(slot)
	if !ok {
		if !settled && (s.moving.Load() || s.through.Load() != asOf) {
			return false, errChanged
		}
		return false, nil
	}
	row, ok, err := s.Store.Point(s.ID, p.id)
	if err != nil {
		return false, err
	}
	if !ok || row.Slot != slot {
		if !settled {
			return false, errChanged
		}
		return false, nil
	}
	return m.Matches(p.id, row)
}
