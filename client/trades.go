package client

import (
	"context"
	"net/http"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// HandBack returns a leased task that is not for its agent. The task goes to the next best trade
// without losing an attempt, and the queue learns from it.
func (c *Client) HandBack(ctx context.Context, id api.TaskID, lease api.LeaseID) error {
	_, err := c.CallTask(ctx, api.TaskCall{Kind: api.CallRelease, ID: id, LeaseID: lease, NotForMe: true})
	return err
}

// ReassignTask gives a task that has not ended to an agent, and the queue learns from it. If
// another agent holds the task, its lease ends, and the attempt does not count.
func (c *Client) ReassignTask(ctx context.Context, id api.TaskID, agent string) (task api.Task, err error) {
	err = c.change(ctx, http.MethodPost, taskPath(id, "/reassign"), rest.Reassign{AgentID: agent}, &task)
	return task, err
}

// Trades returns the trades of a queue. The one for which a task has waited longest comes first.
func (c *Client) Trades(ctx context.Context, queue string) ([]api.Trade, error) {
	var result rest.Trades
	err := c.get(ctx, queuePath(queue, "/trades"), &result)
	return result.Trades, err
}

// Examples returns the examples that a queue has learned for a trade, the newest first. If the
// trade is 0, it returns all examples.
func (c *Client) Examples(ctx context.Context, queue string, trade api.TradeID) ([]api.RoutingExample, error) {
	path := queuePath(queue, "/examples")
	if trade != 0 {
		path += "?trade_id=" + trade.String()
	}
	var result rest.Examples
	err := c.get(ctx, path, &result)
	return result.Examples, err
}

// ForgetExamples removes the selected examples of a queue, and returns their number. It refuses an
// empty selector.
func (c *Client) ForgetExamples(ctx context.Context, queue string, which api.ExampleSelector) (int, error) {
	return c.forgetExamples(ctx, queue, rest.ForgetExamples{ExampleSelector: which})
}

// ForgetAllExamples is like ForgetExamples for all examples of a queue.
func (c *Client) ForgetAllExamples(ctx context.Context, queue string) (int, error) {
	return c.forgetExamples(ctx, queue, rest.ForgetExamples{All: true})
}

func (c *Client) forgetExamples(ctx context.Context, queue string, body rest.ForgetExamples) (int, error) {
	var result rest.Forgotten
	err := c.changeOnce(ctx, http.MethodPost, queuePath(queue, "/examples/forget"), body, &result)
	return result.Forgotten, err
}
