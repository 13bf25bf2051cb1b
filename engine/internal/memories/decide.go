package memories

import (
	"context"

	"github.com/vectord/vectord/api"
)

// decide makes w.plan, and returns the operations that carry it out. It takes the memories in
// order, so each decision sees the effects of the earlier ones.
func (w *Write) decide(ctx context.Context) (operations, error) {
	w.plan = plan{Time: w.now, Decisions: make([]decision, len(w.items))}
	w.setTimes()
	if err := w.readExisting(ctx); err != nil {
		return operations{}, err
	}
	if err := w.findDuplicates(ctx); err != nil {
		return operations{}, err
	}
	if err := w.load(ctx, w.likelyPartners()...); err != nil {
		return operations{}, err
	}

	for i := range w.items {
		if err := w.decideOne(ctx, i); err != nil {
			return operations{}, err
		}
		if err := w.carryOut(ctx, i); err != nil {
			return operations{}, err
		}
	}
	return w.operations()
}

// likelyPartners returns the ids of the stored memories that the decisions will most likely need.
func (w *Write) likelyPartners() (ids []api.PointID) {
	for i := range w.items {
		item := &w.items[i]
		if item.correction {
			ids = append(ids, *item.memory.Supersedes)
		} else if len(item.duplicates) > 0 {
			ids = append(ids, item.duplicates[0].ID)
		}
	}
	return ids
}

// decideOne sets the decision for memory i.
func (w *Write) decideOne(ctx context.Context, i int) (err error) {
	item := &w.items[i]
	d := &w.plan.Decisions[i]
	if item.correction {
		d.MemoryResult, err = w.decideCorrection(ctx, item)
	} else {
		d.MemoryResult, err = w.deduplicate(ctx, i)
	}
	if err != nil {
		return err
	}

	d.Truncated = item.truncated
	if id, ok := d.partnerID(); ok && w.stored[id] != nil {
		d.PartnerDigest = w.stored[id].digest
		d.PartnerUses = w.stored[id].Uses
	}
	return nil
}

// decideCorrection checks that the item may supersede the memory that the client has named.
func (w *Write) decideCorrection(ctx context.Context, item *memoryItem) (none api.MemoryResult, _ error) {
	id := *item.memory.Supersedes
	old, err := w.storedMemory(ctx, id)
	if err != nil {
		return none, err
	}
	if old == nil || old.Kind == "" {
		return none, errNothingToCorrect(id)
	}

	successor, err := w.successorOf(ctx, old)
	if err != nil {
		return none, err
	}
	if successor != nil && *successor != item.point.ID {
		return none, api.Errorf(api.KindConflict,
			"supersedes: memory %s was already replaced by %s, correct that one", id, successor)
	}

	// The facts of a message are deleted right after its correction, in a write of their own.
	takesEffectLater := w.inTask || item.memory.ValidFrom > presentUntil(w.now)
	if old.Kind == api.MemoryMessage && takesEffectLater {
		return none, api.Errorf(api.KindUnprocessable, "supersedes: %s is a message, which can only be "+
			"corrected at once: not in a completion, and not with a future valid_from", id)
	}

	return api.MemoryResult{ID: item.point.ID, Outcome: api.MemorySuperseded, Superseded: &id}, nil
}

func errNothingToCorrect(id api.PointID) error {
	return api.Errorf(api.KindUnprocessable, "supersedes: there is no memory %s, perhaps it has expired", id)
}

// deduplicate returns the outcome of memory i, which is no correction.
func (w *Write) deduplicate(ctx context.Context, i int) (api.MemoryResult, error) {
	result := api.MemoryResult{ID: w.items[i].point.ID, Outcome: api.MemoryCreated}
	if w.dedup == nil {
		return result, nil
	}

	found, err := w.bestDuplicate(ctx, i)
	if err != nil || found == nil {
		return result, err
	}

	result.Similarity = new(float32(found.Similarity))
	switch w.dedup.Action {
	case api.DedupLink:
		result.Outcome = api.MemoryLinked
		result.LinkedTo = &found.ID
	case api.DedupSupersede:
		result.Outcome = api.MemorySuperseded
		result.Superseded = &found.ID
	case api.DedupRefresh:
		result.Outcome = api.MemoryRefreshed
		result.ID = found.ID
	default:
		result.Outcome = api.MemorySkipped
		result.ID = found.ID
	}
	return result, nil
}

// bestDuplicate returns the most similar duplicate of memory i, among the stored memories and the
// earlier ones of the write. It returns nil if there is none.
func (w *Write) bestDuplicate(ctx context.Context, i int) (*duplicate, error) {
	item := &w.items[i]
	best, err := w.bestStoredDuplicate(ctx, item)
	if err != nil {
		return nil, err
	}

	for j := range i {
		candidate, ok := w.compareItems(item, &w.items[j])
		if !ok {
			continue
		}
		if best == nil || mostSimilarFirst(candidate, *best) < 0 {
			best = &candidate
		}
	}

	if best == nil {
		return w.correctedDuplicate(ctx, i)
	}
	return best, nil
}

func (w *Write) bestStoredDuplicate(ctx context.Context, item *memoryItem) (*duplicate, error) {
	for _, candidate := range item.duplicates {
		stored, err := w.storedMemory(ctx, candidate.ID)
		if err != nil {
			return nil, err
		}
		if stored != nil && w.mayPair(item, candidate.ID) {
			return &candidate, nil
		}
	}
	return nil, nil
}

// compareItems reports whether an earlier memory of the write is a duplicate of the item.
func (w *Write) compareItems(item, earlier *memoryItem) (_ duplicate, ok bool) {
	m := &earlier.memory
	isCurrentFact := earlier.written && m.Kind != api.MemoryMessage && m.SupersededBy == nil && m.Current(w.now)
	isComparable := m.Scope == item.memory.Scope && m.Using == item.memory.Using
	if !isCurrentFact || !isComparable || !w.mayPair(item, earlier.point.ID) {
		return duplicate{}, false
	}

	similarity, ok := item.search.SimilarityTo(&earlier.point.Vectors[0].Vector)
	if !ok || !w.isDuplicate(item, m, similarity) {
		return duplicate{}, false
	}
	return duplicate{ID: earlier.point.ID, Similarity: similarity}, true
}

// mayPair reports whether dedup may pair the item with the memory that has the given id.
func (w *Write) mayPair(item *memoryItem, id api.PointID) bool {
	if stored := w.stored[id]; stored != nil && stored.successor != nil {
		return false // the write has just superseded it
	}
	if item.existing == nil {
		return true
	}

	// A memory that exists already keeps its pair. Otherwise it could supersede its own successor.
	switch w.dedup.Action {
	case api.DedupSupersede:
		return refersTo(item.existing.Supersedes, id)
	case api.DedupLink:
		return refersTo(item.existing.LinkedTo, id)
	}
	return false
}
