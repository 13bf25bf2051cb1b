package memory

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
)

// This file decides which messages of a request are new.
//
// Applications send a growing history, a window of it, or only its newest turn, and most messages
// have neither an id nor a time. So a message's id is a hash of its text, of the text before it,
// and of how often this pair has occurred. A turn continues the stored messages, so its messages
// get the ids that they would have in the whole history. A message with its own time has an id of
// its text and that time instead.
//
// A message is known if its id is stored, or if the next message was stored after its text: then it
// is the first of a window, or it has been deleted. Messages that were deleted by their ids are
// also known by their tombstones. But people also say things again, which only a whole history can
// count. So known messages are new after all in two cases:
//
//  1. They follow the scope's last stored message in the request.
//  2. The request is a single turn without that message. The exception is a scope that gets
//     histories, where a turn that is known as a whole may be a beginning that arrives late.
//
// Own times overrule these cases, also for the replies that inherit them. Where a doubt remains, a
// message is rather stored twice than lost.

const (
	turnMessages = 2
	tailMessages = 8 // that are compared with a request by their texts
	// countsProbed is how many counts of a pair are tried for a message that is said again.
	countsProbed = 64
	// A turn that is repeated after repeatWithin was said again, like a daily "I took my pill".
	repeatWithin = api.Datetime(time.Hour / time.Microsecond)
	// A prompt that came without a time may get one from its framework within stampedWithin.
	stampedWithin = api.Datetime(time.Minute / time.Microsecond)
	// The times of a request's messages are a microsecond apart, which keeps their order. So stored
	// messages may be up to orderWithin ahead of a request with the same time.
	orderWithin = api.Datetime(time.Second / time.Microsecond)
)

// origin is the metadata of a stored message.
type origin struct {
	Item  string `json:"item,omitempty"`  // see api.Message
	After string `json:"after,omitempty"` // the digest of the message before it in its request
	// Deleted has the tombstones of other messages; see leaveTombstones.
	Deleted []api.PointID `json:"deleted,omitempty"`
}

func originOf(m *api.Memory) (o origin) {
	_ = json.Unmarshal(m.Metadata, &o) // a client may have stored the message with other metadata
	return o
}

// request is a conversation with the stored messages that it may repeat.
type request struct {
	*api.Conversation
	collection string
	isTurn     bool
	ids        []api.PointID
	stored     []*api.Memory // for each message, or nil; only with its time and its metadata
	tail       []api.Memory  // the scope's last messages, the newest first
	deleted    []bool        // for each message
	tombstones map[api.PointID]bool
}

// newMessages returns the messages of a conversation that are not stored yet.
func (m *Manager) newMessages(ctx context.Context, collection string, c *api.Conversation, author string) (memories []api.Memory, err error) {
	r, err := m.compare(ctx, collection, c)
	if err != nil {
		return nil, err
	}
	known, err := m.knownIn(ctx, r)
	if err != nil {
		return nil, err
	}
	times, taken := r.times(), maps.Clone(r.tombstones)
	for _, id := range r.ids {
		taken[id] = true
	}
	for i, message := range c.Messages {
		if known[i] {
			continue
		}
		id, o := r.ids[i], origin{Item: message.Item}
		if i > 0 {
			o.After = r.digest(&c.Messages[i-1])
		}
		if continues := i == 0 && r.isTurn && len(r.tail) > 0; message.Created == 0 && (continues || r.stored[i] != nil) {
			if id, err = m.nextID(ctx, r, i, taken); err != nil {
				return nil, err
			}
			taken[id] = true
		}
		memory := api.Memory{ID: &id, Kind: api.MemoryMessage, Text: message.Content, Scope: c.Scope,
			Role: message.Role, Speaker: message.Name, Author: author, Created: times[i]}
		if o.Item != "" || o.After != "" {
			memory.Metadata, _ = json.Marshal(o) // it has only strings
		}
		memories = append(memories, memory)
	}
	return memories, nil
}

// compare looks up the messages of a conversation.
func (m *Manager) compare(ctx context.Context, collection string, c *api.Conversation) (r *request, err error) {
	pairs, ids := messageIDs(collection, c.Scope, c.Messages)
	found, err := m.lookUp(ctx, collection, slices.Concat(pairs, ids))
	if err != nil {
		return nil, err
	}
	r = &request{Conversation: c, collection: collection, isTurn: isTurn(c.Messages), ids: ids,
		stored: make([]*api.Memory, len(ids)), tombstones: map[api.PointID]bool{}}
	for i, message := range c.Messages {
		r.stored[i] = found[ids[i]]
		if untimed := found[pairs[i]]; untimed != nil && max(untimed.Created-message.Created, message.Created-untimed.Created) <= stampedWithin {
			r.stored[i] = cmp.Or(r.stored[i], untimed)
		}
	}
	r.tail, err = m.lastMessages(ctx, collection, c.Scope, c.Created+orderWithin, tailMessages)
	for i := range r.tail {
		found[*r.tail[i].ID] = &r.tail[i]
	}
	for _, holder := range found {
		for _, id := range originOf(holder).Deleted {
			r.tombstones[id] = true
		}
	}
	for i := range ids {
		// Each deleted message has a tombstone as the first of a window, which only its text identifies.
		isLater := i == 0 && len(r.tail) > 0 && c.Messages[0].Created > r.tail[0].Created+stampedWithin
		r.deleted = append(r.deleted, r.stored[i] == nil && (r.tombstones[ids[i]] || r.tombstones[pairs[i]] && !isLater))
	}
	return r, err
}

// lookUp returns the times and the metadata of the stored messages with these ids.
func (m *Manager) lookUp(ctx context.Context, collection string, ids []api.PointID) (map[api.PointID]*api.Memory, error) {
	slices.SortFunc(ids, api.PointID.Compare)
	messages, err := m.retrieve(ctx, collection, slices.Compact(ids), api.Selection{Payload: true, Include: []string{"created_at", "metadata"}})
	found := map[api.PointID]*api.Memory{}
	for i := range messages {
		found[*messages[i].ID] = &messages[i]
	}
	return found, err
}

// knownIn tells for each message of a request whether it has been stored before.
func (m *Manager) knownIn(ctx context.Context, r *request) ([]bool, error) {
	last, saidAgain := r.overlap()
	known, times := make([]bool, len(r.Messages)), ownTimes(r.Messages)
	// A time tells a message from an earlier one with the same text.
	isStoredSince := func(i int) bool { return times[i] != 0 && r.stored[i] != nil && r.stored[i].Created >= times[i] }
	for i := range known {
		known[i] = r.stored[i] != nil || r.precedesStored(i) || i == last && r.Messages[i].Created == 0 || r.wasSentAlone(i)
		if i >= saidAgain && r.Messages[i].Created == 0 && !r.isLate(i) && !isStoredSince(i) {
			known[i] = false
		}
		// The first message of a window is known by the next one, even if that has been deleted.
		isDeleted := r.deleted[i] || i == 0 && times[0] == 0 && len(known) > 1 && r.deleted[1]
		if isDeleted && (saidAgain > 0 || times[i] != 0 && r.tombstones[r.ids[i]]) {
			known[i] = true
		}
	}
	for i := 1; i < saidAgain; i++ {
		if !known[i-1] && r.stored[i] == nil && !r.deleted[i] && r.precedesStored(i) {
			if err := m.checkGap(ctx, r, known[:i+1]); err != nil {
				return nil, err
			}
		}
	}
	for i := 1; i < len(known); i++ {
		if hasInherited := times[i] != r.Messages[i].Created; hasInherited && !known[i-1] && !isStoredSince(i) {
			known[i] = false // it is the reply to a new prompt
		}
	}
	return known, nil
}

// checkGap corrects known for its last message, which is known only through the next one, and for
// the unknown ones before it. The messages that are now stored before that next one tell whether
// they have been deleted, or are from another conversation with the same words.
func (m *Manager) checkGap(ctx context.Context, r *request, known []bool) error {
	last := len(known) - 1
	first := last - 1
	for first > 0 && !known[first-1] {
		first--
	}
	before, err := m.lastMessages(ctx, r.collection, r.Scope, r.stored[last+1].Created, tailMessages)
	at := slices.IndexFunc(before, func(m api.Memory) bool { return r.has(last, &m) })
	goesOn := last+2 < len(r.stored) && r.stored[last+2] != nil // as after a summary; chance explains only one turn
	switch {
	case first == 0 && at < 0, first > 0 && len(before) > 0 && r.has(first-1, &before[0]):
		copy(known[first:], slices.Repeat([]bool{true}, last-first))
	case at >= 0 && originOf(&before[at]).After != "" && !goesOn:
		known[last] = false
	}
	return err
}

// isTurn reports whether there are two messages at most, or one prompt and its replies.
func isTurn(messages []api.Message) bool {
	return len(messages) <= turnMessages || !slices.ContainsFunc(messages[1:], func(m api.Message) bool { return m.Role == api.RoleUser })
}

// has reports whether message i has the text of a stored message.
func (r *request) has(i int, m *api.Memory) bool {
	return textOf(&r.Messages[i]) == textOf(&api.Message{Role: m.Role, Name: m.Speaker, Content: m.Text})
}

// precedesStored reports whether the next message was stored after the text of message i.
func (r *request) precedesStored(i int) bool {
	if i+1 == len(r.stored) || r.stored[i+1] == nil {
		return false
	}
	message, next := &r.Messages[i], r.stored[i+1]
	if r.Messages[i+1].Created != 0 && *next.ID == r.ids[i+1] { // an id with a time does not tell
		return originOf(next).After == r.digest(message)
	}
	isReply := r.Messages[i+1].Role == api.RoleAssistant // so it has got this message's time
	return message.Created == 0 || message.Created <= next.Created && (!isReply || next.Created <= message.Created+orderWithin)
}

// wasSentAlone reports whether message i of a history has recently begun a request. Its id does not
// tell that if another conversation of the scope came in between.
func (r *request) wasSentAlone(i int) bool {
	return !r.isTurn && slices.ContainsFunc(r.tail, func(m api.Memory) bool {
		isClaimed := func(other *api.Memory) bool { return other != nil && *other.ID == *m.ID }
		if !r.has(i, &m) || originOf(&m).After != "" || r.Created-m.Created > repeatWithin || slices.ContainsFunc(r.stored, isClaimed) {
			return false
		}
		_, timed := messageIDs(r.collection, r.Scope, asMessages([]api.Memory{m})) // two own times are two messages
		return r.Messages[i].Created == 0 || timed[0] != *m.ID && r.Messages[i].Created <= m.Created+stampedWithin
	})
}

// isLate reports whether a later request has already stored message i.
func (r *request) isLate(i int) bool {
	m := r.stored[i]
	if m == nil && r.precedesStored(i) {
		m = r.stored[i+1]
	}
	return m != nil && m.Created >= r.Created+orderWithin && (!r.isTurn || m.Created-r.Created <= repeatWithin)
}

// overlap returns the position of the last stored message in the request, or -1, and the position
// from which known messages have been said again.
func (r *request) overlap() (last, saidAgain int) {
	n := len(r.Messages)
	if len(r.tail) == 0 {
		return -1, n
	}
	last = r.lastStored()
	if r.isTurn && r.isNewTurn(last) {
		return -1, 0
	}
	if last < 0 {
		return -1, n
	}
	// As far as the request is a stored history from its beginning, it repeats nothing. It only has
	// the last message because another conversation of the scope has that too.
	history := slices.Index(append(slices.Clip(r.stored), nil), nil)
	return last, max(last+1, history)
}

// lastStored returns the position at which the request agrees best with the end of the stored
// messages, or -1.
func (r *request) lastStored() (at int) {
	at, best := -1, []int(nil)
	rank := map[bool]int{true: 1}
	for i := range r.Messages {
		n, nMax := 0, min(i+1, len(r.tail))
		for n < nMax && r.has(i-n, &r.tail[n]) {
			n++
		}
		hasID := r.ids[i] == *r.tail[0].ID
		fit := []int{n, rank[n == nMax], rank[hasID]}
		if (n >= turnMessages || n == i+1 || hasID) && slices.Compare(fit, best) >= 0 {
			at, best = i, fit
		}
	}
	return at
}

// isNewTurn reports whether all messages of a turn are new. last is as in overlap.
func (r *request) isNewTurn(last int) bool {
	n := len(r.Messages)
	isOld := cmp.Or(ownTimes(r.Messages)[n-1], r.Created)-r.tail[0].Created > repeatWithin
	switch {
	case last < 0:
		return isOld || !r.getsHistories() || r.stored[n-1] == nil && n <= tailMessages
	case last < n-1: // more than two messages are an agent's growing run
		return isOld && n <= turnMessages
	}
	stored, sent := originOf(&r.tail[0]).Item, r.Messages[last].Item
	return isOld && n <= tailMessages || stored != sent && (n == 1 || stored != "" && sent != "")
}

// getsHistories reports whether the last turn was sent together with what came before it. If the
// scope has only one turn, a shorter request may be the beginning of that turn.
func (r *request) getsHistories() bool {
	began := slices.IndexFunc(r.tail, func(m api.Memory) bool { return originOf(&m).After == "" })
	prompt := slices.IndexFunc(r.tail, func(m api.Memory) bool { return m.Role == api.RoleUser })
	return began < 0 || began >= turnMessages && prompt < began || began == len(r.tail)-1 && len(r.Messages) < len(r.tail)
}
