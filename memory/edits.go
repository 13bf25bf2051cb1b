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
// It notes an edit if the text differs.
func (m *Manager) matchKeys(ctx context.Context, r *request, known []bool) error {
	var open []int
	var wanted []api.PointID
	for i, key := range r.keys {
		if key != nil && (!known[i] || r.Messages[i].ID != "" && !r.isStoredWithItsKey(i)) {
			open, wanted = append(open, i), append(wanted, *key)
		}
	}
	if err := m.readVersions(ctx, r, wanted); err != nil {
		return err
	}

	for _, i := range open {
		stored := r.versionsOf(i)
		same := slices.IndexFunc(stored, func(m api.Memory) bool { return r.sameText(i, &m) })
		current := slices.IndexFunc(stored, func(m api.Memory) bool { return r.mayEdit(i, &m) })

		switch {
		case current >= 0 && r.sameText(i, &stored[current]):
			known[i], r.sameAs[i] = true, &stored[current]
		case same >= 0 && (current < 0 || !r.undoes(&stored[same], &stored[current])):
			known[i], r.sameAs[i] = true, &stored[same]
		case r.tombstones[*r.keys[i]]:
			known[i] = true
		case current >= 0:
			known[i], r.edits[i] = false, &stored[current]
		}
	}

	r.renewUnknownIDs(known)
	return nil
}

// isStoredWithItsKey reports whether the text of message i has found its current version. In a
// turn, an equal text may be an earlier version.
func (r *request) isStoredWithItsKey(i int) bool {
	if r.isTurn || r.keys[i] == nil || r.stored[i] == nil || r.stored[i].SupersededBy != nil {
		return false
	}
	key := originOf(r.stored[i]).Key
	return key != nil && *key == *r.keys[i]
}

// versionsOf returns the stored messages with the key of message i, if matchKeys has read them.
func (r *request) versionsOf(i int) []api.Memory {
	if r.keys[i] == nil {
		return nil
	}
	return r.versions[*r.keys[i]]
}

// renewUnknownIDs marks the messages after the last known id as new, although their texts may have
// been said before. Some frameworks make new ids for each request, so a history needs one known id.
// Others give ids only later, so the text must not be stored without a key.
func (r *request) renewUnknownIDs(known []bool) {
	last := -1
	for i, message := range r.Messages {
		if message.ID != "" && (r.isStoredWithItsKey(i) || len(r.versionsOf(i)) > 0) {
			last = i
		}
	}
	if last < 0 && len(r.Messages) > 1 {
		return
	}

	for i := last + 1; i < len(known); i++ {
		hasID := r.Messages[i].ID != "" && r.keys[i] != nil
		if hasID && !r.tombstones[*r.keys[i]] && !r.isStoredWithoutKey(i) {
			known[i] = false
		}
	}
}

func (r *request) isStoredWithoutKey(i int) bool {
	if r.stored[i] != nil && originOf(r.stored[i]).Key == nil {
		return true
	}
	return slices.ContainsFunc(r.tail, func(m api.Memory) bool { return r.sameText(i, &m) && originOf(&m).Key == nil })
}

// undoes reports whether an application that sends another version of a message means to edit the
// current one. It does not know of a correction by others. And the beginning of a streamed text
// only comes late.
func (r *request) undoes(sent, current *api.Memory) bool {
	if sent.Scope != current.Scope { // a branch has had this text first
		return true
	}
	return sent.SupersededBy != nil && r.isEdit(current) && !strings.HasPrefix(current.Text, sent.Text)
}

// editID returns the id of a new text for a stored message, which may have had this text before.
func (r *request) editID(old *api.PointID, m *api.Message) api.PointID {
	return idIn(r.collection, old, textOf(m))
}

// isEdit reports whether a stored message is an application's edit, and no correction by others.
func (r *request) isEdit(m *api.Memory) bool {
	return m.Supersedes != nil && *m.ID == r.editID(m.Supersedes, asMessage(m))
}

// supersede lets the memory of edit i replace the stored message.
func (r *request) supersede(edit *api.Memory, i int, known []bool) {
	old := r.edits[i]
	edit.Supersedes = old.ID
	if old.Pinned {
		edit.TTL = 0
	}
	if r.isAskedAgain(i, known) {
		return
	}

	edit.Created = old.Created                       // or it would overrule later statements
	if len(r.tail) > 0 && *r.tail[0].ID == *old.ID { // the tail must have it, also after many edits
		edit.Created++
	}
}

// isAskedAgain reports whether edit i is a prompt that comes without its stored reply, or the reply
// to such a prompt. In its old place, the prompt would stand before the reply to another one.
func (r *request) isAskedAgain(i int, known []bool) bool {
	old := r.edits[i]
	if old.Role == api.RoleAssistant {
		return i > 0 && r.sameAs[i-1] != nil && r.sameAs[i-1].Created > old.Created
	}

	keepsReply := i+1 < len(known) && (known[i+1] || r.edits[i+1] != nil)
	isLaterReply := func(m api.Memory) bool { return m.Role == api.RoleAssistant && m.Created > old.Created }
	return !keepsReply && slices.ContainsFunc(r.tail, isLaterReply)
}

// readVersions adds the owner's messages with some keys to a request, and their tombstones.
func (m *Manager) readVersions(ctx context.Context, r *request, keys []api.PointID) error {
	r.versions = map[api.PointID][]api.Memory{}
	for some := range slices.Chunk(keys, keysPerList) {
		filter := &api.Filter{Must: []api.Condition{exactly("scope.agent_id", r.owner.AgentID), namesAny(keyPath, some)}}
		page, err := m.ListMemories(reqctx.Composing(ctx), r.collection, api.MemoryList{Scope: r.owner, Kind: api.MemoryMessage, Filter: filter,
			IncludeSuperseded: new(true), Limit: api.MaxMemories, Select: api.Selection{Payload: true}})
		if err != nil {
			return err
		}

		for _, message := range backend.DecodeMemories(page.Memories) {
			o := originOf(&message)
			if o.Key != nil {
				r.versions[*o.Key] = append(r.versions[*o.Key], message)
			}
			for _, id := range o.Deleted {
				r.tombstones[id] = true
			}
		}
	}
	return nil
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
	if i == 0 || after == "" || after == digestOf(stored.Scope, &r.Messages[i-1]) {
		return true
	}

	// The message before it may have been edited since.
	wasBefore := func(m api.Memory) bool { return after == digestOf(stored.Scope, asMessage(&m)) }
	return (r.edits[i-1] != nil || r.sameAs[i-1] != nil) && slices.ContainsFunc(r.versionsOf(i-1), wasBefore)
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
