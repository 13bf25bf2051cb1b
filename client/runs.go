package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
	"github.com/vectord/vectord/internal/rest"
)

func (c tasks) Steps(ctx context.Context, id api.TaskID, l api.StepList) (steps []api.Step, next int, err error) {
	if err := l.Check(); err != nil {
		return nil, 0, err
	}
	var page rest.Steps
	query := fmt.Sprintf("?after=%d&with_result=%t&known=%s", l.After, !l.WithoutResults, rest.FormatStepRanges(l.Known))
	if l.Attempt != 0 {
		query += fmt.Sprintf("&attempt=%d", l.Attempt)
	}
	err = c.get(ctx, taskPath(id, "/steps"+query), &page)
	if page.NextAfter != nil {
		next = *page.NextAfter
	}
	return page.Steps, next, err
}

func (c tasks) Send(ctx context.Context, id api.TaskID, m api.TaskMessage) (task api.Task, err error) {
	if err := arguments.Accept(&m); err != nil {
		return task, err
	}
	if err := m.Check(); err != nil {
		return task, err
	}
	m.IdempotencyKey = cmp.Or(m.IdempotencyKey, rand.Text()) // makes it safe to repeat the request
	err = c.change(ctx, http.MethodPost, taskPath(id, "/messages"), m, &task)
	return task, err
}

func (c tasks) Rerun(ctx context.Context, id api.TaskID, r api.Rerun) (task api.Task, err error) {
	if err = r.Check(); err == nil {
		err = c.changeOnce(ctx, http.MethodPost, taskPath(id, "/rerun"), r, &task)
	}
	return task, err
}

func (c tasks) Stream(ctx context.Context, id api.TaskID, after uint64, f func(api.StreamEvent) error) error {
	return c.stream(ctx, taskPath(id, "/stream"), after, f)
}

func (c tasks) RunStream(ctx context.Context, id api.TaskID, after uint64, f func(api.StreamEvent) error) error {
	return c.stream(ctx, taskPath(id, "/run/stream"), after, f)
}

// stream connects again if the connection breaks, and continues after the last event.
func (c tasks) stream(ctx context.Context, path string, after uint64, f func(api.StreamEvent) error) error {
	ended := false
	return follow(ctx, c.Client, path, after, func(event api.StreamEvent) (uint64, error) {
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
		err := c.await(ctx, taskPath(id, "/run"), wait, &run)
		return run.Status.Terminal(), err
	})
	return run, err
}

func (c tasks) CancelRun(ctx context.Context, id api.TaskID) (run api.Run, err error) {
	err = c.change(ctx, http.MethodPost, taskPath(id, "/run/cancel"), nil, &run)
	return run, err
}

// RunTicket returns a ticket for the run that a task has begun. A client with the ticket as its key
// may call only RunStream, Run, GiveInput and CancelRun, for that run and as a customer.
func (c *Client) RunTicket(ctx context.Context, id api.TaskID, n api.NewTicket) (ticket api.Ticket, err error) {
	if err := n.Check(); err != nil {
		return ticket, err
	}
	err = c.change(ctx, http.MethodPost, taskPath(id, "/run/ticket"), n, &ticket)
	return ticket, err
}
