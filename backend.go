package vectord

import (
	"context"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/worker"
)

// Backend lets a worker do the tasks of this database; see worker.New. Stop the worker before you
// close the DB. Otherwise it ends with an error, and the results of its running functions are lost.
func (db *DB) Backend() worker.Backend { return backend{db} }

// backend gives the tasks and agents of a DB the methods of a client.
type backend struct{ db *DB }

// explain marks the errors of a DB that will never work again, so that the worker stops retrying.
func (b backend) explain(err error) error {
	if stopped := b.db.Err(); err != nil && stopped != nil {
		return fmt.Errorf("%w: %w", worker.ErrClosed, stopped)
	}
	return err
}

func (b backend) RegisterAgent(ctx context.Context, id string, config api.AgentConfig) error {
	return b.explain(b.db.Agents().RegisterAgent(ctx, id, config))
}

func (b backend) HeartbeatAgent(_ context.Context, id string, h api.AgentHeartbeat) (api.AgentNews, error) {
	news, err := b.db.Agents().HeartbeatAgent(id, h)
	return news, b.explain(err)
}

func (b backend) RemoveAgent(ctx context.Context, id string) error {
	return b.explain(b.db.Agents().RemoveAgent(ctx, id))
}

func (b backend) Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error) {
	tasks, err := b.db.Tasks().Lease(ctx, r)
	return tasks, b.explain(err)
}

func (b backend) CallTasks(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	outcomes, err := b.db.Tasks().Call(ctx, calls)
	return outcomes, b.explain(err)
}

func (b backend) Task(_ context.Context, id api.TaskID) (api.Task, error) {
	task, err := b.db.Tasks().Task(id)
	return task, b.explain(err)
}

func (b backend) ScrollTasks(ctx context.Context, s api.TaskScroll) ([]api.Task, *api.TaskID, error) {
	tasks, next, err := b.db.Tasks().ScrollTasks(ctx, s)
	return tasks, next, b.explain(err)
}

func (b backend) Steps(ctx context.Context, id api.TaskID, l api.StepList) ([]api.Step, int, error) {
	steps, next, err := b.db.Tasks().Steps(ctx, id, l)
	return steps, next, b.explain(err)
}
