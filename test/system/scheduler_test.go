package system

import (
	"encoding/json"
	"errors"
	"log/slog"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/node"
	"github.com/vectord/vectord/scheduler"
	"github.com/vectord/vectord/scheduler/schedulertest"
)

// These tests need the scheduler of a whole node, because they restart it or write points.

func openScheduler(t testing.TB, dir string) (*node.Node, *scheduler.Scheduler) {
	t.Helper()
	n, err := node.Open(node.Config{DataDir: dir, Logger: slog.New(slog.DiscardHandler),
		Fatal: func(err error) { panic(err) }})
	testutil.Must(t, err)
	return n, n.Scheduler()
}

func wantCode(t testing.TB, err error, want api.Code) {
	t.Helper()
	if got := api.CodeOf(err); got != want {
		t.Errorf("got %v (code %q), want code %q", err, got, want)
	}
}

func TestLifeOfATask(t *testing.T) {
	dir := t.TempDir()
	n, s := openScheduler(t, dir)
	schedulertest.Register(t, s, "a", api.AgentConfig{Capacity: 2})
	first := schedulertest.Submit(t, s, "q", api.NewTask{Payload: json.RawMessage(`{"n":1}`),
		Metadata: json.RawMessage(`{"m":2}`)})
	if first.Status != api.TaskQueued || first.Admission != api.AdmissionOK ||
		first.Position != 1 || !first.Durable {
		t.Errorf("submitted: %+v", first)
	}
	tasks := schedulertest.Lease(t, s, "a", 5, 0)
	if len(tasks) != 1 || tasks[0].ID != first.TaskID || string(tasks[0].Payload) != `{"n":1}` ||
		tasks[0].Attempt != 1 || tasks[0].Agent != "a" {
		t.Fatalf("leased: %+v", tasks)
	}
	waited := make(chan api.Task)
	go func() {
		task, err := s.Tasks().Result(t.Context(), first.TaskID, testutil.Timeout)
		if err != nil {
			t.Error(err)
		}
		waited <- task
	}()
	schedulertest.Complete(t, s, tasks[0], `{"answer":42}`)
	if task := <-waited; task.Status != api.TaskCompleted || string(task.Result) != `{"answer":42}` {
		t.Errorf("result: %+v", task)
	}
	schedulertest.Complete(t, s, tasks[0], `{"answer":42}`) // a repeated call succeeds
	wantCode(t, schedulertest.Call(t, s, api.TaskCall{Kind: api.CallComplete, ID: first.TaskID, LeaseID: tasks[0].LeaseID, Result: json.RawMessage(`1`)}).Err, api.CodeTaskTerminal)
	wantCode(t, schedulertest.Call(t, s, api.TaskCall{Kind: api.CallFail, ID: first.TaskID, LeaseID: tasks[0].LeaseID + 1, Error: api.TaskError{Code: "x"}}).Err, api.CodeLeaseLost)

	// A waiting poll gets a new task at once.
	got := make(chan []api.Task)
	go func() { got <- schedulertest.Lease(t, s, "a", 1, 10_000) }()
	second := schedulertest.Submit(t, s, "q", api.NewTask{Payload: json.RawMessage(`2`)})
	held := <-got
	if len(held) != 1 || held[0].ID != second.TaskID {
		t.Fatalf("polled: %+v", held)
	}
	third := schedulertest.Submit(t, s, "q", api.NewTask{Payload: json.RawMessage(`3`), Priority: new(int)})
	testutil.Must(t, n.Close())

	// After a restart, acknowledged results are still there, and leases are still valid.
	n, s = openScheduler(t, dir)
	defer n.Close()
	if task, err := s.Tasks().Get(t.Context(), first.TaskID); err != nil || task.Status != api.TaskCompleted ||
		string(task.Result) != `{"answer":42}` || string(task.Payload) != `{"n":1}` {
		t.Errorf("after a restart: %+v, %v", task, err)
	}
	schedulertest.Complete(t, s, held[0], `"done"`)
	again := schedulertest.Lease(t, s, "a", 5, 0)
	if len(again) != 1 || again[0].ID != third.TaskID || again[0].LeaseID <= held[0].LeaseID {
		t.Fatalf("after a restart: %+v", again)
	}
	info, err := s.Queues().Get(t.Context(), "q")
	if err != nil || info.Counts[api.TaskRunning] != 1 || info.Counts[api.TaskQueued] != 0 {
		t.Errorf("queue: %+v, %v", info, err)
	}
	list, _, err := s.Tasks().Scroll(t.Context(), api.TaskScroll{Queue: "q"})
	if err != nil || len(list) != 3 {
		t.Errorf("scrolled: %+v, %v", list, err)
	}
}

// TestEffects checks that the points, memories and tasks of a completion are written together with
// its result or not at all.
func TestEffects(t *testing.T) {
	dir := t.TempDir()
	n, s := openScheduler(t, dir)
	schedulertest.Register(t, s, "a", api.AgentConfig{Capacity: 10})
	testutil.Must(t, n.Engine().CreateCollection(t.Context(), "c", api.DefaultCollectionConfig(2, api.Cosine)))
	testutil.Must(t, n.Engine().CreateCollection(t.Context(), "m", api.DefaultCollectionConfig(256, api.Cosine)))
	point := func(v ...float32) api.Point {
		return api.Point{ID: api.NumberID(7), Vectors: api.Unnamed(v)}
	}
	schedulertest.Submit(t, s, "q", api.NewTask{})
	task := schedulertest.Lease(t, s, "a", 1, 0)[0]
	attempt := func(e api.Effects) api.CallOutcome {
		t.Helper()
		return schedulertest.Call(t, s, api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID,
			Result: json.RawMessage(`1`), Effects: e})
	}
	nothing := func(o api.CallOutcome, why string) {
		t.Helper()
		if o.Err == nil {
			t.Fatalf("%s: completed", why)
		}
		stands, err := s.Tasks().Get(t.Context(), task.ID)
		points, countErr := n.Engine().Count(t.Context(), "c", api.CountRequest{})
		memories, memoriesErr := n.Engine().Count(t.Context(), "m", api.CountRequest{})
		tasks, tasksErr := s.Tasks().Count(t.Context(), api.TaskScroll{})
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
	o := schedulertest.Call(t, s, api.TaskCall{Kind: api.CallComplete, ID: task.ID, LeaseID: task.LeaseID + 1, Effects: good})
	wantCode(t, o.Err, api.CodeLeaseLost)
	nothing(o, "another lease")

	if o = attempt(good); o.Err != nil || len(o.Tasks) != 1 || len(o.Memories) != 1 ||
		o.Memories[0].Outcome != api.MemoryCreated {
		t.Fatalf("%+v", o)
	}
	testutil.Must(t, n.Close())
	n, s = openScheduler(t, dir)
	defer n.Close()
	records, err := n.Engine().Retrieve(t.Context(), "c", api.RetrieveRequest{IDs: []api.PointID{api.NumberID(7)}})
	testutil.Must(t, err)
	memories, err := n.Engine().Count(t.Context(), "m", api.CountRequest{})
	testutil.Must(t, err)
	next, err := s.Tasks().Get(t.Context(), o.Tasks[0])
	testutil.Must(t, err)
	if done, err := s.Tasks().Get(t.Context(), task.ID); err != nil || len(records) != 1 || memories != 1 || next.Queue != "next" ||
		done.Status != api.TaskCompleted {
		t.Errorf("after a restart: %d points, %d memories, %+v, %+v, %v", len(records), memories, next, done, err)
	}
}
