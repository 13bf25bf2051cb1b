package scheduler

import (
	"fmt"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
	"github.com/vectord/vectord/storage"
)

// This file is about a log whose time jumps or goes back (see package clock). Only the log may call
// its exported methods, in place of Apply.
//
// During the hold after a jump, purges do nothing. A task does not fail by a deadline that only the
// jump has reached, but no agent gets the task either: it is held back as a scheduled task. All
// else goes on, and can be taken back when the time goes back.

const (
	// One call of Mend changes at most mendItemsMax tasks or states, and stops after the task with
	// which it has reached mendBytesMax.
	mendItemsMax = 10_000
	mendBytesMax = 4 << 20
	// farRewind is how far a log must go back before Mend takes a run_at for a delay.
	farRewind = 24 * time.Hour
)

// Jump lets the time go forward to the entry's. Leases begin again, as after an election.
func (s *Scheduler) Jump(b *storage.Batch, e logentry.Entry, j clock.Jump) {
	s.state.Lock()
	defer s.state.Unlock()
	s.state.resume(b, e, max(s.state.lastTime, e.Time), j)
	s.timeChanged(e.Time)
}

// Rewind lets the time go back from the time from to the entry's. Leases begin again. The
// caller then calls Mend for the tasks that wait, and for the states.
func (s *Scheduler) Rewind(b *storage.Batch, e logentry.Entry, from int64, j clock.Jump) {
	s.state.Lock()
	defer s.state.Unlock()
	s.state.rewind(b, e, from, j)
	s.timeChanged(e.Time)
}

// Confirm ends the hold after a jump.
func (s *Scheduler) Confirm() {
	s.state.Lock()
	defer s.state.Unlock()
	s.state.setJump(clock.Jump{})
	s.timeChanged(s.now())
}

// Mend changes some of the tasks and states that were last changed at a time after the entry's,
// because the log has since gone back by the given milliseconds. It reports whether more are left.
func (s *Scheduler) Mend(b *storage.Batch, e logentry.Entry, rewound int64) (more bool, err error) {
	s.state.Lock()
	defer s.state.Unlock()
	defer s.timeChanged(e.Time)
	return s.state.mend(b, e, rewound)
}

// timeChanged tells the leader's services that their times are outdated. The state's lock must be
// held.
func (s *Scheduler) timeChanged(now int64) {
	if l := s.leads.Load(); l != nil {
		l.dispatcher.timeChanged(now)
		l.driver.wake.signal()
	}
}

func (s *state) rewind(b *storage.Batch, e logentry.Entry, from int64, j clock.Jump) {
	s.resume(b, e, from, j)
	for _, q := range s.queues {
		if q.delayedUntil > e.Time {
			q.delayedUntil = 0
			if q.durable() {
				_ = (&tx{s: s, batch: b}).saveQueue(q) // cannot fail: the queue was saved before
			}
		}
	}
	x := &tx{s: s, now: e.Time}
	for _, t := range s.ordered(func(t *task) bool { return !t.queue.durable() && t.fromFuture(x.now) }) {
		_ = x.mend(t, from-e.Time) // only durable tasks are read from the store
	}
}

// resume goes on at the time of the entry, as if no time had passed since the time from.
func (s *state) resume(b *storage.Batch, e logentry.Entry, from int64, j clock.Jump) {
	s.lastTime, s.volatile.time = e.Time, e.Time
	x := &tx{s: s, batch: b, index: e.Index, now: e.Time}
	for _, t := range s.ordered(func(t *task) bool { return t.Status == api.TaskRunning }) {
		t.LeaseExpires = x.now + max(t.LeaseExpires-from, int64(t.LeaseSeconds)*1000)
		if t.CancelBy != 0 {
			t.CancelBy = x.now + max(t.CancelBy-from, 0)
		}
		if t.new.TimeoutSeconds > 0 {
			t.RunAt = x.now
		}
		t.Started, t.Updated = min(t.Started, x.now), min(t.Updated, x.now)
		x.save(t)
	}
	for _, a := range s.agents {
		a.seen(x.now)
	}
	s.setJump(j)
}

func (s *state) setJump(j clock.Jump) {
	s.timers.jump, s.volatile.timers.jump = j, j
	for _, t := range s.tasks {
		switch {
		case t.asked.Deadline == 0:
		case t.queue.durable():
			s.timers.set(t)
		default:
			s.volatile.timers.set(t)
		}
	}
}

// deadline returns when the task fails for being late, 0 for never.
func (t *task) deadline(j clock.Jump) int64 {
	at := int64(t.asked.Deadline)
	if t.Work != nil && t.Work.Stop != "" { // it is ending already
		return 0
	}
	if at > j.From && (at <= j.To || t.Created <= j.From) {
		return max(at, j.Until)
	}
	return at
}

// holdBack keeps a queued task from agents until the hold ends.
func (x *tx) holdBack(t *task) { x.schedule(t, x.s.timers.jump.Until) }

func (s *state) mend(b *storage.Batch, e logentry.Entry, rewound int64) (more bool, err error) {
	s.lastTime = max(s.lastTime, e.Time)
	x := &tx{s: s, batch: b, index: e.Index, now: s.lastTime}
	tasks := s.ordered(func(t *task) bool { return t.queue.durable() && t.fromFuture(x.now) })
	bytes := 0
	for i, t := range tasks {
		if i == mendItemsMax || bytes >= mendBytesMax {
			break
		}
		if err := x.mend(t, rewound); err != nil {
			return false, fmt.Errorf("task %s: %w", t.id, err)
		}
		bytes += int(t.size) + len(t.Progress) + len(t.InputRequest) + len(t.InputAnswer)
	}
	return len(tasks) > 0 || s.shared.Mend(b, x.now, mendItemsMax), nil
}

func (t *task) fromFuture(now int64) bool { return max(t.Created, t.Updated) > now }

// mend lets the wait of a task begin again now.
func (x *tx) mend(t *task, rewound int64) error {
	x.load(t)
	if x.loadErr != nil {
		return x.loadErr
	}

	heldBack := t.asked.Deadline != 0 && int64(t.asked.Deadline) <= t.Updated
	retrying := t.RunAt != int64(t.asked.RunAt) && !heldBack
	backoff := t.RunAt - t.Updated
	// A task stores its delay as a run_at. If this is hardly later than a wrong time of submission,
	// it comes from this time and not from a client's calendar.
	if delay := int64(t.asked.RunAt) - t.Created; t.Created > x.now && delay > 0 && delay < rewound &&
		rewound > farRewind.Milliseconds() {
		if int64(t.asked.RunAt) <= t.Updated {
			delay = 0 // it is over
		}
		if err := x.setRunAt(t, x.now+delay); err != nil {
			return err
		}
	}
	t.Created, t.Updated, t.Started = min(t.Created, x.now), min(t.Updated, x.now), min(t.Started, x.now)
	if t.undoing() {
		t.Work.UndoBy = min(t.Work.UndoBy, x.now+api.MaxUndoMillis)
	}
	switch {
	case t.suspended() && t.RunAt != 0, t.Status == api.TaskScheduled && retrying:
		t.RunAt = x.now + backoff
		x.save(t)
	case t.Status == api.TaskScheduled, t.Status == api.TaskQueued:
		x.unblock(t)
	default:
		x.save(t)
	}
	return nil
}

// setRunAt replaces the run_at with which a task was submitted.
func (x *tx) setRunAt(t *task, at int64) (err error) {
	t.asked.RunAt = api.Timestamp(at)
	if !t.queue.durable() {
		return nil
	}
	n, err := taskindex.Body(x.batch.Reader, t.id)
	if err != nil {
		return err
	}
	n.RunAt = t.asked.RunAt
	body := commands.AppendBody(nil, &n)
	t.size = int32(len(body))
	x.batch.PutRow(commands.TableBody, t.id[:], body)
	return nil
}
