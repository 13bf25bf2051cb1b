package scheduler_test

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/scheduler/schedulertest"
)

// within returns a context whose response may have so many bytes.
func within(bytes int) context.Context {
	return reqctx.WithResponseBudget(background, func(n int) error {
		if n > bytes {
			return api.Errorf(api.KindOverloaded, "no memory")
		}
		bytes -= n
		return nil
	})
}

func wantOverloaded(t *testing.T, err error) {
	t.Helper()
	if api.KindOf(err) != api.KindOverloaded {
		t.Errorf("got %v, want a refusal", err)
	}
}

func textOf(bytes int) json.RawMessage { return []byte(`"` + strings.Repeat("x", bytes-2) + `"`) }

func TestReadsReserveMemory(t *testing.T) {
	const size = 100_000
	s := start(t)
	for range 5 {
		schedulertest.Submit(t, s, "q", api.NewTask{Payload: textOf(size)})
	}
	_, _, err := s.Tasks().Scroll(within(4*size), api.TaskScroll{})
	wantOverloaded(t, err)
	var pages []int
	for c := (api.TaskScroll{MaxBytes: 2 * size}); ; {
		tasks, next, err := s.Tasks().Scroll(within(3*size), c)
		testutil.Must(t, err)
		pages = append(pages, len(tasks))
		if next == nil {
			break
		}
		c.After = *next
	}
	if !slices.Equal(pages, []int{2, 2, 1}) {
		t.Errorf("pages of %v tasks", pages)
	}

	_, err = s.States().Put(background, "k", make([]byte, size), api.StateWrite{})
	testutil.Must(t, err)
	_, err = s.States().Get(within(size-1), "k")
	wantOverloaded(t, err)
	_, err = s.States().Get(within(size), "k")
	testutil.Must(t, err)
}

func TestResultsReserveMemory(t *testing.T) {
	s := start(t)
	schedulertest.Register(t, s, "a", api.AgentConfig{})
	id := schedulertest.Submit(t, s, "q", api.NewTask{Payload: textOf(api.MaxTaskBytes)}).TaskID
	schedulertest.Complete(t, s, schedulertest.Lease(t, s, "a", 1, 0)[0], string(textOf(api.MaxTaskBytes)))
	ids := slices.Repeat([]api.TaskID{id}, api.MaxTaskBatch)
	tasks, err := s.Tasks().ResultsPage(within(reqctx.ResultsBytes+api.MaxTaskBytes), ids, false, 0)
	if err != nil || len(tasks) != reqctx.ResultsBytes/api.MaxTaskBytes {
		t.Errorf("%d results, %v", len(tasks), err)
	}
	_, err = s.Tasks().ResultsPage(within(api.MaxTaskBytes), ids, false, 0)
	wantOverloaded(t, err)
}

// TestLeaseWithinMemory checks that tasks for which the response has no room stay in their queue,
// and lose no attempt.
func TestLeaseWithinMemory(t *testing.T) {
	const size = 100_000
	s := start(t)
	schedulertest.Register(t, s, "a", api.AgentConfig{Capacity: 4})
	parent := schedulertest.Submit(t, s, "q", api.NewTask{}).TaskID
	schedulertest.Complete(t, s, schedulertest.Lease(t, s, "a", 1, 0)[0], string(textOf(size/2)))
	for range 4 {
		schedulertest.Submit(t, s, "q", api.NewTask{Payload: textOf(size / 2), DependsOn: []api.TaskID{parent}})
	}
	request := api.LeaseRequest{AgentID: "a", MaxTasks: 4}
	_, err := s.Tasks().Lease(within(size), request)
	wantOverloaded(t, err)
	leased, err := s.Tasks().Lease(within(2*size), request)
	if err != nil || len(leased) != 1 {
		t.Fatalf("%d tasks, %v", len(leased), err)
	}
	if leased = append(leased, schedulertest.Lease(t, s, "a", 4, 0)...); len(leased) != 4 {
		t.Fatalf("%d tasks in all", len(leased))
	}
	for _, task := range leased {
		if task.Attempt != 1 || len(task.Parents) != 1 || len(task.Parents[0].Result) != size/2 {
			t.Errorf("attempt %d, %d parents", task.Attempt, len(task.Parents))
		}
	}
}
