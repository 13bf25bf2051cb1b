package proxies

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vectord/vectord/internal/testutil"
)

// These tests need nodes that misbehave on request, so they use stand-ins.

// standIns starts three HTTP servers. The handler gets the number of the server.
func standIns(t *testing.T, handle func(node int, w http.ResponseWriter, r *http.Request)) (nodes []addresses) {
	for i := range 3 {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handle(i, w, r) }))
		t.Cleanup(server.Close)

		a := newAddresses(t)
		a.http = server.Listener.Addr().String()
		nodes = append(nodes, a)
	}
	return nodes
}

// TestIntegrationWritesArriveOnce lets each node fail after it has read a request.
func TestIntegrationWritesArriveOnce(t *testing.T) {
	testutil.Long(t)
	eachProgram(t, func(t *testing.T, p program) {
		f := func(method, path string, header ...string) {
			t.Helper()
			var arrived atomic.Int32
			front := p.start(t, standIns(t, func(_ int, _ http.ResponseWriter, r *http.Request) {
				if r.URL.Path != "/servingz" {
					_, _ = io.Copy(io.Discard, r.Body)
					arrived.Add(1)
					panic(http.ErrAbortHandler)
				}
			}))

			status, _ := send(t, front, method, path, "{}", header...)
			if status != http.StatusBadGateway || arrived.Load() != 1 {
				t.Errorf("%s %s %s: got status %d from %d nodes, want 502 from one", method, path, header, status, arrived.Load())
			}
		}
		f("POST", "/queues/q/tasks")
		f("PUT", "/states/lock", "If-None-Match", "*")
		f("PUT", "/states/counter", "If-Match", `"7"`)
		f("DELETE", "/states/lock", "If-Match", `"7"`)
	})
}

// TestIntegrationSlowSnapshots shortens the usual timeout, and lets the nodes take longer.
func TestIntegrationSlowSnapshots(t *testing.T) {
	testutil.Long(t)
	const timeout = time.Second
	eachProgram(t, func(t *testing.T, p program) {
		nodes := standIns(t, func(_ int, _ http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/servingz":
			case "/hangs":
				<-r.Context().Done()
			default:
				time.Sleep(2 * timeout)
			}
		})
		front := p.start(t, nodes, " 75s", " "+timeout.String())

		var all sync.WaitGroup
		f := func(method, path string, want int) {
			all.Go(func() {
				if status, _ := send(t, front, method, path, ""); status != want {
					t.Errorf("%s %s: got status %d, want %d", method, path, status, want)
				}
			})
		}
		f("GET", "/backup", http.StatusOK)
		f("POST", "/snapshots", http.StatusOK)
		f("POST", "/collections/a%2Fb/snapshots?wait=true", http.StatusOK)
		f("PUT", "/collections/c/snapshots/recover", http.StatusOK)
		f("POST", "/v1/embeddings", http.StatusOK)
		f("POST", "/hangs", http.StatusGatewayTimeout)
		all.Wait()
	})
}

// TestIntegrationHealthChecks lets a node answer requests while its probe fails, like a node that
// is cut off. nginx has no such checks.
func TestIntegrationHealthChecks(t *testing.T) {
	testutil.Long(t)
	var cutOff atomic.Bool
	front := haproxy.start(t, standIns(t, func(node int, w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/servingz" && node == 0 && cutOff.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		fmt.Fprint(w, "node", node)
	}))
	used := func() bool {
		var answers string
		for range 6 {
			_, answer := send(t, front, "GET", "/", "")
			answers += answer
		}
		return strings.Contains(answers, "node0")
	}

	cutOff.Store(true)
	testutil.Eventually(t, "HAProxy to avoid the node", func() bool { return !used() })

	cutOff.Store(false)
	testutil.Eventually(t, "HAProxy to use the node again", used)
}
