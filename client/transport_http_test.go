package client

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/internal/wire"
)

// overHTTP runs a transport to a server with the given routes. ended is closed when run returns.
func overHTTP(t *testing.T, routes *http.ServeMux) (_ transport, ended <-chan struct{}) {
	t.Helper()
	routes.HandleFunc("/livez", func(http.ResponseWriter, *http.Request) {})
	server := httptest.NewServer(routes)
	t.Cleanup(server.Close)
	c := &TCP{options: TCPOptions{HTTP: []string{server.URL}}}
	tr, err := c.dialHTTP(t.Context(), "127.0.0.1:0", &Error{Code: api.CodeBinaryOff})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(tr.close)
	returned := make(chan struct{})
	go func() { tr.run(); close(returned) }()
	return tr, returned
}

func TestTasksLeasedAfterCloseAreReleased(t *testing.T) {
	asked, mayRespond, released := make(chan struct{}), make(chan struct{}), make(chan struct{})
	routes := http.NewServeMux()
	routes.HandleFunc("/tasks/lease", func(w http.ResponseWriter, _ *http.Request) {
		close(asked)
		<-mayRespond
		fmt.Fprint(w, `{"result":{"tasks":[{}]}}`)
	})
	routes.HandleFunc("/tasks/release", func(http.ResponseWriter, *http.Request) { close(released) })
	tr, ended := overHTTP(t, routes)
	tr.lease(api.LeaseRequest{AgentID: "a"}, func([]api.Task, error) { t.Error("a response after the end") })
	testutil.Receive(t, "the poll", asked)
	tr.close()
	testutil.Receive(t, "the end of the transport", ended)
	close(mayRespond)
	testutil.Receive(t, "the release", released)
}

// TestNoBatchOvertakesALostOne checks that the transport ends without sending the second batch, so
// that the client can repeat both in their order.
func TestNoBatchOvertakesALostOne(t *testing.T) {
	queued := make(chan struct{})
	routes := http.NewServeMux()
	routes.HandleFunc("/queues/first/tasks", func(http.ResponseWriter, *http.Request) {
		<-queued
		panic(http.ErrAbortHandler)
	})
	routes.HandleFunc("/queues/second/tasks", func(http.ResponseWriter, *http.Request) {
		t.Error("the second batch was sent")
	})
	tr, ended := overHTTP(t, routes)
	for _, queue := range []string{"first", "second"} {
		tr.submit(queue, make([]wire.NewTask, 1), func(_ []api.Submitted, err error) {
			t.Errorf("%s has a response: %v", queue, err)
		})
	}
	close(queued)
	testutil.Receive(t, "the end of the transport", ended)
}

func TestWaitingUpsertKeepsItsVectors(t *testing.T) {
	mayRespond, bodies := make(chan struct{}), make(chan string, 2)
	routes := http.NewServeMux()
	routes.HandleFunc("/collections/c/points", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		bodies <- string(body)
		<-mayRespond
		fmt.Fprint(w, `{"result":{"operation_id":1,"status":"completed"}}`)
	})
	tr, _ := overHTTP(t, routes)
	vector := []float32{7}
	point := api.Point{ID: api.NumberID(1), Vectors: api.Unnamed(vector)}
	for range 2 {
		tr.upsert(&wire.Upsert{Collection: "c", Points: []wire.Point{wire.PointOf(&point)}}, func(api.UpdateResult, error) {})
	}
	first := testutil.Receive(t, "the first request", bodies)
	vector[0] = 8
	close(mayRespond)
	if second := testutil.Receive(t, "the second request", bodies); second != first {
		t.Errorf("got %s after %s", second, first)
	}
}
