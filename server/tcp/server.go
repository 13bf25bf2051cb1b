// Package tcpserver speaks vectord's own protocol over TCP (docs/reference/protocol.md). Its frames
// contain MessagePack. A frame carries a batch of new tasks, a batch of calls about tasks, a poll
// for tasks, points to write, or a search. The server may answer them in any order.
//
// One goroutine reads from a connection and another writes to it. Each kind of frame has a lane. A
// lane serves its frames one after the other, so tasks are submitted in the order in which the
// client sends them. If several frames have piled up in a lane, it passes them to the scheduler in
// one call. Searches run concurrently, and each poll for tasks has its own goroutine, because it
// waits.
//
// Only a leader can serve tasks, so other nodes relay these frames to it; see relay.go.
//
// The server reuses the memory of a frame, so it copies everything that it passes to the scheduler
// and the Engine.
//
// This package is not a stable API: it may change in any release.
package tcpserver

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/wire"
)

// Engine stores the points. See backend.Points.
type Engine interface {
	auth.Engine
	Write(ctx context.Context, collection string, ops []api.Operation, o api.WriteOptions) ([]api.UpdateResult, error)
	Search(ctx context.Context, collection string, q api.Query) ([]api.Hit, error)
}

// The defaults of Options, and limits without an option.
const (
	DefaultRequestTimeout = 30 * time.Second
	DefaultIdleTimeout    = 2 * time.Minute
	DefaultReconnectGrace = 2 * time.Second
	DefaultMaxConnections = 1024

	credits          = 64       // unanswered frames per connection; the server reads no more until it has answered some
	maxPolls         = 64       // polls for tasks per connection; they take no credits
	maxAgents        = 1_000    // agents that lease over one connection
	searchers        = 2        // concurrent searches per connection
	maxUnsentBytes   = 1 << 20  // unsent responses per connection; beyond it, requests wait
	maxLeasedBytes   = 15 << 20 // tasks in one response; the others are returned to their queues
	maxHelloBytes    = 16 << 10 // size of the first frame, before authentication
	helloTimeout     = 5 * time.Second
	readBufferBytes  = 64 << 10
	keptBufferBytes  = 1 << 20                // largest buffer that is reused
	overloadedFor    = 100 * time.Millisecond // pause that clients are asked for when a limit is reached
	keepAlivePeriod  = 5 * time.Second        // between probes of a silent client
	keepAliveProbes  = 3                      // unanswered probes after which the connection ends
	endLeasesTimeout = 30 * time.Second
	lingerTimeout    = time.Second // for a client to close its connection after the server's last response
)

// Flags tells for which clients the protocol is switched off. Package flags implements it.
type Flags interface {
	wire.Flags
	// Has reports whether a flag exists.
	Has(flag string) bool
	// Version returns the version of the last change of any flag, and a channel that is closed at
	// the next change.
	Version() (version uint64, next <-chan struct{})
}

// Options configure a Server. The zero value serves everyone, without a key.
type Options struct {
	Keys auth.Keys
	// CaughtUp returns an error while this node is too far behind its cluster to admit clients. If
	// CaughtUp is nil, the server always admits clients.
	CaughtUp func() error
	// Consistency is nil if the server is in no cluster.
	Consistency backend.Consistency
	// Team returns the scheduler of a team. It must return the same comparable value whenever it is
	// called with the same name. nil: no teams.
	Team func(ctx context.Context, name string) (backend.TaskBroker, error)
	// Leaders finds the nodes that serve tasks; nil: the server is in no cluster.
	Leaders Leaders
	// Flags can switch the protocol off at any time, for some or all clients; nil: it is always on.
	// The clients then find the HTTP API at HTTPPort.
	Flags    Flags
	HTTPPort int

	// RequestTimeout limits the time for a request, except for the time that a poll waits for
	// tasks. It also limits the time to receive a frame and the time to send responses. 0 means
	// DefaultRequestTimeout.
	RequestTimeout time.Duration
	// IdleTimeout limits how long a client may be silent while it waits for nothing; 0 means
	// DefaultIdleTimeout.
	IdleTimeout time.Duration
	// ReconnectGrace is how long an agent may take to reconnect before its leases end; 0 means
	// DefaultReconnectGrace.
	ReconnectGrace time.Duration
	MaxConnections int // 0 means DefaultMaxConnections
	// Memory limits all frames and answers in memory together. Servers of other protocols may use
	// the same one. nil means that this server has its own, of quota.DefaultMemoryBytes.
	Memory *quota.Memory

	Version string // of this build; empty means api.Version

	Logger  *slog.Logger         // nil means slog.Default()
	Metrics *prometheus.Registry // registers the server's metrics; nil means that they are not exported
}

func (o *Options) setDefaults() {
	o.RequestTimeout = cmp.Or(o.RequestTimeout, DefaultRequestTimeout)
	o.IdleTimeout = cmp.Or(o.IdleTimeout, DefaultIdleTimeout)
	o.ReconnectGrace = cmp.Or(o.ReconnectGrace, DefaultReconnectGrace)
	o.MaxConnections = cmp.Or(o.MaxConnections, DefaultMaxConnections)
	o.Memory = cmp.Or(o.Memory, quota.NewMemory(quota.DefaultMemoryBytes))
	o.Version = cmp.Or(o.Version, api.Version)
	o.Logger = cmp.Or(o.Logger, slog.Default())
	o.Metrics = cmp.Or(o.Metrics, prometheus.NewRegistry())
}

// Server serves tasks and points over TCP. Its methods may be called concurrently.
type Server struct {
	scheduler  backend.TaskBroker
	engine     Engine
	options    Options
	authorizer *auth.Authorizer
	metrics    *metrics
	log        *slog.Logger
	agents     *agents
	relayed    *quota.Limit // shares of the connections from other nodes

	buffers sync.Pool // *[]byte

	mu       sync.Mutex // guards the fields below
	listener map[net.Listener]bool
	conns    map[*conn]bool
	draining bool
	ended    sync.WaitGroup // waits for the goroutines that serve conns
}

// New returns a server of s and e. It panics if another Server uses the same o.Metrics, or if
// tokens are enabled without a key to verify them.
func New(s backend.TaskBroker, e Engine, o Options) *Server {
	o.setDefaults()
	return &Server{scheduler: s, engine: e, options: o, authorizer: auth.New(o.Keys, e),
		metrics: newMetrics(o.Metrics), log: o.Logger, agents: newAgents(o.ReconnectGrace, o.Logger),
		relayed:  quota.New(o.MaxConnections, "relayed connections"),
		listener: map[net.Listener]bool{}, conns: map[*conn]bool{}}
}

// Serve accepts connections from ln until Shutdown, and then returns nil. It closes ln.
func (s *Server) Serve(ln net.Listener) error {
	return s.serve(s.limited(ln))
}

// ServeTLS is Serve over TLS. The configuration must contain a certificate or a function that
// returns one.
func (s *Server) ServeTLS(ln net.Listener, config *tls.Config) error {
	if len(config.Certificates) == 0 && config.GetCertificate == nil && config.GetConfigForClient == nil {
		return errors.New("serve TLS: the configuration has no certificate")
	}
	return s.serve(tls.NewListener(s.limited(ln), config))
}

// limited wraps ln with the limits on connections.
func (s *Server) limited(ln net.Listener) net.Listener {
	return conns.Limit(ln, conns.Limits{Max: s.options.MaxConnections}, s.metrics.dropped.Inc)
}

func (s *Server) serve(ln net.Listener) error {
	defer ln.Close()
	if !s.addListener(ln) {
		return nil
	}
	if s.options.Flags != nil {
		ctx, stop := context.WithCancel(context.Background())
		defer stop()
		go service.Keep(ctx, s.log, s.followFlags)
	}
	for pause := time.Duration(0); ; {
		c, err := ln.Accept()
		var network net.Error
		switch {
		case err == nil:
			pause = 0
			s.add(newConn(s, c))
		case s.isDraining():
			return nil
		case errors.As(err, &network) && network.Timeout(), isTemporary(err): // for example too many open files: retry
			pause = min(max(2*pause, 5*time.Millisecond), time.Second)
			s.log.Warn("accept TCP connection", "error", err, "again_in", pause)
			time.Sleep(pause)
		default:
			return fmt.Errorf("serve TCP on %s: %w", ln.Addr(), err)
		}
	}
}

// followFlags ends the connections of clients for whom the protocol is switched off. It returns
// when ctx ends.
func (s *Server) followFlags(ctx context.Context) {
	for {
		_, next := s.options.Flags.Version()
		if s.options.Flags.Has(api.FlagBinaryProtocol) {
			s.agents.spare()
		}
		s.drainSwitchedOff()
		select {
		case <-next:
		case <-ctx.Done():
			return
		}
	}
}

func (s *Server) drainSwitchedOff() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		if err := c.checkOn(); err != nil {
			c.drain(err)
		}
	}
}

func (s *Server) addListener(ln net.Listener) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.draining {
		return false
	}
	s.listener[ln] = true
	return true
}

func (s *Server) isDraining() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.draining
}

// add starts to serve a connection, and returns a channel that is closed when it has ended.
func (s *Server) add(c *conn) <-chan struct{} {
	ended := make(chan struct{})
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.draining {
		_ = c.net.Close() // nothing was sent yet
		close(ended)
		return ended
	}

	s.conns[c] = true
	s.ended.Go(func() {
		defer close(ended)
		c.survive(c.serve)
		s.mu.Lock()
		delete(s.conns, c)
		s.mu.Unlock()
	})
	return ended
}

// Shutdown stops accepting, asks the clients to disconnect, answers the running requests and closes
// the connections. Agents keep their leases. If ctx ends first, it cuts off the remaining
// connections and returns ctx's error.
func (s *Server) Shutdown(ctx context.Context) error {
	s.agents.stop()
	s.mu.Lock()
	s.draining = true
	for ln := range s.listener {
		ln.Close()
	}
	for c := range s.conns {
		c.drain(api.Errorf(api.KindClosed, "the server is shutting down"))
	}
	s.mu.Unlock()
	ended := make(chan struct{})
	go func() {
		s.ended.Wait()
		close(ended)
	}()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	for c := range s.conns {
		c.kill()
	}
	s.mu.Unlock()
	return fmt.Errorf("shut down TCP: %w", ctx.Err())
}

// reserve takes n bytes for a frame without waiting. The reading goroutine must not wait, because
// it would hold up the heartbeats and pings behind the frame. Clients would drop the connection.
func (f *frame) reserve(n int) error { return withPause(f.memory.TryTake(n)) }

// await is like reserve, but waits for the bytes as a request over HTTP does.
func (f *frame) await(ctx context.Context, n int) error { return withPause(f.memory.Take(ctx, n)) }

// withPause tells the client how long to wait if memory is in use.
func withPause(err error) error {
	if api.KindOf(err) == api.KindOverloaded {
		return &api.Error{Kind: api.KindOverloaded, RetryAfter: overloadedFor, Text: err.Error()}
	}
	return err
}

// buffer returns an empty buffer of at least the given size.
func (s *Server) buffer(size int) []byte {
	if b, ok := s.buffers.Get().(*[]byte); ok && cap(*b) >= size {
		return (*b)[:0]
	}
	return make([]byte, 0, size)
}

func (s *Server) giveBack(b []byte) {
	if cap(b) > 0 && cap(b) <= keptBufferBytes {
		s.buffers.Put(&b)
	}
}

// statusOf converts an error to its form for the client, and logs internal errors.
func (s *Server) statusOf(t wire.FrameType, err error) *wire.Error {
	var denied *auth.Denial
	if errors.As(err, &denied) {
		none := api.EffectNone.String()
		if denied.Kind == auth.Forbidden {
			return &wire.Error{Status: 403, Code: "forbidden", Text: denied.Text, Effect: none}
		}
		return &wire.Error{Status: 401, Code: "unauthenticated", Text: denied.Text, Effect: none}
	}
	s.logInternal(t, err)
	e := wire.ErrorOf(err)
	if api.CodeOf(err) == api.CodeBinaryOff {
		e.HTTPPort = s.options.HTTPPort
	}
	return e
}

// logInternal logs an internal error. The client does not get its text.
func (s *Server) logInternal(t wire.FrameType, err error) {
	if err != nil && api.KindOf(err) == api.KindInternal {
		s.log.Error("request failed", "frame", t.String(), "error", err)
	}
}
