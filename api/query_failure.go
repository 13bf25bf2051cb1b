package api

import (
	"errors"
	"strings"
)

// QueryFailure says why one query of a batch has no hits. It is zero if the query has succeeded.
type QueryFailure struct {
	Code    FailureCode `json:"code"`
	Message string      `json:"message"`
	Point   *PointID    `json:"point_id,omitempty"` // only with FailurePointNotFound
}

// FailureCode classifies a QueryFailure.
type FailureCode string

// The codes of failures.
const (
	FailurePointNotFound FailureCode = "point_not_found" // an example does not exist
	FailureNotFound      FailureCode = "not_found"       // something else does not, such as an example's vector
	FailureBadRequest    FailureCode = "bad_request"
)

// Failed reports whether f holds a failure. f may be nil.
func (f *QueryFailure) Failed() bool { return f != nil && f.Code != "" }

// Err returns the failure as an error.
func (f *QueryFailure) Err() error {
	if f.Code == FailureBadRequest {
		return &Error{Kind: KindInvalid, Text: f.Message}
	}
	return &Error{Kind: KindNotFound, Text: f.Message}
}

// Catch stores err in f and returns nil, if f is not nil and err is a mistake in the query.
// Otherwise it returns err, which fails the whole batch. That includes timeouts, the limits of a
// collection, and values that are out of range.
func (f *QueryFailure) Catch(err error) error {
	if f == nil || err == nil {
		return err
	}
	switch KindOf(err) {
	case KindInvalid, KindUnsupported:
		*f = QueryFailure{Code: FailureBadRequest}
	case KindNotFound:
		*f = QueryFailure{Code: FailureNotFound}
		if missing, ok := errors.AsType[*MissingExampleError](err); ok {
			*f = QueryFailure{Code: FailurePointNotFound, Point: &missing.ID}
		}
	default:
		return err
	}
	f.Message = strings.ToValidUTF8(err.Error(), "\uFFFD")
	return nil
}

// MissingExampleError means that a query gives an example by the id of a point that does not exist.
type MissingExampleError struct{ ID PointID }

// Error returns a text that names the id.
func (e *MissingExampleError) Error() string { return "No point with id " + e.ID.String() + " found" }

// Unwrap returns an error of KindNotFound.
func (e *MissingExampleError) Unwrap() error { return &Error{Kind: KindNotFound, Text: e.Error()} }
