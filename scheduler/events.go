package scheduler

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
)

// event records a change of a task.
func (x *tx) event(t *task, what string) {
	event := api.TaskEvent{ID: x.index<<ordinalBits + 1, Type: what, Time: api.Timestamp(x.now), TaskID: t.id, Queue: t.queue.name,
		Status: t.Status, Attempt: t.Attempt, FairnessKey: t.new.FairnessKey}
	switch what {
	case "submitted":
		event.Status = api.TaskQueued // the task has no status yet; its next event says which one it gets
	case "progress":
		event.AgentID, event.Progress = t.Agent, t.Progress
	case "leased", "released", "waiting", "cancel_requested", "completed":
		event.AgentID = t.Agent
	case "failed", "attempt_failed", "delayed", "parked":
		event.AgentID, event.Error = t.Agent, t.Failure.Brief()
	}
	x.s.events.add(event)
}

// Events implements backend.Tasks.
func (s *Scheduler) Events(ctx context.Context, queue string, task api.TaskID, after uint64,
	fn func(api.TaskEvent) error) error {

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.stop, cancel)()
	return s.state.events.follow(ctx, queue, task, after, fn)
}

// waiter is a caller that waits for the end of some tasks. The state's lock guards it.
type waiter struct {
	left int           // how many of the tasks must still end
	done chan struct{} // closed when left becomes 0
}

// TaskResult implements backend.Tasks.
func (s *Scheduler) TaskResult(ctx context.Context, id api.TaskID) (api.Task, error) {
	s.awaitEnd(ctx, []api.TaskID{id}, false)
	return s.Task(id)
}

// TaskResults implements backend.Tasks.
func (s *Scheduler) TaskResults(ctx context.Context, ids []api.TaskID, one bool) ([]api.Task, error) {
	s.awaitEnd(ctx, ids, one)
	return reqctx.TaskResults(ctx, ids, s.Task)
}

// awaitEnd waits until all of the tasks have ended. If one is set, it waits until one
// of them has ended. It also returns when ctx ends. Tasks that do not exist count as ended.
func (s *Scheduler) awaitEnd(ctx context.Context, ids []api.TaskID, one bool) {
	s.state.Lock()
	open := slices.DeleteFunc(slices.Clone(ids), func(id api.TaskID) bool { return s.state.present(id) == nil })
	w := &waiter{left: len(open), done: make(chan struct{})}
	if one {
		w.left = min(w.left, 1)
	}
	if w.left == 0 || one && len(open) < len(ids) {
		s.state.Unlock()
		return
	}
	for _, id := range open {
		s.waiters[id] = append(s.waiters[id], w)
	}
	s.state.Unlock()
	select {
	case <-w.done:
	case <-ctx.Done():
	case <-s.stop.Done():
	}
	s.state.Lock()
	defer s.state.Unlock()
	for _, id := range open {
		if left := slices.DeleteFunc(s.waiters[id], func(o *waiter) bool { return o == w }); len(left) > 0 {
			s.waiters[id] = left
		} else {
			delete(s.waiters, id)
		}
	}
}

// announce wakes the callers that wait for the end of these tasks or for events. The state's lock
// must be held.
func (s *Scheduler) announce(ended []*task) {
	s.state.synced(ended)
	for _, t := range ended {
		for _, w := range s.waiters[t.id] {
			if w.left--; w.left == 0 {
				close(w.done)
			}
		}
		delete(s.waiters, t.id)
		if s.o.Observer != nil && t.queue.durable() {
			s.o.Observer.TaskEnded(t.queue.name, api.EndedTask{ID: t.id, At: api.Timestamp(t.Updated)})
		}
	}
}
