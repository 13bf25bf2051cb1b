// Package raftgroup replicates a log. The nodes that keep the log form a group and agree on it by
// Raft (Ongaro and Ousterhout, In Search of an Understandable Consensus Algorithm, 2014), using
// hashicorp/raft.
//
// This package is not stable: its API may change in any release.
//
// # How a proposal becomes an entry
//
// Any node can accept a proposal. That node is the proposal's origin. It sends the operation to the
// leader and waits until its own replica applies it. The origin gets the result from its own
// replica, so results are never sent between nodes. A client that reads from the origin afterwards
// sees its own write. The leader puts all waiting operations into one entry of the Raft log. So
// thousands of operations share the cost of an entry: one write and fsync on each replica, and one
// message to each follower.
//
// # When a leader fails
//
// An entry carries the term in which it was proposed, and counts only if Raft appended it in that
// same term. Terms never decrease along the log, and each leader starts its term with an empty
// entry. So when an origin applies an entry of a later term than the one in which it sent its
// proposal, it knows that the proposal either has been applied or never will be. It proposes a lost
// operation again, to the new leader, and the client notices only a delay. The outcome is unknown
// only if the client stops waiting or the origin's process ends.
//
// # Indexes
//
// The index of a logentry.Entry is the index of its Raft entry times 4,096, plus its position in
// that entry. The state stores the index that it applied last, so it knows which Raft entries it
// has.
package raftgroup

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord/replication"
)

// State is the data that a group replicates.
type State interface {
	replication.Applier
	// LastApplied returns the index and time of the last entry in the state, or zeros if there is
	// none. The group calls it before all other methods.
	LastApplied() (index uint64, time int64, err error)
	// Checkpoint writes the state as of the last call of Apply into the folder dir, which it
	// creates. On return the files are complete and durable. Apply waits meanwhile, so Checkpoint
	// should be quick: hard links, not copies.
	Checkpoint(dir string) error
}

// LogStore stores the group's log, term and vote. Get returns logstore.ErrNotFound for a missing
// key.
type LogStore interface {
	raft.LogStore
	raft.StableStore
	// Bytes returns the size of all entries.
	Bytes() uint64
	// ResetLog removes all entries, but keeps the term and the vote.
	ResetLog() error
}

// Peers calls other members. It needs both ID and address: if another node has taken over the
// address, that node must not answer. If Unreachable(err) is true, the call certainly had no
// effect.
type Peers interface {
	Call(ctx context.Context, id, address string, method byte, body []byte) ([]byte, error)
	Unreachable(err error) bool
}

// Methods of the calls between members. When a node receives such a call, it passes the call to
// HandleCall of the right group.
const (
	MethodPropose byte = iota + 1
	MethodTerm
	MethodReadIndex
	MethodApplied
	MethodMeet
	MethodLogHash
	MethodRoll
)

// Defaults of Options.
const (
	DefaultBatchBytes       = 256 << 10
	DefaultBatchOperations  = maxOperations
	DefaultQueueBytes       = 64 << 20
	DefaultInFlight         = 2
	DefaultHeartbeat        = time.Second
	DefaultLeaderWait       = 10 * time.Second
	DefaultCommitInterval   = 10 * time.Millisecond
	DefaultSnapshotLogBytes = 256 << 20
	DefaultTrailingLogs     = 1024
)

// Options configure a Group. ID, Address, Logs, Transport and Peers are required.
type Options struct {
	ID        string // of the node; never changes
	Address   string // at which other nodes reach Transport and Peers
	Logs      LogStore
	Transport Transport
	Peers     Peers

	FS          vfs.FS // of SnapshotDir; nil: the operating system's
	SnapshotDir string // on the file system of the state, for hard links

	BatchBytes      int           // max bytes of commands in one entry; a larger command goes alone; 0: DefaultBatchBytes
	BatchOperations int           // max operations in one entry; 0: DefaultBatchOperations, which is also the limit
	Batching        func() bool   // whether an entry may have several operations; called for each entry, must not block; nil: always
	QueueBytes      int           // max bytes of commands waiting at the leader, and of one command; 0: DefaultQueueBytes
	InFlight        int           // max small entries that wait for the disks, see inflight.go; 0: DefaultInFlight
	Heartbeat       time.Duration // how long a leader may be silent before followers elect another; 0: DefaultHeartbeat
	LeaderWait      time.Duration // how long proposals and reads wait for a leader; 0: DefaultLeaderWait
	// CommitInterval is how often a leader that has nothing else to send tells its followers what
	// is committed. That matters only for followers without a pipeline, which have just caught up. 0:
	// DefaultCommitInterval
	CommitInterval time.Duration
	// SnapshotLogBytes is how much the log may grow before the group takes a snapshot and drops the
	// entries that the snapshot contains. The last TrailingLogs entries stay in the log, so that a
	// follower that was away for a short time needs no snapshot. 0: the defaults
	SnapshotLogBytes uint64
	TrailingLogs     uint64

	// IsSetting reports whether a command changes something that requests with a deferred check rely
	// on, see deferred.go. It must be quick. nil: no command does
	IsSetting func(group uint32, command []byte) bool

	// RecallTimeout is for a node that has forgotten a part of its log. It is how long the node waits
	// for a leader from which it can get that part, before it calls Fatal. 0: forever
	RecallTimeout time.Duration
	// Others says that there are other voters, from which this node can get entries that it may have
	// lost. It may stay false if the newest snapshot lists these voters.
	Others bool
	// Promote is called before the leader gives another member a vote. If it returns an error, the
	// leader tries again later. nil: no call
	Promote func() error

	Now        func() time.Time      // nil: a replication.Clock that continues after the state's last entry
	Logger     *slog.Logger          // nil: slog.Default()
	Registerer prometheus.Registerer // of the metrics; nil: none
	// Elected is called when this node has won an election and applied all earlier entries, before
	// it stamps an entry by Now. nil: no call
	Elected func()
	// Lead is called with true when this node starts leading, and with false when it stops. One
	// goroutine makes the calls and waits for each of them. nil: no call
	Lead func(leading bool)
	// Reopen is called when the node must open its group again, because state, log and snapshots do
	// not fit together or Raft hangs. The node must then close the group and the state, replace the
	// state if Pending returns a checkpoint, and open both. Calls after the first can be ignored.
	// Reopen is required if the group may have other members.
	Reopen func()
	// Fatal is called once, with the first error after which the group cannot keep its promises. It
	// should not return. nil: log the error and exit with status 1
	Fatal func(error)
}

func (o Options) withDefaults() Options {
	if o.FS == nil {
		o.FS = vfs.Default
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.Fatal == nil {
		o.Fatal = func(err error) {
			o.Logger.Error("stopping: the log has failed", "err", err)
			os.Exit(1)
		}
	}
	for _, d := range []struct {
		field *int
		value int
	}{
		{&o.BatchBytes, DefaultBatchBytes},
		{&o.BatchOperations, DefaultBatchOperations},
		{&o.QueueBytes, DefaultQueueBytes},
		{&o.InFlight, DefaultInFlight},
	} {
		if *d.field <= 0 {
			*d.field = d.value
		}
	}
	o.BatchOperations = min(o.BatchOperations, DefaultBatchOperations)
	if o.Heartbeat <= 0 {
		o.Heartbeat = DefaultHeartbeat
	}
	if o.LeaderWait <= 0 {
		o.LeaderWait = DefaultLeaderWait
	}
	if o.CommitInterval <= 0 {
		o.CommitInterval = DefaultCommitInterval
	}
	if o.SnapshotLogBytes == 0 {
		o.SnapshotLogBytes = DefaultSnapshotLogBytes
	}
	if o.TrailingLogs == 0 {
		o.TrailingLogs = DefaultTrailingLogs
	}
	return o
}

// Group is this node's replica of a log. Its methods may be called from any goroutine.
type Group struct {
	o         Options
	origin    uint64 // identifies this process in its proposals
	raft      *raft.Raft
	logs      *watchedLogs
	snapshots *snapshotStore
	machine   *machine
	metrics   metrics
	notify    chan bool // from raft: leadership won or lost
	closing   chan struct{}
	work      sync.WaitGroup
	closed    atomic.Bool
	failed    atomic.Pointer[error]
	diverged  atomic.Bool   // the state must be replaced: the log contradicts it, or most voters have different data
	differed  atomic.Uint64 // when another voter last had different data, as Unix time; 0: never
	stuck     atomic.Bool   // a transfer of leadership does not end
	forgotten atomic.Bool   // this node has no vote
	recalled  atomic.Bool   // since this process started, the node got back everything that it had forgotten
	starts    atomic.Pointer[[]byte]
	met       sync.Map    // IDs of members that have confirmed this node's starts
	leads     atomic.Bool // the value of the last call of Options.Lead that has returned

	// lastSetting is at least Raft's index of the last entry with a setting that this node has stored.
	lastSetting atomic.Uint64

	commits   commits
	proposals proposals
	leader    leader
	reads     reads
}

var _ replication.Log = (*Group)(nil)

// Open opens this node's replica. A node that was a member of a group continues as one. Any other
// node does nothing until a member adds it, unless Bootstrap was called before. The caller closes
// the group first, and then state, logs and transport.
func Open(state State, o Options) (*Group, error) {
	o = o.withDefaults()
	index, lastTime, err := state.LastApplied()
	if err != nil {
		return nil, err
	}
	if o.Now == nil {
		o.Now = replication.Clock(lastTime)
	}
	g := &Group{o: o, origin: rand.Uint64(), notify: make(chan bool, 16), closing: make(chan struct{})}
	if g.snapshots, err = openSnapshots(o.FS, o.SnapshotDir); err != nil {
		return nil, err
	}
	newest, _, err := g.snapshots.newest() // zeros for none
	if err != nil {
		return nil, err
	}
	if index < newest.Applied {
		return nil, fmt.Errorf(
			"the state ends at entry %d and the newest snapshot at %d: the log may lack the entries in between",
			index, newest.Applied)
	}
	if err := g.settleState(newest, index); err != nil {
		return nil, err
	}
	if err := g.noteStart(); err != nil {
		return nil, err
	}
	differed, err := o.Logs.GetUint64(keyDiffered)
	if err != nil {
		return nil, err
	}
	g.differed.Store(differed)
	g.logs = &watchedLogs{LogStore: o.Logs, failed: g.fail, snapshots: g.snapshots, applied: g.Index,
		catchUps: newCatchUps(o.SnapshotLogBytes),
		reached:  func() uint64 { _, last, _ := g.machine.positions(); return last }, diverged: g.diverge}
	// The state may be ahead of the snapshot. Raft then passes the entries after the snapshot to
	// the machine again, and reads wait for these entries. By the time that Raft passes them, the
	// group has found out whether the state matches the log.
	g.machine = newMachine(g, state, index, lastTime, newest.Index)
	if err := g.machine.loadLogHash(); err != nil {
		return nil, err
	}
	lastStored, err := o.Logs.LastIndex()
	if err != nil {
		return nil, err
	}
	g.lastSetting.Store(max(lastStored, newest.Index))
	g.leader.init(&g.lastSetting)
	g.proposals.init()
	g.reads.init()
	if !g.diverged.Load() {
		if err := g.replay(newest); err != nil {
			return nil, err
		}
	}
	g.metrics = newMetrics(o.Registerer, g)
	g.snapshots.has = g.hasSnapshot
	outgoing := &retryTransport{Transport: o.Transport, follows: g.follows, pollInterval: o.Heartbeat / 10, closing: g.closing,
		catchUps: g.logs.catchUps, doubted: &g.snapshots.doubted}
	incoming := &receiver{Transport: outgoing, calls: make(chan raft.RPC), catchUps: g.logs.catchUps, commits: &g.commits,
		mayAsk: g.mayAsk}
	if err := g.openRaft(&logCache{LogStore: g.logs, storing: g.noteSettings}, incoming); err != nil {
		return nil, fmt.Errorf("open replicated log: %w", err)
	}
	g.work.Add(6)
	go g.receive(incoming)
	go g.followLeadership()
	go g.sendEntries()
	go g.watch(outgoing)
	go g.greetAll()
	go g.noteApplied()
	g.work.Go(func() { g.runRounds(&g.reads.confirmations, g.confirm) })
	g.work.Go(func() { g.runRounds(&g.reads.questions, g.askAround) })
	return g, nil
}

// openRaft starts Raft. Raft panics if it cannot read a log entry; openRaft turns this into an
// error.
func (g *Group) openRaft(logs raft.LogStore, t raft.Transport) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("read the log: %v", r)
		}
	}()
	g.raft, err = raft.NewRaft(g.raftConfig(), g.machine, logs, g.o.Logs, g.snapshots, t)
	return err
}

const (
	// neverByCount stops Raft from taking snapshots after a number of entries. Entries differ
	// widely in size, so the method watch decides by the size of the log.
	neverByCount = 1 << 62
)

func (g *Group) raftConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(g.o.ID)
	c.HeartbeatTimeout = g.o.Heartbeat
	c.ElectionTimeout = g.o.Heartbeat
	c.LeaderLeaseTimeout = g.o.Heartbeat / 2
	c.CommitTimeout = g.o.CommitInterval
	c.BatchApplyCh = true
	c.SnapshotThreshold = neverByCount
	c.TrailingLogs = g.o.TrailingLogs
	c.NoSnapshotRestoreOnStart = true
	c.NoLegacyTelemetry = true
	c.ShutdownOnRemove = false
	c.NotifyCh = g.notify
	c.Logger = RaftLogger(g.o.Logger)
	return c
}

// settleState makes sure that the state, the newest snapshot and the log fit together.
func (g *Group) settleState(newest snapshotMeta, index uint64) error {
	replace, err := g.o.Logs.GetUint64(keyReplace)
	if err == nil && replace != 0 {
		if newest.Index == 0 { // keep the state until the leader's snapshot comes
			g.diverged.Store(true)
			return nil
		}
		err = g.o.Logs.SetUint64(keyReplace, 0)
	}
	if err == nil {
		err = settleLog(g.o.Logs, newest, index)
	}
	if err == nil {
		err = prepareLog(g.o.Logs, newest)
	}
	return err
}

// prepareLog drops a log that contradicts the newest snapshot or ends before it. hashicorp/raft
// keeps such a log when it installs a snapshot (its issue 697). So a node that has installed a
// snapshot opens its group again, and Open calls prepareLog. Nothing is lost: in a log that
// contradicts a snapshot, no entry after the contradiction was ever committed.
func prepareLog(logs LogStore, newest snapshotMeta) error {
	if fits, err := logFits(logs, newest); fits || err != nil {
		return err
	}
	if err := logs.ResetLog(); err != nil {
		return fmt.Errorf("drop the log that the snapshot at %d replaces: %w", newest.Index, err)
	}
	return nil
}

// logFits reports whether a log is empty, contains the last entry of the newest snapshot, or begins
// right after it.
func logFits(logs LogStore, newest snapshotMeta) (bool, error) {
	first, err := logs.FirstIndex()
	if err != nil {
		return false, err
	}
	last, err := logs.LastIndex()
	switch {
	case err != nil:
		return false, err
	case last == 0 || first == newest.Index+1:
		return true, nil
	case first > newest.Index:
		return false, fmt.Errorf("%w: it begins at %d and the newest snapshot ends at %d", ErrForgotten, first,
			newest.Index)
	case last < newest.Index:
		return false, nil
	}
	var at raft.Log
	if err := logs.GetLog(newest.Index, &at); err != nil {
		return false, fmt.Errorf("entry %d of the log: %w", newest.Index, err)
	}
	return at.Term == newest.Term, nil
}

// Close stops this replica. A leader first tries to hand over leadership. Waiting proposals end
// with an error of KindClosed that says whether their outcome is known.
func (g *Group) Close() error {
	if g.closed.Swap(true) {
		return nil
	}
	g.handOver()
	close(g.closing)
	err := g.raft.Shutdown().Error()
	g.leader.stop()
	g.work.Wait()
	g.proposals.stop()
	if err != nil {
		return fmt.Errorf("close replicated log: %w", err)
	}
	return nil
}

// handOver makes another voter the leader. Otherwise the group would elect a new leader only after
// some time without heartbeats.
func (g *Group) handOver() {
	if g.raft.State() != raft.Leader {
		return
	}
	servers, err := g.servers()
	if err != nil {
		return
	}
	for _, s := range servers {
		if s.Suffrage == raft.Voter && s.ID != raft.ServerID(g.o.ID) {
			if err := g.awaitRaft(g.raft.LeadershipTransfer()); err != nil {
				g.o.Logger.Warn("leadership was not handed over", "err", err)
			}
			return
		}
	}
}

// awaitRaft waits for Raft's response, but not longer than until the group closes. When
// hashicorp/raft shuts down, it never answers requests that are still in its channels.
func (g *Group) awaitRaft(f raft.Future) error {
	answered := make(chan error, 1)
	go func() { answered <- f.Error() }()
	select {
	case err := <-answered:
		return err
	case <-g.closing:
		return raft.ErrRaftShutdown
	}
}

// fail reports the first fatal error to Options.Fatal.
func (g *Group) fail(err error) {
	err = fmt.Errorf("the log has failed: %w", err)
	if g.failed.CompareAndSwap(nil, &err) {
		g.o.Fatal(err)
	}
}

func (g *Group) failure() error {
	if err := g.failed.Load(); err != nil {
		return *err
	}
	return nil
}
