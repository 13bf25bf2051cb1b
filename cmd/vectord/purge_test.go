package main

import (
	"strings"
	"testing"

	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/test/testserver"
)

func TestPurge(t *testing.T) {
	d := testserver.Start(t, daemon.Config{ServerOptions: daemon.ServerOptions{APIKey: "admin", ReadOnlyAPIKey: "reader"}})
	f := func(wantCode int, want string, args ...string) {
		t.Helper()
		code, stdout, stderr := invoke(t, nil, append([]string{"purge", "--url", d.URL()}, args...)...)
		if code != wantCode || !strings.Contains(stdout+stderr, want) {
			t.Errorf("%v: got %d, %q, %q; want %d, %q", args, code, stdout, stderr, wantCode, want)
		}
	}
	f(exitError, "403", "--api-key", "reader")
	f(exitError, "nobody has requested a purge", "--api-key", "admin", "--status")
	f(exitOK, "all nodes have erased", "--api-key", "admin")
	f(exitOK, "removes any checkpoint", "--api-key", "admin")
	f(exitOK, "is completed", "--api-key", "admin", "--status")
}
