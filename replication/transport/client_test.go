package transport

import (
	"crypto/tls"
	"errors"
	"net"
	"syscall"
	"testing"

	"github.com/vectord/vectord/internal/testutil"
)

// TestCloseDiscards expects a reset, because the kernel sends one when it drops the unsent data.
func TestCloseDiscards(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	testutil.Must(t, err)
	defer listener.Close()

	near, err := net.Dial("tcp", listener.Addr().String())
	testutil.Must(t, err)
	far, err := listener.Accept()
	testutil.Must(t, err)
	defer far.Close()

	newClientConn(nil, tls.Client(countingConn{Conn: near}, nil), "")
	testutil.Must(t, near.Close())

	if _, err := far.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("got %v, want a reset", err)
	}
}
