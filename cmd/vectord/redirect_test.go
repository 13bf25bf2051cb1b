package main

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
)

func TestKeysFollowNoRedirects(t *testing.T) {
	t.Chdir(t.TempDir()) // an import keeps its progress in the working directory
	var asked atomic.Int32
	stranger := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		w.WriteHeader(http.StatusBadRequest)
	}))
	defer stranger.Close()
	moved := httptest.NewServer(http.RedirectHandler(stranger.URL, http.StatusTemporaryRedirect))
	defer moved.Close()

	check := func(who, said string) {
		t.Helper()
		if n := asked.Swap(0); n > 0 || !strings.Contains(said, "a redirect is refused: to another host, "+stranger.URL) {
			t.Errorf("%s has sent %d requests to another host, and says: %s", who, n, said)
		}
	}
	f := func(input string, args ...string) {
		t.Helper()
		stdout, stderr := pipe(t, input, append(args, "--api-key", "k")...)
		check(strings.Join(args, " "), stdout+stderr)
	}
	f("", "tasks", "list", "--url", moved.URL)
	f("", "tasks", "follow", "--url", moved.URL)
	f("", "backup", t.TempDir()+"/backup", "--url", moved.URL)
	f("", "cluster", "doctor", moved.URL)
	f("", "import", "--from-qdrant", moved.URL, "--url", testserver.Start(t, daemon.Config{}).URL())
	f(toolCall("recall"), "mcp", "--url", moved.URL)
	f(promptEvent, "mcp", "hook", "--timeout", "1m", "--url", moved.URL)

	c, err := client.New(moved.URL, client.Options{APIKey: "k", HTTPClient: http.DefaultClient})
	testutil.Must(t, err)
	err = c.Ready(t.Context())
	if status := client.StatusOf(err); status != http.StatusTemporaryRedirect {
		t.Fatalf("got status %d and %v, want the status of the redirect", status, err)
	}
	check("a client with the caller's http.Client", err.Error())

	var log strings.Builder
	tracer, stop, err := startTracing(tracingOptions{URL: moved.URL, Share: 1, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	testutil.Must(t, err)
	_, span := tracer.Start(t.Context(), "request")
	span.End()
	err = stop(t.Context())
	check("the exporter of traces", fmt.Sprint(&log, err))
}
