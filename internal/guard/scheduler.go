package guard

import (
	"context"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
)

// Queues returns the api.Queues of a DB.
func (g *Guard) Queues(next api.Queues) api.Queues { return queues{g, next} }

type queues struct {
	g    *Guard
	next api.Queues
}

func (x queues) Put(ctx context.Context, name string, config api.QueueConfig) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.Put(ctx, name, config) }, &config)
}

func (x queues) Pause(ctx context.Context, name string, paused bool) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.Pause(ctx, name, paused) })
}

func (x queues) Get(ctx context.Context, name string) (api.QueueInfo, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.QueueInfo, error) { return x.next.Get(ctx, name) })
}

func (x queues) List(ctx context.Context) ([]api.QueueInfo, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.QueueInfo, error) { return x.next.List(ctx) })
}

func (x queues) Delete(ctx context.Context, name string, force bool) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.Delete(ctx, name, force) })
}

// Tasks returns the api.Tasks of a DB.
func (g *Guard) Tasks(next api.Tasks) api.Tasks { return tasks{g, next} }

type tasks struct {
	g    *Guard
	next api.Tasks
}

func (x tasks) Submit(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.Submitted, error) {
		if err := arguments.Tasks(&tasks); err != nil {
			return nil, err
		}
		return x.next.Submit(ctx, queue, tasks)
	})
}

func (x tasks) Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.Task, error) { return x.next.Lease(ctx, r) }, &r)
}

func (x tasks) Call(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.CallOutcome, error) {
		if err := arguments.Calls(&calls); err != nil {
			return nil, err
		}
		return x.next.Call(ctx, calls)
	})
}

func (x tasks) CallOne(ctx context.Context, c api.TaskCall) (api.CallOutcome, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.CallOutcome, error) {
		calls := []api.TaskCall{c}
		if err := arguments.Calls(&calls); err != nil {
			return api.CallOutcome{}, err
		}
		return x.next.CallOne(ctx, calls[0])
	})
}

func (x tasks) Cancel(ctx context.Context, id api.TaskID) (api.Task, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Task, error) { return x.next.Cancel(ctx, id) })
}

func (x tasks) GiveInput(ctx context.Context, id api.TaskID, a api.Answer) (api.Task, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Task, error) { return x.next.GiveInput(ctx, id, a) }, &a)
}

func (x tasks) Send(ctx context.Context, id api.TaskID, m api.TaskMessage) (api.Task, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Task, error) { return x.next.Send(ctx, id, m) }, &m)
}

func (x tasks) Rerun(ctx context.Context, id api.TaskID, r api.Rerun) (api.Task, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Task, error) { return x.next.Rerun(ctx, id, r) })
}

func (x tasks) Get(ctx context.Context, id api.TaskID) (api.Task, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Task, error) { return x.next.Get(ctx, id) })
}

func (x tasks) Result(ctx context.Context, id api.TaskID, wait time.Duration) (api.Task, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Task, error) { return x.next.Result(ctx, id, wait) })
}

func (x tasks) Results(ctx context.Context, ids []api.TaskID, first bool, wait time.Duration) ([]api.Task, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.Task, error) {
		if err := arguments.Results(ids); err != nil {
			return nil, err
		}
		return x.next.Results(ctx, ids, first, wait)
	}, &ids)
}

func (x tasks) Scroll(ctx context.Context, s api.TaskScroll) (page []api.Task, next *api.TaskID, err error) {
	page, err = call(ctx, x.g, func(ctx context.Context) (page []api.Task, err error) {
		page, next, err = x.next.Scroll(ctx, s)
		return page, err
	}, &s)
	return page, arguments.Clone(next), err
}

func (x tasks) Count(ctx context.Context, s api.TaskScroll) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) { return x.next.Count(ctx, s) }, &s)
}

func (x tasks) Decisions(ctx context.Context, id api.TaskID) ([]api.Decision, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.Decision, error) { return x.next.Decisions(ctx, id) })
}

func (x tasks) Redrive(ctx context.Context, queue string, ids []api.TaskID) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) {
		if err := arguments.Redrive(ids); err != nil {
			return 0, err
		}
		return x.next.Redrive(ctx, queue, ids)
	}, &ids)
}

func (x tasks) RedriveAll(ctx context.Context, queue string) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) { return x.next.RedriveAll(ctx, queue) })
}

func (x tasks) Change(ctx context.Context, c api.TaskChange) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) { return x.next.Change(ctx, c) }, &c)
}

func (x tasks) Events(ctx context.Context, s api.EventSource, fn func(api.TaskEvent) error) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.Events(ctx, s, withCopies(fn)) })
}

func (x tasks) Steps(ctx context.Context, id api.TaskID, l api.StepList) (page []api.Step, next int, err error) {
	page, err = call(ctx, x.g, func(ctx context.Context) (page []api.Step, err error) {
		page, next, err = x.next.Steps(ctx, id, l)
		return page, err
	})
	return page, next, err
}

func (x tasks) Stream(ctx context.Context, id api.TaskID, after uint64, fn func(api.StreamEvent) error) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.Stream(ctx, id, after, withCopies(fn)) })
}

func (x tasks) RunStream(ctx context.Context, id api.TaskID, after uint64, fn func(api.StreamEvent) error) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.RunStream(ctx, id, after, withCopies(fn)) })
}

// withCopies returns a function that passes a copy of each event to fn.
func withCopies[E any](fn func(E) error) func(E) error {
	return func(event E) error { return fn(arguments.Clone(event)) }
}

func (x tasks) Logs(ctx context.Context, id api.TaskID) (api.Logs, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Logs, error) { return x.next.Logs(ctx, id) })
}

func (x tasks) Run(ctx context.Context, id api.TaskID, wait time.Duration) (api.Run, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Run, error) { return x.next.Run(ctx, id, wait) })
}

func (x tasks) CancelRun(ctx context.Context, id api.TaskID) (api.Run, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Run, error) { return x.next.CancelRun(ctx, id) })
}

// Agents returns the api.Agents of a DB.
func (g *Guard) Agents(next api.Agents) api.Agents { return agents{g, next} }

type agents struct {
	g    *Guard
	next api.Agents
}

func (x agents) Register(ctx context.Context, id string, config api.AgentConfig) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.Register(ctx, id, config) }, &config)
}

func (x agents) Get(ctx context.Context, id string) (api.Agent, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Agent, error) { return x.next.Get(ctx, id) })
}

func (x agents) List(ctx context.Context) ([]api.Agent, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.Agent, error) { return x.next.List(ctx) })
}

func (x agents) Remove(ctx context.Context, id string) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.Remove(ctx, id) })
}

func (x agents) Heartbeat(ctx context.Context, id string, h api.AgentHeartbeat) (api.AgentNews, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.AgentNews, error) { return x.next.Heartbeat(ctx, id, h) }, &h)
}

func (x agents) Drain(ctx context.Context, id string, drain bool) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.Drain(ctx, id, drain) })
}

// Router returns the api.Router of a DB.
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

func (x router) Examples(ctx context.Context, queue string, trade api.TradeID) ([]api.RoutingExample, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.RoutingExample, error) {
		return x.next.Examples(ctx, queue, trade)
	})
}

func (x router) ForgetExamples(ctx context.Context, queue string, s api.ExampleSelector) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) {
		if err := arguments.ForgetExamples(s); err != nil {
			return 0, err
		}
		return x.next.ForgetExamples(ctx, queue, s)
	})
}

func (x router) ForgetAllExamples(ctx context.Context, queue string) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) { return x.next.ForgetAllExamples(ctx, queue) })
}

func (x router) RestoreExamples(ctx context.Context, queue string, examples []api.RoutingExample) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) { return x.next.RestoreExamples(ctx, queue, examples) }, &examples)
}

// States returns the api.States of a DB.
func (g *Guard) States(next api.States) api.States { return states{g, next} }

type states struct {
	g    *Guard
	next api.States
}

func (x states) Put(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.State, error) {
		return x.next.Put(ctx, key, value, w)
	}, &value, &w)
}

func (x states) Get(ctx context.Context, key string) (api.State, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.State, error) { return x.next.Get(ctx, key) })
}

func (x states) Wait(ctx context.Context, key string, since uint64, wait time.Duration) (s api.State, changed bool, err error) {
	s, err = call(ctx, x.g, func(ctx context.Context) (s api.State, err error) {
		s, changed, err = x.next.Wait(ctx, key, since, wait)
		return s, err
	})
	return s, changed, err
}

func (x states) Read(ctx context.Context, keys []string) ([]api.State, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.State, error) {
		if err := arguments.ReadStates(keys); err != nil {
			return nil, err
		}
		return x.next.Read(ctx, keys)
	}, &keys)
}

func (x states) Delete(ctx context.Context, key string, ifVersion *uint64) (bool, error) {
	return call(ctx, x.g, func(ctx context.Context) (bool, error) {
		if err := arguments.DeleteState(ifVersion); err != nil {
			return false, err
		}
		return x.next.Delete(ctx, key, ifVersion)
	}, &ifVersion)
}

func (x states) List(ctx context.Context, l api.StateList) ([]api.State, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.State, error) { return x.next.List(ctx, l) }, &l)
}

func (x states) Write(ctx context.Context, changes []api.StateChange) ([]api.State, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.State, error) {
		return x.next.Write(ctx, changes)
	}, &changes)
}
