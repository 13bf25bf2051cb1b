package memories

import (
	"cmp"
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/shard"
)

// decide determines the outcome of each memory, in order, and returns the operations that carry out
// these decisions.
func (w *Write) decide(ctx context.Context) ([]api.Operation, error) {
	w.begin() // what was read before the scopes were locked may have changed
	for i := range w.items {
		m := &w.items[i].memory
		if m.Created == 0 {
			m.Created = api.Datetime(w.now * 1000)
			if m.Scope.SessionID != "" {
				m.Created += api.Datetime(i) // keeps the order of the turns
			}
		}
		if m.TTL > 0 {
			m.Expires = w.now + m.TTL
		}
	}
	if err := w.readBefore(ctx); err != nil {
		return nil, err
	}
	if w.dedup != nil {
		if err := w.compare(ctx); err != nil {
			return nil, err
		}
	}
	if err := w.loadNamed(ctx); err != nil {
		return nil, err
	}
	for i := range w.items {
		r, err := w.decideOne(ctx, i)
		if err != nil {
			return nil, err
		}
		r.Truncated = w.items[i].truncated
		w.Results = append(w.Results, r)
	}
	return w.operations()
}

// readBefore finds the points that have the ids of new memories. Writing a memory replaces such a
// point, so readBefore refuses the write unless the point is the same memory.
func (w *Write) readBefore(ctx context.Context) error {
	var ids []api.PointID
	items := map[api.PointID]*memoryItem{}
	for i := range w.items {
		if item := &w.items[i]; item.chosen || w.keyed { // an earlier attempt may have written the id
			ids, items[item.point.ID] = append(ids, item.point.ID), item
		}
	}
	if len(ids) == 0 {
		return nil
	}
	of := w.of.reader.Of(w.Collection)
	return of.Each(ctx, of.Request(nil), ids, api.Selection{Payload: true}, func(p shard.Point) error {
		item := items[p.ID]
		m := &item.memory
		before, err := api.ParseMemory(p.Payload)
		if err != nil || before.Kind == "" || !api.SameText(before.Text, m.Text) || before.Scope != m.Scope ||
			m.Supersedes != nil && !refersTo(before.Supersedes, *m.Supersedes) {
			return api.Errorf(api.KindConflict, "id: %s belongs to another memory or point; "+
				"leave id out, and to correct a memory give its id as supersedes", p.ID)
		}
		item.before = &before
		return nil
	})
}

func refersTo(link *api.PointID, id api.PointID) bool { return link != nil && *link == id }

// decideOne determines the outcome of memory i. The outcomes of all earlier memories must already
// be known.
func (w *Write) decideOne(ctx context.Context, i int) (r api.MemoryResult, err error) {
	item := &w.items[i]
	if item.memory.Supersedes != nil {
		r, err = w.correct(ctx, item)
	} else {
		r, err = w.deduplicate(ctx, i)
	}
	if err == nil && item.before != nil {
		err = w.keepHistory(ctx, item)
	}
	return r, err
}

// keepHistory completes a memory that is written again under its id. It keeps its place in the
// history, and its pin unless it now has an expiry. If its successor is gone, it is valid again.
func (w *Write) keepHistory(ctx context.Context, item *memoryItem) error {
	m, before := &item.memory, item.before
	m.Pinned = m.Pinned || before.Pinned && m.Expires == 0
	m.LinkedTo = cmp.Or(m.LinkedTo, before.LinkedTo)
	if before.Supersedes != nil {
		m.Supersedes, m.ValidFrom = before.Supersedes, before.ValidFrom
	}
	superseded, err := w.superseded(ctx, item.point.ID, before)
	if superseded {
		m.SupersededBy, m.ValidTo = before.SupersededBy, before.ValidTo
	}
	return err
}

// superseded reports whether the stored memory m, which has the given id, has a successor that
// still exists.
func (w *Write) superseded(ctx context.Context, id api.PointID, m *api.Memory) (bool, error) {
	if m.SupersededBy == nil {
		return false, nil
	}
	successor, err := w.storedMemory(ctx, *m.SupersededBy)
	return successor != nil && refersTo(successor.Supersedes, id), err
}

// deduplicate determines the outcome of memory i, for which the client has not set Supersedes.
func (w *Write) deduplicate(ctx context.Context, i int) (api.MemoryResult, error) {
	item := &w.items[i]
	earlier, d, found, err := w.nearest(ctx, i)
	if err != nil {
		return api.MemoryResult{}, err
	}
	if !found {
		item.written = true
		return item.unpaired(), nil
	}
	r := api.MemoryResult{ID: item.point.ID, Similarity: new(float32(d.Similarity))}
	switch w.dedup.Action {
	case api.DedupLink:
		r.Outcome, r.LinkedTo = api.MemoryLinked, &d.ID
		item.written, item.memory.LinkedTo = true, &d.ID
	case api.DedupSupersede:
		r.Outcome, r.Superseded = api.MemorySuperseded, &d.ID
		if earlier != nil {
			w.stored[d.ID] = &storedMemory{Memory: earlier.memory}
		}
		old := w.stored[d.ID]
		item.memory.Pinned = item.memory.Pinned || old.Pinned && item.memory.Expires == 0
		err = item.replace(d.ID, old, w.now)
	default:
		r.ID, r.Outcome = d.ID, api.MemorySkipped
		if w.dedup.Action == api.DedupRefresh {
			r.Outcome = api.MemoryRefreshed
		}
		if earlier != nil {
			earlier.memory.Expires = w.absorb(&earlier.memory, earlier.memory.Expires, &item.memory)
		} else {
			s := w.stored[d.ID]
			s.refreshed = r.Outcome == api.MemoryRefreshed
			s.pinned = s.pinned || item.memory.Pinned && !s.Pinned
			s.expires = w.absorb(&s.Memory, s.expires, &item.memory)
		}
	}
	return r, err
}

// repeated reports whether an earlier attempt of the write has stored the memory. It cannot tell
// that for an id of the client's choice, which any request may have stored.
func (item *memoryItem) repeated() bool { return item.before != nil && !item.chosen }

// unpaired returns the result of a new memory that has no duplicate now. An earlier attempt may
// have found one, and superseded it.
func (item *memoryItem) unpaired() api.MemoryResult {
	r := api.MemoryResult{ID: item.point.ID, Outcome: api.MemoryCreated}
	switch before := item.before; {
	case !item.repeated():
	case before.Supersedes != nil:
		r.Outcome, r.Superseded = api.MemorySuperseded, before.Supersedes
	case before.LinkedTo != nil:
		r.Outcome, r.LinkedTo = api.MemoryLinked, before.LinkedTo
	}
	return r
}

// correct determines the outcome of a new memory for which the client has set the field Supersedes.
func (w *Write) correct(ctx context.Context, item *memoryItem) (r api.MemoryResult, err error) {
	id := *item.memory.Supersedes
	old, err := w.storedMemory(ctx, id)
	if err != nil {
		return r, err
	}
	if old == nil || old.Kind == "" {
		return r, api.Errorf(api.KindUnprocessable, "supersedes: there is no memory %s, perhaps it has expired", id)
	}
	superseded, err := w.superseded(ctx, id, &old.Memory)
	if err != nil {
		return r, err
	}
	by := old.successor
	if by == nil && superseded {
		by = old.SupersededBy
	}
	// If an earlier attempt of this write was interrupted, the old memory may already have this
	// successor.
	if by != nil && *by != item.point.ID {
		return r, api.Errorf(api.KindConflict, "supersedes: memory %s was already replaced by %s, correct that one", id, by)
	}
	if !maySucceed(&item.memory, old.Scope) {
		return r, api.Errorf(api.KindUnprocessable,
			"scope: memory %s belongs to another one; leave scope out to keep it", id)
	}
	// The facts of a message are deleted right after its correction, in a write of their own.
	if old.Kind == api.MemoryMessage && (w.prepared || item.memory.ValidFrom > presentUntil(w.now)) {
		return r, api.Errorf(api.KindUnprocessable,
			"supersedes: %s is a message, which can only be corrected at once: not in a completion, and not with a future valid_from", id)
	}
	r = api.MemoryResult{ID: item.point.ID, Outcome: api.MemorySuperseded, Superseded: &id}
	return r, item.replace(id, old, w.now)
}

// maySucceed reports whether a memory may supersede one of the scope old. A fact about a user may
// outlast the session and the run of the old memory.
func maySucceed(m *api.Memory, old api.MemoryScope) bool {
	s := m.Scope
	if s.UserID != "" && m.Kind != api.MemoryMessage {
		s.SessionID, s.RunID = cmp.Or(s.SessionID, old.SessionID), cmp.Or(s.RunID, old.RunID)
	}
	return s == old
}

// replace records that the item will be written, and that it supersedes the old memory, which has
// the given id. By default, the item is valid from its creation, but not before the old memory.
func (item *memoryItem) replace(id api.PointID, old *storedMemory, now int64) error {
	item.written, old.successor = true, &item.point.ID
	item.memory.Supersedes = &id
	item.memory.ValidFrom = cmp.Or(item.memory.ValidFrom, max(min(item.memory.Created, api.Datetime(now*1000)), old.ValidFrom))
	// The predecessor of a planned memory is valid until that memory begins, so it would contradict
	// an item that begins earlier.
	if old.Supersedes != nil && old.ValidFrom > max(item.memory.ValidFrom, presentUntil(now)) {
		return api.Errorf(api.KindConflict,
			"valid_from: memory %s only begins at %s; to begin earlier, delete it and correct %s",
			id, old.ValidFrom, old.Supersedes)
	}
	return nil
}

// absorb changes the memory m, which stands in for another one with the same text. m must last as
// long as the other one would have, so it gets the later expiry, and is pinned if one of them is.
// With DedupRefresh, it also counts as used and gets the higher importance. absorb returns the new
// expiry.
func (w *Write) absorb(m *api.Memory, expires int64, other *api.Memory) int64 {
	if w.dedup.Action == api.DedupRefresh {
		m.Uses++
		m.LastUsed = api.Datetime(w.now * 1000)
		if m.Importance == nil || *other.Importance > *m.Importance {
			m.Importance = other.Importance
		}
	}
	m.Pinned = m.Pinned || other.Pinned
	if expires == 0 || other.Expires == 0 {
		return 0
	}
	return max(expires, other.Expires)
}

// similarGranted is how far a similarity may be below the threshold. Floats are rounded, so the
// cosine of a vector with itself may be slightly less than 1.
const similarGranted = 1e-6

// nearest returns the memory that is most similar to memory i. It considers stored memories and
// earlier memories of the same write. found is false if no memory is similar enough. The result
// earlier is nil if the returned memory is a stored one.
func (w *Write) nearest(ctx context.Context, i int) (earlier *memoryItem, d duplicate, found bool, err error) {
	item := &w.items[i]
	if w.dedup == nil {
		return nil, d, false, nil
	}
	for _, candidate := range item.duplicates { // starts with the most similar
		s, err := w.storedMemory(ctx, candidate.ID)
		if err != nil {
			return nil, d, false, err
		}
		if s != nil && w.available(item, candidate.ID) {
			d, found = candidate, true
			break
		}
	}
	for j := range i {
		other := &w.items[j]
		m := &other.memory
		if !other.written || m.SupersededBy != nil || m.Kind == api.MemoryMessage || !w.available(item, other.point.ID) ||
			m.Scope != item.memory.Scope || m.Using != item.memory.Using || !m.Current(w.now) {
			continue
		}
		similarity, ok := item.near.SimilarityTo(&other.point.Vectors[0].Vector)
		candidate := duplicate{ID: other.point.ID, Similarity: similarity}
		if ok && w.alike(item, similarity, m) && (!found || mostSimilarFirst(candidate, d) < 0) {
			earlier, d, found = other, candidate, true
		}
	}
	return earlier, d, found, nil
}

// available reports whether dedup may pair the item with the memory that has the given id. An item
// that exists already only completes what an interrupted attempt has begun. Otherwise, it could
// supersede its own successor.
func (w *Write) available(item *memoryItem, id api.PointID) bool {
	if s := w.stored[id]; s != nil && s.successor != nil {
		return false
	}
	return item.before == nil ||
		w.dedup.Action == api.DedupSupersede && refersTo(item.before.Supersedes, id) ||
		w.dedup.Action == api.DedupLink && refersTo(item.before.LinkedTo, id)
}
