package scheduler

import (
	"strings"
	"testing"

	"github.com/vectord/vectord/api"
)

// crew simulates agents of the queue "q". A failure takes no time, and a success takes crewMillis.
type crew struct {
	*harness
	fails    func(agent string, task api.Task) bool
	agents   []string
	working  map[string]api.Task
	attempts map[string]int // by agent
}

const crewMillis = 500

func newCrew(t *testing.T, functions []api.Function, agents ...string) *crew {
	c := &crew{harness: newHarness(t), agents: agents, working: map[string]api.Task{}, attempts: map[string]int{}}
	t.Cleanup(c.close)

	c.queue("q", func(q *api.QueueConfig) { q.Backoff.InitialMS, q.Backoff.MaxMS = 50, 200 })
	for _, id := range agents {
		c.must(c.s.Agents().Register(background, id, api.AgentConfig{Queues: []string{"q"}, Functions: functions}))
	}
	return c
}

// work lets the agents work for some rounds of crewMillis.
func (c *crew) work(rounds int) {
	for range rounds {
		for _, id := range c.agents {
			if task, ok := c.working[id]; ok {
				c.complete(task)
				delete(c.working, id)
			}
			c.takeNext(id)
		}
		c.pass(crewMillis)
	}
}

func (c *crew) takeNext(agent string) {
	for tasks := c.lease(agent, 1); len(tasks) > 0; tasks = c.lease(agent, 1) {
		c.attempts[agent]++
		if !c.fails(agent, tasks[0]) {
			c.working[agent] = tasks[0]
			return
		}
		c.failWith(tasks[0], "disk_full", false)
	}
}

func (c *crew) outliers(agent string) []api.Outlier {
	a, err := c.s.Agents().Get(background, agent)
	c.must(err)
	return a.Outliers
}

func (c *crew) wantCounts(completed, failed int) {
	c.t.Helper()
	counts := c.s.state.queues["q"].counts
	if counts[api.TaskCompleted] != completed || counts[api.TaskFailed] != failed {
		c.t.Errorf("%d tasks have completed and %d failed, want %d and %d",
			counts[api.TaskCompleted], counts[api.TaskFailed], completed, failed)
	}
}

func (c *crew) wantNoOutlier() {
	c.t.Helper()
	for _, id := range c.agents {
		if got := c.outliers(id); len(got) > 0 {
			c.t.Errorf("agent %s is an outlier: %v", id, got)
		}
	}
}

func TestBrokenAgentGetsLessAndLess(t *testing.T) {
	c := newCrew(t, nil, "broken", "ann", "bob")
	c.fails = func(agent string, _ api.Task) bool { return agent == "broken" }
	c.submitMany("q", 1000, api.NewTask{})

	c.work(60)
	early := c.attempts["broken"]
	c.work(200)
	later := c.attempts["broken"] - early
	if early > 2*failingTasks || later < 1 || later > 3 {
		t.Errorf("it got %d tasks in 30 s and %d in the next 100 s, want at most 10 and 1 to 3", early, later)
	}
	if got := c.outliers("broken"); len(got) != 1 || got[0].Failures != early+later {
		t.Errorf("got the outliers %v, want one with %d failures", got, early+later)
	}

	c.fails = func(string, api.Task) bool { return false }
	c.work(pauseMillisMax/crewMillis + 2)
	c.wantNoOutlier()
	c.work(100)
	c.wantCounts(1000, 0)
}

func TestBrokenFunctionLeavesTheOthers(t *testing.T) {
	c := newCrew(t, []api.Function{{Name: "scan"}, {Name: "mail"}}, "broken", "ann")
	c.fails = func(agent string, task api.Task) bool { return agent == "broken" && task.Type == "scan" }
	for range 100 {
		c.accepted("q", api.NewTask{Type: "scan"})
		c.accepted("q", api.NewTask{Type: "mail"})
	}

	c.work(30)
	if got := c.outliers("broken"); len(got) != 1 || got[0].Function != "scan" {
		t.Errorf("got the outliers %v, want the function scan", got)
	}

	c.work(80)
	c.wantCounts(200, 0)
}

// TestBrokenAgentsShareTheirRate has a backlog, which each of their polls could pass under the
// lock.
func TestBrokenAgentsShareTheirRate(t *testing.T) {
	const broken, backlog = 8, 16 * shunnedFew
	c := newCrew(t, nil, append(strings.Split("abcdefgh", ""), "ann")...)
	c.fails = func(agent string, _ api.Task) bool { return agent != "ann" }
	c.submitMany("q", backlog, api.NewTask{})
	c.work(3)

	c.pass(crewMillis)
	c.takeNext("a")
	c.s.state.Lock()
	defer c.s.state.Unlock()
	if got, want := c.s.state.agents["a"].passesFewUntil-c.s.now(), int64(broken*backlog/shunnedPerMilli/2); got < want {
		t.Errorf("the agent may pass the backlog again after %d ms, want at least %d", got, want)
	}
}

// TestBrokenFunctionHoldsUpNothing has a backlog for the broken function, and only then other
// tasks.
func TestBrokenFunctionHoldsUpNothing(t *testing.T) {
	c := newCrew(t, []api.Function{{Name: "scan"}, {Name: "mail"}}, "broken", "ann")
	c.fails = func(agent string, task api.Task) bool { return agent == "broken" && task.Type == "scan" }
	c.submitMany("q", 3*shunnedFew, api.NewTask{Type: "scan"})
	c.work(3)

	c.submitMany("q", 10, api.NewTask{Type: "mail"})
	c.work(12)
	if got := c.outliers("broken"); len(got) != 1 || got[0].Function != "scan" {
		t.Errorf("got the outliers %v, want the function scan", got)
	}
	left, err := c.s.Tasks().Count(background, api.TaskScroll{Status: []api.TaskStatus{api.TaskQueued}, Filter: api.FieldIs("type", "mail")})
	if left != 0 || err != nil {
		t.Errorf("got %d waiting mails and the error %v, want none", left, err)
	}
}

func TestNobodyIsToBlame(t *testing.T) {
	t.Run("the other agent fails the same tasks later", func(t *testing.T) {
		c := newCrew(t, nil, "slow", "fast")
		c.fails = func(_ string, task api.Task) bool { return task.Payload != nil }
		c.accepted("q", api.NewTask{})
		c.takeNext("slow")
		c.submitMany("q", failingTasks, api.NewTask{Payload: []byte(`"poison"`)})
		c.takeNext("fast")

		c.work(20)
		c.wantCounts(1, failingTasks)
		c.wantNoOutlier()
	})

	t.Run("all agents fail", func(t *testing.T) {
		c := newCrew(t, nil, "ann", "bob", "cy")
		c.fails = func(string, api.Task) bool { return true }
		c.submitMany("q", 50, api.NewTask{})
		c.work(20)
		c.wantCounts(0, 50)
		c.wantNoOutlier()

		c.fails = func(string, api.Task) bool { return false }
		c.submitMany("q", 30, api.NewTask{})
		for range 11 {
			c.work(1)
			c.wantNoOutlier()
		}
		c.wantCounts(30, 50)
	})

	t.Run("some tasks fail everywhere", func(t *testing.T) {
		c := newCrew(t, nil, "ann", "bob", "cy")
		c.fails = func(_ string, task api.Task) bool { return task.Type == "poison" }
		c.submitMany("q", 2*failingTasks, api.NewTask{Type: "poison"})
		c.submitMany("q", 30, api.NewTask{})
		for range 30 {
			c.work(1)
			c.wantNoOutlier()
		}
		c.wantCounts(30, 2*failingTasks)
	})

	t.Run("another tenant's agent works", func(t *testing.T) {
		c := newCrew(t, nil)
		for _, id := range []string{"a", "b"} {
			c.agents = append(c.agents, id)
			c.must(c.s.Agents().Register(background, id, api.AgentConfig{Queues: []string{"q"}, Capabilities: []string{id}}))
			c.submitMany("q", 10, api.NewTask{Tags: []string{id}})
		}
		c.fails = func(agent string, _ api.Task) bool { return agent == "a" }
		c.work(11)
		c.wantCounts(10, 10)
		c.wantNoOutlier()
	})
}

// TestFailedStepsCount has an agent whose attempts never fail, because its steps are tried again.
func TestFailedStepsCount(t *testing.T) {
	c := newCrew(t, nil, "broken", "ann")
	c.submitMany("q", 2*failingTasks, api.NewTask{})
	for range failingTasks {
		task := c.lease("broken", 1)[0]
		c.record(task, api.NewStep{Name: "save", StepTry: api.StepTry{Error: &api.TaskError{Code: "disk_full"}}})
		c.waitFor(task, "save")
	}

	if got := len(c.lease("broken", 1)); got != 0 {
		t.Errorf("the broken agent got %d more tasks, want 0", got)
	}
}

// TestWaitingOutlierGetsItsTrial has a poll that begins during the pause.
func TestWaitingOutlierGetsItsTrial(t *testing.T) {
	c := newCrew(t, nil, "broken", "ann")
	c.fails = func(agent string, _ api.Task) bool { return agent == "broken" }
	c.submitMany("q", 2*failingTasks, api.NewTask{})
	c.work(1)

	p := &poll{agent: c.s.state.agents["broken"], want: 1, filled: make(chan struct{}, 1)}
	c.dispatcher.wait(p, true)
	for want := range 2 {
		c.dispatcher.dispatch(true)
		if len(p.chosen) != want {
			t.Errorf("the poll has %d tasks, want %d", len(p.chosen), want)
		}
		c.pass(pauseMillisMin)
	}
}
