package server

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/test/oracle"
)

// fakeScheduler keeps queues, agents and states in maps. Tests define what it does with tasks.
type fakeScheduler struct {
	api.Runs // nil: the tests of package node use these routes

	submit func(queue string, tasks []api.NewTask) ([]api.Submitted, error)
	lease  func(ctx context.Context, r api.LeaseRequest) ([]api.Task, error)
	call   func(calls []api.TaskCall) []api.CallOutcome
	events func(ctx context.Context, queue string, task api.TaskID, after uint64, fn func(api.TaskEvent) error) error

	mu      sync.Mutex // guards the fields below
	queues  map[string]api.QueueConfig
	tasks   map[api.TaskID]api.Task
	agents  map[string]api.Agent
	states  map[string]api.State
	version uint64
	changed chan struct{} // closed and replaced when a state or task changes
	said    []string      // calls without a visible effect
}

var _ Scheduler = (*fakeScheduler)(nil)

func newFakeScheduler() *fakeScheduler {
	return &fakeScheduler{queues: map[string]api.QueueConfig{}, tasks: map[api.TaskID]api.Task{},
		agents: map[string]api.Agent{}, states: map[string]api.State{}, changed: make(chan struct{})}
}

// startTasks starts a server with a fake scheduler.
func startTasks(t *testing.T, o Options) (*harness, *fakeScheduler) {
	t.Helper()
	f := newFakeScheduler()
	o.Scheduler = f
	return start(t, oracle.New(), o), f
}

func (f *fakeScheduler) note(format string, args ...any) {
	f.said = append(f.said, fmt.Sprintf(format, args...))
}

func (f *fakeScheduler) notify() {
	close(f.changed)
	f.changed = make(chan struct{})
}

func (f *fakeScheduler) addTask(task api.Task) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.tasks[task.ID] = task
	f.notify()
}

func (f *fakeScheduler) PutQueue(_ context.Context, name string, config api.QueueConfig) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.queues[name] = config
	return nil
}

func (f *fakeScheduler) Queue(name string) (api.QueueInfo, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	config, ok := f.queues[name]
	if !ok {
		return api.QueueInfo{}, api.Refuse(api.KindNotFound, api.CodeQueueNotFound,
			"queue %q does not exist", name)
	}
	return api.QueueInfo{Name: name, Config: config, Counts: map[api.TaskStatus]int{api.TaskQueued: 2},
		Agents: 1, OldestMS: 5}, nil
}

func (f *fakeScheduler) Queues() (infos []api.QueueInfo) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(f.queues)) {
		infos = append(infos, api.QueueInfo{Name: name, Config: f.queues[name]})
	}
	return infos
}

func (f *fakeScheduler) DeleteQueue(_ context.Context, name string, force bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !force {
		return api.Refuse(api.KindConflict, api.CodeQueueNotEmpty, "queue %q has 2 tasks", name)
	}
	delete(f.queues, name)
	return nil
}

func (f *fakeScheduler) Submit(_ context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	return f.submit(queue, tasks)
}

func (f *fakeScheduler) Lease(ctx context.Context, r api.LeaseRequest) ([]api.Task, error) {
	return f.lease(ctx, r)
}

func (f *fakeScheduler) Call(_ context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	return f.call(calls), nil
}

func (f *fakeScheduler) Cancel(_ context.Context, id api.TaskID) (api.Task, error) {
	task, err := f.Task(id)
	task.CancelRequested = true
	return task, err
}

func (f *fakeScheduler) GiveInput(_ context.Context, id api.TaskID, a api.Answer) (api.Task, error) {
	task, err := f.Task(id)
	task.InputResponse = a.Response
	return task, err
}

func (f *fakeScheduler) Reassign(_ context.Context, id api.TaskID, agent string) (api.Task, error) {
	task, err := f.Task(id)
	task.AgentID = agent
	return task, err
}

func (f *fakeScheduler) Trades(context.Context, string) ([]api.Trade, error) {
	return []api.Trade{{ID: 7, Description: "bills", AgentIDs: []string{"ann"}}}, nil
}

func (f *fakeScheduler) Examples(_ string, s api.ExampleSelector) ([]api.RoutingExample, error) {
	return []api.RoutingExample{{TaskID: api.TaskID{1}, Source: api.ExampleReassigned, TradeID: s.TradeID, LearnedAt: 1}}, nil
}

func (f *fakeScheduler) ForgetExamples(context.Context, string, api.ExampleSelector) (int, error) {
	return 1, nil
}

func (f *fakeScheduler) Task(id api.TaskID) (api.Task, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if task, ok := f.tasks[id]; ok {
		return task, nil
	}
	return api.Task{}, api.Refuse(api.KindNotFound, api.CodeTaskNotFound, "task %s does not exist", id)
}

func (f *fakeScheduler) TaskResult(ctx context.Context, id api.TaskID) (api.Task, error) {
	for {
		f.mu.Lock()
		changed := f.changed
		f.mu.Unlock()
		task, err := f.Task(id)
		if err != nil || task.Status.Terminal() {
			return task, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return task, nil
		}
	}
}

func (f *fakeScheduler) TaskResults(ctx context.Context, ids []api.TaskID, one bool) (tasks []api.Task, err error) {
	for _, id := range ids {
		task, err := f.TaskResult(ctx, id)
		if err != nil {
			return nil, err
		}
		tasks = append(tasks, task)
	}
	f.note("results %v", one)
	return tasks, nil
}

func (f *fakeScheduler) ScrollTasks(_ context.Context, s api.TaskScroll) (tasks []api.Task, next *api.TaskID, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.note("scroll %+v", s)
	for _, task := range f.tasks {
		if task.ID.String() > s.After.String() && (len(s.Status) == 0 || slices.Contains(s.Status, task.Status)) {
			tasks = append(tasks, task)
		}
	}
	slices.SortFunc(tasks, func(a, b api.Task) int { return strings.Compare(a.ID.String(), b.ID.String()) })
	if len(tasks) >= s.Limit {
		tasks, next = tasks[:s.Limit], &tasks[s.Limit-1].ID
	}
	return tasks, next, nil
}

func (f *fakeScheduler) CountTasks(api.TaskScroll) (int, error) { return len(f.tasks), nil }

func (f *fakeScheduler) ExportTask(_ context.Context, id api.TaskID) (api.ExportedTask, error) {
	task, err := f.Task(id)
	return api.ExportedTask{Task: task}, err
}

func (f *fakeScheduler) RestoreTasks(_ context.Context, tasks []api.ExportedTask) (api.RestoredTasks, error) {
	return api.RestoredTasks{Restored: len(tasks)}, api.CheckExportedTasks(tasks)
}

func (f *fakeScheduler) Decisions(api.TaskID) ([]api.Decision, error) {
	return []api.Decision{{AgentID: "a", Policy: api.Nearest, TookUS: 3, Threshold: 0.5, Attempt: 1}}, nil
}

func (f *fakeScheduler) Redrive(_ context.Context, queue string, ids []api.TaskID) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.note("redrive %s %v", queue, ids)
	return len(ids), nil
}

func (f *fakeScheduler) ChangeTasks(_ context.Context, c api.TaskChange) (int, *api.TaskID, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.note("%s %s %v", c.Action, c.Select.Queue, c.Select.Status)
	return 3, &c.Select.After, nil
}

func (f *fakeScheduler) Events(ctx context.Context, queue string, task api.TaskID, after uint64, fn func(api.TaskEvent) error) error {
	return f.events(ctx, queue, task, after, fn)
}

func (f *fakeScheduler) RegisterAgent(_ context.Context, id string, config api.AgentConfig) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.agents[id] = api.Agent{ID: id, AgentConfig: config, Status: api.AgentActive}
	return nil
}

func (f *fakeScheduler) Agent(id string) (api.Agent, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if a, ok := f.agents[id]; ok {
		return a, nil
	}
	return api.Agent{}, api.Refuse(api.KindNotFound, api.CodeAgentNotFound,
		"agent %q does not exist", id)
}

func (f *fakeScheduler) Agents() (agents []api.Agent) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(f.agents)) {
		agents = append(agents, f.agents[id])
	}
	return agents
}

func (f *fakeScheduler) RemoveAgent(_ context.Context, id string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.agents, id)
	return nil
}

func (f *fakeScheduler) HeartbeatAgent(id string, h api.AgentHeartbeat) (api.AgentNews, error) {
	_, err := f.Agent(id)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.note("heartbeat %s %v", id, h.LatencyMS)
	return api.AgentNews{Status: api.AgentActive}, err
}

func (f *fakeScheduler) DrainAgent(_ context.Context, id string, drain bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.note("drain %s %v", id, drain)
	return nil
}

func (f *fakeScheduler) Route(_ context.Context, r api.RouteRequest) (api.Decision, error) {
	if r.Queue == "strict" {
		return api.Decision{}, api.Refuse(api.KindUnprocessable,
			api.CodeNoEligibleAgent, "no agent is eligible")
	}
	return api.Decision{AgentID: "a", Policy: api.NearestThenLeastLoaded,
		Candidates: []api.Candidate{{AgentID: "a", Similarity: 1, Eligible: true}}}, nil
}

func conflict(key string, have uint64) error {
	return api.Refuse(api.KindConflict, api.CodeVersionConflict, "state %q has version %d", key, have)
}

func (f *fakeScheduler) PutState(_ context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if have := f.states[key].Version; w.IfVersion != nil && *w.IfVersion != have {
		return api.State{}, conflict(key, have)
	}
	f.version++
	state := api.State{Key: key, Value: value, ContentType: w.ContentType, Version: f.version, UpdatedAt: 1000,
		ExpiresAt: api.Timestamp(1000 * w.TTLSeconds)}
	f.states[key] = state
	f.notify()
	return state, nil
}

func (f *fakeScheduler) State(ctx context.Context, key string, since uint64) (api.State, error) {
	for {
		f.mu.Lock()
		state, ok := f.states[key]
		changed := f.changed
		f.mu.Unlock()
		switch {
		case !ok:
			return state, api.Refuse(api.KindNotFound, api.CodeStateNotFound,
				"state %q does not exist", key)
		case state.Version > since:
			return state, reqctx.ReserveResponse(ctx, len(state.Value))
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return state, nil
		}
	}
}

func (f *fakeScheduler) DeleteState(_ context.Context, key string, ifVersion *uint64) (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	state, ok := f.states[key]
	if ifVersion != nil && *ifVersion != state.Version {
		return false, conflict(key, state.Version)
	}
	delete(f.states, key)
	return ok, nil
}

// WriteStates is not atomic: it makes the changes before a refused one.
func (f *fakeScheduler) WriteStates(ctx context.Context, changes []api.StateChange) (written []api.State, err error) {
	written = []api.State{}
	for i := range changes {
		if c := &changes[i]; c.Delete {
			_, err = f.DeleteState(ctx, c.Key, c.IfVersion)
		} else {
			var state api.State
			state, err = f.PutState(ctx, c.Key, c.Value, c.StateWrite)
			written = append(written, state)
		}
		if err != nil {
			return nil, err
		}
	}
	return written, nil
}

func (f *fakeScheduler) States(l api.StateList) (states []api.State, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(f.states)) {
		if strings.HasPrefix(key, l.Prefix) && key > l.After && len(states) < l.Limit {
			states = append(states, f.states[key])
		}
	}
	return states, nil
}
