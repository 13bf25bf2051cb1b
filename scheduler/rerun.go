package scheduler

import (
	"context"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/journal"
)

// This file has the two ways in which an operator changes steps that have ended.
//
// A redrive retries the failed steps that are not handled: no step has begun after the function saw
// their errors, so nothing rests on them. A rerun forgets a step and all later ones, whatever they
// have done.

// redriveChildren redrives the failed children of a failed task, and theirs before them. It leaves
// out handled ones, and stops at children in queues that the caller may not use.
func (s *Scheduler) redriveChildren(ctx context.Context, id api.TaskID) error {
	var failed []api.Task
	seen := map[api.TaskID]bool{id: true} // restored tasks may form a cycle
	for next := []api.TaskID{id}; len(next) > 0; next = next[1:] {
		t, j, err := s.summary(next[0])
		if err != nil {
			return err
		}
		if t.Status != api.TaskFailed || !queuesOf(ctx).Has(t.Queue) {
			continue
		}
		failed = append(failed, t)
		for n := 1; n <= j.Steps && j.Children > 0 && !j.Undone; n++ {
			step, err := j.Step(n)
			if err != nil {
				return err
			}
			if retriable(step) && step.Kind == api.StepTask && !seen[step.TaskID] {
				next, seen[step.TaskID] = append(next, step.TaskID), true
			}
		}
	}
	for i := len(failed) - 1; i > 0; i-- {
		c := commands.Redrive{Queue: failed[i].Queue, IDs: []api.TaskID{failed[i].ID}, Children: true}
		if _, err := s.redrive(ctx, c); err != nil && api.CodeOf(err) != api.CodeQueueNotFound {
			return err
		}
	}
	return nil
}

func retriable(step *journal.Step) bool {
	return exists(step) && step.Status == api.StepFailed && step.HandledBy == 0
}

// givenUp reports whether the parent of a failed child has gone on without it. The child's work
// would then come on top of a fallback, or after the parent has undone its own.
func (x *tx) givenUp(child *task) (bool, error) {
	_, step, err := x.parentStep(child)
	if step == nil {
		return false, err
	}
	parent, err := x.anyTask(child.Work.Parent)
	if parent == nil {
		return false, err
	}
	return parent.hasGivenUp(step), nil
}

// hasGivenUp reports whether the task goes on without the child of a step, if that fails.
func (t *task) hasGivenUp(step *journal.Step) bool {
	switch t.Status {
	case api.TaskCancelled:
		return true
	case api.TaskCompleted:
		return step.HandledBy != 0 || step.AwaitedBy != 0 || step.InRace != 0
	default:
		return step.HandledBy != 0 || step.Void || t.Worked().Undone
	}
}

// noteAwaited records that an attempt has waited for the child of a step, if that has failed. A
// parent that completes afterwards has handled the error, even if it has stored no further step.
func (x *tx) noteAwaited(j journal.Writer, step *journal.Step, attempt int) {
	failedChild := step.Kind == api.StepTask && step.Status == api.StepFailed
	if failedChild && attempt != 0 && step.AwaitedBy == 0 && x.s.keepsUnsettled() {
		step.AwaitedBy = attempt
		j.Put(step)
	}
}

// retrySteps prepares the steps for a redrive of a task. The task calls those children anew that
// could not be redriven, except in other queues than the given ones.
func (x *tx) retrySteps(t *task, only commands.Queues) error {
	w := t.Work
	if w == nil {
		return nil
	}
	j := x.journal(t)
	var handled []string
	for n := 1; n <= w.Steps; n++ {
		step, err := j.Step(n)
		switch {
		case err != nil:
			return err
		case !exists(step) || step.Status != api.StepFailed || hidden(step, only):
		case step.HandledBy != 0:
			if step.Kind == api.StepFunction || step.Queue == t.queue.name { // readers of the log may see these
				handled = append(handled, step.Name)
			}
		case step.Kind == api.StepFunction:
			x.resetStep(t, step)
		case !t.onlyUndoes():
			if err := x.settleChild(step); err != nil {
				return err
			}
			j.Void(w, step)
		}
	}
	if t.onlyUndoes() {
		w.UndoBy = x.now + api.MaxUndoMillis
	} else {
		w.Stop, w.UndoBy = "", 0
	}
	return x.explainKeptErrors(t, handled)
}

// explainKeptErrors writes to the log of a task why its redrive does not retry some failed steps.
// Otherwise it would look as if their causes were still there.
func (x *tx) explainKeptErrors(t *task, steps []string) error {
	const namesMax = 10
	if len(steps) == 0 {
		return nil
	}
	text := fmt.Sprintf("the redrive does not try the steps %q again, because later steps have reacted to their errors: "+
		"submit a new task if those have undone work, and otherwise rerun this one", steps[max(0, len(steps)-namesMax):])
	return x.journal(t).Append(t.Work, []api.Output{{Level: "warning", Log: text}}, t.Attempt, x.now, t.queue.expiredBy(x.now))
}

// resetStep gives a function step all of its tries again.
func (x *tx) resetStep(t *task, step *journal.Step) {
	j := x.journal(t)
	t.Work.StepBytes -= step.ResultBytes
	t.Work.Epoch++
	t.reorder()
	j.Erase(step)
	step.Status, step.StartedAt, step.EndedAt, step.Until = api.StepWaiting, api.Timestamp(x.now), 0, 0
	step.Failures, step.Delays, step.HandledBy, step.Order, step.Erased = 0, 0, 0, 0, false
	j.Put(step)
}

// restartWork prepares a task that has ended for its next attempt.
func (x *tx) restartWork(t *task) error {
	w := t.Work
	if w == nil {
		return nil
	}
	w.Epoch++
	t.reorder()
	w.DelayedSince, w.Forgotten, w.RunCancelled, w.Begun, t.shown = 0, 0, false, false, w.Stream.Last
	return x.reopenParentStep(t)
}

// reopenParentStep makes the step that has called a failed task wait again, unless the parent has
// handled the failure, or may be doing so now.
func (x *tx) reopenParentStep(t *task) error {
	j, step, err := x.parentStep(t)
	if !retriable(step) {
		return err
	}
	if parent := x.s.tasks[t.Work.Parent]; parent != nil {
		if parent.Status == api.TaskRunning {
			return nil
		}
		x.load(parent)
		parent.Work.Epoch++
		parent.reorder()
		x.save(parent)
	}
	step.Status, step.EndedAt, step.Order, step.Error, step.AwaitedBy = api.StepWaiting, 0, 0, nil, 0
	j.Put(step)
	return nil
}

// Rerun implements api.Runs.
func (s tasksAPI) Rerun(ctx context.Context, id api.TaskID, r api.Rerun) (api.Task, error) {
	if err := r.Check(); err != nil {
		return api.Task{}, err
	}
	if err := s.elected(ctx); err != nil {
		return api.Task{}, err
	}
	if _, err := s.recorded(id); err != nil { // it may have expired
		return api.Task{}, err
	}
	c := commands.Rerun{TaskCommand: commands.TaskCommand{ID: id, Only: queuesOf(ctx)}, Rerun: r}
	return s.change(ctx, id, commands.EncodeJSON(commands.CommandRerun, c))
}

func (x *tx) rerun(c commands.Rerun) (value any, refusal, err error) {
	t, err := x.anyTask(c.ID)
	if t == nil {
		return nil, errNoTask(c.ID), err
	}
	steps, refusal, err := x.checkRerun(t, &c)
	if refusal != nil || err != nil {
		return nil, refusal, err
	}
	// The children come first, because the command is repeated if its budget is not enough for them.
	for _, step := range steps {
		if child := x.s.tasks[step.TaskID]; child != nil {
			if again, err := x.stopAll(x.s.withCalled(child, c.Only), api.ErrorCancelled, false); again != nil || err != nil {
				return again, nil, err
			}
		}
	}
	for _, step := range steps {
		if err := x.settleChild(step); err != nil {
			return nil, nil, err
		}
	}
	ended := t.Status.Terminal()
	w := t.NeedWork()
	w.Stop, w.UndoBy, w.Misfits, w.Asking, w.NeedsTurn = "", 0, nil, nil, ""
	t.Result, t.Failure, t.InputRequest, t.InputAnswer = nil, nil, nil, nil
	if ended {
		w.Version = ""
		if err := x.redriveOne(t, "rerun"); err != nil {
			return nil, nil, err
		}
		x.dependAgain(map[api.TaskID]bool{t.id: true})
	} else {
		x.set(t, api.TaskBlocked) // the listener must see it leave the queue before it changes
		t.Series = 0
		t.setVersion("", false)
		x.event(t, "rerun")
		x.queue(t)
	}
	switch {
	case !c.KeepLater:
		err = x.removeSteps(t, steps)
	case steps[0].Kind == api.StepTask:
		x.journal(t).Void(w, steps[0])
		t.reorder()
	default:
		x.resetStep(t, steps[0])
		err = x.toStream(t, func() error { return x.journal(t).Discard(w, c.Step, false, t.Attempt, x.now) })
	}
	if err != nil {
		return nil, nil, err
	}

	if err := x.resetEnclosing(t, steps); err != nil {
		return nil, nil, err
	}
	if err := x.awaitForgottenChildren(t); err != nil {
		return nil, nil, err
	}
	x.save(t)
	return nil, nil, nil
}

// resetEnclosing resets the steps within which a rerun has forgotten others. A replay would skip
// them otherwise, and never reach the forgotten ones.
func (x *tx) resetEnclosing(t *task, forgotten []*journal.Step) error {
	j := x.journal(t)
	seen := map[string]bool{"": true} // an agent may have stored a cycle

	for _, step := range forgotten {
		for name := step.Within; !seen[name]; {
			seen[name] = true

			outer, err := j.Named(name)
			if err != nil {
				return err
			}
			if !exists(outer) || outer.Kind != api.StepFunction {
				break
			}

			x.resetStep(t, outer)
			err = x.toStream(t, func() error { return j.Discard(t.Work, name, false, t.Attempt, x.now) })
			if err != nil {
				return err
			}
			name = outer.Within
		}
	}
	return nil
}

// awaitForgottenChildren suspends a queued task while children without a step are still stopping.
// Otherwise such a child could undo what its successor has done.
func (x *tx) awaitForgottenChildren(t *task) error {
	stopping := 0
	for _, child := range x.s.unfinished(t.run(), nil) {
		if w := child.Worked(); w.Parent == t.id && w.ParentStep != 0 {
			_, step, err := x.parentStep(child)
			if err != nil {
				return err
			}
			if step == nil {
				stopping++
			}
		}
	}
	if stopping > 0 && t.Status == api.TaskQueued {
		x.set(t, api.TaskBlocked)
		t.Work.Wait = commands.Wait{Suspended: true, Stopping: stopping}
	}
	return nil
}

// forgottenChildEnded resumes a parent that has waited for this child since a rerun.
func (x *tx) forgottenChildEnded(child *task) {
	w := child.Worked()
	if parent := x.s.tasks[w.Parent]; w.ParentStep != 0 && parent != nil && parent.Worked().Wait.Stopping > 0 {
		x.load(parent)
		if parent.Work.Wait.Stopping--; parent.Work.Wait.Stopping == 0 {
			x.queue(parent)
		} else {
			x.save(parent)
		}
	}
}

// checkRerun returns the steps that a rerun forgets.
func (x *tx) checkRerun(t *task, c *commands.Rerun) (steps []*journal.Step, refusal, err error) {
	lacksInputs, err := x.lacksInputs(t)
	if err != nil {
		return nil, nil, err
	}

	switch {
	case lacksInputs:
		return nil, api.Errorf(api.KindConflict, "task %s depends on a task that is no longer kept", t.id), nil
	case t.Status == api.TaskRunning:
		return nil, api.Errorf(api.KindConflict, "task %s is running: wait until it ends or waits", t.id), nil
	case x.s.queues[t.queue.name] != t.queue:
		return nil, api.Errorf(api.KindConflict, "the queue of task %s was deleted", t.id), nil
	case t.Status == api.TaskBlocked && !t.suspended():
		return nil, api.Errorf(api.KindConflict, "task %s waits for the tasks on which it depends", t.id), nil
	case t.Worked().Undone:
		return nil, api.Errorf(api.KindConflict,
			"task %s has undone its work, so its steps and their idempotency keys no longer hold: submit a new task, "+
				"or redrive this one if the undoing has failed", t.id), nil
	case c.Step == "" && t.undoing():
		return nil, api.Errorf(api.KindConflict, "task %s is being stopped", t.id), nil
	case c.Step == "" && !t.Worked().Parked:
		return nil, api.Errorf(api.KindUnprocessable, "step: is needed, because task %s is not parked", t.id), nil
	case c.Step == "":
		return nil, nil, nil
	}
	j := x.journal(t)
	first, err := j.Named(c.Step)
	if !exists(first) || hidden(first, c.Only) {
		return nil, api.Errorf(api.KindNotFound, "task %s has no step %q", t.id, c.Step), err
	}
	if c.KeepLater {
		if first.Kind != api.StepFunction && (first.Kind != api.StepTask || !first.Status.Ended()) {
			refusal = api.Errorf(api.KindConflict, "keep_later: the step %q is no function, and no child that has ended", c.Step)
		}
		return []*journal.Step{first}, refusal, nil
	}
	for n, from := t.Work.Steps, first.Number; n >= from; n-- {
		step, err := j.Step(n)
		switch {
		case err != nil:
			return nil, nil, err
		case hidden(step, c.Only):
			return nil, api.Errorf(api.KindConflict, "a later step has a child in a queue that this token may not use"), nil
		case step == nil:
			continue
		}
		steps = append(steps, step)
		for _, name := range step.Race { // its members come before it, and have ended with it
			member, err := j.Named(name)
			if err != nil {
				return nil, nil, err
			}
			if exists(member) && member.Kind != api.StepTask {
				from = min(from, member.Number)
			}
		}
	}
	slices.Reverse(steps)
	return steps, nil, nil
}

// removeSteps removes the last steps of a task. Their chunks leave its stream, and their messages
// wait for it again.
func (x *tx) removeSteps(t *task, steps []*journal.Step) error {
	if len(steps) == 0 {
		return nil
	}
	j, w := x.journal(t), t.Work
	w.Steps = steps[0].Number - 1
	w.Undoable = w.Undoable && w.Steps > 0
	w.Epoch++
	return x.toStream(t, func() error {
		for _, step := range slices.Backward(steps) {
			j.Remove(w, step)
			if err := j.Unreceive(w, step); err != nil {
				return err
			}
			if err := j.Discard(w, step.Name, false, t.Attempt, x.now); err != nil {
				return err
			}
		}
		return nil
	})
}
