package server

import (
	"cmp"
	"context"
	"hash/maphash"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/requests"
	"github.com/vectord/vectord/server/connection"
)

const (
	// maxWaiting limits the requests that wait for an event. They do not count as being served,
	// because they would leave no room for other requests.
	maxWaiting = 16_384

	// maxEventStreams limits the event streams that are sent at the same time.
	maxEventStreams = 1_024

	// watchAfter is how long a request waits before the server begins to check that its client is
	// still connected. Most waits are shorter.
	watchAfter = 100 * time.Millisecond
)

// client identifies the client of the request by its key or token, or by its address if the server
// has no key.
func (r *request) client() uint64 {
	if r.server.hasKey {
		return maphash.String(r.server.seed, credential(&r.http.Request.Header))
	}
	return maphash.Comparable(r.server.seed, conns.Of(r.http.Conn()).From())
}

// startWaiting counts the request as waiting instead of being served, so that the server can serve
// another request meanwhile. The returned context ends with parent, when the client closes the
// connection, and when its token ends. Until the function done is called, no goroutine may read the
// body.
func (r *request) startWaiting(parent context.Context) (ctx context.Context, done context.CancelFunc, err error) {
	if !r.waiting {
		_, direct := conns.Find[*connection.Conn](r.http.Conn())
		if r.server.waiting.Add(1) > maxWaiting {
			r.server.waiting.Add(-1)
			return nil, nil, vectord.Errorf(vectord.KindOverloaded, "more than %d requests wait", maxWaiting)
		}
		if direct { // a forwarded request was already counted by the node that forwarded it
			r.waitsAs = r.client()
			if err := r.server.waiters.Add(r.waitsAs); err != nil {
				r.server.waiting.Add(-1)
				return nil, nil, err
			}
		}
		r.waiting, r.counted = true, direct
		r.count(-1)
		r.returnShare()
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
	return requests.WithRecheck(ctx, r.caller.Recheck), func() { unwatch(); stop(); cancel() }, nil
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
	if by, ok := r.http.UserValue(forwarder{}).(context.Context); ok {
		stop := context.AfterFunc(by, cancel)
		return func() { stop() }
	}
	if client, direct := conns.Find[*connection.Conn](r.http.Conn()); direct {
		return client.Watch(watchAfter, r.server.options.RequestTimeout, cancel)
	}
	return func() {}
}

// waitFor returns a context that ends after d or when the server shuts down. If d is not 0, it also
// calls startWaiting. The context has the request's budget for the answer.
func (r *request) waitFor(d time.Duration) (ctx context.Context, done context.CancelFunc, err error) {
	limited, cancel := context.WithTimeout(requests.WithAnswerBudget(r.server.serving, r.reserveAnswer), d)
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
	r.leave()
	r.waiting = false
	if err := r.enter(); err != nil {
		return err
	}
	return r.takeShare()
}

// enter counts the request as being served. The caller must call leave, even after an error.
func (r *request) enter() error {
	calls, writes := r.count(1)
	most := int64(r.server.options.MaxConcurrentCalls)
	if calls > most {
		return vectord.Errorf(vectord.KindOverloaded, "more than %d requests at the same time", most)
	}
	if most = shareOfWrites(most); writes > most {
		return vectord.Errorf(vectord.KindOverloaded, "more than %d requests at the same time that write", most)
	}
	return nil
}

// takeShare counts a request that is being served in the share of its caller, until it waits or
// leaves.
func (r *request) takeShare() error {
	if r.route.alwaysServed() {
		return nil
	}
	shares, holder := r.server.shares, r.caller.Holder()
	if err := shares.calls.Take(holder, 1); err != nil {
		return err
	}
	if r.route.needs == permissionWrite {
		if err := shares.writes.Take(holder, 1); err != nil {
			shares.calls.Return(holder, 1)
			return err
		}
	}
	r.shared = true
	return nil
}

func (r *request) returnShare() {
	if !r.shared {
		return
	}
	r.shared = false
	r.server.shares.calls.Return(r.caller.Holder(), 1)
	if r.route.needs == permissionWrite {
		r.server.shares.writes.Return(r.caller.Holder(), 1)
	}
}

// count adds n to the number of requests being served and returns the new number. If this request
// writes, it also returns the number of write requests among them. A request that is always
// served does not count, because it could then take all places.
func (r *request) count(n int64) (calls, writes int64) {
	if r.route.alwaysServed() {
		return 0, 0
	}
	if r.route.needs == permissionWrite {
		writes = r.server.writes.Add(n)
	}
	return r.server.calls.Add(n), writes
}

// shareOfWrites returns how much of a shared limit writes may use. The rest is reserved for reads,
// because waiting writes can fill their whole share: while the cluster has no majority, each write
// waits until its deadline.
func shareOfWrites[T int | int64](all T) T { return max(1, all/4*3) }

// leave stops counting the request, whether it counted as being served or as waiting.
func (r *request) leave() {
	if !r.waiting {
		r.count(-1)
		r.returnShare()
		return
	}
	if r.counted {
		r.server.waiters.Remove(r.waitsAs)
	}
	r.server.waiting.Add(-1)
}
