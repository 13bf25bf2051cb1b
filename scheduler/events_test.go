package scheduler

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// TestTaskResults waits for the first of two tasks, and then for both.
func TestTaskResults(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.agent("a", 2, "q")
	ids := []api.TaskID{h.accepted("q", api.NewTask{}), h.accepted("q", api.NewTask{})}
	held := h.lease("a", 2)
	wait := func(ctx context.Context, one bool) chan []api.TaskStatus {
		statuses := make(chan []api.TaskStatus, 1)
		go func() {
			tasks, err := h.s.Tasks().Results(ctx, ids, one, testutil.Timeout)
			if !errors.Is(err, ctx.Err()) {
				t.Errorf("got the error %v, want %v", err, ctx.Err())
			}
			var got []api.TaskStatus
			for i := range tasks {
				got = append(got, tasks[i].Status)
			}
			statuses <- got
		}()
		return statuses
	}
	want := func(got []api.TaskStatus, want ...api.TaskStatus) {
		t.Helper()
		if !slices.Equal(got, want) {
			t.Errorf("the tasks are %v, want %v", got, want)
		}
	}
	gone, cancel := context.WithCancel(background)
	cancel()
	want(<-wait(gone, false), api.TaskRunning, api.TaskRunning)
	first, both := wait(background, true), wait(background, false)
	h.complete(held[1])
	want(<-first, api.TaskRunning, api.TaskCompleted)
	want(<-wait(background, true), api.TaskRunning, api.TaskCompleted)
	h.complete(held[0])
	want(<-both, api.TaskCompleted, api.TaskCompleted)
	want(<-wait(background, false), api.TaskCompleted, api.TaskCompleted)
	if len(h.s.waiters) > 0 {
		t.Errorf("%d tasks still have waiters", len(h.s.waiters))
	}
	if _, err := h.s.Tasks().Results(background, append(ids, api.TaskID{1}), false, 0); api.CodeOf(err) != api.CodeTaskNotFound {
		t.Errorf("an unknown task: %v", err)
	}
}
