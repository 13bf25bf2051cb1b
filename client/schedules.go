package client

import (
	"context"
	"net/http"
	"net/url"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

func schedulePath(name string) string { return "/schedules/" + url.PathEscape(name) }

// PutSchedule creates or replaces a schedule, which submits a task again and again. If ifVersion is
// not nil, the schedule must have this version; 0 means that the schedule must not exist yet. A
// write with ifVersion is not retried if the connection fails; see States.
func (c *Client) PutSchedule(ctx context.Context, name string, s api.Schedule, ifVersion *uint64) (info api.ScheduleInfo, err error) {
	r := request{method: http.MethodPut, path: schedulePath(name), mutating: true}
	r.require(ifVersion)
	err = c.tell(ctx, r, s, &info)
	return info, err
}

// Schedule returns a schedule with its next and its last run.
func (c *Client) Schedule(ctx context.Context, name string) (info api.ScheduleInfo, err error) {
	err = c.get(ctx, schedulePath(name), &info)
	return info, err
}

// Schedules returns all schedules, sorted by name.
func (c *Client) Schedules(ctx context.Context) ([]api.ScheduleInfo, error) {
	var result rest.Schedules
	err := c.get(ctx, "/schedules", &result)
	return result.Schedules, err
}

// DeleteSchedule deletes a schedule and reports whether it existed. Its tasks remain. If ifVersion
// is not nil, the schedule must have this version.
func (c *Client) DeleteSchedule(ctx context.Context, name string, ifVersion *uint64) (existed bool, err error) {
	err = c.call(ctx, deletion(schedulePath(name), ifVersion), &existed)
	return existed, err
}
