package commands

import (
	"time"

	"github.com/vectord/vectord/api"
)

// RecordLifetime is how long an idempotency record is kept. An idempotency record is the stored
// result of a write with an idempotency key.
const RecordLifetime = 24 * time.Hour

// Expired reports whether an idempotency record is too old at a time. Both are in milliseconds.
func Expired(recorded, now int64) bool { return recorded < now-RecordLifetime.Milliseconds() }

// ErrKeyReused is the refusal for a request whose idempotency key belongs to another request.
var ErrKeyReused = api.Refuse(api.KindUnprocessable, api.CodeKeyReused,
	"this idempotency key was used for another request before")

// withResult is the first byte of an encoded outcome that holds a result. If the outcome is a
// refusal, the first byte is the kind of the error.
const withResult = 0xff

// EncodeOutcome encodes the outcome of a write with an idempotency key: the kind and text of a
// refusal, or the result if there is one. If a client repeats the write, it gets this outcome
// again.
func EncodeOutcome(refusal error, result []byte) []byte {
	switch {
	case refusal != nil:
		return append([]byte{byte(api.KindOf(refusal))}, refusal.Error()...)
	case len(result) > 0:
		return append([]byte{withResult}, result...)
	}
	return nil
}

// DecodeOutcome reverses EncodeOutcome.
func DecodeOutcome(b []byte) (result []byte, refusal error) {
	switch {
	case len(b) == 0:
		return nil, nil
	case b[0] == withResult:
		return b[1:], nil
	}
	return nil, &api.Error{Kind: api.Kind(b[0]), Text: string(b[1:])}
}
