package scheduler

import (
	"fmt"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

func priority(p int) *int { return &p }

// TestPollsFollowChanges changes which queues an agent gets tasks from while its poll is waiting.
// The poll must follow the changes.
func TestPollsFollowChanges(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("near", nil)
	h.queue("far", nil)
	h.agent("a", 1, "near")
	h.s.state.Lock()
	p := &poll{agent: h.s.state.agents["a"], want: 1, filled: make(chan struct{}, 1)}
	h.dispatcher.wait(p, true)
	h.s.state.Unlock()
	h.queue("far", func(c *api.QueueConfig) { c.Routing.Fallback = "queue:near" })
	h.accepted("far", api.NewTask{Vector: []float32{1, 0}})
	h.dispatcher.dispatch(false)
	if len(p.chosen) != 1 {
		t.Fatalf("chosen for the poll: %v", p.chosen)
	}
	if tasks, err := h.s.grantAll(background, h.dispatcher, p, 0); err != nil || len(tasks) != 1 {
		t.Errorf("leased: %+v, %v", tasks, err)
	}
	h.must(h.s.Agents().Remove(background, "a"))
	for name, q := range h.s.state.queues {
		if len(q.pollers) > 0 {
			t.Errorf("queue %s knows %d agents that wait for it", name, len(q.pollers))
		}
	}
}

// TestChosenOnce: a task is granted, released and chosen for a second poll before the first poll's
// reservation is removed. Removing the reservation must not free the task for a third poll.
func TestChosenOnce(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.agent("a", 1, "q")
	h.agent("b", 1, "q")
	h.agent("c", 1, "q")
	id := h.accepted("q", api.NewTask{})
	choose := func(agent string) *poll {
		h.s.state.Lock()
		defer h.s.state.Unlock()
		p := &poll{agent: h.s.state.agents[agent], want: 1, filled: make(chan struct{}, 1)}
		h.dispatcher.collect(p)
		return p
	}
	first := choose("a")
	g := commands.Grant{Agent: "a", Leases: []commands.Granted{{ID: id, LeaseSeconds: 1}}}
	h.command(g.Append(nil))
	h.must(h.s.EndLeases(background, "a", "died"))
	second := choose("b")
	h.s.state.Lock()
	h.dispatcher.unreserve(first, first.chosen[0].task)
	h.s.state.Unlock()
	if third := choose("c"); len(third.chosen) > 0 {
		t.Error("a task is chosen for two polls")
	}
	if tasks, err := h.s.grantAll(background, h.dispatcher, second, 0); err != nil || len(tasks) != 1 {
		t.Errorf("leased: %+v, %v", tasks, err)
	}
	if q := h.s.state.queues["q"]; q.reserved != 0 || h.s.state.agents["a"].reserved != 0 || h.s.state.agents["b"].reserved != 0 {
		t.Errorf("reserved: %d", q.reserved)
	}
}

// TestNumbersOfOneCommand checks that one command cannot create so many tasks that their numbers
// reach those of the next command.
func TestNumbersOfOneCommand(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	calls := make([]api.TaskCall, 70)
	for i := range calls {
		calls[i] = api.TaskCall{Kind: api.CallComplete, ID: api.TaskID{1}, LeaseID: 1,
			Effects: api.Effects{Tasks: map[string][]api.NewTask{"q": make([]api.NewTask, 1_000)}}}
	}
	out, err := h.s.Tasks().Call(background, calls)
	h.must(err)
	if api.KindOf(out[65].Err) != api.KindTooLarge || api.KindOf(out[64].Err) != api.KindNotFound {
		t.Errorf("outcomes: %v, %v", out[64].Err, out[65].Err)
	}
}

// TestFairness checks that three fairness keys share a thousand leases according to their weights,
// whichever submitted first.
func TestFairness(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *api.QueueConfig) { c.MaxOverflow = 10_000 })
	h.agent("a", 1_000, "q")
	weights := map[string]float64{"one": 1, "two": 2, "five": 5}
	for _, key := range []string{"one", "five", "two"} {
		tasks := make([]api.NewTask, 1_000)
		for i := range tasks {
			tasks[i] = api.NewTask{FairnessKey: key, FairnessWeight: weights[key],
				Payload: fmt.Appendf(nil, "%d", i)}
		}
		_, err := h.s.Tasks().Submit(background, "q", tasks)
		h.must(err)
	}
	shares, last := map[string]int{}, map[string]int{"one": -1, "two": -1, "five": -1}
	for leased := 0; leased < 1_000; {
		held := h.lease("a", 1+leased%7)
		leased += len(held)
		for _, task := range held {
			shares[task.FairnessKey]++
			var i int
			if _, err := fmt.Sscan(string(task.Payload), &i); err != nil || i != last[task.FairnessKey]+1 {
				t.Fatalf("task %d of key %s after %d", i, task.FairnessKey, last[task.FairnessKey])
			}
			last[task.FairnessKey] = i
			h.complete(task)
		}
	}
	for key, weight := range weights {
		if want := 1_000 * weight / 8; float64(shares[key]) < 0.9*want || float64(shares[key]) > 1.1*want {
			t.Errorf("key %s of weight %v got %d leases, want %.0f ± 10%%", key, weight, shares[key], want)
		}
	}
}

// TestNoStarvation submits tasks of the highest priority all the time while one of the lowest
// priority waits. That task must be leased after one aging interval for each priority that it is
// below the others, and not before.
func TestNoStarvation(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	const aging = 10
	h.queue("q", func(c *api.QueueConfig) { c.AgingSeconds = aging })
	h.agent("a", 1, "q")
	low := h.accepted("q", api.NewTask{Priority: priority(0)})
	for second := 0; ; second++ {
		h.accepted("q", api.NewTask{Priority: priority(9)})
		h.accepted("q", api.NewTask{Priority: priority(9)})
		task := h.lease("a", 1)[0]
		h.complete(task)
		if task.ID == low {
			if second < 8*aging {
				t.Errorf("leased after %d s, before tasks that were 9 priorities higher", second)
			}
			return
		}
		// The high-priority tasks also age while they wait, so the low one must be nine intervals
		// older than the oldest of them.
		if second > 20*aging {
			t.Fatalf("not leased within %d s", second)
		}
		h.pass(1_000)
	}
}

// TestBehindMany queues more tasks than a poll examines, none of which the agent may have. It does
// so for each possible reason. The poll must still find the task behind them that the agent may
// have.
func TestBehindMany(t *testing.T) {
	for reason, other := range map[string]api.NewTask{
		"tags":   {Tags: []string{"gpu"}},
		"pin":    {AgentID: "other"},
		"vector": {Vector: []float32{1, 0}},
	} {
		h := newHarness(t)
		h.queue("q", func(c *api.QueueConfig) {
			inMemory(c)
			c.MaxOverflow = 2 * scanMax
		})
		h.must(h.s.Agents().Register(background, "other",
			api.AgentConfig{Queues: []string{"q"}, Vectors: [][]float32{{1, 0}}}))
		h.must(h.s.Agents().Register(background, "a", api.AgentConfig{Queues: []string{"q"},
			Vectors: [][]float32{{0, 1}}}))
		for range scanMax/1_000 + 1 {
			_, err := h.s.Tasks().Submit(background, "q", slices.Repeat([]api.NewTask{other}, 1_000))
			h.must(err)
		}
		h.lease("a", 1) // compares the vectors
		for _, n := range []api.NewTask{{Vector: []float32{0, 1}}, {}} {
			id := h.accepted("q", n)
			if got := h.lease("a", 1); len(got) != 1 || got[0].ID != id {
				t.Errorf("behind %d tasks that the agent may not have for their %s: %+v, want task %s",
					h.s.state.queues["q"].ready.Len(), reason, got, id)
			} else {
				h.complete(got[0])
			}
		}
		h.close()
	}
}

// TestPassing checks that a poll compares only a few of the tasks that are too far from its agent
// with all agents, and that another agent still gets all these tasks in order.
func TestPassing(t *testing.T) {
	h := newHarness(t)
	defer h.close()
	h.queue("q", inMemory)
	for id, v := range map[string][]float32{"a": {0, 1}, "b": {1, 0}} {
		h.must(h.s.Agents().Register(background, id, api.AgentConfig{Queues: []string{"q"}, Capacity: 100,
			Vectors: [][]float32{v}}))
	}
	var far []api.TaskID
	for range 50 {
		far = append(far, h.accepted("q", api.NewTask{Vector: []float32{1, 0}}))
	}
	near := h.accepted("q", api.NewTask{Vector: []float32{0, 1}})
	if got := h.lease("a", 10); len(got) != 1 || got[0].ID != near {
		t.Errorf("agent a got %+v, want task %s", got, near)
	}
	compared := 0
	for _, id := range far {
		if h.s.state.tasks[id].routed {
			compared++
		}
	}
	if compared != aheadMax {
		t.Errorf("%d tasks of agent b were compared with all agents, want %d", compared, aheadMax)
	}
	var got []api.TaskID
	for _, task := range h.lease("b", 100) {
		got = append(got, task.ID)
	}
	if !slices.Equal(got, far) {
		t.Errorf("agent b got %v, want %v", got, far)
	}
}

// TestListingGoesOn checks that a filtered listing reaches a match behind more tasks than one page
// looks at.
func TestListingGoesOn(t *testing.T) {
	for _, durability := range []api.Durability{api.Replicated, api.InMemory} {
		h := newHarness(t)
		h.queue("q", func(c *api.QueueConfig) { c.Durability, c.MaxDepth = durability, api.MaxQueueTasks })
		want := h.accepted("q", api.NewTask{Payload: []byte(`{"user":"u"}`)})
		h.now++ // ids are ordered by time
		for range pageLooks/filterLooks/1_000 + 1 {
			_, err := h.s.Tasks().Submit(background, "q", make([]api.NewTask, 1_000))
			h.must(err)
		}
		scroll := api.TaskScroll{Queue: "q", Limit: 1, Filter: matching(t, "payload.user", `"u"`)}
		tasks, next, err := h.s.Tasks().Scroll(background, scroll)
		h.must(err)
		if len(tasks) != 0 || next == nil {
			t.Fatalf("%s: the first page has %d tasks and goes on behind %v, want none of them, and more behind it",
				durability, len(tasks), next)
		}
		scroll.After = *next
		if tasks, _, err = h.s.Tasks().Scroll(background, scroll); err != nil || len(tasks) != 1 || tasks[0].ID != want {
			t.Errorf("%s: the second page has %+v (%v), want task %s", durability, tasks, err, want)
		}
		scroll.After = want
		if tasks, next, err = h.s.Tasks().Scroll(background, scroll); err != nil || len(tasks) != 0 || next != nil {
			t.Errorf("%s: behind the last there are %+v and more behind %v (%v)", durability, tasks, next, err)
		}
		h.close()
	}
}
