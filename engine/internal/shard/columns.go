package shard

import (
	"context"
	"slices"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/storage"
)

// A search by text cannot sift (see sift.go), because it weighs each word by its rarity among all
// matches. So a shard that gets such searches keeps payloadindex.Columns for the conditions that no
// index decides. Then only the first filter on a path reads all payloads.

// columnSlotsMin is the least number of undecided slots for which a filter uses columns.
const columnSlotsMin = 64

// refine narrows the bounds of a filter by columns. asOf is the value of the field through before
// the bounds were computed. It may return errChanged, like decide.
func (s *Shard) refine(ctx context.Context, m *schema.Filter, b payloadindex.Bounds, asOf uint64,
	settled bool) (payloadindex.Bounds, error) {
	memoryIsShort := s.Indexing.Budget.IndexingPaused()
	if !s.UsesTexts() || b.Unsure() < columnSlotsMin || memoryIsShort {
		return b, nil
	}
	q := m.Question()
	tests, err := s.columns.Tests(q, s.Columns)
	if len(tests) == 0 || err != nil {
		return b, err
	}

	unsure := s.Fields.UnsureSlots(&b)
	if err := s.fillColumns(ctx, tests, unsure, asOf); err != nil {
		return b, err
	}

	q.Verdicts = make(map[*api.Condition]payloadindex.Verdict, len(tests))
	for _, t := range tests {
		q.Verdicts[t.Condition], err = t.Judge(ctx, unsure)
		if err != nil {
			return b, err
		}
	}
	refined, err := s.bounds(q, settled)
	if err != nil {
		return b, err
	}

	switch {
	case settled || s.through.Load() == asOf:
		return refined, nil
	case refined.Scan(): // another attempt would scan as well, but while writers wait
		return b, nil
	}
	return b, errChanged
}

// fillColumns reads the payloads of the slots in a set that the columns of some tests lack. It
// skips points that have changed after asOf, so it needs no lock.
func (s *Shard) fillColumns(ctx context.Context, tests []payloadindex.Test, slots *roaring.Bitmap, asOf uint64) error {
	var columns []*payloadindex.Column
	lacking := roaring.New()
	for _, t := range tests {
		missing := t.Column.Lacking(slots)
		if !missing.IsEmpty() && !slices.Contains(columns, t.Column) {
			columns = append(columns, t.Column)
			lacking.Or(missing)
		}
	}
	if lacking.IsEmpty() {
		return nil
	}
	s.Columns.MakeRoom(tests)

	learn := func(id api.PointID, row storage.PointRow) (more bool, err error) {
		current := func() bool {
			p, ok := s.slots.get(row.Slot)
			return ok && p.id == id && p.version <= asOf
		}
		for _, c := range columns {
			if err := c.Learn(row.Slot, row.Payload, current); err != nil {
				return false, err
			}
		}
		return true, nil
	}
	if int(lacking.GetCardinality())*payloadindex.ReadCost > s.Size() {
		return scanMatching(ctx, s.Store.Reader, s, beforeAll, nil, nil, learn)
	}

	var read admission.Steps
	for _, id := range s.IDsIn(lacking.ToArray()) {
		if err := read.Next(ctx); err != nil {
			return err
		}
		row, ok, err := s.Store.Point(s.ID, id)
		if err != nil {
			return err
		}
		if !ok {
			continue
		}
		if _, err := learn(id, row); err != nil {
			return err
		}
	}
	return nil
}
