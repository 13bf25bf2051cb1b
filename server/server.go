// Package server speaks HTTP for an Engine and a Scheduler: it decodes a request, makes one call
// and encodes the answer. Requests for the Engine have the form of Qdrant's REST API; the other
// routes follow its conventions.
//
// Every request passes the same steps, in this order:
//   - the limits on connections, headers and concurrency
//   - authentication: the key or token
//   - authorization: the permission that the route declares, and its scope
//   - the body, beginning with its declared size
//   - the call and the answer
//
// The route table in routes.go is the only list of routes.
//
// fasthttp owns the bytes of a request and reuses them after the handler, so the server copies
// everything that it passes to the Engine.
package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"hash/maphash"
	"io/fs"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fasthttp/router"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/valyala/fasthttp"
	"go.opentelemetry.io/otel/trace"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/access"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/history"
	"github.com/vectord/vectord/internal/overview"
	"github.com/vectord/vectord/internal/share"
	"github.com/vectord/vectord/server/coding"
	"github.com/vectord/vectord/server/connection"
	"github.com/vectord/vectord/server/dashboard"
)

type (
	// Engine executes the requests for collections, points and memories.
	Engine = backend.Engine
	// Scheduler executes the requests for tasks, agents and states.
	Scheduler = backend.Scheduler
	// FactFinder extracts facts from conversations, for agents to remember.
	FactFinder = backend.FactFinder
)

// The defaults of Options, and limits without an option.
const (
	DefaultRequestTimeout     = 30 * time.Second
	DefaultMaxBodyBytes       = 32 << 20
	DefaultHeaderTimeout      = 5 * time.Second
	DefaultIdleTimeout        = 90 * time.Second
	DefaultMaxConnections     = 4096
	DefaultMaxConcurrentCalls = 1024

	// probeConnections are accepted beyond MaxConnections, for requests that need no credential, so
	// that health probes still reach a full server.
	probeConnections = 64

	maxHeaderBytes         = 16 << 10
	maxIdempotencyKeyBytes = 255
)

// Options configure a Server. The zero value serves everyone, without a key.
type Options struct {
	APIKey         string           // opens every route; if all keys are empty, requests need none
	AltAPIKey      string           // also opens every route, so that clients can change keys one by one
	ReadOnlyAPIKey string           // opens the routes that only read
	JWTRBAC        bool             // accept tokens (see package token); they are signed with APIKey, which is then required, or AltAPIKey
	Now            func() time.Time // by which tokens expire; nil: time.Now

	// CORSOrigins are the origins, such as "https://app.example.com", whose pages may send requests
	// from a browser. "*" allows every origin. Requests from other origins are refused.
	CORSOrigins []string

	// Hosts are additional host names, in lower case, that a server without a key accepts. Such a
	// server always accepts IP addresses and names that public DNS does not resolve. A server with
	// a key accepts every name.
	Hosts []string

	// RequestTimeout limits a request, from its first byte to the answer; 0 means
	// DefaultRequestTimeout.
	RequestTimeout time.Duration
	// HeaderTimeout limits the header of a request, from its first byte. For the first request of a
	// connection it begins with the connection. 0 means DefaultHeaderTimeout.
	HeaderTimeout time.Duration
	// IdleTimeout limits how long a connection stays open between requests; 0 means
	// DefaultIdleTimeout.
	IdleTimeout time.Duration
	// MaxBodyBytes limits one body, before and after decompression; 0 means DefaultMaxBodyBytes.
	MaxBodyBytes int
	// Memory limits all bodies and answers in memory together. Servers of other protocols may use
	// the same one. nil means that this server has its own, of share.DefaultMemoryBytes.
	Memory *share.Memory
	// MaxSnapshotBytes limits an uploaded snapshot; 0 means vectord.MaxSnapshotBytes.
	MaxSnapshotBytes   int64
	MaxConnections     int // 0 means DefaultMaxConnections
	MaxConcurrentCalls int // served at the same time; 0 means DefaultMaxConcurrentCalls

	Version string // of this build; empty means vectord.Version
	Commit  string // shown if not empty

	Tracer    trace.Tracer    // traces requests; nil: none
	Gate      *admission.Gate // admits large bodies to decoding; nil means no gate
	MCP       MCPHandler      // answers POST /mcp; nil means no such route
	Scheduler Scheduler       // nil: no routes for queues, tasks, agents and states
	Pools     Pools           // local agents; nil: no routes for them
	Flags     Flags           // feature flags; nil: no routes for them
	Schedules Schedules       // nil: no routes for them
	Webhooks  Webhooks        // of queues; nil: no routes for them
	Facts     FactFinder      // learns from conversations; nil: such requests are refused
	// Purger erases deleted data; nil: the server refuses purges.
	Purger Purger
	// Backup returns the current state of the whole server; nil means no such route.
	Backup   func(context.Context) (vectord.Backup, error)
	Usage    func() overview.Usage  // of the machine by this node; nil: unknown
	Measures func() []history.Group // of this node, for its history
	Clock    Clock                  // nil: the routes for the time are refused
	Cluster  Cluster                // nil means a standalone server
	Teams    Teams                  // teams with their own tasks, which need Cluster; nil: no routes for them
	Ledger   Ledger                 // nil: the server is not a member of a ledger

	Dashboard fs.FS // files of the console, see package web; nil: none

	Logger  *slog.Logger         // nil means slog.Default()
	Metrics *prometheus.Registry // registers the server's metrics and is shown by /metrics; nil means a new registry
}

func (o *Options) keys() access.Keys {
	return access.Keys{APIKey: o.APIKey, AltAPIKey: o.AltAPIKey, ReadOnlyAPIKey: o.ReadOnlyAPIKey, JWTRBAC: o.JWTRBAC,
		Now: o.Now}
}

func (o *Options) setDefaults() {
	o.RequestTimeout = cmp.Or(o.RequestTimeout, DefaultRequestTimeout)
	o.HeaderTimeout = cmp.Or(o.HeaderTimeout, DefaultHeaderTimeout)
	o.IdleTimeout = cmp.Or(o.IdleTimeout, DefaultIdleTimeout)
	o.MaxBodyBytes = cmp.Or(o.MaxBodyBytes, DefaultMaxBodyBytes)
	o.Memory = cmp.Or(o.Memory, share.NewMemory(share.DefaultMemoryBytes))
	o.MaxSnapshotBytes = cmp.Or(o.MaxSnapshotBytes, vectord.MaxSnapshotBytes)
	o.MaxConnections = cmp.Or(o.MaxConnections, DefaultMaxConnections)
	o.MaxConcurrentCalls = cmp.Or(o.MaxConcurrentCalls, DefaultMaxConcurrentCalls)
	o.Version = cmp.Or(o.Version, vectord.Version)
	o.Logger = cmp.Or(o.Logger, slog.Default())
	o.Metrics = cmp.Or(o.Metrics, prometheus.NewRegistry())
}

// Server serves an Engine over HTTP. Its methods may be called concurrently.
type Server struct {
	engine     Engine
	options    Options
	authorizer *access.Authorizer
	http       *fasthttp.Server
	router     *router.Router
	dashboard  *dashboard.Handler
	metrics    *metrics
	log        *slog.Logger

	routeMetrics []*routeMetrics         // in the order of routes
	description  func() *coding.Constant // the OpenAPI description, built when it is first requested
	id           string                  // identifies this process in telemetry
	seed         maphash.Seed            // for the hashes that identify clients
	hasKey       bool                    // requests must bring a key
	started      time.Time

	calls     atomic.Int64 // requests being served, except those of open routes
	writes    atomic.Int64 // the write requests among those in calls
	written   atomic.Int64 // the part of bodies that belongs to write requests
	waiting   atomic.Int64 // requests that wait, including those that other nodes forwarded
	waiters   *share.Waiters
	streams   atomic.Int64 // event streams being sent
	pages     atomic.Int64 // browser pages that wait for changes of flags
	downloads atomic.Int64 // snapshots being sent
	shares    shares
	history   *history.History
	measuring sync.Once // starts the history, when the server begins to serve
	// readers waits for the goroutines that read from the engine outside of requests: the history, and
	// overviews that did not wait for all collections.
	readers   sync.WaitGroup
	draining  atomic.Bool
	mu        sync.Mutex      // held while draining begins and while a listener is added
	listeners []net.Listener  // guarded by mu
	serving   context.Context // ends when shutdown begins; this ends all waits
	drain     context.CancelFunc

	buffers sync.Pool // *[]byte, for bodies
}

// shares counts how much each key uses of the counters of Server that have the same names.
type shares struct{ calls, writes, written, streams, pages, downloads *share.Limit }

func newShares(o *Options) shares {
	return shares{
		calls:     share.New(o.MaxConcurrentCalls, "requests at the same time"),
		writes:    share.New(shareOfWrites(o.MaxConcurrentCalls), "writes at the same time"),
		written:   share.New(shareOfWrites(o.Memory.Bytes()), "bytes of writes in memory"),
		streams:   share.New(maxEventStreams, "streams of events"),
		pages:     share.New(maxPages, "pages"),
		downloads: share.New(maxDownloads, "downloads of snapshots"),
	}
}

// New returns a server of e. It panics if another Server uses the same o.Metrics, or if o.JWTRBAC
// is set without o.APIKey.
func New(e Engine, o Options) *Server {
	o.setDefaults()
	s := &Server{engine: e, options: o, authorizer: access.New(o.keys(), e), log: o.Logger,
		dashboard:   dashboard.New(o.Dashboard),
		description: sync.OnceValue(func() *coding.Constant { return coding.NewConstant(describeAPI()) }),
		shares:      newShares(&o), id: rand.Text(), started: time.Now()}
	s.hasKey = o.APIKey != "" || o.AltAPIKey != "" || o.ReadOnlyAPIKey != ""
	s.serving, s.drain = context.WithCancel(context.Background())
	s.waiters, s.seed = share.NewWaiters(o.MaxConnections), maphash.MakeSeed()
	s.metrics = newMetrics(&s.options, &s.waiting)
	s.router = s.newRouter()
	measures := []history.Group{s.requestMeasures()}
	if o.Measures != nil {
		measures = append(o.Measures(), measures...)
	}
	s.history = history.New(measures)
	s.http = &fasthttp.Server{
		Name:                         "vectord",
		Handler:                      s.handle,
		ErrorHandler:                 s.handleMalformed,
		HeaderReceived:               s.headerReceived,
		StreamRequestBody:            true,
		DisablePreParseMultipartForm: true,
		MaxRequestBodySize:           o.MaxBodyBytes,
		ReadBufferSize:               maxHeaderBytes,
		ReadTimeout:                  min(o.HeaderTimeout, o.RequestTimeout), // headerReceived extends it for the body
		WriteTimeout:                 o.RequestTimeout,
		IdleTimeout:                  o.IdleTimeout,
		// The listener enforces the limit on connections. fasthttp's own limit is higher, because
		// it counts a closed connection a little longer.
		Concurrency:           2 * (o.MaxConnections + probeConnections),
		ConnState:             answered,
		TCPKeepalive:          true,
		CloseOnShutdown:       true,
		NoDefaultContentType:  true,
		SecureErrorLogMessage: true,
		Logger:                slogPrinter{o.Logger},
	}
	return s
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
	limits := conns.Limits{Max: s.options.MaxConnections, Spare: probeConnections}
	return &connection.Listener{Listener: conns.Limit(ln, limits, s.metrics.dropped.Inc)}
}

// answered is called by fasthttp when the state of a connection changes. A connection that is idle
// or closed has sent its answer.
func answered(c net.Conn, state fasthttp.ConnState) {
	if state != fasthttp.StateIdle && state != fasthttp.StateClosed {
		return
	}
	if client, ok := conns.Find[*connection.Conn](c); ok {
		client.Answered()
	}
}

func (s *Server) serve(ln net.Listener) error {
	if !s.addListener(ln) {
		return ln.Close()
	}
	s.measuring.Do(func() { s.readers.Go(func() { s.history.Run(s.serving) }) })
	if err := s.http.Serve(ln); err != nil {
		return fmt.Errorf("serve HTTP on %s: %w", ln.Addr(), err)
	}
	return nil
}

// addListener stores a listener, so that Shutdown can close it. It returns false if Shutdown was
// already called.
func (s *Server) addListener(ln net.Listener) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.draining.Load() {
		return false
	}
	s.listeners = append(s.listeners, ln)
	return true
}

// Shutdown stops accepting, ends the waits of requests, lets the running requests finish and closes
// their connections. If ctx ends first, it returns ctx's error. Serve accepts nothing afterwards.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.draining.Store(true)
	for _, ln := range s.listeners {
		_ = ln.Close() // fasthttp does not close it if Serve has only just begun
	}
	s.mu.Unlock()
	s.drain()
	if err := s.http.ShutdownWithContext(ctx); err != nil && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("shut down HTTP: %w", err)
	}
	s.readers.Wait() // the caller may close the engine afterwards
	return nil
}

// slogPrinter logs fasthttp's messages, which are about single connections, at debug level.
type slogPrinter struct{ log *slog.Logger }

func (p slogPrinter) Printf(format string, args ...any) {
	p.log.Debug("http connection", "event", fmt.Sprintf(format, args...))
}
