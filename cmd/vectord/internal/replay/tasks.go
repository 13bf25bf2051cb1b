package replay

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/reqctx"
)

// loadsAtOnce is how many tasks are read at the same time.
const loadsAtOnce = 8

var unfinished = []api.TaskStatus{api.TaskScheduled, api.TaskBlocked, api.TaskQueued, api.TaskRunning, api.TaskInputRequired}

// listed is what it takes to find a worker for a task.
type listed struct {
	id       api.TaskID
	status   api.TaskStatus
	function string // empty: the only one of a worker
	tags     []string
}

func listedOf(t *api.Task) listed {
	return listed{id: t.ID, status: t.Status, function: cmp.Or(t.Function, t.Type), tags: t.Tags}
}

// list returns the selected tasks with steps that are unfinished or failed.
func list(ctx context.Context, server *client.Client, s api.TaskScroll, skipFailed bool) (all []listed, err error) {
	filter, err := api.ParseFilter([]byte(`{"must": [{"key": "steps", "range": {"gt": 0}}]}`))
	if err != nil {
		return nil, err
	}
	if s.Filter != nil {
		filter.Must = slices.Concat(filter.Must, s.Filter.Must)
	}
	s.Filter, s.Status, s.Limit = filter, unfinished, api.MaxTaskBatch
	if !skipFailed {
		s.Status = append(slices.Clone(unfinished), api.TaskFailed)
	}

	for {
		tasks, next, err := server.Tasks().Scroll(ctx, s)
		if err != nil {
			return nil, fmt.Errorf("list the tasks: %w", err)
		}
		for i := range tasks {
			all = append(all, listedOf(&tasks[i]))
		}
		if next == nil {
			return all, nil
		}
		s.After = *next
	}
}

// feed puts the tasks on the board, and returns when all of them have left it.
func feed(ctx context.Context, server *client.Client, tasks []listed, b *board) error {
	if err := b.awaitWorker(ctx); err != nil {
		return err
	}
	rest, err := offer(ctx, server, tasks, b)
	if err != nil {
		return err
	}

	if len(rest) > 0 { // the program may be starting further workers
		if err := b.awaitAllWorkers(ctx); err != nil {
			return err
		}
		if rest, err = offer(ctx, server, rest, b); err != nil {
			return err
		}
	}
	for _, task := range rest {
		b.add(noFunction(task))
	}
	return b.awaitEmpty(ctx)
}

// offer puts the tasks on the board that one of its workers can do, and returns the others.
func offer(ctx context.Context, server *client.Client, tasks []listed, b *board) (rest []listed, err error) {
	loads, ctx := errgroup.WithContext(ctx)
	loads.SetLimit(loadsAtOnce)
	for _, task := range tasks {
		if !b.hasWorkerFor(task) {
			rest = append(rest, task)
			continue
		}

		loads.Go(func() error {
			t, err := load(ctx, server, task)
			switch status := client.StatusOf(err); {
			case status == http.StatusForbidden || status == http.StatusConflict: // about this task alone
				b.add(newFinding(task, Unchecked, "", "its steps cannot be read: %v", err))
				return nil
			case api.CodeOf(err) == api.CodeTaskNotFound:
				return nil
			case err != nil:
				return fmt.Errorf("read the task %s: %w", task.id, err)
			case t.task.Status.Terminal() || len(t.steps) == 0: // it has ended, or was rerun meanwhile
				return nil
			}
			return b.put(ctx, t)
		})
	}
	return rest, loads.Wait()
}

// load reads a task with all that a lease needs.
func load(ctx context.Context, server *client.Client, task listed) (t *trial, err error) {
	t = &trial{listed: task}
	for page := (api.StepList{}); ; {
		steps, next, err := server.Tasks().Steps(ctx, task.id, page)
		if err != nil {
			return nil, err
		}
		t.steps = append(t.steps, steps...)
		if next == 0 {
			break
		}
		page.After = next
	}

	// The task is read after its steps. So it says that it is undoing if one of them undoes.
	if t.task, err = server.Tasks().Get(ctx, task.id); err != nil {
		return nil, err
	}
	t.status = t.task.Status
	if t.status == api.TaskFailed {
		t.redrive()
	}

	parents := reqctx.LeaseParents{Room: api.MaxParentBytes, Parent: func(id api.TaskID) (api.Parent, error) {
		return loadParent(ctx, server, id)
	}}
	if err := parents.Add(ctx, task.id, 0, t.task.DependsOn); err != nil {
		return nil, err
	}
	t.task.Parents = parents.Parents(task.id)
	return t, nil
}

// redrive changes the copy of a failed task as the scheduler's retrySteps would change the task:
// the failed steps that nothing has handled are tried again.
//
// A task that has undone work only goes on undoing. A key for reading can tell that only from a
// step after the deadline. So a cancelled task goes forward here, and misses its undo steps.
func (t *trial) redrive() {
	isLate := func(step api.Step) bool { return step.StartedAt >= t.task.Deadline }
	t.task.Undoing = t.task.Deadline != 0 && slices.ContainsFunc(t.steps, isLate)
	t.task.Status, t.task.Deadline = api.TaskQueued, 0

	var steps []api.Step
	for _, step := range t.steps {
		isRetried := step.Status == api.StepFailed && step.HandledBy == 0
		if isRetried && (step.Kind == api.StepFunction || !t.task.Undoing) {
			if isWait(step.Kind) {
				continue // it begins anew
			}
			step.Status, step.Error, step.Result, step.ResultBytes = api.StepWaiting, nil, nil, 0
			step.EndedAt, step.Until, step.Failures, step.Order = 0, 0, 0, 0
		}
		steps = append(steps, step)
	}
	t.steps = steps
}

// loadParent returns an empty outcome for a task that a real lease would leave out.
func loadParent(ctx context.Context, server *client.Client, id api.TaskID) (api.Parent, error) {
	p, err := server.Tasks().Get(ctx, id)
	if api.CodeOf(err) == api.CodeTaskNotFound {
		return api.Parent{}, nil
	}
	return api.Parent{TaskID: id, Type: p.Type, Status: p.Status, Result: p.Result, Error: p.Error.Brief()}, err
}
