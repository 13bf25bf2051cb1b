package scheduler

import (
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/ready"
)

// This file ends the tour of a task that agents keep handing back. Each stop may be a paid call of
// a model.
//
// The queue's fallback applies after max_hand_backs, or earlier if no agent is left. The agents of
// the fallback may hand the task back as often again. It then waits for a person, and never fails.

func (q *queue) handBacksMax() int {
	switch {
	case q.config.Routing.MaxHandBacks > 0:
		return q.config.Routing.MaxHandBacks
	case q.waitsIfFar():
		return api.DefaultHandBacksToWait
	}
	return api.DefaultHandBacks
}

// unwanted reports whether only the queue's fallback may get the task.
func (t *task) unwanted() bool {
	return len(t.Declined) > 0 && len(t.Declined) >= t.queue.handBacksMax()
}

// unwantedByFallback reports whether the task goes to nobody until it is reassigned.
func (t *task) unwantedByFallback() bool { return len(t.Declined) >= 2*t.queue.handBacksMax() }

// fallsBackTo reports whether an agent belongs to the fallback of the task's queue. serves says
// whether it serves that queue.
func (t *task) fallsBackTo(a *agent, serves bool) bool {
	if t.unwantedByFallback() {
		return false
	}

	switch kind, name := t.queue.fallback(); kind {
	case "any":
		return serves
	case "queue":
		return a.serves(name)
	case "agent":
		return a.id == name
	}
	return false
}

// fallbackBucket returns the bucket of a fallback to one agent or to another queue.
func (q *queue) fallbackBucket() (b ready.Bucket, ok bool) {
	switch kind, name := q.fallback(); kind {
	case "queue":
		return ready.Bucket{Eligibility: ready.ByQueue, Name: name}, true
	case "agent":
		return ready.Bucket{Eligibility: ready.ByAgent, Name: name}, true
	}
	return b, false
}

// mayBeLeftOver reports whether a task without a vector goes to the fallback once all present
// agents have handed it back. For a task with a vector, its comparison shows that.
func (t *task) mayBeLeftOver() bool {
	if len(t.Declined) == 0 || len(t.new.Vector) > 0 {
		return false
	}
	_, ok := t.queue.fallbackBucket()
	return ok
}

// checkLeftOver updates t.leftOver, and reports whether it has changed.
func (d *dispatcher) checkLeftOver(t *task, now int64) (changed bool) {
	before := t.leftOver
	t.leftOver = t.mayBeLeftOver() && !d.hasTaker(t, now)
	return t.leftOver != before
}

// hasTaker reports whether a present agent of the task's queue has its tags, and has not handed it
// back.
func (d *dispatcher) hasTaker(t *task, now int64) bool {
	for a := range d.agentsOf(t.queue) {
		if a.present(now) && a.missing(t.tags()) == "" && !t.declines(a) {
			return true
		}
	}
	return false
}

// explainHandBacks says why no agent gets a task that was handed back.
func (t *task) explainHandBacks() string {
	if !t.unwanted() {
		return "all agents that suit it have handed it back"
	}
	return fmt.Sprintf("it was handed back %d times, and max_hand_backs is %d: reassign or cancel it",
		len(t.Declined), t.queue.handBacksMax())
}
