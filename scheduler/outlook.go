package scheduler

import (
	"context"
	"fmt"
	"math"
	"time"

	"golang.org/x/time/rate"

	"github.com/vectord/vectord/api"
)

// This file tells the owner of a manual clock whether anything can still happen at the present
// time, and when something is due next.

// Routing looks at a waiting task again and again, also if no agent will ever get it. A manual
// clock stops for these looks ever more rarely: after 1/looksPerAge of the time that the task has
// waited, and not at all after lookedAtMax.
const (
	looksPerAge = 4
	lookedAtMax = 24 * time.Hour
)

// Outlook says what a Scheduler does while its clock stands still.
type Outlook struct {
	// Busy describes something that happens or will happen without a move of the clock. If it is
	// empty, only a request can change a task.
	Busy string
	// Due is when something happens next; 0: never. It is only set if Busy is empty.
	Due int64
	// Changes grows with each change of the tasks.
	Changes uint64
}

func (o *Outlook) dueAt(at int64) {
	if at != 0 && (o.Due == 0 || at < o.Due) {
		o.Due = at
	}
}

// Outlook returns what happens now, and prompts the services that have something to do. If run is
// not zero, Outlook.Due is only about the tasks of that run.
func (s *Scheduler) Outlook(ctx context.Context, run api.TaskID) (Outlook, error) {
	if err := s.elected(ctx); err != nil {
		return Outlook{}, err
	}
	l, err := s.lead()
	if err != nil {
		return Outlook{}, err
	}
	if err := l.dispatcher.failUntaken(ctx, s.propose); err != nil {
		return Outlook{}, err
	}

	s.state.Lock()
	defer s.unlockAndWake()
	if l.dispatcher.closed {
		return Outlook{}, errNotLeader()
	}

	now := s.now()
	o := Outlook{Changes: s.state.commits + s.state.volatile.last}
	counts := func(t *task) bool { return run == api.TaskID{} || t.run() == run }
	if o.Busy = s.state.busy(now); o.Busy != "" {
		l.driver.wake.signal()
		return o, nil
	}
	if o.Busy = l.dispatcher.busy(now, &o, counts); o.Busy != "" {
		o.Due = 0
		return o, nil
	}

	for _, t := range s.state.tasks {
		if counts(t) {
			o.dueAt(t.timer)
		}
	}
	return o, nil
}

// busy describes a task that runs or a change that is under way, or returns "".
func (s *state) busy(now int64) string {
	for _, a := range s.agents {
		for _, t := range a.held {
			return fmt.Sprintf("task %s of the queue %q runs on agent %s", t.id, t.queue.name, a.id)
		}
		if a.reserved > 0 {
			return fmt.Sprintf("agent %s is getting tasks", a.id)
		}
	}

	for _, h := range [...]*timers{&s.timers, &s.volatile.timers} {
		if t, at := h.next(); t != nil && at <= now {
			return fmt.Sprintf("a timer of task %s is due", t.id)
		}
	}

	if undelivered, _, _ := s.outbox.Size(now); undelivered > 0 || s.behind.Load() || len(s.ending) > 0 {
		return "the server is writing"
	}
	return ""
}

// busy describes a task that a present agent may get now, or returns "". It notes in o when time
// alone may let an agent get one of the tasks that count.
func (d *dispatcher) busy(now int64, o *Outlook, counts func(*task) bool) string {
	for _, agent := range d.state.agents {
		if !agent.present(now) {
			continue
		}
		for q := range d.sources(&poll{agent: agent}) {
			if d.widen(q, now) {
				return fmt.Sprintf("the tasks of the queue %q are being routed", q.name)
			}
			for p := range q.queued {
				for t := range q.queued[p].Values() {
					if d.expects(t, agent, now) {
						return fmt.Sprintf("task %s of the queue %q waits for agent %s to ask", t.id, q.name, agent.id)
					}
					if counts(t) {
						o.dueAt(t.nextChance(now))
					}
				}
			}
		}
	}

	for t, w := range d.takers.watched {
		if !counts(t) {
			continue
		}
		if w.notBefore > now {
			o.dueAt(w.notBefore)
		} else if gone := d.takers.departures; len(gone) > 0 && gone[0].until > now {
			o.dueAt(gone[0].until)
		}
	}
	return ""
}

// expects reports whether an agent will get a queued task without a move of the clock, if it asks.
func (d *dispatcher) expects(t *task, a *agent, now int64) bool {
	if _, held := t.queue.limited(t, now); held || t.awaitsOffspring() {
		return false
	}
	if d.awaitsModel(t) {
		_, stuck := d.explainModel(t)
		return !stuck
	}

	if !t.routed && t.byVector() {
		t.route(d.query(t, now).run(), now)
		t.settle(now)
		d.markFresh(t)
	}
	_, ok := d.may(t, a, now)
	if ok && len(a.polls) > 0 {
		d.markFresh(t)
	}
	return ok
}

// nextChance returns when time alone may let an agent get a queued task, or 0 for never.
func (t *task) nextChance(now int64) (at int64) {
	q := t.queue
	if q.limits.paused() {
		return 0
	}

	ofQueue, ofKey := q.limits.leaseRates(t.new.FairnessKey)
	rates := []*rate.Limiter{ofQueue, ofKey}
	if step := t.Worked().NeedsTurn; step != "" {
		rates = append(rates, q.limits.stepRates(t, step)...)
	}
	at = q.delayedUntil
	for _, r := range rates {
		if spent(r, now) {
			lacking := 1 - r.TokensAt(api.Timestamp(now).Time())
			at = max(at, now+int64(math.Ceil(1000*lacking/float64(r.Limit()))))
		}
	}
	if at > now {
		return at
	}

	look, age := t.nextLook(now), now-t.Since
	if look == 0 || age > lookedAtMax.Milliseconds() {
		return 0
	}
	return max(look, now+age/looksPerAge, now+1)
}
