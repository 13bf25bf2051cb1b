package conns

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
)

// TestLast reads two bytes one after the other. Both have arrived before the first Read. The
// kernel notes no arrival times until a moment after the first connection has asked for them, so
// the test may need several connections.
func TestLast(t *testing.T) {
	testutil.Eventually(t, "an arrival time before the second Read", func() bool {
		begin := time.Now()
		c, server := pair(t)
		if _, err := server.Write([]byte("ab")); err != nil {
			t.Fatal(err)
		}
		server.Close()
		var b [1]byte
		if n, err := c.Read(nil); n != 0 || err != nil {
			t.Fatalf("read %d bytes into no buffer, %v", n, err)
		}
		if _, err := c.Read(b[:]); err != nil || b[0] != 'a' {
			t.Fatalf("read %q, %v", b, err)
		}
		between := time.Now()
		if _, err := c.Read(b[:]); err != nil || b[0] != 'b' {
			t.Fatalf("read %q, %v", b, err)
		}
		at := c.Last()
		if _, err := c.Read(b[:]); err != io.EOF {
			t.Errorf("at the end: %v", err)
		}
		return !at.Before(begin.Round(0)) && !at.After(between.Round(0))
	})
}

// pair returns both ends of a TCP connection.
func pair(t *testing.T) (near *StampedConn, far *net.TCPConn) {
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if far, err = ln.AcceptTCP(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { far.Close() })
	return Stamp(conn), far
}

// TestErrors checks that Read returns the errors of a TCP connection, because servers tell timeouts
// from other errors.
func TestErrors(t *testing.T) {
	f := func(cause func(near *StampedConn, far *net.TCPConn) error, want error) {
		t.Helper()
		near, far := pair(t)
		if err := cause(near, far); err != nil {
			t.Fatal(err)
		}
		_, err := near.Read(make([]byte, 1))
		op, ok := errors.AsType[*net.OpError](err)
		if !ok || !errors.Is(err, want) || op.Timeout() != (want == os.ErrDeadlineExceeded) {
			t.Errorf("got %#v, want a *net.OpError with %v", err, want)
		}
	}
	f(func(near *StampedConn, _ *net.TCPConn) error { return near.SetReadDeadline(time.Now()) }, os.ErrDeadlineExceeded)
	f(func(near *StampedConn, _ *net.TCPConn) error { return near.Close() }, net.ErrClosed)
	f(func(_ *StampedConn, far *net.TCPConn) error { return errors.Join(far.SetLinger(0), far.Close()) }, syscall.ECONNRESET)
}

func TestReadAllocatesNothing(t *testing.T) {
	near, far := pair(t)
	b := make([]byte, 1)
	allocations := testing.AllocsPerRun(100, func() {
		_, written := far.Write(b)
		if _, err := near.Read(b); err != nil || written != nil {
			t.Fatal(err, written)
		}
		near.Last()
	})
	if allocations != 0 {
		t.Errorf("%v allocations per read", allocations)
	}
}
