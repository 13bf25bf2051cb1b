package scheduler

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
)

func deepQueue(c *api.QueueConfig) { c.MaxDepth = api.MaxQueueTasks }

// submitMany submits copies of a task, which are newer than all earlier tasks.
func (h *harness) submitMany(queue string, count int, n api.NewTask) {
	h.t.Helper()
	for tasks := range slices.Chunk(slices.Repeat([]api.NewTask{n}, count), api.MaxTaskBatch) {
		h.now++
		_, err := h.s.Tasks().Submit(background, queue, tasks)
		h.must(err)
	}
}

// TestPagesDoNotGrow counts the ids that a page collects under the lock, and the tasks that it
// examines. The rare tasks are older than all others.
func TestPagesDoNotGrow(t *testing.T) {
	const rare = 5
	h := newHarness(t)
	defer h.close()
	h.queue("q", func(c *api.QueueConfig) { deepQueue(c); indexUser(c) })
	h.queue("other", deepQueue)

	h.must(h.s.Agents().Register(background, "a", api.AgentConfig{Capacity: rare, Queues: []string{"q"}, Capabilities: []string{"gpu"}}))
	rareTask := api.NewTask{Type: "rare", FairnessKey: "ann", Tags: []string{"gpu"}, Payload: []byte(`{"user":1}`)}
	h.submitMany("q", rare, rareTask)
	for _, task := range h.lease("a", rare) {
		h.must(h.call(api.TaskCall{Kind: api.CallFail, ID: task.ID, LeaseID: task.LeaseID,
			Error: api.TaskError{Code: "broken"}, RetryAfterMS: 60_000}).Err)
	}
	h.submitMany("q", rare, rareTask)

	f := func(c api.TaskScroll, want int) {
		t.Helper()
		found, err := h.s.state.candidates(&c, h.now, &taskindex.Round{Before: taskindex.Newest, Size: roundMin})
		h.must(err)
		collected := 0
		for range found.ids {
			collected++
		}
		h.must(found.rows.Close())
		if collected >= 2*roundMin {
			t.Errorf("%+v: a round has %d tasks, want fewer than %d", c, collected, 2*roundMin)
		}

		got := 0
		_, err = h.s.scroll(&c, want*(1+filterLooks)+1, func(*task) bool {
			got++
			return got < api.DefaultTaskLimit
		})
		if got != want || err != nil {
			t.Errorf("%+v: got %d tasks, want %d: %v", c, got, want, err)
		}
	}
	for _, more := range []int{1_000, 9_000} {
		for _, queue := range []string{"q", "other"} {
			h.submitMany(queue, more, api.NewTask{Type: "usual", FairnessKey: "bob", Tags: []string{"cpu"}})
		}

		f(api.TaskScroll{}, api.DefaultTaskLimit)
		f(api.TaskScroll{Queue: "q"}, api.DefaultTaskLimit)
		f(api.TaskScroll{Filter: api.TenantTasks("bob")}, api.DefaultTaskLimit)
		f(api.TaskScroll{Filter: api.TenantTasks("ann")}, 2*rare)
		f(api.TaskScroll{Filter: api.TenantTasks("ann"), Status: []api.TaskStatus{api.TaskQueued}}, rare)
		f(api.TaskScroll{Status: []api.TaskStatus{api.TaskScheduled, api.TaskFailed}}, rare)
		f(api.TaskScroll{Type: "rare"}, 2*rare)
		f(api.TaskScroll{Agent: "a"}, rare)
		f(api.TaskScroll{Tags: []string{"gpu"}}, 2*rare)
		f(api.TaskScroll{Filter: matching(t, "tags", `"gpu"`)}, 2*rare)
		f(api.TaskScroll{Filter: matching(t, "type", `"rare"`)}, 2*rare)
		f(api.TaskScroll{Filter: matching(t, "agent_id", `"a"`)}, rare)
		f(api.TaskScroll{Queue: "q", Filter: matching(t, "payload.user", `1`)}, 2*rare)
	}
}

// TestListingMissesNoTask lets tasks begin and end while a listing of several rounds runs.
func TestListingMissesNoTask(t *testing.T) {
	seed := rand.Uint64()
	random := rand.New(rand.NewPCG(seed, 0))
	h := newHarness(t)
	defer h.close()
	h.queue("q0", deepQueue)
	h.queue("q1", deepQueue)
	h.queue("q2", func(c *api.QueueConfig) { deepQueue(c); c.Durability = api.InMemory })
	h.agent("a", 10_000, "q0", "q1", "q2")

	for range 30 {
		n := api.NewTask{Priority: new(random.IntN(api.MaxPriority)), FairnessKey: "ann"}
		h.submitMany(fmt.Sprint("q", random.IntN(3)), 1+random.IntN(100), n)
	}
	want := idsOf(h.s.state.ordered(func(*task) bool { return true }))
	slices.SortFunc(want, taskindex.NewestFirst)

	var got []api.TaskID
	h.must(h.s.eachCandidate(&api.TaskScroll{Filter: api.TenantTasks("ann")}, func(id api.TaskID) (bool, error) {
		got = append(got, id)
		for _, task := range h.lease("a", 1) {
			if random.IntN(2) == 0 {
				h.complete(task)
			}
		}
		return true, nil
	}))
	if !slices.Equal(got, want) {
		t.Errorf("seed %d: got %d tasks, want %d in the order of their ids", seed, len(got), len(want))
	}
}
