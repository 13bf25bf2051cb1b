package scheduler

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/internal/binary"
	"github.com/vectord/vectord/scheduler/format"
	"github.com/vectord/vectord/scheduler/refuse"
	"github.com/vectord/vectord/storage"
)

// tx applies one command.
type tx struct {
	s       *Scheduler
	batch   *storage.Batch // nil for tasks that are only in memory
	index   uint64         // index of the command in the log
	ordinal uint64         // how many numbers the command has given out, see number
	terms   int            // of the tasks that the command has ended, see list
	now     int64
	write   WritePoints
	blank   []*task // allocated before the lock was taken, see newTask
	// ending is the task whose completion is being checked. Its idempotency key counts as if the
	// task had ended already, because its follow-up tasks are submitted after its end.
	ending vectord.TaskID

	// See bounds.go.
	free        int // the bytes of the batch that do not count against the budget
	cascading   bool
	causes      []cause // of the durable tasks that the command has woken
	outcomes    map[vectord.TaskID]vectord.TaskStatus
	largeQueues []uint32
}

// A command gives numbers to the things that it creates. A number is the command's index in the
// log, followed by a counter of ordinalBits bits.
const (
	ordinalBits = 16
	numbersMax  = 1<<ordinalBits - 1
)

func (x *tx) number() uint64 {
	if x.batch == nil {
		return x.s.volatile.number()
	}
	x.ordinal++
	return x.index<<ordinalBits + x.ordinal
}

// Apply applies a command to the batch. The result refusal is the client's error. The result err is
// a fault of the server, after which no further command can be applied.
func (s *Scheduler) Apply(b *storage.Batch, e vectord.Entry, command []byte, write WritePoints) (value any, refusal, err error) {
	if len(command) == 0 {
		return nil, nil, binary.ErrMalformed
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	// Do not use volatile.time, which is for tasks that are kept in memory alone. Other replicas do
	// not have it.
	s.lastTime = max(s.lastTime, e.Time)
	x := &tx{s: s, batch: b, index: e.Index, now: s.lastTime, write: write}
	ready := true
	if format.Kind(command[0]) != format.CommandElected { // CommandElected extends leases that would expire here
		x.budget(0)
		if ready, err = x.catchUp(); err != nil {
			return nil, nil, err
		}
	}
	if value = (postponed{}); ready {
		x.budget(len(command))
		value, refusal, err = x.apply(format.Kind(command[0]), command[1:])
	}
	s.behind.Store(x.saveBacklog() || !ready)
	return value, refusal, err
}

func (x *tx) apply(kind format.Kind, body []byte) (value any, refusal, err error) {
	r := &binary.Reader{Rest: body}
	switch kind {
	case format.CommandSubmit:
		c := format.ReadSubmit(r)
		if err = r.End(); err == nil {
			value, refusal, err = x.submit(&c)
		}
	case format.CommandSubmitAll:
		c := format.ReadSubmit(r)
		if err = r.End(); err == nil {
			value, refusal, err = x.submitAll(format.Graph{c})
		}
	case format.CommandSubmitGraph:
		g := format.ReadGraph(r)
		if err = r.End(); err == nil {
			value, refusal, err = x.submitAll(g)
		}
	case format.CommandGrant:
		g := format.ReadGrant(r)
		if err = r.End(); err == nil {
			value = x.grant(make([]vectord.Task, 0, len(g.Leases)), &g)
		}
	case format.CommandCalls:
		calls := format.ReadCalls(r)
		if err = r.End(); err == nil {
			value, err = x.calls(calls)
		}
	case format.CommandCancel:
		value, refusal, err = decoded(body, x.cancel)
	case format.CommandGiveInput:
		value, refusal, err = decoded(body, x.giveInput)
	case format.CommandRedrive:
		value, refusal, err = decoded(body, x.redrive)
	case format.CommandChangeTasks:
		value, refusal, err = decoded(body, x.changeTasks)
	case format.CommandPutQueue:
		value, refusal, err = decoded(body, x.putQueue)
	case format.CommandDeleteQueue:
		value, refusal, err = decoded(body, x.deleteQueue)
	case format.CommandPutAgent:
		value, refusal, err = decoded(body, x.putAgent)
	case format.CommandRemoveAgent:
		value, refusal, err = decoded(body, x.removeAgent)
	case format.CommandDrainAgent:
		value, refusal, err = decoded(body, x.drainAgent)
	case format.CommandEndLeases:
		value, refusal, err = decoded(body, x.endLeases)
	case format.CommandTick: // it only advances the time
	case format.CommandElected:
		x.elected()
	case format.CommandPurge:
		value, refusal, err = decoded(body, x.purge)
	case format.CommandPutState:
		c := format.ReadPutState(r)
		if err = r.End(); err == nil {
			value, refusal = x.s.states.Put(x.batch, c, x.number(), x.now)
		}
	case format.CommandWriteStates:
		changes := format.ReadWriteStates(r)
		if err = r.End(); err == nil {
			value, refusal = x.s.states.Write(x.batch, changes, x.number, x.now)
		}
	case format.CommandDeleteState:
		value, refusal, err = decoded(body, func(c format.DeleteState) (any, error, error) {
			existed, refusal := x.s.states.Delete(x.batch, &c, x.now)
			return existed, refusal, nil
		})
	case format.CommandDelivered:
		value, refusal, err = decoded(body, func(c format.Delivered) (any, error, error) {
			x.s.outbox.Remove(x.batch, c)
			return nil, nil, nil
		})
	case format.CommandIndex:
		value, refusal, err = decoded(body, x.indexSome)
	case format.CommandSetRules:
		value, refusal, err = decoded(body, x.setRules)
	default:
		err = fmt.Errorf("command of the scheduler of unknown kind %d: a newer vectord wrote it", kind)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("command of the scheduler of kind %d: %w", kind, err)
	}
	return value, refusal, nil
}

func decoded[T any](body []byte, apply func(T) (any, error, error)) (value any, refusal, err error) {
	c, err := format.DecodeJSON[T](body)
	if err != nil {
		return nil, nil, err
	}
	return apply(c)
}

// advance handles the timers that are due, as far as the budget allows.
func (x *tx) advance(h *timers) error { return x.fire(h, x.now) }

func (x *tx) fire(h *timers, until int64) error {
	for {
		t, at := h.next()
		if t == nil || at > until || t.queue.durable() && x.exhausted() {
			return nil
		}
		if err := x.expire(t); err != nil {
			return err
		}
	}
}

// expire handles the due timer of a task.
func (x *tx) expire(t *task) error {
	due := func(at int64) bool { return at != 0 && at <= x.now }
	switch {
	case t.doom != nil:
		return x.end(t, vectord.TaskFailed, dependencyFailed(t.doom.id, t.doom.status))
	case t.queue.deleting:
		return x.end(t, vectord.TaskFailed, &vectord.TaskError{Code: vectord.ErrorQueueDeleted})
	case t.woken:
		x.unblock(t)
		return nil
	case due(t.deadline(x.s.timers.jump)):
		return x.end(t, vectord.TaskFailed,
			&vectord.TaskError{Code: vectord.ErrorDeadline, Message: "not completed by " + t.new.Deadline.String()})
	case t.Status == vectord.TaskQueued: // a jump of the time has postponed its deadline
		x.park(t)
		return nil
	case t.Status == vectord.TaskScheduled:
		x.queue(t)
		return nil
	case due(t.CancelBy):
		return x.end(t, vectord.TaskCancelled, nil)
	case due(t.LeaseExpires):
		x.s.metrics.LeaseExpired()
		return x.fail(t, vectord.TaskError{Code: vectord.ErrorLeaseExpired,
			Message: fmt.Sprintf("agent %s did not extend its lease", t.Agent)}, false, 0)
	default:
		return x.fail(t, vectord.TaskError{Code: vectord.ErrorTimeout,
			Message: fmt.Sprintf("the attempt took longer than %d s", t.new.TimeoutSeconds)}, false, -1)
	}
}

// elected restarts every durable lease and the timeout of its attempt, so that both run for their
// full time from now on.
func (x *tx) elected() {
	x.s.renewFrom = 1
	x.renewLeases()
}

// renewLeases does the work of elected, from Scheduler.renewFrom on.
func (x *tx) renewLeases() {
	s := x.s
	for _, t := range s.ordered(func(t *task) bool {
		return t.Status == vectord.TaskRunning && t.queue.durable() && t.Seq >= s.renewFrom
	}) {
		if x.exhausted() {
			s.renewFrom = t.Seq
			x.saveCounter(counterRenew, s.renewFrom)
			return
		}
		t.LeaseExpires = max(t.LeaseExpires, x.now+int64(t.LeaseSeconds)*1000)
		if t.new.TimeoutSeconds > 0 && s.rules >= timeoutRules {
			t.RunAt = x.now
		}
		x.save(t)
	}
	s.renewFrom = 0
	x.batch.DeleteRow(format.TableCounter, []byte(counterRenew))
}

// ordered returns the tasks for which the function want returns true, in the order of submission.
// It leaves out terminal tasks.
func (s *Scheduler) ordered(want func(*task) bool) (tasks []*task) {
	for _, t := range s.tasks {
		if want(t) {
			tasks = append(tasks, t)
		}
	}
	sortTasks(tasks)
	return tasks
}

// save writes the header of a task that is not terminal and sets its timer.
func (x *tx) save(t *task) {
	if t.queue.durable() {
		x.batch.PutRow(format.TableHeader, t.id[:], format.AppendHeader(nil, t.queue.id, t.Seq, &t.Header))
	}
	x.s.timersOf(t).set(t)
}

// set changes the status of a task. The caller saves the task.
func (x *tx) set(t *task, status vectord.TaskStatus) {
	q, before := t.queue, t.Status
	if before == vectord.TaskRunning {
		if a := x.s.agents[t.Agent]; a != nil {
			a.letGo(t)
			x.s.freed(a)
		}
		q.limits.LetGo(t.new.FairnessKey)
		t.LeaseExpires, t.CancelBy, t.RunAt = 0, 0, 0
	}
	if before == vectord.TaskQueued {
		q.queued[t.priority()].Delete(t.Key())
		x.s.dequeue(t)
	}
	if before != 0 {
		q.counts[before]--
		if before != vectord.TaskRunning {
			q.waiting--
		}
	}
	t.count(-1)
	t.Status, t.Updated, t.woken, t.doom = status, x.now, false, nil
	t.count(1)
	q.counts[status]++
	if status != vectord.TaskRunning && !status.Terminal() {
		q.waiting++
	}
	if status == vectord.TaskQueued {
		q.queued[t.priority()].Set(t.Key(), t)
		x.s.enqueue(t, x.now)
	}
}

// queue makes a task wait for an agent.
func (x *tx) queue(t *task) {
	x.set(t, vectord.TaskQueued)
	t.RunAt = 0
	x.save(t)
	x.event(t, "queued")
}

// end makes a task terminal. If a task fails after a client has cancelled it, its status becomes
// cancelled.
func (x *tx) end(t *task, status vectord.TaskStatus, failure *vectord.TaskError) error {
	s, q := x.s, t.queue
	if status == vectord.TaskFailed && t.CancelBy != 0 && s.rules >= cancelRules {
		status = vectord.TaskCancelled
	}
	if failure != nil {
		t.Failure = failure
	}
	if t.Status == vectord.TaskRunning {
		if a := s.agents[t.Agent]; a != nil {
			a.meter.Count(status, x.now-t.Started)
			s.attempted(t, a, status, x.now-t.Started)
		}
		if status == vectord.TaskCompleted {
			q.runTimes.Add(x.now - t.Started)
		}
	}
	x.set(t, status)
	t.RunAt = 0
	if q.durable() {
		x.batch.PutRow(format.TableHeader, t.id[:], format.AppendHeader(nil, q.id, t.Seq, &t.Header))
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
	s.release(t)
	x.event(t, status.String())
	s.metrics.Ended(status, t.Failure)

	children := s.dependents[t.id]
	delete(s.dependents, t.id)
	if s.rules >= boundRules {
		return x.wakeChildren(cause{t.id, status}, children)
	}
	for _, child := range children {
		if child.Status != vectord.TaskBlocked {
			continue
		}
		if err := x.parentEnded(child, t.id, status); err != nil {
			return err
		}
	}
	return nil
}

// parentEnded updates a blocked task after a task on which it depends has ended. It is for the
// rules before boundRules.
func (x *tx) parentEnded(t *task, parent vectord.TaskID, status vectord.TaskStatus) error {
	if status != vectord.TaskCompleted && !t.new.RunOnDependencyFailure {
		return x.end(t, vectord.TaskFailed, dependencyFailed(parent, status))
	}
	if t.openDependencies--; t.openDependencies == 0 {
		x.unblock(t)
	}
	return nil
}

func dependencyFailed(parent vectord.TaskID, status vectord.TaskStatus) *vectord.TaskError {
	return &vectord.TaskError{Code: vectord.ErrorDependencyFailed,
		Message: fmt.Sprintf("task %s, on which this one depends, was %s", parent, status)}
}

// begin makes a task wait: for the tasks in the list open, or if the list is empty, for its time or
// an agent.
func (x *tx) begin(t *task, open []vectord.TaskID) {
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
	x.set(t, vectord.TaskBlocked)
	x.save(t)
}

// unblock makes a task wait for its run_at, if that is in the future, or else for an agent.
func (x *tx) unblock(t *task) {
	if int64(t.new.RunAt) > x.now {
		x.set(t, vectord.TaskScheduled)
		t.RunAt = int64(t.new.RunAt)
		x.save(t)
		x.event(t, "scheduled")
		return
	}
	x.queue(t)
}

// fail ends an attempt. The task fails if the parameter final is set or if it has no attempts left.
// Otherwise it is tried again after the given pause in milliseconds. A negative pause stands for
// the queue's backoff.
func (x *tx) fail(t *task, failure vectord.TaskError, final bool, pause int64) error {
	if final || t.Series >= t.limit() {
		return x.end(t, vectord.TaskFailed, &failure)
	}
	if t.CancelBy != 0 {
		return x.end(t, vectord.TaskCancelled, &failure)
	}
	if a := x.s.agents[t.Agent]; a != nil {
		a.meter.Count(vectord.TaskFailed, x.now-t.Started)
		x.s.attempted(t, a, vectord.TaskFailed, x.now-t.Started)
	}
	x.attemptEnded(t, vectord.AttemptFailed, &failure)
	t.Failure = &failure
	t.failedBy = append(t.failedBy, t.Agent)
	if pause < 0 {
		pause = format.Backoff(t.queue.config.Backoff, t.id, t.Attempt, t.Series)
	}
	x.event(t, "attempt_failed")
	if pause == 0 {
		x.queue(t)
		return nil
	}
	x.set(t, vectord.TaskScheduled)
	t.RunAt = x.now + pause
	x.save(t)
	x.event(t, "scheduled")
	return nil
}

// submit adds tasks to a queue. A refused task does not affect the others. If the budget is used
// up, the last tasks get no answer.
func (x *tx) submit(c *format.Submit) (value any, refusal, err error) {
	q, refusal, err := x.queueFor(c)
	if refusal != nil || err != nil {
		return nil, refusal, err
	}
	out := make([]vectord.Submitted, len(c.Tasks))
	for i := range c.Tasks {
		if i > 0 && x.exhausted() {
			return out[:i], nil, nil
		}
		if out[i], err = x.submitOne(q, &c.Tasks[i], false); err != nil {
			return nil, nil, err
		}
	}
	return out, nil, nil
}

// submitAll adds all of the tasks to their queues, or none if one of them is refused. In that case,
// only the refused task has an answer. Tasks can depend on earlier tasks of the same command.
func (x *tx) submitAll(g format.Graph) (value any, refusal, err error) {
	var out []vectord.Submitted
	earlier, refused := newChecked(), false
	for i := range g {
		config, refusal, err := x.configFor(&g[i])
		if refusal != nil || err != nil {
			return nil, refusal, err
		}
		answers := make([]vectord.Submitted, len(g[i].Tasks))
		if !refused {
			at, refusal, err := x.checkTasks(&g[i], config, false, earlier)
			if err != nil {
				return nil, nil, err
			}
			if refused = refusal != nil; refused {
				answers[at].Err = refusal
			}
		}
		out = append(out, answers...)
	}
	for i, at := 0, 0; i < len(g) && !refused; i++ {
		answers, refusal, err := x.submitChecked(&g[i])
		if refusal != nil || err != nil {
			return nil, refusal, err
		}
		at += copy(out[at:], answers)
	}
	return out, nil, nil
}

// submitChecked adds tasks that checkTasks has accepted. If a task is refused nevertheless, which
// is a bug, submitChecked logs that and goes on. An error would stop every replica, again and
// again.
func (x *tx) submitChecked(c *format.Submit) (out []vectord.Submitted, refusal, err error) {
	q, refusal, err := x.queueFor(c)
	if refusal != nil || err != nil {
		return nil, refusal, err
	}
	out = make([]vectord.Submitted, len(c.Tasks))
	for i := range c.Tasks {
		if out[i], err = x.submitOne(q, &c.Tasks[i], true); err != nil {
			return nil, nil, err
		}
		if out[i].Err != nil {
			x.s.o.Logger.Error("a task was checked, and refused", "queue", c.Queue, "task", c.Tasks[i].ID, "error", out[i].Err)
			refusal = out[i].Err
		}
	}
	return out, refusal, nil
}

// queueFor returns the queue that tasks are for, and creates it if it does not exist.
func (x *tx) queueFor(c *format.Submit) (q *queue, refusal, err error) {
	config, refusal, err := x.configFor(c)
	if refusal != nil || err != nil {
		return nil, refusal, err
	}
	if q := x.s.queues[c.Queue]; q != nil {
		return q, nil, nil
	}
	q, err = x.newQueue(c.Queue, config)
	return q, nil, err
}

// configFor returns the configuration of the queue that tasks are for. If the queue does not exist,
// it returns the configuration with which the queue would be created. It refuses the tasks if the
// queue was deleted or replaced since the command was proposed.
func (x *tx) configFor(c *format.Submit) (config vectord.QueueConfig, refusal, err error) {
	if q := x.s.queues[c.Queue]; q != nil {
		config = q.config
	} else if len(c.Config) == 0 {
		return config, refuse.NoQueue(c.Queue), nil
	} else if err := json.Unmarshal(c.Config, &config); err != nil {
		return config, nil, err
	}
	if durable := config.Durability != vectord.InMemory; durable != (x.batch != nil) {
		return config, vectord.Errorf(vectord.KindConflict,
			"the durability of queue %q has changed to %q meanwhile", c.Queue, config.Durability), nil
	}
	return config, nil, nil
}

func (x *tx) newQueue(name string, config vectord.QueueConfig) (*queue, error) {
	q := &queue{id: x.s.nextQueue, name: name, config: config, size: config.Routing.VectorSize}
	x.s.addQueue(q)
	x.saveCounter(counterQueues, uint64(q.id))
	return q, x.saveQueue(q)
}

func (x *tx) saveQueue(q *queue) error {
	size := q.size
	if !q.durable() {
		size = q.config.Routing.VectorSize // q.size may come from tasks that only this node has
	}
	row, err := json.Marshal(format.QueueRow{ID: q.id, Name: q.name, Size: size, Config: q.config, Unindexed: q.unindexed,
		Deleting: q.deleting})
	if err == nil && x.batch != nil {
		x.batch.PutRow(format.TableQueue, format.QueueKey(q.id), row)
	}
	return err
}

// submitOne adds one task, or returns the refusal in Submitted.Err. A follow-up task is accepted
// even if the queue is full.
func (x *tx) submitOne(q *queue, c *format.Submission, followUp bool) (vectord.Submitted, error) {
	if earlier, err := x.submitted(q, c); err != nil {
		return vectord.Submitted{}, err
	} else if earlier != nil {
		return *earlier, nil
	}
	victim, refusal := x.admit(q, c, 0, followUp)
	if refusal != nil {
		return vectord.Submitted{Err: refusal}, nil
	}
	open, failed, refusal, err := x.dependencies(q, &c.New)
	if refusal != nil || err != nil {
		return vectord.Submitted{Err: refusal}, err
	}
	if refusal := x.s.states.Check(c.New.StateRefs, x.now); refusal != nil {
		return vectord.Submitted{Err: refusal}, nil
	}
	if victim != nil {
		if err := x.end(victim, vectord.TaskFailed, &vectord.TaskError{Code: vectord.ErrorEvicted,
			Message: "made room for task " + c.ID.String()}); err != nil {
			return vectord.Submitted{}, err
		}
		if open, failed, _, err = x.dependencies(q, &c.New); err != nil { // the evicted task may be a dependency of the new one
			return vectord.Submitted{}, err
		}
	}
	if err := x.sizeQueue(q, len(c.New.Vector)); err != nil {
		return vectord.Submitted{}, err
	}
	t := x.newTask()
	t.id, t.queue, t.size = c.ID, q, max(len(c.Body), len(c.New.Payload)) // tasks in memory have no Body
	t.Seq, t.Created = x.number(), x.now
	t.new = c.New
	x.s.tasks[t.id] = t
	x.s.refer(t)
	x.remember(q, c)
	if x.batch != nil {
		x.batch.PutRow(format.TableBody, t.id[:], c.Body)
		x.s.spillSoon(t)
	}
	x.s.metrics.Accepted()
	x.event(t, "submitted")
	if failed != nil {
		x.set(t, vectord.TaskBlocked)
		err = x.end(t, vectord.TaskFailed, failed)
	} else {
		x.begin(t, open)
	}
	out := vectord.Submitted{TaskID: t.id, Status: t.Status, Admission: vectord.AdmissionOK, Position: q.waiting,
		Durable: q.durable()}
	if x.s.depth(q, t.Status == vectord.TaskScheduled) > q.config.MaxDepth {
		out.Admission, out.RetryAfterMS = vectord.AdmissionBackpressure, refuse.RetryAfterMillis
	}
	return out, err
}

// submitted returns the answer for a task whose idempotency key was used before. It returns nil for
// a new key.
func (x *tx) submitted(q *queue, c *format.Submission) (*vectord.Submitted, error) {
	if c.Key == ([16]byte{}) {
		return nil, nil
	}
	earlier, ok, err := x.lookUp(q, c.Key)
	if err != nil || !ok {
		return nil, err
	}
	if !x.s.sameTask(earlier.Fingerprint, c.Fingerprint) {
		return &vectord.Submitted{Err: vectord.Refuse(vectord.KindUnprocessable, vectord.CodeKeyReused,
			"idempotency key %.80q was used for another task before", c.New.IdempotencyKey)}, nil
	}
	out := vectord.Submitted{TaskID: earlier.ID, Admission: vectord.AdmissionOK, Deduplicated: true, Durable: q.durable()}
	if t := x.s.tasks[earlier.ID]; t != nil {
		out.Status = t.Status
		return &out, nil
	}
	out.Status, err = x.outcome(earlier.ID)
	return &out, err
}

// sameTask compares the fingerprints of two submissions.
func (s *Scheduler) sameTask(a, b uint64) bool {
	return a == b || s.rules >= valueRules && format.SameTask(a, b)
}

// depth returns how many waiting tasks count against the queue's limit for a new task. Delayed
// tasks have their own count, so that they never take up the room of tasks that are due.
func (s *Scheduler) depth(q *queue, delayed bool) int {
	switch {
	case s.rules == 0:
		return q.waiting
	case delayed:
		return q.counts[vectord.TaskScheduled]
	}
	return q.waiting - q.counts[vectord.TaskScheduled]
}

// delayed reports whether a new task will first wait for its run_at.
func (x *tx) delayed(n *vectord.NewTask) bool { return int64(n.RunAt) > x.now && len(n.DependsOn) == 0 }

// admit refuses a task that the queue cannot take. If the result victim is not nil, the caller must
// evict it to make room. The parameter pending is the number of tasks of the same command that will
// be submitted before this one.
func (x *tx) admit(q *queue, c *format.Submission, pending int, followUp bool) (victim *task, refusal error) {
	if n := len(c.New.Vector); n > 0 && q.size > 0 && n != q.size {
		return nil, vectord.Refuse(vectord.KindInvalid, vectord.CodeDimensionMismatch,
			"vector of %d components, those of queue %q have %d", n, q.name, q.size)
	}
	delayed := x.delayed(&c.New)
	waiting := x.s.depth(q, delayed) + pending
	if waiting < q.config.MaxDepth+q.config.MaxOverflow || followUp && x.s.rules > 0 {
		return nil, nil
	}
	if q.config.DropPolicy == vectord.EvictLowest && pending == 0 && (!delayed || x.s.rules == 0) {
		newcomer := task{new: c.New}
		for p := range newcomer.priority() {
			if youngest := q.queued[p].Last(); youngest != nil {
				return youngest, nil
			}
		}
	}
	return nil, refuse.QueueFull(q.name, waiting)
}

// dependencies returns the tasks that a new task must wait for. If one of them has already failed
// in a way that makes the new task fail at once, the second result is the new task's error.
func (x *tx) dependencies(q *queue, n *vectord.NewTask) (open []vectord.TaskID, failed *vectord.TaskError, refusal, err error) {
	for _, parent := range n.DependsOn {
		if p := x.s.tasks[parent]; p != nil {
			if q.durable() && !p.queue.durable() {
				return nil, nil, vectord.Errorf(vectord.KindInvalid, "depends_on: task %s is in memory only", parent), nil
			}
			open = append(open, parent)
			continue
		}
		status, err := x.outcome(parent)
		if err != nil {
			return nil, nil, nil, err
		}
		if status == 0 {
			return nil, nil, vectord.Refuse(vectord.KindNotFound, vectord.CodeTaskNotFound,
				"depends_on: there is no task %s", parent), nil
		}
		if status != vectord.TaskCompleted && !n.RunOnDependencyFailure && failed == nil {
			failed = dependencyFailed(parent, status)
		}
	}
	return open, failed, nil, nil
}

// terminal returns the header of a terminal task, or nil if no terminal task has this id.
func (x *tx) terminal(id vectord.TaskID) (*format.Header, error) {
	if x.batch == nil {
		if t := cmp.Or(x.s.ending[id], x.s.volatile.done[id]); t != nil {
			return &t.Header, nil
		}
		return x.s.storedHeader(x.s.store.Reader, id)
	}
	return x.s.storedHeader(x.batch.Reader, id)
}

func (s *Scheduler) storedHeader(r storage.Reader, id vectord.TaskID) (*format.Header, error) {
	row, ok, err := r.Row(format.TableHeader, id[:])
	if err != nil || !ok {
		return nil, err
	}
	_, _, h, err := format.DecodeHeader(row)
	return &h, err
}

// grant leases tasks to an agent and appends them to leased, whose capacity must have zeroed room
// for them. It leaves out tasks that have changed since they were chosen, and tasks for which the
// agent or the budget has no room any more.
func (x *tx) grant(leased []vectord.Task, g *format.Grant) []vectord.Task {
	a := x.s.agents[g.Agent]
	if a == nil {
		return nil
	}
	for _, l := range g.Leases {
		t := x.s.tasks[l.ID]
		if t != nil && t.Status == vectord.TaskQueued && x.heldBy(a) < a.config.Capacity && !x.exhausted() {
			x.lease(t, a, l)
			leased = leased[:len(leased)+1]
			t.public(&leased[len(leased)-1])
		}
	}
	return leased
}

// heldBy returns how many leases count against an agent's capacity. Commands of the log count only
// the leases of durable tasks, because other replicas do not know the tasks that exist only in this
// node's memory.
func (x *tx) heldBy(a *agent) int {
	if x.batch != nil {
		return a.heldDurable
	}
	return len(a.held)
}

func (x *tx) lease(t *task, a *agent, l format.Granted) {
	x.set(t, vectord.TaskRunning)
	t.Attempt++
	t.Series++
	t.Started, t.Agent = x.now, a.id
	t.Lease, t.LeaseSeconds = vectord.LeaseID(x.number()), l.LeaseSeconds
	t.LeaseExpires = x.now + int64(l.LeaseSeconds)*1000
	t.Preferred, t.Progress = "", nil
	a.hold(t)
	t.queue.limits.Hold(t.new.FairnessKey)
	x.save(t)
	switch {
	case !t.queue.durable():
		x.s.volatile.decide(t, l.Explained)
	case len(l.Decision) > 0:
		x.batch.PutRow(format.TableDecision, format.DecisionKey(t.id, t.Attempt), l.Decision)
	}
	x.event(t, "leased")
}

// calls applies the calls that agents make about their tasks. A refused call does not affect the
// others. If the budget is used up, the last calls get no outcome.
func (x *tx) calls(calls []format.Call) ([]vectord.CallOutcome, error) {
	out := make([]vectord.CallOutcome, len(calls))
	for i := range calls {
		if x.exhausted() {
			return out[:i], nil
		}
		var err error
		if out[i], err = x.call(&calls[i]); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func (x *tx) call(c *format.Call) (vectord.CallOutcome, error) {
	t := x.s.tasks[c.ID]
	if t == nil {
		return x.lateCall(c)
	}
	if t.Status != vectord.TaskRunning || t.Lease != c.LeaseID {
		return vectord.CallOutcome{Err: refuse.LeaseLost(c.ID)}, nil
	}
	switch c.Kind {
	case vectord.CallComplete:
		return x.complete(t, c)
	case vectord.CallFail:
		pause := int64(-1)
		if c.RetryAfterMS > 0 {
			pause = c.RetryAfterMS
		}
		err := x.fail(t, c.Error, c.Final, pause)
		return vectord.CallOutcome{Status: t.Status}, err
	case vectord.CallRelease:
		err := x.giveBack(t)
		return vectord.CallOutcome{Status: t.Status}, err
	case vectord.CallHeartbeat:
		extend := c.Extend
		if extend == 0 {
			extend = t.LeaseSeconds
		}
		t.LeaseExpires = x.now + int64(extend)*1000
		t.Updated = x.now
		if len(c.Progress) > 0 {
			t.Progress = bytes.Clone(c.Progress)
			x.event(t, "progress")
		}
		x.save(t)
		return vectord.CallOutcome{Status: t.Status, LeaseExpiresAt: vectord.Timestamp(t.LeaseExpires),
			CancelRequested: t.CancelBy != 0}, nil
	case vectord.CallRequestInput:
		err := x.ask(t, c.Request)
		return vectord.CallOutcome{Status: t.Status}, err
	}
	return vectord.CallOutcome{Status: t.Status}, nil
}

// giveBack queues a task that its agent has released. The attempt counts only if the task was
// released too often, so that no agent can repeat a task without end.
func (x *tx) giveBack(t *task) error {
	if t.Releases >= vectord.MaxReleases && t.CancelBy == 0 {
		return x.fail(t, vectord.TaskError{Code: vectord.ErrorTooManyReleases,
			Message: fmt.Sprintf("agents gave the task back more than %d times", vectord.MaxReleases)}, false, -1)
	}
	t.Series--
	if t.CancelBy != 0 {
		return x.end(t, vectord.TaskCancelled, nil)
	}
	if x.s.rules >= repeatRules {
		t.Releases++
	}
	x.attemptEnded(t, vectord.AttemptReleased, nil)
	x.event(t, "released")
	x.queue(t)
	return nil
}

// ask makes a task wait for the answer to a question.
func (x *tx) ask(t *task, question []byte) error {
	switch {
	case t.CancelBy != 0:
		return x.end(t, vectord.TaskCancelled, nil)
	case t.Questions >= vectord.MaxQuestions:
		return x.end(t, vectord.TaskFailed, &vectord.TaskError{Code: vectord.ErrorTooManyQuestions,
			Message: fmt.Sprintf("the task asked more than %d questions", vectord.MaxQuestions)})
	case x.s.rules >= repeatRules:
		t.Questions++
	}
	x.attemptEnded(t, vectord.AttemptInputRequired, nil)
	t.Series-- // the attempt will continue after the input
	t.InputRequest, t.InputAnswer = bytes.Clone(question), nil
	t.Preferred = t.Agent
	x.set(t, vectord.TaskInputRequired)
	x.save(t)
	x.event(t, "input_required")
	return nil
}

// complete completes a task together with all effects of the completion. If one effect is refused,
// the completion is refused.
func (x *tx) complete(t *task, c *format.Call) (vectord.CallOutcome, error) {
	if refusal, err := x.checkFollowUps(t, c); refusal != nil || err != nil {
		return vectord.CallOutcome{Err: refusal}, err
	}
	if refusal := x.s.outbox.Admit(c.Writes.Intents); refusal != nil {
		return vectord.CallOutcome{Err: refusal}, nil
	}
	if len(c.Writes.Own) > 0 {
		if refusal, err := x.write(c.Writes.Own); refusal != nil || err != nil {
			return vectord.CallOutcome{Err: refusal}, err
		}
	}
	x.s.outbox.Add(x.batch, t.id, c.Writes.Intents, x.now, x.number)
	t.Result = bytes.Clone(c.Result)
	t.Fingerprint = format.FingerprintOfResult(c.Result)
	t.Failure = nil
	// Count references to the states of the follow-up tasks until these tasks are submitted.
	// Otherwise the states may expire when the completed task ends, if it holds the last
	// references.
	for i := range c.Submits {
		for j := range c.Submits[i].Tasks {
			refs := c.Submits[i].Tasks[j].New.StateRefs
			x.s.states.Refer(refs, t.queue.durable())
			defer x.s.states.Release(refs, t.queue.durable())
		}
	}
	if err := x.end(t, vectord.TaskCompleted, nil); err != nil {
		return vectord.CallOutcome{}, err
	}
	out := vectord.CallOutcome{Status: t.Status}
	for i := range c.Submits {
		followUps, refusal, err := x.submitChecked(&c.Submits[i])
		if err != nil {
			return out, err
		}
		if refusal != nil {
			out.Err = fmt.Errorf("task %s is completed, but lacks a follow-up task: %w", t.id, refusal)
		}
		for j := range followUps {
			out.Tasks = append(out.Tasks, followUps[j].TaskID)
		}
	}
	return out, nil
}

// checkFollowUps returns the refusal for a completion of t whose follow-up tasks cannot all be
// submitted.
func (x *tx) checkFollowUps(t *task, c *format.Call) (refusal, err error) {
	if len(c.Submits) == 0 {
		return nil, nil
	}
	if x.s.rules < endingRules {
		// This check also changes dependencies, and must do so like earlier versions. They did only
		// this check. The second one refuses completions that stopped these versions.
		if refusal, err := x.checkSubmits(c); refusal != nil || err != nil {
			return refusal, err
		}
	}
	x.ending = t.id
	refusal, err = x.checkSubmits(c)
	x.ending = vectord.TaskID{}
	return refusal, err
}

func (x *tx) checkSubmits(c *format.Call) (refusal, err error) {
	earlier := newChecked()
	for i := range c.Submits {
		config, refusal, err := x.configFor(&c.Submits[i])
		switch {
		case err != nil:
			return nil, err
		case vectord.KindOf(refusal) == vectord.KindConflict:
			return vectord.Errorf(vectord.KindInvalid,
				"tasks: the durability of queue %q is %q, unlike that of the completed task's queue", c.Submits[i].Queue, config.Durability), nil
		case refusal != nil:
			return refusal, nil
		}
		if _, refusal, err := x.checkTasks(&c.Submits[i], config, true, earlier); refusal != nil || err != nil {
			return refusal, err
		}
	}
	return nil, nil
}

// checked is what checkTasks knows about the earlier tasks of a command.
type checked struct {
	ids    map[vectord.TaskID]vectord.TaskID // the ids that they will have
	queues map[string]*checkedQueue
}

type checkedQueue struct {
	size int // of their vectors
	keys map[[16]byte]*format.Submission
	room map[bool]int // how many of them will be delayed, and how many not
}

func newChecked() checked {
	return checked{map[vectord.TaskID]vectord.TaskID{}, map[string]*checkedQueue{}}
}

// checkTasks checks tasks that will be submitted together, before any of them takes effect. The
// result at is the index of the refused task. A task of the command may repeat an earlier
// submission. Later tasks that depend on it then depend on the task of that submission instead.
func (x *tx) checkTasks(c *format.Submit, config vectord.QueueConfig, followUps bool, before checked) (at int, refusal, err error) {
	q := x.s.queues[c.Queue]
	if q == nil {
		q = &queue{name: c.Queue, config: config}
	}
	own := cmp.Or(before.queues[c.Queue], &checkedQueue{keys: map[[16]byte]*format.Submission{}, room: map[bool]int{}})
	before.queues[c.Queue] = own
	keys, ids, room := own.keys, before.ids, own.room
	for at := range c.Tasks {
		if x.exceeds(x.s.bounds.together) {
			return at, vectord.Errorf(vectord.KindTooLarge, "tasks: looking up their dependencies reads more than %d bytes: "+
				"submit fewer tasks together", x.s.bounds.together), nil
		}
		t := &c.Tasks[at]
		first := keys[t.Key]
		if first != nil && !x.s.sameTask(first.Fingerprint, t.Fingerprint) {
			return at, vectord.Refuse(vectord.KindUnprocessable, vectord.CodeKeyReused,
				"tasks: idempotency key %.80q is used for two tasks", t.New.IdempotencyKey), nil
		}
		if t.Key != ([16]byte{}) {
			keys[t.Key] = t
		}
		if earlier, err := x.submitted(q, t); err != nil {
			return at, nil, err
		} else if earlier != nil {
			if earlier.Err != nil {
				return at, earlier.Err, nil
			}
			ids[t.ID] = earlier.TaskID
			continue
		}
		ids[t.ID] = t.ID
		if first != nil {
			ids[t.ID] = ids[first.ID]
		}
		if n := len(t.New.Vector); n > 0 {
			if own.size != 0 && n != own.size {
				return at, vectord.Refuse(vectord.KindInvalid, vectord.CodeDimensionMismatch,
					"tasks: vectors of %d and of %d components for queue %q", own.size, n, q.name), nil
			}
			own.size = n
		}
		pending := at
		if !followUps {
			delayed := x.delayed(&t.New)
			pending = room[delayed]
			room[delayed]++
		}
		victim, refusal := x.admit(q, t, pending, followUps)
		if victim != nil && !followUps {
			refusal = refuse.QueueFull(q.name, q.waiting)
		}
		if refusal != nil {
			return at, refusal, nil
		}
		if _, _, refusal, err := x.dependencies(q, t.Outside(ids)); refusal != nil || err != nil {
			return at, refusal, err
		}
		if refusal := x.s.states.Check(t.New.StateRefs, x.now); refusal != nil {
			return at, refusal, nil
		}
	}
	return 0, nil, nil
}

// lateCall answers a call for a task that is terminal or does not exist.
func (x *tx) lateCall(c *format.Call) (vectord.CallOutcome, error) {
	h, err := x.terminal(c.ID)
	switch {
	case err != nil:
		return vectord.CallOutcome{}, err
	case h == nil:
		return vectord.CallOutcome{Err: refuse.NoTask(c.ID)}, nil
	case c.Kind == vectord.CallComplete && h.Status == vectord.TaskCompleted && h.Lease == c.LeaseID:
		if h.Fingerprint == format.FingerprintOfResult(c.Result) || format.SameValue(h.Result, c.Result) {
			return vectord.CallOutcome{Status: h.Status, Repeated: true}, nil
		}
		return vectord.CallOutcome{Err: vectord.Refuse(vectord.KindConflict, vectord.CodeTaskTerminal,
			"task %s was completed under this lease with another result", c.ID)}, nil
	case h.Lease != c.LeaseID:
		return vectord.CallOutcome{Err: refuse.LeaseLost(c.ID)}, nil
	}
	return vectord.CallOutcome{Err: vectord.Refuse(vectord.KindConflict, vectord.CodeTaskTerminal,
		"task %s is %s", c.ID, h.Status)}, nil
}

// announce wakes the callers that wait for the end of these tasks or for events. The scheduler's mu
// must be held.
func (s *Scheduler) announce(ended []*task) {
	for _, t := range ended {
		if s.ending[t.id] == t {
			delete(s.ending, t.id)
		}
		for _, w := range s.waiters[t.id] {
			if w.left--; w.left == 0 {
				close(w.done)
			}
		}
		delete(s.waiters, t.id)
		if s.o.Ended != nil && t.queue.durable() {
			s.o.Ended(t.queue.name, vectord.EndedTask{ID: t.id, At: vectord.Timestamp(t.Updated)})
		}
	}
	s.events.Announce()
}

// Committed must be called when readers can see the entries that were applied since the last call.
// The caller calls the returned function once these entries are durable.
func (s *Scheduler) Committed() (durable func()) {
	s.mu.Lock()
	ended := append(s.ended, s.volatile.takeEnded()...)
	s.ended = nil
	for _, t := range s.spilling {
		t.spill()
	}
	s.spilling = nil
	clear(s.unlisted)
	s.commits++
	pending := s.pending()
	_, due := s.timers.next()
	sooner := due != 0 && (s.driven == 0 || due < s.driven)
	s.mu.Unlock()
	if pending {
		s.kick()
	}
	if sooner {
		s.wakeDriver()
	}
	s.outbox.Committed()
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.announce(ended)
	}
}
