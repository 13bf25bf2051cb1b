package scheduler

import (
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/scheduler/internal/sorted"
)

// timers sorts the tasks with a timer by the time of the timer. Tasks with the same time are in the
// order of submission.
type timers struct {
	tasks sorted.List[*task]
	jump  clock.Jump // the last one of the log's time; it postpones deadlines
}

// set adds, moves or removes a task, depending on its due time.
func (h *timers) set(t *task) { h.move(t, t.due(h.jump)) }

func (h *timers) remove(t *task) { h.move(t, 0) }

func (h *timers) move(t *task, at int64) {
	h.tasks.Move(t, t.Seq, t.timer, at)
	t.timer = at
}

// next returns the first task and its due time, or nil if there is none.
func (h *timers) next() (*task, int64) {
	t, key := h.tasks.First()
	return t, key.At
}

func (s *state) timersOf(t *task) *timers {
	if t.queue.durable() {
		return &s.timers
	}
	return &s.volatile.timers
}

// advance handles the timers that are due, as far as the budget allows.
func (x *tx) advance(h *timers) error { return x.fire(h, x.now) }

func (x *tx) fire(h *timers, until int64) error {
	for {
		t, at := h.next()
		if t == nil || at > until || t.queue.durable() && x.exhausted() {
			return nil
		}
		if err := x.expire(t); err != nil {
			return err
		}
	}
}

// expire handles the due timer of a task.
func (x *tx) expire(t *task) error {
	due := func(at int64) bool { return at != 0 && at <= x.now }
	switch {
	case t.failCause != nil:
		return x.end(t, api.TaskFailed, dependencyFailed(t.failCause.id, t.failCause.status))
	case t.queue.deleting:
		return x.end(t, api.TaskFailed, &api.TaskError{Code: api.ErrorQueueDeleted})
	case t.woken:
		x.unblock(t)
		return nil
	case due(t.deadline(x.s.timers.jump)):
		_, err := x.stopAll(x.s.withCalled(t, nil), api.ErrorDeadline, false) // t comes last, so it stays due until then
		return err
	case due(t.Worked().UndoBy):
		why := "no agent has finished its last run in time"
		if t.Work.Parked {
			why = "it was parked, and no agent of a version that fits has come"
		}
		return x.end(t, api.TaskFailed, &api.TaskError{Code: api.ErrorNotUndone, Message: why + ", so its work may not be undone"})
	case t.Status == api.TaskQueued: // a jump of the time has postponed its deadline
		x.holdBack(t)
		return nil
	case t.suspended():
		return x.ring(t)
	case t.Status == api.TaskScheduled:
		x.queue(t)
		return nil
	case due(t.CancelBy):
		return x.stopped(t, t.stopCode())
	case due(t.LeaseExpires):
		x.s.metrics.leaseExpired()
		return x.fail(t, api.TaskError{Code: api.ErrorLeaseExpired,
			Message: fmt.Sprintf("agent %s did not extend its lease", t.Agent)}, false, 0)
	default:
		return x.fail(t, api.TaskError{Code: api.ErrorTimeout,
			Message: fmt.Sprintf("the attempt took longer than %d s", t.new.TimeoutSeconds)}, false, -1)
	}
}
