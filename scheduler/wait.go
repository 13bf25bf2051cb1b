package scheduler

import (
	"cmp"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/journal"
)

// This file lets a task wait without an agent, and without using an attempt: for its children, for
// the end of a sleep, or for a provider that is busy. input.go has the wait for an answer.

// A task that is delayed again and again waits at least a tenth of the time since its first delay,
// within these bounds. So a short delay cannot cause millions of leases.
const (
	delayMillisMin = 100
	delayMillisMax = 60_000
)

// release ends an attempt that the agent has given up without a failure.
func (x *tx) release(t *task, c *commands.Call) (refusal, err error) {
	switch {
	case t.CancelBy != 0 || !commands.Detailed(&c.TaskCall):
		return nil, x.giveBack(t, c.NotForMe)
	case c.DelayMS != 0:
		return nil, x.delay(t, c)
	}
	j := x.journal(t)
	var steps []*journal.Step
	for _, name := range slices.Compact(slices.Sorted(slices.Values(c.WaitFor))) {
		step, err := j.Named(name)
		switch {
		case err != nil:
			return nil, err
		case step == nil || step.Kind != api.StepTask && step.Kind != api.StepSleep:
			return api.Refuse(api.KindConflict, api.CodeStepConflict, "wait_for: task %s has no child or sleep %q", t.id, name), nil
		case step.Status == api.StepWaiting:
			steps = append(steps, step)
		}
	}
	// After each wait at least one more step has ended. An agent that waits more often than that is in
	// a loop, which the limit on releases ends.
	if t.Work.Waits++; t.Work.Waits > t.Work.Steps {
		return nil, x.giveBack(t, false)
	}
	x.await(t, j, steps)
	return nil, nil
}

// await makes a task wait for the children among its steps, or without any, for the earliest sleep.
func (x *tx) await(t *task, j journal.Writer, steps []*journal.Step) {
	t.Series--
	x.attemptEnded(t, api.AttemptWaiting, nil)
	x.event(t, "waiting")
	children, wake := 0, api.Timestamp(0)
	for _, step := range steps {
		switch {
		case step.Kind == api.StepSleep:
			wake = min(cmp.Or(wake, step.Until), step.Until)
		case x.s.tasks[step.TaskID] == nil:
			j.End(step, x.now, nil, &api.TaskError{Code: api.ErrorChildLost})
		default:
			step.AwaitedBy, children = t.Attempt, children+1
			j.Put(step)
		}
	}
	if children > 0 {
		x.set(t, api.TaskBlocked)
		t.Work.Awaiting = children
		x.save(t)
		return
	}
	// The sleep counts as over from now on. The task is not leased before its end, unless somebody
	// changes its run_at or the clock goes back, and then it should not sleep again.
	runAt := x.now
	for _, step := range steps {
		if step.Kind == api.StepSleep && step.Until <= max(wake, api.Timestamp(x.now)) {
			j.End(step, int64(step.Until), nil, nil)
			runAt = max(runAt, min(int64(step.Until), x.now+int64(step.Until-step.StartedAt)))
		}
	}
	x.schedule(t, runAt)
}

// delay makes a task wait because its agent has asked for that.
func (x *tx) delay(t *task, c *commands.Call) error {
	if q := t.queue; c.WholeQueue && x.now+c.DelayMS > q.delayedUntil {
		q.delayedUntil = x.now + c.DelayMS
		if err := x.saveQueue(q); err != nil {
			return err
		}
	}
	reason := c.Error
	reason.Code = cmp.Or(reason.Code, api.ErrorDelayed)
	w := t.NeedWork()
	w.DelayedSince = min(cmp.Or(w.DelayedSince, x.now), x.now)
	w.BegunAt = min(w.BegunAt, t.Started-1) // any step that has failed in this attempt may have met the same limit
	delayed := x.now - w.DelayedSince
	if t.new.Deadline == 0 && delayed >= api.MaxDelayedMillis {
		return x.fail(t, reason, false, c.DelayMS)
	}
	t.Series--
	t.Failure = &reason
	x.attemptEnded(t, api.AttemptDelayed, &reason)
	x.event(t, "delayed")
	x.schedule(t, x.now+max(c.DelayMS, delayMillisMin, min(delayed/10, delayMillisMax)))
	return nil
}

// awaitsChildren reports whether the task is blocked by its children, and not by its dependencies.
func (t *task) awaitsChildren() bool { return t.Work != nil && t.Work.Awaiting > 0 }

// parentStep returns the step that has called a task, or nil if there is none any more.
func (x *tx) parentStep(child *task) (j journal.Writer, step *journal.Step, err error) {
	w := child.Work
	if w == nil || w.ParentStep == 0 {
		return j, nil, nil
	}
	if child.queue.durable() {
		j = journal.NewWriter(w.Parent, x.batch)
	} else if parent := cmp.Or(x.s.tasks[w.Parent], x.s.volatile.done[w.Parent]); parent != nil {
		j = x.journal(parent)
	} else {
		return j, nil, nil
	}
	if step, err = j.Step(w.ParentStep); step == nil || step.TaskID != child.id {
		return j, nil, err
	}
	return j, step, nil
}

// childEnded copies the outcome of a task into the step that has called it, so that the parent
// keeps it however long it lives. It queues the parent if that has waited for no other child.
func (x *tx) childEnded(child *task) error {
	j, step, err := x.parentStep(child)
	if step == nil || step.Status != api.StepWaiting {
		return err
	}
	parent := x.s.tasks[child.Work.Parent]
	awaited := parent != nil && parent.awaitsChildren() && step.AwaitedBy == parent.Attempt
	switch child.Status {
	case api.TaskCompleted:
		j.End(step, x.now, child.Result, nil)
	case api.TaskFailed:
		j.End(step, x.now, nil, child.Failure.Brief())
	default:
		j.End(step, x.now, nil, &api.TaskError{Code: api.ErrorCancelled, Message: "the task was cancelled"})
	}
	if !awaited {
		return nil
	}
	if parent.Work.Awaiting--; parent.Work.Awaiting == 0 {
		x.queue(parent)
	} else {
		x.save(parent)
	}
	return nil
}
