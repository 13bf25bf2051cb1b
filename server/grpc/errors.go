package grpcserver

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/auth"
)

// codeOf maps each kind of error to a gRPC code.
var codeOf = map[api.Kind]codes.Code{
	api.KindInvalid:       codes.InvalidArgument,
	api.KindUnprocessable: codes.InvalidArgument,
	api.KindNotFound:      codes.NotFound,
	api.KindExists:        codes.AlreadyExists,
	api.KindConflict:      codes.FailedPrecondition, // the closest match
	api.KindTooLarge:      codes.ResourceExhausted,  // gRPC itself uses this code for messages that are too large
	api.KindOverloaded:    codes.ResourceExhausted,
	api.KindNoMemory:      codes.ResourceExhausted,
	api.KindNoSpace:       codes.ResourceExhausted,
	api.KindTimeout:       codes.DeadlineExceeded,
	api.KindClosed:        codes.Unavailable,
	api.KindUnsupported:   codes.Unimplemented,
	api.KindLimited:       codes.InvalidArgument,
	api.KindDenied:        codes.PermissionDenied,
}

// phraseOf has the beginnings of the texts by which programs for Qdrant tell errors apart.
var phraseOf = map[api.Kind]string{
	api.KindInvalid:       "Wrong input: ",
	api.KindUnprocessable: "Validation error in body: ",
	api.KindNotFound:      "Not found: ",
	api.KindExists:        "Wrong input: ",
	api.KindLimited:       "Bad request: ",
	api.KindTimeout:       "Timeout: ",
}

// denialCodes maps the denials of package auth to gRPC codes.
var denialCodes = map[auth.DenialKind]codes.Code{
	auth.NoKey:     codes.Unauthenticated,
	auth.BadToken:  codes.Unauthenticated,
	auth.Forbidden: codes.PermissionDenied,
}

// statusOf returns the gRPC status of an error, or nil for nil. The text of an internal error
// appears only in the log.
func statusOf(err error) *status.Status {
	var denied *auth.Denial
	if errors.As(err, &denied) {
		return status.New(denialCodes[denied.Kind], denied.Text)
	}
	if already, ok := status.FromError(err); ok { // an error of grpc, or nil
		return already
	}
	if errors.Is(err, context.Canceled) {
		return status.New(codes.Canceled, "the client has given up")
	}
	text := strings.ToValidUTF8(err.Error(), "\uFFFD")
	if code := api.CodeOf(err); code == api.CodeRateLimited || code == api.CodeLargerThanRate {
		return status.New(codes.ResourceExhausted, "Rate limiting exceeded: "+text)
	}
	if code, ok := codeOf[api.KindOf(err)]; ok {
		return status.New(code, phraseOf[api.KindOf(err)]+text)
	}
	return status.New(codes.Internal, "internal error: the server's log has the details")
}

// effectTrailer is the trailer of a failed call that has its api.Effect.
const effectTrailer = "vectord-effect"

// defaultRetryAfter is sent if the error does not say when to retry.
const defaultRetryAfter = time.Second

// retryAfter returns how many seconds to wait before a retry, at least 1. The second result is
// false if a retry would not help.
func retryAfter(err error) (seconds string, again bool) {
	if api.KindOf(err) != api.KindOverloaded {
		return "", false
	}
	wait := defaultRetryAfter
	var e *api.Error
	if errors.As(err, &e) && e.RetryAfter > 0 {
		wait = e.RetryAfter
	}
	return strconv.FormatInt(int64((wait+time.Second-1)/time.Second), 10), true
}

// outOfRange returns the error for a well-formed value that a field cannot take.
func outOfRange(field string, value any, must string) error {
	return api.Errorf(api.KindUnprocessable, "%s: value %v invalid, must be %s", field, value, must)
}

// missing returns the error for a required field that is absent.
func missing(field string) error {
	return api.Errorf(api.KindInvalid, "%s: is missing", field)
}
