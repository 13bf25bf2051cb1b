package node

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/vectord/vectord/server"
	tcpserver "github.com/vectord/vectord/server/tcp"
)

// NewServers is daemon.NewServers. Package daemon imports this one, so daemon_test.go sets it.
var NewServers func(n *Node, apiKey string, httpPort int) (*server.Server, *tcpserver.Server)

// HTTPOptions is daemon.HTTPOptions, for tests that replace a part. Requests get testutil.Timeout.
var HTTPOptions func(n *Node) server.Options

// serveHTTP starts the HTTP server of vectord serve for a node, which clients and other nodes can
// use, and returns its URL. The server stops at the end of the test.
func serveHTTP(t testing.TB, n *Node) string {
	t.Helper()
	s, _ := NewServers(n, "", 0)
	return "http://" + listen(t, s)
}

// serveTCP is serveHTTP for the TCP protocol, and returns its address.
func serveTCP(t testing.TB, n *Node, httpPort int) string {
	t.Helper()
	_, s := NewServers(n, "", httpPort)
	return listen(t, s)
}

// listen starts a server on a free port and returns its address. It stops the server at the end of
// the test.
func listen(t testing.TB, s interface {
	Serve(net.Listener) error
	Shutdown(context.Context) error
}) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := s.Shutdown(ctx); err != nil {
			t.Error(err)
		}
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return l.Addr().String()
}
