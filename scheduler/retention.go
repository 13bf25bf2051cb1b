package scheduler

import (
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/journal"
	"github.com/vectord/vectord/scheduler/internal/letters"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
	"github.com/vectord/vectord/storage"
)

// This file decides when an ended task expires: once its queue's result_ttl_seconds have passed,
// and nothing unsettled reaches it.
//
//	unsettled              reaches                                            recorded in
//	an unfinished task     its dependencies, its states, its run's first task state.needed
//	a dead letter          the same, itself and its parent                    package letters
//	a webhook's message    its task                                           Options.Owed
//
// A task takes along its journal, its idempotency key, and the states that have its lifetime. A
// settled task reaches nothing, so no chain of tasks stays for good.
//
// Queues in memory and deleted queues have no dead letters in this sense: only unfinished tasks
// keep their tasks. Readers hide a task as soon as it has expired. The sweep deletes it some
// seconds later.

// keepsUnsettled reports whether the log has dead letters, and keys that last as long as their
// tasks. Until then, a command must read and write the same bytes as on a node of the first
// release.
func (s *state) keepsUnsettled() bool { return s.version() >= logversion.Second }

// expiredBy returns the time up to which a task must have ended to have expired now.
func (q *queue) expiredBy(now int64) int64 { return now - int64(q.config.ResultTTLSeconds)*1000 }

// expired reports whether a task is no longer kept, although it may not be deleted yet.
func (s *state) expired(t *task, now int64) (bool, error) {
	if !s.overdue(t, now) {
		return false, nil
	}
	kept, err := s.keptFor(s.store.Reader, t.queue, taskindex.Entry{ID: t.id, Ended: t.Updated}, now)
	return !kept, err
}

// overdue reports whether the time of a task has passed, and no unfinished task needs it. A task
// that is only in memory has then expired.
func (s *state) overdue(t *task, now int64) bool {
	return t.Status.Terminal() && t.Updated <= t.queue.expiredBy(now) && s.needed[t.id].all == 0
}

// keptFor reports whether a webhook or a dead letter needs an ended task. All replicas agree on
// that.
func (s *state) keptFor(rows storage.Reader, q *queue, e taskindex.Entry, now int64) (bool, error) {
	if !s.mayKeep(q) {
		return false, nil
	}
	if s.awaited(q, e, now) || s.newlyHeld[e.ID] {
		return true, nil
	}
	h, err := letters.HoldOf(rows, e.ID)
	return h.Holders > 0, err
}

// mayKeep reports whether webhooks and dead letters can keep the tasks of a queue.
func (s *state) mayKeep(q *queue) bool { return q.durable() && s.queueByID[q.id] == q }

// awaited reports whether the message about a task is still owed, or it is not yet known which
// tasks the dead letters hold.
func (s *state) awaited(q *queue, e taskindex.Entry, now int64) bool {
	if s.adopting && s.keepsUnsettled() {
		return true
	}
	return s.owed(q.name, api.EndedTask{ID: e.ID, At: api.Timestamp(e.Ended)}, api.Timestamp(now))
}

// gone reports whether a task of a list has expired. It takes the state's lock.
func (s *state) gone(l *stored, e taskindex.Entry, now int64) (bool, error) {
	if e.Ended > l.ExpiredBy {
		return false, nil
	}

	s.Lock()
	defer s.Unlock()
	if s.needed[e.ID].all > 0 {
		return false, nil
	}
	kept, err := s.keptFor(s.store.Reader, l.queue, e, now)
	return !kept, err
}

// sweepable reports whether a task of a list has expired, or only dead letters keep it. A purge
// deletes it in the first case, and shelves it in the second. It takes the state's lock.
func (s *state) sweepable(l *stored, e taskindex.Entry, now int64) bool {
	if e.Ended > l.ExpiredBy {
		return false
	}

	s.Lock()
	defer s.Unlock()
	return s.needed[e.ID].all == 0 && (!s.mayKeep(l.queue) || !s.awaited(l.queue, e, now))
}

// has reports whether readers find an ended task of a queue. For a durable queue, it ignores the
// needs of tasks in memory, which only the leader knows.
func (x *tx) has(q *queue, id api.TaskID) (bool, error) {
	if !q.durable() {
		t := x.s.volatile.done[id]
		return t != nil && !x.s.overdue(t, x.now), nil
	}

	h, err := x.terminal(id)
	if h == nil || err != nil {
		return false, err
	}
	if h.Updated > q.expiredBy(x.now) || x.s.needed[id].durable > 0 {
		return true, nil
	}

	// keptFor skips its read for some tasks, depending on when this replica has committed.
	hold, err := letters.HoldOf(x.rows(), id)
	return hold.Holders > 0 || x.s.awaited(q, taskindex.Entry{ID: id, Ended: h.Updated}, x.now), err
}

// redrivable reports whether a task has failed, or was cancelled and has missed its last run.
func (t *task) redrivable() bool {
	notUndone := t.Status == api.TaskCancelled && t.undoing() && t.Failure != nil && t.Failure.Code == api.ErrorNotUndone
	return t.Status == api.TaskFailed || notUndone
}

// noteEnd is called for a task that has ended, with its whole history. It records the task if that
// is a dead letter, and settles the children that it has given up. late says that the task has not
// just ended here, so some of its dependencies may be gone already.
func (x *tx) noteEnd(t *task, late bool) error {
	mattersHere := t.redrivable() || t.Work != nil && t.Work.Children > 0
	if !mattersHere || !t.queue.durable() || !x.s.keepsUnsettled() {
		return nil
	}

	if err := x.settleChildren(t); err != nil {
		return err
	}
	if !t.redrivable() || t.queue.deleting {
		return nil
	}
	if !t.onlyUndoes() {
		if givenUp, err := x.givenUp(t); givenUp || err != nil {
			return err
		}
	}
	return x.addLetter(t, late)
}

func (x *tx) addLetter(t *task, late bool) error {
	w := t.Worked()
	l := &letters.Letter{ID: t.id, Account: letters.AccountOf(t.queue.id, t.new.FairnessKey), Ended: t.Updated,
		Undoes: t.onlyUndoes(), Run: w.Run, States: t.new.StateRefs}

	l.Needs = append(slices.Clone(t.new.DependsOn), w.Parent, w.Run)
	slices.SortFunc(l.Needs, taskindex.NewestFirst)
	l.Needs = slices.DeleteFunc(slices.Compact(l.Needs), func(id api.TaskID) bool { return id == t.id || id == api.TaskID{} })
	l.Bytes = t.storedBytes() + int64(len(l.Needs)+len(l.States))*rowBytes

	for _, id := range l.Held() {
		x.s.newlyHeld[id] = true
	}
	x.s.shared.Retain(l.States, 1)
	return letters.Add(x.batch, l, late)
}

// These are estimates of the disk space, in bytes, for the keys and the fixed fields of rows.
const (
	rowBytes      = 64
	taskRowsBytes = 8 * rowBytes
	stepRowsBytes = 3 * rowBytes
)

// storedBytes estimates the disk space of an ended task.
func (t *task) storedBytes() int64 {
	w := t.Worked()
	header := commands.AppendHeader(nil, t.queue.id, 0, t.header())
	steps := w.StepBytes + w.Steps*stepRowsBytes
	return int64(taskRowsBytes + int(t.size) + len(header) + steps + w.Stream.Bytes + w.Log.Bytes)
}

// settleChildren settles the dead letters that an ended task has called and given up.
func (x *tx) settleChildren(parent *task) error {
	w := parent.Worked()
	if w.Children == 0 {
		return nil
	}
	if h, err := letters.HoldOf(x.batch.Reader, parent.id); h.Holders == 0 || err != nil {
		return err // a child that is a dead letter would hold it
	}

	j := x.journal(parent)
	for n := 1; n <= w.Steps; n++ {
		step, err := j.Step(n)
		if err == nil && step != nil && parent.hasGivenUp(step) {
			err = x.settleChild(step)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// settleChild is called for a step whose task has gone on without its outcome. If the step's child
// is a dead letter, it is none from now on.
func (x *tx) settleChild(step *journal.Step) error {
	failedChild := step.Kind == api.StepTask && step.Status == api.StepFailed
	if !failedChild || x.batch == nil || !x.s.keepsUnsettled() {
		return nil
	}

	l, err := letters.Get(x.batch.Reader, step.TaskID)
	if l == nil || l.Undoes {
		return err
	}
	return x.settle(l)
}

// settle lets a dead letter and the things that it holds expire.
func (x *tx) settle(l *letters.Letter) error {
	x.s.shared.Retain(l.States, -1)
	unshelvedIn, err := letters.Remove(x.batch, l)
	if err != nil {
		return err
	}

	for _, number := range unshelvedIn {
		// The task may have moved to a list that indexSome has passed.
		if q := x.s.queueByID[number]; q != nil && q.unindexed != nil {
			if err := x.indexAgain(q); err != nil {
				return err
			}
		}
	}
	return nil
}

// leave is called for a durable task before it is deleted or queued again.
func (x *tx) leave(id api.TaskID, status api.TaskStatus) error {
	if !x.s.keepsUnsettled() {
		return nil
	}

	if status != api.TaskCompleted {
		l, err := letters.Get(x.batch.Reader, id)
		if err == nil && l != nil {
			err = x.settle(l)
		}
		if err != nil {
			return err
		}
	}
	return letters.Leave(x.batch, id, status == api.TaskCompleted)
}

// shelve takes an overdue task out of the sweep's way if dead letters hold it, and reports whether
// it must stay. From now on it counts among their bytes.
func (x *tx) shelve(t *task) (stays bool, err error) {
	if !x.s.keepsUnsettled() {
		return false, nil
	}
	if x.s.adopting {
		return true, nil
	}
	h, err := letters.HoldOf(x.batch.Reader, t.id)
	if h.Holders == 0 || err != nil {
		return false, err
	}

	shelf := letters.Shelf{Queue: t.queue.id, Status: t.Status, Ended: t.Updated}
	l, err := letters.Get(x.batch.Reader, t.id)
	if err != nil {
		return false, err
	}
	if l == nil { // a letter counts since its end
		body, _, err := x.batch.Row(commands.TableBody, t.id[:])
		if err != nil {
			return false, err
		}
		t.size = int32(len(body))
		shelf.Bytes = t.storedBytes()
	}
	return true, h.Shelve(x.batch, t.id, shelf)
}

// mayLack reports whether an ended task may run again without a dependency that is gone. It may if
// it is a dead letter, and an operator has deleted that dependency because it had not completed.
func (x *tx) mayLack(t *task, dependency api.TaskID) (bool, error) {
	if !t.queue.durable() {
		return false, nil
	}

	l, err := letters.Get(x.batch.Reader, t.id)
	if l == nil {
		return false, err
	}
	h, err := letters.HoldOf(x.batch.Reader, dependency)
	return !h.Required, err
}
