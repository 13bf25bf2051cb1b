package memory

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
)

// This file recognizes messages by the ids that applications give them. It has the last word on the
// messages that repeats.go takes for new ones.
//
// The id of a point comes from the texts of a history, so it changes with an edit, and in a branch
// with another session. So a message also gets a key in its metadata, which stays the same.

const (
	keyPath = "metadata.message_key"
	// An id of uniqueIDBytesMin or more is unique among the chats of a user. A shorter one may be a
	// position, so it counts only within a session.
	uniqueIDBytesMin = 16
	keysPerList      = 200
)

// messageKeys returns the key of each message, or nil. owner is the result of ownerOf.
func messageKeys(c *api.Conversation, owner api.MemoryScope) []*api.PointID {
	const second = api.Datetime(time.Second / time.Microsecond)

	keys, counts := make([]*api.PointID, len(c.Messages)), map[api.PointID]int{}
	for i := range c.Messages {
		switch m := &c.Messages[i]; {
		case len(m.ID) >= uniqueIDBytesMin:
			keys[i] = new(hashID(owner, m.Role, m.Name, m.ID))
		case m.ID != "" && c.Scope.SessionID != "":
			keys[i] = new(hashID(c.Scope, m.Role, m.Name, m.ID))
		case m.Created%second != 0: // nobody says the same twice within a fraction of a second
			keys[i] = new(hashID(owner, textOf(m), int64(m.Created)))
		default:
			continue
		}
		counts[*keys[i]]++
	}

	for i, key := range keys {
		if key != nil && counts[*key] > 1 { // such an id identifies nothing
			keys[i] = nil
		}
	}
	return keys
}

// matchKeys marks the messages as known whose keys are stored with the same text, or were deleted.
// It notes those with another text as edits.
func (m *Manager) matchKeys(ctx context.Context, r *request, known []bool) error {
	// An edit may also bring an earlier text back, which looks like a retry.
	isOpen := func(i int) bool {
		wasEdited := r.stored[i] != nil && r.stored[i].SupersededBy != nil
		return r.keys[i] != nil && (!known[i] || r.Messages[i].ID != "" && (r.isTurn || wasEdited))
	}

	var wanted []api.PointID
	for i, key := range r.keys {
		if isOpen(i) {
			wanted = append(wanted, *key)
		}
	}
	versions, err := m.messagesWithKeys(ctx, r, wanted)
	if err != nil {
		return err
	}

	for i, key := range r.keys {
		if !isOpen(i) {
			continue
		}

		stored := versions[*key]
		same := slices.IndexFunc(stored, func(m api.Memory) bool { return r.sameText(i, &m) })
		current := slices.IndexFunc(stored, func(m api.Memory) bool { return r.mayEdit(i, &m) })

		isUndone := same >= 0 && current >= 0 && r.undoes(&stored[same], &stored[current])
		switch {
		case same >= 0 && !isUndone:
			known[i], r.sameAs[i] = true, &stored[same]
		case r.tombstones[*key]:
			known[i] = true
		case current >= 0:
			known[i], r.edits[i] = false, &stored[current]
		}
	}
	return nil
}

// undoes reports whether an application that sends an earlier version of a message means to edit
// the current one back. It does not know of a correction by others. And the beginning of a streamed
// text only comes late.
func (r *request) undoes(earlier, current *api.Memory) bool {
	return earlier.SupersededBy != nil && r.isEdit(current) && !strings.HasPrefix(current.Text, earlier.Text)
}

// editID returns the id of a new text for a stored message, which may have had this text before.
func (r *request) editID(old *api.PointID, m *api.Message) api.PointID {
	return idIn(r.collection, old, textOf(m))
}

// isEdit reports whether a stored message is an application's edit. Other successors are corrections.
func (r *request) isEdit(m *api.Memory) bool {
	return m.Supersedes != nil && *m.ID == r.editID(m.Supersedes, asMessage(m))
}

// takePlace lets an edit supersede a stored message. It keeps the old time, so that it does not
// overrule later statements.
func (r *request) takePlace(edit, old *api.Memory) {
	edit.Supersedes, edit.Created = old.ID, old.Created
	if len(r.tail) > 0 && *r.tail[0].ID == *old.ID { // the tail must have it, also after many edits
		edit.Created++
	}
	if old.Pinned {
		edit.TTL = 0
	}
}

// messagesWithKeys returns the owner's messages by their keys, the newest first. It adds their
// tombstones to the request.
func (m *Manager) messagesWithKeys(ctx context.Context, r *request, keys []api.PointID) (map[api.PointID][]api.Memory, error) {
	byKey := map[api.PointID][]api.Memory{}
	for some := range slices.Chunk(keys, keysPerList) {
		filter := &api.Filter{Must: []api.Condition{exactly("scope.agent_id", r.owner.AgentID), namesAny(keyPath, some)}}
		page, err := m.ListMemories(reqctx.Composing(ctx), r.collection, api.MemoryList{Scope: r.owner, Kind: api.MemoryMessage, Filter: filter,
			IncludeSuperseded: new(true), Limit: api.MaxMemories, Select: api.Selection{Payload: true}})
		if err != nil {
			return nil, err
		}

		for _, message := range backend.DecodeMemories(page.Memories) {
			o := originOf(&message)
			if o.Key != nil {
				byKey[*o.Key] = append(byKey[*o.Key], message)
			}
			for _, id := range o.Deleted {
				r.tombstones[id] = true
			}
		}
	}
	return byKey, nil
}

// mayEdit reports whether message i may be a new text of a stored message with its key. An edit
// stays in its place. So a model that gives all its replies one id does not replace them, and a
// branch changes nothing in the session from which it comes.
func (r *request) mayEdit(i int, stored *api.Memory) bool {
	if stored.SupersededBy != nil || stored.Scope != r.Scope {
		return false
	}

	// Some applications number the messages of each turn anew, so there a number needs a similar text.
	if _, err := strconv.Atoi(r.Messages[i].ID); err == nil && r.isTurn {
		was, is := topicTerms(stored.Text), topicTerms(r.Messages[i].Content)
		if shared := was.shared(is); shared == 0 || 2*shared < max(len(was), len(is)) {
			return false
		}
	}

	after := originOf(stored).After
	return i == 0 || after == "" || r.edits[i-1] != nil || after == digestOf(stored.Scope, &r.Messages[i-1])
}

// isRegenerated reports whether a turn repeats the last prompt to get another reply. A prompt such
// as "yes" or "next one" is rather said again.
func (r *request) isRegenerated() bool {
	prompt := &r.Messages[0]
	if !r.isTurn || prompt.Role != api.RoleUser || prompt.ID != "" || prompt.Created != 0 || !standsAlone(prompt.Content) {
		return false
	}

	last := slices.IndexFunc(r.tail, func(m api.Memory) bool { return m.Role == api.RoleUser })
	return last >= 0 && r.sameText(0, &r.tail[last]) && r.Created-r.tail[last].Created <= retryWithin
}
