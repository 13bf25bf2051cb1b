package auth

import (
	"context"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth/token"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
)

// Scheduler returns access to a scheduler, limited to what the caller may use. all is the
// scheduler of the request's team (see the method In), or the cluster's scheduler if the request is
// for no team. If the caller may use only single queues, the tasks and agents of all other queues
// seem not to exist. So do all agents, and the runs of others, if the caller is a tenant.
func (c *Caller) Scheduler(all backend.Scheduler) backend.Scheduler {
	switch {
	case c.ticket != nil:
		return c.ticket.scheduler(all)
	case c.usesAllQueues():
		return all
	}
	return &ownScheduler{all: all, queues: c.queues, tenant: c.tenant, customer: c.tenant != "" && !c.staff}
}

// usesAllQueues reports whether the caller's permission is the same for all queues. A token never
// lists both a team and its queues.
func (c *Caller) usesAllQueues() bool { return c.everywhere >= Read || c.team >= Read }

// CheckSubmit returns an error unless the caller may submit tasks to a queue. This
// permission includes answers to questions about its tasks.
func (c *Caller) CheckSubmit(queue string) error {
	if c.usesAllQueues() {
		return nil
	}
	own := ownScheduler{queues: c.queues}
	return own.check(token.QueueSubmit, queue)
}

// ownScheduler gives access to the queues that a token permits, to their tasks, and to the agents
// that serve only these queues.
type ownScheduler struct {
	all        backend.Scheduler
	queues     []token.Queue
	everyQueue bool   // for a ticket whose maker may use all queues
	tenant     string // see tenants.go; "": the caller may use all tasks of the queues
	customer   bool   // see customers.go
}

// These types embed no interface, so each new method of the scheduler must be written here, with
// its own check.
type (
	ownQueues struct{ *ownScheduler }
	ownTasks  struct{ *ownScheduler }
	ownAgents struct{ *ownScheduler }
	noRouter  struct{}
	noStates  struct{}
)

func (o *ownScheduler) Queues() backend.Queues { return ownQueues{o} }
func (o *ownScheduler) Tasks() backend.Tasks   { return ownTasks{o} }
func (o *ownScheduler) Agents() api.Agents     { return ownAgents{o} }
func (o *ownScheduler) Router() api.Router     { return noRouter{} }
func (o *ownScheduler) States() backend.States { return noStates{} }

// may reports whether the token permits the needed access to a queue.
func (o *ownScheduler) may(needed token.QueueAccess, queue string) bool {
	if o.everyQueue {
		return true
	}
	return slices.ContainsFunc(o.queues, func(q token.Queue) bool { return q.Name == queue && q.Access&needed == needed })
}

// check is like may, but returns an error.
func (o *ownScheduler) check(needed token.QueueAccess, queue string) error {
	if o.may(needed, queue) {
		return nil
	}
	what := map[token.QueueAccess]string{token.QueueRead: "read", token.QueueSubmit: "submit tasks to",
		token.QueueWork: "work on"}[needed]
	return forbidden(fmt.Sprintf("%s queue `%s`", what, queue))
}

// within limits a call to the token's tenant, and to the queues for which it permits the needed
// access. The caller has checked that there is such a queue.
func (o *ownScheduler) within(ctx context.Context, needed token.QueueAccess) context.Context {
	var names []string
	for _, q := range o.queues {
		if q.Access&needed == needed {
			names = append(names, q.Name)
		}
	}
	return reqctx.ShowingOnly(reqctx.WithQueues(ctx, names), o.tenant)
}

// task returns a task if the token permits the needed access to its queue. If the token does not
// even permit to read the queue, the task seems not to exist.
func (o *ownScheduler) task(ctx context.Context, needed token.QueueAccess, id api.TaskID) (api.Task, error) {
	t, err := o.all.Tasks().Get(ctx, id)
	if api.CodeOf(err) == api.CodeTaskNotFound || err == nil && !o.shows(t.Queue, t.FairnessKey) {
		return api.Task{}, errNoTask(id)
	}
	if err == nil {
		err = o.check(needed, t.Queue)
	}
	return o.view(t, err)
}

func errNoTask(id api.TaskID) error {
	return api.Refuse(api.KindNotFound, api.CodeTaskNotFound, "there is no task %s", id)
}

// mayAll reports whether the token permits the needed access to all queues of an agent.
func (o *ownScheduler) mayAll(needed token.QueueAccess, a *api.AgentConfig) bool {
	return o.tenant == "" && !slices.ContainsFunc(a.Queues, func(queue string) bool { return !o.may(needed, queue) })
}

// agent returns an agent if the token permits the needed access to all of its queues. Otherwise the
// agent seems not to exist.
func (o *ownScheduler) agent(ctx context.Context, needed token.QueueAccess, id string) (api.Agent, error) {
	a, err := o.all.Agents().Get(ctx, id)
	if api.CodeOf(err) == api.CodeAgentNotFound || err == nil && !o.mayAll(needed, &a.AgentConfig) {
		return api.Agent{}, api.Refuse(api.KindNotFound, api.CodeAgentNotFound, "there is no agent %.200q", id)
	}
	return a, err
}

func (o ownQueues) Get(ctx context.Context, name string) (api.QueueInfo, error) {
	if err := o.check(token.QueueRead, name); err != nil {
		return api.QueueInfo{}, err
	}

	q, err := o.all.Queues().Get(ctx, name)
	if err != nil {
		return q, err
	}
	return o.share(ctx, q)
}

func (o ownQueues) List(ctx context.Context) ([]api.QueueInfo, error) {
	queues, err := o.all.Queues().List(ctx)
	if err != nil {
		return nil, err
	}

	queues = slices.DeleteFunc(queues, func(q api.QueueInfo) bool { return !o.may(token.QueueRead, q.Name) })
	for i := range queues {
		queues[i], _ = o.share(ctx, queues[i]) // Get reports the error
	}
	return queues, nil
}

// Register refuses the id of an existing agent that also serves queues outside the token, because
// the new registration would replace that agent's. The log checks this, as it does again for Remove
// and Drain.
func (o ownAgents) Register(ctx context.Context, id string, config api.AgentConfig) error {
	if o.tenant != "" {
		return forbidden("register agents")
	}
	for _, queue := range config.Queues {
		if err := o.check(token.QueueWork, queue); err != nil {
			return err
		}
	}
	return o.all.Agents().Register(o.within(ctx, token.QueueWork), id, config)
}

func (o ownAgents) Get(ctx context.Context, id string) (api.Agent, error) {
	return o.agent(ctx, token.QueueRead, id)
}

func (o ownAgents) List(ctx context.Context) ([]api.Agent, error) {
	agents, err := o.all.Agents().List(ctx)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(agents, func(a api.Agent) bool { return !o.mayAll(token.QueueRead, &a.AgentConfig) }), nil
}

func (o ownAgents) Remove(ctx context.Context, id string) error {
	if _, err := o.agent(ctx, token.QueueWork, id); err != nil {
		return err
	}
	return o.all.Agents().Remove(o.within(ctx, token.QueueWork), id)
}

func (o ownAgents) Heartbeat(ctx context.Context, id string, h api.AgentHeartbeat) (api.AgentNews, error) {
	if _, err := o.agent(ctx, token.QueueWork, id); err != nil {
		return api.AgentNews{}, err
	}

	news, err := o.all.Agents().Heartbeat(ctx, id, h)
	// The agent may still hold tasks of queues that it has served before.
	news.CancelRequested = slices.DeleteFunc(news.CancelRequested, func(task api.TaskID) bool {
		_, err := o.task(ctx, token.QueueRead, task)
		return err != nil
	})
	return news, err
}

func (o ownAgents) Drain(ctx context.Context, id string, drain bool) error {
	if _, err := o.agent(ctx, token.QueueWork, id); err != nil {
		return err
	}
	return o.all.Agents().Drain(o.within(ctx, token.QueueWork), id, drain)
}
