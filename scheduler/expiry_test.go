package scheduler

import (
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

var durabilities = []api.Durability{api.Replicated, api.InMemory}

// wantKept checks that all ways to read the tasks of queue q show so many ended tasks, which
// have the type "t".
func (h *harness) wantKept(status api.TaskStatus, want int) {
	h.t.Helper()
	for _, c := range []api.TaskScroll{{}, {Queue: "q"}, {Type: "t"}, {Queue: "q", After: api.TaskID{0xff}}} {
		c.Status = []api.TaskStatus{status}
		n, err := h.s.Tasks().Count(background, c)
		h.must(err)
		tasks, _, err := h.s.Tasks().Scroll(background, c)
		h.must(err)
		if n != want || len(tasks) != want {
			h.t.Errorf("%+v: %d tasks are counted and %d listed, want %d", c, n, len(tasks), want)
		}
	}
	info, err := h.s.Queues().Get(background, "q")
	h.must(err)
	queues, err := h.s.Queues().List(background)
	h.must(err)
	if all := queues[0].Counts[status]; info.Counts[status] != want || all != want {
		h.t.Errorf("the queue has %d tasks, and %d in the list of queues, want %d", info.Counts[status], all, want)
	}
}

// TestExpiredTasksAreHidden lowers the time for which tasks are kept, and reads before any sweep.
func TestExpiredTasksAreHidden(t *testing.T) {
	for _, durability := range durabilities {
		h := newHarness(t)
		h.queue("q", func(c *api.QueueConfig) { c.Durability = durability })
		var ids []api.TaskID
		for range 2 {
			ids = append(ids, h.accepted("q", api.NewTask{Type: "t"}))
			h.pass(1)
			_, err := h.s.Tasks().Cancel(background, ids[len(ids)-1])
			h.must(err)
		}
		h.queue("q", func(c *api.QueueConfig) { c.Durability, c.ResultTTLSeconds = durability, 1 })
		h.now += 998
		h.wantKept(api.TaskCancelled, 2)
		h.now++
		h.wantKept(api.TaskCancelled, 1)
		if _, err := h.s.Tasks().Get(background, ids[0]); api.CodeOf(err) != api.CodeTaskNotFound {
			t.Errorf("%s: an expired task is read: %v", durability, err)
		}
		h.must(h.sweeper.sweepTasks(background))
		h.wantKept(api.TaskCancelled, 1)
		if n := h.s.state.queues["q"].endedTasks(); n != 1 {
			t.Errorf("%s: the sweep has left %d tasks", durability, n)
		}
		h.close()
	}
}

// TestParentsDoNotExpire lets the time of a parent pass while another parent still runs.
func TestParentsDoNotExpire(t *testing.T) {
	for _, durability := range durabilities {
		h := newHarness(t)
		h.queue("q", func(c *api.QueueConfig) { c.Durability, c.ResultTTLSeconds = durability, 1 })
		h.agent("a", 2, "q")
		quick, slow := h.accepted("q", api.NewTask{Type: "t"}), h.accepted("q", api.NewTask{Type: "t"})
		h.accepted("q", api.NewTask{Type: "t", DependsOn: []api.TaskID{quick, slow}})
		parents := h.lease("a", 2)
		h.complete(parents[0])
		h.pass(5_000)
		if durability == api.Replicated {
			h.reopen()
			h.command(commands.EncodeJSON(commands.CommandPurge, commands.Purge{Tasks: []api.TaskID{quick}}))
		}
		h.must(h.sweeper.sweepTasks(background))
		h.wantKept(api.TaskCompleted, 1)
		h.complete(parents[1])
		child := h.lease("a", 1)[0]
		if len(child.Parents) != 2 || string(child.Parents[0].Result) != "1" {
			t.Errorf("%s: parents %+v", durability, child.Parents)
		}
		h.complete(child)
		h.wantKept(api.TaskCompleted, 2)
		h.close()
	}
}

// TestSweepLeavesNoRows lets tasks with terms and keys expire, also in a deleted queue.
func TestSweepLeavesNoRows(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	for _, queue := range []string{"q", "deleted"} {
		h.queue(queue, func(c *api.QueueConfig) { c.IndexFields = []string{"payload.user"} })
		_, err := h.s.Tasks().Cancel(background, h.accepted(queue, api.NewTask{Type: "t", IdempotencyKey: "k", Payload: []byte(`{"user":1}`)}))
		h.must(err)
	}
	h.must(h.s.Queues().Delete(background, "deleted", false))
	h.pass(int64(api.DefaultQueueConfig().ResultTTLSeconds)*1000 + 1)
	h.must(h.sweeper.sweepTasks(background))
	h.must(h.sweeper.sweepKeys(background, h.now))
	for key := range h.rows() {
		if key[0] != commands.TableQueue && key[0] != commands.TableCounter {
			t.Errorf("row %q is left", key)
		}
	}
	if len(h.s.state.deleted) > 0 {
		t.Error("the deleted queue is still in memory")
	}
}

// TestAgentsExpire removes only the agent that has been away and without tasks for long.
func TestAgentsExpire(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *api.QueueConfig) { c.LeaseSeconds = api.MaxLeaseSeconds })
	for _, id := range []string{"away", "alive", "working"} {
		h.agent(id, 1, "q")
	}
	h.pass(60_000)
	h.accepted("q", api.NewTask{})
	h.now += 60_000
	long := h.lease("working", 1)[0]
	_, err := h.s.Agents().Heartbeat(background, "alive", api.AgentHeartbeat{})
	h.must(err)
	want := func(agents int) {
		t.Helper()
		h.must(h.sweeper.sweepAgents(background, h.now))
		if got, err := h.s.Agents().List(background); err != nil || len(got) != agents || got[agents-1].ID != "working" {
			t.Fatalf("agents %+v, want %d", got, agents)
		}
	}
	want(3)
	h.pass(agentKept.Milliseconds() - 1)
	want(2)
	h.complete(long)
	h.pass(60_000)
	want(1)
	h.reopen()
	want(1)
}

// TestPurgeOfRedriven purges a task that was redriven and has ended again since the sweep found it.
func TestPurgeOfRedriven(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *api.QueueConfig) { c.MaxAttempts, c.ResultTTLSeconds = 1, 60 })
	h.agent("a", 1, "q")
	id := h.accepted("q", api.NewTask{})
	h.lease("a", 1)
	h.must(h.s.EndLeases(background, "a", "died"))
	h.pass(59_000)
	late := commands.EncodeJSON(commands.CommandPurge, commands.Purge{Tasks: []api.TaskID{id}})
	if n, err := h.s.Tasks().Redrive(background, "q", []api.TaskID{}); n != 0 || err != nil {
		t.Fatalf("redriven without ids: %d, %v", n, err)
	}
	if n, err := h.s.Tasks().RedriveAll(background, "q"); n != 1 || err != nil {
		t.Fatalf("redriven: %d, %v", n, err)
	}
	h.complete(h.lease("a", 1)[0])
	h.command(late)
	h.wantStatus(id, api.TaskCompleted)
	h.pass(60_000)
	h.command(late)
	if _, err := h.s.Tasks().Get(background, id); api.CodeOf(err) != api.CodeTaskNotFound {
		t.Errorf("after its time: %v", err)
	}
	if n, err := h.s.Tasks().Count(background, api.TaskScroll{Queue: "q"}); n != 0 || err != nil {
		t.Errorf("%d tasks are counted, %v", n, err)
	}
}
