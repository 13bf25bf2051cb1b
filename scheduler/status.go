package scheduler

import (
	"cmp"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// This file moves a task from one status to the next. All commands use these steps.

// save writes the header of a task that is not terminal, sets its timer, and counts its memory.
func (x *tx) save(t *task) {
	x.load(t)
	if t.queue.durable() {
		x.batch.PutRow(commands.TableHeader, t.id[:], commands.AppendHeader(nil, t.queue.id, t.Seq, t.header()))
	}
	x.s.timersOf(t).set(t)
	x.s.measure(t)

	if waitsAgain := t.Attempt > 0 && t.Status != api.TaskRunning; waitsAgain {
		x.s.spillSoon(t)
	}
}

// set changes the status of a task. The caller saves the task.
func (x *tx) set(t *task, status api.TaskStatus) {
	x.load(t)
	q, before := t.queue, t.Status
	if before == api.TaskRunning {
		if a := x.s.agents[t.Agent]; a != nil {
			a.letGo(t)
			x.s.listener.agentFreed(a)
		}
		t.LeaseExpires, t.CancelBy, t.RunAt = 0, 0, 0
	}
	if t.Work != nil && (status == api.TaskQueued || status.Terminal()) {
		t.Work.Wait = commands.Wait{}
	}
	if before == api.TaskQueued {
		q.queued[t.priority()].Delete(t.key())
	}
	if before != 0 {
		q.counts[before]--
	}
	q.countWaiting(t, -1)
	t.count(-1)
	t.Status, t.Updated, t.woken, t.failCause = status, x.now, false, nil
	t.count(1)
	q.counts[status]++
	q.countWaiting(t, 1)
	if status == api.TaskQueued {
		q.queued[t.priority()].Set(t.key(), t)
	}
	x.s.listener.statusChanged(t, before)
}

// queue makes a task wait for an agent.
func (x *tx) queue(t *task) {
	x.set(t, api.TaskQueued)
	t.RunAt = 0
	x.save(t)
	x.event(t, "queued")
}

// schedule makes a task wait until a time, or for an agent if that time has come.
func (x *tx) schedule(t *task, at int64) {
	if at <= x.now {
		x.queue(t)
		return
	}
	x.set(t, api.TaskScheduled)
	t.RunAt = at
	x.save(t)
	x.event(t, "scheduled")
}

// end makes a task terminal. A task that is being stopped ends as its stop says, unless it
// completes.
func (x *tx) end(t *task, status api.TaskStatus, failure *api.TaskError) error {
	s, q := x.s, t.queue
	t.unshare()
	x.load(t)
	if code := t.stopCode(); code != "" && status != api.TaskCompleted {
		status, failure = t.stopOutcome(code, failure)
	}
	if t.Work != nil {
		t.Work.Asking = nil
		t.setVersion(t.Work.Version, false)
	}
	if failure != nil {
		t.Failure = failure
	}
	if t.Status == api.TaskRunning {
		if a := s.agents[t.Agent]; a != nil {
			a.meter.count(status, x.now-t.Started)
			s.listener.attemptEnded(t, a, status, x.now-t.Started)
		}
		if status == api.TaskCompleted {
			q.runTimes.add(x.now - t.Started)
		}
	}
	x.set(t, status)
	t.RunAt = 0
	s.release(t) // before volatile.keep, so that the tasks which it has needed do not push it out
	if q.durable() {
		x.batch.PutRow(commands.TableHeader, t.id[:], commands.AppendHeader(nil, q.id, t.Seq, t.header()))
		if err := x.list(t); err != nil {
			return err
		}
		s.timers.remove(t)
		s.ended = append(s.ended, t)
		s.ending[t.id] = t
	} else {
		s.volatile.timers.remove(t)
		s.volatile.keep(s, t)
		s.volatile.ended = append(s.volatile.ended, t)
	}
	delete(s.tasks, t.id)
	s.charge(t.details, 0)
	s.chargeHistory(t.history, 0)
	x.event(t, status.String())
	s.metrics.ended(status, t.Failure)
	if err := x.childEnded(t); err != nil {
		return err
	}
	if err := x.noteEnd(t, false); err != nil {
		return err
	}

	children := s.dependents[t.id]
	delete(s.dependents, t.id)
	return x.wakeChildren(cause{t.id, status}, children)
}

func dependencyFailed(parent api.TaskID, status api.TaskStatus) *api.TaskError {
	return &api.TaskError{Code: api.ErrorDependencyFailed,
		Message: fmt.Sprintf("task %s, on which this one depends, was %s", parent, status)}
}

// begin makes a task wait: for the tasks in the list open, or if the list is empty, for its time or
// an agent.
func (x *tx) begin(t *task, open []api.TaskID) {
	if len(open) == 0 {
		x.unblock(t)
		return
	}
	t.openDependencies = len(open)
	for _, parent := range open {
		children := append(x.s.dependents[parent], t)
		if n := len(children); n > 1 && children[n-2].Seq > t.Seq { // t was redriven
			sortTasks(children)
		}
		x.s.dependents[parent] = children
	}
	x.set(t, api.TaskBlocked)
	x.save(t)
}

// unblock makes a task wait for its run_at, if that is in the future, or else for an agent.
func (x *tx) unblock(t *task) { x.schedule(t, int64(t.asked.RunAt)) }

// fail ends an attempt. The task fails if final is set or if it has no attempts left.
// Otherwise it is tried again after the given backoff in milliseconds. A negative value stands for
// the queue's backoff.
func (x *tx) fail(t *task, failure api.TaskError, final bool, backoff int64) error {
	if t.CancelBy != 0 && crashed(&failure) && t.mayUndo() {
		return x.stopped(t, t.stopCode())
	}
	if final || t.CancelBy != 0 {
		return x.end(t, api.TaskFailed, &failure)
	}
	if t.Series >= t.limit() {
		return x.end(t, api.TaskFailed, t.withRemedy(failure))
	}
	if a := x.s.agents[t.Agent]; a != nil {
		a.meter.count(api.TaskFailed, x.now-t.Started)
		x.s.listener.attemptEnded(t, a, api.TaskFailed, x.now-t.Started)
	}
	x.attemptEnded(t, api.AttemptFailed, &failure)
	t.Failure = &failure
	t.failedBy = append(t.failedBy, t.Agent)
	if backoff < 0 {
		backoff = commands.Backoff(t.queue.config.Backoff, t.id, t.Attempt, t.Series)
	}
	x.event(t, "attempt_failed")
	x.schedule(t, x.now+backoff)
	return nil
}

// errorProcessDied is the code with which a worker reports that the process of one function has
// died. Other tasks were not in danger, so this crash makes no suspects.
const errorProcessDied = "process_died"

// withRemedy adds the number of attempts and a remedy to a crash or a timeout that has used up the
// last one. A function's own errors stay as they are, because programs may compare their messages.
func (t *task) withRemedy(e api.TaskError) *api.TaskError {
	if !crashed(&e) && e.Code != api.ErrorTimeout && e.Code != errorProcessDied {
		return &e
	}
	attempts := "1 failed attempt"
	if t.Series != 1 {
		attempts = fmt.Sprintf("%d failed attempts in a row", t.Series)
	}
	message := fmt.Sprintf("%s; gave up after %s, the limit of max_attempts. Redrive the task to continue it",
		cmp.Or(e.Message, e.Code), attempts)
	if len(message) <= api.MaxErrorBytes {
		e.Message = message
	}
	return &e
}

// attemptEnded adds the current attempt to the earlier ones. It is only called if the task does not
// end with the attempt. The caller saves the task.
func (x *tx) attemptEnded(t *task, outcome api.AttemptOutcome, failure *api.TaskError) {
	t.KeepAttempt(api.Attempt{Number: t.Attempt, AgentID: t.Agent, StartedAt: api.Timestamp(t.Started),
		EndedAt: api.Timestamp(x.now), Outcome: outcome, Error: failure})
	if t.leadsRun() {
		t.NeedWork().Begun = true
	}
	switch {
	case outcome == api.AttemptFailed && crashed(failure):
		t.NeedWork().Crashes++
	case t.Work != nil && outcome != api.AttemptReleased: // a released task may not have begun
		t.Work.Crashes = 0
	}
}

// terminal returns the header of a terminal task, or nil if no terminal task has this id.
func (x *tx) terminal(id api.TaskID) (*commands.Header, error) {
	if x.batch == nil {
		if t := cmp.Or(x.s.ending[id], x.s.volatile.done[id]); t != nil {
			return t.header(), nil
		}
	}
	return x.s.storedHeader(x.rows(), id)
}

// absent returns the error for a task that is terminal or does not exist.
func (x *tx) absent(id api.TaskID) error {
	if h, err := x.terminal(id); err == nil && h != nil {
		return api.Refuse(api.KindConflict, api.CodeTaskTerminal, "task %s is %s", id, h.Status)
	}
	return errNoTask(id)
}
