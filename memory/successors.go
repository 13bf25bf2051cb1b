package memory

import (
	"cmp"
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
)

// replacedMax is how many replaced facts a context follows to their successors.
const replacedMax = 5

// withSuccessors adds the facts that have replaced facts that fit the question, with their scores.
// "Ada has moved to Oslo" may fit "Where do I live?" far worse than "Ada lives in Berlin" did. It
// also marks the messages from which the replaced facts came.
func withSuccessors(ctx context.Context, allowed backend.Memories, collection string, q *api.RecallQuery, hits []candidate) ([]candidate, error) {
	scope, allUsers, visible := visibleTo(q)
	replaced, err := replacedFacts(ctx, allowed, collection, q, hits)
	if err != nil {
		return nil, err
	}
	for _, old := range replaced {
		versions, err := allowed.MemoryHistory(ctx, collection, *old.memory.ID)
		if err != nil {
			return nil, err
		}
		page, err := allowed.ListMemories(ctx, collection, api.MemoryList{Scope: scope, AllUsers: allUsers, AsOf: q.AsOf, Limit: 1,
			Filter: &api.Filter{Must: []api.Condition{visible, {HasID: new(idsOf(backend.DecodeMemories(versions)))}}}, Select: api.Selection{Payload: true}})
		if err != nil {
			return nil, err
		}
		for _, current := range backend.DecodeMemories(page.Memories) {
			at := slices.IndexFunc(hits, func(h candidate) bool { return *h.memory.ID == *current.ID })
			if at < 0 {
				at, hits = len(hits), append(hits, candidate{text: current.Text, memory: &current})
			}
			hits[at].score = max(hits[at].score, old.score)
		}
	}
	return hits, nil
}

// replacedFacts returns the best replaced facts: they fit the question, or came from a message that
// does. It marks these messages among the hits.
func replacedFacts(ctx context.Context, allowed backend.Memories, collection string, q *api.RecallQuery, hits []candidate) (facts []candidate, err error) {
	scope, allUsers, visible := visibleTo(q)
	filter := &api.Filter{Must: []api.Condition{visible}, MustNot: []api.Condition{{IsEmpty: "superseded_by"}}}
	if q.AsOf != 0 {
		filter.Must = append(filter.Must, api.Condition{Field: &api.FieldCondition{Key: "valid_to", Datetime: &api.DatetimeRange{LTE: &q.AsOf}}})
	}
	found, err := allowed.SearchMemories(ctx, collection, api.MemoryQuery{Text: q.Text, Scope: scope, AllUsers: allUsers, Filter: filter,
		IncludeSuperseded: new(true), TimeZone: q.TimeZone, Limit: hitsMax, Select: api.Selection{Payload: true}})
	for _, h := range backend.DecodeHits(found, "") {
		fact := candidate{score: h.Parts.Meaning + h.Parts.Words, memory: &h.Memory}
		for i := range hits {
			if slices.Contains(h.Sources, *hits[i].memory.ID) {
				hits[i].outdated, fact.score = true, max(fact.score, hits[i].score)
			}
		}
		facts = append(facts, fact)
	}
	slices.SortStableFunc(facts, func(a, b candidate) int { return cmp.Compare(b.score, a.score) })
	return facts[:min(len(facts), replacedMax)], err
}

// withoutOverridden drops the hits that another one overrides. That one gets their scores.
func withoutOverridden(hits []candidate) []candidate {
	dropped := map[*api.Memory]bool{}
	for i := range hits {
		for _, old := range hits {
			if !old.memory.Pinned && overrides(hits[i].memory, old.memory) {
				hits[i].score, dropped[old.memory] = max(hits[i].score, old.score), true
			}
		}
	}
	for old := range dropped {
		for i := range hits {
			hits[i].outdated = hits[i].outdated || slices.Contains(old.Sources, *hits[i].memory.ID)
		}
	}
	return slices.DeleteFunc(hits, func(h candidate) bool { return dropped[h.memory] })
}
