package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/api"
)

// acceptMax is how many connections of a group may wait for Accept. Raft accepts them without
// delay.
const acceptMax = 64

// group is the raft.StreamLayer of one Raft group.
type group struct {
	t        *Transport
	id       uint32
	ctx      context.Context // cancelled by Close
	cancel   context.CancelFunc
	accepted chan *stream // has room for all connections that the field waiting counts

	mu      sync.Mutex // guards the fields below
	closed  bool
	waiting int                  // connections that Accept will return. Invariant: 0 <= waiting <= acceptMax
	streams map[*stream]struct{} // open ones
}

// Group opens the streams of a Raft group, or streams for another purpose. They can be closed and
// opened again, for example when a group is rebuilt. Closing them ends all connections of the
// group, incoming and outgoing. While a group is not open, nodes that dial it get an error. A group
// and a method of calls may have the same number.
//
// Errors by kind: KindExists if the group is open, KindClosed after Transport.Close.
func (t *Transport) Group(id uint32) (Streams, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return Streams{}, errClosed
	}
	if t.groups[id] != nil {
		return Streams{}, api.Errorf(api.KindExists, "group %d is open already", id)
	}
	g := &group{t: t, id: id, accepted: make(chan *stream, acceptMax), streams: map[*stream]struct{}{}}
	g.ctx, g.cancel = context.WithCancel(t.ctx)
	t.groups[id] = g
	return Streams{g}, nil
}

// Streams are the connections of one group. They implement raft.StreamLayer.
type Streams struct{ *group }

// Opened reports whether s is a result of Transport.Group.
func (s Streams) Opened() bool { return s.group != nil }

// Connect connects to the streams with the same id on another node.
func (s Streams) Connect(address string) (net.Conn, error) {
	return s.Dial(raft.ServerAddress(address), dialTimeout)
}

// Accept returns the next connection from another node. After Close it returns net.ErrClosed.
func (g *group) Accept() (net.Conn, error) {
	select {
	case s := <-g.accepted:
		g.mu.Lock()
		defer g.mu.Unlock()
		g.waiting--
		return s, nil
	case <-g.ctx.Done():
		return nil, fmt.Errorf("accept in group %d: %w", g.id, net.ErrClosed)
	}
}

// Dial connects to the same group on the node at address. If that node does not have the group, the
// error's kind is KindNotFound.
func (g *group) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	s, err := g.dial(string(address), timeout)
	if err != nil {
		return nil, err
	}
	return s, nil
}

func (g *group) dial(address string, timeout time.Duration) (*stream, error) {
	if timeout <= 0 {
		timeout = dialTimeout
	}
	ctx, cancel := context.WithTimeout(g.ctx, timeout)
	defer cancel()

	r := g.t.links.routeTo(nodeAt(address))
	conn, err := g.t.dialRoute(ctx, r, address, hello{kind: kindRaft, group: g.id})
	if err != nil {
		return nil, fmt.Errorf("dial group %d of node %s: %w", g.id, address, err)
	}

	s := newStream(g, conn, true)
	s.detoured = r.via != ""
	if !g.open(s) {
		return nil, fmt.Errorf("dial from group %d: %w", g.id, net.ErrClosed)
	}
	return s, nil
}

// Addr returns the address that other nodes dial.
func (g *group) Addr() net.Addr { return g.t.Addr() }

// Close closes the group's connections and lets it be opened again.
func (g *group) Close() error {
	g.mu.Lock()
	g.closed = true
	streams := g.streams
	g.streams = nil
	g.mu.Unlock()
	g.cancel()
	// A connection takes up to 5 seconds to close if the other side does not read, so all are
	// closed at the same time.
	var closing sync.WaitGroup
	for s := range streams {
		closing.Go(func() { _ = s.closeConn() }) // it is not needed any more
	}
	closing.Wait()
	g.t.mu.Lock()
	defer g.t.mu.Unlock()
	if g.t.groups[g.id] == g {
		delete(g.t.groups, g.id)
	}
	return nil
}

// reserve counts one more connection that waits for Accept. It returns an error if there are too
// many.
func (g *group) reserve() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.closed:
		return notHere(g.id)
	case g.waiting >= acceptMax:
		return overloaded("group %d has %d connections that wait already", g.id, g.waiting)
	}
	g.waiting++
	return nil
}

func (g *group) unreserve() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting--
}

func notHere(id uint32) error {
	return api.Errorf(api.KindNotFound, "group %d is not on this node", id)
}

// deliver hands a connection to Accept. The caller must have called reserve for it.
func (g *group) deliver(s *stream) {
	if g.open(s) {
		g.accepted <- s
	}
}

// open adds a stream to the group. If the group is closed, it closes the stream and returns false.
func (g *group) open(s *stream) bool {
	g.mu.Lock()
	closed := g.closed
	if !closed {
		g.streams[s] = struct{}{}
	}
	g.mu.Unlock()
	if closed {
		_ = s.closeConn() // nothing was sent over it
	}
	return !closed
}

// stream is a connection of a group.
type stream struct {
	net.Conn
	group    *group
	outgoing bool
	detoured bool
	once     sync.Once
}

func newStream(g *group, conn net.Conn, outgoing bool) *stream {
	g.t.metrics.streams.Inc()
	return &stream{Conn: conn, group: g, outgoing: outgoing}
}

// Close closes the connection.
func (s *stream) Close() error {
	s.group.mu.Lock()
	delete(s.group.streams, s)
	s.group.mu.Unlock()
	return s.closeConn()
}

func (s *stream) closeConn() (err error) {
	err = net.ErrClosed
	s.once.Do(func() {
		s.group.t.metrics.streams.Dec()
		if !s.outgoing {
			s.group.t.inbound.Add(-1)
		}
		err = s.Conn.Close()
	})
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
