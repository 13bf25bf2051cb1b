package scheduler

import (
	"testing"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/format"
)

// TestNewRules introduces the newest rules while there are tasks. Before the log entry that
// introduces the rules, commands must do what they did in earlier versions.
func TestNewRules(t *testing.T) {
	h := newOldHarness(t)
	defer h.close()
	h.queue("q", func(c *vectord.QueueConfig) { c.MaxInFlight, c.MaxAttempts = 0, 1 })
	h.agent("a", 10, "q")
	parent := h.accepted("q", vectord.NewTask{})
	child := h.accepted("q", vectord.NewTask{DependsOn: []vectord.TaskID{parent}})
	redrive := func(want ...vectord.TaskID) {
		t.Helper()
		if n, err := h.s.Redrive(background, "q", nil); n != 2 || err != nil {
			t.Fatalf("redriven: %d, %v", n, err)
		}
		held := h.lease("a", 10)
		if len(held) != len(want) || held[0].ID != want[0] {
			t.Fatalf("leased %+v, want %v", held, want)
		}
	}
	h.lease("a", 10)
	h.must(h.s.EndLeases(background, "a", "died"))
	redrive(parent, child)
	h.must(h.s.EndLeases(background, "a", "died"))
	for range 2 { // a second leader may propose them too
		h.command(format.EncodeJSON(format.CommandSetRules, format.SetRules{Version: newestRules}))
	}
	if info, err := h.s.Queue("q"); err != nil || info.Config.MaxInFlight != vectord.MaxQueueTasks {
		t.Errorf("a queue without a limit: %+v, %v", info.Config, err)
	}
	h.reopen()
	// The child does not depend on its parent any more.
	redrive(parent, child)
	other := h.replay()
	defer other.close()
	sameRows(t, h.rows(), other.rows())
}

// TestPurgeOfRedriven purges a task that was redriven and has ended again since the sweep found it.
func TestPurgeOfRedriven(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *vectord.QueueConfig) { c.MaxAttempts, c.ResultTTLSeconds = 1, 60 })
	h.agent("a", 1, "q")
	id := h.accepted("q", vectord.NewTask{})
	h.lease("a", 1)
	h.must(h.s.EndLeases(background, "a", "died"))
	h.pass(59_000)
	late := format.EncodeJSON(format.CommandPurge, format.Purge{Tasks: []vectord.TaskID{id}})
	if n, err := h.s.Redrive(background, "q", []vectord.TaskID{}); n != 0 || err != nil {
		t.Fatalf("redriven without ids: %d, %v", n, err)
	}
	if n, err := h.s.Redrive(background, "q", nil); n != 1 || err != nil {
		t.Fatalf("redriven: %d, %v", n, err)
	}
	h.complete(h.lease("a", 1)[0])
	h.command(late)
	h.wantStatus(id, vectord.TaskCompleted)
	h.pass(60_000)
	h.command(late)
	if _, err := h.s.Task(id); vectord.CodeOf(err) != vectord.CodeTaskNotFound {
		t.Errorf("after its time: %v", err)
	}
	if n, err := h.s.CountTasks(vectord.TaskScroll{Queue: "q"}); n != 0 || err != nil {
		t.Errorf("%d tasks are counted, %v", n, err)
	}
}

// TestListingByQueue lists and counts the tasks of a queue among many ended tasks of another one.
// The listing must not examine the ended tasks of the other queue.
func TestListingByQueue(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("other", func(c *vectord.QueueConfig) { c.MaxDepth = vectord.MaxQueueTasks })
	h.agent("a", 10, "q")
	var want []vectord.TaskID
	for i := range 3 {
		h.now++ // ids are ordered by time
		want = append([]vectord.TaskID{h.accepted("q", vectord.NewTask{Deadline: vectord.Timestamp(h.now + 1_000)})}, want...)
		for range i * 2 {
			_, err := h.s.Submit(background, "other", make([]vectord.NewTask, 1_000))
			h.must(err)
		}
	}
	h.must(h.s.DeleteQueue(background, "other", true))
	h.lease("a", 1)
	h.pass(1_100)
	h.reopen()
	failed := []vectord.TaskStatus{vectord.TaskFailed}
	var got []vectord.TaskID
	next, err := h.s.scroll(&vectord.TaskScroll{Queue: "q", Status: failed}, len(want)+1, func(t *task) bool {
		got = append(got, t.id)
		return true
	})
	if err != nil || next != nil || len(got) != len(want) || got[0] != want[0] || got[2] != want[2] {
		t.Errorf("dead letters: %v, more behind %v, %v; want %v", got, next, err, want)
	}
	for _, queue := range []string{"q", ""} {
		if n, err := h.s.CountTasks(vectord.TaskScroll{Queue: queue, Status: []vectord.TaskStatus{}}); n != 0 || err != nil {
			t.Errorf("%d tasks have none of the statuses, %v", n, err)
		}
	}
	if n, err := h.s.CountTasks(vectord.TaskScroll{Queue: "q", Status: failed}); n != len(want) || err != nil {
		t.Errorf("%d dead letters are counted, want %d: %v", n, len(want), err)
	}
}

// TestSecondRules goes from the first to the second rules. A paused queue must stay paused.
func TestSecondRules(t *testing.T) {
	h := newOldHarness(t)
	defer h.close()
	h.command(format.EncodeJSON(format.CommandSetRules, format.SetRules{Version: 1}))
	h.queue("q", func(c *vectord.QueueConfig) { c.MaxInFlight = 0 })
	related := []vectord.NewTask{{Ref: "a"}, {DependsOnRefs: []string{"a"}}}
	if _, err := h.s.Submit(background, "q", related); vectord.CodeOf(err) != vectord.CodeUpgrade {
		t.Errorf("submitted before all replicas know the command: %v", err)
	}
	h.command(format.EncodeJSON(format.CommandSetRules, format.SetRules{Version: 2}))
	if info, err := h.s.Queue("q"); err != nil || info.Config.MaxInFlight != 0 {
		t.Errorf("a paused queue: %+v, %v", info.Config, err)
	}
	_, err := h.s.Submit(background, "q", related)
	h.must(err)
	h.reopen()
	other := h.replay()
	defer other.close()
	sameRows(t, h.rows(), other.rows())
}
