package client

import (
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
	"github.com/vectord/vectord/internal/rest"
)

// Queues implements api.Database.
func (c *Client) Queues() api.Queues { return queues{c} }

type queues struct{ *Client }

func queuePath(name, rest string) string { return "/queues/" + url.PathEscape(name) + rest }

func (c queues) Put(ctx context.Context, name string, config api.QueueConfig) error {
	if err := arguments.Accept(&config); err != nil {
		return err
	}
	return c.change(ctx, http.MethodPut, queuePath(name, ""), config, nil)
}

func (c queues) Pause(ctx context.Context, name string, paused bool) error {
	return c.change(ctx, http.MethodPatch, queuePath(name, ""), map[string]bool{"paused": paused}, nil)
}

func (c queues) Get(ctx context.Context, name string) (queue api.QueueInfo, err error) {
	err = c.get(ctx, queuePath(name, ""), &queue)
	return queue, err
}

func (c queues) List(ctx context.Context) ([]api.QueueInfo, error) {
	var result rest.Queues
	err := c.get(ctx, "/queues", &result)
	return result.Queues, err
}

func (c queues) Delete(ctx context.Context, name string, force bool) error {
	return c.changeOnce(ctx, http.MethodDelete, queuePath(name, "?force="+strconv.FormatBool(force)), nil, nil)
}
