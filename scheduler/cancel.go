package scheduler

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// Cancel implements api.Tasks.
func (s *Scheduler) Cancel(ctx context.Context, id api.TaskID) (api.Task, error) {
	return s.change(ctx, id, commands.EncodeJSON(commands.CommandCancel, commands.TaskCommand{ID: id}))
}

// cancel cancels a waiting task. If the task is running, cancel asks its agent to stop.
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
	if t.Status != api.TaskRunning {
		return nil, nil, x.end(t, api.TaskCancelled, nil)
	}
	if t.CancelBy == 0 {
		t.CancelBy = x.now + int64(t.queue.config.CancelGraceSeconds)*1000
		t.Updated = x.now
		x.save(t)
		x.event(t, "cancel_requested")
	}
	return nil, nil, nil
}
