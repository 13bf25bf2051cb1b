package cluster

import (
	"context"
	"errors"
	"math"
	"net"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/reqctx"
	"github.com/vectord/vectord/internal/service"
	"github.com/vectord/vectord/node/internal/replica"
	"github.com/vectord/vectord/scheduler"
)

// The nodes keep a team in the same way as a shard. The team's replicas have a scheduler, but no
// collections. The scheduler's commands are in the log of the team's group. The leader of the group
// answers all requests about the team's tasks. Other nodes forward these requests unchanged to the
// leader.

// eventsGroup is the number of the transport's group that carries streams of events.
const eventsGroup = math.MaxUint32 - 2

// tasks returns the options of the scheduler that keeps a team's tasks.
func (m *Manager) tasks(shard uint32, team string) *replica.TaskOptions {
	o := m.o.Tasks
	o.Team, o.Points, o.Logger = team, points{m, shard}, m.o.Logger.With("team", team)
	o.Metrics = replica.WithLabel(m.o.Metrics, scheduler.TeamLabel, team)
	return &o
}

// points delivers the points that a team's completed tasks write to collections. The collections do
// not share the team's log.
type points struct {
	manager *Manager
	team    uint32
}

// PrepareWrites implements scheduler.Points.
func (p points) PrepareWrites(ctx context.Context, e *api.Effects) (logentry.EffectWrites, error) {
	// Another node may have changed a collection or an alias a moment ago.
	if err := p.manager.cluster.Current(ctx); err != nil {
		return logentry.EffectWrites{}, err
	}
	return p.manager.coordinator.PrepareWrites(ctx, e, true)
}

// Deliver implements scheduler.Points.
func (p points) Deliver(ctx context.Context, to uint32, d logentry.Delivery) (logentry.Delivered, error) {
	d.From = uint64(p.team)
	return p.manager.coordinator.Deliver(ctx, to, d)
}

// Overlapping implements scheduler.Points.
func (p points) Overlapping(ctx context.Context, to uint32) ([]uint32, error) {
	return p.manager.coordinator.Overlapping(ctx, to)
}

// Led returns the replica of a team, or nil if this node does not lead the team. The replica
// stays open until the caller calls the function done.
func (m *Manager) Led(ctx context.Context, t api.Team) (r *replica.Replica, done func(), err error) {
	fresh := leading
	if reqctx.Linearizable(ctx) {
		fresh = confirmed
	}
	return m.hold(ctx, t.Shard, fresh)
}

// electionWait is how long AwaitElection waits at most. It is short, because a node that is cut off
// never learns of a leader, and its clients should soon try another node.
const electionWait = 3 * time.Second

// AwaitElection waits while a team has no leader and this node may become its leader.
func (m *Manager) AwaitElection(ctx context.Context, t api.Team) {
	ctx, cancel := context.WithTimeout(ctx, electionWait)
	defer cancel()
	for slices.Contains(t.Nodes, m.o.Node) && ctx.Err() == nil && m.stop.Err() == nil {
		if g := m.group(t.Shard); g != nil {
			if leader, _ := g.Leader(); g.Leading() || leader != "" && leader != id(m.o.Node) {
				return
			}
		}
		_ = service.Sleep(ctx, askBackoff)
	}
}

// Forward sends a request to the leader of a team and returns the response. Request and response
// have the format of HTTP/1.1. If there is no leader, the method waits for one.
func (m *Manager) Forward(ctx context.Context, t api.Team, request []byte) ([]byte, error) {
	c := call{shard: t.Shard, method: requestNumber}
	response, err := shardClient{m, t.ShardPlacement}.send(ctx, c,
		append(c.append(make([]byte, 0, callHeadBytes+len(request))), request...), mutating)
	if api.CodeOf(err) == api.CodeShardUnavailable {
		return nil, errLeaderless(t)
	}
	return response, err
}

func errLeaderless(t api.Team) error {
	return api.Refuse(api.KindClosed, api.CodeNotLeader,
		"team %q has no leader that answers at present", t.Name)
}

// serveRequest answers a request that another node has forwarded, if this node leads the team.
func (m *Manager) serveRequest(ctx context.Context, shard uint32, request []byte) ([]byte, error) {
	if g := m.group(shard); g == nil || !g.Leading() || m.mayBeOutdated(shard) {
		return nil, errElsewhere()
	}
	return m.o.ServeRequest(ctx, request)
}

// Connect returns a connection to the HTTP server of the node that leads a team. If there is no
// leader, the method waits for one.
func (m *Manager) Connect(ctx context.Context, t api.Team) (net.Conn, error) {
	for deadline := time.Now().Add(m.o.LeaderWait); ctx.Err() == nil && time.Now().Before(deadline); {
		if node, ok := (shardClient{m, t.ShardPlacement}).leader(ctx); ok {
			if conn, err := m.connect(m.events, node); err == nil {
				return conn, nil
			}
		}
		_ = service.Sleep(ctx, askBackoff)
	}
	return nil, errLeaderless(t)
}

// serveEvents passes connections from other nodes to the HTTP server.
func (m *Manager) serveEvents() {
	for {
		conn, err := m.events.Accept()
		if err != nil {
			if !errors.Is(err, net.ErrClosed) {
				m.o.Logger.Error("streams of events of other nodes are not served any more", "err", err)
			}
			return
		}
		m.work.Go(func() {
			if err := service.Try(m.o.Logger, func() error { return m.o.ServeConn(conn) }); err != nil {
				m.o.Logger.Debug("a stream of events for another node has ended", "err", err)
			}
		})
	}
}

// PlaceTeam implements engine.Shards.
func (m *Manager) PlaceTeam(team string, copies int) ([]uint64, error) {
	nodes, err := m.enough(copies, "the team")
	if err != nil {
		return nil, err
	}
	return m.placeTeam(team, copies, nodes), nil
}

// placeTeam chooses the nodes for a team. It spreads both the teams and their leaders evenly over
// the nodes.
func (m *Manager) placeTeam(team string, copies int, nodes []uint64) []uint64 {
	var others []api.ShardPlacement
	for _, t := range m.catalog.Teams() {
		if t.Name != team {
			others = append(others, t.ShardPlacement)
		}
	}
	return place(team, 1, copies, nodes, others)[0]
}

// assign places a shard or a team on the given nodes.
func (m *Manager) assign(ctx context.Context, p catalogEntry, nodes []uint64) error {
	if p.team != "" {
		return m.catalog.PlaceTeam(ctx, p.team, p.Version, nodes)
	}
	return m.catalog.PlaceShard(ctx, p.collection, p.Shard, p.Version, nodes)
}
