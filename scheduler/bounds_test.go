package scheduler

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/format"
)

// The tests of bounds have crowdSize tasks, whose rows together are many times the budget.
const (
	crowdSize   = 24
	crowdBytes  = 17_000 // of a payload or a result
	crowdBudget = 20_000
)

func text(bytes int) json.RawMessage {
	return json.RawMessage(`"` + strings.Repeat("x", bytes-2) + `"`)
}

// crowd is a harness with large tasks in queue q, on which agent a works.
type crowd struct {
	*harness
	ids  []vectord.TaskID
	held []vectord.Task
}

// newCrowd submits the tasks. Each depends on the tasks that the function parents returns.
func newCrowd(t *testing.T, parents func(earlier []vectord.TaskID) []vectord.TaskID) *crowd {
	c := &crowd{harness: newHarness(t)}
	t.Cleanup(func() { c.close() })
	c.limit(crowdBudget)
	c.queue("q", func(q *vectord.QueueConfig) { q.IndexFields = []string{"metadata.a"} })
	c.agent("a", crowdSize, "q")
	for i := range crowdSize {
		n := vectord.NewTask{Payload: text(crowdBytes), Metadata: []byte(`{"a":1,"b":2}`), IdempotencyKey: fmt.Sprint(i)}
		if parents != nil && i > 0 {
			n.DependsOn = parents(c.ids)
		}
		c.ids = append(c.ids, c.accepted("q", n))
	}
	return c
}

// run leases all tasks and makes their headers large.
func (c *crowd) run() {
	c.held = c.lease("a", crowdSize)
	c.callAll(vectord.TaskCall{Kind: vectord.CallHeartbeat, Progress: text(vectord.MaxMetadataBytes)})
}

func (c *crowd) callAll(call vectord.TaskCall) {
	c.t.Helper()
	var calls []vectord.TaskCall
	for _, t := range c.held {
		call.ID, call.LeaseID = t.ID, t.LeaseID
		calls = append(calls, call)
	}
	out, err := c.s.Call(background, calls)
	c.must(err)
	for _, o := range out {
		c.must(o.Err)
	}
}

func (c *crowd) completeAll() {
	c.held = c.lease("a", crowdSize)
	c.callAll(vectord.TaskCall{Kind: vectord.CallComplete, Result: text(crowdBytes)})
}

func (c *crowd) failAll() {
	c.run()
	c.callAll(vectord.TaskCall{Kind: vectord.CallFail, Final: true, Error: vectord.TaskError{Code: "no"}})
}

func (c *crowd) changeAll(change vectord.TaskChange) {
	c.t.Helper()
	change.Select.Queue = "q"
	n, _, err := c.s.ChangeTasks(background, change)
	if err != nil || n != crowdSize {
		c.t.Errorf("%s has changed %d tasks: %v", change.Action, n, err)
	}
}

func (c *crowd) cancelFirst() {
	_, err := c.s.Cancel(background, c.ids[0])
	c.must(err)
}

func onFirst(earlier []vectord.TaskID) []vectord.TaskID { return earlier[:1] }
func onLast(earlier []vectord.TaskID) []vectord.TaskID  { return earlier[len(earlier)-1:] }

// TestCommandsAreBounded runs each kind of work on many large tasks. No entry may read and write
// much more than its budgets, the work must finish, and a replica that restarts in the middle must
// get the same rows.
func TestCommandsAreBounded(t *testing.T) {
	const deleted = vectord.TaskStatus(0)
	f := func(name string, parents func([]vectord.TaskID) []vectord.TaskID, prepare, work func(*crowd), want vectord.TaskStatus) {
		t.Run(name, func(t *testing.T) {
			c := newCrowd(t, parents)
			if prepare != nil {
				prepare(c)
			}
			c.largest = 0
			entries := len(c.log)
			work(c)
			if most := 7 * crowdBudget; c.largest > most || len(c.log)-entries < 3 {
				t.Errorf("%d entries with up to %d bytes, want several with at most %d", len(c.log)-entries, c.largest, most)
			}
			for _, id := range c.ids[1:] {
				if got, _ := c.s.Task(id); got.Status != want || want != deleted && len(got.Payload) != crowdBytes {
					t.Fatalf("task %s is %q with a payload of %d bytes, want %q", id, got.Status, len(got.Payload), want)
				}
			}
			other := c.replay()
			defer other.close()
			sameRows(t, other.rows(), c.rows())
		})
	}
	run, failAll, completeAll := (*crowd).run, (*crowd).failAll, (*crowd).completeAll
	f("chain fails", onLast, nil, (*crowd).cancelFirst, vectord.TaskFailed)
	f("fan-out fails", onFirst, nil, (*crowd).cancelFirst, vectord.TaskFailed)
	f("all depend on all", slices.Clone, nil, (*crowd).cancelFirst, vectord.TaskFailed)
	f("leases expire", nil, run, func(c *crowd) { c.pass(61_000) }, vectord.TaskQueued)
	f("leases expire before a command", nil, run, func(c *crowd) {
		c.now += 61_000
		c.cancelFirst()
		c.wantStatus(c.ids[0], vectord.TaskCancelled)
	}, vectord.TaskQueued)
	f("election", nil, run, func(c *crowd) {
		c.now += 61_000
		c.command([]byte{byte(format.CommandElected)})
		c.pass(59_000)
	}, vectord.TaskRunning)
	f("agent dies", nil, run, func(c *crowd) { c.must(c.s.EndLeases(background, "a", "died")) }, vectord.TaskQueued)
	f("agent is removed", nil, run, func(c *crowd) { c.must(c.s.RemoveAgent(background, "a")) }, vectord.TaskQueued)
	f("releases", nil, run, func(c *crowd) { c.callAll(vectord.TaskCall{Kind: vectord.CallRelease}) }, vectord.TaskQueued)
	f("grants", nil, func(c *crowd) {
		c.run()
		c.callAll(vectord.TaskCall{Kind: vectord.CallRequestInput, Request: text(vectord.MaxMetadataBytes)})
		for _, id := range c.ids {
			c.must(c.answer(id, 0))
		}
	}, func(c *crowd) {
		for range crowdSize {
			c.lease("a", crowdSize)
		}
	}, vectord.TaskRunning)
	f("queue is deleted", nil, run, func(c *crowd) {
		c.must(c.s.DeleteQueue(background, "q", true))
		if _, err := c.s.Queue("q"); err == nil {
			c.t.Errorf("the queue is still there")
		}
	}, vectord.TaskFailed)
	f("cancel", onLast, nil, func(c *crowd) { c.changeAll(vectord.TaskChange{Action: vectord.CancelTasks}) }, vectord.TaskCancelled)
	f("update", nil, nil, func(c *crowd) {
		c.changeAll(vectord.TaskChange{Action: vectord.UpdateTasks, RunAt: 2 * epoch})
	}, vectord.TaskScheduled)
	f("redrive", nil, failAll, func(c *crowd) { c.changeAll(vectord.TaskChange{Action: vectord.RedriveTasks}) }, vectord.TaskQueued)
	f("redrive a chain, last first", onLast, failAll, func(c *crowd) {
		ids := slices.Clone(c.ids)
		slices.Reverse(ids)
		_, err := c.s.Redrive(background, "q", ids)
		c.must(err)
	}, vectord.TaskBlocked)
	f("delete", nil, completeAll, func(c *crowd) { c.changeAll(vectord.TaskChange{Action: vectord.DeleteTasks}) }, deleted)
	f("retention", nil, completeAll, func(c *crowd) {
		c.now += 2 * 24 * 3600_000
		c.must(c.s.sweepTasks(background))
		if left := c.s.queues["q"].endedTasks(); left > 0 {
			c.t.Errorf("%d tasks are left", left)
		}
	}, deleted)
	f("new index", nil, completeAll, func(c *crowd) {
		c.queue("q", func(q *vectord.QueueConfig) { q.IndexFields = []string{"metadata.b"} })
		c.must(c.s.completeIndexes(background))
	}, vectord.TaskCompleted)
	f("evictions", nil, func(c *crowd) {
		c.run()
		c.pass(61_000)
		c.queue("q", func(q *vectord.QueueConfig) {
			q.MaxDepth, q.MaxOverflow, q.DropPolicy = crowdSize, 0, vectord.EvictLowest
		})
	}, func(c *crowd) {
		out, err := c.s.Submit(background, "q", slices.Repeat([]vectord.NewTask{{Priority: new(9)}}, crowdSize))
		c.must(err)
		c.wantStatus(out[crowdSize-1].TaskID, vectord.TaskQueued)
	}, vectord.TaskFailed)
}

// TestBacklogOutlivesItsProposer stops the scheduler right after an entry has left a backlog.
func TestBacklogOutlivesItsProposer(t *testing.T) {
	f := func(command func(*crowd) []byte) {
		t.Helper()
		c := newCrowd(t, onLast)
		_, err := c.Propose(background, command(c))
		c.must(err)
		last := c.ids[crowdSize-1]
		c.wantStatus(last, vectord.TaskBlocked)
		c.reopen()
		c.command([]byte{byte(format.CommandElected)})
		c.wantStatus(last, vectord.TaskFailed)
		for key := range c.rows() {
			if key[0] == format.TableCause {
				t.Errorf("row %q is left", key)
			}
		}
	}
	f(func(c *crowd) []byte {
		return format.EncodeJSON(format.CommandCancel, format.TaskCommand{ID: c.ids[0]})
	})
	f(func(*crowd) []byte {
		return format.EncodeJSON(format.CommandDeleteQueue, format.DeleteQueue{Name: "q", Force: true})
	})
}

// TestFanIn submits tasks together that each depend on many tasks with large results.
func TestFanIn(t *testing.T) {
	c := newCrowd(t, nil)
	c.completeAll()
	tasks := slices.Repeat([]vectord.NewTask{{DependsOn: c.ids}}, 10)
	tasks[0].Ref = "first"
	c.largest = 0
	if _, err := c.s.Submit(background, "q", tasks); err != nil || c.largest > 2*crowdBytes {
		t.Errorf("the submission has read and written %d bytes: %v", c.largest, err)
	}
	c.s.bounds.together = 1_000
	before := c.rows()
	if _, err := c.s.Submit(background, "q", tasks); vectord.KindOf(err) != vectord.KindTooLarge {
		t.Errorf("a submission that reads too much: %v", err)
	}
	sameRows(t, c.rows(), before)
}

func TestLargePayloadsLeaveMemory(t *testing.T) {
	c := newCrowd(t, nil)
	for range 2 {
		for _, task := range c.s.tasks {
			if task.new.Payload != nil {
				t.Fatalf("task %s has %d bytes in memory", task.id, len(task.new.Payload))
			}
		}
		c.reopen()
	}
	if got := c.lease("a", 1)[0]; len(got.Payload) != crowdBytes || got.Metadata == nil {
		t.Errorf("the agent gets %d bytes and the metadata %s", len(got.Payload), got.Metadata)
	}
}

// TestLargestStateKey stores a value of several pieces under the longest key, and a shorter one
// over it.
func TestLargestStateKey(t *testing.T) {
	h := newOldHarness(t)
	defer func() { h.close() }()
	key := strings.Repeat("k", vectord.MaxStateKeyBytes)
	if _, err := h.s.PutState(background, key, nil, vectord.StateWrite{}); vectord.CodeOf(err) != vectord.CodeUpgrade {
		t.Errorf("while older nodes may follow the log: %v", err)
	}
	h.command(format.EncodeJSON(format.CommandSetRules, format.SetRules{Version: newestRules}))
	empty := len(h.rows())
	for _, size := range []int{6 << 20, 3} {
		_, err := h.s.PutState(background, key, make([]byte, size), vectord.StateWrite{})
		h.must(err)
	}
	h.reopen()
	if got, err := h.s.State(background, key, 0); err != nil || len(got.Value) != 3 || len(h.rows()) != empty+2 {
		t.Errorf("%d bytes in %d rows: %v", len(got.Value), len(h.rows())-empty, err)
	}
}
