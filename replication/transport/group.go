package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/vectord/vectord/api"
)

const (
	// acceptMax is how many connections of a group may wait for Accept. Raft accepts them without
	// delay.
	acceptMax = 64
	// RaftTimeout is how long Raft waits for the response to one message, and for a connection.
	RaftTimeout = 10 * time.Second
	// raftPool is how many connections to one node Raft keeps for a group.
	raftPool = 3
)

// RaftTransport is Raft's own transport over the streams of a group. Messages to a member reach
// only that node, and not another one that has taken over its address.
type RaftTransport struct{ *raft.NetworkTransport }

// NewRaftTransport returns a RaftTransport with vectord's settings. Closing it closes the group.
func NewRaftTransport(group raft.StreamLayer, logger hclog.Logger) RaftTransport {
	return RaftTransport{raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: group, MaxPool: raftPool, Timeout: RaftTimeout, Logger: logger,
	})}
}

func memberAt(id raft.ServerID, address raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(At(string(id), string(address)))
}

// AppendEntriesPipeline implements raft.Transport.
func (t RaftTransport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	return t.NetworkTransport.AppendEntriesPipeline(id, memberAt(id, target))
}

// AppendEntries implements raft.Transport.
func (t RaftTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	return t.NetworkTransport.AppendEntries(id, memberAt(id, target), args, resp)
}

// RequestVote implements raft.Transport.
func (t RaftTransport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse) error {
	return t.NetworkTransport.RequestVote(id, memberAt(id, target), args, resp)
}

// RequestPreVote implements raft.WithPreVote.
func (t RaftTransport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse) error {
	return t.NetworkTransport.RequestPreVote(id, memberAt(id, target), args, resp)
}

// InstallSnapshot implements raft.Transport.
func (t RaftTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress,
	args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	return t.NetworkTransport.InstallSnapshot(id, memberAt(id, target), args, resp, data)
}

// TimeoutNow implements raft.Transport.
func (t RaftTransport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest,
	resp *raft.TimeoutNowResponse) error {
	return t.NetworkTransport.TimeoutNow(id, memberAt(id, target), args, resp)
}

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

// Group opens the streams of a Raft group. They can be closed and opened again, for example when a
// group is rebuilt. Closing them ends all connections of the group, incoming and outgoing. While a
// group is not open, nodes that dial it get an error. A group and a method of calls may have the
// same number.
//
// Errors by kind: KindExists if the group is open, KindClosed after Transport.Close.
func (t *Transport) Group(id uint32) (raft.StreamLayer, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil, errClosed
	}
	if t.groups[id] != nil {
		return nil, api.Errorf(api.KindExists, "group %d is open already", id)
	}
	g := &group{t: t, id: id, accepted: make(chan *stream, acceptMax), streams: map[*stream]struct{}{}}
	g.ctx, g.cancel = context.WithCancel(t.ctx)
	t.groups[id] = g
	return g, nil
}

// Streams are connections between nodes for another purpose than Raft.
type Streams struct{ raft.StreamLayer }

// Streams opens streams like Group does. id must not be the number of a Raft group.
func (t *Transport) Streams(id uint32) (Streams, error) {
	g, err := t.Group(id)
	return Streams{g}, err
}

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
	if timeout <= 0 {
		timeout = RaftTimeout
	}
	ctx, cancel := context.WithTimeout(g.ctx, timeout)
	defer cancel()
	conn, err := g.t.dial(ctx, string(address), hello{kind: kindRaft, group: g.id})
	if err != nil {
		return nil, fmt.Errorf("dial group %d of node %s: %w", g.id, address, err)
	}
	s := newStream(g, conn, true)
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
