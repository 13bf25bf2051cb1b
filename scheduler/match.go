package scheduler

import (
	"context"
	"slices"
	"time"

	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/scheduler/internal/ready"
)

// This file finds agents for tasks that have come or changed while the agents wait.

// Run matches tasks with waiting polls until ctx ends. It takes the state's lock.
func (d *dispatcher) Run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()

	pause := idlePause
	for {
		periodic := false
		select {
		case <-d.wake:
		case <-timer.C:
			periodic = true
		case <-ctx.Done():
			return
		}

		// A wakeup must not postpone the next check, or a busy dispatcher would never make one.
		next := d.step(periodic)
		if periodic || next < pause {
			pause = next
			timer.Reset(service.Aligned(pause))
		}
	}
}

// step dispatches, and returns the time until the next periodic check. It takes the state's lock.
func (d *dispatcher) step(periodic bool) (pause time.Duration) {
	if d.dispatch(periodic) {
		return lookPause
	}
	if d.watching.Load() {
		return rematchEvery
	}
	return idlePause
}

// contended reports whether tasks and polls wait together, so that they may match just because time
// passes.
func (q *queue) contended() bool {
	return q.ready.Len() > 0 && len(q.pollers) > 0 && !q.config.Halted()
}

// watch makes the dispatcher check the queues often if a queue is contended. Call it when the queue
// has got a poll. New tasks need no call, because dispatch sees them.
func (d *dispatcher) watch(q *queue) {
	if q.contended() && !d.watching.Swap(true) {
		d.wake.signal()
	}
}

// wakeup wakes a goroutine that waits for work. Signals that it has not received yet count as one.
type wakeup chan struct{}

func newWakeup() wakeup { return make(wakeup, 1) }

// signal never waits, and needs no lock.
func (w wakeup) signal() {
	select {
	case w <- struct{}{}:
	default:
	}
}

// pending reports whether the dispatcher has something to do.
func (d *dispatcher) pending() bool { return len(d.fresh) > 0 || len(d.freedAgents) > 0 }

// dispatch gives tasks to the waiting polls of freed agents, and offers fresh tasks to all waiting
// polls. more is true if widen has not checked all tasks yet and must continue soon.
// It takes the state's lock.
func (d *dispatcher) dispatch(periodic bool) (more bool) {
	d.checkMemory()

	d.state.Lock()
	defer d.state.Unlock()
	if periodic {
		d.watching.Store(false)
		d.followFlags(d.now())
		for _, q := range d.state.queues {
			if q.ready.Len() > 0 && len(q.pollers) > 0 {
				d.fresh[q] = struct{}{}
				d.offerTrials(q)
			}
			d.trainWanted(q)
		}
	}
	for a := range d.freedAgents {
		delete(d.freedAgents, a)
		for _, p := range slices.Clone(a.polls) {
			d.collect(p)
			if len(p.chosen) > 0 {
				d.wait(p, false)
				p.end()
			}
		}
	}
	for q := range d.fresh {
		delete(d.fresh, q)
		if q.ready.Len() > 0 && len(q.pollers) > 0 {
			d.routeFresh(q)
			more = d.match(q) || more
			if q.contended() {
				d.watching.Store(true)
			}
		} else {
			q.forget()
		}
	}
	return more
}

// markFresh makes the dispatcher offer a task to the waiting polls.
func (d *dispatcher) markFresh(t *task) {
	q := t.queue
	if !t.fresh {
		t.fresh = true
		q.fresh = append(q.fresh, t)
	}
	d.fresh[q] = struct{}{}
}

// rematch makes the dispatcher match all tasks of a queue again. Tasks with vectors are compared
// with the agents anew.
func (d *dispatcher) rematch(q *queue) {
	now := d.now()
	for p := range q.queued {
		for t := range q.queued[p].Values() {
			q.trainings.want(t)
			if t.routed || t.prefers() || len(t.Declined) > 0 {
				t.routed = false // even if it is reserved: it may become ready again
				t.settle(now)
			}
		}
	}
	d.offerAll(q)
}

// rematchFor calls rematch for all queues that an agent serves.
func (d *dispatcher) rematchFor(a *agent) {
	for q := range d.state.queuesOf(a) {
		d.rematch(q)
	}
}

// offerAll makes the dispatcher offer all ready tasks of a queue to the waiting polls again.
func (d *dispatcher) offerAll(q *queue) {
	q.anew = true
	q.rematches++
	d.fresh[q] = struct{}{}
}

// routeFresh compares fresh tasks (see queue.fresh) with the queue's agents.
func (d *dispatcher) routeFresh(q *queue) {
	for batch := routeBatch; ; {
		tasks := q.toRoute(batch)
		if len(tasks) == 0 {
			return
		}
		if !d.compareAll(q, tasks) {
			batch = 1 // a single task takes less time, so a change is less likely
		}
	}
}

// compareAll compares tasks with the agents of their queue. It releases the lock meanwhile if there
// is a slow comparison. If agents or classifiers have changed meanwhile, it discards the results
// and returns false.
func (d *dispatcher) compareAll(q *queue, tasks []*task) (current bool) {
	now, rematches := d.now(), q.rematches
	queries, found := make([]query, len(tasks)), make([]ranking, len(tasks))
	slow := false
	for i, t := range tasks {
		queries[i] = d.query(t, now)
		slow = slow || queries[i].slow()
	}
	compare := func() {
		for i := range queries {
			found[i] = queries[i].run()
		}
	}
	if slow {
		d.state.unlocked(compare)
	} else {
		compare()
	}
	if d.closed || q.rematches != rematches {
		return false
	}
	for i, t := range tasks {
		// An agent may have leased the task meanwhile, and handed it back.
		if t.Queued() && t.byVector() && len(t.Declined) == len(queries[i].declined) {
			t.route(found[i], now)
			t.settle(now)
		}
	}
	return true
}

// toRoute returns at most limit fresh tasks that were not compared with the agents yet.
func (q *queue) toRoute(limit int) (tasks []*task) {
	add := func(t *task) (more bool) {
		if t.Queued() && !t.routed && t.byVector() {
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
// again when its agent has room (agentFreed). So a waiting poll can only miss tasks that are added
// or change later. push, widen and rematch mark these tasks.
func (d *dispatcher) match(q *queue) (more bool) {
	now := d.now()
	more = d.widen(q, now)
	d.followMemory(q)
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
		best := d.choose(t, now)
		if best.Agent == nil {
			t.waiting = waitsForRoom
			return ready.Skip
		}
		p := best.Agent.open(q)
		d.reserve(p, t, best, d.decide(t, best, began), now)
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
		d.wait(p, false)
		p.end()
	}
	return more
}

// unmarked removes the tasks for which drop returns true from the list fresh, and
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
		t.waiting, q.anew = waitsForLimit, true
		if q.limits.paused() {
			t.waiting = waitsForResume
		} else if now < q.delayedUntil {
			t.waiting = waitsForDelay
		}
		return ready.Stop, true
	case this:
		q.ready.Hold(&t.Item)
		return ready.Leave, true
	case t.awaitsOffspring():
		t.waiting = waitsForMemory
		q.ready.Hold(&t.Item)
		return ready.Leave, true
	}
	return ready.Skip, false
}

// widen checks the tasks whose nextLook has passed, but at most looksMax of them. It determines
// again which agents may get each task. The task may now go to agents that are farther away, or to
// agents other than its preferred one. more is true if some of the tasks whose nextLook
// has passed are still unchecked.
func (d *dispatcher) widen(q *queue, now int64) (more bool) {
	for range looksMax {
		t, at := q.ready.NextLook()
		if at == 0 || at > now {
			return false
		}
		others, changed := t.forOthers(), d.checkLeftOver(t, now)
		if t.routed && now >= t.widenAt {
			if q.config.Routing.SpillOver {
				t.steps += 1 + int((now-t.widenAt)/max(q.config.Routing.AffinityWaitMS, 1))
			}
			changed = d.look(t, now)
		}
		t.settle(now)
		if changed || t.forOthers() != others || t.prefers() {
			d.markFresh(t)
		}
	}
	return true
}

// look compares a task with the agents again if its best agent has gone, or a better one is back.
// It need not consider agents that were registered or changed since the last comparison, because
// rematch makes a new one for them.
func (d *dispatcher) look(t *task, now int64) (changed bool) {
	first := t.First.Agent
	if i := slices.IndexFunc(t.Similars, func(c similar) bool { return c.Agent.present(now) }); i >= 0 {
		changed = t.Similars[i].Agent != first
	} else {
		changed = t.More || first != nil
	}
	if changed {
		t.route(d.query(t, now).run(), now)
	}
	t.rest(now)
	return t.First.Agent != first
}

// choose returns the best agent for a task among the agents with waiting polls. best.Agent is nil
// if none of these agents may get the task.
func (d *dispatcher) choose(t *task, now int64) (best similar) {
	q := t.queue
	consider := func(a *agent) {
		if a.free() <= 0 || a.open(q) == nil || a.draining.Load() {
			return
		}
		if offer, ok := d.may(t, a, now); ok && (best.Agent == nil || t.better(offer, best)) {
			best = offer
		}
	}
	var room [addressedMax]similar
	candidates, all := t.candidates(room[:0])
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

// candidates appends the agents that fit a task well enough to get it. If all is false,
// there may be others.
func (t *task) candidates(dst []similar) (near []similar, all bool) {
	if !t.routed || !t.byVector() {
		return nil, false
	}
	threshold, far := t.threshold()
	if far || t.More && t.Rest >= threshold {
		return nil, false // if the task is far, the fallback may allow other agents
	}
	for _, c := range t.Similars {
		if c.Similarity >= threshold && t.admits(c) {
			dst = append(dst, c)
		}
	}
	return dst, true
}
