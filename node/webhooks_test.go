package node

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/testutil"
)

const webhookSecret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"

// hookReceiver is a server that gets messages of webhooks. It can fail or hang.
type hookReceiver struct {
	*httptest.Server
	t *testing.T

	mu     sync.Mutex // guards the fields below
	mode   string     // "fail", "hang" or empty
	asked  int        // requests since the mode has changed
	events map[api.TaskID]string
}

func newHookReceiver(t *testing.T) *hookReceiver {
	r := &hookReceiver{t: t, events: map[api.TaskID]string{}}
	r.Server = httptest.NewServer(http.HandlerFunc(r.answer))
	t.Cleanup(r.Close)
	return r
}

func (r *hookReceiver) answer(w http.ResponseWriter, request *http.Request) {
	body, err := io.ReadAll(request.Body)
	if err != nil {
		return // the sender was stopped
	}
	r.mu.Lock()
	r.asked++
	mode := r.mode
	r.mu.Unlock()
	switch mode {
	case "fail":
		w.WriteHeader(http.StatusBadGateway)
		return
	case "hang":
		<-request.Context().Done()
		return
	}
	var event struct {
		Type string
		Data struct {
			TaskID api.TaskID `json:"task_id"`
			Team   string
		}
	}
	verifier, err := standardwebhooks.NewWebhook(webhookSecret)
	if err == nil {
		err = verifier.Verify(body, request.Header)
	}
	if err == nil {
		err = json.Unmarshal(body, &event)
	}
	if err != nil {
		r.t.Errorf("message %s: %v", body, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events[event.Data.TaskID] = strings.TrimSpace(event.Type + " " + event.Data.Team)
}

// set changes the mode.
func (r *hookReceiver) set(mode string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mode, r.asked = mode, 0
}

// awaitRequest waits for a request since the last call of set.
func (r *hookReceiver) awaitRequest() {
	r.t.Helper()
	testutil.Eventually(r.t, "a request", func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.asked > 0
	})
}

// awaitEvent waits for the message about a task.
func (r *hookReceiver) awaitEvent(id api.TaskID, want string) {
	r.t.Helper()
	got := ""
	testutil.Eventually(r.t, "a message about task "+id.String(), func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		got = r.events[id]
		return got != ""
	})
	if got != want {
		r.t.Errorf("task %s: got %s, want %s", id, got, want)
	}
}

// TestWebhooksSurviveRestarts ends tasks while the receiver works, fails and hangs, and restarts
// the node in between. In the end, the receiver has a message about each task that ended after the
// webhook was created.
func TestWebhooksSurviveRestarts(t *testing.T) {
	t.Parallel()
	receiver := newHookReceiver(t)
	config := Config{DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler), WebhookURLs: []string{receiver.URL + "/hooks"}}
	f := func(name string, use func(t *testing.T, c *client.Client)) {
		withNode(t, config, name, use)
	}
	ctx := t.Context()
	submit := func(t *testing.T, c *client.Client) api.TaskID {
		t.Helper()
		submitted, err := c.Tasks().Submit(ctx, "q", []api.NewTask{{}})
		if err != nil {
			t.Fatal(err)
		}
		return submitted[0].TaskID
	}
	cancel := func(t *testing.T, c *client.Client) api.TaskID {
		t.Helper()
		id := submit(t, c)
		if _, err := c.Tasks().Cancel(ctx, id); err != nil {
			t.Fatal(err)
		}
		return id
	}
	var before, whileFailing, whileHanging api.TaskID
	f("fails", func(t *testing.T, c *client.Client) {
		before = cancel(t, c)
		ended := time.Now()
		testutil.Eventually(t, "another millisecond", func() bool { return time.Since(ended) > 2*time.Millisecond })
		hook := api.Webhook{URL: receiver.URL + "/elsewhere", Secrets: []string{webhookSecret}}
		if _, err := c.PutWebhook(ctx, "q", hook); err == nil || !strings.Contains(err.Error(), "--webhook-urls") {
			t.Errorf("a URL that is not allowed: %v", err)
		}
		hook.URL = receiver.URL + "/hooks/q"
		if _, err := c.PutWebhook(ctx, "q", hook); err != nil {
			t.Fatal(err)
		}
		receiver.awaitEvent(cancel(t, c), "task.cancelled")
		receiver.set("fail")
		whileFailing = cancel(t, c)
		receiver.awaitRequest()
		testutil.Eventually(t, "an error", func() bool {
			info, err := c.Webhook(ctx, "q")
			return err == nil && info.Waiting == 1 && info.LastError == "the receiver answered with 502 Bad Gateway"
		})
	})
	receiver.set("hang")
	f("hangs", func(t *testing.T, c *client.Client) {
		whileHanging = cancel(t, c)
		receiver.awaitRequest()
	})
	receiver.set("")
	f("comes back", func(t *testing.T, c *client.Client) {
		receiver.awaitEvent(whileFailing, "task.cancelled")
		receiver.awaitEvent(whileHanging, "task.cancelled")
		if err := c.Agents().Register(ctx, "ann", api.AgentConfig{Capacity: 1, Queues: []string{"q"}}); err != nil {
			t.Fatal(err)
		}
		id := submit(t, c)
		tasks, err := c.Tasks().Lease(ctx, api.LeaseRequest{Queue: "q", AgentID: "ann"})
		if err != nil || len(tasks) != 1 {
			t.Fatalf("got %v, %v", tasks, err)
		}
		if _, err := c.Tasks().CallOne(ctx, api.TaskCall{Kind: api.CallFail, ID: id, LeaseID: tasks[0].LeaseID,
			Error: api.TaskError{Code: "broken"}, Final: true}); err != nil {
			t.Fatal(err)
		}
		receiver.awaitEvent(id, "task.failed")
		if existed, err := c.DeleteWebhook(ctx, "q"); err != nil || !existed {
			t.Errorf("got %t, %v", existed, err)
		}
		if _, err := c.Webhook(ctx, "q"); api.CodeOf(err) != api.CodeWebhookNotFound {
			t.Errorf("the deleted webhook: %v", err)
		}
	})
	receiver.mu.Lock()
	defer receiver.mu.Unlock()
	if event, ok := receiver.events[before]; ok {
		t.Errorf("got %s about a task that ended before the webhook was created", event)
	}
}

// cluster starts three nodes that may send messages to r.
func (r *hookReceiver) cluster() (nodes []*clusterNode) {
	for range 3 {
		var join []string
		if len(nodes) > 0 {
			join = []string{nodes[0].address()}
		}
		c := describeNode(r.t, join...)
		c.hooks = []string{r.URL}
		nodes = append(nodes, c.run())
	}
	for _, c := range nodes {
		votes(r.t, c, len(nodes))
	}
	return nodes
}

// TestWebhooksAfterLeaderChange stops the leader of a cluster while the receiver fails. The next
// leader delivers the messages.
func TestWebhooksAfterLeaderChange(t *testing.T) {
	t.Parallel()
	receiver := newHookReceiver(t)
	nodes := receiver.cluster()
	ctx, cancel := context.WithTimeout(t.Context(), testutil.Timeout)
	defer cancel()
	leader := leaderOf(t, nodes)
	at := leader.get()
	if err := at.Scheduler().Queues().Put(ctx, "q", api.DefaultQueueConfig()); err != nil {
		t.Fatal(err)
	}
	hook := api.Webhook{URL: receiver.URL, Secrets: []string{webhookSecret}}
	if _, err := at.Webhooks().Put(ctx, "q", hook); err != nil {
		t.Fatal(err)
	}
	receiver.set("fail")
	submitted, err := at.Scheduler().Tasks().Submit(ctx, "q", make([]api.NewTask, 20))
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range submitted {
		if _, err := at.Scheduler().Tasks().Cancel(ctx, s.TaskID); err != nil {
			t.Fatal(err)
		}
	}
	receiver.awaitRequest()
	leader.shut()
	receiver.set("")
	for _, s := range submitted {
		receiver.awaitEvent(s.TaskID, "task.cancelled")
	}
}

// TestScheduleAndWebhookOfTeam stops the leader of a team. The next one submits the tasks of the
// schedule, and reports their ends.
func TestScheduleAndWebhookOfTeam(t *testing.T) {
	t.Parallel()
	receiver := newHookReceiver(t)
	c := &teamCluster{nodes: receiver.cluster()}
	for _, node := range c.nodes {
		c.urls = append(c.urls, serveHTTP(t, node.get()))
	}
	lost := c.leader(t, c.nodes[0], c.create(t, "red", 3))
	other := c.nodes[(slices.Index(c.nodes, lost)+1)%len(c.nodes)]
	team := c.by(t, other, "red")
	testutil.Must(t, team.Queues().Put(t.Context(), "q", api.DefaultQueueConfig()))
	testutil.Must(t, testutil.ErrOf(team.PutWebhook(t.Context(), "q", api.Webhook{URL: receiver.URL, Secrets: []string{webhookSecret}})))
	testutil.Must(t, testutil.ErrOf(team.PutSchedule(t.Context(), "s", api.Schedule{Queue: "q", EverySeconds: 1}, nil)))
	if _, err := other.get().Webhooks().Info("q"); err == nil || len(other.get().Schedules().Infos()) > 0 {
		t.Error("the cluster has the webhook or the schedule of the team")
	}
	lost.shut()
	since := api.Timestamp(time.Now().UnixMilli())
	var tasks []api.Task
	testutil.Eventually(t, "a task from the next leader", func() bool {
		tasks, _, _ = team.Tasks().Scroll(t.Context(), api.TaskScroll{Limit: 1})
		return len(tasks) > 0 && tasks[0].CreatedAt > since
	})
	testutil.Must(t, testutil.ErrOf(team.Tasks().Cancel(t.Context(), tasks[0].ID)))
	receiver.awaitEvent(tasks[0].ID, "task.cancelled red")
}
