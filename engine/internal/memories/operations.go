package memories

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/payload"
)

// operations returns the operations that carry out the decisions.
func (w *Write) operations() ([]api.Operation, error) {
	upsert := api.Operation{Kind: api.OpUpsert}
	for i := range w.items {
		item := &w.items[i]
		if !item.written {
			continue
		}
		var err error
		if item.point.Payload, err = json.Marshal(withPassages{&item.memory, item.passages}); err != nil {
			return nil, err
		}
		item.point.Expires = item.memory.Expires
		if err := payload.Check("payload of memory "+item.point.ID.String(), item.point.Payload); err != nil {
			return nil, err
		}
		if err := w.checkStamp(item); err != nil {
			return nil, err
		}
		upsert.Points = append(upsert.Points, item.point)
	}
	var ops []api.Operation
	if len(upsert.Points) > 0 {
		ops = append(ops, upsert)
	}
	ids := make([]api.PointID, 0, len(w.stored))
	for id, s := range w.stored {
		if s.refreshed || s.pinned || s.expires != s.expired || s.successor != nil {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, api.PointID.Compare)
	for _, id := range ids {
		marks, err := w.marks(id, w.stored[id])
		if err != nil {
			return nil, err
		}
		ops = append(ops, marks...)
	}
	return ops, nil
}

// checkStamp refuses a memory whose scope would change because the tenant field is a part of it.
// A search in the given scope would not find it.
func (w *Write) checkStamp(item *memoryItem) error {
	if !w.Collection.Shared() {
		return nil
	}
	stamped, err := w.Collection.Stamp(item.point.Payload)
	if err == nil && memoryOf(stamped).Scope != item.memory.Scope {
		err = api.Errorf(api.KindInvalid, "scope: a part of it is the tenant field of `%s`, so give %q there", w.Collection.Name, w.Collection.Tenant)
	}
	return err
}

// marks returns the operations that update a stored memory.
func (w *Write) marks(id api.PointID, s *storedMemory) (ops []api.Operation, err error) {
	set := struct {
		*memoryUse
		Importance   *float64      `json:"importance,omitempty"`
		Pinned       bool          `json:"pinned,omitempty"`
		SupersededBy *api.PointID  `json:"superseded_by,omitempty"`
		ValidTo      *api.Datetime `json:"valid_to,omitempty"`
		OriginalEnd  api.Datetime  `json:"_original_valid_to,omitzero"` // see originalEndKey
	}{Pinned: s.pinned, SupersededBy: s.successor}
	if s.refreshed {
		set.memoryUse, set.Importance = &memoryUse{s.Uses, s.LastUsed}, s.Importance
	}
	if s.successor != nil {
		until := w.validFrom(*s.successor)
		if s.ValidTo != 0 {
			until = min(until, s.ValidTo)
		}
		set.ValidTo = &until
		switch {
		case !w.keyed || !w.skips():
		case s.SupersededBy == nil:
			set.OriginalEnd = s.ValidTo
		case *s.SupersededBy != *s.successor:
			set.OriginalEnd = -1 // any time in the past: an earlier correction has hidden it from dedup
		}
	}
	op := api.Operation{Kind: api.OpSetPayload, IDs: []api.PointID{id}, Filter: AnyMemory()}
	if op.Payload, err = json.Marshal(set); err != nil {
		return nil, err
	}
	ops = append(ops, op)
	if s.expires != s.expired {
		ops = append(ops, api.Operation{Kind: api.OpSetExpiry, IDs: op.IDs, Filter: op.Filter, Expires: s.expires})
	}
	return ops, nil
}

func (w *Write) validFrom(id api.PointID) api.Datetime {
	for i := range w.items {
		if w.items[i].point.ID == id {
			return w.items[i].memory.ValidFrom
		}
	}
	panic(fmt.Sprintf("memory %s supersedes another and is none of the write", id))
}

// decisions returns a hash of the decisions behind some of the operations that decide has returned:
// which memories they write or mark, and what supersedes what. Times and counts of uses do not
// matter, so a repeated request gets the same hash unless it decides otherwise.
func (w *Write) decisions(ops []api.Operation) [16]byte {
	var b []byte
	pair := func(role byte, id api.PointID, other *api.PointID) {
		b = id.AppendBinary(append(b, role))
		if other != nil {
			b = other.AppendBinary(b)
		}
	}
	supersedes := map[api.PointID]*api.PointID{}
	for i := range w.items {
		supersedes[w.items[i].point.ID] = w.items[i].memory.Supersedes
	}
	for _, op := range ops {
		for i := range op.Points {
			pair('w', op.Points[i].ID, supersedes[op.Points[i].ID])
		}
		if op.Kind == api.OpSetPayload { // each marked memory has one such operation
			pair('m', op.IDs[0], w.stored[op.IDs[0]].successor)
		}
	}
	return xxh3.Hash128(b).Bytes()
}
