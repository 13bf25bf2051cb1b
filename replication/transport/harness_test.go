package transport

import (
	"bytes"
	"context"
	"github.com/vectord/vectord/internal/testutil"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// files creates an authority and a node certificate signed by it.
func files(t testing.TB) Security {
	t.Helper()
	dir := t.TempDir()
	ca, caKey := filepath.Join(dir, "ca.pem"), filepath.Join(dir, "ca-key.pem")
	if err := CreateAuthority(ca, caKey, 0); err != nil {
		t.Fatal(err)
	}
	s := Security{CA: ca, Certificate: filepath.Join(dir, "node.pem"), Key: filepath.Join(dir, "node-key.pem")}
	if err := CreateCertificate(ca, caKey, s.Certificate, s.Key, "node", 0); err != nil {
		t.Fatal(err)
	}
	return s
}

// testLog returns a logger whose output appears if the test fails.
func testLog(t testing.TB) *slog.Logger {
	return slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// listen opens a node and closes it at the end of the test. It fills in options that o leaves
// empty.
func listen(t testing.TB, o Options) *Transport {
	t.Helper()
	if o.Cluster == "" {
		o.Cluster = "test"
	}
	if o.Security == (Security{}) {
		o.Security = files(t)
	}
	if o.Logger == nil {
		o.Logger = testLog(t)
	}
	n, err := Listen("127.0.0.1:0", o)
	if err != nil {
		t.Fatal(err)
	}
	open.Add(1)
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
		noGoroutines(t)
	})
	return n
}

// open is the number of nodes that are not closed yet.
var open atomic.Int64

// noGoroutines checks that no goroutine of the package is left after the last node of the test is
// closed. This works because the package's tests do not run in parallel.
func noGoroutines(t testing.TB) {
	t.Helper()
	if open.Add(-1) > 0 {
		return
	}
	left := ours()
	for deadline := time.Now().Add(testutil.Timeout); len(left) > 0 && time.Now().Before(deadline); left = ours() {
		runtime.Gosched() // a goroutine may need a moment to end after it has reported to Close
	}
	if len(left) > 0 {
		t.Errorf("%d goroutines are left after Close:\n%s", len(left), strings.Join(left, "\n\n"))
	}
}

// ours returns the stacks of the package's goroutines, except those started by tests.
func ours() (stacks []string) {
	buf := make([]byte, 4<<20)
	for s := range strings.SplitSeq(string(buf[:runtime.Stack(buf, true)]), "\n\n") {
		_, creator, _ := strings.Cut(s, "created by ")
		if strings.Contains(creator, "replication/transport.(") && !strings.Contains(creator, "_test.go") ||
			strings.Contains(creator, "sync.(*WaitGroup).Go") && strings.Contains(s, "replication/transport.") &&
				!strings.Contains(s, "_test.go") {
			stacks = append(stacks, s)
		}
	}
	return stacks
}

// These are the methods of a pair's nodes.
const (
	methodEcho  = 1
	methodBlock = 2 // reports how its context ended to ended
)

// pair is a calling node and an answering node.
type pair struct {
	caller, server *Transport
	entered        chan context.Context // contexts of running methodBlock calls
	ended          chan error
	release        chan struct{} // lets methodBlock return
}

// newPair opens two nodes of the same cluster.
func newPair(t testing.TB, o Options) *pair {
	t.Helper()
	if o.Security == (Security{}) {
		o.Security = files(t)
	}
	p := &pair{entered: make(chan context.Context, 100), ended: make(chan error, 100), release: make(chan struct{})}
	dial := o.Dial
	o.Dial = nil
	p.server = listen(t, o)
	o.Dial = dial
	p.caller = listen(t, o)
	p.server.Handle(methodEcho, func(_ context.Context, _ string, body []byte) ([]byte, error) { return body, nil })
	p.server.Handle(methodBlock, func(ctx context.Context, _ string, body []byte) ([]byte, error) {
		p.entered <- ctx
		select {
		case <-ctx.Done():
			p.ended <- ctx.Err()
			return nil, ctx.Err()
		case <-p.release:
			return body, nil
		}
	})
	p.server.Start()
	p.caller.Start()
	return p
}

func (p *pair) address() string { return p.server.Addr().String() }

// call calls the server.
func (p *pair) call(ctx context.Context, method byte, body []byte) ([]byte, error) {
	return p.caller.Call(ctx, p.address(), method, body)
}

// start calls the server in the background.
func (p *pair) start(ctx context.Context, method byte, body []byte) <-chan error {
	result := make(chan error, 1)
	go func() {
		_, err := p.call(ctx, method, body)
		result <- err
	}()
	return result
}

// dialRaw connects to a node as a member of its cluster and sends the hello.
func dialRaw(t testing.TB, from, to *Transport, h hello) net.Conn {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testutil.Timeout)
	defer cancel()
	conn, err := from.dialDirectly(ctx, to.Addr().String(), h)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(testutil.Timeout)); err != nil {
		t.Fatal(err)
	}
	return conn
}

// mustEnd checks that the other side closes the connection.
func mustEnd(t testing.TB, conn net.Conn) {
	t.Helper()
	if err := conn.SetReadDeadline(time.Now().Add(testutil.Timeout)); err != nil {
		t.Fatal(err)
	}
	_, err := io.Copy(io.Discard, conn)
	if n, ok := err.(net.Error); ok && n.Timeout() {
		t.Error("the connection goes on")
	}
}

// faulty is a network with faults. Use its dial method as Options.Dial.
type faulty struct {
	mu    sync.Mutex
	conns []*faultyConn
}

type faultyConn struct {
	net.Conn
	mu    sync.Mutex
	stall chan struct{} // if set, writes wait until it is closed
	held  chan struct{} // gets a value when a write waits
}

func (f *faulty) dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	c := &faultyConn{Conn: conn, held: make(chan struct{}, 1000)}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.conns = append(f.conns, c)
	return c, nil
}

// cut resets all connections, without a proper close.
func (f *faulty) cut() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.conns {
		if tcp, ok := c.Conn.(*net.TCPConn); ok {
			tcp.SetLinger(0)
		}
		c.Conn.Close()
	}
	f.conns = nil
}

// last returns the newest connection.
func (f *faulty) last() *faultyConn {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.conns[len(f.conns)-1]
}

func (f *faulty) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.conns)
}

// block makes writes wait until unblock is called.
func (c *faultyConn) block() (unblock func()) {
	stall := make(chan struct{})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stall = stall
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.stall = nil
		close(stall)
	}
}

func (c *faultyConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	stall := c.stall
	c.mu.Unlock()
	if stall != nil {
		c.held <- struct{}{}
		<-stall
	}
	return c.Conn.Write(p)
}

// pattern returns n bytes in which neighbouring blocks differ, so that misplaced data are noticed.
func pattern(n int) []byte {
	return bytes.Repeat([]byte("0123456789abcdef-"), n/17+1)[:n]
}
