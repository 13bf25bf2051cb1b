package client

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

func (c tasks) Steps(ctx context.Context, id api.TaskID, l api.StepList) (steps []api.Step, next int, err error) {
	var page rest.Steps
	err = c.get(ctx, taskPath(id, fmt.Sprintf("/steps?after=%d&with_result=%t", l.After, !l.WithoutResults)), &page)
	if page.NextAfter != nil {
		next = *page.NextAfter
	}
	return page.Steps, next, err
}

// Stream connects again if the connection breaks, and continues after the last event.
func (c tasks) Stream(ctx context.Context, id api.TaskID, after uint64, f func(api.StreamEvent) error) error {
	ended := false
	return follow(ctx, c.Client, taskPath(id, "/stream"), after, func(event api.StreamEvent) (uint64, error) {
		ended = event.Type == api.StreamEnd
		return event.ID, f(event)
	}, func() (bool, error) { return ended, nil })
}

func (c tasks) Logs(ctx context.Context, id api.TaskID) (logs api.Logs, err error) {
	err = c.get(ctx, taskPath(id, "/logs"), &logs)
	return logs, err
}

func (c tasks) Run(ctx context.Context, id api.TaskID, wait time.Duration) (run api.Run, err error) {
	err = pollTasks(ctx, wait, func(wait time.Duration) (bool, error) {
		run = api.Run{}
		err := c.get(ctx, taskPath(id, "/run?wait_ms="+millis(wait)), &run)
		return run.Status.Terminal(), err
	})
	return run, err
}

func (c tasks) CancelRun(ctx context.Context, id api.TaskID) (run api.Run, err error) {
	err = c.change(ctx, http.MethodPost, taskPath(id, "/run/cancel"), nil, &run)
	return run, err
}
