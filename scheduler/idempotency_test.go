package scheduler

import (
	"context"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// TestSubmitsItselfAgain completes a task that submits itself again under the same idempotency key.
// The queue has no window, so the new task is checked like any other.
func TestSubmitsItselfAgain(t *testing.T) {
	h := newHarness(t)
	h.queue("q", func(c *api.QueueConfig) { c.IdempotencyWindowSeconds = 0 })
	h.agent("a", 9, "q")
	put := func() {
		_, err := h.s.States().Put(background, "cursor", []byte("1"), api.StateWrite{})
		h.must(err)
	}
	put()
	n := api.NewTask{IdempotencyKey: "sync", StateRefs: []string{"cursor"}}
	h.accepted("q", n)
	h.now += 10
	l := h.lease("a", 1)[0]
	_, err := h.s.States().Delete(background, "cursor", nil)
	h.must(err)
	c := api.TaskCall{Kind: api.CallComplete, ID: l.ID, LeaseID: l.LeaseID,
		Effects: api.Effects{Tasks: map[string][]api.NewTask{"q": {n}}}}
	if out := h.call(c); api.CodeOf(out.Err) != api.CodeStateNotFound {
		t.Errorf("%+v, want a refusal", out)
	}
	h.wantStatus(l.ID, api.TaskRunning)
	put()
	out := h.call(c)
	h.must(out.Err)
	if len(out.Tasks) != 1 || out.Tasks[0] == l.ID {
		t.Fatalf("follow-up tasks %v of task %s", out.Tasks, l.ID)
	}
	h.wantStatus(out.Tasks[0], api.TaskQueued)
	other := h.replay()
	sameRows(t, h.rows(), other.rows())
	other.close()
	h.close()
}

// TestDependsOnItselfAgain is about a task that depends on the new task with the key of the
// completed one.
func TestDependsOnItselfAgain(t *testing.T) {
	h := newHarness(t)
	h.queue("q", func(c *api.QueueConfig) { c.IdempotencyWindowSeconds = 0 })
	h.agent("a", 9, "q")
	n := api.NewTask{IdempotencyKey: "sync", Ref: "again"}
	_, err := h.s.Tasks().Submit(background, "q", []api.NewTask{n})
	h.must(err)
	h.now += 10
	l := h.lease("a", 1)[0]
	out := h.call(api.TaskCall{Kind: api.CallComplete, ID: l.ID, LeaseID: l.LeaseID, Effects: api.Effects{
		Tasks: map[string][]api.NewTask{"q": {n, {DependsOnRefs: []string{"again"}}}}}})
	h.must(out.Err)
	h.wantStatus(out.Tasks[1], api.TaskBlocked)
	h.close()
}

// TestRefusedAfterCheck submits a task that no check has seen. Its refusal must not stop the log.
func TestRefusedAfterCheck(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", nil)
	b := h.store.NewBatch()
	defer b.Close()
	x := &tx{s: h.s.state, batch: b, index: h.index + 1, now: h.now}
	refused := commands.Submission{ID: api.TaskID{1}, New: api.NewTask{StateRefs: []string{"none"}}}
	out, refusal, err := x.submitChecked(&commands.Submit{Queue: "q", Tasks: []commands.Submission{refused}})
	if err != nil || api.CodeOf(refusal) != api.CodeStateNotFound || len(out) != 1 {
		t.Errorf("%v, %v, %v", out, refusal, err)
	}
}

// TestRepeatedWithAnotherTrace repeats a submission, which then has another trace.
func TestRepeatedWithAnotherTrace(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	n := api.NewTask{IdempotencyKey: "k", TraceParent: "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"}
	id := h.accepted("q", n)
	if got := h.task(id).TraceParent; got != n.TraceParent {
		t.Errorf("the task has the trace %q", got)
	}
	n.TraceParent = "00-4bf92f3577b34da6a3ce929d0e0e4736-1111111111111111-01"
	if out := h.submit("q", n); out.Err != nil || out.TaskID != id {
		t.Errorf("repeated: %+v", out)
	}
}

// TestRepeatedValues repeats submissions and a completion with other bytes for the same values.
func TestRepeatedValues(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	first, same, other := []byte(`{"a":1,"b":"é"}`), []byte(`{"b": "\u00e9", "a": 1.0}`), []byte(`{"a":2,"b":"é"}`)
	submit := func(key string, payload []byte) api.Submitted {
		return h.submit("q", api.NewTask{IdempotencyKey: key, Payload: payload, Metadata: payload})
	}
	submit("new", first)
	for _, out := range []api.Submitted{submit("new", first), submit("new", same)} {
		if !out.Deduplicated {
			t.Errorf("repeated: %+v", out)
		}
	}
	if out := submit("new", other); api.CodeOf(out.Err) != api.CodeKeyReused {
		t.Errorf("another task: %+v", out)
	}
	h.agent("a", 1, "q")
	l := h.lease("a", 1)[0]
	complete := func(result []byte) api.CallOutcome {
		return h.call(api.TaskCall{Kind: api.CallComplete, ID: l.ID, LeaseID: l.LeaseID, Result: result})
	}
	h.must(complete(first).Err)
	if again, changed := complete(same), complete(other); !again.Repeated || changed.Err == nil {
		t.Errorf("the same result: %+v; another one: %+v", again, changed)
	}
}

// TestRepeatedSubmissionNeedsNoChecks repeats a submission when a new one would be refused.
func TestRepeatedSubmissionNeedsNoChecks(t *testing.T) {
	for _, durability := range []api.Durability{api.DefaultQueueConfig().Durability, api.InMemory} {
		h := newDesk(t, func(c *api.QueueConfig) {
			c.Durability, c.Routing.Fallback, c.Routing.MinSimilarity = durability, "reject", 0.55
		})
		n := api.NewTask{Text: "please bug again", IdempotencyKey: "k"}
		id := h.accepted("desk", n)
		f := func(obstacle string) {
			t.Helper()
			for _, other := range []api.NewTask{{Text: n.Text, IdempotencyKey: "l"}, {Text: "bug again please", IdempotencyKey: "k"}} {
				if out, err := h.s.Tasks().Submit(background, "desk", []api.NewTask{other}); err == nil && out[0].Err == nil {
					t.Errorf("%s: another task is accepted", obstacle)
				}
			}
			if out := h.submit("desk", n); out.TaskID != id || !out.Deduplicated {
				t.Errorf("%s: the repetition gets %+v", obstacle, out)
			}
		}
		h.must(h.s.Agents().Remove(background, "bug"))
		h.finishTraining()
		f("no agent suits")
		h.embedWith(func(context.Context, []string, int, bool) ([][]float32, error) {
			return nil, api.Errorf(api.KindOverloaded, "busy")
		})
		f("the model fails")
		h.close()
	}
}

func TestOnlyTaskIsRefusedForItsKey(t *testing.T) {
	out := newHarness(t).submit("q", api.NewTask{IdempotencyKey: strings.Repeat("k", 256)})
	if api.KindOf(out.Err) != api.KindUnprocessable {
		t.Errorf("got %+v, want a refusal", out)
	}
}
