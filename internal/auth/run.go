package auth

import (
	"cmp"
	"context"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
)

// This file limits a scheduler to the run of a ticket.

// scheduler returns the part of a scheduler that the ticket opens.
func (t *runTicket) scheduler(all backend.Scheduler) backend.Scheduler {
	closed := &ownScheduler{all: all, customer: true}
	customer := &ownScheduler{all: all, queues: t.queues, everyQueue: t.queues == nil, tenant: t.Tenant, customer: true}
	return runScheduler{closed, runTasks{closed.Tasks(), ownTasks{customer}, t.run}}
}

// runScheduler embeds a scheduler without queues, which refuses every call.
type runScheduler struct {
	backend.Scheduler
	tasks runTasks
}

func (s runScheduler) Tasks() backend.Tasks { return s.tasks }

// runTasks opens only the methods that it declares.
type runTasks struct {
	backend.Tasks // of a scheduler without queues

	customer ownTasks // what the ticket's maker would get as a customer
	run      api.TaskID
}

// Get returns the outline of a task. The tasks of other runs seem not to exist.
func (r runTasks) Get(ctx context.Context, id api.TaskID) (api.Task, error) {
	t, err := r.customer.Get(ctx, id)
	if err != nil {
		return api.Task{}, err
	}
	if cmp.Or(t.RunID, t.ID) != r.run {
		return api.Task{}, errNoTask(id)
	}
	return outline(&t), nil
}

func (r runTasks) RunStream(ctx context.Context, id api.TaskID, after uint64, fn func(api.StreamEvent) error) error {
	if _, err := r.Get(ctx, id); err != nil {
		return err
	}
	return r.customer.RunStream(ctx, id, after, fn)
}

func (r runTasks) Run(ctx context.Context, id api.TaskID, wait time.Duration) (api.Run, error) {
	if _, err := r.Get(ctx, id); err != nil {
		return api.Run{}, err
	}

	run, err := outlines(r.customer.Run(ctx, id, wait))
	if backend.IgnoreInterruption(ctx, err) != nil {
		return run, err
	}

	if err := r.addQuestions(context.WithoutCancel(ctx), &run); err != nil { // ctx limits only the wait
		return api.Run{}, err
	}
	return run, err
}

// addQuestions adds the open questions to a run's tasks, because a ticket opens no single task.
func (r runTasks) addQuestions(ctx context.Context, run *api.Run) error {
	for i, listed := range run.Tasks {
		mayAsk := listed.Attempt > 0 && !listed.Status.Terminal()
		if !mayAsk {
			continue
		}

		t, err := r.Get(ctx, listed.ID)
		if api.CodeOf(err) == api.CodeTaskNotFound { // it has expired just now
			continue
		}
		if err != nil {
			return err
		}
		if err := reqctx.ReserveResponse(ctx, reqctx.TaskBytes(&t)); err != nil {
			return err
		}
		run.Tasks[i] = t
	}
	return nil
}

func (r runTasks) CancelRun(ctx context.Context, id api.TaskID) (api.Run, error) {
	if _, err := r.Get(ctx, id); err != nil {
		return api.Run{}, err
	}
	return outlines(r.customer.CancelRun(ctx, id))
}

func (r runTasks) GiveInput(ctx context.Context, id api.TaskID, a api.Answer) (api.Task, error) {
	if _, err := r.Get(ctx, id); err != nil {
		return api.Task{}, err
	}

	t, err := r.customer.GiveInput(ctx, id, a)
	return outline(&t), err
}

// outline returns how far a task has come, from a customer's view of it. It lists the fields to
// keep, so that a new field of tasks stays hidden.
func outline(t *api.Task) api.Task {
	shown := api.Task{
		ID:        t.ID,
		RunID:     t.RunID,
		ParentID:  t.ParentID,
		Called:    t.Called,
		Status:    t.Status,
		Parked:    t.Parked,
		Attempt:   t.Attempt,
		Durable:   t.Durable,
		CreatedAt: t.CreatedAt,
		UpdatedAt: t.UpdatedAt,
		Questions: t.Questions,
	}
	if t.Status == api.TaskFailed && !t.Called { // other errors are retried, or handled by the parent
		shown.Error = t.Error
	}
	return shown
}

// outlines is outline for the tasks of a run, and passes err on.
func outlines(run api.Run, err error) (api.Run, error) {
	for i := range run.Tasks {
		run.Tasks[i] = outline(&run.Tasks[i])
	}
	return run, err
}
