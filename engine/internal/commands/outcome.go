package commands

import (
	"encoding/binary"
	"time"

	"github.com/vectord/vectord/api"
)

// RecordLifetime is how long an idempotency record is kept. An idempotency record is the stored
// result of a write with an idempotency key.
const RecordLifetime = 24 * time.Hour

// ErrKeyReused is the refusal for a request whose idempotency key belongs to another request.
var ErrKeyReused = api.Errorf(api.KindUnprocessable, "this idempotency key was used for another request before")

// Outcome returns the outcome of the first attempt under an idempotency key. If the first
// attempt was a different request, Outcome returns a refusal.
func Outcome(recorded uint64, stored []byte, fingerprint uint64) (result []byte, refusal error) {
	if recorded != fingerprint {
		return nil, ErrKeyReused
	}
	_, outcome := CutIndex(stored)
	return decodeOutcome(outcome)
}

// indexed is the first byte of a result that begins with the index of its entry.
const indexed = 0xfe

// WithIndex puts the index of an entry before its encoded outcome. So a client that repeats a
// write gets the operation id of the first attempt, and from a ledger its proof.
func WithIndex(index uint64, outcome []byte) []byte {
	return append(binary.LittleEndian.AppendUint64([]byte{indexed}, index), outcome...)
}

// CutIndex undoes WithIndex. The index is 0 if the result has none.
func CutIndex(result []byte) (index uint64, outcome []byte) {
	if len(result) < 1+8 || result[0] != indexed {
		return 0, result
	}
	return binary.LittleEndian.Uint64(result[1:]), result[1+8:]
}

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

func decodeOutcome(b []byte) (result []byte, refusal error) {
	switch {
	case len(b) == 0:
		return nil, nil
	case b[0] == withResult:
		return b[1:], nil
	}
	return nil, &api.Error{Kind: api.Kind(b[0]), Text: string(b[1:])}
}

// EncodeProgress returns the content of the record under Write.ProgressKey.
func EncodeProgress(itemsLeft int) []byte {
	return binary.LittleEndian.AppendUint32(nil, uint32(itemsLeft))
}

// ItemsDone returns how many of some items were applied, according to a record of EncodeProgress.
// The items must be the last ones under the record's key. Without a record, the result is 0.
func ItemsDone(items int, progress []byte) int {
	if len(progress) != 4 {
		return 0
	}

	itemsLeft := int(binary.LittleEndian.Uint32(progress))
	return max(items-itemsLeft, 0)
}
