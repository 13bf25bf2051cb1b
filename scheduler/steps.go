package scheduler

import (
	"cmp"
	"context"
	"fmt"
	"slices"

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
	x.load(t) // the history has the journal's counts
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

	other := cmp.Or(x.s.tasks[id], x.s.volatile.done[id])
	if other == nil {
		return journal.Writer{}, false
	}
	return x.journal(other), true
}

// recorded is a copy of what is needed to read the journal of a task without the lock. Its counts
// may be ahead of the rows until a commit.
type recorded struct {
	journal.Reader
	commands.Work
	ended   bool
	running int // the attempt that is running; 0: none
}

// recorded returns the journal of a task whose history is whole.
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

// recorded returns the journal of a task, or an error if there is no such task. It takes the
// state's lock.
func (s *Scheduler) recorded(id api.TaskID) (recorded, error) {
	s.state.Lock()
	defer s.state.Unlock()

	t, err := s.state.findWhole(id, s.now())
	if err != nil {
		return recorded{}, err
	}
	if t == nil {
		return recorded{}, errNoTask(id)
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

	now := s.Now()
	known := l.Known // the ranges that do not end before n
	steps = []api.Step{}
	pageBytes := 0
	for n := l.After + 1; n <= j.Steps; n++ {
		for len(known) > 0 && known[0].To < n {
			known = known[1:]
		}
		if len(known) > 0 && known[0].From <= n {
			n = known[0].To
			continue
		}

		if pageBytes >= reqctx.ResultsBytes {
			return steps, n - 1, nil
		}

		step, err := j.Step(n)
		if err != nil {
			return nil, 0, err
		}
		if !j.lists(ctx, step, l) {
			continue
		}

		hideEnd(step, l.Attempt)
		size, err := j.fill(ctx, step, !l.WithoutResults, now)
		if err != nil {
			return nil, 0, err
		}
		steps = append(steps, step.Step)
		pageBytes += size
	}
	return steps, 0, nil
}

// lists reports whether a step belongs in the caller's list of steps.
func (r *recorded) lists(ctx context.Context, step *journal.Step, l api.StepList) bool {
	if !exists(step) || hidden(step, queuesOf(ctx)) {
		return false
	}

	// An agent that would replay an erased step must get the error of fill instead.
	mayReplay := !r.ended && !l.WithoutResults
	if step.Erased && !mayReplay {
		return false
	}

	return step.FairnessKey == "" || reqctx.ShowsTenant(ctx, step.FairnessKey)
}

// fill makes a step what readers see. It reserves memory for the step, and returns its size.
func (r *recorded) fill(ctx context.Context, step *journal.Step, withResult bool, now api.Timestamp) (size int, err error) {
	if step.Erased { // the task's agent must not go on without the outcome
		return 0, api.Refuse(api.KindConflict, api.CodeStepConflict,
			"the child of step %q was deleted, so task %s cannot continue: rerun it from that step", step.Name, r.Task)
	}

	if step.Status == api.StepRunning && step.Attempt != r.running { // the try was interrupted
		step.Status = api.StepWaiting
	}
	if step.Attempt <= r.Reordered { // see task.reorder
		step.Beside = ""
	}
	if step.Kind == api.StepFunction && step.Until <= now { // its backoff is over
		step.Until = 0
	}

	shortQuestion := step.Kind == api.StepQuestion && step.InputBytes <= api.MaxStepInputBytes
	withInput := withResult || shortQuestion

	size = reqctx.StepBytes(&step.Step)
	if withInput {
		size += step.InputBytes
	}
	if withResult {
		size += step.ResultBytes
	}
	if err := reqctx.ReserveResponse(ctx, size); err != nil {
		return 0, err
	}

	if withInput {
		if err := r.loadInput(step); err != nil {
			return 0, err
		}
	}
	if withResult {
		if err := r.loadResult(step); err != nil {
			return 0, err
		}
	}
	return size, nil
}

// loadInput reads the input of a step. The input of a question is the question itself.
func (r *recorded) loadInput(step *journal.Step) error {
	input, err := r.Input(step)
	if err != nil {
		return err
	}

	if step.Kind == api.StepQuestion {
		step.Question = input
	} else {
		step.Input = input
	}
	return nil
}

func (r *recorded) loadResult(step *journal.Step) error {
	result, kept, err := r.Result(step)
	if err != nil {
		return err
	}
	if !kept { // null would be a wrong result
		return api.Errorf(api.KindConflict, "the result of step %q of task %s is gone", step.Name, r.Task)
	}

	step.Result = result
	return nil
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
	if err != nil {
		return err
	}

	for _, name := range names {
		step, err := j.Named(name)
		if err != nil {
			return err
		}
		if exists(step) && hidden(step, only) {
			return api.Refuse(api.KindConflict, api.CodeStepConflict,
				"step %q has a child in a queue that this token may not read", step.Name)
		}
	}
	return nil
}

// prepareChildren returns a Submit for each child among the steps of a heartbeat, in their order.
func (s *Scheduler) prepareChildren(ctx context.Context, c *api.TaskCall) (commands.Graph, error) {
	if !slices.ContainsFunc(c.Steps, func(n api.NewStep) bool { return n.Task != nil }) {
		return nil, nil
	}

	s.state.Lock()
	parent := s.state.tasks[c.ID]
	if parent == nil {
		s.state.Unlock()
		return nil, errLeaseLost(c.ID)
	}
	queue, tags := parent.queue.name, parent.new.Tags
	s.state.Unlock()

	var tasks []api.NewTask
	var names []string // of their steps
	for i := range c.Steps {
		step := &c.Steps[i]
		if step.Task == nil {
			continue
		}

		child := *step.Task
		child.Delegated = step.Delegate
		if step.Delegate && child.Tags == nil { // they may keep a tenant's work with its own agents
			child.Tags = tags
		}
		tasks = append(tasks, child)
		names = append(names, step.Name)
	}

	if err := s.checkHidden(c.ID, names, queuesOf(ctx)); err != nil {
		return nil, err
	}
	g, err := s.prepareGraph(ctx, queue, tasks, func(i int) string { return fmt.Sprintf("step %q", names[i]) })
	if err != nil {
		return nil, err
	}

	// The graph groups the children by their queues, but each step submits its own child.
	children := make(commands.Graph, len(tasks))
	for _, group := range g {
		for i, at := range group.Indexes {
			children[at] = commands.Submit{Queue: group.Queue, Config: group.Config, Tasks: group.Tasks[i : i+1]}
		}
	}
	return children, nil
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

	if c.Placed {
		t.beginOrdering()
	}
	for i := range c.Steps {
		n := &c.Steps[i]
		var child *commands.Submit
		if n.Task != nil {
			child = &c.Submits[len(out.Tasks)] // both have one item for each child
		}

		step, err := x.storeStep(t, j, n, stored[n.Name], child, c.Placed)
		if err != nil {
			return out, err
		}
		stored[n.Name] = step

		if child != nil {
			out.Tasks = append(out.Tasks, step.TaskID)
		}
		x.noteRetry(&out, n.Name, step)
	}

	return out, x.markHandled(j, c.Steps, stored)
}

// noteRetry tells the agent when it may try a function step again. A heartbeat can carry several
// tries of one step, and the last one counts.
func (x *tx) noteRetry(out *api.CallOutcome, name string, step *journal.Step) {
	if step.Kind != api.StepFunction || step.Status != api.StepWaiting {
		delete(out.RetryInMS, name)
		return
	}

	if out.RetryInMS == nil {
		out.RetryInMS = map[string]int64{}
	}
	out.RetryInMS[name] = max(int64(step.Until)-x.now, 1)
}

// exists reports whether a step that was read by its name still has this name.
func exists(step *journal.Step) bool { return step != nil && !step.Void }

// checkRecord checks a heartbeat before anything is stored. The result has an entry for each name
// among its steps: the existing step, or nil.
func (x *tx) checkRecord(t *task, j journal.Writer, c *commands.Call) (stored map[string]*journal.Step, refusal, err error) {
	w := t.Worked() // a copy, which counts what the task would have afterwards
	if c.OutputOffset > w.Sent && len(c.Output) > 0 {
		return nil, api.Errorf(api.KindConflict,
			"output_offset: is %d, but only %d items have arrived under this lease", c.OutputOffset, w.Sent), nil
	}

	stored = make(map[string]*journal.Step, len(c.Steps))
	children := c.Submits // of the steps that the loop has not reached
	var newChildren commands.Call
	for i := range c.Steps {
		n := &c.Steps[i]

		// Only a function step comes twice in a heartbeat: when it begins, and when it ends.
		step, repeated := stored[n.Name]
		if repeated && n.Kind() != api.StepFunction {
			return nil, errOtherKind(n.Name, api.StepFunction, n.Kind()), nil
		}
		if !repeated {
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

		if refusal := checkKind(step, n.Kind()); refusal != nil {
			return nil, refusal, nil
		}
		if refusal := t.checkResult(n.Result); refusal != nil {
			return nil, refusal, nil
		}

		if step == nil || !step.Status.Ended() {
			w.StepBytes += len(n.Result)
		}
		if n.Task != nil {
			if step == nil {
				newChildren.Submits = append(newChildren.Submits, children[0])
			}
			children = children[1:]
		}
	}

	if refusal := t.checkSteps(w.Steps, w.StepBytes); refusal != nil {
		return nil, refusal, nil
	}
	refusal, err = x.checkSubmits(&newChildren)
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
func (x *tx) storeStep(t *task, j journal.Writer, n *api.NewStep, step *journal.Step, child *commands.Submit,
	placed bool,
) (*journal.Step, error) {
	isNew := step == nil
	if isNew {
		step = x.newStep(t, j, n)
	}

	kind := n.Kind()
	if placed && (isNew || kind == api.StepFunction && !step.Status.Ended()) {
		x.place(t, step, n.StepPlace)
	}
	if kind == api.StepFunction {
		return step, x.storeTry(t, j, n, step)
	}

	// Any other step begins a wait, and only its first arrival counts.
	if !isNew {
		return step, nil
	}
	x.progressed(t)

	switch kind {
	case api.StepTask:
		step.TaskID = child.Tasks[0].ID
		step.Queue = child.Queue
		if key := child.Tasks[0].New.FairnessKey; key != t.new.FairnessKey {
			step.FairnessKey = key
		}
		j.Put(step)
		return step, x.submitChild(t, j, child, n, step.Number)
	case api.StepQuestion:
		j.Put(step)
		return step, x.showQuestion(t, j, step)
	default:
		j.Put(step)
		return step, nil
	}
}

// newStep returns a step that waits from now on. The caller writes it.
func (x *tx) newStep(t *task, j journal.Writer, n *api.NewStep) *journal.Step {
	// The agent reports how long the step has taken, but it cannot have begun before its attempt.
	earliest := min(t.Started, x.now)
	started := max(earliest, x.now-n.DurationMS)

	step := &journal.Step{Step: api.Step{
		Name:      n.Name,
		Within:    n.Within,
		Kind:      n.Kind(),
		Status:    api.StepWaiting,
		Attempt:   t.Attempt,
		StartedAt: api.Timestamp(started),
		Type:      n.Type,
		Topic:     n.Topic,
		Choices:   n.Choices,
		Details:   n.Details,
		Race:      n.Race,
	}}
	if millis := n.SleepMS + n.TimeoutMS; millis > 0 {
		step.Until = api.Timestamp(x.now + millis)
	}

	input := n.Input
	if step.Kind == api.StepQuestion {
		input = n.Question
		if cmp.Or(n.Audience, t.queue.config.Audience) == api.ForCustomer {
			step.Audience = api.ForCustomer
		}
	}
	w := t.NeedWork()
	j.Add(w, step, input)

	if step.Kind == api.StepFunction || step.Kind == api.StepTask {
		w.Undoable = true
	}
	x.keepVersion(t)
	return step
}

// markHandled marks the failed steps whose errors the given steps handle.
func (x *tx) markHandled(j journal.Writer, steps []api.NewStep, stored map[string]*journal.Step) error {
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
				if err := x.settleChild(step); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// progressed notes that a running task has ended a function step or has begun a wait. Its earlier
// failures, delays and releases were then no loop, so it gets all of its attempts again.
func (x *tx) progressed(t *task) {
	w := t.Work
	wasSuspect := w.Crashes > 0 || t.Series > 1
	if a := x.s.agents[t.Agent]; a != nil && wasSuspect {
		x.s.listener.agentFreed(a) // it may now take another suspect
	}

	t.Series = 1
	t.Releases = len(t.Declined)
	t.failedBy = nil
	w.Crashes = 0
	w.DelayedSince = 0
	w.Misfits = nil

	if t.undoing() {
		w.UndoBy = x.now + api.MaxUndoMillis
		t.Failure = nil
	}
}
