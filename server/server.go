// Package server speaks HTTP for an Engine and a Scheduler: it decodes a request, makes one call
// and encodes the response. Requests for the Engine have the form of Qdrant's REST API; the other
// routes follow its conventions.
//
// Every request passes the same steps, in this order:
//   - the limits on connections, headers and concurrency
//   - authentication: the key or token
//   - authorization: the permission that the route declares, and its scope
//   - the body, beginning with its declared size
//   - the call and the response
//
// pipeline.go has these steps. The handlers are in groups, such as pointsAPI and tasksAPI. Each
// group lists its own routes and holds only the interfaces that it calls; routes.go assembles them.
//
// fasthttp owns the bytes of a request and reuses them after the handler, so the server copies
// everything that it passes to the Engine.
//
// This package is not a stable API: it may change in any release.
package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/fasthttp/router"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/valyala/fasthttp"
	"go.opentelemetry.io/otel/trace"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/monitor"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/memory"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/server/internal/console"
)

type (
	// Engine executes the requests for collections, points and memories.
	Engine = backend.Engine
	// Scheduler executes the requests for tasks, agents and states.
	Scheduler = backend.Scheduler
)

// The defaults of Options, and limits without an option.
const (
	DefaultRequestTimeout     = 30 * time.Second
	DefaultMaxBodyBytes       = 32 << 20
	DefaultHeaderTimeout      = 5 * time.Second
	DefaultIdleTimeout        = 90 * time.Second
	DefaultMaxConnections     = 4096
	DefaultMaxConcurrentCalls = DefaultMaxConnections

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

	// RequestTimeout limits a request, from its first byte to the response, unless the request is
	// very large or asks for another timeout; 0 means DefaultRequestTimeout.
	RequestTimeout time.Duration
	// HeaderTimeout limits the header of a request, from its first byte. For the first request of a
	// connection it begins with the connection. 0 means DefaultHeaderTimeout.
	HeaderTimeout time.Duration
	// IdleTimeout limits how long a connection stays open between requests; 0 means
	// DefaultIdleTimeout.
	IdleTimeout time.Duration
	// MaxBodyBytes limits one body, before and after decompression; 0 means DefaultMaxBodyBytes.
	MaxBodyBytes int
	// Memory limits all bodies and responses in memory together. Servers of other protocols may use
	// the same one. nil means that this server has its own, of quota.DefaultMemoryBytes.
	Memory *quota.Memory
	// MaxSnapshotBytes limits an uploaded snapshot; 0 means api.MaxSnapshotBytes.
	MaxSnapshotBytes   int64
	MaxConnections     int // 0 means DefaultMaxConnections
	MaxConcurrentCalls int // served at the same time; 0 means DefaultMaxConcurrentCalls

	Version string // of this build; empty means api.Version
	Commit  string // shown if not empty

	Tracer    trace.Tracer      // traces requests; nil: none
	Gate      *admission.Gate   // admits large bodies to decoding; nil means no gate
	MCP       MCPHandler        // answers POST /mcp; nil means no such route
	Scheduler Scheduler         // nil: no routes for queues, tasks, agents and states
	Pools     Pools             // local agents; nil: no routes for them
	Flags     Flags             // feature flags; nil: no routes for them
	Tenants   Tenants           // nil: no routes for them
	Schedules backend.Schedules // nil: no routes for them
	Webhooks  backend.Webhooks  // of queues; nil: no routes for them
	Memories  *memory.Manager   // of the server's engine; nil: one that finds no facts
	Converter Converter         // nil: only texts can be uploaded
	// Models answer POST /v1/embeddings, the last one if a request names none; nil: the route refuses.
	Models []*embedding.Identified
	// Purger erases deleted data; nil: the server refuses purges.
	Purger Purger
	// Backup returns the current state of the whole server; nil means no such route.
	Backup   func(context.Context) (api.Backup, error)
	Usage    func() monitor.Usage         // of the machine by this node; nil: unknown
	Measures func() []monitor.SeriesGroup // of this node, for its history
	Clock    Clock                        // nil: the routes for the time are refused
	// ManualClock is the clock of a server for tests; nil: its routes are refused.
	ManualClock api.ManualClock
	Cluster     Cluster // nil means a standalone server
	Teams       Teams   // teams with their own tasks, which need Cluster; nil: no routes for them
	Ledger      Ledger  // nil: the server is not a member of a ledger

	Dashboard fs.FS // files of the console, see package web; nil: none

	Logger  *slog.Logger         // nil means slog.Default()
	Metrics *prometheus.Registry // registers the server's metrics and is shown by /metrics; nil means a new registry
}

// Keys returns the keys, which the servers of the other protocols need too.
func (o *Options) Keys() auth.Keys {
	return auth.Keys{APIKey: o.APIKey, AltAPIKey: o.AltAPIKey, ReadOnlyAPIKey: o.ReadOnlyAPIKey, JWTRBAC: o.JWTRBAC,
		Now: o.Now}
}

// givenKeys returns the keys that are not empty.
func (o *Options) givenKeys() []string {
	return slices.DeleteFunc([]string{o.APIKey, o.AltAPIKey, o.ReadOnlyAPIKey}, func(key string) bool { return key == "" })
}

func (o *Options) bodyLimits() *bodyLimits {
	return &bodyLimits{bytes: o.MaxBodyBytes, snapshotBytes: o.MaxSnapshotBytes, timeout: o.RequestTimeout, gate: o.Gate,
		fileBytes: fileBytesMax(o.Memory)}
}

func (o *Options) setDefaults() {
	o.RequestTimeout = cmp.Or(o.RequestTimeout, DefaultRequestTimeout)
	o.HeaderTimeout = cmp.Or(o.HeaderTimeout, DefaultHeaderTimeout)
	o.IdleTimeout = cmp.Or(o.IdleTimeout, DefaultIdleTimeout)
	o.MaxBodyBytes = cmp.Or(o.MaxBodyBytes, DefaultMaxBodyBytes)
	o.Memory = cmp.Or(o.Memory, quota.NewMemory(quota.DefaultMemoryBytes))
	o.MaxSnapshotBytes = cmp.Or(o.MaxSnapshotBytes, api.MaxSnapshotBytes)
	o.MaxConnections = cmp.Or(o.MaxConnections, DefaultMaxConnections)
	o.MaxConcurrentCalls = cmp.Or(o.MaxConcurrentCalls, DefaultMaxConcurrentCalls)
	o.Version = cmp.Or(o.Version, api.Version)
	o.Logger = cmp.Or(o.Logger, slog.Default())
	o.Metrics = cmp.Or(o.Metrics, prometheus.NewRegistry())
}

// Server serves an Engine over HTTP. Its methods may be called concurrently.
type Server struct {
	options   Options
	log       *slog.Logger
	http      *fasthttp.Server
	dashboard *console.Handler
	routes    []route
	router    *router.Router

	// The steps of a request use these parts.
	limiter  *limiter
	guard    *guard
	bodies   *bodyLimits
	barrier  *readBarrier // nil: standalone
	position logPosition  // nil: standalone
	metrics  *metrics

	history   *monitor.History
	measuring sync.Once // starts the history, when the server begins to serve
	// readers waits for the goroutines that read from the engine outside of requests: the history, and
	// overviews that did not wait for all collections.
	readers sync.WaitGroup

	serving   context.Context // ends when shutdown begins; this ends all waits
	drain     context.CancelFunc
	mu        sync.Mutex // guards listeners; held while drain is called
	listeners []net.Listener
}

// New returns a server of e. It panics if another Server uses the same o.Metrics, or if o.JWTRBAC
// is set without o.APIKey.
func New(e Engine, o Options) *Server {
	o.setDefaults()
	s := &Server{options: o, log: o.Logger, dashboard: console.NewHandler(o.Dashboard),
		limiter: newLimiter(&o), bodies: o.bodyLimits()}
	s.serving, s.drain = context.WithCancel(context.Background())
	s.guard = &guard{authorizer: auth.New(o.Keys(), e), hasKey: len(o.givenKeys()) > 0, hosts: o.Hosts,
		origins: o.CORSOrigins, inCluster: o.Cluster != nil}
	if o.Cluster != nil {
		s.barrier, s.position = &readBarrier{o.Cluster, e, s.guard.authorizer}, o.Cluster
	}
	s.metrics = newMetrics(&o, &s.limiter.waiting)
	measures := []monitor.SeriesGroup{s.metrics.requestMeasures()}
	if o.Measures != nil {
		measures = append(o.Measures(), measures...)
	}
	s.history = monitor.NewHistory(measures)
	s.routes = s.newRoutes(e)
	s.router = s.newRouter()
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
		ConnState:             connStateChanged,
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
	return &clientListener{Listener: conns.Limit(ln, limits, s.metrics.dropped.Inc), serving: s.serving}
}

// connStateChanged is called by fasthttp when the state of a connection changes. A connection that
// is idle or closed has sent its response.
func connStateChanged(c net.Conn, state fasthttp.ConnState) {
	if state != fasthttp.StateIdle && state != fasthttp.StateClosed {
		return
	}
	if client, ok := conns.Find[*clientConn](c); ok {
		client.responseSent()
	}
}

func (s *Server) serve(ln net.Listener) error {
	if !s.addListener(ln) {
		return ln.Close()
	}
	s.measuring.Do(func() { s.readers.Go(func() { service.Keep(s.serving, s.log, s.history.Run) }) })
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
	if s.serving.Err() != nil {
		return false
	}
	s.listeners = append(s.listeners, ln)
	return true
}

// Shutdown stops accepting, ends the waits of requests, lets the running requests finish and closes
// their connections. If ctx ends first, it returns ctx's error. Serve accepts nothing afterwards.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	for _, ln := range s.listeners {
		_ = ln.Close() // fasthttp does not close it if Serve has only just begun
	}
	s.drain()
	s.mu.Unlock()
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
