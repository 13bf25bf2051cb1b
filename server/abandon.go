package server

import (
	"context"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/wire"
)

// A client that gets no response repeats its request, and then goes on. If its first attempt has
// waited in a node that was frozen or cut off, that attempt must not take effect afterwards: it
// would overwrite what the client has written since.
//
// So the client says when it gives up at the latest. It may do so earlier, for example after an
// error of a proxy. But it then has waited for some seconds, in which the node has noticed its own
// fault. So the attempt also ends as soon as its node loses the leader.

const (
	// steadyWait is how long a new attempt waits for its node to have a leader.
	steadyWait    = 2 * time.Second
	steadyBackoff = 20 * time.Millisecond
)

// attempt is a write that its client will send again if it fails.
type attempt struct {
	deadline  time.Time
	cluster   attemptCluster  // nil: the server is in no cluster
	steady    context.Context // see ClusterStatus.Steady
	succeeded atomic.Bool     // the work that the request has left behind must go on
}

type attemptCluster interface {
	Steady() context.Context
	// Current finds a detour if this node does not hear the leader.
	Current(ctx context.Context) error
}

// readAttempt sets r.attempt, if the request is one. It refuses an attempt that is over already.
func (r *request) readAttempt() error {
	text := r.http.Request.Header.Peek(wire.AbandonHeader)
	if len(text) == 0 || r.route.needs == permissionRead || r.route.needs == permissionOpen {
		return nil
	}
	millis, err := strconv.ParseInt(string(text), 10, 64)
	if err != nil || millis < 0 || millis > wire.AbandonAfterMax.Milliseconds() {
		return api.Errorf(api.KindInvalid, "%s: expected 0 to %d, got %q", wire.AbandonHeader,
			wire.AbandonAfterMax.Milliseconds(), api.Excerpt(string(text)))
	}

	arrived := r.start.Add(-arrivalDelay(r.http.Conn(), r.start))
	a := &attempt{deadline: arrived.Add(time.Duration(millis) * time.Millisecond), cluster: r.cluster}
	if err := a.awaitLeader(r.serving); err != nil {
		return err
	}

	// The end of a connection overwrites the time at which its unread data arrived.
	if !a.deadline.After(time.Now()) || conns.Left(r.http.Conn()) {
		return effect.NotAccepted("the client has given up, see " + wire.AbandonHeader)
	}
	r.attempt = a
	return nil
}

// awaitLeader sets a.steady.
func (a *attempt) awaitLeader(ctx context.Context) error {
	if a.cluster == nil {
		a.steady = context.Background()
		return nil
	}

	if a.steady = a.cluster.Steady(); a.steady.Err() == nil {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, steadyWait)
	defer cancel()
	for {
		_ = a.cluster.Current(ctx) // Steady tells whether it has found a way

		if a.steady = a.cluster.Steady(); a.steady.Err() == nil {
			return nil
		}
		if service.Sleep(ctx, steadyBackoff) != nil {
			return api.Refuse(api.KindClosed, api.CodeNotLeader, "this node reaches no leader at present")
		}
	}
}

// abandoned implements reqctx.Abandoned.
func (a *attempt) abandoned() bool {
	lostLeader := a.cluster != nil && a.cluster.Steady() != a.steady || a.steady.Err() != nil
	return !a.succeeded.Load() && (lostLeader || time.Now().After(a.deadline))
}

// limit returns a context that ends at a deadline, or earlier with the attempt. a may be nil.
func (a *attempt) limit(ctx context.Context, deadline time.Time) (context.Context, context.CancelFunc) {
	if a == nil {
		return context.WithDeadline(ctx, deadline)
	}
	if a.deadline.Before(deadline) {
		deadline = a.deadline
	}

	ctx, cancel := context.WithDeadline(reqctx.WithAbandoned(ctx, a.abandoned), deadline)
	stop := context.AfterFunc(a.steady, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// header returns the value of wire.AbandonHeader for another node.
func (a *attempt) header() string {
	return strconv.FormatInt(max(time.Until(a.deadline).Milliseconds(), 0), 10)
}
