package shard

import (
	"context"
	"errors"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/storage"
)

// Pending is a write by filter that takes effect at its place in the log, but reaches the points
// later. It is immutable.
//
// Invariant: a point whose version is above Index has got the write, or was created after it. To
// keep this true, a Writer applies all pending writes to a point before it does anything else with
// the point. So each point gets all writes in the order of the log.
type Pending struct {
	Index uint64 // of the entry that accepted the write
	Time  int64  // of this entry
	// Shards has the shards of the write's shard key; nil: it is for all shards of its collection.
	Shards []uint32
	edit
}

// Effect says that a pending write has matched a point.
type Effect struct {
	Write   uint64 // Pending.Index
	Refusal error  // nil if the point was changed
}

// NewPending compiles an operation with a filter. It needs the collection's schema as of the
// entry, because payload indexes determine how filters compare values.
func NewPending(op *api.Operation, of *schema.Schema, index uint64, time int64) (p *Pending, refusal error) {
	p = &Pending{Index: index, Time: time, edit: edit{op: op}}
	if p.filter, refusal = of.CompileFilter(op.Filter); refusal != nil {
		return nil, refusal
	}
	return p, p.parse(of)
}

// Kind returns the kind of the write's operation.
func (p *Pending) Kind() api.OperationKind { return p.op.Kind }

// reaches reports whether the write is for the points of a shard.
func (p *Pending) reaches(shard uint32) bool {
	return p.Shards == nil || slices.Contains(p.Shards, shard)
}

// selects reports whether the write has yet to change a point with this row and version.
func (p *Pending) selects(id api.PointID, row storage.PointRow, version uint64) (bool, error) {
	if !p.follows(row, version) {
		return false, nil
	}

	holds, _, err := p.filter.Measure(id, row)
	if errors.Is(err, payload.ErrTooMuchWork) {
		return false, nil // as in catchUp
	}
	return holds, err
}

// follows reports whether the write has yet to test a point with this row and version.
func (p *Pending) follows(row storage.PointRow, version uint64) bool {
	return version <= p.Index && !Gone(row, LiveAt(p.Kind(), p.Time))
}

// catchUp applies the pending writes to a point, and returns its new row. If a write would make the
// point too large, or cannot test it, the point stays without this write.
func (w *Writer) catchUp(id api.PointID, row storage.PointRow) (_ storage.PointRow, exists bool, err error) {
	s := w.changes.shard
	slot, _, err := w.batch.Slot(s.ID, row.Slot)
	if err != nil {
		return row, false, err
	}
	for _, p := range w.Pending {
		if !p.reaches(s.ID) || !p.follows(row, slot.Version) {
			continue
		}
		selected, refusal, err := w.matches(p.filter, id, row)
		if err != nil {
			return row, false, err
		}
		if refusal != nil {
			w.Effects = append(w.Effects, Effect{p.Index, refusal})
		}
		if !selected {
			continue
		}

		before := w.mark()
		refusal, err = w.change(&p.edit, id, row)
		if err != nil {
			return row, false, err
		}
		if refusal != nil {
			w.undo(before)
		}
		w.Deleted = before.deleted
		if !Gone(row, p.Time) {
			w.Effects = append(w.Effects, Effect{p.Index, refusal})
		}
		if row, exists, err = w.batch.Point(s.ID, id); err != nil || !exists {
			return row, false, err
		}
	}
	return row, true, nil
}

// CatchUp applies the pending writes to points. It returns how many of the ids fit in the command.
func (w *Writer) CatchUp(ids []api.PointID) (done int, err error) {
	for i, id := range ids {
		if i > 0 && w.exceeds(w.all.begun, w.Limit) {
			return i, nil
		}
		if _, _, _, err := w.point(id); err != nil {
			return 0, err
		}
	}
	return len(ids), nil
}

// Finished returns the edit that does to the points of a shard what the pending writes have yet to
// do. It is catchUp for a read-only state, such as a backup.
func Finished(pending []*Pending, of *schema.Schema, shard uint32) storage.PointEdit {
	w := &Writer{schema: of, Limit: api.MaxCommandBytes, TermsMax: payloadindex.TermsMax}
	return func(id api.PointID, row storage.PointRow, version uint64) (_ storage.PointRow, keep bool, err error) {
		for _, p := range pending {
			if !p.reaches(shard) {
				continue
			}
			selected, err := p.selects(id, row, version)
			if err != nil || selected && p.Kind() == api.OpDelete {
				return row, false, err
			}
			if !selected {
				continue
			}
			if row, err = w.rowAfter(&p.edit, row); err != nil {
				return row, false, err
			}
		}
		return row, true, nil
	}
}

// rowAfter returns the row that the method change would give a point, for an edit that keeps the
// point. It returns the row unchanged if change would refuse the edit.
func (w *Writer) rowAfter(e *edit, old storage.PointRow) (storage.PointRow, error) {
	row, change := old, w.schema.Change
	var removed []uint16
	switch e.op.Kind {
	case api.OpSetExpiry:
		row.Expires = e.op.Expires
	case api.OpDeleteVectors:
		if removed = e.numbers; change != nil && slices.Contains(removed, change.From.Number) {
			removed = append(slices.Clip(removed), change.To.Number)
		}
	default:
		object, fits, err := w.edited(e, old.Payload)
		if err != nil || !fits {
			return old, err
		}
		row.Payload = object
		if _, err := w.schema.Fields.AppendSteps(nil, nil, &row, w.TermsMax); errors.Is(err, payloadindex.ErrTooManyTerms) {
			return old, nil
		} else if err != nil {
			return old, err
		}
		if w.outdated(row, old.Payload) {
			removed = []uint16{change.To.Number}
		}
	}
	row.Vectors = slices.DeleteFunc(slices.Clone(old.Vectors), func(n uint16) bool { return slices.Contains(removed, n) })
	return row, nil
}

// Selected returns the slots of the points that a pending write has yet to change. It misses points
// that will only match after an earlier pending write has changed them.
func (s *Shard) Selected(ctx context.Context, p *Pending) (slots []uint32, err error) {
	found, err := s.matches(ctx, p.filter, false)
	if errors.Is(err, payload.ErrTooMuchWork) { // Apply tests all points then, and reports those that it skips
		found, err = nil, nil
	}
	if err != nil {
		return nil, err
	}
	allow := found.AsFilter().Allow()
	for slot := range s.slots.limit() {
		if allow != nil && !allow(slot) {
			continue
		}
		// A slot that is empty for a moment is being changed, so its point has got the write.
		if in, ok := s.slots.words(slot); ok && in.version() <= p.Index {
			slots = append(slots, slot)
		}
	}
	return slots, nil
}

// IDsIn returns the ids of the points in the slots, in ascending order. It skips empty slots.
func (s *Shard) IDsIn(slots []uint32) []api.PointID {
	ids := make([]api.PointID, 0, len(slots))
	for _, slot := range slots {
		if in, ok := s.slots.words(slot); ok {
			ids = append(ids, in.id())
		}
	}
	slices.SortFunc(ids, api.PointID.Compare)
	return ids
}

// WillDelete reports whether one of the pending writes will delete a point with this row.
func (s *Shard) WillDelete(pending []*Pending, id api.PointID, row storage.PointRow) bool {
	return slices.ContainsFunc(pending, func(p *Pending) bool {
		in, _ := s.slots.words(row.Slot)
		selected, _ := p.selects(id, row, in.version()) // Apply reports a damaged payload
		return selected && p.Kind() == api.OpDelete
	})
}
