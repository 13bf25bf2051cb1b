// Package query answers reads of collections, wherever their shards are.
//
// A collection is divided into shards by the hashes of point ids. Most collections have all shards
// in one DB. The shards of a distributed collection have DBs of their own, perhaps on other nodes.
// Reads treat both kinds of collections in the same way: they send the request to all shards (see
// Ask) and merge the results.
package query

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/storage"
)

// Reader answers reads of the collections of a DB. Any goroutine may call its methods.
type Reader struct {
	Store   *storage.Store
	Catalog *catalog.Catalog
	Gate    *admission.Gate
	Models  schema.Models
	Metrics *shard.Metrics
	Now     func() int64 // milliseconds since the Unix epoch
	// Findings says how Models fit the collections without a fingerprint.
	Findings *Findings
	// RecordsModels says that the DB stores a fingerprint before the first text. Other DBs may
	// have embedded other texts than the payloads have, so Examine compares only lengths there.
	RecordsModels bool
	// Cluster reaches the shards of distributed collections; nil: only local shards can be read.
	Cluster Cluster
	// AwaitField reports whether a payload index is still being built. If wait is true, it first
	// waits until the index is ready or ctx ends.
	AwaitField func(ctx context.Context, collection uint32, name string, wait bool) (pending bool, err error)

	// Flags chooses settings for searches; nil: there are no flags.
	Flags Flags
	// Background runs a task in the background. The task's context ends when the DB closes.
	Background func(task func(ctx context.Context))

	Searching *atomic.Int64 // number of running searches in the DB

	inspecting atomic.Bool               // true while a search is being inspected; see trial.inspect
	rested     atomic.Pointer[time.Time] // when the next inspection is due; nil: now
}

// WithCluster returns a Reader of the same DB that also reads the shards in a cluster.
func (rd *Reader) WithCluster(c Cluster) *Reader {
	return &Reader{Store: rd.Store, Catalog: rd.Catalog, Gate: rd.Gate, Models: rd.Models, Metrics: rd.Metrics,
		Now: rd.Now, Cluster: c, AwaitField: rd.AwaitField, Flags: rd.Flags, Background: rd.Background,
		Findings: rd.Findings, RecordsModels: rd.RecordsModels, Searching: rd.Searching}
}
