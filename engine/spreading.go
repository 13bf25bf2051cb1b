package engine

import (
	"context"
	"errors"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
)

// Spreading turns an ordinary collection into a distributed one. It is a resharding (see
// resharding.go) whose present shards are in the main DB, so the leader of the cluster copies them.
// The collection keeps its id. These things differ:
//
//   - Reads never wait. The command that lets the new shards take over is in the same log as the
//     points, so a node that is up to date cannot read the old shards by mistake.
//   - A completion whose points were prepared for the old shards is refused, and the scheduler
//     prepares it again. The outbox messages of teams cannot be refused, so they are passed on (see
//     passOn).
//   - All shard keys take part, so a key that is created meanwhile gets both kinds of shards.

// spreadByUpdate calls Reshard for a collection whose update has a replication factor. It keeps the
// number of shards. It does nothing if the collection has this factor or is getting it, so clients
// may repeat the update.
func (co *Coordinator) spreadByUpdate(ctx context.Context, col *catalog.Collection, u api.CollectionUpdate) error {
	// An update that Apply will refuse must change nothing.
	if _, err := updatedConfig(col, u); err != nil {
		return err
	}
	copies := *u.ReplicationFactor
	everywhere := co.fanout.shards != nil && !col.Distributed
	switch {
	case copies < 1:
		return api.Errorf(api.KindUnprocessable, "replication_factor: value %d invalid, must be 1 or larger", copies)
	case copies == col.NextFactor() && (!everywhere || col.Spreading()):
		return nil
	case everywhere && copies == 1:
		// The info of such a collection shows 1, so a client may only be sending its settings back.
		return api.Errorf(api.KindUnsupported, "replication_factor: every node keeps all of `%s`, and with 1 "+
			"a lost node would lose points: leave the field out, or ask for single copies by reshard", col.Name)
	}
	return co.Reshard(ctx, col.Name, api.Reshard{Copies: copies})
}

// spread applies a reshardCollection command for an ordinary collection.
func (a *Applier) spread(c reshardCollection) (refusal, err error) {
	if c.Factor == 0 && len(c.Nodes) > 0 {
		c.Factor = len(c.Nodes[0])
	}
	switch col := a.db.catalog.Collections[c.Collection]; {
	case col == nil || catalog.IsStaged(col.Name):
		return catalog.NoCollection(c.Collection), nil
	case col.Distributed:
		return api.Errorf(api.KindConflict, "`%s` is distributed already", col.Name), nil
	case c.Factor == 0:
		return api.Errorf(api.KindUnprocessable, "reshard: a collection needs at least one shard with a copy"), nil
	default:
		return a.beginResharding(col, c, catalog.Resharding{Copies: c.Factor})
	}
}

// AbortSpreadingAlone lets the collections stay ordinary that were being spread when their data
// were copied from a cluster. It is for a node whose log no other node applies, before the log
// starts.
func (db *DB) AbortSpreadingAlone() error {
	for _, col := range db.catalog.AllDistributed() {
		if !col.Spreading() {
			continue
		}
		a := &Applier{db: db, batch: db.store.NewBatch()}
		refusal, err := a.stepResharding(stepResharding{Collection: col.Name, Action: AbortCopies})
		if err := errors.Join(refusal, err); err != nil {
			return errors.Join(err, a.batch.Close())
		}
		durable, err := a.batch.Commit()
		if err == nil {
			err = durable()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// spread reports whether distributed shards have taken over a collection that was ordinary.
func (db *DB) spread(col *catalog.Collection) bool {
	now := db.catalog.Get(col.ID)
	return now != nil && now.Distributed
}
