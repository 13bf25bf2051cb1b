package scheduler

import (
	"context"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// This file changes many tasks at once.

const (
	// changeBatch is how many tasks one command changes. Other requests wait while the command is
	// applied.
	changeBatch = 250
	// changesMax is how many tasks one call of ChangePage changes.
	changesMax = 100_000
)

// Change implements api.Tasks.
func (s tasksAPI) Change(ctx context.Context, c api.TaskChange) (total int, err error) {
	for {
		changed, next, err := s.ChangePage(ctx, c)
		total += changed
		if err != nil || next == nil {
			return total, err
		}

		if err := ctx.Err(); err != nil {
			return total, err
		}
		c.Select.After = *next
	}
}

// ChangePage implements backend.Tasks.
func (s tasksAPI) ChangePage(ctx context.Context, c api.TaskChange) (changed int, next *api.TaskID, err error) {
	if err := c.Check(); err != nil {
		return 0, nil, err
	}
	if c.Action == api.RedriveTasks {
		changed, err := s.redriveSelected(ctx, &c.Select)
		return changed, nil, err
	}
	if err := s.elected(ctx); err != nil {
		return 0, nil, err
	}
	var ids []api.TaskID
	steps := 0 // that withResultsOf will read
	runs := map[api.TaskID]bool{}
	next, err = s.scroll(&c.Select, countLooks, func(t *task) bool {
		if c.Action != api.EraseResults {
			ids = append(ids, t.id)
		} else if w := t.Worked(); w.Children > 0 {
			ids, steps = append(ids, t.id), steps+w.Steps
		}
		if c.WithRun && (t.run() != t.id || t.Worked().Children > 0) {
			runs[t.run()] = true
		}
		return len(ids)+steps < changesMax
	})
	if err == nil && c.Action == api.EraseResults {
		ids, err = s.withResultsOf(c.ResultsOf, ids)
	}
	if err == nil && len(runs) > 0 {
		// The selected tasks come last, so that a request that is cut short can be repeated.
		changed, err = s.deleteOthers(ctx, runs, ids)
	}
	if err != nil {
		return changed, nil, err
	}
	command := commands.ChangeOf(&c)
	command.Only = queuesOf(ctx)
	for command.IDs = range slices.Chunk(ids, changeBatch) {
		n, err := s.changeSome(ctx, command)
		changed += n
		if err != nil {
			return changed, nil, err
		}
		if ctx.Err() != nil {
			return changed, &command.IDs[len(command.IDs)-1], nil
		}
	}
	return changed, next, nil
}

// changeSome changes the tasks of a command that still have one of the selected statuses.
func (s *Scheduler) changeSome(ctx context.Context, command commands.ChangeTasks) (changed int, err error) {
	// Change the tasks that are kept in memory alone first, because they may depend on durable
	// tasks.
	s.inMemory(func(x *tx) {
		var value any
		value, _, err = x.changeTasks(command)
		done, _ := value.(changes)
		changed = done.tasks
	})
	if changed > 0 {
		effect.Note(ctx, nil)
	}
	for err == nil && len(command.IDs) > 0 {
		var value any
		value, err = s.propose(context.WithoutCancel(ctx), commands.EncodeJSON(commands.CommandChangeTasks, command))
		done, _ := value.(changes)
		changed, command.IDs = changed+done.tasks, done.rest
	}
	return changed, err
}

// changes is the result of changeTasks.
type changes struct {
	tasks int
	rest  []api.TaskID // for which the budget was not enough
}

// changeTasks changes only durable tasks if x has a batch. Otherwise it only changes tasks that are
// kept in memory alone.
func (x *tx) changeTasks(c commands.ChangeTasks) (value any, refusal, err error) {
	changed := 0
	var tasks []*task
	for i, id := range c.IDs {
		if x.exhausted() {
			return changes{changed, c.IDs[i:]}, nil, nil
		}
		done := false
		switch t := x.s.tasks[id]; {
		case c.Action == api.DeleteTasks:
			done, err = x.deleteEnded(id, c.Status)
		case c.Action == api.EraseResults:
			done, err = x.eraseResults(id, c.ResultsOf)
		case t != nil && t.queue.durable() == (x.batch != nil):
			tasks = append(tasks, t)
		}
		if err != nil {
			return nil, nil, err
		}
		if c.Action == api.DeleteTasks && x.interrupted(id) {
			return changes{changed, c.IDs[i:]}, nil, nil
		}
		if done {
			changed++
		}
	}
	sortTasks(tasks)
	// Cancel a task before the tasks on which it depends, because their end would make it fail.
	for i, t := range slices.Backward(tasks) {
		if x.exhausted() {
			return changes{changed, idsOf(tasks[:i+1])}, nil, nil
		}
		if !slices.Contains(c.Status, t.Status) || t.stopCode() != "" && c.Action != api.AbandonTasks {
			continue
		}
		if again, err := x.changeTask(&c, t); again != nil || err != nil {
			return changes{changed, idsOf(tasks[:i+1])}, nil, err
		}
		changed++
	}
	return changes{tasks: changed}, nil, nil
}

// changeTask returns postponed if the budget was not enough for the task's children.
func (x *tx) changeTask(c *commands.ChangeTasks, t *task) (again any, err error) {
	switch c.Action {
	case api.CancelTasks:
		return x.stopAll(x.s.withCalled(t, c.Only), api.ErrorCancelled, false)
	case api.AbandonTasks:
		return x.stopAll(x.s.withCalled(t, c.Only), api.ErrorAbandoned, false)
	case api.UpdateTasks:
		return nil, x.update(t, c)
	}
	return nil, fmt.Errorf("change of tasks with the unknown action %q", c.Action)
}

// update replaces fields of a task that waits. A queued task then waits as if it had just been
// queued, but keeps its position among the tasks of the same priority.
func (x *tx) update(t *task, c *commands.ChangeTasks) error {
	n, err := x.changeBody(t, func(n *api.NewTask) { c.Update(n, false) })
	if err == nil {
		err = x.moveInheritedDeadlines(t, n.Deadline)
	}
	if err != nil {
		return err
	}
	status := t.Status
	x.set(t, api.TaskBlocked) // a queued task leaves the lists of its old priority
	kept := t.submission()
	c.Update(&kept, t.spilled)
	t.setSubmission(&kept)
	t.setTerms(&n)
	defer x.event(t, "updated") // with its new status
	switch {
	case status == api.TaskQueued && c.RunAt == 0:
		x.queue(t)
	case status == api.TaskInputRequired: // a run_at must not end its question
		x.set(t, status)
		x.save(t)
	case t.suspended() && t.Work.Wait.Alarm != 0 && c.RunAt != 0:
		x.set(t, status)
		if t.RunAt = c.RunAt; t.RunAt <= x.now {
			return x.ring(t)
		}
		x.save(t)
	case status == api.TaskBlocked:
		x.save(t)
	case c.RunAt != 0:
		x.unblock(t)
	default: // scheduled
		x.set(t, status)
		x.save(t)
	}
	return nil
}

// changeBody changes the stored submission of a task, and returns it. The caller must change
// the task in memory in the same way.
func (x *tx) changeBody(t *task, change func(*api.NewTask)) (api.NewTask, error) {
	n, err := x.body(t)
	if err != nil {
		return n, fmt.Errorf("task %s: %w", t.id, err)
	}
	x.free -= int(t.size) // on some replicas, body has read it
	change(&n)
	body := commands.AppendBody(nil, &n)
	t.size = int32(len(body))
	if x.batch != nil {
		x.batch.PutRow(commands.TableBody, t.id[:], body)
	}
	return n, nil
}

// moveInheritedDeadlines gives the new deadline of a task to the descendants that have its old one.
func (x *tx) moveInheritedDeadlines(t *task, deadline api.Timestamp) error {
	if t.asked.Deadline == 0 || t.asked.Deadline == deadline {
		return nil
	}
	for _, child := range x.s.withCalled(t, nil)[1:] {
		if child.asked.Deadline != t.asked.Deadline {
			continue
		}
		n, err := x.changeBody(child, func(n *api.NewTask) { n.Deadline = deadline })
		if err != nil {
			return err
		}
		child.asked.Deadline = deadline
		child.setTerms(&n)
		x.save(child)
	}
	return nil
}
