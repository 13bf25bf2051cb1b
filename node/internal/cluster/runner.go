package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/node/internal/replica"
	"github.com/vectord/vectord/replication/raftgroup"
)

const (
	// attendInterval is how often a replica checks whether it still matches the catalog.
	attendInterval = time.Second
	// openBackoff is the time between attempts to open a replica.
	openBackoff = time.Second
	// attendTimeout is the timeout for calls to other nodes while a replica is compared with the
	// catalog.
	attendTimeout = 5 * time.Second
	// transferBackoff is the time between attempts to make the first node of a placement the
	// leader.
	transferBackoff = 10 * time.Second
	// commitInterval is raftgroup.Options.CommitInterval for shards and teams. It is longer than
	// for the cluster's group, because there may be many groups. The longer the interval, the later
	// followers learn which entries are committed. Until then, the leader answers the reads that
	// need these entries (see useCopy).
	commitInterval = 100 * time.Millisecond
	// storageShare is replica.Options.StorageShare for shards and teams.
	storageShare = 8

	removedSuffix = ".removed"
	dataDir       = "data"
	snapshotDir   = "snapshots"
)

// groupOf returns the number of a shard's Raft group. Number 1 is the cluster's group.
func groupOf(shard uint32) uint32 { return shard + 1 }

// groupsIn returns the numbers of the Raft groups of the replicas in a folder.
func groupsIn(dir string) ([]uint32, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	var groups []uint32
	for _, e := range entries {
		if shard, err := strconv.ParseUint(e.Name(), 10, 32); err == nil {
			groups = append(groups, groupOf(uint32(shard)))
		}
	}
	return groups, err
}

// Missing returns the folders of data that should be in the folder dir and are not. The groups are
// those for which this node has a log.
func Missing(dir string, groups []uint32) (folders []string) {
	for _, group := range groups {
		if group <= groupOf(0) {
			continue // the cluster's own group
		}
		replica := folderOf(dir, group-groupOf(0))
		_, missing := os.Stat(filepath.Join(replica, dataDir))
		_, removed := os.Stat(replica + removedSuffix)
		if errors.Is(missing, os.ErrNotExist) && removed != nil {
			folders = append(folders, filepath.Join(replica, dataDir))
		}
	}
	return folders
}

// replicaRunner keeps this node's replica of a shard open.
type replicaRunner struct {
	manager *Manager
	shard   uint32
	woken   chan struct{} // signals that the catalog has changed

	users  users                           // calls that use the replica
	opened atomic.Pointer[replica.Replica] // nil: not open

	// The method open sets the fields of this block, before it sets the fields opened or outdated.
	logs     raftgroup.LogStore
	group    atomic.Uint32 // the ShardPlacement.Group to which the replica belongs
	survivor atomic.Uint64 // the ShardPlacement.Survivor that this copy has proposed; 0: none
	// needed is the latest version of the placement up to which no other node can have become the
	// group's only voter without this copy's knowledge.
	needed atomic.Uint32

	outdated atomic.Pointer[copyState] // the closed copy of a group that was replaced; nil: there is none

	// Only the goroutine of the method run uses the fields of this block.
	led    time.Time           // when the replica last knew a leader
	warned bool                // since then, the log has said that a recovery has failed
	apply  *raftgroup.LogState // the log to apply when the replica is opened again; nil: none

	failure atomic.Pointer[error] // why the replica has failed last

	readTook atomic.Int64 // how long the last read of ReadAll took on this node, as a time.Duration

	transferred time.Time // when this node last tried to hand over leadership

	copier copier
}

// users counts calls, so that the replica is closed only after the last of them. Unlike an RWMutex,
// it never lets new calls wait for running ones.
type users struct {
	mu    sync.Mutex // guards the fields below
	count int
	none  chan struct{} // closed when count becomes 0; nil if nobody waits for that
}

func (u *users) enter() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.count++
}

func (u *users) leave() {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.count--; u.count == 0 && u.none != nil {
		close(u.none)
		u.none = nil
	}
}

// wait waits until there is no call. Only one goroutine may call it at a time.
func (u *users) wait() {
	u.mu.Lock()
	if u.count == 0 {
		u.mu.Unlock()
		return
	}
	none := make(chan struct{})
	u.none = none
	u.mu.Unlock()
	<-none
}

func newReplicaRunner(s *Manager, shard uint32) *replicaRunner {
	return &replicaRunner{manager: s, shard: shard, woken: make(chan struct{}, 1)}
}

func (rr *replicaRunner) wake() {
	select {
	case rr.woken <- struct{}{}:
	default:
	}
}

// replica returns the replica, or nil if it is not open or its group was replaced by a recovery.
func (rr *replicaRunner) replica() *replica.Replica {
	r := rr.opened.Load()
	if p, _ := rr.manager.placement(rr.shard); p.Group > rr.group.Load() {
		return nil
	}
	return r
}

// number returns the number under which the members of the replica's group reach each other.
func (rr *replicaRunner) number() uint32 { return cmp.Or(rr.group.Load(), rr.shard) }

func (rr *replicaRunner) dir() string { return rr.manager.dir(rr.shard) }

// dir returns the folder of a shard's replica.
func (m *Manager) dir(shard uint32) string { return folderOf(m.o.Dir, shard) }

// folderOf returns the folder of a shard's replica within the folder of all shards.
func folderOf(dir string, shard uint32) string {
	return filepath.Join(dir, strconv.FormatUint(uint64(shard), 10))
}

// errGone means that this node must not keep the shard any more.
var errGone = errors.New("the shard is kept by other nodes")

// errReopen means that the replica must be closed and opened again.
var errReopen = errors.New("the replica must be opened again")

// run keeps the replica open for as long as this node must keep the shard.
func (rr *replicaRunner) run() {
	logger := rr.manager.logger(rr.shard)
	for rr.manager.stop.Err() == nil {
		r, err := rr.open()
		if err == nil {
			rr.opened.Store(r)
			err = rr.attend(r)
			if closed := rr.close(r); closed != nil {
				logger.Error("a replica of a shard was not closed properly", "err", closed)
			}
		}
		if errors.Is(err, errOutdated) {
			err = rr.outlive()
		}
		switch {
		case errors.Is(err, errReopen):
		case errors.Is(err, errGone):
			rr.leave(logger)
			return
		case err != nil && rr.manager.stop.Err() == nil:
			logger.Error("a replica of a shard has failed, and is opened again", "err", err)
			rr.failure.Store(&err)
			rr.manager.sleep(openBackoff)
		}
	}
}

// open opens the replica, or creates it if this node has none.
func (rr *replicaRunner) open() (*replica.Replica, error) {
	p, ok := rr.manager.placement(rr.shard)
	if !ok { // this node does not know the shard yet, or the shard was deleted
		var err error
		if p, ok, err = rr.present(); err != nil {
			return nil, err
		}
		if !ok {
			return nil, errGone
		}
	}
	logs, err := rr.manager.o.Logs.Group(groupOf(rr.shard))
	if err != nil {
		return nil, err
	}
	member := raftgroup.Options{
		ID:             id(rr.manager.o.Node),
		Logs:           logs,
		SnapshotDir:    filepath.Join(rr.dir(), snapshotDir),
		LeaderWait:     rr.manager.o.LeaderWait,
		CommitInterval: commitInterval,
		Others:         len(p.Nodes) > 1,
	}
	rr.logs = logs
	alone, err := rr.joinGroup(member, p)
	if err != nil {
		return nil, err
	}
	member.Peers = peers{replica.Peers{Transport: rr.manager.o.Transport}, rr.number()}
	first, forgotten, err := rr.firstMembers(member)
	if err == nil && rr.apply != nil {
		err, rr.apply = rr.apply.ApplyAll(logs), nil
	}
	if err != nil {
		return nil, err
	}
	o := replica.Options{
		Dir:          filepath.Join(rr.dir(), dataDir),
		StorageShare: storageShare,
		Logger:       rr.manager.o.Logger,
		Fatal:        rr.manager.o.Fatal,
		Clock:        rr.manager.o.Clock,
		Engine:       rr.manager.o.Engine,
		LogMetrics:   replica.WithLabel(rr.manager.o.Metrics, ShardLabel, strconv.FormatUint(uint64(rr.shard), 10)),
		Group: &replica.Group{Number: groupOf(rr.number()), Transport: rr.manager.o.Transport, Options: member,
			Begin: func(r *replica.Replica, o raftgroup.Options) error {
				switch {
				case len(first) > 0 && forgotten:
					return raftgroup.BootstrapForgotten(r, o, first)
				case len(first) > 0:
					return raftgroup.BootstrapWith(r, o, first)
				case forgotten:
					return raftgroup.Forget(o.Logs)
				case alone:
					return rr.beginAlone(r, o)
				}
				return nil
			}},
	}
	o.Engine.ShardNumber = func() int {
		p, _ := rr.manager.placement(rr.shard)
		return max(p.shards, 1)
	}
	if p.team != "" {
		o.Tasks = rr.manager.tasks(rr.shard, p.team)
	}
	return replica.Open(o)
}

// firstMembers returns the members with which the replica starts its group. It returns no members
// if the replica is already in the group, or must join an existing group. The result forgotten is
// true if the node has no data of the replica, but may have had some before.
func (rr *replicaRunner) firstMembers(o raftgroup.Options) (members []raftgroup.Member, forgotten bool, err error) {
	_, missing := os.Stat(rr.dir())
	known, err := raftgroup.Known(o)
	if err != nil {
		return nil, false, err
	}
	if known && errors.Is(missing, os.ErrNotExist) {
		return nil, false, rr.startOver(o)
	}
	if known {
		return nil, false, nil
	}
	p, ok, err := rr.present()
	switch {
	case err != nil:
		return nil, false, err
	case !ok || !slices.Contains(p.Nodes, rr.manager.o.Node):
		return nil, false, errGone
	}
	if forgotten, err = rr.manager.mayHaveKept(p); err != nil || p.Version > 1 {
		return nil, forgotten, err
	}
	members = make([]raftgroup.Member, len(p.Nodes))
	for i, node := range p.Nodes {
		address, err := rr.manager.address(node)
		if err != nil { // the node has left the cluster, and the others must begin without it
			address = id(node) + ".invalid:0"
		}
		members[i] = raftgroup.Member{ID: id(node), Address: address}
	}
	return members, forgotten, nil
}

// startOver makes a replica whose folder is lost get everything from the other copies. It returns
// an error if there are none, so that an empty replica never stands in for the lost one.
func (rr *replicaRunner) startOver(o raftgroup.Options) error {
	if !o.Others || rr.manager.o.Recover {
		return errors.Join(os.RemoveAll(rr.dir()), // raftgroup.Known has created it
			fmt.Errorf("folder %q is missing, and this node cannot get its data from another node", rr.dir()))
	}
	rr.manager.logger(rr.shard).Error(
		"the folder of a replica is lost: this node gets everything from the others, and has no vote until then",
		"folder", rr.dir())
	return raftgroup.StartOver(o.Logs)
}

// present returns where the shard is placed at present, or false if it was deleted. It first waits
// until this node's catalog is up to date.
func (rr *replicaRunner) present() (catalogEntry, bool, error) {
	ctx, cancel := context.WithTimeout(rr.manager.stop, attendTimeout)
	defer cancel()
	if err := rr.manager.cluster.Synced(ctx); err != nil {
		return catalogEntry{}, false, err
	}
	rr.manager.readCatalog()
	p, ok := rr.manager.placement(rr.shard)
	return p, ok, nil
}

// close closes the replica once nobody uses it any more.
func (rr *replicaRunner) close(r *replica.Replica) error {
	err := r.Stop()      // ends the requests that wait
	rr.opened.Store(nil) // before waiting for running calls, so that new ones do not use it
	rr.users.wait()
	return errors.Join(err, r.Close())
}

// leave removes the replica from the disk and ends the runner. The manager forgets the runner last,
// so that no other runner opens the replica while it is being removed.
func (rr *replicaRunner) leave(logger *slog.Logger) {
	for err := rr.remove(); err != nil; err = rr.remove() {
		logger.Error("a shard is not removed completely yet", "err", err)
		rr.manager.sleep(openBackoff)
		if rr.manager.stop.Err() != nil {
			return // the next start removes the rest
		}
	}
	rr.manager.forget(rr.shard)
	rr.manager.readCatalog() // the shard may have been placed here again meanwhile
}

// remove removes the replica from the disk.
func (rr *replicaRunner) remove() error {
	err := os.Rename(rr.dir(), rr.dir()+removedSuffix)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return rr.manager.finishRemoval(rr.shard)
}

// finishRemoval removes the log of a shard whose folder was renamed, and then the folder.
func (m *Manager) finishRemoval(shard uint32) error {
	if err := m.o.Logs.DeleteGroup(groupOf(shard)); err != nil {
		return err
	}
	if err := os.RemoveAll(m.dir(shard) + removedSuffix); err != nil {
		return err
	}
	m.work.Go(func() { // on a full disk this may wait for long
		err := service.Try(m.o.Logger, func() error { return m.o.Logs.Reclaim(m.stop, groupOf(shard)) })
		if err != nil && m.stop.Err() == nil {
			m.o.Logger.Warn("the disk space of a removed replica's log is not free yet", "replica", shard, "err", err)
		}
	})
	return nil
}

// attend regularly compares the replica with the catalog until the replica must be closed. It
// returns errGone if this node must not keep the shard any more, and nil or errReopen if the
// replica must be opened again or the manager closes.
func (rr *replicaRunner) attend(r *replica.Replica) error {
	tick := time.NewTicker(attendInterval)
	defer tick.Stop()
	ctx, cancel := context.WithCancel(rr.manager.stop)
	var copying sync.WaitGroup
	defer copying.Wait()
	defer cancel()
	for {
		if err := rr.reconcile(r); err != nil {
			return err
		}
		if p, ok := rr.manager.placement(rr.shard); ok && p.resharding != nil {
			rr.manager.copyOut(ctx, &copying, &rr.copier, copySource{r.DB, r.Group, rr.shard, func() *engine.Resharding {
				p, _ := rr.manager.placement(rr.shard)
				return p.resharding
			}})
		}
		select {
		case <-r.Reopen():
			return nil
		case <-rr.manager.stop.Done():
			return nil
		case <-rr.woken:
		case <-tick.C:
		}
	}
}

// reconcile compares the replica with the catalog. If this node leads the shard's group, the method
// also changes the group to match the catalog. It returns errGone if this node must not keep the
// shard any more, and errReopen if the replica must be opened again.
func (rr *replicaRunner) reconcile(r *replica.Replica) error {
	ctx, cancel := context.WithTimeout(rr.manager.stop, attendTimeout)
	defer cancel()
	p, ok := rr.manager.placement(rr.shard)
	if p.Group > rr.group.Load() || rr.survives(p) {
		return errReopen
	}
	if ok {
		if err := rr.noteNeeded(ctx, r, p); err != nil {
			return err
		}
		if err := rr.rescue(ctx, r, p); err != nil {
			return err
		}
	}
	if ok && r.Group.Leading() {
		if err := rr.lead(ctx, r, p); err != nil && api.CodeOf(err) != api.CodeNotLeader {
			rr.manager.logger(rr.shard).Warn("the group of a shard does not match the catalog yet", "err", err)
		}
	}
	if ok && slices.Contains(p.Nodes, rr.manager.o.Node) {
		return nil
	}
	if p, ok, err := rr.present(); err != nil || ok && !rr.left(ctx, p) {
		return nil
	}
	return errGone
}

// left reports whether the catalog places a shard on other nodes only, and this node is no longer a
// member of the shard's group.
func (rr *replicaRunner) left(ctx context.Context, p catalogEntry) bool {
	if slices.Contains(p.Nodes, rr.manager.o.Node) {
		return false
	}
	leader, ok := shardClient{rr.manager, p.ShardPlacement}.leader(ctx)
	if !ok {
		return false
	}
	members, err := rr.manager.members(ctx, leader, rr.shard)
	return err == nil && !slices.ContainsFunc(members, func(m raftgroup.Member) bool { return m.ID == id(rr.manager.o.Node) })
}

// lead changes the shard's group, which this node leads, to match the catalog.
func (rr *replicaRunner) lead(ctx context.Context, r *replica.Replica, p catalogEntry) error {
	err := r.DB.RaiseVersion(ctx, rr.manager.catalog.Version())
	if err == nil && p.team == "" {
		err = r.DB.Follow(ctx, p.definition)
	}
	if err != nil {
		return err
	}
	members, err := r.Group.Members()
	if err != nil {
		return err
	}
	complete := true
	for _, node := range p.Nodes {
		address, err := rr.manager.address(node)
		if err != nil { // the node was removed from the cluster, and will be replaced
			complete = false
			continue
		}
		i := slices.IndexFunc(members, func(m raftgroup.Member) bool { return m.ID == id(node) })
		if i < 0 || members[i].Address != address {
			return r.Group.Add(id(node), address) // one change at a time
		}
		complete = complete && members[i].Voter
	}
	for _, m := range members {
		if m.Voter && !complete || slices.ContainsFunc(p.Nodes, func(node uint64) bool { return id(node) == m.ID }) {
			continue
		}
		// The group may need this member for its majority until it has dropped an absent member.
		if err = r.Group.Remove(ctx, m.ID); api.KindOf(err) != api.KindConflict {
			return err
		}
	}
	if err != nil || !complete {
		return err
	}
	if p.Nodes[0] != rr.manager.o.Node && time.Since(rr.transferred) > transferBackoff {
		rr.transferred = time.Now()
		return rr.handOver(ctx, r, p.Nodes[0])
	}
	return nil
}

// handOver makes another node the leader, if that node is linked with a majority and keeps up with
// the log.
func (rr *replicaRunner) handOver(ctx context.Context, r *replica.Replica, node uint64) error {
	address, err := rr.manager.address(node)
	if err != nil {
		return err
	}
	if !rr.manager.links().CanLead(node, votersOf(r.Group)) || !r.Group.KeepsUp(ctx, id(node), address) {
		return nil
	}
	return r.Group.Transfer(id(node))
}
