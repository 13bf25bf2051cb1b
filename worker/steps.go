package worker

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/service"
)

const (
	// shortBackoff is the longest backoff for which a step keeps its worker. A replay would cost more.
	shortBackoff = 3 * time.Second
	// runningAfter is how long a try runs before the server learns of it.
	runningAfter = 500 * time.Millisecond
)

// NoRetries is a value for StepOptions.Retries.
const NoRetries = -1

// StepOptions configure a step. The zero value retries it as its queue retries tasks.
type StepOptions struct {
	Retries    int           // after the first try; 0: one less than the task's attempts
	Backoff    time.Duration // before the first retry; 0: as the queue says
	MaxBackoff time.Duration // 0: as the queue says
	Timeout    time.Duration // ends the context of each try; 0: never
	// Undo lets the step run after its task was cancelled or has passed its deadline. Other steps and
	// all waits then return [ErrCancelled].
	Undo bool

	// Input is what the function of the step works on. If the same version of the code gives a
	// finished step another input, the task is parked. The console shows up to 8 KiB of JSON. An input
	// that JSON cannot hold, for example one with an unexported field, counts as none.
	Input any
	// Ignore names fields in the JSON of Input that may differ between runs, such as a time.
	Ignore []string
	// RenamedFrom is the name that the step had in earlier code. A task that has only the old name
	// goes on with that step, and with its [IdempotencyKey].
	RenamedFrom string
	// New says that the step is no renamed one, although it has the function and the input of a
	// finished step that the run has not reached. Without it, such a step parks the task.
	New bool
}

// Step calls fn and stores its outcome. A later run of the function gets the stored outcome without
// calling fn. Step returns once the outcome is durable, and a result always as it is decoded from
// its JSON. It takes at most one StepOptions.
//
// If fn fails or panics, it is tried again after a backoff, unless the error is a [*Fail]. A
// [*Retry] with a delay uses no retry. For a long backoff, Step returns [ErrSuspended]. After the
// last try, it returns a [*StepFailed], in this run and in all later ones.
//
// The name identifies the step, so use each name once in a run. Steps may run concurrently. Inside
// another step, Step only calls fn. If the worker crashes before the outcome is stored, fn runs
// again; [IdempotencyKey] lets an outside service notice that.
//
// A step that has started is finished and stored before the task waits or fails. So the context of
// fn ignores a cancellation of ctx that has an error as its cause, as an errgroup gives it. It
// still ends with the deadline of ctx, with a plain cancel, and when the function is interrupted.
// After the first two, the step is not tried again, and fails for good.
func Step[T any](ctx context.Context, name string, fn func(context.Context) (T, error), options ...StepOptions) (value T, err error) {
	s, err := scopeOf(ctx)
	if err != nil {
		return value, err
	}
	if s.step != "" {
		return fn(ctx)
	}
	o, err := only(options)
	if err != nil {
		return value, err
	}
	if o.Retries < NoRetries || o.Backoff < 0 || o.MaxBackoff < 0 || o.Timeout < 0 {
		return value, failf(codeInvalidStep, "the step %q has a negative option", name)
	}
	c, err := s.claimOfStep(name, fn, &o)
	if err != nil {
		return value, err
	}

	op := s.enter(c.name)
	defer op.leave()
	stored, err := op.begin(ctx, c)
	if err != nil {
		return value, err
	}
	if stored.Status.Ended() {
		return outcomeOf[T](ctx, op, stored)
	}

	r := stepRun{t: s.task, op: op, claim: c, options: o, step: stored, call: func(ctx context.Context) (json.RawMessage, error) {
		result, err := fn(ctx)
		if err != nil {
			return nil, err
		}
		return encodeResult(result)
	}}
	if err := r.run(ctx); err != nil {
		return value, err
	}
	if r.step.Status == api.StepFailed {
		return value, s.raise(r.step)
	}
	if value, err = decode[T](r.step.Result); err != nil {
		err = &stepError{name, failf(codeInvalidResult, "the result does not fit: %w", err)}
	}
	return value, err
}

// only returns the options that a caller has given, or their zero value.
func only[O any](options []O) (o O, err error) {
	if len(options) > 1 {
		return o, failf(codeInvalidStep, "%d times %T, at most one is possible", len(options), o)
	}
	if len(options) == 1 {
		o = options[0]
	}
	return o, nil
}

// stepRun makes the tries of a function step that has not ended.
type stepRun struct {
	t       *task
	op      *operation
	claim   *claim
	options StepOptions
	call    func(context.Context) (json.RawMessage, error)
	step    *api.Step   // as far as the server knows it
	report  api.NewStep // the fields that all reports have
}

// run returns nil once the step has ended, and its outcome has the turn.
func (r *stepRun) run(ctx context.Context) error {
	suspend, err := r.tries(ctx)
	r.t.idle()
	if suspend {
		return r.op.suspend(ctx, r.step.Name)
	}
	if err != nil {
		return err
	}
	return r.op.awaitFresh(ctx)
}

func (r *stepRun) tries(caller context.Context) (suspend bool, err error) {
	t, name := r.t, r.step.Name
	if r.step.Until != 0 {
		return true, nil
	}
	ctx, cancel := t.stepContext(caller, name)
	defer cancel()
	r.report = api.NewStep{Name: name, Handles: t.unhandled()}
	r.report.Input = r.claim.shown
	limited := slices.ContainsFunc(t.info.LimitedSteps, func(pattern string) bool { return api.MatchesStep(pattern, name) })
	if deadline, ok := caller.Deadline(); ok && !r.options.Undo && !time.Now().Before(deadline) {
		return false, r.giveUp(context.DeadlineExceeded)
	}
	for {
		var backoff time.Duration
		if limited {
			backoff, err = r.store(api.StepTry{Running: true}, "")
		}
		if backoff == 0 && err == nil {
			backoff, err = r.try(ctx, !limited)
		}
		if backoff == 0 || backoff > shortBackoff || err != nil {
			return backoff > 0, err
		}
		if service.Sleep(ctx, backoff) != nil {
			return false, r.giveUp(context.Cause(ctx))
		}
	}
}

// giveUp fails a step whose context has ended between its tries. The caller may now run a fallback,
// so no later run may try the step again.
func (r *stepRun) giveUp(cause error) error {
	if r.t.ctx.Err() != nil {
		return r.t.interruptedStep(context.Cause(r.t.ctx))
	}
	call := callFor(cause)
	_, err := r.store(api.StepTry{Error: &call.Error, Result: describeChain(cause), MaxRetries: new(0)}, api.StepFailed)
	return err
}

// try calls the function once, and returns the backoff before the next try, or 0 if there is none.
func (r *stepRun) try(stepCtx context.Context, announce bool) (backoff time.Duration, err error) {
	ctx, o := stepCtx, &r.options
	if o.Timeout > 0 {
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, o.Timeout)
		defer cancel()
	}
	var try api.StepTry
	started, stop := time.Now(), r.announceLater(announce)
	failure := protect(func() (err error) {
		try.Result, err = r.call(ctx)
		return err
	})
	stop()
	try.DurationMS = time.Since(started).Milliseconds()
	if failure == nil {
		return r.store(try, api.StepCompleted)
	}
	call := callFor(failure)
	switch {
	case r.t.ctx.Err() != nil: // the error is probably a result of the interruption
		return 0, r.t.interruptedStep(context.Cause(r.t.ctx))
	case call.NotForMe:
		return 0, failure
	case call.Final || stepCtx.Err() != nil || o.Retries == NoRetries:
		try.MaxRetries = new(0)
	case o.Retries > 0:
		try.MaxRetries = &o.Retries
	}
	if ctx.Err() != nil && stepCtx.Err() == nil {
		call.Error.Code = api.ErrorStepTimeout
	}
	try.Error, try.Result, try.DelayMS, try.WholeQueue = &call.Error, describeChain(failure), call.DelayMS, call.WholeQueue
	try.BackoffMS, try.MaxBackoffMS = millis(o.Backoff), millis(o.MaxBackoff)
	backoff, err = r.store(try, api.StepFailed)
	r.step.Failures++
	return backoff, err
}

// announceLater tells the server of a try that takes a while, unless stop is called first. It also
// does so if the function is interrupted, because a cancelled task without steps gets no last run.
func (r *stepRun) announceLater(announce bool) (stop func()) {
	if !announce {
		return func() {}
	}
	var once sync.Once // keeps the announcement before the report about the end
	report, started := r.newStep(api.StepTry{Running: true}), time.Now()
	send := func() {
		once.Do(func() {
			report.DurationMS = time.Since(started).Milliseconds()
			r.t.mu.Lock()
			defer r.t.mu.Unlock()
			report.StepPlace = r.op.place(r.claim)
			r.t.outbox.add(report, len(report.Input))
		})
	}
	timer := time.AfterFunc(runningAfter, send)
	return func() {
		timer.Stop()
		if r.t.ctx.Err() != nil {
			send()
		}
		once.Do(func() {})
	}
}

func (r *stepRun) newStep(try api.StepTry) api.NewStep {
	n := r.report
	try.Input, try.Failures = n.Input, r.step.Failures
	n.StepTry = try
	return n
}

// store reports a try, and returns the backoff before the next one. Without a backoff, the step
// gets the given status.
func (r *stepRun) store(try api.StepTry, status api.StepStatus) (backoff time.Duration, err error) {
	stored, err := r.op.storeStep(r.newStep(try), r.claim, len(try.Result)+len(r.report.Input))
	if err == nil && stored.retryIn == 0 && status != "" {
		r.step.Status, r.step.Result, r.step.Error = status, try.Result, try.Error
	}
	return stored.retryIn, err
}

// stepContext returns the context for the function of a step. Step says when it ends.
func (t *task) stepContext(caller context.Context, name string) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancelCause(context.WithValue(context.WithoutCancel(caller), scopeKey{}, scope{t, name}))
	stopTask := context.AfterFunc(t.ctx, func() { cancel(context.Cause(t.ctx)) })
	stopCaller := context.AfterFunc(caller, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		// After a suspension, a plain cancel is from the deferred calls of the returning function.
		if errors.Is(context.Cause(caller), context.Canceled) && !t.isSuspended {
			cancel(nil)
		}
	})
	stopDeadline := func() {}
	if deadline, ok := caller.Deadline(); ok {
		ctx, stopDeadline = context.WithDeadline(ctx, deadline)
	}
	return ctx, func() {
		stopTask()
		stopCaller()
		stopDeadline()
		cancel(nil)
	}
}

// IdempotencyKey returns a key that is the same in all tries of a step, and differs between
// steps. Give it to services that must not act twice. It is empty unless ctx is from
// [Step].
func IdempotencyKey(ctx context.Context) string {
	s, err := scopeOf(ctx)
	if err != nil || s.step == "" {
		return ""
	}
	return s.info.ID.String() + "-" + digest(s.step)
}

// storedOutcome returns the result or the error of a step that an earlier run has ended. If the
// result does not fit, the task is parked.
func storedOutcome[T any](t *task, step *api.Step) (value T, err error) {
	if step.Status != api.StepCompleted {
		return value, t.raise(step)
	}
	value, err = decode[T](step.Result)
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil && step.Kind == api.StepFunction && !t.known.checked[step] {
		err = refuseRenaming[T](step.Result)
		t.known.checked[step] = err == nil
	}
	switch {
	case err == nil:
		return value, nil
	case step.Kind == api.StepTask && step.Queue != t.info.Queue: // err may quote what readers of this queue may not see
		return value, t.park(step.Name, "the stored result of the step %q does not fit its type", step.Name)
	}
	return value, t.park(step.Name, "the stored result of the step %q does not fit its type: %v", step.Name, err)
}

// raise returns the error of a step that has failed for good, and notes that the function sees it.
func (t *task) raise(step *api.Step) error {
	t.saw(step)
	reason := cmp.Or(step.Error, &api.TaskError{Code: codeError})
	chain, _ := decode[[]string](step.Result) // another library may have stored something else
	return &StepFailed{Step: step.Name, Code: reason.Code, Message: reason.Message, traceback: reason.Traceback, chain: chain}
}

// digest returns the first 16 hexadecimal digits of the SHA-256 of text, as the libraries for other
// languages do.
func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:8])
}
