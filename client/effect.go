package client

import (
	"errors"
	"net"
	"net/http"
	"sync/atomic"

	"github.com/vectord/vectord/api"
)

// This file decides whether a failed call may have changed something. Each attempt has an effect,
// and the call has an unknown one if any of its attempts has.

// ErrOutcomeUnknown matches the error of a call that may have taken effect, or may still do so. For
// these errors, api.EffectOf returns api.EffectUnknown.
var ErrOutcomeUnknown = errors.New("the outcome is unknown, the request may have had its effect")

// effectIn returns the effect of a refusal. name is its field "effect", which proxies lack.
func effectIn(name string, status int) api.Effect {
	if name != "" {
		return unknownIf(name != api.EffectNone.String())
	}
	return unknownIf(status == 0 || status == http.StatusRequestTimeout || status >= http.StatusInternalServerError)
}

func unknownIf(perhaps bool) api.Effect {
	if perhaps {
		return api.EffectUnknown
	}
	return api.EffectNone
}

// mayHaveEffect reports whether err is an error, and its effect is unknown.
func mayHaveEffect(err error) bool { return err != nil && api.EffectOf(err) == api.EffectUnknown }

// withEffect returns err with another effect, or nil for nil. Its text, kind and code stay.
func withEffect(err error, effect api.Effect) error {
	switch e := err.(type) { //nolint:errorlint // a wrapped one cannot be replaced
	case nil:
		return nil
	case *Error:
		own := *e
		own.Effect = effect
		return &own
	}
	return &judged{err, effect}
}

// withoutEffect marks the error of a read, or of a write that was not sent.
func withoutEffect(err error) error { return withEffect(err, api.EffectNone) }

// afterLoss returns the error of a message with its effect, or nil for nil. That is unknown if an
// earlier attempt is lost.
func afterLoss(err error, lost bool) error {
	return withEffect(err, unknownIf(lost || mayHaveEffect(err)))
}

// judged gives any error an effect.
type judged struct {
	err    error
	effect api.Effect
}

func (e *judged) Error() string { return e.err.Error() }

// Unwrap returns a list like errors.Join, which adds nothing to its errors either.
func (e *judged) Unwrap() []error { return []error{e.err} }

func (e *judged) Is(target error) bool { return isUnknown(target, e.effect) }

// As lets errors.As find an *api.Error, and the server's *Error if there is one, with e.effect.
func (e *judged) As(target any) bool {
	switch target := target.(type) {
	case **api.Error:
		own := api.Error{Kind: api.KindOf(e.err), Text: e.err.Error()}
		if inner, ok := errors.AsType[*api.Error](e.err); ok {
			own = *inner
		}
		own.Effect, *target = e.effect, &own
		return true
	case **Error:
		if inner, ok := errors.AsType[*Error](e.err); ok {
			own := *inner
			own.Effect, *target = e.effect, &own
			return true
		}
	}
	return false
}

// isUnknown is the method Is of an error with an effect.
func isUnknown(target error, effect api.Effect) bool {
	return target == ErrOutcomeUnknown && effect == api.EffectUnknown //nolint:errorlint // errors.Is does not unwrap a target
}

// connections records which connections net/http has used for one attempt.
type connections struct {
	asked atomic.Bool
	got   atomic.Int32
}

// judge returns the error of the attempt with its effect, or nil for nil.
func (c *connections) judge(r *request, err error) error {
	if err == nil || !r.mayWrite() {
		return withoutEffect(err)
	}

	// If a connection breaks, net/http sends a request with a key again, and hides the first error.
	got, repeats := c.got.Load(), r.key != ""
	switch {
	case StatusOf(err) != 0:
		return afterLoss(err, repeats && got > 1)
	case isDialError(err):
		return withEffect(err, unknownIf(repeats && got > 0))
	}
	return withEffect(err, unknownIf(got > 0 || !c.asked.Load()))
}

func isDialError(err error) bool {
	network, ok := errors.AsType[*net.OpError](err)
	return ok && network.Op == "dial"
}
