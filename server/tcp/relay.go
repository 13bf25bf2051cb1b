package tcpserver

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/wire"
)

// This file lets a client use tasks at a node that does not lead. A client behind a load balancer
// cannot choose its node.
//
// That node opens a connection to the leader with the client's credential, and relays the frames
// about tasks. It serves points itself. If the leader changes or stays silent, the client gets a
// goaway. It then connects again and repeats its requests, as after any other loss of a server.
//
// The relaying node ends its connection with a goaway of its own. One without a body says that the
// client has left. Only then does the leader end the leases of the client's agents.

const (
	relayConnectTimeout = 2 * time.Second
	relayBackoff        = 250 * time.Millisecond // after the leader could not be reached
	relayPingEvery      = time.Second

	// The leader may be silent for relaySilenceMax, plus the time in which a link with
	// relayBytesPerSecond carries the unanswered frames. A ping waits behind these.
	relaySilenceMax     = 4 * time.Second
	relayBytesPerSecond = 256 << 10
)

// Leaders finds the node that serves the tasks of a team. The empty name stands for the tasks that
// belong to no team.
type Leaders interface {
	// Leads reports whether this node does. It does not wait.
	Leads(team string) bool
	// ConnectLeader returns a connection that the leader passes to its Server.ServeRelayed.
	ConnectLeader(ctx context.Context, team string) (net.Conn, error)
}

var (
	errClientLeft = fmt.Errorf("the client of another node has left: %w", io.EOF)
	errLeaderLost = api.Refuse(api.KindClosed, api.CodeNotLeader, "the leader has changed or does not answer")
)

// ServeRelayed serves a connection over which another node relays the frames of a client. It
// returns when it has closed the connection.
func (s *Server) ServeRelayed(nc net.Conn) {
	c := newConn(s, nc)
	c.relayed = true
	<-s.add(c)
}

// takeRelayedShare counts a connection from another node in the share of its client. The listeners
// of the other nodes limit these connections as a whole.
func (c *conn) takeRelayedShare() error {
	if !c.relayed {
		return nil
	}

	err := c.server.relayed.Take(c.principal, 1)
	c.hasShare = err == nil
	return err
}

// checkRelayed returns an error if a connection from another node ends with this frame.
func (c *conn) checkRelayed(f *frame) error {
	if f.Type == wire.FrameGoaway && len(f.body) == 0 {
		return errClientLeft
	}
	if f.Type == wire.FrameGoaway || !c.server.options.Leaders.Leads(c.team) {
		c.drain(errLeaderLost)
		return errLeaderLost
	}
	return nil
}

// relays passes a frame to the leader if it needs one, and reports whether it has dealt with the
// frame. If no leader can be reached, this node's scheduler refuses the frame.
func (c *conn) relays(f *frame) bool {
	switch f.Type {
	case wire.FrameSubmitBatch, wire.FrameLease, wire.FrameAckBatch, wire.FrameHeartbeatBatch:
	default:
		return false
	}
	if c.relay == nil && !c.needsRelay() {
		return false
	}

	if c.relay == nil {
		c.openRelay()
	}
	switch {
	case c.relay != nil:
		c.relay.send(f)
	case c.relayFailure.refusal != nil:
		c.respond(f, wire.FrameError, c.relayFailure.refusal)
		c.done(f)
	default:
		return false
	}
	return true
}

func (c *conn) needsRelay() bool {
	leaders := c.server.options.Leaders
	return leaders != nil && !c.relayed && !leaders.Leads(c.team)
}

// relayFailure describes the last failed attempt to open a relay.
type relayFailure struct {
	at      time.Time
	refusal encoded // the leader's error for the hello; nil: no leader has answered
}

// openRelay sets c.relay if the leader admits the client, and otherwise c.relayFailure.
func (c *conn) openRelay() {
	if time.Since(c.relayFailure.at) < relayBackoff {
		return
	}

	r, refusal, err := c.connectLeader()
	if err != nil {
		c.relayFailure = relayFailure{time.Now(), refusal}
		c.server.log.Debug("cannot relay tasks to the leader", "team", c.team, "error", err)
		return
	}

	c.relay = r
	r.running.Go(func() { service.Do(c.server.log, r.receive) })
	r.running.Go(r.ping)
}

func (c *conn) connectLeader() (_ *relay, refusal encoded, err error) {
	ctx, cancel := context.WithTimeout(c.ctx, relayConnectTimeout)
	defer cancel()
	leader, err := c.server.options.Leaders.ConnectLeader(ctx, c.team)
	if err != nil {
		return nil, nil, err
	}

	r := &relay{client: c, leader: leader, awaited: map[uint32]*frame{}}
	r.in = bufio.NewReaderSize(r, readBufferBytes)
	stop := context.AfterFunc(ctx, func() { _ = leader.Close() }) // the hello then fails
	refusal, err = r.hello(&wire.Hello{APIKey: c.credential, Team: c.team, Agents: c.resumed})
	if !stop() {
		return nil, nil, ctx.Err()
	}
	if err != nil {
		return nil, refusal, errors.Join(err, leader.Close())
	}
	return r, nil, nil
}

// relay is the connection to the leader for one client.
type relay struct {
	client  *conn
	leader  net.Conn
	in      *bufio.Reader // reads by the method Read
	running sync.WaitGroup
	bytes   atomic.Int64 // of the frames in awaited
	lastID  uint32       // only the method send uses it

	mu      sync.Mutex        // guards awaited
	awaited map[uint32]*frame // by their ids towards the leader; nil: the connection has ended
}

// encoded is the body of a frame that needs no decoding.
type encoded []byte

// MarshalMsg implements wire.Marshaler.
func (e encoded) MarshalMsg(dst []byte) ([]byte, error) { return append(dst, e...), nil }

// hello exchanges the first frames. If the leader refuses them, it also returns that response.
func (r *relay) hello(m *wire.Hello) (refusal encoded, err error) {
	b := binary.BigEndian.AppendUint16([]byte(wire.Magic), wire.Version)
	b = binary.BigEndian.AppendUint16(b, 0) // no compression
	b, err = wire.AppendFrame(b, wire.FrameHello, 0, 0, m)
	if err != nil {
		return nil, err
	}
	r.write(b)

	h, body, err := r.next()
	if err != nil {
		return nil, err
	}
	if h.Type != wire.FrameResult {
		return body, errors.New("the leader has refused the hello")
	}
	return nil, nil
}

// send passes a frame to the leader. Like a frame that this node serves, it keeps its credit until
// the response has come, unless it is a poll.
func (r *relay) send(f *frame) {
	c := r.client
	r.lastID = max(1, r.lastID+1) // pings have the id 0
	b, err := wire.AppendFrame(c.server.buffer(wire.HeaderBytes+len(f.body)), f.Type, 0, r.lastID, encoded(f.body))
	if err != nil {
		c.finish(f, nil, err)
		return
	}
	defer c.server.giveBack(b)

	f.BodyBytes = len(f.body)
	if f.Type == wire.FrameLease {
		c.polling.Add(1) // the leader limits them
		c.payBack(f)
	}
	r.bytes.Add(int64(f.BodyBytes))
	if !r.await(r.lastID, f) {
		r.release(f)
		return
	}

	if len(b) > relayBytesPerSecond {
		r.extendDeadline()
	}
	r.write(b)
}

// await adds a frame to r.awaited. It returns false if the connection has ended.
func (r *relay) await(id uint32, f *frame) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.awaited == nil {
		return false
	}
	r.awaited[id] = f
	return true
}

// take removes a frame from r.awaited. It returns nil if no frame has this id.
func (r *relay) take(id uint32) *frame {
	r.mu.Lock()
	defer r.mu.Unlock()
	f := r.awaited[id]
	delete(r.awaited, id)
	return f
}

// release returns what a relayed frame holds.
func (r *relay) release(f *frame) {
	r.bytes.Add(-int64(f.BodyBytes))
	if f.Type == wire.FrameLease {
		r.client.polling.Add(-1)
	}
	r.client.done(f)
}

// write sends whole frames. Several goroutines may call it, because a connection does not mix their
// writes. After an error or a panic, the method receive ends the relay.
func (r *relay) write(frames []byte) {
	s := r.client.server
	err := service.Try(s.log, func() error {
		// If this fails, so does the write.
		_ = r.leader.SetWriteDeadline(time.Now().Add(s.options.RequestTimeout))
		_, err := r.leader.Write(frames)
		return err
	})
	if err != nil {
		_ = r.leader.Close() // errors do not matter any more
	}
}

// receive passes the leader's responses to the client until the connection to the leader ends.
func (r *relay) receive() {
	defer r.end()
	c := r.client
	for {
		h, body, err := r.next()
		if err != nil {
			return
		}
		if h.Type == wire.FrameGoaway { // the leader still responds to the frames that it has read
			r.dismissClient()
		}

		if f := r.take(h.ID); f != nil {
			r.deliver(f, h.Type, body)
		}
		c.server.giveBack(body)
	}
}

// deliver answers a frame with the leader's response.
func (r *relay) deliver(f *frame, t wire.FrameType, body []byte) {
	defer r.release(f)
	if f.Flags&wire.FlagNoReply == 0 || t != wire.FrameResult {
		r.client.respond(f, t, encoded(body))
	}
}

// end drops the frames without a response. The client sends them again over its next connection.
func (r *relay) end() {
	r.dismissClient()
	_ = r.leader.Close() // errors do not matter any more

	r.mu.Lock()
	awaited := r.awaited
	r.awaited = nil
	r.mu.Unlock()
	for _, f := range awaited {
		r.release(f)
	}
}

// dismissClient asks the client to connect again, unless its connection is ending anyway.
func (r *relay) dismissClient() {
	if r.client.ctx.Err() == nil {
		r.client.drain(errLeaderLost)
	}
}

// next reads a frame from the leader.
func (r *relay) next() (h wire.Header, body []byte, err error) {
	var header [wire.HeaderBytes]byte
	if _, err := io.ReadFull(r.in, header[:]); err != nil {
		return h, nil, err
	}
	if h, err = wire.ParseHeader(&header); err != nil {
		return h, nil, err
	}

	body = r.client.server.buffer(h.BodyBytes)[:h.BodyBytes]
	_, err = io.ReadFull(r.in, body)
	return h, body, err
}

// Read implements io.Reader. It fails if the leader stays silent.
func (r *relay) Read(p []byte) (int, error) {
	r.extendDeadline()
	return r.leader.Read(p)
}

func (r *relay) extendDeadline() {
	transfer := time.Duration(r.bytes.Load()/relayBytesPerSecond) * time.Second
	limit := relaySilenceMax + min(transfer, r.client.server.options.RequestTimeout)
	_ = r.leader.SetReadDeadline(time.Now().Add(limit)) // if this fails, so does the read
}

// ping makes the leader show that it is alive, and check that it still leads. It returns when this
// node stops reading from the client.
func (r *relay) ping() {
	ping, _ := wire.AppendFrame(nil, wire.FramePing, 0, 0, nil) // an empty frame always fits
	for service.Sleep(r.client.ctx, relayPingEvery) == nil {
		r.write(ping)
	}
}

// finish waits for the leader's last responses. The client's context must have ended.
func (r *relay) finish() {
	var reason wire.Marshaler // none: the client has left
	if r.client.draining.Load() {
		reason = wire.ErrorOf(errLeaderLost)
	}

	goaway, _ := wire.AppendFrame(nil, wire.FrameGoaway, 0, 0, reason) // a short frame always fits
	r.write(goaway)
	r.running.Wait()
}
