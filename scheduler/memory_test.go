package scheduler

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

func inMemory(c *api.QueueConfig) { c.Durability = api.InMemory }

// TestDeletedMeanwhile checks that a submission is refused if its queue is deleted before the
// submission reaches the log. This once crashed the server.
func TestDeletedMeanwhile(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", nil)
	c, _, err := h.s.prepare(background, "q", []api.NewTask{{}})
	h.must(err)
	h.must(h.s.Queues().Delete(background, "q", false))
	command := c.Append([]byte{byte(commands.CommandSubmit)})
	if r, _ := h.Propose(background, command); api.CodeOf(r.Err) != api.CodeQueueNotFound {
		t.Errorf("a task for a queue that was deleted: %v", r.Err)
	}
	h.queue("q", inMemory)
	if r, _ := h.Propose(background, command); api.KindOf(r.Err) != api.KindConflict {
		t.Errorf("a task for a queue that is in memory only by now: %v", r.Err)
	}

	// The same must hold for a follow-up task.
	h.agent("a", 1, "other")
	id := h.accepted("other", api.NewTask{})
	held := h.lease("a", 1)[0]
	complete := commands.Call{TaskCall: api.TaskCall{Kind: api.CallComplete, ID: id, LeaseID: held.LeaseID},
		Submits: []commands.Submit{{Queue: "gone", Tasks: c.Tasks}}}
	outcomes := h.command(commands.AppendCalls(nil, []commands.Call{complete})).([]api.CallOutcome)
	if api.CodeOf(outcomes[0].Err) != api.CodeQueueNotFound {
		t.Errorf("a follow-up task for a queue that is not there: %+v", outcomes[0])
	}
	h.wantStatus(id, api.TaskRunning)
}

// TestDurableOfMemory completes a task that exists only in memory, with follow-up tasks for durable
// queues. This must be refused, because the completion is in no log, so the new tasks would not be
// durable.
func TestDurableOfMemory(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("m", inMemory)
	h.queue("q", nil)
	h.agent("a", 1, "m", "q", "new")
	id := h.accepted("m", api.NewTask{})
	held := h.lease("a", 1)[0]
	for _, queue := range []string{"q", "new"} {
		out := h.call(api.TaskCall{Kind: api.CallComplete, ID: id, LeaseID: held.LeaseID,
			Effects: api.Effects{Tasks: map[string][]api.NewTask{queue: {{}}}}})
		if api.KindOf(out.Err) != api.KindInvalid {
			t.Errorf("follow-up task for queue %s: %+v", queue, out)
		}
	}
	out := h.call(api.TaskCall{Kind: api.CallComplete, ID: id, LeaseID: held.LeaseID,
		Result: json.RawMessage(`1`), Effects: api.Effects{Tasks: map[string][]api.NewTask{"m": {{}}}}})
	if out.Err != nil || len(out.Tasks) != 1 {
		t.Errorf("follow-up task that is in memory too: %+v", out)
	}
	h.reopen()
	if tasks := h.lease("a", 1); len(tasks) != 0 {
		t.Errorf("after a restart: %+v", tasks)
	}
}

// TestMemoryOfDurable makes an in-memory task depend on a durable one. The in-memory task must
// never be written to the store.
func TestMemoryOfDurable(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("m", inMemory)
	h.agent("a", 1, "q")
	parent := h.accepted("q", api.NewTask{})
	child := h.accepted("m", api.NewTask{DependsOn: []api.TaskID{parent}, Deadline: epoch + 1_000_000})
	h.wantStatus(child, api.TaskBlocked)
	h.complete(h.lease("a", 1)[0])
	h.wantStatus(child, api.TaskQueued)
	if h.s.state.timers.tasks.Len() != 0 || h.s.state.volatile.timers.tasks.Len() != 1 {
		t.Errorf("%d timers of durable tasks, %d of others", h.s.state.timers.tasks.Len(), h.s.state.volatile.timers.tasks.Len())
	}
	h.reopen()
	if _, err := h.s.Tasks().Get(background, child); api.CodeOf(err) != api.CodeTaskNotFound {
		t.Errorf("after a restart: %v", err)
	}
}

// TestDeleteMemoryQueue deletes a queue with in-memory tasks, whose timers are separate from those
// of durable tasks.
func TestDeleteMemoryQueue(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("m", inMemory)
	h.agent("a", 1, "m")
	first, second := h.accepted("m", api.NewTask{}), h.accepted("m", api.NewTask{Deadline: epoch + 1_000_000})
	h.lease("a", 1)
	if err := h.s.Queues().Delete(background, "m", false); api.CodeOf(err) != api.CodeQueueNotEmpty {
		t.Errorf("a queue with tasks: %v", err)
	}
	h.must(h.s.Queues().Delete(background, "m", true))
	h.wantStatus(first, api.TaskFailed)
	h.wantStatus(second, api.TaskFailed)
	for key := range h.rows() {
		if key[0] == commands.TableHeader {
			t.Errorf("row %q of a task that is in memory only", key)
		}
	}
	h.reopen()
}

// TestMemoryLeavesNoTrace checks that in-memory tasks have no influence on what is applied from the
// log. Otherwise replicas would differ.
func TestMemoryLeavesNoTrace(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("m", inMemory)
	h.queue("q", nil)
	h.agent("a", 2, "m", "q")
	h.now += 5_000 // ahead of the last log entry
	volatile := h.accepted("m", api.NewTask{Vector: []float32{1, 0}, AgentID: "a"})
	h.now -= 5_000 // the next leader's clock may be behind
	durable := h.accepted("q", api.NewTask{})
	if task := h.task(durable); task.CreatedAt != epoch {
		t.Errorf("created at %d, its entry is of %d", task.CreatedAt, epoch)
	}
	if tasks := h.lease("a", 2); len(tasks) != 2 {
		t.Fatalf("leased %d tasks", len(tasks))
	}
	// The agent's capacity is used up by an in-memory task, so it gets no more tasks. A grant that
	// is already in the log must be applied all the same.
	h.agent("b", 1, "q")
	h.s.state.Lock()
	h.s.state.agents["b"].hold(h.s.state.tasks[volatile])
	h.s.state.Unlock()
	id := h.accepted("q", api.NewTask{})
	grant := commands.Grant{Agent: "b", Leases: []commands.Granted{{ID: id, LeaseSeconds: 1}}}
	if leased := h.command(grant.Append(nil)).([]api.Task); len(leased) != 1 {
		t.Errorf("a grant from the log leased %d tasks, want 1", len(leased))
	}
	// A durable task cannot depend on an in-memory one.
	h.must(h.call(api.TaskCall{Kind: api.CallComplete, ID: volatile, LeaseID: h.task(volatile).LeaseID}).Err)
	if out := h.submit("q", api.NewTask{DependsOn: []api.TaskID{volatile}}); out.Err == nil {
		t.Errorf("a durable task depends on one in memory: %+v", out)
	}
	config := api.DefaultQueueConfig()
	config.Durability, config.MaxDepth = api.InMemory, 7
	h.must(h.s.Queues().Put(background, "m", config))
	other := h.replay()
	defer other.close()
	sameRows(t, h.rows(), other.rows())
}

// TestStateOfMemory lets a state expire to which an in-memory task refers. Replicas that do not
// know this task must agree on whether the state exists.
func TestStateOfMemory(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("m", inMemory)
	write := func(key string, w api.StateWrite) error {
		_, err := h.s.States().Put(background, key, []byte("v"), w)
		return err
	}
	for _, key := range []string{"written", "purged"} {
		h.must(write(key, api.StateWrite{TTLSeconds: 1}))
	}
	h.accepted("m", api.NewTask{StateRefs: []string{"written", "purged"}})
	h.pass(1_000)
	absent := uint64(0)
	h.must(write("written", api.StateWrite{IfVersion: &absent}))
	h.must(h.sweeper.sweepStates(background, h.now))
	if _, err := h.s.States().Get(background, "purged"); api.CodeOf(err) != api.CodeStateNotFound {
		t.Errorf("a state that has expired: %v", err)
	}
	other := h.replay()
	defer other.close()
	sameRows(t, h.rows(), other.rows())
}

// TestMemoryOfEnding submits an in-memory task after its durable parent's completion was applied,
// and before the completion was committed.
func TestMemoryOfEnding(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("m", inMemory)
	h.agent("a", 1, "q")
	parent := h.accepted("q", api.NewTask{})
	held := h.lease("a", 1)[0]
	complete := commands.Call{TaskCall: api.TaskCall{Kind: api.CallComplete, ID: parent, LeaseID: held.LeaseID}}
	h.beforeCommit(commands.AppendCalls(nil, []commands.Call{complete}), func() {
		h.wantStatus(h.accepted("m", api.NewTask{DependsOn: []api.TaskID{parent}}), api.TaskQueued)
	})
}

// TestEndedInMemory checks which ended tasks stay readable, and that the counts follow. A task that
// was redriven and has ended again counts as new.
func TestEndedInMemory(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("m", inMemory)
	h.agent("a", 1, "m")
	fail := func() {
		held := h.lease("a", 1)[0]
		h.must(h.call(api.TaskCall{Kind: api.CallFail, ID: held.ID, LeaseID: held.LeaseID, Final: true,
			Error: api.TaskError{Code: "broken"}}).Err)
	}
	complete := func(n int) (last api.TaskID) {
		for range n {
			last = h.accepted("m", api.NewTask{})
			h.complete(h.lease("a", 1)[0])
		}
		return last
	}
	f := func(want counts, kept, dropped api.TaskID) {
		t.Helper()
		if got := h.s.state.queues["m"].counts; got != want {
			t.Errorf("counts %v, want %v", got, want)
		}
		h.task(kept)
		if _, err := h.s.Tasks().Get(background, dropped); api.CodeOf(err) != api.CodeTaskNotFound {
			t.Errorf("a dropped task: %v", err)
		}
	}
	twice := h.accepted("m", api.NewTask{})
	fail()
	second := complete(1)
	_, err := h.s.Tasks().RedriveAll(background, "m")
	h.must(err)
	f(counts{api.TaskQueued: 1, api.TaskCompleted: 1}, second, api.TaskID{1})
	fail()
	complete(volatileDoneMax - 1)
	f(counts{api.TaskFailed: 1, api.TaskCompleted: volatileDoneMax - 1}, twice, second)
	last := complete(1)
	f(counts{api.TaskCompleted: volatileDoneMax}, last, twice)
}

// TestDecisionInMemory checks that a task in memory has the same decision as a durable one. It also
// checks that a limit only shortens the list of candidates, in which many are equally near.
func TestDecisionInMemory(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("m", inMemory)
	h.queue("q", nil)
	for i := range 40 {
		h.must(h.s.Agents().Register(background, fmt.Sprint("a", i), api.AgentConfig{Queues: []string{"m", "q"},
			Capacity: 4, Vectors: [][]float32{{1, float32(i / 7)}}}))
	}
	for _, busy := range []string{"a7", "a8", "a9"} { // they come behind the others that are as near
		h.accepted("q", api.NewTask{AgentID: busy})
		h.lease(busy, 1)
	}
	route := func(limit int) []api.Candidate {
		d, err := h.s.Router().Route(background, api.RouteRequest{Queue: "q", Vector: []float32{1, 0}, Limit: limit})
		h.must(err)
		return d.Candidates
	}
	all := route(40)
	for limit := 1; limit < 40; limit++ {
		if got := route(limit); !slices.Equal(got, all[:limit]) {
			t.Fatalf("the first %d candidates are %v, want %v", limit, got, all[:limit])
		}
	}
	var decisions [][]api.Decision
	for _, queue := range []string{"m", "q"} {
		id := h.accepted(queue, api.NewTask{Vector: []float32{1, 0}})
		held := h.lease("a0", 1)[0]
		h.must(h.call(api.TaskCall{Kind: api.CallRelease, ID: id, LeaseID: held.LeaseID}).Err)
		_, err := h.s.Tasks().Cancel(background, id)
		h.must(err)
		d, err := h.s.Tasks().Decisions(background, id)
		if err != nil || len(d) != 1 {
			t.Fatalf("decisions in queue %s: %v, %v", queue, d, err)
		}
		d[0].TookUS = 0
		decisions = append(decisions, d)
	}
	if !reflect.DeepEqual(decisions[0], decisions[1]) {
		t.Errorf("in memory %+v, durable %+v", decisions[0], decisions[1])
	}
}
