package tcpserver

import (
	"context"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/wire"
)

// startPoll waits for tasks in a new goroutine. It releases the frame's credit, because polls have
// their own limit.
func (c *conn) startPoll(f *frame) {
	if c.polling.Add(1) > maxPolls {
		c.polling.Add(-1)
		c.finish(f, nil, &api.Error{Kind: api.KindOverloaded, RetryAfter: overloadedFor,
			Text: fmt.Sprintf("more than %d polls for tasks over one connection", maxPolls)})
		return
	}
	c.polls.Go(func() {
		defer c.polling.Add(-1)
		c.survive(func() { c.poll(f) })
	})
}

func (c *conn) poll(f *frame) {
	defer c.done(f)
	var tasks []api.Task
	err := service.Try(c.server.log, func() (err error) {
		tasks, err = c.lease(f)
		return err
	})
	switch {
	case len(tasks) == 0 && c.draining.Load() && c.ctx.Err() != nil:
		// The poll was cut short. A response would say that there are no tasks. Without one, the client
		// polls again when it is connected again.
	case err != nil:
		c.refuse(f, err)
	case c.ctx.Err() != nil && !c.draining.Load():
		c.release(tasks)
	default:
		messages, beyond := split(tasks)
		c.respond(f, wire.FrameLeased, &wire.LeasedBatch{Tasks: messages})
		c.release(beyond)
	}
}

// lease leases tasks to an agent. From then on, the agent's leases end if its connection is gone
// for longer than Options.ReconnectGrace.
func (c *conn) lease(f *frame) (tasks []api.Task, err error) {
	r, err := c.readLease(f)
	c.payBack(f)
	if err != nil {
		return nil, err
	}
	if err := c.bind(r.AgentID); err != nil {
		return nil, err
	}

	ctx := reqctx.WithRecheck(c.withBudget(c.ctx, f), c.caller.Recheck)
	return withTasks(ctx, c, func(t backend.Tasks) ([]api.Task, error) {
		tasks, err := t.Lease(ctx, r)
		return tasks, backend.IgnoreInterruption(ctx, err)
	})
}

// call passes calls about leased tasks to the scheduler.
func (c *conn) call(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	return withTasks(ctx, c, func(t backend.Tasks) ([]api.CallOutcome, error) { return t.Call(ctx, calls) })
}

// withTasks calls fn with the tasks that the connection's caller may use.
func withTasks[T any](ctx context.Context, c *conn, fn func(backend.Tasks) (T, error)) (result T, err error) {
	err = c.tasks.Use(ctx, func(all backend.Scheduler) (err error) {
		result, err = fn(c.caller.Scheduler(all).Tasks())
		return err
	})
	return result, err
}

func (c *conn) readLease(f *frame) (r api.LeaseRequest, err error) {
	if _, err := c.authorize(auth.Write, auth.ScopeServer, ""); err != nil {
		return r, err
	}
	var m wire.Lease
	if _, err := m.UnmarshalMsg(f.body); err != nil {
		return r, wire.Malformed(f.Type, err)
	}
	r = api.LeaseRequest{Queue: m.Queue, AgentID: m.AgentID, MaxTasks: m.MaxTasks, WaitMS: m.WaitMS,
		LeaseSeconds: m.LeaseSeconds, Confirm: m.Confirm}
	return r, r.Check()
}

// bind ties an agent to the connection.
func (c *conn) bind(id string) error {
	c.agentsMu.Lock()
	defer c.agentsMu.Unlock()
	if c.agents[id] {
		return nil
	}
	if len(c.agents) == maxAgents {
		return api.Errorf(api.KindOverloaded, "more than %d agents over one connection", maxAgents)
	}
	c.server.agents.bind(member{c.tasks, id})
	c.agents[id] = true
	return nil
}

// split converts as many tasks as fit into one response. The second result contains the remaining
// tasks.
func split(tasks []api.Task) (messages []wire.Leased, beyond []api.Task) {
	messages = make([]wire.Leased, 0, len(tasks))
	size := 0
	for i := range tasks {
		m := wire.LeasedOf(&tasks[i])
		if size += m.Msgsize(); size > maxLeasedBytes && i > 0 {
			return messages, tasks[i:]
		}
		messages = append(messages, m)
	}
	return messages, nil
}

// release puts undelivered tasks back into their queues.
func (c *conn) release(tasks []api.Task) {
	if len(tasks) == 0 {
		return
	}
	calls := make([]api.TaskCall, len(tasks))
	for i := range tasks {
		calls[i] = api.TaskCall{Kind: api.CallRelease, ID: tasks[i].ID, LeaseID: tasks[i].LeaseID}
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.server.options.RequestTimeout)
	defer cancel()
	if _, err := c.call(ctx, calls); err != nil {
		c.server.log.Warn("give tasks back that could not be handed out", "tasks", len(tasks), "error", err)
	}
}

func (c *conn) upsert(ctx context.Context, f *frame) (wire.Marshaler, error) {
	if err := c.awaitDecoded(ctx, f, wire.DecodedBytes(f.body)); err != nil {
		return nil, err
	}

	return c.runCurrent(ctx, func(ctx context.Context) (wire.Marshaler, error) { return c.store(ctx, f) })
}

// store is one attempt of upsert. It decodes the frame, because the engine may change the points.
func (c *conn) store(ctx context.Context, f *frame) (wire.Marshaler, error) {
	var m wire.Upsert
	if _, err := m.UnmarshalMsg(f.body); err != nil {
		return nil, wire.Malformed(f.Type, err)
	}
	name, err := c.admitCollection(auth.Write, m.Collection)
	if err != nil {
		return nil, err
	}
	if len(m.IdempotencyKey) > api.MaxTaskKeyBytes {
		return nil, api.Errorf(api.KindInvalid, "idempotency_key: %d bytes, at most %d are accepted",
			len(m.IdempotencyKey), api.MaxTaskKeyBytes)
	}
	op, err := m.Operation()
	if err != nil {
		return nil, err
	}
	results, err := c.server.engine.Write(ctx, name, []api.Operation{op},
		api.WriteOptions{IdempotencyKey: m.IdempotencyKey})
	if err != nil {
		return nil, err
	}
	return &wire.Upserted{OperationID: results[0].OperationID}, nil
}

func (c *conn) search(ctx context.Context, f *frame) (hits wire.Marshaler, err error) {
	var m wire.Search
	if _, err := m.UnmarshalMsg(f.body); err != nil {
		return nil, wire.Malformed(f.Type, err)
	}
	if err := c.awaitDecoded(ctx, f, quota.DecodedBytes(m.Filter)); err != nil {
		return nil, err
	}

	err = f.memory.Repeat(ctx, func() (err error) {
		hits, err = c.runCurrent(ctx, func(ctx context.Context) (wire.Marshaler, error) { return c.find(ctx, &m) })
		return err
	})
	return hits, err
}

// find is one attempt of search.
func (c *conn) find(ctx context.Context, m *wire.Search) (wire.Marshaler, error) {
	name, err := c.admitCollection(auth.Read, m.Collection)
	if err != nil {
		return nil, err
	}
	q, err := m.Query()
	if err != nil {
		return nil, err
	}
	hits, err := c.server.engine.Search(ctx, name, q)
	if err != nil {
		return nil, err
	}
	return wire.HitsOf(hits), nil
}

// runCurrent runs a request so that it sees all acknowledged writes, see backend.RunCurrent.
func (c *conn) runCurrent(ctx context.Context,
	request func(context.Context) (wire.Marshaler, error)) (response wire.Marshaler, err error) {
	err = backend.RunCurrent(ctx, c.server.options.Consistency, func(ctx context.Context) (err error) {
		response, err = request(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	return response, nil
}

// admitCollection checks the client's permission for a collection. It returns the name to use.
func (c *conn) admitCollection(needed auth.Permission, collection string) (name string, err error) {
	if err := api.CheckCollectionOrPart(collection); err != nil {
		return "", err
	}
	return c.authorize(needed, auth.ScopeTenant, collection)
}
