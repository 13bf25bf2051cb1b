package scheduler

import (
	"context"
	"fmt"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/journal"
	"github.com/vectord/vectord/scheduler/internal/states"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
)

// purgePause is the time between two checks for expired rows.
const purgePause = 500 * time.Millisecond

// Purge waits until the leader has deleted the expired tasks and states, and the tasks of deleted
// queues. Then it erases the events of all tasks that no longer exist. Afterwards, only old rows in
// the store's files contain such tasks and states. Every replica can call Purge.
func (s *Scheduler) Purge(ctx context.Context) error {
	for now := s.now(); ; {
		left, err := s.unswept(now)
		if err != nil {
			return err
		}
		if !left {
			break
		}
		if service.Sleep(ctx, purgePause) != nil {
			return context.Cause(ctx)
		}
	}
	return s.state.events.erase(func(id api.TaskID) (bool, error) {
		t, err := s.state.find(id, s.now())
		return t == nil, err
	})
}

// unswept reports whether there are rows of states or tasks that had expired at the given time. In
// a deleted queue, all tasks that had ended count as expired.
func (s *Scheduler) unswept(now int64) (left bool, err error) {
	var lists []stored
	s.state.locked(func() {
		f, _ := s.state.search(&api.TaskScroll{}, now) // cannot fail without a queue
		lists = f.lists()
		for i := range lists {
			if s.state.deleted[lists[i].queue.id] != nil {
				lists[i].ExpiredBy = now
			}
		}
	})
	left = len(s.state.shared.Expired(now, 1)) > 0
	for i := 0; i < len(lists) && !left && err == nil; i++ {
		l := &lists[i]
		err = l.Scan(s.state.store.Reader, taskindex.SubmittedBy(l.ExpiredBy), func(e taskindex.Entry) (bool, error) {
			gone, err := s.state.gone(l, e, now)
			left = gone
			return !left, err
		})
	}
	return left, err
}

// purge deletes terminal tasks, idempotency keys, shared states and agents that a sweep found
// expired. It skips everything that is in use again. If the budget is used up, it returns the
// rest of the command.
func (x *tx) purge(c commands.Purge) (value any, refusal, err error) {
	if x.s.timers.jump.Holds(x.now) {
		return nil, nil, nil
	}
	for i, id := range c.Tasks {
		if x.exhausted() {
			c.Tasks = c.Tasks[i:]
			return c, nil, nil
		}
		if err := x.purgeTask(id); err != nil {
			return nil, nil, err
		}
		if x.interrupted(id) {
			c.Tasks = c.Tasks[i:]
			return c, nil, nil
		}
	}
	for _, key := range c.Keys {
		if err := x.purgeKey(key); err != nil {
			return nil, nil, err
		}
	}
	for _, key := range c.States {
		x.s.shared.Expire(x.batch, key, x.now)
	}
	for _, id := range c.Agents {
		if a := x.s.agents[id]; a != nil && a.heldDurable == 0 {
			x.s.dropAgent(a)
			x.batch.DeleteRow(commands.TableAgent, []byte(id))
		}
	}
	return nil, nil, nil
}

func (x *tx) purgeTask(id api.TaskID) error {
	t, err := x.withHeader(id)
	if t == nil || !t.Status.Terminal() {
		return err
	}
	q := x.s.queueByID[t.queue.id]
	if q != nil && t.Updated > q.expiredBy(x.now) {
		return nil // the task was redriven after the sweep, and has ended again
	}
	if x.s.needed[id].durable > 0 {
		return nil
	}
	if q == nil { // the task was deleted with its queue
		if _, err := x.eraseParentStep(t); err != nil {
			return err
		}
	} else if stays, err := x.shelve(t); stays || err != nil {
		return err
	}
	return x.deleteTask(id, t.queue.id, t.header())
}

// deleteTask deletes a terminal task. number identifies the task's queue, which may
// not exist any more. The task stays if the budget is not enough for its states; see interrupted.
func (x *tx) deleteTask(id api.TaskID, number uint32, h *commands.Header) error {
	if err := x.leave(id, h.Status); err != nil { // first, because it may refer to its own states
		return err
	}
	if !x.s.shared.EndWith(x.batch, id, x.now, x.exhausted) {
		return nil
	}

	n, err := taskindex.Body(x.batch.Reader, id)
	if err != nil {
		return fmt.Errorf("task %s: %w", id, err)
	}
	q := x.s.queueOrStandIn(number)
	x.unlist(q, id, h.Status, &n)
	q.counts[h.Status]--
	if q.endedTasks() == 0 {
		delete(x.s.deleted, number)
	}
	x.batch.DeleteRow(commands.TableHeader, id[:])
	x.batch.DeleteRow(commands.TableBody, id[:])
	for attempt := 1; attempt <= h.Attempt; attempt++ {
		x.batch.DeleteRow(commands.TableDecision, commands.DecisionKey(id, attempt))
	}
	if h.Work == nil {
		return nil
	}
	return journal.Delete(x.batch, id)
}

// interrupted reports whether the budget may have ended within the deletion of a task, so that the
// next command must go on with that task.
func (x *tx) interrupted(id api.TaskID) bool { return x.exhausted() && x.s.shared.BelongTo(id) }

// writerOf describes a task that writes states. It returns zero if there is no such task.
func (s *Scheduler) writerOf(id api.TaskID) (w states.Writer, _ error) {
	s.state.Lock()
	defer s.state.Unlock()

	t, err := s.state.find(id, s.now())
	if t == nil {
		return w, err
	}
	if key := t.new.FairnessKey; api.CheckTenant(key) == nil {
		w.Tenant = key
	}
	if !t.queue.durable() {
		w.KeptSeconds = t.queue.config.ResultTTLSeconds
	}
	return w, nil
}

// keyIsOld reports whether the idempotency window of a key has passed, and its task has ended.
func (s *state) keyIsOld(key []byte, e commands.SubmittedEarlier, now int64) bool {
	if s.tasks[e.ID] != nil || len(key) < 4 {
		return false
	}
	q := s.queueByID[commands.QueueOf(key)]
	return q == nil || now-e.Time > int64(q.config.IdempotencyWindowSeconds)*1000
}

// purgeKey deletes an idempotency key that is old, unless its task is still stored.
func (x *tx) purgeKey(key []byte) error {
	row, ok, err := x.batch.Row(commands.TableKey, key)
	if err != nil || !ok {
		return err
	}

	if e, err := commands.DecodeSubmitted(row); err == nil {
		if !x.s.keyIsOld(key, e, x.now) {
			return nil
		}
		if x.s.keepsUnsettled() {
			if status, err := x.outcome(e.ID); status != 0 || err != nil {
				return err
			}
		}
	}
	x.batch.DeleteRow(commands.TableKey, key)
	return nil
}
