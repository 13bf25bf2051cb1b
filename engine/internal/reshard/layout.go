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
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
)

// Moved returns where an idempotency record is after its shard was replaced: the key under which it
// is stored now, and the index of the new shard that has it. The argument record is the key in the
// replaced shard. The new key also depends on the number of that shard, because several shards may
// have an idempotency record for the same request.
func Moved(record [16]byte, shard uint32, shards int) (key [16]byte, shardIndex int) {
	h := xxh3.Hash128Seed(record[:], uint64(shard))
	return h.Bytes(), int(h.Lo % uint64(shards))
}

// Locate returns the key and the shard index at which the present shards have an idempotency
// record. The idempotency record was stored by the shard at shardIndex in the first of the given
// layouts. The other layouts are those that followed, and present is the number of the present
// shards.
func Locate(layouts []catalog.Layout, shardIndex int, record [16]byte, present int) (key [16]byte, now int) {
	for i, l := range layouts {
		shards := present
		if i+1 < len(layouts) {
			shards = len(layouts[i+1].Shards)
		}
		record, shardIndex = Moved(record, l.Shards[shardIndex], shards)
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

// Portion selects points by their shard indexes in earlier layouts. The zero value selects all
// points.
type Portion []part

// A part selects the points whose PointID.Hash modulo total is one of the indexes.
type part struct {
	total   int
	indexes []int
}

// And returns the points of p that were at one of the given shard indexes, when there were so many
// shards in total.
func (p Portion) And(total int, indexes []int) Portion {
	return append(slices.Clone(p), part{total, indexes})
}

// None reports whether the portion contains no points.
func (p Portion) None() bool {
	return slices.ContainsFunc(p, func(s part) bool { return len(s.indexes) == 0 })
}

// Has reports whether the portion contains a point.
func (p Portion) Has(id api.PointID) bool {
	for _, s := range p {
		if !slices.Contains(s.indexes, int(id.Hash()%uint64(s.total))) {
			return false
		}
	}
	return true
}

// Filter returns a filter for the points of the portion, or nil if these are all points. Do not
// call it if None returns true.
func (p Portion) Filter() *api.Filter {
	if len(p) == 0 {
		return nil
	}
	f := &api.Filter{}
	for _, s := range p {
		one := &api.Filter{}
		for _, shardIndex := range s.indexes {
			one.Should = append(one.Should,
				api.Condition{Slice: &api.Slice{Total: uint32(s.total), Index: uint32(shardIndex)}})
		}
		f.Must = append(f.Must, api.Condition{Filter: one})
	}
	return f
}

// IDs returns the given ids whose points are in the portion.
func (p Portion) IDs(ids []api.PointID) []api.PointID {
	if len(p) == 0 {
		return ids
	}
	return slices.DeleteFunc(slices.Clone(ids), func(id api.PointID) bool { return !p.Has(id) })
}

// Points returns the given points that are in the portion.
func (p Portion) Points(points []api.Point) []api.Point {
	if len(p) == 0 {
		return points
	}
	return slices.DeleteFunc(slices.Clone(points), func(point api.Point) bool { return !p.Has(point.ID) })
}
