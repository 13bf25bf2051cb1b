package scheduler

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

func delegating(name, text string) api.NewStep {
	return api.NewStep{Name: name, Task: &api.NewTask{Text: text}, Delegate: true}
}

// newSpecialists returns a harness whose agent "a" has a function for each of some topics.
func newSpecialists(t *testing.T, topics ...string) *harness {
	h := newHarness(t)
	t.Cleanup(h.close)
	h.embedWith(embedWords)
	h.offer("a", topics...)
	return h
}

func (h *harness) wantError(id api.TaskID, code, part string) {
	h.t.Helper()
	task := h.task(id)
	if task.Status != api.TaskFailed || task.Error.Code != code || !strings.Contains(task.Error.Message, part) {
		h.t.Fatalf("the task is %s with the error %v, want %s with %q", task.Status, task.Error, code, part)
	}
}

func TestDelegatedTaskFindsItsFunction(t *testing.T) {
	h := newSpecialists(t, "bill", "trip")
	deadline := h.s.Now() + 60_000
	parent := h.start(api.NewTask{Type: "undescribed", FairnessKey: "acme", Deadline: deadline})
	h.record(parent, delegating("job", "about the trip"))
	h.waitFor(parent, "job")
	h.reopen()

	child := h.next()
	if child.Function != "trip" || child.FairnessKey != "acme" || child.Deadline != deadline {
		t.Errorf("got the function %q, the tenant %q and the deadline %s", child.Function, child.FairnessKey, child.Deadline)
	}
	if want := []api.Delegator{{Queue: "q", Function: "undescribed"}}; !slices.Equal(child.Delegators, want) {
		t.Errorf("got the delegators %v, want %v", child.Delegators, want)
	}
}

func TestJobThatFitsNobodyFailsAtOnce(t *testing.T) {
	for _, fallback := range []string{"wait", "reject", "agent:absent"} {
		h := newSpecialists(t, "bill", "trip")
		h.queue("q", func(c *api.QueueConfig) { c.Routing.Fallback, c.Routing.MinSimilarity = fallback, 0.8 })
		parent := h.start(api.NewTask{Type: "undescribed"})

		elsewhere := delegating("elsewhere", "about the trip")
		elsewhere.Task.OtherQueue = "misspelt"
		children := h.record(parent, delegating("job", "sonnet"), elsewhere)
		h.wantError(children[0], api.ErrorNoEligibleAgent, "functions for: bill, trip")
		h.wantError(children[1], api.ErrorNoEligibleAgent, "no agents")

		h.waitFor(parent, "job")
		h.wantStatus(parent.ID, api.TaskQueued)
		sameRows(t, h.replay().rows(), h.rows())
	}
}

func TestDelegatedTaskWaitsForTakers(t *testing.T) {
	h := newSpecialists(t, "bill")
	h.queue("q", func(c *api.QueueConfig) { c.Routing.MinSimilarity = 0.8 })
	h.offer("crashed", "trip")
	h.pass(10 * 60_000)
	h.offer("a", "bill")
	parent := h.start(api.NewTask{Type: "undescribed"})
	h.wantStatus(h.record(parent, delegating("offline", "about the trip"))[0], api.TaskQueued)

	h.agent("person", 1, "desk")
	h.queue("q", func(c *api.QueueConfig) { c.Routing.Fallback, c.Routing.MinSimilarity = "agent:person", 0.8 })
	h.wantStatus(h.record(parent, delegating("fallback", "sonnet"))[0], api.TaskQueued)
}

// TestCirclesEnd lets each function delegate its own job again, also through a child that it calls.
func TestCirclesEnd(t *testing.T) {
	f := func(topics []string, code string, wantFunctions int) {
		t.Helper()
		h := newSpecialists(t, topics...)
		h.queue("q", func(c *api.QueueConfig) { c.Routing.MinSimilarity = 0 })

		task := h.start(api.NewTask{Type: "undescribed"})
		var functions []string
		for {
			id := h.record(task, delegating("job", "about the bill"))[0]
			if h.task(id).Status.Terminal() {
				h.wantError(id, code, "")
				break
			}

			task = h.next()
			if slices.Contains(functions, task.Function) {
				t.Fatalf("%s got the job again after %v", task.Function, functions)
			}
			functions = append(functions, task.Function)

			if len(functions) == 1 {
				h.record(task, child("undescribed"))
				task = h.next()
			}
		}
		if len(functions) != wantFunctions {
			t.Errorf("the job has reached %v, want %d functions", functions, wantFunctions)
		}
	}

	f(topics[:3], api.ErrorNoEligibleAgent, 3)
	f(append(slices.Clone(topics), "tax", "key"), api.ErrorDelegatedTooOften, api.MaxDelegators-1)
}

func TestLastHandBackFailsDelegatedTask(t *testing.T) {
	h := newSpecialists(t, "bill", "trip")
	h.queue("q", func(c *api.QueueConfig) { c.Routing.MinSimilarity = 0 })
	parent := h.start(api.NewTask{Type: "undescribed"})
	id := h.record(parent, delegating("job", "about the bill"))[0]
	h.waitFor(parent, "job")

	for _, want := range []string{"bill", "trip"} {
		child := h.next()
		if child.Function != want {
			t.Fatalf("got the function %q, want %q", child.Function, want)
		}
		h.must(h.under(child, api.TaskCall{Kind: api.CallRelease, NotForMe: true}).Err)
	}

	h.wantError(id, api.ErrorNoEligibleAgent, "handed it back")
	h.wantStatus(parent.ID, api.TaskQueued)
	sameRows(t, h.replay().rows(), h.rows())
}

func TestHandBackTakesWordsBack(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		h.embedWith(embedWords)
		h.offer("a", "bill")
		parent := h.start(api.NewTask{Type: "undescribed"})
		h.record(parent, delegating("job", "about the bill"))

		child := h.next()
		h.must(h.write(child, 0, api.Output{Chunk: []byte("1")}, api.Output{Step: "s", Chunk: []byte("2")}))
		h.must(h.under(child, api.TaskCall{Kind: api.CallRelease, NotForMe: true}).Err)

		want := []string{"1 chunk 1", "2 chunk s2", "3 attempt ", "4 attempt s", "4 end "}
		if got, err := h.streamOf(child.ID, 0); !slices.Equal(got, want) || err != nil {
			t.Errorf("got %q, want %q: %v", got, want, err)
		}
	})
}

// TestDelegationKeepsTags has two tenants with agents of their own.
func TestDelegationKeepsTags(t *testing.T) {
	h := newSpecialists(t)
	for agent, function := range map[string]string{"a": "desk", "globex": "bill"} {
		h.must(h.s.Agents().Register(background, agent, api.AgentConfig{Queues: []string{"q"}, Capacity: 9,
			Capabilities: []string{agent}, Functions: []api.Function{{Name: function, Examples: []string{"my bill"}}}}))
	}
	parent := h.start(api.NewTask{Type: "desk", Tags: []string{"a"}})

	id := h.record(parent, delegating("job", "my bill"))[0]
	h.wantError(id, api.ErrorNoEligibleAgent, "nobody fits")
	if message := h.task(id).Error.Message; strings.Contains(message, "bill") {
		t.Errorf("the error names another tenant's function: %s", message)
	}
}

func TestDetailsOfAnswers(t *testing.T) {
	h := newSpecialists(t)
	task := h.start(api.NewTask{})
	question := asking("pay", "approve", "deny")
	question.Details = api.Details{"approve": {"arguments": api.DetailObject}, "deny": {"message": api.DetailString}}
	h.record(task, question, asking("plain", "approve", "deny"))
	h.waitFor(task, "pay", "plain")
	h.reopen()

	f := func(name, response, want string) {
		t.Helper()
		_, err := h.s.Tasks().GiveInput(background, task.ID, api.Answer{Name: name, Response: []byte(response)})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", response, err, want)
		}
	}
	f("plain", `{"type":"deny"}`, "none of the choices")
	f("pay", `{"message":"no"}`, "response.type")
	f("pay", `{"type":"edit"}`, "response.type")
	f("pay", `{"type":"deny","arguments":{}}`, "has no field")
	f("pay", `{"type":"approve","arguments":[]}`, "expected a JSON object")
	f("pay", `{"type":"deny","message":null}`, "expected a JSON string")
	f("pay", `{"type": "deny", "message": "too dear"}`, "<nil>")
}

func TestRetraction(t *testing.T) {
	withEachDurability(t, func(t *testing.T, h *harness, _ bool) {
		chunk := func(step, text string) api.Output { return api.Output{Step: step, Chunk: []byte(text), Source: "desk"} }
		retraction := api.Output{Step: "s", Type: api.StreamAttempt}
		call := api.Output{Step: "t", Type: api.StreamToolCall, Chunk: []byte("4")}

		task := h.start(api.NewTask{})
		h.must(h.write(task, 0, chunk("s", "1"), chunk("t", "2"), retraction, retraction, chunk("s", "3"), call))
		h.complete(task)

		want := []string{"2 chunk t2", "3 attempt s", "4 chunk s3", "5 tool_call t4", "5 end "}
		if got, err := h.streamOf(task.ID, 0); !slices.Equal(got, want) || err != nil {
			t.Errorf("got %q, want %q: %v", got, want, err)
		}

		var chunks string
		h.must(h.s.Tasks().RunStream(background, task.ID, 0, func(e api.StreamEvent) error {
			chunks += e.Source + string(e.Chunk)
			return nil
		}))
		if chunks != "desk2desk34" {
			t.Errorf("the stream of the run has %q, want desk2desk34", chunks)
		}
	})
}

// TestTakerLeaves stops a specialist cleanly. Its jobs wait only while it may be restarting.
func TestTakerLeaves(t *testing.T) {
	for _, returns := range []bool{true, false} {
		h := newSpecialists(t, "bill")
		h.queue("q", func(c *api.QueueConfig) { c.Routing.MinSimilarity = 0.8 })
		h.offer("old", "trip")
		parent := h.start(api.NewTask{Type: "undescribed"})
		jobs := h.record(parent, delegating("before", "about the trip"))

		h.must(h.s.Agents().Remove(background, "old"))
		jobs = append(jobs, h.record(parent, delegating("after", "about the trip"))...)
		h.wantError(h.record(parent, delegating("unfit", "sonnet"))[0], api.ErrorNoEligibleAgent, "nobody fits")
		h.waitFor(parent, "before", "after")

		h.pass(restartGrace.Milliseconds() - 1_000)
		h.failUntaken()
		h.wantStatus(jobs[0], api.TaskQueued)
		if returns {
			h.offer("new", "trip")
		}

		h.pass(2_000)
		h.failUntaken()
		for _, job := range jobs {
			if returns {
				h.wantStatus(job, api.TaskQueued)
			} else {
				h.wantError(job, api.ErrorNoEligibleAgent, "functions for: bill")
			}
		}
		sameRows(t, h.replay().rows(), h.rows())
	}
}

// TestTakerLeavesLate changes the agents after a job was screened again, and under another leader.
func TestTakerLeavesLate(t *testing.T) {
	h := newSpecialists(t, "bill")
	h.queue("q", func(c *api.QueueConfig) { c.Routing.MinSimilarity = 0.8 })
	h.offer("b", "trip")
	parent := h.start(api.NewTask{Type: "undescribed"})
	job := h.record(parent, delegating("job", "about the trip"))[0]
	h.waitFor(parent, "job")

	h.reopen()
	h.embedWith(embedWords)
	h.pass(restartGrace.Milliseconds())
	h.failUntaken()
	h.wantStatus(job, api.TaskQueued)

	h.offer("b", "bill")
	h.failUntaken()
	h.wantError(job, api.ErrorNoEligibleAgent, "nobody fits")
	h.wantStatus(parent.ID, api.TaskQueued)
}

func (h *harness) failUntaken() {
	h.t.Helper()
	h.must(h.s.leads.Load().dispatcher.failUntaken(background, h.s.propose))
}
