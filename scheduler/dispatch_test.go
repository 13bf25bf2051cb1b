package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/ready"
)

// dispatchModel runs random sequences of polls, tasks and agents on a scheduler. It checks the
// scheduler's choices by looking at all tasks, while the scheduler looks only at few.
type dispatchModel struct {
	*harness
	agents  []string
	keys    []string // fairness keys
	waiting []*poll  // polls that wait for a task
	chosen  []*poll  // polls with chosen tasks that are not granted yet
	held    []api.Task
	asked   []api.TaskID // tasks that wait for input
	flags   fakeFlags
}

// tasksOf returns the ready tasks of a queue.
func tasksOf(q *queue) (tasks []*task) {
	for p := range q.queued {
		for t := range q.queued[p].Values() {
			if t.Queued() {
				tasks = append(tasks, t)
			}
		}
	}
	return tasks
}

// shown returns tasks that a walk visits.
func shown(q *queue, of ready.Rows[*task], open bool) map[*task]bool {
	tasks := map[*task]bool{}
	q.ready.Walk(ready.Order{Limit: math.MaxInt, Open: open}, of, func(t *task) ready.Verdict {
		tasks[t] = true
		return ready.Skip
	})
	return tasks
}

// shownTo returns the tasks that a poll of an agent can see.
func shownTo(q *queue, a *agent) map[*task]bool {
	view := a.at(q)
	return shown(q, q.ready.Suiting(view), view.Serves)
}

// check checks that every agent is shown all tasks that it may have, and that the tasks are on the
// buckets in which they should be.
func (m *dispatchModel) check(t *rapid.T) {
	m.finishTraining()
	s, d := m.s, m.dispatcher
	for _, name := range slices.Sorted(maps.Keys(s.state.queues)) {
		q := s.state.queues[name]
		tasks := tasksOf(q)
		if n := len(shown(q, q.ready.All(), false)); n != len(tasks) || n != q.ready.Len() {
			t.Fatalf("queue %s: %d tasks are ready, %d in rows, %d counted", name, len(tasks), n, q.ready.Len())
		}
		m.checkBuckets(t, q, tasks)
		for _, id := range slices.Sorted(maps.Keys(s.state.agents)) {
			a := s.state.agents[id]
			view := shownTo(q, a)
			for _, c := range tasks {
				if _, ok := d.may(c, a, m.now); ok && !view[c] {
					t.Fatalf("agent %s may have task %s of queue %s, %+v, and is not shown it; it is on %v", id,
						c.id, name, c.new, c.buckets(nil))
				}
			}
		}
	}
}

// checkBuckets looks at each bucket alone.
func (m *dispatchModel) checkBuckets(t *rapid.T, q *queue, tasks []*task) {
	views := map[ready.Bucket]map[*task]bool{}
	for _, id := range m.agents {
		views[ready.Bucket{Eligibility: ready.ByAgent, Name: id}] = shown(q, q.ready.Suiting(ready.Agent{ID: id}), false)
	}
	for name := range m.s.state.queues {
		views[ready.Bucket{Eligibility: ready.ByQueue, Name: name}] = shown(q, q.ready.Suiting(ready.Agent{Queues: []string{name}}), false)
	}
	untagged := shown(q, q.ready.Suiting(ready.Agent{}), false) // those to compare with any agent
	for _, c := range tasks {
		on := c.buckets(nil)
		for bucket, view := range views {
			if want := c.constrained() && slices.Contains(on, bucket) || untagged[c]; view[c] != want {
				t.Fatalf("task %s should be in the buckets %v; on %v: %t", c.id, on, bucket, view[c])
			}
		}
		if c.constrained() && len(on) == 1 && (on[0].Eligibility == ready.ByTags || on[0].Eligibility == ready.Uncompared) &&
			!shown(q, q.ready.Suiting(ready.Agent{Tags: c.tags(), Serves: true}), false)[c] {
			t.Fatalf("task %s should be in the bucket of its tags, %v", c.id, on)
		}
	}
}

// dispatch runs the dispatcher until it chooses nothing more. After that, no agent may wait for a
// task that it could have. dispatch has to run more than once, because a choice can end an agent's
// only poll. The agent then no longer counts as active, and a task that preferred it becomes free
// for other agents in the next run.
func (m *dispatchModel) dispatch(t *rapid.T) {
	d := m.dispatcher
	for before := uint64(math.MaxUint64); before != d.turns; {
		before = d.turns
		m.pass(rematchEvery.Milliseconds())
		for d.dispatch(true) {
		}
	}
	for _, p := range m.waiting {
		if p.room() <= 0 || p.agent.draining.Load() || !p.waiting {
			continue
		}
		for q := range d.sources(p) {
			if p.agent.open(q) == nil { // a poll for one queue gets no tasks of queues that fall back to it
				continue
			}
			for _, c := range tasksOf(q) {
				all, this := q.limited(c, m.now)
				if _, ok := d.may(c, p.agent, m.now); ok && !all && !this {
					t.Fatalf("agent %s waits, and task %s of queue %s, %+v, is not given to it; it is on %v",
						p.agent.id, c.id, q.name, c.new, c.buckets(nil))
				}
			}
		}
	}
	m.takeUp()
}

// takeUp moves polls that got a task from waiting to chosen.
func (m *dispatchModel) takeUp() {
	m.waiting = slices.DeleteFunc(m.waiting, func(p *poll) bool {
		if len(p.chosen) > 0 {
			m.chosen = append(m.chosen, p)
		}
		return !p.waiting
	})
}

// order returns the tasks of view that a poll should get. It follows the description of the order
// directly, without an index, and looks at all tasks for each choice. All tasks of a priority must
// have the same fairness key; TestOrder of package ready has several of them.
func (m *dispatchModel) order(q *queue, a *agent, n int, view map[*task]bool) (got []*task) {
	for len(got) < n && len(view) > 0 {
		first := map[int]*task{}
		for c := range view {
			if f := first[c.priority()]; f == nil || c.Seq < f.Seq {
				first[c.priority()] = c
			}
		}
		var next *task
		rank := int64(math.MinInt64)
		for p, c := range first {
			r := int64(p)
			if aging := int64(q.config.AgingSeconds) * 1000; aging > 0 {
				r += (m.now - c.Since) / aging
			}
			if r > rank || r == rank && cmp.Or(cmp.Compare(c.Since, next.Since), cmp.Compare(p, next.priority())) < 0 {
				next, rank = c, r
			}
		}
		delete(view, next)
		if _, ok := m.dispatcher.may(next, a, m.now); ok {
			got = append(got, next)
		}
	}
	return got
}

func (m *dispatchModel) poll(t *rapid.T, a *agent) *poll {
	p := &poll{agent: a, want: rapid.IntRange(1, 4).Draw(t, "want"), filled: make(chan struct{}, 1)}
	if rapid.Bool().Draw(t, "of one queue") {
		p.only = m.s.state.queues[rapid.SampledFrom(a.config.Queues).Draw(t, "queue")]
	}
	return p
}

// ask polls for an agent without waiting, and compares the chosen tasks with the expected ones.
func (m *dispatchModel) ask(t *rapid.T) {
	a := m.anyAgent(t)
	if a == nil || a.draining.Load() {
		return
	}
	s, d := m.s, m.dispatcher
	a.seen(m.now)
	p := m.poll(t, a)
	var want []*task
	exact := false
	if q := p.only; q != nil {
		for d.widen(q, m.now) {
		}
		q.anew = true
		s.state.Lock()
		d.routeFresh(q)
		s.state.Unlock()
		exact = len(m.keys) == 1 && q.config.MaxInFlight == api.MaxQueueTasks && q.config.RateLimit.PerSecond == 0 && q.config.Fairness.MaxInFlightPerKey == 0 && q.config.Fairness.RateLimitPerKey.PerSecond == 0
		view := shownTo(q, a)
		if q.config.AgingSeconds == 0 {
			view = shown(q, q.ready.All(), false) // includes tasks that the agent may not have, which must make no difference
		}
		want = m.order(q, a, p.room(), view)
	}
	d.collect(p)
	for i, c := range want {
		if exact && (i >= len(p.chosen) || p.chosen[i].task != c) {
			t.Fatalf("choice %d of %d for agent %s should be task %s, %+v", i, len(p.chosen), a.id, c.id, c.new)
		}
	}
	if len(p.chosen) > 0 {
		m.chosen = append(m.chosen, p)
	} else if rapid.Bool().Draw(t, "wait") {
		d.wait(p, true)
		m.waiting = append(m.waiting, p)
	}
}

func (m *dispatchModel) anyAgent(t *rapid.T) *agent {
	return m.s.state.agents[rapid.SampledFrom(m.agents).Draw(t, "agent")]
}

func (m *dispatchModel) submitSome(t *rapid.T) {
	queue := rapid.SampledFrom([]string{"q", "q", "far"}).Draw(t, "queue")
	for range rapid.IntRange(1, 3).Draw(t, "tasks") {
		n := api.NewTask{Type: rapid.SampledFrom([]string{"", "", "x"}).Draw(t, "type"), Priority: priority(rapid.IntRange(3, 5).Draw(t, "priority")), FairnessKey: rapid.SampledFrom(m.keys).Draw(t, "key"),
			FairnessWeight: rapid.SampledFrom([]float64{0, 2}).Draw(t, "weight")}
		kind := rapid.IntRange(0, 6).Draw(t, "kind")
		if kind >= 3 {
			n.Vector = direction(t)
		}
		if kind == 1 || kind == 4 {
			n.Tags = rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"t", "u"}), 1, 2, rapid.ID).Draw(t, "tags")
		}
		if kind == 2 || kind == 6 {
			n.AgentID = rapid.SampledFrom(m.agents).Draw(t, "pin")
		}
		m.submit(queue, n)
	}
}

// direction draws a two-dimensional unit vector.
func direction(t *rapid.T) []float32 {
	at := float64(rapid.IntRange(0, 23).Draw(t, "direction")) * math.Pi / 12
	return []float32{float32(math.Cos(at)), float32(math.Sin(at))}
}

func (m *dispatchModel) registerOne(t *rapid.T) {
	m.register(t, rapid.SampledFrom(m.agents).Draw(t, "agent"))
}

func (m *dispatchModel) register(t *rapid.T, id string) {
	c := api.AgentConfig{Capacity: rapid.IntRange(1, 3).Draw(t, "capacity"),
		Vectors: [][]float32{direction(t)}, LeaseTTLSeconds: 10}
	c.Queues = rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"q", "far", "third"}), 1, 2, rapid.ID).Draw(t, "queues")
	c.Capabilities = rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"t", "u", "v"}), 0, 2, rapid.ID).Draw(t, "capabilities")
	m.must(m.s.Agents().Register(background, id, c))
}

func (m *dispatchModel) configureOne(t *rapid.T) {
	name := rapid.SampledFrom([]string{"q", "far"}).Draw(t, "queue")
	m.queue(name, func(c *api.QueueConfig) {
		c.TagFlag = rapid.SampledFrom([]string{"", "", "f"}).Draw(t, "flag")
		c.AgingSeconds = rapid.SampledFrom([]int{0, 1, 5}).Draw(t, "aging")
		c.MaxInFlight = rapid.SampledFrom([]int{api.MaxQueueTasks, api.MaxQueueTasks, api.MaxQueueTasks, 3, 0}).Draw(t, "in flight")
		c.Fairness.MaxInFlightPerKey = rapid.SampledFrom([]int{0, 0, 0, 1}).Draw(t, "in flight of a key")
		c.RateLimit = rapid.SampledFrom([]api.RateLimit{{}, {}, {}, {PerSecond: 10, Burst: 2}}).Draw(t, "rate")
		r := &c.Routing
		r.Policy = rapid.SampledFrom([]api.RoutingPolicy{api.NearestThenLeastLoaded, api.NearestThenLeastLoaded, api.Nearest, api.RoundRobin}).Draw(t, "policy")
		r.MinSimilarity = rapid.SampledFrom([]float64{0, 0.55, 0.9, 0.99}).Draw(t, "similarity")
		r.AffinityWaitMS = rapid.SampledFrom([]int64{0, 100, 500}).Draw(t, "affinity")
		r.CollectMS, r.SpillOver = 700, rapid.Bool().Draw(t, "spill over")
		r.MaxHandBacks = rapid.IntRange(0, 2).Draw(t, "hand-backs")
		r.Fallback = rapid.SampledFrom([]string{"wait", "any", "agent:a0", "queue:third", "queue:q"}).Draw(t, "fallback")
		if r.Fallback == "queue:"+name {
			r.Fallback = "wait"
		}
	})
}

func (m *dispatchModel) grantOne(t *rapid.T) {
	if len(m.chosen) == 0 {
		return
	}
	i := rapid.IntRange(0, len(m.chosen)-1).Draw(t, "poll")
	p := m.chosen[i]
	m.chosen = slices.Delete(m.chosen, i, i+1)
	tasks, _ := m.s.grantAll(background, m.dispatcher, p, 0) // some grants may be refused
	m.held = append(m.held, tasks...)
}

func (m *dispatchModel) callOne(t *rapid.T) {
	if len(m.held) == 0 {
		return
	}
	i := rapid.IntRange(0, len(m.held)-1).Draw(t, "held")
	c := m.held[i]
	m.held = slices.Delete(m.held, i, i+1)
	kind := rapid.SampledFrom([]api.TaskCallKind{api.CallComplete, api.CallFail, api.CallRelease, api.CallRequestInput}).Draw(t, "kind")
	out := m.call(api.TaskCall{Kind: kind, ID: c.ID, LeaseID: c.LeaseID, Result: []byte(`1`), Request: []byte(`1`),
		Error: api.TaskError{Code: "x"}, RetryAfterMS: 1, NotForMe: kind == api.CallRelease && rapid.Bool().Draw(t, "not for me")})
	if out.Err == nil && kind == api.CallRequestInput {
		m.asked = append(m.asked, c.ID)
	}
}

func (m *dispatchModel) answerOne(*rapid.T) {
	for _, id := range m.asked {
		_, _ = m.s.Tasks().GiveInput(background, id, api.Answer{Response: []byte(`1`)}) // the task may have ended
	}
	m.asked = nil
}

// TestDispatchModel lets agents ask and wait for tasks of all kinds. After every step, each agent
// must be shown all tasks that it may have. After every dispatch, no agent may wait for a task that
// it could have. The tasks that an agent gets must be the ones that a look at all tasks would
// choose, in the same order.
func TestDispatchModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &dispatchModel{harness: newHarness(t), keys: rapid.SampledFrom([][]string{{""}, {"", "k", "l"}}).Draw(t, "keys")}
		defer m.close()
		for i := range 12 { // more than addressedMax
			m.agents = append(m.agents, fmt.Sprint("a", i))
		}
		m.dispatcher.flags = &m.flags
		m.queue("q", nil)
		m.queue("far", nil)
		m.queue("third", nil)
		for _, id := range m.agents {
			m.register(t, id)
		}
		t.Repeat(map[string]func(*rapid.T){
			"":               m.check,
			"submit":         m.submitSome,
			"submit more":    m.submitSome,
			"register":       m.registerOne,
			"register more":  m.registerOne,
			"configure":      m.configureOne,
			"ask":            m.ask,
			"ask more":       m.ask,
			"ask again":      m.ask,
			"dispatch":       m.dispatch,
			"dispatch again": m.dispatch,
			"dispatch fresh": func(*rapid.T) {
				m.dispatcher.dispatch(false)
				m.takeUp()
			},
			"flag": func(t *rapid.T) {
				m.flags.flag = nil
				if tag := rapid.SampledFrom([]string{"", "t", "v", "nobody"}).Draw(t, "tag"); tag != "" {
					m.flags.flag = &typeFlag{"x": tag}
				}
			},
			"grant":  m.grantOne,
			"call":   m.callOne,
			"answer": m.answerOne,
			"cancel": func(t *rapid.T) {
				for _, c := range m.s.state.ordered(func(*task) bool { return true }) {
					if rapid.IntRange(0, 9).Draw(t, "cancel") == 0 {
						_, err := m.s.Tasks().Cancel(background, c.id)
						m.must(err)
					}
				}
			},
			"reassign": func(t *rapid.T) {
				if tasks := m.s.state.ordered(func(*task) bool { return true }); len(tasks) > 0 {
					id := tasks[rapid.IntRange(0, len(tasks)-1).Draw(t, "task")].id
					_, _ = m.s.Router().Reassign(background, id, rapid.SampledFrom(m.agents).Draw(t, "agent")) // it may not suit
				}
			},
			"drain": func(t *rapid.T) {
				if a := m.anyAgent(t); a != nil {
					m.must(m.s.Agents().Drain(background, a.id, !a.draining.Load()))
				}
			},
			"remove": func(t *rapid.T) {
				if a := m.anyAgent(t); a != nil && rapid.Bool().Draw(t, "really") {
					m.must(m.s.Agents().Remove(background, a.id))
					m.waiting = slices.DeleteFunc(m.waiting, func(p *poll) bool { return p.agent == a })
				}
			},
			"new leader": func(t *rapid.T) {
				if rapid.IntRange(0, 3).Draw(t, "really") == 0 {
					m.lead()
					m.dispatcher.flags, m.waiting, m.chosen = &m.flags, nil, nil
				}
			},
			"give up": func(t *rapid.T) {
				if len(m.waiting) > 0 {
					m.dispatcher.wait(m.waiting[0], false)
					m.waiting = m.waiting[1:]
				}
			},
			"time passes": func(t *rapid.T) {
				m.pass(rapid.SampledFrom([]int64{1, 30, 110, 600, 3_000, 11_000}).Draw(t, "ms"))
			},
		})
		m.dispatch(t)
		other := m.replay()
		defer other.close()
		sameRows(t, m.rows(), other.rows())
	})
}
