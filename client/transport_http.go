package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/wire"
)

const (
	// httpRetryEvery is how often an httpTransport checks whether the TCP protocol is on again.
	httpRetryEvery = 2 * time.Second
	// httpPollMax is how long a poll for tasks waits in one request. The transport can only end
	// between such requests, because otherwise nobody would get the tasks in the last response.
	httpPollMax = time.Second
	// httpEndMax is how long requests may take after their transport has ended.
	httpEndMax = 30 * time.Second
)

// httpTransport is a transport over the HTTP API, for servers that have the TCP protocol switched
// off. When the protocol is on again, or when the HTTP API does not respond, the transport drains:
// it starts no more requests, delivers the responses to the running ones, and ends.
type httpTransport struct {
	api       *Client
	tasks     tasks // for the tasks of the client's team
	tcpIsBack func(context.Context) bool

	ctx       context.Context // of all requests
	cancel    context.CancelFunc
	responses chan func() // each calls a function done; run receives them
	closed    chan struct{}
	closeOnce sync.Once
	heard     atomic.Uint64 // counts the responses

	mu                      sync.Mutex // guards the fields below
	draining                bool
	running                 sync.WaitGroup // requests, except pings
	submits, calls, upserts lane
}

// lane keeps the requests of one kind in order.
type lane struct {
	last chan struct{} // closed when the latest request has ended; nil: there was none
}

// dialHTTP returns a transport to the HTTP API of a server. off is the server's refusal, which
// names the port.
func (c *TCP) dialHTTP(ctx context.Context, address string, off error) (transport, error) {
	ctx, cancel := context.WithTimeout(ctx, tcpDialTimeout)
	defer cancel()
	t := &httpTransport{responses: make(chan func()), closed: make(chan struct{})}
	if err := t.open(ctx, c, address, off); err != nil {
		// This is not a refusal, so the client dials again.
		return nil, fmt.Errorf("%s, which does not answer (TCPOptions.HTTP can name another URL): %w", off.Error(), err)
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.tcpIsBack = func(ctx context.Context) bool {
		frames, _, err := dialFrames(ctx, address, &c.options, nil)
		if err == nil {
			frames.close()
		}
		return err == nil
	}
	return t, nil
}

// open creates the HTTP clients, and checks that the server answers.
func (t *httpTransport) open(ctx context.Context, c *TCP, address string, off error) (err error) {
	var refusal *Error
	host, _, err := net.SplitHostPort(address)
	if err != nil || !errors.As(off, &refusal) {
		return cmp.Or(err, off)
	}
	scheme, o := "http://", Options{APIKey: c.options.APIKey, Attempts: 1} // the TCP client repeats the requests
	if c.options.TLS != nil {
		scheme = "https://"
		secure := newHTTPTransport()
		secure.TLSClientConfig, secure.MaxIdleConnsPerHost = c.options.TLS.Clone(), tcpFramesMax
		o.HTTPClient = &http.Client{Transport: secure}
	}
	base := scheme + net.JoinHostPort(host, strconv.Itoa(refusal.httpPort))
	if len(c.options.HTTP) > 0 {
		base = strings.TrimRight(c.options.HTTP[c.current], "/")
	}
	if t.api, err = New(base, o); err != nil {
		return err
	}
	t.api.outlastsSilence = true // a ping takes another connection, so it does not find a dead one
	t.tasks.Client = t.api
	if c.options.Team != "" {
		t.tasks.Client = t.api.Team(c.options.Team)
	}
	return t.probe(ctx)
}

func (t *httpTransport) probe(ctx context.Context) error {
	return t.api.Do(ctx, http.MethodGet, "/livez", nil, nil)
}

func (t *httpTransport) run() {
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	go func() {
		for service.Sleep(ctx, httpRetryEvery) == nil {
			if t.tcpIsBack(ctx) {
				t.drain()
				return
			}
		}
	}()
	for {
		select {
		case deliver := <-t.responses:
			t.heard.Add(1)
			deliver()
		case <-t.closed:
			return
		}
	}
}

// close lets the running requests finish, as a server does with the frames that it has read.
func (t *httpTransport) close() {
	t.drain()
	t.closeOnce.Do(func() { close(t.closed); time.AfterFunc(httpEndMax, t.cancel) })
}

// drain closes the transport as soon as no request runs.
func (t *httpTransport) drain() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.draining {
		return
	}
	t.draining = true
	go func() {
		t.running.Wait()
		t.close()
		t.cancel()
	}()
}

func (t *httpTransport) isDraining() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.draining
}

func (t *httpTransport) lifeSigns() uint64 { return t.heard.Load() }

func (*httpTransport) pingTimeout() time.Duration { return tcpQuietAfter }

// start runs a request in a new goroutine, after the earlier ones of its lane. l may be nil.
func (t *httpTransport) start(l *lane, request func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.draining {
		return
	}
	var before chan struct{}
	ended := make(chan struct{})
	if l != nil {
		before, l.last = l.last, ended
	}
	t.running.Go(func() {
		defer close(ended)
		if before != nil {
			<-before
			if t.isDraining() { // perhaps because the request before this one got no response
				return
			}
		}
		request()
	})
}

// respond passes the result of a request to done, and reports whether it has done so. If the server
// has not responded, the transport drains instead.
func respond[R any](t *httpTransport, done func(R, error), result R, err error) (delivered bool) {
	if broken(err) {
		t.drain()
		return false
	}
	select {
	case t.responses <- func() { done(result, withStatus(err)) }:
		return true
	case <-t.closed:
		return false
	}
}

// broken reports whether a request failed because the server did not answer.
func broken(err error) bool {
	return errors.As(err, new(*url.Error)) || errors.As(err, new(net.Error)) ||
		errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, errHangs)
}

// withStatus returns an *Error with a status, as the TCP protocol would, or nil for nil. Over HTTP,
// the error of one of several items has no status. It gets the status in its http_status.
func withStatus(err error) error {
	if err == nil {
		return nil
	}
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return refusalOf(wire.ErrorOf(err))
	}
	if e.Status != 0 {
		return e
	}
	e.kind = wire.KindName(api.KindOf(e)) // which the status must not change
	e.Status = cmp.Or(e.partStatus, http.StatusBadRequest)
	return e
}

// together sends several items in one request. The HTTP API refuses a whole request because of one
// invalid item. The items are then sent one by one, so that the others take effect, as over TCP.
func together[T, R any](items []T, send func([]T) ([]R, error), refused func(error) R) (results []R, err error) {
	if len(items) == 0 {
		return nil, nil
	}
	results, err = send(items)
	switch StatusOf(err) {
	case http.StatusBadRequest, http.StatusConflict, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity:
	default:
		return results, err
	}
	if len(items) == 1 {
		return []R{refused(err)}, nil
	}
	if mayHaveEffect(err) { // later refusals would hide that
		return nil, err
	}

	results = nil
	for i := range items {
		one, err := together(items[i:i+1], send, refused)
		if err != nil {
			return nil, afterLoss(err, i > 0)
		}
		results = append(results, one...)
	}
	return results, nil
}

func (t *httpTransport) submit(queue string, tasks []wire.NewTask, done func([]api.Submitted, error)) {
	t.start(&t.submits, func() {
		results, err := t.submitAll(queue, tasks)
		respond(t, done, results, err)
	})
}

func (t *httpTransport) submitAll(queue string, messages []wire.NewTask) ([]api.Submitted, error) {
	results := make([]api.Submitted, len(messages))
	var tasks []api.NewTask
	var at []int
	for i := range messages {
		task, err := messages[i].NewTask()
		results[i].Err = withStatus(err)
		if err == nil {
			tasks, at = append(tasks, task), append(at, i)
		}
	}
	sent, err := together(tasks,
		func(tasks []api.NewTask) ([]api.Submitted, error) {
			results, _, err := t.tasks.submit(t.ctx, queue, tasks, math.MaxInt) // the batcher has limited their size
			return results, err
		},
		func(err error) api.Submitted { return api.Submitted{Err: err} })
	for i, result := range sent {
		result.Err = withStatus(result.Err)
		results[at[i]] = result
	}
	return results, err
}

func (t *httpTransport) call(heartbeats bool, calls []wire.Call, done func([]api.CallOutcome, error)) {
	t.start(&t.calls, func() {
		outcomes, err := t.callAll(heartbeats, calls)
		respond(t, done, outcomes, err)
	})
}

// callAll makes calls. HTTP has requests with several completions or heartbeats. Each other call
// needs a request of its own.
func (t *httpTransport) callAll(heartbeats bool, messages []wire.Call) ([]api.CallOutcome, error) {
	outcomes, left := make([]api.CallOutcome, len(messages)), wire.FullBudget()
	var calls []api.TaskCall // completions or heartbeats
	var at []int
	for i := range messages {
		call, err := messages[i].TaskCall(&left)
		if err == nil && (call.Kind == api.CallComplete || call.Kind == api.CallHeartbeat) {
			calls, at = append(calls, call), append(at, i)
			continue
		}
		if err == nil {
			outcomes[i], err = t.tasks.callOne(t.ctx, call)
		}
		if broken(err) {
			return nil, err
		}
		outcomes[i].Err = withStatus(cmp.Or(outcomes[i].Err, err))
	}
	sent, err := together(calls,
		func(calls []api.TaskCall) ([]api.CallOutcome, error) { return t.tasks.callAll(t.ctx, calls) },
		func(err error) api.CallOutcome { return api.CallOutcome{Err: err} })
	for i, outcome := range sent {
		outcome.Err = withStatus(outcome.Err)
		outcomes[at[i]] = outcome
	}
	return outcomes, afterLoss(err, len(calls) < len(messages)) // an error drops the other outcomes
}

// lease may respond before the wait is over. TCP.Lease then asks again.
func (t *httpTransport) lease(r api.LeaseRequest, done func([]api.Task, error)) {
	if r.Confirm {
		r.WaitMS = min(r.WaitMS, httpPollMax.Milliseconds())
	}
	t.start(nil, func() {
		tasks, err := t.tasks.lease(t.ctx, r)
		if !respond(t, done, tasks, err) {
			t.release(tasks)
		}
	})
}

// release puts leased tasks back into their queues.
func (t *httpTransport) release(tasks []api.Task) {
	if len(tasks) == 0 {
		return
	}
	calls := make([]api.TaskCall, len(tasks))
	for i := range tasks {
		calls[i] = api.TaskCall{Kind: api.CallRelease, ID: tasks[i].ID, LeaseID: tasks[i].LeaseID}
	}
	_, _ = t.tasks.callAll(t.ctx, calls) // after an error, the leases expire
}

func (t *httpTransport) upsert(m *wire.Upsert, done func(api.UpdateResult, error)) {
	// The message shares memory with the caller, who may give up and reuse it before the request is
	// sent.
	encoded, err := m.MarshalMsg(nil)
	t.start(&t.upserts, func() {
		var result api.UpdateResult
		var op api.Operation
		var m wire.Upsert
		if err == nil {
			_, err = m.UnmarshalMsg(encoded)
		}
		if err == nil {
			op, err = m.Operation()
		}
		if err == nil {
			result, err = t.api.upsert(t.ctx, m.Collection, op.Points, api.WriteOptions{IdempotencyKey: m.IdempotencyKey})
		}
		respond(t, done, result, err)
	})
}

func (t *httpTransport) search(m *wire.Search, done func([]api.Hit, error)) {
	t.start(nil, func() {
		var hits []api.Hit
		q, err := m.Query()
		if err == nil {
			hits, err = t.api.Points().Search(t.ctx, m.Collection, q)
		}
		respond(t, done, hits, err)
	})
}

// ping also works while the transport drains, because it shows that the server lives.
func (t *httpTransport) ping(done func(struct{}, error)) {
	go func() { respond(t, done, struct{}{}, t.probe(t.ctx)) }()
}
