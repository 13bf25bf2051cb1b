package wire

import (
	"errors"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
)

// CodeOK is the code of an item that was accepted.
const CodeOK = "ok"

// kinds has the HTTP status of each kind of error, and the code for errors without a code of their
// own.
var kinds = [...]struct {
	status int
	code   string
}{
	api.KindInternal:      {500, "internal"},
	api.KindInvalid:       {400, "bad_request"},
	api.KindUnprocessable: {422, "unprocessable"},
	api.KindNotFound:      {404, "not_found"},
	api.KindExists:        {409, "already_exists"},
	api.KindTooLarge:      {413, "payload_too_large"},
	api.KindOverloaded:    {429, "overloaded"},
	api.KindNoMemory:      {507, "no_memory"},
	api.KindTimeout:       {408, "timeout"},
	api.KindClosed:        {503, "draining"},
	api.KindUnsupported:   {400, "unsupported"},
	api.KindNoSpace:       {507, "no_space"},
	api.KindLimited:       {400, "limited"},
	api.KindConflict:      {409, "conflict"},
	api.KindDenied:        {403, "forbidden"},
}

// KindHeader is the header of an HTTP error that has KindName of its kind, because several kinds
// share a status.
const KindHeader = "Vectord-Error-Kind"

// KindName returns the name of a kind in KindHeader. It is also the code of a frame's error that
// has no code of its own.
func KindName(k api.Kind) string { return kinds[k].code }

// NamedKind is the reverse of KindName.
func NamedKind(name string) (k api.Kind, ok bool) {
	for k := range kinds {
		if kinds[k].code == name {
			return api.Kind(k), true
		}
	}
	return 0, false
}

// ErrorOf returns the message for an error. If the error is internal, the message does not contain
// its text. Only the server's log has this text.
func ErrorOf(err error) *Error {
	k := api.KindOf(err)
	e := &Error{Status: kinds[k].status, Code: kinds[k].code, Text: strings.ToValidUTF8(err.Error(), "\uFFFD")}
	e.Effect = api.EffectOf(err).String()
	if code := api.CodeOf(err); code != "" {
		e.Code = string(code)
	}
	if k == api.KindInternal {
		e.Text = "the server's log has the details"
	}
	var own *api.Error
	if errors.As(err, &own) && own.RetryAfter > 0 {
		e.RetryAfterMS = max(1, own.RetryAfter.Milliseconds())
	}
	return e
}

// RetryAfter returns how long to wait before the next attempt, or 0 if the error does not say.
func (e *Error) RetryAfter() time.Duration {
	return time.Duration(min(max(e.RetryAfterMS, 0), int64(time.Hour/time.Millisecond))) * time.Millisecond
}

// Malformed converts the error of a decoder to an error for the client.
func Malformed(t FrameType, err error) error {
	var own *api.Error
	if errors.As(err, &own) {
		return &api.Error{Kind: own.Kind, Text: t.String() + ": " + own.Text}
	}
	return api.Errorf(api.KindInvalid, "%s: %v", t, err)
}
