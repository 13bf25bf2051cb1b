package memory

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
)

// A context is made in four steps, each in a file of its name:
//
//  1. find reads the memories and passages that may belong into it.
//  2. correct puts the current versions beside or in place of outdated ones.
//  3. select drops the hits that are not worth their tokens.
//  4. compose writes the lines that fit the budget.
//
// Only the first two steps read from the collection.

// A search finds a candidate for each tokensPerHit of the budget, within these bounds.
const tokensPerHit, hitsMin, hitsMax = 20, 20, 200

// Recall implements api.Memories.Recall. It reads memories through allowed, which may hide some.
// The caller checks the permission for q.Documents.
func (m *Manager) Recall(ctx context.Context, allowed backend.Memories, collection string, q api.RecallQuery) (api.Recalled, error) {
	collection, err := collectionOrDefault(collection)
	if err != nil {
		return api.Recalled{}, err
	}
	if err := q.Check(); err != nil {
		return api.Recalled{}, err
	}
	r := m.newRecall(allowed, collection, q)

	found, err := r.find(ctx)
	if err != nil {
		return api.Recalled{}, err
	}
	if err := r.correct(ctx, found); err != nil {
		return api.Recalled{}, err
	}
	r.selectFrom(found)
	return r.compose(found), nil
}

// recall is one call of Recall.
type recall struct {
	m          *Manager
	allowed    backend.Memories
	collection string
	q          api.RecallQuery
	now        time.Time // in the caller's zone

	intent intent
	topic  string // the text to search for; only with wantsTopic
	limit  int    // of hits

	// These select the memories that the context may have; see visibleTo.
	scope    api.MemoryScope
	allUsers bool
	visible  api.Condition
}

func (m *Manager) newRecall(allowed backend.Memories, collection string, q api.RecallQuery) *recall {
	q.Tokens = cmp.Or(q.Tokens, api.DefaultRecallTokens)
	r := &recall{m: m, allowed: allowed, collection: collection, q: q, limit: min(max(q.Tokens/tokensPerHit, hitsMin), hitsMax)}
	r.intent, r.topic = intentOf(&q)
	r.scope, r.allUsers, r.visible = visibleTo(&q)

	r.now = m.o.Now()
	if q.AsOf != 0 {
		r.now = time.UnixMicro(int64(q.AsOf))
	}
	zone, _ := api.ParseTimeZone(q.TimeZone) // the query was checked
	r.now = r.now.In(zone)
	return r
}

// findings are the candidates for a context, as they pass through the steps.
type findings struct {
	pinned   []*candidate
	recent   []*candidate // see api.RecallQuery.Recent; the newest first
	hits     []*candidate
	replaced []*candidate // superseded memories that fit the question; they get no line
}

// candidate is a memory or a document's passage that may become a line of a context.
type candidate struct {
	memory   *api.Memory
	document *api.DocumentHit
	text     string // of a long memory, the passage that fits
	score    float64
	parts    api.MemoryParts

	question *candidate     // the message that this brief one answers
	later    *candidate     // its speaker's next answer to that, which may correct it
	showsEnd bool           // an excerpt must have the end of the text
	outdated bool           // it is a message that was corrected since
	again    []api.Datetime // the times at which its speaker has said the same before
}

func candidateOf(m *api.Memory) *candidate { return &candidate{memory: m, text: m.Text} }

func (c *candidate) isMessage() bool { return c.memory != nil && c.memory.Kind == api.MemoryMessage }

func (c *candidate) isReply() bool { return c.isMessage() && c.memory.Role == api.RoleAssistant }

// inherit makes a candidate fit the question at least as well as another one, for which it stands.
func (c *candidate) inherit(from *candidate) {
	c.score = max(c.score, from.score)
	c.parts.Meaning = max(c.parts.Meaning, from.parts.Meaning)
	c.parts.Words = max(c.parts.Words, from.parts.Words)
	c.parts.Date = max(c.parts.Date, from.parts.Date)
}

// hitOf returns the hit with a memory, which it adds if there is none.
func (f *findings) hitOf(m *api.Memory) *candidate {
	at := indexOf(f.hits, m)
	if at < 0 {
		at, f.hits = len(f.hits), append(f.hits, candidateOf(m))
	}
	return f.hits[at]
}

// indexOf returns the position of a memory among candidates, or -1.
func indexOf(all []*candidate, m *api.Memory) int {
	return slices.IndexFunc(all, func(c *candidate) bool { return c.memory != nil && *c.memory.ID == *m.ID })
}

func sortByScore(all []*candidate) {
	slices.SortStableFunc(all, func(a, b *candidate) int { return cmp.Compare(b.score, a.score) })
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
		shared := &api.Filter{MustNot: []api.Condition{isMessage}, Must: []api.Condition{{IsEmpty: "scope.user_id"}, {IsEmpty: sourcesPath},
			agent, noOther("scope.session_id", s.SessionID), noOther("scope.run_id", s.RunID)}}
		scope, allUsers = api.MemoryScope{}, s.UserID != ""
		visible = api.Condition{Filter: &api.Filter{Should: []api.Condition{visible, {Filter: shared}}}}
	}
	if !q.Filter.Empty() {
		visible = all(visible, api.Condition{Filter: q.Filter})
	}
	return scope, allUsers, visible
}
