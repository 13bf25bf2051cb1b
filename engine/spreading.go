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
//   - A write may have some of its commands applied when the new shards take over. If it has an
//     idempotency key, it begins again, like a repetition by its client. The new shards have the
//     idempotency records of the old ones, which tell it the rest (see distributed_retry.go).
//   - The proposal of any other write sends the new shards exactly the rest (see proposal.resume).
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

// spread reports whether distributed shards have taken over since the proposal has begun.
func (p *proposal) spread() bool {
	col := p.db.catalog.Get(p.collection.ID)
	return col != nil && col.Distributed
}

// whileOrdinary calls propose, which proposes one command. While the shards are sealed, it waits,
// and calls propose again if they are opened. It returns catalog.ErrStale once distributed
// shards have taken over.
func (p *proposal) whileOrdinary(ctx context.Context, propose func() error) error {
	if p.successors == nil {
		return propose()
	}
	spread := false
	err := p.successors.retry(ctx, func() error {
		switch col := p.db.catalog.Get(p.collection.ID); {
		case col == nil || !moved(col):
			return propose()
		case col.Sealed():
			return catalog.ErrStale()
		}
		spread = true
		return nil
	})
	if spread {
		return catalog.ErrStale()
	}
	return err
}

// interrupted reports whether err says that distributed shards have taken over, and the request
// cannot begin again: some of its commands were applied, and no records would tell it which.
func (p *proposal) interrupted(err error) bool {
	return p.successors != nil && p.begun && !p.repeatable() && catalog.IsStale(err)
}

// remainder is a part of a write that distributed shards have interrupted.
//
// The parts have no idempotency keys of their own. A repetition of the request could not know where
// this attempt was interrupted. It would apply the first operations again and skip the last ones.
type remainder struct {
	ops []api.Operation
	// prepared says that ops are the rest of a command, see memories.Changes. Otherwise they are
	// whole operations of the client.
	prepared bool
	// The shards record request with its result after the last part. It is nil for the other parts.
	request *writeRequest
	result  []byte
}

// resume sends the next part of an interrupted request to the distributed shards.
func (p *proposal) resume(ctx context.Context, r remainder, last bool) error {
	if p.continuation == nil {
		p.continuation = p.successors.takeOver(p.collection)
	}
	if last {
		r.request, r.result = &p.writeRequest, p.result
	}

	deleted, err := p.continuation.resume(ctx, r)
	p.deleted += deleted
	return err
}

// takeOver implements successors.
func (f *fanout) takeOver(col *catalog.Collection) continuation {
	return &distributedWrite{fanout: f, collection: col, writeRequest: writeRequest{switches: len(col.Switches.Names)}}
}

// repeat implements continuation.
func (w *distributedWrite) repeat(ctx context.Context, r writeRequest, ops []api.Operation) ([]api.UpdateResult, error) {
	w.writeRequest = r
	return w.Run(ctx, ops)
}

// resume implements continuation.
func (w *distributedWrite) resume(ctx context.Context, r remainder) (deleted int, err error) {
	if err := w.retry(ctx, func() error { return nil }); err != nil { // finds the new shards
		return 0, err
	}

	if r.prepared {
		for i := 0; i < len(r.ops) && err == nil; i++ {
			var n int
			n, err = w.applyPrepared(ctx, r.ops[i:i+1], "")
			deleted += n
		}
	} else {
		_, err = w.Run(ctx, r.ops)
	}
	if err != nil || r.request == nil {
		return deleted, err
	}
	w.writeRequest, w.result = *r.request, r.result
	return deleted, w.note(ctx)
}
