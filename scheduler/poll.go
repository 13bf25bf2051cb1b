package scheduler

import (
	"context"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/ready"
)

// This file finds tasks for an agent that asks. match.go serves the agents that wait.

// poll is a call of Lease. The state's lock guards it.
type poll struct {
	waited  bool // there was no task at first
	agent   *agent
	only    *queue // nil: all queues that the agent serves
	want    int
	chosen  []choice
	bytes   int           // size of the chosen tasks' bodies
	filled  chan struct{} // signalled when tasks were chosen or the poll was ended
	waiting bool
}

// choice is a task chosen for the poll's agent. It has what grantAll needs, so that grantAll need
// not take the lock to read it.
type choice struct {
	task         *task
	decision     *api.Decision // nil if every agent of the queue could get the task
	function     string        // see chosenFunction
	durable      bool
	leaseSeconds int // unless the request says otherwise
	size         int
	dependsOn    []api.TaskID
}

func (p *poll) room() int {
	if p.bytes >= leaseBytesMax {
		return 0
	}
	return min(p.want-len(p.chosen), p.agent.free())
}

// end wakes the caller of Lease if it waits.
func (p *poll) end() {
	select {
	case p.filled <- struct{}{}:
	default:
	}
}

// poll chooses tasks for a request. If there are none, it waits for up to r.WaitMS. It takes the
// state's lock.
func (d *dispatcher) poll(ctx context.Context, r *api.LeaseRequest) (*poll, error) {
	d.checkMemory()

	d.state.Lock()
	defer d.state.Unlock()
	if d.closed {
		return nil, errNotLeader()
	}
	a := d.state.agents[r.AgentID]
	if a == nil {
		return nil, errNoAgent(r.AgentID)
	}
	a.asks(d.now())
	p := &poll{agent: a, want: max(r.MaxTasks, 1), filled: make(chan struct{}, 1)}
	if r.Queue != "" {
		if p.only = d.state.queues[r.Queue]; p.only == nil {
			return nil, errNoQueue(r.Queue)
		}
		if !slices.Contains(a.config.Queues, r.Queue) {
			return nil, api.Errorf(api.KindInvalid, "queue: agent %q does not serve queue %q", a.id, r.Queue)
		}
	}
	for q := range d.sources(p) {
		if q.ready.Len() == 0 || !d.awaitWanted(ctx, q, withAgents, a) {
			continue
		}
		if d.closed {
			return nil, errNotLeader()
		}
		if d.state.agents[a.id] != a {
			return nil, errNoAgent(r.AgentID)
		}
	}
	p = d.confirm(p)
	d.collect(p)
	if len(p.chosen) > 0 || r.WaitMS <= 0 {
		return p, nil
	}
	d.wait(p, true)
	p.waited = true
	d.state.Unlock()
	began, timer := time.Now(), time.NewTimer(millis(r.WaitMS))
	select {
	case <-p.filled:
	case <-timer.C:
	case <-ctx.Done():
	case <-d.stop.Done():
	}
	timer.Stop()
	d.state.Lock()
	if d.closed {
		p.chosen = nil // close has ended their reservations
		return p, nil
	}
	d.wait(p, false)
	a.asks(d.now())
	// A manual clock would move on without an agent that is slow to confirm.
	if r.Confirm && !d.manual && len(p.chosen) > 0 && time.Since(began) >= confirmAfter {
		d.awaitConfirmation(ctx, p)
		return &poll{agent: a}, nil
	}
	return p, nil
}

// collect chooses tasks for a poll. The state's lock is held.
func (d *dispatcher) collect(p *poll) {
	now := d.now()
	if p.room() <= 0 || p.agent.status(now) == api.AgentDraining {
		return
	}
	var done effort
	p.agent.firstQueue = (p.agent.firstQueue + 1) % len(p.agent.config.Queues)
	for q := range d.sources(p) {
		if p.room() <= 0 {
			return
		}
		d.widen(q, now)
		d.followMemory(q)
		a, shunned, shunnedMax := p.agent.at(q), 0, p.agent.shunnedMax(now)
		q.ready.Walk(q.order(now, a.Serves), q.ready.Suiting(a), func(t *task) ready.Verdict {
			if p.room() <= 0 {
				return ready.Stop
			}
			if v, held := q.heldBack(t, now); held {
				return v
			}
			began := t.began()
			if !t.routed && t.byVector() {
				if d.pass(&done, t, p.agent, len(d.registered().of(q.name).List) > smallRegistry || t.new.Parts != "") {
					return ready.Skip
				}
				t.route(d.query(t, now).run(), now)
				t.settle(now)
			}
			offer, ok := d.eligible(t, p.agent, now)
			if !ok {
				t.waiting = waitsForAgent
				return ready.Skip
			}
			if d.shuns(t, offer, now) {
				if shunned++; shunned > shunnedMax {
					return ready.Stop
				}
				return ready.Skip
			}
			d.reserve(p, t, offer, d.decide(t, offer, began), now)
			return ready.Take
		})
		p.agent.noteShunned(q, shunned, now)
	}
}

// effort counts what a poll does with the tasks that were not compared with the agents yet.
type effort struct {
	compared int // with many agents, or by many parts
	ahead    int // compared although they are too far from the poll's agent
	passed   int // not compared because they are too far from the poll's agent
}

// pass reports whether a poll of agent a skips a task without comparing it with all agents. With
// many agents or parts, a comparison takes long.
func (d *dispatcher) pass(done *effort, t *task, a *agent, many bool) bool {
	if done.passed < passedMax && t.beyond(a) {
		if !many && done.ahead < aheadMax {
			done.ahead++
			return false
		}
		done.passed++
		t.waiting = waitsForAgent
		return true
	}
	if many && done.compared == comparedMax {
		d.markFresh(t) // left to the next poll, or to the dispatcher if a poll waits
		return true
	}
	done.compared++
	return false
}

// reserve chooses a task for a poll. The task stays reserved until unreserve.
func (d *dispatcher) reserve(p *poll, t *task, offer similar, decision *api.Decision, now int64) {
	q := t.queue
	t.unshare()
	if t.suspect() {
		p.agent.suspect = t
	}
	q.unready(t)
	q.reserved++
	q.streaks.beginTrial(offer, now)
	q.limits.hold(t.new.FairnessKey)
	q.limits.spend(t.new.FairnessKey, now)
	q.limits.giveTurn(t, now)
	p.agent.reserved++
	d.turns++
	p.agent.turn, p.agent.idleAt = d.turns, now
	if p.chosen == nil {
		p.chosen = make([]choice, 0, min(p.want, q.ready.Len()+1))
	}
	t.chosenBy = p
	q.limits.countRun(t)
	p.chosen = append(p.chosen, choice{t, decision, t.chosenFunction(p.agent), q.durable(), q.config.LeaseSeconds, int(t.size), t.new.DependsOn})
	p.bytes += int(t.size)
	d.state.metrics.assigned(now - t.Since)
}

// unreserve ends the reservation of a task after its grant was applied or has failed.
func (d *dispatcher) unreserve(p *poll, t *task) {
	t.queue.reserved--
	t.queue.limits.letGo(t.new.FairnessKey)
	p.agent.reserved--
	if t.chosenBy != p { // it was granted, queued again, and is now chosen for another poll
		return
	}
	t.chosenBy = nil
	t.queue.limits.countRun(t)
	if t.Status == api.TaskQueued && !t.Queued() && d.state.tasks[t.id] == t {
		d.push(t, d.now())
	}
}

// granted ends the reservations of a poll's durable tasks, or of its other tasks, after their grant
// was applied or has failed.
func (d *dispatcher) granted(p *poll, durable bool) {
	if d.closed {
		return
	}
	for _, c := range p.chosen {
		if c.durable == durable {
			d.unreserve(p, c.task)
		}
	}
	d.agentFreed(p.agent)
}

// putBack returns the chosen tasks of a poll to their queues, except for the first n.
func (d *dispatcher) putBack(p *poll, n int) {
	if !d.closed {
		for _, c := range p.chosen[n:] {
			d.unreserve(p, c.task)
		}
		d.agentFreed(p.agent)
	}
	p.chosen = p.chosen[:n]
}

// began returns the current time, from which decide measures how long the choice of an agent takes.
// If any agent of the queue may get the task, decide records nothing. Then began returns zero and
// saves reading the clock.
func (t *task) began() (now time.Time) {
	if t.choosy() {
		now = time.Now()
	}
	return now
}

// decide returns the reasons why an agent gets a task, or nil if any agent of the queue may get it.
func (d *dispatcher) decide(t *task, chosen similar, began time.Time) *api.Decision {
	if !t.choosy() {
		return nil
	}
	decision := d.explain(t, chosen, began)
	decision.At = api.Timestamp(d.now())
	return decision
}

// sources yields the queues from which a poll may get tasks. These are the queues that its agent
// serves, starting with firstQueue, and the queues whose fallback is one of these queues or the
// agent itself.
func (d *dispatcher) sources(p *poll) func(yield func(*queue) bool) {
	return func(yield func(*queue) bool) {
		names := p.agent.config.Queues
		first := p.agent.firstQueue
		for i := range names {
			q := d.state.queues[names[(i+first)%len(names)]]
			if q == nil || p.only != nil && p.only != q {
				continue
			}
			if !yield(q) {
				return
			}
			for _, other := range d.fallbacks["queue:"+q.name] {
				if !yield(other) {
					return
				}
			}
		}
		for _, other := range d.fallbacks["agent:"+p.agent.id] {
			if !slices.Contains(names, other.name) && !yield(other) {
				return
			}
		}
	}
}

// relateFallbacks updates s.fallbacks after the configuration of a queue has changed.
func (d *dispatcher) relateFallbacks() {
	d.fallbacks = map[string][]*queue{}
	for _, q := range d.state.queues {
		if f := q.config.Routing.Fallback; f != "wait" && f != "any" && f != "reject" {
			d.fallbacks[f] = append(d.fallbacks[f], q)
		}
	}
	d.relatePolls()
}

// relatePolls updates the pollers of all queues. It is called when the fallback of a queue has
// changed, or the list of queues that an agent serves.
func (d *dispatcher) relatePolls() {
	for _, q := range d.state.queues {
		clear(q.pollers)
	}
	for _, a := range d.state.agents {
		for _, p := range a.polls {
			for q := range d.sources(p) {
				q.pollers[a] = struct{}{}
				d.watch(q)
			}
		}
	}
}

// wait adds a poll to the waiting polls of its agent if waits is set, and otherwise
// removes it.
func (d *dispatcher) wait(p *poll, waits bool) {
	a := p.agent
	if p.waiting == waits {
		return
	}
	p.waiting = waits
	if waits {
		a.polls = append(a.polls, p)
	} else if i := slices.Index(a.polls, p); i >= 0 {
		a.polls = slices.Delete(a.polls, i, i+1)
	}
	a.waiting.Store(int64(len(a.polls)))
	for q := range d.sources(p) {
		if len(a.polls) > 0 {
			q.pollers[a] = struct{}{}
			d.watch(q)
		} else {
			delete(q.pollers, a)
		}
	}
	if len(a.polls) == 0 {
		for q := range d.state.queuesOf(a) {
			delete(q.pollers, a)
		}
	}
}

// open returns one of the agent's waiting polls that has room for a task of the queue, or nil if no
// such poll exists.
func (a *agent) open(q *queue) *poll {
	for _, p := range a.polls {
		if p.room() > 0 && (p.only == nil || p.only == q) {
			return p
		}
	}
	return nil
}

// at returns the properties of the agent that decide which tasks of a queue it may get.
func (a *agent) at(q *queue) ready.Agent {
	own := a.traits.Load()
	return ready.Agent{ID: a.id, Queues: a.config.Queues, Tags: own.tags, Wildcard: own.wildcard,
		Serves: slices.Contains(a.config.Queues, q.name)}
}

// asks notes that the agent begins or ends a poll.
func (a *agent) asks(now int64) {
	a.seen(now)
	a.askedAt = now
}

// free returns how many more tasks the agent can take.
func (a *agent) free() int { return a.config.Capacity - len(a.held) - a.reserved }
