package scheduler

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// attemptsOf describes the attempts at a task: number, agent, start and end in seconds, and
// outcome.
func (h *harness) attemptsOf(id api.TaskID) (out []string) {
	h.t.Helper()
	for _, a := range h.task(id).Attempts {
		text := fmt.Sprintf("%d %s %d", a.Number, a.AgentID, (a.StartedAt-epoch)/1000)
		if a.EndedAt != 0 {
			text += fmt.Sprintf("-%d", (a.EndedAt-epoch)/1000)
		}
		text += " " + string(a.Outcome)
		if a.Error != nil {
			text += " " + a.Error.Code
		}
		out = append(out, text)
	}
	return out
}

// TestAttempts checks that a task lists its attempts, also after a restart and for tasks that are
// kept in memory alone.
func TestAttempts(t *testing.T) {
	for _, durability := range []api.Durability{api.Replicated, api.InMemory} {
		t.Run(string(durability), func(t *testing.T) {
			h := newHarness(t)
			defer func() { h.close() }()
			h.queue("q", func(c *api.QueueConfig) {
				c.Durability, c.MaxAttempts, c.Backoff = durability, 2, api.Backoff{Factor: 1}
			})
			h.agent("a", 1, "q")
			id := h.accepted("q", api.NewTask{})
			want := []string(nil)
			check := func(latest string) {
				t.Helper()
				if got := h.attemptsOf(id); !slices.Equal(got, append(slices.Clip(want), latest)) && (latest != "" || !slices.Equal(got, want)) {
					t.Errorf("attempts %q, want %q and %q", got, want, latest)
				}
			}
			// attempt lets the agent hold the task for a second, and then makes the call.
			attempt := func(call api.TaskCall, running, ended string) {
				t.Helper()
				h.pass(1000)
				held := h.lease("a", 1)
				if len(held) != 1 {
					t.Fatalf("leased %d tasks", len(held))
				}
				check(running)
				h.pass(1000)
				call.ID, call.LeaseID = held[0].ID, held[0].LeaseID
				h.must(h.call(call).Err)
				if durability == api.Replicated {
					h.reopen()
				}
				want = append(want, ended)
				check("")
			}
			check("")
			attempt(api.TaskCall{Kind: api.CallRelease}, "1 a 1 running", "1 a 1-2 released")
			attempt(api.TaskCall{Kind: api.CallRequestInput, Request: json.RawMessage(`"?"`)}, "2 a 3 running", "2 a 3-4 input_required")
			_, err := h.s.Tasks().GiveInput(background, id, api.Answer{Response: []byte(`"!"`)})
			h.must(err)
			failure := api.TaskCall{Kind: api.CallFail, Error: api.TaskError{Code: "no", Message: strings.Repeat("é", 500)}}
			attempt(failure, "3 a 5 running", "3 a 5-6 failed no")
			if message := h.task(id).Attempts[2].Error.Message; len(message) > commands.AttemptErrorBytes+len("…") {
				t.Errorf("a message of %d bytes is kept", len(message))
			}
			attempt(failure, "4 a 7 running", "4 a 7-8 failed no")
			h.wantStatus(id, api.TaskFailed)
			h.pass(1000)
			if n, err := h.s.Tasks().RedriveAll(background, "q"); n != 1 || err != nil {
				t.Fatalf("redriven %d, %v", n, err)
			}
			check("")
			attempt(failure, "5 a 10 running", "5 a 10-11 failed no")
			_, err = h.s.Tasks().Cancel(background, id) // while it waits, so no attempt ends with it
			h.must(err)
			check("")
			if durability == api.Replicated {
				other := h.replay()
				defer other.close()
				sameRows(t, h.rows(), other.rows())
			}
		})
	}
}

// TestResumedAttempts checks after which ends of an attempt the next lease lists it.
func TestResumedAttempts(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *api.QueueConfig) { c.Backoff = api.Backoff{Factor: 1} })
	h.agent("a", 1, "q")
	id := h.accepted("q", api.NewTask{})
	held := h.lease("a", 1)[0]
	f := func(call api.TaskCall, want int) {
		t.Helper()
		call.ID, call.LeaseID = id, held.LeaseID
		h.must(h.call(call).Err)
		h.pass(1000)
		if held = h.lease("a", 1)[0]; len(held.Attempts) != want {
			t.Errorf("the lease lists %+v, want %d attempts", held.Attempts, want)
		}
	}
	f(api.TaskCall{Kind: api.CallFail, Error: api.TaskError{Code: api.ErrorWorkerCrashed}}, 1)
	f(api.TaskCall{Kind: api.CallFail, Error: api.TaskError{Code: "no"}}, 0)
	f(api.TaskCall{Kind: api.CallRelease}, 0)
	h.must(h.call(api.TaskCall{Kind: api.CallHeartbeat, ID: id, LeaseID: held.LeaseID, Steps: []api.NewStep{{Name: "s"}}}).Err)
	f(api.TaskCall{Kind: api.CallFail, Error: api.TaskError{Code: "no"}}, 1)
	f(api.TaskCall{Kind: api.CallRelease}, 1)
	f(api.TaskCall{Kind: api.CallRelease, DelayMS: 1}, 0)
}

// TestRemedy checks the message of the error that uses up a task's attempts.
func TestRemedy(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *api.QueueConfig) { c.Backoff = api.Backoff{Factor: 1} })
	h.agent("a", 1, "q")
	f := func(attempts int, code, message, added string) {
		t.Helper()
		id := h.accepted("q", api.NewTask{MaxAttempts: attempts})
		for range attempts {
			h.pass(1000)
			h.must(h.call(api.TaskCall{Kind: api.CallFail, ID: id, LeaseID: h.lease("a", 1)[0].LeaseID,
				Error: api.TaskError{Code: code, Message: message}}).Err)
		}
		if got := h.task(id).Error.Message; got != message+added {
			t.Errorf("got %q, want %q", got, message+added)
		}
	}
	const remedy = ", the limit of max_attempts. Redrive the task to continue it"
	f(5, api.ErrorWorkerCrashed, "killed", "; gave up after 5 failed attempts in a row"+remedy)
	f(1, api.ErrorTimeout, "slow", "; gave up after 1 failed attempt"+remedy)
	f(1, "process_died", "signal 9", "; gave up after 1 failed attempt"+remedy)
	f(1, api.ErrorWorkerCrashed, strings.Repeat("x", api.MaxErrorBytes), "")
	f(2, "ValueError", "no such city", "")
}

// TestManyAttempts checks that only the latest attempts are kept.
func TestManyAttempts(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", nil)
	h.agent("a", 1, "q")
	id := h.accepted("q", api.NewTask{})
	for range 2 * api.MaxAttemptsShown {
		h.ask("a")
		h.must(h.answer(id, 0))
	}
	h.complete(h.lease("a", 1)[0])
	got := h.task(id).Attempts
	if n := len(got); n != api.MaxAttemptsShown || got[n-1].Number != 2*api.MaxAttemptsShown+1 ||
		got[n-1].Outcome != api.AttemptCompleted || got[0].Number != got[n-1].Number-n+1 {
		t.Errorf("%d attempts, from %+v to %+v", n, got[0], got[n-1])
	}
}

// TestDecisionsHaveTimes checks that stored decisions say when they were made.
func TestDecisionsHaveTimes(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.must(h.s.Agents().Register(background, "a", api.AgentConfig{Queues: []string{"q"}, Capabilities: []string{"x"}}))
	id := h.accepted("q", api.NewTask{Tags: []string{"x"}})
	h.pass(5)
	h.lease("a", 1)
	decisions, err := h.s.Tasks().Decisions(background, id)
	h.must(err)
	if len(decisions) != 1 || decisions[0].At != epoch+5 {
		t.Errorf("%+v", decisions)
	}
	now, err := h.s.Router().Route(background, api.RouteRequest{Queue: "q", Tags: []string{"x"}})
	h.must(err)
	if now.At != 0 {
		t.Errorf("a decision that nobody has made: %+v", now)
	}
}

// TestHandBacksFailNoTask hands a task back more often than it may be released.
func TestHandBacksFailNoTask(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *api.QueueConfig) { c.MaxAttempts, c.Routing.MaxHandBacks = 1, api.MaxHandBacks })
	id := h.accepted("q", api.NewTask{})

	for i := range 2 * api.MaxReleases {
		agent := fmt.Sprint("a", i)
		h.agent(agent, 1, "q")
		h.must(h.under(h.lease(agent, 1)[0], api.TaskCall{Kind: api.CallRelease, NotForMe: true}).Err)
	}

	h.agent("last", 1, "q")
	h.must(h.under(h.lease("last", 1)[0], api.TaskCall{Kind: api.CallRelease}).Err)
	h.reopen()
	h.wantStatus(id, api.TaskQueued)
}
