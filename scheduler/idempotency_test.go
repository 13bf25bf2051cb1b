package scheduler

import (
	"testing"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/format"
)

// TestSubmitsItselfAgain completes a task that submits itself again under the same idempotency key.
// The key is free once the task has ended, so the new task is checked like any other.
func TestSubmitsItselfAgain(t *testing.T) {
	for rules := range uint64(newestRules + 1) {
		h := newOldHarness(t)
		h.command(format.EncodeJSON(format.CommandSetRules, format.SetRules{Version: rules}))
		h.queue("q", func(c *vectord.QueueConfig) { c.IdempotencyWindowSeconds = 0 })
		h.agent("a", 9, "q")
		put := func() {
			_, err := h.s.PutState(background, "cursor", []byte("1"), vectord.StateWrite{})
			h.must(err)
		}
		put()
		n := vectord.NewTask{IdempotencyKey: "sync", StateRefs: []string{"cursor"}}
		h.accepted("q", n)
		h.now += 10
		l := h.lease("a", 1)[0]
		_, err := h.s.DeleteState(background, "cursor", nil)
		h.must(err)
		c := vectord.TaskCall{Kind: vectord.CallComplete, ID: l.ID, LeaseID: l.LeaseID,
			Effects: vectord.Effects{Tasks: map[string][]vectord.NewTask{"q": {n}}}}
		if out := h.call(c); vectord.CodeOf(out.Err) != vectord.CodeStateNotFound {
			t.Errorf("rules %d: %+v, want a refusal", rules, out)
		}
		h.wantStatus(l.ID, vectord.TaskRunning)
		put()
		out := h.call(c)
		h.must(out.Err)
		if len(out.Tasks) != 1 || out.Tasks[0] == l.ID {
			t.Fatalf("rules %d: follow-up tasks %v of task %s", rules, out.Tasks, l.ID)
		}
		h.wantStatus(out.Tasks[0], vectord.TaskQueued)
		other := h.replay()
		sameRows(t, h.rows(), other.rows())
		other.close()
		h.close()
	}
}

// TestDependsOnItselfAgain is about a task that depends on the new task with the key of the
// completed one.
func TestDependsOnItselfAgain(t *testing.T) {
	for rules, want := range map[uint64]vectord.TaskStatus{2: vectord.TaskQueued, 3: vectord.TaskBlocked} {
		h := newOldHarness(t)
		h.command(format.EncodeJSON(format.CommandSetRules, format.SetRules{Version: rules}))
		h.queue("q", func(c *vectord.QueueConfig) { c.IdempotencyWindowSeconds = 0 })
		h.agent("a", 9, "q")
		n := vectord.NewTask{IdempotencyKey: "sync", Ref: "again"}
		_, err := h.s.Submit(background, "q", []vectord.NewTask{n})
		h.must(err)
		h.now += 10
		l := h.lease("a", 1)[0]
		out := h.call(vectord.TaskCall{Kind: vectord.CallComplete, ID: l.ID, LeaseID: l.LeaseID, Effects: vectord.Effects{
			Tasks: map[string][]vectord.NewTask{"q": {n, {DependsOnRefs: []string{"again"}}}}}})
		h.must(out.Err)
		h.wantStatus(out.Tasks[1], want)
		h.close()
	}
}

// TestRefusedAfterCheck submits a task that no check has seen. Its refusal must not stop the log.
func TestRefusedAfterCheck(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", nil)
	b := h.store.NewBatch()
	defer b.Close()
	x := &tx{s: h.s, batch: b, index: h.index + 1, now: h.now}
	refused := format.Submission{ID: vectord.TaskID{1}, New: vectord.NewTask{StateRefs: []string{"none"}}}
	out, refusal, err := x.submitChecked(&format.Submit{Queue: "q", Tasks: []format.Submission{refused}})
	if err != nil || vectord.CodeOf(refusal) != vectord.CodeStateNotFound || len(out) != 1 {
		t.Errorf("%v, %v, %v", out, refusal, err)
	}
}

// TestRepeatedWithAnotherTrace repeats a submission, which then has another trace.
func TestRepeatedWithAnotherTrace(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	n := vectord.NewTask{IdempotencyKey: "k", TraceParent: "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"}
	id := h.accepted("q", n)
	if got := h.task(id).TraceParent; got != n.TraceParent {
		t.Errorf("the task has the trace %q", got)
	}
	n.TraceParent = "00-4bf92f3577b34da6a3ce929d0e0e4736-1111111111111111-01"
	if out := h.submit("q", n); out.Err != nil || out.TaskID != id {
		t.Errorf("repeated: %+v", out)
	}
}

// TestRepeatedValues repeats submissions and a completion with other bytes for the same values. One
// of the tasks was first submitted under rules that compared bytes.
func TestRepeatedValues(t *testing.T) {
	h := newOldHarness(t)
	defer h.close()
	h.command(format.EncodeJSON(format.CommandSetRules, format.SetRules{Version: valueRules - 1}))
	first, same, other := []byte(`{"a":1,"b":"é"}`), []byte(`{"b": "\u00e9", "a": 1.0}`), []byte(`{"a":2,"b":"é"}`)
	submit := func(key string, payload []byte) vectord.Submitted {
		return h.submit("q", vectord.NewTask{IdempotencyKey: key, Payload: payload, Metadata: payload})
	}
	submit("old", first)
	h.command(format.EncodeJSON(format.CommandSetRules, format.SetRules{Version: newestRules}))
	submit("new", first)
	for _, out := range []vectord.Submitted{submit("old", first), submit("new", same)} {
		if !out.Deduplicated {
			t.Errorf("repeated: %+v", out)
		}
	}
	if out := submit("new", other); vectord.CodeOf(out.Err) != vectord.CodeKeyReused {
		t.Errorf("another task: %+v", out)
	}
	h.agent("a", 1, "q")
	l := h.lease("a", 1)[0]
	complete := func(result []byte) vectord.CallOutcome {
		return h.call(vectord.TaskCall{Kind: vectord.CallComplete, ID: l.ID, LeaseID: l.LeaseID, Result: result})
	}
	h.must(complete(first).Err)
	if again, changed := complete(same), complete(other); !again.Repeated || changed.Err == nil {
		t.Errorf("the same result: %+v; another one: %+v", again, changed)
	}
}
