package server

import (
	"context"
	"strconv"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/wire"
)

// A client that gets no response repeats its request, and then goes on. If its first attempt has
// waited in a node that was frozen or cut off, that attempt must not take effect afterwards: it
// would overwrite what the client has written since. So the client says when it gives up.

// abandonAfterMax limits wire.AbandonHeader.
const abandonAfterMax = 24 * time.Hour

// readAbandon sets r.abandonAt. It refuses a request whose client has given up already.
func (r *request) readAbandon() error {
	text := r.http.Request.Header.Peek(wire.AbandonHeader)
	if len(text) == 0 {
		return nil
	}
	millis, err := strconv.ParseInt(string(text), 10, 64)
	if err != nil || millis < 0 || millis > abandonAfterMax.Milliseconds() {
		return api.Errorf(api.KindInvalid, "%s: expected 0 to %d, got %q", wire.AbandonHeader,
			abandonAfterMax.Milliseconds(), api.Excerpt(string(text)))
	}

	arrived := r.start.Add(-arrivalDelay(r.http.Conn(), r.start))
	r.abandonAt = arrived.Add(time.Duration(millis) * time.Millisecond)

	// The end of a connection overwrites the time at which its unread data arrived.
	if !r.abandonAt.After(r.start) || conns.Left(r.http.Conn()) {
		return api.Errorf(api.KindTimeout, "not accepted, and without effect: the client has given up, see %s", wire.AbandonHeader)
	}
	return nil
}

// untilAbandoned returns a context that ends at a deadline, or earlier if the client gives up.
func (r *request) untilAbandoned(ctx context.Context, deadline time.Time) (context.Context, context.CancelFunc) {
	if r.abandonAt.IsZero() || r.abandonAt.After(deadline) {
		return context.WithDeadline(ctx, deadline)
	}
	return context.WithDeadline(reqctx.WithoutLinger(ctx), r.abandonAt)
}

// abandonLeft returns the value of wire.AbandonHeader for another node.
func (r *request) abandonLeft() string {
	return strconv.FormatInt(max(time.Until(r.abandonAt).Milliseconds(), 0), 10)
}
