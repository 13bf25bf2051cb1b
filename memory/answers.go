package memory

import (
	"cmp"
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/text"
)

// This file links a brief answer to its question. The link is made when the message is
// stored, because later its question may be deleted, and an equal text may be another question.

// answersMax is how many brief messages of a context get their questions.
const answersMax = 16

// link is the part of a message's metadata that says what it answers. At most one field is set.
type link struct {
	// Answers is the question before it. Other answers may have come in between: those of a group, or
	// one that this message corrects.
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
			return link{Follows: new(hashID("deleted"))}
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
		stored.ID = new(hashID("deleted"))
	} else if at := slices.IndexFunc(r.tail, func(m api.Memory) bool { return r.sameText(i, &m) }); at >= 0 {
		return &r.tail[at]
	} else if r.stored[i] != nil {
		stored.ID, stored.Metadata = r.stored[i].ID, r.stored[i].Metadata
	}
	return &stored
}

// findQuestions gives brief answers their questions. The user's come first, because they
// tell more.
func (r *recall) findQuestions(ctx context.Context, f *findings) error {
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

	answers := append(prompts, replies...)
	for _, answer := range answers[:min(len(answers), answersMax)] {
		question, err := r.questionOf(ctx, answer.memory)
		if err != nil {
			return err
		}
		if question == nil {
			continue
		}

		answer.question = candidateOf(question)
		if at := indexOf(f.hits, question); at >= 0 {
			answer.question = f.hits[at]
		}
	}
	return r.findOtherAnswers(ctx, f)
}

// findOtherAnswers adds all answers to the questions of the hits, because "No" may have been
// followed by "Sorry, yes".
func (r *recall) findOtherAnswers(ctx context.Context, f *findings) error {
	first := map[api.PointID]*candidate{} // the best answer to each question
	var ids []api.PointID
	sessions := &api.Filter{}
	for _, c := range f.hits {
		if c.question != nil && originOf(c.memory).Answers != nil && first[*c.question.memory.ID] == nil {
			first[*c.question.memory.ID], ids = c, append(ids, *c.question.memory.ID)
			sessions.Should = append(sessions.Should, exactly("scope.session_id", c.memory.Scope.SessionID))
		}
	}
	if len(ids) == 0 {
		return nil
	}

	all, err := r.list(ctx, hitsMax, api.Condition{Filter: sessions}, namesAny("metadata.answers", ids))
	for i, found := range all { // the newest first
		id := originOf(found.memory).Answers
		if id == nil || first[*id] == nil || r.isTheQuestion(found) {
			continue
		}

		c := f.hitOf(found.memory)
		c.question = first[*id].question
		c.inherit(first[*id])
		for _, later := range all[:i] {
			isSameRun := sameSpeaker(later.memory, c.memory) && indexOf(f.hits, later.memory) >= 0
			if isSameRun && f.hitOf(later.memory).question == c.question {
				c.later = f.hitOf(later.memory)
			}
		}
	}
	return err
}

func sameSpeaker(a, b *api.Memory) bool { return a.Role == b.Role && a.Speaker == b.Speaker }

// questionOf returns the visible message that a brief one needs, or nil.
func (r *recall) questionOf(ctx context.Context, answer *api.Memory) (*api.Memory, error) {
	o := originOf(answer)
	id := cmp.Or(o.Answers, o.Follows)

	// A client or an earlier version has stored the message without a link.
	if id == nil && o.Key == nil {
		before, err := lastMessages(ctx, r.allowed, r.collection, answer.Scope, answer.Created, 1)
		if err != nil {
			return nil, err
		}
		if len(before) > 0 && (o.After == "" || o.After == digestOf(answer.Scope, asMessage(&before[0]))) {
			id = before[0].ID
		}
	}
	if id == nil {
		return nil, nil
	}

	found, err := r.list(ctx, 1, hasID(*id))
	if err != nil || len(found) == 0 {
		return nil, err
	}
	question := found[0].memory
	if !text.Asks(question.Text) && (standsAlone(answer.Text) || isBare(question.Text)) {
		return nil, nil
	}
	return question, nil
}
