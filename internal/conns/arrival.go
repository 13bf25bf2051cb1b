package conns

import (
	"net"
	"time"
)

// StampedConn is a connection that knows when its data has reached the machine. On a busy machine,
// that is long before the program reads the data. Only one goroutine may call Read or Last at a
// time.
type StampedConn struct {
	net.Conn
	stamps *stamps // nil if the kernel does not tell the times
}

// Stamp wraps c. Only Linux knows the arrival times, and only for TCP. If c itself wraps the TCP
// connection (see Find), Read goes directly to that one. So TLS must run on top of the
// result.
func Stamp(c net.Conn) *StampedConn { return &StampedConn{Conn: c, stamps: newStamps(c)} }

// NetConn returns the wrapped connection.
func (c *StampedConn) NetConn() net.Conn { return c.Conn }

// Read implements io.Reader.
func (c *StampedConn) Read(b []byte) (int, error) {
	if c.stamps == nil {
		return c.Conn.Read(b)
	}
	return c.stamps.read(b)
}

// Last returns when the end of the data of the last Read arrived, by the wall clock. If that is
// unknown, it returns the current time.
func (c *StampedConn) Last() time.Time {
	if c.stamps != nil {
		if at, ok := c.stamps.last(); ok {
			return at
		}
	}
	return time.Now()
}
