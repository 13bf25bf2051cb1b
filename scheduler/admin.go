package scheduler

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/scheduler/affinity"
	"github.com/vectord/vectord/scheduler/format"
	"github.com/vectord/vectord/scheduler/listing"
	"github.com/vectord/vectord/scheduler/refuse"
)

// cancel cancels a waiting task. If the task is running, cancel asks its agent to stop.
func (x *tx) cancel(c format.TaskCommand) (value any, refusal, err error) {
	t := x.s.tasks[c.ID]
	if t == nil {
		h, err := x.terminal(c.ID)
		switch {
		case err != nil:
			return nil, nil, err
		case h == nil:
			return nil, refuse.NoTask(c.ID), nil
		case h.Status == vectord.TaskCancelled:
			return nil, nil, nil
		}
		return nil, vectord.Refuse(vectord.KindConflict, vectord.CodeTaskTerminal, "task %s is %s", c.ID, h.Status), nil
	}
	if t.Status != vectord.TaskRunning {
		return nil, nil, x.end(t, vectord.TaskCancelled, nil)
	}
	if t.CancelBy == 0 {
		t.CancelBy = x.now + int64(t.queue.config.CancelGraceSeconds)*1000
		t.Updated = x.now
		x.save(t)
		x.event(t, "cancel_requested")
	}
	return nil, nil, nil
}

func (x *tx) giveInput(c format.GiveInput) (value any, refusal, err error) {
	t := x.s.tasks[c.ID]
	switch {
	case t == nil:
		return nil, x.absent(c.ID), nil
	case t.Status != vectord.TaskInputRequired:
		return nil, vectord.Errorf(vectord.KindConflict, "task %s is %s and waits for no input", c.ID, t.Status), nil
	case t.asksAnother(c.Attempt):
		return nil, refuse.QuestionReplaced(c.ID, c.Attempt, t.Attempt), nil
	}
	t.InputAnswer = c.Response
	x.event(t, "input_given")
	x.queue(t)
	return nil, nil, nil
}

// asksAnother reports whether the task has an open question that the given attempt did not
// ask. Attempt 0 stands for any.
func (t *task) asksAnother(attempt int) bool {
	return t.Status == vectord.TaskInputRequired && attempt != 0 && attempt != t.Attempt
}

// absent returns the error for a task that is terminal or does not exist.
func (x *tx) absent(id vectord.TaskID) error {
	if h, err := x.terminal(id); err == nil && h != nil {
		return vectord.Refuse(vectord.KindConflict, vectord.CodeTaskTerminal, "task %s is %s", id, h.Status)
	}
	return refuse.NoTask(id)
}

// redriven is the result of a redrive.
type redriven struct {
	tasks int
	full  bool             // the queue had no room for the other tasks
	rest  []vectord.TaskID // for which the budget was not enough
}

// redrive queues failed tasks again, with as many attempts as new tasks have. It skips tasks that
// have not failed, and stops when the queue is full. A task waits again for all dependencies that
// have not ended. It stays failed if one of them has failed and is not redriven too (see doomed).
func (x *tx) redrive(c format.Redrive) (value any, refusal, err error) {
	q := x.s.queues[c.Queue]
	if q == nil {
		return nil, refuse.NoQueue(c.Queue), nil
	}
	var tasks []*task
	var rest []vectord.TaskID
	for i, id := range c.IDs {
		if x.exhausted() {
			rest = c.IDs[i:]
			break
		}
		t, err := x.failed(q, id)
		if err != nil {
			return nil, nil, err
		}
		if t != nil {
			tasks = append(tasks, t)
		}
	}
	if x.s.rules > 0 {
		sortTasks(tasks) // dependencies first
	}
	again, full := map[vectord.TaskID]bool{}, false
	x.budget(0)
	for i, t := range tasks {
		if x.exhausted() {
			rest = append(idsOf(tasks[i:]), rest...)
			break
		}
		if full = x.s.depth(q, false) >= q.config.MaxDepth+q.config.MaxOverflow; full {
			break
		}
		if doomed, err := x.doomed(t); err != nil {
			return nil, nil, err
		} else if !doomed && !again[t.id] {
			again[t.id] = true
			x.redriveOne(t)
		}
	}
	// A task with a failed dependency may still wait for its other dependencies, if it was redriven
	// or has RunOnDependencyFailure. If the failed dependency is queued again here, the task must
	// wait for it again, as it would after a restart.
	for _, t := range x.s.ordered(func(t *task) bool {
		return len(again) > 0 && t.Status == vectord.TaskBlocked && !again[t.id]
	}) {
		for _, parent := range t.new.DependsOn {
			if again[parent] {
				t.openDependencies++
				x.s.dependents[parent] = append(x.s.dependents[parent], t)
			}
		}
	}
	return redriven{len(again), full, rest}, nil, nil
}

// doomed reports whether a task must not run because a task on which it depends has failed or was
// cancelled. Dependencies that are no longer kept do not count.
func (x *tx) doomed(t *task) (bool, error) {
	if x.s.rules < parentRules || t.new.RunOnDependencyFailure {
		return false, nil
	}
	for _, id := range t.new.DependsOn {
		if x.s.tasks[id] != nil {
			continue
		}
		if status, err := x.outcome(id); err != nil || status > vectord.TaskCompleted {
			return true, err
		}
	}
	return false, nil
}

func (x *tx) redriveOne(t *task) {
	if last, ok := t.LastAttempt(); ok {
		x.keepAttempt(t, last)
	}
	t.Series, t.Releases, t.Questions, t.Status, t.CancelBy = 0, 0, 0, 0, 0
	if x.s.rules >= repeatRules && t.Failure != nil && t.Failure.Code == vectord.ErrorUnstableQuestion {
		t.InputRequest, t.InputAnswer = nil, nil // the worker's count of changes is in the request
	}
	t.new.Deadline = 0 // the old deadline may have passed
	if x.s.rules == 0 {
		t.new.DependsOn = nil
	}
	if x.batch != nil {
		t.queue.counts[vectord.TaskFailed]--
		body := format.AppendBody(nil, &t.new)
		t.size = len(body)
		x.batch.PutRow(format.TableBody, t.id[:], body)
		x.unlist(t.queue, t.id, vectord.TaskFailed, &t.new)
	} else {
		x.s.volatile.forget(t)
	}
	x.s.tasks[t.id] = t
	x.s.refer(t)
	x.event(t, "redriven")
	if x.s.rules == 0 {
		x.queue(t)
	} else {
		x.begin(t, slices.DeleteFunc(slices.Clone(t.new.DependsOn),
			func(id vectord.TaskID) bool { return x.s.tasks[id] == nil }))
	}
	x.s.spillSoon(t)
}

// failed returns a failed task of a queue, or nil if the queue has no failed task with this id.
func (x *tx) failed(q *queue, id vectord.TaskID) (*task, error) {
	if x.batch == nil {
		t := x.s.volatile.done[id]
		if t == nil || t.queue != q || t.Status != vectord.TaskFailed {
			return nil, nil
		}
		again := *t // a copy, because the tasks on which it depends may still refer to t
		again.failedBy = nil
		return &again, nil
	}
	t, err := x.s.storedTask(x.batch.Reader, id)
	if err != nil || t == nil || t.queue != q || t.Status != vectord.TaskFailed || x.s.tasks[id] != nil {
		return nil, err
	}
	return t, nil
}

func (x *tx) putQueue(c format.PutQueue) (value any, refusal, err error) {
	q := x.s.queues[c.Name]
	if q == nil {
		if len(x.s.queues) >= vectord.MaxQueues {
			return nil, vectord.Errorf(vectord.KindInvalid, "there are %d queues, which is the maximum", len(x.s.queues)), nil
		}
		_, err := x.newQueue(c.Name, c.Config)
		return nil, nil, err
	}
	if q.config.Durability != c.Config.Durability {
		return nil, vectord.Errorf(vectord.KindConflict,
			"durability: queue %q is %q, which cannot be changed", c.Name, q.config.Durability), nil
	}
	if size := c.Config.Routing.VectorSize; size != 0 && size != q.size {
		if q.durable() && q.size != 0 && q.waiting+q.counts[vectord.TaskRunning] > 0 {
			return nil, vectord.Errorf(vectord.KindConflict,
				"routing.vector_size: the queue has tasks with vectors of %d components", q.size), nil
		}
		q.size = size
	}
	fields := q.config.IndexFields
	x.s.setConfig(q, c.Config)
	if !slices.Equal(fields, c.Config.IndexFields) {
		if err := x.reindex(q); err != nil {
			return nil, nil, err
		}
	}
	q.follow(x.s.rules)
	x.s.relateFallbacks()
	x.s.rethink(q)
	return nil, nil, x.saveQueue(q)
}

// deleteQueue deletes a queue. Its tasks fail, and are kept for deletedKeptSeconds.
func (x *tx) deleteQueue(c format.DeleteQueue) (value any, refusal, err error) {
	q := x.s.queues[c.Name]
	if q == nil {
		return nil, refuse.NoQueue(c.Name), nil
	}
	live := q.waiting + q.counts[vectord.TaskRunning]
	// Check only durable tasks here, because other replicas do not have the tasks that are kept in
	// memory alone. DeleteQueue has already checked those.
	if live > 0 && !c.Force && q.durable() {
		return nil, refuse.NotEmpty(c.Name, live), nil
	}
	if live > 0 && q.durable() && x.s.rules >= boundRules {
		return nil, nil, x.beginDeletion(q)
	}
	ends := x
	if !q.durable() { // its tasks have no rows, and use volatile.timers
		ends = &tx{s: x.s, now: x.now}
	}
	for _, t := range x.s.ordered(func(t *task) bool { return t.queue == q }) {
		if t.Status.Terminal() { // it failed together with an earlier task on which it depends
			continue
		}
		if err := ends.end(t, vectord.TaskFailed, &vectord.TaskError{Code: vectord.ErrorQueueDeleted}); err != nil {
			return nil, nil, err
		}
	}
	x.removeQueue(q)
	return nil, nil, nil
}

// beginDeletion adds the tasks of a queue to the backlog.
func (x *tx) beginDeletion(q *queue) error {
	q.deleting, x.s.deleting = true, q
	for _, t := range x.s.tasks {
		if t.queue == q {
			x.s.timers.set(t)
		}
	}
	if err := cmp.Or(x.cascade(), x.saveQueue(q)); err != nil {
		return err
	}
	x.finishDeletion()
	return nil
}

// finishDeletion removes the queue that is being deleted if all of its tasks have ended.
func (x *tx) finishDeletion() {
	if q := x.s.deleting; q != nil && q.waiting+q.counts[vectord.TaskRunning] == 0 {
		x.s.deleting = nil
		x.removeQueue(q)
	}
}

func (x *tx) removeQueue(q *queue) {
	delete(x.s.queues, q.name)
	delete(x.s.queueByID, q.id)
	if q.durable() && q.endedTasks() > 0 {
		x.s.keeper(q.id).counts = q.counts
		if x.s.rules >= termRules {
			listing.ForgetTerms(x.batch, q.id)
		}
	}
	delete(x.s.fresh, q)
	x.s.registry.Store(nil)
	x.s.relateFallbacks()
	clear(q.pollers)
	if x.batch != nil {
		x.batch.DeleteRow(format.TableQueue, format.QueueKey(q.id))
	}
}

func (x *tx) putAgent(c format.PutAgent) (value any, refusal, err error) {
	s := x.s
	a := s.agents[c.ID]
	var missing []string
	for _, name := range c.Config.Queues {
		if s.queues[name] == nil && !slices.Contains(missing, name) {
			missing = append(missing, name)
		}
	}
	if len(s.queues)+len(missing) > vectord.MaxQueues {
		return nil, vectord.Errorf(vectord.KindInvalid,
			"there are %d queues, and may be %d", len(s.queues), vectord.MaxQueues), nil
	}
	if refusal := s.checkSize(&c.Config); refusal != nil {
		return nil, refusal, nil
	}
	for _, name := range missing {
		if _, err := x.newQueue(name, c.Queue); err != nil {
			return nil, nil, err
		}
	}
	for _, name := range c.Config.Queues {
		if err := x.sizeQueue(s.queues[name], affinity.SizeOf(c.Config.Vectors)); err != nil {
			return nil, nil, err
		}
	}
	if a == nil {
		if len(s.agents) >= vectord.MaxAgents {
			return nil, vectord.Errorf(vectord.KindInvalid, "there are %d agents, which is the maximum", len(s.agents)), nil
		}
		a = s.newAgent(c.ID)
		x.saveCounter(counterAgents, a.number)
	}
	a.draining.Store(false)
	s.configure(a, c.Config)
	a.seen(s.now())
	return nil, nil, x.saveAgent(a)
}

// checkSize refuses an agent whose vectors have another size than the vectors of one of its queues.
func (s *Scheduler) checkSize(c *vectord.AgentConfig) error {
	for _, name := range c.Queues {
		q := s.queues[name]
		if q == nil || len(c.Vectors) == 0 {
			continue
		}
		size := q.size
		if !q.durable() {
			size = q.config.Routing.VectorSize // q.size may come from tasks that only this node has
		}
		if got := affinity.SizeOf(c.Vectors); size > 0 && got != size {
			return vectord.Refuse(vectord.KindInvalid, vectord.CodeDimensionMismatch,
				"vectors of %d components, those of queue %q have %d", got, name, size)
		}
	}
	return nil
}

// sizeQueue stores the size of a queue's vectors, unless the queue already has one.
func (x *tx) sizeQueue(q *queue, size int) error {
	if q.size != 0 || size == 0 {
		return nil
	}
	q.size = size
	x.s.registry.Store(nil) // the registry contains codes that depend on the size
	return x.saveQueue(q)
}

func (x *tx) saveAgent(a *agent) error {
	row, err := json.Marshal(format.AgentRow{Config: a.config, Draining: a.draining.Load(), Number: a.number})
	if err == nil {
		x.batch.PutRow(format.TableAgent, []byte(a.id), row)
	}
	return err
}

func (s *Scheduler) loadAgent(key, row []byte) (bool, error) {
	var r format.AgentRow
	if err := json.Unmarshal(row, &r); err != nil {
		return false, fmt.Errorf("agent %q: %w", key, err)
	}
	last := max(s.nextAgent, r.Number)
	a := s.newAgent(string(key))
	a.draining.Store(r.Draining)
	a.number = r.Number
	s.nextAgent = last
	s.configure(a, r.Config)
	a.seen(s.now()) // the agent could not send heartbeats while the server was down
	return true, nil
}

func (x *tx) removeAgent(c format.AgentCommand) (value any, refusal, err error) {
	a := x.s.agents[c.ID]
	if a == nil {
		return nil, refuse.NoAgent(c.ID), nil
	}
	if again, err := x.endLeasesOf(a, "the agent was removed"); again != nil || err != nil {
		return again, nil, err
	}
	x.s.dropAgent(a)
	x.batch.DeleteRow(format.TableAgent, []byte(a.id))
	return nil, nil, nil
}

func (x *tx) drainAgent(c format.AgentCommand) (value any, refusal, err error) {
	a := x.s.agents[c.ID]
	if a == nil {
		return nil, refuse.NoAgent(c.ID), nil
	}
	a.draining.Store(c.Drain)
	x.s.registry.Store(nil)
	x.s.freed(a)
	return nil, nil, x.saveAgent(a)
}

// endLeases ends all leases of an agent that has died.
func (x *tx) endLeases(c format.AgentCommand) (value any, refusal, err error) {
	a := x.s.agents[c.ID]
	if a == nil {
		return nil, refuse.NoAgent(c.ID), nil
	}
	value, err = x.endLeasesOf(a, c.Reason)
	return value, nil, err
}

// endLeasesOf returns postponed if the budget was not enough for all leases, and otherwise nil.
func (x *tx) endLeasesOf(a *agent, reason string) (again any, err error) {
	held := make([]*task, 0, len(a.held))
	for _, t := range a.held {
		if t.queue.durable() == (x.batch != nil) {
			held = append(held, t)
		}
	}
	sortTasks(held)
	for _, t := range held {
		if x.exhausted() {
			return postponed{}, nil
		}
		if err := x.fail(t, vectord.TaskError{Code: vectord.ErrorAgentDied, Message: reason}, false, 0); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

func (x *tx) remember(q *queue, c *format.Submission) {
	if c.Key == ([16]byte{}) {
		return
	}
	e := format.SubmittedEarlier{ID: c.ID, Fingerprint: c.Fingerprint, Time: x.now}
	if x.batch == nil {
		x.s.volatile.keys[volatileKey{q, c.Key}] = e
		return
	}
	x.batch.PutRow(format.TableKey, format.SubmissionKey(q.id, c.Key), format.AppendSubmitted(nil, e))
}

// lookUp returns the earlier submission with the same key, if that submission is within the queue's
// idempotency window or its task is not terminal yet.
func (x *tx) lookUp(q *queue, key [16]byte) (e format.SubmittedEarlier, ok bool, err error) {
	if x.batch == nil || !q.durable() {
		e, ok = x.s.volatile.keys[volatileKey{q, key}]
	} else {
		row, found, err := x.batch.Row(format.TableKey, format.SubmissionKey(q.id, key))
		if err != nil || !found {
			return e, false, err
		}
		if e, err = format.DecodeSubmitted(row); err != nil {
			return e, false, err
		}
		ok = true
	}
	if ok && x.now-e.Time > int64(q.config.IdempotencyWindowSeconds)*1000 && (x.s.tasks[e.ID] == nil || e.ID == x.ending) {
		ok = false
	}
	return e, ok, nil
}

// purge deletes terminal tasks, idempotency keys, shared states and agents that a sweep found
// expired. It skips everything that is in use again. If the budget is used up, it returns the
// rest of the command.
func (x *tx) purge(c format.Purge) (value any, refusal, err error) {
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
	}
	for _, key := range c.Keys {
		row, ok, err := x.batch.Row(format.TableKey, key)
		if err != nil {
			return nil, nil, err
		}
		if e, err := format.DecodeSubmitted(row); ok && (err != nil || x.s.keyExpired(key, e, x.now)) {
			x.batch.DeleteRow(format.TableKey, key)
		}
	}
	for _, key := range c.States {
		x.s.states.Expire(x.batch, key, x.now)
	}
	for _, id := range c.Agents {
		if a := x.s.agents[id]; a != nil && a.heldDurable == 0 {
			x.s.dropAgent(a)
			x.batch.DeleteRow(format.TableAgent, []byte(id))
		}
	}
	return nil, nil, nil
}

func (x *tx) purgeTask(id vectord.TaskID) error {
	row, ok, err := x.batch.Row(format.TableHeader, id[:])
	if err != nil || !ok {
		return err
	}
	number, _, h, err := format.DecodeHeader(row)
	if err != nil || !h.Status.Terminal() {
		return err
	}
	if q := x.s.queueByID[number]; q != nil && x.s.rules > 0 && h.Updated > q.expiredBy(x.now) {
		return nil // the task was redriven after the sweep, and has ended again
	}
	if x.s.rules >= parentRules && x.s.needed[id].durable > 0 {
		return nil
	}
	return x.deleteTask(id, number, &h)
}

// deleteTask deletes a terminal task. The parameter number identifies the task's queue, which may
// not exist any more.
func (x *tx) deleteTask(id vectord.TaskID, number uint32, h *format.Header) error {
	n, err := listing.Body(x.batch.Reader, id)
	if err != nil {
		return fmt.Errorf("task %s: %w", id, err)
	}
	q := x.s.keeper(number)
	x.unlist(q, id, h.Status, &n)
	if q.counts[h.Status]--; q.endedTasks() == 0 {
		delete(x.s.deleted, number)
	}
	x.batch.DeleteRow(format.TableHeader, id[:])
	x.batch.DeleteRow(format.TableBody, id[:])
	for attempt := 1; attempt <= h.Attempt; attempt++ {
		x.batch.DeleteRow(format.TableDecision, format.DecisionKey(id, attempt))
	}
	return nil
}

// keyExpired reports whether the time for which an idempotency key is kept has passed.
func (s *Scheduler) keyExpired(key []byte, e format.SubmittedEarlier, now int64) bool {
	if s.tasks[e.ID] != nil || len(key) < 4 {
		return false
	}
	q := s.queueByID[format.QueueOf(key)]
	return q == nil || now-e.Time > int64(q.config.IdempotencyWindowSeconds)*1000
}
