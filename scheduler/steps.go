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
// them, and the steps of many tasks share one fsync. tries.go has the function steps, and wait.go
// makes a task wait for its steps.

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

// relativeJournal returns the journal of another task of the run of t, which may have ended. ok is
// false if that task was only in memory, and is gone.
func (x *tx) relativeJournal(t *task, id api.TaskID) (j journal.Writer, ok bool) {
	if t.queue.durable() {
		return journal.NewWriter(id, x.batch), true
	}
	if other := cmp.Or(x.s.tasks[id], x.s.volatile.done[id]); other != nil {
		return x.journal(other), true
	}
	return j, false
}

// recorded is a copy of what is needed to read the journal of a task without the lock. Its counts
// may be ahead of the rows until a commit.
type recorded struct {
	journal.Reader
	commands.Work
	ended   bool
	running int // the attempt that is running; 0: none
}

func (s *state) recorded(t *task) recorded {
	r := recorded{Reader: journal.Reader{Task: t.id, Rows: t.rows}, Work: t.Worked(), ended: t.Status.Terminal()}
	if t.queue.durable() {
		r.Rows = s.store.Reader
	}
	if t.Status == api.TaskRunning {
		r.running = t.Attempt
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
func (s tasksAPI) Steps(ctx context.Context, id api.TaskID, l api.StepList) (steps []api.Step, next int, err error) {
	if err := l.Check(); err != nil {
		return nil, 0, err
	}
	j, err := s.recorded(id)
	if err != nil {
		return nil, 0, err
	}
	steps = []api.Step{}
	only, known, now := queuesOf(ctx), l.Known, s.Now()
	for n, page := l.After+1, 0; n <= j.Steps; n++ {
		for len(known) > 0 && known[0].To < n {
			known = known[1:]
		}
		if len(known) > 0 && known[0].From <= n {
			n = known[0].To
			continue
		}
		if page >= reqctx.ResultsBytes {
			return steps, n - 1, nil
		}
		step, err := j.Step(n)
		if err != nil {
			return nil, 0, err
		}
		if step == nil || step.Void || hidden(step, only) || step.Erased && (j.ended || l.WithoutResults) ||
			step.FairnessKey != "" && !reqctx.ShowsTenant(ctx, step.FairnessKey) {
			continue
		}
		size, err := j.fill(ctx, step, !l.WithoutResults, now)
		if err != nil {
			return nil, 0, err
		}
		steps, page = append(steps, step.Step), page+size
	}
	return steps, 0, nil
}

// fill makes a step what readers see. It reserves memory for the step, and returns its size.
func (r *recorded) fill(ctx context.Context, step *journal.Step, whole bool, now api.Timestamp) (size int, err error) {
	if step.Erased { // the task was redriven, and its agent must not go on without the outcome
		return 0, api.Refuse(api.KindConflict, api.CodeStepConflict,
			"the child of step %q was deleted, so task %s cannot continue: rerun it from that step", step.Name, r.Task)
	}
	if step.Status == api.StepRunning && step.Attempt != r.running { // the try was interrupted
		step.Status = api.StepWaiting
	}
	if step.Kind == api.StepFunction && step.Until <= now { // its backoff is over
		step.Until = 0
	}
	size = reqctx.StepBytes(&step.Step)
	withInput := whole || step.Kind == api.StepQuestion && step.InputBytes <= api.MaxStepInputBytes
	if withInput {
		size += step.InputBytes
	}
	if whole {
		size += step.ResultBytes
	}
	if err := reqctx.ReserveResponse(ctx, size); err != nil {
		return 0, err
	}
	switch {
	case withInput && step.Kind == api.StepQuestion:
		step.Question, err = r.Input(step)
	case withInput:
		step.Input, err = r.Input(step)
	}
	if whole && err == nil {
		var kept bool
		if step.Result, kept, err = r.Result(step); !kept { // null would be a wrong result
			err = cmp.Or(err, api.Errorf(api.KindConflict, "the result of step %q of task %s is gone", step.Name, r.Task))
		}
	}
	return size, err
}

// hidden reports whether a step belongs to a child in another queue than the given ones. Readers do
// not see such a step at all, because an agent would take a missing result for null. The agent
// calls the child again instead, and checkHidden refuses that.
func hidden(step *journal.Step, only commands.Queues) bool {
	return step != nil && step.Kind == api.StepTask && !only.Has(step.Queue)
}

// checkHidden refuses to store steps with the given names if one of them is hidden from the caller.
func (s *Scheduler) checkHidden(id api.TaskID, names []string, only commands.Queues) error {
	if len(only) == 0 {
		return nil
	}
	j, err := s.recorded(id)
	for i := 0; i < len(names) && err == nil; i++ {
		var step *journal.Step
		if step, err = j.Named(names[i]); exists(step) && hidden(step, only) {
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

// record stores the output and the steps of a heartbeat: all of them, or none. The caller saves the
// task.
func (x *tx) record(t *task, c *commands.Call) (out api.CallOutcome, err error) {
	j := x.journal(t)
	stored, refusal, err := x.checkRecord(t, j, c)
	if refusal != nil || err != nil {
		return api.CallOutcome{Err: refusal}, err
	}
	if err := x.addOutput(t, j, c); err != nil {
		return out, err
	}
	for i := range c.Steps {
		n := &c.Steps[i]
		var child *commands.Submit
		if n.Task != nil {
			child = &c.Submits[len(out.Tasks)]
		}
		step := stored[n.Name]
		if step, err = x.storeStep(t, j, n, step, child); err != nil {
			return out, err
		}
		stored[n.Name] = step
		if child != nil {
			out.Tasks = append(out.Tasks, step.TaskID)
		}
		delete(out.RetryInMS, n.Name)
		if step.Kind == api.StepFunction && step.Status == api.StepWaiting {
			if out.RetryInMS == nil {
				out.RetryInMS = map[string]int64{}
			}
			out.RetryInMS[n.Name] = max(int64(step.Until)-x.now, 1)
		}
	}
	return out, markHandled(j, c.Steps, stored)
}

// exists reports whether a step that was read by its name still has this name.
func exists(step *journal.Step) bool { return step != nil && !step.Void }

// checkRecord returns the existing steps with the names of the steps of a heartbeat.
func (x *tx) checkRecord(t *task, j journal.Writer, c *commands.Call) (stored map[string]*journal.Step, refusal, err error) {
	w := t.Worked()
	if c.OutputOffset > w.Sent && len(c.Output) > 0 {
		return nil, api.Errorf(api.KindConflict,
			"output_offset: is %d, but only %d items have arrived under this lease", c.OutputOffset, w.Sent), nil
	}
	var fresh commands.Call
	children := c.Submits
	stored = make(map[string]*journal.Step, len(c.Steps))
	for i := range c.Steps {
		n := &c.Steps[i]
		step, running := stored[n.Name]
		if running && n.Kind() != api.StepFunction {
			return nil, errOtherKind(n.Name, api.StepFunction, n.Kind()), nil
		}
		if !running {
			if step, err = j.Named(n.Name); err != nil {
				return nil, nil, err
			}
			if !exists(step) {
				step = nil
				w.Steps++
				w.StepBytes += len(n.Input) + len(n.Question)
			}
			stored[n.Name] = step
		}
		if refusal := cmp.Or(checkKind(step, n.Kind()), t.checkResult(n.Result)); refusal != nil {
			return nil, refusal, nil
		}
		if step == nil || !step.Status.Ended() {
			w.StepBytes += len(n.Result)
		}
		if n.Task != nil {
			if step == nil {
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
	if !exists(stored) || stored.Kind == kind {
		return nil
	}
	return errOtherKind(stored.Name, stored.Kind, kind)
}

func errOtherKind(name string, stored, kind api.StepKind) error {
	return api.Refuse(api.KindConflict, api.CodeStepConflict, "step %q is of the kind %s, not %s", name, stored, kind)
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

// storeStep stores a step that checkRecord has accepted, and returns it. step is the existing step
// with its name, or nil.
func (x *tx) storeStep(t *task, j journal.Writer, n *api.NewStep, step *journal.Step, child *commands.Submit) (*journal.Step, error) {
	kind, isNew := n.Kind(), step == nil
	if isNew {
		step = x.newStep(t, j, n)
	}
	switch {
	case kind == api.StepFunction:
		return step, x.storeTry(t, j, n, step)
	case !isNew:
		return step, nil
	}
	x.progressed(t)
	if kind == api.StepTask {
		step.TaskID, step.Queue = child.Tasks[0].ID, child.Queue
		if key := child.Tasks[0].New.FairnessKey; key != t.new.FairnessKey {
			step.FairnessKey = key
		}
	}
	j.Put(step)
	switch kind {
	case api.StepTask:
		return step, x.submitChild(t, j, child, step.Number)
	case api.StepQuestion:
		return step, x.showQuestion(t, j, step)
	}
	return step, nil
}

// newStep returns a step that waits from now on. The caller writes it.
func (x *tx) newStep(t *task, j journal.Writer, n *api.NewStep) *journal.Step {
	step := &journal.Step{Step: api.Step{Name: n.Name, Kind: n.Kind(), Status: api.StepWaiting, Attempt: t.Attempt,
		StartedAt: api.Timestamp(max(min(t.Started, x.now), x.now-n.DurationMS)),
		Type:      n.Type, Topic: n.Topic, Choices: n.Choices, Race: n.Race}}
	if millis := n.SleepMS + n.TimeoutMS; millis > 0 {
		step.Until = api.Timestamp(x.now + millis)
	}
	input := n.Input
	if step.Kind == api.StepQuestion {
		input = n.Question
	}
	w := t.NeedWork()
	j.Add(w, step, input)
	w.Undoable = w.Undoable || step.Kind == api.StepFunction || step.Kind == api.StepTask
	x.keepVersion(t)
	return step
}

// markHandled marks the failed steps whose errors the given steps handle.
func markHandled(j journal.Writer, steps []api.NewStep, stored map[string]*journal.Step) error {
	marked := map[string]bool{}
	for i := range steps {
		for _, name := range steps[i].Handles {
			if marked[name] {
				continue
			}
			marked[name] = true
			step, err := j.Named(name)
			if err != nil {
				return err
			}
			if retriable(step) {
				step.HandledBy = stored[steps[i].Name].Number
				j.Put(step)
			}
		}
	}
	return nil
}

// progressed notes that a running task has ended a function step or has begun a wait. Its earlier
// failures, delays and releases were then no loop, so it gets all of its attempts again.
func (x *tx) progressed(t *task) {
	w := t.Work
	if a := x.s.agents[t.Agent]; a != nil && (w.Crashes > 0 || t.Series > 1) {
		x.s.listener.agentFreed(a) // it may now take another suspect
	}
	t.Series, t.Releases, t.failedBy = 1, len(t.Declined), nil
	w.Crashes, w.DelayedSince, w.Misfits = 0, 0, nil
	if t.undoing() {
		w.UndoBy, t.Failure = x.now+api.MaxUndoMillis, nil
	}
}
