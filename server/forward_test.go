package server

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// electedCluster is a node that becomes the leader while it forwards a request.
type electedCluster struct{ *fakeCluster }

// Forward implements Cluster.
func (c electedCluster) Forward(context.Context, []byte) ([]byte, error) {
	c.leads = true
	return nil, nil
}

// TestBecomesLeaderWhileItForwards checks that the node then answers the request itself, and still
// has the body.
func TestBecomesLeaderWhileItForwards(t *testing.T) {
	c := electedCluster{newFakeCluster()}
	h, scheduler := startTasks(t, Options{Cluster: c})
	payload := ""
	scheduler.submit = func(_ string, tasks []api.NewTask) ([]api.Submitted, error) {
		payload = string(tasks[0].Payload)
		return []api.Submitted{{Status: api.TaskQueued}}, nil
	}
	for _, encoding := range []string{"identity", "gzip"} {
		c.leads, payload = false, ""
		body := `{"payload":"` + encoding + `"}`
		if encoding == "gzip" {
			body = string(gzipped(t, []byte(body)))
		}
		status, response, header := h.send("POST", "/queues/q/tasks", strings.NewReader(body), "Content-Type",
			"application/json", "Content-Encoding", encoding)
		if status != 200 || payload != `"`+encoding+`"` || header.Get(sessionHeader) != "41" {
			t.Errorf("%s: status %d, task %s, session %q: %s", encoding, status, payload,
				header.Get(sessionHeader), response)
		}
	}
}

// followingCluster forwards requests to the server of the leader.
type followingCluster struct {
	*fakeCluster
	leader *Server
}

// Forward implements Cluster.
func (c followingCluster) Forward(ctx context.Context, request []byte) ([]byte, error) {
	return c.leader.ServeForwarded(ctx, request)
}

// TestForwardedTouch checks that the leader counts the uses of memories. Two nodes that count at
// once would lose one of them.
func TestForwardedTouch(t *testing.T) {
	leader := withMemories(t, Options{})
	c := newFakeCluster()
	h := withMemories(t, Options{Cluster: followingCluster{c, leader.srv}})
	c.leads = false
	h.ok("POST", memoriesOfC+"/search", `{"vector":[1,0],"all_users":true,"touch":true}`, "")
	leader.ok("POST", "/collections/c/points", `{"ids":[1],"with_payload":["uses"]}`, `[{"id":1,"payload":{"uses":1}}]`)
}

// TestForwardedPoll waits for tasks through a node that does not lead.
func TestForwardedPoll(t *testing.T) {
	const requestTimeout = 200 * time.Millisecond
	leader, tasks := startTasks(t, Options{RequestTimeout: requestTimeout})
	c := newFakeCluster()
	c.leads = false
	h, _ := startTasks(t, Options{RequestTimeout: requestTimeout, Cluster: followingCluster{c, leader.srv}})
	const poll = `{"agent_id":"a","wait_ms":30000}`

	tasks.lease = func(ctx context.Context, _ api.LeaseRequest) ([]api.Task, error) {
		select {
		case <-time.After(2 * requestTimeout):
			return nil, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	h.ok("POST", "/tasks/lease", poll, `{"tasks":[]}`)

	// When the client goes away, the leader must notice, or it would lease tasks to nobody.
	waiting, ended := make(chan struct{}), make(chan struct{})
	tasks.lease = func(ctx context.Context, _ api.LeaseRequest) ([]api.Task, error) {
		close(waiting)
		<-ctx.Done()
		close(ended)
		return nil, ctx.Err()
	}
	ctx, leave := context.WithCancel(t.Context())
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+h.addr+"/tasks/lease", strings.NewReader(poll))
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/json")
	gone := make(chan struct{})
	go func() {
		defer close(gone)
		if response, err := http.DefaultClient.Do(request); err == nil {
			t.Errorf("status %d for a client that has gone", response.StatusCode)
			_ = response.Body.Close()
		}
	}()
	testutil.Receive(t, "the poll", waiting)
	leave()
	<-gone
	select {
	case <-ended:
	case <-time.After(10 * time.Second): // the poll waits for 30 s
		t.Error("the leader still waits for the client")
	}
}

// TestStopsLeadingWhileItServes checks that a request reaches the new leader.
func TestStopsLeadingWhileItServes(t *testing.T) {
	leader, tasks := startTasks(t, Options{})
	payload := ""
	tasks.submit = func(_ string, tasks []api.NewTask) ([]api.Submitted, error) {
		payload = string(tasks[0].Payload)
		return []api.Submitted{{Status: api.TaskQueued}}, nil
	}
	c := newFakeCluster()
	h, own := startTasks(t, Options{Cluster: followingCluster{c, leader.srv}})
	own.submit = func(string, []api.NewTask) ([]api.Submitted, error) {
		c.leads = false
		return nil, api.Refuse(api.KindClosed, api.CodeNotLeader, "this node does not lead")
	}
	const path, body = "/queues/q/tasks", `{"payload":1}`
	c.leads = true
	if status, response, _ := h.send("POST", path, strings.NewReader(body)); status != 200 || payload != "1" {
		t.Errorf("status %d, task %q: %s", status, payload, response)
	}
	// The node that has forwarded a request tries other nodes only after an error.
	c.leads = true
	response, err := h.srv.ServeForwarded(t.Context(), fmt.Appendf(nil,
		"POST %s HTTP/1.1\r\nHost: localhost\r\n%s: a\r\nContent-Length: %d\r\n\r\n%s", path, forwardedHeader, len(body), body))
	if api.CodeOf(err) != api.CodeNotLeader {
		t.Errorf("a forwarded request: %v: %s", err, response)
	}
}
