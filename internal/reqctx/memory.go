package reqctx

import (
	"context"
	"sync"

	"github.com/vectord/vectord/api"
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

// innerBytesMin is the least memory that InnerRead waits for.
const innerBytesMin = 1 << 20

// InnerRead runs a read that a request makes for itself, and that changes nothing. Its records
// count half, because they are not encoded again, and only until it has ended.
//
// A read cannot wait where it lacks memory, and a request that writes cannot begin again. So
// InnerRead waits for twice as much as the read has wanted, and repeats it.
func InnerRead[T any](ctx context.Context, read func(context.Context) (T, error)) (T, error) {
	for prepaid := 0; ; {
		b := &innerBudget{outer: ctx, prepaid: prepaid}
		result, err := read(WithResponseBudget(ctx, b.reserve))
		b.release()
		if !b.lacked || api.KindOf(err) != api.KindOverloaded || ctx.Value(workBudgetKey{}) == nil {
			return result, err
		}

		prepaid = max(2*b.used, innerBytesMin)
		if AwaitMemory(ctx, prepaid) != nil {
			return result, err
		}
	}
}

// innerBudget is the memory of one attempt of InnerRead.
type innerBudget struct {
	outer   context.Context
	prepaid int // with AwaitMemory

	mu       sync.Mutex // guards the fields below
	used     int
	reserved int // with ReserveResponse
	lacked   bool
}

func (b *innerBudget) reserve(bytes int) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used += bytes / 2
	missing := b.used - b.prepaid - b.reserved
	if missing <= 0 {
		return nil
	}

	if err := ReserveResponse(b.outer, missing); err != nil {
		b.lacked = true
		return err
	}
	b.reserved += missing
	return nil
}

func (b *innerBudget) release() {
	b.mu.Lock()
	defer b.mu.Unlock()
	_ = ReserveResponse(b.outer, -b.reserved) // returning cannot fail
	ReturnMemory(b.outer, b.prepaid)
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

// AwaitMemory reserves memory for work that takes more than the request's body, until the request
// ends or calls ReturnMemory. It may wait for other requests, so the caller should hold no lock and
// no permit. The error has KindTooLarge if even an idle server lacks the memory.
func AwaitMemory(ctx context.Context, bytes int) error {
	if b, ok := ctx.Value(workBudgetKey{}).(WorkBudget); ok {
		return b.TakeWork(ctx, bytes)
	}
	return nil
}

// ReturnMemory returns bytes that AwaitMemory has reserved.
func ReturnMemory(ctx context.Context, bytes int) { _ = AwaitMemory(ctx, -bytes) } // returning cannot fail
