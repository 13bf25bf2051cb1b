package client

import (
	"context"
	"net/http"
	"net/url"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
	"github.com/vectord/vectord/internal/rest"
)

// Agents implements api.Database. The agents that it returns lack their vectors.
func (c *Client) Agents() api.Agents { return agents{c} }

type agents struct{ *Client }

func agentPath(id, rest string) string { return "/agents/" + url.PathEscape(id) + rest }

func (c agents) Register(ctx context.Context, id string, config api.AgentConfig) error {
	if err := arguments.Accept(&config); err != nil {
		return err
	}
	return c.change(ctx, http.MethodPut, agentPath(id, ""), config, nil)
}

func (c agents) Get(ctx context.Context, id string) (agent api.Agent, err error) {
	err = c.get(ctx, agentPath(id, ""), &agent)
	return agent, err
}

func (c agents) List(ctx context.Context) ([]api.Agent, error) {
	var result rest.Agents
	err := c.get(ctx, "/agents", &result)
	return result.Agents, err
}

func (c agents) Remove(ctx context.Context, id string) error {
	return c.changeOnce(ctx, http.MethodDelete, agentPath(id, ""), nil, nil)
}

func (c agents) Heartbeat(ctx context.Context, id string, h api.AgentHeartbeat) (news api.AgentNews, err error) {
	if err := arguments.Accept(&h); err != nil {
		return news, err
	}
	err = c.change(ctx, http.MethodPost, agentPath(id, "/heartbeat"), h, &news)
	return news, err
}

func (c agents) Drain(ctx context.Context, id string, drain bool) error {
	rest := "/resume"
	if drain {
		rest = "/drain"
	}
	return c.change(ctx, http.MethodPost, agentPath(id, rest), nil, nil)
}
