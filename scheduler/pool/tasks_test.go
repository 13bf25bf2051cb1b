package pool

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// memory implements Tasks in memory, with a single queue. Failed attempts are repeated without a
// pause.
type memory struct {
	mu        sync.Mutex
	changed   chan struct{} // guarded by mu; closed at the next change
	lastLease api.LeaseID
	tasks     map[api.TaskID]*api.Task
	queue     []api.TaskID
	agents    map[string]api.AgentConfig
	reasons   []string // passed to EndLeases
	leaseTime time.Duration
	failCalls int            // number of calls to answer with a timeout first
	worked    map[string]int // number of leased tasks, by agent
}

func newMemory() *memory {
	return &memory{changed: make(chan struct{}), tasks: map[api.TaskID]*api.Task{}, agents: map[string]api.AgentConfig{},
		leaseTime: time.Minute, worked: map[string]int{}}
}

// change runs fn under the lock and wakes all waiting goroutines.
func (m *memory) change(fn func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	fn()
	close(m.changed)
	m.changed = make(chan struct{})
}

// await waits until done returns true. done is called under mu after each change.
func (m *memory) await(t testing.TB, what string, done func() bool) {
	t.Helper()
	m.until(done, func(changed <-chan struct{}) {
		t.Helper()
		testutil.Receive(t, what, changed)
	})
}

// until returns when done returns true. It calls wait to wait for each change.
func (m *memory) until(done func() bool, wait func(changed <-chan struct{})) {
	for {
		m.mu.Lock()
		ok, changed := done(), m.changed
		m.mu.Unlock()
		if ok {
			return
		}
		wait(changed)
	}
}

// submit queues a task with the given payload.
func (m *memory) submit(payload string) api.TaskID {
	return m.submitTask(api.NewTask{Payload: json.RawMessage(payload)})
}

func (m *memory) submitTask(n api.NewTask) (id api.TaskID) {
	m.change(func() {
		n := n
		if n.MaxAttempts == 0 {
			n.MaxAttempts = 3
		}
		id[0], id[14], id[15] = 1, byte(len(m.tasks)>>8), byte(len(m.tasks))
		m.tasks[id] = &api.Task{ID: id, Queue: "q", NewTask: n, Status: api.TaskQueued,
			CreatedAt: api.Timestamp(time.Now().UnixMilli())}
		m.queue = append(m.queue, id)
	})
	return id
}

// result waits until a task has ended and returns it.
func (m *memory) result(t testing.TB, id api.TaskID) api.Task {
	t.Helper()
	m.await(t, fmt.Sprintf("the end of task %s", id), func() bool { return m.tasks[id].Status.Terminal() })
	m.mu.Lock()
	defer m.mu.Unlock()
	return *m.tasks[id]
}

// running waits until an agent runs the task.
func (m *memory) running(t testing.TB, id api.TaskID) {
	t.Helper()
	m.await(t, "a task to run", func() bool { return m.tasks[id].Status == api.TaskRunning })
}

func (m *memory) Register(_ context.Context, id string, c api.AgentConfig) error {
	if err := cmp.Or(api.CheckName("agent_id", id), c.Check()); err != nil {
		return err
	}
	m.change(func() { m.agents[id] = c })
	return nil
}

func (m *memory) Remove(ctx context.Context, id string) error {
	_ = m.end(id, "removed", false)
	m.change(func() { delete(m.agents, id) })
	return nil
}

func (m *memory) EndLeases(_ context.Context, id, reason string) error {
	return m.end(id, reason, true)
}

func (m *memory) end(id, reason string, tell bool) error {
	m.change(func() {
		if tell {
			m.reasons = append(m.reasons, reason)
		}
		for _, t := range m.tasks {
			if t.Agent == id && t.Status == api.TaskRunning {
				m.fail(t, api.TaskError{Code: api.ErrorAgentDied, Message: reason}, t.CancelRequested)
			}
		}
	})
	return nil
}

// fail ends an attempt. The task is retried, unless it was cancelled or this was its last attempt.
func (m *memory) fail(t *api.Task, why api.TaskError, final bool) {
	t.Error, t.LeaseID, t.Status = &why, 0, api.TaskQueued
	switch {
	case t.CancelRequested:
		t.Status = api.TaskCancelled
	case final || t.Attempt >= t.MaxAttempts:
		t.Status = api.TaskFailed
	default:
		m.queue = append(m.queue, t.ID)
	}
}

func (m *memory) Heartbeat(_ context.Context, id string, _ api.AgentHeartbeat) (news api.AgentNews, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, ok := m.agents[id]; !ok {
		return news, api.Refuse(api.KindNotFound, api.CodeAgentNotFound, "no agent %s", id)
	}
	for _, t := range m.tasks {
		if t.Agent == id && t.Status == api.TaskRunning && t.CancelRequested {
			news.CancelRequested = append(news.CancelRequested, t.ID)
		}
	}
	return news, nil
}

func (m *memory) Lease(ctx context.Context, r api.LeaseRequest) (leased []api.Task, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(r.WaitMS)*time.Millisecond)
	defer cancel()
	for {
		m.mu.Lock()
		if _, ok := m.agents[r.AgentID]; !ok {
			err = api.Refuse(api.KindNotFound, api.CodeAgentNotFound, "no agent %s", r.AgentID)
		}
		for err == nil && ctx.Err() == nil && len(m.queue) > 0 && len(leased) < r.MaxTasks {
			t := m.tasks[m.queue[0]]
			m.queue = m.queue[1:]
			m.lastLease++
			t.Attempt++
			t.UpdatedAt = api.Timestamp(time.Now().UnixMilli())
			t.Status, t.Agent, t.LeaseID, t.LeaseExpiresAt = api.TaskRunning, r.AgentID, m.lastLease, api.Timestamp(time.Now().Add(m.leaseTime).UnixMilli())
			m.worked[r.AgentID]++
			leased = append(leased, *t)
		}
		changed := m.changed
		m.mu.Unlock()
		if len(leased) > 0 {
			m.change(func() {})
		}
		if err != nil || len(leased) > 0 || ctx.Err() != nil {
			return leased, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func (m *memory) Call(_ context.Context, calls []api.TaskCall) (outcomes []api.CallOutcome, err error) {
	m.change(func() {
		if m.failCalls > 0 {
			m.failCalls--
			err = api.Errorf(api.KindTimeout, "no answer")
			return
		}
		for _, c := range calls {
			t := m.tasks[c.ID]
			if t.Status != api.TaskRunning || t.LeaseID != c.LeaseID {
				outcomes = append(outcomes, api.CallOutcome{Err: api.Refuse(api.KindConflict,
					api.CodeLeaseLost, "lease lost")})
				continue
			}
			switch c.Kind {
			case api.CallComplete:
				t.Status, t.Result = api.TaskCompleted, c.Result
			case api.CallFail:
				m.fail(t, c.Error, c.Final)
			case api.CallRelease:
				t.Attempt--
				t.Status, t.LeaseID = api.TaskQueued, 0
				m.queue = append(m.queue, t.ID)
			case api.CallHeartbeat:
				t.LeaseExpiresAt = api.Timestamp(time.Now().Add(m.leaseTime).UnixMilli())
				if c.Progress != nil {
					t.Progress = c.Progress
				}
			}
			outcomes = append(outcomes, api.CallOutcome{Status: t.Status, LeaseExpiresAt: t.LeaseExpiresAt,
				CancelRequested: t.CancelRequested})
		}
	})
	return outcomes, err
}

func (m *memory) names() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	var names []string
	for id := range m.agents {
		names = append(names, id)
	}
	slices.Sort(names)
	return names
}
