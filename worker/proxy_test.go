package worker_test

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/daemon"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/test/testserver"
	"github.com/vectord/vectord/worker"
)

// lossyProxy passes all requests on. It replaces the first response of each route with an error,
// and the first response with a lease. The result is its URL.
func lossyProxy(t *testing.T, server string, status int) string {
	target, err := url.Parse(server)
	testutil.Must(t, err)
	proxy := httputil.NewSingleHostReverseProxy(target)

	var seen sync.Map
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response := httptest.NewRecorder()
		proxy.ServeHTTP(response, r)

		kind := r.Method + r.URL.Path
		if strings.HasSuffix(kind, "/lease") && bytes.Contains(response.Body.Bytes(), []byte("lease_id")) {
			kind = "a lease"
		}
		if _, again := seen.LoadOrStore(kind, true); !again {
			http.Error(w, "<html>no server</html>", status)
			return
		}

		w.WriteHeader(response.Code)
		_, _ = response.Body.WriteTo(w)
	}))
	t.Cleanup(front.Close)
	return front.URL
}

// TestWorkerBehindProxy checks that the worker goes on, and that the task loses no attempt. Its
// lease would outlast the test.
func TestWorkerBehindProxy(t *testing.T) {
	t.Parallel()
	server := testserver.Start(t, daemon.Config{}).URL()
	direct := testserver.Client(t, server)

	for queue, status := range map[string]int{"a": 408, "b": 502, "c": 503, "d": 504} {
		t.Run(http.StatusText(status), func(t *testing.T) {
			t.Parallel()
			testutil.Must(t, direct.Queues().Put(t.Context(), queue, api.QueueConfig{MaxAttempts: 1, LeaseSeconds: 600}))

			var steps atomic.Int64
			w := worker.New(testserver.Client(t, lossyProxy(t, server, status)),
				worker.Options{Queues: []string{queue}, Version: "1", Logger: slog.New(slog.DiscardHandler)})
			worker.Register(w, api.Function{Name: "f"}, func(ctx context.Context, _ int) (int64, error) {
				return worker.Step(ctx, "count", func(context.Context) (int64, error) { return steps.Add(1), nil })
			})
			ctx, stop := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			go func() { ended <- w.Run(ctx) }()

			submitted, err := direct.Tasks().Submit(t.Context(), queue, []api.NewTask{number(0)})
			testutil.Must(t, err)
			task, err := direct.Tasks().Result(t.Context(), submitted[0].TaskID, testutil.Timeout)
			if err != nil || task.Status != api.TaskCompleted || steps.Load() != 1 {
				t.Errorf("the task is %s after %d steps with the error %v, want completed after 1", task.Status, steps.Load(), err)
			}

			stop()
			testutil.Must(t, testutil.Receive(t, "the end of the worker", ended))
		})
	}
}
