package server

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/rest"
)

// agentsAPI serves the routes for agents.
type agentsAPI struct {
	schedulers *schedulers
}

func (a *agentsAPI) routes() []route {
	scheduled := a.schedulers.scheduled
	return []route{
		{"GET", "/agents", permissionRead, scopeQueues, scheduled(a.listAgents)},
		{"GET", "/agents/{agent}", permissionRead, scopeQueues, scheduled(ofAgent(a.getAgent))},
		{"PUT", "/agents/{agent}", permissionMaintain, scopeQueues, scheduled(ofAgent(alsoTakes(rest.ReadAgent, a.putAgent)))},
		{"DELETE", "/agents/{agent}", permissionMaintain, scopeQueues, scheduled(ofAgent(a.removeAgent))},
		{"POST", "/agents/{agent}/heartbeat", permissionWrite, scopeQueues, scheduled(ofAgent(alsoTakes(optional(rest.ReadOwn[api.AgentHeartbeat]), a.heartbeatAgent)))},
		{"POST", "/agents/{agent}/drain", permissionMaintain, scopeQueues, scheduled(ofAgent(a.drainAgent))},
		{"POST", "/agents/{agent}/resume", permissionMaintain, scopeQueues, scheduled(ofAgent(a.resumeAgent))},
	}
}

// of returns the part of the request's scheduler that these routes use.
func (*agentsAPI) of(r *request) api.Agents { return r.scheduler.Agents() }

func (a *agentsAPI) putAgent(r *request, id string, config api.AgentConfig) error {
	if err := a.of(r).Register(r.ctx, id, config); err != nil {
		return err
	}
	// A restarted agent may still hold tasks. It must learn of all of them, however large they are.
	held, _, err := r.scheduler.Tasks().Scroll(reqctx.WithoutResponseBudget(r.ctx), api.HeldBy(id))
	return r.reply(rest.Tasks{Tasks: shown(held, false)}, err)
}

func (a *agentsAPI) getAgent(r *request, id string) error {
	withVector, err := r.params.boolean("with_vector")
	if err != nil {
		return err
	}
	agent, err := a.of(r).Get(r.ctx, id)
	if !withVector {
		agent.Vectors = nil
	}
	return r.reply(agent, err)
}

func (a *agentsAPI) listAgents(r *request) error {
	withVector, err := r.params.boolean("with_vector")
	if err != nil {
		return err
	}

	agents, err := a.of(r).List(r.ctx)
	if err != nil {
		return err
	}
	for i := range agents {
		if !withVector {
			agents[i].Vectors = nil
		}
	}
	return r.json(rest.Agents{Agents: agents})
}

func (a *agentsAPI) removeAgent(r *request, id string) error {
	return r.done(a.of(r).Remove(r.ctx, id))
}

func (a *agentsAPI) drainAgent(r *request, id string) error {
	return r.done(a.of(r).Drain(r.ctx, id, true))
}

func (a *agentsAPI) resumeAgent(r *request, id string) error {
	return r.done(a.of(r).Drain(r.ctx, id, false))
}

func (a *agentsAPI) heartbeatAgent(r *request, id string, h api.AgentHeartbeat) error {
	return r.reply(a.of(r).Heartbeat(r.ctx, id, h))
}
