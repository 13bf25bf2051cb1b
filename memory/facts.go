package memory

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/text"
	"github.com/vectord/vectord/models/llm"
)

// This file asks the model for facts, and then which memories they replace. grounds.go checks its
// answers.

const (
	earlierMessagesMax = 2   // that explain a part of a conversation
	shownBytesMax      = 400 // of each of them, and of a known memory
	factBytesMax       = 1_000
	// A fact is compared with the similarMax known memories that it resembles most. It may replace
	// one only if that scores higher for meaning and words than unrelated ones do.
	similarMax          = 5
	replaceableScoreMin = 0.1
	// rivalsMax is how many memories the model judges at once, so that the prompt fits its context.
	rivalsMax = 10
)

// claim is a fact that the model has found.
type claim struct {
	api.Memory
	same   *api.Memory  // the known memory that it restates, or nil
	rivals []api.Memory // the known memories that it may replace
	// replaces is the memory that it makes untrue, or nil.
	replaces *api.Memory
}

// findFacts returns the memories that the messages of a job teach.
func (m *Manager) findFacts(ctx context.Context, j *job, messages []api.Memory) (facts []api.Memory, err error) {
	zone, err := api.ParseTimeZone(j.TimeZone)
	if err != nil || len(messages) == 0 {
		return nil, err
	}
	earlier, err := m.earlierMessages(ctx, j, messages[0].Created)
	if err != nil {
		return nil, err
	}

	for rest := splitLong(messages); len(rest) > 0; {
		part := rest[:learnedPart.fitting(rest)]
		rest = rest[len(part):]

		excerpt := &llm.Excerpt{Messages: asMessages(part), Earlier: asMessages(earlier), Zone: zone, Instructions: j.Instructions}
		claims, err := m.findClaims(ctx, j, excerpt, earlier, part)
		if err != nil {
			return nil, err
		}
		if err := m.judgeRivals(ctx, excerpt, claims); err != nil {
			return nil, err
		}
		for _, c := range claims {
			if facts, err = m.appendIfNews(ctx, j, facts, c); err != nil {
				return nil, err
			}
		}
	}
	return facts[:min(len(facts), api.MaxMemories)], nil
}

// findClaims returns the facts of an excerpt that its messages support.
func (m *Manager) findClaims(ctx context.Context, j *job, e *llm.Excerpt, earlier, part []api.Memory) (claims []*claim, err error) {
	found, err := m.o.Finder.Facts(ctx, e)
	if err != nil {
		return nil, err
	}

	shown := slices.Concat(earlier, part)
	for _, f := range found {
		sources := sourcesOf(&f, shown, len(earlier))
		if !hasFormOfFact(f.Text) || len(sources) == 0 || isCopy(f.Text, shown) || !isGrounded(f.Text, shown, sources) {
			continue
		}

		c := &claim{Memory: api.Memory{Text: f.Text, Kind: f.Kind, Scope: j.Owner, Author: j.Author}}
		said := ""
		for _, i := range sources {
			if i >= len(earlier) {
				c.addSource(&shown[i])
				said += shown[i].Text + "\n"
			}
		}
		if err := m.compareWithKnown(ctx, j, c, said); err != nil {
			return nil, err
		}
		claims = append(claims, c)
	}

	if len(claims) == 0 && len(found) > 0 {
		m.o.Logger.Info("the messages support none of the facts that the model has found; vectord bench facts tests a model", "facts", len(found))
	}
	return claims, nil
}

// addSource gives a fact the time of a message, and lets it expire no later.
func (c *claim) addSource(message *api.Memory) {
	if !slices.Contains(c.Sources, *message.ID) {
		c.Sources = append(c.Sources, *message.ID)
	}
	c.Created = message.Created
	if message.Expires != 0 {
		c.Expires = min(cmp.Or(c.Expires, message.Expires), message.Expires)
	}
}

// sourcesOf returns the ascending positions of the messages that tell a fact. The first of them
// only explain the others, so there are no sources unless one of the others is among them.
func sourcesOf(f *llm.Fact, messages []api.Memory, earlier int) (sources []int) {
	_, claimed := subjectOf(f.Text)
	shared := make([]int, len(messages))
	for i := range messages {
		shared[i] = termsOf(claimed).shared(termsOf(messages[i].Text))
	}
	best := slices.Max(shared)

	// Small models make up the numbers of messages, so shared words count first.
	for _, i := range f.Sources {
		if 2*shared[earlier+i] > best || best == 0 {
			sources = append(sources, earlier+i)
		}
	}
	if len(sources) == 0 && best > 0 {
		sources = []int{slices.Index(shared, best)}
		if at := slices.Index(shared[earlier:], best); at >= 0 {
			sources[0] = earlier + at
		}
	}
	if len(sources) == 0 {
		return nil
	}

	last := sources[len(sources)-1]
	if last+1 < len(messages) && text.Asks(messages[last].Text) && messages[last+1].Role == api.RoleUser && isBrief(messages[last+1].Text) {
		sources, last = append(sources, last+1), last+1 // the answer has confirmed the question
	}
	if last < earlier {
		return nil
	}
	return sources
}

// compareWithKnown finds the memory that a claim restates, or else its rivals. said has the
// messages that tell the claim.
func (m *Manager) compareWithKnown(ctx context.Context, j *job, c *claim, said string) error {
	similar, err := m.similarMemories(ctx, j, c.Text)
	for _, old := range similar {
		switch {
		case restates(c.Text, old.Text):
			c.same, c.rivals = &old, nil
			return nil
		case old.Pinned:
		case statesChange(c.Text, old.Text, said):
			c.replaces = &old
		case mayReplace(c.Text, old.Text, said):
			c.rivals = append(c.rivals, old)
		}
	}
	return err
}

// judgeRivals asks the model which rivals the claims replace, if they have any.
func (m *Manager) judgeRivals(ctx context.Context, e *llm.Excerpt, claims []*claim) error {
	claims = slices.DeleteFunc(slices.Clone(claims), func(c *claim) bool { return len(c.rivals) == 0 || c.replaces != nil })
	for len(claims) > 0 {
		var facts, known []string
		for len(facts) < len(claims) && len(known)+len(claims[len(facts)].rivals) <= rivalsMax {
			c := claims[len(facts)]
			facts = append(facts, c.Text)
			for _, rival := range c.rivals {
				if shown := clip(rival.Text, shownBytesMax); !slices.Contains(known, shown) {
					known = append(known, shown)
				}
			}
		}

		replaced, err := m.o.Finder.Replaced(ctx, e, facts, known)
		if api.KindOf(err) == api.KindUnprocessable { // another attempt would fail too, and lose the facts
			m.o.Logger.Warn("the model has not judged which memories new facts replace, so both stay", "error", err)
		} else if err != nil {
			return err
		}

		for i, at := range replaced {
			isChosen := func(rival api.Memory) bool { return at >= 0 && clip(rival.Text, shownBytesMax) == known[at] }
			if rival := slices.IndexFunc(claims[i].rivals, isChosen); rival >= 0 {
				claims[i].replaces = &claims[i].rivals[rival]
			}
		}
		claims = claims[len(facts):]
	}
	return nil
}

// appendIfNews appends the memory of a claim to the facts of a task, unless it is known.
func (m *Manager) appendIfNews(ctx context.Context, j *job, facts []api.Memory, c *claim) ([]api.Memory, error) {
	fact := c.Memory
	if slices.ContainsFunc(facts, func(other api.Memory) bool { return other.ValidTo == 0 && restates(fact.Text, other.Text) }) {
		return facts, nil
	}

	if c.same != nil {
		overtake(facts, c.same, &fact)
		isNews, err := m.renew(ctx, j, &fact, c.same)
		if err != nil || !isNews {
			return facts, err
		}
	} else if c.replaces != nil && overtake(facts, c.replaces, &fact) {
		replace(&fact, c.replaces)
	}
	return append(facts, fact), nil
}

// splitLong returns the messages, with several pieces for each that is too long for the model.
func splitLong(messages []api.Memory) (pieces []api.Memory) {
	for _, m := range messages {
		for rest := m.Text; rest != ""; rest = rest[len(m.Text):] {
			m.Text = clip(rest, learnedPart.bytes)
			pieces = append(pieces, m)
		}
	}
	return pieces
}

// asMessage returns a stored message in the form of a request.
func asMessage(m *api.Memory) *api.Message {
	return &api.Message{Role: m.Role, Name: m.Speaker, Content: m.Text, Created: m.Created}
}

func asMessages(messages []api.Memory) []api.Message {
	out := make([]api.Message, len(messages))
	for i := range messages {
		out[i] = *asMessage(&messages[i])
	}
	return out
}

// earlierMessages returns the ends of the last messages before a time, so that the model knows what
// a "yes" answers.
func (m *Manager) earlierMessages(ctx context.Context, j *job, before api.Datetime) ([]api.Memory, error) {
	messages, err := lastMessages(ctx, m, j.Collection, j.Scope, before, earlierMessagesMax)
	for i := range messages {
		text := messages[i].Text
		messages[i].Text = strings.ToValidUTF8(text[max(0, len(text)-shownBytesMax):], "")
	}
	slices.Reverse(messages)
	return messages, err
}

// similarMemories returns the owner's memories from all sessions that resemble a fact, the best
// first.
func (m *Manager) similarMemories(ctx context.Context, j *job, fact string) (similar []api.Memory, err error) {
	// A memory is still found if its successor begins in the future.
	agent := exactly("scope.agent_id", j.Owner.AgentID)
	if j.Owner.UserID != "" && !j.AgentOnly {
		agent = noOther("scope.agent_id", j.Owner.AgentID)
	}
	filter := &api.Filter{Must: []api.Condition{{IsEmpty: "superseded_by"}, agent}, MustNot: []api.Condition{isMessage}}
	if j.Owner.UserID == "" { // other sessions may be other people's
		filter.Must = append(filter.Must, exactly("scope.session_id", j.Owner.SessionID), exactly("scope.run_id", j.Owner.RunID))
	}

	scope := j.Owner
	scope.AgentID = "" // the filter decides
	hits, err := m.SearchMemories(ctx, j.Collection, api.MemoryQuery{Text: fact, Scope: scope, Filter: filter, Limit: similarMax,
		TimeZone: j.TimeZone, Select: api.Selection{Payload: true}})
	for _, h := range backend.DecodeHits(hits, "") {
		if h.Parts.Meaning+h.Parts.Words >= replaceableScoreMin {
			similar = append(similar, h.Memory)
		}
	}
	if err != nil || j.Owner.AgentID == "" {
		return similar, err
	}

	overriding, err := overriders(ctx, m, j.Collection, api.MemoryList{Scope: j.Owner}, similar)
	for i := range similar {
		similar[i] = *cmp.Or(overriding[*similar[i].ID], &similar[i])
	}
	return similar, err
}

// overtake handles a memory that changes twice within one task. It ends the fact that would replace
// the memory, if next is from a later message, and keeps the same words of the memory. Otherwise
// they may change different parts of it. It reports whether no fact replaces the memory now.
func overtake(facts []api.Memory, old, next *api.Memory) bool {
	i := slices.IndexFunc(facts, func(f api.Memory) bool {
		return f.Supersedes != nil && *f.Supersedes == *old.ID || overrides(&f, old)
	})
	if i < 0 {
		return true
	}
	differs := func(word string) bool {
		return sharedStems([]string{word}, facts[i].Text) != sharedStems([]string{word}, next.Text)
	}
	isReturn := normalized(next.Text) == normalized(old.Text)
	if facts[i].Created >= next.Created || !isReturn && slices.ContainsFunc(wordsOf(old.Text), differs) {
		return false
	}
	facts[i].Supersedes, facts[i].Metadata, facts[i].ValidTo = nil, nil, next.Created
	return true
}

// replace lets a fact supersede an old memory. If that is newer, as after the import of an old
// conversation, it is the fact that has ended.
func replace(fact, old *api.Memory) {
	switch {
	case old.Created > fact.Created:
		fact.ValidTo = old.Created
	case old.Scope.AgentID != fact.Scope.AgentID:
		fact.Metadata, _ = json.Marshal(override{old.ID}) // an id has a JSON form
	default:
		fact.Supersedes = old.ID
	}
}

// renew handles a fact that repeats a memory of the user. That is news if an agent has heard
// otherwise in between. Then a new version of the memory ends the override.
func (m *Manager) renew(ctx context.Context, j *job, fact, old *api.Memory) (isNews bool, err error) {
	found, err := overriders(ctx, m, j.Collection, api.MemoryList{Scope: api.MemoryScope{UserID: old.Scope.UserID}}, []api.Memory{*old})
	if fact.Scope.AgentID == "" {
		fact.Supersedes = old.ID
	}
	return found[*old.ID] != nil && found[*old.ID].Created < fact.Created, err
}
