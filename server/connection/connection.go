// Package connection notices when the client of a request leaves, and lets clients receive their
// whole answers.
package connection

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/internal/arrival"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/share"
)

// If the server closes a connection while the client is still sending, the client loses the answer:
// the kernel replies to the client's bytes with a reset, which overtakes the answer. So if a body
// is unread, the server first closes only its sending side, then reads and discards for a while.
const (
	lingerTimeout = time.Second
	lingerBytes   = 64 << 20
)

// Listener accepts connections of type *Conn.
type Listener struct{ net.Listener }

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &Conn{Conn: arrival.New(c)}, nil
}

// Conn is the connection of a client. TLS, if any, runs on top of it. Only one goroutine reads from
// it at a time: the one that serves the connection or, while a request waits, the one of the method
// Watch.
type Conn struct {
	net.Conn
	linger atomic.Bool // set immediately before Close
	ahead  []byte      // bytes that the method Watch has read; the next Read returns them

	held   int           // bytes of the answer being written; see Hold
	memory *share.Memory // to which the held bytes are returned
	holder share.Holder
}

// NetConn returns the underlying connection.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	if len(c.ahead) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.ahead)
	c.ahead = c.ahead[n:]
	return n, nil
}

// Delay returns how long the current request on c had been on this machine at the given time, or 0
// if that is unknown. c is a *Conn, or a TLS connection on top of one.
func Delay(c net.Conn, now time.Time) time.Duration {
	timed, ok := conns.Find[*arrival.Conn](c)
	if !ok {
		return 0
	}
	return max(0, now.Sub(timed.Last()))
}

// aheadBytes limits how much the method Watch reads. If a client sends more while its request
// waits, the server does not notice when the client disconnects.
const aheadBytes = 4 << 10

// Watch calls the function gone if the client closes the connection while its request waits. It
// begins to check after the time "after", and ends when the caller calls the function stop. Until
// stop has returned, no other goroutine may read from the connection. From then on, the client has
// the time "left" to send the rest of its request.
func (c *Conn) Watch(after, left time.Duration, gone func()) (stop func()) {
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

// WatchDuring does the same as Watch while a streamed answer is sent. It returns the body to send
// instead. Closing this body ends the check.
func (c *Conn) WatchDuring(body io.ReadCloser, after, left time.Duration, gone func()) io.ReadCloser {
	return watched{body, c.Watch(after, left, gone)}
}

type watched struct {
	io.ReadCloser
	stop func()
}

// Close implements io.Closer.
func (w watched) Close() error {
	w.stop()
	return w.ReadCloser.Close()
}

// Linger makes the next Close of c wait for a client that is still sending. c is a *Conn, or a TLS
// connection on top of one.
func Linger(c net.Conn) {
	if l, ok := conns.Find[*Conn](c); ok {
		l.linger.Store(true)
	}
}

// Hold counts bytes in a budget, and in the share of h, until Answered is called.
func (c *Conn) Hold(m *share.Memory, h share.Holder, bytes int) {
	m.Overdraw(h, bytes)
	c.held, c.memory, c.holder = bytes, m, h
}

// Answered returns the bytes that Hold has taken, after the answer was written.
func (c *Conn) Answered() {
	if c.held > 0 {
		c.memory.Return(c.holder, c.held)
		c.held = 0
	}
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	if half, ok := conns.Find[*net.TCPConn](c.Conn); ok && c.linger.CompareAndSwap(true, false) {
		if half.CloseWrite() == nil && c.SetReadDeadline(time.Now().Add(lingerTimeout)) == nil {
			_, _ = io.CopyN(io.Discard, c.Conn, lingerBytes) // an error does not matter: the connection is closed next
		}
	}
	return c.Conn.Close()
}
