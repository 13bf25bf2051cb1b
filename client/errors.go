package client

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
	"github.com/vectord/vectord/internal/wire"
)

// Error is an error that the server returned. api.KindOf, api.CodeOf and api.EffectOf classify it.
type Error struct {
	Status     int           // HTTP status code; 0 if the error concerns only a part of the request
	Text       string        // the server's error message
	Code       api.Code      // more precise than Status; may be empty
	RetryAfter time.Duration // with 429 and 503: the backoff that the server asked for; 0: none
	Effect     api.Effect    // whether the call, with all its attempts, may have changed something

	kind       string // from wire.KindHeader; empty: the response had none
	partStatus int    // if Status is 0: the status that the part would get as a request of its own
	httpPort   int    // with CodeBinaryOff over TCP: where the HTTP API is
}

func (e *Error) Error() string {
	if e.Status == 0 {
		return "server refused: " + e.Text
	}
	return fmt.Sprintf("server answered %d: %s", e.Status, e.Text)
}

// Unwrap returns the error as a database in the same process would, an *api.Error.
func (e *Error) Unwrap() error {
	kind, ok := wire.NamedKind(cmp.Or(e.kind, string(e.Code)))
	if !ok {
		kind = e.inferKind()
	}
	return &api.Error{Kind: kind, Text: e.Text, Code: e.Code, RetryAfter: e.RetryAfter, Effect: e.Effect}
}

// Is reports whether target is ErrOutcomeUnknown, and that holds for e.
func (e *Error) Is(target error) bool { return isUnknown(target, e.Effect) }

// RequestError names the HTTP request that has failed.
type RequestError struct {
	Method, Path string
	Err          error
}

func (e *RequestError) Error() string { return e.Method + " " + e.Path + ": " + e.Err.Error() }

// Unwrap returns e.Err.
func (e *RequestError) Unwrap() error { return e.Err }

// inferKind returns the kind of an error that names none. It may concern one item of a batch, or
// come from a proxy.
func (e *Error) inferKind() api.Kind {
	if kind, ok := kindsOfCodes[e.Code]; ok && e.Status == 0 {
		return kind
	}

	status := cmp.Or(e.Status, e.partStatus)
	if kind, ok := kindsOfStatus[status]; ok {
		return kind
	}
	if status >= http.StatusInternalServerError {
		return api.KindInternal
	}
	return api.KindInvalid
}

var kindsOfStatus = map[int]api.Kind{
	http.StatusUnauthorized:          api.KindDenied,
	http.StatusForbidden:             api.KindDenied,
	http.StatusNotFound:              api.KindNotFound,
	http.StatusMethodNotAllowed:      api.KindUnsupported,
	http.StatusRequestTimeout:        api.KindTimeout,
	http.StatusConflict:              api.KindConflict,
	http.StatusGone:                  api.KindConflict,
	http.StatusRequestEntityTooLarge: api.KindTooLarge,
	http.StatusUnprocessableEntity:   api.KindUnprocessable,
	http.StatusTooManyRequests:       api.KindOverloaded,
	http.StatusNotImplemented:        api.KindUnsupported,
	http.StatusBadGateway:            api.KindClosed,
	http.StatusServiceUnavailable:    api.KindClosed,
	http.StatusGatewayTimeout:        api.KindTimeout,
	http.StatusInsufficientStorage:   api.KindNoSpace,
}

// kindsOfCodes has the refusals of single tasks and calls whose statuses do not tell their kind.
var kindsOfCodes = map[api.Code]api.Kind{
	api.CodeLeaseLost:        api.KindConflict,
	api.CodeTaskTerminal:     api.KindConflict,
	api.CodeVersionConflict:  api.KindConflict,
	api.CodeOtherTenant:      api.KindConflict,
	api.CodeQuestionReplaced: api.KindConflict,
	api.CodeStepConflict:     api.KindConflict,
	api.CodeEventsCompacted:  api.KindConflict,
	api.CodeKeyReused:        api.KindUnprocessable,
	api.CodeNoEligibleAgent:  api.KindUnprocessable,
	api.CodeQueueFull:        api.KindOverloaded,
	api.CodeRateLimited:      api.KindOverloaded,
	api.CodeLargerThanRate:   api.KindLimited,
}

// StatusOf returns the HTTP status of the *Error in err, or 0 if there is none.
func StatusOf(err error) int {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Status
	}
	return 0
}

// errorOf converts a refusal in a response to an error. It returns nil if r is empty.
func errorOf(r rest.Refusal) error {
	if r.Error == "" {
		return nil
	}
	return &Error{Text: r.Error, Code: r.Code, RetryAfter: time.Duration(r.RetryAfterMS) * time.Millisecond,
		Effect: effectIn(r.Effect, r.HTTPStatus), partStatus: r.HTTPStatus}
}

// refusal returns the error in the envelope {"status": {"error": text}}. If the response has no
// such envelope, the error quotes the response.
func refusal(resp *http.Response, response []byte) error {
	var envelope struct {
		Status rest.Refusal `json:"status"`
	}
	if json.Unmarshal(response, &envelope) != nil || envelope.Status.Error == "" {
		envelope.Status = rest.Refusal{Error: quoted(response)}
	}
	e := &Error{Status: resp.StatusCode, Text: envelope.Status.Error, Code: envelope.Status.Code,
		RetryAfter: retryAfter(resp.Header), Effect: effectIn(envelope.Status.Effect, resp.StatusCode),
		kind: resp.Header.Get(wire.KindHeader)}
	if ms := envelope.Status.RetryAfterMS; ms > 0 { // more precise than the header
		e.RetryAfter = time.Duration(ms) * time.Millisecond
	}
	return e
}

func quoted(response []byte) string {
	if len(response) > errorTextMax {
		response = append(response[:errorTextMax:errorTextMax], "…"...)
	}
	return strings.ToValidUTF8(strings.TrimSpace(string(response)), "�")
}

func retryAfter(h http.Header) time.Duration {
	seconds, err := strconv.ParseUint(h.Get("Retry-After"), 10, 31)
	if err != nil {
		return 0
	}
	return time.Duration(seconds) * time.Second
}
