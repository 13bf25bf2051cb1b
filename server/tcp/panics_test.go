package tcpserver_test

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/internal/wire"
	tcpserver "github.com/vectord/vectord/server/tcp"
	"github.com/vectord/vectord/test/oracle"
)

// trap panics once after it was set.
type trap struct{ atomic.Bool }

func (t *trap) pass() {
	if t.Swap(false) {
		panic("a fault")
	}
}

// faultyConn is a connection with a trap in each direction.
type faultyConn struct {
	net.Conn
	reads, writes trap
}

func (c *faultyConn) Read(b []byte) (int, error) {
	defer c.reads.pass()
	return c.Conn.Read(b)
}

func (c *faultyConn) Write(b []byte) (int, error) {
	c.writes.pass()
	return c.Conn.Write(b)
}

// faultyFollower relays over a faultyConn.
type faultyFollower struct {
	role
	conn *faultyConn
}

func (f faultyFollower) ConnectLeader(ctx context.Context, team string) (_ net.Conn, err error) {
	f.conn.Conn, err = f.role.ConnectLeader(ctx, team)
	return f.conn, err
}

// expectEndByPanic reads until the connection ends, and expects one more counted panic.
func (r raw) expectEndByPanic(before uint64) {
	r.t.Helper()
	for ok := true; ok; {
		_, _, ok = r.next()
	}
	if got := service.Panics() - before; got != 1 {
		r.t.Errorf("got %d panics, want 1", got)
	}
}

var quiet = slog.New(slog.DiscardHandler)

func TestPanicOfTheWriter(t *testing.T) {
	within(t, tcpserver.Options{Logger: quiet}, func(t *testing.T, p *pipes, _ *fake, _ *tcpserver.Server) {
		before := service.Panics()
		ours, theirs := net.Pipe()
		faulty := &faultyConn{Conn: theirs}
		faulty.writes.Store(true)
		p.conns <- faulty

		r := raw{t, ours}
		r.shake(wire.Version)
		r.send(wire.FrameHello, 0, 1, &wire.Hello{})
		r.expectEndByPanic(before)
		p.connect(t).Close()
	})
}

func TestPanicOfTheRelay(t *testing.T) {
	f := func(trapOf func(*faultyConn) *trap) {
		withPair(t, tcpserver.Options{}, func(t *testing.T, p *pair) {
			before, toLeader, listener := service.Panics(), &faultyConn{}, newPipes()
			follower := tcpserver.New(newFake(), oracle.New(),
				tcpserver.Options{Leaders: faultyFollower{role{p, false}, toLeader}, Logger: quiet})
			go follower.Serve(listener)

			r := listener.connect(t)
			r.send(wire.FrameSubmitBatch, 0, 2, &wire.Submit{Queue: "q", Tasks: []wire.NewTask{{}}})
			r.next()
			synctest.Wait()
			trapOf(toLeader).Store(true) // for the next ping
			r.expectEndByPanic(before)
			testutil.Must(t, follower.Shutdown(t.Context()))
		})
	}
	f(func(c *faultyConn) *trap { return &c.reads })
	f(func(c *faultyConn) *trap { return &c.writes })
}

// faultyFlags switches the protocol off, and changes whenever the test sends to next.
type faultyFlags struct {
	trap
	off  atomic.Bool
	next chan struct{}
}

func (f *faultyFlags) Has(string) bool                    { return false }
func (f *faultyFlags) Version() (uint64, <-chan struct{}) { return 0, f.next }

func (f *faultyFlags) Enabled(string, string, uint64) (bool, string) {
	f.pass()
	return !f.off.Load(), ""
}

func TestPanicWhileFollowingFlags(t *testing.T) {
	flags := &faultyFlags{}
	synctest.Test(t, func(t *testing.T) {
		flags.next = make(chan struct{})
		before, p := service.Panics(), newPipes()
		server := tcpserver.New(newFake(), oracle.New(), tcpserver.Options{Flags: flags, Logger: quiet})
		go server.Serve(p)
		r := p.connect(t)
		synctest.Wait()

		flags.Store(true)
		flags.off.Store(true)
		flags.next <- struct{}{}
		if h, _, _ := r.next(); h.Type != wire.FrameGoaway {
			t.Errorf("got %s, want a goaway", h.Type)
		}
		r.expectEndByPanic(before)
		testutil.Must(t, server.Shutdown(t.Context()))
	})
}
