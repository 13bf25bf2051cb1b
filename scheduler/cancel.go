package scheduler

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// This file stops tasks: after a cancellation, or at their deadline.
//
// A task that may have work to undo does not end at once. It is queued once more, with Undoing. Its
// function replays its steps, gets an error where it would go on, and may then run steps that undo
// its work. A running task first gets its agent to stop. The agent releases it to ask for that last
// run, or fails it if there is nothing to undo.

// Cancel implements api.Tasks.
func (s tasksAPI) Cancel(ctx context.Context, id api.TaskID) (api.Task, error) {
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
	value, err = x.stopAll(x.s.withCalled(t, c.Only), api.ErrorCancelled, false)
	return value, nil, err
}

// stopAll stops tasks that are in the order of submission. It begins with the last, because the
// end of a task would make those fail that depend on it. It returns postponed if the budget was not
// enough, and otherwise nil.
//
// It postpones only after it has changed a task. The caller may have used up the budget, and would
// otherwise get no further in any later round.
func (x *tx) stopAll(tasks []*task, code string, wholeRun bool) (again any, err error) {
	spentBefore := x.spent()
	for _, t := range slices.Backward(tasks) {
		if x.spent() > spentBefore && x.exhausted() {
			return postponed{}, nil
		}
		if wholeRun && t.Status == api.TaskRunning && !t.Worked().RunCancelled {
			t.NeedWork().RunCancelled = true
			x.save(t)
		}
		if err := x.stop(t, code); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// stop stops a task for the reason api.ErrorCancelled or api.ErrorDeadline. It ignores nil, and
// tasks that have ended or are being stopped. With api.ErrorAbandoned, the task ends in any case.
func (x *tx) stop(t *task, code string) error {
	if t == nil || t.Status.Terminal() {
		return nil
	}

	x.load(t)
	switch {
	case code == api.ErrorAbandoned:
		return x.end(t, api.TaskCancelled, &api.TaskError{Code: code, Message: "the task was ended without undoing its work"})
	case t.Worked().Stop != "" || t.CancelBy != 0 && code == api.ErrorCancelled:
		return nil
	case t.CancelBy != 0 && t.mayUndo(): // it was cancelled, and has now passed its deadline
		t.NeedWork().Stop = api.ErrorCancelled
		x.save(t)
		return nil
	case t.Status != api.TaskRunning || code == api.ErrorDeadline && !t.mayUndo():
		return x.stopped(t, code)
	case code == api.ErrorDeadline:
		t.Work.Stop = code
	}
	t.CancelBy = x.now + int64(t.queue.config.CancelGraceSeconds)*1000
	t.Updated = x.now
	x.save(t)
	x.event(t, "cancel_requested")
	return nil
}

// stopCode returns why the task is being stopped, or "" if it is not.
func (t *task) stopCode() string {
	switch {
	case t.Work != nil && t.Work.Stop != "":
		return t.Work.Stop
	case t.CancelBy != 0:
		return api.ErrorCancelled
	}
	return ""
}

// undoing reports whether the task has its last run, or waits for it.
func (t *task) undoing() bool { return t.Work != nil && t.Work.UndoBy != 0 }

// onlyUndoes reports whether a redrive of the task can only finish its last run: its completed
// steps no longer hold, or nobody wants its result.
func (t *task) onlyUndoes() bool {
	w := t.Worked()
	return w.Undone || w.Stop == api.ErrorCancelled
}

// mayUndo reports whether a task that is stopped now gets a last run.
func (t *task) mayUndo() bool {
	return t.Work != nil && t.Work.Undoable && !t.undoing() && t.queue.config.CancelGraceSeconds > 0 &&
		(t.Status != api.TaskBlocked || t.suspended())
}

// lastRunMillis returns how long a stopped task waits for its last run. If no agent could take it
// now, that is only as long as a restart takes.
func (x *tx) lastRunMillis(t *task) int64 {
	grace := int64(t.queue.config.CancelGraceSeconds) * 1000
	if t.Work.Parked {
		return grace
	}
	for _, a := range x.s.agents {
		if !a.draining.Load() && slices.Contains(a.config.Queues, t.queue.name) {
			return api.MaxUndoMillis
		}
	}
	return grace
}

// stopped queues a task that no agent works on any more for its last run, or else ends it.
func (x *tx) stopped(t *task, code string) error {
	if !t.mayUndo() {
		status, failure := t.stopOutcome(code, nil)
		return x.end(t, status, failure)
	}
	if t.Status == api.TaskRunning {
		x.attemptEnded(t, api.AttemptReleased, nil)
	}
	w := t.Work
	t.Series, w.Stop, w.UndoBy, w.Asking, w.NeedsTurn = 0, code, x.now+x.lastRunMillis(t), nil, ""
	x.event(t, "undoing")
	x.queue(t)
	return nil
}

// stopOutcome returns how a stopped task ends. last is the error of its last attempt, or nil.
func (t *task) stopOutcome(code string, last *api.TaskError) (api.TaskStatus, *api.TaskError) {
	if last != nil && last.Code == api.ErrorCancelled { // its agent only confirms the stop
		last = nil
	}
	switch {
	case code == api.ErrorCancelled && last != nil && t.Worked().Undone: // a dead letter, so that somebody finishes that
		return api.TaskFailed, last
	case code == api.ErrorCancelled:
		return api.TaskCancelled, last
	case last != nil && last.Code == api.ErrorDeadline:
		return api.TaskFailed, last
	}
	failure := api.TaskError{Code: api.ErrorDeadline, Message: "not completed in time"}
	if t.asked.Deadline != 0 {
		failure.Message = "not completed by " + t.asked.Deadline.String()
	}
	if last != nil {
		failure.Step, failure.Traceback = last.Step, last.Traceback
		failure.Message = fmt.Sprintf("%s, and then: %.1000s", failure.Message, cmp.Or(last.Message, last.Code))
	}
	return api.TaskFailed, &failure
}
