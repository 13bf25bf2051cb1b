package client

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/service"
)

// This file notices dead HTTP connections. When a host vanishes, they stay open and silent. The
// client has three means:
//
//   - The kernel probes each connection. That works for all requests, but only up to a proxy.
//   - With several addresses, the client asks the server on another connection whether it is alive.
//     Behind one address that proves nothing, because another node may answer.
//   - A request that is safe to repeat gets a few seconds at first, and more with each attempt.

const (
	dialTimeout = 4 * time.Second

	// patienceMin is how long a healthy server may take for a small request. A lease of 10 seconds
	// outlasts it, if the agent renews the lease after a third of its time.
	patienceMin = 4 * time.Second
	// patienceLearnedMax limits the patience that a client has learned from a slow response.
	patienceLearnedMax = 30 * time.Second
	// patienceGrowth multiplies the patience after each attempt that has used it up. So a request
	// that takes the server's usual limit of 30 seconds is sent three times.
	patienceGrowth = 3
	// silencesMax is the number of such attempts after which a request may take any time.
	silencesMax = 4

	// A large request also gets the time that a slow link needs, or a model for its texts.
	linkBytesPerSecond  = 128 << 10
	modelBytesPerSecond = 4 << 10
	transferMax         = 30 * time.Second

	// pollMax is how long one request waits for an event. It is short, because only a missing response
	// shows that a connection through a proxy is dead.
	pollMax = 5 * time.Second
	// backgroundWait is how long a server waits for work in the background, such as a new index.
	backgroundWait = 30 * time.Second
)

// errSilent is the error of an attempt whose response is late. The server may only be slow.
var errSilent = errors.New("the server has not answered in time")

// newHTTPTransport returns a transport that soon notices when the other host has vanished.
func newHTTPTransport() *http.Transport {
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.DialContext = (&net.Dialer{Timeout: dialTimeout, KeepAliveConfig: conns.QuickKeepAlive}).DialContext
	t.HTTP2 = &http.HTTP2Config{SendPingTimeout: hangsAfter, PingTimeout: patienceMin}
	return t
}

// patience returns how late the response to an attempt may be, or 0 for no limit. silences is the
// number of earlier attempts that have ended with errSilent. The last attempt has no limit, so a
// slow request still succeeds. Without Options.Attempts, a late attempt is never the last one.
func (c *Client) patience(r *request, attempt, silences int) time.Duration {
	// A model is slow and may cost money, and the check of the server needs no second request.
	hasBetterMeans := r.mayUseModel() && len(c.servers.list) > 1
	isLast := c.attempts > 0 && attempt >= c.attempts && !c.outlastsSilence
	if r.once || r.patient || hasBetterMeans || isLast || silences >= silencesMax {
		return 0
	}

	// An overloaded server must not get each request twice.
	patience := max(patienceMin, min(2*time.Duration(c.lateness.Load()), patienceLearnedMax))
	for range silences {
		patience *= patienceGrowth
	}
	return patience
}

// mayOvertake reports whether the client may repeat a write, and go on, while the first attempt can
// still take effect. A key prevents that, but the routes of Do may ignore it.
func (c *Client) mayOvertake(r *request) bool {
	repeats := r.mutating && !r.once && r.stream == nil && (c.attempts != 1 || c.outlastsSilence)
	if r.patient {
		return repeats && len(c.servers.list) > 1
	}
	return repeats && r.key == ""
}

func (r *request) mayUseModel() bool { return strings.HasPrefix(r.path, "/collections/") }

// expected returns how long the request may take because of its wait and its size.
func (r *request) expected() time.Duration {
	bytesPerSecond := int64(linkBytesPerSecond)
	if r.mayUseModel() {
		bytesPerSecond = modelBytesPerSecond
	}

	size := int64(len(r.body))
	work := min(transferTime(size, bytesPerSecond), transferMax)
	return r.wait + max(work, transferTime(size, linkBytesPerSecond))
}

func transferTime(bytes, bytesPerSecond int64) time.Duration {
	return time.Duration(bytes) * time.Second / time.Duration(bytesPerSecond)
}

// whileAlive calls exchange, which sends r to a server. If the server hangs or the watchdog
// strikes, the context of exchange ends, and the error is errHangs or errSilent. It gives each
// error the effect of the attempt.
func (c *Client) whileAlive(ctx context.Context, with *node, r *request,
	exchange func(context.Context, *watchdog) error) error {

	watched, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)

	var conn atomic.Pointer[net.Conn]
	var used connections
	trace := &httptrace.ClientTrace{
		GetConn: func(string) { used.asked.Store(true) },
		GotConn: func(got httptrace.GotConnInfo) {
			used.got.Add(1)
			conn.Store(&got.Conn)
		}}
	checks := time.AfterFunc(hangsAfter, func() {
		for !c.hangs(watched, with, conn.Load()) {
			if service.Sleep(watched, hangsAfter) != nil {
				return
			}
		}
		giveUp(errHangs)
	})
	defer checks.Stop()

	silence := &watchdog{giveUp: giveUp}
	defer silence.stop()
	err := exchange(httptrace.WithClientTrace(watched, trace), silence)
	if err != nil && ctx.Err() == nil && watched.Err() != nil {
		err = context.Cause(watched)
	}
	return used.judge(r, err)
}

// hangs reports whether a request waits in vain. conn is its connection, or nil if it has none yet.
func (c *Client) hangs(ctx context.Context, s *node, conn *net.Conn) bool {
	if conn != nil && conns.Dead(*conn) {
		_ = (*conn).Close() // with HTTP/2, further requests would use it
		return true
	}
	return len(c.servers.list) > 1 && c.lives(ctx, s) != nil
}

// watchdog ends an attempt with errSilent. Only the attempt's goroutine may use it.
type watchdog struct {
	giveUp context.CancelCauseFunc
	timer  *time.Timer // nil: it was never started
}

// start makes the watchdog strike after d, unless start or stop is called before.
func (w *watchdog) start(d time.Duration) {
	if w.timer == nil {
		w.timer = time.AfterFunc(d, func() { w.giveUp(errSilent) })
		return
	}
	w.timer.Reset(d)
}

func (w *watchdog) stop() {
	if w.timer != nil {
		w.timer.Stop()
	}
}

// reader returns a body on which the watchdog strikes if one read takes longer than limit.
func (w *watchdog) reader(body io.ReadCloser, limit time.Duration) io.ReadCloser {
	return watchedBody{body, w, limit}
}

type watchedBody struct {
	io.ReadCloser
	watchdog *watchdog
	limit    time.Duration
}

func (b watchedBody) Read(p []byte) (int, error) {
	b.watchdog.start(b.limit)
	defer b.watchdog.stop()
	return b.ReadCloser.Read(p)
}
