package memory

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// This file links a brief answer to its question. The link is made when the message is
// stored, because later its question may be deleted, and an equal text may be another question.

// answersMax is how many brief messages of a context get their questions.
const answersMax = 16

// noMessage stands for a deleted message in a link.
var noMessage = hashID("deleted")

// link is the part of a message's metadata that says what it answers. At most one field is set.
type link struct {
	// Answers is the question before it. Other answers may have come in between, from a group or from
	// the same speaker.
	Answers *api.PointID `json:"answers,omitempty"`
	// Follows is the message before it, if that is no question.
	Follows *api.PointID `json:"follows,omitempty"`
}

// linkOf returns the link of new message i. added has the memories of the new messages before it.
func (r *request) linkOf(i int, known []bool, added []api.Memory) link {
	message := &r.Messages[i]
	if !isBrief(message.Content) {
		return link{}
	}
	if old := r.edits[i]; old != nil && originOf(old).link != (link{}) {
		return originOf(old).link
	}

	var before *api.Memory
	switch {
	case i > 0 && !known[i-1]:
		before = &added[len(added)-1]
	case i > 0:
		before = r.storedAs(i - 1)
	case r.isTurn && len(r.tail) > 0 && r.edits[i] == nil:
		before = &r.tail[0]
		if deleted := originOf(before).Deleted; len(deleted) > 0 { // they came after it
			return link{Follows: &deleted[0]}
		}
		if r.TTL > 0 && int64(r.Created-before.Created) > 1000*r.TTL { // later ones may have expired
			return link{Follows: &noMessage}
		}
	default:
		return link{}
	}

	// "Are you sure?" and its answer still belong to the first question.
	doubts := func(s string) bool { return isQuestion(s) && isBare(s) }
	continues := before.Role == message.Role || doubts(message.Content) || doubts(before.Text)
	switch {
	case continues && originOf(before).Answers != nil:
		return originOf(before).link
	case text.Asks(before.Text) && (before.Role != message.Role || before.Speaker != message.Name):
		return link{Answers: before.ID}
	}
	return link{Follows: before.ID}
}

// storedAs returns the memory of known message i. If that was deleted, its id names none.
func (r *request) storedAs(i int) *api.Memory {
	if r.sameAs[i] != nil {
		return r.sameAs[i]
	}

	m := &r.Messages[i]
	stored := api.Memory{ID: &r.ids[i], Role: m.Role, Speaker: m.Name, Text: m.Content}
	if r.deleted[i] || r.keys[i] != nil && r.tombstones[*r.keys[i]] {
		stored.ID = &noMessage
	} else if at := slices.IndexFunc(r.tail, func(m api.Memory) bool { return r.sameText(i, &m) }); at >= 0 {
		return &r.tail[at]
	} else if r.stored[i] != nil {
		stored.ID, stored.Metadata = r.stored[i].ID, r.stored[i].Metadata
	}
	return &stored
}

// findQuestions gives brief answers their questions, and their corrections.
func (r *recall) findQuestions(ctx context.Context, f *findings) error {
	var ids []api.PointID
	follows := map[*candidate]api.PointID{}
	for _, answer := range f.briefMessages() {
		id, err := r.questionID(ctx, answer.memory)
		if err != nil {
			return err
		}
		if id != nil {
			follows[answer], ids = *id, append(ids, *id)
		}
	}
	if len(ids) == 0 {
		return nil
	}

	questions, err := r.list(ctx, answersMax, hasID(ids...))
	if err != nil {
		return err
	}
	for _, question := range questions {
		if at := indexOf(f.hits, question.memory); at >= 0 {
			question = f.hits[at]
		}
		for answer, id := range follows {
			if id == *question.memory.ID && needs(answer.memory.Text, question.memory.Text) {
				answer.question = question
			}
		}
	}

	if err := r.findOtherAnswers(ctx, f); err != nil {
		return err
	}
	linkCorrections(f.recent)
	linkCorrections(f.hits)
	return nil
}

// briefMessages returns up to answersMax candidates that may need a question. The user's come
// first, because they tell more.
func (f *findings) briefMessages() []*candidate {
	var prompts, replies []*candidate
	for _, c := range slices.Concat(f.pinned, f.recent, f.hits) {
		switch {
		case !c.isMessage() || !isBrief(c.memory.Text):
		case c.isReply():
			replies = append(replies, c)
		default:
			prompts = append(prompts, c)
		}
	}

	all := append(prompts, replies...)
	return all[:min(len(all), answersMax)]
}

// questionID returns the id of the message that a brief one answers or follows, or nil.
func (r *recall) questionID(ctx context.Context, answer *api.Memory) (*api.PointID, error) {
	o := originOf(answer)
	if o.link != (link{}) || o.Key != nil {
		return cmp.Or(o.Answers, o.Follows), nil
	}

	// A client or an earlier version has stored the message without a link.
	before, err := lastMessages(ctx, r.allowed, r.collection, answer.Scope, answer.Created, 1)
	if err != nil || len(before) == 0 {
		return nil, err
	}
	if o.After != "" && o.After != digestOf(answer.Scope, asMessage(&before[0])) {
		return nil, nil
	}
	return before[0].ID, nil
}

// needs reports whether the message before a brief one explains it.
func needs(brief, before string) bool {
	return text.Asks(before) || !standsAlone(brief) && !isBare(before)
}

// findOtherAnswers adds all answers to the questions of the hits, because "No" may have been
// followed by "Sorry, yes".
func (r *recall) findOtherAnswers(ctx context.Context, f *findings) error {
	best := map[api.PointID]*candidate{} // the answer to each question
	sessions := &api.Filter{}
	for _, c := range f.hits {
		if id := c.answered(); id != nil && best[*id] == nil {
			best[*id] = c
			sessions.Should = append(sessions.Should, exactly("scope.session_id", c.memory.Scope.SessionID))
		}
	}
	if len(best) == 0 {
		return nil
	}

	questions := slices.Collect(maps.Keys(best))
	others, err := r.list(ctx, hitsMax, api.Condition{Filter: sessions}, namesAny("metadata.answers", questions))
	for _, other := range others {
		id := originOf(other.memory).Answers
		if id == nil || best[*id] == nil || r.isTheQuestion(other) {
			continue
		}

		hit := f.hitOf(other.memory)
		hit.question = best[*id].question
		hit.inherit(best[*id])
	}
	return err
}

// answered returns the id of the question that a candidate answers, if that is visible.
func (c *candidate) answered() *api.PointID {
	if c.question == nil {
		return nil
	}
	return originOf(c.memory).Answers
}

// linkCorrections links each answer to its speaker's next answer to the same question.
func linkCorrections(all []*candidate) {
	answers := slices.DeleteFunc(slices.Clone(all), func(c *candidate) bool { return c.answered() == nil })
	slices.SortStableFunc(answers, func(a, b *candidate) int { return a.memory.Created.Compare(b.memory.Created) })

	type run struct {
		question      api.PointID
		role, speaker string
	}
	next := map[run]*candidate{}
	for _, c := range slices.Backward(answers) {
		own := run{*c.question.memory.ID, c.memory.Role, c.memory.Speaker}
		c.later, next[own] = next[own], c
	}
}
