package scheduler

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// The tests of bounds have bulkSize tasks, whose rows together are many times the budget.
const (
	bulkSize   = 24
	bulkBytes  = 17_000 // of a payload or a result
	bulkBudget = 20_000
)

func text(bytes int) json.RawMessage {
	return json.RawMessage(`"` + strings.Repeat("x", bytes-2) + `"`)
}

// bulk is a harness with large tasks in queue q, on which agent a works.
type bulk struct {
	*harness
	ids  []api.TaskID
	held []api.Task
}

// newBulk submits the tasks. Each depends on the tasks that parents returns.
func newBulk(t *testing.T, parents func(earlier []api.TaskID) []api.TaskID) *bulk {
	c := &bulk{harness: newHarness(t)}
	t.Cleanup(func() { c.close() })
	c.limit(bulkBudget)
	c.queue("q", func(q *api.QueueConfig) { q.IndexFields = []string{"metadata.a"} })
	c.agent("a", bulkSize, "q")
	for i := range bulkSize {
		n := api.NewTask{Payload: text(bulkBytes), Metadata: []byte(`{"a":1,"b":2}`), IdempotencyKey: fmt.Sprint(i)}
		if parents != nil && i > 0 {
			n.DependsOn = parents(c.ids)
		}
		c.ids = append(c.ids, c.accepted("q", n))
	}
	return c
}

// run leases all tasks and makes their headers large.
func (c *bulk) run() {
	c.held = c.lease("a", bulkSize)
	c.callAll(api.TaskCall{Kind: api.CallHeartbeat, Progress: text(api.MaxMetadataBytes)})
}

func (c *bulk) callAll(call api.TaskCall) {
	c.t.Helper()
	var calls []api.TaskCall
	for _, t := range c.held {
		call.ID, call.LeaseID = t.ID, t.LeaseID
		calls = append(calls, call)
	}
	out, err := c.s.Tasks().Call(background, calls)
	c.must(err)
	for _, o := range out {
		c.must(o.Err)
	}
}

func (c *bulk) completeAll() {
	c.held = c.lease("a", bulkSize)
	c.callAll(api.TaskCall{Kind: api.CallComplete, Result: text(bulkBytes)})
}

func (c *bulk) failAll() {
	c.run()
	c.callAll(api.TaskCall{Kind: api.CallFail, Final: true, Error: api.TaskError{Code: "no"}})
}

func (c *bulk) changeAll(change api.TaskChange) {
	c.t.Helper()
	change.Select.Queue = "q"
	n, _, err := c.s.Tasks().ChangePage(background, change)
	if err != nil || n != bulkSize {
		c.t.Errorf("%s has changed %d tasks: %v", change.Action, n, err)
	}
}

func (c *bulk) cancelFirst() {
	_, err := c.s.Tasks().Cancel(background, c.ids[0])
	c.must(err)
}

func onFirst(earlier []api.TaskID) []api.TaskID { return earlier[:1] }
func onLast(earlier []api.TaskID) []api.TaskID  { return earlier[len(earlier)-1:] }

// TestCommandsAreBounded runs each kind of work on many large tasks. No entry may read and write
// much more than its budgets, the work must finish, and a replica that restarts in the middle must
// get the same rows.
func TestCommandsAreBounded(t *testing.T) {
	const deleted = api.TaskStatus(0)
	f := func(name string, parents func([]api.TaskID) []api.TaskID, prepare, work func(*bulk), want api.TaskStatus) {
		t.Run(name, func(t *testing.T) {
			c := newBulk(t, parents)
			if prepare != nil {
				prepare(c)
			}
			c.largest = 0
			entries := len(c.log)
			work(c)
			if most := 7 * bulkBudget; c.largest > most || len(c.log)-entries < 3 {
				t.Errorf("%d entries with up to %d bytes, want several with at most %d", len(c.log)-entries, c.largest, most)
			}
			for _, id := range c.ids[1:] {
				if got, _ := c.s.Tasks().Get(background, id); got.Status != want || want != deleted && len(got.Payload) != bulkBytes {
					t.Fatalf("task %s is %q with a payload of %d bytes, want %q", id, got.Status, len(got.Payload), want)
				}
			}
			other := c.replay()
			defer other.close()
			sameRows(t, other.rows(), c.rows())
		})
	}
	run, failAll, completeAll := (*bulk).run, (*bulk).failAll, (*bulk).completeAll
	f("chain fails", onLast, nil, (*bulk).cancelFirst, api.TaskFailed)
	f("fan-out fails", onFirst, nil, (*bulk).cancelFirst, api.TaskFailed)
	f("all depend on all", slices.Clone, nil, (*bulk).cancelFirst, api.TaskFailed)
	f("leases expire", nil, run, func(c *bulk) { c.pass(61_000) }, api.TaskQueued)
	f("leases expire before a command", nil, run, func(c *bulk) {
		c.now += 61_000
		c.cancelFirst()
		c.wantStatus(c.ids[0], api.TaskCancelled)
	}, api.TaskQueued)
	f("election", nil, run, func(c *bulk) {
		c.now += 61_000
		c.command([]byte{byte(commands.CommandElected)})
		c.pass(59_000)
	}, api.TaskRunning)
	f("agent dies", nil, run, func(c *bulk) { c.must(c.s.EndLeases(background, "a", "died")) }, api.TaskQueued)
	f("agent is removed", nil, run, func(c *bulk) { c.must(c.s.Agents().Remove(background, "a")) }, api.TaskQueued)
	f("releases", nil, run, func(c *bulk) { c.callAll(api.TaskCall{Kind: api.CallRelease}) }, api.TaskQueued)
	f("grants", nil, func(c *bulk) {
		c.run()
		c.callAll(api.TaskCall{Kind: api.CallRequestInput, Request: text(api.MaxMetadataBytes)})
		for _, id := range c.ids {
			c.must(c.answer(id, 0))
		}
	}, func(c *bulk) {
		for range bulkSize {
			c.lease("a", bulkSize)
		}
	}, api.TaskRunning)
	f("queue is deleted", nil, run, func(c *bulk) {
		c.must(c.s.Queues().Delete(background, "q", true))
		if _, err := c.s.Queues().Get(background, "q"); err == nil {
			c.t.Errorf("the queue is still there")
		}
	}, api.TaskFailed)
	f("cancel", onLast, nil, func(c *bulk) { c.changeAll(api.TaskChange{Action: api.CancelTasks}) }, api.TaskCancelled)
	f("update", nil, nil, func(c *bulk) {
		c.changeAll(api.TaskChange{Action: api.UpdateTasks, RunAt: 2 * epoch})
	}, api.TaskScheduled)
	f("redrive", nil, failAll, func(c *bulk) { c.changeAll(api.TaskChange{Action: api.RedriveTasks}) }, api.TaskQueued)
	f("redrive a chain, last first", onLast, failAll, func(c *bulk) {
		ids := slices.Clone(c.ids)
		slices.Reverse(ids)
		_, err := c.s.Tasks().Redrive(background, "q", ids)
		c.must(err)
	}, api.TaskBlocked)
	f("delete", nil, completeAll, func(c *bulk) { c.changeAll(api.TaskChange{Action: api.DeleteTasks}) }, deleted)
	f("retention", nil, completeAll, func(c *bulk) {
		c.now += 2 * 24 * 3600_000
		c.must(c.sweeper.sweepTasks(background))
		if left := c.s.state.queues["q"].endedTasks(); left > 0 {
			c.t.Errorf("%d tasks are left", left)
		}
	}, deleted)
	f("new index", nil, completeAll, func(c *bulk) {
		c.queue("q", func(q *api.QueueConfig) { q.IndexFields = []string{"metadata.b"} })
		c.must(c.sweeper.completeIndexes(background))
	}, api.TaskCompleted)
	f("evictions", nil, func(c *bulk) {
		c.run()
		c.pass(61_000)
		c.queue("q", func(q *api.QueueConfig) {
			q.MaxDepth, q.MaxOverflow, q.DropPolicy = bulkSize, 0, api.EvictLowest
		})
	}, func(c *bulk) {
		out, err := c.s.Tasks().Submit(background, "q", slices.Repeat([]api.NewTask{{Priority: new(9)}}, bulkSize))
		c.must(err)
		c.wantStatus(out[bulkSize-1].TaskID, api.TaskQueued)
	}, api.TaskFailed)
}

// TestBacklogOutlivesItsProposer stops the scheduler right after an entry has left a backlog.
func TestBacklogOutlivesItsProposer(t *testing.T) {
	f := func(command func(*bulk) []byte) {
		t.Helper()
		c := newBulk(t, onLast)
		_, err := c.Propose(background, command(c))
		c.must(err)
		last := c.ids[bulkSize-1]
		c.wantStatus(last, api.TaskBlocked)
		c.reopen()
		c.command([]byte{byte(commands.CommandElected)})
		c.wantStatus(last, api.TaskFailed)
		for key := range c.rows() {
			if key[0] == commands.TableCause {
				t.Errorf("row %q is left", key)
			}
		}
	}
	f(func(c *bulk) []byte {
		return commands.EncodeJSON(commands.CommandCancel, commands.TaskCommand{ID: c.ids[0]})
	})
	f(func(*bulk) []byte {
		return commands.EncodeJSON(commands.CommandDeleteQueue, commands.DeleteQueue{Name: "q", Force: true})
	})
}

// TestFanIn submits tasks together that each depend on many tasks with large results.
func TestFanIn(t *testing.T) {
	c := newBulk(t, nil)
	c.completeAll()
	tasks := slices.Repeat([]api.NewTask{{DependsOn: c.ids}}, 10)
	tasks[0].Ref = "first"
	c.largest = 0
	if _, err := c.s.Tasks().Submit(background, "q", tasks); err != nil || c.largest > 2*bulkBytes {
		t.Errorf("the submission has read and written %d bytes: %v", c.largest, err)
	}
	c.s.state.bounds.together = 1_000
	before := c.rows()
	if _, err := c.s.Tasks().Submit(background, "q", tasks); api.KindOf(err) != api.KindTooLarge {
		t.Errorf("a submission that reads too much: %v", err)
	}
	sameRows(t, c.rows(), before)
}

func TestLargePayloadsLeaveMemory(t *testing.T) {
	c := newBulk(t, nil)
	for range 2 {
		for _, task := range c.s.state.tasks {
			if task.new.Payload != nil {
				t.Fatalf("task %s has %d bytes in memory", task.id, len(task.new.Payload))
			}
		}
		c.reopen()
	}
	if got := c.lease("a", 1)[0]; len(got.Payload) != bulkBytes || got.Metadata == nil {
		t.Errorf("the agent gets %d bytes and the metadata %s", len(got.Payload), got.Metadata)
	}
}

// TestLargestStateKey stores a value of several pieces under the longest key, and a shorter one
// over it.
func TestLargestStateKey(t *testing.T) {
	h := newHarness(t)
	defer func() { h.close() }()
	key := strings.Repeat("k", api.MaxStateKeyBytes)
	empty := len(h.rows())
	for _, size := range []int{6 << 20, 3} {
		_, err := h.s.States().Put(background, key, make([]byte, size), api.StateWrite{})
		h.must(err)
	}
	h.reopen()
	if got, err := h.s.States().Get(background, key); err != nil || len(got.Value) != 3 || len(h.rows()) != empty+2 {
		t.Errorf("%d bytes in %d rows: %v", len(got.Value), len(h.rows())-empty, err)
	}
}
