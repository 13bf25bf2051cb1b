// Package grpcserver serves an Engine over gRPC with the public interface of Qdrant: the services
// Qdrant, Collections, Points and Snapshots. Their messages and server interfaces come from the
// package qdrant of Qdrant's Go client. Like package server, it decodes a message, makes one call
// and encodes the response.
//
// Every call passes the same steps, in this order:
//   - the limits on connections, headers and concurrency
//   - authentication: the key or token
//   - receiving the message
//   - authorization: the permission that the method declares, for the collection that the message
//     names
//   - the call and the response
//
// The table in methods.go has a row for each method.
//
// This package is not a stable API: it may change in any release.
package grpcserver

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/qdrant/go-client/qdrant"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/encoding/gzip" // has clients compress messages if they want to
	"google.golang.org/grpc/keepalive"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/conns"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/rest"
)

// Engine executes the calls.
type Engine interface {
	backend.Collections
	backend.Points
	backend.Snapshots
}

// The defaults of Options, and limits without an option.
const (
	DefaultRequestTimeout     = 30 * time.Second
	DefaultMaxConnections     = 4096
	DefaultMaxConcurrentCalls = 4096

	// streamsMax limits the calls of one connection. Its client holds further calls back. The limit
	// is below all shares of DefaultMaxConcurrentCalls, so one connection alone is never refused.
	streamsMax = 1024

	// A call that waits for memory buffers at most streamWindowBytes. The window grows to the size of
	// a message when the server reads it. connectionWindowBytes must fill a fast link.
	streamWindowBytes     = 128 << 10
	connectionWindowBytes = 16 << 20

	// connectWithin limits the time for the TLS handshake and the first frames of a connection.
	connectWithin = 5 * time.Second

	// probeConnections are accepted beyond MaxConnections, for calls that need no credential, so
	// that health probes still reach a full server.
	probeConnections = 64

	maxHeaderBytes         = 16 << 10
	maxIdempotencyKeyBytes = 255

	// pingsApart is the shortest allowed interval between a client's keepalive pings, even if the
	// client makes no calls. Connections of clients that ping more often are closed. Qdrant's Go
	// client pings every 10 s.
	pingsApart = 5 * time.Second

	// idlePing and pingTimeout limit how long a connection stays open after its client has silently
	// disappeared.
	idlePing    = time.Minute
	pingTimeout = 20 * time.Second
)

// Options configure a Server. The zero value serves everyone, without a key.
type Options struct {
	Keys auth.Keys
	// CaughtUp returns an error while this node is too far behind its cluster to answer calls. If
	// CaughtUp is nil, the server always answers calls.
	CaughtUp func() error
	// Consistency is nil if the server is in no cluster.
	Consistency backend.Consistency
	// Nodes tells where the shards of collections are. nil: the server is in no cluster.
	Nodes rest.Nodes

	// RequestTimeout limits a call, from its first byte to the response, unless the call is very large
	// or has a deadline or timeout of its own; 0 means DefaultRequestTimeout.
	RequestTimeout time.Duration
	// MaxMessageBytes limits one message, before and after decompression; 0 means what Memory allows.
	MaxMessageBytes int
	// Memory limits all messages and answers in memory together. Servers of other protocols may use
	// the same one. nil means that this server has its own, of quota.DefaultMemoryBytes.
	Memory             *quota.Memory
	MaxConnections     int // 0 means DefaultMaxConnections
	MaxConcurrentCalls int // served at the same time; 0 means DefaultMaxConcurrentCalls

	Version string // of this build; empty means api.Version
	Commit  string // shown if not empty

	Logger  *slog.Logger         // nil means slog.Default()
	Metrics *prometheus.Registry // registers the server's metrics; nil means that they are not exported
}

func (o *Options) setDefaults() {
	o.RequestTimeout = cmp.Or(o.RequestTimeout, DefaultRequestTimeout)
	o.Memory = cmp.Or(o.Memory, quota.NewMemory(quota.DefaultMemoryBytes))
	o.MaxMessageBytes = cmp.Or(o.MaxMessageBytes, o.Memory.RequestBytesMax())
	o.MaxConnections = cmp.Or(o.MaxConnections, DefaultMaxConnections)
	o.MaxConcurrentCalls = cmp.Or(o.MaxConcurrentCalls, DefaultMaxConcurrentCalls)
	o.Version = cmp.Or(o.Version, api.Version)
	o.Logger = cmp.Or(o.Logger, slog.Default())
	o.Metrics = cmp.Or(o.Metrics, prometheus.NewRegistry())
}

// maxWrites returns how many write calls are served at the same time.
func (o *Options) maxWrites() int { return max(1, o.MaxConcurrentCalls/4*3) }

// Server serves an Engine over gRPC. Its methods may be called concurrently.
type Server struct {
	engine     Engine
	options    Options
	authorizer *auth.Authorizer
	metrics    *metrics
	log        *slog.Logger
	grpc       *grpc.Server

	calls atomic.Int64 // calls being served, except those of open methods
	// writes is the number of write calls being served. It has a lower limit than calls, because
	// writes wait while the cluster has no majority, and reads must still be served.
	writes atomic.Int64

	callShares, writeShares *quota.Limit // how much of calls and of writes each key uses
}

// New returns a server of e. It panics if another Server uses the same o.Metrics, or if tokens are
// enabled without a key to verify them.
func New(e Engine, o Options) *Server {
	o.setDefaults()
	s := &Server{
		engine:      e,
		options:     o,
		authorizer:  auth.New(o.Keys, e),
		metrics:     newMetrics(o.Metrics),
		log:         o.Logger,
		callShares:  quota.New(o.MaxConcurrentCalls, "calls at the same time"),
		writeShares: quota.New(o.maxWrites(), "writes at the same time"),
	}
	s.grpc = grpc.NewServer(
		grpc.StaticStreamWindowSize(streamWindowBytes),
		grpc.StaticConnWindowSize(connectionWindowBytes),
		grpc.MaxHeaderListSize(maxHeaderBytes),
		grpc.MaxConcurrentStreams(uint32(min(o.MaxConcurrentCalls, streamsMax))),
		grpc.ConnectionTimeout(connectWithin),
		grpc.Creds(handshake{insecure.NewCredentials()}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: pingsApart, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: idlePing, Timeout: pingTimeout}),
		grpc.ForceServerCodecV2(newCodec()),
		grpc.InTapHandle(interruptible),
		grpc.UnknownServiceHandler(s.handlerOf(&method{label: "other", rule: noSuchMethod, handle: unimplemented})),
	)
	s.register(&qdrant.Qdrant_ServiceDesc, health{s: s})
	s.register(&qdrant.Collections_ServiceDesc, collections{s: s})
	s.register(&qdrant.Points_ServiceDesc, points{s: s})
	s.register(&qdrant.Snapshots_ServiceDesc, snapshots{s: s})
	return s
}

// register registers the methods of a service as streams and wraps each with handlerOf. If they
// were registered as unary methods, grpc would receive the message before our code runs, even from
// unauthenticated clients.
func (s *Server) register(desc *grpc.ServiceDesc, service any) {
	streams := grpc.ServiceDesc{ServiceName: desc.ServiceName, HandlerType: desc.HandlerType, Metadata: desc.Metadata}
	for _, m := range desc.Methods {
		label := desc.ServiceName + "/" + m.MethodName
		handle := func(ctx context.Context, receive func(any) error, run grpc.UnaryServerInterceptor) (any, error) {
			return m.Handler(service, ctx, receive, run)
		}
		handler := s.handlerOf(&method{label: label, rule: rules[label], handle: handle})
		streams.Streams = append(streams.Streams, grpc.StreamDesc{StreamName: m.MethodName, Handler: handler})
	}
	s.grpc.RegisterService(&streams, service)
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
	config = config.Clone()
	config.NextProtos = []string{"h2"}
	return s.serve(tls.NewListener(s.limited(ln), config))
}

// limited wraps ln with the limits on connections.
func (s *Server) limited(ln net.Listener) net.Listener {
	return conns.Limit(ln, conns.Limits{Max: s.options.MaxConnections, Spare: probeConnections}, s.metrics.dropped.Inc)
}

func (s *Server) serve(ln net.Listener) error {
	if err := s.grpc.Serve(ln); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
		return fmt.Errorf("serve gRPC on %s: %w", ln.Addr(), err)
	}
	return nil
}

// Shutdown stops accepting, lets the running calls finish and closes their connections. If ctx ends
// first, it cuts off the remaining calls and returns ctx's error.
func (s *Server) Shutdown(ctx context.Context) error {
	ended := make(chan struct{})
	go func() {
		s.grpc.GracefulStop()
		close(ended)
	}()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
		s.grpc.Stop()
		return fmt.Errorf("shut down gRPC: %w", ctx.Err())
	}
}
