package memory

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/history"
	"github.com/vectord/vectord/internal/text"
)

// partSize limits the messages that are stored in one commit. A longer message is a part of its
// own.
type partSize struct{ messages, bytes int }

var (
	storedPart = partSize{api.MaxMemories, 100_000} // is embedded within seconds
	// learnedPart fits, with the examples and the answer, into a context of 8,192 tokens.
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
	collection, err = collectionOrDefault(collection)
	if err != nil {
		return r, err
	}
	if err := c.Check(); err != nil {
		return r, err
	}
	c.Messages = storableMessages(c.Messages)
	if len(c.Messages) == 0 {
		return r, nil
	}

	collection = m.ResolveAlias(collection)
	if !by.NoCreate {
		if err := m.EnsureCollection(ctx, collection); err != nil {
			return r, err
		}
	}

	job := job{Collection: collection, Scope: c.Scope, Owner: ownerOf(c.Scope, by.Bound), Author: by.Author,
		TimeZone: c.TimeZone, Instructions: c.Instructions, AgentOnly: by.Bound.AgentID != ""}
	unlock, err := m.owners.Lock(ctx, job.key())
	if err != nil {
		return r, err
	}
	defer unlock()

	c.Created = cmp.Or(c.Created, api.Datetime(m.o.Now().UnixMicro()))
	messages, err := m.newMessages(ctx, collection, &c, job.Owner, by.Author)
	if err != nil {
		return r, err
	}

	size := m.partOf(collection)
	for len(messages) > 0 {
		part := messages[:size.fitting(messages)]
		messages = messages[len(part):]
		r.Messages = append(r.Messages, idsOf(part)...)

		if err := m.storePart(ctx, job, part, &r); err != nil {
			return r, err
		}
	}
	return r, nil
}

// storePart stores messages, and with a language model the task that finds their facts.
func (m *Manager) storePart(ctx context.Context, j job, messages []api.Memory, r *api.Remembered) error {
	if m.o.Finder == nil {
		_, err := m.StoreMemories(ctx, j.Collection, messages, nil, api.WriteOptions{})
		return err
	}

	// An edit deletes the facts of the old text, so it cannot be in the commit of a task. Storing it
	// again with the task changes nothing.
	for i := range messages {
		if messages[i].Supersedes == nil {
			continue
		}
		if _, err := m.StoreMemories(ctx, j.Collection, messages[i:i+1], nil, api.WriteOptions{}); err != nil {
			return err
		}
		messages[i].Supersedes = nil
	}
	return m.storeWithTask(ctx, j, messages, r)
}

// storableMessages returns the messages that have words, with several for each that is too long for
// a memory. Refusing it would also refuse all later histories of its conversation.
func storableMessages(messages []api.Message) (out []api.Message) {
	for i, m := range messages {
		rest := history.WithoutPrivate(m.Content)

		// A private message leaves a mark if it may be an edit, or the question of the next one.
		mayBeAnswered := m.Role == api.RoleAssistant || i+1 < len(messages) && isBrief(messages[i+1].Content)
		if rest != m.Content && !text.HasWord(rest) && (m.ID != "" || mayBeAnswered) {
			rest = "(private)"
		}

		for text.HasWord(rest) {
			m.Content = clip(rest, api.MaxDocumentBytes)
			rest = rest[len(m.Content):]
			if text.HasWord(m.Content) {
				out = append(out, m)
			}
		}
	}
	return out
}

// partOf returns the size of the parts for a collection.
func (m *Manager) partOf(collection string) partSize {
	info, _ := m.ReachableInfo(collection) // the write reports the error
	part := storedPart
	if m.o.Finder != nil {
		part = learnedPart
	} else if info.Config.Params.ShardNumber > 1 {
		// Without a task, shards commit separately. No message may exist without the one before it, or
		// that one would count as deleted.
		part.messages = 1
	}
	if limit := strictModeOf(&info).UpsertMaxBatchSize; limit != nil {
		part.messages = max(1, min(part.messages, *limit))
	}
	return part
}

// ownerOf returns the scope of the facts in a conversation. They outlast its session and its run if
// it has a user. Otherwise other sessions may be other people's.
func ownerOf(s, bound api.MemoryScope) api.MemoryScope {
	if s.UserID != "" {
		s.SessionID, s.RunID = bound.SessionID, bound.RunID
	}
	return s
}

// fitting returns how many of the first messages make up a part.
func (p partSize) fitting(messages []api.Memory) int {
	messages = messages[:min(len(messages), p.messages)]

	bytes := 0
	for i := range messages {
		bytes += len(messages[i].Text)
		if bytes > p.bytes && i > 0 {
			return i
		}
	}
	return len(messages)
}

func idsOf(memories []api.Memory) []api.PointID {
	ids := make([]api.PointID, len(memories))
	for i := range memories {
		ids[i] = *memories[i].ID
	}
	return ids
}

// storeWithTask stores messages, and submits the task that finds their facts.
func (m *Manager) storeWithTask(ctx context.Context, j job, messages []api.Memory, r *api.Remembered) error {
	j.Messages = idsOf(messages)
	payload, err := json.Marshal(j)
	if err := cmp.Or(err, m.ensureQueue(ctx)); err != nil {
		return err
	}
	id, err := m.o.Scheduler.SubmitWithMemories(ctx, api.LearningQueue, api.NewTask{Type: "learn", Payload: payload, FairnessKey: j.key()},
		api.MemoryEffects{Collection: j.Collection, Memories: messages})
	if err != nil {
		return err
	}
	m.o.Scheduler.AwaitWrites(ctx, id) // they are durable in any case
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
		task, err := m.o.Scheduler.Tasks().Result(ctx, id, time.Until(end))
		switch {
		case api.CodeOf(err) == api.CodeTaskNotFound, err == nil && task.Status > api.TaskCompleted:
			r.Learning = api.TaskFailed
			return
		case err != nil || task.Status != api.TaskCompleted || !m.o.Scheduler.AwaitWrites(ctx, id):
			return
		}
	}
	if len(r.Tasks) > 0 {
		r.Learning = api.TaskCompleted
	}
}
