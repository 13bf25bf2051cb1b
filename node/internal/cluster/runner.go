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

func (k *replicaRunner) wake() {
	select {
	case k.woken <- struct{}{}:
	default:
	}
}

// replica returns the replica, or nil if it is not open or its group was replaced by a recovery.
func (k *replicaRunner) replica() *replica.Replica {
	r := k.opened.Load()
	if p, _ := k.manager.placement(k.shard); p.Group > k.group.Load() {
		return nil
	}
	return r
}

// number returns the number under which the members of the replica's group reach each other.
func (k *replicaRunner) number() uint32 { return cmp.Or(k.group.Load(), k.shard) }

func (k *replicaRunner) dir() string { return k.manager.dir(k.shard) }

// dir returns the folder of a shard's replica.
func (s *Manager) dir(shard uint32) string { return folderOf(s.o.Dir, shard) }

// folderOf returns the folder of a shard's replica within the folder of all shards.
func folderOf(dir string, shard uint32) string {
	return filepath.Join(dir, strconv.FormatUint(uint64(shard), 10))
}

// errGone means that this node must not keep the shard any more.
var errGone = errors.New("the shard is kept by other nodes")

// errReopen means that the replica must be closed and opened again.
var errReopen = errors.New("the replica must be opened again")

// run keeps the replica open for as long as this node must keep the shard.
func (k *replicaRunner) run() {
	logger := k.manager.logger(k.shard)
	for k.manager.stop.Err() == nil {
		r, err := k.open()
		if err == nil {
			k.opened.Store(r)
			err = k.attend(r)
			if closed := k.close(r); closed != nil {
				logger.Error("a replica of a shard was not closed properly", "err", closed)
			}
		}
		if errors.Is(err, errOutdated) {
			err = k.outlive()
		}
		switch {
		case errors.Is(err, errReopen):
		case errors.Is(err, errGone):
			k.leave(logger)
			return
		case err != nil && k.manager.stop.Err() == nil:
			logger.Error("a replica of a shard has failed, and is opened again", "err", err)
			k.failure.Store(&err)
			k.manager.sleep(openBackoff)
		}
	}
}

// open opens the replica, or creates it if this node has none.
func (k *replicaRunner) open() (*replica.Replica, error) {
	p, ok := k.manager.placement(k.shard)
	if !ok { // this node does not know the shard yet, or the shard was deleted
		var err error
		if p, ok, err = k.present(); err != nil {
			return nil, err
		}
		if !ok {
			return nil, errGone
		}
	}
	logs, err := k.manager.o.Logs.Group(groupOf(k.shard))
	if err != nil {
		return nil, err
	}
	member := raftgroup.Options{
		ID:             id(k.manager.o.Node),
		Logs:           logs,
		SnapshotDir:    filepath.Join(k.dir(), snapshotDir),
		LeaderWait:     k.manager.o.LeaderWait,
		CommitInterval: commitInterval,
		Others:         len(p.Nodes) > 1,
	}
	k.logs = logs
	alone, err := k.joinGroup(member, p)
	if err != nil {
		return nil, err
	}
	member.Peers = peers{replica.Peers{Transport: k.manager.o.Transport}, k.number()}
	first, forgotten, err := k.firstMembers(member)
	if err == nil && k.apply != nil {
		err, k.apply = k.apply.ApplyAll(logs), nil
	}
	if err != nil {
		return nil, err
	}
	o := replica.Options{
		Dir:          filepath.Join(k.dir(), dataDir),
		StorageShare: storageShare,
		Logger:       k.manager.o.Logger,
		Fatal:        k.manager.o.Fatal,
		Clock:        k.manager.o.Clock,
		Engine:       k.manager.o.Engine,
		LogMetrics:   replica.WithLabel(k.manager.o.Metrics, ShardLabel, strconv.FormatUint(uint64(k.shard), 10)),
		Group: &replica.Group{Number: groupOf(k.number()), Transport: k.manager.o.Transport, Options: member,
			Begin: func(r *replica.Replica, o raftgroup.Options) error {
				switch {
				case len(first) > 0 && forgotten:
					return raftgroup.BootstrapForgotten(r, o, first)
				case len(first) > 0:
					return raftgroup.BootstrapWith(r, o, first)
				case forgotten:
					return raftgroup.Forget(o.Logs)
				case alone:
					return k.beginAlone(r, o)
				}
				return nil
			}},
	}
	o.Engine.ShardNumber = func() int {
		p, _ := k.manager.placement(k.shard)
		return max(p.shards, 1)
	}
	if p.team != "" {
		o.Tasks = k.manager.tasks(k.shard, p.team)
	}
	return replica.Open(o)
}

// firstMembers returns the members with which the replica starts its group. It returns no members
// if the replica is already in the group, or must join an existing group. The result forgotten is
// true if the node has no data of the replica, but may have had some before.
func (k *replicaRunner) firstMembers(o raftgroup.Options) (members []raftgroup.Member, forgotten bool, err error) {
	_, missing := os.Stat(k.dir())
	known, err := raftgroup.Known(o)
	if err != nil {
		return nil, false, err
	}
	if known && errors.Is(missing, os.ErrNotExist) {
		return nil, false, k.startOver(o)
	}
	if known {
		return nil, false, nil
	}
	p, ok, err := k.present()
	switch {
	case err != nil:
		return nil, false, err
	case !ok || !slices.Contains(p.Nodes, k.manager.o.Node):
		return nil, false, errGone
	}
	if forgotten, err = k.manager.mayHaveKept(p); err != nil || p.Version > 1 {
		return nil, forgotten, err
	}
	members = make([]raftgroup.Member, len(p.Nodes))
	for i, node := range p.Nodes {
		address, err := k.manager.address(node)
		if err != nil { // the node has left the cluster, and the others must begin without it
			address = id(node) + ".invalid:0"
		}
		members[i] = raftgroup.Member{ID: id(node), Address: address}
	}
	return members, forgotten, nil
}

// startOver makes a replica whose folder is lost get everything from the other copies. It returns
// an error if there are none, so that an empty replica never stands in for the lost one.
func (k *replicaRunner) startOver(o raftgroup.Options) error {
	if !o.Others || k.manager.o.Recover {
		return errors.Join(os.RemoveAll(k.dir()), // raftgroup.Known has created it
			fmt.Errorf("folder %q is missing, and this node cannot get its data from another node", k.dir()))
	}
	k.manager.logger(k.shard).Error(
		"the folder of a replica is lost: this node gets everything from the others, and has no vote until then",
		"folder", k.dir())
	return raftgroup.StartOver(o.Logs)
}

// present returns where the shard is placed at present, or false if it was deleted. It first waits
// until this node's catalog is up to date.
func (k *replicaRunner) present() (catalogEntry, bool, error) {
	ctx, cancel := context.WithTimeout(k.manager.stop, attendTimeout)
	defer cancel()
	if err := k.manager.cluster.Synced(ctx); err != nil {
		return catalogEntry{}, false, err
	}
	k.manager.readCatalog()
	p, ok := k.manager.placement(k.shard)
	return p, ok, nil
}

// close closes the replica once nobody uses it any more.
func (k *replicaRunner) close(r *replica.Replica) error {
	err := r.Stop()     // ends the requests that wait
	k.opened.Store(nil) // before waiting for running calls, so that new ones do not use it
	k.users.wait()
	return errors.Join(err, r.Close())
}

// leave removes the replica from the disk and ends the runner. The manager forgets the runner last,
// so that no other runner opens the replica while it is being removed.
func (k *replicaRunner) leave(logger *slog.Logger) {
	for err := k.remove(); err != nil; err = k.remove() {
		logger.Error("a shard is not removed completely yet", "err", err)
		k.manager.sleep(openBackoff)
		if k.manager.stop.Err() != nil {
			return // the next start removes the rest
		}
	}
	k.manager.forget(k.shard)
	k.manager.readCatalog() // the shard may have been placed here again meanwhile
}

// remove removes the replica from the disk.
func (k *replicaRunner) remove() error {
	err := os.Rename(k.dir(), k.dir()+removedSuffix)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return k.manager.finishRemoval(k.shard)
}

// finishRemoval removes the log of a shard whose folder was renamed, and then the folder.
func (s *Manager) finishRemoval(shard uint32) error {
	if err := s.o.Logs.DeleteGroup(groupOf(shard)); err != nil {
		return err
	}
	if err := os.RemoveAll(s.dir(shard) + removedSuffix); err != nil {
		return err
	}
	s.work.Go(func() { // on a full disk this may wait for long
		if err := s.o.Logs.Reclaim(s.stop, groupOf(shard)); err != nil && s.stop.Err() == nil {
			s.o.Logger.Warn("the disk space of a removed replica's log is not free yet", "replica", shard, "err", err)
		}
	})
	return nil
}

// attend regularly compares the replica with the catalog until the replica must be closed. It
// returns errGone if this node must not keep the shard any more, and nil or errReopen if the
// replica must be opened again or the manager closes.
func (k *replicaRunner) attend(r *replica.Replica) error {
	tick := time.NewTicker(attendInterval)
	defer tick.Stop()
	ctx, cancel := context.WithCancel(k.manager.stop)
	var copying sync.WaitGroup
	defer copying.Wait()
	defer cancel()
	for {
		if err := k.reconcile(r); err != nil {
			return err
		}
		if p, ok := k.manager.placement(k.shard); ok && p.resharding != nil {
			k.manager.copyOut(ctx, &copying, &k.copier, copySource{r.DB, r.Group, k.shard, func() *engine.Resharding {
				p, _ := k.manager.placement(k.shard)
				return p.resharding
			}})
		}
		select {
		case <-r.Reopen():
			return nil
		case <-k.manager.stop.Done():
			return nil
		case <-k.woken:
		case <-tick.C:
		}
	}
}

// reconcile compares the replica with the catalog. If this node leads the shard's group, the method
// also changes the group to match the catalog. It returns errGone if this node must not keep the
// shard any more, and errReopen if the replica must be opened again.
func (k *replicaRunner) reconcile(r *replica.Replica) error {
	ctx, cancel := context.WithTimeout(k.manager.stop, attendTimeout)
	defer cancel()
	p, ok := k.manager.placement(k.shard)
	if p.Group > k.group.Load() || k.survives(p) {
		return errReopen
	}
	if ok {
		if err := cmp.Or(k.noteNeeded(ctx, r, p), k.rescue(ctx, r, p)); err != nil {
			return err
		}
	}
	if ok && r.Group.Leading() {
		if err := k.lead(ctx, r, p); err != nil && api.CodeOf(err) != api.CodeNotLeader {
			k.manager.logger(k.shard).Warn("the group of a shard does not match the catalog yet", "err", err)
		}
	}
	if ok && slices.Contains(p.Nodes, k.manager.o.Node) {
		return nil
	}
	if p, ok, err := k.present(); err != nil || ok && !k.left(ctx, p) {
		return nil
	}
	return errGone
}

// left reports whether the catalog places a shard on other nodes only, and this node is no longer a
// member of the shard's group.
func (k *replicaRunner) left(ctx context.Context, p catalogEntry) bool {
	if slices.Contains(p.Nodes, k.manager.o.Node) {
		return false
	}
	leader, ok := shardClient{k.manager, p.ShardPlacement}.leader(ctx)
	if !ok {
		return false
	}
	members, err := k.manager.members(ctx, leader, k.shard)
	return err == nil && !slices.ContainsFunc(members, func(m raftgroup.Member) bool { return m.ID == id(k.manager.o.Node) })
}

// lead changes the shard's group, which this node leads, to match the catalog.
func (k *replicaRunner) lead(ctx context.Context, r *replica.Replica, p catalogEntry) error {
	err := r.DB.RaiseVersion(ctx, k.manager.catalog.Version())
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
		address, err := k.manager.address(node)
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
	if p.Nodes[0] != k.manager.o.Node && time.Since(k.transferred) > transferBackoff {
		k.transferred = time.Now()
		return k.handOver(ctx, r, p.Nodes[0])
	}
	return nil
}

// handOver makes another node the leader, if that node answers and keeps up with the log.
func (k *replicaRunner) handOver(ctx context.Context, r *replica.Replica, node uint64) error {
	address, err := k.manager.address(node)
	if err != nil {
		return err
	}
	if !r.Group.KeepsUp(ctx, id(node), address) {
		return nil
	}
	return r.Group.Transfer(id(node))
}
