package memory

import (
	"cmp"
	"context"
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
)

const userPath = "payload.scope.user_id"

// ForgetMemories implements backend.Memories. Afterwards, no task stores a fact from the deleted
// messages. If it deletes all messages of a scope, it also deletes their tasks and their facts.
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
	if err := m.forgetting.Acquire(ctx, 1); err != nil {
		return 0, err
	}
	defer m.forgetting.Release(1)
	if s.IDs == nil && s.Filter.Empty() && s.Kind == "" && (s.Scope.SessionID != "" || s.Scope.RunID != "") {
		if deleted, err = m.forgetFacts(reqctx.Composing(ctx), collection, s); err != nil {
			return deleted, err
		}
	}
	n, err := m.Engine.ForgetMemories(ctx, collection, s)
	return deleted + n, err
}

// forgetFacts deletes the facts from the messages of a session or a run. They belong only to the
// user, so its scope does not select them.
func (m *Manager) forgetFacts(ctx context.Context, collection string, s api.MemorySelector) (deleted int, err error) {
	list := api.MemoryList{Scope: s.Scope, AllUsers: s.AllUsers, Kind: api.MemoryMessage, IncludeSuperseded: new(true), Limit: api.MaxMemories}
	s.Scope.SessionID, s.Scope.RunID = "", ""
	for {
		page, err := m.ListMemories(ctx, collection, list)
		if err != nil || len(page.Memories) == 0 {
			return deleted, err
		}
		var ids []api.Scalar
		for i := range page.Memories {
			ids = append(ids, api.Scalar{Kind: api.ScalarString, String: page.Memories[i].ID.String()})
		}
		s.Filter = &api.Filter{Must: []api.Condition{{Field: &api.FieldCondition{Key: "sources", Match: &api.Match{Any: &ids}}}}}
		n, err := m.Engine.ForgetMemories(ctx, collection, s)
		deleted, list.After = deleted+n, page.Next
		if err != nil || page.Next == "" {
			return deleted, err
		}
	}
}

func (m *Manager) forgetTasks(ctx context.Context, collection string, s *api.MemorySelector) error {
	if m.o.Tasks == nil {
		return nil
	}
	if _, err := m.o.Tasks.Queue(api.LearningQueue); err != nil {
		return nil // there has never been a language model
	}
	filter := &api.Filter{Must: []api.Condition{equals("payload.collection", collection)}}
	for _, key := range s.Scope.Keys() {
		if path := "payload." + key.Path; key.Value != "" || path == userPath && !s.AllUsers {
			filter.Must = append(filter.Must, exactly(path, key.Value))
		}
	}
	selected := api.TaskScroll{Queue: api.LearningQueue, Filter: filter}
	if err := m.changeTasks(ctx, selected, api.CancelTasks); err != nil {
		return err
	}
	running := selected
	running.Status = []api.TaskStatus{api.TaskRunning}
	tasks, _, err := m.o.Tasks.ScrollTasks(ctx, running)
	for i := range tasks {
		if tasks[i].CancelRequested {
			m.running.interrupt(ctx, tasks[i].ID)
		}
	}
	return cmp.Or(err, m.changeTasks(ctx, selected, api.DeleteTasks))
}

func (m *Manager) changeTasks(ctx context.Context, selected api.TaskScroll, action api.TaskAction) error {
	for {
		_, next, err := m.o.Tasks.ChangeTasks(ctx, api.TaskChange{Select: selected, Action: action})
		if err != nil || next == nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		selected.After = *next
	}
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
