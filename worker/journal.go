package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/vectord/vectord/api"
)

// journal is what one run of a function has done with its steps. The mutex of its task guards it.
type journal struct {
	turns

	used    map[string]bool // names of the steps of this run
	asked   map[string]int  // how often this run has asked each question without a name, by its digest
	seen    []*api.Step     // failed steps whose errors the function has got, and that are not handled
	replays int             // stored steps that this run has not reached; 0 once it has got beyond them

	busy  int           // steps that have started and are not stored yet
	quiet chan struct{} // closed when busy becomes 0

	waitFor     map[string]int // how many operations wait for each step
	askedAnew   bool           // a question without a name was not stored
	isSuspended bool           // a wait has returned ErrSuspended, so no step starts
	hasEnded    bool           // the function has returned or was abandoned, so no step starts
	mayUndo     bool           // it was interrupted where a last run would be, too
	misfit      *api.TaskError

	wasStopped atomic.Bool // see stopLastRun
}

// replay prepares the journal for the stored steps.
func (j *journal) replay(stored map[string]*api.Step, version string) {
	j.history = newHistory(stored, version)
	j.replays = len(j.ended)
}

// begin claims the name of a step, and returns the step. It has no number if it is not stored. The
// caller must call idle for such a step, and for a function step that has not ended.
func (op *operation) begin(ctx context.Context, c *claim) (*api.Step, error) {
	if err := api.CheckLabel("name of a step", c.name); err != nil {
		return nil, &Fail{Code: codeInvalidStep, Err: err}
	}
	t := op.t
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.used[c.name] {
		return nil, duplicate(c.name)
	}

	past := t.steps[c.name]
	t.traceClaim(c, past)
	if past != nil {
		if err := t.reachStored(past, c); err != nil {
			return nil, err
		}
		if c.kind != api.StepFunction || past.Status.Ended() {
			t.used[c.name] = true
			return past.Step, nil
		}
	}

	if err := t.refusalOf(ctx, c); err != nil {
		return nil, err
	}
	if err := op.awaitStart(ctx, c); err != nil {
		return nil, err
	}
	if err := t.refusalOf(ctx, c); err != nil { // it may have waited
		return nil, err
	}

	t.used[c.name], t.replays = true, 0
	if t.busy++; t.busy == 1 {
		t.quiet = make(chan struct{})
	}
	if op.isSpawn {
		t.spawning++
		op.isSpawning = true
	}
	if past != nil {
		return new(*past.Step), nil
	}
	return &api.Step{Name: c.name, Kind: c.kind, Status: api.StepWaiting}, nil
}

func duplicate(name string) error {
	return failf(codeDuplicateStep, "the function has two steps called %q: give each its own name", name)
}

// reachStored notes that the function has come to a stored step, and parks the task if the two do
// not fit. The caller holds t.mu.
func (t *task) reachStored(past *pastStep, c *claim) error {
	t.reach(past, c)
	t.progress()
	if past.Status.Ended() {
		t.replays, t.caughtUp = max(t.replays-1, 0), false
	}
	if past.Kind != c.kind {
		return t.park(c.name, "the step %q was a %s, and is now a %s", c.name, past.Kind, c.kind)
	}

	if past.Version == t.version && hasOtherInput(past.Step, c) {
		return t.park(c.name, "the step %q has finished with another input, although the code has the same version. "+
			"Sort what comes from a map, and put whatever differs from run to run into a step. "+
			"If a field of the input may differ, name it in the option Ignore", c.name)
	}
	return nil
}

// refusalOf returns why a step must not begin, or nil. The caller holds t.mu.
func (t *task) refusalOf(ctx context.Context, c *claim) error {
	switch {
	case t.used[c.name]:
		return duplicate(c.name)
	case t.isSuspended || t.misfit != nil: // the caller may have mistaken that for a failure, or ignored it
		return ErrSuspended
	case t.hasEnded:
		return errEnded
	case t.ctx.Err() != nil:
		t.mayUndo = t.mayUndo || c.undo
		return context.Cause(t.ctx)
	case t.info.Undoing && !c.undo:
		t.outbox.addLog(api.Output{Level: "warning", Log: fmt.Sprintf("%q does not start: the task was stopped, so only steps with Undo do", c.name)})
		return t.stopLastRun()
	// The next run has a new deadline. So a function step stores that it is too late, and waits and
	// children ignore it.
	case errors.Is(ctx.Err(), context.Canceled) && !c.undo:
		return context.Cause(ctx)
	}
	return nil
}

// stopLastRun returns the error for a last run that would go on. The task then cannot complete.
func (j *journal) stopLastRun() error {
	j.wasStopped.Store(true)
	return ErrCancelled
}

// idle notes that a step from begin is stored, or will not be.
func (t *task) idle() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.busy--; t.busy == 0 {
		close(t.quiet)
	}
	t.progress()
}

// saw notes that the function gets the error of a step.
func (t *task) saw(step *api.Step) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if step.HandledBy == 0 && !slices.Contains(t.seen, step) {
		t.seen = append(t.seen, step)
	}
}

// unhandled returns the names for api.NewStep.Handles of a step that begins now.
func (t *task) unhandled() (names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, step := range t.seen {
		names = append(names, step.Name)
	}
	return names
}

// storeStep returns once a step of about the given size is durable. If that ends a function step,
// the operation keeps a place among the new outcomes, and must call awaitFresh.
func (op *operation) storeStep(n api.NewStep, c *claim, bytes int) (storedStep, error) {
	t := op.t
	mayEnd := c.kind == api.StepFunction && !n.Running
	t.mu.Lock()
	if c.name == op.name { // the members of a race have no place of their own
		n.StepPlace = op.place(c)
	}
	sent := t.outbox.add(n, bytes)
	if mayEnd {
		t.fresh = append(t.fresh, op)
	}
	t.mu.Unlock()

	stored, err := sent.await()
	t.mu.Lock()
	defer t.mu.Unlock()
	if mayEnd && (err != nil || stored.retryIn > 0) {
		t.dequeue(op)
		t.progress()
	}
	if err != nil {
		return stored, &stepError{n.Name, err}
	}
	t.seen = slices.DeleteFunc(t.seen, func(step *api.Step) bool { return slices.Contains(n.Handles, step.Name) })
	return stored, nil
}

// interruptedStep notes that a step has not ended because of err, and returns err.
func (t *task) interruptedStep(err error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mayUndo = t.mayUndo || t.ctx.Err() != nil
	return err
}

// HasStep reports whether the task has a step, a wait or a child of this name, ended or not. New
// code tells by it where old code has been. Outside of a function, it returns false.
func HasStep(ctx context.Context, name string) bool {
	s, err := scopeOf(ctx)
	if err != nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.known.byName[name] != nil || s.used[name]
}

// Park says that the code cannot continue the stored steps. Return its error, which wraps
// [ErrSuspended]. The task then waits for a worker of another version, or for a rerun.
func Park(ctx context.Context, reason string) error {
	s, err := scopeOf(ctx)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.park("", "%s", reason)
}

// park notes that the stored steps do not fit the function. The caller holds t.mu.
func (t *task) park(step, format string, args ...any) error {
	message := clip(fmt.Sprintf(format, args...), api.MaxErrorBytes)
	t.misfit = cmp.Or(t.misfit, &api.TaskError{Code: codeMisfit, Message: message, Step: step})
	t.advance()
	return fmt.Errorf("%s: %w", message, ErrSuspended)
}

// waiting returns the call that makes the task wait. The caller holds t.mu.
func (t *task) waiting() api.TaskCall {
	call := api.TaskCall{Kind: api.CallRelease, WaitFor: slices.Sorted(maps.Keys(t.waitFor))}
	for name, step := range t.known.byName {
		// The function asks something else now. An old "Sure?" must not confirm the new question.
		if t.askedAnew && isUnnamedQuestion(step) && step.Status.Ended() && !t.used[name] {
			call.Forget = append(call.Forget, name)
		}
	}
	return call
}

// replaying reports whether an earlier run has been where the function is now.
func (t *task) replaying() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.replays > 0
}

// outsideSteps returns the task of a context that must not be from a step.
func outsideSteps(ctx context.Context) (*task, error) {
	s, err := scopeOf(ctx)
	if err == nil && s.step != "" {
		return nil, failf(codeNestedStep, "the step %q contains a wait or a child: move that out of it", s.step)
	}
	return s.task, err
}
