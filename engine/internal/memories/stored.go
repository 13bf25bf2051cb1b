package memories

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/shard"
)

// storedMemory is an existing memory that the write may change.
type storedMemory struct {
	api.Memory
	expires, expired int64 // the expiry time after the write, and the expiry time before the write
	successor        *api.PointID
	refreshed        bool
	pinned           bool // by this write
	keptEnd          bool // see originalEndKey
}

// storedMemory returns a stored memory with the changes of this write so far, or nil if it was
// deleted or has expired.
func (w *Write) storedMemory(ctx context.Context, id api.PointID) (*storedMemory, error) {
	err := w.load(ctx, id)
	return w.stored[id], err
}

// loadNamed loads the stored memories that the decisions will most likely need. That saves a call
// to a distributed shard for each of them.
func (w *Write) loadNamed(ctx context.Context) error {
	var ids []api.PointID
	for i := range w.items {
		if item := &w.items[i]; item.memory.Supersedes != nil {
			ids = append(ids, *item.memory.Supersedes)
		} else if len(item.duplicates) > 0 {
			ids = append(ids, item.duplicates[0].ID)
		}
	}
	return w.load(ctx, ids...)
}

// load adds memories to w.stored, unless it has them already.
func (w *Write) load(ctx context.Context, ids ...api.PointID) error {
	if ids = slices.DeleteFunc(ids, func(id api.PointID) bool { return w.stored[id] != nil }); len(ids) == 0 {
		return nil
	}
	shards := w.of.reader.Of(w.Collection)
	r := shards.Request(nil)
	r.Now = w.now
	return shards.Each(ctx, r, ids, api.Selection{Payload: true}, func(p shard.Point) error {
		record, err := p.Selected(ctx, r)
		s := &storedMemory{expires: record.Expires, expired: record.Expires, Memory: memoryOf(p.Payload)}
		if of, err := api.ParseMemory(p.Payload); err == nil {
			s.Kind, s.Metadata, s.Supersedes, s.SupersededBy = of.Kind, of.Metadata, of.Supersedes, of.SupersededBy
			s.Role, s.Speaker = of.Role, of.Speaker
			s.keptEnd = of.SupersededBy != nil && statementOf(p.Payload, true).ValidTo != 0
		}
		w.stored[p.ID] = s
		return err
	})
}
