package shard

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/storage"
)

// EachMatching calls fn for the matching points of a shard, ordered by id, until fn returns false.
// It skips points that have expired at the given time. Everything is read from one snapshot, which
// is also passed to fn. limit is the number of points after which fn will probably stop. If the
// filter or the payload indexes show that only few points can match, it reads only these. Otherwise
// it scans all points.
func (s *Shard) EachMatching(ctx context.Context, now int64, from *api.PointID,
	limit int, filter *schema.Filter, fn func(*storage.Snapshot, api.PointID, storage.PointRow) (bool, error)) error {
	ids, snapshot, ok := s.idsByIndex(from, limit, filter)
	defer snapshot.Close()
	if !ok {
		return scanMatching(ctx, snapshot.Reader, s, now, from, filter,
			func(id api.PointID, row storage.PointRow) (bool, error) {
				return fn(snapshot, id, row)
			})
	}
	var read admission.Steps
	for _, id := range ids {
		if err := read.Next(ctx); err != nil {
			return err
		}
		row, ok, err := snapshot.Point(s.ID, id)
		if err != nil {
			return err
		}
		if !ok && filter.IDs != nil {
			continue
		}
		if !ok {
			return fmt.Errorf("point %s has a slot and no row", id)
		}
		if holds, err := filter.Matches(id, row); err != nil {
			return err
		} else if !holds || Gone(row, now) {
			continue
		}
		if more, err := fn(snapshot, id, row); err != nil || !more {
			return err
		}
	}
	return nil
}

// idsByIndex returns the ids of all points that may match, in ascending order. If from is not nil,
// it leaves out lower ids. The list is complete for the returned snapshot. ok is false if neither
// the filter nor the payload indexes provide such a list, or if a scan of all points is probably
// faster. The snapshot is valid even if ok is false.
func (s *Shard) idsByIndex(from *api.PointID, limit int,
	filter *schema.Filter) (ids []api.PointID, snapshot *storage.Snapshot, ok bool) {
	if filter == nil {
		return nil, s.Store.NewSnapshot(), false
	}
	if filter.IDs != nil && payloadindex.ReadCost*min(len(filter.IDs), limit) < int(s.Points.Load()) {
		for _, id := range filter.IDs {
			if from == nil || id.Compare(*from) >= 0 {
				ids = append(ids, id)
			}
		}
		slices.SortFunc(ids, api.PointID.Compare)
		return slices.Compact(ids), s.Store.NewSnapshot(), true
	}
	s.applying.RLock() // so that memory and storage show the same state
	defer s.applying.RUnlock()
	snapshot = s.Store.NewSnapshot()
	q := filter.Question()
	q.ByID = func(c *api.Condition, among *roaring.Bitmap, negated bool) (*roaring.Bitmap, error) {
		// A scan soon has its points if the condition only excludes some, or if the slice is large.
		excludesSome := negated && among.GetCardinality() > uint64(limit)
		if excludesSome || c.Slice != nil && float64(c.Slice.Total)*float64(limit)*idsPerRow < float64(among.GetCardinality()) {
			return nil, nil
		}
		return s.slotsByID(c, among, negated)
	}
	b, err := s.Fields.Evaluate(q)
	possible := b.Possible()
	if err != nil || possible == b.Live { // a scan reports the rows that it cannot read
		return nil, snapshot, false
	}
	// The unit of both costs is the time in which a scan reads one row. An indexed read takes and
	// sorts ids, and then reads single rows.
	indexed := possible/idsPerRow + payloadindex.ReadCost*min(possible, limit)
	scanned := b.Live
	if possible > limit {
		scanned = int(float64(b.Live) * float64(limit) / float64(possible))
	}
	if indexed > scanned {
		return nil, snapshot, false
	}
	ids = make([]api.PointID, 0, possible)
	for _, slot := range b.Maybe.ToArray() {
		if p, ok := s.slots.get(slot); ok && (from == nil || p.id.Compare(*from) >= 0) {
			ids = append(ids, p.id)
		}
	}
	slices.SortFunc(ids, api.PointID.Compare)
	return ids, snapshot, true
}

// idsPerRow is how many ids can be taken from slots and sorted while a scan reads one row.
const idsPerRow = 8

// scanMatching calls fn for the matching points of a shard that have not expired at the given time,
// ordered by id, until fn returns false.
func scanMatching(ctx context.Context, r storage.Reader, s *Shard, now int64, from *api.PointID, filter *schema.Filter,
	fn func(api.PointID, storage.PointRow) (bool, error)) error {
	var read admission.Steps
	return r.ScanPoints(s.ID, from, func(id api.PointID, row storage.PointRow) (bool, error) {
		if err := read.Next(ctx); err != nil {
			return false, err
		}
		if holds, err := filter.Matches(id, row); err != nil || !holds || Gone(row, now) {
			return true, err
		}
		return fn(id, row)
	})
}

// settled calls fn with the matching slots, or with nil if all slots match. Expired points do not
// match. Apply cannot change the shard while fn runs, so the matches, payload indexes, slots and
// storage all show the same state.
func (s *Shard) settled(ctx context.Context, filter *schema.Filter, now int64,
	fn func(found *payloadindex.Matches) error) error {
	// Evaluate the filter once before taking the lock. The cached result leaves little to do while
	// writes wait.
	if _, err := s.matches(ctx, filter, false); err != nil {
		return err
	}
	s.applying.RLock()
	defer s.applying.RUnlock()
	found, err := s.matches(admission.Locked(ctx), filter, true)
	if err != nil {
		return err
	}
	if expired := s.expiry.expired(now, math.MaxInt); len(expired) > 0 {
		found = s.without(found, expired)
	}
	return fn(found)
}

// payloadIn returns the payload of the point in a slot, or nil if there is none.
func (s *Shard) payloadIn(slot uint32) ([]byte, error) {
	p, ok := s.slots.get(slot)
	if !ok {
		return nil, nil
	}
	row, _, err := s.Store.Point(s.ID, p.id)
	return row.Payload, err
}

// EachVector calls fn for each point of a shard that passes the filter and has the vector that the
// query compares, until fn returns false.
func (s *Shard) EachVector(ctx context.Context, q *Search, filter *schema.Filter,
	fn func(api.PointID, storage.PointRow, *api.Vector) bool) error {
	return s.EachMatching(ctx, q.Now, nil, math.MaxInt, filter,
		func(snapshot *storage.Snapshot, id api.PointID, row storage.PointRow) (bool, error) {
			if !slices.Contains(row.Vectors, q.Spec.Number) {
				return true, nil
			}
			v, ok, err := q.Spec.Read(snapshot.Reader, s.ID, row.Slot)
			if err != nil || !ok {
				return err == nil, err
			}
			v.Values = q.Spec.Compared(v.Values)
			return fn(id, row, &v), nil
		})
}
