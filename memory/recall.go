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
)

const (
	// By default, a hit needs scoreMin, and scoreShareMin of the best score. Unrelated texts score
	// about 0.05.
	scoreMin, scoreShareMin = 0.1, 1.0 / 3
	// A search finds a candidate for each tokensPerHit of the budget, within these bounds.
	tokensPerHit, hitsMin, hitsMax = 20, 20, 200
	// One text gets at most an excerptsMin-th of the budget, or excerptTokensMin.
	excerptsMin, excerptTokensMin = 10, 100
	// searchedBytesMax is how much of a long text without a passage is searched for its excerpt.
	searchedBytesMax = 2_000
)

// Recall implements api.Memories.Recall. It reads memories through allowed, which may hide some.
// The caller checks the permission for q.Documents.
func (m *Manager) Recall(ctx context.Context, allowed backend.Memories, collection string, q api.RecallQuery) (api.Recalled, error) {
	if err := q.Check(); err != nil {
		return api.Recalled{}, err
	}
	zone, _ := api.ParseTimeZone(q.TimeZone)
	now := m.o.Now()
	if q.AsOf != 0 {
		now = time.UnixMicro(int64(q.AsOf))
	}
	q.Tokens = cmp.Or(q.Tokens, api.DefaultRecallTokens)
	limit := min(max(q.Tokens/tokensPerHit, hitsMin), hitsMax)
	collection = cmp.Or(collection, api.DefaultMemoryCollection)
	pinned, hits, err := m.candidates(ctx, allowed, collection, &q, limit)
	if err != nil {
		return api.Recalled{}, err
	}
	// Applications store a prompt before they recall for it.
	hits = slices.DeleteFunc(hits, func(h candidate) bool {
		return h.memory.Kind == api.MemoryMessage && api.SameText(h.memory.Text, q.Text)
	})
	if err := markOutdated(ctx, allowed, collection, &q, hits); err != nil {
		return api.Recalled{}, err
	}
	if q.Documents != "" && hasWord(q.Text) {
		passages, err := m.SearchDocuments(ctx, q.Documents, api.DocumentQuery{Text: q.Text, Limit: min(limit, m.hitsMaxOf(q.Documents))})
		if err != nil {
			return api.Recalled{}, err
		}
		for i := range passages {
			hits = append(hits, candidate{text: passages[i].Text, score: passages[i].Score, document: &passages[i]})
		}
	}
	c := newComposer(&q, now.In(zone))
	c.addAll(pinned, q.Tokens/2) // they must leave room for the answer
	c.addAll(relevant(hits, &q), q.Tokens)
	c.addAll(pinned, q.Tokens)
	return c.recalled(), nil
}

// hitsMaxOf returns how many hits a search of a collection's documents may ask for.
func (m *Manager) hitsMaxOf(collection string) int {
	info, _ := m.ReachableInfo(collection) // the search reports the error
	if s := info.Config.StrictMode; s != nil && s.Enabled != nil && *s.Enabled && s.MaxQueryLimit != nil {
		return *s.MaxQueryLimit
	}
	return api.MaxDocuments
}

// candidate is a memory or a document's passage that may become a line of a context.
type candidate struct {
	text     string
	score    float64
	outdated bool // it is a message, and a fact from it has been replaced
	memory   *api.Memory
	document *api.DocumentHit
}

// candidates returns the pinned memories, and those that fit the question or else are the newest.
func (m *Manager) candidates(ctx context.Context, allowed backend.Memories, collection string, q *api.RecallQuery,
	limit int) (pinned, hits []candidate, err error) {
	if !m.CollectionExists(m.ResolveAlias(collection)) {
		return nil, nil, nil
	}
	// Strict mode judges what the caller has asked for, as in a list.
	if _, err := allowed.ListMemories(ctx, collection, api.MemoryList{Scope: q.Scope, Filter: q.Filter, IncludeMessages: true, Limit: 1}); err != nil {
		return nil, nil, err
	}
	ctx = reqctx.Composing(ctx)
	scope, allUsers, visible := visibleTo(q)
	if !q.Filter.Empty() {
		visible = api.Condition{Filter: &api.Filter{Must: []api.Condition{visible, {Filter: q.Filter}}}}
	}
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
	if !hasWord(q.Text) {
		hits, err = list()
		return pinned, hits, err
	}
	found, err := allowed.SearchMemories(ctx, collection, api.MemoryQuery{Text: q.Text, Scope: scope, AllUsers: allUsers, AsOf: q.AsOf,
		TimeZone: q.TimeZone, Limit: limit, Filter: &api.Filter{Must: []api.Condition{visible}}, Select: api.Selection{Payload: true}})
	for _, h := range backend.DecodeHits(found, "") {
		c := candidate{text: h.Text, score: h.Score, memory: &h.Memory}
		if h.Passage != nil {
			c.text = withGaps(h.Passage.Text, h.Passage.Start > 0, h.Passage.End < len(strings.TrimRightFunc(h.Text, unicode.IsSpace)))
		}
		hits = append(hits, c)
	}
	return pinned, hits, err
}

// markOutdated marks the messages whose facts have been replaced. Otherwise a reader would trust "I
// live in Berlin" whenever the context lacks the move to Oslo.
func markOutdated(ctx context.Context, allowed backend.Memories, collection string, q *api.RecallQuery, hits []candidate) error {
	messages, ids := map[api.PointID]*candidate{}, []api.Scalar{}
	for i, h := range hits {
		if h.memory.Kind == api.MemoryMessage {
			messages[*h.memory.ID], ids = &hits[i], append(ids, api.Scalar{Kind: api.ScalarString, String: h.memory.ID.String()})
		}
	}
	if len(messages) == 0 {
		return nil
	}
	page, err := allowed.ListMemories(reqctx.Composing(ctx), collection, api.MemoryList{Scope: api.MemoryScope{UserID: q.Scope.UserID},
		IncludeSuperseded: new(true), Limit: api.MaxMemories, Select: api.Selection{Payload: true}, Filter: &api.Filter{
			Must:    []api.Condition{{Field: &api.FieldCondition{Key: "sources", Match: &api.Match{Any: &ids}}}},
			MustNot: []api.Condition{{IsEmpty: "superseded_by"}}}})
	for _, fact := range backend.DecodeMemories(page.Memories) {
		for _, id := range fact.Sources {
			if message := messages[id]; message != nil && (q.AsOf == 0 || fact.ValidTo <= q.AsOf) {
				message.outdated = true
			}
		}
	}
	return err
}

// visibleTo selects the memories that a context may have. One search ranks them all, so that the
// same words count the same in each.
func visibleTo(q *api.RecallQuery) (scope api.MemoryScope, allUsers bool, visible api.Condition) {
	s := q.Scope
	noOther := func(key, value string) api.Condition {
		return api.Condition{Filter: &api.Filter{Should: []api.Condition{{IsEmpty: key}, exactly(key, value)}}}
	}
	agent := noOther("scope.agent_id", s.AgentID)
	if s.UserID == "" {
		return scope, false, agent
	}
	own := api.Condition{Filter: &api.Filter{Must: []api.Condition{equals("scope.user_id", s.UserID)}}}
	if s.AgentID != "" {
		own.Filter.Must = append(own.Filter.Must, agent)
	}
	if q.OwnOnly {
		return api.MemoryScope{UserID: s.UserID}, false, own
	}
	// Messages without a user were still said by somebody, and so was what a session has.
	shared := &api.Filter{MustNot: []api.Condition{isMessage}, Must: []api.Condition{{IsEmpty: "scope.user_id"}, agent,
		noOther("scope.session_id", s.SessionID), noOther("scope.run_id", s.RunID)}}
	return scope, true, api.Condition{Filter: &api.Filter{Should: []api.Condition{own, {Filter: shared}}}}
}

// relevant returns the hits that score high enough, the best first.
func relevant(hits []candidate, q *api.RecallQuery) []candidate {
	if len(hits) == 0 || !hasWord(q.Text) {
		return hits
	}
	hits = withoutSources(hits)
	slices.SortStableFunc(hits, func(a, b candidate) int { return cmp.Compare(b.score, a.score) })
	least := *cmp.Or(q.MinScore, new(max(scoreMin, scoreShareMin*hits[0].score)))
	return slices.DeleteFunc(hits, func(c candidate) bool { return c.score < least })
}

// withoutSources lets facts stand in for the message that they came from, with its score if that is
// better. The message stays if it says much more than they do.
func withoutSources(hits []candidate) []candidate {
	facts := map[api.PointID][]*candidate{}
	for i := range hits {
		for j := 0; hits[i].memory != nil && j < len(hits[i].memory.Sources); j++ {
			id := hits[i].memory.Sources[j]
			facts[id] = append(facts[id], &hits[i])
		}
	}
	covered := map[*api.Memory]bool{}
	for _, h := range hits {
		if h.memory == nil || h.memory.Kind != api.MemoryMessage {
			continue
		}
		bytes := 0
		for _, fact := range facts[*h.memory.ID] {
			bytes += len(fact.text)
		}
		if covered[h.memory] = len(h.memory.Text) <= 2*bytes; covered[h.memory] {
			for _, fact := range facts[*h.memory.ID] {
				fact.score = max(fact.score, h.score)
			}
		}
	}
	return slices.DeleteFunc(hits, func(h candidate) bool { return covered[h.memory] })
}

// The sections of a context, in order.
const (
	sectionFacts = iota
	sectionMessages
	sectionDocuments
)

var headings = [...]string{"Known facts:\n", "From earlier conversations:\n", "From documents:\n"}

// composer fills a context.
type composer struct {
	zone          *time.Location
	words         []string // of the question
	excerptTokens int

	head     string
	tokens   int // of head, and of all sections with lines
	sections [len(headings)][]line
	have     map[string]bool // the normalized text of each line
	out      api.Recalled
}

type line struct {
	text    string
	created api.Datetime
}

func newComposer(q *api.RecallQuery, now time.Time) *composer {
	head := now.Format("Today is Monday, 2006-01-02.\n")
	words := wordsOf(clip(q.Text, searchedBytesMax))
	slices.Sort(words)
	return &composer{zone: now.Location(), words: slices.Compact(words), excerptTokens: max(q.Tokens/excerptsMin, excerptTokensMin),
		head: head, tokens: tokensIn(head), have: map[string]bool{},
		out: api.Recalled{Memories: []api.RecalledMemory{}}}
}

// addAll adds each candidate that is no repeat, if the context then has at most so many tokens.
func (c *composer) addAll(candidates []candidate, tokensMax int) {
	const usefulTokensMin = 15 // a shorter excerpt says nothing
	isBest := true
	for i := range candidates {
		one := &candidates[i]
		text := clip(one.text, max(searchedBytesMax, 2*tokensMax))
		key := normalized(text)
		if c.have[key] {
			continue
		}
		section, label, created := c.place(one)
		fixed := tokensIn(label + "\n")
		if len(c.sections[section]) == 0 {
			fixed += tokensIn(headings[section])
		}
		tokens := c.excerptTokens
		if one.memory != nil && one.memory.Pinned { // a rule should not lose its exception
			tokens = max(tokens, tokensMax/2)
		} else if isBest { // it is shortened to fit; the others would only be fragments
			tokens, isBest = max(min(tokens, tokensMax-c.tokens-fixed-1), usefulTokensMin), false
		}
		excerpt := excerptOf(withGaps(text, false, len(text) < len(one.text)), c.words, tokens)
		if cost := fixed + tokensIn(" "+excerpt); c.tokens+cost <= tokensMax {
			c.tokens, c.have[key] = c.tokens+cost, true
			c.sections[section] = append(c.sections[section], line{label + " " + excerpt + "\n", created})
			c.record(one, excerpt)
		}
	}
}

// place returns the section of a candidate, and the beginning of its line.
func (c *composer) place(one *candidate) (section int, label string, created api.Datetime) {
	if d := one.document; d != nil {
		return sectionDocuments, "- " + oneLine(strings.TrimSuffix(d.Document+", "+d.Heading, ", ")) + ":", 0
	}
	m, label := one.memory, "-"
	if m.Created != 0 {
		label = time.UnixMicro(int64(m.Created)).In(c.zone).Format("- (2006-01-02)")
	}
	if m.Kind != api.MemoryMessage {
		return sectionFacts, label, m.Created
	}
	label += " " + oneLine(cmp.Or(m.Speaker, m.Role, "somebody"))
	if one.outdated {
		label += ", since changed"
	}
	return sectionMessages, label + ":", m.Created
}

func (c *composer) record(one *candidate, excerpt string) {
	if one.document != nil {
		hit := *one.document
		hit.Text = excerpt
		c.out.Documents = append(c.out.Documents, hit)
		return
	}
	m := one.memory
	c.out.Memories = append(c.out.Memories, api.RecalledMemory{ID: *m.ID, Text: excerpt, Score: one.score, Kind: m.Kind, Scope: m.Scope,
		Created: m.Created, Pinned: m.Pinned, Role: m.Role, Speaker: m.Speaker, Sources: m.Sources})
}

// recalled returns the context. Its lines are in the order of time, so that a reader sees which of
// two statements is the newer one.
func (c *composer) recalled() api.Recalled {
	if len(c.have) == 0 {
		return c.out
	}
	var b strings.Builder
	b.WriteString(c.head)
	for i, lines := range c.sections {
		if len(lines) > 0 {
			b.WriteString(headings[i])
		}
		slices.SortStableFunc(lines, func(a, b line) int { return a.created.Compare(b.created) })
		for _, l := range lines {
			b.WriteString(l.text)
		}
	}
	c.out.Text = b.String()
	c.out.Tokens = tokensIn(c.out.Text)
	return c.out
}

// withGaps returns a part of a text, with marks where more comes before or after it.
func withGaps(part string, before, after bool) string {
	if before {
		part = "… " + part
	}
	if after {
		part += " …"
	}
	return part
}
