package scheduler

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// withEachDurability runs a test with the queue q and the agent a, which has room for 10 tasks.
func withEachDurability(t *testing.T, test func(t *testing.T, h *harness, durable bool)) {
	for _, durability := range []api.Durability{api.Replicated, api.InMemory} {
		t.Run(string(durability), func(t *testing.T) {
			h := newHarness(t)
			defer h.close()
			h.queue("q", func(c *api.QueueConfig) { c.Durability = durability })
			h.agent("a", 10, "q")
			test(t, h, durability == api.Replicated)
		})
	}
}

// start submits a task to q, and leases it.
func (h *harness) start(n api.NewTask) api.Task {
	h.accepted("q", n)
	return h.next()
}

func (h *harness) next() api.Task {
	h.t.Helper()
	tasks := h.lease("a", 1)
	if len(tasks) != 1 {
		h.t.Fatalf("got %d tasks, want 1", len(tasks))
	}
	return tasks[0]
}

func (h *harness) under(task api.Task, c api.TaskCall) api.CallOutcome {
	c.ID, c.LeaseID = task.ID, task.LeaseID
	return h.call(c)
}

func (h *harness) record(task api.Task, steps ...api.NewStep) []api.TaskID {
	h.t.Helper()
	out := h.under(task, api.TaskCall{Kind: api.CallHeartbeat, Steps: steps})
	h.must(out.Err)
	return out.Tasks
}

func (h *harness) waitFor(task api.Task, names ...string) {
	h.t.Helper()
	h.must(h.under(task, api.TaskCall{Kind: api.CallRelease, WaitFor: names}).Err)
}

func (h *harness) failWith(task api.Task, code string, final bool) {
	h.t.Helper()
	h.must(h.under(task, api.TaskCall{Kind: api.CallFail, Error: api.TaskError{Code: code}, Final: final, RetryAfterMS: 1}).Err)
	h.pass(1)
}

func (h *harness) wantSteps(id api.TaskID, want string) {
	h.t.Helper()
	steps, _, err := h.s.Tasks().Steps(background, id, api.StepList{})
	h.must(err)
	var got []string
	for _, s := range steps {
		got = append(got, strings.TrimSpace(fmt.Sprintf("%s %s %s", s.Name, s.Status, s.Result)))
	}
	if strings.Join(got, ", ") != want {
		h.t.Fatalf("got the steps %q, want %q", got, want)
	}
}

func returned(name, result string) api.NewStep {
	return api.NewStep{Name: name, StepTry: api.StepTry{Result: []byte(result)}}
}

// raised returns the report about a failed try, after so many others.
func raised(name string, failures int) api.NewStep {
	return api.NewStep{Name: name, StepTry: api.StepTry{Error: &api.TaskError{Code: "x"}, Failures: failures}}
}

func handling(step api.NewStep, failed ...string) api.NewStep {
	step.Handles = failed
	return step
}

func child(name string) api.NewStep { return api.NewStep{Name: name, Task: &api.NewTask{Type: name}} }

func TestSteps(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, durable bool) {
		first := h.start(api.NewTask{})
		h.record(first, returned("a", "1"), api.NewStep{Name: "b", StepTry: api.StepTry{Running: true}})
		h.failWith(first, "x", false)
		if out := h.under(first, api.TaskCall{Kind: api.CallHeartbeat, Steps: []api.NewStep{returned("late", "0")}}); api.CodeOf(out.Err) != api.CodeLeaseLost {
			t.Fatalf("a step under an old lease: %v", out.Err)
		}
		if durable {
			h.reopen()
		}
		second := h.next()
		h.record(second, returned("a", "9"), returned("b", "2"))
		out := h.under(second, api.TaskCall{Kind: api.CallHeartbeat, Steps: []api.NewStep{returned("c", "3"), child("a")}})
		if api.CodeOf(out.Err) != api.CodeStepConflict || second.Steps != 2 {
			t.Fatalf("%d steps, and another kind of step: %v", second.Steps, out.Err)
		}
		h.wantSteps(first.ID, "a completed 1, b completed 2")
	})
}

func TestWaitingIsFree(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, durable bool) {
		parent := h.start(api.NewTask{MaxAttempts: 2})
		steps := []api.NewStep{child("x"), child("y"), {Name: "nap", SleepMS: 5000}}
		if ids := h.record(parent, steps...); len(ids) != 2 || !slices.Equal(ids, h.record(parent, steps...)) {
			t.Fatalf("a repeated call must name the same children as %v", ids)
		}
		h.waitFor(parent, "x", "y", "nap")
		x, y := h.next(), h.next()
		h.must(h.under(x, api.TaskCall{Kind: api.CallComplete, Result: []byte("7")}).Err)
		if durable {
			h.reopen()
		}
		h.wantStatus(parent.ID, api.TaskBlocked)
		h.failWith(y, "x", true)
		h.wantSteps(parent.ID, "x completed 7, y failed, nap waiting")
		h.waitFor(h.next(), "nap")
		h.pass(4998)
		h.wantStatus(parent.ID, api.TaskScheduled)
		h.pass(1)
		h.must(h.under(h.next(), api.TaskCall{Kind: api.CallRequestInput, Step: "ok?", Request: []byte("1")}).Err)
		_, err := h.s.Tasks().GiveInput(background, parent.ID, api.Answer{Response: []byte("true")})
		h.must(err)
		h.failWith(h.next(), "x", false) // the first attempt that counts
		h.complete(h.next())
		h.wantSteps(parent.ID, "x completed 7, y failed, nap completed, ok? completed true")
		if run, err := h.s.Tasks().Run(background, y.ID, 0); run.ID != parent.ID || run.Status != api.TaskCompleted || len(run.Tasks) != 3 || y.ParentID != parent.ID {
			t.Fatalf("got %+v, %v", run, err)
		}
	})
}

func TestWaitsAreBounded(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		task := h.start(api.NewTask{MaxAttempts: 1})
		h.record(task, api.NewStep{Name: "nap", SleepMS: 1})
		for range api.MaxReleases + 1 {
			h.waitFor(task, "nap")
			h.pass(1)
			task = h.next()
		}
		h.waitFor(task, "nap")
		h.wantStatus(task.ID, api.TaskFailed)
	})
}

func TestDelay(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, durable bool) {
		task := h.start(api.NewTask{MaxAttempts: 1})
		other := h.accepted("q", api.NewTask{})
		h.must(h.under(task, api.TaskCall{Kind: api.CallRelease, DelayMS: 1000, WholeQueue: true}).Err)
		if durable {
			h.reopen()
		}
		h.pass(999)
		if len(h.lease("a", 1)) > 0 {
			t.Fatal("the delayed queue has leased a task")
		}
		h.pass(1)
		_, err := h.s.Tasks().Cancel(background, other)
		h.must(err)
		for range 24 {
			h.must(h.under(h.next(), api.TaskCall{Kind: api.CallRelease, DelayMS: time.Hour.Milliseconds()}).Err)
			h.pass(time.Hour.Milliseconds())
		}
		h.must(h.under(h.next(), api.TaskCall{Kind: api.CallRelease, DelayMS: 1, Error: api.TaskError{Code: "busy"}}).Err)
		if got := h.task(task.ID); got.Status != api.TaskFailed || got.Error.Code != "busy" {
			t.Fatalf("after a day of delays: %+v", got)
		}
	})
}

// streamOf returns the events of an ended task's stream as text.
func (h *harness) streamOf(id api.TaskID, after uint64) (events []string, err error) {
	err = h.s.Tasks().Stream(background, id, after, func(e api.StreamEvent) error {
		events = append(events, fmt.Sprintf("%d %s %s%.4s", e.ID, e.Type, e.Step, e.Chunk))
		return nil
	})
	return events, err
}

func (h *harness) write(task api.Task, offset int, output ...api.Output) error {
	return h.under(task, api.TaskCall{Kind: api.CallHeartbeat, OutputOffset: offset, Output: output}).Err
}

func TestStream(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		chunk := func(step, text string) api.Output { return api.Output{Step: step, Chunk: []byte(text)} }
		task := h.start(api.NewTask{})
		h.must(h.write(task, 0, chunk("s", "1"), api.Output{Log: "hello"}))
		h.must(h.write(task, 1, api.Output{Log: "hello"}, chunk("s", "2"))) // after a lost response
		if err := h.write(task, 4, chunk("s", "9")); !strings.Contains(fmt.Sprint(err), "output_offset") {
			t.Fatalf("a write after a gap: %v", err)
		}
		h.failWith(task, "x", false)
		task = h.next()
		h.must(h.write(task, 0, chunk("t", "3")))
		h.record(task, returned("s", "0")) // without streaming this time
		h.must(h.write(task, 1, chunk("t", "4")))
		h.complete(task)
		want := []string{"1 chunk s1", "2 chunk s2", "3 chunk t3", "4 attempt s", "5 chunk t4", "5 end "}
		for after := range 6 {
			if got, err := h.streamOf(task.ID, uint64(after)); !slices.Equal(got, want[after:]) || err != nil {
				t.Fatalf("after %d: got %q, %v", after, got, err)
			}
		}
		if logs, err := h.s.Tasks().Logs(background, task.ID); len(logs.Lines) != 1 || logs.Lines[0].Log != "hello" {
			t.Fatalf("got %+v, %v", logs, err)
		}
	})
}

func TestStreamLimits(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		h.queue("q", func(c *api.QueueConfig) {
			c.ResultTTLSeconds, c.Durability = 10, h.s.state.queues["q"].config.Durability
		})
		large, old := h.start(api.NewTask{}), h.start(api.NewTask{})
		h.must(h.write(old, 0, api.Output{Chunk: []byte("1")}))
		h.pass(10_001)
		h.must(h.write(old, 1, api.Output{Chunk: []byte("2")}))
		h.must(h.write(large, 0, slices.Repeat([]api.Output{{Chunk: []byte(strings.Repeat("1", api.MaxChunkBytes))}}, 130)...))
		h.complete(large)
		h.complete(old)
		if got, err := h.streamOf(old.ID, 0); err != nil || !slices.Equal(got, []string{"1 truncated ", "2 chunk 2", "2 end "}) {
			t.Fatalf("got %q, %v", got, err)
		}
		if got, err := h.streamOf(large.ID, 0); err != nil || len(got) != 129 || got[0] != "3 truncated " {
			t.Fatalf("got %d events from %q on: %v", len(got), got[:min(len(got), 1)], err)
		}
		if _, err := h.streamOf(large.ID, 2); api.CodeOf(err) != api.CodeEventsCompacted {
			t.Fatalf("a reader that is left behind got %v", err)
		}
	})
}

func TestStreamFollows(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		task, events, ended := h.start(api.NewTask{}), make(chan api.StreamEvent, 4), make(chan error, 1)
		ctx, cancel := context.WithCancel(background)
		defer cancel()
		go func() {
			ended <- h.s.Tasks().Stream(ctx, task.ID, 0, func(e api.StreamEvent) error { events <- e; return nil })
		}()
		for i := range 3 {
			h.must(h.write(task, i, api.Output{Chunk: []byte("1")}))
			if testutil.Receive(t, "a chunk", events).ID != uint64(i+1) {
				t.Fatalf("chunk %d is missing", i+1)
			}
		}
		h.complete(task)
		h.must(testutil.Receive(t, "Stream to return", ended))
		if testutil.Receive(t, "the end", events).Status != api.TaskCompleted {
			t.Fatal("the end is missing")
		}
	})
}

// endLastRun leases a task that was stopped, and finds nothing to undo.
func (h *harness) endLastRun(id api.TaskID) {
	h.t.Helper()
	task := h.next()
	if task.ID != id || !task.Undoing {
		h.t.Fatalf("got %+v, want the last run of %s", task, id)
	}
	h.failWith(task, api.ErrorCancelled, true)
}

func TestCancelChildrenAndRuns(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		root := h.start(api.NewTask{})
		h.record(root, child("x"), child("y"))
		x, y := h.next(), h.next()
		grandchild := h.record(x, child("z"))[0]
		h.waitFor(x, "z")
		_, err := h.s.Tasks().Cancel(background, x.ID)
		h.must(err)
		h.wantStatus(grandchild, api.TaskCancelled)
		h.wantStatus(root.ID, api.TaskRunning)
		h.endLastRun(x.ID)
		h.waitFor(root, "x", "y")
		if run, err := h.s.Tasks().CancelRun(background, x.ID); run.Status != api.TaskRunning || run.Unfinished != 2 {
			t.Fatalf("got %+v, %v", run, err)
		}
		h.endLastRun(root.ID)
		// The last task does not notice, and tries to go on.
		late := h.record(y, child("late"))[0]
		followUp := h.under(y, api.TaskCall{Kind: api.CallComplete, Effects: api.Effects{Tasks: map[string][]api.NewTask{"q": {{}}}}}).Tasks[0]
		h.wantStatus(late, api.TaskCancelled)
		h.wantStatus(followUp, api.TaskCancelled)
		if run, err := h.s.Tasks().Run(background, root.ID, time.Hour); run.Status != api.TaskCancelled || len(run.Tasks) != 6 {
			t.Fatalf("got %+v, %v", run, err)
		}
	})
}

func TestRedriveFromFailedChild(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		root := h.start(api.NewTask{})
		cancelled := h.record(root, returned("plan", "1"), child("x"), child("y"))[1]
		h.waitFor(root, "x", "y")
		x := h.next()
		h.record(x, returned("paid", "2"))
		h.failWith(x, "x", true)
		_, err := h.s.Tasks().Cancel(background, cancelled)
		h.must(err)
		h.failWith(h.next(), api.ErrorChildFailed, true)
		_, err = h.s.Tasks().Redrive(background, "q", []api.TaskID{root.ID})
		h.must(err)
		h.wantSteps(root.ID, "plan completed 1, x waiting")
		h.wantSteps(x.ID, "paid completed 2")
		if ids := h.record(h.next(), child("x"), child("y")); ids[0] != x.ID || ids[1] == cancelled {
			t.Fatalf("got the children %v", ids)
		}
	})
}

// TestRedriveKeepsDecisions redrives a parent that has dealt with one failed child, and not with
// others, whose queue is full.
func TestRedriveKeepsDecisions(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.agent("a", 10, "q")
	root := h.start(api.NewTask{})
	card := h.record(root, child("card"))[0]
	h.waitFor(root, "card")
	h.failWith(h.next(), "x", true)
	root = h.next()
	h.record(root, handling(returned("invoice", "1"), "card"), child("ship 1"), child("ship 2"), api.NewStep{Name: "nap", SleepMS: 1000})
	h.pass(1)
	h.waitFor(root, "ship 1", "ship 2")
	h.failWith(h.next(), "x", true)
	h.failWith(h.next(), "x", true)
	h.must(h.under(h.next(), api.TaskCall{Kind: api.CallFail, Final: true, Error: api.TaskError{Code: api.ErrorChildFailed, Step: "ship 1"}}).Err)
	h.queue("q", func(c *api.QueueConfig) { c.MaxDepth, c.MaxOverflow = 1, 0 })
	_, err := h.s.Tasks().Redrive(background, "q", []api.TaskID{root.ID})
	h.must(err)
	h.wantStatus(card, api.TaskFailed)
	h.wantStatus(root.ID, api.TaskQueued)
	h.wantSteps(root.ID, "card failed, invoice completed 1, ship 1 waiting, ship 2 waiting, nap waiting")
}

func TestRedriveDuringSleep(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		task := h.start(api.NewTask{Deadline: api.Timestamp(h.now + 10)})
		h.record(task, api.NewStep{Name: "embargo", SleepMS: 1000})
		h.waitFor(task, "embargo")
		h.pass(10)
		_, err := h.s.Tasks().RedriveAll(background, "q")
		h.must(err)
		h.wantSteps(task.ID, "embargo waiting")
	})
}

func TestJournalsInMemoryAreBounded(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.memoryLimit = volatileDoneShare * 64 << 20
	h.reopen()
	h.queue("q", func(c *api.QueueConfig) { c.Durability = api.InMemory })
	h.agent("a", 1, "q")
	for range 70 {
		task := h.start(api.NewTask{})
		h.record(task, returned("large", strings.Repeat("1", api.MaxTaskBytes)))
		h.complete(task)
	}
	if kept := len(h.s.state.volatile.done); kept != 63 {
		t.Fatalf("%d tasks are kept", kept)
	}
}

func TestSuspectsRunApart(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		for range 3 {
			h.accepted("q", api.NewTask{})
		}
		for crash, want := range []int{3, 3, 1} {
			if got := len(h.lease("a", 10)); got != want {
				t.Fatalf("after %d crashes, the agent got %d tasks, want %d", crash, got, want)
			}
			h.must(h.s.EndLeases(background, "a", "died"))
		}
		h.accepted("q", api.NewTask{MaxAttempts: 1})
		healthy := h.accepted("q", api.NewTask{})
		got := h.lease("a", 10)
		if len(got) != 2 || got[1].ID != healthy {
			t.Fatalf("got %+v", got)
		}
		h.record(got[0], returned("a", "1"))
		if len(h.lease("a", 10)) != 1 {
			t.Fatal("a task that has stored a step is still a suspect")
		}
	})
}

// TestRandomRuns lets runs of a recursive function meet crashes, restarts and cancellations. Every
// run must end, no stored step may run again, a replica must have the same rows, and none may be
// left.
func TestRandomRuns(t *testing.T) {
	for seed := range uint64(10) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			h, r := newHarness(t), rand.New(rand.NewPCG(seed, 0))
			defer h.close()
			h.limit(2000)
			h.queue("q", func(c *api.QueueConfig) { c.MaxAttempts = 100 })
			h.agent("a", 4, "q")
			var roots []api.TaskID
			for range 4 {
				roots = append(roots, h.accepted("q", api.NewTask{Payload: []byte("2")}))
			}
			paid := map[api.TaskID]int{}
			for round := 0; len(h.s.state.tasks) > 0; round++ {
				if round == 2000 {
					t.Fatal("the runs do not end")
				}
				for _, task := range h.lease("a", 4) {
					h.recurse(task, r, paid)
				}
				h.must(h.s.EndLeases(background, "a", "died"))
				switch h.pass(50); r.IntN(20) {
				case 0, 1:
					h.reopen()
				case 2:
					_, err := h.s.Tasks().CancelRun(background, roots[0])
					h.must(err)
				}
			}
			for _, root := range roots[1:] {
				if got := h.task(root); string(got.Result) != "7" {
					t.Fatalf("got %+v", got)
				}
			}
			replica := h.replay()
			defer replica.close()
			sameRows(t, replica.rows(), h.rows())
			h.pass(2 * 24 * time.Hour.Milliseconds())
			h.must(h.sweeper.sweepTasks(background))
			h.must(h.s.state.store.ScanRows(commands.TableJournal, nil, func(key, _ []byte) (bool, error) {
				return false, fmt.Errorf("row %q is left", key)
			}))
		})
	}
}

// recurse does a part of a task that counts the tasks of its tree. It may crash at any point.
func (h *harness) recurse(task api.Task, r *rand.Rand, paid map[api.TaskID]int) {
	steps, _, err := h.s.Tasks().Steps(background, task.ID, api.StepList{})
	h.must(err)
	if task.Undoing && r.IntN(2) == 0 { // otherwise it ignores that
		h.failWith(task, api.ErrorCancelled, true)
		return
	}
	var depth int
	h.must(json.Unmarshal(task.Payload, &depth))
	if len(steps) == 0 {
		if paid[task.ID]++; paid[task.ID] > 1 {
			h.t.Fatalf("the step of task %s runs again", task.ID)
		}
		h.must(h.write(task, 0, api.Output{Chunk: []byte("1")}, api.Output{Log: "paying"}))
		h.record(task, returned("pay", "1"))
	}
	names, sum := []string{"nap"}, 0
	h.record(task, api.NewStep{Name: "nap", SleepMS: 1 + r.Int64N(200)})
	for i := 0; i < 2 && depth > 0; i++ {
		names = append(names, fmt.Sprint(i))
		if r.IntN(6) == 0 {
			return
		}
		h.record(task, api.NewStep{Name: fmt.Sprint(i), Task: &api.NewTask{Payload: fmt.Append(nil, depth-1)}})
	}
	for _, s := range steps {
		if s.Status == api.StepCompleted {
			n := 0
			_ = json.Unmarshal(s.Result, &n) // a sleep has no result
			names, sum = slices.DeleteFunc(names, func(name string) bool { return name == s.Name }), sum+n
		}
	}
	if len(names) > 0 {
		h.waitFor(task, names...)
	} else {
		h.must(h.under(task, api.TaskCall{Kind: api.CallComplete, Result: fmt.Append(nil, sum)}).Err)
	}
}
