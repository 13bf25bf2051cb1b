package scheduler

import (
	"testing"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/format"
)

var durabilities = []vectord.Durability{vectord.Replicated, vectord.InMemory}

// wantKept checks that all ways to read the tasks of queue q show so many ended tasks, which
// have the type "t".
func (h *harness) wantKept(status vectord.TaskStatus, want int) {
	h.t.Helper()
	for _, c := range []vectord.TaskScroll{{}, {Queue: "q"}, {Type: "t"}, {Queue: "q", After: vectord.TaskID{0xff}}} {
		c.Status = []vectord.TaskStatus{status}
		n, err := h.s.CountTasks(c)
		h.must(err)
		tasks, _, err := h.s.ScrollTasks(background, c)
		h.must(err)
		if n != want || len(tasks) != want {
			h.t.Errorf("%+v: %d tasks are counted and %d listed, want %d", c, n, len(tasks), want)
		}
	}
	info, err := h.s.Queue("q")
	h.must(err)
	if all := h.s.Queues()[0].Counts[status]; info.Counts[status] != want || all != want {
		h.t.Errorf("the queue has %d tasks, and %d in the list of queues, want %d", info.Counts[status], all, want)
	}
}

// TestExpiredTasksAreHidden lowers the time for which tasks are kept, and reads before any sweep.
func TestExpiredTasksAreHidden(t *testing.T) {
	for _, rules := range []uint64{0, termRules - 1, newestRules} {
		for _, durability := range durabilities {
			h := newOldHarness(t)
			h.command(format.EncodeJSON(format.CommandSetRules, format.SetRules{Version: rules}))
			h.queue("q", func(c *vectord.QueueConfig) { c.Durability = durability })
			id := h.accepted("q", vectord.NewTask{Type: "t", Deadline: vectord.Timestamp(h.now + 1)})
			h.accepted("q", vectord.NewTask{Type: "t", Deadline: vectord.Timestamp(h.now + 2)})
			h.pass(1)
			h.pass(1)
			h.queue("q", func(c *vectord.QueueConfig) { c.Durability, c.ResultTTLSeconds = durability, 1 })
			h.now += 998
			h.wantKept(vectord.TaskFailed, 2)
			h.now++
			h.wantKept(vectord.TaskFailed, 1)
			if _, err := h.s.Task(id); vectord.CodeOf(err) != vectord.CodeTaskNotFound {
				t.Errorf("rules %d, %s: an expired task is read: %v", rules, durability, err)
			}
			if n, err := h.s.Redrive(background, "q", []vectord.TaskID{id}); n != 0 || err != nil {
				t.Errorf("rules %d, %s: %d expired tasks are redriven: %v", rules, durability, n, err)
			}
			h.must(h.s.sweepTasks(background))
			h.wantKept(vectord.TaskFailed, 1)
			if n := h.s.queues["q"].endedTasks(); n != 1 {
				t.Errorf("rules %d, %s: the sweep has left %d tasks", rules, durability, n)
			}
			h.close()
		}
	}
}

// TestParentsDoNotExpire lets the time of a parent pass while another parent still runs.
func TestParentsDoNotExpire(t *testing.T) {
	for _, durability := range durabilities {
		h := newHarness(t)
		h.queue("q", func(c *vectord.QueueConfig) { c.Durability, c.ResultTTLSeconds = durability, 1 })
		h.agent("a", 2, "q")
		quick, slow := h.accepted("q", vectord.NewTask{Type: "t"}), h.accepted("q", vectord.NewTask{Type: "t"})
		h.accepted("q", vectord.NewTask{Type: "t", DependsOn: []vectord.TaskID{quick, slow}})
		parents := h.lease("a", 2)
		h.complete(parents[0])
		h.pass(5_000)
		if durability == vectord.Replicated {
			h.reopen()
			h.command(format.EncodeJSON(format.CommandPurge, format.Purge{Tasks: []vectord.TaskID{quick}}))
		}
		h.must(h.s.sweepTasks(background))
		h.wantKept(vectord.TaskCompleted, 1)
		h.complete(parents[1])
		child := h.lease("a", 1)[0]
		if len(child.Parents) != 2 || string(child.Parents[0].Result) != "1" {
			t.Errorf("%s: parents %+v", durability, child.Parents)
		}
		h.complete(child)
		h.wantKept(vectord.TaskCompleted, 2)
		h.close()
	}
}

// TestSweepLeavesNoRows lets tasks with terms and keys expire, also in a deleted queue.
func TestSweepLeavesNoRows(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	for _, queue := range []string{"q", "deleted"} {
		h.queue(queue, func(c *vectord.QueueConfig) { c.IndexFields = []string{"payload.user"} })
		_, err := h.s.Cancel(background, h.accepted(queue, vectord.NewTask{Type: "t", IdempotencyKey: "k", Payload: []byte(`{"user":1}`)}))
		h.must(err)
	}
	h.must(h.s.DeleteQueue(background, "deleted", false))
	h.pass(int64(vectord.DefaultQueueConfig().ResultTTLSeconds)*1000 + 1)
	h.must(h.s.sweepTasks(background))
	h.must(h.s.sweepKeys(background, h.now))
	for key := range h.rows() {
		if key[0] != format.TableQueue && key[0] != format.TableCounter {
			t.Errorf("row %q is left", key)
		}
	}
	if len(h.s.deleted) > 0 {
		t.Error("the deleted queue is still in memory")
	}
}

// TestAgentsExpire removes only the agent that has been away and without tasks for long.
func TestAgentsExpire(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *vectord.QueueConfig) { c.LeaseSeconds = vectord.MaxLeaseSeconds })
	for _, id := range []string{"away", "alive", "working"} {
		h.agent(id, 1, "q")
	}
	h.pass(60_000)
	h.accepted("q", vectord.NewTask{})
	h.now += 60_000
	long := h.lease("working", 1)[0]
	_, err := h.s.HeartbeatAgent("alive", vectord.AgentHeartbeat{})
	h.must(err)
	want := func(agents int) {
		t.Helper()
		h.must(h.s.sweepAgents(background, h.now))
		if got := h.s.Agents(); len(got) != agents || got[agents-1].ID != "working" {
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
