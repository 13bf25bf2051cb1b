package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
)

const (
	// linger is how long a wait lets other goroutines reach their next step, before it suspends them
	// all.
	linger = 2 * time.Millisecond
	// errorPatience is how long a replay waits for another goroutine to reach a stored error.
	errorPatience = 500 * time.Millisecond
)

// journal is what one run of a function has done with its steps. The mutex of its task guards it.
type journal struct {
	used      map[string]bool // names of the steps of this run
	asked     map[string]int  // how often this run has asked each question without a name, by its digest
	unraised  []*api.Step     // errors that earlier runs may have seen and this one has not; see compareErrors
	seen      []*api.Step     // failed steps whose errors the function has got, and that are not handled
	lastError api.Timestamp   // the end of the last step that has left unraised
	replays   int             // stored steps that this run has not reached; 0 once it has got beyond them

	busy  int           // steps that have started and are not stored yet
	begun int           // steps that have started
	quiet chan struct{} // closed when busy becomes 0

	waitFor   map[string]bool
	askedAnew bool // a question without a name was not stored
	suspended bool // a wait has returned ErrSuspended, so no step starts
	ended     bool // the function has returned or was abandoned, so no step starts
	mayUndo   bool // it was interrupted where a last run would be, too
	misfit    *api.TaskError

	wasStopped atomic.Bool // see stopLastRun
}

// replay prepares the journal for the stored steps.
func (j *journal) replay(stored map[string]*api.Step) {
	for _, step := range stored {
		if step.Status.Ended() {
			j.replays++
		}
		if step.Status == api.StepFailed && (step.Kind == api.StepFunction || step.HandledBy != 0) {
			j.unraised = append(j.unraised, step)
		}
	}
	slices.SortFunc(j.unraised, compareErrors)
}

// compareErrors orders failed steps as the function has seen them, and the unhandled ones last.
func compareErrors(a, b *api.Step) int {
	return cmp.Or(cmp.Or(a.HandledBy, math.MaxInt32)-cmp.Or(b.HandledBy, math.MaxInt32), cmp.Compare(a.EndedAt, b.EndedAt), a.Number-b.Number)
}

// begin claims the name of a step, and returns the step. It has no number if it is not stored. The
// caller must call idle for such a step, and for a function step that has not ended.
func (t *task) begin(ctx context.Context, name string, kind api.StepKind, undo bool) (*api.Step, error) {
	if err := api.CheckLabel("name of a step", name); err != nil {
		return nil, &Fail{Code: codeInvalidStep, Err: err}
	}
	step, found := t.known.byName[name]
	starts := !found || kind == api.StepFunction && !step.Status.Ended()
	if starts {
		t.awaitEarlierErrors(nil)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.used[name]:
		return nil, failf(codeDuplicateStep, "the function has two steps called %q: give each its own name", name)
	case found && step.Kind != kind:
		return nil, t.park(name, "the step %q was a %s, and is now a %s", name, step.Kind, kind)
	case !starts:
		t.used[name] = true
		if step.Status.Ended() {
			t.replays = max(t.replays-1, 0)
		}
		return step, nil
	case t.suspended || t.misfit != nil: // the caller may have mistaken that for a failure, or ignored it
		return nil, ErrSuspended
	case t.ended:
		return nil, errEnded
	case t.ctx.Err() != nil:
		t.mayUndo = t.mayUndo || undo
		return nil, context.Cause(t.ctx)
	case t.info.Undoing && !undo:
		t.outbox.addLog(api.Output{Level: "warning", Log: fmt.Sprintf("%q does not start: the task was stopped, so only steps with Undo do", name)})
		return nil, t.stopLastRun()
	// The next run has a new deadline. So a function step stores that it is too late, and waits and
	// children ignore it.
	case errors.Is(ctx.Err(), context.Canceled) && !undo:
		return nil, context.Cause(ctx)
	}
	t.used[name], t.replays = true, 0
	if t.busy++; t.busy == 1 {
		t.quiet = make(chan struct{})
	}
	t.begun++
	if found {
		return new(*step), nil
	}
	return &api.Step{Name: name, Kind: kind, Status: api.StepWaiting}, nil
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
}

// awaitEarlierErrors waits until the function has got the stored errors that came before a step's
// error, or all of them for nil. Stored steps return at once, so another goroutine's error could
// otherwise lose against this one, although it won in the first run.
func (t *task) awaitEarlierErrors(step *api.Step) {
	t.mu.Lock()
	defer t.mu.Unlock()
	end := time.Now().Add(errorPatience)
	for len(t.unraised) > 0 && (step == nil || compareErrors(t.unraised[0], step) < 0) {
		if time.Now().After(end) { // the function no longer has that step
			t.unraised = t.unraised[1:]
			continue
		}
		t.mu.Unlock()
		time.Sleep(linger)
		t.mu.Lock()
	}
	if step != nil && step.StartedAt < t.lastError { // let the error of a concurrent step arrive
		t.mu.Unlock()
		time.Sleep(linger)
		t.mu.Lock()
	}
	if i := slices.Index(t.unraised, step); i >= 0 {
		t.unraised, t.lastError = slices.Delete(t.unraised, i, i+1), step.EndedAt
	}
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

// storeStep returns once a step of about the given size is durable.
func (t *task) storeStep(n api.NewStep, bytes int) (storedStep, error) {
	stored, err := t.outbox.addStep(n, bytes)
	if err != nil {
		return stored, &stepError{n.Name, err}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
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

// suspend makes the task wait for steps. It first lets the other goroutines of the function go on
// until they wait, too. If one of them fails meanwhile and cancels ctx, the task does not wait.
func (t *task) suspend(ctx context.Context, names ...string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range names {
		t.waitFor[name] = true
	}
	t.replays = 0
	for begun := -1; !t.suspended && ctx.Err() == nil && (t.busy > 0 || t.begun != begun); {
		begun = t.begun
		quiet := t.quiet
		t.mu.Unlock()
		if quiet != nil {
			select {
			case <-quiet:
			case <-ctx.Done():
			}
		}
		time.Sleep(linger)
		t.mu.Lock()
	}
	cause := context.Cause(ctx)
	if _, failed := errors.AsType[stepOutcome](cause); failed && !t.suspended {
		for _, name := range names {
			delete(t.waitFor, name)
		}
		return cause
	}
	t.suspended = true
	return ErrSuspended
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
	return fmt.Errorf("%s: %w", message, ErrSuspended)
}

// waiting returns the call that makes the task wait. The caller holds t.mu.
func (t *task) waiting() api.TaskCall {
	call := api.TaskCall{Kind: api.CallRelease, WaitFor: slices.Sorted(maps.Keys(t.waitFor))}
	for name, step := range t.known.byName {
		// The function asks something else now. An old "Sure?" must not confirm the new question.
		if t.askedAnew && step.Kind == api.StepQuestion && step.Status.Ended() && !t.used[name] && strings.HasPrefix(name, askPrefix) {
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
