package scheduler

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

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

// Events implements api.Tasks.
func (s tasksAPI) Events(ctx context.Context, source api.EventSource, fn func(api.TaskEvent) error) error {
	following, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.stop, cancel)()

	var err error
	if source.Task != (api.TaskID{}) {
		err = s.followTask(following, source.Task, source.After, fn)
	} else {
		err = s.followQueue(following, source.Queue, source.After, fn)
	}
	if errors.Is(err, errTaskEnded) {
		return nil
	}
	if err != nil {
		return err
	}
	return ctx.Err()
}

// errTaskEnded stops the events of a task after its last one.
var errTaskEnded = errors.New("the task has ended")

// followTask passes the events of a task to fn, and returns errTaskEnded after the last one.
func (s *Scheduler) followTask(ctx context.Context, id api.TaskID, after uint64, fn func(api.TaskEvent) error) error {
	if _, err := s.recorded(id); err != nil {
		return err
	}

	// The task's last event may have come before the call, or on an earlier connection.
	checkEnd := func() error {
		if s.state.tasks[id] == nil {
			return errTaskEnded
		}
		return nil
	}
	return s.state.events.follow(ctx, api.EventSource{Task: id, After: after}, checkEnd, func(e api.TaskEvent) error {
		if err := fn(e); err != nil {
			return err
		}
		if e.Status.Terminal() {
			return errTaskEnded
		}
		return nil
	})
}

// followQueue passes the events of a queue to fn, or those of all queues if the name is empty.
func (s *Scheduler) followQueue(ctx context.Context, name string, after uint64, fn func(api.TaskEvent) error) error {
	s.state.Lock()
	q := s.state.queues[name]
	s.state.Unlock()
	if name != "" && q == nil {
		return errNoQueue(name)
	}

	return s.state.events.follow(ctx, api.EventSource{Queue: name, After: after}, nil, fn)
}

// waiter is a caller that waits for the end of some tasks. The state's lock guards it.
type waiter struct {
	left int           // how many of the tasks must still end
	done chan struct{} // closed when left becomes 0
}

// Result implements api.Tasks. Like Get, it reserves no memory for its one task.
func (s tasksAPI) Result(ctx context.Context, id api.TaskID, wait time.Duration) (api.Task, error) {
	results, err := s.Results(reqctx.WithoutResponseBudget(ctx), []api.TaskID{id}, false, wait)
	if len(results) == 0 {
		return api.Task{}, err
	}
	return results[0], err
}

// Results implements api.Tasks.
func (s tasksAPI) Results(ctx context.Context, ids []api.TaskID, first bool, wait time.Duration) ([]api.Task, error) {
	return s.awaitResults(ctx, ids, first, wait, math.MaxInt)
}

// ResultsPage implements backend.Tasks.
func (s tasksAPI) ResultsPage(ctx context.Context, ids []api.TaskID, first bool, wait time.Duration) ([]api.Task, error) {
	return s.awaitResults(ctx, ids, first, wait, reqctx.ResultsBytes)
}

// awaitResults is Results for a list that ends when its results have reached bytesMax.
func (s *Scheduler) awaitResults(ctx context.Context, ids []api.TaskID, first bool, wait time.Duration, bytesMax int) ([]api.Task, error) {
	wait, refused := reqctx.Wait(ctx, wait)
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	s.awaitEnd(waiting, ids, first)

	results, err := s.readResults(ctx, ids, bytesMax)
	if err != nil || reqctx.Ended(results, first) {
		return results, err
	}
	return results, cmp.Or(ctx.Err(), refused)
}

// readResults returns the tasks with the fields that api.Tasks.Result names. It leaves out the
// remaining tasks when the results have reached bytesMax.
func (s *Scheduler) readResults(ctx context.Context, ids []api.TaskID, bytesMax int) ([]api.Task, error) {
	results := make([]api.Task, 0, len(ids))
	bytes := 0
	for _, id := range ids {
		t, err := s.Tasks().Get(ctx, id)
		if err != nil {
			return nil, err
		}

		result := api.Task{ID: t.ID, Status: t.Status, Attempt: t.Attempt, Progress: t.Progress,
			InputRequest: t.InputRequest, Result: t.Result, Error: t.Error}
		if err := reqctx.ReserveResponse(ctx, reqctx.TaskBytes(&result)); err != nil {
			return nil, err
		}
		results = append(results, result)

		// Only results count. So a list that ends early has a task that has ended, and a caller who
		// waits for any of the tasks makes progress.
		bytes += len(t.Result)
		if bytes >= bytesMax {
			break
		}
	}
	return results, nil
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
