package node

import (
	"context"
	"net"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/scheduler"
)

// Teams manages teams. A team is a set of agents, and only some nodes of the cluster keep its
// tasks.
type Teams struct{ n *Node }

// Teams returns the teams of the node's cluster, or false for a node on its own.
func (n *Node) Teams() (Teams, bool) { return Teams{n}, n.cluster != nil }

// Create creates a team with the given number of copies, each on a different node.
func (t Teams) Create(ctx context.Context, name string, copies int) error {
	return t.n.replica.Coordinator.CreateTeam(ctx, name, copies)
}

// Delete removes a team with everything in it, and reports whether the team existed.
func (t Teams) Delete(ctx context.Context, name string) (existed bool, err error) {
	return t.n.replica.Coordinator.DeleteTeam(ctx, name)
}

// Move moves a team to other nodes. The present nodes keep the team until the new nodes have caught
// up.
func (t Teams) Move(ctx context.Context, team api.Team) error {
	return t.n.cluster.Shards().MoveTeam(ctx, team)
}

// All returns all teams by name.
func (t Teams) All() []api.Team { return t.n.replica.DB.Teams() }

// Get returns a team. If this node does not find the team, it first catches up with the cluster and
// looks again, because another node may have created the team a moment ago.
func (t Teams) Get(ctx context.Context, name string) (api.Team, error) {
	team, err := t.n.replica.DB.Team(name)
	if api.CodeOf(err) != api.CodeTeamNotFound {
		return team, err
	}
	if err := t.n.cluster.Group().Synced(ctx); err != nil {
		return team, err
	}
	return t.n.replica.DB.Team(name)
}

// Led returns the services of a team, or nil if this node does not lead the team. The caller may
// use them until it calls the function done.
func (t Teams) Led(ctx context.Context, team api.Team) (led *backend.Team, done func(), err error) {
	r, done, err := t.n.cluster.Shards().Led(ctx, team)
	if r == nil {
		return nil, nil, err
	}
	return &backend.Team{Scheduler: r.Scheduler, Schedules: r.Schedules, Webhooks: r.Webhooks}, done, nil
}

// Forward sends a request to the leader of a team and returns the response. Request and response
// have the format of HTTP/1.1.
func (t Teams) Forward(ctx context.Context, team api.Team, request []byte) ([]byte, error) {
	return t.n.cluster.Shards().Forward(ctx, team, request)
}

// Connect returns a connection to the HTTP server of the node that leads a team.
func (t Teams) Connect(ctx context.Context, team api.Team) (net.Conn, error) {
	return t.n.cluster.Shards().Connect(ctx, team)
}

// Leads reports whether this node leads a team, or the cluster if name is empty.
func (t Teams) Leads(name string) bool {
	if name == "" {
		return t.n.cluster.Leading()
	}

	team, err := t.n.replica.DB.Team(name)
	return err == nil && t.n.cluster.Shards().Leads(team)
}

// ConnectLeader returns a connection to the servers of the node that leads a team, or the cluster
// if name is empty.
func (t Teams) ConnectLeader(ctx context.Context, name string) (net.Conn, error) {
	if name == "" {
		return t.n.cluster.ConnectLeader()
	}

	team, err := t.Get(ctx, name)
	if err != nil {
		return nil, err
	}
	return t.Connect(ctx, team)
}

// OverTCP returns the scheduler of a team for connections that stay open when the team's leader
// changes. While another node leads the team, the scheduler's methods fail with CodeNotLeader.
func (t Teams) OverTCP(ctx context.Context, name string) (backend.TaskBroker, error) {
	if _, err := t.Get(ctx, name); err != nil {
		return nil, err
	}
	return ledTeam{t, name}, nil
}

// ledTeam calls the scheduler of a team while this node leads the team. Two values of type ledTeam
// for the same team are equal, which the TCP server relies on.
type ledTeam struct {
	teams Teams
	name  string
}

// Use implements backend.TaskBroker.
func (t ledTeam) Use(ctx context.Context, fn func(backend.Scheduler) error) error {
	return t.use(ctx, func(s *scheduler.Scheduler) error { return fn(s) })
}

// EndLeases implements backend.TaskBroker.
func (t ledTeam) EndLeases(ctx context.Context, agentID, reason string) error {
	return t.use(ctx, func(s *scheduler.Scheduler) error { return s.EndLeases(ctx, agentID, reason) })
}

// use calls fn with the team's scheduler, if this node leads the team.
func (t ledTeam) use(ctx context.Context, fn func(*scheduler.Scheduler) error) error {
	team, err := t.teams.Get(ctx, t.name)
	if err != nil {
		return err
	}

	shards := t.teams.n.cluster.Shards()
	led, done, err := shards.Led(ctx, team)
	if led == nil && err == nil {
		shards.AwaitElection(ctx, team)
		led, done, err = shards.Led(ctx, team)
	}
	if err != nil {
		return err
	}
	if led == nil {
		return api.Refuse(api.KindClosed, api.CodeNotLeader, "this node does not lead team %q", t.name)
	}

	defer done()
	return fn(led.Scheduler)
}
