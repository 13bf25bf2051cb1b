package client

import (
	"context"
	"net/http"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

// purgePause is the time between two questions whether a purge is complete.
const purgePause = 250 * time.Millisecond

// Purge erases everything that was deleted before the call from the files and events of all nodes,
// and waits until that is done. If a node is away or fails, the error has api.CodePurgeBlocked.
// The purge continues after an error, and when ctx ends.
func (c *Client) Purge(ctx context.Context) error {
	var p api.Purge
	if err := c.change(ctx, http.MethodPost, "/purge?wait=false", nil, &p); err != nil { // a second purge does no harm
		return err
	}
	return withEffect(c.awaitPurge(ctx, p), api.EffectUnknown)
}

func (c *Client) awaitPurge(ctx context.Context, p api.Purge) (err error) {
	for requested := p.RequestedAt; err == nil; {
		if done, blocked := p.Done(requested); blocked != nil {
			return &Error{Status: http.StatusConflict, Text: blocked.Error(), Code: api.CodePurgeBlocked}
		} else if done {
			return nil
		}
		if err = service.Sleep(ctx, purgePause); err == nil {
			p, err = c.PurgeStatus(ctx)
		}
	}
	return err
}

// PurgeStatus returns the state of the latest purge.
func (c *Client) PurgeStatus(ctx context.Context) (p api.Purge, err error) {
	err = c.get(ctx, "/purge", &p)
	return p, err
}
