package scheduler

import (
	"testing"

	"github.com/vectord/vectord/api"
)

// TestCancelledRunning cancels running tasks whose last attempt then fails in different ways. A
// failed task could be redriven, but nobody wants a cancelled one.
func TestCancelledRunning(t *testing.T) {
	h := newHarness(t)
	h.queue("q", func(c *api.QueueConfig) { c.MaxAttempts = 1 })
	h.agent("a", 9, "q")
	f := func(fail func(api.Task)) {
		t.Helper()
		h.accepted("q", api.NewTask{Deadline: api.Timestamp(h.now + 1000)})
		l := h.lease("a", 1)[0]
		_, err := h.s.Tasks().Cancel(background, l.ID)
		h.must(err)
		fail(l)
		h.wantStatus(l.ID, api.TaskCancelled)
		if h.task(l.ID).Error == nil {
			t.Error("the error is missing")
		}
	}
	f(func(l api.Task) {
		h.must(h.call(api.TaskCall{Kind: api.CallFail, ID: l.ID, LeaseID: l.LeaseID, Final: true,
			Error: api.TaskError{Code: "killed"}}).Err)
	})
	f(func(api.Task) { h.must(h.s.EndLeases(background, "a", "died")) })
	f(func(api.Task) { h.pass(1000) })
	other := h.replay()
	sameRows(t, h.rows(), other.rows())
	other.close()
	h.close()
}
