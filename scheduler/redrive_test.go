package scheduler

import (
	"context"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// aroundRedrive is a log that calls functions before and after the first command that redrives
// tasks.
type aroundRedrive struct {
	*harness
	before func(commands.Redrive)
	after  func()
}

// Propose implements Log.
func (l *aroundRedrive) Propose(ctx context.Context, command []byte) (logentry.Result, error) {
	if commands.Kind(command[0]) != commands.CommandRedrive {
		return l.harness.Propose(ctx, command)
	}
	before, after := l.before, l.after
	l.before, l.after = nil, nil
	if before != nil {
		c, err := commands.DecodeJSON[commands.Redrive](command[1:])
		l.must(err)
		before(c)
	}
	r, err := l.harness.Propose(ctx, command)
	if after != nil {
		after()
	}
	return r, err
}

// TestRedriveAll redrives more tasks than one command can, while somebody deletes one of them.
func TestRedriveAll(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	const tasks = 2*api.MaxTaskBatch + 1
	h.queue("q", func(c *api.QueueConfig) { c.MaxAttempts = 1 })
	h.agent("a", tasks, "q")
	for left := tasks; left > 0; left -= api.MaxTaskBatch {
		_, err := h.s.Tasks().Submit(background, "q", make([]api.NewTask, min(left, api.MaxTaskBatch)))
		h.must(err)
		h.lease("a", api.MaxTaskBatch)
	}
	fail := func() { h.must(h.s.EndLeases(background, "a", "died")) }
	fail()
	h.s.log = &aroundRedrive{harness: h, before: func(c commands.Redrive) {
		h.command(commands.EncodeJSON(commands.CommandChangeTasks, commands.ChangeTasks{Action: api.DeleteTasks,
			IDs: c.IDs[:1], Status: []api.TaskStatus{api.TaskFailed}}))
	}}
	if n, err := h.s.Tasks().RedriveAll(background, "q"); n != tasks-1 || err != nil {
		t.Errorf("redriven %d of %d tasks, %v", n, tasks-1, err)
	}
	for range 3 {
		h.lease("a", api.MaxTaskBatch)
	}
	fail()
	h.queue("q", func(c *api.QueueConfig) { c.MaxDepth, c.MaxOverflow = 10, 0 })
	// Agents may take tasks before the redrive continues. It must not skip the tasks that did not fit.
	h.s.log = &aroundRedrive{harness: h, after: func() { h.lease("a", 10) }}
	if n, err := h.s.Tasks().RedriveAll(background, "q"); n != 10 || err != nil {
		t.Errorf("redriven %d tasks, %v; the queue has room for 10", n, err)
	}
}
