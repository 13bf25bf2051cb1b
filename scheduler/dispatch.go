package scheduler

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/answers"
	"github.com/vectord/vectord/internal/requests"
	"github.com/vectord/vectord/scheduler/format"
	"github.com/vectord/vectord/scheduler/ready"
	"github.com/vectord/vectord/scheduler/refuse"
)

const (
	// scanMax is the maximum number of tasks that one walk visits. A walk finds tasks for one poll,
	// or for all waiting polls together.
	scanMax = 16_384
	// looksMax bounds the tasks that the method widen checks while it holds the lock. The
	// dispatcher checks the remaining tasks after lookPause.
	looksMax  = 128
	lookPause = time.Millisecond
	// routeBatch is how many tasks are compared with the agents before the lock is taken again.
	routeBatch = 64
	// With up to smallRegistry agents, it is cheap to compare a task with all of them under the
	// lock. With more agents, a poll compares at most comparedMax tasks and leaves further tasks to
	// the next poll or to the dispatcher.
	smallRegistry = 256
	comparedMax   = 8
	// A poll passes up to passedMax tasks that are too far from its agent without comparing them with
	// the other agents. But it compares the first aheadMax of them, so that later polls pass fewer.
	passedMax = 1024
	aheadMax  = 8
	// rethinkEvery is how often the dispatcher checks the queues even if nothing wakes it. Some
	// tasks can be leased just because time has passed: a rate limit allows the next one, or a task
	// has waited long enough for the agents near it.
	rethinkEvery = 25 * time.Millisecond
)

// leaseBytesMax bounds the bodies of the tasks that one lease returns. A single larger task is
// returned alone.
const leaseBytesMax = 16 << 20

// poll is a call of Lease. The scheduler's mu guards it.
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
	decision     *vectord.Decision // nil if every agent of the queue could get the task
	durable      bool
	leaseSeconds int // unless the request says otherwise
	size         int
	dependsOn    []vectord.TaskID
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

// enqueue adds a queued task to the tasks that wait for an agent.
func (s *Scheduler) enqueue(t *task, now int64) {
	t.Since, t.routed, t.steps, t.widenAt, t.comparison = now, false, 0, 0, comparison{}
	if t.constrained() {
		t.waiting = "no suitable agent has asked"
	}
	s.push(t, now)
}

// push makes a task ready. A new poll scans all ready tasks itself, so push marks the task only for
// polls that already wait.
func (s *Scheduler) push(t *task, now int64) {
	t.queue.flagged.set(t, t.queue.flagged.choose(t))
	t.queue.makeReady(t, now)
	if len(t.queue.pollers) > 0 {
		s.markFresh(t)
	}
}

// makeReady adds a task to q.ready, from which agents get their tasks.
func (q *queue) makeReady(t *task, now int64) {
	q.ready.Push(t, &t.Item, ready.Class{Priority: t.priority(), Key: t.new.FairnessKey, Weight: t.new.FairnessWeight,
		Constrained: t.constrained()})
	t.settle(now)
}

// unready undoes makeReady, if the task is ready.
func (q *queue) unready(t *task) {
	delete(q.flagged.tags, t)
	q.ready.Remove(&t.Item)
}

func (q *queue) order(now int64, open bool) ready.Order {
	return ready.Order{Now: now, AgingMillis: int64(q.config.AgingSeconds) * 1000, Limit: scanMax, Open: open}
}

// markFresh makes the dispatcher offer a task to the waiting polls.
func (s *Scheduler) markFresh(t *task) {
	q := t.queue
	if !t.fresh {
		t.fresh = true
		q.fresh = append(q.fresh, t)
	}
	s.fresh[q] = struct{}{}
}

// dequeue removes a task that is no longer queued.
func (s *Scheduler) dequeue(t *task) {
	t.queue.unready(t)
	t.comparison, t.waiting = comparison{}, ""
}

// freed makes the dispatcher choose tasks for the waiting polls of an agent, because the agent may
// have room for more tasks.
func (s *Scheduler) freed(a *agent) {
	if len(a.polls) > 0 {
		s.freedAgents[a] = struct{}{}
	}
}

// reserve chooses a task for a poll. The task stays reserved until unreserve.
func (s *Scheduler) reserve(p *poll, t *task, d *vectord.Decision, now int64) {
	q := t.queue
	q.unready(t)
	q.reserved++
	q.limits.Hold(t.new.FairnessKey)
	q.limits.Spend(t.new.FairnessKey, now)
	p.agent.reserved++
	s.turns++
	p.agent.turn, p.agent.idleAt = s.turns, now
	if p.chosen == nil {
		p.chosen = make([]choice, 0, min(p.want, q.ready.Len()+1))
	}
	p.chosen, t.chosenBy = append(p.chosen, choice{t, d, q.durable(), q.config.LeaseSeconds, t.size, t.new.DependsOn}), p
	p.bytes += t.size
	s.metrics.Assigned(now - t.Since)
}

// unreserve ends the reservation of a task after its grant was applied or has failed.
func (s *Scheduler) unreserve(p *poll, t *task) {
	t.queue.reserved--
	t.queue.limits.LetGo(t.new.FairnessKey)
	p.agent.reserved--
	if t.chosenBy != p { // it was granted, queued again, and is now chosen for another poll
		return
	}
	t.chosenBy = nil
	if t.Status == vectord.TaskQueued && !t.Queued() && s.tasks[t.id] == t {
		s.push(t, s.now())
	}
}

// collect chooses tasks for a poll. The scheduler's mu is held.
func (s *Scheduler) collect(p *poll) {
	now := s.now()
	if p.room() <= 0 || p.agent.status(now) == vectord.AgentDraining {
		return
	}
	var done effort
	p.agent.firstQueue = (p.agent.firstQueue + 1) % len(p.agent.config.Queues)
	for q := range s.sources(p) {
		if p.room() <= 0 {
			return
		}
		s.widen(q, now)
		a := p.agent.at(q)
		q.ready.Walk(q.order(now, a.Serves), q.ready.Suiting(a), func(t *task) ready.Verdict {
			if p.room() <= 0 {
				return ready.Stop
			}
			if v, held := q.heldBack(t, now); held {
				return v
			}
			began := t.began()
			if !t.routed && len(t.new.Vector) > 0 && t.new.AgentID == "" {
				of := s.registered().byQueue[q.name]
				if s.pass(&done, t, p.agent, len(of.List) > smallRegistry) {
					return ready.Skip
				}
				t.route(of.Nearest(t.new.Vector, t.tags(), "", q.config.Routing.SimilarityMargin, now), now)
				t.settle(now)
			}
			if _, ok := s.may(t, p.agent, now); !ok {
				t.waiting = "no suitable agent"
				return ready.Skip
			}
			s.reserve(p, t, s.decide(t, p.agent, began), now)
			return ready.Take
		})
	}
}

// effort counts what a poll does with the tasks that were not compared with the agents yet.
type effort struct {
	compared int // with many agents
	ahead    int // compared although they are too far from the poll's agent
	passed   int // not compared because they are too far from the poll's agent
}

// pass reports whether a poll of agent a skips a task without comparing it with all agents. With
// many agents, a comparison takes long.
func (s *Scheduler) pass(done *effort, t *task, a *agent, many bool) bool {
	if done.passed < passedMax && t.beyond(a) {
		if !many && done.ahead < aheadMax {
			done.ahead++
			return false
		}
		done.passed++
		t.waiting = "no suitable agent"
		return true
	}
	if many && done.compared == comparedMax {
		s.markFresh(t) // left to the next poll, or to the dispatcher if a poll waits
		return true
	}
	done.compared++
	return false
}

// began returns the current time, from which decide measures how long the choice of an agent takes.
// If any agent of the queue may get the task, decide records nothing. Then began returns zero and
// saves reading the clock.
func (t *task) began() (now time.Time) {
	if t.constrained() {
		now = time.Now()
	}
	return now
}

// decide returns the reasons why an agent gets a task, or nil if any agent of the queue may get it.
func (s *Scheduler) decide(t *task, a *agent, began time.Time) *vectord.Decision {
	if !t.constrained() {
		return nil
	}
	d := s.explain(t, a, began, candidatesMax)
	d.At = vectord.Timestamp(s.now())
	return d
}

// sources yields the queues from which a poll may get tasks. These are the queues that its agent
// serves, starting with firstQueue, and the queues whose fallback is one of these queues or the
// agent itself.
func (s *Scheduler) sources(p *poll) func(yield func(*queue) bool) {
	return func(yield func(*queue) bool) {
		names := p.agent.config.Queues
		first := p.agent.firstQueue
		for i := range names {
			q := s.queues[names[(i+first)%len(names)]]
			if q == nil || p.only != nil && p.only != q {
				continue
			}
			if !yield(q) {
				return
			}
			for _, other := range s.fallbacks["queue:"+q.name] {
				if !yield(other) {
					return
				}
			}
		}
		for _, other := range s.fallbacks["agent:"+p.agent.id] {
			if !slices.Contains(names, other.name) && !yield(other) {
				return
			}
		}
	}
}

// relateFallbacks updates s.fallbacks after the configuration of a queue has changed.
func (s *Scheduler) relateFallbacks() {
	s.fallbacks = map[string][]*queue{}
	for _, q := range s.queues {
		if f := q.config.Routing.Fallback; f != "wait" && f != "any" && f != "reject" {
			s.fallbacks[f] = append(s.fallbacks[f], q)
		}
	}
	s.relatePolls()
}

// relatePolls updates the pollers of all queues. It is called when the fallback of a queue has
// changed, or the list of queues that an agent serves.
func (s *Scheduler) relatePolls() {
	for _, q := range s.queues {
		clear(q.pollers)
	}
	for _, a := range s.agents {
		for _, p := range a.polls {
			for q := range s.sources(p) {
				q.pollers[a] = struct{}{}
			}
		}
	}
}

// wait adds a poll to the waiting polls of its agent if the parameter waits is set, and otherwise
// removes it.
func (s *Scheduler) wait(p *poll, waits bool) {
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
	for q := range s.sources(p) {
		if len(a.polls) > 0 {
			q.pollers[a] = struct{}{}
		} else {
			delete(q.pollers, a)
		}
	}
	if len(a.polls) == 0 {
		for q := range s.queuesOf(a) {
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

// dispatchLoop matches tasks with waiting polls for as long as this node leads.
func (s *Scheduler) dispatchLoop(l *leadership) {
	tick := time.NewTicker(rethinkEvery)
	defer tick.Stop()
	every := rethinkEvery
	for {
		periodic := false
		select {
		case <-s.dispatchWake:
		case <-tick.C:
			periodic = true
		case <-l.stop.Done():
			return
		}
		next := rethinkEvery
		if s.dispatch(periodic) {
			next = lookPause
		}
		if next != every {
			every = next
			tick.Reset(every)
		}
	}
}

// kick wakes the dispatcher.
func (s *Scheduler) kick() {
	select {
	case s.dispatchWake <- struct{}{}:
	default:
	}
}

// dispatch gives tasks to the waiting polls of freed agents, and offers fresh tasks to all waiting
// polls. The result more is true if widen has not checked all tasks yet and must continue soon.
func (s *Scheduler) dispatch(periodic bool) (more bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if periodic {
		s.followFlags(s.now())
		for _, q := range s.queues {
			if q.ready.Len() > 0 && len(q.pollers) > 0 {
				s.fresh[q] = struct{}{}
			}
		}
	}
	for a := range s.freedAgents {
		delete(s.freedAgents, a)
		for _, p := range slices.Clone(a.polls) {
			if s.collect(p); len(p.chosen) > 0 {
				s.wait(p, false)
				p.end()
			}
		}
	}
	for q := range s.fresh {
		delete(s.fresh, q)
		if q.ready.Len() > 0 && len(q.pollers) > 0 {
			s.routeFresh(q)
			more = s.match(q) || more
		} else {
			q.forget()
		}
	}
	return more
}

// routeFresh compares fresh tasks (see queue.fresh) with the queue's agents. If there are many
// agents, it releases the lock while it compares.
func (s *Scheduler) routeFresh(q *queue) {
	for batch := routeBatch; ; {
		tasks := q.toRoute(batch)
		if len(tasks) == 0 {
			return
		}
		of, now, rethought, margin := s.registered().byQueue[q.name], s.now(), q.rethought, q.config.Routing.SimilarityMargin
		found := make([]comparison, len(tasks))
		compare := func() {
			for i, t := range tasks {
				found[i] = of.Nearest(t.new.Vector, t.tags(), "", margin, now)
			}
		}
		if len(of.List) <= smallRegistry {
			compare()
		} else {
			s.mu.Unlock()
			compare()
			s.mu.Lock()
		}
		if q.rethought != rethought { // agents have changed meanwhile, so the comparison is outdated
			batch = 1 // a single task takes less time, so a change is less likely
			continue
		}
		for i, t := range tasks {
			if t.Queued() {
				t.route(found[i], now)
				t.settle(now)
			}
		}
	}
}

// toRoute returns at most limit fresh tasks that were not compared with the agents yet.
func (q *queue) toRoute(limit int) (tasks []*task) {
	add := func(t *task) (more bool) {
		if t.Queued() && !t.routed && len(t.new.Vector) > 0 && t.new.AgentID == "" {
			tasks = append(tasks, t)
		}
		return len(tasks) < limit
	}
	if !q.anew {
		for _, t := range q.fresh {
			if !add(t) {
				break
			}
		}
		return tasks
	}
	for p := len(q.queued) - 1; p >= 0 && len(tasks) < limit; p-- {
		for t := range q.queued[p].Values() {
			if !add(t) {
				break
			}
		}
	}
	return tasks
}

// match gives waiting polls the queue's fresh tasks, and the tasks that a limit held back. The
// result more is true if widen has not checked all tasks yet and must continue soon.
//
// Invariant: after match, there is no ready task that a waiting poll with room could get. The
// exceptions are tasks that a limit holds back, and tasks that the next call of match will offer
// because of q.fresh or q.anew.
//
// For this, match need not visit all ready tasks. A poll scans all of them before it waits, and
// again when its agent has room (freed). So a waiting poll can only miss tasks that are added or
// change later. push, widen and rethink mark these tasks.
func (s *Scheduler) match(q *queue) (more bool) {
	now := s.now()
	more = s.widen(q, now)
	room := 0
	for a := range q.pollers {
		if a.open(q) != nil {
			room += a.free()
		}
		if room >= q.ready.Len() {
			break
		}
	}
	if room <= 0 {
		q.forget()
		return more
	}
	tasks := q.ready.All()
	if !q.anew {
		tasks = q.ready.Fresh(func(yield func(*ready.Item[*task]) bool) {
			for i := 0; i < len(q.fresh) && yield(&q.fresh[i].Item); i++ {
			}
		})
	}
	q.anew = false
	filled := map[*poll]struct{}{}
	q.ready.Walk(q.order(now, false), tasks, func(t *task) ready.Verdict {
		if room <= 0 {
			return ready.Stop
		}
		if v, held := q.heldBack(t, now); held {
			return v
		}
		q.ready.Release(&t.Item)
		t.fresh = false
		began := t.began()
		best := s.choose(t, now)
		if best.Agent == nil {
			t.waiting = "no suitable agent is free"
			return ready.Skip
		}
		p := best.Agent.open(q)
		s.reserve(p, t, s.decide(t, best.Agent, began), now)
		filled[p] = struct{}{}
		room--
		return ready.Take
	})
	if room <= 0 || q.anew {
		q.fresh = unmarked(q.fresh, func(*task) bool { return true })
	} else {
		q.fresh = unmarked(q.fresh, func(t *task) bool { return !t.fresh || !t.Queued() || q.ready.Held(&t.Item) })
	}
	for p := range filled {
		s.wait(p, false)
		p.end()
	}
	return more
}

// unmarked removes the tasks for which the function drop returns true from the list fresh, and
// marks them as not fresh.
func unmarked(fresh []*task, drop func(*task) bool) []*task {
	return slices.DeleteFunc(fresh, func(t *task) bool {
		t.fresh = !drop(t)
		return !t.fresh
	})
}

// forget clears the list of fresh tasks. It is called when no waiting poll could get one of them. A
// poll that is made later, or gets room later, scans all tasks itself.
func (q *queue) forget() {
	q.fresh, q.anew = unmarked(q.fresh, func(*task) bool { return true }), false
}

// heldBack reports whether a limit keeps a task from being leased. The result v tells the walk to
// skip the task's lane or to stop.
func (q *queue) heldBack(t *task, now int64) (v ready.Verdict, held bool) {
	all, this := q.limited(t, now)
	switch {
	case all:
		t.waiting, q.anew = "limit of the queue", true
		if q.limits.Paused() {
			t.waiting = "the queue is paused"
		}
		return ready.Stop, true
	case this:
		q.ready.Hold(&t.Item)
		return ready.Leave, true
	}
	return ready.Skip, false
}

// widen checks the tasks whose nextLook has passed, but at most looksMax of them. It determines
// again which agents may get each task. The task may now go to agents that are farther away, or to
// agents other than its preferred one. The result more is true if some of the tasks whose nextLook
// has passed are still unchecked.
func (s *Scheduler) widen(q *queue, now int64) (more bool) {
	for range looksMax {
		t, at := q.ready.NextLook()
		if at == 0 || at > now {
			return false
		}
		threshold, far := t.threshold()
		if t.routed && now >= t.widenAt {
			t.steps += 1 + int((now-t.widenAt)/max(q.config.Routing.AffinityWaitMS, 1))
			s.look(t, now)
		}
		t.settle(now)
		if threshold2, far2 := t.threshold(); threshold2 != threshold || far2 != far || t.prefers() {
			s.markFresh(t)
		}
	}
	return true
}

// look finds the nearest active agent of a task again, because agents may have gone online or
// offline since the last comparison. It need not consider agents that were registered or changed
// since then, because rethink makes a new comparison for them.
func (s *Scheduler) look(t *task, now int64) {
	for _, c := range t.Similars {
		if c.Agent.status(now) == vectord.AgentActive {
			t.route(comparison{Similars: t.Similars, More: t.More, Best: c.Similarity, Around: t.Around}, now)
			return
		}
	}
	if !t.More {
		t.route(comparison{Similars: t.Similars}, now)
		return
	}
	of := s.registered().byQueue[t.queue.name]
	t.route(of.Nearest(t.new.Vector, t.tags(), "", t.queue.config.Routing.SimilarityMargin, now), now)
}

// choose returns the best agent for a task among the agents with waiting polls. best.Agent is nil
// if none of these agents may get the task.
func (s *Scheduler) choose(t *task, now int64) (best similar) {
	q := t.queue
	consider := func(a *agent) {
		if a.free() <= 0 || a.open(q) == nil || a.draining.Load() {
			return
		}
		if near, ok := s.may(t, a, now); ok && (best.Agent == nil || q.better(similar{Agent: a, Similarity: near}, best)) {
			best = similar{Agent: a, Similarity: near}
		}
	}
	candidates, all := t.candidates()
	threshold, far := t.threshold()
	switch {
	case all:
		for _, c := range candidates {
			consider(c.Agent)
		}
	case t.Around != nil && !far && threshold >= t.Around.From:
		for a := range t.Around.All {
			consider(a)
		}
	default:
		for a := range q.pollers {
			consider(a)
		}
	}
	return best
}

// candidates returns agents that are near enough to get a task. If the result all is false, there
// may be other agents that are near enough.
func (t *task) candidates() (near []similar, all bool) {
	if !t.routed || len(t.new.Vector) == 0 || t.new.AgentID != "" {
		return nil, false
	}
	threshold, far := t.threshold()
	if far {
		return nil, false // the fallback may allow other agents
	}
	for i, c := range t.Similars {
		if c.Similarity < threshold {
			return t.Similars[:i], true
		}
	}
	return t.Similars, !t.More
}

// Lease implements the server's Scheduler.
func (s *Scheduler) Lease(ctx context.Context, r vectord.LeaseRequest) ([]vectord.Task, error) {
	if err := r.Check(); err != nil {
		return nil, err
	}
	p, err := s.poll(ctx, &r)
	if err != nil || len(p.chosen) == 0 {
		return nil, err
	}
	if p.waited {
		if err := requests.Recheck(ctx); err != nil {
			s.putBack(p, 0)
			return nil, err
		}
	}
	answer := answers.Lease{Room: leaseBytesMax, Parent: s.parent}
	for i, c := range p.chosen {
		if err := answer.Add(ctx, c.task.id, c.size, c.dependsOn); err != nil {
			if s.putBack(p, i); i == 0 {
				return nil, err
			}
			break
		}
	}
	leased, err := s.grantAll(ctx, p, r.LeaseSeconds)
	for i := range leased {
		leased[i].Parents = answer.Parents(leased[i].ID)
	}
	return leased, err
}

// putBack returns the chosen tasks of a poll to their queues, except for the first n.
func (s *Scheduler) putBack(p *poll, n int) {
	s.inMemory(func(*tx) {
		for _, c := range p.chosen[n:] {
			s.unreserve(p, c.task)
		}
		p.chosen = p.chosen[:n]
		s.freed(p.agent)
	})
}

// poll chooses tasks for a request. If there are none, it waits for up to r.WaitMS.
func (s *Scheduler) poll(ctx context.Context, r *vectord.LeaseRequest) (*poll, error) {
	l, err := s.lead()
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.agents[r.AgentID]
	if a == nil {
		return nil, refuse.NoAgent(r.AgentID)
	}
	a.seen(s.now())
	p := &poll{agent: a, want: max(r.MaxTasks, 1), filled: make(chan struct{}, 1)}
	if r.Queue != "" {
		if p.only = s.queues[r.Queue]; p.only == nil {
			return nil, refuse.NoQueue(r.Queue)
		}
		if !slices.Contains(a.config.Queues, r.Queue) {
			return nil, vectord.Errorf(vectord.KindInvalid, "queue: agent %q does not serve queue %q", a.id, r.Queue)
		}
	}
	s.collect(p)
	if len(p.chosen) > 0 || r.WaitMS <= 0 {
		return p, nil
	}
	s.wait(p, true)
	p.waited = true
	s.mu.Unlock()
	timer := time.NewTimer(millis(r.WaitMS))
	select {
	case <-p.filled:
	case <-timer.C:
	case <-ctx.Done():
	case <-l.stop.Done():
	}
	timer.Stop()
	s.mu.Lock()
	s.wait(p, false)
	a.seen(s.now())
	return p, nil
}

// grantAll leases the chosen tasks and returns those that were leased.
func (s *Scheduler) grantAll(ctx context.Context, p *poll, leaseSeconds int) (out []vectord.Task, err error) {
	durable, volatile := format.Grant{Agent: p.agent.id}, format.Grant{Agent: p.agent.id}
	for _, c := range p.chosen {
		l, g := format.Granted{ID: c.task.id, LeaseSeconds: cmp.Or(leaseSeconds, c.leaseSeconds)}, &durable
		if !c.durable {
			l.Explained, g = c.decision, &volatile
		} else if c.decision != nil {
			l.Decision, _ = json.Marshal(c.decision) // cannot fail: it is our own type
		}
		g.Leases = append(slices.Grow(g.Leases, len(p.chosen)-len(g.Leases)), l)
	}
	if len(volatile.Leases) > 0 {
		out = make([]vectord.Task, 0, len(volatile.Leases)) // before the lock is taken
		s.inMemory(func(x *tx) {
			out = x.grant(out, &volatile)
			s.granted(p, false)
		})
	}
	if len(durable.Leases) > 0 {
		// Do not pass ctx itself: even if the client has gone, the outcome must be known before the
		// tasks are unreserved.
		var value any
		value, err = s.propose(context.WithoutCancel(ctx), durable.Append(nil))
		if leased, _ := value.([]vectord.Task); len(out) == 0 {
			out = leased
		} else {
			out = append(out, leased...)
		}
		s.mu.Lock()
		s.granted(p, true)
		pending := s.pending()
		s.mu.Unlock()
		if pending {
			s.kick()
		}
	}
	for i := range out {
		if err == nil && out[i].Payload == nil {
			err = s.loadPayload(&out[i])
		}
	}
	return out, err
}

// parent returns the outcome of a task, which is empty if the task is no longer kept.
func (s *Scheduler) parent(id vectord.TaskID) (p vectord.Parent, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t, err := s.find(id)
	if t != nil {
		p = vectord.Parent{TaskID: id, Type: t.new.Type, Status: t.Status, Result: t.Result, Error: t.Failure}
	}
	return p, err
}

// granted ends the reservations of a poll's durable tasks, or of its other tasks, after their grant
// was applied or has failed.
func (s *Scheduler) granted(p *poll, durable bool) {
	for _, c := range p.chosen {
		if c.durable == durable {
			s.unreserve(p, c.task)
		}
	}
	s.freed(p.agent)
}

// pending reports whether the dispatcher has something to do.
func (s *Scheduler) pending() bool { return len(s.fresh) > 0 || len(s.freedAgents) > 0 }

// inMemory applies a change to tasks that are only in memory.
func (s *Scheduler) inMemory(apply func(x *tx)) {
	s.mu.Lock()
	s.volatile.time = max(s.volatile.time, s.lastTime, s.now())
	apply(&tx{s: s, now: s.volatile.time})
	s.announce(s.volatile.takeEnded())
	pending := s.pending()
	_, due := s.volatile.timers.next()
	sooner := due != 0 && (s.volatile.driven == 0 || due < s.volatile.driven)
	s.mu.Unlock()
	if sooner {
		s.wakeDriver()
	}
	if pending {
		s.kick()
	}
}
