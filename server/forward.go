package server

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/health"
)

// Cluster is the server's view of the cluster that its node belongs to. Its methods may be called
// concurrently.
type Cluster interface {
	// Self returns this node's id.
	Self() uint64
	// Peers returns all nodes, with the state of those that answer within a second.
	Peers(ctx context.Context) ([]vectord.Peer, error)
	// Health asks all nodes about their copies, and returns the health of the cluster.
	Health(ctx context.Context) (*health.Cluster, error)
	// LastHealth returns the health as of a few seconds ago, or nil right after the start.
	LastHealth() *health.Cluster
	// RemovePeer moves a node's copies away, and then removes the node from the cluster. It refuses
	// if no majority of live nodes would remain. Unless acceptLoss is true, it also refuses if some
	// copies cannot move. The removal continues after ctx has ended.
	RemovePeer(ctx context.Context, id uint64, acceptLoss bool) error
	// AbortRemoval lets a node stay whose copies are moving away.
	AbortRemoval(ctx context.Context, id uint64) error
	// TransferLeadership makes a node the leader, or any suitable node if id is 0.
	TransferLeadership(ctx context.Context, id uint64) error
	// MoveShard moves a shard to the nodes that p names. It fails if the placement's version has
	// changed since p was read.
	MoveShard(ctx context.Context, collection string, p vectord.ShardPlacement) error
	// RecoverShard makes a shard or a team that has lost its majority continue with its best copy.
	// Unless acceptLoss is set, it fails if that copy may lack acknowledged writes.
	RecoverShard(ctx context.Context, p vectord.ShardPlacement, acceptLoss bool) error
	// Reshard begins to change the number of shards of a placed collection.
	Reshard(ctx context.Context, collection string, shards int) error
	// AbortResharding ends such a change. The number of shards then stays as it is.
	AbortResharding(ctx context.Context, collection string) error
	// Leading reports whether this node is the leader, which assigns tasks to agents.
	Leading() bool
	// CaughtUp returns an error while this node is too far behind to answer requests: a new node
	// lacks most data, and a restarted one may briefly lack the latest.
	CaughtUp() error
	// Ready is like CaughtUp, but also returns an error until this node has its copies of shards and
	// teams.
	Ready() error
	// Connected reports whether this node has been in touch with a leader within the last seconds.
	Connected() bool
	// Differed reports whether a replica on this node has recently differed from another, and when.
	Differed() (ago time.Duration, recently bool)
	// Forward sends a request to the leader and returns its answer, both in HTTP/1.1 form. It
	// returns nil if this node has become the leader.
	Forward(ctx context.Context, request []byte) ([]byte, error)
	// Relay is like Forward, but sends the request to a node that hears the leader if this node does
	// not. It returns nil if there is no such node.
	Relay(ctx context.Context, request []byte) ([]byte, error)
	// Current returns when this node has applied every write that was acknowledged before the call.
	// It fails with CodeNotLeader if no leader confirms that.
	Current(ctx context.Context) error
	// Refresh does the same as Current if that is possible at once, and nothing otherwise.
	Refresh(ctx context.Context)
	// Fresh returns when this node has applied every write that was acknowledged more than `within`
	// ago.
	Fresh(ctx context.Context, within time.Duration) error
	// Applied returns when this node has applied the log entry with this index.
	Applied(ctx context.Context, index uint64) error
	// Index returns the index of the last applied log entry.
	Index() uint64
	// LogID identifies the log that indexes refer to. A cluster that is restored from a backup
	// begins a new log.
	LogID() uint32
}

// forwardedHeader marks a request that another node forwarded, and has the address of the client.
// Such a request is not forwarded again.
const forwardedHeader = "Vectord-Forwarded"

// byLeader returns a handler that forwards the request to the leader, because only the leader has
// the state that the request needs.
func byLeader(h handler) handler {
	return func(s *Server, r *request) error {
		if c := s.options.Cluster; c != nil && !c.Leading() {
			if answered, err := s.forward(r, c.Forward); answered || err != nil {
				return err
			}
		}
		return h(s, r)
	}
}

// forwarded returns the request in HTTP/1.1 form, to be sent to another node. It refuses requests
// that were already forwarded.
func (r *request) forwarded() ([]byte, error) {
	if len(r.http.Request.Header.Peek(forwardedHeader)) > 0 {
		return nil, vectord.Refuse(vectord.KindClosed, vectord.CodeNotLeader,
			"this node is no longer the leader, send the request again")
	}
	body, err := r.bodyUpTo(int(r.server.bodyLimit(&r.http.Request.Header)))
	if err != nil {
		return nil, err
	}
	sent := fasthttp.AcquireRequest()
	defer fasthttp.ReleaseRequest(sent)
	r.http.Request.Header.CopyTo(&sent.Header)
	sent.Header.Del(fasthttp.HeaderContentEncoding) // bodyUpTo has decompressed it
	sent.Header.Del(fasthttp.HeaderTransferEncoding)
	sent.Header.Del(fasthttp.HeaderExpect)
	sent.Header.Set(forwardedHeader, r.address())
	sent.SetBodyRaw(body)
	var b bytes.Buffer
	if _, err := sent.WriteTo(&b); err != nil {
		return nil, fmt.Errorf("write request for the leader: %w", err)
	}
	return b.Bytes(), nil
}

// forward calls the function send to pass the request to the leader, and sends the leader's answer
// to the client. It returns false if this node has become the leader.
func (s *Server) forward(r *request, send func(ctx context.Context, request []byte) ([]byte, error)) (answered bool, err error) {
	request, err := r.forwarded()
	if err != nil {
		return false, err
	}
	ctx, done, err := r.waitFor(vectord.MaxLeaseWaitMillis*time.Millisecond + s.options.RequestTimeout)
	if err != nil {
		return false, err
	}
	defer done()
	raw, err := send(ctx, request)
	if err != nil || raw == nil {
		return false, err
	}
	if err := r.reserveForwarded(len(raw)); err != nil {
		return false, err
	}
	answer := &r.http.Response
	if err := answer.Read(bufio.NewReader(bytes.NewReader(raw))); err != nil {
		return false, fmt.Errorf("read answer of the leader: %w", err)
	}
	answer.Header.Del(fasthttp.HeaderConnection) // concerns only the connection to the leader
	r.hold(len(answer.Body()))
	r.streamed = true
	return true, nil
}

// ServeConn answers the requests on a connection from another node's server, and then closes the
// connection.
func (s *Server) ServeConn(conn net.Conn) error { return s.http.ServeConn(conn) }

// forwarder is the key of the user value with the context of ServeForwarded.
type forwarder struct{}

// ServeForwarded answers a request that another node forwarded. The request and the answer are both
// in HTTP/1.1 form. The request carries the client's credential, which is checked again here. If
// the request reads points or waits for an event, it ends with the context ctx.
func (s *Server) ServeForwarded(ctx context.Context, request []byte) ([]byte, error) {
	var own fasthttp.RequestCtx
	own.Init(&fasthttp.Request{}, &net.TCPAddr{}, slogPrinter{s.log})
	own.SetUserValue(forwarder{}, ctx)
	received := &own.Request
	if err := received.Read(bufio.NewReader(bytes.NewReader(request))); err != nil {
		return nil, vectord.Errorf(vectord.KindInvalid, "malformed request of another node: %v", err)
	}
	body := bytes.Clone(received.Body()) // handlers read the body as a stream
	received.SetBodyStream(bytes.NewReader(body), len(body))
	s.handle(&own)
	var b bytes.Buffer
	if _, err := own.Response.WriteTo(&b); err != nil {
		return nil, fmt.Errorf("write answer for another node: %w", err)
	}
	return b.Bytes(), nil
}
