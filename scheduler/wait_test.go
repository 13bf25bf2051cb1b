package scheduler

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

func asking(name string, choices ...string) api.NewStep {
	return api.NewStep{Name: name, Question: []byte(`"?"`), Choices: choices}
}

func receiving(name string) api.NewStep { return api.NewStep{Name: name, Topic: api.DefaultTopic} }

func (h *harness) answerTo(id api.TaskID, name, response string) error {
	_, err := h.s.Tasks().GiveInput(background, id, api.Answer{Name: name, Response: []byte(response)})
	return err
}

func (h *harness) send(id api.TaskID, message string) {
	h.t.Helper()
	_, err := h.s.Tasks().Send(background, id, api.TaskMessage{Message: []byte(message), IdempotencyKey: message})
	h.must(err)
}

func TestQuestions(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, durable bool) {
		task, late := h.start(api.NewTask{}), asking("late")
		late.TimeoutMS = 1000
		h.record(task, asking("pay", "yes", "no"), asking("to"), late)
		h.waitFor(task, "pay", "to", "late")
		if durable {
			h.reopen()
		}
		f := func(name, response string, want api.Kind) {
			t.Helper()
			if err := h.answerTo(task.ID, name, response); err == nil || api.KindOf(err) != want {
				t.Fatalf("the answer %s to %q: %v", response, name, err)
			}
		}
		f("pay", `"perhaps"`, api.KindUnprocessable)
		f("other", `1`, api.KindNotFound)
		h.must(h.answerTo(task.ID, "to", `1`))
		f("to", `2`, api.KindConflict)

		task = h.next()
		if err := h.answerTo(task.ID, "", `"no"`); err == nil || !strings.Contains(err.Error(), "question's name") {
			t.Fatalf("an answer without a name while the function runs: %v", err)
		}
		h.must(h.answerTo(task.ID, "pay", `"no"`)) // while the function runs, and does not see it
		h.waitFor(task, "pay", "late")
		h.waitFor(h.next(), "late")
		h.pass(1000)
		f("late", `1`, api.KindConflict)
		h.wantSteps(task.ID, `pay completed "no", to completed 1, late failed`)
	})
}

// TestChatFits has more turns than a task has attempts or releases, and one large question.
func TestChatFits(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.agent("a", 1, "q")
	task := h.start(api.NewTask{MaxAttempts: 1})
	for turn := range 1000 {
		question := asking(fmt.Sprint(turn))
		if turn == 500 {
			question.Question = fmt.Appendf(nil, "%q", strings.Repeat("x", 200<<10))
		}
		h.record(task, question)
		h.waitFor(task, question.Name)
		h.must(h.answerTo(task.ID, "", `1`))
		task = h.next()
	}
}

func TestMessages(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, durable bool) {
		task := h.start(api.NewTask{})
		h.send(task.ID, "1")
		h.send(task.ID, "1") // after a lost response
		h.record(task, receiving("a"))
		h.waitFor(task, "a")
		task = h.next()
		h.record(task, receiving("b"))
		h.waitFor(task, "b")
		if durable {
			h.reopen()
		}
		h.wantStatus(task.ID, api.TaskBlocked)
		h.send(task.ID, "2")
		h.complete(h.next())
		h.wantSteps(task.ID, "a completed 1, b completed 2")
		if _, err := h.s.Tasks().Send(background, task.ID, api.TaskMessage{Message: []byte("3")}); api.CodeOf(err) != api.CodeTaskTerminal {
			t.Fatalf("a message after the end: %v", err)
		}
	})
}

func TestRaceHasOneWinner(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		task := h.start(api.NewTask{})
		h.record(task, asking("ask"), receiving("stop"), api.NewStep{Name: "nap", SleepMS: 10},
			api.NewStep{Name: "first", Race: []string{"ask", "stop", "nap"}})
		h.waitFor(task, "first")
		h.pass(10)
		h.send(task.ID, "1")
		if h.answerTo(task.ID, "ask", "1") == nil || h.task(task.ID).UnreadMessages != 1 {
			t.Fatal("a loser has taken an answer or a message")
		}
		h.wantSteps(task.ID, `ask cancelled, stop cancelled, nap completed, first completed "nap"`)
	})
}

func TestChildrenInherit(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		const trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
		deadline := api.Timestamp(h.now + 1000)
		parent := h.start(api.NewTask{FairnessKey: "ada", Priority: new(9), Deadline: deadline, TraceParent: trace})
		id := h.record(parent, child("x"))[0]
		if got := h.task(id); got.FairnessKey != "ada" || *got.Priority != 9 || got.Deadline != deadline || got.TraceParent != trace {
			t.Fatalf("got %+v", got)
		}
	})
}

func TestLastRunIsBounded(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, durable bool) {
		task := h.start(api.NewTask{Deadline: api.Timestamp(h.now + 10)})
		h.record(task, returned("book", "1"), asking("ok"))
		h.waitFor(task, "ok")
		h.pass(10)
		if durable {
			h.reopen()
		}
		if got := h.task(task.ID); !got.Undoing || got.Status != api.TaskQueued || len(got.Questions) > 0 {
			t.Fatalf("after its deadline: %+v", got)
		}
		h.pass(api.MaxUndoMillis) // no agent takes it
		if got := h.task(task.ID); got.Status != api.TaskFailed || got.Error.Code != api.ErrorDeadline {
			t.Fatalf("got %+v", got)
		}
	})
}

func TestRerun(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, durable bool) {
		task := h.start(api.NewTask{})
		f := func(step string, want api.Kind) {
			t.Helper()
			if _, err := h.s.Tasks().Rerun(background, task.ID, api.Rerun{Step: step}); err == nil || api.KindOf(err) != want {
				t.Fatalf("a rerun from %q: %v", step, err)
			}
		}
		h.send(task.ID, "7")
		h.record(task, returned("a", "1"), returned("b", "2"), receiving("m"))
		f("b", api.KindConflict) // it is running
		h.waitFor(task, "m")
		task = h.next()
		called := h.record(task, child("c"))
		h.waitFor(task, "c")
		f("", api.KindUnprocessable)
		f("other", api.KindNotFound)
		_, err := h.s.Tasks().Rerun(background, task.ID, api.Rerun{Step: "b"})
		h.must(err)
		if durable {
			h.reopen()
		}
		h.wantStatus(called[0], api.TaskCancelled)
		h.wantSteps(task.ID, "a completed 1")
		task = h.next()
		h.record(task, returned("b", "3"), receiving("m"))
		h.waitFor(task, "m")
		h.wantSteps(task.ID, "a completed 1, b completed 3, m completed 7")
	})
}

func TestRerunWaitsUntilChildrenHaveUndoneTheirWork(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, durable bool) {
		task := h.start(api.NewTask{})
		h.record(task, returned("a", "1"), child("c"), child("d"))
		h.waitFor(task, "c", "d")
		for range 2 {
			booking := h.next()
			h.record(booking, returned("book", "1"), asking("ok"))
			h.waitFor(booking, "ok")
		}
		for _, step := range []string{"d", "a"} {
			_, err := h.s.Tasks().Rerun(background, task.ID, api.Rerun{Step: step})
			h.must(err)
		}
		for range 2 {
			if durable {
				h.reopen()
			}
			h.wantStatus(task.ID, api.TaskBlocked)
			h.failWith(h.next(), api.ErrorCancelled, true)
		}
		h.wantStatus(task.ID, api.TaskQueued)
	})
}

func TestParkedTaskWaitsForAnotherVersion(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, durable bool) {
		deploy := func(version string) {
			h.must(h.s.Agents().Register(background, "a", api.AgentConfig{Queues: []string{"q"}, Version: version}))
		}
		deploy("1")
		task := h.start(api.NewTask{MaxAttempts: 1})
		h.record(task, returned("a", "1"))
		h.must(h.under(task, api.TaskCall{Kind: api.CallRelease}).Err)
		deploy("2")
		h.must(h.under(h.next(), api.TaskCall{Kind: api.CallRelease, Park: true, Error: api.TaskError{Code: "misfit"}}).Err)
		if durable {
			h.reopen()
		}
		queue, err := h.s.Queues().Get(background, "q")
		want := []api.QueueVersion{{Version: "1", Tasks: 1, Parked: 1}, {Version: "2", Agents: 1}}
		if len(h.lease("a", 1)) > 0 || !slices.Equal(queue.Versions, want) {
			t.Fatalf("the task is not parked: %+v, %v", queue.Versions, err)
		}
		deploy("3")
		h.record(h.next(), returned("b", "2"))
		if got := h.task(task.ID); got.Parked || got.Error != nil || got.Version != "3" {
			t.Fatalf("got %+v", got)
		}
	})
}

func TestRerunFromRace(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		task := h.start(api.NewTask{})
		h.record(task, returned("a", "1"), asking("ask"), api.NewStep{Name: "nap", SleepMS: 1}, api.NewStep{Name: "first", Race: []string{"ask", "nap"}})
		h.waitFor(task, "first")
		h.pass(1)
		_, err := h.s.Tasks().Rerun(background, task.ID, api.Rerun{Step: "first"})
		h.must(err)
		h.wantSteps(task.ID, "a completed 1")
	})
}

func TestRerunKeepsLaterSteps(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		task := h.start(api.NewTask{MaxAttempts: 1})
		h.record(task, raised("page 1", 0))
		h.record(task, handling(returned("page 2", "2"), "page 1"))
		h.failWith(task, "x", true)
		_, err := h.s.Tasks().Rerun(background, task.ID, api.Rerun{Step: "page 1", KeepLater: true})
		h.must(err)
		h.record(h.next(), returned("page 1", "1"))
		h.wantSteps(task.ID, "page 1 completed 1, page 2 completed 2")
	})
}

// TestLastRunOutlastsRestart cancels a task while its only agent is away.
func TestLastRunOutlastsRestart(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		cancelled := func() api.TaskID {
			h.agent("a", 1, "q")
			task := h.start(api.NewTask{})
			h.record(task, returned("book", "1"), asking("ok"))
			h.waitFor(task, "ok")
			h.must(h.s.Agents().Remove(background, "a"))
			_, err := h.s.Tasks().Cancel(background, task.ID)
			h.must(err)
			return task.ID
		}
		id := cancelled()
		h.pass(29_999)
		h.agent("a", 1, "q")
		task := h.next()
		h.pass(1000)
		h.record(task, returned("unbook", "1"))
		h.failWith(task, api.ErrorCancelled, true)
		if _, err := h.s.Tasks().Rerun(background, id, api.Rerun{Step: "ok"}); err == nil || api.KindOf(err) != api.KindConflict {
			t.Fatalf("a rerun without the booking: %v", err)
		}

		id = cancelled()
		h.pass(30_000)
		if got := h.task(id); got.Status != api.TaskCancelled || got.Error.Code != api.ErrorNotUndone {
			t.Fatalf("without an agent: %+v", got)
		}
	})
}

func TestChildrenFollowDeadline(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, durable bool) {
		parent := h.start(api.NewTask{Type: "parent", Deadline: api.Timestamp(h.now + 1000)})
		h.record(parent, child("running"), child("queued"))
		h.waitFor(parent, "running", "queued")
		running, later := h.next(), api.Timestamp(h.now+2000)
		_, _, err := h.s.Tasks().ChangePage(background, api.TaskChange{Select: api.TaskScroll{Type: "parent"}, Action: api.UpdateTasks, Deadline: later})
		h.must(err)
		if durable {
			h.reopen()
		}
		h.pass(1000)
		h.complete(running)
		if queued := h.next(); queued.Deadline != later {
			t.Fatalf("got %+v", queued)
		}
	})
}

func TestDeadlineMovesDuringQuestion(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		task := h.start(api.NewTask{Deadline: api.Timestamp(h.now + 1000)})
		question := asking("ok")
		question.TimeoutMS = 9000
		h.record(task, question)
		h.waitFor(task, "ok")
		_, _, err := h.s.Tasks().ChangePage(background, api.TaskChange{Action: api.UpdateTasks, Select: api.TaskScroll{Queue: "q"},
			Deadline: api.Timestamp(h.now + 5000), RunAt: api.Timestamp(h.now)})
		h.must(err)
		h.pass(2000)
		h.must(h.answerTo(task.ID, "ok", "true"))
		h.wantStatus(task.ID, api.TaskQueued)
	})
}

func TestCancellingManyStopsChildren(t *testing.T) {
	withTwoQueues(t, func(t *testing.T, h *harness, onlyQ context.Context) {
		parent := h.start(api.NewTask{Type: "parent"})
		children := h.record(parent, child("own"), childIn("pay", "other"))
		h.waitFor(parent, "own", "other")
		n, _, err := h.s.Tasks().ChangePage(onlyQ, api.TaskChange{Select: api.TaskScroll{Type: "parent"}, Action: api.CancelTasks})
		if n != 1 || err != nil {
			t.Fatalf("cancelled %d, %v", n, err)
		}
		h.wantStatus(children[0], api.TaskCancelled)
		h.wantStatus(children[1], api.TaskQueued)
	})
}

// TestRaceStaysOpenWhileUndoing lets a child complete after its parent has got the stop instead.
func TestRaceStaysOpenWhileUndoing(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		parent := h.start(api.NewTask{})
		h.record(parent, child("c"), api.NewStep{Name: "first", Race: []string{"c"}})
		h.waitFor(parent, "first")
		called := h.next()
		_, err := h.s.Tasks().Cancel(background, parent.ID)
		h.must(err)
		parent = h.next()
		h.record(parent, raised("unbook", 0))
		h.waitFor(parent, "unbook")
		h.complete(called)
		h.wantSteps(parent.ID, "c completed 1, first waiting, unbook waiting")
	})
}

func TestRedriveFinishesUndoing(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		parent := h.start(api.NewTask{})
		id := h.record(parent, child("c"))[0]
		h.complete(parent)
		task := h.next()
		h.record(task, returned("book", "1"), asking("ok"))
		h.waitFor(task, "ok")
		_, err := h.s.Tasks().Cancel(background, id)
		h.must(err)
		redrive := func(from api.TaskStatus, want int) {
			t.Helper()
			h.wantStatus(id, from)
			if n, err := h.s.Tasks().Redrive(background, "q", []api.TaskID{id}); n != want || err != nil {
				t.Fatalf("redriven %d, %v", n, err)
			}
		}
		h.pass(api.MaxUndoMillis) // no agent takes it
		redrive(api.TaskCancelled, 1)

		h.agent("a", 1, "q")
		task, broken := h.next(), raised("unbook", 0)
		broken.MaxRetries = new(0)
		h.record(task, broken)
		h.failWith(task, "x", true)
		redrive(api.TaskFailed, 1)
		h.wantSteps(id, "book completed 1, ok waiting, unbook waiting")
		h.endLastRun(id)
		redrive(api.TaskCancelled, 0)
	})
}

func TestRerunOfOneChild(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		parent := h.start(api.NewTask{})
		h.record(parent, child("a"), child("b"))
		h.waitFor(parent, "a", "b")
		again := api.Rerun{Step: "a", KeepLater: true}
		if _, err := h.s.Tasks().Rerun(background, parent.ID, again); err == nil || api.KindOf(err) != api.KindConflict {
			t.Fatalf("a rerun of a child that has not ended: %v", err)
		}
		says := func(text string) {
			task := h.next()
			h.must(h.write(task, 0, api.Output{Chunk: []byte(text)}))
			h.complete(task)
		}
		says("1")
		says("2")
		_, err := h.s.Tasks().Rerun(background, parent.ID, again)
		h.must(err)
		parent = h.next()
		h.record(parent, child("a"))
		says("3")
		h.complete(parent)
		chunks := ""
		h.must(h.s.Tasks().RunStream(background, parent.ID, 0, func(e api.StreamEvent) error {
			chunks += string(e.Chunk)
			return nil
		}))
		if chunks != "23" {
			t.Fatalf("the run has streamed %s", chunks)
		}
	})
}
