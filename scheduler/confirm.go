package scheduler

import (
	"context"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

// This file keeps tasks from agents whose hosts have vanished while their polls wait.
//
// Such a poll looks like any other, above all behind a proxy. A lease for it would cost the task an
// attempt and the whole time of the lease. So a poll with api.LeaseRequest.Confirm gets no tasks
// after a wait. They stay reserved, and the agent's next poll takes them. If none comes, they
// return to their queues.
//
// The alternative is to lease at once, and to take the task back from an agent that stays silent.
// That saves a round trip, but runs a task twice if only the agent's first heartbeat is lost.

const (
	// confirmAfter is the wait from which a poll no longer proves that its agent is alive. Busy
	// agents wait less, so they need no additional round trip.
	confirmAfter = 25 * time.Millisecond
	// confirmWithin is how long tasks stay reserved for the agent's next poll. A slower agent still
	// gets them if no other agent has asked.
	confirmWithin = 2 * time.Second
)

// unconfirmed is a poll that has ended, and whose chosen tasks wait for the agent's next poll.
type unconfirmed struct {
	poll   *poll
	traits *traits // of the agent, when the tasks were chosen
	timer  *time.Timer
}

// awaitConfirmation keeps the tasks of a poll for the next poll of its agent.
func (d *dispatcher) awaitConfirmation(ctx context.Context, p *poll) {
	if ctx.Err() != nil { // the agent will not learn that it should ask again
		d.putBack(p, 0)
		d.wake.signal()
		return
	}

	a, since := p.agent, p.agent.lastSeen.Load()
	u := &unconfirmed{poll: p, traits: a.traits.Load()}
	a.unconfirmed = append(a.unconfirmed, u)

	expire := func() {
		d.state.Lock()
		defer d.state.Unlock()
		if d.closed || !u.remove() {
			return
		}

		if a.lastSeen.Load() == since && len(a.polls) == 0 {
			d.markSilent(a)
		}
		d.putBack(p, 0)
		d.wake.signal()
	}
	u.timer = time.AfterFunc(confirmWithin, func() { service.Do(d.logger, expire) })
}

// remove ends the wait for a confirmation. It returns false if the wait has ended before.
func (u *unconfirmed) remove() bool {
	a := u.poll.agent
	i := slices.Index(a.unconfirmed, u)
	if i < 0 {
		return false
	}

	a.unconfirmed = slices.Delete(a.unconfirmed, i, i+1)
	u.timer.Stop()
	return true
}

// dropUnconfirmed returns all tasks that wait for the next poll of an agent.
func (d *dispatcher) dropUnconfirmed(a *agent) {
	for len(a.unconfirmed) > 0 {
		u := a.unconfirmed[0]
		u.remove()
		d.putBack(u.poll, 0)
		d.wake.signal()
	}
}

// markSilent makes an agent offline until its next sign of life, so that no task waits for it.
func (d *dispatcher) markSilent(a *agent) {
	a.silentSince.Store(d.now())
	for q := range d.state.queuesOf(a) {
		d.followVersions(q)
	}
	d.rematchFor(a)
}

// confirm returns the earlier poll whose tasks wait for p, or else p itself.
func (d *dispatcher) confirm(p *poll) *poll {
	waiting := p.agent.unconfirmed
	i := slices.IndexFunc(waiting, func(u *unconfirmed) bool { return u.poll.only == p.only })
	if i < 0 {
		return p
	}
	u := waiting[i]
	u.remove()

	earlier, kept := u.poll, min(p.want, len(u.poll.chosen))
	if u.outdated() {
		kept = 0
	}
	if kept < len(earlier.chosen) {
		d.putBack(earlier, kept)
		d.wake.signal()
	}
	if kept == 0 {
		return p
	}

	earlier.want = p.want
	return earlier
}

// outdated reports whether the agent or a queue has changed, so that the choice may be wrong.
func (u *unconfirmed) outdated() bool {
	a := u.poll.agent
	if a.traits.Load() != u.traits || a.draining.Load() {
		return true
	}
	return slices.ContainsFunc(u.poll.chosen, func(c choice) bool {
		return c.task.Status != api.TaskQueued || c.task.queue.config.Halted()
	})
}
