package scheduler

import (
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// retryIn reports a try, and returns the milliseconds until the next one, or 0.
func (h *harness) retryIn(task api.Task, step api.NewStep) int64 {
	h.t.Helper()
	out := h.under(task, api.TaskCall{Kind: api.CallHeartbeat, Steps: []api.NewStep{step}})
	h.must(out.Err)
	return out.RetryInMS[step.Name]
}

func TestStepRetries(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, durable bool) {
		task := h.start(api.NewTask{MaxAttempts: 3})
		backoff := h.retryIn(task, raised("a", 0))
		if again := h.retryIn(task, raised("a", 0)); backoff == 0 || again != backoff {
			t.Fatalf("a backoff of %d ms, and of %d ms after the same report", backoff, again)
		}
		h.waitFor(task, "a")
		if durable {
			h.reopen()
		}
		h.pass(backoff - 1)
		h.wantStatus(task.ID, api.TaskScheduled)
		h.pass(1)
		task = h.next()
		if h.retryIn(task, raised("a", 1)) == 0 || h.retryIn(task, raised("a", 2)) != 0 {
			t.Fatal("the step must have three tries, like its task")
		}
		late := returned("a", "1")
		late.Failures = 3
		h.record(task, late)
		h.wantSteps(task.ID, "a failed")
	})
}

func TestStepDelayUsesNoRetry(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		task := h.start(api.NewTask{MaxAttempts: 1})
		for failures := range 5 {
			busy := raised("a", failures)
			busy.DelayMS = 500
			if got := h.retryIn(task, busy); got != 500 {
				t.Fatalf("delay %d takes %d ms", failures, got)
			}
		}
		if h.retryIn(task, raised("a", 5)) != 0 {
			t.Fatal("the step has got a retry")
		}
	})
}

func TestRedriveRetriesUnhandledSteps(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		task := h.start(api.NewTask{MaxAttempts: 1})
		h.record(task, raised("card", 0), raised("mail", 0))
		h.record(task, handling(returned("transfer", "1"), "card"))
		h.failWith(task, "x", true)
		_, err := h.s.Tasks().RedriveAll(background, "q")
		h.must(err)
		h.wantSteps(task.ID, "card failed, mail waiting, transfer completed 1")
		if again := h.next(); again.StepsEpoch == task.StepsEpoch {
			t.Fatal("workers would use the steps in their caches")
		}
	})
}

func TestRedriveExplainsHandledError(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		task := h.start(api.NewTask{MaxAttempts: 1})
		h.record(task, raised("pay", 0))
		h.record(task, handling(returned("unbook", "1"), "pay"))
		h.must(h.under(task, api.TaskCall{Kind: api.CallFail, Final: true, Error: api.TaskError{Code: "x", Step: "pay"}}).Err)
		_, err := h.s.Tasks().RedriveAll(background, "q")
		h.must(err)
		logs, err := h.s.Tasks().Logs(background, task.ID)
		if err != nil || len(logs.Lines) != 1 || !strings.Contains(logs.Lines[0].Log, `does not try the steps ["pay"]`) {
			t.Fatalf("got %+v, %v", logs, err)
		}
	})
}

// TestEpochChangesWithRestart: the store may have been restored, and other steps stored since then.
func TestEpochChangesWithRestart(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, durable bool) {
		task := h.start(api.NewTask{})
		h.record(task, returned("a", "1"))
		var epochs []int
		for i := range 3 {
			h.must(h.under(task, api.TaskCall{Kind: api.CallRelease}).Err)
			if i == 2 && durable {
				h.reopen()
			}
			task = h.next()
			epochs = append(epochs, task.StepsEpoch)
		}
		if epochs[0] != epochs[1] || (epochs[1] != epochs[2]) != durable {
			t.Errorf("the epochs are %v", epochs)
		}
	})
}

func TestKnownStepsAreLeftOut(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		task := h.start(api.NewTask{})
		h.record(task, returned("a", "1"), returned("b", "2"), returned("c", "3"), returned("d", "4"), returned("e", "5"))
		steps, _, err := h.s.Tasks().Steps(background, task.ID, api.StepList{Known: []api.StepRange{{From: 1, To: 2}, {From: 4, To: 4}}})
		if err != nil || len(steps) != 2 || steps[0].Name != "c" || steps[1].Name != "e" {
			t.Fatalf("got %+v, %v", steps, err)
		}
	})
}

func TestFailedTryLeavesStream(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		task := h.start(api.NewTask{MaxAttempts: 1})
		h.must(h.write(task, 0, api.Output{Step: "a", Chunk: []byte("1")}))
		h.record(task, raised("a", 0))
		h.complete(task)
		if got, err := h.streamOf(task.ID, 0); err != nil || !slices.Equal(got, []string{"1 chunk a1", "2 attempt a", "2 end "}) {
			t.Fatalf("got %q, %v", got, err)
		}
	})
}

func TestRedriveSkipsChildrenThatWereGivenUp(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		parent := h.start(api.NewTask{})
		children := h.record(parent, child("card"), child("mail"))
		h.waitFor(parent, "card")
		h.failWith(h.next(), "x", true)
		parent = h.next()
		h.record(parent, handling(returned("transfer", "1"), "card"))
		h.complete(parent)
		h.failWith(h.next(), "x", true) // nobody has waited for it
		_, err := h.s.Tasks().RedriveAll(background, "q")
		h.must(err)
		h.wantStatus(children[0], api.TaskFailed)
		h.wantStatus(children[1], api.TaskQueued)
	})
}

func TestRepeatedHeartbeatTakesOneTurn(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *api.QueueConfig) { c.RateLimit = api.RateLimit{PerSecond: 0.001, Burst: 2, Steps: "*"} })
	h.agent("a", 1, "q")
	task := h.start(api.NewTask{})
	for i, name := range []string{"first", "first", "second", "third"} {
		wait := h.retryIn(task, api.NewStep{Name: name, StepTry: api.StepTry{Running: true}})
		if (wait > 0) != (name == "third") {
			t.Fatalf("heartbeat %d must wait for %d ms", i, wait)
		}
	}
}

// TestTurnsFollowPriorities lets many tasks ask for a turn each second, and then an urgent one.
func TestTurnsFollowPriorities(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *api.QueueConfig) { c.RateLimit = api.RateLimit{PerSecond: 1, Burst: 1, Steps: "model"} })
	h.agent("a", 100, "q")
	begin := api.NewStep{Name: "model", StepTry: api.StepTry{Running: true}}
	ask := func(n api.NewTask) (api.TaskID, int64) {
		task := h.start(n)
		wait := h.retryIn(task, begin)
		if wait > turnMillisMax {
			h.waitFor(task, "model")
		}
		return task.ID, wait
	}
	for i := range int64(20) {
		if _, wait := ask(api.NewTask{}); wait != min(1000*i, sentBackMillis) {
			t.Fatalf("task %d waits for %d ms", i, wait)
		}
	}
	urgent, _ := ask(api.NewTask{Priority: new(9)})
	h.pass(sentBackMillis)
	if _, wait := ask(api.NewTask{}); wait != sentBackMillis {
		t.Fatalf("a new task overtakes the others, and waits for %d ms", wait)
	}
	h.pass(20_000) // as in a pause
	leased := h.lease("a", 100)
	if len(leased) != 1 || leased[0].ID != urgent || h.retryIn(leased[0], begin) != 0 {
		t.Fatalf("got %+v", leased)
	}
}
