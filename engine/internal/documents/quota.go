package documents

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"slices"

	"github.com/vectord/vectord/api"
)

// Change says how a write changes the points of one document.
type Change struct {
	Added    api.TenantUsage // the new points, and the bytes of their payloads
	Replaced []api.PointID   // the points whose room the new ones may take
}

// checkQuota passes the changes of all documents to w.CheckQuota. left has the missing passages.
//
// A new revision may take the room of the old one only if no interrupted write has left passages
// behind. Otherwise a client could interrupt its writes to add one revision after the other.
func (w *Write) checkQuota(ctx context.Context, left []missing) error {
	if w.CheckQuota == nil {
		return nil
	}

	added, err := w.addedBy(left)
	if err != nil {
		return err
	}

	current, count := map[*document][]api.PointID{}, 0
	for _, d := range w.documents {
		current[d] = w.replacedPassages(d)
		count += len(current[d])
	}
	if interrupted := count < len(w.obsolete); interrupted {
		clear(current)
	}

	changes := make([]Change, len(w.documents))
	for i, d := range w.documents {
		changes[i].Added = added[d]
		if d.before != nil {
			changes[i].Replaced = slices.Concat(d.before.ids, current[d])
		}
	}
	return w.CheckQuota(ctx, changes)
}

// addedBy returns the size of each document's head and missing passages.
func (w *Write) addedBy(left []missing) (map[*document]api.TenantUsage, error) {
	added := map[*document]api.TenantUsage{}
	add := func(d *document, object []byte) {
		stamped, _ := w.Collection.Stamp(object) // the write reports the error
		added[d] = added[d].Plus(api.TenantUsage{Points: 1, Bytes: int64(len(stamped))})
	}

	for _, m := range left {
		object, err := m.payload(hashOf([]byte(m.of.passages[m.index].Text)))
		if err != nil {
			return nil, err
		}
		add(m.of, object)
	}

	for _, d := range w.documents {
		h := d.head
		h.Write, h.Updated = rand.Text(), 1 // as long as the values that Finish sets
		if d.before != nil {
			h.Updated = d.before.Updated
		}

		object, err := json.Marshal(h)
		if err != nil {
			return nil, err
		}
		add(d, object)
	}
	return added, nil
}

// replacedPassages returns the passages of a document's current revision that the write deletes.
func (w *Write) replacedPassages(d *document) (ids []api.PointID) {
	if d.before == nil {
		return nil
	}

	for i := range min(d.before.Passages, api.MaxDocumentPassages) {
		if id := w.passageID(d.before.Revision, i+1); w.obsolete[id] {
			ids = append(ids, id)
		}
	}
	return ids
}
