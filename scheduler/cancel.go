package scheduler

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// Cancel implements backend.Tasks.
func (s *Scheduler) Cancel(ctx context.Context, id api.TaskID) (api.Task, error) {
	return s.change(ctx, id, commands.EncodeJSON(commands.CommandCancel, commands.TaskCommand{ID: id, Only: queuesOf(ctx)}))
}

// cancel cancels a task and the children that it has called.
func (x *tx) cancel(c commands.TaskCommand) (value any, refusal, err error) {
	t := x.s.tasks[c.ID]
	if t == nil {
		h, err := x.terminal(c.ID)
		switch {
		case err != nil:
			return nil, nil, err
		case h == nil:
			return nil, errNoTask(c.ID), nil
		case h.Status == api.TaskCancelled:
			return nil, nil, nil
		}
		return nil, api.Refuse(api.KindConflict, api.CodeTaskTerminal, "task %s is %s", c.ID, h.Status), nil
	}
	value, err = x.cancelAll(x.s.withCalled(t, c.Only), false)
	return value, nil, err
}

// cancelAll cancels tasks that are in the order of submission. It begins with the last, because the
// end of a task would make those fail that depend on it. It returns postponed if the budget was not
// enough, and otherwise nil.
func (x *tx) cancelAll(tasks []*task, wholeRun bool) (again any, err error) {
	for i, t := range slices.Backward(tasks) {
		if i < len(tasks)-1 && x.exhausted() {
			return postponed{}, nil
		}
		if wholeRun && t.Status == api.TaskRunning && !t.Worked().RunCancelled {
			t.NeedWork().RunCancelled = true
			x.save(t)
		}
		if err := x.cancelOne(t); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// cancelOne cancels a waiting task, or asks the agent of a running one to stop. It ignores nil and
// tasks that have ended.
func (x *tx) cancelOne(t *task) error {
	switch {
	case t == nil || t.Status.Terminal():
	case t.Status != api.TaskRunning:
		return x.end(t, api.TaskCancelled, nil)
	case t.CancelBy == 0:
		t.CancelBy = x.now + int64(t.queue.config.CancelGraceSeconds)*1000
		t.Updated = x.now
		x.save(t)
		x.event(t, "cancel_requested")
	}
	return nil
}
