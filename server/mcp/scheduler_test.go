package mcpserver_test

import (
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
)

// memoryScheduler implements the methods of backend.Scheduler that package mcpserver calls. It
// leases a task to the first agent that calls Lease, keeps all tasks, and never lets a lease
// expire. Any goroutine may call its methods.
type memoryScheduler struct {
	backend.Scheduler // nil

	mu      sync.Mutex // guards the fields below
	changed chan struct{}
	tasks   map[api.TaskID]*api.Task
	order   []api.TaskID // as they were submitted
	agents  map[string]api.Agent
	states  map[string]api.State
	leases  api.LeaseID
	version uint64
}

// newScheduler returns a scheduler without tasks.
func newScheduler() *memoryScheduler {
	return &memoryScheduler{changed: make(chan struct{}), tasks: map[api.TaskID]*api.Task{}, agents: map[string]api.Agent{}, states: map[string]api.State{}}
}

func now() api.Timestamp { return api.Timestamp(time.Now().UnixMilli()) }

// change updates t.UpdatedAt and wakes all goroutines that wait for a change. The caller holds
// s.mu.
func (s *memoryScheduler) change(t *api.Task) {
	t.UpdatedAt = now()
	close(s.changed)
	s.changed = make(chan struct{})
}

// await calls the function done, with s.mu held, until it returns true or ctx ends.
func (s *memoryScheduler) await(ctx context.Context, done func() bool) {
	for {
		s.mu.Lock()
		finished, changed := done(), s.changed
		s.mu.Unlock()
		if finished {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// find returns a task. The caller holds s.mu.
func (s *memoryScheduler) find(id api.TaskID) (*api.Task, error) {
	if t, ok := s.tasks[id]; ok {
		return t, nil
	}
	return nil, api.Refuse(api.KindNotFound, api.CodeTaskNotFound, "there is no task %v", id)
}

// Queue returns a queue with the default configuration for every name.
func (s *memoryScheduler) Queue(name string) (api.QueueInfo, error) {
	return api.QueueInfo{Name: name, Config: api.DefaultQueueConfig()}, nil
}

// Submit accepts tasks.
func (s *memoryScheduler) Submit(_ context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	answers := make([]api.Submitted, len(tasks))
	for i, t := range tasks {
		answers[i] = s.submit(queue, t)
	}
	return answers, nil
}

func (s *memoryScheduler) submit(queue string, n api.NewTask) api.Submitted {
	waiting := 0
	for _, t := range s.tasks {
		if n.IdempotencyKey != "" && t.Queue == queue && t.IdempotencyKey == n.IdempotencyKey {
			return api.Submitted{TaskID: t.ID, Status: t.Status, Admission: api.AdmissionOK, Deduplicated: true, Durable: true}
		}
		if t.Queue == queue && t.Status == api.TaskQueued {
			waiting++
		}
	}
	t := &api.Task{Queue: queue, Status: api.TaskQueued, NewTask: n, CreatedAt: now(), Durable: true}
	t.ID[6], t.ID[8] = 0x70, 0x80
	binary.BigEndian.PutUint32(t.ID[12:], uint32(len(s.order)+1))
	s.tasks[t.ID], s.order = t, append(s.order, t.ID)
	s.change(t)
	return api.Submitted{TaskID: t.ID, Status: t.Status, Admission: api.AdmissionOK, Position: waiting + 1, Durable: true}
}

// Lease gives out tasks in the order in which they were submitted.
func (s *memoryScheduler) Lease(ctx context.Context, r api.LeaseRequest) (leased []api.Task, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(r.WaitMS)*time.Millisecond)
	defer cancel()
	s.await(ctx, func() bool {
		agent, ok := s.agents[r.AgentID]
		if !ok {
			err = api.Refuse(api.KindNotFound, api.CodeAgentNotFound, "there is no agent %q", r.AgentID)
			return true
		}
		for _, id := range s.order {
			t := s.tasks[id]
			if t.Status != api.TaskQueued || r.Queue != "" && t.Queue != r.Queue || !slices.Contains(agent.Queues, t.Queue) || len(leased) == cmp.Or(r.MaxTasks, 1) {
				continue
			}
			s.leases++
			t.Status, t.Agent, t.LeaseID, t.LeaseExpiresAt = api.TaskRunning, r.AgentID, s.leases, now()+60_000
			t.Attempt++
			leased = append(leased, *t)
		}
		return len(leased) > 0
	})
	return leased, err
}

// Call applies the calls of agents that hold leases.
func (s *memoryScheduler) Call(_ context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	answers := make([]api.CallOutcome, len(calls))
	for i := range calls {
		answers[i] = s.call(&calls[i])
	}
	return answers, nil
}

func (s *memoryScheduler) call(c *api.TaskCall) (out api.CallOutcome) {
	t, err := s.find(c.ID)
	if err != nil {
		return api.CallOutcome{Err: err}
	}
	if t.Status != api.TaskRunning || t.LeaseID != c.LeaseID {
		return api.CallOutcome{Err: api.Refuse(api.KindConflict, api.CodeLeaseLost, "task %v is not held by lease %v", c.ID, c.LeaseID)}
	}
	switch c.Kind {
	case api.CallComplete:
		t.Status, t.Result = api.TaskCompleted, c.Result
		if m := c.Effects.Memories; m != nil {
			for i := range m.Memories {
				out.Memories = append(out.Memories, api.MemoryResult{ID: api.NumberID(uint64(i)), Outcome: api.MemoryCreated})
			}
		}
		for _, queue := range slices.Sorted(maps.Keys(c.Effects.Tasks)) {
			for _, n := range c.Effects.Tasks[queue] {
				out.Tasks = append(out.Tasks, s.submit(queue, n).TaskID)
			}
		}
	case api.CallHeartbeat:
		t.LeaseExpiresAt = now() + 1000*api.Timestamp(c.Extend)
		return api.CallOutcome{Status: t.Status, LeaseExpiresAt: t.LeaseExpiresAt, CancelRequested: t.CancelRequested}
	case api.CallRelease:
		t.Status = api.TaskQueued
		if c.NotForMe {
			t.Attempts = append(t.Attempts, api.Attempt{Outcome: api.AttemptHandedBack})
		}
	case api.CallFail:
		t.Error = &c.Error
		t.Status = api.TaskQueued
		if c.Final {
			t.Status = api.TaskFailed
		}
	case api.CallRequestInput:
		t.Status, t.InputRequest, t.InputResponse = api.TaskInputRequired, c.Request, nil
	}
	if t.Status == api.TaskRunning && t.CancelRequested {
		t.Status = api.TaskCancelled
	}
	t.LeaseID, t.LeaseExpiresAt = 0, 0
	s.change(t)
	out.Status = t.Status
	return out
}

// Cancel cancels a task at once, even if an agent holds it.
func (s *memoryScheduler) Cancel(_ context.Context, id api.TaskID) (api.Task, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, err := s.find(id)
	if err != nil {
		return api.Task{}, err
	}
	if t.Status.Terminal() {
		return api.Task{}, api.Refuse(api.KindConflict, api.CodeTaskTerminal, "task %v has ended", id)
	}
	t.Status, t.LeaseID, t.LeaseExpiresAt = api.TaskCancelled, 0, 0
	s.change(t)
	return *t, nil
}

// GiveInput stores the answer to a task's question and queues the task again.
func (s *memoryScheduler) GiveInput(_ context.Context, id api.TaskID, a api.Answer) (api.Task, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, err := s.find(id)
	if err != nil {
		return api.Task{}, err
	}
	t.Status, t.InputRequest, t.InputResponse = api.TaskQueued, nil, slices.Clone(a.Response)
	s.change(t)
	return *t, nil
}

// Reassign names the only agent that may get a task.
func (s *memoryScheduler) Reassign(_ context.Context, id api.TaskID, agent string) (api.Task, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, err := s.find(id)
	if err != nil {
		return api.Task{}, err
	}
	t.AgentID = agent
	return *t, nil
}

// Task returns a task.
func (s *memoryScheduler) Task(id api.TaskID) (api.Task, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, err := s.find(id)
	if err != nil {
		return api.Task{}, err
	}
	return *t, nil
}

// TaskResult waits for the end of a task.
func (s *memoryScheduler) TaskResult(ctx context.Context, id api.TaskID) (out api.Task, err error) {
	s.await(ctx, func() bool {
		var t *api.Task
		if t, err = s.find(id); err != nil {
			return true
		}
		out = *t
		return t.Status.Terminal()
	})
	return out, err
}

// Decisions returns one decision if the task has or had an agent, and none otherwise.
func (s *memoryScheduler) Decisions(id api.TaskID) ([]api.Decision, error) {
	t, err := s.Task(id)
	if err != nil || t.Agent == "" {
		return []api.Decision{}, err
	}
	return []api.Decision{decision(t.Agent)}, nil
}

func decision(agent string) api.Decision {
	return api.Decision{AgentID: agent, Policy: api.RoundRobin, Attempt: 1,
		Candidates: []api.Candidate{{AgentID: agent, Eligible: true}}}
}

// Route chooses the first agent that serves the queue.
func (s *memoryScheduler) Route(_ context.Context, r api.RouteRequest) (api.Decision, error) {
	for _, a := range s.Agents() {
		if slices.Contains(a.Queues, r.Queue) {
			return decision(a.ID), nil
		}
	}
	return api.Decision{Policy: api.RoundRobin, Candidates: []api.Candidate{}}, nil
}

// RegisterAgent stores an agent.
func (s *memoryScheduler) RegisterAgent(_ context.Context, id string, config api.AgentConfig) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	config.Capacity, config.LeaseTTLSeconds, config.Transport = cmp.Or(config.Capacity, 1), cmp.Or(config.LeaseTTLSeconds, 30), cmp.Or(config.Transport, "pull")
	s.agents[id] = api.Agent{ID: id, AgentConfig: config, Status: api.AgentActive, LastSeen: now()}
	return nil
}

// Agent returns an agent.
func (s *memoryScheduler) Agent(id string) (api.Agent, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if a, ok := s.agents[id]; ok {
		return a, nil
	}
	return api.Agent{}, api.Refuse(api.KindNotFound, api.CodeAgentNotFound, "there is no agent %q", id)
}

// Agents returns all agents, sorted by id.
func (s *memoryScheduler) Agents() []api.Agent {
	s.mu.Lock()
	defer s.mu.Unlock()
	agents := []api.Agent{}
	for _, id := range slices.Sorted(maps.Keys(s.agents)) {
		agents = append(agents, s.agents[id])
	}
	return agents
}

// PutState writes a state.
func (s *memoryScheduler) PutState(_ context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.IfVersion != nil && s.states[key].Version != *w.IfVersion {
		return api.State{}, api.Refuse(api.KindConflict, api.CodeVersionConflict, "state %q has another version", key)
	}
	s.version++
	s.states[key] = api.State{Key: key, Value: slices.Clone(value), ContentType: w.ContentType, Version: s.version, UpdatedAt: now()}
	return s.states[key], nil
}

// State returns a state. It does not wait for a newer version.
func (s *memoryScheduler) State(ctx context.Context, key string, _ uint64) (api.State, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if state, ok := s.states[key]; ok {
		return state, reqctx.ReserveResponse(ctx, len(state.Value))
	}
	return api.State{}, api.Refuse(api.KindNotFound, api.CodeStateNotFound, "there is no state %q", key)
}

// DeleteState deletes a state, whatever its version.
func (s *memoryScheduler) DeleteState(_ context.Context, key string, _ *uint64) (existed bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, existed = s.states[key]
	delete(s.states, key)
	return existed, nil
}

// WriteStates writes and deletes states, whatever their versions.
func (s *memoryScheduler) WriteStates(ctx context.Context, changes []api.StateChange) (written []api.State, err error) {
	for i := range changes {
		if c := &changes[i]; c.Delete {
			_, err = s.DeleteState(ctx, c.Key, nil)
		} else {
			var state api.State
			state, err = s.PutState(ctx, c.Key, c.Value, api.StateWrite{ContentType: c.ContentType})
			written = append(written, state)
		}
		if err != nil {
			return nil, err
		}
	}
	return written, nil
}

// States returns states in ascending order.
func (s *memoryScheduler) States(l api.StateList) (states []api.State, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(s.states)) {
		if strings.HasPrefix(key, l.Prefix) && key > l.After && len(states) < l.Limit {
			states = append(states, s.states[key])
		}
	}
	return states, nil
}

// ScrollTasks returns all tasks that match the queue, the agent and the statuses in c, on one page.
func (s *memoryScheduler) ScrollTasks(_ context.Context, c api.TaskScroll) (tasks []api.Task, next *api.TaskID, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range slices.Backward(s.order) {
		t := s.tasks[id]
		if (c.Agent == "" || t.Agent == c.Agent) && (c.Queue == "" || t.Queue == c.Queue) &&
			(c.Status == nil || slices.Contains(c.Status, t.Status)) {
			tasks = append(tasks, *t)
		}
	}
	return tasks, nil, nil
}
