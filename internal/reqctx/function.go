package reqctx

import (
	"context"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
)

// ErrWaitInFunction refuses to wait for a task inside a worker's function. The function would hold
// a place that the awaited task may need, and enough such functions would stop all workers.
var ErrWaitInFunction = api.Refuse(api.KindInvalid, "blocking_wait",
	"a worker's function must not wait for a task through a client or a DB: use worker.Call or worker.Gather")

type functionKey struct{}

// InFunction returns the context for a worker's function.
func InFunction(ctx context.Context) context.Context {
	return context.WithValue(ctx, functionKey{}, true)
}

// MayWait reports whether a call may wait for tasks. It may not if ctx comes from InFunction.
func MayWait(ctx context.Context) bool { return ctx.Value(functionKey{}) == nil }

// Wait returns how long a call may wait for tasks. If it is less than wanted, refused is the error
// to return unless the tasks have already ended.
func Wait(ctx context.Context, wanted time.Duration) (allowed time.Duration, refused error) {
	if wanted > 0 && !MayWait(ctx) {
		return 0, ErrWaitInFunction
	}
	return wanted, nil
}

// Ended reports whether all tasks have ended or, if one is true, at least one of them.
func Ended(tasks []api.Task, one bool) bool {
	if one && len(tasks) > 0 {
		return slices.ContainsFunc(tasks, func(t api.Task) bool { return t.Status.Terminal() })
	}
	return !slices.ContainsFunc(tasks, func(t api.Task) bool { return !t.Status.Terminal() })
}
