package memories

import (
	"context"
	"fmt"
	"strings"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/shard"
)

// storedMemory is a memory that a write has read, with the changes that the write makes to it.
type storedMemory struct {
	api.Memory        // as it was read, with its id and its expiry, but without its text
	digest     uint32 // see digestOf
	bytes      int    // the size of its payload

	changed   api.Memory   // a copy, in which the write changes the uses, the lifetime and ValidTo
	successor *api.PointID // the memory by which the write supersedes this one, or nil
	overtaken bool         // that successor belongs to another request, see Write.supersede
}

// digestOf returns a short hash of what a memory says, and about whom.
func digestOf(scope api.MemoryScope, text string) uint32 {
	seed := xxh3.Hash(fmt.Appendf(nil, "%q", scope))
	return uint32(xxh3.HashStringSeed(strings.TrimSpace(text), seed))
}

// resetStored empties the cache w.stored, and reads the clock.
func (w *Write) resetStored() {
	w.now = w.of.reader.Now()
	w.stored = map[api.PointID]*storedMemory{}
}

// storedMemory returns a stored memory, or nil if it was deleted or has expired.
func (w *Write) storedMemory(ctx context.Context, id api.PointID) (*storedMemory, error) {
	err := w.load(ctx, id)
	return w.stored[id], err
}

// load adds memories to w.stored, with nil for each missing one. It reads each id only once.
// Loading many ids together saves calls to distributed shards.
func (w *Write) load(ctx context.Context, ids ...api.PointID) error {
	var unread []api.PointID
	for _, id := range ids {
		if _, read := w.stored[id]; !read {
			w.stored[id] = nil
			unread = append(unread, id)
		}
	}
	if len(unread) == 0 {
		return nil
	}

	part, err := w.Collection.CompileFilter(w.part)
	if err != nil {
		return err
	}

	shards := w.of.reader.Of(w.Collection)
	request := shards.Request(part)
	request.Now = w.now
	return shards.Each(ctx, request, unread, api.Selection{Payload: true}, func(p shard.Point) error {
		record, err := p.Selected(ctx, request)
		if err != nil {
			return err
		}
		w.stored[p.ID] = parseStored(p.ID, p.Payload, record.Expires)
		return nil
	})
}

// parseStored reads the fields that a write needs. The kind is empty if the point is no memory.
func parseStored(id api.PointID, object []byte, expires int64) *storedMemory {
	m := memoryOf(object)
	m.ID = &id
	m.Expires = expires
	if parsed, err := api.ParseMemory(object); err == nil {
		m.Kind = parsed.Kind
		m.Metadata = parsed.Metadata
		m.Supersedes = parsed.Supersedes
		m.SupersededBy = parsed.SupersededBy
		m.Role = parsed.Role
		m.Speaker = parsed.Speaker
	}

	digest := digestOf(m.Scope, statementOf(object).Text)
	return &storedMemory{Memory: m, changed: m, digest: digest, bytes: len(object)}
}

// storedSuccessor returns the memory that has superseded m, which has the given id. It returns nil
// if there is none, or if it no longer exists.
func (w *Write) storedSuccessor(ctx context.Context, id api.PointID, m *api.Memory) (*storedMemory, error) {
	if m.SupersededBy == nil {
		return nil, nil
	}

	successor, err := w.storedMemory(ctx, *m.SupersededBy)
	if err != nil || successor == nil {
		return nil, err
	}

	superseded := api.Memory{ID: &id, Supersedes: m.Supersedes}
	confirmed, err := confirms(&successor.Memory, &superseded, func(id api.PointID) (*api.Memory, error) {
		older, err := w.storedMemory(ctx, id)
		if older == nil {
			return nil, err
		}
		return &older.Memory, nil
	})
	if !confirmed {
		return nil, err
	}
	return successor, nil
}

// successorOf returns the id of the memory that supersedes a stored one, by this write so far or by
// an earlier one. It returns nil if there is none.
func (w *Write) successorOf(ctx context.Context, s *storedMemory) (*api.PointID, error) {
	if s.successor != nil {
		return s.successor, nil
	}

	successor, err := w.storedSuccessor(ctx, *s.ID, &s.Memory)
	if err != nil || successor == nil {
		return nil, err
	}
	return successor.ID, nil
}

// readExisting finds the points that have the ids of new memories. Writing a memory replaces such a
// point, so readExisting refuses the write unless the point is the same memory.
func (w *Write) readExisting(ctx context.Context) error {
	var ids []api.PointID
	for i := range w.items {
		if w.mayExist(&w.items[i]) {
			ids = append(ids, w.items[i].point.ID)
		}
	}
	if len(ids) == 0 {
		return nil
	}

	shards := w.of.reader.Of(w.Collection)
	return shards.Each(ctx, shards.Request(nil), ids, api.Selection{Payload: true}, func(p shard.Point) error {
		item := &w.items[w.positions[p.ID]]
		existing, err := api.ParseMemory(p.Payload)
		sameTenant := tenantOf(w.Collection, p.Payload) == item.tenant
		if err != nil || !sameTenant || !sameMemory(&item.memory, &existing) {
			return api.Errorf(api.KindConflict, "id: %s belongs to another memory or point; "+
				"leave id out, and to correct a memory give its id as supersedes", p.ID)
		}

		item.existing = &existing
		item.existingBytes = len(p.Payload)
		return nil
	})
}

// mayExist reports whether an earlier request or attempt may have stored a point with the item's
// id.
func (w *Write) mayExist(item *memoryItem) bool { return item.chosenID || w.key != "" }

// sameMemory reports whether a new memory equals the stored memory with its id.
func sameMemory(m, stored *api.Memory) bool {
	isMemory := stored.Kind != ""
	saysTheSame := api.SameText(stored.Text, m.Text) && stored.Scope == m.Scope
	correctsTheSame := m.Supersedes == nil || refersTo(stored.Supersedes, *m.Supersedes)
	return isMemory && saysTheSame && correctsTheSame
}

func refersTo(link *api.PointID, id api.PointID) bool { return link != nil && *link == id }
