package client

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/rest"
)

var _ api.Runs = (*Client)(nil)

// Steps implements api.Runs.
func (c *Client) Steps(ctx context.Context, id api.TaskID, l api.StepList) (steps []api.Step, next int, err error) {
	var page rest.Steps
	err = c.get(ctx, taskPath(id, fmt.Sprintf("/steps?after=%d&with_result=%t", l.After, !l.WithoutResults)), &page)
	if page.NextAfter != nil {
		next = *page.NextAfter
	}
	return page.Steps, next, err
}

// Stream implements api.Runs. If the connection breaks, it connects again and continues after the
// last event. If ctx ends first, it returns the context's error.
func (c *Client) Stream(ctx context.Context, id api.TaskID, after uint64, f func(api.StreamEvent) error) error {
	ended := false
	return follow(ctx, c, taskPath(id, "/stream"), after, func(event api.StreamEvent) (uint64, error) {
		ended = event.Type == api.StreamEnd
		return event.ID, f(event)
	}, func() (bool, error) { return ended, nil })
}

// Logs implements api.Runs.
func (c *Client) Logs(ctx context.Context, id api.TaskID) (logs api.Logs, err error) {
	err = c.get(ctx, taskPath(id, "/logs"), &logs)
	return logs, err
}

// Run implements api.Runs.
func (c *Client) Run(ctx context.Context, id api.TaskID, wait time.Duration) (run api.Run, err error) {
	wait, refused := reqctx.Wait(ctx, wait)
	for end := time.Now().Add(wait); ; {
		wait, run = min(max(wait, 0), api.MaxLeaseWaitMillis*time.Millisecond), api.Run{}
		err = c.get(ctx, taskPath(id, "/run?wait_ms="+millis(wait)), &run)
		if wait = time.Until(end); err != nil || run.Status.Terminal() {
			return run, err
		}
		if wait < time.Millisecond {
			return run, refused
		}
	}
}

// CancelRun implements api.Runs.
func (c *Client) CancelRun(ctx context.Context, id api.TaskID) (run api.Run, err error) {
	err = c.change(ctx, http.MethodPost, taskPath(id, "/run/cancel"), nil, &run)
	return run, err
}
