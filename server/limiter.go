package server

import (
	"context"
	"fmt"
	"hash/maphash"
	"net"
	"sync/atomic"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/reqctx"
)

const (
	// maxWaiting limits the requests that wait for an event. They do not count as being served,
	// because they would leave no room for other requests.
	maxWaiting = 16_384

	// maxEventStreams limits the event streams that are sent at the same time.
	maxEventStreams = 1_024

	// maxPages limits the browser pages that wait for changes of flags. Each occupies a connection.
	maxPages = 1_024

	// maxDownloads limits how many snapshots are sent at the same time. Each keeps a file open.
	maxDownloads = 32
)

// limiter limits what all requests of a server use together, and the share of each principal. A
// request collects everything that it uses in one reservation. The methods may be called
// concurrently.
type limiter struct {
	maxCalls int64
	memory   *quota.Memory // of bodies and responses
	byKey    bool          // clients have keys; otherwise only their addresses tell them apart

	calls  atomic.Int64                         // requests being served, except those of open routes
	writes atomic.Int64                         // the write requests among those in calls
	shares struct{ calls, writes *quota.Limit } // of the counters above

	waiting atomic.Int64   // requests that wait, including those that other nodes forwarded
	waiters *quota.Waiters // those that occupy a connection

	// These responses are sent after their handlers have returned.
	streams, pages, downloads *streamLimit
}

func newLimiter(o *Options) *limiter {
	l := &limiter{
		maxCalls:  int64(o.MaxConcurrentCalls),
		memory:    o.Memory,
		byKey:     len(o.givenKeys()) > 0,
		waiters:   quota.NewWaiters(o.MaxConnections),
		streams:   newStreamLimit(maxEventStreams, "streams of events", "streams of events are being sent"),
		pages:     newStreamLimit(maxPages, "pages", "pages wait for changes of flags"),
		downloads: newStreamLimit(maxDownloads, "downloads of snapshots", "snapshots are being sent"),
	}
	l.shares.calls = quota.New(o.MaxConcurrentCalls, "requests at the same time")
	l.shares.writes = quota.New(shareOfWrites(o.MaxConcurrentCalls), "writes at the same time")
	return l
}

// shareOfWrites returns how much of a shared limit writes may use. The rest is reserved for reads,
// because waiting writes can fill their whole share: while the cluster has no majority, each write
// waits until its deadline.
func shareOfWrites[T int | int64](all T) T { return max(1, all/4*3) }

// clientSeed is the seed of the hashes that identify clients.
var clientSeed = maphash.MakeSeed()

// clientOf identifies the client of a request by its principal. Owners differ by their key or
// token, or by their address if the server has no key.
func (l *limiter) clientOf(ctx *fasthttp.RequestCtx, p quota.Principal) uint64 {
	if p != quota.Owner {
		return uint64(p)
	}
	if l.byKey {
		return maphash.String(clientSeed, credential(&ctx.Request.Header))
	}
	return maphash.Comparable(clientSeed, conns.Of(ctx.Conn()).From())
}

// reserve returns an empty reservation for a request of the route. The caller must call its
// Release.
func (l *limiter) reserve(rt *route) reservation {
	return reservation{limiter: l, ctx: context.Background(), writes: rt.needs == permissionWrite, exempt: rt.alwaysServed()}
}

// reservation is the part of a limiter that one request uses: a permit to be served or to wait, and
// memory. A method that fails leaves the reservation valid, so Release always returns exactly what
// was taken. It belongs to the request's goroutine, unless a method says otherwise.
type reservation struct {
	limiter   *limiter
	ctx       context.Context // limits waits for memory
	writes    bool            // the request also counts toward the limits on writes
	exempt    bool            // the request needs no permit, and only its principal's share limits its body
	principal quota.Principal // set by takeShare

	serving bool   // it counts in limiter.calls
	shared  bool   // it counts in the principal's share of these
	waiting bool   // it counts in limiter.waiting instead
	direct  bool   // it also counts in limiter.waiters
	client  uint64 // its key in limiter.waiters

	memory  *quota.Hold // set by takeShare; any goroutine may use it
	decoded int         // the part of it that is for the decoded form of the body
	splits  bool        // takeRecord fails with errSplit if the records exceed wholeBytes
}

// Release returns everything that the request has taken.
func (r *reservation) Release() {
	r.leave()
	if r.memory != nil {
		r.memory.Release()
	}
}

// enter counts the request as being served. That comes before authentication, so the share of the
// principal is a second step.
func (r *reservation) enter() error {
	if r.exempt {
		return nil
	}
	r.serving = true
	calls, writes := r.count(1)
	var err error
	if most := r.limiter.maxCalls; calls > most {
		err = api.Errorf(api.KindOverloaded, "more than %d requests at the same time", most)
	} else if most = shareOfWrites(most); writes > most {
		err = api.Errorf(api.KindOverloaded, "more than %d requests at the same time that write", most)
	}
	if err != nil {
		r.leave()
	}
	return err
}

// count adds n to the number of requests being served and returns the new number. If this request
// writes, it also returns the number of write requests among them.
func (r *reservation) count(n int64) (calls, writes int64) {
	if r.writes {
		writes = r.limiter.writes.Add(n)
	}
	return r.limiter.calls.Add(n), writes
}

// takeShare counts the request in the share of p. It must be called before any memory is taken.
func (r *reservation) takeShare(p quota.Principal) error {
	r.principal, r.memory = p, r.limiter.memory.Hold(p, r.writes)
	return r.share()
}

func (r *reservation) share() error {
	p := r.principal
	if r.exempt {
		return nil
	}
	shares := &r.limiter.shares
	if err := shares.calls.Take(p, 1); err != nil {
		return err
	}
	if r.writes {
		if err := shares.writes.Take(p, 1); err != nil {
			shares.calls.Return(p, 1)
			return err
		}
	}
	r.shared = true
	return nil
}

// wait counts the request as waiting instead of being served, unless it waits already.
func (r *reservation) wait(ctx *fasthttp.RequestCtx) error {
	if r.waiting {
		return nil
	}
	l := r.limiter
	if l.waiting.Add(1) > maxWaiting {
		l.waiting.Add(-1)
		return api.Errorf(api.KindOverloaded, "more than %d requests wait", maxWaiting)
	}
	_, direct := conns.Find[*clientConn](ctx.Conn())
	if direct { // a forwarded request was already counted by the node that forwarded it
		r.client = l.clientOf(ctx, r.principal)
		if err := l.waiters.Add(r.client); err != nil {
			l.waiting.Add(-1)
			return err
		}
	}
	r.leave()
	r.waiting, r.direct = true, direct
	return nil
}

// resume counts a waiting request as being served again.
func (r *reservation) resume() error {
	r.leave()
	if err := r.enter(); err != nil {
		return err
	}
	return r.share()
}

// leave returns the permit to be served or to wait. The memory stays reserved.
func (r *reservation) leave() {
	l := r.limiter
	if r.serving {
		r.count(-1)
	}
	if r.shared {
		l.shares.calls.Return(r.principal, 1)
		if r.writes {
			l.shares.writes.Return(r.principal, 1)
		}
	}
	if r.direct {
		l.waiters.Remove(r.client)
	}
	if r.waiting {
		l.waiting.Add(-1)
	}
	r.serving, r.shared, r.direct, r.waiting = false, false, false, false
}

// budgetIn returns a context in which the engine counts its memory in the reservation.
func (r *reservation) budgetIn(ctx context.Context) context.Context {
	return reqctx.WithResponseBudget(reqctx.WithWorkBudget(ctx, r.memory), r.takeRecord)
}

// takeBody takes n bytes for the body. It waits until other requests have returned enough.
func (r *reservation) takeBody(n int) error {
	if r.exempt {
		return r.memory.TakeFromShare(n)
	}
	return r.memory.Take(r.ctx, n)
}

// takeDecoded takes memory for the decoded form of the body, as far as earlier calls have not taken
// it. See quota.Memory.TakeDecoded.
func (r *reservation) takeDecoded(bodyBytes, decodedBytes int) error {
	return r.limiter.memory.TakeDecoded(bodyBytes, decodedBytes, func(n int) error {
		if n -= r.decoded; n <= 0 {
			return nil
		}
		if err := r.takeBody(n); err != nil {
			return err
		}
		r.decoded += n
		return nil
	})
}

// responseFactor is how much memory a response takes at most, as a multiple of the size of its
// records. The records stay in memory until the whole response is encoded. Numbers take three times
// as much memory when they are written as text. And the buffer is copied while it grows.
const responseFactor = 5

// takeRecord takes memory for encoding a record of the given size. The engine calls it, possibly
// from several goroutines.
func (r *reservation) takeRecord(bytes int) error {
	bytes *= responseFactor
	if r.splits && r.memory.Response()+bytes > responseFactor*wholeBytes {
		return errSplit
	}
	return r.takeResponse(bytes)
}

// takeResponse takes bytes for the response. Any goroutine may call it.
func (r *reservation) takeResponse(bytes int) error { return withAdvice(r.memory.TakeResponse(bytes)) }

// withAdvice adds to the refusal of a response what the client can do.
func withAdvice(err error) error {
	switch api.KindOf(err) {
	case api.KindOverloaded:
		return fmt.Errorf("%w: try again, or request less, such as no vectors and payloads", err)
	case api.KindTooLarge:
		return fmt.Errorf("%w: request less, such as no vectors and payloads", err)
	}
	return err
}

// takeForStream takes bytes for a response that is sent after Release. The caller returns them with
// the function release.
func (r *reservation) takeForStream(bytes int) (release func(), err error) {
	if err := r.takeResponse(bytes); err != nil {
		return nil, err
	}
	m := r.limiter.memory
	m.Overdraw(r.principal, bytes) // in place of the request's bytes
	return func() { m.Return(r.principal, bytes) }, r.takeResponse(-bytes)
}

// cover makes sure that at least so many bytes are reserved for the response. Small responses need
// no reservation; see hold.
func (r *reservation) cover(bytes int) error {
	if bytes <= keptResponseBytes {
		return nil
	}
	if missing := bytes - r.memory.Response(); missing > 0 {
		return r.takeResponse(missing)
	}
	return nil
}

// takeForwarded takes memory for the response of another node, which is in memory twice for a short
// time. If too little memory is left, it fails only if the response is refusable.
func (r *reservation) takeForwarded(bytes int, refusable bool) error {
	bytes *= 2
	if refusable {
		return r.takeResponse(bytes)
	}
	r.memory.OverdrawResponse(bytes)
	return nil
}

// hold counts the memory of an encoded response until the client on c has received it, which is
// after Release. Small responses are not counted, because the number of connections limits them.
func (r *reservation) hold(c net.Conn, bytes int) {
	if bytes <= keptResponseBytes {
		return
	}
	if client, ok := conns.Find[*clientConn](c); ok {
		client.hold(r.limiter.memory, r.principal, bytes)
	}
}

// streamLimit limits how many streamed responses of one kind are sent at the same time.
type streamLimit struct {
	most   int64
	what   string // completes "more than 32 " in errors
	open   atomic.Int64
	shares *quota.Limit
}

// newStreamLimit returns a limit. unit names the responses in the errors of shares.
func newStreamLimit(most int, unit, what string) *streamLimit {
	return &streamLimit{most: int64(most), what: what, shares: quota.New(most, unit)}
}

// acquire counts a response to p until the caller calls release, which it must do exactly once.
func (l *streamLimit) acquire(p quota.Principal) (release func(), err error) {
	if err := l.shares.Take(p, 1); err != nil {
		return nil, err
	}
	release = func() {
		l.shares.Return(p, 1)
		l.open.Add(-1)
	}
	if l.open.Add(1) > l.most {
		release()
		return nil, l.errFull()
	}
	return release, nil
}

func (l *streamLimit) errFull() error {
	return api.Errorf(api.KindOverloaded, "more than %d %s", l.most, l.what)
}
