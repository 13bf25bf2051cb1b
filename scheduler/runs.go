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
	from, n := &parent.new, &child.New
	if n.FairnessKey == "" {
		n.FairnessKey, n.FairnessWeight = from.FairnessKey, cmp.Or(n.FairnessWeight, from.FairnessWeight)
	}
	n.Priority, n.TraceParent = cmp.Or(n.Priority, from.Priority), cmp.Or(n.TraceParent, from.TraceParent)
	if step != 0 { // a chain of follow-up tasks must reach a new version some day
		n.Deadline, child.Work.Version = cmp.Or(n.Deadline, from.Deadline), w.Version
	}
	if child.Body != nil {
		child.Body = commands.AppendBody(nil, n)
	}
}

// submitChild submits the one task of c for a step.
func (x *tx) submitChild(parent *task, j journal.Writer, c *commands.Submit, step int) error {
	adoptChild(parent, j, &c.Tasks[0], step)
	if _, _, err := x.submitChecked(c); err != nil || parent.stopCode() == "" {
		return err
	}
	return x.stop(x.s.tasks[c.Tasks[0].ID], parent.stopCode())
}

// Run implements api.Runs.
func (s tasksAPI) Run(ctx context.Context, id api.TaskID, wait time.Duration) (api.Run, error) {
	j, err := s.recorded(id)
	if err != nil {
		return api.Run{}, err
	}
	runID := cmp.Or(j.Run, id)

	wait, refused := reqctx.Wait(ctx, wait)
	s.awaitRun(ctx, runID, wait)

	run, err := s.readRun(ctx, runID)
	if err != nil || run.Status.Terminal() {
		return run, err
	}
	return run, cmp.Or(ctx.Err(), refused)
}

// awaitRun waits until all tasks of a run have ended, those that are added meanwhile too.
func (s *Scheduler) awaitRun(ctx context.Context, run api.TaskID, wait time.Duration) {
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()

	for waiting.Err() == nil && s.stop.Err() == nil {
		ids := s.unannounced(ctx, run)
		if len(ids) == 0 {
			return
		}
		s.awaitEnd(waiting, ids, false)
	}
}

// unannounced returns the tasks of a run that have not ended, or whose end is not durable yet.
func (s *Scheduler) unannounced(ctx context.Context, run api.TaskID) []api.TaskID {
	s.state.Lock()
	defer s.state.Unlock()
	ids := idsOf(slices.DeleteFunc(s.state.unfinished(run, nil), func(t *task) bool { return !t.shownTo(ctx) }))
	for id, t := range s.state.ending {
		if t.run() == run && s.state.tasks[id] == nil && t.shownTo(ctx) {
			ids = append(ids, id)
		}
	}
	return ids
}

// readRun visits the tasks of a run, from the first task to its children. It takes the lock for one
// task at a time.
func (s *Scheduler) readRun(ctx context.Context, id api.TaskID) (api.Run, error) {
	// If there are none, no task is added during the visit. Their parents may have expired.
	unfinished := s.unannounced(ctx, id)
	run := api.Run{ID: id, Status: api.TaskCompleted, Unfinished: len(unfinished), Tasks: []api.Task{}}
	seen := map[api.TaskID]bool{}
	for next := []api.TaskID{id}; len(next)+len(unfinished) > 0 && len(seen) < pageLooks; next = next[1:] {
		if len(next) == 0 {
			next, unfinished = unfinished, nil
		}
		if seen[next[0]] {
			continue
		}
		seen[next[0]] = true
		t, j, err := s.summary(next[0])
		for n := 1; n <= j.Children && err == nil; n++ {
			var child api.TaskID
			child, err = j.Child(n)
			next = append(next, child)
		}
		if err == nil && t.Status != 0 && shows(ctx, t.Queue, t.FairnessKey) && cmp.Or(t.RunID, t.ID) == id { // a restored task may name any child
			err = addToRun(ctx, &run, &t, j.ParentStep != 0)
		}
		if err != nil {
			return api.Run{}, err
		}
	}
	if run.Unfinished > 0 {
		run.Status = api.TaskRunning
	}
	return run, nil
}

func addToRun(ctx context.Context, run *api.Run, t *api.Task, called bool) error {
	switch {
	case !t.Status.Terminal(): // it may have been redriven just now
		run.Unfinished = max(run.Unfinished, 1)
	case !called && run.Status != api.TaskFailed && t.Status != api.TaskCompleted:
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
func (s *Scheduler) summary(id api.TaskID) (p api.Task, j recorded, err error) {
	s.state.Lock()
	defer s.state.Unlock()
	t, err := s.state.find(id, s.now())
	if t == nil {
		return p, j, err
	}
	p = s.shown(t)
	// These share memory with the task's rows, which may be large.
	p.Progress, p.InputRequest, p.InputResponse = slices.Clone(p.Progress), slices.Clone(p.InputRequest), slices.Clone(p.InputResponse)
	p.Payload, p.Metadata, p.Result, p.Vector, p.Error = nil, nil, nil, nil, p.Error.Brief()
	return p, s.state.recorded(t), nil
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
	return s.readRun(ctx, run)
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
			tasks, callers[other.id] = append(tasks, other), true
		}
	}
	return tasks
}
