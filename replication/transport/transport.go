package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

// Defaults of Options.
const (
	// DefaultBodyBytes has room for 64 MiB of data and their encoding.
	DefaultBodyBytes = 64<<20 + 1<<20
	DefaultHandlers  = 256
	DefaultQueue     = 4096
)

const (
	// handshakesMax is how many handshakes may run at the same time. A handshake begins with the
	// first packet and ends with the response to hello. Connections beyond the limit wait in the
	// kernel.
	//
	// A handshake may take handshakeTimeout, but only busyHandshakeTimeout while more than half of
	// handshakesMax are running. So a client that opens connections and sends nothing cannot keep
	// others out for long.
	handshakesMax        = 128
	handshakeTimeout     = 5 * time.Second
	busyHandshakeTimeout = time.Second
	// movedTimeout is how long a node may take to answer at its old address, if it was also seen at
	// another one.
	movedTimeout = 500 * time.Millisecond
	// inboundMax is how many connections from other nodes may be open.
	inboundMax = 8192
	// smallBudgetBytes and largeBudgetBytes limit how much memory the small and the large requests on
	// a node may use. The two limits are separate, so that large requests do not keep small ones out.
	// A request of the maximum length always fits.
	smallBudgetBytes = 256 << 20
	largeBudgetBytes = 512 << 20
	// clusterBytesMax, addressBytesMax and nodeBytesMax are the maximum lengths of the names in the
	// hello message. The address and the node's ID share one field.
	clusterBytesMax = 64
	addressBytesMax = math.MaxUint8 - 1 - nodeBytesMax
	nodeBytesMax    = 32
	// acceptBackoff is the backoff after a failed Accept, for example when there are no file
	// descriptors left.
	acceptBackoff = 50 * time.Millisecond
)

// keepAlive makes the kernel notice within about 20 s that a node has vanished. Idle streams of
// Raft have no other way to notice.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 3 * time.Second, Count: 3}

// Options configure a Transport. Cluster and Security are required.
type Options struct {
	// Cluster is the cluster's ID, 1 to 64 bytes. Nodes of other clusters are refused.
	Cluster string
	// Advertise is the address (host:port) at which other nodes reach this one. Their handlers get
	// it as the caller's address. If it is empty, the listener's address is used, which must then
	// not be a wildcard such as 0.0.0.0.
	Advertise string
	// Node is the node's ID, at most 32 bytes without spaces and @. The node refuses connections
	// that are meant for another node at this address (see At). If Node is empty, the node refuses
	// none.
	Node     string
	Security Security
	// BodyBytes is the longest body of a request or reply; 0: DefaultBodyBytes. It should be the
	// same on all nodes.
	BodyBytes int
	// Handlers is how many calls of one method run at the same time; 0: DefaultHandlers.
	Handlers int
	// Queue is how many calls of one method may wait while Handlers calls run. All others are
	// refused. 0: DefaultQueue.
	Queue      int
	Logger     *slog.Logger          // nil: slog.Default()
	Registerer prometheus.Registerer // of the metrics; nil: none
	// Dial connects to other nodes, and Listen accepts their connections, both below TLS. nil: TCP.
	// Tests simulate faults and whole networks here.
	Dial   func(ctx context.Context, address string) (net.Conn, error)
	Listen func(address string) (net.Listener, error)
}

func (o Options) withDefaults() (Options, error) {
	defaults := []struct {
		name  string
		field *int
		value int
	}{
		{"body bytes", &o.BodyBytes, DefaultBodyBytes},
		{"handlers", &o.Handlers, DefaultHandlers},
		{"queue", &o.Queue, DefaultQueue},
	}
	for _, d := range defaults {
		if *d.field == 0 {
			*d.field = d.value
		}
		if *d.field < 0 || *d.field > math.MaxInt32 {
			return o, api.Errorf(api.KindInvalid, "transport: %s %d is not between 1 and %d", d.name,
				*d.field, math.MaxInt32)
		}
	}
	if n := len(o.Cluster); n == 0 || n > clusterBytesMax {
		return o, api.Errorf(api.KindInvalid, "transport: the cluster's id has %d bytes, expected 1 to %d",
			n, clusterBytesMax)
	}
	if len(o.Node) > nodeBytesMax || strings.ContainsAny(o.Node, " @") {
		return o, api.Errorf(api.KindInvalid,
			"transport: the node's ID %q has more than %d bytes, or a space or @", o.Node, nodeBytesMax)
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.Dial == nil {
		dialer := &net.Dialer{KeepAliveConfig: keepAlive}
		o.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			return dialer.DialContext(ctx, "tcp", address)
		}
	}
	if o.Listen == nil {
		config := net.ListenConfig{KeepAliveConfig: keepAlive}
		o.Listen = func(address string) (net.Listener, error) {
			return config.Listen(context.Background(), "tcp", address)
		}
	}
	return o, nil
}

// Transport is a node's port in its cluster. Its methods may be called from any goroutine, except
// Handle and HandleWaiting.
type Transport struct {
	o         Options
	keys      *keyring // nil: plaintext
	listener  net.Listener
	advertise address
	metrics   *metrics
	methods   [math.MaxUint8 + 1]*method // does not change after Start
	budgets   [2]budget                  // of kindSmall and kindLarge
	ctx       context.Context            // cancelled by Close
	cancel    context.CancelFunc
	running   sync.WaitGroup                           // all long-lived goroutines
	permits   chan struct{}                            // has an element for each running handshake
	inbound   atomic.Int64                             // connections from other nodes that have finished their handshake
	log       atomic.Uint32                            // see SetLog
	locate    atomic.Pointer[func(node string) string] // see SetLocator
	links     links
	refusals  rate.Sometimes // limits how often refusals are logged

	mu      sync.Mutex // guards the fields below
	started bool
	closed  bool // nothing is added to running any more
	groups  map[uint32]*group
	peers   map[way]*peer
	conns   map[shutter]struct{} // for calls
}

// shutter is a connection for calls, which Close shuts.
type shutter interface{ shut() }

// address is the address at which a node is reached.
type address string

func (address) Network() string  { return "tcp" }
func (a address) String() string { return string(a) }

// Listen opens the port of a node. Connections wait until Start. Port 0 stands for any free port.
//
// Invalid Options return errors of KindInvalid.
func Listen(addr string, o Options) (*Transport, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	keys, err := newKeyring(o.Security, o.Logger)
	if err != nil {
		return nil, err
	}
	if keys == nil {
		tcp, err := net.ResolveTCPAddr("tcp", addr)
		if err != nil {
			return nil, api.Errorf(api.KindInvalid, "listen on %q: %v", addr, err)
		}
		if !tcp.IP.IsLoopback() {
			return nil, api.Errorf(api.KindInvalid,
				"listen on %q: plaintext is for loopback addresses only", addr)
		}
		addr = tcp.String() // so that it is not resolved a second time, to something else
	}
	listener, err := o.Listen(addr)
	if err != nil {
		return nil, fmt.Errorf("port of the cluster: %w", err)
	}
	advertise, err := advertised(o.Advertise, listener.Addr())
	if err != nil {
		listener.Close()
		return nil, err
	}
	t := &Transport{
		o: o, keys: keys, listener: listener, advertise: advertise,
		metrics:  newMetrics(o.Registerer, keys),
		permits:  make(chan struct{}, handshakesMax),
		refusals: rate.Sometimes{Interval: time.Second},
		links:    links{byNode: map[string]*link{}},
		groups:   map[uint32]*group{},
		peers:    map[way]*peer{},
		conns:    map[shutter]struct{}{},
	}
	t.budgets[0].max, t.budgets[1].max = smallBudgetBytes, int64(max(largeBudgetBytes, o.BodyBytes))
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t, nil
}

// advertised returns the address at which other nodes reach this one.
func advertised(given string, listener net.Addr) (address, error) {
	if given == "" {
		if tcp, ok := listener.(*net.TCPAddr); ok && tcp.IP.IsUnspecified() {
			return "", api.Errorf(api.KindInvalid,
				"listening on %s: also set the address that other nodes should dial", listener)
		}
		given = listener.String()
	}
	if _, _, err := net.SplitHostPort(given); err != nil || len(given) > addressBytesMax {
		return "", api.Errorf(api.KindInvalid,
			"address for other nodes %q: expected host:port of at most %d bytes", given, addressBytesMax)
	}
	return address(given), nil
}

// Handle makes h the handler of a method. Call it before Start, from one goroutine, and once per
// method. Anything else is a bug in the program, and panics.
func (t *Transport) Handle(m byte, h Handler) { t.handle(m, h, t.o.Handlers) }

// HandleWaiting does the same as Handle. It is for calls that wait for an event, such as an agent's
// request for a task. All accepted calls run at the same time, because the call that would wake
// them must never queue behind them.
func (t *Transport) HandleWaiting(m byte, h Handler) { t.handle(m, h, t.o.Handlers+t.o.Queue) }

func (t *Transport) handle(m byte, h Handler, atOnce int) {
	t.mu.Lock()
	started := t.started
	t.mu.Unlock()
	if started || t.methods[m] != nil {
		panic(fmt.Sprintf("transport: Handle(%d): started %t, handled %t", m, started, t.methods[m] != nil))
	}
	t.methods[m] = &method{handler: h, permits: make(chan struct{}, atOnce), max: int64(t.o.Handlers) + int64(t.o.Queue)}
}

// SetLog sets the number of the log that the node's data come from. From then on, the node and the
// nodes with another log refuse each other's connections. A node whose number is 0 has no data yet,
// and can connect to all nodes.
//
// Names do not keep clusters apart if two of them have the same one. A node could then reach the
// wrong cluster at an address that has changed hands, and one cluster's data would replace the
// other's.
func (t *Transport) SetLog(number uint32) { t.log.Store(number) }

// SetLocator sets a function that returns where a node was seen last, or an empty text. Connections
// to a certain node (see At) try that address if the given one does not lead to the node. If the
// addresses of most nodes change at the same time, the nodes find each other in no other way: they
// could only agree on a new list of addresses if they had a leader.
func (t *Transport) SetLocator(locate func(node string) string) { t.locate.Store(&locate) }

// Start begins to accept connections. Only the first call has an effect.
func (t *Transport) Start() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.started || t.closed {
		return
	}
	t.started = true
	t.running.Go(t.accept)
	t.o.Logger.Info("cluster port open", "listen", t.listener.Addr().String(), "advertise", t.advertise.String(),
		"cluster", t.o.Cluster, "plaintext", t.keys == nil)
}

// Addr returns the address that other nodes dial.
func (t *Transport) Addr() net.Addr { return t.advertise }

// Close closes all connections and returns when everything has ended. Calls of this node fail
// immediately. For calls of other nodes, Close cancels the handlers' contexts, waits for the
// handlers and sends their responses. It also closes the groups, although Raft should have done
// that before. A second call waits for the first.
func (t *Transport) Close() error {
	t.mu.Lock()
	first := !t.closed
	t.closed = true
	groups, conns := t.groups, t.conns
	t.groups, t.conns = nil, nil
	t.mu.Unlock()
	if first {
		t.cancel() // first, so that accept knows why its listener is closed
		t.listener.Close()
		var ending sync.WaitGroup
		for c := range conns {
			ending.Go(c.shut)
		}
		for _, g := range groups {
			ending.Go(func() { _ = g.Close() }) // always returns nil
		}
		ending.Wait()
	}
	t.running.Wait()
	if first {
		t.o.Logger.Info("cluster port closed", "listen", t.listener.Addr().String())
	}
	return nil
}

// start runs f in a goroutine that Close waits for. After Close, it returns false instead.
func (t *Transport) start(f func()) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return false
	}
	t.running.Go(f)
	return true
}

// add registers a connection for Close to shut. After Close, it returns false instead.
func (t *Transport) add(c shutter) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return false
	}
	t.conns[c] = struct{}{}
	t.metrics.connections.Inc()
	return true
}

// remove undoes add.
func (t *Transport) remove(c shutter) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.conns, c)
	t.metrics.connections.Dec()
}

// accept accepts connections until the listener is closed.
func (t *Transport) accept() {
	for {
		select {
		case t.permits <- struct{}{}:
		case <-t.ctx.Done():
			return
		}
		raw, err := t.listener.Accept()
		if err != nil {
			<-t.permits
			if t.ctx.Err() != nil {
				return
			}
			t.refusals.Do(func() { t.o.Logger.Warn("a connection to the cluster's port was not accepted", "error", err) })
			if service.Sleep(t.ctx, acceptBackoff) != nil {
				return
			}
			continue
		}
		if !t.start(func() { t.welcome(raw) }) {
			_ = raw.Close() // nothing was sent yet
			return
		}
	}
}

// welcome does the handshake of a connection. Unless the connection is a stream of a group, welcome
// returns only when the connection has ended.
func (t *Transport) welcome(raw net.Conn) {
	serve, err := t.handshake(raw)
	<-t.permits
	if err != nil {
		_ = raw.Close() // the other side already knows the reason
		if t.ctx.Err() == nil {
			t.metrics.refused.WithLabelValues(refusalReason(err)).Inc()
			t.refusals.Do(func() {
				t.o.Logger.Warn("a connection to the cluster's port was refused",
					"client", raw.RemoteAddr().String(), "error", err)
			})
		}
		return
	}
	serve()
}

// refusalReason returns the label that metrics use for a failed handshake.
func refusalReason(err error) string {
	var refusal *api.Error
	switch {
	case errors.As(err, &refusal):
		return refusal.Kind.String()
	case errors.Is(err, errNotHello):
		return "not vectord"
	case errors.Is(err, context.DeadlineExceeded):
		return "timeout"
	}
	return "handshake"
}

// handshake does the TLS handshake, reads the hello message and answers it, all within one timeout.
// It returns the function that serves the connection.
func (t *Transport) handshake(raw net.Conn) (serve func(), err error) {
	timeout := handshakeTimeout
	if len(t.permits) > handshakesMax/2 {
		timeout = busyHandshakeTimeout
	}
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	var h hello
	var settle func(conn net.Conn, accepted bool) func() // see reserve
	conn, err := within(ctx, t.secure(raw, (*keyring).server), func(conn net.Conn) error {
		if h, err = readHello(conn); err != nil {
			return err
		}
		err := h.check(t.o.Cluster, t.o.Node, t.log.Load())
		if err == nil {
			settle, err = t.reserve(h)
		}
		response := []byte{helloAccepted}
		if err != nil {
			response = appendRefusal(nil, err)
		}
		if _, e := conn.Write(response); e != nil && err == nil {
			err = fmt.Errorf("response to hello: %w", e)
		}
		return err
	})
	if settle != nil {
		serve = settle(conn, err == nil)
	}
	return serve, err
}

// reserve counts a new connection against the limits, or returns an error if the connection must be
// refused. The caller must then call the returned function settle. If the connection was not
// accepted, settle undoes the count. Otherwise it returns the function that serves the connection.
func (t *Transport) reserve(h hello) (settle func(conn net.Conn, accepted bool) (serve func()), err error) {
	if n := t.inbound.Add(1); n > inboundMax {
		t.inbound.Add(-1)
		return nil, overloaded("there are %d connections already", n-1)
	}
	if h.kind != kindRaft {
		return func(conn net.Conn, accepted bool) func() {
			if !accepted {
				t.inbound.Add(-1)
				return nil
			}
			return func() { t.serve(conn, h) }
		}, nil
	}
	t.mu.Lock()
	g := t.groups[h.group]
	t.mu.Unlock()
	if g == nil {
		err = notHere(h.group)
	} else {
		err = g.reserve()
	}
	if err != nil {
		t.inbound.Add(-1)
		return nil, err
	}
	return func(conn net.Conn, accepted bool) func() {
		if !accepted {
			t.inbound.Add(-1)
			g.unreserve()
			return nil
		}
		return func() { g.deliver(newStream(g, conn, false)) }
	}, nil
}

// serve serves a connection that belongs to no group, until it ends.
func (t *Transport) serve(conn net.Conn, h hello) {
	defer t.inbound.Add(-1)
	switch h.kind {
	case kindProbe:
		t.serveUntilClose(conn, t.serveProbes)
	case kindTunnel, kindSecondTunnel:
		t.serveUntilClose(conn, func(conn net.Conn) error { return t.serveTunnel(conn, h.kind) })
	default:
		t.serveCalls(conn, h)
	}
}

// serveUntilClose calls serve, and closes the connection afterwards or when the transport closes.
func (t *Transport) serveUntilClose(conn net.Conn, serve func(net.Conn) error) {
	defer context.AfterFunc(t.ctx, func() { _ = conn.Close() })()
	err := errors.Join(serve(conn), conn.Close())
	t.o.Logger.Debug("connection from a node ended", "client", conn.RemoteAddr().String(), "error", err)
}

// serveCalls serves a connection for calls until it ends.
func (t *Transport) serveCalls(conn net.Conn, h hello) {
	c := newServerConn(t, conn, h)
	if !t.add(c) {
		_ = conn.Close() // nothing was read yet
		return
	}
	defer t.remove(c)
	c.serve()
}

// At returns an address that reaches only the given node. A node that has lost its data may come
// back as a new node at the old address. It then refuses connections that are meant for the old
// node. Calls and groups accept such an address wherever they accept a plain one.
func At(node, address string) string { return node + "@" + address }

// nodeAt returns the node in a result of At, and an empty text for a plain address.
func nodeAt(address string) string {
	if node, _, one := strings.Cut(address, "@"); one {
		return node
	}
	return ""
}

// dialDirectly connects to another node without a detour. The address may be a result of At.
func (t *Transport) dialDirectly(ctx context.Context, address string, h hello) (net.Conn, error) {
	node, at, one := strings.Cut(address, "@")
	if !one {
		return t.dialAt(ctx, address, h)
	}
	h.to = node[:min(len(node), nodeBytesMax)]
	seen := ""
	if locate := t.locate.Load(); locate != nil {
		seen = (*locate)(node)
	}
	if seen == "" || seen == at {
		return t.dialAt(ctx, at, h)
	}
	first, cancel := context.WithTimeout(ctx, movedTimeout)
	defer cancel()
	if conn, err := t.dialAt(first, at, h); err == nil {
		return conn, nil
	}
	return t.dialAt(ctx, seen, h)
}

// dialAt connects to a plain address.
func (t *Transport) dialAt(ctx context.Context, address string, h hello) (net.Conn, error) {
	// A node that catches up sees old lists of members, in which another node may have its address.
	// It should not warn about its own connections.
	if address == string(t.advertise) {
		if err := h.checkNode(t.o.Node); err != nil {
			return nil, err
		}
	}
	raw, err := t.o.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return t.greet(ctx, raw, h)
}

// greet sends the hello message over a new connection, and reads the response. After an error, the
// connection is closed.
func (t *Transport) greet(ctx context.Context, raw net.Conn, h hello) (net.Conn, error) {
	h.version, h.log, h.cluster, h.from = version, t.log.Load(), t.o.Cluster, string(t.advertise)
	conn, err := within(ctx, t.secure(raw, (*keyring).client), func(conn net.Conn) error {
		if _, err := conn.Write(h.append(nil)); err != nil {
			return fmt.Errorf("hello: %w", err)
		}
		return readHelloResponse(conn)
	})
	if err != nil {
		_ = raw.Close() // it is not needed any more
		return nil, err
	}
	return conn, nil
}

// secure adds byte counting to a new connection, and TLS unless the port is plaintext.
func (t *Transport) secure(raw net.Conn, wrap func(*keyring, net.Conn) *tls.Conn) net.Conn {
	counted := countingConn{raw, t.metrics}
	if t.keys == nil {
		return counted
	}
	return wrap(t.keys, counted)
}

// within does the TLS handshake, if conn uses TLS, and then calls f. Both must finish before ctx
// ends.
func within(ctx context.Context, conn net.Conn, f func(conn net.Conn) error) (net.Conn, error) {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) }) // fails only if it is closed already
	err := handshakeTLS(ctx, conn)
	if err == nil {
		err = f(conn)
	}
	if !stop() { // the connection's deadline is in the past, or soon will be
		return nil, context.Cause(ctx)
	}
	if err != nil {
		return nil, err
	}
	return conn, nil
}

func handshakeTLS(ctx context.Context, conn net.Conn) error {
	secured, ok := conn.(*tls.Conn)
	if !ok {
		return nil
	}
	return secured.HandshakeContext(ctx)
}
