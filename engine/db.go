package engine

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/documents"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/recall"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/engine/internal/vectorindex"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/yield"
	"github.com/vectord/vectord/storage"
)

// Log puts commands in one order and makes every replica apply them.
type Log interface {
	// Propose returns once the command is applied and durable. After an error the outcome is
	// unknown, unless api.EffectOf says otherwise.
	Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error)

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
	// TaskBytes returns the memory of the tasks that share the DB's log. It must not wait. nil: there
	// are none.
	TaskBytes func() int64
	// IndexWorkers is the number of goroutines that build graphs. 0: one per core.
	IndexWorkers int
	// Flags chooses settings for searches that name a feature flag, and switches optimizations.
	// nil: there are no flags.
	Flags query.Flags
	// Embedders are the models that turn texts into dense vectors.
	Embedders []Embedder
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
	// ShardNumber returns the number of shards of the distributed collection that this DB has a
	// shard of. Measurements of recall depend on it. nil: the DB has whole collections.
	ShardNumber func() int
	// Migrate is called when the log activates a later version of commands. It adds the changes that
	// the data need to the Applier's commit. nil: they need none.
	Migrate func(a *Applier, from, to uint32) error
}

// Embedder is a model that turns texts into dense vectors.
type Embedder = schema.Embedder

// maintenanceInterval is the time between two runs of the periodic work (see DB.maintain).
const maintenanceInterval = time.Second

// DB holds the collections of one log on one node. It proposes commands, applies them, and reads
// its own shards. Any goroutine may call its methods, but only the log calls Begin.
//
// Clients reach the main DB of a node through a Coordinator. The DB of a distributed shard gets its
// requests from the Coordinators of all nodes, as a ShardClient.
type DB struct {
	store     *storage.Store
	log       *proposer
	logger    *slog.Logger
	catalog   *catalog.Catalog
	shapes    *schema.Shapes
	models    schema.Models
	hot       *vectorindex.HotSet
	budget    *budget
	resources *shard.Resources // shared by all shards
	process   *Process
	metrics   *metrics // of the process

	replicated  bool         // see Options.Replicated
	untrusted   bool         // see Options.Untrusted
	now         func() int64 // milliseconds since the Unix epoch; tests replace it
	shardNumber func() int   // see Options.ShardNumber
	taskBytes   func() int64 // see Options.TaskBytes

	// The replicated state besides the catalog and the shards. Only Apply uses the three maps.
	version    versionGate
	logID      uint32                     // see BeginLog; written before the log starts
	applied    map[uint32]storage.Applied // the last applied entry of each group
	sources    map[uint64]source          // the last outbox message from each log
	copied     map[uint32]logentry.Copied // what this shard has got from the shards that it replaces
	pending    pendingWrites
	placements broadcast // sent when distributed collections or teams were created, changed or dropped

	reader   *query.Reader // of the local shards
	memories *memories.Memories
	recall   *recall.Measurer
	checker  *modelChecker
	archives *snapshotGate // see Archive
	handover handover
	pressure vectorindex.Pressure // in the last round of maintain

	// These services run only while the node leads, see Lead.
	leader     service.Leader
	fields     *fieldBuilder
	expirer    *expirer
	driver     *pendingDriver
	janitor    *stagingJanitor
	backfiller *backfiller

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
	db := newDB(store, o)
	db.process.join(db)
	db.budget.Refresh(time.Now())
	if err := db.load(); err != nil {
		db.cancel()
		db.background.Wait()
		db.process.leave(db)
		return nil, err
	}
	db.budget.Refresh(time.Now())
	return db, nil
}

// newDB returns a DB without collections. The options have their defaults already.
func newDB(store *storage.Store, o Options) *DB {
	m := o.Process.metrics
	db := &DB{
		store: store, logger: o.Logger, process: o.Process, metrics: m, models: o.Embedders,
		catalog: catalog.New(), shapes: schema.NewShapes(), hot: vectorindex.NewHotSet(0),
		replicated: o.Replicated, untrusted: o.Untrusted, shardNumber: o.ShardNumber, taskBytes: o.TaskBytes,
		now:      func() int64 { return o.Now().UnixMilli() },
		version:  versionGate{newest: o.Process.NewestVersion, migrate: o.Migrate},
		applied:  map[uint32]storage.Applied{},
		sources:  map[uint64]source{},
		copied:   map[uint32]logentry.Copied{},
		archives: newSnapshotGate(),
	}
	db.catalog.OfShard = o.ShardNumber != nil
	db.stop, db.cancel = context.WithCancel(context.Background())
	now := func() int64 { return db.now() }
	if o.ExpiredBy == nil {
		o.ExpiredBy = now
	}

	db.budget = newBudget(budgetOptions{Limit: db.process.memoryLimit, Memory: db.process.memoryBytes, Hot: db.hot,
		SetHeapLimit: o.SetHeapLimit, Malloc: db.process.mallocBytes, Disk: store.DiskAvailable,
		Tasks: db.process.taskBytes, RefusedForMemory: m.refusedForMemory, RefusedForDisk: m.refusedForDisk})
	db.resources = &shard.Resources{Store: store, Metrics: m.shards, Columns: db.process.columns, Indexing: &vectorindex.Resources{
		Store: store, HotSet: db.hot, Budget: db.budget, BufferBytesMax: db.budget.BufferBytesMax(),
		Workers: make(vectorindex.Workers, o.IndexWorkers), Log: o.Logger, Metrics: db.process.indexes, Stop: db.stop,
		Loaded: make(chan struct{}, 1)}}
	db.log = &proposer{version: &db.version, budget: db.budget}
	db.fields = &fieldBuilder{catalog: db.catalog, log: db.log, logger: o.Logger, closing: db.stop.Done()}

	db.reader = &query.Reader{Store: store, Catalog: db.catalog, Gate: o.Gate, Models: db.models, Metrics: m.shards,
		Now: now, AwaitField: db.fields.await, Flags: o.Flags, Searching: new(atomic.Int64),
		Findings:      query.NewFindings(),
		RecordsModels: o.ShardNumber == nil && !o.Untrusted, // a shard gets fingerprints from the main DB
		Background:    func(task func(context.Context)) { db.inBackground(func() { task(db.stop) }) }}
	db.memories = memories.New(db.reader, m.memories, db.pending.of)
	db.recall = &recall.Measurer{Next: db.vectorsToMeasure, Searching: db.reader.Searching, Stop: db.stop,
		Wake: db.resources.Indexing.Loaded, Log: o.Logger, Measurements: m.recallMeasurements, Seconds: m.recallSeconds}

	db.checker = &modelChecker{catalog: db.catalog, models: db.models, reader: db.reader, logger: o.Logger}
	db.expirer = &expirer{catalog: db.catalog, log: db.log, logger: o.Logger, expiredBy: o.ExpiredBy, removed: m.expired}
	db.driver = &pendingDriver{writes: &db.pending, reader: db.reader, log: db.log, budget: db.budget,
		logger: o.Logger, turn: make(chan struct{}, 1)}
	db.backfiller = &backfiller{catalog: db.catalog, store: store, models: db.models, log: db.log, logger: o.Logger,
		reader: db.reader, admit: db.admitWrite, now: now}
	db.janitor = &stagingJanitor{catalog: db.catalog, log: db.log, logger: o.Logger}
	return db
}

// LastApplied returns the index and the time of the last applied entry. The log continues after
// this entry.
func (db *DB) LastApplied() (index uint64, timeMillis int64, err error) {
	last, err := db.store.LastApplied()
	return last.Index, last.Time, err
}

// Lead starts or stops the services that only the leader runs. They propose the commands that build
// payload indexes, remove expired points, continue pending writes, drop abandoned recoveries,
// embed passages and change models. An unreplicated DB always leads.
//
// Lead does not wait for the services to end. A last command of theirs does no harm, as it may
// always reach the log after another node has taken over.
func (db *DB) Lead(leading bool) {
	if leading {
		db.leader.Begin(db.stop)
	} else {
		db.leader.End()
	}
}

// Start starts serving and background work. The given log must apply its entries to this DB.
func (db *DB) Start(log Log) {
	db.log.Log = log
	if len(db.models) > 0 && db.shardNumber == nil { // the main DB also has the collections of shards
		db.keepRunning(db.checker.start(db.stop))
	}
	db.started.Store(true)
	db.keepRunning(db.maintain)
	db.keepRunning(db.recall.Run)
	db.keepRunning(db.indexTexts)
	db.background.Go(func() {
		db.leader.Run(db.stop, db.logger, db.fields.Run, db.expirer.Run, db.driver.Run, db.janitor.Run,
			db.backfiller.ChangeModels, db.backfiller.EmbedWaiting)
	})
	db.Lead(!db.followsLeader())
	db.eachIndex((*vectorindex.Index).Kick)
}

// inBackground starts work that Close waits for.
func (db *DB) inBackground(work func()) { db.background.Go(func() { service.Do(db.logger, work) }) }

// keepRunning starts a loop that ends with db.stop, and begins again after a panic.
func (db *DB) keepRunning(loop func()) {
	db.background.Go(func() { service.Keep(db.stop, db.logger, func(context.Context) { loop() }) })
}

func (db *DB) ready() error {
	if !db.started.Load() || db.stop.Err() != nil {
		return api.Errorf(api.KindClosed, "the server is starting or stopping")
	}
	return nil
}

func (db *DB) followsLeader() bool { return db.replicated && !db.untrusted }

// isLedger implements mainDB.
func (db *DB) isLedger() bool { return db.untrusted }

// commandBytes implements mainDB.
func (db *DB) commandBytes() int { return db.process.CommandBytes }

func (db *DB) placementsChanged() <-chan struct{} { return db.placements.next() }

// Close ends background work and saves the graphs and word indexes that have changed. The
// caller closes the log first, then the Coordinator, the DB and the store.
func (db *DB) Close() error {
	db.cancel()
	db.background.Wait()
	db.archives.close()
	db.handover.eachRetired((*shard.Shard).Close)
	db.process.leave(db)
	var errs []error
	db.eachIndex(func(x *vectorindex.Index) {
		errs = append(errs, x.Save())
		x.Close()
	})
	db.eachShard(func(s *shard.Shard) {
		if err := s.SaveTexts(); err != nil { // nothing is lost
			db.logger.Warn("the word index could not be saved, so the next start takes longer", "error", err)
		}
	})
	return errors.Join(errs...)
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

func (db *DB) eachIndex(fn func(*vectorindex.Index)) {
	db.eachShard(func(s *shard.Shard) {
		for _, x := range s.Indexes() {
			fn(x)
		}
	})
}

// release frees the memory and the derived files of a dropped collection, whose rows are already
// deleted.
func (db *DB) release(c *catalog.Collection) {
	db.inBackground(func() {
		if c.Whole() == c { // not just a shard key
			db.catalog.Rates.Drop(c.ID)
		}
		for _, s := range c.Shards {
			s.Release()
		}
	})
}

// vectorsToMeasure returns the shard and the vector name whose recall should be measured next. If
// several are due, it returns the first in the order of recall.Subject.Before.
func (db *DB) vectorsToMeasure(now time.Time) (found recall.Subject, ok bool) {
	for _, col := range db.catalog.Awake() {
		for i, s := range col.Shards {
			due, is := s.MostUrgent(col.Name, &col.Schema, now)
			if is && (!ok || due.Before(&found)) {
				found, ok = due, true
				found.Shards = col.Siblings(i)
			}
		}
	}
	if db.shardNumber != nil {
		found.Shards = db.shardNumber()
	}
	return found, ok
}

// indexTexts keeps the word indexes current and saved until the DB closes. A search would otherwise
// have to index all memories of its scope that were written or loaded since the last one.
func (db *DB) indexTexts() {
	var pace yield.Pace
	next := func() error {
		pace.Next()
		if db.budget.IndexingPaused() {
			return context.Canceled
		}
		return db.stop.Err()
	}

	for {
		for _, col := range db.catalog.Awake() {
			err := service.Try(db.logger, func() error { return indexTextsOf(col, next) })
			if err != nil && !errors.Is(err, context.Canceled) {
				db.logger.Warn("indexing or saving the words of texts failed and will be tried again", "collection", col.Name, "error", err)
			}
		}
		if service.Sleep(db.stop, service.Aligned(maintenanceInterval)) != nil {
			return
		}
	}
}

// indexTextsOf does the work of indexTexts for one collection.
func indexTextsOf(col *catalog.Collection, next func() error) error {
	var errs []error
	for _, s := range col.Shards {
		if !needsWords(col, s) {
			continue
		}
		err := s.IndexTexts(next)
		if err == nil {
			err = s.SaveTextsIfDue(time.Now(), next)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// needsWords reports whether the word index of a shard is kept current in the background.
func needsWords(col *catalog.Collection, s *shard.Shard) bool {
	// The first memory or document of a collection has usually created one of these indexes.
	hasTexts := col.Fields.ByName(supersededByKey) != nil || col.Fields.ByName(documents.HashKey) != nil
	return hasTexts || s.UsesTexts()
}

// AdmitDisk returns an error of KindNoSpace if the disk is too full for new data.
func (db *DB) AdmitDisk() error { return db.budget.AdmitDisk() }

// AdmitTasks returns an error of KindNoMemory if the memory limit leaves no room for more tasks.
func (db *DB) AdmitTasks() error { return db.budget.AdmitTasks() }

// FullOfTasks reports whether AdmitTasks would return an error, without counting a refusal.
func (db *DB) FullOfTasks() bool { return db.budget.FullOfTasks() }
