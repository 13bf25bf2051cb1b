package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/flags"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/node/internal/replica"
	"github.com/vectord/vectord/replication/gossip"
	"github.com/vectord/vectord/replication/logstore"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
)

// Member is a node's part in its cluster. It joins the cluster, changes the list of members while
// it leads, and forwards requests to the leader. Between Start and Close, its methods may be called
// from any goroutine.
type Member struct {
	config       Config
	recovering   bool // see Options.Recover
	logger       *slog.Logger
	id           uint64
	raftID       string // id, as groups and gossip know it
	identity     *Identity
	checkpointer Checkpointer
	clock        *clock.Node
	process      *engine.Process
	transport    *transport.Transport
	store        *logstore.Store
	logs         *logstore.Group
	main         *replica.Replica // set by Start, like the fields up to group
	db           *engine.DB
	coordinator  *engine.Coordinator
	group        *raftgroup.Group // of all nodes
	shards       *Manager         // of distributed collections and teams
	overdue      atomic.Int64     // number of members that have been absent for too long; set by removeAbsent
	settled      atomic.Bool      // set by settle
	removed      atomic.Bool      // set by join
	contact      contact
	carrier      *gossip.Carrier
	gossip       *gossip.Gossip
	snapshots    transport.Streams             // set by ServeSnapshots
	server       atomic.Pointer[ForwardServer] // answers requests that other nodes forward
	adding       chan struct{}                 // has an element while the method add runs

	stop   context.Context
	cancel context.CancelFunc
	work   sync.WaitGroup // counts the goroutines that end with stop
}

// Config makes a node a member of a cluster, whose nodes keep the same data. Listen and Security
// are required.
type Config struct {
	Name      string // nodes of clusters with other names are refused; empty: "vectord"
	Listen    string // address of the port for other nodes
	Advertise string // address that other nodes dial; empty: Listen
	// Join are addresses of members. Without them, a node that is not a member yet starts a cluster
	// of its own, with the data that it has.
	Join     []string
	Security transport.Security
	LogStore logstore.Kind // empty: DefaultLogStore
	// UpgradeWait is how long all members must have run a newer program before the cluster uses
	// commands that the older program does not support. Until then, members can go back to the
	// older program. 0: DefaultUpgradeWait.
	UpgradeWait time.Duration
	// RemoveAfter is how long a member may be absent before it is removed. It stays if too few
	// voters would be left, or while it has copies. 0: DefaultRemoveAfter; negative: members are
	// never removed.
	RemoveAfter time.Duration

	// ReplaceAfter is how long a node may be away before its teams and its shards of distributed
	// collections are moved to other nodes; 0: DefaultReplaceAfter.
	ReplaceAfter time.Duration
	// RecoverAfter is how long a shard or team must have no leader before it is recovered
	// automatically; 0: five seconds. Only tests set it.
	RecoverAfter time.Duration

	// LeaderWait is how long requests wait for a leader; 0: raftgroup.DefaultLeaderWait.
	LeaderWait time.Duration

	// Dial and NewListener replace the network in tests; nil: TCP.
	Dial        func(ctx context.Context, address string) (net.Conn, error)
	NewListener func(address string) (net.Listener, error)
}

func (c Config) withDefaults() Config {
	c.Name = cmp.Or(c.Name, defaultClusterName)
	c.UpgradeWait = cmp.Or(c.UpgradeWait, DefaultUpgradeWait)
	c.RemoveAfter = cmp.Or(c.RemoveAfter, DefaultRemoveAfter)
	c.LeaderWait = cmp.Or(c.LeaderWait, raftgroup.DefaultLeaderWait)
	c.LogStore = cmp.Or(c.LogStore, DefaultLogStore)
	return c
}

const (
	defaultClusterName = "vectord"
	// DefaultLogStore is the default of Config.LogStore. docs/internals/decisions/replication.md
	// has the measurements.
	DefaultLogStore = logstore.Pebble
	// DefaultUpgradeWait is the default of Config.UpgradeWait.
	DefaultUpgradeWait = time.Minute
	// DefaultRemoveAfter is the default of Config.RemoveAfter. It is long enough for most repairs,
	// and for a node that is off overnight.
	DefaultRemoveAfter = 24 * time.Hour

	// MainGroup is the Raft group of all nodes. Each shard of a distributed collection and each
	// team has a group of its own.
	MainGroup = 1

	// callTimeout is how long a node may take to answer a call, and statusTimeout how long it may
	// take to send its status.
	callTimeout   = 5 * time.Second
	statusTimeout = time.Second
)

// The folders of a member in its data directory.
const (
	RaftDir   = "raft"   // the logs of all groups, and the snapshots of MainGroup
	LogDir    = "log"    // the logs, in RaftDir
	ShardsDir = "shards" // the replicas of shards and teams
)

// Methods of calls between nodes, besides the calls of replication groups.
const (
	methodJoin byte = iota + 32
	_               // unused; the numbers of the others must not change
	methodTransfer
	methodInfo
	methodHTTP
	methodGossip
	methodFlags
	methodRelay
	methodClock
	methodSetTime
	methodPurge
	methodSnapshots
	methodCheckpoint
)

// Options are what a Member needs from its node.
type Options struct {
	DataDir string
	CopyDir string              // as in managerOptions
	Engine  engine.Options      // for the replicas of shards and teams
	Tasks   replica.TaskOptions // for the replicas of teams
	// Checkpointer keeps the data from before an upgrade.
	Checkpointer Checkpointer
	// Recover makes this node the only member of its cluster, and the only node of its shards.
	Recover      bool
	MachineClock func() time.Time      // nil: time.Now
	Metrics      prometheus.Registerer // nil: none
	Tracer       trace.Tracer          // nil: none
	Logger       *slog.Logger
	Fatal        func(error) // as in raftgroup.Options
}

// Open listens for other nodes and opens the Raft logs. The caller then opens the node's main
// replica with the result of Membership, and calls Start. If Open succeeds, the caller must call
// Close.
func Open(config Config, c Options) (*Member, error) {
	identity, err := OpenIdentity(c.DataDir)
	if err != nil {
		return nil, err
	}
	m := &Member{config: config.withDefaults(), recovering: c.Recover, logger: c.Logger, process: c.Engine.Process,
		id: identity.ID, raftID: id(identity.ID), identity: identity, clock: clock.Member(c.MachineClock),
		checkpointer: c.Checkpointer, adding: make(chan struct{}, 1)}
	m.stop, m.cancel = context.WithCancel(context.Background())
	o := transport.Options{Cluster: m.config.Name, Advertise: m.config.Advertise, Node: m.raftID,
		Security: m.config.Security, Logger: c.Logger, Dial: m.config.Dial, Listen: m.config.NewListener, Registerer: c.Metrics,
		BodyBytes: api.MaxRequestBytes + 1<<20} // a shard may get all points of a request, and their encoding
	if m.transport, err = transport.Listen(m.config.Listen, o); err != nil {
		return nil, fmt.Errorf("--cluster-listen: %w", err)
	}
	if m.store, err = m.openLogs(&c); err != nil {
		return nil, errors.Join(err, m.transport.Close())
	}
	if identity.Copied {
		c.Logger.Warn(
			"this data directory is a copy, perhaps an old one: the node has no vote until it has caught up with the others")
		err = forgetAll(m.store, c.DataDir)
	}
	if err == nil {
		err = identity.Save()
	}
	if err == nil {
		m.logs, err = m.store.Group(MainGroup)
	}
	if err == nil && identity.fresh { // it has no data that an earlier purge should have erased
		err = m.logs.SetUint64(keyPurged, uint64(time.Now().UnixMilli()))
	}
	if err != nil {
		return nil, errors.Join(err, m.transport.Close(), m.store.Close())
	}
	if m.carrier, err = gossip.NewCarrier(m.transport, gossipGroup, methodGossip); err != nil {
		return nil, errors.Join(err, m.transport.Close(), m.store.Close())
	}
	m.shards = newManager(managerOptions{Node: m.id, Dir: filepath.Join(c.DataDir, ShardsDir),
		CopyDir: c.CopyDir, Transport: m.transport, Logs: m.store, Engine: c.Engine, Tasks: c.Tasks,
		Clock: m.clock, Metrics: c.Metrics, Tracer: c.Tracer, ServeRequest: m.forwarded, ServeConn: m.serveConn,
		Recover: m.recovering, RecoverAfter: cmp.Or(m.config.RecoverAfter, recoverAfter),
		ReplaceAfter: m.config.ReplaceAfter, LeaderWait: m.config.LeaderWait,
		Logger: c.Logger, Fatal: c.Fatal})
	return m, nil
}

// options returns the options of the group of all nodes.
func (m *Member) options() raftgroup.Options {
	return raftgroup.Options{
		ID:            m.raftID,
		Logs:          m.logs,
		Peers:         replica.Peers{Transport: m.transport},
		IsSetting:     replica.IsSetting,
		SnapshotDir:   filepath.Join(m.identity.dataDir, RaftDir, snapshotDir),
		RecallTimeout: recallTimeout,
		Others:        m.identity.others(),
		Promote:       func() error { return m.identity.note(true) },
		LeaderWait:    m.config.LeaderWait,
	}
}

// Membership returns the options with which the node's main replica joins the group of all nodes.
func (m *Member) Membership() *replica.Group {
	return &replica.Group{Number: MainGroup, Transport: m.transport, Options: m.options(), Begin: m.begin}
}

// Start connects this node to the other nodes. r is this node's replica of the data that all nodes
// keep, and f manages the feature flags in that replica.
func (m *Member) Start(r *replica.Replica, f *flags.Manager, metrics prometheus.Registerer) error {
	m.main = r
	m.db, m.coordinator, m.group = r.DB, r.Coordinator, r.Group
	for _, method := range []byte{raftgroup.MethodPropose, raftgroup.MethodTerm, raftgroup.MethodReadIndex, raftgroup.MethodApplied,
		raftgroup.MethodMeet, raftgroup.MethodLogHash, raftgroup.MethodRoll} {
		m.transport.Handle(method, func(ctx context.Context, _ string, body []byte) ([]byte, error) {
			return m.group.HandleCall(ctx, method, body)
		})
	}
	m.transport.Handle(methodJoin, handled(m.Admit))
	m.transport.Handle(methodTransfer, handled(m.transferTo))
	m.transport.Handle(methodInfo, m.handleInfo)
	m.transport.Handle(methodCheckpoint, m.handleCheckpoint)
	m.transport.Handle(methodFlags, func(ctx context.Context, _ string, body []byte) ([]byte, error) {
		return nil, f.Measured(ctx, body)
	})
	m.transport.HandleWaiting(methodHTTP, m.handleHTTP)
	m.transport.HandleWaiting(methodRelay, func(ctx context.Context, _ string, body []byte) ([]byte, error) {
		return m.forwarded(ctx, body)
	})
	m.serveClock(metrics)
	m.transport.SetLog(m.db.LogID())
	m.transport.Start()
	if err := m.openGossip(metrics); err != nil {
		return err
	}
	m.transport.SetLocator(m.seen)
	if metrics != nil {
		metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "vectord_cluster_overdue_members",
			Help: "Absent members that cannot be removed: too few voters would be left, or their copies cannot move. Only the leader knows."},
			func() float64 { return float64(m.overdue.Load()) }))
	}
	if err := m.shards.Start(r); err != nil {
		return err
	}
	m.keepRunning(m.watchLinks)
	m.keepRunning(m.followClocks)
	m.keepRunning(m.join)
	m.keepRunning(m.settle)
	m.work.Go(func() { r.WhileLeading(m.stop, m.raiseVersion, m.removeLeaving, m.removeAbsent) })
	return nil
}

// Close disconnects the node from the cluster. It also stops the replica r, unless r is nil.
func (m *Member) Close(r *replica.Replica) error {
	m.cancel()
	m.work.Wait()
	errs := []error{m.shards.Close()}
	if m.gossip != nil {
		errs = append(errs, m.gossip.Close())
	} else {
		errs = append(errs, m.carrier.Shutdown())
	}
	if r != nil {
		errs = append(errs, r.Stop()) // before the transport, which waits for its handlers
	}
	return errors.Join(append(errs, m.transport.Close(), m.store.Close())...)
}

// Self returns the node's number.
func (m *Member) Self() uint64 { return m.id }

// Address returns the address at which other nodes reach this one.
func (m *Member) Address() string { return m.transport.Addr().String() }

// Group returns this node's part of the group of all nodes.
func (m *Member) Group() *raftgroup.Group { return m.group }

// Shards returns the manager of shards and teams.
func (m *Member) Shards() *Manager { return m.shards }

// Clock returns the time of this node, which follows the majority.
func (m *Member) Clock() *clock.Node { return m.clock }

// Gossip returns what the nodes tell each other about themselves.
func (m *Member) Gossip() *gossip.Gossip { return m.gossip }

// MoveShard moves a shard of a distributed collection to the nodes in p.
func (m *Member) MoveShard(ctx context.Context, collection string, p api.ShardPlacement) error {
	return m.shards.MoveShard(ctx, collection, p)
}

// RecoverShard makes a shard or a team that has lost its majority continue with its best copy.
func (m *Member) RecoverShard(ctx context.Context, p api.ShardPlacement, acceptLoss bool) error {
	return m.shards.Recover(ctx, p.Shard, acceptLoss)
}

// Reshard begins to copy a collection to new, distributed shards.
func (m *Member) Reshard(ctx context.Context, collection string, r api.Reshard) error {
	return m.coordinator.Reshard(ctx, collection, r)
}

// AbortResharding ends a change of the number of shards, which then stays as it is.
func (m *Member) AbortResharding(ctx context.Context, collection string) error {
	return m.coordinator.AbortResharding(ctx, collection)
}

// keepRunning starts a loop that ends with m.stop, and begins again after a panic.
func (m *Member) keepRunning(loop func()) {
	m.work.Go(func() { service.Keep(m.stop, m.logger, func(context.Context) { loop() }) })
}
