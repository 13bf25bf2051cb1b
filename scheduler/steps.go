package scheduler

import (
	"cmp"
	"context"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/scheduler/internal/commands"
	"github.com/vectord/vectord/scheduler/internal/journal"
)

// This file stores and reads the steps of tasks. A heartbeat carries them, so the lease fences
// them, and the steps of many tasks share one fsync. wait.go makes a task wait for its steps.

// journal returns the writer of a task's journal.
func (x *tx) journal(t *task) journal.Writer {
	if t.queue.durable() {
		return journal.NewWriter(t.id, x.batch)
	}
	if t.rows == nil {
		t.rows = new(journal.Memory)
	}
	return journal.NewWriter(t.id, t.rows)
}

// recorded is a copy of what is needed to read the journal of a task without the lock. Its counts
// may be ahead of the rows until a commit.
type recorded struct {
	journal.Reader
	commands.Work
	failedStep string // that the task's last error names
	ended      bool
}

// handled reports whether the function has gone on after a step failed. It has if a step began
// later, unless the step's error has failed the task's last attempt.
func (r *recorded) handled(s *journal.Step) bool {
	return s.Status == api.StepFailed && wentOnAfter(&r.Work, s) && s.Name != r.failedStep
}

// wentOnAfter reports whether a task has begun a step after it could see how s ended. It sees the
// end of a child only in a later attempt.
func wentOnAfter(w *commands.Work, s *journal.Step) bool {
	return int64(s.EndedAt) <= w.BegunAt && (s.Kind != api.StepTask || s.Attempt < w.BegunBy)
}

func (s *state) recorded(t *task) recorded {
	r := recorded{Reader: journal.Reader{Task: t.id, Rows: t.rows}, Work: t.Worked(), ended: t.Status.Terminal()}
	if t.queue.durable() {
		r.Rows = s.store.Reader
	}
	if t.Failure != nil {
		r.failedStep = t.Failure.Step
	}
	return r
}

// recorded takes the state's lock.
func (s *Scheduler) recorded(id api.TaskID) (recorded, error) {
	s.state.Lock()
	defer s.state.Unlock()
	t, err := s.state.find(id, s.now())
	if t == nil {
		return recorded{}, cmp.Or(err, errNoTask(id))
	}
	return s.state.recorded(t), nil
}

// Steps implements api.Runs.
func (s *Scheduler) Steps(ctx context.Context, id api.TaskID, l api.StepList) (steps []api.Step, next int, err error) {
	if err := api.CheckRange("after", l.After, 0, api.MaxSteps); err != nil {
		return nil, 0, err
	}
	j, err := s.recorded(id)
	if err != nil {
		return nil, 0, err
	}
	steps = []api.Step{}
	only := queuesOf(ctx)
	for n, page := l.After+1, 0; n <= j.Steps; n++ {
		if page >= reqctx.ResultsBytes {
			return steps, n - 1, nil
		}
		step, err := j.Step(n)
		if err == nil {
			err = s.fillQueue(step)
		}
		if err != nil {
			return nil, 0, err
		}
		if step == nil || step.Void || hidden(step, only) || step.Erased && (j.ended || l.WithoutResults) {
			continue
		}
		if step.Erased { // the task was redriven, and its agent must not go on without the outcome
			return nil, 0, api.Refuse(api.KindConflict, api.CodeStepConflict,
				"the child of step %q was deleted, so task %s cannot continue: submit it anew", step.Name, id)
		}
		step.Handled = step.Kind == api.StepFunction && j.handled(step)
		size := reqctx.StepBytes(&step.Step)
		if !l.WithoutResults {
			size += step.ResultBytes
		}
		if err := reqctx.ReserveResponse(ctx, size); err != nil {
			return nil, 0, err
		}
		if !l.WithoutResults {
			var kept bool
			if step.Result, kept, err = j.Result(step); !kept { // null would be a wrong result
				return nil, 0, cmp.Or(err, api.Errorf(api.KindConflict, "the result of step %q of task %s is gone", step.Name, id))
			}
		}
		steps, page = append(steps, step.Step), page+size
	}
	return steps, 0, nil
}

// hidden reports whether a step belongs to a child in another queue than the given ones. Readers do
// not see such a step at all, because an agent would take a missing result for null. The agent
// calls the child again instead, and checkHidden refuses that.
func hidden(step *journal.Step, only commands.Queues) bool {
	return step != nil && step.Kind == api.StepTask && !only.Has(step.Queue)
}

// fillQueue adds the child's queue to a step that an earlier program has stored, if the child is
// still kept. It ignores nil.
func (s *Scheduler) fillQueue(step *journal.Step) error {
	if step == nil || step.Kind != api.StepTask || step.Queue != "" {
		return nil
	}
	child, _, err := s.summary(step.TaskID)
	step.Queue = child.Queue
	return err
}

// checkHidden refuses to store steps with the given names if one of them is hidden from the caller.
func (s *Scheduler) checkHidden(id api.TaskID, names []string, only commands.Queues) error {
	if len(only) == 0 {
		return nil
	}
	j, err := s.recorded(id)
	for i := 0; i < len(names) && err == nil; i++ {
		var step *journal.Step
		if step, err = j.Named(names[i]); err == nil {
			err = s.fillQueue(step)
		}
		if err == nil && !open(step) && hidden(step, only) {
			err = api.Refuse(api.KindConflict, api.CodeStepConflict,
				"step %q has a child in a queue that this token may not read", step.Name)
		}
	}
	return err
}

// prepareChildren returns a Submit for each child among the steps of a heartbeat, in their order.
func (s *Scheduler) prepareChildren(ctx context.Context, c *api.TaskCall) (commands.Graph, error) {
	var tasks []api.NewTask
	var names []string
	for i := range c.Steps {
		if step := &c.Steps[i]; step.Task != nil {
			tasks, names = append(tasks, *step.Task), append(names, step.Name)
		}
	}
	if len(tasks) == 0 {
		return nil, nil
	}
	queue := ""
	s.state.Lock()
	if t := s.state.tasks[c.ID]; t != nil {
		queue = t.queue.name
	}
	s.state.Unlock()
	if queue == "" {
		return nil, errLeaseLost(c.ID)
	}
	if err := s.checkHidden(c.ID, names, queuesOf(ctx)); err != nil {
		return nil, err
	}
	g, err := s.prepareGraph(ctx, queue, tasks, func(i int) string { return fmt.Sprintf("step %q", names[i]) })
	children := make(commands.Graph, len(tasks))
	for _, of := range g {
		for i, at := range of.Indexes {
			children[at] = commands.Submit{Queue: of.Queue, Config: of.Config, Tasks: of.Tasks[i : i+1]}
		}
	}
	return children, err
}

// record stores the output and the steps of a heartbeat: all of them, or none. It returns the ids
// of the children. The caller saves the task.
func (x *tx) record(t *task, c *commands.Call) (children []api.TaskID, refusal, err error) {
	j := x.journal(t)
	stored, refusal, err := x.checkRecord(t, j, c)
	if refusal != nil || err != nil {
		return nil, refusal, err
	}
	if err := x.addOutput(t, j, c); err != nil {
		return nil, nil, err
	}
	for i := range c.Steps {
		var child *commands.Submit
		if c.Steps[i].Task != nil {
			child = &c.Submits[len(children)]
		}
		step := stored[i]
		if open(step) {
			if step, err = x.storeStep(t, j, &c.Steps[i], step, child); err != nil {
				return nil, nil, err
			}
		}
		if child != nil {
			children = append(children, step.TaskID)
		}
	}
	return children, nil, nil
}

// open reports whether a step may be stored in place of the stored step with its name, if any.
func open(stored *journal.Step) bool {
	return stored == nil || stored.Void || stored.Kind == api.StepFunction && stored.Status == api.StepFailed
}

// checkRecord returns the stored step with the name of each step of a heartbeat, or nil.
func (x *tx) checkRecord(t *task, j journal.Writer, c *commands.Call) (stored []*journal.Step, refusal, err error) {
	w := t.Worked()
	if c.OutputOffset > w.Sent && len(c.Output) > 0 {
		return nil, api.Errorf(api.KindConflict,
			"output_offset: is %d, but only %d items have arrived under this lease", c.OutputOffset, w.Sent), nil
	}
	var fresh commands.Call
	children := c.Submits
	stored = make([]*journal.Step, len(c.Steps))
	for i := range c.Steps {
		n := &c.Steps[i]
		if stored[i], err = j.Named(n.Name); err != nil {
			return nil, nil, err
		}
		if stored[i] == nil {
			w.Steps++
		}
		if refusal := cmp.Or(checkKind(stored[i], n.Kind()), t.checkResult(n.Result)); refusal != nil {
			return nil, refusal, nil
		}
		if open(stored[i]) {
			w.StepBytes += len(n.Result)
		}
		if n.Task != nil {
			if open(stored[i]) {
				fresh.Submits = append(fresh.Submits, children[0])
			}
			children = children[1:]
		}
	}
	if refusal := t.checkSteps(w.Steps, w.StepBytes); refusal != nil {
		return nil, refusal, nil
	}
	refusal, err = x.checkSubmits(&fresh)
	return stored, refusal, err
}

// checkKind refuses a step whose name belongs to a step of another kind.
func checkKind(stored *journal.Step, kind api.StepKind) error {
	if stored == nil || stored.Kind == kind {
		return nil
	}
	return api.Refuse(api.KindConflict, api.CodeStepConflict, "step %q is of the kind %s, not %s", stored.Name, stored.Kind, kind)
}

// checkSteps refuses so many steps, with so many bytes in their results, unless the task may have
// them.
func (t *task) checkSteps(steps, bytes int) error {
	bytesMax := api.MaxStepsBytes
	if !t.queue.durable() {
		bytesMax = api.MaxResultBytes
	}
	if steps <= api.MaxSteps && bytes <= bytesMax {
		return nil
	}
	return api.Refuse(api.KindUnprocessable, api.CodeTooManySteps,
		"task %s would have %d steps with %d bytes of results, at most %d and %d are accepted: move work into child tasks",
		t.id, steps, bytes, api.MaxSteps, bytesMax)
}

// checkResult refuses a result that is too large to be kept in memory alone.
func (t *task) checkResult(result []byte) error {
	if t.queue.durable() || len(result) <= api.MaxTaskBytes {
		return nil
	}
	return api.Errorf(api.KindTooLarge,
		"result: %d bytes, at most %d are accepted in a queue that is only in memory", len(result), api.MaxTaskBytes)
}

// storeStep stores a step that checkRecord has accepted. old is the step that it replaces, or nil.
func (x *tx) storeStep(t *task, j journal.Writer, n *api.NewStep, old *journal.Step, child *commands.Submit) (*journal.Step, error) {
	step := x.newStep(t, j, n.Name, n.Kind(), old)
	if n.Error == nil {
		x.progressed(t)
		t.Work.BegunAt, t.Work.BegunBy = max(t.Work.BegunAt, x.now-max(n.DurationMS-1, 0)), t.Attempt // the duration is rounded
	}
	switch step.Kind {
	case api.StepSleep:
		step.Until = api.Timestamp(x.now + n.SleepMS)
		j.Put(step)
	case api.StepTask:
		step.TaskID, step.Queue = child.Tasks[0].ID, child.Queue
		j.Put(step)
		return step, x.submitChild(t, j, child, step.Number)
	default:
		step.StartedAt = api.Timestamp(max(t.Started, x.now-n.DurationMS))
		t.Work.StepBytes += len(n.Result)
		j.End(step, x.now, n.Result, n.Error)
		if n.Error != nil {
			return step, j.Failed(n.Name)
		}
		return step, x.toStream(t, func() error { return j.Completed(t.Work, n.Name, t.Attempt, x.now) })
	}
	return step, nil
}

// newStep returns a step that waits from now on. It replaces old, unless that is nil.
func (x *tx) newStep(t *task, j journal.Writer, name string, kind api.StepKind, old *journal.Step) *journal.Step {
	step := &journal.Step{Step: api.Step{Name: name, Kind: kind, Status: api.StepWaiting, Attempt: t.Attempt,
		StartedAt: api.Timestamp(x.now)}}
	if old == nil {
		j.Add(t.NeedWork(), step)
	} else {
		step.Number = old.Number
	}
	return step
}

// progressed notes that a running task has stored a step, so its delays and crashes were no loop.
func (x *tx) progressed(t *task) {
	if a := x.s.agents[t.Agent]; a != nil && t.Work.Crashes > 0 {
		x.s.listener.agentFreed(a) // it may now take another suspect
	}
	t.Work.Crashes, t.Work.DelayedSince = 0, 0
}
