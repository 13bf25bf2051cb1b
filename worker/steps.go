package worker

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"time"

	"github.com/vectord/vectord/api"
)

// skippedAnswersMax is how many answers of earlier runs a run may leave unused and still ask a new
// question. A function that exceeds it asks something else each time, and would never end.
const skippedAnswersMax = 5

// Step calls fn and stores its result. A later run of the function gets the stored result without
// calling fn. Step returns once the result is durable, and always as it is decoded from its JSON.
// If fn fails or panics, Step records that and returns the error; the step may then be tried again.
// If the function goes on after the error, the first use of the name in a later run returns a
// [*StepFailed] without calling fn.
//
// The name identifies the step, so use each name once in a run. Steps may run concurrently, but not
// inside each other. If the worker crashes before the result is stored, fn runs again;
// [IdempotencyKey] lets an outside service notice that.
//
// A step that has started is finished and stored before the task waits or fails. So the context of
// fn ignores a cancellation of ctx that has an error as its cause, as that of an errgroup has. It
// still ends with the deadline of ctx, with a plain cancel, and when the function is interrupted.
func Step[T any](ctx context.Context, name string, fn func(context.Context) (T, error)) (value T, err error) {
	t, stored, err := begin(ctx, name, api.StepFunction)
	if err != nil {
		return value, err
	}
	if stored != nil {
		return decodeStep[T](name, stored.Result)
	}
	defer t.steps.Done()
	ctx, cancel := t.stepContext(ctx, name)
	defer cancel()

	step, started := api.NewStep{Name: name}, time.Now()
	failure := protect(func() error {
		result, err := fn(ctx)
		if err == nil {
			step.Result, err = encodeResult(result)
		}
		return err
	})
	step.DurationMS = time.Since(started).Milliseconds()
	if failure != nil {
		reason := callFor(failure).Error
		step.Error = &api.TaskError{Code: cmp.Or(reason.Code, codeError), Message: reason.Message}
	}
	if _, err := t.outbox.addStep(step, len(step.Result)); err != nil {
		return value, &stepError{name, err}
	}
	if failure != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.used, name)
		return value, &stepError{name, failure}
	}
	return decodeStep[T](name, step.Result)
}

// stepContext returns the context for the function of a step. Step says when it ends.
func (t *task) stepContext(caller context.Context, name string) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancelCause(context.WithValue(context.WithoutCancel(caller), scopeKey{}, scope{t, name}))
	stopTask := context.AfterFunc(t.ctx, func() { cancel(context.Cause(t.ctx)) })
	stopCaller := context.AfterFunc(caller, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		// After a suspension, a plain cancel is from the deferred calls of the returning function.
		if errors.Is(context.Cause(caller), context.Canceled) && !t.suspended() {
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

// IdempotencyKey returns a key that is the same in all runs of a step, and differs from that of any
// other step. Give it to services that must not act twice. It is empty unless ctx is from [Step].
func IdempotencyKey(ctx context.Context) string {
	s, err := scopeOf(ctx)
	if err != nil || s.step == "" {
		return ""
	}
	return s.info.ID.String() + "-" + digest(s.step)
}

// Sleep returns nil if d has passed since the first run that reached this step. Otherwise it
// returns [ErrSuspended].
func Sleep(ctx context.Context, name string, d time.Duration) error {
	t, stored, err := begin(ctx, name, api.StepSleep)
	if err != nil {
		return err
	}
	if stored == nil {
		defer t.steps.Done()
		if _, err := t.outbox.addStep(api.NewStep{Name: name, SleepMS: max(millis(d), 1)}, 0); err != nil {
			return &stepError{name, err}
		}
	} else if stored.Status == api.StepCompleted {
		return nil
	}
	return t.suspend(name)
}

// Child is a task that [Spawn] has submitted.
type Child struct {
	Name string // of its step
	ID   api.TaskID
}

// Spawn submits a child task for a function, unless an earlier run has done so under this name. It
// does not wait for the child; [Gather] does. o may be nil. It has further fields of the task, such
// as OtherQueue for another queue than the parent's, or a Text instead of the function's name.
func Spawn(ctx context.Context, name, function string, payload any, o *api.NewTask) (Child, error) {
	child, size, err := newChild(function, payload, o)
	if err != nil {
		return Child{}, err
	}
	t, stored, err := begin(ctx, name, api.StepTask)
	if err != nil {
		return Child{}, err
	}
	if stored != nil {
		return Child{name, stored.TaskID}, nil
	}
	defer t.steps.Done()
	id, err := t.outbox.addStep(api.NewStep{Name: name, Task: &child}, size)
	if err != nil {
		return Child{}, &stepError{name, err}
	}
	return Child{name, id}, nil
}

// newChild returns the task for the arguments of Spawn or Submit, and its size as JSON.
func newChild(function string, payload any, o *api.NewTask) (child api.NewTask, size int, err error) {
	if o != nil {
		child = *o
	}
	if child.Type != "" || child.Payload != nil {
		return child, 0, failf(codeInvalidPayload, "the type and the payload of a task are arguments, not options")
	}
	child.Type = function
	if child.Payload, err = encodeAtMost("payload", payload, api.MaxTaskBytes); err != nil {
		return child, 0, &Fail{Code: codeInvalidPayload, Err: err}
	}
	whole, err := encode(child)
	if err != nil {
		return child, 0, &Fail{Code: codeInvalidPayload, Err: err}
	}
	return child, len(whole), nil
}

// Gather returns the results of children in their order. Until all of them have ended, it returns
// [ErrSuspended]. If some have failed, the error joins a [*ChildFailed] for each of them, and the
// results of the others are valid.
func Gather[T any](ctx context.Context, children ...Child) ([]T, error) {
	t, err := outsideSteps(ctx)
	if err != nil {
		return nil, err
	}
	var open []string
	for _, child := range children {
		if status := t.stored[child.Name].Status; status != api.StepCompleted && status != api.StepFailed {
			open = append(open, child.Name)
		}
	}
	if len(open) > 0 {
		return nil, t.suspend(open...)
	}
	results, errs := make([]T, len(children)), make([]error, len(children))
	for i, child := range children {
		if step := t.stored[child.Name]; step.Status == api.StepFailed {
			errs[i] = &ChildFailed{child, *cmp.Or(step.Error, &api.TaskError{Code: codeFailed}), step.Queue != t.info.Queue}
		} else {
			results[i], errs[i] = decodeStep[T](child.Name, step.Result)
		}
	}
	return results, errors.Join(errs...)
}

// Call is [Spawn] and [Gather] for one child. To run children side by side, spawn them first.
func Call[T any](ctx context.Context, name, function string, payload any, o *api.NewTask) (result T, err error) {
	child, err := Spawn(ctx, name, function, payload, o)
	if err != nil {
		return result, err
	}
	results, err := Gather[T](ctx, child)
	if err != nil {
		return result, err
	}
	return results[0], nil
}

// Ask returns the answer to a question for the people who follow the task. Until GiveInput has
// brought the answer, it returns [ErrSuspended].
//
// An answer belongs to its question and to the questions before it. If a later run asks something
// else, people are asked again. After five such changes the task fails, so compute the question
// from the payload and the results of steps.
func Ask[T any](ctx context.Context, question any) (answer T, err error) {
	t, err := outsideSteps(ctx)
	if err != nil {
		return answer, err
	}
	text, err := canonical(question)
	if err != nil {
		return answer, failf(codeInvalidQuestion, "question: %w", err)
	}
	request, err := encodeAtMost("question", map[string]any{"question": text}, api.MaxMetadataBytes)
	if err != nil {
		return answer, &Fail{Code: codeInvalidQuestion, Err: err}
	}
	step, err := t.ask(text, request)
	if err != nil {
		return answer, err
	}
	return decodeStep[T](step.Name, step.Result)
}

// ask returns the step with the answer to a question, or notes that the task must ask it.
func (t *task) ask(question, request json.RawMessage) (api.Step, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.question != nil {
		return api.Step{}, ErrSuspended
	}
	answered := func(s api.Step) bool { return s.Kind == api.StepQuestion && s.Status == api.StepCompleted }
	name := "ask " + digest(t.lastQuestion+string(question))
	if step := t.stored[name]; answered(step) {
		t.used[name], t.lastQuestion = true, name
		return step, nil
	}
	skipped := 0
	for _, step := range t.stored {
		if answered(step) && !t.used[step.Name] {
			skipped++
		}
	}
	if skipped > skippedAnswersMax {
		return api.Step{}, failf(api.ErrorUnstableQuestion, "the question has changed %d times, last to %s", skipped, question)
	}
	t.question = &api.TaskCall{Kind: api.CallRequestInput, Step: name, Request: request}
	return api.Step{}, ErrSuspended
}

// begin claims the name of a step. If an earlier run has stored the step, begin returns it.
// Otherwise the caller must store the step, and then call t.steps.Done.
func begin(ctx context.Context, name string, kind api.StepKind) (t *task, stored *api.Step, err error) {
	if t, err = outsideSteps(ctx); err != nil {
		return nil, nil, err
	}
	if err := api.CheckLabel("name of a step", name); err != nil {
		return nil, nil, &Fail{Code: codeInvalidStep, Err: err}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	step, found := t.stored[name]
	switch {
	case t.used[name]:
		return nil, nil, failf(codeDuplicateStep, "the function has two steps called %q: give each its own name", name)
	case found && step.Kind != kind:
		return nil, nil, failf(string(api.CodeStepConflict), "the step %q was a %s, and is now a %s", name, step.Kind, kind)
	case found && (kind != api.StepFunction || step.Status == api.StepCompleted):
		t.used[name] = true
		return t, &step, nil
	case step.Handled && !t.replayed[name]:
		t.replayed[name] = true // the name stays free, and its next use calls the function
		reason := cmp.Or(step.Error, &api.TaskError{Code: codeError})
		return nil, nil, &stepError{name, &StepFailed{name, reason.Code, reason.Message}}
	case t.suspended(): // the caller may have mistaken the suspension for a failure, or ignored it
		return nil, nil, ErrSuspended
	case t.ended:
		return nil, nil, errEnded
	case ctx.Err() != nil:
		return nil, nil, context.Cause(ctx)
	}
	t.used[name] = true
	t.steps.Add(1)
	return t, nil, nil
}

// outsideSteps returns the task of a context that must not be from a step.
func outsideSteps(ctx context.Context) (*task, error) {
	s, err := scopeOf(ctx)
	if err == nil && s.step != "" {
		return nil, failf(codeNestedStep, "the step %q contains another step or a wait: move that out of it", s.step)
	}
	return s.task, err
}

// suspend notes that the task must wait for steps.
func (t *task) suspend(names ...string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range names {
		t.waitFor[name] = true
	}
	return ErrSuspended
}

// suspended reports whether the task must wait. The caller holds t.mu.
func (t *task) suspended() bool { return t.question != nil || len(t.waitFor) > 0 }

// decodeStep decodes the result of a step. It is stored, so each attempt would fail alike.
func decodeStep[T any](name string, result json.RawMessage) (T, error) {
	value, err := decode[T](result)
	if err != nil {
		return value, &stepError{name, failf(codeInvalidResult, "the result does not fit: %w", err)}
	}
	return value, nil
}

// canonical returns the same JSON for the same value, whatever the order of an object's fields.
func canonical(v any) (json.RawMessage, error) {
	data, err := encodeValue(v)
	if err != nil {
		return nil, err
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	var plain any
	if err := decoder.Decode(&plain); err != nil {
		return nil, err
	}
	return encode(plain) // which sorts the keys of maps
}

// digest returns the first 16 hexadecimal digits of the SHA-256 of text, as the libraries for other
// languages do.
func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:8])
}
