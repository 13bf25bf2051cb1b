package guard

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
)

// Queues returns a guarded api.Queues.
func (g *Guard) Queues(next api.Queues) api.Queues { return queues{g, next} }

type queues struct {
	g    *Guard
	next api.Queues
}

func (x queues) PutQueue(ctx context.Context, name string, config api.QueueConfig) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.PutQueue(ctx, name, config) }, &config)
}

func (x queues) Queue(name string) (api.QueueInfo, error) {
	return read(x.g, func() (api.QueueInfo, error) { return x.next.Queue(name) })
}

func (x queues) Queues() []api.QueueInfo {
	return peek(x.g, x.next.Queues)
}

func (x queues) DeleteQueue(ctx context.Context, name string, force bool) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.DeleteQueue(ctx, name, force) })
}

// Tasks returns a guarded api.Tasks.
func (g *Guard) Tasks(next api.Tasks) api.Tasks { return tasks{g, next} }

type tasks struct {
	g    *Guard
	next api.Tasks
}

func (x tasks) Submit(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.Submitted, error) {
		return x.next.Submit(ctx, queue, tasks)
	}, &tasks)
}

func (x tasks) Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error) {
	return await(ctx, x.g, func(ctx context.Context) ([]api.Task, error) { return x.next.Lease(ctx, r) }, &r)
}

func (x tasks) Call(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.CallOutcome, error) {
		return x.next.Call(ctx, calls)
	}, &calls)
}

func (x tasks) Cancel(ctx context.Context, id api.TaskID) (api.Task, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Task, error) { return x.next.Cancel(ctx, id) })
}

func (x tasks) GiveInput(ctx context.Context, id api.TaskID, attempt int, response []byte) (api.Task, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Task, error) {
		return x.next.GiveInput(ctx, id, attempt, response)
	}, (*json.RawMessage)(&response))
}

func (x tasks) Task(id api.TaskID) (api.Task, error) {
	return read(x.g, func() (api.Task, error) { return x.next.Task(id) })
}

func (x tasks) TaskResult(ctx context.Context, id api.TaskID) (api.Task, error) {
	if err := x.checkWait(ctx, []api.TaskID{id}, false); err != nil {
		return api.Task{}, err
	}
	return await(ctx, x.g, func(ctx context.Context) (api.Task, error) { return x.next.TaskResult(ctx, id) })
}

func (x tasks) TaskResults(ctx context.Context, ids []api.TaskID, one bool) ([]api.Task, error) {
	if err := x.checkWait(ctx, ids, one); err != nil {
		return nil, err
	}
	return await(ctx, x.g, func(ctx context.Context) ([]api.Task, error) {
		return x.next.TaskResults(ctx, ids, one)
	}, &ids)
}

// checkWait returns an error if a worker's function would have to wait for tasks.
func (x tasks) checkWait(ctx context.Context, ids []api.TaskID, one bool) error {
	if err := x.g.Err(); err != nil || reqctx.MayWait(ctx) {
		return err
	}
	tasks := make([]api.Task, len(ids))
	for i, id := range ids {
		task, err := x.Task(id)
		if err != nil {
			return err
		}
		tasks[i].Status = task.Status
	}
	if !reqctx.Ended(tasks, one) {
		return reqctx.ErrWaitInFunction
	}
	return nil
}

func (x tasks) ScrollTasks(ctx context.Context, s api.TaskScroll) (page []api.Task, next *api.TaskID, err error) {
	page, err = call(ctx, x.g, func(ctx context.Context) (page []api.Task, err error) {
		page, next, err = x.next.ScrollTasks(ctx, s)
		return page, err
	}, &s)
	return page, clone(next), err
}

func (x tasks) CountTasks(s api.TaskScroll) (int, error) {
	return read(x.g, func() (int, error) { return x.next.CountTasks(s) }, &s)
}

func (x tasks) Decisions(id api.TaskID) ([]api.Decision, error) {
	return read(x.g, func() ([]api.Decision, error) { return x.next.Decisions(id) })
}

func (x tasks) Redrive(ctx context.Context, queue string, ids []api.TaskID) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) { return x.next.Redrive(ctx, queue, ids) }, &ids)
}

func (x tasks) ChangeTasks(ctx context.Context, c api.TaskChange) (changed int, next *api.TaskID, err error) {
	err = x.g.Do(ctx, func(ctx context.Context) (err error) {
		changed, next, err = x.next.ChangeTasks(ctx, c)
		return err
	}, &c)
	return changed, clone(next), err
}

func (x tasks) Events(ctx context.Context, queue string, task api.TaskID, after uint64,
	fn func(api.TaskEvent) error) error {
	err := x.g.Do(ctx, func(ctx context.Context) error {
		return x.next.Events(ctx, queue, task, after, func(e api.TaskEvent) error { return fn(clone(e)) })
	})
	return cmp.Or(err, x.g.Err())
}

func (x tasks) Steps(ctx context.Context, id api.TaskID, l api.StepList) (page []api.Step, next int, err error) {
	page, err = call(ctx, x.g, func(ctx context.Context) (page []api.Step, err error) {
		page, next, err = x.next.Steps(ctx, id, l)
		return page, err
	})
	return page, next, err
}

func (x tasks) Stream(ctx context.Context, id api.TaskID, after uint64, fn func(api.StreamEvent) error) error {
	err := x.g.Do(ctx, func(ctx context.Context) error {
		return x.next.Stream(ctx, id, after, func(e api.StreamEvent) error { return fn(clone(e)) })
	})
	return cmp.Or(err, x.g.Err())
}

func (x tasks) Logs(ctx context.Context, id api.TaskID) (api.Logs, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Logs, error) { return x.next.Logs(ctx, id) })
}

func (x tasks) Run(ctx context.Context, id api.TaskID, wait time.Duration) (api.Run, error) {
	var refused error
	run, err := await(ctx, x.g, func(ctx context.Context) (api.Run, error) {
		wait, refused = reqctx.Wait(ctx, wait)
		return x.next.Run(ctx, id, wait)
	})
	if err == nil && !run.Status.Terminal() {
		err = refused
	}
	return run, err
}

func (x tasks) CancelRun(ctx context.Context, id api.TaskID) (api.Run, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Run, error) { return x.next.CancelRun(ctx, id) })
}

// Agents returns a guarded api.Agents.
func (g *Guard) Agents(next api.Agents) api.Agents { return agents{g, next} }

type agents struct {
	g    *Guard
	next api.Agents
}

func (x agents) RegisterAgent(ctx context.Context, id string, config api.AgentConfig) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.RegisterAgent(ctx, id, config) }, &config)
}

func (x agents) Agent(id string) (api.Agent, error) {
	return read(x.g, func() (api.Agent, error) { return x.next.Agent(id) })
}

func (x agents) Agents() []api.Agent {
	return peek(x.g, x.next.Agents)
}

func (x agents) RemoveAgent(ctx context.Context, id string) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.RemoveAgent(ctx, id) })
}

func (x agents) HeartbeatAgent(id string, h api.AgentHeartbeat) (api.AgentNews, error) {
	return read(x.g, func() (api.AgentNews, error) { return x.next.HeartbeatAgent(id, h) }, &h)
}

func (x agents) DrainAgent(ctx context.Context, id string, drain bool) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.DrainAgent(ctx, id, drain) })
}

// Router returns a guarded api.Router.
func (g *Guard) Router(next api.Router) api.Router { return router{g, next} }

type router struct {
	g    *Guard
	next api.Router
}

func (x router) Route(ctx context.Context, r api.RouteRequest) (api.Decision, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Decision, error) { return x.next.Route(ctx, r) }, &r)
}

func (x router) Reassign(ctx context.Context, id api.TaskID, agent string) (api.Task, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Task, error) { return x.next.Reassign(ctx, id, agent) })
}

func (x router) Trades(ctx context.Context, queue string) ([]api.Trade, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.Trade, error) { return x.next.Trades(ctx, queue) })
}

func (x router) Examples(queue string, s api.ExampleSelector) ([]api.RoutingExample, error) {
	return read(x.g, func() ([]api.RoutingExample, error) { return x.next.Examples(queue, s) }, &s)
}

func (x router) ForgetExamples(ctx context.Context, queue string, s api.ExampleSelector) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) {
		return x.next.ForgetExamples(ctx, queue, s)
	}, &s)
}

// States returns a guarded api.States.
func (g *Guard) States(next api.States) api.States { return states{g, next} }

type states struct {
	g    *Guard
	next api.States
}

func (x states) PutState(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.State, error) {
		return x.next.PutState(ctx, key, value, w)
	}, &value, &w)
}

func (x states) State(ctx context.Context, key string, since uint64) (api.State, error) {
	return await(ctx, x.g, func(ctx context.Context) (api.State, error) { return x.next.State(ctx, key, since) })
}

func (x states) DeleteState(ctx context.Context, key string, ifVersion *uint64) (bool, error) {
	return call(ctx, x.g, func(ctx context.Context) (bool, error) {
		return x.next.DeleteState(ctx, key, ifVersion)
	}, &ifVersion)
}

func (x states) States(l api.StateList) ([]api.State, error) {
	return read(x.g, func() ([]api.State, error) { return x.next.States(l) }, &l)
}

func (x states) WriteStates(ctx context.Context, changes []api.StateChange) ([]api.State, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.State, error) {
		return x.next.WriteStates(ctx, changes)
	}, &changes)
}
