// Package query answers reads of collections, wherever their shards are.
//
// A collection is divided into shards by the hashes of point ids. Most collections have all shards
// in one DB. The shards of a placed collection have DBs of their own, perhaps on other nodes. Reads
// treat both kinds of collections in the same way: they send the request to all shards (see Ask)
// and merge the answers.
package query

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/shard"
	"github.com/vectord/vectord/engine/strict"
	"github.com/vectord/vectord/engine/texts"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/storage"
)

// Reader answers reads of the collections of a DB. Any goroutine may call its methods.
type Reader struct {
	Store    *storage.Store
	Catalog  *catalog.Catalog
	Gate     *admission.Gate
	Models   texts.Models
	Metrics  *shard.Metrics
	Limiters *strict.RateLimits
	Now      func() int64 // milliseconds since the Unix epoch
	// Cluster returns nil on a standalone server.
	Cluster func() Cluster
	// AwaitField reports whether a payload index is still being built. If the parameter wait is
	// true, it first waits until the index is ready or ctx ends.
	AwaitField func(ctx context.Context, collection uint32, name string, wait bool) (pending bool, err error)

	// Flags chooses settings for searches; nil: there are no flags.
	Flags Flags
	// Background runs a task in the background. The task's context ends when the DB closes.
	Background func(task func(ctx context.Context))

	Searching atomic.Int64 // number of running searches

	inspecting atomic.Bool               // true while a search is being inspected; see trial.inspect
	rested     atomic.Pointer[time.Time] // when the next inspection is due; nil: now
}
