package mcpserver

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/reqctx"
)

func (s *Server) addAgentTools() {
	addTool(s, toolSpec{name: "register_agent", needs: auth.Write, scope: auth.ScopeQueues, effect: mutatingIdempotent, required: []string{"agent_id", "queues"},
		description: "Register yourself as an agent, to lease tasks. Returns tasks that you still hold.",
		arguments: map[string]string{
			"queues":            "that you serve",
			"texts":             "what you can do, a sentence each; tasks go to the most similar agent",
			"capabilities":      "tags that tasks can require",
			"capacity":          "tasks at the same time; default 1",
			"lease_ttl_seconds": "how long you may be silent; default 30",
		}}, s.registerAgent)
	addTool(s, toolSpec{name: "list_agents", needs: auth.Read, scope: auth.ScopeQueues, effect: readOnly,
		description: "List the agents with their status and load."}, s.listAgents)
}

type registerAgentIn struct {
	AgentID string `json:"agent_id" jsonschema:"a name that you choose"`
	api.AgentConfig
}

type registerAgentOut struct {
	Agent api.Agent  `json:"agent"`
	Tasks []*taskOut `json:"tasks"` // tasks that the agent still holds from before a restart: complete them, or report that they failed
}

func (s *Server) registerAgent(ctx context.Context, in registerAgentIn) (out registerAgentOut, err error) {
	if err := api.CheckName("agent_id", in.AgentID); err != nil {
		return out, err
	}
	if err := in.Check(); err != nil {
		return out, err
	}
	tasks := s.schedulerOf(ctx)
	if err := tasks.Agents().Register(ctx, in.AgentID, in.AgentConfig); err != nil {
		return out, err
	}
	if out.Agent, err = tasks.Agents().Get(ctx, in.AgentID); err != nil {
		return out, err
	}
	out.Agent.Vectors = nil // of no use to models
	held, _, err := tasks.Tasks().Scroll(reqctx.WithoutResponseBudget(ctx), api.HeldBy(in.AgentID))
	out.Tasks = outsOf(held)
	return out, err
}

type listAgentsIn struct {
	After string `json:"after,omitempty" jsonschema:"the last id of the page before"`
	Limit int    `json:"limit,omitempty" jsonschema:"default 100"`
}

type listAgentsOut struct {
	Agents []api.Agent `json:"agents"` // without their vectors
	More   bool        `json:"more"`   // there are more; to list them, pass the last id as the argument "after"
}

const (
	defaultAgents = 100
	maxAgents     = 1_000
)

func (s *Server) listAgents(ctx context.Context, in listAgentsIn) (out listAgentsOut, err error) {
	limit, err := numberWithin("limit", in.Limit, defaultAgents, maxAgents)
	if err != nil {
		return out, err
	}
	agents, err := s.schedulerOf(ctx).Agents().List(ctx)
	if err != nil {
		return out, err
	}

	out.Agents = []api.Agent{}
	for _, a := range agents {
		if a.ID <= in.After {
			continue
		}
		if len(out.Agents) == limit {
			out.More = true
			break
		}
		a.Vectors = nil
		out.Agents = append(out.Agents, a)
	}
	return out, nil
}
