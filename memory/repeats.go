package memory

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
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
// is the first of a window, or it has been deleted. But people also say things again, which only a
// whole history can count. So known messages are new after all in two cases:
//
//  1. They follow the scope's last stored message in the request.
//  2. The request is a single turn without that message. The exception is a scope that gets
//     histories, where the turn may be a beginning that arrives late.
//
// Where that leaves a doubt, a message is rather stored twice than lost.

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
}

func originOf(m *api.Memory) (o origin) {
	_ = json.Unmarshal(m.Metadata, &o) // a client may have stored the message with other metadata
	return o
}

// request is a conversation with the stored messages that it may repeat.
type request struct {
	*api.Conversation
	collection string
	ids        []api.PointID
	stored     []*api.Memory // for each message, or nil; only with its time and its metadata
	tail       []api.Memory  // the scope's last messages, the newest first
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
	times, taken := r.times(), map[api.PointID]bool{}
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
		if continues := i == 0 && r.isTurn() && len(r.tail) > 0; message.Created == 0 && (continues || r.stored[i] != nil) {
			if id, err = m.nextID(ctx, r, i, taken); err != nil {
				return nil, err
			}
			taken[id] = true
		}
		memory := api.Memory{ID: &id, Kind: api.MemoryMessage, Text: message.Content, Scope: c.Scope,
			Role: message.Role, Speaker: message.Name, Author: author, Created: times[i]}
		if o != (origin{}) {
			memory.Metadata, _ = json.Marshal(o) // it has only strings
		}
		memories = append(memories, memory)
	}
	return memories, nil
}

// compare looks up the messages of a conversation.
func (m *Manager) compare(ctx context.Context, collection string, c *api.Conversation) (r *request, err error) {
	pairs, ids := messageIDs(c.Scope, c.Messages)
	found, err := m.lookUp(ctx, collection, slices.Concat(pairs, ids))
	if err != nil {
		return nil, err
	}
	r = &request{Conversation: c, collection: collection, ids: ids, stored: make([]*api.Memory, len(ids))}
	for i, message := range c.Messages {
		r.stored[i] = found[ids[i]]
		if untimed := found[pairs[i]]; untimed != nil && max(untimed.Created-message.Created, message.Created-untimed.Created) <= stampedWithin {
			r.stored[i] = cmp.Or(r.stored[i], untimed)
		}
	}
	r.tail, err = m.lastMessages(ctx, collection, c.Scope, c.Created+orderWithin, tailMessages)
	return r, err
}

// lookUp returns the times and the metadata of the stored messages with these ids.
func (m *Manager) lookUp(ctx context.Context, collection string, ids []api.PointID) (map[api.PointID]*api.Memory, error) {
	slices.SortFunc(ids, api.PointID.Compare)
	found := map[api.PointID]*api.Memory{}
	for some := range slices.Chunk(slices.Compact(ids), api.MaxMemories) {
		records, err := m.Retrieve(ctx, collection, api.RetrieveRequest{IDs: some, Select: api.Selection{Payload: true, Include: []string{"created_at", "metadata"}}})
		if err != nil {
			return nil, err
		}
		for _, message := range backend.DecodeMemories(records) {
			found[*message.ID] = &message
		}
	}
	return found, nil
}

// knownIn tells for each message of a request whether it has been stored before.
func (m *Manager) knownIn(ctx context.Context, r *request) ([]bool, error) {
	last, saidAgain := r.overlap()
	known := make([]bool, len(r.Messages))
	for i := range known {
		known[i] = r.stored[i] != nil || r.precedesStored(i) || i == last || r.cameAlone(i)
		if i >= saidAgain && r.Messages[i].Created == 0 && !r.isLate(i) {
			known[i] = false
		}
	}
	for i := 1; i < saidAgain; i++ {
		if !known[i-1] && r.stored[i] == nil && r.precedesStored(i) {
			if err := m.checkGap(ctx, r, known[:i+1]); err != nil {
				return nil, err
			}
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
	switch {
	case first == 0 && at < 0, first > 0 && len(before) > 0 && r.has(first-1, &before[0]):
		copy(known[first:], slices.Repeat([]bool{true}, last-first))
	case at >= 0 && originOf(&before[at]).After != "":
		known[last] = false
	}
	return err
}

func (r *request) isTurn() bool { return len(r.Messages) <= turnMessages }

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

// cameAlone reports whether message i of a history has recently begun a request. Its id does not
// tell that if another conversation of the scope came in between.
func (r *request) cameAlone(i int) bool {
	return !r.isTurn() && slices.ContainsFunc(r.tail, func(m api.Memory) bool {
		isClaimed := func(other *api.Memory) bool { return other != nil && *other.ID == *m.ID }
		return r.has(i, &m) && originOf(&m).After == "" && r.Created-m.Created <= repeatWithin && !slices.ContainsFunc(r.stored, isClaimed)
	})
}

// isLate reports whether a later request has already stored message i.
func (r *request) isLate(i int) bool {
	m := r.stored[i]
	if m == nil && r.precedesStored(i) {
		m = r.stored[i+1]
	}
	return m != nil && m.Created >= r.Created+orderWithin && (!r.isTurn() || m.Created-r.Created <= repeatWithin)
}

// overlap returns the position of the last stored message in the request, or -1, and the position
// from which known messages have been said again.
func (r *request) overlap() (last, saidAgain int) {
	n := len(r.Messages)
	if len(r.tail) == 0 {
		return -1, n
	}
	last = r.lastStored()
	isOtherItem := n == 1 && originOf(&r.tail[0]).Item != r.Messages[0].Item
	switch {
	case r.isTurn() && r.Created-r.tail[0].Created > repeatWithin, last >= 0 && isOtherItem, last < 0 && r.isTurn() && !r.getsHistories():
		return -1, 0
	case last < 0:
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

// getsHistories reports whether the last turn was sent together with what came before it. If the
// scope has only one turn, a request with one message may be the beginning of that turn.
func (r *request) getsHistories() bool {
	follows := func(i int) bool { return i < len(r.tail) && originOf(&r.tail[i]).After != "" }
	return follows(0) && (follows(1) || len(r.tail) == turnMessages && len(r.Messages) == 1)
}

// times returns a time for each message. Among messages with their own times, a reply gets the time
// of the message before it, and any other the time of the next.
func (r *request) times() []api.Datetime {
	var end api.Datetime // of the stored messages
	if len(r.tail) > 0 {
		end = r.tail[0].Created + 1
	}
	times, next := make([]api.Datetime, len(r.Messages)), max(r.Created, end)
	for i, message := range slices.Backward(r.Messages) {
		if i > 0 && message.Role == api.RoleAssistant {
			message.Created = cmp.Or(message.Created, r.Messages[i-1].Created)
		}
		// A stored message with the same time is up to a microsecond per message ahead.
		if next = cmp.Or(message.Created, next); next < end && end <= next+api.MaxConversationMessages {
			next = end
		}
		times[i] = next + api.Datetime(i)
	}
	return times
}

// nextID returns the id that message i has in the whole conversation: that with the first free
// count.
func (m *Manager) nextID(ctx context.Context, r *request, i int, taken map[api.PointID]bool) (api.PointID, error) {
	before := &said(r.tail)[0]
	if i > 0 {
		before = &r.Messages[i-1]
	}
	pair, ids := pairOf(r.Scope, before, &r.Messages[i]), make([]api.PointID, countsProbed)
	for count := range ids {
		ids[count] = hashID(pair, count)
	}
	found, err := m.lookUp(ctx, r.collection, slices.Clone(ids))
	if at := slices.IndexFunc(ids, func(id api.PointID) bool { return found[id] == nil && !taken[id] }); at >= 0 {
		return ids[at], err
	}
	return hashID(pair, r.tail[0].ID, int64(r.Created), i), err
}

// messageIDs returns the ids that messages have without their own times, and with them.
func messageIDs(scope api.MemoryScope, messages []api.Message) (pairs, ids []api.PointID) {
	counts := map[api.PointID]int{}
	counted := func(key api.PointID) api.PointID {
		counts[key]++
		return hashID(key, counts[key]-1)
	}
	before := &api.Message{}
	for i := range messages {
		m := &messages[i]
		id := counted(pairOf(scope, before, m))
		pairs, before = append(pairs, id), m
		if m.Created != 0 {
			id = counted(hashID(scope, textOf(m), int64(m.Created)))
		}
		ids = append(ids, id)
	}
	return pairs, ids
}

func pairOf(scope api.MemoryScope, before, m *api.Message) api.PointID {
	return hashID(scope, textOf(before), textOf(m))
}

func (r *request) digest(m *api.Message) string { return hashID(r.Scope, textOf(m)).String()[:8] }

func textOf(m *api.Message) [3]string { return [3]string{m.Role, m.Name, strings.TrimSpace(m.Content)} }

// hashID is cryptographic, so that nobody can take an id of another scope.
func hashID(parts ...any) api.PointID {
	h := sha256.New()
	if err := json.NewEncoder(h).Encode(parts); err != nil {
		panic(fmt.Sprintf("the parts of an id have no JSON form: %v", err)) // they are strings, numbers and ids
	}
	id := [16]byte(h.Sum(nil))
	id[6], id[8] = id[6]&0x0f|0x80, id[8]&0x3f|0x80 // a UUID of version 8
	return api.UUIDID(id)
}
