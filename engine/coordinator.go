package engine

import (
	"context"
	"io"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/documents"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/monitor"
	"github.com/vectord/vectord/internal/quota"
)

// CoordinatorOptions configure NewCoordinator.
type CoordinatorOptions struct {
	// Shards gives access to the shards of distributed collections. nil: the node is not in a cluster.
	Shards Shards
	// SnapshotDir is the folder for snapshots. The first snapshot creates it. Empty: snapshots are
	// disabled.
	SnapshotDir string
	// OtherSnapshots has the snapshots of the other nodes. nil: the node is not in a cluster.
	OtherSnapshots SnapshotFiles
	// FetchSnapshot downloads a snapshot from the http: or https: URL that a request names. nil:
	// such requests are refused.
	FetchSnapshot func(ctx context.Context, location, apiKey string) (io.ReadCloser, error)
	// Backups lets the node recover a collection from a backup. nil: only from snapshots.
	Backups Backups
	// AwaitDelivered waits until the tasks of the main DB's log have delivered the outbox messages
	// that they have for the given log. nil: the main DB's log has no tasks.
	AwaitDelivered func(ctx context.Context, log uint32) error
	// Quotas limit the points and the bytes of tenants. nil: there are none.
	Quotas *quota.Tenants
	// MemoryKeywords are the payload paths by which the layers above filter memories. They get
	// keyword indexes together with the indexes that the engine itself needs for memories.
	MemoryKeywords []string
}

// Coordinator serves the requests of a node's clients. It validates them, enforces strict mode,
// sends them to the DBs that have the shards, and merges the results. If a resharding replaces
// these shards meanwhile, it tries again. It also records the slowest searches.
//
// A node has one Coordinator, which has no replicated state. Any goroutine may call its methods.
type Coordinator struct {
	db       mainDB
	catalog  *catalog.Catalog // of db
	reader   *query.Reader    // of all shards, wherever they are
	process  *Process
	fanout   *fanout
	memories *memories.Memories
	*snapshotter
	documentLocks    documents.Locks
	sizes            sizeBounds
	quotas           *quota.Tenants
	accounts         accounts
	memoryKeywords   []string
	indexingMemories atomic.Bool // see indexMemoriesSoon

	slow      monitor.SlowLog
	latencies struct{ searches, writes monitor.Latencies }
}

var _ backend.Engine = (*Coordinator)(nil)

// NewCoordinator returns the Coordinator of the node whose main DB is db. It removes the temporary
// files of interrupted snapshots.
func NewCoordinator(db *DB, o CoordinatorOptions) (*Coordinator, error) {
	reader := db.reader.WithCluster(o.Shards)
	f := &fanout{db: db, catalog: db.catalog, shards: o.Shards, reader: reader}
	m := memories.New(reader, db.metrics.memories, db.pending.of)
	if o.AwaitDelivered != nil {
		m.AwaitDelivered = func(ctx context.Context, col *catalog.Collection) error { return o.AwaitDelivered(ctx, memoryLog(col)) }
	}
	snapshots, err := newSnapshotter(f, db.logger, o)
	if err != nil {
		return nil, err
	}
	return &Coordinator{db: db, catalog: db.catalog, reader: reader, process: db.process, fanout: f,
		memories: m, snapshotter: snapshots, quotas: o.Quotas, memoryKeywords: o.MemoryKeywords}, nil
}

// Ready returns nil if the node can serve requests.
func (co *Coordinator) Ready() error { return co.db.ready() }

// Close cancels the running operations on snapshots, and waits for them. The DB stays open.
func (co *Coordinator) Close() { co.snapshotter.close() }

// searched counts a search and records how long it took. If it is one of the slowest, it calls
// describe. Searches that fail are not recorded, unless they ran out of time.
func (co *Coordinator) searched(kind api.SearchKind, began time.Time, err error, describe func() api.SlowSearch) {
	late := err != nil && api.KindOf(err) == api.KindTimeout
	if err != nil && !late {
		return
	}
	ended := time.Now()
	co.process.metrics.searches[kind].Inc()
	co.latencies.searches.Note(ended.Sub(began))
	co.slow.Note(began, ended, func() api.SlowSearch {
		s := describe()
		s.Kind, s.TimedOut = kind, late
		return s
	})
}

// wrote records how long a write took, unless it has failed.
func (co *Coordinator) wrote(began time.Time, err error) {
	if err == nil {
		co.latencies.writes.Note(time.Since(began))
	}
}

func (co *Coordinator) describe(name string, q *api.Query, hits int) api.SlowSearch {
	name, _, _ = api.SplitTenant(name)
	s := monitor.DescribeSearch(co.catalog.ResolveAlias(name), q)
	s.Hits = hits
	return s
}

// SlowSearches returns the slowest searches of the last hour, the slowest first.
func (co *Coordinator) SlowSearches() []api.SlowSearch { return co.slow.Slowest(time.Now()) }

// Measures returns how many searches and writes the node serves, and how long they take.
func (co *Coordinator) Measures() []monitor.SeriesGroup {
	return []monitor.SeriesGroup{co.latencies.searches.Group("search", "searches"), co.latencies.writes.Group("write", "writes")}
}

// ForgetSlowSearches clears the list of slow searches, whose filters may contain deleted data.
func (co *Coordinator) ForgetSlowSearches() { co.slow.Clear() }
