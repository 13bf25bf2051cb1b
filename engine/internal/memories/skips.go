package memories

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
)

// A client that chooses the ids of its memories may repeat a request without its idempotency key.
// A memory that was stored is then found under its id, and stays superseded if it was corrected.
// But a memory that dedup has skipped leaves no point. If its duplicate is corrected, the
// repetition would store the wrong text as true again.
//
// So such a request records its results if it skips a memory, under a key that is a hash of its
// memories. Unlike a plan, this record does not bind a repetition, which may well store a memory
// that was forgotten meanwhile. It only keeps a corrected text from coming back.

// skipsKeyOf returns the key for the results of a request, or "" if it needs no such record.
// Without a chosen id, nothing tells a repetition from a client that states the same again.
func skipsKeyOf(memories []api.Memory, dedup *api.MemoryDedup) string {
	maySkip := dedup != nil && !dedup.Action.BySimilarity()
	hasChosenID := slices.ContainsFunc(memories, func(m api.Memory) bool { return m.ID != nil })
	if !maySkip || !hasChosenID {
		return ""
	}

	hash := xxh3.New()
	for i := range memories {
		m := &memories[i]
		fmt.Fprintf(hash, "%v %v %q %q\n", m.ID, m.Supersedes, m.Scope, m.Text)
		fmt.Fprintf(hash, "%q %q %v %v %v\n", m.Kind, m.Using, m.ValidFrom, m.ValidTo, m.Pinned)
	}
	return fmt.Sprintf("skips %x", hash.Sum128().Bytes())
}

// readSkips sets w.earlierSkips if the same memories were sent before.
func (w *Write) readSkips(ctx context.Context, writers Writers) error {
	record, found, err := writers(w.skipsKey, 0).RecordedResult(ctx)
	if err != nil || !found {
		return err
	}
	return json.Unmarshal(record, &w.earlierSkips)
}

// recordSkips records the results of the write if it is the first to skip one of its memories.
func (w *Write) recordSkips(ctx context.Context, writers Writers) error {
	skips := slices.ContainsFunc(w.plan.Decisions, func(d decision) bool { return isSkip(d.Outcome) })
	if w.skipsKey == "" || w.earlierSkips != nil || !skips {
		return nil
	}

	record, err := json.Marshal(w.plan.results())
	if err != nil {
		return err
	}

	_, err = writers(w.skipsKey, 0).Commit(ctx, Changes{Result: record})
	return err
}

// correctedDuplicate returns the memory that took the place of memory i when the request was sent
// before, if it has been superseded since. Otherwise it returns nil.
func (w *Write) correctedDuplicate(ctx context.Context, i int) (*duplicate, error) {
	item := &w.items[i]
	if i >= len(w.earlierSkips) || item.existing != nil {
		return nil, nil
	}
	earlier := w.earlierSkips[i]
	if !isSkip(earlier.Outcome) || earlier.Similarity == nil {
		return nil, nil
	}

	stored, err := w.storedMemory(ctx, earlier.ID)
	if err != nil {
		return nil, err
	}
	if stored == nil || stored.digest != digestOf(item.memory.Scope, item.memory.Text) {
		return nil, nil
	}

	successor, err := w.storedSuccessor(ctx, earlier.ID, &stored.Memory)
	if err != nil || successor == nil {
		return nil, err
	}
	return &duplicate{ID: earlier.ID, Similarity: float64(*earlier.Similarity)}, nil
}
