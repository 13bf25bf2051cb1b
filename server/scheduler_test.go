package server

import (
	"context"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/scheduler"
	"github.com/vectord/vectord/scheduler/schedulertest"
	"github.com/vectord/vectord/test/oracle"
)

// The clock of a hookedScheduler stands still at this time, so that tests can compare responses.
const (
	nowMillis = 1_800_000_000_000
	nowJSON   = `"2027-01-15T08:00:00.000Z"`
)

// hookedScheduler is a real scheduler. A test may replace some of its calls, to inject an error, to
// record what the server has decoded, or to choose what the server must encode.
type hookedScheduler struct {
	backend.Scheduler
	t *testing.T

	// Each function replaces its namesake in api.Tasks, unless it is nil.
	submit func(queue string, tasks []api.NewTask) ([]api.Submitted, error)
	lease  func(ctx context.Context, r api.LeaseRequest) ([]api.Task, error)
	call   func(calls []api.TaskCall) []api.CallOutcome
	scroll func(s api.TaskScroll) ([]api.Task, *api.TaskID, error)
	events func(ctx context.Context, source api.EventSource, fn func(api.TaskEvent) error) error
}

func newScheduler(t *testing.T) *hookedScheduler {
	t.Helper()
	o := scheduler.Options{Now: func() int64 { return nowMillis }}
	return &hookedScheduler{Scheduler: schedulertest.Start(t, o), t: t}
}

// startTasks starts a server with a scheduler.
func startTasks(t *testing.T, o Options) (*harness, *hookedScheduler) {
	t.Helper()
	s := newScheduler(t)
	o.Scheduler = s
	return start(t, oracle.New(), o), s
}

// addTask submits a task to the queue q.
func (s *hookedScheduler) addTask(task api.NewTask) api.TaskID {
	s.t.Helper()
	submitted, err := s.Scheduler.Tasks().Submit(s.t.Context(), "q", []api.NewTask{task})
	testutil.Must(s.t, err)
	testutil.Must(s.t, submitted[0].Err)
	return submitted[0].TaskID
}

// addTasks submits n tasks to the queue q, and returns their ids in the order of a listing.
func (s *hookedScheduler) addTasks(n int) (ids []string) {
	s.t.Helper()
	for range n {
		ids = append(ids, s.addTask(api.NewTask{}).String())
	}

	slices.Sort(ids)
	slices.Reverse(ids)
	return ids
}

// addAgent registers the agent a for the queue q.
func (s *hookedScheduler) addAgent() {
	s.t.Helper()
	testutil.Must(s.t, s.Agents().Register(s.t.Context(), "a", api.AgentConfig{Queues: []string{"q"}}))
}

// leaseTask gives the next task to the agent a.
func (s *hookedScheduler) leaseTask() api.Task {
	s.t.Helper()
	tasks, err := s.Scheduler.Tasks().Lease(s.t.Context(), api.LeaseRequest{AgentID: "a"})
	if err != nil || len(tasks) != 1 {
		s.t.Fatalf("leased %d tasks (%v), want 1", len(tasks), err)
	}
	return tasks[0]
}

// endAttempt makes a call as the agent that holds a task.
func (s *hookedScheduler) endAttempt(held api.Task, c api.TaskCall) {
	s.t.Helper()
	c.ID = held.ID
	c.LeaseID = held.LeaseID
	testutil.Must(s.t, testutil.ErrOf(s.Scheduler.Tasks().CallOne(s.t.Context(), c)))
}

func (s *hookedScheduler) Tasks() backend.Tasks { return hookedTasks{s.Scheduler.Tasks(), s} }

type hookedTasks struct {
	backend.Tasks
	hooks *hookedScheduler
}

func (h hookedTasks) Submit(ctx context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	if h.hooks.submit == nil {
		return h.Tasks.Submit(ctx, queue, tasks)
	}
	return h.hooks.submit(queue, tasks)
}

func (h hookedTasks) Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error) {
	if h.hooks.lease == nil {
		return h.Tasks.Lease(ctx, r)
	}
	return h.hooks.lease(ctx, r)
}

func (h hookedTasks) Call(ctx context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	if h.hooks.call == nil {
		return h.Tasks.Call(ctx, calls)
	}
	return h.hooks.call(calls), nil
}

func (h hookedTasks) CallOne(ctx context.Context, call api.TaskCall) (api.CallOutcome, error) {
	return backend.OnlyOutcome(h.Call(ctx, []api.TaskCall{call}))
}

func (h hookedTasks) Scroll(ctx context.Context, s api.TaskScroll) ([]api.Task, *api.TaskID, error) {
	if h.hooks.scroll == nil {
		return h.Tasks.Scroll(ctx, s)
	}
	return h.hooks.scroll(s)
}

func (h hookedTasks) Events(ctx context.Context, source api.EventSource, fn func(api.TaskEvent) error) error {
	if h.hooks.events == nil {
		return h.Tasks.Events(ctx, source, fn)
	}
	return h.hooks.events(ctx, source, fn)
}
