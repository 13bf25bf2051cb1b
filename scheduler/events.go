package scheduler

import (
	"context"
	"slices"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/answers"
)

// event records a change of a task.
func (x *tx) event(t *task, what string) {
	event := vectord.TaskEvent{ID: x.index<<ordinalBits + 1, Type: what, Time: vectord.Timestamp(x.now), TaskID: t.id, Queue: t.queue.name,
		Status: t.Status, Attempt: t.Attempt}
	switch what {
	case "submitted":
		event.Status = vectord.TaskQueued // the task has no status yet; its next event says which one it gets
	case "progress":
		event.AgentID, event.Progress = t.Agent, t.Progress
	case "leased", "released", "cancel_requested", "completed":
		event.AgentID = t.Agent
	case "failed", "attempt_failed":
		event.AgentID, event.Error = t.Agent, t.Failure
	}
	x.s.events.Add(event)
}

// Events implements the server's Scheduler.
func (s *Scheduler) Events(ctx context.Context, queue string, task vectord.TaskID, after uint64,
	fn func(vectord.TaskEvent) error) error {

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.stop, cancel)()
	return s.events.Follow(ctx, queue, task, after, fn)
}

// takeEnded returns the tasks that have ended since the last call. It only returns tasks that are
// kept in memory alone.
func (v *volatile) takeEnded() []*task {
	ended := v.ended
	v.ended = nil
	return ended
}

// waiter is a caller that waits for the end of some tasks. The scheduler's mu guards it.
type waiter struct {
	left int           // how many of the tasks must still end
	done chan struct{} // closed when left becomes 0
}

// TaskResult implements the server's Scheduler.
func (s *Scheduler) TaskResult(ctx context.Context, id vectord.TaskID) (vectord.Task, error) {
	s.awaitEnd(ctx, []vectord.TaskID{id}, false)
	return s.Task(id)
}

// TaskResults implements the server's Scheduler.
func (s *Scheduler) TaskResults(ctx context.Context, ids []vectord.TaskID, one bool) ([]vectord.Task, error) {
	s.awaitEnd(ctx, ids, one)
	return answers.Results(ctx, ids, s.Task)
}

// awaitEnd waits until all of the tasks have ended. If the parameter one is set, it waits until one
// of them has ended. It also returns when ctx ends. Tasks that do not exist count as ended.
func (s *Scheduler) awaitEnd(ctx context.Context, ids []vectord.TaskID, one bool) {
	s.mu.Lock()
	open := slices.DeleteFunc(slices.Clone(ids), func(id vectord.TaskID) bool { return s.present(id) == nil })
	w := &waiter{left: len(open), done: make(chan struct{})}
	if one {
		w.left = min(w.left, 1)
	}
	if w.left == 0 || one && len(open) < len(ids) {
		s.mu.Unlock()
		return
	}
	for _, id := range open {
		s.waiters[id] = append(s.waiters[id], w)
	}
	s.mu.Unlock()
	select {
	case <-w.done:
	case <-ctx.Done():
	case <-s.stop.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range open {
		if left := slices.DeleteFunc(s.waiters[id], func(o *waiter) bool { return o == w }); len(left) > 0 {
			s.waiters[id] = left
		} else {
			delete(s.waiters, id)
		}
	}
}
