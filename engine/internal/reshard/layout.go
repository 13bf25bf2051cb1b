// Package reshard finds what the shards of a distributed collection had before their number
// changed.
//
// When the number of shards changes, new shards get all points of the present ones, which then
// disappear. Some requests still refer to the old shards: a client may repeat a write whose
// response it has not got, and a completed task may still owe points to an old shard. This package
// says where the new shards keep the traces of such requests. It also reads the content of a shard
// for the copies (see Source).
package reshard

import (
	"encoding/binary"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/engine/internal/catalog"
)

// Moved returns where a record under a former key is after its shard was replaced: the key under
// which it is stored now, and the index of the new shard that has it. The argument record is the
// key in the replaced shard. The new key also depends on the number of that shard, because several
// shards may have an idempotency record for the same request.
func Moved(record [16]byte, shard uint32, shards int) (key [16]byte, shardIndex int) {
	h := xxh3.Hash128Seed(record[:], uint64(shard))
	return h.Bytes(), int(h.Lo % uint64(shards))
}

// Locate returns the key and the shard index at which the last of some consecutive layouts has a
// record. The shard at shardIndex in the first layout has stored it under a former key.
func Locate(layouts []catalog.Layout, shardIndex int, record [16]byte) (key [16]byte, now int) {
	for i, next := range layouts[1:] {
		record, shardIndex = Moved(record, layouts[i].Shards[shardIndex], len(next.Shards))
	}
	return record, shardIndex
}

// forwardedBit distinguishes the results of Forwarded from the numbers of logs, which have 32 bits.
const forwardedBit = 1 << 63

// Forwarded returns the number that stands for the messages of a log which were meant for a
// replaced shard. The shards that replace it count them separately from the log's other messages.
func Forwarded(log uint64, shard uint32) uint64 {
	b := binary.BigEndian.AppendUint64(nil, log)
	return xxh3.Hash(binary.BigEndian.AppendUint32(b, shard)) | forwardedBit
}

// IsForwarded reports whether a number is a result of Forwarded.
func IsForwarded(log uint64) bool { return log&forwardedBit != 0 }
