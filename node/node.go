// Package node assembles a vectord node: its replica of the data, what it needs as a member of a
// cluster, and its pools of agents. The server, the root package, benchmarks and tests all build
// their nodes here.
//
// The package is not a stable API. To run a database inside a program, use the root package.
package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/flags"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/logversion"
	"github.com/vectord/vectord/internal/quota"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/internal/simd"
	"github.com/vectord/vectord/memory"
	"github.com/vectord/vectord/models/embedding"
	"github.com/vectord/vectord/node/internal/cluster"
	"github.com/vectord/vectord/node/internal/replica"
	"github.com/vectord/vectord/node/internal/testkit"
	"github.com/vectord/vectord/replication/pbft/ledger"
	"github.com/vectord/vectord/scheduler"
	"github.com/vectord/vectord/scheduler/cron"
	"github.com/vectord/vectord/scheduler/pool"
	"github.com/vectord/vectord/scheduler/webhook"
	"github.com/vectord/vectord/storage"
)

// Config says where a node keeps its data and what it may use. Only DataDir is required.
type Config struct {
	DataDir     string
	FS          storage.FS // nil: the operating system's
	MemoryLimit int64      // bytes; 0: none
	// SetHeapLimit is called with the part of MemoryLimit that the Go heap may use, whenever that
	// part changes. A program that runs nothing but a node passes debug.SetMemoryLimit. nil: no
	// call.
	SetHeapLimit func(bytes int64)
	Logger       *slog.Logger         // nil: slog.Default()
	Metrics      *prometheus.Registry // nil: none
	Tracer       trace.Tracer         // continues the traces of calls from other nodes; nil: none
	// SnapshotDir is the folder for snapshots of collections. Empty means the folder snapshots in
	// DataDir. If FS is set and SnapshotDir is empty, there are no snapshots, because they are
	// files of the operating system.
	SnapshotDir string
	// SnapshotURLs are the URLs from which the node may download snapshots if a request asks for
	// it. Each also allows all URLs below it.
	SnapshotURLs []string
	// WebhookURLs are the URLs to which webhooks may send messages. Each also allows all URLs below
	// it. If there are none, queues cannot have webhooks.
	WebhookURLs []string
	// Embedder is a model that turns texts into vectors, in addition to the built-in models; zero:
	// there are only the built-in models.
	Embedder embedding.Prefixed
	// OldEmbedder is a further model, for collections that have yet to change to another one; zero:
	// there is none.
	OldEmbedder embedding.Prefixed
	// Finder finds facts in conversations; nil: they are only stored.
	Finder memory.Finder
	// Pools are pools of agents that the node starts itself. Requests may also start the programs
	// whose absolute paths are in AllowExec. If both are empty, the node starts no programs.
	Pools     []pool.Definition
	AllowExec []string
	// Cluster makes the node a member of a cluster; nil: the node is on its own. With Cluster, FS
	// must be nil.
	Cluster *Cluster
	// Ledger makes the node a member of a ledger, whose members do not trust each other; nil: the
	// node is in no ledger. With Ledger, FS, Cluster and Finder must be nil, and the node starts no
	// pools.
	Ledger *Ledger
	// SkipCheckpoint lets the node migrate its data without keeping a checkpoint for Rollback.
	SkipCheckpoint bool
	// ManualClock gives the node a clock for tests, which only Node.ManualClock moves. It excludes
	// Cluster, Ledger, and data that a real clock has written.
	ManualClock bool
	// Fatal is called with the first error after which the node cannot continue safely. nil: the
	// node logs the error and exits with status 1.
	Fatal func(error)

	recover       bool             // set by Recover
	machineClock  func() time.Time // for tests; nil: time.Now
	commandBytes  int              // for tests, see engine.Process.CommandBytes; 0: the usual limit
	newestVersion uint32           // for tests, see engine.Process.NewestVersion; 0: newestVersion
}

// newestVersion is the newest version of commands that nodes know, see also version_next.go.
var newestVersion uint32 = logversion.Newest

// Node is a running node.
type Node struct {
	dir      string           // data directory; empty: not in files of the operating system
	replica  *replica.Replica // of everything but distributed shards and teams
	pools    *pool.Supervisor // nil: the node may not start programs
	process  *engine.Process
	gate     *admission.Gate
	models   []*embedding.Identified
	quotas   quota.Tenants
	flags    *flags.Manager
	memories *memory.Manager
	purger   *Purger // nil for a member of a ledger
	// checkpointer keeps the data from before an upgrade.
	checkpointer *checkpointer
	machineClock func() time.Time
	manualClock  *testkit.Clock // nil: the clock is real
	// endChecks stops the goroutines of startChecks; nil: they have not started.
	endChecks func()
	// cluster holds the parts that only members of a cluster have; nil: the node is on its own.
	cluster *cluster.Member
}

// Open opens the data directory, or creates it, and returns when the node can serve.
func Open(c Config) (*Node, error) {
	if err := checkAge(c.FS, c.DataDir); err != nil {
		return nil, err
	}
	if err := checkManualClock(&c); err != nil {
		return nil, err
	}

	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if err := simd.Err(); err != nil {
		c.Logger.Warn("the requested distance kernel is not available", "error", err, "kernel", simd.Chosen)
	}
	for _, err := range simd.Faults() {
		c.Logger.Warn("a kernel computes wrong results on this machine, so slower ones are in use",
			"error", err, "kernel", simd.Chosen)
	}
	if c.SnapshotDir == "" && c.FS == nil {
		c.SnapshotDir = filepath.Join(c.DataDir, snapshotDir)
	}

	n := &Node{checkpointer: newCheckpointer(c.FS, c.DataDir, c.Logger), machineClock: time.Now}
	if c.machineClock != nil {
		n.machineClock = c.machineClock
	}
	c.newestVersion = cmp.Or(c.newestVersion, newestVersion)
	if !c.SkipCheckpoint {
		if err := n.checkpointer.keep(c.newestVersion, n.machineClock()); err != nil {
			return nil, err
		}
	}
	if err := n.open(&c); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// open opens the parts one after another. If it fails, the caller must call Close, which closes the
// parts that are open.
func (n *Node) open(c *Config) (err error) {
	var metrics prometheus.Registerer // stays a nil interface without a registry
	if c.Metrics != nil {
		metrics = c.Metrics
	}
	n.gate = admission.New(runtime.GOMAXPROCS(0), metrics)
	n.models, err = embedders(c.Embedder, c.OldEmbedder, n.gate, c.Logger, metrics)
	if err != nil {
		return err
	}
	n.process = engine.NewProcess(c.MemoryLimit, metrics)
	n.process.CommandBytes = cmp.Or(c.commandBytes, n.process.CommandBytes)
	n.process.NewestVersion = c.newestVersion
	set := flags.NewSet(c.Logger, c.Metrics)
	models := forEngine(n.models)
	db := engine.Options{Process: n.process, Gate: n.gate, Embedders: models, Flags: set}
	tasks := replica.TaskOptions{Options: scheduler.Options{Embedder: routingModels(models), Flags: tagFlags{set}, Logger: c.Logger,
		MemoryLimit: c.MemoryLimit, Quotas: &n.quotas}}
	tasks.CreateFor = func(ctx context.Context, collection string, memories []api.Memory, failure error) error {
		return n.memories.CreateFor(ctx, collection, memories, failure) // no request comes before it is set
	}
	if len(c.WebhookURLs) > 0 {
		urls, err := parseAllowed("webhook", c.WebhookURLs)
		if err != nil {
			return err
		}
		tasks.AllowedURLs = urls.allow
	}
	member, err := openLedger(c)
	if err != nil {
		return err
	}
	if n.cluster, err = n.openCluster(c, db, tasks, metrics); err != nil {
		return err
	}
	if err := n.openReplica(c, db, tasks, set, member, metrics); err != nil {
		return err
	}
	if err := n.openMemories(c); err != nil {
		return err
	}
	if metrics != nil {
		metrics.MustRegister(storageCollector{n.replica.Store})
	}
	if c.FS == nil {
		n.dir = c.DataDir
	}
	if err := n.checkpointer.removeLeftovers(); err != nil {
		return fmt.Errorf("open data directory %q: %w", c.DataDir, err)
	}
	n.checkpointer.noteExpiry()
	n.noteVersion()
	if n.cluster != nil {
		n.cluster.ServePurgeProgress(n.purger.encodedProgress)
		if err := n.cluster.ServeSnapshots(n.Engine().OwnSnapshots()); err != nil {
			return err
		}
		if err := n.cluster.Start(n.replica, n.flags, metrics); err != nil {
			return err
		}
	}
	n.startChecks(c.Logger)
	if n.replica.Scheduler == nil {
		return nil
	}
	return n.startPools(c, metrics)
}

// openReplica opens the node's main replica. db and tasks hold the options that all
// replicas share. If member is not nil, the replica is a member of a ledger and has no tasks.
func (n *Node) openReplica(c *Config, db engine.Options, tasks replica.TaskOptions, set *flags.Set,
	member *ledger.Options, metrics prometheus.Registerer) (err error) {
	db.SetHeapLimit = c.SetHeapLimit
	coordinator := &engine.CoordinatorOptions{SnapshotDir: c.SnapshotDir, Backups: backups{}, Quotas: &n.quotas,
		MemoryKeywords: memory.IndexedPaths()}
	if len(c.SnapshotURLs) > 0 {
		f, err := newFetcher(c.SnapshotURLs)
		if err != nil {
			return err
		}
		coordinator.FetchSnapshot = f.fetch
	}
	o := replica.Options{Dir: c.DataDir, FS: c.FS, Logger: c.Logger, Fatal: c.Fatal, Engine: db, Ledger: member,
		Coordinator: coordinator, Clock: clock.Alone(c.machineClock), LogMetrics: metrics}
	if member != nil {
		o.Engine.Now = c.machineClock
		n.flags = flags.NewOwnManager(set, openFlagFile(filepath.Join(c.DataDir, ledgerDir, flagsFile), set, c.Logger))
		n.replica, err = replica.Open(o)
		return err
	}
	tasks.Metrics = replica.WithLabel(metrics, scheduler.TeamLabel, "")
	n.purger = newPurger(n, c.Logger)
	tasks.Follow = func(key string, version uint64, value []byte) {
		set.Follow(key, version, value)
		n.quotas.Follow(key, value)
		n.purger.follow(key)
	}
	o.Tasks = &tasks
	if n.cluster != nil {
		coordinator.Shards, o.Group, o.Clock = n.cluster.Shards(), n.cluster.Membership(), n.cluster.Clock()
		coordinator.OtherSnapshots = n.cluster.Snapshots()
		o.LogMetrics = replica.WithLabel(metrics, cluster.ShardLabel, "")
	}
	if c.ManualClock {
		o.Clock = clock.Manual()
	}
	if n.replica, err = replica.Open(o); err != nil {
		return err
	}
	if c.ManualClock {
		n.manualClock = testkit.New(n.replica)
	}
	n.flags = flags.NewManager(set, n.replica.Scheduler)
	return nil
}

func (n *Node) openMemories(c *Config) error {
	o := memory.Options{Finder: c.Finder, Now: n.Now, Logger: c.Logger}
	if n.manualClock != nil {
		o.Now = n.manualClock.Now
	}
	if n.replica.Scheduler != nil {
		o.Scheduler = n.replica.Scheduler
	} else if c.Finder != nil {
		return errors.New("a member of a ledger has no tasks, so it cannot use a language model")
	}
	n.memories = memory.New(n.Engine(), o)
	return nil
}

// Memories returns the memories of the engine, together with their conversations.
func (n *Node) Memories() *memory.Manager { return n.memories }

// startChecks starts the goroutines that advance rollouts and find facts. They work only while this
// node leads. It also starts the purger.
func (n *Node) startChecks(logger *slog.Logger) {
	o := flags.RunOptions{Leading: func() bool { return true }}
	if n.cluster != nil {
		o.Leading, o.ToLeader = n.cluster.Group().Leading, n.cluster.SendFlagMetrics
	}
	checks := service.NewGroup(context.Background(), logger)
	checks.Go(func(ctx context.Context) { n.flags.Run(ctx, o) })
	if tasks := n.replica.Scheduler; tasks != nil {
		checks.Go(n.purger.work, n.expireCheckpoint,
			func(ctx context.Context) { tasks.WhileLeading(ctx, n.memories.Learn) },
			func(ctx context.Context) { n.purger.watch(ctx, o.Leading) })
	}
	n.endChecks = checks.Stop
}

// Engine returns the engine, which keeps and searches points.
func (n *Node) Engine() *engine.Coordinator { return n.replica.Coordinator }

// Gate returns the gate that limits how many requests compute at the same time.
func (n *Node) Gate() *admission.Gate { return n.gate }

// Scheduler returns the keeper of tasks, queues, agents and states. It is nil for a member of a
// ledger, like the results of Schedules and Webhooks.
func (n *Node) Scheduler() *scheduler.Scheduler { return n.replica.Scheduler }

// Flags returns the feature flags. A member of a ledger has only its server's own ones.
func (n *Node) Flags() *flags.Manager { return n.flags }

// Schedules returns the schedules, which submit tasks again and again.
func (n *Node) Schedules() *cron.Manager { return n.replica.Schedules }

// Webhooks returns the webhooks of queues.
func (n *Node) Webhooks() *webhook.Manager { return n.replica.Webhooks }

// Close finishes accepted writes, saves what makes the next start fast, and releases the data
// directory. Requests that still run may fail with an error of KindClosed.
func (n *Node) Close() error {
	n.stopPools()
	if n.endChecks != nil {
		n.endChecks()
	}
	var errs []error
	if n.replica != nil && n.replica.Scheduler != nil {
		n.replica.Scheduler.Interrupt() // requests of other nodes may wait for tasks
	}
	if n.cluster != nil {
		errs = append(errs, n.cluster.Close(n.replica))
	}
	if n.replica != nil {
		errs = append(errs, n.replica.Close())
	}
	return errors.Join(errs...)
}

// Reopen returns a channel that is closed when the node must be closed and opened again, for
// example because a Raft snapshot from another node is ahead of the node's data. The channel is nil
// unless the node is a member of a cluster.
func (n *Node) Reopen() <-chan struct{} { return n.replica.Reopen() }
