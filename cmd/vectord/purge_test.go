package main

import (
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/server"
)

func TestPurge(t *testing.T) {
	n, err := node.Open(node.Config{DataDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := server.New(n.Engine(), server.Options{Purger: n.Purger(), APIKey: "admin", ReadOnlyAPIKey: "reader"})
	served := make(chan error, 1)
	go func() { served <- srv.Serve(ln) }()
	defer func() {
		if err := errors.Join(srv.Shutdown(t.Context()), <-served, n.Close()); err != nil {
			t.Error(err)
		}
	}()
	f := func(wantCode int, want string, args ...string) {
		t.Helper()
		code, stdout, stderr := invoke(t, nil, append([]string{"purge", "--url", "http://" + ln.Addr().String()}, args...)...)
		if code != wantCode || !strings.Contains(stdout+stderr, want) {
			t.Errorf("%v: got %d, %q, %q; want %d, %q", args, code, stdout, stderr, wantCode, want)
		}
	}
	f(exitError, "403", "--api-key", "reader")
	f(exitError, "nobody has requested a purge", "--api-key", "admin", "--status")
	f(exitOK, "all nodes have erased", "--api-key", "admin")
	f(exitOK, "is completed", "--api-key", "admin", "--status")
}
