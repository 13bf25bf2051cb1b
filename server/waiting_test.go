package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/internal/auth"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/oracle"
)

func (c *fakeCluster) LogID() uint32 { return c.logID }

// futureCluster never applies any further entry.
type futureCluster struct {
	*fakeCluster
	waits, gone atomic.Int64
}

func (c *futureCluster) Applied(ctx context.Context, _ uint64) error {
	c.waits.Add(1)
	<-ctx.Done()
	if errors.Is(ctx.Err(), context.Canceled) {
		c.gone.Add(1)
	}
	return ctx.Err()
}

// readTheFuture sends a read that waits forever, and returns its connection.
func (h *harness) readTheFuture(key string) net.Conn {
	h.t.Helper()
	c := h.idle()
	if _, err := fmt.Fprintf(c, "GET /collections?consistency=session HTTP/1.1\r\nHost: x\r\napi-key: %s\r\n%s: 7-1000000\r\n\r\n", key, sessionHeader); err != nil {
		h.t.Fatal(err)
	}
	return c
}

// TestReadsOfTheFutureLockNobodyOut sends reads with a session that is far ahead of the log, more
// of them than the server handles at the same time. Other requests must still be answered.
func TestReadsOfTheFutureLockNobodyOut(t *testing.T) {
	c := &futureCluster{fakeCluster: newFakeCluster()}
	c.logID = 7
	h := start(t, oracle.New(), Options{Cluster: c, APIKey: "secret", ReadOnlyAPIKey: "look",
		MaxConcurrentCalls: 3, MaxConnections: 40})
	var waiting []net.Conn
	for i := range int64(20) {
		waiting = append(waiting, h.readTheFuture("look"))
		testutil.Eventually(t, "the read to wait", func() bool { return c.waits.Load() == i+1 })
	}
	for _, key := range []string{"secret", "look"} {
		if status, response, _ := h.send("GET", "/collections?consistency=stale", nil, "api-key", key); status != 200 {
			t.Errorf("with %s: %d %s", key, status, response)
		}
	}
	status, response, _ := h.send("GET", "/collections?consistency=session", nil, "api-key", "look", sessionHeader, "7-1000000")
	if want := "Too many requests: more than 20 requests with this key wait"; status != 429 ||
		result(t, response) != want {
		t.Errorf("one more that waits: %d %s", status, response)
	}
	waiting = append(waiting, h.readTheFuture("secret"))
	testutil.Eventually(t, "a read with another key to wait", func() bool { return c.waits.Load() == 21 })
	for _, client := range waiting {
		client.Close()
	}
	testutil.Eventually(t, "the reads to end with their connections", func() bool {
		return c.gone.Load() == 21 && h.srv.limiter.waiting.Load() == 0 && h.srv.limiter.calls.Load() == 0
	})
	h.readTheFuture("look")
	testutil.Eventually(t, "the first key to have a place again", func() bool { return c.waits.Load() == 22 })
}

// TestSessionsOfAnotherLog checks that a read does not wait for a position in another log. Such a
// session is left over from before a restore.
func TestSessionsOfAnotherLog(t *testing.T) {
	c := &futureCluster{fakeCluster: newFakeCluster()}
	c.logID = 7
	h := start(t, oracle.New(), Options{Cluster: c})
	for _, session := range []string{"1000000", "8-1000000", "7-41"} {
		status, response, header := h.send("GET", "/collections?consistency=session", nil, sessionHeader, session)
		if status != 200 || header.Get(sessionHeader) != "7-41" {
			t.Errorf("session %s: %d %s, then %s", session, status, response, header.Get(sessionHeader))
		}
	}
}

// TestToolsThatWaitLockNobodyOut checks that waiting MCP calls do not take the places of other
// requests.
func TestToolsThatWaitLockNobodyOut(t *testing.T) {
	entered := make(chan struct{}, 5)
	tool := func(_ http.ResponseWriter, r *http.Request, _ auth.Caller, _ Scheduler) {
		entered <- struct{}{}
		<-r.Context().Done()
	}
	h := start(t, oracle.New(), Options{MaxConcurrentCalls: 2, MCP: tool})
	for range 5 {
		c := h.idle()
		if _, err := io.WriteString(c, "POST /mcp HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n{}"); err != nil {
			t.Fatal(err)
		}
		testutil.Receive(t, "a tool to wait", entered)
	}
	h.ok("GET", "/collections", "", `{"collections":[]}`)
}
