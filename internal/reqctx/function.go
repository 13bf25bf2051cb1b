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

// InFunction returns the context for a worker's function that works on a task.
func InFunction(ctx context.Context, task api.TaskID, fairnessKey string) context.Context {
	owner := api.StateOwner{TaskID: task}
	if api.CheckTenant(fairnessKey) == nil {
		owner.Tenant = fairnessKey
	}
	return context.WithValue(ctx, functionKey{}, owner)
}

// OwnedWrite returns a write of a state on behalf of the tenant of a worker's function, unless the
// write decides that itself.
func OwnedWrite(ctx context.Context, w api.StateWrite) api.StateWrite {
	running, ok := ctx.Value(functionKey{}).(api.StateOwner)
	if !ok || w.Shared || w.AsTenant != "" {
		return w
	}

	switch w.StateOwner {
	case api.StateOwner{}:
		w.AsTenant = running.Tenant
	case api.StateOwner{TaskID: running.TaskID}: // the server may not know the task any more
		w.Tenant = running.Tenant
	}
	return w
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
