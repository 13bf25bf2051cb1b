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

// partSize limits the messages that are stored in one commit. A longer message is a part of its
// own.
type partSize struct{ messages, bytes int }

var (
	storedPart = partSize{api.MaxMemories, 100_000} // is embedded within seconds
	// learnedPart fits, with the known memories and the answer, into a context of 8,192 tokens.
	learnedPart = partSize{30, 6_000}
)

// Caller has what a caller's token adds to a Conversation.
type Caller struct {
	Author string
	// Bound has the parts of a scope beyond which the caller may not read or write.
	Bound api.MemoryScope
	// NoCreate says that the caller may not create the collection.
	NoCreate bool
}

// Remember implements api.Memories.Remember, but does not wait for the facts; see AwaitFacts. After
// an error, some of the first messages may be stored, and the same call stores the others.
func (m *Manager) Remember(ctx context.Context, collection string, c api.Conversation, by Caller) (r api.Remembered, err error) {
	r.Messages = []api.PointID{}
	if err := c.Check(); err != nil {
		return r, err
	}
	c.Messages = slices.DeleteFunc(slices.Clone(c.Messages), func(m api.Message) bool { return !hasWord(m.Content) })
	if len(c.Messages) == 0 {
		return r, nil
	}
	collection = m.ResolveAlias(cmp.Or(collection, api.DefaultMemoryCollection))
	if !by.NoCreate {
		if err := m.EnsureCollection(ctx, collection); err != nil {
			return r, err
		}
	}
	job := job{Collection: collection, Scope: c.Scope, Owner: ownerOf(c.Scope, by.Bound), Author: by.Author,
		TimeZone: c.TimeZone, Instructions: c.Instructions}
	unlock, err := m.owners.lock(ctx, job.key())
	if err != nil {
		return r, err
	}
	defer unlock()
	c.Created = cmp.Or(c.Created, api.Datetime(m.o.Now().UnixMicro()))
	messages, err := m.newMessages(ctx, collection, &c, by.Author)
	for len(messages) > 0 && err == nil {
		n := storedPart.of(messages)
		if m.o.Finder != nil {
			n = learnedPart.of(messages)
			err = m.storeWithTask(ctx, job, messages[:n], &r)
		} else {
			// The shards of a collection commit separately. The second message must not exist without
			// the first, see newMessages.
			if len(r.Messages) == 0 && messages[0].Text == c.Messages[0].Content {
				n = 1
			}
			_, err = m.StoreMemories(ctx, collection, messages[:n], nil, api.WriteOptions{})
		}
		r.Messages, messages = append(r.Messages, idsOf(messages[:n])...), messages[n:]
	}
	return r, err
}

// ownerOf returns the scope of the facts in a conversation. They outlast its session and its run,
// unless nothing else says whose they are.
func ownerOf(s, bound api.MemoryScope) api.MemoryScope {
	if s.UserID != "" || s.AgentID != "" {
		s.SessionID, s.RunID = bound.SessionID, bound.RunID
	}
	return s
}

// of returns how many of the first messages make up a part.
func (p partSize) of(messages []api.Memory) (n int) {
	for bytes := 0; n < min(len(messages), p.messages); n++ {
		if bytes += len(messages[n].Text); bytes > p.bytes && n > 0 {
			break
		}
	}
	return n
}

func idsOf(memories []api.Memory) []api.PointID {
	ids := make([]api.PointID, len(memories))
	for i := range memories {
		ids[i] = *memories[i].ID
	}
	return ids
}

// newMessages returns the messages of a conversation that are not stored yet.
//
// Applications send a growing history, a sliding window of it, or only its newest turns, and most
// messages have no ids. So a message is known by its content together with the message before it: a
// second "yes" is new if it answers something else. The first message of a request lacks that
// predecessor. It is known if the second one is, whose id covers it.
//
// A single turn may also be said again, like a daily "I took my pill". It is new in each later
// hour.
func (m *Manager) newMessages(ctx context.Context, collection string, c *api.Conversation, author string) ([]api.Memory, error) {
	const turnMessages, hour = 2, api.Datetime(time.Hour / time.Microsecond)
	ids, isNew, err := m.identify(ctx, collection, c, 0)
	if err == nil && len(ids) <= turnMessages && !slices.Contains(isNew, true) && c.Messages[0].Created == 0 {
		var records []api.Record
		records, err = m.Retrieve(ctx, collection, api.RetrieveRequest{IDs: ids[:1], Select: api.Selection{Payload: true}})
		if old := backend.DecodeMemories(records); len(old) > 0 && max(c.Created-old[0].Created, old[0].Created-c.Created) > hour {
			ids, isNew, err = m.identify(ctx, collection, c, int(c.Created/hour))
		}
	}
	var memories []api.Memory
	for i := range isNew {
		if isNew[i] {
			message := &c.Messages[i]
			memories = append(memories, api.Memory{ID: &ids[i], Kind: api.MemoryMessage, Text: message.Content, Scope: c.Scope,
				Role: message.Role, Speaker: message.Name, Author: author,
				Created: cmp.Or(message.Created, c.Created) + api.Datetime(i)}) // keeps their order
		}
	}
	return memories, err
}

// identify returns the id of each message, and whether it is new. Each round has other ids.
func (m *Manager) identify(ctx context.Context, collection string, c *api.Conversation, round int) (ids []api.PointID, isNew []bool, err error) {
	var alone []api.PointID // the ids that the messages would have as the first of a request
	repeats := map[api.PointID]int{}
	var before *api.Message
	for i := range c.Messages {
		message := &c.Messages[i]
		pair := messageID(c.Scope, before, message, round)
		ids = append(ids, messageID(c.Scope, before, message, round+repeats[pair]))
		alone = append(alone, messageID(c.Scope, nil, message, round))
		repeats[pair]++
		before = message
	}
	stored := map[api.PointID]bool{}
	for some := range slices.Chunk(slices.Concat(ids, alone[1:]), api.MaxMemories) {
		records, err := m.Retrieve(ctx, collection, api.RetrieveRequest{IDs: some})
		if err != nil {
			return nil, nil, err
		}
		for i := range records {
			stored[records[i].ID] = true
		}
	}
	for i := range ids {
		covered := i+1 < len(ids) && stored[ids[i+1]] && (i == 0 || stored[alone[i]])
		isNew = append(isNew, !stored[ids[i]] && !covered)
	}
	return ids, isNew, nil
}

// messageID returns the id of a message that follows another one, or nil. repeats counts the equal
// pairs before it. The hash is cryptographic, so that nobody can take an id of another scope.
func messageID(scope api.MemoryScope, before, m *api.Message, repeats int) api.PointID {
	h := sha256.New()
	fmt.Fprintf(h, "%q %d", scope, repeats)
	for _, one := range []*api.Message{m, before} {
		if one != nil {
			fmt.Fprintf(h, " %q %q %d %q", one.Role, one.Name, int64(one.Created), strings.TrimSpace(one.Content))
		}
	}
	id := [16]byte(h.Sum(nil))
	id[6], id[8] = id[6]&0x0f|0x80, id[8]&0x3f|0x80 // a UUID of version 8
	return api.UUIDID(id)
}

// storeWithTask stores messages, and submits the task that finds their facts.
func (m *Manager) storeWithTask(ctx context.Context, j job, messages []api.Memory, r *api.Remembered) error {
	j.Messages = idsOf(messages)
	payload, err := json.Marshal(j)
	if err := cmp.Or(err, m.ensureQueue(ctx)); err != nil {
		return err
	}
	id, err := m.o.Tasks.SubmitWithMemories(ctx, api.LearningQueue, api.NewTask{Type: "learn", Payload: payload, FairnessKey: j.key()},
		api.MemoryEffects{Collection: j.Collection, Memories: messages})
	if err != nil {
		return err
	}
	m.o.Tasks.AwaitWrites(ctx, id) // they are durable in any case
	r.Tasks, r.Learning = append(r.Tasks, id), api.TaskQueued
	return nil
}

// AwaitFacts waits for the tasks of a conversation, and updates r.Learning. It leaves its caller
// time to respond before ctx ends.
func (m *Manager) AwaitFacts(ctx context.Context, r *api.Remembered, waitMillis int64) {
	end := time.Now().Add(time.Duration(waitMillis) * time.Millisecond)
	if deadline, ok := ctx.Deadline(); ok && deadline.Add(-time.Second).Before(end) {
		end = deadline.Add(-time.Second)
	}
	ctx, cancel := context.WithDeadline(ctx, end)
	defer cancel()
	for _, id := range r.Tasks {
		task, err := m.o.Tasks.TaskResult(ctx, id)
		switch {
		case api.CodeOf(err) == api.CodeTaskNotFound, err == nil && task.Status > api.TaskCompleted:
			r.Learning = api.TaskFailed
			return
		case err != nil || task.Status != api.TaskCompleted || !m.o.Tasks.AwaitWrites(ctx, id):
			return
		}
	}
	if len(r.Tasks) > 0 {
		r.Learning = api.TaskCompleted
	}
}
