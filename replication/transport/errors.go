package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"
	"unicode/utf8"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/effect"
)

// Outcomes of calls that got no response from a handler, for errors.Is. Each such error is also a
// *api.Error, for errors.As and api.KindOf.
var (
	// ErrUnreachable means that no handler has seen the call, and none will, so it certainly had no
	// effect. Either the node could not be dialled, or it refused the connection or the call, or
	// ctx or the connection ended before anything of the call was written.
	ErrUnreachable = errors.New("the call was not delivered")
	// ErrUnknown means that ctx or the connection ended after the call was written, at least in
	// part, or that the handler has run but its response could not be delivered. The call may have
	// had its effect, or may still have it.
	ErrUnknown = errors.New("the outcome of the call is unknown")
)

// outcomeError is the error of a call that got no response from a handler.
type outcomeError struct {
	outcome error // ErrUnreachable or ErrUnknown
	err     error // an *api.Error
	cause   error // why, or nil
}

func (e *outcomeError) Error() string { return e.err.Error() }

func (e *outcomeError) Unwrap() []error {
	if e.cause == nil {
		return []error{e.outcome, e.err}
	}
	return []error{e.outcome, e.err, e.cause}
}

// unreachable returns the error of a call that had no effect. If cause has a kind of its own, the
// error gets that kind. Other causes are faults of the network, which may soon be over.
func unreachable(address string, cause error) error {
	e := &api.Error{Kind: api.KindOverloaded, RetryAfter: redialMax}
	var own *api.Error
	switch {
	case errors.As(cause, &own):
		*e = *own
	case api.KindOf(cause) == api.KindTimeout:
		e.Kind, e.RetryAfter = api.KindTimeout, 0
	}
	e.Effect = api.EffectNone
	e.Text = fmt.Sprintf("node %s was not reached: %v", address, cause)
	return &outcomeError{outcome: ErrUnreachable, err: e, cause: cause}
}

// unknown returns the error of a call that may have had an effect.
func unknown(address string, cause error) error {
	err := effect.Unknown(api.KindTimeout, fmt.Sprintf("call to node %s: %v", address, cause))
	return &outcomeError{outcome: ErrUnknown, err: err, cause: cause}
}

const (
	// errorTextBytes is the maximum length of the text of an error that is sent to another node.
	// Longer texts are cut.
	errorTextBytes = 8 << 10
	// errorHeadBytes is the encoded size of an error without its code and text: kind, RetryAfter
	// and two lengths.
	errorHeadBytes = 1 + 8 + 1 + 2
	errorBytesMax  = errorHeadBytes + math.MaxUint8 + errorTextBytes
)

// appendError appends the encoding of an error: its kind (1 byte), RetryAfter (8, in microseconds),
// the lengths of its code (1) and text (2), the code, and the text. If the error wraps a
// *api.Error, the kind, RetryAfter and code come from there. The text is always the whole text
// of err. The end of a context is sent as a timeout, and any other error as an internal one. The
// numbers of kinds are part of the protocol and must not change.
//
// The lowest bit of RetryAfter is set if the effect of the error differs from usualEffect.
func appendError(dst []byte, err error) []byte {
	e := api.Error{Kind: api.KindOf(err)}
	var own *api.Error
	if errors.As(err, &own) {
		e = *own
	}
	text := cut(err.Error(), errorTextBytes)
	code := cut(string(e.Code), math.MaxUint8)
	retry := uint64(max(e.RetryAfter, 0)/time.Microsecond) &^ unusualEffectBit
	if api.EffectOf(err) != usualEffect(&e) {
		retry |= unusualEffectBit
	}

	dst = append(dst, byte(e.Kind))
	dst = binary.BigEndian.AppendUint64(dst, retry)
	dst = append(dst, byte(len(code)))
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(text)))
	dst = append(dst, code...)
	return append(dst, text...)
}

const unusualEffectBit = 1

// usualEffect returns the effect that most errors with the kind and the code of e have.
func usualEffect(e *api.Error) api.Effect {
	isInterruption := e.Kind == api.KindTimeout || e.Kind == api.KindClosed || e.Kind == api.KindInternal
	if isInterruption && e.Code != api.CodeNotLeader {
		return api.EffectUnknown
	}
	return api.EffectNone
}

// cut returns s, or as much of its beginning as fits in n bytes without splitting a rune.
func cut(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for n > 0 && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n]
}

// parseError decodes an error from appendError. The result does not refer to src.
func parseError(src []byte) (*api.Error, error) {
	if len(src) < errorHeadBytes {
		return nil, fmt.Errorf("an error of %d bytes is too short", len(src))
	}
	retry := binary.BigEndian.Uint64(src[1:])
	if retry > uint64(math.MaxInt64/time.Microsecond) {
		return nil, fmt.Errorf("an error with a retry after %d microseconds", retry)
	}
	code, text := int(src[9]), int(binary.BigEndian.Uint16(src[10:]))
	rest := src[errorHeadBytes:]
	if text > errorTextBytes || len(rest) != code+text {
		return nil, fmt.Errorf("an error with a code of %d bytes and a text of %d in %d", code, text, len(rest))
	}

	e := &api.Error{
		Kind:       api.Kind(src[0]),
		RetryAfter: time.Duration(retry&^unusualEffectBit) * time.Microsecond,
		Code:       api.Code(rest[:code]),
		Text:       string(rest[code:]),
	}
	isUsual := retry&unusualEffectBit == 0
	if isUsual == (usualEffect(e) == api.EffectUnknown) {
		e.Effect = api.EffectUnknown
	}
	return e, nil
}
