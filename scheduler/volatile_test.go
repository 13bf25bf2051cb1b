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

// fanIn completes n large tasks, and returns the id of sum, which depends on them.
func (c crowded) fanIn(n int, sum api.NewTask) api.TaskID {
	for range n {
		sum.DependsOn = append(sum.DependsOn, c.accepted("q", largeTask))
	}
	id := c.accepted("q", sum)

	for range n {
		c.complete(c.next())
	}
	return id
}

// pass completes a task in the other queue.
func (c crowded) pass(n api.NewTask) api.TaskID {
	id := c.accepted("other", n)
	c.complete(c.lease("b", 1)[0])
	return id
}

func TestFanInKeepsItsParts(t *testing.T) {
	c := newCrowded(t)
	id := c.fanIn(2*crowdedTasks, api.NewTask{})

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

// crowd pushes out all ended tasks that are not needed.
func (c crowded) crowd() {
	for range 2 * crowdedTasks {
		c.pass(largeTask)
	}
}

func TestRedrivenFanInHasAllPartsOrStaysFailed(t *testing.T) {
	f := func(parts int, n api.NewTask, want api.TaskStatus) {
		t.Helper()
		c := newCrowded(t)
		sum := c.fanIn(parts, n)
		c.failWith(c.next(), "boom", true)

		_, err := c.s.Tasks().Redrive(background, "q", []api.TaskID{sum})
		c.must(err)
		c.wantStatus(sum, want)
	}
	f(crowdedTasks/2, api.NewTask{}, api.TaskQueued)
	f(2*crowdedTasks, api.NewTask{}, api.TaskFailed)
	f(2*crowdedTasks, api.NewTask{RunOnDependencyFailure: true}, api.TaskFailed)
}

// TestNeededTaskOutlastsManyOthers ends more tasks than there are places, but few are kept at a
// time.
func TestNeededTaskOutlastsManyOthers(t *testing.T) {
	c := newCrowded(t)
	c.fanIn(1, api.NewTask{})
	for range volatileDoneMax {
		c.pass(api.NewTask{})
	}

	if got := len(c.next().Parents); got != 1 {
		t.Errorf("got %d parents, want 1", got)
	}
}

// TestFailedRunInMemory fails the last task of a chain, after the one before it was dropped.
func TestFailedRunInMemory(t *testing.T) {
	c := newCrowded(t)
	wantRun := func(id api.TaskID, want api.TaskStatus) {
		t.Helper()
		if run, err := (tasksAPI{c.s}).Run(background, id, 0); run.Status != want {
			t.Errorf("the run is %s (%v), want %s", run.Status, err, want)
		}
	}

	first := c.start(api.NewTask{})
	last := first
	for range 2 {
		effects := api.Effects{Tasks: map[string][]api.NewTask{"q": {{}}}}
		c.must(c.under(last, api.TaskCall{Kind: api.CallComplete, Effects: effects}).Err)
		last = c.next()
	}
	c.crowd()

	c.failWith(last, "boom", true)
	wantRun(first.ID, api.TaskFailed)

	_, err := c.s.Tasks().Redrive(background, "q", []api.TaskID{last.ID})
	c.must(err)
	c.complete(c.next())
	wantRun(first.ID, api.TaskCompleted)
}

// TestRerunOfSparedTask reruns a task that only its child has kept.
func TestRerunOfSparedTask(t *testing.T) {
	c := newCrowded(t)
	c.queue("children", func(c *api.QueueConfig) { c.Durability = api.InMemory })
	parent := c.start(api.NewTask{})
	c.record(parent, api.NewStep{Name: "child", Task: &api.NewTask{OtherQueue: "children"}})
	c.failWith(parent, "boom", true)
	c.crowd()

	_, err := (tasksAPI{c.s}).Rerun(background, parent.ID, api.Rerun{Step: "child"})
	c.must(err)
	if got := c.s.state.queues["q"].counts[api.TaskFailed]; got != 0 {
		t.Errorf("the queue counts %d failed tasks, want 0", got)
	}
}
