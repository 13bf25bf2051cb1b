package engine

import (
	"context"
	"encoding/json"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
)

// A team has a replication group of its own for its queues, tasks, agents and states. The group is
// placed on nodes like the shard of a distributed collection, and gets its number from the same
// sequence as shards. The catalog stores which nodes keep the group.

// maxTeams bounds the teams of a cluster, because each costs heartbeats and a database on its
// nodes. All replicas must refuse the same teams, so changing this number requires a new kind of
// command.
const maxTeams = 64

// putTeam is the command that creates a team or assigns it to other nodes.
type putTeam struct {
	Name    string   `json:"name"`
	Version uint32   `json:"version"` // version of the placement to replace; 0 for a new team
	Nodes   []uint64 `json:"nodes"`
}

type deleteTeam struct {
	Name string `json:"name"`
}

func teamKey(name string) string { return catalog.MetaTeamPrefix + name }

func noTeam(name string) error {
	return api.Refuse(api.KindNotFound, api.CodeTeamNotFound, "there is no team %q", name)
}

func teamMoved(name string) error {
	return api.Errorf(api.KindConflict, "the nodes of team %q have changed meanwhile", name)
}

// CreateTeam creates a team that is kept by the given number of nodes. If the team already exists
// with the same number of copies, nothing changes.
func (co *Coordinator) CreateTeam(ctx context.Context, name string, copies int) error {
	if err := api.CheckName("team", name); err != nil {
		return err
	}
	if t, err := teamOf(co.catalog, name); err == nil {
		return sameTeam(t, copies)
	}
	if co.fanout.shards == nil {
		return api.Errorf(api.KindUnsupported,
			"teams are placed on the nodes of a cluster, and this server is not in one")
	}
	nodes, err := co.fanout.shards.PlaceTeam(name, copies)
	if err != nil {
		return err
	}
	if err := co.db.AdmitDisk(); err != nil {
		return err
	}
	err = proposeCatalog(ctx, co.db, commands.KindPutTeam, putTeam{Name: name, Nodes: nodes})
	if api.KindOf(err) == api.KindExists { // another client was faster
		t, err := teamOf(co.catalog, name)
		if err != nil {
			return err
		}
		return sameTeam(t, copies)
	}
	return err
}

func sameTeam(t api.Team, copies int) error {
	if t.Copies() != copies {
		return api.Errorf(api.KindConflict, "replication_factor: team %q has %d copies already, not %d",
			t.Name, t.Copies(), copies)
	}
	return nil
}

// DeleteTeam deletes a team with its queues, tasks, agents and states. It reports whether the team
// existed.
func (co *Coordinator) DeleteTeam(ctx context.Context, name string) (existed bool, err error) {
	return proposeDeletion(ctx, co.db, commands.KindDeleteTeam, deleteTeam{name})
}

// PlaceTeam assigns a team to other nodes. If the placement no longer has the given version, the
// change is refused.
func (db *DB) PlaceTeam(ctx context.Context, name string, version uint32, nodes []uint64) error {
	return proposeCatalog(ctx, db.log, commands.KindPutTeam, putTeam{Name: name, Version: version, Nodes: nodes})
}

// Team returns a team and its placement.
func (db *DB) Team(name string) (api.Team, error) { return teamOf(db.catalog, name) }

func teamOf(c *catalog.Catalog, name string) (api.Team, error) {
	p, ok := c.Team(name)
	if !ok {
		return api.Team{}, noTeam(name)
	}
	return api.Team{Name: name, ShardPlacement: p}, nil
}

// Teams returns all teams ordered by name. The channel that DistributedCollections returns is
// closed when teams change.
func (db *DB) Teams() []api.Team { return db.catalog.AllTeams() }

func (db *DB) loadTeam(name string, value []byte) error {
	var p api.ShardPlacement
	err := json.Unmarshal(value, &p)
	db.catalog.SetTeam(name, p)
	return err
}

// putTeam applies a putTeam command.
func (a *Applier) putTeam(c putTeam) (refusal, err error) {
	cat := a.db.catalog
	p, ok := cat.Team(c.Name)
	if refusal := a.refuseLeaving(p.Nodes, c.Nodes); refusal != nil {
		return refusal, nil
	}
	switch {
	case ok && c.Version == 0:
		return api.Errorf(api.KindExists, "team %q already exists", c.Name), nil
	case ok && c.Version != p.Version:
		return teamMoved(c.Name), nil
	case ok:
		p = a.replaced(p, c.Nodes)
	case c.Version != 0:
		return noTeam(c.Name), nil
	case len(cat.AllTeams()) >= maxTeams:
		return api.Errorf(api.KindConflict, "there are already %d teams, the maximum", maxTeams), nil
	default:
		p = api.ShardPlacement{Shard: cat.Next.Shard, Version: 1, Nodes: c.Nodes}
		cat.Next.Shard++
		if err := a.putMeta(catalog.MetaCounters, cat.Next); err != nil {
			return nil, err
		}
	}
	return nil, a.saveTeam(c.Name, p)
}

func (a *Applier) saveTeam(name string, p api.ShardPlacement) error {
	if err := a.putMeta(teamKey(name), p); err != nil {
		return err
	}
	a.db.catalog.SetTeam(name, p)
	return nil
}

// deleteTeam reports whether the team existed.
func (a *Applier) deleteTeam(c deleteTeam) (existed any, refusal, err error) {
	if !a.db.catalog.RemoveTeam(c.Name) {
		return false, nil, nil
	}
	a.batch.DeleteMeta(teamKey(c.Name))
	return true, nil, nil
}
