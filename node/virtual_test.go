package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
)

// virtual runs a test of a cluster in virtual time. Elections then take no real time, and the
// result does not depend on the speed of the machine. The nodes are connected by a memoryNetwork.
func virtual(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	defer func() {
		// When hashicorp/raft shuts down, it does not answer the requests in its channels. The
		// goroutines that wait for the answers stay in the bubble.
		if left := recover(); left != nil && !strings.HasSuffix(fmt.Sprint(left), "blocked goroutines remain") {
			panic(left)
		}
	}()
	testutil.Bubble(t, func(t *testing.T) {
		network := newMemoryNetwork(rand.New(rand.NewPCG(rand.Uint64(), 0)))
		network.folder = memoryFolder(t)
		networks.Store(t, network)
		t.Cleanup(func() { networks.Delete(t) })
		f(t)
	})
}

// seeded runs a test in virtual time several times with different seeds. Set VECTORD_SEED to repeat
// one of them. Long tests look for new faults, so they draw new seeds. Quick tests decide whether a
// change broke something, so they always begin with the same seed.
func seeded(t *testing.T, runs int, f func(t *testing.T, rng *rand.Rand)) {
	first := uint64(1)
	if strings.HasPrefix(t.Name(), "TestLong") {
		first = rand.Uint64() >> 32
	}
	if s := os.Getenv("VECTORD_SEED"); s != "" {
		var err error
		if first, err = strconv.ParseUint(s, 10, 64); err != nil {
			t.Fatal(err)
		}
		runs = 1
	}
	for seed := first; seed < first+uint64(runs); seed++ {
		t.Run(fmt.Sprint("VECTORD_SEED=", seed), func(t *testing.T) {
			virtual(t, func(t *testing.T) { f(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

// tempDir returns a temporary folder for a test. In virtual time it is in memory if possible,
// because a slow disk would only make the test take longer.
func tempDir(t testing.TB) string {
	network := networkOf(t)
	if network == nil {
		return t.TempDir()
	}

	dir, err := os.MkdirTemp(network.folder, "")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// memoryFolder returns the folder for all others of a test. It must be removed after all nodes have
// stopped: Pebble retries a failed compaction without a pause, which would stop virtual time.
func memoryFolder(t testing.TB) string {
	const memory = "/dev/shm"
	if _, err := os.Stat(memory); err != nil {
		return t.TempDir()
	}

	dir, err := os.MkdirTemp(memory, "vectord-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// networks has the networks of tests in virtual time, by their testing.TB.
var networks sync.Map

// networkOf returns the network of a test, or nil if the test runs in real time.
func networkOf(t testing.TB) *memoryNetwork {
	n, _ := networks.Load(t)
	network, _ := n.(*memoryNetwork)
	return network
}

// A memoryNetwork connects the nodes of a test. Each message takes a random time.
type memoryNetwork struct {
	folder string // see memoryFolder

	mu        sync.Mutex // guards the fields below
	rng       *rand.Rand
	earliest  time.Duration // shortest time that a message may take
	spread    time.Duration // how much longer it may take
	lastPort  int
	listeners map[string]*memoryListener // by address
	names     sync.Map                   // DNS: an address with a name (string) -> one with an IP address (string)
	faults    map[link]fault
	forgotten time.Time // a firewall drops the messages of all older connections
}

// A link carries the connections that one process makes to another one.
type link struct{ caller, callee *station }

// A fault says what is wrong with a link. The zero value means nothing.
type fault struct {
	refuses bool // closes connections
	silent  bool // drops all messages

	delay          time.Duration // is added to the time of each message
	bytesPerSecond int           // of each connection; 0: no limit

	// tooLargeFor gets no large messages. Such a message stalls its direction of the connection, and
	// new connections stall in their handshake.
	tooLargeFor *station
}

// latencyMax is the longest time that a message may take, unless setLatency changes it.
const latencyMax = 2 * time.Millisecond

func newMemoryNetwork(rng *rand.Rand) *memoryNetwork {
	return &memoryNetwork{rng: rng, spread: latencyMax, lastPort: 10_000, listeners: map[string]*memoryListener{},
		faults: map[link]fault{}}
}

// A station is the network connection of one process. It can be cut when the process is killed.
type station struct {
	net    *memoryNetwork
	mu     sync.Mutex // guards the fields below
	gone   bool       // killed or cut
	killed bool
	conns  []*memoryConn
}

// station returns a station for a new process.
func (n *memoryNetwork) station() *station { return &station{net: n} }

func (n *memoryNetwork) latency() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.earliest + time.Duration(n.rng.Int64N(int64(n.spread)))
}

func (n *memoryNetwork) setLatency(most time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.earliest, n.spread = 0, max(most, 1)
}

// setRoundTrip makes all messages take the same time.
func (n *memoryNetwork) setRoundTrip(d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.earliest, n.spread = d/2, 1
}

// impair sets the fault of the connections that one process makes to another one.
func (n *memoryNetwork) impair(caller, callee *station, f fault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults[link{caller, callee}] = f
}

// forgetConnections makes all present connections silent.
func (n *memoryNetwork) forgetConnections() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.forgotten = time.Now()
}

// faultOf returns the fault of a connection that was made at the given time.
func (n *memoryNetwork) faultOf(l link, made time.Time) fault {
	n.mu.Lock()
	defer n.mu.Unlock()

	f := n.faults[l]
	f.silent = f.silent || made.Before(n.forgotten)
	return f
}

// sever breaks the link between two processes for good. It then refuses connections, or drops all
// messages silently.
func (n *memoryNetwork) sever(a, b *station, silently bool) {
	f := fault{refuses: !silently, silent: silently}
	n.impair(a, b, f)
	n.impair(b, a, f)
}

// cut closes all connections of the process, and prevents new ones until mend.
func (s *station) cut() {
	s.mu.Lock()
	conns := s.conns
	s.gone, s.conns = true, nil
	s.mu.Unlock()
	for _, c := range conns {
		_ = c.Close()
	}
}

func (s *station) mend() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.gone = s.killed
}

// kill closes all connections and listeners of the process, and prevents new connections.
func (s *station) kill() {
	s.mu.Lock()
	s.killed = true
	s.mu.Unlock()
	s.cut()
	s.net.mu.Lock()
	for _, l := range s.net.listeners {
		if l.station == s {
			l.close()
		}
	}
	s.net.mu.Unlock()
}

// add registers a connection. It returns false if the process was killed or its network is cut.
func (s *station) add(c *memoryConn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.gone {
		s.conns = append(s.conns, c)
	}
	return !s.gone
}

var errRefused = errors.New("connection refused")

// listen implements Cluster.listen.
func (s *station) listen(address string) (net.Listener, error) {
	tcp, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return nil, err
	}
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	if tcp.Port == 0 {
		s.net.lastPort++
		tcp.Port = s.net.lastPort
	}
	if s.net.listeners[tcp.String()] != nil {
		return nil, fmt.Errorf("%s is in use", tcp)
	}
	l := &memoryListener{station: s, address: tcp, dialed: make(chan *memoryConn), closed: make(chan struct{})}
	s.net.listeners[tcp.String()] = l
	return l, nil
}

// dial implements Cluster.dial.
func (s *station) dial(ctx context.Context, address string) (net.Conn, error) {
	if resolved, ok := s.net.names.Load(address); ok {
		address = resolved.(string)
	}

	s.net.mu.Lock()
	l := s.net.listeners[address]
	s.net.mu.Unlock()
	if l == nil {
		return nil, errRefused
	}
	over := link{s, l.station}
	f := s.net.faultOf(over, time.Now())
	if f.silent || f.tooLargeFor != nil {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if f.refuses {
		return nil, errRefused
	}

	there, back := newStream(s.net, over), newStream(s.net, over)
	there.receiver, back.receiver = l.station, s
	client := &memoryConn{in: back, out: there, local: &net.TCPAddr{IP: l.address.IP}, remote: l.address}
	server := &memoryConn{in: there, out: back, local: l.address, remote: client.local}
	if !s.add(client) || !l.station.add(server) {
		return nil, errRefused
	}
	select {
	case l.dialed <- server:
		return client, nil
	case <-l.closed:
		return nil, errRefused
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// memoryListener implements net.Listener.
type memoryListener struct {
	station *station
	address *net.TCPAddr
	dialed  chan *memoryConn
	closed  chan struct{}
}

func (l *memoryListener) Addr() net.Addr { return l.address }
func (l *memoryListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.dialed:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}
func (l *memoryListener) Close() error {
	l.station.net.mu.Lock()
	defer l.station.net.mu.Unlock()
	l.close()
	return nil
}

// close closes the listener. The caller holds the network's mutex.
func (l *memoryListener) close() {
	if l.station.net.listeners[l.address.String()] == l {
		delete(l.station.net.listeners, l.address.String())
		close(l.closed)
	}
}

// memoryConn implements net.Conn.
type memoryConn struct {
	in, out       *stream
	local, remote net.Addr
}

func (c *memoryConn) Read(b []byte) (int, error)         { return c.in.read(b) }
func (c *memoryConn) Write(b []byte) (int, error)        { return c.out.write(b) }
func (c *memoryConn) LocalAddr() net.Addr                { return c.local }
func (c *memoryConn) RemoteAddr() net.Addr               { return c.remote }
func (c *memoryConn) SetReadDeadline(t time.Time) error  { c.in.expire(t); return nil }
func (c *memoryConn) SetWriteDeadline(t time.Time) error { return nil } // writes never block
func (c *memoryConn) SetDeadline(t time.Time) error      { return c.SetReadDeadline(t) }
func (c *memoryConn) Close() error {
	c.in.close()
	if !c.out.fault().silent {
		c.out.close()
	}
	return nil
}

// A stream is one direction of a connection. Writes never block, so no goroutine holds a lock while
// virtual time passes.
type stream struct {
	net      *memoryNetwork
	link     link
	receiver *station
	made     time.Time
	stalled  atomic.Bool // a message was too large

	mu       sync.Mutex // guards the fields below
	parts    []part
	deadline time.Time // for reads
	closed   bool
	changed  chan struct{} // closed and replaced after each change of the fields above
}

const (
	packetBytes = 64 << 10 // the most that arrives at once
	mtu         = 1200     // see fault.tooLargeFor
)

// part is the data of one packet that have not been read yet.
type part struct {
	at      time.Time // time of arrival
	content []byte
}

func newStream(n *memoryNetwork, l link) *stream {
	return &stream{net: n, link: l, made: time.Now(), changed: make(chan struct{})}
}

func (s *stream) fault() fault {
	f := s.net.faultOf(s.link, s.made)
	f.silent = f.silent || s.stalled.Load()
	return f
}

func (s *stream) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *stream) close()             { s.change(func() { s.closed = true }) }
func (s *stream) expire(t time.Time) { s.change(func() { s.deadline = t }) }

func (s *stream) write(b []byte) (n int, err error) {
	f := s.fault()
	if f.tooLargeFor != nil && f.tooLargeFor == s.receiver && len(b) > mtu {
		s.stalled.Store(true)
	}
	if f.silent || s.stalled.Load() {
		return len(b), nil
	}
	if f.refuses {
		s.close()
	}

	at := time.Now().Add(s.net.latency() + f.delay)
	s.change(func() {
		if s.closed {
			err = net.ErrClosed
			return
		}
		if last := len(s.parts) - 1; last >= 0 && s.parts[last].at.After(at) {
			at = s.parts[last].at // not before earlier data
		}

		for packet := range slices.Chunk(slices.Clone(b), packetBytes) {
			if f.bytesPerSecond > 0 {
				at = at.Add(time.Duration(len(packet)) * time.Second / time.Duration(f.bytesPerSecond))
			}
			s.parts = append(s.parts, part{at, packet})
		}
		n = len(b)
	})
	return n, err
}

func (s *stream) read(b []byte) (int, error) {
	for {
		s.mu.Lock()
		now, until := time.Now(), s.deadline
		if !until.IsZero() && !now.Before(until) {
			s.mu.Unlock()
			return 0, os.ErrDeadlineExceeded
		}
		if len(s.parts) > 0 {
			first := &s.parts[0]
			if !now.Before(first.at) {
				n := copy(b, first.content)
				if first.content = first.content[n:]; len(first.content) == 0 {
					s.parts = s.parts[1:]
				}
				s.mu.Unlock()
				return n, nil
			}
			if until.IsZero() || first.at.Before(until) {
				until = first.at
			}
		} else if s.closed {
			s.mu.Unlock()
			return 0, io.EOF
		}
		changed := s.changed
		s.mu.Unlock()
		var timer <-chan time.Time
		if !until.IsZero() {
			timer = time.After(until.Sub(now))
		}
		select {
		case <-changed:
		case <-timer:
		}
	}
}
