// Package api defines the requests, results, errors and interfaces of vectord. A program uses the
// same [Database] whether it opens one in its own process or calls a server.
//
// A collection ([CollectionConfig]) holds points. A [Point] has a [PointID], vectors and a JSON
// payload. An [Operation] changes points, a [Query] ranks them, and a [Filter] selects them by
// their payloads. A [Memory] is a point with a text that an agent should remember. A
// [NewDocument] is a long text whose passages become points. The interfaces are [Collections],
// [Points], [Memories], [Documents] and [Snapshots].
//
// A queue ([QueueConfig]) holds tasks. A client submits a [NewTask]. An agent ([AgentConfig])
// leases it with a [LeaseRequest], and completes it with a [TaskCall]. The interfaces are [Queues],
// [Tasks], [Agents], [Router] and [States].
//
// Every error has a [Kind], which [KindOf] returns. Some also have a more precise [Code]. Methods
// named Check or Validate find the mistakes in a request before it is sent.
//
// This package is stable: later releases add to it, and do not break programs that use it. They may
// add fields to its structs and methods to its interfaces.
package api

import "time"

// Version is the release of this source tree.
const Version = "0.1.0"

// Limits that hold for every request, over every protocol. They are checked before anything is
// changed.
const (
	MaxDimension          = 65536   // components of one vector
	MaxCollectionNameSize = 255     // characters
	MaxBatchPoints        = 10_000  // points changed in one commit; longer operations are applied in parts
	MaxEf                 = 100_000 // candidates of a walk through the graph; a search for more scans all vectors
	MaxPayloadBytes       = 16 << 20
	MaxPayloadDepth       = 128 // nested brackets in one payload
	MaxFilterDepth        = 64
	MaxFilterConditions   = 1 << 17 // in the whole filter; members of has_id and match lists are not counted
	MaxMatchTextBytes     = 1 << 20 // of one text, text_any, phrase or prefix
	MaxPolygonPoints      = 100_000 // of all rings of one polygon
	MaxShards             = 64      // of one collection

	// MaxRequestBytes is the largest size that a server can be set to accept for a request.
	MaxRequestBytes = 512 << 20
	// MaxTimeout is the longest time that a request can ask for.
	MaxTimeout = time.Hour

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
	// for one collection or for one shard of a distributed collection. Further ones wait.
	MaxPendingWrites = 16
)

// MaxLimit is the maximum for limits and offsets. It is so large because programs ask for all
// points by giving a very large limit. The memory for responses sets the real bound.
const MaxLimit = 1<<31 - 1
