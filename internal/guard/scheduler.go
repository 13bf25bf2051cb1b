package guard

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
)

// Queues returns the api.Queues of a DB.
func (g *Guard) Queues(next backend.Queues) api.Queues { return queues{g, next} }

type queues struct {
	g    *Guard
	next backend.Queues
}

func (x queues) Put(ctx context.Context, name string, config api.QueueConfig) error {
	return x.g.Do(ctx, func(ctx context.Context) error {
		if info, err := x.next.Queue(name); err == nil { // otherwise the queue is new, or PutQueue fails too
			config.Paused = config.Paused || info.Config.Paused
		}
		return x.next.PutQueue(ctx, name, config)
	}, &config)
}

func (x queues) Pause(ctx context.Context, name string, paused bool) error {
	return x.g.Do(ctx, func(ctx context.Context) error {
		info, err := x.next.Queue(name)
		if err != nil {
			return err
		}
		info.Config.SetPaused(paused)
		return x.next.PutQueue(ctx, name, info.Config)
	})
}

func (x queues) Get(ctx context.Context, name string) (api.QueueInfo, error) {
	return read(ctx, x.g, func() (api.QueueInfo, error) { return x.next.Queue(name) })
}

func (x queues) List(ctx context.Context) ([]api.QueueInfo, error) {
	return peek(ctx, x.g, x.next.Queues)
}

func (x queues) Delete(ctx context.Context, name string, force bool) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.DeleteQueue(ctx, name, force) })
}

// Tasks returns the api.Tasks of a DB.
func (g *Guard) Tasks(next backend.Scheduler) api.Tasks { return tasks{g, next} }

type tasks struct {
	g    *Guard
	next backend.Scheduler
}

func (x tasks) Submit(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.Submitted, error) {
		if err := arguments.Tasks(&tasks); err != nil {
			return nil, err
		}
		results, err := x.next.Submit(ctx, queue, tasks)
		if err = cmp.Or(err, backend.QueueFull(results)); err != nil {
			return nil, err
		}
		return results, nil
	})
}

func (x tasks) Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.Task, error) {
		leased, err := x.next.Lease(ctx, r)
		if err == nil && len(leased) == 0 {
			err = ctx.Err()
		}
		return leased, err
	}, &r)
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
	outcomes, err := x.Call(ctx, []api.TaskCall{c})
	if err != nil {
		return api.CallOutcome{}, err
	}
	if outcomes[0].Err != nil {
		return api.CallOutcome{}, outcomes[0].Err
	}
	return outcomes[0], nil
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
	return read(ctx, x.g, func() (api.Task, error) { return x.next.Task(id) })
}

func (x tasks) Result(ctx context.Context, id api.TaskID, wait time.Duration) (api.Task, error) {
	results, err := x.Results(ctx, []api.TaskID{id}, false, wait)
	if len(results) == 0 {
		return api.Task{}, err
	}
	return results[0], err
}

func (x tasks) Results(ctx context.Context, ids []api.TaskID, first bool, wait time.Duration) ([]api.Task, error) {
	ended := func(results []api.Task) bool { return reqctx.Ended(results, first) }
	wait, refused := reqctx.Wait(ctx, wait)
	results, err := await(ctx, x.g, wait, func(waiting context.Context) ([]api.Task, error) {
		return x.results(waiting, ids, first)
	}, ended, &ids)
	if err == nil && !ended(results) {
		err = refused
	}
	return results, err
}

// results returns the results of all tasks, with the fields that a server sends.
func (x tasks) results(waiting context.Context, ids []api.TaskID, first bool) (results []api.Task, err error) {
	if err := arguments.Results(ids); err != nil {
		return nil, err
	}
	waiting, stopWaiting := context.WithCancel(waiting)
	defer stopWaiting()
	for len(results) < len(ids) {
		part, err := x.next.TaskResults(waiting, ids[len(results):], first)
		if err != nil {
			return nil, err
		}
		stopWaiting()
		for i := range part {
			t := &part[i]
			results = append(results, api.Task{ID: t.ID, Status: t.Status, Attempt: t.Attempt, Progress: t.Progress,
				InputRequest: t.InputRequest, Result: t.Result, Error: t.Error})
		}
	}
	return results, nil
}

func (x tasks) Scroll(ctx context.Context, s api.TaskScroll) (page []api.Task, next *api.TaskID, err error) {
	page, err = call(ctx, x.g, func(ctx context.Context) (page []api.Task, err error) {
		page, next, err = x.next.ScrollTasks(ctx, s)
		return page, err
	}, &s)
	return page, arguments.Clone(next), err
}

func (x tasks) Count(ctx context.Context, s api.TaskScroll) (int, error) {
	return read(ctx, x.g, func() (int, error) { return x.next.CountTasks(s) }, &s)
}

func (x tasks) Decisions(ctx context.Context, id api.TaskID) ([]api.Decision, error) {
	return read(ctx, x.g, func() ([]api.Decision, error) { return x.next.Decisions(id) })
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
	return call(ctx, x.g, func(ctx context.Context) (int, error) { return x.next.Redrive(ctx, queue, nil) })
}

func (x tasks) Change(ctx context.Context, c api.TaskChange) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (total int, err error) {
		for {
			changed, next, err := x.next.ChangeTasks(ctx, c)
			total += changed
			if err != nil || next == nil {
				return total, err
			}
			c.Select.After = *next
		}
	}, &c)
}

func (x tasks) Events(ctx context.Context, s api.EventSource, fn func(api.TaskEvent) error) error {
	pass := func(e api.TaskEvent) error { return fn(arguments.Clone(e)) }
	return x.g.Do(ctx, func(ctx context.Context) error {
		if s.Task != (api.TaskID{}) {
			return x.eventsOfTask(ctx, s.Task, s.After, pass)
		}
		if s.Queue != "" {
			if _, err := x.next.Queue(s.Queue); err != nil {
				return err
			}
		}
		return cmp.Or(x.next.Events(ctx, s.Queue, api.TaskID{}, s.After, pass), ctx.Err())
	})
}

// errLastEvent ends the events of a task.
var errLastEvent = errors.New("the task has ended")

// eventsOfTask passes the events of a task to fn until the task has ended.
func (x tasks) eventsOfTask(ctx context.Context, id api.TaskID, after uint64, fn func(api.TaskEvent) error) error {
	if _, err := x.next.Task(id); err != nil {
		return err
	}
	// The last event may have come before the call, so another goroutine waits for the task's end.
	var waiting sync.WaitGroup
	defer waiting.Wait()
	running, ended := context.WithCancel(ctx)
	defer ended()
	waiting.Go(func() {
		_, _ = x.next.TaskResult(running, id) // a deleted task has ended too
		ended()
	})
	pass := func(e api.TaskEvent) error {
		after = e.ID
		if err := fn(e); err != nil || !e.Status.Terminal() {
			return err
		}
		return errLastEvent
	}
	err := x.next.Events(running, "", id, after, pass)
	if err == nil && after != 0 && ctx.Err() == nil { // more may have come while fn ran
		err = x.next.Events(running, "", id, after, pass)
	}
	if errors.Is(err, errLastEvent) {
		return nil
	}
	return cmp.Or(err, ctx.Err())
}

func (x tasks) Steps(ctx context.Context, id api.TaskID, l api.StepList) (page []api.Step, next int, err error) {
	page, err = call(ctx, x.g, func(ctx context.Context) (page []api.Step, err error) {
		page, next, err = x.next.Steps(ctx, id, l)
		return page, err
	})
	return page, next, err
}

func (x tasks) Stream(ctx context.Context, id api.TaskID, after uint64, fn func(api.StreamEvent) error) error {
	return x.stream(ctx, x.next.Stream, id, after, fn)
}

func (x tasks) RunStream(ctx context.Context, id api.TaskID, after uint64, fn func(api.StreamEvent) error) error {
	return x.stream(ctx, x.next.RunStream, id, after, fn)
}

func (x tasks) stream(ctx context.Context, read backend.StreamReader, id api.TaskID, after uint64, fn func(api.StreamEvent) error) error {
	return x.g.Do(ctx, func(ctx context.Context) error {
		ended := false
		err := read(ctx, id, after, func(e api.StreamEvent) error {
			ended = e.Type == api.StreamEnd
			return fn(arguments.Clone(e))
		})
		if err == nil && !ended {
			err = ctx.Err()
		}
		return err
	})
}

func (x tasks) Logs(ctx context.Context, id api.TaskID) (api.Logs, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Logs, error) { return x.next.Logs(ctx, id) })
}

func (x tasks) Run(ctx context.Context, id api.TaskID, wait time.Duration) (api.Run, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Run, error) {
		wait, refused := reqctx.Wait(ctx, wait)
		run, err := x.next.Run(ctx, id, wait)
		if err == nil && !run.Status.Terminal() {
			err = cmp.Or(ctx.Err(), refused)
		}
		return run, err
	})
}

func (x tasks) CancelRun(ctx context.Context, id api.TaskID) (api.Run, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Run, error) { return x.next.CancelRun(ctx, id) })
}

// Agents returns the api.Agents of a DB.
func (g *Guard) Agents(next backend.Agents) api.Agents { return agents{g, next} }

type agents struct {
	g    *Guard
	next backend.Agents
}

func (x agents) Register(ctx context.Context, id string, config api.AgentConfig) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.RegisterAgent(ctx, id, config) }, &config)
}

func (x agents) Get(ctx context.Context, id string) (api.Agent, error) {
	return read(ctx, x.g, func() (api.Agent, error) { return x.next.Agent(id) })
}

func (x agents) List(ctx context.Context) ([]api.Agent, error) {
	return peek(ctx, x.g, x.next.Agents)
}

func (x agents) Remove(ctx context.Context, id string) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.RemoveAgent(ctx, id) })
}

func (x agents) Heartbeat(ctx context.Context, id string, h api.AgentHeartbeat) (api.AgentNews, error) {
	return read(ctx, x.g, func() (api.AgentNews, error) { return x.next.HeartbeatAgent(id, h) }, &h)
}

func (x agents) Drain(ctx context.Context, id string, drain bool) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.DrainAgent(ctx, id, drain) })
}

// Router returns the api.Router of a DB.
func (g *Guard) Router(next backend.Router) api.Router { return router{g, next} }

type router struct {
	g    *Guard
	next backend.Router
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
	return read(ctx, x.g, func() ([]api.RoutingExample, error) {
		return x.next.Examples(queue, api.ExampleSelector{TradeID: trade})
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
	return call(ctx, x.g, func(ctx context.Context) (int, error) {
		return x.next.ForgetExamples(ctx, queue, api.ExampleSelector{})
	})
}

// States returns the api.States of a DB.
func (g *Guard) States(next backend.States) api.States { return states{g, next} }

type states struct {
	g    *Guard
	next backend.States
}

func (x states) Put(ctx context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.State, error) {
		return x.next.PutState(ctx, key, value, w)
	}, &value, &w)
}

func (x states) Get(ctx context.Context, key string) (api.State, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.State, error) { return x.next.State(ctx, key, 0) })
}

func (x states) Wait(ctx context.Context, key string, since uint64, wait time.Duration) (api.State, bool, error) {
	changed := func(s api.State) bool { return s.Version > since }
	s, err := await(ctx, x.g, wait, func(waiting context.Context) (api.State, error) {
		return x.next.State(waiting, key, since)
	}, changed)
	switch {
	case err != nil:
		return api.State{}, false, err
	case !changed(s):
		return api.State{Key: key, Version: since}, false, nil
	}
	return api.State{Key: key, Version: s.Version, Value: s.Value, ContentType: s.ContentType,
		UpdatedAt: s.UpdatedAt / 1000 * 1000}, true, nil
}

func (x states) Read(ctx context.Context, keys []string) ([]api.State, error) {
	return call(ctx, x.g, func(ctx context.Context) (found []api.State, err error) {
		if err := arguments.ReadStates(keys); err != nil {
			return nil, err
		}
		for _, key := range keys {
			switch s, err := x.next.State(ctx, key, 0); {
			case err == nil:
				found = append(found, s)
			case api.CodeOf(err) != api.CodeStateNotFound:
				return nil, err
			}
		}
		return found, nil
	}, &keys)
}

func (x states) Delete(ctx context.Context, key string, ifVersion *uint64) (bool, error) {
	return call(ctx, x.g, func(ctx context.Context) (bool, error) {
		if err := arguments.DeleteState(ifVersion); err != nil {
			return false, err
		}
		return x.next.DeleteState(ctx, key, ifVersion)
	}, &ifVersion)
}

func (x states) List(ctx context.Context, l api.StateList) ([]api.State, error) {
	return read(ctx, x.g, func() ([]api.State, error) { return x.next.States(l) }, &l)
}

func (x states) Write(ctx context.Context, changes []api.StateChange) ([]api.State, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.State, error) {
		return x.next.WriteStates(ctx, changes)
	}, &changes)
}
