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

// This file asks the model for facts, and checks what it answers.

const (
	earlierMessagesMax = 2   // that explain a part of a conversation
	shownBytesMax      = 400 // of each of them, and of a known memory
	knownPerMessage    = 10
	knownMax           = 30
	knownBytesMax      = 4_000 // in all, so that a prompt and its answer fit into 8,192 tokens
	factBytesMax       = 1_000
	// A fact may only replace one of the replaceableMax known memories that it resembles most,
	// and only if the memory scores higher for meaning and words than unrelated ones do.
	replaceableMax      = 3
	replaceableScoreMin = 0.1
	// invented is the llm.Fact.Replaces of a fact that shares no word with the messages.
	invented = -2
)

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
		known, err := m.knownMemories(ctx, j, part)
		if err != nil {
			return nil, err
		}
		excerpt := llm.Excerpt{Messages: asMessages(part), Earlier: asMessages(earlier), Zone: zone, Instructions: j.Instructions}
		for i := range known {
			excerpt.Known = append(excerpt.Known, clip(known[i].Text, shownBytesMax))
		}
		found, err := m.o.Finder.Facts(ctx, &excerpt)
		if err != nil {
			return nil, err
		}
		for i := range found {
			fact, ok := memoryOfFact(&found[i], j, part)
			same := func(m api.Memory) bool { return m.ValidTo == 0 && normalized(m.Text) == normalized(fact.Text) }
			switch at := slices.IndexFunc(known, same); {
			case !ok || slices.ContainsFunc(facts, same):
			case at >= 0:
				overtake(facts, &known[at], &fact)
				if found[i].Replaces == invented {
					continue
				}
				if isNews, err := m.renew(ctx, j, &fact, &known[at]); err != nil {
					return nil, err
				} else if isNews {
					facts = append(facts, fact)
				}
			case !isCopy(fact.Text, &excerpt):
				if at := found[i].Replaces; at >= 0 && overtake(facts, &known[at], &fact) {
					if err := m.replace(ctx, j, &fact, &known[at], known); err != nil {
						return nil, err
					}
				}
				facts = append(facts, fact)
			}
		}
	}
	return facts[:min(len(facts), api.MaxMemories)], nil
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

// asMessages returns stored messages in the form of a request.
func asMessages(messages []api.Memory) []api.Message {
	out := make([]api.Message, len(messages))
	for i := range messages {
		m := &messages[i]
		out[i] = api.Message{Role: m.Role, Name: m.Speaker, Content: m.Text, Created: m.Created}
	}
	return out
}

// earlierMessages returns the ends of the last messages before a time, so that the model knows what
// a "yes" answers.
func (m *Manager) earlierMessages(ctx context.Context, j *job, before api.Datetime) ([]api.Memory, error) {
	messages, err := m.lastMessages(ctx, j.Collection, j.Scope, before, earlierMessagesMax)
	for i := range messages {
		text := messages[i].Text
		messages[i].Text = strings.ToValidUTF8(text[max(0, len(text)-shownBytesMax):], "")
	}
	slices.Reverse(messages)
	return messages, err
}

// knownMemories returns the owner's memories from all sessions that fit the messages best, the
// oldest first.
func (m *Manager) knownMemories(ctx context.Context, j *job, messages []api.Memory) ([]api.Memory, error) {
	// A memory is still found if its successor begins in the future.
	agent := exactly("scope.agent_id", j.Owner.AgentID)
	if j.Owner.UserID != "" && !j.AgentOnly {
		agent = noOther("scope.agent_id", j.Owner.AgentID)
	}
	filter := &api.Filter{Must: []api.Condition{{IsEmpty: "superseded_by"}, agent}, MustNot: []api.Condition{isMessage}}
	if j.Owner.UserID == "" { // other sessions may be other people's
		filter.Must = append(filter.Must, exactly("scope.session_id", j.Owner.SessionID), exactly("scope.run_id", j.Owner.RunID))
	}
	var hits [][]api.MemoryHit
	for i := range messages {
		found, err := m.search(ctx, j, messages[i].Text, filter, knownPerMessage)
		if err != nil {
			return nil, err
		}
		hits = append(hits, found)
	}
	var known []api.Memory
	bytes := 0
	for rank := range knownPerMessage { // so that each message gets its best ones
		for _, found := range hits {
			if rank >= len(found) || len(known) == knownMax || slices.Contains(idsOf(known), *found[rank].ID) {
				continue
			}
			if size := min(len(found[rank].Text), shownBytesMax); bytes+size <= knownBytesMax {
				known, bytes = append(known, found[rank].Memory), bytes+size
			}
		}
	}
	if j.Owner.AgentID != "" {
		facts, err := overriders(ctx, m, j.Collection, api.MemoryList{Scope: j.Owner}, known)
		if err != nil {
			return nil, err
		}
		for i := range known {
			known[i] = *cmp.Or(facts[*known[i].ID], &known[i])
		}
	}
	slices.SortFunc(known, func(a, b api.Memory) int { return cmp.Or(a.Created.Compare(b.Created), a.ID.Compare(*b.ID)) })
	return slices.CompactFunc(known, func(a, b api.Memory) bool { return *a.ID == *b.ID }), nil
}

func (m *Manager) search(ctx context.Context, j *job, about string, filter *api.Filter, limit int) ([]api.MemoryHit, error) {
	if !text.HasWord(about) {
		return nil, nil
	}
	scope := j.Owner
	scope.AgentID = "" // the filter decides
	hits, err := m.SearchMemories(ctx, j.Collection, api.MemoryQuery{Text: about, Scope: scope, Filter: filter, Limit: limit,
		TimeZone: j.TimeZone, Select: api.Selection{Payload: true}})
	return backend.DecodeHits(hits, ""), err
}

// memoryOfFact returns the memory for a fact. ok is false if the fact has no words, is a question,
// or has nothing to do with the messages.
func memoryOfFact(f *llm.Fact, j *job, messages []api.Memory) (fact api.Memory, ok bool) {
	words := wordsOf(f.Text)
	if len(words) == 0 || len(f.Text) > factBytesMax || isQuestion(f.Text) {
		return fact, false
	}
	// Small models make up the numbers of messages, so shared words count first.
	shared := make([]int, len(messages))
	for i := range messages {
		shared[i] = sharedStems(words, messages[i].Text)
	}
	best := slices.Max(shared)
	sources := slices.Clone(f.Sources)
	if best > 0 && !slices.ContainsFunc(sources, func(i int) bool { return 2*shared[i] > best }) {
		sources = []int{slices.Index(shared, best)}
	}
	if best == 0 {
		f.Replaces = invented // a translation may be right, but an invention must not cost a memory
	}
	fact = api.Memory{Text: f.Text, Kind: f.Kind, Scope: j.Owner, Author: j.Author}
	for _, i := range sources {
		fact.Sources, fact.Created = append(fact.Sources, *messages[i].ID), messages[i].Created
	}
	fact.Sources = slices.Compact(fact.Sources)
	return fact, len(sources) > 0
}

// isCopy reports whether a fact only repeats a text that the model was shown, as small models do.
// A user's new message is the exception, because it may well be a fact as it stands.
func isCopy(fact string, e *llm.Excerpt) bool {
	same := func(text string) bool { return normalized(text) == normalized(fact) }
	says := func(m api.Message) bool { return same(m.Content) }
	if slices.ContainsFunc(e.Messages, func(m api.Message) bool { return m.Role == api.RoleUser && says(m) }) {
		return false
	}
	return slices.ContainsFunc(e.Known, same) || slices.ContainsFunc(e.Earlier, says) || slices.ContainsFunc(e.Messages, says)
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

// replace lets a fact supersede the memory that it contradicts according to the model. A pinned
// memory stays, and so does one about something else. If the memory is newer, as after the import
// of an old conversation, it is the fact that has ended.
func (m *Manager) replace(ctx context.Context, j *job, fact, old *api.Memory, known []api.Memory) error {
	similar, err := m.search(ctx, j, fact.Text, &api.Filter{Must: []api.Condition{{HasID: new(idsOf(known))}}}, replaceableMax)
	isOld := func(h api.MemoryHit) bool {
		return *h.ID == *old.ID && h.Parts.Meaning+h.Parts.Words >= replaceableScoreMin
	}
	switch {
	case old.Pinned || !slices.ContainsFunc(similar, isOld):
	case old.Created > fact.Created:
		fact.ValidTo = old.Created
	case old.Scope.AgentID != fact.Scope.AgentID:
		fact.Metadata, _ = json.Marshal(override{old.ID}) // an id has a JSON form
	default:
		fact.Supersedes = old.ID
	}
	return err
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
