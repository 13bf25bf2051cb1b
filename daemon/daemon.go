// Package daemon runs a node with its listeners. It is vectord serve without the flags, and tests
// start the same assembly.
package daemon

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"regexp"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/node"
)

const (
	// StopWithin limits the time from the end of Run's context to the end of the process. drainWithin
	// is the part of it in which requests may finish. The rest is for closing the data directory.
	StopWithin  = 10 * time.Second
	drainWithin = 6 * time.Second
)

// Config describes a daemon. Errors about the addresses name the flags of vectord serve.
type Config struct {
	Node node.Config // its Metrics are replaced; its Logger also serves the daemon
	ServerOptions
	// HTTP, GRPC and TCP are the addresses to listen on. Empty: no such listener.
	HTTP, GRPC, TCP string
	// Socket, if not nil, returns a further listener for HTTP without TLS. It is called once the data
	// directory is open.
	Socket func() (net.Listener, error)
	// Unneeded, if not nil, is called each second, and ends Run by returning true.
	Unneeded    func(*node.Node) bool
	Certificate *Certificate // for clients; nil: no TLS
	// Listening, if not nil, is called with the URL of each listener once it serves. protocol is
	// http, grpc, tcp or unix.
	Listening func(protocol, url string)

	open func(c *Config, httpPort int) (*opened, error) // for tests; nil: openNode

	former map[string]string // by protocol, where Run has listened before a restart
}

// Run serves until ctx ends or a listener fails. If another node sends a new state, Run opens the
// data directory and the listeners again. If Run has not returned StopWithin after ctx has ended,
// it calls hung, which should end the process.
func Run(ctx context.Context, c Config, hung func()) error {
	// Use a watchdog instead of a context, because any part of the shutdown could hang.
	finished := make(chan struct{})
	defer close(finished)
	context.AfterFunc(ctx, func() {
		select {
		case <-finished:
		case <-time.After(StopWithin):
			hung()
		}
	})
	for again := true; again; {
		d, err := Start(c)
		if err != nil {
			return err
		}
		again, err = d.wait(ctx, c.Unneeded)
		if err = errors.Join(err, d.Close()); err != nil {
			return err
		}
		c.former = map[string]string{}
		for _, l := range d.listeners {
			c.former[l.protocol] = l.Addr().String()
		}
	}
	return nil
}

// Daemon is a node that serves on its listeners.
type Daemon struct {
	*opened
	listeners []*listener // the first one is for HTTP
	failed    chan error  // gets an error from each listener that ends
	logger    *slog.Logger
}

// opened is a data directory with its servers.
type opened struct {
	io.Closer
	node    *node.Node
	metrics *prometheus.Registry
	servers map[string]protocolServer // by protocol
	reopen  <-chan struct{}           // see node.Node.Reopen
}

type protocolServer interface {
	Serve(net.Listener) error
	ServeTLS(net.Listener, *tls.Config) error
	Shutdown(context.Context) error
}

// unix is the protocol of Config.Socket.
const unix = "unix"

type listener struct {
	net.Listener
	protocol string
	url      string
	close    func() error
}

func newListener(socket net.Listener, protocol string) *listener {
	return &listener{Listener: socket, protocol: protocol, close: sync.OnceValue(socket.Close)}
}

// Close returns only when the port is free, so that a restart can listen on it. A socket's second
// Close returns at once, even if its server's first one is still under way.
func (l *listener) Close() error { return l.close() }

// Start opens the node and begins to serve. The caller must close the result.
func Start(c Config) (_ *Daemon, err error) {
	c.Node.Logger = cmp.Or(c.Node.Logger, slog.Default())
	d := &Daemon{logger: c.Node.Logger}
	defer func() {
		if err != nil {
			d.closeListeners()
		}
	}()
	// Listen first, so that an address in use is reported before the data directory is opened and
	// locked.
	for _, address := range c.Addresses() {
		// Clients know the port that the system has chosen for port 0. Keep it, unless it is taken now.
		if former, ok := c.former[address.Protocol]; ok && d.listen(Address{address.Protocol, former}) == nil {
			continue
		}
		if err := d.listen(address); err != nil {
			return nil, err
		}
	}
	begin, open := time.Now(), openNode
	if c.open != nil {
		open = c.open
	}
	httpPort := 0
	if c.HTTP != "" {
		httpPort = d.listeners[0].Addr().(*net.TCPAddr).Port
	}
	if d.opened, err = open(&c, httpPort); err != nil {
		return nil, err
	}
	if c.Socket != nil {
		socket, err := c.Socket()
		if err != nil {
			return nil, errors.Join(fmt.Errorf("listen on the socket of the data directory: %w", err), d.opened.Close())
		}
		d.listeners, d.servers[unix] = append(d.listeners, newListener(socket, unix)), d.servers["http"]
	}
	d.failed = make(chan error, len(d.listeners))
	for _, l := range d.listeners {
		scheme, secure := l.protocol, c.Certificate.config()
		if l.protocol == unix {
			secure = nil
		} else if secure != nil {
			scheme += "s"
		}
		l.url = fmt.Sprintf("%s://%s", scheme, l.Addr())
		go func() { d.failed <- serve(d.servers[l.protocol], l, secure) }()
		d.logger.Info("listening", "url", l.url, "started_in", time.Since(begin).Round(time.Millisecond).String())
		if c.Listening != nil {
			c.Listening(l.protocol, l.url)
		}
	}
	return d, nil
}

// Address is where the daemon listens for one protocol.
type Address struct{ Protocol, HostPort string }

// Addresses returns the addresses on which the daemon will listen, the HTTP address first.
func (c *Config) Addresses() (addresses []Address) {
	if c.HTTP != "" {
		addresses = append(addresses, Address{"http", c.HTTP})
	}
	if c.GRPC != "" {
		addresses = append(addresses, Address{"grpc", c.GRPC})
	}
	if c.TCP != "" && c.Node.Ledger == nil { // the protocol is for tasks, which a ledger does not have
		addresses = append(addresses, Address{"tcp", c.TCP})
	}
	return addresses
}

func (d *Daemon) listen(a Address) error {
	socket, err := net.Listen("tcp", a.HostPort)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("--%s: another program, perhaps another vectord, already listens on %s: stop it, or choose another address",
			a.Protocol, a.HostPort)
	case err != nil:
		return fmt.Errorf("--%s: %w", a.Protocol, err)
	}
	d.listeners = append(d.listeners, newListener(socket, a.Protocol))
	return nil
}

// liveHeap selects go_gc_heap_live_bytes: the memory that was in use at the last garbage
// collection. Unlike go_memstats_heap_alloc_bytes, it does not contain garbage, so it shows leaks.
var liveHeap = collectors.GoRuntimeMetricsRule{Matcher: regexp.MustCompile("^/gc/heap/live:bytes$")}

func openNode(c *Config, httpPort int) (*opened, error) {
	metrics := prometheus.NewRegistry()
	metrics.MustRegister(collectors.NewGoCollector(collectors.WithGoCollectorRuntimeMetrics(liveHeap)),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	if c.Certificate != nil {
		c.Certificate.register(metrics)
	}
	c.Node.Metrics = metrics
	n, err := node.Open(c.Node)
	if err != nil {
		return nil, err
	}
	s := NewServers(n, c.ServerOptions, Environment{MemoryLimit: c.Node.MemoryLimit, HTTPPort: httpPort,
		Logger: c.Node.Logger, Metrics: metrics, Tracer: c.Node.Tracer})
	return &opened{Closer: n, node: n, metrics: metrics, reopen: n.Reopen(),
		servers: map[string]protocolServer{"http": s.HTTP, "grpc": s.GRPC, "tcp": s.TCP}}, nil
}

// serve runs a server. It always returns an error, because a server should not end by itself.
func serve(s protocolServer, l *listener, secure *tls.Config) error {
	var err error
	if secure != nil {
		err = s.ServeTLS(l, secure)
	} else {
		err = s.Serve(l)
	}
	if err == nil {
		err = errors.New("the listener closed")
	}
	return fmt.Errorf("serve %s: %w", l.Addr(), err)
}

// Node returns the daemon's node.
func (d *Daemon) Node() *node.Node { return d.node }

// Metrics returns the registry that /metrics shows.
func (d *Daemon) Metrics() *prometheus.Registry { return d.metrics }

// URL returns the URL of the HTTP API.
func (d *Daemon) URL() string { return d.listeners[0].url }

// Address returns the host and the port of a protocol, or "" if the daemon does not serve it.
func (d *Daemon) Address(protocol string) string {
	for _, l := range d.listeners {
		if l.protocol == protocol {
			return l.Addr().String()
		}
	}
	return ""
}

// wait waits until the daemon must close, and reports whether it should start again.
func (d *Daemon) wait(ctx context.Context, unneeded func(*node.Node) bool) (again bool, err error) {
	for {
		var ticks <-chan time.Time
		if unneeded != nil {
			ticks = time.After(service.Aligned(time.Second))
		}

		select {
		case err = <-d.failed:
		case <-ctx.Done():
			d.logger.Info("shutting down")
		case <-d.reopen:
			d.logger.Info("restarting with the state that another node has sent")
			again = true
		case <-ticks:
			if !unneeded(d.node) {
				continue
			}
			d.logger.Info("shutting down until a client needs the server again")
		}
		return again, err
	}
}

// Close lets running requests finish for a few seconds, and then closes the node. Call it once.
func (d *Daemon) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), drainWithin)
	defer cancel()
	var all sync.WaitGroup
	for _, l := range d.listeners {
		all.Go(func() {
			if err := d.servers[l.protocol].Shutdown(ctx); err != nil {
				d.logger.Warn("some requests were cut off", "address", l.Addr().String(), "error", err)
			}
		})
	}
	all.Wait()
	defer d.closeListeners()
	return d.opened.Close()
}

func (d *Daemon) closeListeners() {
	for _, l := range d.listeners {
		_ = l.Close() // its server may have closed it
	}
}
