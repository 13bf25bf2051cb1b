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

// unlinkedMax is how many brief messages without a link get their questions. Each needs a read.
const unlinkedMax = 16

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
	if old := r.edits[i]; old != nil && originOf(old).link != (link{}) && !r.answersEdit(i, known) {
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

// answersEdit reports whether edit i moves on to the new version of its question. It does not if a
// stored correction follows, because that stays with the old version.
func (r *request) answersEdit(i int, known []bool) bool {
	isCorrected := i+1 < len(known) && known[i+1] && r.Messages[i+1].Role == r.Messages[i].Role
	return i > 0 && r.edits[i-1] != nil && !isCorrected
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

// findAnswers gives brief answers their questions, and questions all their answers.
func (r *recall) findAnswers(ctx context.Context, f *findings) error {
	if err := r.findQuestions(ctx, f); err != nil {
		return err
	}
	if err := r.findOtherAnswers(ctx, f); err != nil {
		return err
	}

	linkCorrections(f.recent)
	linkCorrections(f.hits)
	return nil
}

// findQuestions reads the messages that the brief ones need.
func (r *recall) findQuestions(ctx context.Context, f *findings) error {
	followers, err := r.briefMessages(ctx, f)
	if err != nil || len(followers) == 0 {
		return err
	}
	questions, err := r.list(ctx, len(followers), hasID(slices.Collect(maps.Keys(followers))...))
	if err != nil {
		return err
	}

	for _, question := range questions {
		if at := indexOf(f.hits, question.memory); at >= 0 {
			question = f.hits[at]
		}
		for _, answer := range followers[*question.memory.ID] {
			if precedes(question, answer) && needs(answer.memory.Text, question.memory.Text) {
				answer.question = question
			}
		}
	}
	return nil
}

// briefMessages returns the brief candidates by the id of the message that they answer or follow.
func (r *recall) briefMessages(ctx context.Context, f *findings) (followers map[api.PointID][]*candidate, err error) {
	followers = map[api.PointID][]*candidate{}
	unlinked := 0
	for _, c := range slices.Concat(f.pinned, f.recent, f.hits) {
		if !c.isMessage() || !isBrief(c.memory.Text) {
			continue
		}

		o := originOf(c.memory)
		id := cmp.Or(o.Answers, o.Follows)
		if id == nil && o.Key == nil && unlinked < unlinkedMax {
			unlinked++
			if id, err = r.messageBefore(ctx, c.memory); err != nil {
				return nil, err
			}
		}
		if id != nil {
			followers[*id] = append(followers[*id], c)
		}
	}
	return followers, nil
}

// messageBefore stands in for the link of a message that a client or an earlier version has stored.
// It returns nil if the message before it is gone.
func (r *recall) messageBefore(ctx context.Context, m *api.Memory) (*api.PointID, error) {
	found, err := lastMessages(ctx, r.allowed, r.collection, m.Scope, m.Created, 1)
	if err != nil || len(found) == 0 {
		return nil, err
	}

	before := &found[0]
	isAdjacent := len(originOf(before).Deleted) == 0
	if after := originOf(m).After; after != "" {
		isAdjacent = isAdjacent && after == digestOf(m.Scope, asMessage(before))
	}
	if !isAdjacent {
		return nil, nil
	}
	return before.ID, nil
}

// precedes reports whether a question is not newer than an answer that names its id. A newer one
// has only got the id of a deleted question with the same text.
func precedes(question, answer *candidate) bool {
	return question.memory.Created <= answer.memory.Created
}

// needs reports whether the message before a brief one explains it.
func needs(brief, before string) bool {
	return text.Asks(before) || !standsAlone(brief) && !isBare(before)
}

// findOtherAnswers adds all answers to the questions among the hits, and to the questions of the
// hits. "No" may have been followed by "Sorry, yes".
func (r *recall) findOtherAnswers(ctx context.Context, f *findings) error {
	best := map[api.PointID]*candidate{} // each question, or its best answer
	for _, c := range slices.Backward(f.hits) {
		if c.isMessage() && text.Asks(c.memory.Text) {
			best[*c.memory.ID] = c
		}
	}
	for _, c := range slices.Backward(f.hits) {
		if id := c.answered(); id != nil {
			best[*id] = c
		}
	}
	if len(best) == 0 {
		return nil
	}

	answers, err := r.list(ctx, hitsMax, namesAny(answersPath, slices.Collect(maps.Keys(best))))
	for _, answer := range answers {
		id := originOf(answer.memory).Answers
		if id == nil || best[*id] == nil || r.isTheQuestion(answer) {
			continue
		}

		question := best[*id]
		if *question.memory.ID != *id {
			question = question.question
		}
		if !precedes(question, answer) {
			continue
		}

		hit := f.hitOf(answer.memory)
		hit.question = question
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
