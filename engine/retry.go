package engine

import (
	"context"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/internal/effect"
)

// A collection may change under a request: new shards take over, a shard key is deleted, or the
// model switches. The part of the engine that notices it returns catalog.ErrStale, if it knows that
// the request may begin again. This file has the one loop that begins it again.

const (
	// staleWaitMax is how long a request waits for the shards that replace sealed ones, and
	// stalePollInterval is how often it tries without a change in the catalog.
	staleWaitMax      = 30 * time.Second
	stalePollInterval = 10 * time.Millisecond
)

// retry calls fn. While fn returns catalog.ErrStale, it waits for the catalog and calls fn again.
func (f *fanout) retry(ctx context.Context, fn func() error) error {
	err := fn()
	if err == nil {
		return nil
	}
	for begun := time.Now(); catalog.IsStale(err); err = fn() {
		if time.Since(begun) > staleWaitMax {
			return api.Refuse(api.KindClosed, api.CodeShardUnavailable,
				"the model or the number of shards is changing, and the change has not ended within %s", staleWaitMax)
		}
		select {
		case <-f.db.placementsChanged():
		case <-time.After(stalePollInterval): // the catalog may have changed before
		case <-ctx.Done():
			return api.Errorf(api.KindTimeout,
				"the model or the number of shards is changing, and the request has ended before that was done: %v", ctx.Err())
		}
	}
	return err
}

// retry is fanout.retry for a function with a result.
func retry[T any](ctx context.Context, f *fanout, fn func() (T, error)) (result T, err error) {
	err = f.retry(ctx, func() (err error) {
		result, err = fn()
		return err
	})
	return result, err
}

// attempt is retry for a function that gets the present state of a collection, or of a tenant's
// view.
func attempt[T any](ctx context.Context, co *Coordinator, name string, fn func(*catalog.Collection) (T, error)) (T, error) {
	return retry(ctx, co.fanout, func() (none T, _ error) {
		col, err := co.catalog.View(name)
		if err != nil {
			return none, err
		}
		return fn(col)
	})
}

// attemptWrite is attempt for a write. Its error also accounts for the earlier attempts.
func attemptWrite[T any](ctx context.Context, co *Coordinator, name string,
	write func(context.Context, *catalog.Collection) (T, error)) (T, error) {
	return effect.Whole(ctx, func(ctx context.Context) (T, error) {
		return attempt(ctx, co, name, func(col *catalog.Collection) (T, error) { return write(ctx, col) })
	})
}

// withNewModel returns catalog.ErrStale if a write was refused because the model has switched, and
// otherwise err. It is for writes that can embed their texts again.
func withNewModel(err error) error {
	if api.CodeOf(err) == api.CodeModelChanged {
		return catalog.ErrStale()
	}
	return err
}
