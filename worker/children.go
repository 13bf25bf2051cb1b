package worker

import (
	"cmp"
	"context"
	"errors"

	"github.com/vectord/vectord/api"
)

// Child is a task that [Spawn] has submitted.
type Child struct {
	Name string // of its step
	ID   api.TaskID
}

// ChildOptions say which stored child a call of [Spawn] or [Call] means. They work like the fields
// of [StepOptions]. The input of a child is its payload and its text.
type ChildOptions struct {
	Ignore      []string // fields of the payload
	RenamedFrom string
	New         bool
}

// Spawn submits a child task for a function, unless an earlier run has done so under this name. It
// does not wait for the child; [Gather] does. o may be nil. It has further fields of the task, such
// as OtherQueue for another queue than the parent's, or a Text instead of the function's name. By
// default, the child has the fairness key, the priority, the deadline and the trace of its parent.
// Spawn takes at most one ChildOptions.
func Spawn(ctx context.Context, name, function string, payload any, o *api.NewTask, options ...ChildOptions) (Child, error) {
	s, err := newSubmission(ctx, name, function, payload, o, options)
	if err != nil {
		return Child{}, err
	}
	op := s.t.enter(s.claim.name)
	defer op.leave()
	op.isSpawn = true
	return s.submit(ctx, op)
}

// submission has the checked arguments of Spawn or Call.
type submission struct {
	t     *task
	claim *claim
	child api.NewTask
	size  int
}

func newSubmission(ctx context.Context, name, function string, payload any, o *api.NewTask, options []ChildOptions) (*submission, error) {
	t, err := outsideSteps(ctx)
	childOptions, optionsErr := only(options)
	child, size, childErr := newChild(function, payload, o)
	if err := cmp.Or(err, optionsErr, childErr); err != nil {
		return nil, err
	}
	c, err := t.claimOfChild(name, &child, childOptions)
	return &submission{t, c, child, size}, err
}

func (s *submission) submit(ctx context.Context, op *operation) (Child, error) {
	step, err := op.open(ctx, api.NewStep{Name: op.name, Task: &s.child}, s.claim, s.size)
	if err != nil {
		return Child{}, err
	}
	return Child{op.name, step.TaskID}, nil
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
	if len(children) == 0 {
		return []T{}, nil
	}
	op := t.enter(children[0].Name)
	defer op.leave()
	return gather[T](ctx, op, children...)
}

func gather[T any](ctx context.Context, op *operation, children ...Child) ([]T, error) {
	t := op.t
	var open []string
	var last *pastStep
	for _, child := range children {
		if step := t.steps[child.Name]; step == nil || !step.Status.Ended() {
			open = append(open, child.Name)
		} else if last == nil || step.rank > last.rank {
			last = step
		}
	}
	if len(open) > 0 { // also in a last run, so that children have stopped before their work is undone
		return nil, op.suspend(ctx, open...)
	}
	if err := op.awaitStored(ctx, last.Step); err != nil {
		return nil, err
	}

	results, errs := make([]T, len(children)), make([]error, len(children))
	for i, child := range children {
		switch step := t.known.byName[child.Name]; {
		case step.Status == api.StepCompleted:
			results[i], errs[i] = storedOutcome[T](t, step)
		case t.info.Undoing && step.HandledBy == 0:
			return nil, t.stopLastRun()
		default:
			t.saw(step)
			errs[i] = &ChildFailed{child, *cmp.Or(step.Error, &api.TaskError{Code: codeFailed}), step.Queue != t.info.Queue}
		}
	}
	return results, errors.Join(errs...)
}

// Call is [Spawn] and [Gather] for one child. To run children side by side, spawn them first.
func Call[T any](ctx context.Context, name, function string, payload any, o *api.NewTask, options ...ChildOptions) (result T, err error) {
	s, err := newSubmission(ctx, name, function, payload, o, options)
	if err != nil {
		return result, err
	}
	op := s.t.enter(s.claim.name)
	defer op.leave()
	child, err := s.submit(ctx, op)
	if err != nil {
		return result, err
	}
	return single(gather[T](ctx, op, child))
}

// single returns the result of the only child that was gathered.
func single[T any](results []T, err error) (result T, _ error) {
	if err != nil {
		return result, err
	}
	return results[0], nil
}
