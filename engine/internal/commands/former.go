package commands

import (
	"encoding/binary"
	"fmt"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
)

// This file has the idempotency records of version 13, which has no receipts.

// FormerKey is the key under which a shard records that it has ended its part of a write. The zero
// value records nothing.
type FormerKey struct {
	Key         string
	Fingerprint uint64
	Derived     bool // the operations depend on stored points, so two attempts may differ
}

// RecordKey returns the hash of a collection and a former key.
func RecordKey(collection uint32, key string) [16]byte {
	h := xxh3.HashString128Seed(key, uint64(collection))
	return h.Bytes()
}

// ProgressKey returns Write.ProgressKey for a part, or zero if it needs none.
func (k *FormerKey) ProgressKey(collection uint32, part []api.Operation) ([16]byte, error) {
	if k.Key == "" || Items(part...) < 2 {
		return [16]byte{}, nil
	}

	key := "\x00progress " + k.Key
	if k.Derived { // a position means nothing in other operations
		content, err := Fingerprint(part)
		if err != nil {
			return [16]byte{}, err
		}
		key = fmt.Sprintf("%s %x", key, content)
	}
	return RecordKey(collection, key), nil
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
