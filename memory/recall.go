package memory

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/text"
)

// A search finds a candidate for each tokensPerHit of the budget, within these bounds.
const tokensPerHit, hitsMin, hitsMax = 20, 20, 200

// Recall implements api.Memories.Recall. It reads memories through allowed, which may hide some.
// The caller checks the permission for q.Documents.
func (m *Manager) Recall(ctx context.Context, allowed backend.Memories, collection string, q api.RecallQuery) (api.Recalled, error) {
	collection, err := collectionOrDefault(collection)
	if err := cmp.Or(err, q.Check()); err != nil {
		return api.Recalled{}, err
	}
	zone, _ := api.ParseTimeZone(q.TimeZone)
	now := m.o.Now()
	if q.AsOf != 0 {
		now = time.UnixMicro(int64(q.AsOf))
	}
	q.Tokens = cmp.Or(q.Tokens, api.DefaultRecallTokens)
	limit := min(max(q.Tokens/tokensPerHit, hitsMin), hitsMax)
	overview := q.MinScore == nil && asksForOverview(q.Text)
	if overview {
		q.Text, limit = "", hitsMax
	}
	pinned, hits, err := m.candidates(ctx, allowed, collection, &q, limit, overview)
	if err != nil {
		return api.Recalled{}, err
	}
	// Applications store a prompt before they recall for it.
	hits = slices.DeleteFunc(hits, func(h candidate) bool {
		return h.isMessage() && api.SameText(h.memory.Text, q.Text)
	})
	f := follower{allowed: allowed, collection: collection, q: &q, outdated: map[api.PointID]bool{}}
	if len(hits) > 0 && text.HasWord(q.Text) { // without any hit, there is no successor
		if hits, err = f.withSuccessors(reqctx.Composing(ctx), hits); err != nil {
			return api.Recalled{}, err
		}
	}
	if hits, err = f.withOverriders(reqctx.Composing(ctx), hits); err != nil {
		return api.Recalled{}, err
	}
	if q.Documents != "" && text.HasWord(q.Text) {
		found, err := m.Passages(ctx, q.Documents, q.Scope.AgentID, api.DocumentQuery{Text: q.Text, Limit: limit})
		if err != nil {
			return api.Recalled{}, err
		}
		for _, hit := range found.Passages {
			hits = append(hits, candidate{text: hit.Text, score: hit.Score, document: &hit})
		}
	}
	hits = relevant(hits, &q)
	if text.HasWord(q.Text) {
		if hits, err = f.withUpdates(reqctx.Composing(ctx), hits); err != nil {
			return api.Recalled{}, err
		}
	}
	hits = newestOfEach(hits)
	slices.SortStableFunc(pinned, func(a, b candidate) int { return cmp.Compare(rankOf(hits, a.memory), rankOf(hits, b.memory)) })
	c := newComposer(&q, now.In(zone), f.outdated)
	c.noteSession(q.Scope.SessionID, hits)
	c.addAll(pinned, q.Tokens/2) // they must leave room for the answer
	c.addAll(answerFirst(hits), q.Tokens)
	c.addAll(pinned, q.Tokens)
	return c.recalled(), nil
}

// answerFirst moves the best hit that is not pinned up to the second place. Pinned hits could
// otherwise take the room that they must leave for it.
func answerFirst(hits []candidate) []candidate {
	i := slices.IndexFunc(hits, func(c candidate) bool { return c.memory == nil || !c.memory.Pinned })
	if i <= 1 {
		return hits
	}
	return slices.Concat(hits[:1], hits[i:i+1], hits[1:i], hits[i+1:])
}

// candidate is a memory or a document's passage that may become a line of a context.
type candidate struct {
	text     string
	score    float64
	parts    api.MemoryParts
	again    []api.Datetime // the times of older hits with the same text
	memory   *api.Memory
	document *api.DocumentHit
}

func (c *candidate) isMessage() bool { return c.memory != nil && c.memory.Kind == api.MemoryMessage }

// candidates returns the pinned memories, and those that fit the question or else are the newest.
// Only an overview has the newest messages too.
func (m *Manager) candidates(ctx context.Context, allowed backend.Memories, collection string, q *api.RecallQuery,
	limit int, overview bool) (pinned, hits []candidate, err error) {
	if !m.CollectionExists(m.ResolveAlias(collection)) {
		return nil, nil, nil
	}
	// Strict mode judges what the caller has asked for, as in a list. This list is empty, and so it is
	// fast.
	asked := new(*cmp.Or(q.Filter, &api.Filter{}))
	asked.Must = append(slices.Clip(asked.Must), api.Condition{HasID: &[]api.PointID{}})
	if _, err := allowed.ListMemories(ctx, collection, api.MemoryList{Scope: q.Scope, Filter: asked, IncludeMessages: true, Limit: 1}); err != nil {
		return nil, nil, err
	}
	ctx = reqctx.Composing(ctx)
	scope, allUsers, visible := visibleTo(q)
	list := func(more ...api.Condition) (found []candidate, err error) {
		page, err := allowed.ListMemories(ctx, collection, api.MemoryList{Scope: scope, AllUsers: allUsers, AsOf: q.AsOf, Limit: limit,
			IncludeMessages: len(more) > 0, Filter: &api.Filter{Must: append(more, visible)}, Select: api.Selection{Payload: true}})
		for _, memory := range backend.DecodeMemories(page.Memories) {
			found = append(found, candidate{text: memory.Text, memory: &memory})
		}
		return found, err
	}
	isPinned := api.FieldCondition{Key: "pinned", Match: &api.Match{Value: &api.Scalar{Kind: api.ScalarBool, Bool: true}}}
	if pinned, err = list(api.Condition{Field: &isPinned}); err != nil {
		return nil, nil, err
	}
	if !text.HasWord(q.Text) {
		hits, err = list()
		if err != nil || !overview {
			return pinned, hits, err
		}
		messages, err := list(isMessage)
		return pinned, overviewOf(hits, messages), err
	}
	found, err := allowed.SearchMemories(ctx, collection, api.MemoryQuery{Text: q.Text, Scope: scope, AllUsers: allUsers, AsOf: q.AsOf,
		TimeZone: q.TimeZone, Limit: limit, Filter: &api.Filter{Must: []api.Condition{visible}}, Select: api.Selection{Payload: true}})
	for _, h := range backend.DecodeHits(found, "") {
		c := candidate{text: h.Text, score: h.Score, parts: h.Parts, memory: &h.Memory}
		if h.Passage != nil {
			c.text = withGaps(h.Passage.Text, h.Passage.Start > 0, h.Passage.End < len(strings.TrimRightFunc(h.Text, unicode.IsSpace)))
		}
		hits = append(hits, c)
	}
	return pinned, hits, err
}

// visibleTo selects the memories that a context may have. One search ranks them all, so that the
// same words count the same in each.
func visibleTo(q *api.RecallQuery) (scope api.MemoryScope, allUsers bool, visible api.Condition) {
	s := q.Scope
	all := func(conditions ...api.Condition) api.Condition {
		return api.Condition{Filter: &api.Filter{Must: conditions}}
	}
	agent := noOther("scope.agent_id", s.AgentID)
	own := []api.Condition{exactly("scope.user_id", s.UserID)}
	if s.AgentID != "" || s.UserID == "" {
		own = append(own, agent)
	}
	// Without a user, only a session or a run tells people apart.
	if s.UserID == "" && (s.SessionID != "" || s.RunID == "") {
		own = append(own, exactly("scope.session_id", s.SessionID))
	}
	if s.UserID == "" && (s.RunID != "" || s.SessionID == "") {
		own = append(own, exactly("scope.run_id", s.RunID))
	}
	scope, visible = api.MemoryScope{UserID: s.UserID}, all(own...)
	if !q.OwnOnly {
		// Messages without a user were still said by somebody, and so were their facts.
		shared := &api.Filter{MustNot: []api.Condition{isMessage}, Must: []api.Condition{{IsEmpty: "scope.user_id"}, {IsEmpty: "sources"},
			agent, noOther("scope.session_id", s.SessionID), noOther("scope.run_id", s.RunID)}}
		scope, allUsers = api.MemoryScope{}, s.UserID != ""
		visible = api.Condition{Filter: &api.Filter{Should: []api.Condition{visible, {Filter: shared}}}}
	}
	if !q.Filter.Empty() {
		visible = all(visible, api.Condition{Filter: q.Filter})
	}
	return scope, allUsers, visible
}
