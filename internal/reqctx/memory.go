package reqctx

import (
	"context"
	"sync/atomic"
)

// This file lets the code that serves a request count its memory in the server's budget.

type responseBudgetKey struct{}

// WithResponseBudget returns a context for a request whose response is limited in size. The
// function reserve is called with the size of each record that was read, before the next one is
// read. If it returns an error, the request ends with this error. A negative size returns memory.
// Several goroutines may call it at the same time.
func WithResponseBudget(ctx context.Context, reserve func(bytes int) error) context.Context {
	return context.WithValue(ctx, responseBudgetKey{}, reserve)
}

// WithoutResponseBudget revokes WithResponseBudget for a part of a request that must not be
// refused.
func WithoutResponseBudget(ctx context.Context) context.Context {
	return context.WithValue(ctx, responseBudgetKey{}, nil)
}

// ReserveResponse calls the context's reserve function for a part of the response that was read.
func ReserveResponse(ctx context.Context, bytes int) error {
	if reserve, ok := ctx.Value(responseBudgetKey{}).(func(int) error); ok {
		return reserve(bytes)
	}
	return nil
}

// ReserveWork is like ReserveResponse for memory that a request only computes with. That counts
// less, because it is never encoded.
func ReserveWork(ctx context.Context, bytes int) error { return ReserveResponse(ctx, bytes/4) }

// InnerRead returns the context for a read that a request makes for itself. Its records count half,
// because they are decoded but not encoded again. They count only until the caller calls done.
func InnerRead(ctx context.Context) (_ context.Context, done func()) {
	var reserved atomic.Int64
	inner := WithResponseBudget(ctx, func(bytes int) error {
		err := ReserveResponse(ctx, bytes/2)
		if err == nil {
			reserved.Add(int64(bytes / 2))
		}
		return err
	})
	return inner, func() { _ = ReserveResponse(ctx, -int(reserved.Swap(0))) } // returning cannot fail
}

// WorkBudget is the memory of a request; see quota.Hold.
type WorkBudget interface {
	// TakeWork waits for so many bytes, or returns them if the number is negative.
	TakeWork(ctx context.Context, bytes int) error
}

type workBudgetKey struct{}

// WithWorkBudget returns a context in which AwaitMemory takes from b.
func WithWorkBudget(ctx context.Context, b WorkBudget) context.Context {
	return context.WithValue(ctx, workBudgetKey{}, b)
}

// AwaitMemory reserves memory for work that takes more than the request's body, until the request ends
// or calls ReturnMemory. It may wait for other requests, so the caller should hold no lock and no
// permit. The error has KindTooLarge if even an idle server lacks the memory.
func AwaitMemory(ctx context.Context, bytes int) error {
	if b, ok := ctx.Value(workBudgetKey{}).(WorkBudget); ok {
		return b.TakeWork(ctx, bytes)
	}
	return nil
}

// ReturnMemory returns bytes that AwaitMemory has reserved.
func ReturnMemory(ctx context.Context, bytes int) { _ = AwaitMemory(ctx, -bytes) } // returning cannot fail
