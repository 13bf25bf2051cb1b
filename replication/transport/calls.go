package transport

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

const (
	// smallBodyBytes is the longest body that goes over the connection for small requests. It fits
	// in a single frame.
	smallBodyBytes = chunkBytes
	// peersMax is how many nodes a transport may have connections to.
	peersMax = 1024
	// dialTimeout is how long it may take to make a connection, from the first packet to the response
	// to the hello message.
	dialTimeout = 3 * time.Second
	// redialMin and redialMax are the shortest and the longest backoff after a failed dial. So after a
	// node comes back, calls reach it within redialMax.
	redialMin = 10 * time.Millisecond
	redialMax = 100 * time.Millisecond
	// attempts is how many connections a call tries if each breaks before any part of the call is
	// queued.
	attempts = 3
)

// Call sends body to the handler of a method on the node at address, and returns the handler's
// reply. The caller owns the reply. Call does not read body after it has returned. The handler gets
// the deadline of ctx, and its context ends when ctx ends. Without a deadline, Call waits until the
// handler has answered, or until the connection is found to be broken, which takes 3 seconds.
//
// Errors, by errors.Is:
//
//   - ErrUnreachable: the call certainly had no effect. Its kind says why. KindOverloaded: the node
//     cannot be reached now or has too much to do (try again after RetryAfter). KindTimeout: ctx
//     ended. KindTooLarge: the body is longer than Options.BodyBytes. KindClosed: one of the nodes
//     is shutting down. KindUnsupported: the node has no such method. KindConflict: the node
//     belongs to another cluster.
//   - ErrUnknown: the call may have had its effect, or may still have it. Its kind is KindTimeout.
//   - Neither: the handler's response, a *api.Error.
//
// Call may be called from any goroutine, many at once.
func (t *Transport) Call(ctx context.Context, address string, method byte, body []byte) ([]byte, error) {
	start := time.Now()
	reply, err := t.call(ctx, address, method, body)
	t.metrics.called(err, time.Since(start))
	return reply, err
}

func (t *Transport) call(ctx context.Context, address string, method byte, body []byte) ([]byte, error) {
	if len(body) > t.o.BodyBytes {
		return nil, unreachable(address,
			api.Errorf(api.KindTooLarge, "body of %d bytes, at most %d can be sent", len(body), t.o.BodyBytes))
	}
	if err := ctx.Err(); err != nil {
		return nil, unreachable(address, err)
	}
	l, err := t.lane(address, len(body) > smallBodyBytes)
	if err != nil {
		return nil, unreachable(address, err)
	}
	deadline, _ := ctx.Deadline()
	for range attempts {
		conn, err := l.connection(ctx)
		if err != nil {
			return nil, unreachable(address, err)
		}
		w, err := conn.start(method, deadline, body)
		if err != nil {
			return nil, unreachable(address, err)
		}
		if w != nil {
			return conn.wait(ctx, w)
		}
	}
	return nil, unreachable(address, fmt.Errorf("%d connections broke at once", attempts))
}

// way leads to the node at address. On a detour, via is the address of the third node.
type way struct{ address, via string }

// peer has the connections on one way to another node.
type peer struct{ small, large lane }

// lane manages one connection to a node. All small calls to the node share one lane, and all large
// calls share the other.
type lane struct {
	t *Transport
	way
	kind byte

	mu       sync.Mutex  // guards the fields below
	conn     *clientConn // the latest one; nil: there was none yet
	dialling *dialling   // nil: no dial is in progress
	failures int         // failed dials in a row
	next     time.Time   // earliest time of the next dial
}

// dialling is a dial in progress, which callers wait for.
type dialling struct {
	done chan struct{} // closed when the dial has ended and the fields below are set
	conn *clientConn
	err  error
}

// lane returns the lane for calls to address.
func (t *Transport) lane(address string, large bool) (*lane, error) {
	w := way{address, t.links.routeTo(nodeAt(address)).via}

	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil, errClosed
	}
	p := t.peers[w]
	if p == nil {
		if len(t.peers) >= peersMax {
			t.forgetPeers()
		}
		if len(t.peers) >= peersMax {
			return nil, overloaded("there are connections to %d other nodes already", len(t.peers))
		}
		p = &peer{lane{t: t, way: w, kind: kindSmall}, lane{t: t, way: w, kind: kindLarge}}
		t.peers[w] = p
	}
	if large {
		return &p.large, nil
	}
	return &p.small, nil
}

// forgetPeers drops nodes without a connection. If a call has just got the lane of such a node, it
// makes a connection that no other call will use. The caller holds t.mu.
func (t *Transport) forgetPeers() {
	for w, p := range t.peers {
		if p.small.unused() && p.large.unused() {
			delete(t.peers, w)
		}
	}
}

func (l *lane) unused() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.dialling == nil && !l.conn.usable()
}

func (c *clientConn) usable() bool {
	if c == nil {
		return false
	}
	select {
	case <-c.broken:
		return false
	default:
		return true
	}
}

// connection returns a usable connection, which may still break at any time. If there is none, it
// dials. All callers that arrive during the dial wait for it.
func (l *lane) connection(ctx context.Context) (*clientConn, error) {
	l.mu.Lock()
	if l.conn.usable() {
		defer l.mu.Unlock()
		return l.conn, nil
	}
	d, backoff := l.dialling, time.Until(l.next)
	first := d == nil
	if first {
		d = &dialling{done: make(chan struct{})}
		l.dialling = d
	}
	l.mu.Unlock()
	if first && !l.t.start(func() { l.dial(d, backoff) }) {
		d.err = errClosed
		close(d.done) // l.dialling stays set, but after Close nothing dials
	}
	select {
	case <-d.done:
		return d.conn, d.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// dial makes a connection after a backoff, wakes the callers that wait for it, and serves it until
// it ends.
func (l *lane) dial(d *dialling, backoff time.Duration) {
	d.conn, d.err = l.dialAfter(backoff)
	l.mu.Lock()
	l.dialling = nil
	if d.err == nil {
		l.conn, l.failures = d.conn, 0
	} else {
		l.next = time.Now().Add(min(redialMin<<l.failures, redialMax))
		l.failures = min(l.failures+1, 8) // enough for the backoff to reach redialMax
	}
	l.mu.Unlock()
	close(d.done)
	if d.err == nil {
		d.conn.serve()
		l.t.remove(d.conn)
	}
}

func (l *lane) dialAfter(backoff time.Duration) (*clientConn, error) {
	if backoff > 0 && service.Sleep(l.t.ctx, backoff) != nil {
		return nil, errClosed
	}
	ctx, cancel := context.WithTimeout(l.t.ctx, dialTimeout)
	defer cancel()

	r := l.t.links.routeTo(nodeAt(l.address))
	r.via = l.via // the route may have changed since the call began
	conn, err := l.t.dialRoute(ctx, r, l.address, hello{kind: l.kind})
	if err != nil {
		var refusal *api.Error
		switch {
		case l.t.ctx.Err() != nil:
			return nil, errClosed
		case errors.As(err, &refusal):
			return nil, err
		}
		// Do not return a timeout, whatever the error is: the caller may still have plenty of time.
		return nil, overloadedBy(err)
	}
	c := newClientConn(l.t, conn, l.address)
	if !l.t.add(c) {
		_ = conn.Close() // nothing has been written
		return nil, errClosed
	}
	return c, nil
}

// overloadedBy turns a network error into one that invites a retry.
func overloadedBy(err error) error {
	return &api.Error{Kind: api.KindOverloaded, Text: err.Error(), RetryAfter: redialMax}
}
