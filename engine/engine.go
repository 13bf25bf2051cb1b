// Package engine applies the log's commands to a node's points and indexes, and answers reads.
//
// Everything that changes state is a command in the log (Log). Write and the collection methods
// propose commands. An Applier applies them in one goroutine, and commits them atomically. Points
// in storage are the truth. The slot tables, indexes, filter caches and the hot set are derived
// from them and may be dropped at any time.
//
// Lock order: memory.Locks and Process.mu come first. Then follow Shard.applying and
// fields.Indexes, and then one of expiry.mu, vectors.Index.mu, fields.Cache and the lock of a
// recall.Gauge. No goroutine holds two of these last four. The locks of catalog.Catalog, of
// snapshots and of pending writes are never held while another lock is taken.
package engine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/budget"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/memory"
	"github.com/vectord/vectord/engine/placed"
	"github.com/vectord/vectord/engine/query"
	"github.com/vectord/vectord/engine/recall"
	"github.com/vectord/vectord/engine/schema"
	"github.com/vectord/vectord/engine/shard"
	"github.com/vectord/vectord/engine/snapshot"
	"github.com/vectord/vectord/engine/strict"
	"github.com/vectord/vectord/engine/texts"
	"github.com/vectord/vectord/engine/vectors"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/crosslog"
	"github.com/vectord/vectord/internal/history"
	"github.com/vectord/vectord/internal/slow"
	"github.com/vectord/vectord/storage"
)

// Log puts commands in one order and makes every replica apply them.
type Log interface {
	// Propose returns once the command is applied and durable. After an error the outcome is
	// unknown, unless the error's kind says that the log did not accept the command.
	Propose(ctx context.Context, group uint32, command []byte) (vectord.Result, error)

	// Barrier waits until all commands that the log has accepted are applied to this DB. It returns
	// the index of the last of these commands.
	Barrier(ctx context.Context) (index uint64, err error)
}

// Options configure Open.
type Options struct {
	// Process is shared by all DBs of the process. nil: the DB is the only one of its process, and
	// has neither a memory limit nor metrics.
	Process *Process
	// Gate limits concurrent reads. All DBs of the node share it. nil: no limit.
	Gate *admission.Gate
	// SetHeapLimit is called regularly with the part of the memory limit that the Go heap may use.
	// nil: not called.
	SetHeapLimit func(bytes int64)
	// IndexWorkers is the number of goroutines that build graphs. 0: one per core.
	IndexWorkers int
	// Flags chooses settings for searches that name a feature flag, and switches optimizations. nil:
	// there are no flags.
	Flags query.Flags
	// Embedders are the models that turn texts into dense vectors.
	Embedders []texts.Embedder
	Logger    *slog.Logger // nil: slog.Default()
	// Replicated is true if other nodes apply the same log. The Raft log is then the durable copy,
	// so commits skip the fsync. Only the leader (see Lead) proposes background work. Snapshots
	// are recovered through the log, see staging.go.
	Replicated bool
	// Untrusted says that other members of the log may be malicious. Apply then checks every
	// command, and each DB removes expired points itself. See untrusted.go.
	Untrusted bool
	// Now returns the time by which reads leave out expired points. nil: time.Now.
	Now func() time.Time
	// ExpiredBy returns the time up to which expired points may be removed, in milliseconds since
	// the Unix epoch. nil: the time of Now.
	ExpiredBy func() int64
	// Shards gives access to the shards of placed collections. nil: there are no placed
	// collections.
	Shards Shards
	// ShardNumber returns the number of shards of the placed collection that this DB has a shard of.
	// nil: the DB has whole collections.
	ShardNumber func() int

	// SnapshotDir is the folder for snapshots. The first snapshot creates it. Empty: snapshots are
	// disabled.
	SnapshotDir string
	// FetchSnapshot downloads a snapshot from the http: or https: URL that a request names. nil:
	// such requests are refused.
	FetchSnapshot func(ctx context.Context, location, apiKey string) (io.ReadCloser, error)
	// Backups lets the DB recover a collection from a backup. nil: only from snapshots.
	Backups Backups
}

// maintenanceInterval is the time between two runs of the periodic work (see DB.maintain).
const maintenanceInterval = time.Second

// DB is the engine of one node. Any goroutine may call its methods, but only the log calls Begin.
type DB struct {
	store     *storage.Store
	log       Log // set by Start
	logger    *slog.Logger
	catalog   *catalog.Catalog
	shapes    *schema.Shapes
	hot       *vectors.HotSet
	budget    *budget.Budget
	resources *shard.Resources // shared by all shards
	process   *Process
	metrics   *metrics // of the process

	replicated bool          // see Options.Replicated
	untrusted  bool          // see Options.Untrusted
	leading    atomic.Bool   // see Lead
	version    atomic.Uint32 // the active version of commands, see version.go
	logID      uint32        // see BeginLog; written before the log starts

	models    texts.Models
	now       func() int64 // milliseconds since the Unix epoch; tests replace it
	expiredBy func() int64 // see Options.ExpiredBy

	snapshots snapshots
	limiters  strict.RateLimits
	memories  *memory.Memories

	// applied is the last applied entry of each group. Only Apply uses it.
	applied map[uint32]storage.Applied
	// sources is the last intent received from each log (see crosslog.Delivery.From). Only Apply uses
	// it.
	sources map[uint64]source
	// copied says what this shard has got from the shards that it replaces. Only Apply uses it.
	copied map[uint32]crosslog.Copied

	pending pendingWrites

	reader *query.Reader
	recall *recall.Measurer

	own       bool // clients send requests to this DB; otherwise the node's own DB does
	slow      slow.Log
	latencies struct{ searches, writes history.Latencies } // of the requests to this DB

	placed      placed.DB  // for writes to placed collections
	shards      Shards     // nil: there are no placed collections
	shardNumber func() int // see Options.ShardNumber
	placements  broadcast  // sent when placed collections or teams were created, changed or dropped

	fieldChanges broadcast     // sent when payload indexes were created, dropped or made ready
	fieldTick    chan struct{} // DB.maintain sends here to retry failed builds of payload indexes

	started    atomic.Bool
	stop       context.Context // canceled by Close to end background work
	cancel     context.CancelFunc
	background sync.WaitGroup
}

// Open loads the collections in storage. The caller closes the DB first, and then the store.
func Open(store *storage.Store, o Options) (*DB, error) {
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.IndexWorkers <= 0 {
		o.IndexWorkers = runtime.GOMAXPROCS(0)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Process == nil {
		o.Process = NewProcess(0, nil)
	}
	db := &DB{store: store, process: o.Process, metrics: o.Process.metrics, logger: o.Logger, replicated: o.Replicated, untrusted: o.Untrusted, shards: o.Shards, shardNumber: o.ShardNumber,
		catalog: catalog.New(), shapes: schema.NewShapes(), models: o.Embedders, hot: vectors.NewHotSet(0),
		applied: map[uint32]storage.Applied{}, sources: map[uint64]source{}, copied: map[uint32]crosslog.Copied{},
		now:       func() int64 { return o.Now().UnixMilli() },
		fieldTick: make(chan struct{}),
		pending:   pendingWrites{turn: make(chan struct{}, 1)},
		snapshots: snapshots{dir: snapshot.Dir(o.SnapshotDir), fetch: o.FetchSnapshot, backups: o.Backups,
			places: make(chan struct{}, snapshotOperationsMax), imported: map[uint32]*shard.Shard{}}}
	if db.expiredBy = o.ExpiredBy; db.expiredBy == nil {
		db.expiredBy = func() int64 { return db.now() }
	}
	db.version.Store(firstVersion)
	db.stop, db.cancel = context.WithCancel(context.Background())
	db.budget = budget.New(budget.Options{Limit: db.process.memoryLimit, Memory: db.process.memoryBytes, Hot: db.hot,
		SetHeapLimit: o.SetHeapLimit, Disk: store.DiskAvailable,
		RefusedForMemory: db.metrics.refusedForMemory, RefusedForDisk: db.metrics.refusedForDisk})
	db.resources = &shard.Resources{Store: store, Metrics: db.metrics.searches, Indexing: &vectors.Resources{Store: store, HotSet: db.hot, Budget: db.budget, FreshBytesMax: db.budget.FreshBytesMax(),
		Workers: make(vectors.Workers, o.IndexWorkers), Log: o.Logger, Metrics: db.process.indexes, Stop: db.stop}}
	db.reader = &query.Reader{Store: store, Catalog: db.catalog, Gate: o.Gate, Models: db.models, Metrics: db.metrics.searches,
		Limiters: &db.limiters, Now: func() int64 { return db.now() }, AwaitField: db.awaitField,
		Cluster: func() query.Cluster { return db.shards },
		Flags:   o.Flags, Background: func(task func(context.Context)) { db.background.Go(func() { task(db.stop) }) }}
	db.memories = memory.New(db.reader, db.metrics.memories, db.pending.of)
	db.placed = placed.DB{Reader: db.reader, Memories: db.memories, Steady: db.steady, CheckExistence: db.checkExistence,
		HasPending: db.limited}
	db.recall = &recall.Measurer{Next: db.vectorsToMeasure, Searching: &db.reader.Searching, Stop: db.stop, Log: o.Logger,
		Measurements: db.metrics.recallMeasurements, Seconds: db.metrics.recallSeconds}
	db.own = db.process.join(db)
	db.budget.Refresh()
	if err := db.load(); err != nil {
		db.cancel()
		db.background.Wait()
		db.process.leave(db)
		return nil, err
	}
	db.budget.Refresh()
	return db, nil
}

// load reads the catalog and loads every shard.
func (db *DB) load() error {
	stored, err := db.lookAround()
	if err != nil {
		return err
	}
	aliases := map[string]string{}
	err = db.store.ScanMeta(func(key string, value []byte) error {
		var err error
		switch {
		case key == catalog.MetaCounters:
			err = json.Unmarshal(value, &db.catalog.Next)
		case key == catalog.MetaVersion:
			err = db.loadVersion(value)
		case key == catalog.MetaTime: // for the owner of the DB
		case key == catalog.MetaLog:
			err = json.Unmarshal(value, &db.logID)
		case strings.HasPrefix(key, catalog.MetaCollectionPrefix):
			err = db.loadCollection(value, stored)
		case strings.HasPrefix(key, catalog.MetaAliasPrefix):
			var m catalog.AliasMeta
			err = json.Unmarshal(value, &m)
			aliases[strings.TrimPrefix(key, catalog.MetaAliasPrefix)] = m.Collection
		case strings.HasPrefix(key, catalog.MetaTeamPrefix):
			err = db.loadTeam(strings.TrimPrefix(key, catalog.MetaTeamPrefix), value)
		case strings.HasPrefix(key, catalog.MetaLeavingPrefix):
			err = db.loadLeaving(value)
		case strings.HasPrefix(key, catalog.MetaSourcePrefix):
			var log uint64
			var s source
			log, s, err = readSource(strings.TrimPrefix(key, catalog.MetaSourcePrefix), value)
			db.sources[log] = s
		case strings.HasPrefix(key, catalog.MetaCopiedPrefix):
			err = db.loadCopied(strings.TrimPrefix(key, catalog.MetaCopiedPrefix), value)
		case strings.HasPrefix(key, catalog.MetaPendingPrefix):
			err = db.loadPending(key, value)
		default:
			err = errors.New("unknown key: a newer vectord wrote it")
		}
		if err != nil {
			return fmt.Errorf("catalog entry %q: %w", key, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	db.catalog.SetAliases(aliases)
	db.publishPending(nil)
	if err := db.removeOrphans(stored); err != nil {
		return err
	}
	return db.snapshots.dir.Clean()
}

// stored lists which shards have data on disk. A node may have very many collections, most of them
// empty. Probing storage for each of them would make the start slow.
type stored struct {
	files []string        // names of derived files
	rows  map[uint32]bool // shards that have a row
	any   map[uint32]bool // shards that have a row or a file
}

// lookAround returns which shards have data on disk. It also sets db.applied.
func (db *DB) lookAround() (*stored, error) {
	s := &stored{rows: map[uint32]bool{}, any: map[uint32]bool{}}
	err := db.store.ScanApplied(func(group uint32, a storage.Applied) error {
		db.applied[group] = a
		return nil
	})
	if err != nil {
		return nil, err
	}
	err = db.store.ShardsWithRows(func(shard uint32) error {
		s.rows[shard], s.any[shard] = true, true
		return nil
	})
	if err != nil {
		return nil, err
	}
	if s.files, err = db.store.ListFiles(); err != nil {
		return nil, err
	}
	for _, name := range s.files {
		if set, ok := vectors.SetOfFile(name); ok {
			s.any[set.Shard] = true
		}
	}
	return s, nil
}

// loadCollection loads a collection from its catalog entry.
func (db *DB) loadCollection(value []byte, stored *stored) error {
	var m struct {
		catalog.Meta
		// These two fields make up most of the entry, and many collections have the same values in
		// them. So db.shapes caches the decoded values.
		Config  json.RawMessage `json:"config"`
		Numbers json.RawMessage `json:"vector_numbers"`
	}
	if err := json.Unmarshal(value, &m); err != nil {
		return err
	}
	shape, err := db.shapes.Decode(m.Config, m.Numbers)
	if err != nil {
		return fmt.Errorf("collection %q: %w", m.Name, err)
	}
	c, err := m.Collection(shape)
	if err != nil {
		return fmt.Errorf("collection %q: %w", m.Name, err)
	}
	for _, sm := range m.Shards {
		c.Shards = append(c.Shards, shard.New(db.resources, sm.ID, sm.Group, &c.Schema, db.applied[sm.Group].Index))
	}
	db.catalog.Put(c)
	for _, s := range c.Shards {
		if !stored.any[s.ID] {
			s.Fields.Follow(c.Fields)
			s.Fields.Release()
			continue
		}
		if err := s.Load(&c.Schema); err != nil {
			return fmt.Errorf("load a shard of collection %q: %w", c.Name, err)
		}
		db.catalog.Use(c.ID)
	}
	return nil
}

// collectionOf returns the collection that a catalog entry describes, without its shards.
func (db *DB) collectionOf(m catalog.Meta) (*catalog.Collection, error) {
	shape, err := db.shapes.Of(m.Config, m.Numbers)
	if err != nil {
		return nil, err
	}
	return m.Collection(shape)
}

// newCollection returns a collection with new shards, which are not loaded yet.
func (db *DB) newCollection(m catalog.Meta) (*catalog.Collection, error) {
	c, err := db.collectionOf(m)
	if err != nil {
		return nil, err
	}
	for _, sm := range m.Shards {
		c.Shards = append(c.Shards, shard.New(db.resources, sm.ID, sm.Group, &c.Schema, 0))
	}
	return c, nil
}

// removeOrphans removes derived files of dropped shards. It also removes rows of shards that belong
// to no collection. An interrupted snapshot recovery leaves such rows.
func (db *DB) removeOrphans(stored *stored) error {
	for _, name := range db.orphanFiles(stored.files) {
		if err := db.store.RemoveFile(name); err != nil {
			return err
		}
	}
	shards := map[uint32]bool{}
	for _, c := range db.catalog.All() {
		for _, s := range c.Shards {
			shards[s.ID] = true
		}
	}
	for shard := range stored.rows {
		if !shards[shard] {
			if err := db.dropRows(shard, 1); err != nil {
				return err
			}
		}
	}
	return nil
}

// LastApplied returns the index and the time of the last applied entry. The log continues after
// this entry.
func (db *DB) LastApplied() (index uint64, timeMillis int64, err error) {
	last, err := db.store.LastApplied()
	return last.Index, last.Time, err
}

// Lead sets whether this node is the leader. Only the leader removes expired points, builds payload
// indexes and continues pending writes. An unreplicated DB always leads.
func (db *DB) Lead(leading bool) {
	db.leading.Store(leading)
	db.fieldChanges.send()
	db.pending.changes.send()
}

// Start starts serving and background work. The given log must apply its entries to this DB.
func (db *DB) Start(log Log) {
	db.log = checkedLog{log, db}
	db.leading.Store(!db.replicated || db.untrusted)
	db.started.Store(true)
	db.pending.changes.send()
	db.background.Add(4)
	go db.maintain()
	go db.sweep()
	go db.buildFields()
	go db.holdRecall()
	db.eachIndex((*vectors.Index).Kick)
}

// Ready returns nil if the DB can serve requests.
func (db *DB) Ready() error {
	if !db.started.Load() || db.stop.Err() != nil {
		return vectord.Errorf(vectord.KindClosed, "the server is starting or stopping")
	}
	return nil
}

// Close ends background work and writes the graphs that changed since their last checkpoint. The
// caller closes the log first, then the DB, and then the store.
func (db *DB) Close() error {
	db.cancel()
	db.background.Wait()
	db.closeSnapshots()
	db.process.leave(db)
	var errs []error
	db.eachIndex(func(x *vectors.Index) {
		errs = append(errs, x.Save())
		x.Close()
	})
	return errors.Join(errs...)
}

// maintain runs the periodic work until the DB closes: it measures memory, starts index work that
// is due, retries builds of payload indexes, and drops the collections that recoveries leave.
func (db *DB) maintain() {
	defer db.background.Done()
	tick := time.NewTicker(maintenanceInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			db.budget.Refresh()
			db.eachIndex((*vectors.Index).Kick)
			select {
			case db.fieldTick <- struct{}{}:
			default: // a build is running
			}
			db.dropAbandoned()
			if err := db.releaseRetired(time.Now()); err != nil {
				db.logger.Error("drop collections that a snapshot replaced", "error", err)
			}
		case <-db.stop.Done():
			return
		}
	}
}

// eachShard calls fn for the shards of all collections in use. Collections that are not in use have
// no points.
func (db *DB) eachShard(fn func(*shard.Shard)) {
	for _, c := range db.catalog.InUse() {
		for _, s := range c.Shards {
			fn(s)
		}
	}
}

func (db *DB) eachIndex(fn func(*vectors.Index)) {
	db.eachShard(func(s *shard.Shard) {
		for _, x := range s.Indexes() {
			fn(x)
		}
	})
}

// memoryBytes returns how many bytes the shards use on the Go heap and outside of it.
func (db *DB) memoryBytes() (heap, outside int64) {
	count := func(s *shard.Shard) {
		m := s.Memory()
		heap += m.Heap()
		outside += m.Graphs
	}
	db.eachShard(count)
	db.eachRetired(count)
	return heap + db.resources.Sampled.Load(), outside
}

// release frees the memory and the derived files of a dropped collection, whose rows are already
// deleted.
func (db *DB) release(c *catalog.Collection) {
	db.background.Add(1)
	go func() {
		defer db.background.Done()
		db.limiters.Drop(c.ID)
		for _, s := range c.Shards {
			s.Release()
		}
	}()
}

// holdRecall measures the recall of searches until the DB closes.
func (db *DB) holdRecall() {
	defer db.background.Done()
	db.recall.Run()
}

// vectorsToMeasure returns the shard and the vector name whose recall should be measured next. If
// several are due, it returns the first in the order of recall.Subject.Before.
func (db *DB) vectorsToMeasure(now time.Time) (found recall.Subject, ok bool) {
	for _, col := range db.catalog.InUse() {
		for _, s := range col.Shards {
			due, is := s.MostUrgent(col.Name, &col.Schema, now)
			if is && (!ok || due.Before(&found)) {
				found, ok = due, true
				found.Shards = len(col.Shards)
			}
		}
	}
	if db.shardNumber != nil {
		found.Shards = db.shardNumber()
	}
	return found, ok
}
