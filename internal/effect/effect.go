// Package effect decides whether a failed request may have changed something.
//
// The error of one command can promise that this command has done nothing. But a request may need
// many commands, in several logs. So each part of a request notes how it has ended, and a Record
// makes the error true for the whole request. docs/concepts/consistency.md has the contract.
package effect

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/vectord/vectord/api"
)

// phrases tell people what api.Error.Effect tells programs.
var phrases = [...]string{
	api.EffectNone:    "not accepted, and without effect",
	api.EffectUnknown: "the outcome is unknown, the write may still take effect",
}

func newError(kind api.Kind, e api.Effect, reason any) *api.Error {
	return &api.Error{Kind: kind, Effect: e, Text: fmt.Sprintf("%s: %v", phrases[e], reason)}
}

// NotAccepted returns the timeout of a write that has changed nothing, and never will.
func NotAccepted(reason any) error { return newError(api.KindTimeout, api.EffectNone, reason) }

// Unknown returns the error of a write that may have taken effect, or may still do so.
func Unknown(kind api.Kind, reason any) error { return newError(kind, api.EffectUnknown, reason) }

// Unfinished returns the error of a request that has stopped waiting for work that it has begun.
// The text must name the work that has ended, or continues.
func Unfinished(kind api.Kind, format string, args ...any) error {
	return &api.Error{Kind: kind, Effect: api.EffectUnknown, Text: fmt.Sprintf(format, args...)}
}

// A Record knows whether a request, or a part of one, may have had an effect so far.
type Record struct {
	parent   *Record // of the request that this part belongs to; nil: none
	happened atomic.Bool
}

type recordKey struct{}

// Track returns the context for a request whose parts call Note. If ctx already has a Record, that
// one gets the notes too.
func Track(ctx context.Context) (context.Context, *Record) {
	parent, _ := ctx.Value(recordKey{}).(*Record)
	r := &Record{parent: parent}
	return r.In(ctx), r
}

// In returns a context whose notes go to r.
func (r *Record) In(ctx context.Context) context.Context {
	return context.WithValue(ctx, recordKey{}, r)
}

// Aside returns the context for work that only prepares a request and changes none of its data,
// such as the creation of an index. Its notes do not count.
func Aside(ctx context.Context) context.Context { return context.WithValue(ctx, recordKey{}, nil) }

// Note records how a part of a request that changes data has ended. Any goroutine may call it.
func Note(ctx context.Context, err error) {
	if err != nil && api.EffectOf(err) == api.EffectNone {
		return
	}
	for r, _ := ctx.Value(recordKey{}).(*Record); r != nil; r = r.parent {
		r.happened.Store(true)
	}
}

// Whole calls request, and returns an error that is true for all of its parts together.
func Whole[T any](ctx context.Context, request func(context.Context) (T, error)) (T, error) {
	ctx, record := Track(ctx)
	result, err := request(ctx)
	return result, record.Judge(err)
}

// Happened reports whether a part has had an effect, or may have. r may be nil.
func (r *Record) Happened() bool { return r != nil && r.happened.Load() }

// EffectOf returns the effect of the request, which has failed with err. An error may leave its
// effect open. But if the request only reads, or was denied, the notes are complete. r may be nil.
func (r *Record) EffectOf(err error, notesAreComplete bool) api.Effect {
	switch {
	case r.Happened():
		return api.EffectUnknown
	case notesAreComplete:
		return api.EffectNone
	}
	return api.EffectOf(err)
}

// Judge returns the error for the whole request, given the error of its last part. The result wraps
// err. r may be nil.
func (r *Record) Judge(err error) error {
	if err == nil || !r.Happened() {
		return err
	}
	own, ok := errors.AsType[*api.Error](err)
	if !ok || own.Effect == api.EffectUnknown {
		return err
	}

	if promisesNothingHappened(own) {
		reason := "it was interrupted after a part of it"
		if own.Kind == api.KindOverloaded { // the texts of the others may deny any effect
			reason += ": " + err.Error()
		}
		return &judged{newError(api.KindTimeout, api.EffectUnknown, reason), err}
	}

	whole := *own
	whole.Effect, whole.Text = api.EffectUnknown, err.Error()
	if whole.Kind == api.KindClosed && whole.Code != api.CodeWritePending {
		whole.Text += "; " + phrases[api.EffectUnknown]
	}
	return &judged{&whole, err}
}

// promisesNothingHappened reports whether the status or the text of an error tells a client that it
// may simply send its request again. Qdrant's clients and proxies read no field for the effect.
func promisesNothingHappened(e *api.Error) bool {
	isPlain := e.Code == "" && (e.Kind == api.KindTimeout || e.Kind == api.KindOverloaded)
	return isPlain || e.Code == api.CodeNotLeader
}

// judged is the error of a whole request.
type judged struct {
	whole *api.Error
	part  error
}

func (e *judged) Error() string { return e.whole.Text }

// Unwrap returns the whole request's error first, so that errors.As finds that one.
func (e *judged) Unwrap() []error { return []error{e.whole, e.part} }
