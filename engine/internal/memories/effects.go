package memories

import (
	"cmp"
	"context"

	"github.com/vectord/vectord/api"
)

// This file carries out decisions on the items and on w.stored. It changes nothing in the
// collection. The first attempt and its repetitions run the same code. But a repetition
// may find that other requests have changed the partners meanwhile.

// setTimes gives the memories the times that count from the decisions.
func (w *Write) setTimes() {
	for i := range w.items {
		m := &w.items[i].memory
		if m.Created == 0 {
			m.Created = w.decidedAt()
			if m.Scope.SessionID != "" {
				m.Created += api.Datetime(i) // keeps the order of the turns
			}
		}
		if m.TTL > 0 {
			m.Expires = w.plan.Time + m.TTL
		}
		if seconds := w.Collection.Config.MemoryTTLSeconds; seconds > 0 && m.Expires == 0 && !m.Pinned {
			m.Expires = w.plan.Time + 1000*seconds
			w.items[i].hasDefaultExpiry = true
		}
	}
}

// inheritPin pins an item, unless its client has given it an expiry.
func (item *memoryItem) inheritPin() {
	if m := &item.memory; m.Expires == 0 || item.hasDefaultExpiry {
		m.Pinned, m.Expires = true, 0
	}
}

func (w *Write) decidedAt() api.Datetime { return api.Datetime(w.plan.Time * 1000) }

// carryOut carries out the decision for memory i. The earlier ones must have been carried out.
func (w *Write) carryOut(ctx context.Context, i int) error {
	item := &w.items[i]
	d := &w.plan.Decisions[i]
	if isSkip(d.Outcome) {
		w.merge(item, d)
		return nil
	}

	item.written = true
	switch d.Outcome {
	case api.MemorySuperseded:
		return w.supersede(ctx, item, d)
	case api.MemoryLinked:
		item.memory.LinkedTo = d.LinkedTo
	}
	return w.keepHistory(ctx, item)
}

// writtenItem returns the item with an id if the write stores it, and otherwise nil.
func (w *Write) writtenItem(id api.PointID) *memoryItem {
	if i, ok := w.positions[id]; ok && w.items[i].written {
		return &w.items[i]
	}
	return nil
}

// storedPartner returns the loaded partner of a decision, or nil if it no longer exists.
func (w *Write) storedPartner(d *decision) *storedMemory {
	id, _ := d.partnerID()
	if partner := w.stored[id]; partner != nil && partner.digest == d.PartnerDigest {
		return partner
	}
	return nil
}

// merge changes the memory that takes the place of a skipped item.
func (w *Write) merge(item *memoryItem, d *decision) {
	countsUse := d.Outcome == api.MemoryRefreshed

	var kept *api.Memory
	if earlier := w.writtenItem(d.ID); earlier != nil {
		kept = &earlier.memory
	} else if partner := w.storedPartner(d); partner != nil {
		kept = &partner.changed

		// A shard repeats a step of which it has applied only a part.
		alreadyCounted := partner.Uses > d.PartnerUses && partner.LastUsed == w.decidedAt()
		countsUse = countsUse && !alreadyCounted
	} else {
		return // it was forgotten after the decision, and so was the text
	}

	extendLifetime(kept, &item.memory)
	if countsUse {
		w.countUse(kept, &item.memory)
	}
}

// extendLifetime lets a memory last as long as the skipped one would have.
func extendLifetime(kept, skipped *api.Memory) {
	kept.Pinned = kept.Pinned || skipped.Pinned
	if kept.Expires == 0 || skipped.Expires == 0 {
		kept.Expires = 0
	} else {
		kept.Expires = max(kept.Expires, skipped.Expires)
	}
}

// countUse counts a use of a memory, and gives it the higher importance of the two.
func (w *Write) countUse(kept, skipped *api.Memory) {
	kept.Uses++
	kept.LastUsed = max(kept.LastUsed, w.decidedAt())
	if kept.Importance == nil || *skipped.Importance > *kept.Importance {
		kept.Importance = skipped.Importance
	}
}

// supersede makes the item the successor of the decision's partner.
func (w *Write) supersede(ctx context.Context, item *memoryItem, d *decision) error {
	id := *d.Superseded
	old := w.storedPartner(d)
	if earlier := w.writtenItem(id); earlier != nil && !item.correction {
		old = w.markable(earlier)
		item.rival = earlier.rival
	}
	if old == nil && item.correction && item.existing == nil {
		return errNothingToCorrect(id) // the item cannot inherit, so even its scope may be unknown
	}

	if err := w.linkToPredecessor(item, id, old); err != nil {
		return err
	}
	if err := w.keepHistory(ctx, item); err != nil {
		return err
	}
	if old == nil {
		return nil
	}

	successor, err := w.successorOf(ctx, old)
	if err != nil {
		return err
	}
	if successor == nil || *successor == item.point.ID {
		old.markSuperseded(item.point.ID, item.memory.ValidFrom)
	} else {
		item.rival = successor
		old.endBy(item.memory.ValidFrom) // the rival may begin later than the item
	}

	// The rival's request is the later one, so its memory supersedes the item too. If the item has a
	// successor in this write already, that one takes over the rival.
	if item.rival != nil && item.memory.SupersededBy == nil {
		own := w.markable(item)
		own.markSuperseded(*item.rival, w.stored[*item.rival].ValidFrom)
		own.overtaken = true
	}
	return nil
}

// markable returns a written item as a stored memory, which it is when the marks are applied.
func (w *Write) markable(item *memoryItem) *storedMemory {
	id := item.point.ID
	if s := w.stored[id]; s != nil && s.overtaken {
		return s
	}

	m := item.memory
	m.ID = &id
	size := len(m.Text) + len(m.Metadata)
	w.stored[id] = &storedMemory{Memory: m, changed: m, digest: digestOf(m.Scope, m.Text), bytes: size}
	return w.stored[id]
}

// markSuperseded gives a memory a successor, which begins at the given time.
func (s *storedMemory) markSuperseded(successor api.PointID, begins api.Datetime) {
	s.successor = &successor
	s.endBy(begins)
}

// endBy ends a memory at a time, unless it ends earlier.
func (s *storedMemory) endBy(t api.Datetime) {
	if s.ValidTo == 0 || t < s.ValidTo {
		s.changed.ValidTo = t
	}
}

// linkToPredecessor sets the fields of an item that supersedes the memory with the given id. old is
// nil if that memory no longer exists.
func (w *Write) linkToPredecessor(item *memoryItem, id api.PointID, old *storedMemory) error {
	m := &item.memory
	m.Supersedes = &id

	// By default, the item is valid from its creation, but not before the old memory.
	begins := min(m.Created, w.decidedAt())
	if old == nil {
		m.ValidFrom = cmp.Or(m.ValidFrom, begins)
		return nil
	}
	m.ValidFrom = cmp.Or(m.ValidFrom, max(begins, old.ValidFrom))

	if !item.correction && old.Pinned { // a correction has inherited the pin
		item.inheritPin()
	}

	if !maySucceed(m, old.Scope) {
		return api.Errorf(api.KindUnprocessable,
			"scope: memory %s belongs to another one; leave scope out to keep it", id)
	}

	// The predecessor of a planned memory is valid until that memory begins, so it would contradict
	// an item that begins earlier.
	oldIsPlanned := old.Supersedes != nil && old.ValidFrom > presentUntil(w.now)
	if oldIsPlanned && m.ValidFrom < old.ValidFrom {
		return api.Errorf(api.KindConflict,
			"valid_from: memory %s only begins at %s; to begin earlier, delete it and correct %s",
			id, old.ValidFrom, old.Supersedes)
	}
	return nil
}

// maySucceed reports whether a memory may supersede one of the scope old. A fact about a user may
// outlast the session and the run of the old memory.
func maySucceed(m *api.Memory, old api.MemoryScope) bool {
	scope := m.Scope
	if scope.UserID != "" && m.Kind != api.MemoryMessage {
		scope.SessionID = cmp.Or(scope.SessionID, old.SessionID)
		scope.RunID = cmp.Or(scope.RunID, old.RunID)
	}
	return scope == old
}

// keepHistory completes a memory that is written again under its id. It keeps its place in the
// history, and its pin unless it now has an expiry. If its successor is gone, it is valid again.
func (w *Write) keepHistory(ctx context.Context, item *memoryItem) error {
	m := &item.memory
	existing := item.existing
	if existing == nil {
		return nil
	}

	if existing.Pinned {
		item.inheritPin()
	}
	m.LinkedTo = cmp.Or(m.LinkedTo, existing.LinkedTo)
	if existing.Supersedes != nil {
		m.Supersedes = existing.Supersedes
		m.ValidFrom = existing.ValidFrom
	}

	successor, err := w.storedSuccessor(ctx, item.point.ID, existing)
	if err != nil || successor == nil {
		return err
	}
	m.SupersededBy = existing.SupersededBy
	m.ValidTo = existing.ValidTo
	return nil
}
