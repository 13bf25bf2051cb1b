package memory

import (
	"cmp"
	"context"
	"encoding/json"
	"math"
	"slices"
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
)

const userPath = "payload.scope.user_id"

// tombstonesMax is how many ids a stored message keeps: three for each of 1,000 deleted messages.
const tombstonesMax = 3_000

// ForgetMemories implements backend.Memories. Afterwards, no task stores a fact from the deleted
// messages. If it deletes all messages of a scope, it also deletes their tasks. Without a kind and
// a filter, it also deletes their facts.
func (m *Manager) ForgetMemories(ctx context.Context, collection string, s api.MemorySelector) (deleted int, err error) {
	if err := s.Check(); err != nil {
		return 0, err
	}
	// The tasks come first. Otherwise a conversation that arrives in between would lose only its task.
	if s.IDs == nil && s.Filter.Empty() && (s.Kind == "" || s.Kind == api.MemoryMessage) {
		if err := m.forgetTasks(ctx, m.ResolveAlias(collection), &s); err != nil {
			return 0, err
		}
	}
	if m.isMissingDefault(collection) {
		return 0, nil
	}
	if err := m.forgetting.Acquire(ctx, 1); err != nil {
		return 0, err
	}
	defer m.forgetting.Release(1)
	switch {
	case len(s.IDs) > 0 && s.Filter.Empty() && (s.Kind == "" || s.Kind == api.MemoryMessage):
		return m.forgetByID(ctx, collection, s)
	case s.IDs == nil && s.Filter.Empty() && s.Kind == "" && (s.Scope.SessionID != "" || s.Scope.RunID != ""):
		if deleted, err = m.forgetFactsOfScope(ctx, collection, &s); err != nil {
			return deleted, err
		}
	}
	n, err := m.Engine.ForgetMemories(ctx, collection, s)
	return deleted + n, err
}

// forgetByID deletes the messages last, so that another attempt finds their facts.
func (m *Manager) forgetByID(ctx context.Context, collection string, s api.MemorySelector) (deleted int, err error) {
	messages, err := m.selectedMessages(ctx, collection, &s)
	if err != nil && api.KindOf(err) != api.KindNotFound { // the engine reports that below
		return 0, err
	}
	if len(messages) == 0 {
		return m.Engine.ForgetMemories(ctx, collection, s)
	}
	// Two deletions must not leave their tombstones with each other's messages.
	unlock, err := m.owners.Lock(ctx, "tombstones of "+m.ResolveAlias(collection))
	if err != nil {
		return 0, err
	}
	defer unlock()
	if messages, err = m.selectedMessages(ctx, collection, &s); err != nil {
		return 0, err
	}
	if messages, err = m.withoutForeign(ctx, collection, messages); err != nil {
		return 0, err
	}
	if s.Kind == "" {
		if deleted, err = m.forgetFacts(ctx, collection, messages); err != nil {
			return deleted, err
		}
	}
	for _, ofScope := range byScope(messages) {
		if err := m.leaveTombstones(ctx, collection, ofScope); err != nil {
			return deleted, err
		}
	}
	n, err := m.Engine.ForgetMemories(ctx, collection, s)
	return deleted + n, err
}

// selectedMessages returns the messages that a selector with ids selects.
func (m *Manager) selectedMessages(ctx context.Context, collection string, s *api.MemorySelector) ([]api.Memory, error) {
	memories, err := m.retrieve(ctx, collection, s.IDs, api.Selection{Payload: true})
	for _, one := range slices.Clone(memories) {
		if err != nil || !s.History || one.Supersedes == nil {
			continue
		}
		var records []api.Record
		records, err = m.MemoryHistory(ctx, collection, *one.ID)
		versions := backend.DecodeMemories(records) // the newest first
		memories = append(memories, versions[1+slices.Index(idsOf(versions), *one.ID):]...)
	}
	return slices.DeleteFunc(memories, func(one api.Memory) bool {
		has, wants := one.Scope, s.Scope
		return one.Kind != api.MemoryMessage || has != api.MemoryScope{UserID: cmp.Or(wants.UserID, has.UserID),
			AgentID: cmp.Or(wants.AgentID, has.AgentID), SessionID: cmp.Or(wants.SessionID, has.SessionID), RunID: cmp.Or(wants.RunID, has.RunID)}
	}), err
}

// withoutForeign removes the messages of tenants, which a read of points without a tenant finds
// too.
func (m *Manager) withoutForeign(ctx context.Context, collection string, messages []api.Memory) (own []api.Memory, _ error) {
	for some := range slices.Chunk(messages, api.MaxMemories) {
		page, err := m.ListMemories(reqctx.Composing(ctx), collection, api.MemoryList{AllUsers: true, Kind: api.MemoryMessage,
			Filter: &api.Filter{Must: []api.Condition{{HasID: new(idsOf(some))}}}, IncludeSuperseded: new(true),
			Limit: len(some), Select: api.Selection{Payload: true}})
		if err != nil {
			return nil, err
		}
		own = append(own, backend.DecodeMemories(page.Memories)...)
	}
	return own, nil
}

// byScope returns the messages of each scope, the oldest first.
func byScope(messages []api.Memory) map[api.MemoryScope][]api.Memory {
	slices.SortFunc(messages, func(a, b api.Memory) int { return a.Created.Compare(b.Created) })
	groups := map[api.MemoryScope][]api.Memory{}
	for _, one := range messages {
		groups[one.Scope] = append(groups[one.Scope], one)
	}
	return groups
}

// leaveTombstones adds the ids of one scope's messages to a message that stays, so that a history
// that still has them does not bring them back. It takes the message before them if there is one,
// because the history has that too. So the ids vanish with the scope's last message.
func (m *Manager) leaveTombstones(ctx context.Context, collection string, messages []api.Memory) error {
	newest, ids := &messages[len(messages)-1], idsOf(messages)
	stays := api.Condition{Filter: &api.Filter{MustNot: []api.Condition{{HasID: &ids}}}}
	holder, err := lastMessages(ctx, m, collection, newest.Scope, newest.Created, 1, stays)
	if err == nil && len(holder) == 0 {
		holder, err = lastMessages(ctx, m, collection, newest.Scope, math.MaxInt64, 1, stays)
	}
	if err != nil || len(holder) == 0 {
		return err
	}
	all := originOf(&holder[0]).Deleted
	for i := range messages {
		all = append(all, originOf(&messages[i]).Deleted...)
	}
	for i, message := range asMessages(messages) {
		asFirst, _ := messageIDs(collection, newest.Scope, []api.Message{message}) // a window may begin with it
		all = append(all, ids[i], asFirst[0])
		if key := originOf(&messages[i]).Key; key != nil {
			all = append(all, *key)
		}
	}
	payload, _ := json.Marshal(origin{Deleted: all[max(0, len(all)-tombstonesMax):]}) // ids have a JSON form
	_, err = m.Write(ctx, collection, []api.Operation{{Kind: api.OpSetPayload, Key: "metadata", Payload: payload,
		Filter: &api.Filter{Must: []api.Condition{{HasID: new(idsOf(holder))}}}}}, api.WriteOptions{})
	// A deletion must be able to make room.
	if slices.Contains([]api.Kind{api.KindLimited, api.KindNoMemory, api.KindNoSpace}, api.KindOf(err)) {
		m.o.Logger.Warn("a history can bring back deleted messages, because their ids were not stored", "collection", collection, "error", err)
		return nil
	}
	return err
}

// forgetFactsOfScope deletes the facts from the messages of a session or a run. They belong only
// to the user, so its scope does not select them.
func (m *Manager) forgetFactsOfScope(ctx context.Context, collection string, s *api.MemorySelector) (deleted int, err error) {
	list := api.MemoryList{Scope: s.Scope, AllUsers: s.AllUsers, Kind: api.MemoryMessage, IncludeSuperseded: new(true), Limit: api.MaxMemories,
		Select: api.Selection{Payload: true, Include: []string{"scope"}}}
	for {
		page, err := m.ListMemories(reqctx.Composing(ctx), collection, list)
		if err != nil {
			return deleted, err
		}
		n, err := m.forgetFacts(ctx, collection, backend.DecodeMemories(page.Memories))
		deleted, list.After = deleted+n, page.Next
		if err != nil || page.Next == "" {
			return deleted, err
		}
	}
}

// forgetFacts deletes the facts that came from messages, except pinned ones.
func (m *Manager) forgetFacts(ctx context.Context, collection string, messages []api.Memory) (deleted int, err error) {
	for scope, ofScope := range byScope(messages) {
		sources := idsOf(ofScope)
		filter := &api.Filter{Must: []api.Condition{exactly("scope.agent_id", scope.AgentID), namesAny(sourcesPath, sources)}}
		if slices.ContainsFunc(sources, isRounded) { // then the filter may match other facts too
			facts, err := factsFrom(ctx, m.Engine, collection, scope.UserID, sources)
			if err != nil {
				return deleted, err
			}
			if len(facts) == 0 {
				continue
			}
			filter.Must = append(filter.Must, api.Condition{HasID: &facts})
		}

		selector := api.MemorySelector{Scope: api.MemoryScope{UserID: scope.UserID}, Filter: filter}
		n, err := m.Engine.ForgetMemories(reqctx.Composing(ctx), collection, selector)
		deleted += n
		if err != nil {
			return deleted, err
		}
	}
	return deleted, nil
}

// forgetCorrected deletes the facts from the messages that stored memories have superseded.
func (m *Manager) forgetCorrected(ctx context.Context, collection string, stored []api.Memory) error {
	var ids []api.PointID
	for i := range stored {
		if id := stored[i].Supersedes; id != nil {
			ids = append(ids, *id)
		}
	}
	messages, err := m.selectedMessages(ctx, collection, &api.MemorySelector{IDs: ids})
	if err != nil || len(messages) == 0 {
		return err
	}
	if err := m.forgetting.Acquire(ctx, 1); err != nil {
		return err
	}
	defer m.forgetting.Release(1)
	_, err = m.forgetFacts(ctx, collection, messages)
	return err
}

func (m *Manager) forgetTasks(ctx context.Context, collection string, s *api.MemorySelector) error {
	if m.o.Scheduler == nil {
		return nil
	}
	if _, err := m.o.Scheduler.Queues().Get(ctx, api.LearningQueue); err != nil {
		return nil // there has never been a language model
	}
	filter := api.FieldIs("payload.collection", collection)
	for _, key := range s.Scope.Keys() {
		if path := "payload." + key.Path; key.Value != "" || path == userPath && !s.AllUsers {
			filter.Must = append(filter.Must, exactly(path, key.Value))
		}
	}

	tasks := m.o.Scheduler.Tasks()
	selected := api.TaskScroll{Queue: api.LearningQueue, Filter: filter}
	if _, err := tasks.Change(ctx, api.TaskChange{Select: selected, Action: api.CancelTasks}); err != nil {
		return err
	}

	running := selected
	running.Status = []api.TaskStatus{api.TaskRunning}
	stopping, _, err := tasks.Scroll(ctx, running)
	if err != nil {
		return err
	}
	for i := range stopping {
		if stopping[i].CancelRequested {
			m.running.interrupt(ctx, stopping[i].ID)
		}
	}

	_, err = tasks.Change(ctx, api.TaskChange{Select: selected, Action: api.DeleteTasks})
	return err
}

// running has the attempts on which this process works. The zero value is empty.
type running struct {
	attempts sync.Map // api.TaskID → *attempt
}

type attempt struct {
	stop  context.CancelCauseFunc
	ended chan struct{}
}

// add returns the context of a new attempt. The caller must call done once it has reported its end.
func (r *running) add(ctx context.Context, id api.TaskID) (_ context.Context, done func()) {
	ctx, stop := context.WithCancelCause(ctx)
	a := &attempt{stop, make(chan struct{})}
	r.attempts.Store(id, a)
	return ctx, func() {
		r.attempts.CompareAndDelete(id, a)
		stop(nil)
		close(a.ended)
	}
}

// interrupt stops the attempt at a cancelled task before its next heartbeat, and waits for its end.
func (r *running) interrupt(ctx context.Context, id api.TaskID) {
	if found, ok := r.attempts.Load(id); ok {
		a := found.(*attempt)
		a.stop(errCancelled)
		select {
		case <-a.ended:
		case <-ctx.Done():
		}
	}
}
