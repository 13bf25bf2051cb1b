package engine

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
)

// Recovery is the command that gives a shard or a team a new replication group. The new group
// begins with one of the old group's copies.
type Recovery struct {
	Collection string `json:"collection,omitempty"`
	Team       string `json:"team,omitempty"` // empty: it is a shard of Collection
	Shard      uint32 `json:"shard"`
	Version    uint32 `json:"version"`  // of the placement that the command replaces
	Survivor   uint64 `json:"survivor"` // see api.ShardPlacement
}

// RecoverGroup gives a shard or a team a new replication group. If the placement no longer has the
// given version, the change is refused.
func (db *DB) RecoverGroup(ctx context.Context, r Recovery) error {
	return proposeCatalog(ctx, db.log, commands.KindRecoverGroup, r)
}

// recoverGroup applies a Recovery.
func (a *Applier) recoverGroup(c Recovery) (refusal, err error) {
	cat := a.db.catalog
	recovered := func(p api.ShardPlacement) api.ShardPlacement {
		p.Version, p.Group, p.Survivor = p.Version+1, cat.Next.Shard, c.Survivor
		return p
	}
	switch p, ok := cat.Team(c.Team); {
	case c.Team == "":
		refusal, err = a.changePlacement(c.Collection, c.Shard, c.Version, recovered)
	case !ok || p.Shard != c.Shard:
		refusal = noTeam(c.Team)
	case p.Version != c.Version:
		refusal = teamMoved(c.Team)
	default:
		err = a.saveTeam(c.Team, recovered(p))
	}
	if refusal != nil || err != nil {
		return refusal, err
	}
	cat.Next.Shard++
	return nil, a.putMeta(catalog.MetaCounters, cat.Next)
}
