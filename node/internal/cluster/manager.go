// Package cluster makes a node a member of a cluster.
//
// A Member joins the cluster (join.go), takes part in changes of its members (membership.go,
// remove.go, absent.go), and forwards requests to its leader (forward.go). Its Manager keeps this
// node's replicas of teams and of the shards of distributed collections, and calls the replicas on
// other nodes.
//
// # Where shards live
//
// The cluster's catalog says which nodes keep a shard. Every node has the catalog, because every
// node is a member of the group that replicates it. Each node follows the catalog by itself. It
// opens replicas of the shards that it must keep. It removes its replica of any other shard as soon
// as that shard's group no longer lists the node as a member.
//
// The leader of a shard's group changes the group's members. It first adds the nodes that the
// catalog names. When all of these have caught up, it removes the members that the catalog does not
// name. So the number of copies does not drop while a shard moves. The leader of the cluster moves
// copies away from lost nodes (heal.go), and to new ones (share.go).
//
// # What keeps a replica from voting twice
//
// A node starts a shard's group, together with the other nodes, only if the shard's placement has
// never changed and the node has no data of the group. To remove a replica, a node renames the
// replica's folder, deletes the replica's log and then deletes the folder. So if the store of Raft
// logs still contains the group but there is no folder, the data were lost. The replica then gets
// everything from the other copies, and has no vote until then. Without other copies, it stays
// closed.
//
// A node may also lose both folder and log, for example if it starts with a copy of its directory
// from before the shard existed. So after any loss of its logs, a node starts without a vote in all
// groups that existed before the loss; see mayHaveKept.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine"
	"github.com/vectord/vectord/internal/clock"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/node/internal/replica"
	"github.com/vectord/vectord/replication/logstore"
	"github.com/vectord/vectord/replication/raftgroup"
	"github.com/vectord/vectord/replication/transport"
)

// DefaultReplaceAfter is long enough to restart a node with new software.
const DefaultReplaceAfter = 10 * time.Minute

// managerOptions configure a Manager. All but Metrics, ReplaceAfter, LeaderWait and Fatal are
// required.
type managerOptions struct {
	Node      uint64 // this node's number
	Dir       string // folder of the replicas
	CopyDir   string // folder for copies in progress, on the file system of Dir; the node empties it when it starts
	Transport *transport.Transport
	Logs      *logstore.Store
	Clock     *clock.Node
	Engine    engine.Options        // for the DBs of all replicas
	Tasks     replica.TaskOptions   // for the schedulers of teams; the Manager adds the options that differ between teams
	Metrics   prometheus.Registerer // nil: none
	Tracer    trace.Tracer          // continues the traces of calls from other nodes; nil: none
	// The function ServeRequest answers requests about a team's tasks that other nodes have
	// forwarded. Request and response have the format of HTTP/1.1. The function ServeConn serves
	// the requests on a connection from another node.
	ServeRequest func(ctx context.Context, request []byte) ([]byte, error)
	ServeConn    func(net.Conn) error
	// ReplaceAfter is how long a node may be away before its shards are moved to other nodes; 0:
	// DefaultReplaceAfter.
	ReplaceAfter time.Duration
	RecoverAfter time.Duration // see Config
	LeaderWait   time.Duration // how long requests wait for a shard to have a leader; 0: raftgroup.DefaultLeaderWait
	Recover      bool          // this node becomes the only member of the groups of its shards, see raftgroup.Recover
	Logger       *slog.Logger
	Fatal        func(error) // as in raftgroup.Options
}

// ShardLabel is the label that distinguishes the metrics of groups. For the cluster's group, the
// label has an empty value.
const ShardLabel = "shard"

// Manager manages this node's replicas of teams and of shards, and calls the replicas on other
// nodes. Its methods may be called from any goroutine.
type Manager struct {
	o           managerOptions
	catalog     *engine.DB // set by the method Start, like the next two fields
	coordinator *engine.Coordinator
	cluster     *raftgroup.Group  // the group that all nodes are members of
	copies      transport.Streams // for copies of shards
	events      transport.Streams // for events of teams
	questions   transport.Streams // for questions to quorum-read peers
	started     atomic.Bool
	since       time.Time // when the manager started
	monitor     monitor

	readingCatalog sync.Mutex                              // makes sure that the next field never gets an older catalog
	entries        atomic.Pointer[map[uint32]catalogEntry] // by number of the shard, as of the latest catalog
	led            sync.Map                                // shard (uint32) -> node that led it last (uint64)
	looks          sync.Map                                // shard (uint32) -> last lookup of its leader (*leaderLookup)

	recovered sync.Map // number of a recovered shard's group (uint32) -> shard (uint32)
	// informed is set once the catalog has been up to date. Until then, this node cannot know
	// whether its replicas were replaced by a recovery while it was down.
	informed atomic.Bool

	quorumPeers sync.Map     // ID of a node (string) -> *quorumPeer
	responses   atomic.Int64 // bytes reserved for responses to other nodes

	// local has the copiers of the shards in the main DB, by their numbers. Only the service
	// reshard uses it.
	local map[uint32]*copier

	mu      sync.RWMutex // guards runners
	runners map[uint32]*replicaRunner

	stop   context.Context
	cancel context.CancelFunc
	work   sync.WaitGroup
}

// catalogEntry is the catalog's entry of a shard or a team.
type catalogEntry struct {
	api.ShardPlacement
	collection string
	number     int    // within the collection, as the API counts
	definition []byte // of the collection
	shards     int    // number of shards of the collection
	team       string // empty: it is a shard of a collection
	// resharding is set while new shards get copies of the collection. The new shards are hidden
	// until they replace the present ones.
	resharding *engine.Resharding
	hidden     bool
}

// owner names the owner of the shard: a collection, or a team as teams/NAME.
func (p *catalogEntry) owner() string {
	if p.team != "" {
		return "teams/" + p.team
	}
	return p.collection
}

// Methods of the transport's calls.
const (
	methodGroup  byte = iota + 64 // from a replica's group to the same group on another node
	methodShard                   // to the DB of a shard
	methodTeam                    // requests about tasks; see Transport.HandleWaiting, because they may wait for long
	methodReport                  // asks for a health.Report
)

// newManager returns a Manager. It registers handlers for the calls of other nodes, so call it
// before the transport starts.
func newManager(o managerOptions) *Manager {
	if o.ReplaceAfter == 0 {
		o.ReplaceAfter = DefaultReplaceAfter
	}
	if o.LeaderWait == 0 {
		o.LeaderWait = raftgroup.DefaultLeaderWait
	}
	s := &Manager{o: o, runners: map[uint32]*replicaRunner{}, local: map[uint32]*copier{}}
	s.entries.Store(&map[uint32]catalogEntry{})
	s.stop, s.cancel = context.WithCancel(context.Background())
	o.Transport.Handle(methodGroup, s.handleGroup)
	o.Transport.Handle(methodShard, s.handleShard)
	o.Transport.Handle(methodReport, s.handleReport)
	o.Transport.HandleWaiting(methodTeam, s.handleShard)
	return s
}

// Start begins to follow the catalog, which is in the replica that all nodes keep.
func (m *Manager) Start(main *replica.Replica) (err error) {
	m.catalog, m.coordinator, m.cluster, m.since = main.DB, main.Coordinator, main.Group, time.Now()
	m.started.Store(true)
	if m.events, err = m.o.Transport.Group(eventsGroup); err != nil {
		return err
	}
	m.work.Go(m.serveEvents)
	if m.questions, err = m.o.Transport.Group(questionsGroup); err != nil {
		return err
	}
	m.work.Go(m.serveQuestions)
	entries, err := os.ReadDir(m.o.Dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("list the shards of distributed collections: %w", err)
	}
	var kept []uint32
	for _, e := range entries {
		name, gone := strings.CutSuffix(e.Name(), removedSuffix)
		shard, err := strconv.ParseUint(name, 10, 32)
		if err != nil {
			return fmt.Errorf("%q is not the folder of a shard", filepath.Join(m.o.Dir, e.Name()))
		}
		if gone {
			if err := m.finishRemoval(uint32(shard)); err != nil {
				return err
			}
			continue
		}
		kept = append(kept, uint32(shard))
	}
	m.readCatalog()
	for _, shard := range kept {
		m.keep(shard) // even if the shard is placed elsewhere now: the new nodes may still need this replica
	}
	if m.copies, err = m.o.Transport.Group(copyGroup); err != nil {
		return err
	}
	m.work.Go(m.serveCopies)
	m.keepRunning(m.follow)
	if m.o.Metrics != nil {
		m.o.Metrics.MustRegister(healthMetrics{m})
	}
	m.keepRunning(m.watch)
	m.keepRunning(m.stepDownIfIsolated)
	m.keepRunning(m.catchUp)
	m.work.Go(func() { main.WhileLeading(m.stop, m.heal, m.reshard, m.coordinator.SwitchModels) })
	return nil
}

// Opened waits until all replicas on this node are open. It returns an error if one cannot be
// opened.
func (m *Manager) Opened() error {
	for {
		opened := true
		m.mu.RLock()
		for shard, k := range m.runners {
			if err := k.failure.Load(); err != nil {
				m.mu.RUnlock()
				return fmt.Errorf("replica %d: %w", shard, *err)
			}
			opened = opened && (k.opened.Load() != nil || k.outdated.Load() != nil)
		}
		m.mu.RUnlock()
		if opened {
			return nil
		}
		m.sleep(askBackoff)
	}
}

// Close closes all replicas. Requests that come later are refused.
func (m *Manager) Close() error {
	m.cancel()
	var errs []error
	for _, streams := range []transport.Streams{m.copies, m.events, m.questions} {
		if streams.Opened() {
			errs = append(errs, streams.Close())
		}
	}
	m.work.Wait()
	return errors.Join(errs...)
}

// follow adapts this node's replicas whenever the catalog changes.
func (m *Manager) follow() {
	for {
		changed := m.readCatalog()
		m.mu.RLock()
		for _, k := range m.runners {
			k.wake()
		}
		m.mu.RUnlock()
		select {
		case <-changed:
		case <-m.stop.Done():
			return
		}
	}
}

// readCatalog reads the catalog and starts the replicas that this node must keep. It returns a
// channel that is closed when the catalog changes.
func (m *Manager) readCatalog() <-chan struct{} {
	m.readingCatalog.Lock()
	defer m.readingCatalog.Unlock()
	now, changed, err := m.placements()
	if err != nil {
		m.o.Logger.Error("the placement of shards cannot be read", "err", err)
		return changed
	}
	for shard, p := range now {
		if p.Group != 0 {
			m.recovered.Store(p.Group, shard)
		}
	}
	m.entries.Store(&now)
	for shard, p := range now {
		if slices.Contains(p.Nodes, m.o.Node) {
			m.keep(shard)
		}
	}
	return changed
}

// placements reads all shards and teams from the catalog, by their numbers.
func (m *Manager) placements() (now map[uint32]catalogEntry, changed <-chan struct{}, err error) {
	collections, changed, err := m.catalog.DistributedCollections()
	if err != nil {
		return nil, changed, err
	}
	now = map[uint32]catalogEntry{}
	for _, c := range collections {
		for i, p := range c.Shards {
			now[p.Shard] = catalogEntry{ShardPlacement: p, number: i, collection: c.Name, definition: c.Definition(p.Shard),
				shards: c.Siblings(i), resharding: c.ReplacedBy(p.Shard)}
		}
		if c.Resharding != nil {
			for i, p := range c.Resharding.Shards {
				now[p.Shard] = catalogEntry{ShardPlacement: p, number: i, collection: c.Name, definition: c.Definition(p.Shard),
					shards: c.Resharding.Map().Siblings(i), hidden: true}
			}
		}
	}
	for _, t := range m.catalog.Teams() {
		now[t.Shard] = catalogEntry{ShardPlacement: t.ShardPlacement, team: t.Name}
	}
	return now, changed, nil
}

// keepRunning starts a loop that ends with m.stop, and begins again after a panic. The loop must
// not open replicas, because that applies their logs.
func (m *Manager) keepRunning(loop func()) {
	m.work.Go(func() { service.Keep(m.stop, m.o.Logger, func(context.Context) { loop() }) })
}

// keep starts this node's replica of a shard, unless it runs already.
func (m *Manager) keep(shard uint32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.runners[shard] == nil {
		k := newReplicaRunner(m, shard)
		m.runners[shard] = k
		m.work.Go(k.run)
	}
}

func (m *Manager) forget(shard uint32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.runners, shard)
}

// placement returns where a shard is placed, or false if this node's catalog does not contain the
// shard.
func (m *Manager) placement(shard uint32) (catalogEntry, bool) {
	p, ok := (*m.entries.Load())[shard]
	return p, ok
}

// logger returns a logger that names a shard as the API does. The key replica has the number that
// the shard's folder and its metrics have.
func (m *Manager) logger(shard uint32) *slog.Logger {
	logger := m.o.Logger.With("replica", shard)
	switch p, ok := m.placement(shard); {
	case !ok:
		return logger
	case p.team != "":
		return logger.With("team", p.team)
	default:
		return logger.With("collection", p.collection, "shard", p.number)
	}
}

func (m *Manager) runner(shard uint32) *replicaRunner {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.runners[shard]
}

// Replica returns this node's replica of a shard or a team, or nil if the replica is not open. The
// set may close the replica at any time, so requests use the method hold instead.
func (m *Manager) Replica(shard uint32) *replica.Replica {
	if k := m.runner(shard); k != nil {
		return k.replica()
	}
	return nil
}

// group returns the group of this node's replica of a shard, or nil if the replica is not open.
func (m *Manager) group(shard uint32) *raftgroup.Group {
	if r := m.Replica(shard); r != nil {
		return r.Group
	}
	return nil
}

// Differed returns the latest raftgroup.Group.Differed of this node's open replicas, or the zero
// time if there are none.
func (m *Manager) Differed() (latest time.Time) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	for _, k := range m.runners {
		if r := k.opened.Load(); r != nil && r.Group.Differed().After(latest) {
			latest = r.Group.Differed()
		}
	}
	return latest
}

// EachOpen calls fn for each open replica of this node, which stays open during the call.
func (m *Manager) EachOpen(fn func(*replica.Replica)) {
	for _, k := range m.allRunners() {
		k.users.enter()
		if r := k.opened.Load(); r != nil {
			fn(r)
		}
		k.users.leave()
	}
}

// Shard implements engine.Shards.
func (m *Manager) Shard(p api.ShardPlacement) engine.ShardClient { return shardClient{m, p} }

// hold returns this node's replica of a shard, or nil if this node may not answer with the given
// freshness. The replica stays open until the caller calls the function done.
func (m *Manager) hold(ctx context.Context, shard uint32, fresh freshness) (r *replica.Replica, done func(), err error) {
	k := m.runner(shard)
	if k == nil {
		return nil, nil, nil
	}
	k.users.enter()
	r = k.replica()
	if r == nil || !k.mayAnswer(r, fresh) {
		k.users.leave()
		return nil, nil, nil
	}
	switch fresh {
	case leading:
		err = r.Group.Settled(ctx)
	case confirmed:
		err = r.Group.Synced(ctx)
	case detour:
		err = k.makeCurrent(ctx, r.Group)
	}
	if err != nil {
		k.users.leave()
		return nil, nil, err
	}
	return r, k.users.leave, nil
}

// mayAnswer reports whether the replica may answer a call with the given freshness.
func (rr *replicaRunner) mayAnswer(r *replica.Replica, fresh freshness) bool {
	switch {
	case fresh != stale && rr.manager.mayBeOutdated(rr.shard):
		return false
	case fresh == stale || fresh == detour:
		return r.Group.Votes() // a node that is still joining may lack most of the data
	}
	return r.Group.Leading()
}

// use calls fn with the DB of a shard if this node may answer, and reports whether it may.
func (m *Manager) use(ctx context.Context, shard uint32, fresh freshness,
	fn func(engine.ShardClient) error) (may bool, err error) {
	r, done, err := m.hold(ctx, shard, fresh)
	if r == nil {
		return err != nil, err
	}
	defer done()
	return true, fn(r.DB)
}

// errElsewhere is the response of a node that does not lead a shard's group.
func errElsewhere() error {
	return api.Refuse(api.KindClosed, api.CodeNotLeader, "this node does not lead the shard")
}

// handleShard answers a call from another node. It uses this node's replica of the shard.
func (m *Manager) handleShard(ctx context.Context, _ string, body []byte) ([]byte, error) {
	c, rest, err := splitCall(body)
	switch {
	case err != nil:
		return nil, err
	case c.method == tracedNumber:
		return m.serveTraced(ctx, rest)
	}
	return m.serveCall(ctx, c, rest)
}

// serveCall answers a call with the given header and arguments.
func (m *Manager) serveCall(ctx context.Context, c call, rest []byte) (response []byte, err error) {
	c.shard = m.incoming(c.shard)
	switch c.method {
	case copyStateNumber:
		own, err := m.ownCopy(c.shard)
		if err != nil {
			return nil, err
		}
		return encode(nil, own)
	case recoverNumber:
		return nil, m.recoverHere(ctx, c.shard, rest)
	case membersNumber:
		return m.ownMembers(c.shard)
	case ofTenantNumber:
		return m.serveOfTenant(ctx, rest)
	case guardedNumber:
		return m.serveGuarded(ctx, rest)
	case usageNumber:
		return m.ownTenantUsage(ctx, c.shard)
	case copiesNumber:
		return m.ownCopies(c.shard)
	case requestNumber:
		return m.serveRequest(ctx, c.shard, rest)
	}
	do := handlers[c.method]
	if do == nil {
		return nil, api.Errorf(api.KindUnsupported, "call %d of a shard", c.method)
	}
	ctx, done := m.limitResponse(ctx)
	defer done()
	may, err := m.use(ctx, c.shard, c.freshness, func(db engine.ShardClient) (err error) {
		response, err = do(ctx, db, rest)
		return err
	})
	if !may {
		return nil, errElsewhere()
	}
	return response, err
}

const (
	// All responses to other nodes together may take 1/responsesShare of the memory limit, but at
	// least responsesBytesMin and at most responsesBytesMax.
	responsesShare    = 8
	responsesBytesMin = 64 << 20
	responsesBytesMax = 512 << 20

	// responseFactor is the memory that a response takes, divided by the size of its records. The
	// records stay in memory until the whole response is encoded, and the response's buffer is
	// copied whenever it grows.
	responseFactor = 4
)

// limitResponse counts the memory of a response to another node against the limit for all such
// answers, until the function done is called.
func (m *Manager) limitResponse(ctx context.Context) (limited context.Context, done func()) {
	most := int64(responsesBytesMax)
	if limit := m.o.Engine.Process.MemoryLimit(); limit > 0 {
		most = min(max(limit/responsesShare, responsesBytesMin), most)
	}
	var reserved atomic.Int64
	limited = reqctx.WithResponseBudget(ctx, func(bytes int) error {
		n := int64(bytes) * responseFactor
		if m.responses.Add(n) > most && n > 0 {
			m.responses.Add(-n)
			kind := api.KindOverloaded
			if reserved.Load()+n > most {
				kind = api.KindTooLarge
			}
			return api.Errorf(kind,
				"answers to other nodes would take more than %d bytes: ask for fewer points, or without vectors and payloads",
				most)
		}
		reserved.Add(n)
		return nil
	})
	return limited, func() { m.responses.Add(-reserved.Load()) }
}

// ownMembers returns the members of a shard's group, if this node leads the group.
func (m *Manager) ownMembers(shard uint32) ([]byte, error) {
	g := m.group(shard)
	if g == nil || !g.Leading() {
		return nil, errElsewhere()
	}
	members, err := g.Members()
	if err != nil {
		return nil, err
	}
	return encode(nil, members)
}

// members asks a node for the members of a shard's group. The node refuses if it does not lead the
// group.
func (m *Manager) members(ctx context.Context, node uint64, shard uint32) (members []raftgroup.Member, err error) {
	reply, err := m.callNode(ctx, node, call{shard: shard, method: membersNumber}.append(nil))
	if err == nil {
		err = decode(reply, &members)
	}
	return members, err
}

// handleGroup passes a call from another replica's group to the same group on this node.
func (m *Manager) handleGroup(ctx context.Context, _ string, body []byte) ([]byte, error) {
	c, rest, err := splitCall(body)
	if err != nil {
		return nil, err
	}
	if k := m.runner(m.incoming(c.shard)); k != nil {
		if r := k.replica(); r != nil && k.number() == c.shard {
			return r.Group.HandleCall(ctx, c.method, rest)
		}
	}
	return nil, errElsewhere()
}

// callNode sends a call to the given node. If that is this node, callNode answers the call itself.
func (m *Manager) callNode(ctx context.Context, node uint64, body []byte) ([]byte, error) {
	if node == m.o.Node {
		return m.handleShard(ctx, "", body)
	}
	address, err := m.address(node)
	if err != nil {
		return nil, err
	}
	c, rest, err := splitCall(body)
	if err != nil {
		return nil, err
	}
	if number := m.outgoing(c.shard); number != c.shard {
		body = append(call{number, c.method, c.freshness}.append(make([]byte, 0, len(body))), rest...)
	}
	method := methodShard
	if c.method == requestNumber {
		method = methodTeam
	}
	return callTraced(ctx, c, ofTenant(ctx, c, body), func(ctx context.Context, body []byte) ([]byte, error) {
		return m.o.Transport.Call(ctx, transport.At(id(node), address), method, body)
	})
}

// address returns the address at which a node is reached.
func (m *Manager) address(node uint64) (string, error) {
	if !m.started.Load() {
		return "", errStarting()
	}
	members, err := m.cluster.Members()
	if err != nil {
		return "", err
	}
	for _, member := range members {
		if member.ID == id(node) {
			return member.Address, nil
		}
	}
	return "", api.Refuse(api.KindClosed, api.CodeNotLeader, "node %d is not a member of the cluster", node)
}

func errStarting() error {
	return api.Refuse(api.KindClosed, api.CodeNotLeader, "this node is starting")
}

// id returns a node's ID in groups.
func id(node uint64) string { return strconv.FormatUint(node, 10) }

// peers calls the groups of a shard's other replicas.
type peers struct {
	replica.Peers
	shard uint32 // see replicaRunner.number
}

// Call implements raftgroup.Peers.
func (p peers) Call(ctx context.Context, id, address string, method byte, body []byte) ([]byte, error) {
	return p.Peers.Call(ctx, id, address, methodGroup,
		append(call{shard: p.shard, method: method}.append(make([]byte, 0, callHeadBytes+len(body))), body...))
}

// sleep waits for d, or until the manager closes.
func (m *Manager) sleep(d time.Duration) { _ = service.Sleep(m.stop, d) }
