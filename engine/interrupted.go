package engine

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/vectord/vectord/api"
)

// A log refuses a command with an error that promises that nothing has happened. But a write may
// need many commands, in several logs. This file keeps the promise from reaching the client once
// another command of the write has had an effect.

// outcomeUnknown is the phrase by which an error tells a client that its write may have taken
// effect. docs/concepts/consistency.md has the contract.
const outcomeUnknown = "the outcome is unknown"

// effectKey is the key of an *atomic.Bool in the context of a write. It is true once the write may
// have had an effect.
type effectKey struct{}

// asOneWrite calls write, and returns an error that is true for all of its commands together.
func asOneWrite[T any](ctx context.Context, write func(context.Context) (T, error)) (T, error) {
	var hadEffect atomic.Bool
	result, err := write(context.WithValue(ctx, effectKey{}, &hadEffect))

	if err != nil && hadEffect.Load() {
		err = afterEffect(err)
	}
	return result, err
}

// afterEffect returns the error for a write that has failed with err after it had an effect.
// Refusals stay as they are, because they promise nothing about earlier operations.
func afterEffect(err error) error {
	kind, code := api.KindOf(err), api.CodeOf(err)
	switch {
	case admitsEffect(err):
		return err
	case code == api.CodeShardUnavailable:
		return fmt.Errorf("%w; for the write as a whole, %s", err, outcomeUnknown)
	case code == "" && (kind == api.KindTimeout || kind == api.KindOverloaded):
		return api.Errorf(api.KindTimeout, "the write was interrupted after a part of it: %s, repeat it", outcomeUnknown)
	}
	return err
}

// notePart tells asOneWrite how a part of the write has ended: a command, or a call to a
// distributed shard. Any goroutine may call it.
func notePart(ctx context.Context, err error) {
	hadEffect, ok := ctx.Value(effectKey{}).(*atomic.Bool)
	if ok && (err == nil || admitsEffect(err)) {
		hadEffect.Store(true)
	}
}

// admitsEffect reports whether err tells a client that its write may have taken effect.
func admitsEffect(err error) bool { return strings.Contains(err.Error(), outcomeUnknown) }
