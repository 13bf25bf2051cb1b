package client

import (
	"context"
	"net/http"
	"net/url"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// The methods in this file manage feature flags. Programs evaluate the flags with an SDK of
// OpenFeature.

func flagPath(name, rest string) string { return "/flags/" + url.PathEscape(name) + rest }

// PutFlag creates or replaces a feature flag. If ifRevision is not nil, the flag must have this
// revision; 0 means that the flag must not exist yet. A write with ifRevision is not retried if the
// connection fails; see States.
func (c *Client) PutFlag(ctx context.Context, name string, flag api.Flag, ifRevision *uint64) (info api.FlagInfo, err error) {
	r := request{method: http.MethodPut, path: flagPath(name, ""), mutating: true}
	r.require(ifRevision)
	err = c.tell(ctx, r, flag, &info)
	return info, err
}

// Flag returns a feature flag and the state of its rollout.
func (c *Client) Flag(ctx context.Context, name string) (info api.FlagInfo, err error) {
	err = c.get(ctx, flagPath(name, ""), &info)
	return info, err
}

// Flags returns all feature flags, sorted by name.
func (c *Client) Flags(ctx context.Context) ([]api.FlagInfo, error) {
	var result rest.Flags
	err := c.get(ctx, "/flags", &result)
	return result.Flags, err
}

// FlagHistory returns the changes of a feature flag, the newest first. It also works for a deleted
// flag.
func (c *Client) FlagHistory(ctx context.Context, name string) ([]api.FlagChange, error) {
	var result rest.FlagHistory
	err := c.get(ctx, flagPath(name, "/history"), &result)
	return result.Changes, err
}

// DeleteFlag deletes a feature flag and reports whether it existed. If ifRevision is not nil, the
// flag must have this revision.
func (c *Client) DeleteFlag(ctx context.Context, name string, ifRevision *uint64) (existed bool, err error) {
	err = c.call(ctx, deletion(flagPath(name, ""), ifRevision), &existed)
	return existed, err
}

// ReportOutcomes sends up to api.MaxFlagOutcomes outcomes to the guards of a feature flag. If
// a response is lost, the error is ErrOutcomeUnknown, because a retry could count an outcome twice.
func (c *Client) ReportOutcomes(ctx context.Context, flag string, outcomes []api.FlagOutcome) error {
	return c.changeOnce(ctx, http.MethodPost, flagPath(flag, "/outcomes"), rest.FlagOutcomes{Outcomes: outcomes}, nil)
}
