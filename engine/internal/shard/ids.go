package shard

import (
	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/api"
)

// idLookupCost is how many slots can be tested by their ids while storage looks one id up.
const idLookupCost = 256

// slotsByID implements payloadindex.Question.ByID. The caller holds s.applying, so that the table
// of slots, storage and the payload indexes show the same state.
func (s *Shard) slotsByID(c *api.Condition, among *roaring.Bitmap, _ bool) (*roaring.Bitmap, error) {
	if part := c.Slice; part != nil {
		return s.slotsWhere(among, func(id api.PointID) bool {
			return id.Hash()%uint64(part.Total) == uint64(part.Index)
		}), nil
	}
	ids := *c.HasID
	if idLookupCost*len(ids) >= int(among.GetCardinality()) {
		listed := make(map[api.PointID]bool, len(ids))
		for _, id := range ids {
			listed[id] = true
		}
		return s.slotsWhere(among, func(id api.PointID) bool { return listed[id] }), nil
	}
	slots := roaring.New()
	for _, id := range ids {
		row, ok, err := s.Store.Point(s.ID, id)
		if err != nil {
			return nil, err
		}
		if ok {
			slots.Add(row.Slot)
		}
	}
	return slots, nil
}

// slotsWhere returns the slots of a set whose ids pass a test.
func (s *Shard) slotsWhere(among *roaring.Bitmap, holds func(api.PointID) bool) *roaring.Bitmap {
	const batch = 256
	slots, some := roaring.New(), make([]uint32, batch)
	for each := among.ManyIterator(); ; {
		n := each.NextMany(some)
		if n == 0 {
			return slots
		}
		passed := some[:0]
		for _, slot := range some[:n] {
			if in, ok := s.slots.words(slot); ok && holds(in.id()) {
				passed = append(passed, slot)
			}
		}
		slots.AddMany(passed)
	}
}
