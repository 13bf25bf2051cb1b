package commands

import (
	"encoding/binary"
	"fmt"

	"github.com/vectord/vectord/api"
)

// ParseTaskKey returns the id of a task from the key of one of its rows.
func ParseTaskKey(key []byte) (id api.TaskID, err error) {
	if len(key) != len(id) {
		return id, fmt.Errorf("key of a task with %d bytes", len(key))
	}
	copy(id[:], key)
	return id, nil
}

// QueueKey returns the key of a queue.
func QueueKey(id uint32) []byte { return binary.BigEndian.AppendUint32(nil, id) }

// SubmissionKey returns the key of the row for an idempotency key. key is the hash of
// the idempotency key.
func SubmissionKey(queue uint32, key [16]byte) []byte { return append(QueueKey(queue), key[:]...) }

// DecisionKey returns the key of the routing decision for an attempt.
func DecisionKey(id api.TaskID, attempt int) []byte {
	return binary.BigEndian.AppendUint32(append([]byte(nil), id[:]...), uint32(attempt))
}

// QueueOf returns the id of the queue at the start of a key.
func QueueOf(key []byte) uint32 { return binary.BigEndian.Uint32(key) }

// ChunkKey returns the key of a piece of a shared state's value.
func ChunkKey(state string, i int) []byte {
	return binary.BigEndian.AppendUint32(append([]byte(state), 0), uint32(i))
}

// MessageKey returns the key of an outbox message for a log.
func MessageKey(log uint32, number uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, log), number)
}

// ParseMessageKey splits what MessageKey has returned.
func ParseMessageKey(key []byte) (log uint32, number uint64, err error) {
	if len(key) != 12 {
		return 0, 0, fmt.Errorf("key of an intent with %d bytes", len(key))
	}
	return binary.BigEndian.Uint32(key), binary.BigEndian.Uint64(key[4:]), nil
}
