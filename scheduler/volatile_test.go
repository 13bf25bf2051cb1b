package scheduler

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// crowded has the queues "q" and "other" in memory. Their ended tasks may take crowdedShare bytes,
// which holds crowdedTasks large tasks.
type crowded struct{ *harness }

const (
	crowdedShare = 1 << 20
	crowdedTasks = 20
)

var largeTask = api.NewTask{Payload: fmt.Appendf(nil, "%q", strings.Repeat("x", 50_000))}

func newCrowded(t *testing.T) crowded {
	h := &harness{t: t, now: epoch, memoryLimit: volatileDoneShare * crowdedShare}
	h.openIn(t.TempDir())
	t.Cleanup(h.close)

	for _, name := range []string{"q", "other"} {
		h.queue(name, func(c *api.QueueConfig) { c.Durability = api.InMemory })
	}
	h.agent("a", 1, "q")
	h.agent("b", 1, "other")
	return crowded{h}
}

// fanIn completes n large tasks, and returns the id of a task that depends on them.
func (c crowded) fanIn(n int) api.TaskID {
	var parts []api.TaskID
	for range n {
		parts = append(parts, c.accepted("q", largeTask))
	}
	sum := c.accepted("q", api.NewTask{DependsOn: parts})

	for range parts {
		c.complete(c.next())
	}
	return sum
}

// pass completes a task in the other queue.
func (c crowded) pass(n api.NewTask) api.TaskID {
	id := c.accepted("other", n)
	c.complete(c.lease("b", 1)[0])
	return id
}

func TestFanInKeepsItsParts(t *testing.T) {
	c := newCrowded(t)
	id := c.fanIn(2 * crowdedTasks)

	first := c.pass(api.NewTask{})
	c.pass(api.NewTask{})
	c.wantStatus(first, api.TaskCompleted)

	sum := c.next()
	if got := len(sum.Parents); got != 2*crowdedTasks {
		t.Errorf("got %d parents, want %d", got, 2*crowdedTasks)
	}

	c.complete(sum)
	c.wantStatus(id, api.TaskCompleted)
	if got := c.s.MemoryBytes(); got > crowdedShare {
		t.Errorf("at the end, tasks take %d bytes, want at most %d", got, crowdedShare)
	}
}

func TestRedrivenFanInHasAllPartsOrStaysFailed(t *testing.T) {
	f := func(parts int, want api.TaskStatus) {
		t.Helper()
		c := newCrowded(t)
		sum := c.fanIn(parts)
		c.failWith(c.next(), "boom", true)

		_, err := c.s.redriveTasks(background, "q", []ordinalTask{{id: sum}})
		c.must(err)
		c.wantStatus(sum, want)
	}
	f(crowdedTasks/2, api.TaskQueued)
	f(2*crowdedTasks, api.TaskFailed)
}

// TestFailedRunInMemory fails a follow-up task after many other tasks have ended.
func TestFailedRunInMemory(t *testing.T) {
	c := newCrowded(t)
	wantFailed := func(id api.TaskID) {
		t.Helper()
		if run, err := (tasksAPI{c.s}).Run(background, id, 0); run.Status != api.TaskFailed {
			t.Errorf("the run is %s (%v), want failed", run.Status, err)
		}
	}

	root := c.start(api.NewTask{})
	effects := api.Effects{Tasks: map[string][]api.NewTask{"q": {{}}}}
	c.must(c.under(root, api.TaskCall{Kind: api.CallComplete, Effects: effects}).Err)
	followUp := c.next()
	for range 2 * crowdedTasks {
		c.pass(largeTask)
	}

	c.failWith(followUp, "boom", true)
	wantFailed(root.ID)

	c.s.inMemory(func(x *tx) { x.s.volatile.forget(x.s.volatile.done[root.ID]) })
	wantFailed(followUp.ID)
}
