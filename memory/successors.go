package memory

import (
	"cmp"
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
)

// This file adds newer statements to a context, so that it does not tell only outdated ones.

const (
	replacedMax = 5 // how many replaced facts a context follows to their successors
	// A context follows statementsMax statements, of up to statementBytesMax each, to updatesMax later
	// ones. These need updateMeaningMin; other remarks of the same person reach about 0.4.
	statementsMax, statementBytesMax, updatesMax, updateMeaningMin = 2, 300, 2, 0.45
)

// follower follows the hits for a question to the memories that have replaced them.
type follower struct {
	allowed    backend.Memories
	collection string
	q          *api.RecallQuery
	outdated   map[api.PointID]bool // the messages from which replaced facts came
}

// markSources marks the messages from which a replaced fact came.
func (f *follower) markSources(fact *api.Memory) {
	for _, id := range fact.Sources {
		f.outdated[id] = true
	}
}

// withSuccessors adds the facts that have replaced facts that fit the question, with their scores.
// "Ada has moved to Oslo" may fit "Where do I live?" far worse than "Ada lives in Berlin" did. It
// also marks the messages from which the replaced facts came.
func (f *follower) withSuccessors(ctx context.Context, hits []candidate) ([]candidate, error) {
	scope, allUsers, visible := visibleTo(f.q)
	replaced, err := f.replacedFacts(ctx, hits)
	if err != nil {
		return nil, err
	}
	for _, old := range replaced {
		versions, err := f.allowed.MemoryHistory(ctx, f.collection, *old.memory.ID)
		if err != nil {
			return nil, err
		}
		page, err := f.allowed.ListMemories(ctx, f.collection, api.MemoryList{Scope: scope, AllUsers: allUsers, AsOf: f.q.AsOf, Limit: 1,
			Filter: &api.Filter{Must: []api.Condition{visible, {HasID: new(idsOf(backend.DecodeMemories(versions)))}}}, Select: api.Selection{Payload: true}})
		if err != nil {
			return nil, err
		}
		for _, current := range backend.DecodeMemories(page.Memories) {
			hits = withScore(hits, &current, old.score)
		}
	}
	return hits, nil
}

// replacedFacts returns the best replaced facts: they fit the question, or came from a message that
// does. It marks the messages of all replaced facts.
func (f *follower) replacedFacts(ctx context.Context, hits []candidate) (facts []candidate, err error) {
	scope, allUsers, visible := visibleTo(f.q)
	filter := &api.Filter{Must: []api.Condition{visible}, MustNot: []api.Condition{{IsEmpty: "superseded_by"}}}
	if f.q.AsOf != 0 {
		filter.Must = append(filter.Must, api.Condition{Field: &api.FieldCondition{Key: "valid_to", Datetime: &api.DatetimeRange{LTE: &f.q.AsOf}}})
	}
	found, err := f.allowed.SearchMemories(ctx, f.collection, api.MemoryQuery{Text: f.q.Text, Scope: scope, AllUsers: allUsers, Filter: filter,
		IncludeSuperseded: new(true), TimeZone: f.q.TimeZone, Limit: hitsMax, Select: api.Selection{Payload: true}})
	for _, h := range backend.DecodeHits(found, "") {
		fact := candidate{score: h.Parts.Meaning + h.Parts.Words, memory: &h.Memory}
		f.markSources(&h.Memory)
		for i := range hits {
			if slices.Contains(h.Sources, *hits[i].memory.ID) {
				fact.score = max(fact.score, hits[i].score)
			}
		}
		facts = append(facts, fact)
	}
	slices.SortStableFunc(facts, func(a, b candidate) int { return cmp.Compare(b.score, a.score) })
	return facts[:min(len(facts), replacedMax)], err
}

// withUpdates adds later statements that resemble the best ones, with their scores. Without a
// language model nothing is superseded, and "I gave up on Vim" fits "My editor is Vim" far better
// than "Which editor do I use?". The hits are sorted, the best first.
func (f *follower) withUpdates(ctx context.Context, hits []candidate) ([]candidate, error) {
	isStatement := func(m *api.Memory) bool {
		return m != nil && m.Role != api.RoleAssistant && len(m.Text) <= statementBytesMax && !isQuestion(m.Text)
	}
	scope, allUsers, visible := visibleTo(f.q)
	filter := &api.Filter{Must: []api.Condition{visible}}
	for _, old := range slices.Clone(hits[:min(len(hits), statementsMax)]) {
		if !isStatement(old.memory) {
			continue
		}
		found, err := f.allowed.SearchMemories(ctx, f.collection, api.MemoryQuery{Text: old.text, Scope: scope, AllUsers: allUsers, AsOf: f.q.AsOf,
			Filter: filter, Limit: hitsMin, Select: api.Selection{Payload: true}})
		if err != nil {
			return nil, err
		}
		later := slices.DeleteFunc(backend.DecodeHits(found, ""), func(h api.MemoryHit) bool {
			return !isStatement(&h.Memory) || h.Created <= old.memory.Created || h.Parts.Meaning < updateMeaningMin ||
				slices.Contains(h.Sources, *old.memory.ID) || isSourceOfHit(*h.ID, hits) || api.SameText(h.Text, f.q.Text)
		})
		updates := make([]candidate, min(len(later), updatesMax))
		for i := range updates {
			updates[i].memory = &later[i].Memory
		}
		if updates, err = f.withOverriders(ctx, updates); err != nil {
			return nil, err
		}
		for _, update := range updates {
			hits = withScore(hits, update.memory, old.score)
		}
	}
	slices.SortStableFunc(hits, func(a, b candidate) int { return cmp.Compare(b.score, a.score) })
	return hits, nil
}

// withScore makes a memory a hit with at least the given score.
func withScore(hits []candidate, m *api.Memory, score float64) []candidate {
	at := rankOf(hits, m)
	if at == len(hits) {
		hits = append(hits, candidate{text: m.Text, memory: m})
	}
	hits[at].score = max(hits[at].score, score)
	return hits
}

// isSourceOfHit reports whether a message is the source of one of the hits.
func isSourceOfHit(message api.PointID, hits []candidate) bool {
	return slices.ContainsFunc(hits, func(h candidate) bool { return h.memory != nil && slices.Contains(h.memory.Sources, message) })
}
