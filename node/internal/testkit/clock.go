// Package testkit lets the tests of users move the time of a node and crash its tasks.
//
// A manual clock stands still, so a test gets the same outcome on a slow machine. It moves only
// when the node has settled: no task runs, no present agent can get one, and nothing is due or
// being written. The node knows each of these facts, so no pause decides.
package testkit

import (
	"context"
	"errors"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/node/internal/replica"
)

// lookBackoff is the time between two looks at a busy node.
var lookBackoff = service.Backoff{First: 250 * time.Microsecond, Max: 4 * time.Millisecond}

// timeMax is the latest time of a clock. Soon after it, nanoseconds no longer fit 64 bits.
var timeMax = time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)

// Clock moves the time of a replica with a manual clock. Any goroutine may call its methods.
type Clock struct {
	replica *replica.Replica
	moving  chan struct{} // full during an advance, and during a run of a crash test
}

var _ api.ManualClock = (*Clock)(nil)

// New returns the Clock of a replica that has a manual clock and tasks.
func New(r *replica.Replica) *Clock { return &Clock{replica: r, moving: make(chan struct{}, 1)} }

// Now implements api.ManualClock.
func (c *Clock) Now() time.Time { return c.replica.Clock.NodeNow() }

// Advance implements api.ManualClock.
func (c *Clock) Advance(ctx context.Context, d time.Duration) (time.Time, error) {
	release, err := c.acquire(ctx)
	if err != nil {
		return time.Time{}, err
	}
	defer release()

	switch {
	case d < 0:
		return time.Time{}, api.Errorf(api.KindUnprocessable, "a clock cannot go back, but the duration is %v", d)
	case d > timeMax.Sub(c.Now()):
		return time.Time{}, api.Errorf(api.KindUnprocessable, "the clock cannot go beyond the year %d", timeMax.Year())
	}

	// Sleeps and timeouts are rounded up to milliseconds, so the same duration must reach their end.
	to := c.Now().Add(d + time.Millisecond - 1).UnixMilli()
	if err := c.advanceTo(ctx, to); err != nil {
		return time.Time{}, err
	}
	return c.Now(), nil
}

func (c *Clock) acquire(ctx context.Context) (release func(), err error) {
	select {
	case c.moving <- struct{}{}:
		return func() { <-c.moving }, nil
	case <-ctx.Done():
		return nil, c.explain(ctx.Err(), "another request is moving the clock")
	}
}

// advanceTo settles at the present time, at each due moment up to the time to, and at that time.
func (c *Clock) advanceTo(ctx context.Context, to int64) error {
	for {
		due, err := c.settle(ctx)
		if err != nil || c.Now().UnixMilli() >= to {
			return err
		}

		if due == 0 || due > to {
			due = to
		}
		if err := c.replica.SkipTo(ctx, due); err != nil {
			return c.explain(err, "more moments are due")
		}
	}
}

// settle waits until nothing more happens. It returns when something is due next, or 0 for never.
func (c *Clock) settle(ctx context.Context) (due int64, err error) {
	doing := "more moments are due"
	for looks := 1; ; looks++ {
		due, busy, err := c.look(ctx)
		if err != nil || busy == "" {
			return due, c.explain(err, doing)
		}

		doing = busy
		if service.Sleep(ctx, lookBackoff.After(looks)) != nil {
			return 0, c.explain(ctx.Err(), doing)
		}
	}
}

// look describes something that still happens, or else returns when something is due next.
func (c *Clock) look(ctx context.Context) (due int64, busy string, err error) {
	r := c.replica
	before, err := r.Scheduler.Outlook(ctx, api.TaskID{})
	if err != nil || before.Busy != "" {
		return 0, before.Busy, err
	}

	if due, busy = r.Schedules.CatchUp(ctx); busy != "" {
		return 0, busy, nil
	}
	if busy = r.Webhooks.Busy(); busy != "" {
		return 0, busy, nil
	}

	// A schedule, or the receiver of a webhook, may have submitted a task meanwhile.
	after, err := r.Scheduler.Outlook(ctx, api.TaskID{})
	switch {
	case err != nil || after.Busy != "":
		return 0, after.Busy, err
	case after.Changes != before.Changes:
		return 0, "requests keep writing", nil
	case due == 0 || after.Due != 0 && after.Due < due:
		due = after.Due
	}
	return due, "", nil
}

// explain replaces the error of a passed deadline by an error that names the cause.
func (c *Clock) explain(err error, doing string) error {
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return api.Refuse(api.KindConflict, api.CodeNotSettled, "the timeout has passed with the clock at %s, and %s",
		c.Now().UTC().Format(time.RFC3339), doing)
}
