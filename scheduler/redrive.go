package scheduler

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/scheduler/internal/commands"
)

// RedriveAll implements api.Tasks.
func (s tasksAPI) RedriveAll(ctx context.Context, queue string) (int, error) {
	if api.CheckName("queue", queue) != nil { // above all "", which would select the tasks of all queues
		return 0, errNoQueue(queue)
	}
	return s.redriveSelected(ctx, &api.TaskScroll{Queue: queue, Status: []api.TaskStatus{api.TaskFailed}})
}

// Redrive implements api.Tasks.
func (s tasksAPI) Redrive(ctx context.Context, queue string, ids []api.TaskID) (int, error) {
	if api.CheckName("queue", queue) != nil {
		return 0, errNoQueue(queue)
	}
	if len(ids) > api.MaxTaskBatch {
		return 0, api.Errorf(api.KindUnprocessable,
			"task_ids: %d of them, at most %d are accepted", len(ids), api.MaxTaskBatch)
	}

	var tasks []ordinalTask
	for _, id := range ids {
		s.state.Lock()
		t, err := s.state.find(id, s.now())
		if t != nil { // it may have expired
			tasks = append(tasks, ordinalOf(t))
		}
		s.state.Unlock()
		if err != nil {
			return 0, err
		}
	}
	return s.redriveTasks(ctx, queue, tasks)
}

// ordinalTask is a task with its position in the order of submission.
type ordinalTask struct {
	id  api.TaskID
	seq uint64
	// parentIn is the task's queue if it has children, and otherwise empty.
	parentIn string
}

func ordinalOf(t *task) ordinalTask {
	o := ordinalTask{id: t.id, seq: t.Seq}
	if t.Worked().Children > 0 {
		o.parentIn = t.queue.name
	}
	return o
}

// redriveSelected redrives the selected tasks of one queue.
func (s *Scheduler) redriveSelected(ctx context.Context, c *api.TaskScroll) (int, error) {
	var tasks []ordinalTask
	_, err := s.scroll(c, math.MaxInt, func(t *task) bool {
		tasks = append(tasks, ordinalOf(t))
		return true
	})
	if err != nil {
		return 0, err
	}
	return s.redriveTasks(ctx, c.Queue, tasks)
}

// redriveTasks redrives tasks until the queue is full, even if ctx ends. It skips tasks that were
// deleted or redriven since the caller listed them.
func (s *Scheduler) redriveTasks(ctx context.Context, queue string, tasks []ordinalTask) (n int, err error) {
	slices.SortFunc(tasks, func(a, b ordinalTask) int { return cmp.Compare(a.seq, b.seq) }) // dependencies first
	for some := range slices.Chunk(tasks, api.MaxTaskBatch) {
		var r redriven
		for _, t := range some {
			r.rest = append(r.rest, t.id)
			if t.parentIn != queue {
				continue
			}
			if err := s.redriveChildren(context.WithoutCancel(ctx), t.id); err != nil {
				return n, err
			}
		}
		for len(r.rest) > 0 {
			r, err = s.redrive(context.WithoutCancel(ctx), commands.Redrive{Queue: queue, IDs: r.rest})
			// Agents may have made room since. But the tasks that are left come first, because
			// later ones may depend on them.
			n += r.tasks
			if err != nil || r.full {
				return n, err
			}
		}
	}
	return n, nil
}

func (s *Scheduler) redrive(ctx context.Context, c commands.Redrive) (r redriven, err error) {
	if _, err := s.lead(); err != nil {
		return r, err
	}
	s.state.Lock()
	q := s.state.queues[c.Queue]
	durable := q != nil && q.durable()
	left, _, limited := s.quotaLeft(reqctx.Tenant(ctx))
	s.state.Unlock()
	if q == nil {
		return r, errNoQueue(c.Queue)
	}
	if err := s.admitRedrive(reqctx.Tenant(ctx), len(c.IDs)); err != nil {
		return r, err
	}

	beyondQuota := limited && !c.Children && int64(len(c.IDs)) > left
	if beyondQuota {
		c.IDs = c.IDs[:left]
	}

	c.Only = queuesOf(ctx)
	var value any
	if durable {
		value, err = s.propose(ctx, commands.EncodeJSON(commands.CommandRedrive, c))
	} else {
		s.inMemory(func(x *tx) { value, _, err = x.redrive(c) })
		effect.Note(ctx, err)
	}
	r, _ = value.(redriven)
	r.full = r.full || beyondQuota
	return r, err
}

// redriven is the result of a redrive.
type redriven struct {
	tasks int
	full  bool         // the queue had no room for the other tasks
	rest  []api.TaskID // for which the budget was not enough
}

// redrive queues failed tasks again, with as many attempts as new tasks have. It skips tasks that
// have not failed, and stops when the queue is full. A task waits again for all dependencies that
// have not ended. It stays failed if one of them has failed and is not redriven too (see
// mustNotRun).
func (x *tx) redrive(c commands.Redrive) (value any, refusal, err error) {
	q := x.s.queues[c.Queue]
	if q == nil {
		return nil, errNoQueue(c.Queue), nil
	}
	var tasks []*task
	var rest []api.TaskID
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
	sortTasks(tasks) // dependencies first
	again, full := map[api.TaskID]bool{}, false
	x.budget(0)
	for i, t := range tasks {
		if x.exhausted() {
			rest = append(idsOf(tasks[i:]), rest...)
			break
		}
		ofRun := c.Children || t.Worked().Children > 0 // a run goes on as a whole
		if full = !ofRun && !q.takes(t.new.FairnessKey, 1, false); full {
			break
		}

		mustNotRun, err := x.mustNotRun(t)
		if err != nil {
			return nil, nil, err
		}
		if mustNotRun || again[t.id] {
			continue
		}

		again[t.id] = true
		if err := x.retrySteps(t, c.Only); err != nil {
			return nil, nil, err
		}
		if err := x.redriveOne(t, "redriven"); err != nil {
			return nil, nil, err
		}
	}

	x.dependAgain(again)
	return redriven{len(again), full, rest}, nil, nil
}

// dependAgain is called for ended tasks that were queued again. A task that depends on one of them
// may still wait for its other dependencies. It must then wait for this one again, as it would
// after a restart.
func (x *tx) dependAgain(again map[api.TaskID]bool) {
	for _, t := range x.s.ordered(func(t *task) bool {
		return len(again) > 0 && t.Status == api.TaskBlocked && !again[t.id] && !t.suspended()
	}) {
		for _, parent := range t.new.DependsOn {
			if again[parent] {
				t.openDependencies++
				x.s.dependents[parent] = append(x.s.dependents[parent], t)
			}
		}
	}
}

// mustNotRun reports whether a task's parent has given it up, its inputs are gone, or a task on
// which it depends has failed or was cancelled. A task may always finish undoing its work.
func (x *tx) mustNotRun(t *task) (bool, error) {
	if t.onlyUndoes() {
		return false, nil
	}
	if lacks, err := x.lacksInputs(t); lacks || err != nil {
		return lacks, err
	}
	if givenUp, err := x.givenUp(t); givenUp || err != nil || t.new.RunOnDependencyFailure {
		return givenUp, err
	}
	for _, id := range t.new.DependsOn {
		if x.s.tasks[id] != nil {
			continue
		}
		if status, err := x.outcome(id); err != nil || status > api.TaskCompleted {
			return true, err
		}
	}
	return false, nil
}

// lacksInputs reports whether an ended task has lost a dependency. It must not run again
// with only some of their results.
func (x *tx) lacksInputs(t *task) (bool, error) {
	if !t.Status.Terminal() || t.queue.durable() && !x.s.keepsUnsettled() {
		return false, nil
	}
	for _, id := range t.new.DependsOn {
		if x.s.tasks[id] != nil {
			continue
		}
		status, err := x.outcome(id)
		if err != nil {
			return true, err
		}
		if status != 0 {
			continue
		}
		if mayLack, err := x.mayLack(t, id); !mayLack || err != nil {
			return true, err
		}
	}
	return false, nil
}

// redriveOne lets a task that has ended wait again, and reports that as an event.
func (x *tx) redriveOne(t *task, event string) error {
	if err := x.restartWork(t); err != nil {
		return err
	}
	if last, ok := t.header().LastAttempt(); ok {
		t.KeepAttempt(last)
	}
	ended := t.Status
	if x.batch == nil {
		x.s.volatile.countSetback(x.s, t, -1)
	}
	t.Series, t.Releases, t.Questions, t.Status, t.CancelBy, t.Declined = 0, 0, 0, 0, 0, nil
	t.asked.Deadline = 0 // the old deadline may have passed
	if x.batch != nil {
		if err := x.leave(t.id, ended); err != nil {
			return err
		}
		t.queue.counts[ended]--
		body := commands.AppendBody(nil, new(t.submission()))
		t.size = int32(len(body))
		x.batch.PutRow(commands.TableBody, t.id[:], body)
		x.unlist(t.queue, t.id, ended, &t.new)
	} else {
		x.s.volatile.forget(t)
	}
	x.s.tasks[t.id] = t
	x.s.refer(t)
	x.event(t, event)
	x.begin(t, slices.DeleteFunc(slices.Clone(t.new.DependsOn), func(id api.TaskID) bool { return x.s.tasks[id] == nil }))
	x.s.spillSoon(t)
	return nil
}

// failed returns a task of a queue if it is redrivable.
func (x *tx) failed(q *queue, id api.TaskID) (*task, error) {
	t, err := x.anyTask(id)
	if t == nil || t.queue != q || !t.redrivable() {
		return nil, err
	}
	return t, nil
}

// anyTask returns a task, or nil if there is none. If it has ended, the result is a copy, which the
// state does not keep.
func (x *tx) anyTask(id api.TaskID) (*task, error) {
	if t := x.s.tasks[id]; t != nil {
		x.load(t)
		return t, nil
	}
	if x.batch != nil {
		return x.s.storedTask(x.batch.Reader, id)
	}
	t := x.s.volatile.done[id]
	if t == nil {
		return nil, nil
	}
	// The tasks on which it depends may still refer to t.
	again := newTask(id, t.queue, new(t.submission()))
	again.setHeader(t.header())
	again.Seq, again.size, again.keptAt, again.rows = t.Seq, t.size, t.keptAt, t.rows
	return again, nil
}
