package scheduler

import (
	"bytes"
	"context"
	"fmt"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// TestChangePayload updates a task whose payload is not in memory.
func TestChangePayload(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *api.QueueConfig) { c.MaxDepth = 1 })
	h.agent("a", 2, "q")
	h.accepted("q", api.NewTask{Payload: []byte(`1`)})
	id := h.accepted("q", api.NewTask{Payload: []byte(`2`)})
	n, next, err := h.s.Tasks().ChangePage(background, api.TaskChange{Select: api.TaskScroll{Queue: "q"},
		Action: api.UpdateTasks, Priority: new(7)})
	if n != 2 || next != nil || err != nil {
		t.Fatalf("changed %d, then %v, %v", n, next, err)
	}
	h.reopen()
	if task := h.task(id); string(task.Payload) != `2` || *task.Priority != 7 {
		t.Errorf("%+v", task)
	}
	other := h.replay()
	defer other.close()
	sameRows(t, h.rows(), other.rows())
}

// TestEdit replaces fields of tasks. The payload of the second task is not in memory.
func TestEdit(t *testing.T) {
	for _, durability := range []api.Durability{api.Replicated, api.InMemory} {
		h := newHarness(t)
		h.queue("q", func(c *api.QueueConfig) { c.MaxDepth, c.Durability = 1, durability; indexUser(c) })
		old := api.NewTask{Payload: []byte(`{"user":1}`), Metadata: []byte(`{"a":1}`), Type: "t"}
		ids := []api.TaskID{h.accepted("q", old), h.accepted("q", old)}
		want := old
		f := func(c api.TaskChange) {
			t.Helper()
			c.Select.Queue, c.Action = "q", api.UpdateTasks
			_, _, err := h.s.Tasks().ChangePage(background, c)
			h.must(err)
			for _, id := range ids {
				if got := h.task(id).NewTask; !bytes.Equal(commands.AppendBody(nil, &got), commands.AppendBody(nil, &want)) {
					t.Errorf("got %+v, want %+v", got, want)
				}
			}
		}
		want.Payload, want.MaxAttempts = []byte(`{"user": "<2>"}`), 7
		f(api.TaskChange{Payload: want.Payload, MaxAttempts: 7})
		wantUsers(t, h, `1`, 0)
		wantUsers(t, h, `"<2>"`, 2)
		if durability == api.Replicated {
			h.reopen()
		}
		want.Metadata, want.TimeoutSeconds, want.Deadline = []byte(`{}`), 3, api.Timestamp(h.now+5)
		f(api.TaskChange{Metadata: want.Metadata, TimeoutSeconds: 3, Deadline: want.Deadline})
		h.pass(5)
		h.wantStatus(ids[1], api.TaskFailed)
		wantUsers(t, h, `"<2>"`, 2)
		other := h.replay()
		sameRows(t, h.rows(), other.rows())
		other.close()
		h.close()
	}
}

// TestChangeInSteps ends a request before all tasks are changed. The next request must change the
// remaining tasks.
func TestChangeInSteps(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	ctx, cancel := context.WithCancel(background)
	_, err := h.s.Tasks().Submit(background, "q", make([]api.NewTask, 2*changeBatch+1))
	h.must(err)
	h.s.log = cancelling{h, cancel}
	c := api.TaskChange{Select: api.TaskScroll{Queue: "q"}, Action: api.CancelTasks}
	n, next, err := h.s.Tasks().ChangePage(ctx, c)
	if n != changeBatch || next == nil || err != nil {
		t.Fatalf("changed %d, then %v, %v", n, next, err)
	}
	c.Select.After = *next
	if n, next, err = h.s.Tasks().ChangePage(background, c); n != changeBatch+1 || next != nil || err != nil {
		t.Errorf("changed %d, then %v, %v", n, next, err)
	}
}

// cancelling is a log that ends a request while it applies the first command.
type cancelling struct {
	*harness
	cancel func()
}

func (c cancelling) Propose(ctx context.Context, command []byte) (logentry.Result, error) {
	if commands.Kind(command[0]) == commands.CommandChangeTasks {
		c.cancel()
	}
	return c.harness.Propose(ctx, command)
}

// BenchmarkChange measures for how long one command holds up other requests.
func BenchmarkChange(b *testing.B) {
	for _, action := range []api.TaskAction{api.CancelTasks, api.UpdateTasks} {
		b.Run(fmt.Sprint(action), func(b *testing.B) {
			h := newHarness(b)
			defer h.close()
			c := api.TaskChange{Select: api.TaskScroll{Queue: "q"}, Action: action}
			if action == api.UpdateTasks {
				c.Priority = new(7)
			}
			for b.Loop() {
				b.StopTimer()
				_, err := h.s.Tasks().Submit(background, "q", make([]api.NewTask, changeBatch))
				h.must(err)
				b.StartTimer()
				_, _, err = h.s.Tasks().ChangePage(background, c)
				h.must(err)
				b.StopTimer()
				_, _, err = h.s.Tasks().ChangePage(background, api.TaskChange{Select: c.Select, Action: api.CancelTasks})
				h.must(err)
				b.StartTimer()
			}
		})
	}
}
