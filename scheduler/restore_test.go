package scheduler

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/testutil"
)

// withTwoServers runs a test with two servers that have the queue q and the agent a.
func withTwoServers(t *testing.T, test func(from, to *harness)) {
	from, to := newHarness(t), newHarness(t)
	defer from.close()
	defer to.close()
	for _, h := range []*harness{from, to} {
		h.queue("q", nil)
		h.agent("a", 100, "q")
	}
	test(from, to)
	replica := to.replay()
	defer replica.close()
	sameRows(t, replica.rows(), to.rows())
}

func (h *harness) export(ids ...api.TaskID) (tasks []api.ExportedTask) {
	h.t.Helper()
	for _, id := range ids {
		e, err := h.s.Tasks().Export(background, id)
		h.must(err)
		tasks = append(tasks, e)
	}
	return tasks
}

// take restores tasks of another server.
func (h *harness) take(from *harness, ids ...api.TaskID) api.RestoredTasks {
	h.t.Helper()
	h.pass(max(from.now-h.now, 1))
	out, err := h.s.Tasks().Restore(background, from.export(ids...))
	h.must(err)
	return out
}

func TestRestoredRunGoesOn(t *testing.T) {
	withTwoServers(t, func(from, to *harness) {
		submission := api.NewTask{Payload: []byte(`"<p>"`), IdempotencyKey: "k", Vector: []float32{1, 2}}
		mail := api.TaskMessage{Message: []byte(`"read"`), IdempotencyKey: "m"}
		first := from.start(submission)
		from.must(testutil.ErrOf(from.s.Tasks().Send(background, first.ID, mail)))
		from.send(first.ID, `"unread"`)
		children := from.record(first, returned("paid", `"<b>"`), receiving("mail"), child("done"), child("open"))
		from.must(from.write(first, 0, api.Output{Log: "hello"}))
		from.waitFor(first, "mail")
		from.waitFor(from.next(), "done", "open")
		parent := from.export(first.ID) // the child ends while the export goes on
		from.returns(from.next(), "1")
		from.next()

		to.take(from, children[0])
		out, err := to.s.Tasks().Restore(background, append(from.export(children[1]), parent...))
		if err != nil || out != (api.RestoredTasks{Restored: 2}) {
			t.Fatalf("got %+v, %v", out, err)
		}
		if out := to.take(from, first.ID, children[1]); out != (api.RestoredTasks{Existing: 2}) {
			t.Fatalf("a second restore: got %+v", out)
		}
		if again := to.submit("q", submission); again.TaskID != first.ID {
			t.Fatalf("a repeated submission: got %+v", again)
		}
		if task, err := to.s.Tasks().Send(background, first.ID, mail); err != nil || task.UnreadMessages != 1 {
			t.Fatalf("a repeated message: got %+v, %v", task, err)
		}
		to.reopen()
		to.wantSteps(first.ID, `paid completed "<b>", mail completed "read", done completed 1, open waiting`)
		to.waitFor(to.next(), "done", "open")
		to.returns(to.next(), "2")
		resumed := to.next()
		to.record(resumed, receiving("more"))
		to.waitFor(resumed, "more")
		to.complete(to.next())
		to.wantSteps(first.ID, `paid completed "<b>", mail completed "read", done completed 1, open completed 2, more completed "unread"`)
		run, err := to.s.Tasks().Run(background, children[1], 0)
		logs, _ := to.s.Tasks().Logs(background, first.ID)
		if err != nil || run.Status != api.TaskCompleted || len(run.Tasks) != 3 || len(logs.Lines) != 1 {
			t.Fatalf("got the run %+v, %v, and the logs %+v", run, err, logs)
		}
	})
}

func TestRestoredTasksKeepWaiting(t *testing.T) {
	withTwoServers(t, func(from, to *harness) {
		asked := from.start(api.NewTask{})
		from.must(from.under(asked, api.TaskCall{Kind: api.CallRequestInput, Request: []byte(`"may I?"`)}).Err)
		stopped := from.start(api.NewTask{})
		from.record(stopped, returned("booked", "1"))
		_, err := from.s.Tasks().Cancel(background, stopped.ID)
		from.must(err)
		dead := from.start(api.NewTask{})
		from.failWith(dead, "x", true)
		later := from.accepted("q", api.NewTask{DelayMS: 5000})
		foreign := from.accepted("q", api.NewTask{DelayMS: 5000})
		blocked := from.accepted("q", api.NewTask{DependsOn: []api.TaskID{asked.ID}})
		orphan := from.accepted("q", api.NewTask{DependsOn: []api.TaskID{foreign}})

		to.take(from, asked.ID, stopped.ID, dead.ID, later)
		to.take(from, blocked, orphan)
		to.reopen()
		for id, want := range map[api.TaskID]api.TaskStatus{asked.ID: api.TaskInputRequired, dead.ID: api.TaskFailed,
			later: api.TaskScheduled, blocked: api.TaskBlocked, orphan: api.TaskFailed} {
			to.wantStatus(id, want)
		}
		last := to.next()
		if last.ID != stopped.ID || !last.Undoing {
			t.Fatalf("got %+v, want the last run of the cancelled task", last)
		}
		to.must(to.answerTo(asked.ID, "", `"yes"`))
		answered := to.next()
		if string(answered.InputRequest)+string(answered.InputResponse) != `"may I?""yes"` {
			t.Fatalf("got %+v", answered)
		}
		to.complete(answered)
		to.wantStatus(blocked, api.TaskQueued)
		if n, err := to.s.Tasks().Redrive(background, "q", []api.TaskID{dead.ID}); n != 1 {
			t.Fatalf("redrove %d tasks: %v", n, err)
		}
	})
}

func TestRestoredTasksExpire(t *testing.T) {
	withTwoServers(t, func(from, to *harness) {
		to.queue("q", func(c *api.QueueConfig) { c.ResultTTLSeconds = 10 })
		old, recent := from.start(api.NewTask{}), from.start(api.NewTask{Type: "t"})
		from.complete(old)
		from.pass(11_000)
		from.returns(recent, "1")
		if out := to.take(from, old.ID, recent.ID); out != (api.RestoredTasks{Restored: 2, Expired: 1}) {
			t.Fatalf("got %+v", out)
		}
		if got, want := to.task(recent.ID), from.task(recent.ID); !reflect.DeepEqual(got, want) {
			t.Fatalf("got %+v, want %+v", got, want)
		}
		for _, want := range []int{1, 0} {
			if n, err := to.s.Tasks().Count(background, api.TaskScroll{Queue: "q", Type: "t"}); n != want || err != nil {
				t.Fatalf("counted %d tasks, want %d: %v", n, want, err)
			}
			to.pass(11_000)
		}
	})
}

func TestRestoredTaskFindsItsDependency(t *testing.T) {
	withTwoServers(t, func(from, to *harness) {
		to.queue("q", func(c *api.QueueConfig) { c.ResultTTLSeconds = 1 })
		old, foreign := from.start(api.NewTask{}), from.start(api.NewTask{})
		from.returns(old, "7")
		from.returns(foreign, "8")
		next, orphan := from.accepted("q", api.NewTask{DependsOn: []api.TaskID{old.ID}}), from.accepted("q", api.NewTask{DependsOn: []api.TaskID{foreign.ID}})
		from.pass(5000)
		to.take(from, old.ID)
		to.pass(restoreHoldMillis / 2)
		to.must(to.sweeper.sweepTasks(background))
		to.take(from, next, orphan)
		to.wantStatus(orphan, api.TaskFailed)
		task := to.next()
		if len(task.Parents) != 1 || string(task.Parents[0].Result) != "7" {
			t.Fatalf("got %+v", task)
		}
		to.complete(task)
		to.pass(restoreHoldMillis)
		to.must(to.sweeper.sweepTasks(background))
		if left, err := to.s.unswept(to.now); left || err != nil {
			t.Fatalf("the sweep has left expired tasks: %v", err)
		}
	})
}

func TestRestoredRaceEndsWithItsChild(t *testing.T) {
	withTwoServers(t, func(from, to *harness) {
		first := from.start(api.NewTask{})
		children := from.record(first, child("c"), api.NewStep{Name: "late", SleepMS: 3_600_000}, api.NewStep{Name: "r", Race: []string{"c", "late"}})
		from.waitFor(first, "r")
		to.take(from, first.ID, children[0])
		to.waitFor(to.next(), "r")
		to.returns(to.next(), "1")
		to.wantStatus(first.ID, api.TaskQueued)
	})
}

func TestRestoredTaskDoesNotCallDeletedChildAgain(t *testing.T) {
	withTwoServers(t, func(from, to *harness) {
		first := from.start(api.NewTask{})
		from.record(first, child("pay"))
		from.complete(from.next())
		from.failWith(first, "x", true)
		from.wantDeleted(background, "pay", false, 1)
		to.take(from, first.ID)
		to.must(testutil.ErrOf(to.s.Tasks().RedriveAll(background, "q")))
		if _, _, err := to.s.Tasks().Steps(background, first.ID, api.StepList{}); api.CodeOf(err) != api.CodeStepConflict {
			t.Fatalf("got %v", err)
		}
	})
}

func TestRefusedRestoreChangesNothing(t *testing.T) {
	withTwoServers(t, func(from, to *harness) {
		to.queue("memory", func(c *api.QueueConfig) { c.Durability = api.InMemory })
		inMemory := to.accepted("memory", api.NewTask{})
		ids := []api.TaskID{from.accepted("q", api.NewTask{Vector: []float32{1, 2}}), from.accepted("q", api.NewTask{})}
		before := to.rows()
		f := func(want api.Kind, edit func(*api.Task)) {
			t.Helper()
			tasks := from.export(ids...)
			edit(&tasks[1].Task)
			if _, err := to.s.Tasks().Restore(background, tasks); api.KindOf(err) != want {
				t.Errorf("got %v, want an error of the kind %v", err, want)
			}
			sameRows(t, to.rows(), before)
		}
		f(api.KindNotFound, func(t *api.Task) { t.Queue = "absent" })
		f(api.KindNotFound, func(t *api.Task) { t.StateRefs = []string{"absent"} })
		f(api.KindConflict, func(t *api.Task) { t.Queue = "memory" })
		f(api.KindConflict, func(t *api.Task) { t.ID = inMemory })
		f(api.KindInvalid, func(t *api.Task) { t.Vector = []float32{1} })
		f(api.KindInvalid, func(t *api.Task) { t.Result = []byte("{") })
		f(api.KindUnprocessable, func(t *api.Task) { t.ID = ids[0] })
		f(api.KindUnprocessable, func(t *api.Task) { t.Attempt = -1 })
	})
}

func TestRestoredCycleEnds(t *testing.T) {
	withTwoServers(t, func(_, h *harness) {
		calling := func(id, other api.TaskID) api.ExportedTask {
			return api.ExportedTask{ParentStep: 1, Children: []api.TaskID{other},
				Task: api.Task{ID: id, Queue: "q", Status: api.TaskFailed, Error: &api.TaskError{Code: "x"}, CreatedAt: 1, UpdatedAt: api.Timestamp(h.now),
					ParentID: other, RunID: other, Steps: 1},
				Steps: []api.Step{{Number: 1, Name: "call", StartedAt: 1, Kind: api.StepTask, Status: api.StepFailed, TaskID: other, Queue: "q"}}}
		}
		a, b := api.TaskID{1}, api.TaskID{2}
		_, err := h.s.Tasks().Restore(background, []api.ExportedTask{calling(a, b), calling(b, a)})
		h.must(err)
		j, _ := h.s.recorded(a)
		_, err = h.s.forgotten(j)
		h.must(err)
		_, err = h.s.Tasks().RedriveAll(background, "q")
		h.must(err)
	})
}

// TestRestoreOfRandomTasks restores valid tasks that make no sense together, and then uses them.
// Nothing may panic, hang or stop the state machine.
func TestRestoreOfRandomTasks(t *testing.T) {
	for seed := range uint64(100) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			h, r := newHarness(t), rand.New(rand.NewPCG(seed, 0))
			defer h.close()
			h.queue("q", nil)
			h.agent("a", 10, "q")
			ids := []api.TaskID{{1, 1}, {1, 2}, {1, 3}, {1, 4}}
			for _, i := range r.Perm(len(ids)) {
				_, err := h.s.Tasks().Restore(background, []api.ExportedTask{randomExport(r, ids[i], ids, h.now)})
				h.must(err)
			}
			for range 30 {
				h.useRandomly(r, oneOf(r, ids...))
			}
			h.reopen()
		})
	}
}

func randomExport(r *rand.Rand, id api.TaskID, all []api.TaskID, now int64) api.ExportedTask {
	other := func() api.TaskID {
		for {
			if o := oneOf(r, all...); o != id {
				return o
			}
		}
	}
	e := api.ExportedTask{Task: api.Task{ID: id, Queue: "q", Status: api.TaskStatus(1 + r.IntN(int(api.TaskCancelled))), Steps: r.IntN(4),
		Attempt: r.IntN(3), CreatedAt: 1, UpdatedAt: api.Timestamp(now), Error: &api.TaskError{Code: "x"}},
		Children: all[:r.IntN(3)], Stop: oneOf(r, "", "", "", api.ErrorCancelled, api.ErrorDeadline), Undone: r.IntN(8) == 0}
	if r.IntN(2) == 0 {
		e.Task.ParentID, e.Task.RunID, e.ParentStep = other(), other(), r.IntN(3)
	}
	if r.IntN(3) == 0 {
		e.Task.DependsOn = []api.TaskID{other()}
	}
	for n := 1 + r.IntN(2); n <= e.Task.Steps; n++ {
		e.Steps = append(e.Steps, api.Step{Number: n, Name: fmt.Sprint(n), StartedAt: 1, TaskID: oneOf(r, all...), Queue: "q", Topic: api.DefaultTopic,
			Kind:   oneOf(r, api.StepFunction, api.StepSleep, api.StepTask, api.StepTask, api.StepQuestion, api.StepMessage, api.StepRace),
			Status: oneOf(r, api.StepRunning, api.StepWaiting, api.StepCompleted, api.StepFailed, api.StepCancelled),
			Until:  api.Timestamp(oneOf(r, 0, now+1000)), Race: []string{fmt.Sprint(r.IntN(4))}})
	}
	return e
}

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

// useRandomly makes a call about a task, which may be refused.
func (h *harness) useRandomly(r *rand.Rand, id api.TaskID) {
	var err error
	switch step := fmt.Sprint(r.IntN(4)); r.IntN(10) {
	case 0:
		_, err = h.s.Tasks().Cancel(background, id)
	case 1:
		_, err = h.s.Tasks().RedriveAll(background, "q")
	case 2:
		_, err = h.s.Tasks().Rerun(background, id, api.Rerun{Step: step, KeepLater: r.IntN(2) == 0})
	case 3:
		err = h.answerTo(id, oneOf(r, "", step), "1")
	case 4:
		_, err = h.s.Tasks().Send(background, id, api.TaskMessage{Message: json.RawMessage("1")})
	case 5:
		j, _ := h.s.recorded(id)
		if _, err = h.s.Tasks().Run(background, id, 0); err == nil {
			_, err = h.s.forgotten(j)
		}
	case 6:
		h.pass(oneOf[int64](r, 1000, 1_000_000))
	default:
		for _, task := range h.lease("a", 1) {
			err = h.under(task, oneOf(r, api.TaskCall{Kind: api.CallComplete}, api.TaskCall{Kind: api.CallRelease, WaitFor: []string{step}},
				api.TaskCall{Kind: api.CallFail, Error: api.TaskError{Code: "x"}, Final: true})).Err
		}
	}
	if err != nil && api.KindOf(err) == api.KindInternal {
		h.t.Fatalf("%v", err)
	}
}

func TestAbandonedTasksUndoNothing(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		waiting, stopping := h.start(api.NewTask{Type: "order"}), h.start(api.NewTask{Type: "order"})
		h.record(stopping, returned("charge", "1"))
		h.must(testutil.ErrOf(h.s.Tasks().Cancel(background, stopping.ID)))
		h.record(waiting, returned("charge", "1"), child("ship"))
		h.waitFor(waiting, "ship")
		running := h.next()
		h.record(running, returned("pack", "1"))
		_, _, err := h.s.Tasks().ChangePage(background, api.TaskChange{Select: api.TaskScroll{Type: "order"}, Action: api.AbandonTasks})
		h.must(err)
		for _, id := range []api.TaskID{waiting.ID, stopping.ID, running.ID} {
			if task := h.task(id); task.Status != api.TaskCancelled || task.Error.Code != api.ErrorAbandoned {
				t.Errorf("got %+v", task)
			}
		}
	})
}
