// Package vectord is the shared vocabulary of the vectord server: collections, points, payloads,
// filters, queries, operations, tasks, and the errors that all other packages return. It imports
// only the standard library.
package vectord

// Version is the release of this source tree.
const Version = "0.1.0"

// Limits that hold for every request, over every protocol. They are checked before anything is
// changed.
const (
	MaxDimension          = 65536  // components of one vector
	MaxCollectionNameSize = 255    // characters
	MaxBatchPoints        = 10_000 // points changed in one commit; longer operations are applied in parts
	MaxEf                 = 10_000 // candidates that a search keeps at a time
	MaxOversampling       = 1_000  // candidates per hit that are compared again at full precision
	MaxPayloadBytes       = 16 << 20
	MaxPayloadDepth       = 128 // nested brackets in one payload
	MaxFilterDepth        = 32
	MaxFilterConditions   = 1_000    // in the whole filter; members of has_id and match lists are not counted
	MaxFilterListLength   = 100_000  // members of one has_id, any or except
	MaxMatchTextBytes     = 16 << 10 // of one text, text_any, phrase or prefix
	MaxPolygonPoints      = 10_000   // of all rings of one polygon
	MaxShards             = 64       // of one collection

	// DiskReserve is how many bytes writes leave free on the disk, so that deletes, flushes and
	// compactions can continue.
	DiskReserve = 64 << 20
)

// Limits on the work of writes.
const (
	// MaxCommandBytes is about how many bytes one command may read and write when it is applied.
	// Larger operations are applied in parts.
	MaxCommandBytes = 16 << 20
	// MaxPendingWrites is how many writes by filter may continue in the background at the same time,
	// for one collection or for one shard of a placed collection.
	MaxPendingWrites = 16
)

// MaxLimit is the maximum for limits and offsets. It is so large because programs ask for all
// points by giving a very large limit. The memory for answers sets the real bound.
const MaxLimit = 1<<31 - 1
