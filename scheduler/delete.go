package scheduler

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/journal"
)

// This file deletes tasks at a client's request. Unlike a task that expires, such a task takes the
// copies of its data along: its outcome in its parent's step, and its example for routing.

// deleteOthers deletes the tasks of some runs, except for the selected ones, and returns their
// number.
func (s *Scheduler) deleteOthers(ctx context.Context, runs map[api.TaskID]bool, selected []api.TaskID) (deleted int, err error) {
	seen := map[api.TaskID]bool{}
	for _, id := range selected {
		seen[id] = true
	}
	var others []api.TaskID
	err = s.visitRuns(ctx, runs, func(id api.TaskID) {
		if !seen[id] {
			others, seen[id] = append(others, id), true
		}
	})
	if err != nil {
		return 0, err
	}
	command := commands.ChangeTasks{Action: api.DeleteTasks, Status: []api.TaskStatus{api.TaskCompleted, api.TaskFailed, api.TaskCancelled}}
	for command.IDs = range slices.Chunk(others, changeBatch) {
		if ctx.Err() != nil {
			return deleted, errRunsLeft()
		}
		n, err := s.changeSome(ctx, command)
		deleted += n
		if err != nil {
			return deleted, err
		}
	}
	return deleted, nil
}

func errRunsLeft() error {
	return effect.Unfinished(api.KindTimeout, "with_run: some tasks are not deleted yet, repeat the request with a longer timeout")
}

// visitRuns calls fn at least once for each task of some runs, within the caller's queues. It
// refuses runs with unfinished tasks.
//
// It reads the headers of all tasks. Following the lists of children would miss the descendants of
// a task that has expired or was deleted.
func (s *Scheduler) visitRuns(ctx context.Context, runs map[api.TaskID]bool, fn func(api.TaskID)) error {
	only := queuesOf(ctx)
	if err := s.visitInMemory(runs, only, fn); err != nil {
		return err
	}
	return s.state.store.ScanRows(commands.TableHeader, nil, func(key, row []byte) (bool, error) {
		if ctx.Err() != nil {
			return false, errRunsLeft()
		}
		id, err := commands.ParseTaskKey(key)
		if err != nil {
			return false, err
		}
		queue, _, h, err := commands.DecodeHeader(row)
		if err == nil && (runs[id] || runs[h.Worked().Run]) {
			s.state.Lock()
			defer s.state.Unlock()
			if s.state.among(only, queue) {
				fn(id)
			}
		}
		return true, err
	})
}

// visitInMemory does the work of visitRuns for tasks that have no rows, or outdated ones.
func (s *Scheduler) visitInMemory(runs map[api.TaskID]bool, only commands.Queues, fn func(api.TaskID)) error {
	s.state.Lock()
	defer s.state.Unlock()
	for run := range runs {
		if len(s.state.unfinished(run, only)) > 0 {
			return api.Errorf(api.KindConflict, "with_run: run %s has unfinished tasks: cancel it, or wait for its end", run)
		}
	}
	for _, tasks := range [...]map[api.TaskID]*task{s.state.ending, s.state.volatile.done} {
		for id, t := range tasks {
			if runs[t.run()] && only.Has(t.queue.name) {
				fn(id)
			}
		}
	}
	return nil
}

// among reports whether the queue with a number, which may have been deleted, is one of the given
// ones.
func (s *state) among(only commands.Queues, number uint32) bool {
	q := s.queueByID[number]
	return len(only) == 0 || q != nil && only.Has(q.name)
}

// deleteEnded deletes a task if it has one of the statuses, which are all terminal. It keeps a
// child whose parent still needs its outcome.
func (x *tx) deleteEnded(id api.TaskID, statuses []api.TaskStatus) (deleted bool, err error) {
	t, err := x.maybeEnded(id)
	if t == nil || !slices.Contains(statuses, t.Status) {
		return false, err
	}
	if needed, err := x.eraseParentStep(t); needed || err != nil {
		return false, err
	}
	learned := t.queue.examples.Remove(id)
	if x.batch == nil {
		x.s.volatile.forget(t)
		return true, nil
	}
	if learned {
		x.batch.DeleteRow(commands.TableExample, commands.ExampleKey(t.queue.id, id))
	}
	return true, x.deleteTask(id, t.queue.id, t.header())
}

// maybeEnded returns a task of the command's durability, or nil. It finds all that have ended, but
// the caller must check the status.
func (x *tx) maybeEnded(id api.TaskID) (*task, error) {
	if x.batch == nil {
		return x.s.volatile.done[id], nil
	}
	return x.withHeader(id)
}

// withHeader returns a durable task that has only its id, its queue and its header, or nil if there
// is no such task.
func (x *tx) withHeader(id api.TaskID) (*task, error) {
	row, ok, err := x.batch.Row(commands.TableHeader, id[:])
	if err != nil || !ok {
		return nil, err
	}
	number, _, h, err := commands.DecodeHeader(row)
	if err != nil {
		return nil, err
	}

	t := newTask(id, x.s.queueOrStandIn(number), &api.NewTask{})
	t.setHeader(&h)
	return t, nil
}

// eraseParentStep erases the outcome of a task from the step that has called it. If the parent has
// not ended, the outcome is needed and stays. A cancellation stays, too, but needs no child.
//
// The parent may be in a queue that the caller may not use. The outcome is still the child's data,
// which only readers of the child's queue can see.
func (x *tx) eraseParentStep(child *task) (needed bool, err error) {
	j, step, err := x.parentStep(child)
	if step == nil {
		return false, err
	}
	if x.s.tasks[child.Work.Parent] != nil {
		return hasChildsData(step), nil
	}
	j.Erase(step)
	return false, nil
}

// withResultsOf returns the tasks whose steps have outcomes of a tenant's children. These outlive
// the children, so deleting the tenant's tasks does not find them all.
func (s *Scheduler) withResultsOf(tenant string, ids []api.TaskID) (parents []api.TaskID, _ error) {
	for _, id := range ids {
		j, err := s.recorded(id)
		if api.CodeOf(err) == api.CodeTaskNotFound { // it has just expired
			continue
		} else if err != nil {
			return nil, err
		}
		switch steps, err := resultsOf(tenant, j.Reader, j.Steps); {
		case err != nil:
			return nil, err
		case len(steps) > 0:
			parents = append(parents, id)
		}
	}
	return parents, nil
}

// eraseResults erases the outcomes of a tenant's children from the steps of a task. If the task has
// not ended, it cannot be replayed without a rerun from the first of these steps.
func (x *tx) eraseResults(id api.TaskID, tenant string) (erased bool, err error) {
	t, err := x.anyTask(id)
	if t == nil || t.queue.durable() != (x.batch != nil) {
		return false, err
	}
	j := x.journal(t)
	steps, err := resultsOf(tenant, j.Reader, t.Worked().Steps)
	for _, step := range steps {
		j.Erase(step)
	}
	return len(steps) > 0, err
}

// resultsOf returns the steps, among so many, that have the outcome of a tenant's child.
func resultsOf(tenant string, j journal.Reader, count int) (steps []*journal.Step, _ error) {
	for n := 1; n <= count; n++ {
		step, err := j.Step(n)
		if err != nil {
			return nil, err
		}
		if step != nil && step.FairnessKey == tenant && hasChildsData(step) {
			steps = append(steps, step)
		}
	}
	return steps, nil
}

// hasChildsData reports whether a step has the result or the error of its child. The server's own
// error for a cancelled child tells nothing about it.
func hasChildsData(step *journal.Step) bool {
	cancelled := step.Error != nil && *step.Error == errChildCancelled
	return step.Status != api.StepWaiting && !step.Erased && !cancelled
}

// errChildCancelled is the error of a step whose child was cancelled.
var errChildCancelled = api.TaskError{Code: api.ErrorCancelled, Message: "the task was cancelled"}
