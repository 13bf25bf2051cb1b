package scheduler

import (
	"context"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// This file decides what happens to delegated tasks when their takers leave.
//
// A worker that stops cleanly removes its agent, and the next process registers another. So a
// removed agent counts as a taker for restartGrace. A task that is still queued after that time is
// screened again whenever the agents change, and fails if nobody is left for it. Only the leader
// knows all this.

const (
	// restartGrace is how long a worker may take to restart without failing delegated tasks.
	restartGrace = 2 * time.Minute
	// departuresMax is how many removed agents the leader remembers.
	departuresMax = 1_000
)

// takers has what the dispatcher needs to notice that a delegated task has lost its takers.
type takers struct {
	departures []departure // the oldest first
	forgotten  uint64      // how many departures have ended
	watched    map[*task]watch
}

type departure struct {
	agent *agent
	until int64
}

// watch says when a delegated task is screened again.
type watch struct {
	notBefore int64
	screened  uint64 // dispatcher.takerChanges at the last screening
}

func (k *takers) noteDeparture(a *agent, now int64) {
	if len(k.departures) == departuresMax {
		k.forgetDepartures(1)
	}
	k.departures = append(k.departures, departure{a, now + restartGrace.Milliseconds()})
}

func (k *takers) endDepartures(now int64) {
	over := 0
	for over < len(k.departures) && k.departures[over].until <= now {
		over++
	}
	k.forgetDepartures(over)
}

func (k *takers) forgetDepartures(oldest int) {
	k.departures = slices.Delete(k.departures, 0, oldest)
	k.forgotten += uint64(oldest)
}

// watch notes a delegated task that has become queued.
func (k *takers) watch(t *task, now int64) {
	if k.watched == nil {
		k.watched = map[*task]watch{}
	}
	k.watched[t] = watch{notBefore: now + restartGrace.Milliseconds()}
}

// takerChanges returns a number that grows whenever a task may have lost a taker.
func (d *dispatcher) takerChanges() uint64 { return d.state.changes + d.takers.forgotten + 1 }

// withDeparted returns a roster that also has the removed agents of the task's queue, which may
// only be restarting. It returns nil if there are none.
func (d *dispatcher) withDeparted(of *roster, t *task) *roster {
	d.takers.endDepartures(d.now())

	all := &roster{}
	for _, gone := range d.takers.departures {
		if gone.agent.serves(t.queue.name) && gone.agent.missing(t.new.Tags) == "" {
			gone.agent.addTo(all)
		}
	}
	if len(all.List) == 0 {
		return nil
	}

	for a := range agentsIn(of) {
		a.addTo(all)
	}
	t.queue.finish(all)
	return all
}

// failUntaken fails the delegated tasks whose last taker has left. It takes the state's lock.
func (d *dispatcher) failUntaken(ctx context.Context, propose func(context.Context, []byte) (any, error)) error {
	for _, t := range d.dueForScreening() {
		c, err := d.screenAgain(ctx, t)
		if err != nil {
			return err
		}
		if c == nil {
			continue
		}

		if _, err := propose(ctx, commands.EncodeJSON(commands.CommandFailUntaken, c)); err != nil {
			return err
		}
	}
	return nil
}

// dueForScreening returns at most sweepBatch tasks. It takes the state's lock.
func (d *dispatcher) dueForScreening() (due []*task) {
	d.state.Lock()
	defer d.state.Unlock()

	now := d.now()
	d.takers.endDepartures(now)

	for t, w := range d.takers.watched {
		switch {
		case d.state.tasks[t.id] != t || !t.seeksTaker():
			delete(d.takers.watched, t)
		case w.notBefore <= now && w.screened != d.takerChanges() && len(due) < sweepBatch:
			due = append(due, t)
		}
	}
	return due
}

// screenAgain returns the command that fails a task, or nil if it may wait. It takes the state's
// lock.
func (d *dispatcher) screenAgain(ctx context.Context, t *task) (*commands.FailUntaken, error) {
	d.state.Lock()
	defer d.state.Unlock()

	if !t.seeksTaker() || d.agentsOutdated(t.queue.size) || len(d.misfits(t.queue)) > 0 {
		return nil, nil
	}

	changes, attempt := d.takerChanges(), t.Attempt
	n := t.asRouted()
	lack, err := d.lackOfTaker(ctx, t.queue.name, &n, t.Work.Delegators, t.Declined)
	if err != nil {
		return nil, err
	}
	if lack != nil {
		return &commands.FailUntaken{ID: t.id, Attempt: attempt, Error: *lack}, nil
	}

	if w, ok := d.takers.watched[t]; ok {
		w.screened = changes
		d.takers.watched[t] = w
	}
	return nil, nil
}

// seeksTaker reports whether a delegated task waits for any function that fits. After its work
// has begun, it waits for the same function, as other tasks do.
func (t *task) seeksTaker() bool {
	return t.Status == api.TaskQueued && t.delegated() && !t.need().Bound && t.new.AgentID == ""
}

// failUntaken fails a delegated task, unless an agent has leased it since its screening.
func (x *tx) failUntaken(c commands.FailUntaken) (value any, refusal, err error) {
	t := x.s.tasks[c.ID]
	if t == nil || t.Attempt != c.Attempt || !t.seeksTaker() {
		return nil, nil, nil
	}

	x.load(t)
	return nil, nil, x.end(t, api.TaskFailed, &c.Error)
}
