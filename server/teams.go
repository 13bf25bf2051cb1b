package server

import (
	"context"
	"fmt"
	"net"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/health"
	"github.com/vectord/vectord/internal/rest"
)

// Teams manages teams. A team is a set of agents with their own queues, tasks and states. Some
// nodes of the cluster keep replicas of a team, and one of them leads it. The methods may be called
// concurrently.
type Teams interface {
	// Create creates a team with the given number of replicas. If the team exists with the same
	// number, that is no error.
	Create(ctx context.Context, name string, copies int) error
	// Delete deletes a team and all its data.
	Delete(ctx context.Context, name string) (existed bool, err error)
	// Move moves a team to the nodes that t names. It fails if the placement's version has changed
	// since t was read.
	Move(ctx context.Context, t api.Team) error
	All() []api.Team // sorted by name
	Get(ctx context.Context, name string) (api.Team, error)
	// Led returns the team's services, or nil if another node leads the team. The caller may use
	// them until it calls done.
	Led(ctx context.Context, t api.Team) (led *backend.Team, done func(), err error)
	// Forward sends a request to the team's leader and returns its response, both in HTTP/1.1 form.
	// It waits until there is a leader.
	Forward(ctx context.Context, t api.Team, request []byte) ([]byte, error)
	// Connect returns a connection to the HTTP server of the team's leader. It waits until there is
	// a leader.
	Connect(ctx context.Context, t api.Team) (net.Conn, error)
}

// teamPath is the prefix of the routes for a team's tasks.
const teamPath = "/teams/{team}"

// defaultTeamCopies is the default replication_factor of a team. With three replicas one node may
// fail.
const defaultTeamCopies = 3

const noTeams = "teams need a cluster: start this server with --cluster-listen, which also works for a single node"

// teamsAPI serves the routes that manage teams. For the tasks of a team, see schedulers.
type teamsAPI struct {
	teams   Teams // nil: the routes refuse
	cluster teamCluster
}

// teamCluster describes and recovers the replicas of teams. See ClusterAdmin.
type teamCluster interface {
	Health(ctx context.Context) (*health.Cluster, error)
	RecoverShard(ctx context.Context, p api.ShardPlacement, acceptLoss bool) error
}

func (a *teamsAPI) routes() []route {
	return []route{
		{"GET", "/teams", permissionRead, scopeServer, a.offered(a.listTeams)},
		{"GET", "/teams/{team}", permissionRead, scopeServer, a.offered(ofTeam(a.getTeam))},
		{"PUT", "/teams/{team}", permissionManage, scopeServer, a.offered(ofTeam(alsoTakes(optional(rest.ReadOwn[rest.NewTeam]), a.putTeam)))},
		{"DELETE", "/teams/{team}", permissionManage, scopeServer, a.offered(ofTeam(a.deleteTeam))},
		{"POST", "/teams/{team}/move", permissionManage, scopeServer, a.offered(ofTeam(alsoTakes(optional(rest.ReadOwn[rest.Move]), a.moveTeam)))},
		{"POST", "/teams/{team}/recover", permissionManage, scopeServer, a.offered(ofTeam(alsoTakes(optional(rest.ReadOwn[rest.Recovery]), a.recoverTeam)))},
	}
}

// offered returns h if the server has teams, and otherwise a handler that refuses.
func (a *teamsAPI) offered(h handler) handler {
	return offeredIf(a.teams != nil, noTeams, h)
}

// describeTeams describes teams with their copies.
func (a *teamsAPI) describeTeams(ctx context.Context, teams ...api.Team) ([]rest.Team, error) {
	h, err := a.cluster.Health(ctx)
	if err != nil {
		return nil, err
	}
	described := make([]rest.Team, len(teams))
	for i, t := range teams {
		described[i] = rest.TeamOf(&t, h.Group(t.Shard))
	}
	return described, nil
}

func (a *teamsAPI) listTeams(r *request) error {
	described, err := a.describeTeams(r.ctx, a.teams.All()...)
	return r.reply(rest.Teams{Teams: described}, err)
}

func (a *teamsAPI) getTeam(r *request, name string) error {
	t, err := a.teams.Get(r.ctx, name)
	if err != nil {
		return err
	}
	described, err := a.describeTeams(r.ctx, t)
	if err != nil {
		return err
	}
	return r.json(described[0])
}

func (a *teamsAPI) putTeam(r *request, name string, team rest.NewTeam) error {
	copies := defaultTeamCopies
	if team.Copies != nil {
		copies = *team.Copies
	}
	return r.done(a.teams.Create(r.ctx, name, copies))
}

// moveTeam adds, removes or moves a replica of a team.
func (a *teamsAPI) moveTeam(r *request, name string, move rest.Move) error {
	t, err := a.teams.Get(r.ctx, name)
	if err != nil {
		return err
	}
	if t.ShardPlacement, err = move.After(t.ShardPlacement, fmt.Sprintf("team %q", name)); err != nil {
		return err
	}
	return r.done(a.teams.Move(r.ctx, t))
}

// recoverTeam makes a team that has lost its majority continue with its best copy.
func (a *teamsAPI) recoverTeam(r *request, name string, recovery rest.Recovery) error {
	t, err := a.teams.Get(r.ctx, name)
	if err != nil {
		return err
	}
	return r.done(a.cluster.RecoverShard(r.ctx, t.ShardPlacement, recovery.AcceptLoss))
}

func (a *teamsAPI) deleteTeam(r *request, name string) error {
	return r.reply(a.teams.Delete(r.ctx, name))
}
