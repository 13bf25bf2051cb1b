package client

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"reflect"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/server"
	"github.com/vectord/vectord/test/oracle"
)

// said has the arguments of a call to the scheduler.
type said []any

// mouthpiece is a scheduler that records the last call and returns the responses that the test has
// set.
type mouthpiece struct {
	asked     said
	queue     api.QueueInfo
	responses []api.Submitted
	tasks     []api.Task
	outcomes  []api.CallOutcome
	decision  api.Decision
	agent     api.Agent
	news      api.AgentNews
	state     api.State
	changed   bool
	n         int
	err       error
}

// These types are the parts of a mouthpiece. Their embedded interfaces are nil: TestSameCalls in
// test/system covers the other methods.
type (
	spokenQueues struct {
		backend.Queues
		*mouthpiece
	}
	spokenTasks struct {
		backend.Tasks
		*mouthpiece
	}
	spokenAgents struct {
		api.Agents
		*mouthpiece
	}
	spokenRouter struct {
		api.Router
		*mouthpiece
	}
	spokenStates struct {
		backend.States
		*mouthpiece
	}
)

func (m *mouthpiece) Queues() backend.Queues { return spokenQueues{mouthpiece: m} }
func (m *mouthpiece) Tasks() backend.Tasks   { return spokenTasks{mouthpiece: m} }
func (m *mouthpiece) Agents() api.Agents     { return spokenAgents{mouthpiece: m} }
func (m *mouthpiece) Router() api.Router     { return spokenRouter{mouthpiece: m} }
func (m *mouthpiece) States() backend.States { return spokenStates{mouthpiece: m} }

// Patch records the configuration that the patch gives to m.queue.
func (m spokenQueues) Patch(_ context.Context, name string, p api.QueuePatch) error {
	config, err := p.Apply(&m.queue.Config)
	m.asked = said{name, config}
	return err
}

func (m spokenQueues) Get(_ context.Context, name string) (api.QueueInfo, error) {
	m.asked = said{name}
	return m.queue, m.err
}

func (m spokenQueues) List(context.Context) ([]api.QueueInfo, error) {
	return []api.QueueInfo{m.queue}, m.err
}

func (m spokenQueues) Delete(_ context.Context, name string, force bool) error {
	m.asked = said{name, force}
	return m.err
}

func (m spokenTasks) Submit(_ context.Context, queue string, tasks []api.NewTask) ([]api.Submitted, error) {
	m.asked = said{queue, tasks}
	return m.responses, m.err
}

func (m spokenTasks) Lease(_ context.Context, r api.LeaseRequest) ([]api.Task, error) {
	m.asked = said{r}
	return m.tasks, m.err
}

func (m spokenTasks) Call(_ context.Context, calls []api.TaskCall) ([]api.CallOutcome, error) {
	m.asked = said{calls}
	return m.outcomes, m.err
}

func (m spokenTasks) CallOne(_ context.Context, call api.TaskCall) (api.CallOutcome, error) {
	m.asked = said{call}
	return m.outcomes[0], m.err
}

func (m spokenTasks) Cancel(_ context.Context, id api.TaskID) (api.Task, error) {
	m.asked = said{id}
	return m.tasks[0], m.err
}

func (m spokenTasks) GiveInput(_ context.Context, id api.TaskID, a api.Answer) (api.Task, error) {
	m.asked = said{id, a}
	return m.tasks[0], m.err
}

func (m spokenTasks) Get(_ context.Context, id api.TaskID) (api.Task, error) {
	m.asked = said{id}
	return m.tasks[0], m.err
}

func (m spokenTasks) Result(_ context.Context, id api.TaskID, _ time.Duration) (api.Task, error) {
	m.asked = said{id}
	return m.tasks[0], m.err
}

func (m spokenTasks) ResultsPage(_ context.Context, ids []api.TaskID, first bool, _ time.Duration) ([]api.Task, error) {
	m.asked = said{ids, first}
	return m.tasks, m.err
}

func (m spokenTasks) Scroll(_ context.Context, s api.TaskScroll) ([]api.Task, *api.TaskID, error) {
	if reflect.DeepEqual(s, api.HeldBy(s.Agent)) { // part of a registration
		return nil, nil, nil
	}
	s.MaxBytes = 0 // the server sets it
	m.asked = said{s}
	return m.tasks, &m.tasks[0].ID, m.err
}

func (m spokenTasks) Count(_ context.Context, s api.TaskScroll) (int, error) {
	m.asked = said{s}
	return m.n, m.err
}

func (m spokenTasks) Decisions(_ context.Context, id api.TaskID) ([]api.Decision, error) {
	m.asked = said{id}
	return []api.Decision{m.decision}, m.err
}

func (m spokenTasks) Redrive(_ context.Context, queue string, ids []api.TaskID) (int, error) {
	m.asked = said{queue, ids}
	return m.n, m.err
}

func (m spokenTasks) RedriveAll(_ context.Context, queue string) (int, error) {
	m.asked = said{queue}
	return m.n, m.err
}

// ChangePage answers with two pages.
func (m spokenTasks) ChangePage(_ context.Context, c api.TaskChange) (int, *api.TaskID, error) {
	m.asked = said{c}
	if c.Select.After == (api.TaskID{}) {
		return m.n, &api.TaskID{7}, m.err
	}
	return 1, nil, m.err
}

func (m spokenAgents) Register(_ context.Context, id string, config api.AgentConfig) error {
	m.asked = said{id, config}
	return m.err
}

func (m spokenAgents) Get(_ context.Context, id string) (api.Agent, error) {
	m.asked = said{id}
	return m.agent, m.err
}

func (m spokenAgents) List(context.Context) ([]api.Agent, error) {
	return []api.Agent{m.agent}, m.err
}

func (m spokenAgents) Remove(_ context.Context, id string) error {
	m.asked = said{id}
	return m.err
}

func (m spokenAgents) Heartbeat(_ context.Context, id string, h api.AgentHeartbeat) (api.AgentNews, error) {
	m.asked = said{id, h}
	return m.news, m.err
}

func (m spokenAgents) Drain(_ context.Context, id string, drain bool) error {
	m.asked = said{id, drain}
	return m.err
}

func (m spokenRouter) Route(_ context.Context, r api.RouteRequest) (api.Decision, error) {
	m.asked = said{r}
	return m.decision, m.err
}

func (m spokenStates) Put(_ context.Context, key string, value []byte, w api.StateWrite) (api.State, error) {
	m.asked = said{key, string(value), w}
	return m.state, m.err
}

func (m spokenStates) Wait(_ context.Context, key string, since uint64, _ time.Duration) (api.State, bool, error) {
	m.asked = said{key, since}
	return m.state, m.changed, m.err
}

// Get records nothing, because the server calls it only after Wait.
func (m spokenStates) Get(context.Context, string) (api.State, error) {
	return m.state, m.err
}

func (m spokenStates) Delete(_ context.Context, key string, ifVersion *uint64) (bool, error) {
	m.asked = said{key, ifVersion}
	return true, m.err
}

func (m spokenStates) Write(_ context.Context, changes []api.StateChange) ([]api.State, error) {
	m.asked = said{changes}
	return []api.State{m.state}, m.err
}

func (m spokenStates) List(_ context.Context, l api.StateList) ([]api.State, error) {
	m.asked = said{l}
	return []api.State{m.state}, m.err
}

// ReadPage answers with one state on each page.
func (m spokenStates) ReadPage(_ context.Context, keys []string) (states []api.State, nextAfter *string, err error) {
	m.asked = said{keys}
	if len(keys) > 1 {
		nextAfter = &keys[0]
	}
	return []api.State{m.state}, nextAfter, m.err
}

// TestTasks makes every call through a server. The scheduler must get the same arguments, and the
// client the same responses.
func TestTasks(t *testing.T) {
	m := &mouthpiece{}
	s := server.New(oracle.New(), server.Options{Scheduler: m, Logger: slog.New(slog.DiscardHandler)})
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(ln) }()
	defer func() {
		if err := s.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
		if err := <-served; err != nil {
			t.Error(err)
		}
	}()
	c, err := New("http://"+ln.Addr().String(), Options{Attempts: 1})
	if err != nil {
		t.Fatal(err)
	}
	ctx := t.Context()
	f := func(name string, got any, err error, want any, asked ...any) {
		t.Helper()
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, %v\nwant %+v", name, got, err, want)
		}
		if len(asked) > 0 && !reflect.DeepEqual(m.asked, said(asked)) {
			t.Errorf("%s: the scheduler was asked %+v\nwant %+v", name, m.asked, asked)
		}
		m.asked = nil
	}

	config := api.DefaultQueueConfig()
	config.AgingSeconds, config.RateLimit = 0, api.RateLimit{PerSecond: 0.5, Burst: 3}
	m.queue = api.QueueInfo{Name: "q 1", Config: config,
		Counts: map[api.TaskStatus]int{api.TaskQueued: 2}, Agents: 1, OldestMS: 5}
	f("put queue", nil, c.Queues().Put(ctx, "q 1", config), nil, "q 1", config)
	queue, err := c.Queues().Get(ctx, "q 1")
	f("queue", queue, err, m.queue, "q 1")
	queues, err := c.Queues().List(ctx)
	f("queues", queues, err, []api.QueueInfo{m.queue})
	f("delete queue", nil, c.Queues().Delete(ctx, "q", true), nil, "q", true)

	nine, id, other := 9, api.TaskID{6: 0x70, 15: 1}, api.TaskID{6: 0x70, 15: 2}
	newTask := api.NewTask{Payload: json.RawMessage(`{"a":1}`), Type: "t", Vector: []float32{1, 0.1}, Tags: []string{"x"}, AgentID: "a", Priority: &nine,
		FairnessKey: "k", FairnessWeight: 0.5, RunAt: 1_700_000_000_123, Deadline: 1_800_000_000_000, TimeoutSeconds: 3,
		MaxAttempts: 2, IdempotencyKey: "i",
		DependsOn: []api.TaskID{other}, RunOnDependencyFailure: true, StateRefs: []string{"s"},
		Metadata: json.RawMessage(`{"m":1}`), TraceParent: "00"}
	m.responses = []api.Submitted{{TaskID: id, Status: api.TaskBlocked, Admission: api.AdmissionBackpressure, RetryAfterMS: 7, Deduplicated: true, Position: 3, Durable: true},
		{Err: &api.Error{Kind: api.KindOverloaded, Code: api.CodeQueueFull, Text: "full",
			RetryAfter: time.Second}}}
	responses, err := c.Tasks().Submit(ctx, "q", []api.NewTask{newTask, {IdempotencyKey: "j"}})
	f("submit", responses, err, []api.Submitted{m.responses[0], {Err: &Error{partStatus: 429, Text: "Too many requests: full", Code: api.CodeQueueFull, RetryAfter: time.Second}}},
		"q", []api.NewTask{newTask, {IdempotencyKey: "j"}})

	held := api.Task{ID: id, Queue: "q", Status: api.TaskRunning, NewTask: newTask, CreatedAt: 1, UpdatedAt: 2, Attempt: 1, Agent: "b", LeaseID: 1<<63 + 5,
		LeaseExpiresAt: 3, Progress: json.RawMessage(`1`), CancelRequested: true, WaitingReason: "w",
		InputRequest:  json.RawMessage(`"?"`),
		InputResponse: json.RawMessage(`"!"`), Result: json.RawMessage(`[]`),
		Error: &api.TaskError{Code: "c", Message: "m"}, Durable: true}
	m.tasks = []api.Task{held}
	want := held
	want.Vector = nil
	lease := api.LeaseRequest{Queue: "q", AgentID: "b", MaxTasks: 2, WaitMS: 5, LeaseSeconds: 6, Confirm: true}
	tasks, err := c.Tasks().Lease(ctx, lease)
	f("lease", tasks, err, []api.Task{want}, lease)
	lease.Queue = ""
	tasks, err = c.Tasks().Lease(ctx, lease)
	f("lease of all", tasks, err, []api.Task{want}, lease)
	task, err := c.Tasks().Get(ctx, id)
	f("task", task, err, want, id)
	task, err = c.Tasks().Cancel(ctx, id)
	f("cancel", task, err, want, id)
	answer := api.Answer{Response: []byte(`"yes"`), Name: "pay", Attempt: 2, By: "ada"}
	task, err = c.Tasks().GiveInput(ctx, id, answer)
	f("give input", task, err, want, id, answer)
	task, err = c.Tasks().Result(ctx, id, time.Second)
	f("result", task, err, api.Task{ID: id, Status: held.Status, Attempt: 1, Progress: held.Progress,
		InputRequest: held.InputRequest, Result: held.Result, Error: held.Error}, id)
	tasks, err = c.Tasks().Results(ctx, []api.TaskID{id}, true, time.Second)
	f("results", tasks, err, []api.Task{task}, []api.TaskID{id}, true)
	scroll := api.TaskScroll{Queue: "q", Agent: "a", Status: []api.TaskStatus{api.TaskFailed, api.TaskQueued}, Type: "t", Tags: []string{"x"},
		Filter: &api.Filter{Must: []api.Condition{{HasID: &[]api.PointID{}}}}, After: other, Limit: 1}
	tasks, next, err := c.Tasks().Scroll(ctx, scroll)
	f("scroll", tasks, err, []api.Task{want}, scroll)
	f("next", next, nil, &id)
	m.n = 5
	n, err := c.Tasks().Change(ctx, api.TaskChange{AllQueues: true, Select: api.TaskScroll{Type: "t"}, Action: api.UpdateTasks, Priority: new(3), RunAt: 5,
		Deadline: 6, TimeoutSeconds: 7, MaxAttempts: 8, Payload: []byte(`{}`), Metadata: []byte(`{}`)})
	f("change", n, err, 6, api.TaskChange{Select: api.TaskScroll{Type: "t", After: api.TaskID{7},
		Status: []api.TaskStatus{api.TaskScheduled, api.TaskBlocked, api.TaskQueued, api.TaskInputRequired}},
		Action: api.UpdateTasks, Priority: new(3), RunAt: 5,
		Deadline: 6, TimeoutSeconds: 7, MaxAttempts: 8, Payload: []byte(`{}`), Metadata: []byte(`{}`)})
	n, err = c.Tasks().Count(ctx, scroll)
	f("count", n, err, 5, scroll)
	ofNone := api.TaskScroll{Status: []api.TaskStatus{}, Limit: 1}
	n, err = c.Tasks().Count(ctx, ofNone)
	f("count none", n, err, 5, ofNone)
	n, err = c.Tasks().Redrive(ctx, "q", []api.TaskID{id})
	f("redrive", n, err, 5, "q", []api.TaskID{id})
	n, err = c.Tasks().RedriveAll(ctx, "q")
	f("redrive all", n, err, 5, "q")
	n, err = c.Tasks().Redrive(ctx, "q", []api.TaskID{})
	f("redrive none", n, err, 5, "q", []api.TaskID{})
	// A value that was not set must not select everything.
	if _, err := c.Tasks().Redrive(ctx, "q", nil); api.KindOf(err) != api.KindUnprocessable {
		t.Errorf("redrive nil: %v", err)
	}
	cancel := api.TaskChange{Select: api.TaskScroll{Queue: "", Status: []api.TaskStatus{api.TaskQueued}}, Action: api.CancelTasks}
	if _, err := c.Tasks().Change(ctx, cancel); api.KindOf(err) != api.KindUnprocessable {
		t.Errorf("cancel the tasks of no queue: %v", err)
	}

	for _, call := range []api.TaskCall{
		{Kind: api.CallComplete, Result: json.RawMessage(`1`), Effects: api.Effects{
			Points: map[string][]api.Point{"c": {{ID: api.NumberID(1), Vectors: api.Unnamed([]float32{1}), Payload: []byte(`{"a":1}`)}, {ID: api.NumberID(2), Vectors: api.Unnamed([]float32{2})}}},
			Tasks:  map[string][]api.NewTask{"q": {newTask}}}},
		{Kind: api.CallFail, Error: api.TaskError{Code: "c", Message: "m"}, Final: true, RetryAfterMS: 5},
		{Kind: api.CallFail, Error: api.TaskError{Code: "c"}},
		{Kind: api.CallRelease},
		{Kind: api.CallHeartbeat, Extend: 9, Progress: json.RawMessage(`0.5`)},
		{Kind: api.CallRequestInput, Request: json.RawMessage(`"?"`)},
	} {
		call.ID, call.LeaseID = id, 7
		m.outcomes = []api.CallOutcome{{Status: api.TaskRunning, LeaseExpiresAt: 4,
			CancelRequested: call.Kind == api.CallHeartbeat, Tasks: []api.TaskID{other}}}
		outcome, err := c.Tasks().CallOne(ctx, call)
		f("call", outcome, err, m.outcomes[0], call)
	}
	calls := []api.TaskCall{{Kind: api.CallHeartbeat, ID: id, LeaseID: 1},
		{Kind: api.CallHeartbeat, ID: other, LeaseID: 2}}
	m.outcomes = []api.CallOutcome{{Err: api.Refuse(api.KindConflict, api.CodeLeaseLost, "gone")},
		{Status: api.TaskRunning, LeaseExpiresAt: 4}}
	outcomes, err := c.Tasks().Call(ctx, []api.TaskCall{{Kind: api.CallHeartbeat, ID: id, LeaseID: 1}, {Kind: api.CallHeartbeat, ID: other, LeaseID: 2}})
	f("heartbeats", outcomes, err, []api.CallOutcome{{Err: &Error{partStatus: 409, Text: "Wrong input: gone",
		Code: api.CodeLeaseLost}}, m.outcomes[1]}, calls)
	calls = []api.TaskCall{{Kind: api.CallComplete, ID: id, LeaseID: 1, Result: json.RawMessage(`1`)},
		{Kind: api.CallComplete, ID: other, LeaseID: 2, Effects: api.Effects{Tasks: map[string][]api.NewTask{"q": {newTask}}}}}
	m.outcomes[1] = api.CallOutcome{Status: api.TaskCompleted, Tasks: []api.TaskID{id}}
	outcomes, err = c.Tasks().Call(ctx, calls)
	f("completions", outcomes, err, []api.CallOutcome{{Err: &Error{partStatus: 409, Text: "Wrong input: gone",
		Code: api.CodeLeaseLost}}, m.outcomes[1]}, calls)
	calls = []api.TaskCall{{Kind: api.CallRelease, ID: id, LeaseID: 1}, {Kind: api.CallRelease, ID: other, LeaseID: 2}}
	m.outcomes[1] = api.CallOutcome{Status: api.TaskQueued}
	outcomes, err = c.Tasks().Call(ctx, calls)
	f("releases", outcomes, err, []api.CallOutcome{{Err: &Error{partStatus: 409, Text: "Wrong input: gone",
		Code: api.CodeLeaseLost}}, m.outcomes[1]}, calls)
	if _, err := c.Tasks().CallOne(ctx, api.TaskCall{}); err == nil {
		t.Error("a call without a kind was sent")
	}

	m.decision = api.Decision{AgentID: "a", Policy: api.Nearest, TookUS: 3, Fallback: "any", Threshold: 0.5, Attempt: 2,
		Candidates: []api.Candidate{{AgentID: "a", Similarity: 0.75, Load: api.AgentLoad{Score: 0.5},
			Eligible: true}, {AgentID: "b", Reason: "at capacity 1/1"}}}
	decisions, err := c.Tasks().Decisions(ctx, id)
	f("decisions", decisions, err, []api.Decision{m.decision}, id)
	route := api.RouteRequest{Queue: "q", Vector: []float32{1}, Tags: []string{"x"}, AgentID: "a", Limit: 2}
	decision, err := c.Router().Route(ctx, route)
	f("route", decision, err, m.decision, route)

	agentConfig := api.AgentConfig{Queues: []string{"q"}, Vectors: [][]float32{{1, 0.1}}, Texts: []string{"t"}, Capabilities: []string{"gpu"}, Capacity: 2, LeaseTTLSeconds: 9,
		Transport: "pull", Labels: map[string]string{"zone": "x"}}
	f("register", nil, c.Agents().Register(ctx, "a 1", agentConfig), nil, "a 1", agentConfig)
	m.agent = api.Agent{ID: "a 1", AgentConfig: agentConfig, Status: api.AgentDraining, InFlight: 1,
		Load: api.AgentLoad{Score: 0.25}, Completed: 1, Failed: 2, LastSeen: 3}
	wantAgent := m.agent
	wantAgent.Vectors = nil
	agent, err := c.Agents().Get(ctx, "a 1")
	f("agent", agent, err, wantAgent, "a 1")
	agents, err := c.Agents().List(ctx)
	f("agents", agents, err, []api.Agent{wantAgent})
	m.news = api.AgentNews{Status: api.AgentActive, CancelRequested: []api.TaskID{id}}
	news, err := c.Agents().Heartbeat(ctx, "a", api.AgentHeartbeat{LatencyMS: 1.5})
	f("heartbeat", news, err, m.news, "a", api.AgentHeartbeat{LatencyMS: 1.5})
	f("drain", nil, c.Agents().Drain(ctx, "a", true), nil, "a", true)
	f("resume", nil, c.Agents().Drain(ctx, "a", false), nil, "a", false)
	f("remove", nil, c.Agents().Remove(ctx, "a"), nil, "a")

	m.state = api.State{Key: "a/b", Value: []byte("v"), ContentType: "text/plain", Version: 5,
		UpdatedAt: 2000, ExpiresAt: 9, Refs: 1}
	one, none := uint64(1), uint64(0)
	for _, w := range []api.StateWrite{{}, {ContentType: "text/plain", TTLSeconds: 60}, {IfVersion: &one}, {IfVersion: &none}} {
		state, err := c.States().Put(ctx, "a/b", []byte("v"), w)
		w.SetDefaults()
		f("put state", state, err, m.state, "a/b", "v", w)
	}
	m.changed = true
	state, changed, err := c.States().Wait(ctx, "a/b", 4, time.Millisecond)
	f("state", state, err, api.State{Key: "a/b", Value: []byte("v"), ContentType: "text/plain", Version: 5,
		UpdatedAt: 2000}, "a/b", uint64(4))
	f("changed", changed, nil, true)
	m.changed = false
	state, changed, err = c.States().Wait(ctx, "a/b", 5, 0)
	f("same state", state, err, api.State{Key: "a/b", Version: 5}, "a/b", uint64(5))
	f("unchanged", changed, nil, false)
	existed, err := c.States().Delete(ctx, "a/b", &one)
	f("delete state", existed, err, true, "a/b", &one)
	list := api.StateList{Prefix: "a/", After: "a/a", Limit: 7, Descending: true}
	states, err := c.States().List(ctx, list)
	wantState := m.state
	wantState.Value = nil
	f("states", states, err, []api.State{wantState}, list)
	changes := []api.StateChange{{Key: "a", Value: []byte("v"), StateWrite: api.StateWrite{ContentType: "text/plain", TTLSeconds: 9, IfVersion: &one}},
		{Key: "b", Value: []byte{0xff}, StateWrite: api.StateWrite{ContentType: "application/octet-stream"}}, {Key: "c", Delete: true}}
	states, err = c.States().Write(ctx, changes)
	changes[2].SetDefaults()
	f("write states", states, err, []api.State{wantState}, changes)
	states, err = c.States().Read(ctx, []string{"a", "b"})
	f("read states", states, err, []api.State{m.state, m.state}, []string{"b"})

	m.err = api.Refuse(api.KindNotFound, api.CodeTaskNotFound, "no such task")
	if _, err := c.Tasks().Get(ctx, id); StatusOf(err) != 404 || api.CodeOf(err) != api.CodeTaskNotFound {
		t.Errorf("%v has status %d and code %s", err, StatusOf(err), api.CodeOf(err))
	}
	if api.CodeOf(io.EOF) != "" {
		t.Error("an error of another kind has a code")
	}
}

// TestOnce checks which requests are not repeated when the connection fails, because they are not
// safe to repeat.
func TestOnce(t *testing.T) {
	sent := 0
	c := newTestClient(t, Options{Attempts: 2}, func(*http.Request) (*http.Response, error) {
		sent++
		return nil, io.ErrUnexpectedEOF
	})
	version := uint64(1)
	f := func(name string, want int, call func() error) {
		t.Helper()
		sent = 0
		if err := call(); !errors.Is(err, io.ErrUnexpectedEOF) || !errors.Is(err, ErrOutcomeUnknown) || sent != want {
			t.Errorf("%s was sent %d times, %v", name, sent, err)
		}
	}
	submit := func(tasks ...api.NewTask) func() error {
		return func() error { _, err := c.Tasks().Submit(t.Context(), "q", tasks); return err }
	}
	f("tasks with keys", 2, submit(api.NewTask{IdempotencyKey: "a"}, api.NewTask{IdempotencyKey: "b"}))
	f("a task without", 2, submit(api.NewTask{IdempotencyKey: "a"}, api.NewTask{}))
	f("a write", 2, func() error { _, err := c.States().Put(t.Context(), "k", nil, api.StateWrite{}); return err })
	f("a write of a version", 1, func() error {
		_, err := c.States().Put(t.Context(), "k", nil, api.StateWrite{IfVersion: &version})
		return err
	})
	f("a collection", 1, func() error {
		return c.Collections().Create(t.Context(), "c", api.DefaultCollectionConfig(2, api.Cosine))
	})
	f("the end of a collection", 1, func() error { _, err := c.Collections().Delete(t.Context(), "c"); return err })
	f("an answer", 1, func() error {
		_, err := c.Tasks().GiveInput(t.Context(), api.TaskID{}, api.Answer{Response: []byte(`1`)})
		return err
	})
	f("a redrive", 1, func() error { _, err := c.Tasks().RedriveAll(t.Context(), "q"); return err })
	f("a use", 1, func() error { _, err := c.Memories().Touch(t.Context(), "c", nil); return err })
	f("a call of a task", 2, func() error {
		_, err := c.Tasks().CallOne(t.Context(), api.TaskCall{Kind: api.CallComplete})
		return err
	})
}
