package client

import (
	"context"
	"net/http"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
	"github.com/vectord/vectord/internal/rest"
)

// Router implements api.Database.
func (c *Client) Router() api.Router { return router{c} }

type router struct{ *Client }

func (c router) Route(ctx context.Context, r api.RouteRequest) (api.Decision, error) {
	if err := arguments.Accept(&r); err != nil {
		return api.Decision{}, err
	}
	var decision api.Decision
	err := c.ask(ctx, "/route", r, &decision)
	return decision, err
}

func (c router) Reassign(ctx context.Context, id api.TaskID, agent string) (task api.Task, err error) {
	err = c.change(ctx, http.MethodPost, taskPath(id, "/reassign"), rest.Reassign{AgentID: agent}, &task)
	return task, err
}

func (c router) Trades(ctx context.Context, queue string) ([]api.Trade, error) {
	var result rest.Trades
	err := c.get(ctx, queuePath(queue, "/trades"), &result)
	return result.Trades, err
}

func (c router) Examples(ctx context.Context, queue string, trade api.TradeID) ([]api.RoutingExample, error) {
	path := queuePath(queue, "/examples")
	if trade != 0 {
		path += "?trade_id=" + trade.String()
	}
	var result rest.Examples
	err := c.get(ctx, path, &result)
	return result.Examples, err
}

func (c router) ForgetExamples(ctx context.Context, queue string, which api.ExampleSelector) (int, error) {
	if err := arguments.ForgetExamples(which); err != nil {
		return 0, err
	}
	return c.forgetExamples(ctx, queue, rest.ForgetExamples{ExampleSelector: which})
}

func (c router) ForgetAllExamples(ctx context.Context, queue string) (int, error) {
	return c.forgetExamples(ctx, queue, rest.ForgetExamples{All: true})
}

func (c router) forgetExamples(ctx context.Context, queue string, body rest.ForgetExamples) (int, error) {
	var result rest.Forgotten
	err := c.changeOnce(ctx, http.MethodPost, queuePath(queue, "/examples/forget"), body, &result)
	return result.Forgotten, err
}

func (c router) RestoreExamples(ctx context.Context, queue string, examples []api.RoutingExample) (int, error) {
	if err := arguments.Accept(&examples); err != nil {
		return 0, err
	}
	var result rest.RestoredExamples
	err := c.change(ctx, http.MethodPost, queuePath(queue, "/examples/restore"), rest.RestoreExamples{Examples: examples}, &result)
	return result.Restored, err
}
