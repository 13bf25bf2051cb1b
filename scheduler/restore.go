package scheduler

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/scheduler/internal/affinity"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/journal"
	"github.com/vectord/vectord/scheduler/internal/taskindex"
)

// This file restores exported tasks.
//
// The waits of a task are not restored. It is queued, its agent replays its steps, and it waits
// again. So a restore builds only states that the other commands also reach, whatever a file says.
// A task that had already ended causes no event.

// restoreHoldMillis is how long the sweeper deletes no task after a restore. The next request may
// bring the tasks that need an expired one.
const restoreHoldMillis = 60_000

// Restore implements backend.Tasks.
func (s tasksAPI) Restore(ctx context.Context, tasks []api.ExportedTask) (api.RestoredTasks, error) {
	if err := api.CheckExportedTasks(tasks); err != nil {
		return api.RestoredTasks{}, err
	}
	if err := s.checkNotInMemory(tasks); err != nil {
		return api.RestoredTasks{}, err
	}
	unfinished := func(e api.ExportedTask) bool { return !e.Task.Status.Terminal() }
	if slices.ContainsFunc(tasks, unfinished) {
		if err := s.admit(); err != nil {
			return api.RestoredTasks{}, err
		}
	}

	tasks = slices.Clone(tasks)
	slices.SortStableFunc(tasks, func(a, b api.ExportedTask) int { return cmp.Compare(a.Position, b.Position) })
	if err := s.makeVectors(ctx, tasks); err != nil {
		return api.RestoredTasks{}, err
	}
	if !s.hasVersion(logversion.Second) {
		for i := range tasks {
			tasks[i] = withoutPlaces(tasks[i])
		}
	}
	value, err := s.propose(ctx, commands.EncodeRestore(tasks))
	out, _ := value.(api.RestoredTasks)
	return out, err
}

// checkNotInMemory refuses the ids of tasks that are only in memory. Only the leader knows them.
func (s *Scheduler) checkNotInMemory(tasks []api.ExportedTask) error {
	if _, err := s.lead(); err != nil {
		return err
	}
	s.state.Lock()
	defer s.state.Unlock()
	for i := range tasks {
		id := tasks[i].Task.ID
		if t := cmp.Or(s.state.tasks[id], s.state.volatile.done[id]); t != nil && !t.queue.durable() {
			return api.Errorf(api.KindConflict, "task %s is in queue %q, which is only in memory", id, t.queue.name)
		}
	}
	return nil
}

// makeVectors gives tasks the vectors that a submission would give them.
func (s *Scheduler) makeVectors(ctx context.Context, tasks []api.ExportedTask) error {
	withText := map[string][]*api.NewTask{}
	for i := range tasks {
		switch t := &tasks[i].Task; {
		case t.Text != "" && s.o.Embedder == nil:
			return api.Errorf(api.KindInvalid, "text: there is no model that makes a vector of it (task %s)", t.ID)
		case t.Text != "":
			withText[t.Queue] = append(withText[t.Queue], &t.NewTask)
		case len(t.Vector) > 0:
			t.Vector, _ = affinity.Normalize(t.Vector) // cannot fail: the check has refused a vector of length 0
		}
	}

	for queue, all := range withText {
		for some := range slices.Chunk(all, api.MaxTaskBatch) {
			if err := s.read(ctx, queue, some); err != nil {
				return err
			}
		}
	}
	return nil
}

// restore adds the tasks whose ids are free: all of them, or none.
func (x *tx) restore(tasks []api.ExportedTask) (value any, refusal, err error) {
	fresh, refusal, err := x.checkRestore(tasks)
	if refusal != nil || err != nil {
		return nil, refusal, err
	}
	x.s.restoredAt = x.now
	var ended []*task
	for _, e := range fresh {
		t, err := x.rebuild(e)
		switch {
		case err != nil:
		case e.Task.Status.Terminal():
			ended, err = append(ended, t), x.restoreEnded(t, e)
		default:
			err = x.restoreUnfinished(t, e)
		}
		if err != nil {
			return nil, nil, err
		}
	}

	expired := 0
	for _, t := range ended {
		if x.s.overdue(t, x.now) && !x.s.newlyHeld[t.id] {
			expired++
		}
	}
	return api.RestoredTasks{Restored: len(fresh), Existing: len(tasks) - len(fresh), Expired: expired}, nil, nil
}

// checkRestore returns the tasks whose ids are free.
func (x *tx) checkRestore(tasks []api.ExportedTask) (fresh []*api.ExportedTask, refusal, err error) {
	sizes := map[*queue]int{}
	for i := range tasks {
		p := &tasks[i].Task
		if _, taken, err := x.batch.Row(commands.TableHeader, p.ID[:]); err != nil {
			return nil, nil, err
		} else if taken {
			continue
		}
		q := x.s.queues[p.Queue]
		switch {
		case q == nil:
			refusal = errNoQueue(p.Queue)
		case !q.durable():
			refusal = api.Errorf(api.KindConflict, "queue %q is only in memory, but restored tasks must be durable", q.name)
		case len(p.Vector) > 0:
			if sizes[q] = cmp.Or(sizes[q], q.size, len(p.Vector)); len(p.Vector) != sizes[q] {
				refusal = api.Refuse(api.KindInvalid, api.CodeDimensionMismatch,
					"vector of %d components, those of queue %q have %d", len(p.Vector), q.name, sizes[q])
			}
		}
		if refusal == nil && !p.Status.Terminal() {
			refusal = x.s.shared.Check(p.StateRefs, x.now)
		}
		if refusal != nil {
			return nil, fmt.Errorf("%w (task %s)", refusal, p.ID), nil
		}
		fresh = append(fresh, &tasks[i])
	}
	return fresh, nil, nil
}

// rebuild writes all rows of a task except for its header. The task has no status yet. If it has
// not ended, it gets all of its attempts again.
func (x *tx) rebuild(e *api.ExportedTask) (*task, error) {
	p := &e.Task
	t := newTask(p.ID, x.s.queues[p.Queue], &p.NewTask)
	t.Seq, t.Created = x.number(), int64(p.CreatedAt)
	t.History = commands.History{Attempt: p.Attempt, Agent: p.Agent, Progress: p.Progress,
		InputRequest: p.InputRequest, InputAnswer: p.InputResponse, Result: p.Result, Failure: p.Error}
	for _, a := range p.Attempts {
		if a.Outcome == api.AttemptRunning {
			a.Outcome, a.EndedAt = api.AttemptReleased, api.Timestamp(x.now)
		}
		t.Started, t.Earlier = int64(a.StartedAt), append(t.Earlier, a)
	}
	t.Work = &commands.Work{Parent: p.ParentID, Run: p.RunID, ParentStep: e.ParentStep, Function: p.Function, Version: p.Version,
		Delegators: p.Delegators,
		Epoch:      p.StepsEpoch + min(p.Steps, 1), Undone: e.Undone}
	if p.Status == api.TaskScheduled && p.Steps > 0 { // its time may be only one of the things that it waits for
		t.asked.RunAt = 0
	}
	body := commands.AppendBody(nil, new(t.submission()))
	t.size = int32(len(body))
	x.batch.PutRow(commands.TableBody, t.id[:], body)

	if err := x.sizeQueue(t.queue, len(p.Vector)); err != nil {
		return nil, err
	}
	if err := x.restoreKey(t, e.Fingerprint); err != nil {
		return nil, err
	}
	return t, x.journal(t).Restore(t.Work, e)
}

// restoreKey remembers the idempotency key of a task, unless another task has it.
func (x *tx) restoreKey(t *task, fingerprint uint64) error {
	if t.new.IdempotencyKey == "" || fingerprint == 0 {
		return nil
	}
	key := commands.HashKey(t.new.IdempotencyKey)
	_, taken, err := x.lookUpKey(t.queue, key)
	if !taken && err == nil {
		e := commands.SubmittedEarlier{ID: t.id, Fingerprint: fingerprint, Time: t.Created}
		x.batch.PutRow(commands.TableKey, commands.SubmissionKey(t.queue.id, key), commands.AppendSubmitted(nil, e))
	}
	return err
}

func (x *tx) restoreEnded(t *task, e *api.ExportedTask) error {
	t.Status, t.Updated, t.Work.Stop = e.Task.Status, min(int64(e.Task.UpdatedAt), x.now), e.Stop
	if e.Stop != "" && t.Work.Undoable {
		t.Work.UndoBy = t.Updated // so that a redrive can still undo its work
	}
	t.terms = taskindex.FieldTerms(t.queue.config.IndexFields, &t.new)
	t.count(1)
	t.queue.counts[t.Status]++
	x.batch.PutRow(commands.TableHeader, t.id[:], commands.AppendHeader(nil, t.queue.id, t.Seq, t.header()))

	if err := x.list(t); err != nil {
		return err
	}
	if err := x.childEnded(t); err != nil {
		return err
	}
	return x.noteEnd(t, true)
}

func (x *tx) restoreUnfinished(t *task, e *api.ExportedTask) error {
	t.Work.Begun = t.leadsRun() && t.Attempt > 0
	x.s.tasks[t.id] = t
	x.s.refer(t)
	x.s.spillSoon(t)
	x.event(t, "submitted")
	questions, others, err := x.restoreOpenSteps(t, e.Steps)
	if err != nil {
		return err
	}
	open, failed, missing, err := x.dependencies(t.queue, &t.new)
	switch status := e.Task.Status; {
	case err != nil:
		return err
	case e.Stop != "":
		x.set(t, api.TaskQueued)
		return x.stopped(t, e.Stop)
	case missing != nil: // it would run without that outcome; the text of missing differs between replicas
		x.set(t, api.TaskBlocked)
		return x.end(t, api.TaskFailed, &api.TaskError{Code: api.ErrorDependencyFailed,
			Message: "a task on which this one depends was not restored"})
	case status == api.TaskInputRequired && len(questions) > 0 && others == 0:
		x.askAgain(t, questions)
	case status != api.TaskBlocked || len(questions)+others > 0:
		x.unblock(t)
	case failed != nil:
		x.set(t, api.TaskBlocked)
		return x.end(t, api.TaskFailed, failed)
	default:
		x.begin(t, open)
	}
	return nil
}

// restoreOpenSteps opens the questions of a task, and gives its steps the outcomes of the children
// that have ended. It returns the open questions, and the number of other steps that were open.
func (x *tx) restoreOpenSteps(t *task, steps []api.Step) (questions []*journal.Step, others int, err error) {
	for i := range steps {
		switch step := &steps[i]; {
		case step.Status.Ended():
		case step.Kind == api.StepQuestion:
			questions = append(questions, &journal.Step{Step: *step})
			if w := t.Work; len(w.Asking) < api.MaxOpenQuestions {
				w.Asking = append(w.Asking, step.Number)
			}
		default:
			others++
			child, err := x.withHeader(step.TaskID)
			if child != nil && child.Status.Terminal() {
				err = x.childEnded(child)
			}
			if err != nil {
				return nil, 0, err
			}
		}
	}
	return questions, others, nil
}

// askAgain lets a task wait for answers. If it were queued, an agent that reads no steps would get
// it without the answer.
func (x *tx) askAgain(t *task, questions []*journal.Step) {
	w := x.waitOf(t)
	for _, step := range questions {
		w.byName[step.Name] = step
	}
	state, runAt := w.link()
	x.set(t, api.TaskInputRequired)
	t.Work.Wait, t.RunAt = state, runAt
	x.save(t)
	x.event(t, t.Status.String())
}
