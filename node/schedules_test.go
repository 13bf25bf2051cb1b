package node

import (
	"log/slog"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/client"
	"github.com/vectord/vectord/internal/testutil"
)

// withNode runs a part of a test with a client of a node, which it opens before and closes after.
func withNode(t *testing.T, config Config, name string, use func(t *testing.T, c *client.Client)) {
	t.Run(name, func(t *testing.T) {
		n, err := Open(config)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := n.Close(); err != nil {
				t.Error(err)
			}
		})
		use(t, rootClient(t, serveHTTP(t, n)))
	})
}

// TestSchedulesContinue creates a schedule through the client. Its tasks appear in the queue, also
// after a restart.
func TestSchedulesContinue(t *testing.T) {
	t.Parallel()
	config := Config{DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}
	f := func(name string, use func(t *testing.T, c *client.Client)) {
		withNode(t, config, name, use)
	}
	before := 0
	moreTasks := func(t *testing.T, c *client.Client) {
		testutil.Eventually(t, "the schedule submits a task", func() bool {
			count, err := c.Tasks().Count(t.Context(), api.TaskScroll{Queue: "q"})
			if err != nil {
				t.Fatal(err)
			}
			more := count > before
			before = count
			return more
		})
	}
	f("create", func(t *testing.T, c *client.Client) {
		if err := c.Queues().Put(t.Context(), "q", api.DefaultQueueConfig()); err != nil {
			t.Fatal(err)
		}
		if _, err := c.PutSchedule(t.Context(), "s", api.Schedule{Queue: "q", EverySeconds: 1}, nil); err != nil {
			t.Fatal(err)
		}
		moreTasks(t, c)
	})
	f("restart", func(t *testing.T, c *client.Client) {
		moreTasks(t, c)
		if info, err := c.Schedule(t.Context(), "s"); err != nil || info.LastRun == nil || info.LastRun.TaskID == nil {
			t.Errorf("got %+v, %v", info, err)
		}
	})
}
