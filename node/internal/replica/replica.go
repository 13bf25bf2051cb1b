// Package replica opens and closes replicas. A replica is one copy of a database, together with its
// log.
//
// A replica has a store, an engine.DB for collections and perhaps a scheduler for tasks. Only
// commands of the log change these parts. A server on its own has one replica. A node of a cluster
// has one for the data that all nodes keep, and one for each distributed shard and each team that
// the node keeps. Replicas of the same data on different nodes share a log, which is a
// raftgroup.Group.
package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/node/internal/migration"
	"github.com/vectord/vectord/replication"
	"github.com/vectord/vectord/replication/pbft/ledger"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
	"github.com/vectord/vectord/scheduler"
	"github.com/vectord/vectord/scheduler/cron"
	"github.com/vectord/vectord/scheduler/webhook"
	"github.com/vectord/vectord/storage"
)

// Options configure a Replica. Dir, Logger and Engine.Process are required.
type Options struct {
	Dir string
	FS  storage.FS // nil: the operating system's
	// StorageShare limits the memory of the store to 1/StorageShare of the memory that the store of
	// the node's main replica gets. 0: as much as that store.
	StorageShare int64
	Logger       *slog.Logger
	Fatal        func(error) // as in raftgroup.Options
	Clock        *clock.Node // nil: the machine's clock
	// Engine configures the DB. The function Open sets its fields Logger, Replicated, Untrusted,
	// TaskBytes and Migrate. Outside a ledger, it also sets Now and ExpiredBy.
	Engine engine.Options
	// Coordinator is set for the node's main replica, and nil for those of shards and teams.
	Coordinator *engine.CoordinatorOptions
	Tasks       *TaskOptions // nil: the replica keeps no tasks
	// Group makes the replica a member of a replication group; nil: no other node has the log.
	Group *Group
	// Ledger makes the replica a member of a ledger, whose members may lie; nil: the replica is in
	// no ledger. The function Open sets Logger, Fatal and Registerer in the ledger's options. With
	// Ledger, Group and Tasks must be nil.
	Ledger *ledger.Options
	// LogMetrics receives the metrics of the log until the replica is closed; nil: none.
	LogMetrics prometheus.Registerer
}

// Group says how a replica takes part in a replication group. All fields are required.
type Group struct {
	Number    uint32 // of the group; identifies the group's connections in the transport
	Transport *transport.Transport
	// The fields ID, Logs, Peers and SnapshotDir of Options are required. The function Open sets
	// Address, Transport, Batching, QueueBytes, Now, Elected, Lead, Reopen, Registerer, Logger and
	// Fatal.
	Options raftgroup.Options
	// The function Open calls Begin after it has opened the store and the DB, and before it opens
	// the group. Begin may start a new group, for example with raftgroup.Bootstrap.
	Begin func(*Replica, raftgroup.Options) error
}

// Replica is an open replica.
type Replica struct {
	Store       *storage.Store
	DB          *engine.DB
	Coordinator *engine.Coordinator  // nil, except in the node's main replica
	Scheduler   *scheduler.Scheduler // nil: the replica keeps no tasks, and the next two are nil too
	Schedules   *cron.Manager
	Webhooks    *webhook.Manager
	Log         replication.Log
	Clock       *clock.Log // of Log, unless that is a ledger
	// Group is the same as Log if the replica is a member of a group, otherwise nil. Ledger is
	// behind Log if the replica is a member of a ledger, otherwise nil.
	Group  *raftgroup.Group
	Ledger *ledger.Log

	untrusted  bool      // other members of the log may lie
	stream     io.Closer // the group's connections to other nodes
	endMetrics []func()
	started    chan struct{} // closed after the calls of DB.Start and Tasks.Start
	reopen     chan struct{} // see Reopen

	logger *slog.Logger
	node   *clock.Node
	leader service.Leader  // runs the services of WhileLeading
	stop   context.Context // ends work and Purge
	cancel context.CancelFunc
	work   sync.WaitGroup // counts keepTime, reclaim, schedules and webhooks
	purged atomic.Int64   // see Purged
}

// Open opens a replica, or creates it.
func Open(o Options) (*Replica, error) {
	r := &Replica{started: make(chan struct{}), untrusted: o.Ledger != nil, logger: o.Logger}
	r.stop, r.cancel = context.WithCancel(context.Background())
	if err := r.open(&o); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// open opens the parts one after another. If it fails, the method Close closes the parts that are
// open.
func (r *Replica) open(o *Options) (err error) {
	if o.Group != nil {
		r.reopen = make(chan struct{})
		o.Group.Options.Reopen = sync.OnceFunc(func() { close(r.reopen) })
		o.Group.Options.Logger, o.Group.Options.Fatal = o.Logger, o.Fatal
	}
	if r.Store, err = openStore(o); err != nil {
		return err
	}
	if err := r.openClock(o); err != nil {
		return err
	}
	if o.Tasks != nil {
		if err := r.openTasks(o); err != nil {
			return err
		}
	}
	o.Engine.Logger, o.Engine.Untrusted = o.Logger, o.Ledger != nil
	o.Engine.Replicated = o.Group != nil || o.Ledger != nil
	if o.Ledger == nil {
		o.Engine.Now, o.Engine.ExpiredBy = r.node.Now, r.Clock.ExpiredBy
	}
	o.Engine.Migrate = func(a *engine.Applier, from, to uint32) error {
		return migration.Run(migration.Target{Applier: a, Scheduler: r.Scheduler}, from, to)
	}
	if r.DB, err = engine.Open(r.Store, o.Engine); err != nil {
		return fmt.Errorf("open data directory %q: %w", o.Dir, err)
	}
	if o.Coordinator != nil {
		coordinator := *o.Coordinator
		if r.Scheduler != nil {
			coordinator.AwaitDelivered = r.Scheduler.AwaitDelivered
		}
		if r.Coordinator, err = engine.NewCoordinator(r.DB, coordinator); err != nil {
			return fmt.Errorf("open data directory %q: %w", o.Dir, err)
		}
	}
	metrics := prometheus.NewRegistry()
	switch {
	case o.Ledger != nil:
		err = r.openLedger(o, metrics)
	case o.Group != nil:
		err = r.openGroup(o, metrics)
	default:
		err = r.openLog(o, metrics)
	}
	if err != nil {
		return err
	}
	r.DB.Start(r.Log)
	if r.node.IsManual() { // the first entry marks the data
		if err := r.SkipTo(r.stop, r.Clock.Now()); err != nil {
			return fmt.Errorf("start the manual clock: %w", err)
		}
	}
	if o.Ledger == nil {
		r.measureTime(metrics)
		r.work.Go(func() { r.WhileLeading(r.stop, r.keepTime) })
		if o.Group == nil {
			r.beginTime()
			r.leader.Begin(r.stop)
		}
	}
	if r.Scheduler != nil {
		r.startTasks()
	}
	r.work.Go(func() { service.Keep(r.stop, r.logger, func(context.Context) { r.reclaim() }) })
	close(r.started) // even if the next call fails: Close waits for calls of the method lead, which wait for this channel
	return r.export(metrics, o.LogMetrics)
}

// openLog opens a log that no other node has.
func (r *Replica) openLog(o *Options, metrics prometheus.Registerer) error {
	if err := r.DB.RaiseVersionAlone(o.Engine.Process.NewestVersion); err != nil {
		return err
	}
	if err := r.DB.AbortSpreadingAlone(); err != nil {
		return err
	}
	index, millis, err := r.LastApplied()
	if err != nil {
		return err
	}
	r.takeTime()
	r.Log = replication.NewStandalone(r, index, millis,
		replication.StandaloneOptions{Batching: o.batching(), QueueBytes: r.queueBytes(), Now: r.Clock.Stamp, Fatal: o.Fatal, Registerer: metrics})
	return nil
}

// batching returns a function that reports whether writes may share a batch of the log. A flag of
// the server decides, for each batch anew. The function is nil if there are no flags.
func (o *Options) batching() func() bool {
	flags := o.Engine.Flags
	if flags == nil {
		return nil
	}
	return func() bool {
		on, _ := flags.Enabled(api.FlagBatching, "", rand.Uint64())
		return on
	}
}

func (r *Replica) openLedger(o *Options, metrics prometheus.Registerer) error {
	if err := r.DB.RaiseVersionAlone(uint32(o.Ledger.Version)); err != nil {
		return err
	}
	index, _, err := r.LastApplied()
	if err != nil {
		return err
	}
	l := *o.Ledger
	l.Logger, l.Fatal, l.Registerer = o.Logger, o.Fatal, metrics
	if flags := o.Engine.Flags; flags != nil {
		l.FastPath = func(seq uint64) bool {
			on, _ := flags.Enabled(api.FlagFastConsensus, "", seq)
			return on
		}
	}
	opened, err := ledger.Open(r, index, l)
	if err != nil {
		return fmt.Errorf("open the ledger: %w", err)
	}
	r.Ledger, r.Log = opened, notingLog{opened}
	return nil
}

// notingLog tells each request which entries it has written, so that the client can get their
// proofs.
type notingLog struct{ replication.Log }

// Propose implements replication.Log.
func (l notingLog) Propose(ctx context.Context, group uint32, command []byte) (logentry.Result, error) {
	result, err := l.Log.Propose(ctx, group, command)
	if err == nil {
		reqctx.NoteEntries(ctx, result.Index)
	}
	return result, err
}

func (r *Replica) openGroup(o *Options, metrics prometheus.Registerer) error {
	g := o.Group.Options
	g.Address, g.QueueBytes, g.Batching = o.Group.Transport.Addr().String(), r.queueBytes(), o.batching()
	g.Now, g.Elected, g.Lead, g.Registerer = r.Clock.Stamp, r.takeTime, r.lead, metrics
	if err := o.Group.Begin(r, g); err != nil {
		return err
	}
	stream, err := o.Group.Transport.Group(o.Group.Number)
	if err != nil {
		return err
	}
	t := transport.NewRaftTransport(stream, raftgroup.RaftLogger(o.Logger))
	r.stream, g.Transport = t, t
	opened, err := raftgroup.Open(r, g)
	if err != nil {
		return err
	}
	r.Group, r.Log = opened, opened
	return nil
}

// queueBytes returns how many bytes of commands the log may queue; 0 means the default.
func (r *Replica) queueBytes() int {
	if r.Scheduler != nil {
		return scheduler.LogQueueBytes
	}
	return 0
}

// lead tells the DB and the scheduler whether this node leads. Only the leader's DB and scheduler
// make decisions for all replicas.
func (r *Replica) lead(leading bool) {
	<-r.started // this node may become the leader before Open has returned
	if leading {
		r.beginTime()
	} else {
		r.leader.End()
		r.Clock.Lead(false)
	}
	r.DB.Lead(leading)
	if r.Scheduler != nil {
		r.Scheduler.Lead(leading)
	}
	if leading {
		r.leader.Begin(r.stop)
	}
}

// WhileLeading runs services in each term in which this node leads the replica's log, until ctx
// ends; see service.Leader.Run.
func (r *Replica) WhileLeading(ctx context.Context, services ...service.Func) {
	r.leader.Run(ctx, r.logger, services...)
}

// export registers the metrics of the registry own with the registerer all. The method Close
// unregisters them.
func (r *Replica) export(own *prometheus.Registry, all prometheus.Registerer) error {
	if all == nil {
		return nil
	}
	if err := all.Register(own); err != nil {
		return fmt.Errorf("register metrics: %w", err) // a deleted team of the same name may not be closed yet
	}
	r.endMetrics = append(r.endMetrics, func() { all.Unregister(own) })
	return nil
}

// WithLabel returns a registerer that adds a label to each metric and passes it to the registerer
// all. The label keeps the metrics of several replicas apart. If the registerer all is nil, so is
// the result.
func WithLabel(all prometheus.Registerer, label, value string) prometheus.Registerer {
	if all == nil {
		return nil
	}
	return prometheus.WrapRegistererWith(prometheus.Labels{label: value}, all)
}

// Reopen returns a channel that is closed when the replica must be closed and opened again, for
// example because a Raft snapshot from another node is ahead of the replica's data. The channel is
// nil unless the replica is a member of a replication group.
func (r *Replica) Reopen() <-chan struct{} { return r.reopen }

// Copy returns the files of the database as they are now. In a backup, their names begin with
// prefix. parent is a folder on the same file system as the data. This folder is
// created if necessary. If the store removes one of the files, the file still takes disk space
// until the caller closes the Part.
func (r *Replica) Copy(parent, prefix string) (p raftgroup.Part, err error) {
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return p, err
	}
	temp, err := os.MkdirTemp(parent, "")
	if err != nil {
		return p, err
	}
	dir := filepath.Join(temp, "state")
	if err = r.Store.Checkpoint(dir); err == nil {
		p, err = raftgroup.OpenPart(nil, dir, prefix)
	}
	if gone := os.RemoveAll(temp); err == nil && gone != nil { // the open files can still be read
		err = errors.Join(gone, p.Close())
	}
	return p, err
}

// Stop ends requests that wait for tasks, and closes the log. Reads can continue until Close.
func (r *Replica) Stop() error {
	r.cancel()
	r.work.Wait()
	if r.Scheduler != nil {
		r.Scheduler.Interrupt()
	}
	var errs []error
	if r.Log != nil {
		errs = append(errs, r.Log.Close())
	}
	if r.stream != nil {
		errs = append(errs, r.stream.Close())
	}
	return errors.Join(errs...)
}

// Close finishes accepted writes, saves what makes the next start fast, and closes the store.
// Requests that still run may fail with an error of KindClosed.
func (r *Replica) Close() error {
	errs := []error{r.Stop()}
	for _, end := range r.endMetrics {
		end()
	}
	if r.Scheduler != nil {
		errs = append(errs, r.Scheduler.Close())
	}
	if r.Coordinator != nil {
		r.Coordinator.Close()
	}
	if r.DB != nil {
		errs = append(errs, r.DB.Close())
	}
	if r.Store != nil {
		errs = append(errs, r.Store.Close())
	}
	return errors.Join(errs...)
}

// Peers calls the replicas of the same group on other nodes.
type Peers struct{ *transport.Transport }

// Call implements raftgroup.Peers.
func (p Peers) Call(ctx context.Context, id, address string, method byte, body []byte) ([]byte, error) {
	return p.Transport.Call(ctx, transport.At(id, address), method, body)
}

// Unreachable implements raftgroup.Peers.
func (Peers) Unreachable(err error) bool { return errors.Is(err, transport.ErrUnreachable) }
