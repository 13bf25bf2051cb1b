package scheduler

import (
	"bytes"
	"context"
	"fmt"
	"testing"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/format"
)

// TestChangePayload updates a task whose payload is not in memory.
func TestChangePayload(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *vectord.QueueConfig) { c.MaxDepth = 1 })
	h.agent("a", 2, "q")
	h.accepted("q", vectord.NewTask{Payload: []byte(`1`)})
	id := h.accepted("q", vectord.NewTask{Payload: []byte(`2`)})
	n, next, err := h.s.ChangeTasks(background, vectord.TaskChange{Select: vectord.TaskScroll{Queue: "q"},
		Action: vectord.UpdateTasks, Priority: new(7)})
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
	for _, durability := range []vectord.Durability{vectord.Replicated, vectord.InMemory} {
		h := newHarness(t)
		h.queue("q", func(c *vectord.QueueConfig) { c.MaxDepth, c.Durability = 1, durability; indexUser(c) })
		old := vectord.NewTask{Payload: []byte(`{"user":1}`), Metadata: []byte(`{"a":1}`), Type: "t"}
		ids := []vectord.TaskID{h.accepted("q", old), h.accepted("q", old)}
		want := old
		f := func(c vectord.TaskChange) {
			t.Helper()
			c.Select.Queue, c.Action = "q", vectord.UpdateTasks
			_, _, err := h.s.ChangeTasks(background, c)
			h.must(err)
			for _, id := range ids {
				if got := h.task(id).NewTask; !bytes.Equal(format.AppendBody(nil, &got), format.AppendBody(nil, &want)) {
					t.Errorf("got %+v, want %+v", got, want)
				}
			}
		}
		want.Payload, want.MaxAttempts = []byte(`{"user": "<2>"}`), 7
		f(vectord.TaskChange{Payload: want.Payload, MaxAttempts: 7})
		wantUsers(t, h, `1`, 0)
		wantUsers(t, h, `"<2>"`, 2)
		if durability == vectord.Replicated {
			h.reopen()
		}
		want.Metadata, want.TimeoutSeconds, want.Deadline = []byte(`{}`), 3, vectord.Timestamp(h.now+5)
		f(vectord.TaskChange{Metadata: want.Metadata, TimeoutSeconds: 3, Deadline: want.Deadline})
		h.pass(5)
		h.wantStatus(ids[1], vectord.TaskFailed)
		wantUsers(t, h, `"<2>"`, 2)
		other := h.replay()
		sameRows(t, h.rows(), other.rows())
		other.close()
		h.close()
	}
}

// TestEditNeedsRules edits tasks before all replicas know how.
func TestEditNeedsRules(t *testing.T) {
	h := newOldHarness(t)
	defer h.close()
	h.command(format.EncodeJSON(format.CommandSetRules, format.SetRules{Version: editRules - 1}))
	c := vectord.TaskChange{Select: vectord.TaskScroll{Type: "t"}, Action: vectord.UpdateTasks, MaxAttempts: 1}
	if _, _, err := h.s.ChangeTasks(background, c); vectord.CodeOf(err) != vectord.CodeUpgrade {
		t.Errorf("got error %v", err)
	}
}

// TestChangeInSteps ends a request before all tasks are changed. The next request must change the
// remaining tasks.
func TestChangeInSteps(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	ctx, cancel := context.WithCancel(background)
	_, err := h.s.Submit(background, "q", make([]vectord.NewTask, 2*changeBatch+1))
	h.must(err)
	h.s.log = cancelling{h, cancel}
	c := vectord.TaskChange{Select: vectord.TaskScroll{Queue: "q"}, Action: vectord.CancelTasks}
	n, next, err := h.s.ChangeTasks(ctx, c)
	if n != changeBatch || next == nil || err != nil {
		t.Fatalf("changed %d, then %v, %v", n, next, err)
	}
	c.Select.After = *next
	if n, next, err = h.s.ChangeTasks(background, c); n != changeBatch+1 || next != nil || err != nil {
		t.Errorf("changed %d, then %v, %v", n, next, err)
	}
}

// cancelling is a log that ends a request while it applies the first command.
type cancelling struct {
	*harness
	cancel func()
}

func (c cancelling) Propose(ctx context.Context, command []byte) (vectord.Result, error) {
	if format.Kind(command[0]) == format.CommandChangeTasks {
		c.cancel()
	}
	return c.harness.Propose(ctx, command)
}

// BenchmarkChange measures for how long one command holds up other requests.
func BenchmarkChange(b *testing.B) {
	for _, action := range []vectord.TaskAction{vectord.CancelTasks, vectord.UpdateTasks} {
		b.Run(fmt.Sprint(action), func(b *testing.B) {
			h := newHarness(b)
			defer h.close()
			c := vectord.TaskChange{Select: vectord.TaskScroll{Queue: "q"}, Action: action}
			if action == vectord.UpdateTasks {
				c.Priority = new(7)
			}
			for b.Loop() {
				b.StopTimer()
				_, err := h.s.Submit(background, "q", make([]vectord.NewTask, changeBatch))
				h.must(err)
				b.StartTimer()
				_, _, err = h.s.ChangeTasks(background, c)
				h.must(err)
				b.StopTimer()
				_, _, err = h.s.ChangeTasks(background, vectord.TaskChange{Select: c.Select, Action: vectord.CancelTasks})
				h.must(err)
				b.StartTimer()
			}
		})
	}
}
