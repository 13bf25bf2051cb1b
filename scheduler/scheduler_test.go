package scheduler_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/scheduler"
)

var background = context.Background()

func open(t testing.TB, dir string) (*node.Node, *scheduler.Scheduler) {
	t.Helper()
	n, err := node.Open(node.Config{DataDir: dir, Logger: slog.New(slog.DiscardHandler),
		Fatal: func(err error) { panic(err) }})
	if err != nil {
		t.Fatal(err)
	}
	return n, n.Scheduler()
}

func start(t testing.TB) *scheduler.Scheduler {
	n, s := open(t, t.TempDir())
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// submit submits one task and fails the test if it is refused.
func submit(t testing.TB, s *scheduler.Scheduler, queue string, n api.NewTask) api.Submitted {
	t.Helper()
	out, err := s.Tasks().Submit(background, queue, []api.NewTask{n})
	testutil.Must(t, err)
	testutil.Must(t, out[0].Err)
	return out[0]
}

func register(t testing.TB, s *scheduler.Scheduler, id string, c api.AgentConfig) {
	t.Helper()
	if c.Queues == nil {
		c.Queues = []string{"q"}
	}
	testutil.Must(t, s.Agents().Register(background, id, c))
}

func lease(t testing.TB, s *scheduler.Scheduler, agent string, n int, wait int64) []api.Task {
	t.Helper()
	tasks, err := s.Tasks().Lease(background, api.LeaseRequest{AgentID: agent, MaxTasks: n, WaitMS: wait})
	testutil.Must(t, err)
	return tasks
}

func call(t testing.TB, s *scheduler.Scheduler, c api.TaskCall) api.CallOutcome {
	t.Helper()
	out, err := s.Tasks().Call(background, []api.TaskCall{c})
	testutil.Must(t, err)
	return out[0]
}

func complete(t testing.TB, s *scheduler.Scheduler, task api.Task, result string) {
	t.Helper()
	testutil.Must(t, call(t, s, api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID, Result: json.RawMessage(result)}).Err)
}

func wantCode(t testing.TB, err error, want api.Code) {
	t.Helper()
	if api.CodeOf(err) != want {
		t.Errorf("got %v (code %q), want code %q", err, api.CodeOf(err), want)
	}
}

func TestLife(t *testing.T) {
	dir := t.TempDir()
	n, s := open(t, dir)
	register(t, s, "a", api.AgentConfig{Capacity: 2})
	first := submit(t, s, "q", api.NewTask{Payload: json.RawMessage(`{"n":1}`),
		Metadata: json.RawMessage(`{"m":2}`)})
	if first.Status != api.TaskQueued || first.Admission != api.AdmissionOK ||
		first.Position != 1 || !first.Durable {
		t.Errorf("submitted: %+v", first)
	}
	tasks := lease(t, s, "a", 5, 0)
	if len(tasks) != 1 || tasks[0].ID != first.TaskID || string(tasks[0].Payload) != `{"n":1}` ||
		tasks[0].Attempt != 1 || tasks[0].Agent != "a" {
		t.Fatalf("leased: %+v", tasks)
	}
	waited := make(chan api.Task)
	go func() {
		task, err := s.Tasks().Result(background, first.TaskID, testutil.Timeout)
		if err != nil {
			t.Error(err)
		}
		waited <- task
	}()
	complete(t, s, tasks[0], `{"answer":42}`)
	if task := <-waited; task.Status != api.TaskCompleted || string(task.Result) != `{"answer":42}` {
		t.Errorf("result: %+v", task)
	}
	complete(t, s, tasks[0], `{"answer":42}`) // a repeated call succeeds
	wantCode(t, call(t, s, api.TaskCall{Kind: api.CallComplete, ID: first.TaskID, LeaseID: tasks[0].LeaseID, Result: json.RawMessage(`1`)}).Err, api.CodeTaskTerminal)
	wantCode(t, call(t, s, api.TaskCall{Kind: api.CallFail, ID: first.TaskID, LeaseID: tasks[0].LeaseID + 1, Error: api.TaskError{Code: "x"}}).Err, api.CodeLeaseLost)

	// A waiting poll gets a new task at once.
	got := make(chan []api.Task)
	go func() { got <- lease(t, s, "a", 1, 10_000) }()
	second := submit(t, s, "q", api.NewTask{Payload: json.RawMessage(`2`)})
	held := <-got
	if len(held) != 1 || held[0].ID != second.TaskID {
		t.Fatalf("polled: %+v", held)
	}
	third := submit(t, s, "q", api.NewTask{Payload: json.RawMessage(`3`), Priority: new(int)})
	testutil.Must(t, n.Close())

	// After a restart, acknowledged results are still there, and leases are still valid.
	n, s = open(t, dir)
	defer n.Close()
	if task, err := s.Tasks().Get(background, first.TaskID); err != nil || task.Status != api.TaskCompleted ||
		string(task.Result) != `{"answer":42}` || string(task.Payload) != `{"n":1}` {
		t.Errorf("after a restart: %+v, %v", task, err)
	}
	complete(t, s, held[0], `"done"`)
	again := lease(t, s, "a", 5, 0)
	if len(again) != 1 || again[0].ID != third.TaskID || again[0].LeaseID <= held[0].LeaseID {
		t.Fatalf("after a restart: %+v", again)
	}
	info, err := s.Queues().Get(background, "q")
	if err != nil || info.Counts[api.TaskRunning] != 1 || info.Counts[api.TaskQueued] != 0 {
		t.Errorf("queue: %+v, %v", info, err)
	}
	list, _, err := s.Tasks().Scroll(background, api.TaskScroll{Queue: "q"})
	if err != nil || len(list) != 3 {
		t.Errorf("scrolled: %+v, %v", list, err)
	}
}

func TestStates(t *testing.T) {
	s := start(t)
	value := make([]byte, 3<<20)
	for i := range value {
		value[i] = byte(i >> 8)
	}
	first, err := s.States().Put(background, "k", value, api.StateWrite{ContentType: "x/y"})
	testutil.Must(t, err)
	zero := uint64(0)
	_, err = s.States().Put(background, "k", value, api.StateWrite{IfVersion: &zero})
	wantCode(t, err, api.CodeVersionConflict)
	st, err := s.States().Get(background, "k")
	if err != nil || string(st.Value) != string(value) || st.ContentType != "x/y" || st.Version != first.Version {
		t.Fatalf("read: %d bytes, %v", len(st.Value), err)
	}
	changed := make(chan api.State)
	go func() {
		st, _, err := s.States().Wait(background, "k", first.Version, testutil.Timeout)
		if err != nil {
			t.Error(err)
		}
		changed <- st
	}()
	_, err = s.States().Put(background, "k", []byte("new"), api.StateWrite{IfVersion: &first.Version, TTLSeconds: 1})
	testutil.Must(t, err)
	if st := <-changed; string(st.Value) != "new" {
		t.Errorf("watched: %q", st.Value)
	}
	submit(t, s, "q", api.NewTask{StateRefs: []string{"k"}})
	if st, _ := s.States().Get(background, "k"); st.Refs != 1 {
		t.Errorf("references: %+v", st)
	}
	out, err := s.Tasks().Submit(background, "q", []api.NewTask{{StateRefs: []string{"absent"}}})
	testutil.Must(t, err)
	wantCode(t, out[0].Err, api.CodeStateNotFound)
	if existed, err := s.States().Delete(background, "k", nil); !existed || err != nil {
		t.Errorf("deleted: %t, %v", existed, err)
	}
	_, err = s.States().Get(background, "k")
	wantCode(t, err, api.CodeStateNotFound)
}

// TestWriteStates checks that several states change together or not at all.
func TestWriteStates(t *testing.T) {
	s := start(t)
	f := func(want string, changes ...api.StateChange) []api.State {
		t.Helper()
		written, err := s.States().Write(background, changes)
		if got := api.CodeOf(err); got != "" || err == nil {
			if string(got) != want {
				t.Errorf("%v: %v, want %q", changes, err, want)
			}
		} else if want != "invalid" {
			t.Errorf("%v: %v, want %q", changes, err, want)
		}
		return written
	}
	read := func(key string) string {
		st, _ := s.States().Get(background, key)
		return string(st.Value)
	}
	put := func(key, value string, ifVersion ...uint64) api.StateChange {
		c := api.StateChange{Key: key, Value: []byte(value)}
		if len(ifVersion) > 0 {
			c.IfVersion = &ifVersion[0]
		}
		return c
	}
	written := f("", put("a", "1", 0), put("b", "1"))
	if len(written) != 2 || written[0].Key != "a" || written[0].Version >= written[1].Version {
		t.Fatalf("written: %+v", written)
	}
	f(string(api.CodeVersionConflict), put("b", "2"), api.StateChange{Key: "c", Delete: true}, put("a", "2", 0))
	if read("a")+read("b") != "11" {
		t.Errorf("a refused request has changed something: a is %s, b is %s", read("a"), read("b"))
	}
	f("", put("b", "2"), api.StateChange{Key: "a", Delete: true, StateWrite: api.StateWrite{IfVersion: &written[0].Version}})
	if read("a") != "" || read("b") != "2" {
		t.Errorf("a is %q, b is %q", read("a"), read("b"))
	}
	f("invalid", put("b", "3"), put("b", "4"))
	f("invalid", put("b", "3"), put("", "4"))
	f("invalid")
	if read("b") != "2" {
		t.Errorf("b is %q", read("b"))
	}
}

// TestEffects checks that the points, memories and tasks of a completion are written together with
// its result or not at all.
func TestEffects(t *testing.T) {
	dir := t.TempDir()
	n, s := open(t, dir)
	register(t, s, "a", api.AgentConfig{Capacity: 10})
	testutil.Must(t, n.Engine().CreateCollection(background, "c", api.DefaultCollectionConfig(2, api.Cosine)))
	testutil.Must(t, n.Engine().CreateCollection(background, "m", api.DefaultCollectionConfig(256, api.Cosine)))
	point := func(v ...float32) api.Point {
		return api.Point{ID: api.NumberID(7), Vectors: api.Unnamed(v)}
	}
	submit(t, s, "q", api.NewTask{})
	task := lease(t, s, "a", 1, 0)[0]
	attempt := func(e api.Effects) api.CallOutcome {
		t.Helper()
		return call(t, s, api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID,
			Result: json.RawMessage(`1`), Effects: e})
	}
	nothing := func(o api.CallOutcome, why string) {
		t.Helper()
		if o.Err == nil {
			t.Fatalf("%s: completed", why)
		}
		stands, err := s.Tasks().Get(background, task.ID)
		points, countErr := n.Engine().Count(background, "c", api.CountRequest{})
		memories, memoriesErr := n.Engine().Count(background, "m", api.CountRequest{})
		tasks, tasksErr := s.Tasks().Count(background, api.TaskScroll{})
		testutil.Must(t, errors.Join(err, countErr, memoriesErr, tasksErr))
		if stands.Status != api.TaskRunning || points != 0 || memories != 0 || tasks != 1 {
			t.Fatalf("%s: %v; the task is %s, there are %d points, %d memories and %d tasks", why, o.Err, stands.Status,
				points, memories, tasks)
		}
	}
	remember := &api.MemoryEffects{Collection: "m", Memories: []api.Memory{{Text: "the sky is blue"}},
		Dedup: &api.MemoryDedup{}}
	good := api.Effects{Points: map[string][]api.Point{"c": {point(1, 0)}}, Memories: remember,
		Tasks: map[string][]api.NewTask{"next": {{Type: "more"}}}}
	bad := good
	bad.Points = map[string][]api.Point{"c": {point(1, 0)}, "absent": {point(1)}}
	nothing(attempt(bad), "no such collection")
	bad = good
	bad.Points = map[string][]api.Point{"c": {point(1, 0, 0)}}
	nothing(attempt(bad), "another dimension")
	bad = good
	bad.Tasks = map[string][]api.NewTask{"next": {{}, {DependsOn: []api.TaskID{{9}}}}}
	nothing(attempt(bad), "no such dependency")
	o := call(t, s, api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID + 1, Effects: good})
	wantCode(t, o.Err, api.CodeLeaseLost)
	nothing(o, "another lease")

	if o = attempt(good); o.Err != nil || len(o.Tasks) != 1 || len(o.Memories) != 1 ||
		o.Memories[0].Outcome != api.MemoryCreated {
		t.Fatalf("%+v", o)
	}
	testutil.Must(t, n.Close())
	n, s = open(t, dir)
	defer n.Close()
	records, err := n.Engine().Retrieve(background, "c", api.RetrieveRequest{IDs: []api.PointID{api.NumberID(7)}})
	testutil.Must(t, err)
	memories, err := n.Engine().Count(background, "m", api.CountRequest{})
	testutil.Must(t, err)
	next, err := s.Tasks().Get(background, o.Tasks[0])
	testutil.Must(t, err)
	if done, err := s.Tasks().Get(background, task.ID); err != nil || len(records) != 1 || memories != 1 || next.Queue != "next" ||
		done.Status != api.TaskCompleted {
		t.Errorf("after a restart: %d points, %d memories, %+v, %+v, %v", len(records), memories, next, done, err)
	}
}

// TestLeaseBytes checks that the total size of the tasks in one response is limited.
func TestLeaseBytes(t *testing.T) {
	s := start(t)
	register(t, s, "a", api.AgentConfig{Capacity: 100})
	payload := json.RawMessage(`"` + strings.Repeat("x", 1<<20-2) + `"`)
	for range 4 {
		out, err := s.Tasks().Submit(background, "q", slices.Repeat([]api.NewTask{{Payload: payload}}, 6))
		testutil.Must(t, err)
		testutil.Must(t, out[5].Err)
	}
	first, second := lease(t, s, "a", 100, 0), lease(t, s, "a", 100, 0)
	if len(first) != 16 || len(second) != 8 {
		t.Errorf("leases of %d and %d tasks", len(first), len(second))
	}
}

// TestStateShared checks that agents share one buffer for the same state. The buffer must be freed
// when the last task that refers to the state has ended and the state has expired.
func TestStateShared(t *testing.T) {
	s := start(t)
	const agents, size = 60, 1 << 20
	_, err := s.States().Put(background, "context", bytes.Repeat([]byte("c"), size), api.StateWrite{TTLSeconds: 3600})
	testutil.Must(t, err)
	for i := range agents {
		register(t, s, fmt.Sprint("a", i), api.AgentConfig{})
		submit(t, s, "q", api.NewTask{StateRefs: []string{"context"}})
	}
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	values := make([][]byte, agents)
	held := make([]api.Task, agents)
	for i := range agents {
		held[i] = lease(t, s, fmt.Sprint("a", i), 1, 0)[0]
		st, err := s.States().Get(background, held[i].StateRefs[0])
		testutil.Must(t, err)
		values[i] = st.Value
		if st.Refs != agents || len(st.Value) != size || &st.Value[0] != &values[0][0] {
			t.Fatalf("agent %d: %d references, %d bytes, its own copy: %t", i, st.Refs, len(st.Value),
				&st.Value[0] != &values[0][0])
		}
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	if grown := int64(after.HeapAlloc) - int64(before.HeapAlloc); grown > 4*size {
		t.Errorf("%d agents that share %d bytes took %d", agents, size, grown)
	}
	clear(values)
	for i := range held {
		complete(t, s, held[i], `1`)
	}
	st, err := s.States().Get(background, "context")
	testutil.Must(t, err)
	if st.Refs != 0 {
		t.Errorf("%d references after the last task", st.Refs)
	}
}

// TestResultIsTheEnd checks that a reader who asks for a task while it ends always gets the final
// result. This is delicate because the task leaves memory before its row has the result.
func TestResultIsTheEnd(t *testing.T) {
	s := start(t)
	register(t, s, "a", api.AgentConfig{})
	for range 300 {
		id := submit(t, s, "q", api.NewTask{}).TaskID
		task := lease(t, s, "a", 1, 0)[0]
		completed := make(chan struct{})
		go func() {
			defer close(completed)
			complete(t, s, task, `1`)
		}()
		for status := api.TaskRunning; !status.Terminal(); {
			now, err := s.Tasks().Get(background, id)
			testutil.Must(t, err)
			if result, err := s.Tasks().Result(background, id, testutil.Timeout); err != nil || !result.Status.Terminal() {
				t.Fatalf("%s, %v", result.Status, err)
			}
			status = now.Status
		}
		if now, err := s.Tasks().Get(background, id); err != nil || !now.Status.Terminal() {
			t.Fatalf("%s, %v", now.Status, err)
		}
		<-completed
	}
}
