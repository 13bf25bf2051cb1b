package server

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/reqctx"
)

// watchAfter is how long a request waits before the server begins to check that its client is still
// connected. Most waits are shorter.
const watchAfter = 100 * time.Millisecond

// startWaiting counts the request as waiting instead of being served, so that the server can serve
// another request meanwhile. The returned context ends with parent, when the client closes the
// connection, and when its token ends. Until the function done is called, no goroutine may read the
// body.
func (r *request) startWaiting(parent context.Context) (ctx context.Context, done context.CancelFunc, err error) {
	if err := r.reserved.wait(r.http); err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithCancel(parent)
	stop := r.watchClient(cancel)
	if !r.caller.CanEnd() {
		return ctx, func() { stop(); cancel() }, nil
	}
	unwatch := r.caller.Watch(func(err error) {
		r.denied = err
		cancel()
	})
	return reqctx.WithRecheck(ctx, r.caller.Recheck), func() { unwatch(); stop(); cancel() }, nil
}

// endWithClient makes the request's context end when the client closes the connection. After this
// call, no goroutine may read the body, and the request must not wait.
func (r *request) endWithClient() {
	if r.unwatch == nil {
		r.unwatch = r.watchClient(r.cancel)
	}
}

// watchClient calls cancel when the client closes the connection, even if that is a connection to
// another node. No goroutine may read the body until the function stop is called.
func (r *request) watchClient(cancel context.CancelFunc) (stop func()) {
	if by, ok := r.http.UserValue(forwardedKey{}).(context.Context); ok {
		stop := context.AfterFunc(by, cancel)
		return func() { stop() }
	}
	if client, direct := conns.Find[*clientConn](r.http.Conn()); direct {
		return client.watch(watchAfter, r.timeout, cancel)
	}
	return func() {}
}

// waitFor returns a context that ends after d or when the server shuts down. If d is not 0, it also
// calls startWaiting. The context has the request's budget of memory and its record of effects.
func (r *request) waitFor(d time.Duration) (ctx context.Context, done context.CancelFunc, err error) {
	limited, cancel := r.attempt.limit(r.effects.In(r.reserved.budgetIn(r.serving)), time.Now().Add(d))
	if d == 0 {
		return limited, cancel, nil
	}
	ctx, stop, err := r.startWaiting(limited)
	if err != nil {
		cancel()
		return nil, nil, err
	}
	return ctx, func() { stop(); cancel() }, nil
}

// shutdownGrace is how long a request in waitLonger may go on after the server has begun to shut
// down. It is shorter than the time that the daemon gives all requests.
const shutdownGrace = 3 * time.Second

// waitLonger calls startWaiting with a context like the request's, but with a timeout of its own.
func (r *request) waitLonger(timeout time.Duration) (ctx context.Context, done context.CancelFunc, err error) {
	longer, cancel := context.WithDeadline(context.WithoutCancel(r.ctx), r.start.Add(timeout))
	ctx, stop, err := r.startWaiting(longer)
	if err != nil {
		cancel()
		return nil, nil, err
	}

	unwatch := context.AfterFunc(r.serving, func() { time.AfterFunc(min(shutdownGrace, r.timeout), cancel) })
	return ctx, func() { unwatch(); stop(); cancel() }, nil
}

// orShutdown returns err, or a clearer error if a shutdown has ended the context of waitLonger.
func (r *request) orShutdown(err error) error {
	if errors.Is(err, context.Canceled) && r.serving.Err() != nil {
		return api.Errorf(api.KindClosed, "the server is shutting down")
	}
	return err
}

// await counts the request as waiting while f runs, and as being served again afterwards.
func (r *request) await(f func(context.Context) error) error {
	ctx, done, err := r.startWaiting(r.ctx)
	if err != nil {
		return err
	}
	err = f(ctx)
	done()
	if err = cmp.Or(r.denied, err); err != nil {
		return err
	}
	return r.reserved.resume()
}
