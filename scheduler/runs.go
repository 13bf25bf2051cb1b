package scheduler

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/journal"
	"github.com/vectord/vectord/scheduler/internal/letters"
)

// This file has runs. A run has no row of its own: each task names its parent and the first task of
// its run, and the journal of each task lists its children. All tasks of a run have the same
// durability.
//
// A run may span queues that the caller may not use. Its tasks in those queues are then neither
// shown, counted, awaited nor changed. A tenant does not see the tasks with another fairness key
// either, but it may stop and delete them, because they work for its run.

// queuesOf returns the queues that a call may use.
func queuesOf(ctx context.Context) commands.Queues { return reqctx.Queues(ctx) }

// shows reports whether a call may show a task with this queue and fairness key.
func shows(ctx context.Context, queue, fairnessKey string) bool {
	return queuesOf(ctx).Has(queue) && reqctx.ShowsTenant(ctx, fairnessKey)
}

func (t *task) shownTo(ctx context.Context) bool { return shows(ctx, t.queue.name, t.new.FairnessKey) }

// run returns the id of the first task of the task's run.
func (t *task) run() api.TaskID {
	if t.Work == nil {
		return t.id
	}
	return cmp.Or(t.Work.Run, t.id)
}

// joinRun adds an unfinished task to state.runs if change is 1, and removes it if change is -1.
func (s *state) joinRun(t *task, change int32) {
	run := t.run()
	if run == t.id {
		return
	}
	s.needOne(run, t, change)

	if change < 0 {
		delete(s.runs[run], t)
		if len(s.runs[run]) == 0 {
			delete(s.runs, run)
		}
		return
	}

	if s.runs[run] == nil {
		s.runs[run] = map[*task]struct{}{}
	}
	s.runs[run][t] = struct{}{}
}

// unfinished returns the unfinished tasks of a run in some queues, in the order of submission.
func (s *state) unfinished(run api.TaskID, only commands.Queues) []*task {
	tasks := slices.Collect(maps.Keys(s.runs[run]))
	if first := s.tasks[run]; first != nil {
		tasks = append(tasks, first)
	}

	tasks = slices.DeleteFunc(tasks, func(t *task) bool { return !only.Has(t.queue.name) })
	sortTasks(tasks)
	return tasks
}

// adoptChild makes a submission the child of a task. step is the number of the step that waits for
// it, or 0 for a follow-up task.
//
// Unless the child has its own, it gets the tenant, the priority and the trace of its parent. A
// called child also gets its deadline. A follow-up task does not, because its parent is done in
// time.
func adoptChild(parent *task, j journal.Writer, child *commands.Submission, step int) {
	w := parent.NeedWork()
	if w.Children == 0 && parent.run() == parent.id {
		j.BeginRun(w)
	}
	j.AddChild(w, child.ID)
	child.Work = &commands.Work{Parent: parent.id, Run: parent.run(), ParentStep: step}

	n := &child.New
	if n.FairnessKey == "" {
		n.FairnessKey = parent.new.FairnessKey
		n.FairnessWeight = cmp.Or(n.FairnessWeight, parent.new.FairnessWeight)
	}
	n.Priority = cmp.Or(n.Priority, parent.new.Priority)
	n.TraceParent = cmp.Or(n.TraceParent, parent.new.TraceParent)

	if called := step != 0; called {
		n.Deadline = cmp.Or(n.Deadline, parent.asked.Deadline)
		child.Work.Version = w.Version // but a chain of follow-up tasks must reach a new version some day
	}

	if child.Body != nil {
		child.Body = commands.AppendBody(nil, n)
	}
}

// submitChild submits the one task of c for a step. If the parent is stopping, so does the child.
func (x *tx) submitChild(parent *task, j journal.Writer, c *commands.Submit, n *api.NewStep, step int) error {
	child := &c.Tasks[0]
	adoptChild(parent, j, child, step)
	if n.Delegate {
		child.Work.Delegators = n.Delegators
	}
	if _, _, err := x.submitChecked(c); err != nil {
		return err
	}

	if code := parent.stopCode(); code != "" {
		return x.stop(x.s.tasks[child.ID], code)
	}
	if t := x.s.tasks[child.ID]; t != nil && n.Error != nil { // see screenDelegations
		return x.end(t, api.TaskFailed, new(*n.Error))
	}
	return nil
}

// Run implements api.Runs.
func (s tasksAPI) Run(ctx context.Context, id api.TaskID, wait time.Duration) (api.Run, error) {
	j, err := s.recorded(id)
	if err != nil {
		return api.Run{}, err
	}
	runID := cmp.Or(j.Run, id)

	wait, refused := reqctx.Wait(ctx, wait)
	awaited := s.awaitRun(ctx, runID, wait)

	run, err := s.readRun(ctx, runID, append(awaited, id))
	if err != nil || run.Status.Terminal() {
		return run, err
	}
	return run, cmp.Or(ctx.Err(), refused)
}

// awaitRun waits until all tasks of a run have ended, including any added meanwhile. It
// returns the first pageLooks of the tasks for which it has waited.
func (s *Scheduler) awaitRun(ctx context.Context, run api.TaskID, wait time.Duration) (awaited []api.TaskID) {
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()

	for waiting.Err() == nil && s.stop.Err() == nil {
		ids := s.unannounced(ctx, run)
		if len(ids) == 0 {
			break
		}
		awaited = append(awaited, ids[:min(len(ids), pageLooks-len(awaited))]...)
		s.awaitEnd(waiting, ids, false)
	}
	return awaited
}

// unannounced returns the tasks of a run that have not ended, or whose end is not durable yet.
func (s *Scheduler) unannounced(ctx context.Context, run api.TaskID) []api.TaskID {
	s.state.Lock()
	defer s.state.Unlock()

	var ids []api.TaskID
	for _, t := range s.state.unfinished(run, nil) {
		if t.shownTo(ctx) {
			ids = append(ids, t.id)
		}
	}
	for id, t := range s.state.ending {
		redriven := s.state.tasks[id] != nil // then it is among the unfinished tasks
		if t.run() == run && !redriven && t.shownTo(ctx) {
			ids = append(ids, id)
		}
	}
	return ids
}

// readRun visits the tasks of a run, from the first task to its children. It takes the lock for one
// task at a time. known has further tasks of the run.
func (s *Scheduler) readRun(ctx context.Context, id api.TaskID, known []api.TaskID) (api.Run, error) {
	// If no task is unfinished, none is added during the visit.
	unfinished := s.unannounced(ctx, id)
	run := api.Run{ID: id, Status: api.TaskCompleted, Unfinished: len(unfinished), Tasks: []api.Task{}}

	dead, err := letters.OfRun(s.state.store.Reader, id, pageLooks)
	if err != nil {
		return api.Run{}, err
	}

	// No child leads to a task whose parent is no longer kept, so the others begin further visits.
	seen := map[api.TaskID]bool{}
	for _, pending := range [][]api.TaskID{{id}, unfinished, dead, known} {
		for len(pending) > 0 && len(seen) < pageLooks {
			next := pending[0]
			pending = pending[1:]
			if seen[next] {
				continue
			}
			seen[next] = true

			children, err := s.visit(ctx, &run, next)
			if err != nil {
				return api.Run{}, err
			}
			pending = append(pending, children...)
		}
	}

	s.state.Lock()
	counted := s.state.volatile.setbacks[id]
	s.state.Unlock()

	switch {
	case run.Unfinished > 0:
		run.Status = api.TaskRunning
	case counted.failed > 0:
		run.Status = api.TaskFailed
	case counted.cancelled > 0 && run.Status != api.TaskFailed:
		run.Status = api.TaskCancelled
	}
	return run, nil
}

// visit adds a task to a run if the caller may see it, and returns the task's children.
func (s *Scheduler) visit(ctx context.Context, run *api.Run, id api.TaskID) (children []api.TaskID, err error) {
	t, j, err := s.summary(id)
	if err != nil {
		return nil, err
	}

	for n := 1; n <= j.Children; n++ {
		child, err := j.Child(n)
		if err != nil {
			return nil, err
		}
		children = append(children, child)
	}

	kept := t.Status != 0
	inRun := cmp.Or(t.RunID, t.ID) == run.ID // a restored task may name any child
	if !kept || !inRun || !shows(ctx, t.Queue, t.FairnessKey) {
		return children, nil
	}
	return children, addToRun(ctx, run, &t, j.ParentStep != 0)
}

// addToRun lists a task in a run, and updates the run's status. The failure of a called task does
// not count, because its parent may have handled it.
func addToRun(ctx context.Context, run *api.Run, t *api.Task, called bool) error {
	switch {
	case !t.Status.Terminal(): // it may have been redriven just now
		run.Unfinished = max(run.Unfinished, 1)
	case called || t.Status == api.TaskCompleted:
	case run.Status != api.TaskFailed: // a failure outweighs a cancellation
		run.Status = t.Status
	}

	if len(run.Tasks) == api.MaxRunTasks {
		run.Truncated = true
		return nil
	}
	run.Tasks = append(run.Tasks, *t)
	return reqctx.ReserveResponse(ctx, reqctx.TaskBytes(t))
}

// summary returns a task without its large fields. It has no status if it is no longer kept.
func (s *Scheduler) summary(id api.TaskID) (api.Task, recorded, error) {
	s.state.Lock()
	defer s.state.Unlock()

	t, err := s.state.find(id, s.now())
	if t == nil {
		return api.Task{}, recorded{}, err
	}

	p, err := s.shown(t)
	if err != nil {
		return api.Task{}, recorded{}, err
	}
	if t.spilled { // for its idempotency key
		if err := s.state.loadSpilled(&p); err != nil {
			return api.Task{}, recorded{}, err
		}
	}

	p.Payload, p.Metadata, p.Result, p.Vector = nil, nil, nil, nil
	p.Error = p.Error.Brief()

	// These share memory with the task's rows, which may be large.
	p.Progress = slices.Clone(p.Progress)
	p.InputRequest = slices.Clone(p.InputRequest)
	p.InputResponse = slices.Clone(p.InputResponse)
	return p, s.state.recorded(t), nil // a brief history has the children and the parent
}

// CancelRun implements api.Runs.
func (s tasksAPI) CancelRun(ctx context.Context, id api.TaskID) (api.Run, error) {
	if err := s.elected(ctx); err != nil {
		return api.Run{}, err
	}
	j, err := s.recorded(id)
	if err != nil {
		return api.Run{}, err
	}

	run := cmp.Or(j.Run, id)
	c := commands.TaskCommand{ID: run, Only: queuesOf(ctx)}
	if _, err := s.change(ctx, id, commands.EncodeJSON(commands.CommandCancelRun, c)); err != nil {
		return api.Run{}, err
	}
	return s.readRun(ctx, run, []api.TaskID{id})
}

func (x *tx) cancelRun(c commands.TaskCommand) (value any, refusal, err error) {
	tasks := slices.DeleteFunc(x.s.unfinished(c.ID, c.Only), func(t *task) bool {
		return t.queue.durable() != (x.batch != nil)
	})
	value, err = x.stopAll(tasks, api.ErrorCancelled, true)
	return value, nil, err
}

// withCalled returns a task, the unfinished children that it has called, and theirs, in the order
// of submission. A child in another queue than the given ones goes on, so it keeps its children.
func (s *state) withCalled(t *task, only commands.Queues) []*task {
	tasks := []*task{t}
	if t.Worked().Children == 0 {
		return tasks
	}

	callers := map[api.TaskID]bool{t.id: true}
	for _, other := range s.unfinished(t.run(), only) {
		if w := other.Worked(); w.ParentStep != 0 && callers[w.Parent] {
			tasks = append(tasks, other)
			callers[other.id] = true
		}
	}
	return tasks
}
