// Package conns accepts the connections of a server and limits their number. To make room for new
// connections, it closes idle connections of unauthenticated clients.
//
// A client is unauthenticated until it has shown a valid credential. Everybody who can reach the
// server can open connections and then send nothing, or only requests that need no credential. So a
// Listener may close the idle connections of unauthenticated clients, and limits their number for
// each address. When the server is full and another client connects, the Listener finds the address
// from which unauthenticated clients have the most idle connections, and closes one of these
// connections.
//
// One credential protects only its share of the connections; see package quota. Its further
// connections are treated like an unauthenticated client's.
package conns

import (
	"container/list"
	"context"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"

	"github.com/vectord/vectord/internal/quota"
)

// Limits bound the connections of a Listener.
type Limits struct {
	Max             int // open at the same time
	Spare           int // connections beyond Max, for requests that even a full server must answer; see Conn.Spare
	Unauthenticated int // idle connections of unauthenticated clients from one address; 0: half of Max
}

// Listener accepts connections within limits. It closes connections beyond these limits at once.
type Listener struct {
	net.Listener
	limits  Limits
	dropped func()
	shares  *quota.Limit // of the trusted connections

	mu   sync.Mutex // guards the fields below, and the fields element, principal and closed of each Conn
	open int
	idle map[netip.Addr]*list.List // by address: idle *Conn, the longest idle first; no list is empty
}

// Conn is a connection that a Listener accepted.
type Conn struct {
	net.Conn
	listener *Listener
	spare    bool
	trusted  atomic.Bool
	open     context.Context // ends when the connection is closed
	end      context.CancelFunc
	from     netip.Addr // the client's address; for IPv6 its /64 network, because a client can use all addresses in it

	element   *list.Element   // element of a list in Listener.idle; nil: the connection is trusted, busy or closed
	principal quota.Principal // whose share the connection uses, if it is trusted
	closed    bool            // it does not count in Listener.open any more
}

// Limit returns a listener over ln. For each connection that it closes to keep the limits, it calls
// the function dropped, unless this function is nil.
func Limit(ln net.Listener, limits Limits, dropped func()) *Listener {
	if limits.Unauthenticated == 0 {
		// Some clients open the connections for all their requests before they send the first one.
		// They get as many as quota.Waiters lets one client use.
		limits.Unauthenticated = max(1, limits.Max/2)
	}
	if dropped == nil {
		dropped = func() {}
	}
	return &Listener{Listener: ln, limits: limits, dropped: dropped, shares: quota.New(limits.Max, "connections"),
		idle: map[netip.Addr]*list.List{}}
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	for {
		accepted, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		c := &Conn{Conn: accepted, listener: l, from: addressOf(accepted)}
		c.open, c.end = context.WithCancel(context.Background())
		admitted, dropped := l.add(c)
		if dropped != nil {
			l.dropped()
			_ = dropped.Close() // it was idle
		}
		if admitted {
			return c, nil
		}
		l.dropped()
		_ = accepted.Close() // nothing was sent yet
	}
}

// addressOf returns the address of a client, or the zero address if it has no Internet address.
func addressOf(c net.Conn) netip.Addr {
	remote, ok := c.RemoteAddr().(*net.TCPAddr)
	if !ok {
		return netip.Addr{}
	}
	addr := remote.AddrPort().Addr().Unmap().WithZone("")
	if addr.Is6() {
		const networkBits = 64
		addr = netip.PrefixFrom(addr, networkBits).Masked().Addr()
	}
	return addr
}

// add counts c as open if the limits allow it. To make room, it may choose another connection to be
// closed. The result dropped is that connection, and the caller must close it.
func (l *Listener) add(c *Conn) (admitted bool, dropped *Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if ofAddress := l.idle[c.from]; ofAddress != nil && ofAddress.Len() >= l.limits.Unauthenticated {
		dropped = l.remove(ofAddress)
	} else if l.open >= l.limits.Max {
		dropped = l.remove(l.longest())
	}
	if l.open >= l.limits.Max+l.limits.Spare {
		return false, dropped
	}
	c.spare = l.open >= l.limits.Max
	l.open++
	l.addIdle(c)
	return true, dropped
}

// longest returns the longest list in l.idle, or nil if there are no idle unauthenticated
// connections.
func (l *Listener) longest() (most *list.List) {
	for _, ofAddress := range l.idle {
		if most == nil || ofAddress.Len() > most.Len() {
			most = ofAddress
		}
	}
	return most
}

// remove finds the connection in ofAddress that has been idle the longest. It releases this
// connection and returns it.
func (l *Listener) remove(ofAddress *list.List) *Conn {
	if ofAddress == nil {
		return nil
	}
	c := ofAddress.Front().Value.(*Conn)
	l.release(c)
	return c
}

// release stops counting c as open. It does not close c.
func (l *Listener) release(c *Conn) {
	l.removeIdle(c)
	if c.trusted.Load() {
		l.shares.Return(c.principal, 1)
	}
	c.closed = true
	l.open--
}

func (l *Listener) addIdle(c *Conn) {
	ofAddress := l.idle[c.from]
	if ofAddress == nil {
		ofAddress = list.New()
		l.idle[c.from] = ofAddress
	}
	c.element = ofAddress.PushBack(c)
}

func (l *Listener) removeIdle(c *Conn) {
	if c.element == nil {
		return
	}
	ofAddress := l.idle[c.from]
	ofAddress.Remove(c.element)
	c.element = nil
	if ofAddress.Len() == 0 {
		delete(l.idle, c.from)
	}
}

// Find returns c if it has type T. Otherwise it looks for a connection of type T that c wraps,
// directly or indirectly. A connection that wraps another one, such as a TLS connection, must have
// a method NetConn.
func Find[T net.Conn](c net.Conn) (found T, ok bool) {
	for {
		if found, ok = c.(T); ok {
			return found, true
		}
		outer, wraps := c.(interface{ NetConn() net.Conn })
		if !wraps {
			return found, false
		}
		c = outer.NetConn()
	}
}

// Of returns c if it is a *Conn, or else the *Conn that c wraps. If there is neither, it returns
// nil. All methods below accept a nil *Conn, except NetConn and Close.
func Of(c net.Conn) *Conn {
	found, _ := Find[*Conn](c)
	return found
}

// NetConn returns the wrapped connection.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// From returns the address of the client, or the network of an IPv6 client. For a nil Conn, it
// returns the zero address.
func (c *Conn) From() netip.Addr {
	if c == nil {
		return netip.Addr{}
	}
	return c.from
}

// Spare reports whether the connection was accepted although Limits.Max was reached. The server
// should then answer only the requests for which Limits.Spare exists.
func (c *Conn) Spare() bool { return c != nil && c.spare }

// Trust records that the client has shown a valid credential. From now on, the Listener does not
// close this connection to make room for others. But if p has used up its share of the connections,
// this one counts as idle, even while a request is being served.
func (c *Conn) Trust(p quota.Principal) {
	if c == nil || c.trusted.Load() {
		return
	}
	l := c.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.closed || c.trusted.Load() {
		return
	}
	l.removeIdle(c)
	if l.shares.Take(p, 1) != nil {
		l.addIdle(c)
		return
	}
	c.principal = p
	c.trusted.Store(true)
}

// Busy records that the connection is not idle, because a request is being served.
func (c *Conn) Busy() {
	if c == nil || c.trusted.Load() {
		return
	}
	c.listener.mu.Lock()
	defer c.listener.mu.Unlock()
	c.listener.removeIdle(c)
}

// Idle records that the connection is idle, because the server has the response to the latest
// request on it. The client may not have read this response yet.
func (c *Conn) Idle() {
	if c == nil || c.trusted.Load() {
		return
	}
	c.listener.mu.Lock()
	defer c.listener.mu.Unlock()
	if c.element == nil && !c.closed && !c.trusted.Load() {
		c.listener.addIdle(c)
	}
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.listener.mu.Lock()
	if !c.closed {
		c.listener.release(c)
	}
	c.listener.mu.Unlock()
	c.end()
	return c.Conn.Close()
}

// Open returns a context that ends when the connection is closed.
func (c *Conn) Open() context.Context { return c.open }
