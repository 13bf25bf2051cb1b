package memory

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
)

// This file decides which messages of a request are new.
//
// Applications send a growing history, a window of it, or only its newest turn, and most messages
// have neither an id nor a time. Three rules tell a message that is sent again from one that is
// said again:
//
//  1. A message's id is a hash of its text and of the text before it, or of its own time. It is
//     known if this id is stored. It is also known if the next message is, whose id covers it: then
//     it is the first of a window, or it has been deleted.
//  2. If the request has the scope's last stored message, all messages after that one are new. A
//     message that comes alone is that one only if its whole item is the same, with its id.
//  3. Otherwise a request with a single turn is new, even if the same was said before. The
//     exception is a scope that gets histories, where it may be a beginning that arrives late.

const (
	turnMessages = 2
	// A turn that is repeated after repeatWithin was said again, like a daily "I took my pill".
	repeatWithin = api.Datetime(time.Hour / time.Microsecond)
	// The times of a request's messages are a microsecond apart, which keeps their order. So stored
	// messages may be up to orderWithin ahead of a request with the same time.
	orderWithin = api.Datetime(time.Second / time.Microsecond)
)

// newMessages returns the messages of a conversation that are not stored yet.
func (m *Manager) newMessages(ctx context.Context, collection string, c *api.Conversation, author string) ([]api.Memory, error) {
	ids := messageIDs(c.Scope, c.Messages)
	stored := map[api.PointID]bool{}
	for some := range slices.Chunk(ids, api.MaxMemories) {
		records, err := m.Retrieve(ctx, collection, api.RetrieveRequest{IDs: some})
		if err != nil {
			return nil, err
		}
		for i := range records {
			stored[records[i].ID] = true
		}
	}
	tail, err := m.lastMessages(ctx, collection, c.Scope, c.Created+orderWithin, turnMessages+1)
	if err != nil {
		return nil, err
	}
	lastKnown, firstNew := overlap(c, ids, tail)
	var last api.Memory
	if len(tail) > 0 {
		last = tail[0]
	}
	var memories []api.Memory
	for i, message := range c.Messages {
		id, timed := ids[i], message.Created != 0
		covered := i+1 < len(ids) && stored[ids[i+1]] && c.Messages[i+1].Created == 0
		if (stored[id] || covered || i == lastKnown) && (timed || i < firstNew) {
			continue
		}
		if stored[id] { // it was said again
			id = hashID(id, last.ID, int64(c.Created))
		}
		memories = append(memories, api.Memory{ID: &id, Kind: api.MemoryMessage, Text: message.Content, Scope: c.Scope,
			Role: message.Role, Speaker: message.Name, Author: author, Metadata: metadataOf(&message),
			Created: cmp.Or(message.Created, max(c.Created, last.Created+1)) + api.Datetime(i)})
	}
	return memories, nil
}

// overlap applies rules 2 and 3. tail has the last stored messages, the newest first. lastKnown is
// the position of the last one in the request, or -1. All messages from firstNew on are new.
func overlap(c *api.Conversation, ids []api.PointID, tail []api.Memory) (lastKnown, firstNew int) {
	isTurn := len(ids) <= turnMessages
	if len(tail) == 0 {
		return -1, len(ids)
	}
	if isTurn && c.Created-tail[0].Created > repeatWithin {
		return -1, 0
	}
	before := said(tail)
	at := slices.Index(ids, *tail[0].ID)
	// The last message has another id here if it came alone, or if it was said again.
	for i := len(ids) - 1; at < 0 && i >= 0; i-- {
		if textOf(&c.Messages[i]) == textOf(&before[0]) && (i == 0 || len(tail) > 1 && textOf(&c.Messages[i-1]) == textOf(&before[1])) {
			at = i
		}
	}
	switch {
	case at >= 0 && len(ids) == 1 && !bytes.Equal(tail[0].Metadata, metadataOf(&c.Messages[0])):
		return -1, 0 // only the text is the same
	case at >= 0:
		return at, at + 1
	case isTurn && !cameInHistories(c.Scope, tail, len(ids)):
		return -1, 0
	}
	return -1, len(ids)
}

// metadataOf returns what a stored message keeps of its framework's item.
func metadataOf(m *api.Message) json.RawMessage {
	if m.Item == "" {
		return nil
	}
	return fmt.Appendf(nil, `{"item":%q}`, m.Item)
}

// cameInHistories reports whether the last turn was sent together with what came before it. If the
// scope has only one turn, a request with one message may be the beginning of that turn.
func cameInHistories(scope api.MemoryScope, tail []api.Memory, requested int) bool {
	messages := said(tail)
	follows := func(i int) bool {
		return i+1 < len(tail) && *tail[i].ID == pairID(scope, &messages[i+1], &messages[i], 0)
	}
	return follows(0) && (follows(1) || len(tail) == turnMessages && requested == 1)
}

// messageIDs returns the ids of rule 1.
func messageIDs(scope api.MemoryScope, messages []api.Message) (ids []api.PointID) {
	repeats := map[api.PointID]int{}
	var before *api.Message
	for i := range messages {
		m := &messages[i]
		id := func(repeats int) api.PointID {
			if m.Created != 0 {
				return hashID(scope, textOf(m), int64(m.Created), repeats)
			}
			return pairID(scope, before, m, repeats)
		}
		first := id(0)
		ids, before = append(ids, id(repeats[first])), m
		repeats[first]++
	}
	return ids
}

// pairID returns the id of a message that follows another one, or nil. repeats counts the equal
// pairs before it.
func pairID(scope api.MemoryScope, before, m *api.Message, repeats int) api.PointID {
	return hashID(scope, textOf(m), textOf(cmp.Or(before, &api.Message{})), repeats)
}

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
