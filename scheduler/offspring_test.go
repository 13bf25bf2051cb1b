package scheduler

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"testing"

	"github.com/vectord/vectord/api"
)

// fanOut is a job whose tasks form trees. The type of a task is its depth.
type fanOut struct {
	*harness
	queues    []string // for each depth
	followUps bool     // parents add follow-up tasks instead of children
	most      int      // unfinished tasks
}

const (
	fanOutWidth = 25
	fanOutSlots = 4 // leases at a time
)

// newFanOut submits so many trees to a server that has no memory left afterwards.
func newFanOut(t *testing.T, trees int, queues ...string) *fanOut {
	j := &fanOut{harness: newHarness(t), queues: queues}
	t.Cleanup(j.close)

	for _, name := range queues {
		j.queue(name, deepQueue)
	}
	j.submitMany(queues[0], trees, api.NewTask{Type: "0"})
	j.fill()
	return j
}

func (h *harness) fill() {
	h.s.o.Admit = func() error { return api.Errorf(api.KindNoMemory, "full") }
	h.s.o.MemoryShort = func() bool { return true }
}

// work does tasks until an agent of these queues gets no more.
func (j *fanOut) work(queues ...string) {
	j.agent("a", fanOutSlots, queues...)
	for {
		tasks := j.lease("a", fanOutSlots)
		if len(tasks) == 0 {
			return
		}

		for _, task := range tasks {
			j.do(task)
		}
		j.most = max(j.most, len(j.s.state.tasks))
	}
}

func (j *fanOut) do(task api.Task) {
	depth, err := strconv.Atoi(task.Type)
	j.must(err)
	if resumed := task.Steps > 0; resumed || depth == len(j.queues)-1 {
		j.complete(task)
		return
	}

	var tasks []api.NewTask
	var steps []api.NewStep
	var names []string
	for i := range fanOutWidth {
		child := api.NewTask{Type: fmt.Sprint(depth + 1)}
		tasks = append(tasks, child)

		child.OtherQueue = j.queues[depth+1]
		steps = append(steps, api.NewStep{Name: fmt.Sprint(i), Task: &child})
		names = append(names, fmt.Sprint(i))
	}

	if j.followUps {
		effects := api.Effects{Tasks: map[string][]api.NewTask{j.queues[depth+1]: tasks}}
		j.must(j.under(task, api.TaskCall{Kind: api.CallComplete, Effects: effects}).Err)
		return
	}
	j.record(task, steps...)
	j.waitFor(task, names...)
}

// wantDone checks that all tasks have completed, and that never many more than trees were there.
func (j *fanOut) wantDone(trees int) {
	j.t.Helper()

	want, level := 0, trees
	for range j.queues {
		want += level
		level *= fanOutWidth
	}
	if got := j.s.state.queues["q"].counts[api.TaskCompleted]; got != want {
		j.t.Errorf("%d tasks have completed, want %d", got, want)
	}

	perDepth := offspringMax + fanOutSlots*fanOutWidth
	if most := trees + (len(j.queues)-1)*perDepth; j.most > most {
		j.t.Errorf("%d tasks were unfinished at a time, want at most %d", j.most, most)
	}
}

// checkOffspring fails the test unless the counted offspring match the present tasks.
func (h *harness) checkOffspring() {
	h.t.Helper()
	h.s.state.Lock()
	defer h.s.state.Unlock()

	for _, q := range h.s.state.queues {
		want := map[uint8]int{}
		for _, t := range h.s.state.tasks {
			if t.depth > 0 && t.parentQueue == q.id && t.countsAsOffspring(t.Status) {
				want[t.depth-1]++
			}
		}
		if !maps.Equal(q.offspring, want) {
			h.t.Errorf("queue %s counts the offspring %v, want %v", q.name, q.offspring, want)
		}
	}
}

func TestFanOutOnFullServer(t *testing.T) {
	f := func(name string, followUps bool, trees int, queues ...string) {
		t.Run(name, func(t *testing.T) {
			j := newFanOut(t, trees, queues...)
			j.followUps = followUps
			j.work("q")
			j.wantDone(trees)
			j.checkOffspring()
		})
	}
	f("children", false, 80, "q", "q")
	f("grandchildren", false, 5, "q", "q", "q")
	f("follow-up tasks", true, 5, "q", "q", "q")
}

// TestFanOutWithoutAgents has no agents for the children at first.
func TestFanOutWithoutAgents(t *testing.T) {
	const trees = 80
	j := newFanOut(t, trees, "q", "children")
	j.work("q")

	j.reopen()
	j.fill()
	j.work("q")

	j.s.o.Admit = nil
	other := j.accepted("other", api.NewTask{Type: "1"})
	j.work("other")
	j.wantStatus(other, api.TaskCompleted)

	j.work("q", "children")
	if left := len(j.s.state.tasks); left != 0 {
		t.Errorf("%d tasks are unfinished, want 0", left)
	}
	if most := trees + offspringMax + fanOutSlots*fanOutWidth; j.most > most {
		t.Errorf("%d tasks were unfinished at a time, want at most %d", j.most, most)
	}
}

// TestFanOutKeepsOrder checks that parents keep their turns while there is memory.
func TestFanOutKeepsOrder(t *testing.T) {
	const trees = 60
	j := newFanOut(t, trees, "q", "children")
	j.s.o.MemoryShort = nil
	j.work("q")

	if want := trees * (1 + fanOutWidth); j.most != want {
		t.Errorf("got %d tasks, want %d", j.most, want)
	}
}

// completeWith completes all tasks of a queue that can be leased, each with some follow-up tasks.
func (j *fanOut) completeWith(from, to string, followUps ...api.NewTask) (completed int) {
	j.agent("a", fanOutSlots, from)
	effects := api.Effects{Tasks: map[string][]api.NewTask{to: followUps}}
	for {
		tasks := j.lease("a", fanOutSlots)
		if len(tasks) == 0 {
			return completed
		}

		for _, task := range tasks {
			j.must(j.under(task, api.TaskCall{Kind: api.CallComplete, Effects: effects}).Err)
			completed++
		}
	}
}

// TestBlockedFollowUpsCount lets all follow-up tasks depend on a task that nobody does.
func TestBlockedFollowUpsCount(t *testing.T) {
	j := newFanOut(t, 80, "q", "parts")
	j.s.o.Admit = nil
	part := api.NewTask{DependsOn: []api.TaskID{j.accepted("parts", api.NewTask{})}}

	got := j.completeWith("q", "parts", slices.Repeat([]api.NewTask{part}, fanOutWidth)...)
	if most := offspringMax/fanOutWidth + fanOutSlots; got > most {
		t.Errorf("%d parents have completed, want at most %d", got, most)
	}
	j.checkOffspring()

	// A new leader does not know the parents, and must not blame the queue of the follow-up tasks.
	j.reopen()
	j.fill()
	j.agent("b", 1, "parts")
	if got := len(j.lease("b", 1)); got != 1 {
		t.Errorf("after a restart, got %d tasks, want the one on which the others depend", got)
	}
}

// TestLimitedRunGoesOnInOtherQueues has follow-up tasks that wait for the place of their own run.
func TestLimitedRunGoesOnInOtherQueues(t *testing.T) {
	const children = 3 * fanOutWidth
	j := newFanOut(t, 1, "children")
	j.s.o.Admit = nil
	j.queue("runs", func(c *api.QueueConfig) { deepQueue(c); c.Fairness.MaxRunsPerKey = 1 })
	j.accepted("runs", api.NewTask{FairnessKey: "k"})

	j.agent("a", 1, "runs")
	root := j.lease("a", 1)[0]
	for i := range children {
		j.record(root, api.NewStep{Name: fmt.Sprint(i), Task: &api.NewTask{OtherQueue: "children"}})
	}
	j.waitFor(root, fmt.Sprint(children-1))

	followUps := slices.Repeat([]api.NewTask{{FairnessKey: "k"}}, fanOutWidth)
	if got := j.completeWith("children", "runs", followUps...); got != 1+children {
		t.Errorf("%d tasks have completed, want %d", got, 1+children)
	}
}

// TestFollowUpsAwaitParentsIndirectly lets follow-up tasks depend on the last parent through one
// more task. They must not hold back the parents.
func TestFollowUpsAwaitParentsIndirectly(t *testing.T) {
	const trees = 80
	f := func(name string, followUps func(j *fanOut, last api.TaskID) []api.NewTask) {
		t.Run(name, func(t *testing.T) {
			j := newFanOut(t, trees, "q", "parts")
			j.s.o.Admit = nil
			last := j.accepted("q", api.NewTask{})

			if got := j.completeWith("q", "parts", followUps(j, last)...); got != trees+1 {
				t.Errorf("%d parents have completed, want %d", got, trees+1)
			}
			j.checkOffspring()
		})
	}

	f("a task of a third queue", func(j *fanOut, last api.TaskID) []api.NewTask {
		barrier := j.accepted("barrier", api.NewTask{DependsOn: []api.TaskID{last}})
		return slices.Repeat([]api.NewTask{{DependsOn: []api.TaskID{barrier}}}, fanOutWidth)
	})
	f("a sibling", func(_ *fanOut, last api.TaskID) []api.NewTask {
		parts := slices.Repeat([]api.NewTask{{DependsOnRefs: []string{"gate"}}}, fanOutWidth)
		return append(parts, api.NewTask{Ref: "gate", DependsOn: []api.TaskID{last}})
	})
}
