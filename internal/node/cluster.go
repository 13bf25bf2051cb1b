package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/flags"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/replica"
	"github.com/vectord/vectord/internal/shards"
	"github.com/vectord/vectord/replication/gossip"
	"github.com/vectord/vectord/replication/group"
	"github.com/vectord/vectord/replication/logstore"
	"github.com/vectord/vectord/replication/transport"
	"github.com/vectord/vectord/scheduler"
)

// Cluster makes a node a member of a cluster, whose nodes keep the same data. Listen and Security
// are required.
type Cluster struct {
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

	// ReplaceAfter is how long a node may be away before its teams and its shards of placed
	// collections are moved to other nodes; 0: shards.DefaultReplaceAfter.
	ReplaceAfter time.Duration

	// LeaderWait is how long requests wait for a leader; 0: group.DefaultLeaderWait.
	LeaderWait time.Duration

	recover bool // set by Recover

	// dial and listen replace the network in tests; nil: TCP.
	dial   func(ctx context.Context, address string) (net.Conn, error)
	listen func(address string) (net.Listener, error)
}

const (
	defaultClusterName = "vectord"
	// DefaultLogStore is the default of Cluster.LogStore. docs/decisions/raft-log-store.md has the
	// measurements.
	DefaultLogStore = logstore.Pebble
	// DefaultUpgradeWait is the default of Cluster.UpgradeWait.
	DefaultUpgradeWait = time.Minute
	// DefaultRemoveAfter is the default of Cluster.RemoveAfter. It is long enough for most repairs,
	// and for a node that is off overnight.
	DefaultRemoveAfter = 24 * time.Hour

	raftDir     = "raft"
	snapshotDir = "snapshots"
	logDir      = "log"
	shardsDir   = "shards"

	// groupID is the Raft group of all nodes. Each placed shard and each team has a group of its
	// own.
	groupID = 1

	// joinPause is the time between attempts to become a member. After joinPatience, the log also says
	// if there is no leader. callPatience is how long a node may take to answer a call, and
	// infoPatience how long it may take to send its status.
	joinPause    = 500 * time.Millisecond
	joinPatience = 10 * time.Second
	callPatience = 5 * time.Second
	infoPatience = time.Second
)

// Methods of calls between nodes, besides the calls of replication groups.
const (
	methodJoin byte = iota + 32
	methodRemove
	methodTransfer
	methodInfo
	methodHTTP
	methodGossip
	methodFlags
	methodRelay
	methodClock
	methodSetTime
	methodPurge
)

// cluster holds the parts of a node that only members of a cluster have.
type cluster struct {
	c         Cluster
	logger    *slog.Logger
	id        uint64
	identity  *identity
	clock     *clock.Node
	process   *engine.Process
	transport *transport.Transport
	store     *logstore.Store
	logs      *logstore.Group
	db        *engine.DB   // set by the method start, like the next field
	group     *group.Group // of all nodes
	shards    *shards.Set  // of placed collections and teams
	overdue   atomic.Int64 // number of members that have been absent for too long; set by removeAbsent
	settled   atomic.Bool  // set by settle
	carrier   *gossip.Carrier
	gossip    *gossip.Gossip
	answer    atomic.Pointer[Answerer] // answers requests that other nodes forward
	adding    chan struct{}            // has an element while the method add runs

	stop    context.Context
	cancel  context.CancelFunc
	joining sync.WaitGroup // counts the goroutines that methods of cluster start; they end when the context stop ends
}

// openCluster opens everything that a member of a cluster needs, except the group. It returns nil
// for a node on its own. The caller closes the result. The parameters db and tasks hold the options
// for placed shards and teams.
func openCluster(c *Config, db engine.Options, tasks scheduler.Options,
	metrics prometheus.Registerer) (*cluster, error) {
	if c.Cluster == nil {
		if c.FS != nil {
			return nil, nil
		}
		if isNode(c.DataDir) {
			return nil, vectord.Errorf(vectord.KindConflict,
				"data directory %q belongs to a node of a cluster: start it with --cluster-listen", c.DataDir)
		}
		if _, err := os.Stat(filepath.Join(c.DataDir, shardsDir)); err == nil {
			return nil, vectord.Errorf(vectord.KindConflict,
				"data directory %q has collections with a replication_factor, which need a cluster: start it with --cluster-listen",
				c.DataDir)
		}
		return nil, nil
	}
	identity, err := openIdentity(c.DataDir)
	if err != nil {
		return nil, err
	}
	id := identity.ID
	k := &cluster{c: *c.Cluster, logger: c.Logger, process: db.Process, id: id, identity: identity,
		clock: clock.Member(c.machineClock), adding: make(chan struct{}, 1)}
	k.stop, k.cancel = context.WithCancel(context.Background())
	if k.c.Name == "" {
		k.c.Name = defaultClusterName
	}
	if k.c.UpgradeWait == 0 {
		k.c.UpgradeWait = DefaultUpgradeWait
	}
	if k.c.RemoveAfter == 0 {
		k.c.RemoveAfter = DefaultRemoveAfter
	}
	if k.c.LeaderWait == 0 {
		k.c.LeaderWait = group.DefaultLeaderWait
	}
	if k.c.LogStore == "" {
		k.c.LogStore = DefaultLogStore
	}
	o := transport.Options{Cluster: k.c.Name, Advertise: k.c.Advertise, Node: strconv.FormatUint(id, 10),
		Security: k.c.Security, Logger: c.Logger, Dial: k.c.dial, Listen: k.c.listen, Registerer: metrics}
	if k.transport, err = transport.Listen(k.c.Listen, o); err != nil {
		return nil, fmt.Errorf("--cluster-listen: %w", err)
	}
	if k.store, err = k.openLogs(c); err != nil {
		return nil, errors.Join(err, k.transport.Close())
	}
	if identity.copied {
		c.Logger.Warn(
			"this data directory is a copy, perhaps an old one: the node has no vote until it has caught up with the others")
		err = forgetAll(k.store, c.DataDir)
	}
	if err == nil {
		err = identity.save()
	}
	if err == nil {
		k.logs, err = k.store.Group(groupID)
	}
	if err != nil {
		return nil, errors.Join(err, k.transport.Close(), k.store.Close())
	}
	if k.carrier, err = gossip.NewCarrier(k.transport, gossipGroup, methodGossip); err != nil {
		return nil, errors.Join(err, k.transport.Close(), k.store.Close())
	}
	k.shards = shards.New(shards.Options{Node: id, Dir: filepath.Join(c.DataDir, shardsDir),
		CopyDir: filepath.Join(c.DataDir, backupDir), Transport: k.transport, Logs: k.store, Engine: db, Tasks: tasks,
		Clock: k.clock, Metrics: metrics, Tracer: c.Tracer, Answer: k.forwarded, ServeConn: k.serveConn,
		Recover: k.c.recover, ReplaceAfter: k.c.ReplaceAfter, LeaderWait: k.c.LeaderWait, Logger: c.Logger, Fatal: c.Fatal})
	return k, nil
}

// options returns the options of the group of all nodes.
func (k *cluster) options() group.Options {
	return group.Options{
		ID:             strconv.FormatUint(k.id, 10),
		Logs:           k.logs,
		Peers:          replica.Peers{Transport: k.transport},
		SnapshotDir:    filepath.Join(k.identity.dataDir, raftDir, snapshotDir),
		RecallPatience: recallPatience,
		Others:         k.identity.others(),
		Promote:        func() error { return k.identity.note(true) },
		LeaderWait:     k.c.LeaderWait,
	}
}

// membership returns the options with which the node's main replica joins the group of all nodes.
func (k *cluster) membership() *replica.Group {
	return &replica.Group{Number: groupID, Transport: k.transport, Options: k.options(), Begin: k.begin}
}

// begin starts a cluster if the node is not a member of one yet and Cluster.Join is empty. If the
// function Recover opens the node, the method makes the node the only member of its cluster.
func (k *cluster) begin(r *replica.Replica, o group.Options) error {
	index, _, err := r.LastApplied()
	if err != nil {
		return err
	}
	known, err := group.Known(o)
	switch {
	case err != nil:
		return err
	case known:
	case len(k.c.Join) == 0:
		if err = r.DB.RaiseVersionAlone(); err == nil {
			err = r.DB.PlaceAlone(k.id, k.shards.Has)
		}
		if err == nil {
			err = r.DB.BeginLog()
		}
		if err == nil {
			err = group.Bootstrap(r, o)
		}
		if err != nil {
			return fmt.Errorf("start a cluster: %w", err)
		}
	case index > 0:
		return vectord.Errorf(vectord.KindConflict,
			"data directory %q has data, which joining a cluster would replace: "+
				"join with an empty directory, or start a cluster with this one and let the others join it",
			k.identity.dataDir)
	default:
		if err := shards.MarkNew(k.logs); err != nil {
			return err
		}
	}
	if k.c.recover {
		if err := r.DB.BeginLog(); err != nil { // clients may know entries that only the lost nodes had
			return err
		}
		if err := k.identity.note(false); err != nil { // otherwise the node would wait for the lost nodes
			return err
		}
		if err := group.Recover(recovered{r, k}, o); err != nil {
			return err
		}
	}
	return nil
}

// recovered is the state of a node that becomes the only member of its cluster. When all entries of
// the log have been applied, Checkpoint also makes the node the only one that keeps its shards.
type recovered struct {
	*replica.Replica
	k *cluster
}

// Checkpoint implements group.State.
func (r recovered) Checkpoint(dir string) error {
	if err := r.DB.PlaceAlone(r.k.id, r.k.shards.Has); err != nil {
		return err
	}
	return r.Replica.Checkpoint(dir)
}

// start connects this node to the other nodes. r is this node's replica of the data that all nodes
// keep, and f manages the feature flags in that replica.
func (k *cluster) start(r *replica.Replica, f *flags.Keeper, metrics prometheus.Registerer) error {
	k.db, k.group = r.DB, r.Group
	for _, m := range []byte{group.MethodPropose, group.MethodTerm, group.MethodReadIndex, group.MethodApplied,
		group.MethodMeet, group.MethodTrail, group.MethodRoll} {
		k.transport.Handle(m, func(ctx context.Context, _ string, body []byte) ([]byte, error) {
			return k.group.HandleCall(ctx, m, body)
		})
	}
	k.transport.Handle(methodJoin, handled(k.admit))
	k.transport.Handle(methodRemove, handled(k.remove))
	k.transport.Handle(methodTransfer, handled(k.transferTo))
	k.transport.Handle(methodInfo, k.handleInfo)
	k.transport.Handle(methodFlags, func(ctx context.Context, _ string, body []byte) ([]byte, error) {
		return nil, f.Measured(ctx, body)
	})
	k.transport.HandleWaiting(methodHTTP, k.handleHTTP)
	k.transport.HandleWaiting(methodRelay, func(ctx context.Context, _ string, body []byte) ([]byte, error) {
		return k.forwarded(ctx, body)
	})
	k.serveClock(r, metrics)
	k.transport.SetLog(k.db.LogID())
	k.transport.Start()
	if err := k.openGossip(metrics); err != nil {
		return err
	}
	k.transport.SetLocator(k.seen)
	if metrics != nil {
		metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "vectord_cluster_overdue_members",
			Help: "Absent members that cannot be removed: too few voters would be left, or their copies cannot move. Only the leader knows."},
			func() float64 { return float64(k.overdue.Load()) }))
	}
	if err := k.shards.Start(k.db, k.group); err != nil {
		return err
	}
	k.joining.Go(k.followClocks)
	k.joining.Go(k.join)
	k.joining.Go(k.settle)
	k.joining.Go(k.raiseVersion)
	k.joining.Go(k.removeLeaving)
	if k.c.RemoveAfter > 0 {
		k.joining.Go(k.removeAbsent)
	}
	return nil
}

// close disconnects the node from the cluster. It also stops the replica r, unless r is nil.
func (k *cluster) close(r *replica.Replica) error {
	k.cancel()
	k.joining.Wait()
	errs := []error{k.shards.Close()}
	if k.gossip != nil {
		errs = append(errs, k.gossip.Close())
	} else {
		errs = append(errs, k.carrier.Shutdown())
	}
	if r != nil {
		errs = append(errs, r.Stop()) // before the transport, which waits for its handlers
	}
	return errors.Join(append(errs, k.transport.Close(), k.store.Close())...)
}

// recallPatience is how long a node that has lost a part of its log waits for a leader that can
// send it that part.
const recallPatience = 8 * time.Second

// settlePatience is how long a starting node waits for a leader. An election may take that long.
const settlePatience = 5 * time.Second

// settle waits until this node has everything that the other nodes have. The node may have been
// away for long. If its process was killed, it may also have entries at the end of its log that it
// has not applied yet, because only the leader knows whether these entries are committed. Without a
// leader, the node continues with what it has.
func (k *cluster) settle() {
	for k.stop.Err() == nil {
		ctx, cancel := context.WithTimeout(k.stop, settlePatience)
		err := k.group.Synced(ctx)
		cancel()
		leader, _ := k.group.Leader()
		if err != nil && leader != "" {
			continue // there is a leader, but catching up takes longer than settlePatience
		}
		if err != nil && k.group.Votes() { // a node without a vote does not answer yet
			k.logger.Warn("there is no leader: answering with the data of this node", "err", err)
		}
		if err == nil {
			k.clock.Await(k.stop)
		}
		k.settled.Store(true)
		return
	}
}

// join sends this node's address to the cluster whenever the list of members lacks it. The cluster
// may also have removed the node while the node was away. The node's own log then still lists it,
// but it finds no leader. So join also sends the address if there is no leader.
//
// If the node's log says that it was removed, somebody wanted that, and the node returns only after
// a restart.
func (k *cluster) join() {
	body, err := json.Marshal(joinRequest{ID: strconv.FormatUint(k.id, 10), Address: k.transport.Addr().String(),
		Commands: engine.CommandVersion})
	if err != nil {
		panic(err) // impossible for strings and numbers
	}
	begun, was, removed := time.Now(), false, false
	said := map[string]string{} // address -> last error logged, so that a lasting error is not logged again
	for k.stop.Err() == nil {
		known, member, current := k.listed()
		leader, _ := k.group.Leader()
		switch was = was || member; {
		case removed:
		case was && known && !member:
			k.logger.Warn("this node was removed from its cluster, and refuses requests: stop it")
			removed = true
		case !current || leader == "":
			k.askToJoin(body, member, time.Since(begun) > joinPatience, said)
		}
		select {
		case <-time.After(joinPause):
		case <-k.stop.Done():
		}
	}
}

// askToJoin sends body to the servers that may know the leader, until one accepts it. It logs why
// others did not. Shortly after a start it is normal that there is no leader yet.
func (k *cluster) askToJoin(body []byte, member, late bool, said map[string]string) {
	for _, address := range k.seeds() {
		ctx, cancel := context.WithTimeout(k.stop, callPatience)
		_, err := k.transport.Call(ctx, address, methodJoin, body)
		cancel()
		if err == nil || k.stop.Err() != nil {
			return
		}
		refused := vectord.KindOf(err) == vectord.KindConflict || // for example by a node of another cluster
			vectord.CodeOf(err) == vectord.CodeUpgrade
		if text := err.Error(); said[address] != text &&
			(refused || !member && (late || vectord.CodeOf(err) != vectord.CodeNotLeader)) {
			said[address] = text
			k.logger.Warn("this node could not join the cluster yet", "asked", address, "err", err)
		}
	}
}

// seeds returns the addresses of nodes that may know the leader. A node without data joins only the
// cluster of Cluster.Join. Gossip may also know nodes of another cluster that used its address.
func (k *cluster) seeds() []string {
	seeds := k.c.Join
	if members, err := k.group.Members(); err == nil {
		for _, m := range members {
			if m.ID != strconv.FormatUint(k.id, 10) {
				seeds = append(seeds[:len(seeds):len(seeds)], m.Address)
			}
		}
	}
	for _, m := range k.gossip.Members() {
		if k.db.LogID() != 0 && m.Addresses.Raft != "" && m.ID != strconv.FormatUint(k.id, 10) {
			seeds = append(seeds[:len(seeds):len(seeds)], m.Addresses.Raft)
		}
	}
	if len(seeds) == 0 {
		return []string{k.transport.Addr().String()} // this node is the only member, and its address has changed
	}
	return seeds
}

// listed reports what this node's log says about members: whether there are any, whether this node
// is one, and whether its present address is in the list.
func (k *cluster) listed() (known, member, current bool) {
	members, err := k.group.Members()
	if err != nil {
		return false, false, false
	}
	for _, m := range members {
		if m.ID == strconv.FormatUint(k.id, 10) {
			return true, true, m.Address == k.transport.Addr().String()
		}
	}
	return len(members) > 0, false, false
}

type joinRequest struct {
	ID        string `json:"id"`
	Address   string `json:"address"`
	Commands  uint32 `json:"commands"` // highest version of commands that the node supports; 0: only version 1
	Forwarded bool   `json:"forwarded"`
}

// memberRequest is the body of methodRemove and methodTransfer.
type memberRequest struct {
	ID        string `json:"id"`
	Forwarded bool   `json:"forwarded"`
}

// handled returns a handler of requests in JSON that have no answer.
func handled[T any](do func(context.Context, T) error) transport.Handler {
	return func(ctx context.Context, _ string, body []byte) ([]byte, error) {
		var r T
		if err := json.Unmarshal(body, &r); err != nil {
			return nil, vectord.Errorf(vectord.KindInvalid, "malformed call: %v", err)
		}
		return nil, do(ctx, r)
	}
}

// admit lets a node join the cluster, if it can apply the log's commands.
func (k *cluster) admit(ctx context.Context, r joinRequest) error {
	if active := k.db.Version(); max(r.Commands, 1) < active {
		return vectord.Refuse(vectord.KindUnsupported, vectord.CodeUpgrade,
			"version %d of the log's commands is active, but the new node only knows version %d: start it with a newer vectord",
			active, max(r.Commands, 1))
	}
	if known, _, _ := k.listed(); !known {
		return vectord.Refuse(vectord.KindClosed, vectord.CodeNotLeader,
			"this server is not in a cluster either: unless there is one already, start one server without --cluster-join")
	}
	err := k.add(ctx, r)
	if vectord.CodeOf(err) == vectord.CodeNotLeader && !r.Forwarded {
		r.Forwarded = true
		err = k.callLeader(ctx, methodJoin, r)
	}
	return err
}

// add makes a node a member, or stores its new address. It refuses if another node runs at this
// address, or if a copy of this node runs elsewhere.
func (k *cluster) add(ctx context.Context, r joinRequest) error {
	select {
	case k.adding <- struct{}{}: // otherwise add could replace an address that a member has just sent
		defer func() { <-k.adding }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := k.mustLead(); err != nil {
		return err
	}
	members, err := k.group.Members()
	if err != nil {
		return err
	}
	known := slices.ContainsFunc(members, func(m group.Member) bool { return m.ID == r.ID })
	for _, m := range members {
		if (m.ID == r.ID) == (m.Address == r.Address) {
			continue
		}
		p, err := k.ask(ctx, m)
		switch {
		case m.ID == r.ID && err == nil && p.Address != r.Address:
			return vectord.Errorf(vectord.KindConflict,
				"a server with a copy of the same data directory runs at %s: stop one of the two, and let it join with an empty directory",
				p.Address)
		case m.ID == r.ID || err == nil && p.Address != m.Address: // one of the two has moved
		case vectord.KindOf(err) != vectord.KindConflict:
			return vectord.Errorf(vectord.KindExists,
				"address %s belongs to member %s: if that node has lost its data, remove it first", m.Address, m.ID)
		case !known:
			k.logger.Warn("a member has lost its data: it is removed, and the new node at its address takes its place",
				"member", m.ID, "address", m.Address, "node", r.ID)
			if err := k.group.Remove(ctx, m.ID); err != nil {
				return err
			}
		}
	}
	id, _ := strconv.ParseUint(r.ID, 10, 64)
	if _, left := k.db.Leaving()[id]; left && !known { // otherwise it would be removed again
		if err := k.db.UnmarkLeaving(ctx, id); err != nil {
			return err
		}
	}
	return k.group.Add(r.ID, r.Address)
}

func (k *cluster) remove(ctx context.Context, r memberRequest) error {
	return k.asLeader(ctx, methodRemove, r, func() error { return k.group.Remove(ctx, r.ID) })
}

func (k *cluster) transferTo(ctx context.Context, r memberRequest) error {
	return k.asLeader(ctx, methodTransfer, r, func() error { return k.group.Transfer(r.ID) })
}

// asLeader makes a change if this node leads. Otherwise it passes the request to the leader, unless
// another node has already done so.
func (k *cluster) asLeader(ctx context.Context, method byte, r memberRequest, change func() error) error {
	err := k.mustLead()
	if err == nil {
		err = change()
	}
	if vectord.CodeOf(err) == vectord.CodeNotLeader && !r.Forwarded {
		r.Forwarded = true
		err = k.callLeader(ctx, method, r)
	}
	return err
}

func (k *cluster) mustLead() error {
	if !k.group.Leading() {
		return vectord.Refuse(vectord.KindClosed, vectord.CodeNotLeader, "this node does not lead")
	}
	return nil
}

func (k *cluster) callLeader(ctx context.Context, method byte, request any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	return k.sendLeader(ctx, method, body)
}

func (k *cluster) sendLeader(ctx context.Context, method byte, body []byte) error {
	id, address := k.group.Leader()
	if address == "" {
		return vectord.Refuse(vectord.KindClosed, vectord.CodeNotLeader, "no leader is known")
	}
	_, err := k.transport.Call(ctx, transport.At(id, address), method, body)
	return err
}

// toFlags sends the metrics of this node to the leader, which uses them to check the guards of
// feature flags.
func (k *cluster) toFlags(ctx context.Context, metrics []byte) error {
	ctx, cancel := context.WithTimeout(ctx, infoPatience)
	defer cancel()
	return k.sendLeader(ctx, methodFlags, metrics)
}

// handleInfo answers with this node's status.
func (k *cluster) handleInfo(context.Context, string, []byte) ([]byte, error) {
	return json.Marshal(k.self())
}

func (k *cluster) self() vectord.Peer {
	s := k.group.Status()
	return vectord.Peer{ID: k.id, Address: k.transport.Addr().String(), Version: vectord.Version, Leader: s.Leading,
		Alive: true, Applied: s.Applied, Term: s.Term}
}

// ask asks a member for its status.
func (k *cluster) ask(ctx context.Context, m group.Member) (p vectord.Peer, err error) {
	ctx, cancel := context.WithTimeout(ctx, infoPatience)
	defer cancel()
	b, err := k.transport.Call(ctx, transport.At(m.ID, m.Address), methodInfo, nil)
	if err == nil {
		err = json.Unmarshal(b, &p)
	}
	return p, err
}

// peers returns all members, with the status of those that answer.
func (k *cluster) peers(ctx context.Context) ([]vectord.Peer, error) {
	members, err := k.group.Members()
	if err != nil {
		return nil, err
	}
	all := make([]vectord.Peer, len(members))
	var asked sync.WaitGroup
	for i, m := range members {
		asked.Go(func() {
			if m.ID == strconv.FormatUint(k.id, 10) {
				all[i] = k.self()
			} else if p, err := k.ask(ctx, m); err == nil {
				all[i] = p
			}
			all[i].ID, _ = strconv.ParseUint(m.ID, 10, 64) // every node's id is a number
			k.heard(&all[i])
			all[i].Address, all[i].Voter, all[i].Leader = m.Address, m.Voter, m.Leader
		})
	}
	asked.Wait()
	return all, nil
}

// Recover makes a node the only member of its cluster, and the only node that keeps the shards and
// teams of which it has a copy. The node keeps all data that it has. Use Recover only if the
// cluster has lost its majority for good. The node that c configures must not be running. The other
// nodes must not be started with their old data again; they can join as new nodes.
func Recover(c Config) error {
	if _, err := os.Stat(filepath.Join(c.DataDir, raftDir)); err != nil && !isNode(c.DataDir) {
		return fmt.Errorf("data directory %q has no data of a cluster's node: %w", c.DataDir, err)
	}
	own := *c.Cluster
	own.recover, own.Join = true, nil
	c.Cluster = &own
	n, err := Open(c)
	if err != nil {
		return err
	}
	return errors.Join(n.cluster.shards.Opened(), n.Close())
}

// Membership is a node's view of its cluster. Its methods may be called from any goroutine.
type Membership struct{ k *cluster }

// Membership returns the node's view of its cluster, or nil for a node on its own.
func (n *Node) Membership() *Membership {
	if n.cluster == nil {
		return nil
	}
	return &Membership{n.cluster}
}

// Self returns the node's number.
func (m *Membership) Self() uint64 { return m.k.id }

// Peers returns all nodes, with the status of those that answer within a second.
func (m *Membership) Peers(ctx context.Context) ([]vectord.Peer, error) { return m.k.peers(ctx) }

// Health asks all nodes about their copies, and returns the health of the cluster. It takes up to
// three seconds, and needs no leader.
func (m *Membership) Health(ctx context.Context) (*health.Cluster, error) {
	return m.k.shards.Health(ctx)
}

// LastHealth returns the health of the cluster as of a few seconds ago, without waiting. It returns
// nil right after the node's start.
func (m *Membership) LastHealth() *health.Cluster { return m.k.shards.LastHealth() }

// Ready returns nil once this node has caught up, and has got its copies of shards and teams. It
// does not wait for groups that lack a majority.
func (m *Membership) Ready() error {
	if err := m.CaughtUp(); err != nil {
		return err
	}
	return m.k.shards.Complete()
}

// Connected reports whether this node has been in touch with a leader within the last seconds.
func (m *Membership) Connected() bool { return m.k.shards.Connected() }

// TransferLeadership makes a node the leader. If id is 0, it chooses any node that can lead.
func (m *Membership) TransferLeadership(ctx context.Context, id uint64) error {
	r := memberRequest{}
	if id != 0 {
		r.ID = strconv.FormatUint(id, 10)
	}
	return m.k.transferTo(ctx, r)
}

// MoveShard moves a shard of a placed collection to the nodes in p.
func (m *Membership) MoveShard(ctx context.Context, collection string, p vectord.ShardPlacement) error {
	return m.k.shards.MoveShard(ctx, collection, p)
}

// RecoverShard makes a shard or a team that has lost its majority continue with its best copy.
func (m *Membership) RecoverShard(ctx context.Context, p vectord.ShardPlacement, acceptLoss bool) error {
	return m.k.shards.Recover(ctx, p.Shard, acceptLoss)
}

// Reshard begins to change the number of shards of a placed collection.
func (m *Membership) Reshard(ctx context.Context, collection string, shards int) error {
	return m.k.db.Reshard(ctx, collection, shards)
}

// AbortResharding ends a change of the number of shards, which then stays as it is.
func (m *Membership) AbortResharding(ctx context.Context, collection string) error {
	return m.k.db.AbortResharding(ctx, collection)
}

// Leading reports whether this node is the leader of the cluster.
func (m *Membership) Leading() bool { return m.k.group.Leading() }

// CaughtUp returns nil once this node has caught up with the others since its start, or has waited
// for a leader in vain. A node without a vote never counts as caught up.
func (m *Membership) CaughtUp() error {
	if m.k.settled.Load() && m.k.group.Votes() {
		return nil
	}
	text := "this node has not caught up with the cluster yet"
	switch known, member, _ := m.k.listed(); {
	case !known:
		text = "this node has not joined a cluster yet"
	case !member:
		text = "this node was removed from its cluster"
	}
	return vectord.Refuse(vectord.KindClosed, vectord.CodeNotLeader, "%s", text)
}

// DifferenceRecent is for how long operators are told that replicas had different data.
const DifferenceRecent = time.Hour

// Differed reports whether one of this node's replicas has recently had other data than a replica
// on another node, and how long ago that was.
func (m *Membership) Differed() (ago time.Duration, recently bool) {
	ago = min(time.Since(m.k.group.Differed()), time.Since(m.k.shards.Differed()))
	return ago, ago < DifferenceRecent
}

// Index returns the index of the last entry that this node has applied.
func (m *Membership) Index() uint64 { return m.k.group.Index() }

// LogID returns the number of the log to which the result of Index refers.
func (m *Membership) LogID() uint32 { return m.k.db.LogID() }

// Synced returns once this node has everything that was acknowledged before the call, so that a
// read after it is linearizable.
func (m *Membership) Synced(ctx context.Context) error { return m.k.group.Synced(ctx) }

// Current does the same as Synced for the request of a client. It fails with CodeNotLeader if the
// client should ask another node.
func (m *Membership) Current(ctx context.Context) error { return m.k.group.Current(ctx) }

// refreshTimeout is how long Refresh may take.
const refreshTimeout = 500 * time.Millisecond

// Refresh does the same as Current if that is possible at once. It is for requests that must also
// be answered without a leader.
func (m *Membership) Refresh(ctx context.Context) {
	if leader, _ := m.k.group.Leader(); leader != "" {
		ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
		defer cancel()
		_ = m.Current(ctx) // the caller goes on with the data of this node
	}
}

// Relay sends a request to a node that hears the leader, if this node does not. Otherwise the
// answer is nil.
func (m *Membership) Relay(ctx context.Context, request []byte) ([]byte, error) {
	id, address, ok := m.k.group.Detour()
	if !ok {
		return nil, nil
	}
	return m.k.transport.Call(ctx, transport.At(id, address), methodRelay, request)
}

// Fresh waits until this node lags behind the leader by at most the duration within.
func (m *Membership) Fresh(ctx context.Context, within time.Duration) error {
	return m.k.group.Fresh(ctx, within)
}

// sessionPatience is how long Applied waits for an entry before it asks whether the log has it.
const sessionPatience = 100 * time.Millisecond

// Applied returns once this node has applied the entry at index, or everything that the log has.
// The log may end before a client's index if all nodes were started from older copies of their data
// directories.
func (m *Membership) Applied(ctx context.Context, index uint64) error {
	brief, cancel := context.WithTimeout(ctx, sessionPatience)
	defer cancel()
	if m.k.group.Applied(brief, index) == nil {
		return nil
	}
	return m.Current(ctx)
}

// Forward sends a request to the leader and returns the leader's answer. If there is no leader, the
// method waits for one. If this node has become the leader, the answer is nil.
func (m *Membership) Forward(ctx context.Context, request []byte) ([]byte, error) {
	for patience := time.Now().Add(m.k.c.LeaderWait); ; {
		if m.Leading() {
			return nil, nil
		}
		err := vectord.Refuse(vectord.KindClosed, vectord.CodeNotLeader, "the cluster has no leader at present")
		if id, address := m.k.group.Leader(); id != "" && id != strconv.FormatUint(m.k.id, 10) {
			var answer []byte
			answer, err = group.WhileLeading(ctx, func() bool {
				now, _ := m.k.group.Leader()
				return now != "" && now != id
			}, func(ctx context.Context) ([]byte, error) {
				return m.k.transport.Call(ctx, transport.At(id, address), methodHTTP, request)
			})
			if err == nil {
				return answer, nil
			}
		}
		if vectord.CodeOf(err) != vectord.CodeNotLeader && !errors.Is(err, transport.ErrUnreachable) ||
			time.Now().After(patience) {
			return nil, err
		}
		select {
		case <-time.After(forwardPause):
		case <-ctx.Done():
			return nil, err
		}
	}
}

// forwardPause is the time between attempts to find the leader.
const forwardPause = 20 * time.Millisecond

// Answerer is the part of the HTTP server that answers requests from other nodes.
type Answerer interface {
	// ServeForwarded answers a request. Request and answer have the format of HTTP/1.1. If the request
	// waits for an event, it stops waiting when ctx ends.
	ServeForwarded(ctx context.Context, request []byte) ([]byte, error)
	// ServeConn answers the requests on a connection until the connection ends, and then closes it.
	ServeConn(conn net.Conn) error
}

// Answer sets the server that answers requests from other nodes.
func (m *Membership) Answer(a Answerer) { m.k.answer.Store(&a) }

// forwarded answers a request that another node has forwarded.
func (k *cluster) forwarded(ctx context.Context, request []byte) ([]byte, error) {
	if a := k.answer.Load(); a != nil {
		return (*a).ServeForwarded(ctx, request)
	}
	return nil, errStarting()
}

// serveConn answers the requests on a connection from another node.
func (k *cluster) serveConn(conn net.Conn) error {
	if a := k.answer.Load(); a != nil {
		return (*a).ServeConn(conn)
	}
	return errors.Join(errStarting(), conn.Close())
}

func errStarting() error {
	return vectord.Refuse(vectord.KindClosed, vectord.CodeNotLeader, "this node is starting")
}

// handleHTTP answers a request that another node has forwarded to the leader. If this node does not
// lead any more, the request has no effect.
func (k *cluster) handleHTTP(ctx context.Context, _ string, body []byte) ([]byte, error) {
	if err := k.mustLead(); err != nil {
		return nil, err
	}
	return k.forwarded(ctx, body)
}
