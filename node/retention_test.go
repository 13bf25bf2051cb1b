package node

import (
	"slices"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/internal/testutil"
)

// leasedOf submits a task to the queue q, and leases it.
func leasedOf(t *testing.T, s backend.Scheduler) api.Task {
	t.Helper()
	testutil.Must(t, s.Agents().Register(t.Context(), "worker", api.AgentConfig{Queues: []string{"q"}, Capacity: 9}))
	testutil.Must(t, testutil.ErrOf(s.Tasks().Submit(t.Context(), "q", []api.NewTask{{}})))

	leased, err := s.Tasks().Lease(t.Context(), api.LeaseRequest{AgentID: "worker", MaxTasks: 1, WaitMS: 10_000})
	if err != nil || len(leased) != 1 {
		t.Fatalf("got %d tasks (%v), want 1", len(leased), err)
	}
	return leased[0]
}

// endCall ends a new task with a call, and returns its id and the refusal.
func endCall(t *testing.T, s backend.Scheduler, c api.TaskCall) (api.TaskID, error) {
	t.Helper()
	task := leasedOf(t, s)
	c.ID, c.LeaseID = task.ID, task.LeaseID
	return task.ID, testutil.ErrOf(s.Tasks().CallOne(t.Context(), c))
}

// TestFirstMemoryOfTeam completes a task on a node that does not lead the cluster.
func TestFirstMemoryOfTeam(t *testing.T) {
	virtual(t, func(t *testing.T) {
		nodes := changeCluster(t, seededModel{name: "new", weights: 2, dim: oldModel.dim})
		teams, _ := nodes[0].get().Teams()
		testutil.Must(t, teams.Create(t.Context(), "team", 1))
		team, err := teams.Get(t.Context(), "team")
		testutil.Must(t, err)

		away := without(nodes, team.ShardPlacement)
		own := nodes[slices.IndexFunc(nodes, func(c *clusterNode) bool { return !slices.Contains(away, c) })].get()
		if own.Membership().Leading() {
			testutil.Must(t, own.Membership().TransferLeadership(t.Context(), 0))
		}
		tasks, done := ledTasks(t, "team", own)
		defer done()

		remember := func(collection string) error {
			m := &api.MemoryEffects{Collection: collection, Memories: []api.Memory{{Text: "The report was sent."}}}
			_, err := endCall(t, tasks, api.TaskCall{Kind: api.CallComplete, Effects: api.Effects{Memories: m}})
			return err
		}
		if err := remember("misspelled"); api.KindOf(err) != api.KindNotFound {
			t.Errorf("another collection: %v, want that it is not found", err)
		}
		testutil.Must(t, remember("memories:acme"))
		testutil.Eventually(t, "the memory", func() bool {
			n, _ := own.Engine().Count(t.Context(), "memories:acme", api.CountRequest{})
			return n == 1
		})
	})
}

// TestDeadLetterOutlivesUpgrade lets a task fail while a cluster has the first version of the log.
func TestDeadLetterOutlivesUpgrade(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := describeNode(t)
		c.configure = func(c *Config) { c.newestVersion = logversion.First }
		awaitReady(t, c.run())

		s := c.get().Scheduler()
		dead, err := endCall(t, s, api.TaskCall{Kind: api.CallFail, Final: true, Error: api.TaskError{Code: "down"}})
		testutil.Must(t, err)
		settled, err := endCall(t, s, api.TaskCall{Kind: api.CallComplete})
		testutil.Must(t, err)

		c.shut()
		c.cluster.UpgradeWait, c.configure = 200*time.Millisecond, nil
		c.start()
		awaitReady(t, c)
		testutil.Eventually(t, "the migration", func() bool { return c.get().replica.DB.Version() >= logversion.Second })
		s = c.get().Scheduler()
		testutil.Must(t, s.Queues().Patch(t.Context(), "q", api.QueuePatch{Settings: []byte(`{"result_ttl_seconds": 1}`)}))
		time.Sleep(time.Minute)

		if _, err := s.Tasks().Get(t.Context(), settled); api.CodeOf(err) != api.CodeTaskNotFound {
			t.Errorf("the completed task has not expired: %v", err)
		}
		if n, err := s.Tasks().Redrive(t.Context(), "q", []api.TaskID{dead}); n != 1 {
			t.Errorf("%d tasks are redriven (%v), want 1", n, err)
		}
	})
}

// TestOwedTaskStays lets a receiver fail for longer than tasks are kept.
func TestOwedTaskStays(t *testing.T) {
	t.Parallel()
	receiver := newHookReceiver(t)
	receiver.set("fail")

	config := Config{DataDir: t.TempDir(), Logger: quiet, WebhookURLs: []string{receiver.URL}}
	withNode(t, config, "outage", func(t *testing.T, c *client.Client) {
		short := api.DefaultQueueConfig()
		short.ResultTTLSeconds = 1
		cancelledIn := func(queue string) api.TaskID {
			out, err := c.Tasks().Submit(t.Context(), queue, []api.NewTask{{}})
			testutil.Must(t, err)
			testutil.Must(t, testutil.ErrOf(c.Tasks().Cancel(t.Context(), out[0].TaskID)))
			return out[0].TaskID
		}
		gone := func(id api.TaskID) bool {
			return api.CodeOf(testutil.ErrOf(c.Tasks().Get(t.Context(), id))) == api.CodeTaskNotFound
		}

		testutil.Must(t, c.Queues().Put(t.Context(), "q", short))
		testutil.Must(t, c.Queues().Put(t.Context(), "plain", short))
		testutil.Must(t, testutil.ErrOf(c.PutWebhook(t.Context(), "q", api.Webhook{URL: receiver.URL, Secrets: []string{webhookSecret}})))
		owed, later := cancelledIn("q"), cancelledIn("plain")
		testutil.Eventually(t, "the expiry of a later task", func() bool { return gone(later) })
		if gone(owed) {
			t.Fatal("the task has expired before its message has arrived")
		}

		receiver.set("")
		receiver.awaitEvent(owed, "task.cancelled")
		testutil.Eventually(t, "its expiry after the delivery", func() bool { return gone(owed) })
	})
}
