package conns

import (
	"io"
	"net"
	"net/netip"
	"slices"
	"testing"

	"github.com/vectord/vectord/internal/quota"
)

// client is a connection with an address that does nothing.
type client struct {
	net.Conn
	from   string
	closed bool
}

func (c *client) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(c.from), 1))
}
func (c *client) Close() error { c.closed = true; return nil }

// queue is a listener with waiting connections.
type queue struct {
	net.Listener
	waiting []*client
}

func (q *queue) Accept() (net.Conn, error) {
	if len(q.waiting) == 0 {
		return nil, io.EOF
	}
	c := q.waiting[0]
	q.waiting = q.waiting[1:]
	return c, nil
}

// crowd is a listener together with all connections that it has accepted.
type crowd struct {
	t       *testing.T
	queue   *queue
	ln      *Listener
	dropped int
	conns   []*Conn
	clients []*client
}

func newCrowd(t *testing.T, limits Limits) *crowd {
	c := &crowd{t: t, queue: &queue{}}
	c.ln = Limit(c.queue, limits, func() { c.dropped++ })
	return c
}

// come connects clients from the given addresses. Clients that are not admitted have a nil
// connection.
func (c *crowd) come(from ...string) {
	c.t.Helper()
	for _, address := range from {
		next := &client{from: address}
		c.queue.waiting = []*client{next}
		got, err := c.ln.Accept()
		if err != nil && err != io.EOF {
			c.t.Fatal(err)
		}
		c.clients = append(c.clients, next)
		c.conns = append(c.conns, Of(got))
	}
}

// open checks which clients are still connected.
func (c *crowd) open(when string, want ...int) {
	c.t.Helper()
	var got []int
	for i, client := range c.clients {
		if !client.closed {
			got = append(got, i)
		}
	}
	if !slices.Equal(got, want) || c.ln.connections() != len(want) || c.dropped != len(c.clients)-len(want) {
		c.t.Errorf("%s: %v are open, %d of them count and %d were dropped, want %v", when, got,
			c.ln.connections(), c.dropped, want)
	}
}

func TestUnauthenticatedClientsMakeRoom(t *testing.T) {
	c := newCrowd(t, Limits{Max: 6, Unauthenticated: 3})
	c.come("10.0.0.1", "10.0.0.1", "10.0.0.1")
	c.conns[0].Trust(quota.Owner)
	c.come("10.0.0.1")
	c.open("a share of unauthenticated clients", 0, 1, 2, 3)
	c.come("10.0.0.1")
	c.open("one more", 0, 2, 3, 4)
	c.come("10.0.0.2", "10.0.0.3")
	c.open("full", 0, 2, 3, 4, 5, 6)
	c.conns[2].Busy()
	c.come("10.0.0.2")
	c.open("two of an address and one at work", 0, 2, 4, 5, 6, 7)
	c.conns[2].Idle()
	c.come("10.0.0.4")
	if open := c.ln.connections(); open != 6 || c.clients[0].closed {
		t.Errorf("%d are open, the client with a credential is gone: %v", open, c.clients[0].closed)
	}
}

func TestOneClientMayOpenHalfAtOnce(t *testing.T) {
	c := newCrowd(t, Limits{Max: 8})
	c.come(slices.Repeat([]string{"10.0.0.1"}, 4)...)
	c.open("half", 0, 1, 2, 3)
	c.come("10.0.0.1")
	c.open("one more", 1, 2, 3, 4)
}

// TestNetworksCountAsOne checks that addresses in the same IPv6 network share one limit, because
// one client can use many of them.
func TestNetworksCountAsOne(t *testing.T) {
	c := newCrowd(t, Limits{Max: 100, Unauthenticated: 2})
	c.come("2001:db8::1", "2001:db8::2", "2001:db8:0:1::1", "::ffff:10.0.0.1", "10.0.0.1")
	c.open("two of each", 0, 1, 2, 3, 4)
	c.come("2001:db8::ffff:3", "10.0.0.1")
	c.open("three of a network, and of an address in two forms", 1, 2, 4, 5, 6)
}

func TestSparePlaces(t *testing.T) {
	c := newCrowd(t, Limits{Max: 2, Spare: 1, Unauthenticated: 9})
	c.come("10.0.0.1", "10.0.0.1")
	c.conns[0].Trust(quota.Owner)
	c.conns[1].Trust(quota.Owner)
	c.come("10.0.0.1")
	c.open("a connection is spare", 0, 1, 2)
	if c.conns[1].Spare() || !c.conns[2].Spare() {
		t.Error("the last connection is not the spare one")
	}
	c.conns[2].Busy()
	c.come("10.0.0.1")
	c.open("none is", 0, 1, 2)
	c.conns[2].Idle()
	c.come("10.0.0.2")
	c.open("who is served goes first", 0, 1, 4)
	for range 2 {
		if err := c.conns[0].Close(); err != nil {
			t.Fatal(err)
		}
	}
	c.dropped++ // the client closed its connection itself
	c.come("10.0.0.2")
	c.conns[5].Trust(quota.Owner)
	c.open("a client went", 1, 5)
}

// connections returns the number of open connections.
func (l *Listener) connections() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.open
}

// TestConnectionsBeyondAShareMakeRoom checks that one key protects only its share of the
// connections, and gets a permit back when one of them closes.
func TestConnectionsBeyondAShareMakeRoom(t *testing.T) {
	c := newCrowd(t, Limits{Max: 4, Unauthenticated: 9})
	for i := range 4 {
		c.come("10.0.0.1")
		c.conns[i].Busy()
		c.conns[i].Trust(1)
	}
	c.come("10.0.0.2")
	c.conns[4].Trust(quota.Owner)
	c.open("the owner came", 0, 1, 2, 4)
	if err := c.conns[0].Close(); err != nil {
		t.Fatal(err)
	}
	c.come("10.0.0.1")
	c.conns[5].Trust(1)
	c.come("10.0.0.2")
	c.dropped++ // the client closed its connection itself
	c.open("the key is within its share", 1, 2, 4, 5)
}
