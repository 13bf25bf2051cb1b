package shard

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/RoaringBitmap/roaring/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/relevance"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/index"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/tracing"
)

// texts keeps the relevance.Index of a shard current.
//
// Analyzing a text takes longer than applying its point, and most collections have no memories. So
// Apply only notes which slots have changed. A search first indexes those among its matches, and
// IndexTexts does the same for all slots in the background. After a start, a slot is stale if
// the file of the index lacks its point (wordfile.go).
type texts struct {
	index    *relevance.Index // only the loading of the shard replaces it
	file     wordFile
	waiting  waiting
	used     atomic.Bool // see UsesTexts
	indexing sync.Mutex  // held for one step of indexing; taken after Shard.applying

	mu    sync.Mutex     // guards stale
	stale roaring.Bitmap // the slots whose entries may be out of date
}

// One step of indexing holds up the writers of the shard. It ends after so many slots or bytes of
// payloads, which take about a millisecond.
const (
	stepSlotsMax = 32
	stepBytesMax = 16 << 10
)

// texts returns the texts of the shard. They are allocated on first use, so that empty collections
// stay small.
func (s *Shard) texts() *texts {
	if s.textsOrNil.Load() == nil {
		s.textsOrNil.CompareAndSwap(nil, &texts{index: new(relevance.Index)})
	}
	return s.textsOrNil.Load()
}

// memoryBytes returns the size of the index. t may be nil.
func (t *texts) memoryBytes() int64 {
	if t == nil {
		return 0
	}
	return t.index.MemoryBytes()
}

// changed notes that the points in some slots have changed.
func (t *texts) changed(slots ...uint32) {
	t.waiting.forget(slots)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stale.AddMany(slots)
}

// staleAmong returns the stale slots in a set; nil: in the whole shard.
func (t *texts) staleAmong(set *index.Filter) []uint32 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if set == nil || t.stale.IsEmpty() {
		return t.stale.ToArray()
	}
	return roaring.And(&t.stale, roaring.FromDense(set.Slots, false)).ToArray()
}

func (t *texts) isStale(slot uint32) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stale.Contains(slot)
}

func (t *texts) indexed(slot uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stale.Remove(slot)
}

// UsesTexts reports whether a request has needed the word index, since the start or before it.
func (s *Shard) UsesTexts() bool {
	t := s.textsOrNil.Load()
	return t != nil && t.used.Load()
}

// TextsWait reports whether IndexTexts or SaveTextsIfDue has work to do.
func (s *Shard) TextsWait() bool {
	t := s.texts()
	t.mu.Lock()
	hasStale := !t.stale.IsEmpty()
	t.mu.Unlock()

	return hasStale || t.saveDue()
}

// IndexTexts indexes the memories that have changed, so that searches need not do it. It calls next
// before each step, and stops if that returns an error.
func (s *Shard) IndexTexts(next func() error) error {
	merge := func() error { return s.texts().mergeIfDue(next) }
	err := s.indexTexts(nil, false, func() error {
		if err := next(); err != nil {
			return err
		}
		return merge()
	})
	if err != nil {
		return err
	}
	return merge()
}

// indexTexts indexes the stale slots in a set. If settled is true, the caller holds s.applying.
func (s *Shard) indexTexts(set *index.Filter, settled bool, next func() error) (err error) {
	for slots := s.texts().staleAmong(set); len(slots) > 0 && err == nil; {
		if err = next(); err == nil {
			slots, err = s.indexStep(slots, settled)
		}
	}
	return err
}

// indexStep indexes the first of some slots, and returns the others.
func (s *Shard) indexStep(slots []uint32, settled bool) (rest []uint32, err error) {
	if !settled {
		s.applying.RLock() // so that no slot changes between the read and the end of its mark
		defer s.applying.RUnlock()
	}
	t, tenant := s.texts(), s.Fields.TenantPath()
	seed := stampSeed(tenant)
	t.indexing.Lock()
	defer t.indexing.Unlock()
	for read, bytes := 0, 0; len(slots) > 0 && read < stepSlotsMax && bytes < stepBytesMax; read, slots = read+1, slots[1:] {
		slot := slots[0]
		if !t.isStale(slot) {
			continue // another goroutine was faster
		}
		object, err := s.payloadIn(slot)
		if err != nil {
			return nil, err
		}

		p, _ := s.slots.get(slot)
		t.index.Update(slot, relevance.Point{ID: p.id, Payload: object, Tenant: tenant, Stamp: s.stamp(slot, seed)})
		t.indexed(slot)
		t.file.unsaved.Add(int64(len(object)) + slotCostBytes)
		bytes += len(object)
	}
	return slots, nil
}

// Stating returns the ids of the memories that match a filter and may have one of some texts, in
// the sense of api.SameText. It leaves out messages. An id may occur several times.
func (s *Shard) Stating(ctx context.Context, filter *schema.Filter, now int64, texts []string) (ids []api.PointID, err error) {
	t := s.texts()
	t.used.Store(true)
	var steps admission.Steps

	// Index most of the stale slots before the lock, which makes writers wait.
	found, err := s.matches(ctx, filter, false)
	if err != nil {
		return nil, err
	}
	if err := s.indexTexts(found.AsFilter(), false, func() error { return steps.Next(ctx) }); err != nil {
		return nil, err
	}

	err = s.settled(ctx, filter, now, func(found *payloadindex.Matches) error {
		scope := found.AsFilter()
		if err := s.indexTexts(scope, true, ctx.Err); err != nil {
			return err
		}
		for _, text := range texts {
			for _, slot := range t.index.Stating(text, scope) {
				p, _ := s.slots.get(slot)
				ids = append(ids, p.id)
			}
		}
		return nil
	})
	return ids, err
}

// Evidence answers one round of a search by text; see package relevance. The search q has the
// question's dense vector and the filter.
func (s *Shard) Evidence(ctx context.Context, q *Search, r relevance.Round) (relevance.Findings, error) {
	ctx, end := tracing.Start(ctx, "search the shard", s.ID)
	defer end()
	s.texts().used.Store(true)
	return retrySettled(ctx, s, func(ctx context.Context, settled bool) (relevance.Findings, error) {
		return s.evidence(ctx, *q, r, settled)
	})
}

// evidence makes one attempt, like Search.attempt.
func (s *Shard) evidence(ctx context.Context, q Search, r relevance.Round, settled bool) (f relevance.Findings, err error) {
	a := &attempt{search: &q, shard: s, vectors: s.VectorsOf(q.Spec.Number), settled: settled,
		nearest: vectorindex.Query{Vector: q.Vector.Values}, rescoring: rescorings.Get().(*rescoring)}
	defer a.release()
	if a.vectors == nil {
		return f, s.dropped(q.Spec)
	}
	// A round compares about a hundred vectors. If they are not cached, reading them takes longer
	// than all the rest, and the error of fine codes is far below that of the weights.
	query := *q.Query
	query.Params.Quantization.ByCodes = a.vectors.Dense.HasFineCodes()
	q.Query = &query
	a.removals = s.removals(a.vectors, true)
	if a.matches, err = s.matches(ctx, q.Filter, settled); err != nil {
		return f, err
	}
	if expired := s.expiry.expired(q.Now, math.MaxInt); len(expired) > 0 || a.matches == nil {
		a.matches = s.without(a.matches, expired)
	}
	f.AsOf = a.matches.AsOf
	scope := a.matches.AsFilter()
	var steps admission.Steps
	if err := s.indexTexts(scope, settled, func() error { return steps.Next(ctx) }); err != nil {
		return f, err
	}
	p := &relevance.Probe{Round: r, Index: s.texts().index, Scope: scope, Vector: q.Vector.Values, Distance: q.Distance}
	a.candidates = a.candidates[:0]
	var slots []uint32
	if len(r.Around) > 0 {
		slots = p.Neighbors()
	} else {
		slots, f.Counts = p.Candidates()
		if waiting, err := s.waitingSlots(ctx, q.Spec, settled); err != nil {
			return f, err
		} else if waiting != nil {
			f.Counts.Waiting = int(waiting.AndCardinality(roaring.FromDense(scope.Slots, false)))
		}
		q.Wanted = r.Wanted
		if err := errors.Join(a.addNearest(ctx, p.Scope), a.addNearest(ctx, p.Dated())); err != nil {
			return f, err
		}
	}
	if err := a.addSlots(ctx, slots); err != nil {
		return f, err
	}
	for _, c := range a.candidates {
		e := p.Evidence(c.slot, c.distance)
		if e.NoVector && (!e.Turn.Passage || e.Words == 0 && len(r.Around) == 0) {
			continue // a memory with a vector of another name, or a passage for which nothing speaks
		}
		if e.NoVector && e.Words != 0 {
			object, err := s.payloadIn(c.slot)
			if err != nil {
				return f, err
			}
			e.Density = r.Density(object)
		}
		e.ID = c.held.id()
		f.Evidence = append(f.Evidence, e)
		// The filter and the index may know an earlier point in this slot, or a later one.
		if now, _ := s.slots.words(c.slot); !settled && (now != c.held || c.held.version() > a.matches.AsOf) {
			return f, errChanged
		}
	}
	if !settled && (a.matches.Ahead || a.vectors.removals() != a.removals) {
		return f, errChanged
	}
	return f, nil
}

// addNearest adds the candidates of a search by vector among some slots; nil: none.
func (a *attempt) addNearest(ctx context.Context, among *index.Filter) error {
	if among == nil {
		return nil
	}
	q := *a.search
	q.among = payloadindex.MatchesOf(among.Slots, a.matches.AsOf)
	near, err := q.begin(ctx, a.shard, a.settled)
	if near == nil || err != nil {
		return err
	}
	defer near.release()
	if err := near.complete(ctx); err != nil {
		return err
	}
	near.tell()
	a.candidates = append(a.candidates, near.candidates...)
	return nil
}

// addSlots compares the vectors of some slots, unless they are candidates already, and sorts all
// candidates.
func (a *attempt) addSlots(ctx context.Context, slots []uint32) error {
	known := make(map[uint32]bool, len(a.candidates)+len(slots))
	for i := range a.candidates {
		known[a.candidates[i].slot] = true
	}
	slots = slices.DeleteFunc(slots, func(slot uint32) (seen bool) {
		seen, known[slot] = known[slot], true
		return seen
	})
	a.found = a.found[:0]
	if a.search.Query.Params.Quantization.ByCodes {
		a.found = a.vectors.Dense.Estimate(a.found, a.nearest.Vector, slots)
	}
	for _, slot := range slots { // compareFound prefers an estimate, which comes first
		a.found = append(a.found, index.Neighbor{Slot: slot, Distance: vectorindex.Unmeasured})
	}
	return a.compareFound(ctx)
}
