package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

const (
	// overloadRetry is how long a refused caller is told to wait.
	overloadRetry = 100 * time.Millisecond
	// closeTimeout is how long Close waits for the other side to read the last replies.
	closeTimeout = time.Second
)

// errClosed is the error of all calls after Close.
var errClosed = api.Errorf(api.KindClosed, "the node is shutting down")

func overloaded(format string, args ...any) error {
	return &api.Error{Kind: api.KindOverloaded, Text: fmt.Sprintf(format, args...), RetryAfter: overloadRetry}
}

// Handler answers a call. The handler owns the body, and the transport owns the reply once it is
// returned.
//
// The context ends at the caller's deadline, when the caller stops waiting or cannot be reached,
// and when the transport closes. The handler may then return the context's error.
//
// The second parameter is the address that the caller advertises. The caller is certainly a member
// of the cluster, but nothing proves which one.
//
// The caller gets the error's kind, code, RetryAfter and text (up to 8 KiB).
type Handler func(ctx context.Context, from string, body []byte) ([]byte, error)

// method is a Handler with its own limits. The methods do not share one limit, because a handler
// may call another node, which then calls a different method on this node. With a shared limit,
// waiting handlers could take all permits, and the calls that they wait for would never run.
type method struct {
	handler  Handler
	permits  chan struct{} // has an element for each running handler
	admitted atomic.Int64  // calls that run, wait for a permit, or are still arriving
	max      int64         // Invariant: admitted <= max
}

func (m *method) admit() bool {
	if m.admitted.Add(1) > m.max {
		m.admitted.Add(-1)
		return false
	}
	return true
}

// budget limits the total size of the requests that are arriving, waiting or being handled.
type budget struct {
	used atomic.Int64
	max  int64 // Invariant: used <= max
}

func (b *budget) reserve(n int) bool {
	if b.used.Add(int64(n)) > b.max {
		b.used.Add(int64(-n))
		return false
	}
	return true
}

// serverConn is the answering side of a connection.
type serverConn struct {
	sender
	t        *Transport
	from     string
	budget   *budget
	ctx      context.Context // parent of all handlers' contexts
	cancel   context.CancelCauseFunc
	handlers sync.WaitGroup

	// Guarded by sender.mu:
	incoming map[uint64]*incoming // by ID: calls without a response yet
	closing  bool                 // no call is accepted and no handler is started any more
}

// incoming is a call that is arriving or being handled.
type incoming struct {
	id       uint64
	method   *method
	body     []byte
	length   int // of the whole body
	complete bool
	ctx      context.Context
	cancel   context.CancelFunc
}

func newServerConn(t *Transport, conn net.Conn, h hello) *serverConn {
	c := &serverConn{t: t, from: h.from, budget: &t.budgets[h.kind-kindSmall], incoming: map[uint64]*incoming{}}
	c.init(conn)
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	return c
}

// serve serves the connection until it ends.
func (c *serverConn) serve() {
	written := make(chan struct{})
	go func() {
		defer close(written)
		if err := c.run(c.tick); err != nil {
			c.fail(fmt.Errorf("write: %w", err))
		}
	}()
	err := c.read()
	c.stopAccepting(err)
	c.fail(err)
	<-written
	c.handlers.Wait()
	c.mu.Lock()
	left := c.incoming // calls that never arrived completely
	c.incoming = nil
	c.mu.Unlock()
	for _, in := range left {
		c.release(in)
	}
	c.t.o.Logger.Debug("connection from a node ended", "node", c.from, "error", err)
}

// tick shows the caller that the connection works.
func (c *serverConn) tick() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.queued() == 0 {
		c.push(&message{kind: framePong})
	}
}

// stopAccepting refuses further calls and cancels the present ones.
func (c *serverConn) stopAccepting(cause error) {
	c.mu.Lock()
	c.closing = true
	c.mu.Unlock()
	c.cancel(cause)
}

// shut ends the connection. It cancels the handlers, waits until their responses are written, and
// then waits for the other side to close.
func (c *serverConn) shut() {
	c.stopAccepting(errClosed)
	c.handlers.Wait()
	c.finish()
	timeout := time.NewTimer(closeTimeout)
	defer timeout.Stop()
	select {
	case <-c.broken:
	case <-timeout.C:
		c.fail(errClosed)
	}
}

// read reads requests until the connection ends, and returns the reason.
func (c *serverConn) read() error {
	frames := newFrames(timeoutReader{c.conn, stallTimeout})
	for {
		f, err := frames.next()
		if err != nil {
			return fmt.Errorf("read: %w", err)
		}
		if err := c.receive(f); err != nil {
			return fmt.Errorf("read: %w", err)
		}
	}
}

// receive handles a frame from the other side. An error ends the connection.
func (c *serverConn) receive(f frame) error {
	switch f.kind {
	case frameRequest:
		return c.begin(f)
	case frameChunk:
		c.mu.Lock()
		in := c.incoming[f.id]
		c.mu.Unlock()
		if in == nil {
			return nil // it was refused or cancelled
		}
		if in.complete {
			return fmt.Errorf("a chunk after the whole of call %d", f.id)
		}
		var err error
		if in.body, err = grow(in.body, in.length, f); err != nil {
			return err
		}
		if !f.more {
			c.dispatch(in)
		}
		return nil
	case frameCancel:
		c.mu.Lock()
		in := c.incoming[f.id]
		if in != nil && !in.complete {
			delete(c.incoming, f.id)
		}
		c.mu.Unlock()
		if in == nil {
			return nil // it was answered
		}
		in.cancel()
		if !in.complete {
			c.release(in)
		}
		return nil
	case framePing:
		return nil
	}
	return fmt.Errorf("a frame of type %d from the side that calls", f.kind)
}

// begin handles the first frame of a request.
func (c *serverConn) begin(f frame) error {
	r, err := parseRequest(f)
	if err != nil {
		return err
	}
	m := c.t.methods[r.method]
	switch {
	case m == nil:
		return c.refuse(f.id, api.Errorf(api.KindUnsupported, "method %d is not known here", r.method))
	case r.length > c.t.o.BodyBytes:
		return c.refuse(f.id, api.Errorf(api.KindTooLarge, "body of %d bytes, at most %d are accepted",
			r.length, c.t.o.BodyBytes))
	case !m.admit():
		return c.refuse(f.id, overloaded("%d calls of method %d are here already", m.max, r.method))
	case !c.budget.reserve(r.length):
		m.admitted.Add(-1)
		return c.refuse(f.id, overloaded("bodies of %d bytes are here already", c.budget.used.Load()))
	}
	in := &incoming{id: f.id, method: m, length: r.length}
	in.body = append(make([]byte, 0, min(r.length, growBytes)), r.begin...)
	if r.timeout > 0 {
		in.ctx, in.cancel = context.WithTimeout(c.ctx, r.timeout)
	} else {
		in.ctx, in.cancel = context.WithCancel(c.ctx)
	}
	c.mu.Lock()
	closing, twice := c.closing, c.incoming[f.id] != nil
	if !closing && !twice {
		c.incoming[f.id] = in
	}
	c.mu.Unlock()
	switch {
	case twice:
		c.release(in)
		return fmt.Errorf("two calls with id %d", f.id)
	case closing:
		c.release(in)
		return c.refuse(f.id, errClosed)
	}
	if !f.more {
		c.dispatch(in)
	}
	return nil
}

// dispatch starts the handler of a call that has arrived completely.
func (c *serverConn) dispatch(in *incoming) {
	in.complete = true
	c.mu.Lock()
	closing := c.closing
	if !closing {
		c.handlers.Go(func() { c.handle(in) })
	}
	c.mu.Unlock()
	if closing {
		// Do not wait for room in the queue, because the connection is about to end. If the refusal
		// does not fit, the call gets no response.
		_ = c.refuse(in.id, errClosed)
		c.forget(in)
	}
}

// handle runs a call and queues its response.
func (c *serverConn) handle(in *incoming) {
	kind, body := c.respond(in)
	c.t.metrics.handled[kind].Inc()
	c.postWhenRoom(&message{kind: kind, id: in.id, body: body})
	c.forget(in)
}

// respond waits until there is room in method.permits, and runs the handler. It returns the type
// and the body of the response.
func (c *serverConn) respond(in *incoming) (kind byte, body []byte) {
	if in.ctx.Err() == nil { // otherwise select might still run the handler
		select {
		case in.method.permits <- struct{}{}:
			return c.runHandler(in)
		case <-in.ctx.Done():
		}
	}
	return frameRefused, appendError(nil, fmt.Errorf("it was cancelled while it waited: %w", context.Cause(in.ctx)))
}

// runHandler runs the handler of a call that has an element in method.permits, and removes the
// element. If the handler panics, only its caller notices: the outcome of the call is then unknown.
func (c *serverConn) runHandler(in *incoming) (kind byte, body []byte) {
	defer func() { <-in.method.permits }()
	c.t.metrics.running.Inc()
	defer c.t.metrics.running.Dec()

	var reply []byte
	var err error
	panicked := service.Try(c.t.o.Logger, func() error {
		reply, err = in.method.handler(in.ctx, c.from, in.body)
		return nil
	})
	if panicked != nil {
		return frameLost, appendError(nil, panicked)
	}
	ended := in.ctx.Err() != nil && (errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded))
	switch {
	case ended:
		return frameLost, appendError(nil, fmt.Errorf("it was cancelled: %w", context.Cause(in.ctx)))
	case err != nil:
		return frameFailed, appendError(nil, err)
	case len(reply) > c.t.o.BodyBytes:
		return frameLost, appendError(nil, api.Errorf(api.KindTooLarge,
			"reply of %d bytes, at most %d can be sent", len(reply), c.t.o.BodyBytes))
	}
	return frameReply, reply
}

// forget removes a call that was answered and frees what it holds.
func (c *serverConn) forget(in *incoming) {
	c.mu.Lock()
	delete(c.incoming, in.id)
	c.mu.Unlock()
	c.release(in)
}

// release frees what a call holds. It is called once, when the call is not in the map incoming.
func (c *serverConn) release(in *incoming) {
	in.cancel()
	c.budget.used.Add(int64(-in.length))
	in.method.admitted.Add(-1)
}

// refuse answers a call that will not be handled.
func (c *serverConn) refuse(id uint64, err error) error {
	c.t.metrics.handled[frameRefused].Inc()
	return c.post(&message{kind: frameRefused, id: id, body: appendError(nil, err)})
}
