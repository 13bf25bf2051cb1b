package memory

import (
	"context"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
)

// This file keeps outdated statements from misleading; see recall.go.

const (
	// replacedMax is how many replaced memories a context follows to their successors.
	replacedMax = 5
	// An assistant stores a fact within turnWithin of the prompt that has told it.
	turnWithin = api.Datetime(time.Hour / time.Microsecond)
)

func (r *recall) correct(ctx context.Context, f *findings) error {
	ctx = reqctx.Composing(ctx)
	for _, old := range f.replaced {
		old.score = old.parts.Meaning + old.parts.Words // its neighbors among the replaced ones are chance
		for _, source := range f.messages() {
			if slices.Contains(old.memory.Sources, *source.memory.ID) {
				old.inherit(source)
				source.outdated = true
			}
		}
	}

	sortByScore(f.replaced)
	for _, old := range f.replaced[:min(len(f.replaced), replacedMax)] {
		if err := r.addSuccessor(ctx, f, old); err != nil {
			return err
		}
	}
	return r.applyOverrides(ctx, f)
}

// messages returns all candidates that are messages.
func (f *findings) messages() (messages []*candidate) {
	for _, c := range slices.Concat(f.pinned, f.recent, f.hits) {
		if c.isMessage() {
			messages = append(messages, c)
		}
		if c.question != nil {
			messages = append(messages, c.question)
		}
	}
	return messages
}

// addSuccessor adds the current version of a replaced memory. "Ada has moved to Oslo" may fit
// "Where do I live?" far worse than "Ada lives in Berlin" did. It also marks the messages that told
// the replaced one.
func (r *recall) addSuccessor(ctx context.Context, f *findings, old *candidate) error {
	versions, err := r.allowed.MemoryHistory(ctx, r.collection, *old.memory.ID)
	if err != nil {
		return err
	}
	current, err := r.list(ctx, 1, hasID(idsOf(backend.DecodeMemories(versions))...))
	if err != nil {
		return err
	}

	corrected := ""
	if len(current) > 0 {
		corrected = current[0].text
	}
	for _, c := range f.messages() {
		if told(c.memory, old.memory, corrected) {
			old.inherit(c)
			c.outdated = true
		}
	}

	if len(current) > 0 && r.intent == wantsTopic && !r.isTheQuestion(current[0]) {
		f.hitOf(current[0].memory).inherit(old)
	}
	return nil
}

// told reports whether a message has told or repeated a memory that was corrected later. A fact
// that a tool has stored has no sources, so its turn is found by time and words: the prompt came
// just before it, and the reply before its correction.
func told(message, old *api.Memory, corrected string) bool {
	last := old.Created
	if message.Role == api.RoleAssistant {
		last = min(old.Created+turnWithin, old.ValidTo-1)
	} else if old.Kind == api.MemoryMessage || len(old.Sources) > 0 {
		return false
	}
	if message.Created < old.Created-turnWithin || message.Created > last || message.Supersedes != nil {
		return false
	}

	said, was := termsOf(clip(message.Text, searchedBytesMax)), topicTerms(clip(old.Text, searchedBytesMax))
	gone := was.without(termsOf(clip(corrected, searchedBytesMax)))
	if len(gone) > 0 && gone.shared(said) == 0 {
		return false
	}
	return len(was) > 0 && 2*was.shared(said) >= len(was)
}

// applyOverrides puts the facts that override hits in their places, and marks the messages from
// which these hits came; see override.
func (r *recall) applyOverrides(ctx context.Context, f *findings) error {
	var memories []api.Memory
	for _, c := range f.hits {
		if c.memory != nil {
			memories = append(memories, *c.memory)
		}
	}
	list := api.MemoryList{Scope: api.MemoryScope{UserID: r.q.Scope.UserID, AgentID: r.q.Scope.AgentID}, Filter: r.q.Filter, AsOf: r.q.AsOf}
	facts, err := overriders(ctx, r.allowed, r.collection, list, memories)
	if err != nil {
		return err
	}

	for _, old := range memories {
		fact := facts[*old.ID]
		if fact == nil {
			continue
		}
		for _, c := range f.messages() {
			c.outdated = c.outdated || slices.Contains(old.Sources, *c.memory.ID)
		}

		at := indexOf(f.hits, &old)
		f.hitOf(fact).inherit(f.hits[at])
		f.hits = slices.Delete(f.hits, at, at+1)
	}
	return nil
}
