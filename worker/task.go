package worker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"sync"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/replaying"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
)

// renewalsPerLease is how often a lease is extended within its duration, so that it survives a
// late request.
const renewalsPerLease = 3

// task is one run of a function: it lasts from a lease until the server knows the outcome.
type task struct {
	w    *Worker
	info api.Task
	salt string // for the digests in signatures

	// lease ends when nothing can be stored any more. It limits the requests of the task.
	lease    context.Context
	endLease context.CancelCauseFunc
	// ctx ends when the function should stop, and at the latest with lease. If its cause is a *Fail,
	// that is the outcome.
	ctx       context.Context
	interrupt context.CancelCauseFunc

	outbox outbox
	known  knownSteps // from earlier runs; does not change once the function has started

	mu sync.Mutex // guards the fields below
	journal
	effects api.Effects
	trace   replaying.Trace // only for vectord replay
}

func newTask(life context.Context, w *Worker, info api.Task) *task {
	t := &task{w: w, info: info, salt: info.ID.String()}
	t.used, t.asked, t.waitFor = map[string]bool{}, map[string]int{}, map[string]int{}
	t.lease, t.endLease = context.WithCancelCause(life)
	t.ctx, t.interrupt = context.WithCancelCause(t.lease)
	t.outbox.send = t.store
	return t
}

// do runs the function and reports its outcome.
func (t *task) do() {
	var renewing sync.WaitGroup
	defer renewing.Wait()
	defer t.endLease(errEnded)
	renewing.Go(t.renew)
	if t.info.TimeoutSeconds > 0 {
		timeout := time.Duration(t.info.TimeoutSeconds) * time.Second
		defer time.AfterFunc(timeout, func() { t.interrupt(errTimeout) }).Stop()
	}
	call := t.await()
	t.sendTrace()
	err := t.report(call)
	if err != nil && !leaseLost(err) && t.lease.Err() == nil && !closed(err) {
		err = t.report(callFor(refusal(err)))
	}
	if err != nil {
		t.log(slog.LevelInfo, "the outcome of a task was not stored", "error", err)
	}
}

// await starts the function and returns its outcome. If the function outlasts its interruption,
// await abandons it.
func (t *task) await() api.TaskCall {
	done := make(chan api.TaskCall, 1)
	go func() {
		call := callFor(errors.New("the function has called runtime.Goexit"))
		defer func() {
			call = t.finish(call)
			if t.known.byName != nil && call.Kind != api.CallComplete && !call.Final {
				t.w.cache.keep(t.info.ID, t.known)
			}
			done <- call
		}()
		call = t.run()
	}()
	select {
	case call := <-done:
		return call
	case <-t.ctx.Done():
	}
	select {
	case call := <-done:
		return call
	case <-time.After(t.w.interruptGrace):
	}
	t.end()
	t.outbox.close(errEnded)
	t.log(slog.LevelWarn, "abandoning a function that ignores the end of its context", "reason", context.Cause(t.ctx))
	if t.w.abandoned.Add(1) > t.w.abandonedMax {
		t.w.stop(ErrTooManyAbandoned)
	}
	go func() {
		<-done
		t.w.abandoned.Add(-1)
	}()
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.interrupted()
}

// run calls the function, and returns the call that reports what it has returned.
func (t *task) run() api.TaskCall {
	name := cmp.Or(t.info.Function, t.info.Type)
	if name == "" && len(t.w.described) == 1 {
		name = t.w.described[0].Name
	}
	fn := t.w.functions[name]
	if fn == nil { // the task was assigned before this worker replaced one with other functions
		return callFor(&Retry{Code: codeUnknownType, Err: fmt.Errorf("this worker has no function %q", name)})
	}
	if err := t.load(); err != nil {
		return callFor(t.interruptedStep(err))
	}
	t.logResumption(name)
	var result json.RawMessage
	err := protect(func() (err error) {
		ctx := context.WithValue(t.ctx, scopeKey{}, scope{task: t})
		result, err = fn(reqctx.InFunction(ctx, t.info.ID, t.info.FairnessKey), t.info.Payload)
		return err
	})
	if err != nil {
		return callFor(err)
	}
	return api.TaskCall{Kind: api.CallComplete, Result: result}
}

// load fetches what the lease has left out: the stored steps, and large results of parents.
func (t *task) load() error {
	for i := range t.info.Parents {
		p := &t.info.Parents[i]
		if !p.ResultOmitted {
			continue
		}
		err := t.w.retry(t.ctx, func(ctx context.Context) error {
			parent, err := t.w.db.Tasks().Get(ctx, p.TaskID)
			p.Result, p.ResultOmitted = parent.Result, false
			return err
		})
		if err != nil {
			return refusal(fmt.Errorf("read the result of the parent %s: %w", p.TaskID, err))
		}
	}
	if t.info.Steps == 0 {
		return nil
	}
	steps := t.w.cache.take(t.info.ID)
	known, complete := steps.update(&t.info)
	for more, after := !complete, 0; more; more = after > 0 {
		err := t.w.retry(t.ctx, func(ctx context.Context) error {
			page, next, err := t.w.db.Tasks().Steps(ctx, t.info.ID, api.StepList{After: after, Known: known, Attempt: t.info.Attempt})
			if err != nil {
				return err
			}
			for _, step := range page {
				steps.add(step)
			}
			after = next
			return nil
		})
		if err != nil {
			return refusal(fmt.Errorf("read the stored steps: %w", err))
		}
	}
	t.known = steps
	t.mu.Lock()
	defer t.mu.Unlock()
	t.replay(steps.byName, t.w.options.Version)
	return nil
}

// logResumption tells operators if the task goes on after a failed or interrupted attempt.
func (t *task) logResumption(function string) {
	if len(t.info.Attempts) == 0 {
		return
	}
	done := 0
	for _, step := range t.known.byName {
		if step.Status.Ended() {
			done++
		}
	}
	t.log(slog.LevelWarn, "resuming a task", "function", function, "attempt", t.info.Attempt, "steps_done", done)
}

// finish waits until running steps and all output are stored, and returns the outcome of the task.
// call is what the function itself has returned.
func (t *task) finish(call api.TaskCall) api.TaskCall {
	if quiet := t.end(); quiet != nil {
		<-quiet
	}
	t.outbox.flush()

	t.mu.Lock()
	defer t.mu.Unlock()
	_, refused := errors.AsType[*Fail](context.Cause(t.ctx))
	switch {
	case refused:
		return t.interrupted()
	case t.misfit != nil:
		t.log(slog.LevelWarn, "parking a task until a worker of another version starts", "reason", t.misfit.Message)
		return api.TaskCall{Kind: api.CallRelease, Park: true, Error: *t.misfit}
	case len(t.waitFor) > 0:
		return t.waiting()
	case call.Kind == api.CallComplete && t.wasStopped.Load():
		return callFor(ErrCancelled)
	case call.Kind == api.CallComplete && !t.mayUndo: // otherwise it has ignored the error of a step
		call.Effects = t.effects
	case t.ctx.Err() != nil: // the error is probably a result of the interruption
		return t.interrupted()
	case call.Kind == api.CallFail && call.Error.Code != api.ErrorCancelled:
		t.log(slog.LevelWarn, "a task has failed", "code", call.Error.Code, "error", call.Error.Message)
	}
	return call
}

// end keeps further steps from starting. It returns nil, or a channel that is closed when no step
// runs.
func (t *task) end() chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.hasEnded = true
	t.advance()
	if t.timer != nil {
		t.timer.Stop()
	}
	return t.quiet
}

// interrupted returns the outcome of a function that was told to stop. The caller holds t.mu.
func (t *task) interrupted() api.TaskCall {
	cause := context.Cause(t.ctx)
	if errors.Is(cause, errTimeout) {
		return callFor(&Retry{Code: api.ErrorTimeout, Err: cause})
	}
	if _, refused := errors.AsType[*Fail](cause); refused {
		return callFor(cause)
	}
	// After a release, a cancelled task gets a last run. That would repeat code outside of steps, so
	// it is only for a function that was in a step, or wants to undo something.
	if errors.Is(cause, ErrCancelled) && !t.mayUndo && t.busy == 0 {
		return callFor(cause)
	}
	return api.TaskCall{Kind: api.CallRelease}
}

// report sends the last call of the lease.
func (t *task) report(call api.TaskCall) error {
	if t.lease.Err() != nil {
		return context.Cause(t.lease)
	}
	call.ID, call.LeaseID = t.info.ID, t.info.LeaseID
	return t.w.retry(t.lease, func(ctx context.Context) (err error) {
		if call.Kind == api.CallComplete && call.Effects.Empty() {
			_, err = t.w.completion.call(ctx, call, len(call.Result))
		} else {
			_, err = t.w.db.Tasks().CallOne(ctx, call)
		}
		return err
	})
}

// renew extends the lease until it ends. These heartbeats carry nothing and have their own
// requests, so no large or refused write costs a task its lease.
func (t *task) renew() {
	duration := max(t.info.LeaseExpiresAt.Time().Sub(t.info.UpdatedAt.Time()), time.Second) // by the server's clock
	for service.Sleep(t.lease, duration/renewalsPerLease) == nil {
		_, _ = t.heartbeat(t.w.renewals, api.TaskCall{}, 0) // it deals with the errors that matter
	}
}

// store sends steps and output.
func (t *task) store(call api.TaskCall, bytes int) (api.CallOutcome, error) {
	outcome, err := t.heartbeat(t.w.writes, call, bytes)
	if err != nil && t.lease.Err() == nil {
		err = refusal(err)
		t.interrupt(err)
	}
	return outcome, err
}

// heartbeat sends a heartbeat, and interrupts the function if nobody wants its result any more.
func (t *task) heartbeat(b *batcher, call api.TaskCall, bytes int) (outcome api.CallOutcome, err error) {
	if t.lease.Err() != nil {
		return outcome, context.Cause(t.lease)
	}
	call.Kind, call.ID, call.LeaseID = api.CallHeartbeat, t.info.ID, t.info.LeaseID
	err = t.w.retry(t.lease, func(ctx context.Context) (err error) {
		outcome, err = b.call(ctx, call, bytes)
		return err
	})
	if leaseLost(err) || closed(err) {
		t.endLease(err)
	} else if outcome.CancelRequested {
		t.interrupt(ErrCancelled)
	}
	return outcome, err
}

func (t *task) log(level slog.Level, message string, args ...any) {
	t.w.log(level, message, append([]any{"task", t.info.ID}, args...)...)
}

// scope is what the context of a function carries.
type scope struct {
	*task
	step string // whose function has got the context; empty: none
}

type scopeKey struct{}

func scopeOf(ctx context.Context) (scope, error) {
	s, ok := ctx.Value(scopeKey{}).(scope)
	if !ok {
		return s, ErrNoTask
	}
	return s, nil
}

// Task returns the task that the function works on, as it was leased, with the complete results of
// its Parents. Do not change its slices. Outside of a function, Task returns the zero value.
func Task(ctx context.Context) api.Task {
	s, err := scopeOf(ctx)
	if err != nil {
		return api.Task{}
	}
	return s.info
}

// Submit adds a follow-up task that is stored together with the result of this one: both, or
// neither. It takes the same arguments as [Spawn]. DependsOnRefs can name other follow-up tasks.
func Submit(ctx context.Context, function string, payload any, o *api.NewTask) error {
	next, _, err := newChild(function, payload, o)
	if err != nil {
		return err
	}
	return addEffect(ctx, func(t *task) error {
		queue := cmp.Or(next.OtherQueue, t.info.Queue)
		next.OtherQueue = ""
		if t.effects.Tasks == nil {
			t.effects.Tasks = map[string][]api.NewTask{}
		}
		t.effects.Tasks[queue] = append(t.effects.Tasks[queue], next)
		return nil
	})
}

// Remember adds memories that are stored together with the result of the task: all, or none. All
// memories of a task go to the same collection, with the same dedup, which may be nil.
func Remember(ctx context.Context, collection string, dedup *api.MemoryDedup, memories ...api.Memory) error {
	if _, err := encode(memories); err != nil {
		return failf(codeInvalidResult, "memories: %w", err)
	}
	return addEffect(ctx, func(t *task) error {
		m := cmp.Or(t.effects.Memories, &api.MemoryEffects{Collection: collection, Dedup: dedup})
		if m.Collection != collection || !reflect.DeepEqual(m.Dedup, dedup) {
			return failf(codeInvalidResult, "the task already remembers something in %q, and cannot use "+
				"another collection or dedup", m.Collection)
		}
		m.Memories, t.effects.Memories = append(m.Memories, memories...), m
		return nil
	})
}

// addEffect calls add, which changes the effects of the task's completion.
func addEffect(ctx context.Context, add func(*task) error) error {
	s, err := scopeOf(ctx)
	if err != nil {
		return err
	}
	if s.step != "" {
		return failf(codeNestedStep, "Submit or Remember inside the step %q would be lost when a later run skips it", s.step)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hasEnded {
		return errEnded
	}
	return add(s.task)
}
