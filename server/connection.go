package server

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/quota"
)

// This file notices when the client of a request leaves, and lets clients receive their whole
// responses.

// If the server closes a connection while the client is still sending, the client loses the
// response: the kernel replies to the client's bytes with a reset, which overtakes the response. So
// if a body is unread, the server first closes only its sending side, then reads and discards for a
// while.
const (
	lingerTimeout = time.Second
	lingerBytes   = 64 << 20
)

// unusedGrace is how long a connection may wait with its first request once the server shuts down.
// Node's fetch opens connections in reserve, and fasthttp would wait five seconds for each.
const unusedGrace = 100 * time.Millisecond

// clientListener accepts connections of type *clientConn.
type clientListener struct {
	net.Listener
	serving context.Context // ends when the server shuts down
}

// Accept implements net.Listener.
func (l *clientListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	client := &clientConn{Conn: conns.Stamp(c)}
	client.closeIfUnused(l.serving)
	return client, nil
}

// clientConn is the connection of a client. TLS, if any, runs on top of it. Only one goroutine
// reads from it at a time: the one that serves the connection or, while a request waits, the one of
// the method watch.
type clientConn struct {
	net.Conn
	linger  atomic.Bool // set immediately before Close
	ahead   []byte      // bytes that the method watch has read; the next Read returns them
	used    atomic.Bool // a Read has returned
	unwatch func() bool // ends closeIfUnused; nil: it was not called

	held      int           // bytes of the response being written; see hold
	memory    *quota.Memory // to which the held bytes are returned
	principal quota.Principal
}

// NetConn returns the underlying connection.
func (c *clientConn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *clientConn) Read(p []byte) (int, error) {
	if len(c.ahead) == 0 {
		n, err := c.Conn.Read(p)
		c.used.Store(true)
		return n, err
	}
	n := copy(p, c.ahead)
	c.ahead = c.ahead[n:]
	return n, nil
}

// closeIfUnused closes the connection soon after serving has ended, unless the client has sent
// something.
func (c *clientConn) closeIfUnused(serving context.Context) {
	c.unwatch = context.AfterFunc(serving, func() {
		if c.used.Load() {
			return
		}
		time.AfterFunc(unusedGrace, func() {
			if !c.used.Load() {
				_ = c.Conn.Close() // fails only if it is closed
			}
		})
	})
}

// arrivalDelay returns how long the current request on c had been on this machine at the given
// time, or 0 if that is unknown. c is a *clientConn, or a TLS connection on top of one.
func arrivalDelay(c net.Conn, now time.Time) time.Duration {
	timed, ok := conns.Find[*conns.StampedConn](c)
	if !ok {
		return 0
	}
	return max(0, now.Sub(timed.Last()))
}

// aheadBytes limits how much the method watch reads. If a client sends more while its request
// waits, the server does not notice when the client disconnects.
const aheadBytes = 4 << 10

// watch calls the function gone if the client closes the connection while its request waits, or if
// its host vanishes. It begins to check after the time "after", and ends when the caller calls the
// function stop. Until stop has returned, no other goroutine may read from the connection. From
// then on, the client has the time "left" to send the rest of its request.
func (c *clientConn) watch(after, left time.Duration, gone func()) (stop func()) {
	var mu sync.Mutex // guards stopped, and the read deadline until stopped is set
	stopped := false
	ended := make(chan struct{})
	begin := time.AfterFunc(after, func() {
		defer close(ended)
		mu.Lock()
		if !stopped {
			_ = c.SetReadDeadline(time.Time{}) // if this fails, so does the read
		}
		mu.Unlock()
		if tcp, ok := conns.Find[*net.TCPConn](c.Conn); ok {
			_ = tcp.SetKeepAliveConfig(conns.QuickKeepAlive) // otherwise a dead client is noticed later
		}
		buffer := make([]byte, 512)
		for len(c.ahead) < aheadBytes {
			n, err := c.Conn.Read(buffer)
			c.ahead = append(c.ahead, buffer[:n]...)
			if err != nil {
				if !errors.Is(err, os.ErrDeadlineExceeded) {
					gone()
				}
				return
			}
		}
	})
	return sync.OnceFunc(func() {
		if begin.Stop() {
			return
		}
		mu.Lock()
		stopped = true
		_ = c.SetReadDeadline(time.Now()) // interrupts the read
		mu.Unlock()
		<-ended
		_ = c.SetReadDeadline(time.Now().Add(left)) // if this fails, so does the next read
	})
}

// watchDuring does the same as watch while a streamed response is sent. It returns the body to send
// instead. Closing this body ends the check.
func (c *clientConn) watchDuring(body io.ReadCloser, after, left time.Duration, gone func()) io.ReadCloser {
	return watchedBody{body, c.watch(after, left, gone)}
}

type watchedBody struct {
	io.ReadCloser
	stop func()
}

// Close implements io.Closer.
func (w watchedBody) Close() error {
	w.stop()
	return w.ReadCloser.Close()
}

// lingerOnClose makes the next Close of c wait for a client that is still sending. c is a
// *clientConn, or a TLS connection on top of one.
func lingerOnClose(c net.Conn) {
	if l, ok := conns.Find[*clientConn](c); ok {
		l.linger.Store(true)
	}
}

// hold counts bytes in a budget, and in the share of p, until responseSent is called.
func (c *clientConn) hold(m *quota.Memory, p quota.Principal, bytes int) {
	m.Overdraw(p, bytes)
	c.held, c.memory, c.principal = bytes, m, p
}

// responseSent returns the bytes that hold has taken, after the response was written.
func (c *clientConn) responseSent() {
	if c.held > 0 {
		c.memory.Return(c.principal, c.held)
		c.held = 0
	}
}

// Close implements net.Conn.
func (c *clientConn) Close() error {
	if c.unwatch != nil {
		c.unwatch()
	}
	if half, ok := conns.Find[*net.TCPConn](c.Conn); ok && c.linger.CompareAndSwap(true, false) {
		if half.CloseWrite() == nil && c.SetReadDeadline(time.Now().Add(lingerTimeout)) == nil {
			_, _ = io.CopyN(io.Discard, c.Conn, lingerBytes) // an error does not matter: the connection is closed next
		}
	}
	return c.Conn.Close()
}
