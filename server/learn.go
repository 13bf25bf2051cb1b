package server

import (
	"cmp"
	"slices"
	"strings"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// Limits of the memories that a language model compares with a conversation.
const (
	messagesCompared   = 10 // only the last messages of the conversation
	memoriesForMessage = 10
)

// learnMemories stores the facts of a conversation. If a fact contradicts a stored memory, the new
// memory supersedes the old one, which remains in the history.
func (a *memoriesAPI) learnMemories(r *request, c rest.Conversation) error {
	if a.facts == nil {
		return api.Errorf(api.KindUnsupported,
			"this server has no language model: start it with --llm-url and --llm-model, or store single texts with PUT")
	}
	owner, err := r.caller.MemoryScope(r.collection, c.Scope.Scope())
	if err != nil {
		return err
	}
	messages, learned := withText(c.Messages), []rest.LearnedMemory{}
	if len(messages) == 0 {
		return r.json(map[string][]rest.LearnedMemory{"memories": learned})
	}
	known, err := a.knownMemories(r, messages, owner)
	if err != nil {
		return err
	}
	texts := make([]string, len(known))
	for i := range texts {
		texts[i] = known[i].Text
	}
	facts, err := a.facts.Facts(r.ctx, messages, texts)
	if err != nil {
		return err
	}
	if facts = facts[:min(len(facts), api.MaxMemories)]; len(facts) > 0 {
		results, err := a.of(r).StoreMemories(r.ctx, r.collection, newMemories(facts, known, owner, r.caller.Author()),
			&api.MemoryDedup{}, api.WriteOptions{})
		if err != nil {
			return err
		}
		for i := range results {
			learned = append(learned, rest.LearnedMemory{MemoryResult: results[i], Text: facts[i].Text})
		}
	}
	return r.json(map[string][]rest.LearnedMemory{"memories": learned})
}

// withText returns the messages that contain a text. The others call tools or show images.
func withText(all []rest.Message) (messages []api.Message) {
	for _, m := range all {
		if text := strings.TrimSpace(string(m.Content)); text != "" {
			messages = append(messages, api.Message{Role: m.Role, Name: m.Name, Content: text})
		}
	}
	return messages
}

// newMemories converts facts to memories. A known memory can have only one successor, so only the
// first fact that contradicts it supersedes it.
func newMemories(facts []api.Fact, known []api.Memory, owner api.MemoryScope, author string) []api.Memory {
	memories := make([]api.Memory, len(facts))
	superseded := map[int]bool{}
	for i, f := range facts {
		memories[i] = api.Memory{Text: f.Text, Kind: f.Kind, Scope: owner, Author: author}
		if f.Replaces >= 0 && !superseded[f.Replaces] {
			superseded[f.Replaces] = true
			memories[i].Supersedes = known[f.Replaces].ID
		}
	}
	return memories
}

// knownMemories returns the memories that are similar to the last messages of the conversation. It
// returns only memories of exactly this owner that a fact can supersede.
func (a *memoriesAPI) knownMemories(r *request, messages []api.Message, owner api.MemoryScope) ([]api.Memory, error) {
	// A memory is still found if its successor begins in the future.
	others := api.Filter{Must: []api.Condition{{IsEmpty: "superseded_by"}}}
	for _, key := range owner.Keys() { // exclude memories that also belong to somebody else
		if key.Value == "" {
			others.Must = append(others.Must, api.Condition{IsEmpty: key.Path})
		}
	}
	var known []api.Memory
	for _, m := range messages[max(0, len(messages)-messagesCompared):] {
		text := strings.ToValidUTF8(m.Content[:min(len(m.Content), api.MaxDocumentBytes)], "")
		hits, err := a.of(r).SearchMemories(r.ctx, r.collection, api.MemoryQuery{Text: text, Scope: owner,
			Filter: &others, Limit: memoriesForMessage, Select: api.Selection{Payload: true}})
		if err != nil && api.KindOf(err) != api.KindUnprocessable { // the model may find no word in a text
			return nil, err
		}
		for _, hit := range hits {
			if of, err := api.ParseMemory(hit.Payload); err == nil {
				of.ID = &hit.ID
				known = append(known, of)
			}
		}
	}
	slices.SortFunc(known, func(a, b api.Memory) int {
		return cmp.Or(a.Created.Compare(b.Created), a.ID.Compare(*b.ID))
	})
	return slices.CompactFunc(known, func(a, b api.Memory) bool { return *a.ID == *b.ID }), nil
}
