package tcpserver

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/wire"
)

// frame is one request that the server processes. It belongs to one goroutine at a time.
type frame struct {
	wire.Header
	arrived   time.Time
	body      []byte      // decompressed
	memory    *quota.Hold // nil if the frame is refused by its header
	credit    bool        // it holds one of the connection's credits
	mayDecode bool        // reserveTasks has succeeded
}

// conn is a client's connection.
type conn struct {
	server *Server
	net    net.Conn
	in     *bufio.Reader

	relayed  bool // the client is another node, which relays the frames of its own client
	hasShare bool // it counts in Server.relayed

	// Only the reading goroutine uses these.
	relay        *relay // nil: no frame was relayed
	relayFailure relayFailure
	resumed      []string // the agents in the hello

	greeted    bool               // the first frame was accepted; until then, helloTimeout is the only deadline
	credential string             // from the client's first frame
	team       string             // from hello; "": none
	caller     auth.Caller        // of the credential
	principal  quota.Principal    // of the credential; quota.Owner for the first frame, which is small
	tasks      backend.TaskBroker // scheduler of the team that the first frame names, or of the cluster if it names none
	compress   uint8              // compression flag for responses, or 0

	ctx    context.Context // ends when the server stops reading from the connection
	cancel context.CancelFunc

	present context.Context // ends when the client is gone, but not when the server shuts down
	leave   context.CancelFunc

	credits chan struct{}        // one element per unanswered frame
	lanes   [laneSearch + 1]lane // started on demand
	working sync.WaitGroup       // goroutines that serve lanes

	polls    sync.WaitGroup
	polling  atomic.Int64
	draining atomic.Bool

	agentsMu sync.Mutex // guards agents
	agents   map[string]bool

	mu      sync.Mutex // guards the fields below
	changed sync.Cond  // signals changes of the fields below
	unsent  []byte
	counted int  // bytes of unsent that count in the server's budget
	closing bool // nothing more will be appended to unsent
	broken  bool // the connection cannot be used any more
}

// lane is a queue of frames of one kind. Except for searches, a lane's frames are served one after
// the other.
type lane chan *frame

// The lanes.
const (
	laneSubmit = iota
	laneCall
	lanePoints
	laneSearch
)

func newConn(s *Server, nc net.Conn) *conn {
	c := &conn{server: s, net: nc, credits: make(chan struct{}, credits), agents: map[string]bool{}}
	c.present, c.leave = context.WithCancel(context.Background())
	c.ctx, c.cancel = context.WithCancel(c.present)
	c.changed.L = &c.mu
	return c
}

// serve serves the connection until it ends.
func (c *conn) serve() {
	c.server.metrics.connections.Inc()
	defer c.server.metrics.connections.Dec()
	setKeepAlive(c.net)
	written := make(chan struct{})
	go func() {
		defer close(written)
		c.survive(c.write)
	}()
	err := service.Try(c.server.log, c.read)
	if !c.draining.Load() {
		c.leave()
	}
	c.cancel()
	if c.relay != nil {
		c.relay.finish()
	}
	c.polls.Wait()
	// If the connection to another node breaks, the client behind that node is probably alive.
	keepLeases := c.draining.Load() || c.relayed && !errors.Is(err, errClientLeft)
	for id := range c.agents {
		c.server.agents.unbind(member{c.tasks, id}, keepLeases)
	}
	for _, l := range c.lanes {
		if l != nil {
			close(l)
		}
	}
	c.working.Wait()
	c.leave()
	c.mu.Lock()
	c.closing = true
	c.changed.Broadcast()
	c.mu.Unlock()
	<-written
	c.server.options.Memory.Return(c.principal, c.counted)
	if c.hasShare {
		c.server.relayed.Return(c.principal, 1)
	}
	if c.draining.Load() {
		c.linger()
	}
	_ = c.net.Close() // errors do not matter any more
	if !errors.Is(err, io.EOF) && !c.draining.Load() {
		c.server.log.Debug("tcp connection ended", "client", c.net.RemoteAddr().String(), "error", err)
	}
}

// survive runs a part of the connection's work, and reports whether it has ended without a panic. A
// panic closes the connection, because the client might otherwise wait for a response in vain.
func (c *conn) survive(work func()) bool {
	ok := service.Do(c.server.log, work)
	if !ok {
		c.kill()
	}
	return ok
}

func setKeepAlive(nc net.Conn) {
	if t, ok := nc.(*tls.Conn); ok {
		nc = t.NetConn()
	}
	if t, ok := nc.(interface {
		SetKeepAliveConfig(net.KeepAliveConfig) error
	}); ok {
		// Without keepalive, a dead client is noticed later.
		_ = t.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: keepAlivePeriod, Interval: keepAlivePeriod,
			Count: keepAliveProbes})
	}
}

// linger waits until the client has closed the connection, or for lingerTimeout. If the server
// closed a connection on which unread requests have arrived, the client could lose the last
// responses.
func (c *conn) linger() {
	half, ok := conns.Find[interface {
		net.Conn
		CloseWrite() error
	}](c.net)
	if ok && half.CloseWrite() == nil && half.SetReadDeadline(time.Now().Add(lingerTimeout)) == nil {
		_, _ = io.Copy(io.Discard, half) // ends with an error if the client does not close the connection
	}
}

// checkOn returns an error if the protocol is switched off for the client.
func (c *conn) checkOn() error {
	if c.relayed { // the other node knows the client's address
		return nil
	}
	return wire.CheckOn(c.server.options.Flags, conns.Of(c.net).From())
}

// drain asks the client to disconnect, and stops reading. The parameter is the reason.
func (c *conn) drain(reason error) {
	if c.draining.Swap(true) {
		return
	}
	c.mu.Lock()
	if !c.closing && !c.broken {
		c.unsent, _ = wire.AppendFrame(c.unsent, wire.FrameGoaway, wire.FlagLast, 0,
			c.server.statusOf(wire.FrameGoaway, reason))
		c.changed.Broadcast()
	}
	c.mu.Unlock()
	c.cancel()
	_ = c.net.SetReadDeadline(time.Now()) // fails only if the connection is gone
}

// kill closes the connection at once.
func (c *conn) kill() {
	c.mu.Lock()
	c.broken = true
	c.changed.Broadcast()
	c.mu.Unlock()
	c.leave()
	_ = c.net.Close() // errors do not matter any more
}

// read reads frames until the connection ends, and returns the reason.
func (c *conn) read() error {
	c.setReadDeadline(helloTimeout)
	var shake [wire.HandshakeBytes]byte
	if _, err := io.ReadFull(c.net, shake[:]); err != nil {
		return fmt.Errorf("handshake: %w", err)
	}
	if string(shake[:len(wire.Magic)]) != wire.Magic {
		return fmt.Errorf("handshake: % x is none", shake)
	}
	if v := binary.BigEndian.Uint16(shake[len(wire.Magic):]); v != wire.Version {
		err := api.Errorf(api.KindUnsupported, "handshake: version %d, this server has %d", v, wire.Version)
		c.refuse(&frame{}, err)
		return err
	}
	c.compress = shake[wire.HandshakeBytes-1] & (wire.FlagS2 | wire.FlagZstd)
	if c.compress == wire.FlagS2|wire.FlagZstd {
		c.compress = wire.FlagS2
	}
	c.in = bufio.NewReaderSize(c.net, readBufferBytes)
	if err := c.hello(); err != nil {
		return err
	}
	c.greeted = true
	defer c.caller.Watch(c.drain)()
	for {
		f, err := c.next(wire.MaxFrameBytes)
		if err != nil {
			return err
		}
		if f == nil {
			continue
		}
		if c.relayed {
			if err := c.checkRelayed(f); err != nil {
				c.done(f)
				return err
			}
		}
		c.dispatch(f)
	}
}

func (c *conn) setReadDeadline(d time.Duration) {
	_ = c.net.SetReadDeadline(time.Now().Add(d)) // if this fails, so does the next read
	if c.draining.Load() {                       // drain's deadline wins, whichever is set first
		_ = c.net.SetReadDeadline(time.Now())
	}
}

// hello reads the first frame, which authenticates the client.
func (c *conn) hello() error {
	f, err := c.next(maxHelloBytes)
	if err != nil {
		return err
	}
	if f == nil {
		return errors.New("hello was refused")
	}
	defer c.done(f)
	var hello wire.Hello
	if f.Type != wire.FrameHello {
		err = api.Errorf(api.KindInvalid, "the first frame is %s, expected hello", f.Type)
	} else if _, err = hello.UnmarshalMsg(f.body); err != nil {
		err = wire.Malformed(f.Type, err)
	} else if err = c.admit(&hello); err == nil {
		c.resume(hello.Agents)
		c.respond(f, wire.FrameResult, &wire.Welcome{Server: "vectord " + c.server.options.Version, Credits: credits,
			MaxFrameBytes: wire.MaxFrameBytes, MaxBatch: api.MaxTaskBatch})
		return nil
	}
	c.refuse(f, err)
	return err
}

// admit authenticates the client and selects the scheduler that it wants to use.
func (c *conn) admit(hello *wire.Hello) error {
	caller, err := c.server.authorizer.Authenticate(hello.APIKey)
	if err != nil {
		return err
	}
	c.principal = caller.Principal()
	conns.Of(c.net).Trust(c.principal)
	if err := c.takeRelayedShare(); err != nil {
		return err
	}
	if err := c.checkOn(); err != nil {
		return err
	}
	if c.server.options.CaughtUp != nil {
		if err := c.server.options.CaughtUp(); err != nil {
			return err
		}
	}
	caller.In(hello.Team)
	c.credential, c.team, c.caller, c.tasks = hello.APIKey, hello.Team, caller, c.server.scheduler
	if hello.Team == "" {
		return nil
	}
	if _, err := c.authorize(auth.Read, auth.ScopeQueues, ""); err != nil {
		return err // do not reveal which teams exist
	}
	if c.server.options.Team == nil {
		return api.Errorf(api.KindUnsupported, "hello: teams need a cluster, but this server is standalone")
	}
	ctx, cancel := context.WithTimeout(c.ctx, c.server.options.RequestTimeout)
	defer cancel()
	c.tasks, err = c.server.options.Team(ctx, hello.Team)
	return err
}

// resume ties agents to the connection that have leased over the client's previous one. An agent
// without free places sends no poll, and would lose its leases with that connection.
func (c *conn) resume(agents []string) {
	if len(agents) == 0 {
		return
	}
	if _, err := c.authorize(auth.Write, auth.ScopeServer, ""); err != nil {
		return // it cannot have leased anything
	}
	if c.needsRelay() {
		c.resumed = agents
		c.openRelay()
		return
	}

	for _, id := range agents {
		if c.bind(id) != nil { // there are too many
			return
		}
	}
}

// next reads a frame. It returns nil if it has refused the frame but the connection continues.
func (c *conn) next(maxBytes int) (*frame, error) {
	header, err := c.waitHeader()
	if err != nil {
		return nil, err
	}
	f := &frame{Header: header, memory: c.server.options.Memory.Hold(c.principal, false), arrived: time.Now()}
	if f.BodyBytes > maxBytes {
		err := errBeforeHello(f.BodyBytes, maxBytes)
		c.refuse(f, err)
		return nil, err
	}
	c.server.metrics.frames[known(f.Type)].Inc()
	select {
	case c.credits <- struct{}{}:
		f.credit = true
	case <-c.ctx.Done():
		return nil, c.ctx.Err()
	}
	if c.greeted {
		c.setReadDeadline(c.server.options.RequestTimeout)
	}
	if err := f.reserve(f.BodyBytes); err != nil {
		c.refuse(f, err)
		c.done(f)
		_, err = c.in.Discard(header.BodyBytes)
		return nil, err
	}
	body := c.server.buffer(f.BodyBytes)[:f.BodyBytes]
	if _, err := io.ReadFull(c.in, body); err != nil {
		c.done(f)
		return nil, err
	}
	f.body = body
	if f.Flags&(wire.FlagS2|wire.FlagZstd) != 0 {
		if err := c.decompress(f, maxBytes); err != nil {
			c.refuse(f, err)
			c.done(f)
			return nil, nil
		}
	}
	return f, nil
}

// errBeforeHello refuses a first frame for its size. Package wire refuses later ones.
func errBeforeHello(bytes, maxBytes int) error {
	return api.Errorf(api.KindTooLarge, "frame: %d bytes, at most %d are accepted before hello", bytes, maxBytes)
}

// waitHeader reads the header of a frame. It waits for IdleTimeout, and longer while polls or other
// requests are running.
func (c *conn) waitHeader() (h wire.Header, err error) {
	for {
		if c.greeted {
			c.setReadDeadline(c.server.options.IdleTimeout)
		}
		b, err := c.in.Peek(wire.HeaderBytes)
		if err == nil {
			if h, err = wire.ParseHeader((*[wire.HeaderBytes]byte)(b)); err != nil {
				c.refuse(&frame{Header: h}, err)
				return h, err
			}
			_, err = c.in.Discard(wire.HeaderBytes)
			return h, err
		}
		busy := c.polling.Load() > 0 || len(c.credits) > 0
		if !errors.Is(err, os.ErrDeadlineExceeded) || !busy || len(b) > 0 || c.draining.Load() {
			return h, err
		}
	}
}

func (c *conn) decompress(f *frame, maxBytes int) error {
	n, err := wire.BodyBytes(f.Flags, f.body)
	if err != nil {
		return err
	}
	if n > maxBytes {
		return errBeforeHello(n, maxBytes)
	}

	// Return the body's bytes first. Otherwise this frame could get the turn to overdraw, and then
	// queue behind a frame that waits for this turn.
	f.memory.Return(f.BodyBytes)
	if err := f.reserve(n); err != nil {
		return err
	}
	out, err := wire.Decompress(c.server.buffer(min(n, keptBufferBytes)), f.Flags, f.body)
	c.server.giveBack(f.body)
	f.body = out
	return err
}

// dispatch passes a frame to the lane or goroutine that serves it.
func (c *conn) dispatch(f *frame) {
	if c.relays(f) {
		return
	}

	switch f.Type {
	case wire.FramePing:
		c.respond(f, wire.FrameResult, nil)
		c.done(f)
	case wire.FrameLease:
		c.startPoll(f)
	case wire.FrameSubmitBatch:
		c.enter(laneSubmit, f)
	case wire.FrameAckBatch, wire.FrameHeartbeatBatch:
		c.enter(laneCall, f)
	case wire.FrameUpsert:
		c.enter(lanePoints, f)
	case wire.FrameSearch:
		c.enter(laneSearch, f)
	default:
		c.refuse(f, api.Errorf(api.KindInvalid, "frame type %d (%s) is no request", f.Type, f.Type))
		c.done(f)
	}
}

// enter puts a frame into a lane. It never blocks, because a lane has room for as many frames as
// there are credits.
func (c *conn) enter(which int, f *frame) {
	if c.lanes[which] == nil {
		l := make(lane, credits)
		c.lanes[which] = l
		switch which {
		case laneSubmit:
			c.startLane(func() { serveBatches(c, l, submitting) })
		case laneCall:
			c.startLane(func() { serveBatches(c, l, calling) })
		case lanePoints:
			c.startLane(func() { c.serveEach(context.Background(), l, c.upsert) })
		case laneSearch:
			for range searchers {
				c.startLane(func() { c.serveEach(c.present, l, c.search) })
			}
		}
	}
	c.lanes[which] <- f
}

// startLane starts a goroutine that serves a lane. It begins again after a panic, because the
// remaining frames hold memory.
func (c *conn) startLane(serve func()) {
	c.working.Go(func() {
		for !c.survive(serve) {
			continue
		}
	})
}

// serveEach serves the frames of a lane one by one. When ctx ends, the frame being served fails.
func (c *conn) serveEach(ctx context.Context, l lane, serve func(ctx context.Context, f *frame) (wire.Marshaler, error)) {
	for f := range l {
		response, err := guarded(ctx, c, f, func(ctx context.Context) (wire.Marshaler, error) { return serve(ctx, f) })
		c.finish(f, response, err)
	}
}

// guarded calls a handler with the deadline of a request. If the handler panics, the client gets an
// error. Other requests are not affected.
func guarded[T any](ctx context.Context, c *conn, f *frame,
	handle func(ctx context.Context) (T, error)) (response T, err error) {
	ctx, cancel := context.WithDeadline(ctx, f.arrived.Add(c.server.options.RequestTimeout))
	defer cancel()
	err = service.Try(c.server.log, func() (err error) {
		response, err = handle(c.withBudget(reqctx.WithTenant(ctx, c.caller.Tenant("")), f))
		return err
	})
	return response, err
}

// responseFactor is how much memory a response takes, as a multiple of the size of its records. It
// covers the records, their encoding, and the buffers that the encoding has outgrown.
const responseFactor = 3

// awaitDecoded waits for memory for the decoded form of a frame, and reserves it until done.
func (c *conn) awaitDecoded(ctx context.Context, f *frame, bytes int) error {
	return c.server.options.Memory.TakeDecoded(len(f.body), bytes, func(n int) error { return f.await(ctx, n) })
}

// withBudget returns a context that reserves memory for the response to a frame, until done.
func (c *conn) withBudget(ctx context.Context, f *frame) context.Context {
	return reqctx.WithResponseBudget(reqctx.WithWorkBudget(ctx, f.memory), func(bytes int) error {
		return withPause(f.memory.TakeResponse(responseFactor * bytes))
	})
}

// authorize checks a permission of the client. It returns the name of the collection to use (see
// auth.Authorizer.Authorize). It verifies the credential each time, because a token may have
// expired since the client connected.
func (c *conn) authorize(needed auth.Permission, s auth.Scope, collection string) (name string, err error) {
	caller, err := c.server.authorizer.Authenticate(c.credential)
	if err != nil {
		return "", err
	}
	caller.In(c.team)
	return c.server.authorizer.Authorize(&caller, needed, s, collection)
}

// finish answers a frame with a result, or with an error if err is not nil.
func (c *conn) finish(f *frame, result wire.Marshaler, err error) {
	defer c.done(f)
	if err != nil {
		c.refuse(f, err)
	} else if f.Flags&wire.FlagNoReply == 0 {
		c.respond(f, wire.FrameResult, result)
	}
}

// done releases the resources that a frame holds.
func (c *conn) done(f *frame) {
	c.server.metrics.answered(f)
	c.unreserve(f)
	c.server.giveBack(f.body)
	f.body = nil
	c.payBack(f)
}

// unreserve returns the memory that a frame has reserved to the server's budget.
func (c *conn) unreserve(f *frame) {
	if f.memory != nil {
		f.memory.Release()
	}
}

func (c *conn) payBack(f *frame) {
	if f.credit {
		f.credit = false
		<-c.credits
	}
}

func (c *conn) refuse(f *frame, err error) {
	e := c.server.statusOf(f.Type, err)
	c.server.metrics.errors.WithLabelValues(e.Code).Inc()
	c.respond(f, wire.FrameError, e)
}

// respond appends a response to the send buffer. If the buffer is full, it waits. The response
// replaces its request in the server's budget, and counts until it is sent. So a request that was
// answered never takes the room of the client's next one.
func (c *conn) respond(f *frame, t wire.FrameType, message wire.Marshaler) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for len(c.unsent) > maxUnsentBytes && !c.broken {
		c.changed.Wait()
	}
	if c.broken || c.closing {
		return
	}
	var err error
	if c.unsent, err = wire.AppendFrame(c.unsent, t, c.compress|wire.FlagLast, f.ID, message); err != nil {
		// An error frame is never too large.
		c.unsent, _ = wire.AppendFrame(c.unsent, wire.FrameError, wire.FlagLast, f.ID, c.server.statusOf(f.Type, err))
	}
	c.server.options.Memory.Overdraw(c.principal, len(c.unsent)-c.counted)
	c.counted = len(c.unsent)
	c.unreserve(f)
	c.changed.Broadcast()
}

// write sends responses until the connection is closing and all are sent, or the connection breaks.
func (c *conn) write() {
	var sending []byte
	for {
		c.mu.Lock()
		for len(c.unsent) == 0 && !c.closing && !c.broken {
			c.changed.Wait()
		}
		if c.broken || len(c.unsent) == 0 {
			c.mu.Unlock()
			return
		}
		counted := c.counted
		sending, c.unsent, c.counted = c.unsent, sending[:0], 0
		c.changed.Broadcast()
		c.mu.Unlock()
		if err := c.send(sending, counted); err != nil {
			c.kill()
			return
		}
		if cap(sending) > keptBufferBytes {
			sending = nil
		}
	}
}

// send writes responses, and returns the bytes that they count in the server's budget.
func (c *conn) send(responses []byte, counted int) error {
	if counted > 0 { // a goaway counts nothing, and may come while the first frame sets the principal
		defer c.server.options.Memory.Return(c.principal, counted)
	}

	// If this fails, so does the write.
	_ = c.net.SetWriteDeadline(time.Now().Add(c.server.options.RequestTimeout))
	_, err := c.net.Write(responses)
	return err
}

// isTemporary reports whether accepting a connection may succeed later.
func isTemporary(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ECONNABORTED) ||
		errors.Is(err, syscall.ENOMEM)
}
