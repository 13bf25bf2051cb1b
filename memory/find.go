package memory

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"unicode"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
)

// This file reads the candidates for a context; see recall.go.

const (
	// A context follows statementsMax statements, of up to statementBytesMax each, to updatesMax later
	// ones. These need updateMeaningMin; other remarks of the same person reach about 0.4.
	statementsMax, statementBytesMax, updatesMax, updateMeaningMin = 2, 300, 2, 0.45
)

func (r *recall) find(ctx context.Context) (f *findings, err error) {
	f = &findings{}
	if r.m.CollectionExists(r.m.ResolveAlias(r.collection)) {
		if err := r.checkFilter(ctx); err != nil {
			return nil, err
		}
		if err := r.findMemories(reqctx.Composing(ctx), f); err != nil {
			return nil, err
		}
	}
	if r.q.Documents == "" || r.intent != wantsTopic {
		return f, nil
	}

	found, err := r.m.Passages(ctx, r.q.Documents, r.q.Scope.AgentID, api.DocumentQuery{Text: r.topic, Limit: r.limit})
	for _, hit := range found.Passages {
		f.hits = append(f.hits, &candidate{document: &hit, text: hit.Text, score: hit.Score})
	}
	return f, err
}

// checkFilter lets strict mode judge what the caller has asked for, as in a list. This list is
// empty, and so it is fast.
func (r *recall) checkFilter(ctx context.Context) error {
	asked := new(*cmp.Or(r.q.Filter, &api.Filter{}))
	asked.Must = append(slices.Clip(asked.Must), hasID())
	_, err := r.allowed.ListMemories(ctx, r.collection, api.MemoryList{Scope: r.q.Scope, Filter: asked, IncludeMessages: true, Limit: 1})
	return err
}

func (r *recall) findMemories(ctx context.Context, f *findings) (err error) {
	if f.pinned, err = r.list(ctx, r.limit, api.IsTrue("pinned")); err != nil {
		return err
	}
	if f.recent, err = r.recentMessages(ctx); err != nil {
		return err
	}

	switch r.intent {
	case wantsTopic:
		err = r.findTopic(ctx, f)
	case wantsNewest:
		f.hits, err = r.list(ctx, r.limit)
	case wantsOverview:
		f.hits, err = r.overview(ctx)
	}
	if err != nil {
		return err
	}
	if err := r.findAnswers(ctx, f); err != nil {
		return err
	}
	return r.listReplaced(ctx, f)
}

// list returns the newest visible facts. With conditions, it returns messages too.
func (r *recall) list(ctx context.Context, limit int, conditions ...api.Condition) (found []*candidate, err error) {
	page, err := r.allowed.ListMemories(ctx, r.collection, api.MemoryList{Scope: r.scope, AllUsers: r.allUsers, AsOf: r.q.AsOf, Limit: limit,
		IncludeMessages: len(conditions) > 0, Filter: &api.Filter{Must: append(conditions, r.visible)}, Select: api.Selection{Payload: true}})
	for _, memory := range backend.DecodeMemories(page.Memories) {
		found = append(found, candidateOf(&memory))
	}
	return found, err
}

// query returns a search for visible memories.
func (r *recall) query(about string, limit int) api.MemoryQuery {
	return api.MemoryQuery{Text: about, Scope: r.scope, AllUsers: r.allUsers, AsOf: r.q.AsOf, TimeZone: r.q.TimeZone, Limit: limit,
		Filter: &api.Filter{Must: []api.Condition{r.visible}}, Select: api.Selection{Payload: true}}
}

// search returns the hits of a query, the best first.
func (r *recall) search(ctx context.Context, q api.MemoryQuery) (hits []*candidate, err error) {
	found, err := r.allowed.SearchMemories(ctx, r.collection, q)
	for _, h := range backend.DecodeHits(found, "") {
		c := &candidate{memory: &h.Memory, text: h.Text, score: h.Score, parts: h.Parts}
		if h.Passage != nil {
			c.text = withGaps(h.Passage.Text, h.Passage.Start > 0, h.Passage.End < len(strings.TrimRightFunc(h.Text, unicode.IsSpace)))
		}
		hits = append(hits, c)
	}
	return hits, err
}

// findTopic finds the current and the superseded memories that fit the question.
func (r *recall) findTopic(ctx context.Context, f *findings) (err error) {
	if f.hits, err = r.search(ctx, r.query(r.topic, r.limit)); err != nil {
		return err
	}
	f.hits = slices.DeleteFunc(f.hits, r.isTheQuestion)
	if len(f.hits) == 0 { // then there is no successor either
		return nil
	}
	if err := r.findUpdates(ctx, f); err != nil {
		return err
	}

	replaced := r.query(r.topic, hitsMax)
	replaced.AsOf, replaced.IncludeSuperseded, replaced.Filter = 0, new(true), r.replacedFilter()
	f.replaced, err = r.search(ctx, replaced)
	return err
}

// listReplaced finds the newest replaced memories for a context without a search. Its messages may
// have told them.
func (r *recall) listReplaced(ctx context.Context, f *findings) error {
	if r.intent == wantsTopic || len(f.messages()) == 0 {
		return nil
	}

	list := api.MemoryList{Scope: r.scope, AllUsers: r.allUsers, IncludeSuperseded: new(true), IncludeMessages: true, Limit: hitsMax,
		Filter: r.replacedFilter(), Select: api.Selection{Payload: true}}
	page, err := r.allowed.ListMemories(ctx, r.collection, list)
	for _, memory := range backend.DecodeMemories(page.Memories) {
		f.replaced = append(f.replaced, candidateOf(&memory))
	}
	return err
}

// replacedFilter selects the visible memories that were superseded at the time of the question.
func (r *recall) replacedFilter() *api.Filter {
	filter := &api.Filter{Must: []api.Condition{r.visible}, MustNot: []api.Condition{{IsEmpty: "superseded_by"}}}
	if r.q.AsOf != 0 {
		ended := api.FieldCondition{Key: "valid_to", Datetime: &api.DatetimeRange{LTE: &r.q.AsOf}}
		filter.Must = append(filter.Must, api.Condition{Field: &ended})
	}
	return filter
}

// isTheQuestion reports whether a hit is what the caller has just sent. Applications store a prompt
// before they recall for it.
func (r *recall) isTheQuestion(c *candidate) bool {
	return c.isMessage() && (api.SameText(c.memory.Text, r.q.Text) || api.SameText(c.memory.Text, r.q.Before))
}

// findUpdates adds later statements that resemble the best hits. Without a language model nothing
// is superseded, and "I gave up on Vim" fits "My editor is Vim" far better than "Which editor do I
// use?".
func (r *recall) findUpdates(ctx context.Context, f *findings) error {
	for _, old := range slices.Clone(f.hits[:min(len(f.hits), statementsMax)]) {
		if !isStatement(old) {
			continue
		}
		similar, err := r.search(ctx, r.query(old.text, hitsMin))
		if err != nil {
			return err
		}

		updates := slices.DeleteFunc(similar, func(c *candidate) bool { return !mayUpdate(c, old) || r.isTheQuestion(c) })
		for _, update := range updates[:min(len(updates), updatesMax)] {
			f.hitOf(update.memory).inherit(old)
		}
	}
	return nil
}

func isStatement(c *candidate) bool {
	said := c.memory.Text
	return !c.isReply() && len(said) <= statementBytesMax && !isQuestion(said) && !(c.isMessage() && isBare(said))
}

// mayUpdate reports whether a hit of the search for an old statement may tell its change.
func mayUpdate(c, old *candidate) bool {
	isLater := c.memory.Created > old.memory.Created && !slices.Contains(c.memory.Sources, *old.memory.ID)
	ofAnother := c.isMessage() && old.isMessage() && c.memory.Speaker != old.memory.Speaker
	return isStatement(c) && isLater && !ofAnother && c.parts.Meaning >= updateMeaningMin
}

// overview takes the newest facts and messages by turns, so that neither crowds the other out. The
// assistant's replies come last, because they are long and say little about the user.
func (r *recall) overview(ctx context.Context) ([]*candidate, error) {
	facts, err := r.list(ctx, hitsMax)
	if err != nil {
		return nil, err
	}
	messages, err := r.list(ctx, hitsMax, isMessage)

	var all, replies []*candidate
	for _, c := range messages {
		switch {
		case asksForOverview(c.text):
		case c.isReply():
			replies = append(replies, c)
		case len(facts) > 0:
			all, facts = append(all, facts[0], c), facts[1:]
		default:
			all = append(all, c)
		}
	}
	return slices.Concat(all, facts, replies), err
}

// recentMessages returns the last messages of the asking session, or else of the agent's latest
// session. Messages such as "No" come too, but do not count.
func (r *recall) recentMessages(ctx context.Context) ([]*candidate, error) {
	if r.q.Recent == 0 {
		return nil, nil
	}
	ofSession := func(session string) ([]*candidate, error) {
		return r.list(ctx, r.q.Recent+tailMessages, isMessage, exactly("scope.agent_id", r.q.Scope.AgentID), exactly("scope.session_id", session))
	}

	var messages []*candidate
	var err error
	if r.q.Scope.SessionID != "" {
		if messages, err = ofSession(r.q.Scope.SessionID); err != nil {
			return nil, err
		}
	}
	if len(messages) == 0 {
		latest, err := r.list(ctx, 1, isMessage, exactly("scope.agent_id", r.q.Scope.AgentID))
		if err != nil || len(latest) == 0 {
			return nil, err
		}
		if messages, err = ofSession(latest[0].memory.Scope.SessionID); err != nil {
			return nil, err
		}
	}

	var recent []*candidate
	counted := 0
	for _, c := range slices.DeleteFunc(messages, r.isTheQuestion) {
		if counted == r.q.Recent {
			break
		}
		if standsAlone(c.text) {
			counted++
		}
		c.showsEnd = true // it says what remains to be done
		recent = append(recent, c)
	}
	return recent, nil
}

func hasID(ids ...api.PointID) api.Condition {
	return api.Condition{HasID: new(append([]api.PointID{}, ids...))}
}
