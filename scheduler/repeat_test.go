package scheduler

import (
	"testing"

	"github.com/vectord/vectord/api"
)

// ask lets an agent lease a task and ask a question.
func (h *harness) ask(agent string) {
	h.t.Helper()
	held := h.lease(agent, 1)[0]
	h.must(h.call(api.TaskCall{Kind: api.CallRequestInput, ID: held.ID, LeaseID: held.LeaseID, Request: []byte(`"?"`)}).Err)
}

func (h *harness) answer(id api.TaskID, attempt int) error {
	_, err := h.s.Tasks().GiveInput(background, id, api.Answer{Response: []byte(`"yes"`), Attempt: attempt})
	return err
}

// TestRepeatsAreBounded ends every attempt in a way that does not count, until the task fails.
func TestRepeatsAreBounded(t *testing.T) {
	f := func(durability api.Durability, kind api.TaskCallKind, wantRuns int, wantCode string) {
		t.Helper()
		h := newHarness(t)
		defer func() { h.close() }()
		h.queue("q", func(c *api.QueueConfig) { c.Durability = durability })
		h.agent("a", 1, "q")
		id := h.accepted("q", api.NewTask{MaxAttempts: 3})
		for range 2 { // a redrive resets the counts
			runs := 0
			for ; runs <= wantRuns && !h.task(id).Status.Terminal(); runs++ {
				held := h.lease("a", 1)[0]
				switch h.call(api.TaskCall{Kind: kind, ID: id, LeaseID: held.LeaseID, Request: []byte(`"?"`)}).Status {
				case api.TaskInputRequired:
					h.must(h.answer(id, held.Attempt))
				case api.TaskScheduled:
					h.pass(60_000)
				}
				if runs == 5 && durability != api.InMemory {
					h.reopen()
				}
			}
			if got := h.task(id); runs != wantRuns || got.Status != api.TaskFailed || got.Error.Code != wantCode {
				t.Fatalf("after %d runs the task is %s with %v, want %d runs and %s", runs, got.Status, got.Error, wantRuns, wantCode)
			}
			_, err := h.s.Tasks().RedriveAll(background, "q")
			h.must(err)
		}
	}
	for _, durability := range []api.Durability{api.DefaultQueueConfig().Durability, api.InMemory} {
		f(durability, api.CallRelease, api.MaxReleases+3, api.ErrorTooManyReleases)
		f(durability, api.CallRequestInput, api.MaxQuestions+1, api.ErrorTooManyQuestions)
	}
}

func TestAnswerToReplacedQuestion(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.agent("a", 1, "q")
	id := h.accepted("q", api.NewTask{})
	h.ask("a")
	h.must(h.answer(id, 1))
	h.ask("a")
	if err := h.answer(id, 1); api.CodeOf(err) != api.CodeQuestionReplaced {
		t.Errorf("the answer to the first question fits the second: %v", err)
	}
	h.wantStatus(id, api.TaskInputRequired)
	h.must(h.answer(id, 2))
}
