package scheduler

import (
	"testing"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/format"
)

// ask lets an agent lease a task and ask a question.
func (h *harness) ask(agent string) {
	h.t.Helper()
	held := h.lease(agent, 1)[0]
	h.must(h.call(vectord.TaskCall{Kind: vectord.CallRequestInput, ID: held.ID, LeaseID: held.LeaseID, Request: []byte(`"?"`)}).Err)
}

func (h *harness) answer(id vectord.TaskID, attempt int) error {
	_, err := h.s.GiveInput(background, id, attempt, []byte(`"yes"`))
	return err
}

// TestRepeatsAreBounded ends every attempt in a way that does not count, until the task fails.
func TestRepeatsAreBounded(t *testing.T) {
	f := func(durability vectord.Durability, kind vectord.TaskCallKind, wantRuns int, wantCode string) {
		t.Helper()
		h := newHarness(t)
		defer func() { h.close() }()
		h.queue("q", func(c *vectord.QueueConfig) { c.Durability = durability })
		h.agent("a", 1, "q")
		id := h.accepted("q", vectord.NewTask{MaxAttempts: 3})
		for range 2 { // a redrive resets the counts
			runs := 0
			for ; runs <= wantRuns && !h.task(id).Status.Terminal(); runs++ {
				held := h.lease("a", 1)[0]
				switch h.call(vectord.TaskCall{Kind: kind, ID: id, LeaseID: held.LeaseID, Request: []byte(`"?"`)}).Status {
				case vectord.TaskInputRequired:
					h.must(h.answer(id, held.Attempt))
				case vectord.TaskScheduled:
					h.pass(60_000)
				}
				if runs == 5 && durability != vectord.InMemory {
					h.reopen()
				}
			}
			if got := h.task(id); runs != wantRuns || got.Status != vectord.TaskFailed || got.Error.Code != wantCode {
				t.Fatalf("after %d runs the task is %s with %v, want %d runs and %s", runs, got.Status, got.Error, wantRuns, wantCode)
			}
			_, err := h.s.Redrive(background, "q", nil)
			h.must(err)
		}
	}
	for _, durability := range []vectord.Durability{vectord.DefaultQueueConfig().Durability, vectord.InMemory} {
		f(durability, vectord.CallRelease, vectord.MaxReleases+3, vectord.ErrorTooManyReleases)
		f(durability, vectord.CallRequestInput, vectord.MaxQuestions+1, vectord.ErrorTooManyQuestions)
	}
}

func TestAnswerToReplacedQuestion(t *testing.T) {
	for _, rules := range []uint64{repeatRules - 1, newestRules} {
		h := newOldHarness(t)
		h.command(format.EncodeJSON(format.CommandSetRules, format.SetRules{Version: rules}))
		h.agent("a", 1, "q")
		id := h.accepted("q", vectord.NewTask{})
		h.ask("a")
		h.must(h.answer(id, 1))
		h.ask("a")
		if err := h.answer(id, 1); vectord.CodeOf(err) != vectord.CodeQuestionReplaced {
			t.Errorf("rules %d: the answer to the first question fits the second: %v", rules, err)
		}
		h.wantStatus(id, vectord.TaskInputRequired)
		h.must(h.answer(id, 2))
		h.close()
	}
}
