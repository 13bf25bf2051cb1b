package engine

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/internal/reqctx"
)

// This file lets a runningWrite wait for the work that its shards continue in the background.

// pendingPart is a write by filter that a shard has accepted.
type pendingPart struct {
	distributed bool   // otherwise all shards of the main DB have it
	shard       uint32 // its id
	id          uint64 // 0: all pending writes of the shard
}

// expect notes pending writes of the shard at an index.
func (w *runningWrite) expect(shardIndex int, ids ...uint64) {
	for _, id := range ids {
		w.pending = append(w.pending, pendingPart{w.collection.Distributed, w.collection.IDAt(shardIndex), id})
	}
}

// expectAll notes that any shard may have a pending write. Only the main DB has one id for it.
func (w *runningWrite) expectAll(id uint64) {
	if !w.collection.Distributed {
		w.pending = append(w.pending, pendingPart{id: id})
	}
	for shardIndex := range w.collection.Placement {
		w.expect(shardIndex, 0)
	}
}

// Finish implements collectionWrite. It always waits for distributed shards, because only they know
// the ids of their writes.
func (w *runningWrite) Finish(ctx context.Context, results []api.UpdateResult, wait bool) error {
	if !wait && !w.collection.Distributed {
		return nil
	}
	if err := w.await(ctx); err != nil {
		return err
	}

	// All attempts must get the same results, and a receipt has only the last id. But in a ledger,
	// each id names the entry that proves its operation.
	sharesLastID := wait && w.key != "" && !w.fanout.db.isLedger()
	for i := range results {
		results[i].Pending = false
		if sharesLastID {
			results[i].OperationID = results[len(results)-1].OperationID
		}
	}
	return nil
}

// Await implements collectionWrite.
func (w *runningWrite) Await(ctx context.Context, id uint64) error {
	if !w.collection.Distributed {
		return w.fanout.db.awaitAccepted(ctx, w.collection.ID, id)
	}
	w.expectAll(id)
	return w.await(ctx)
}

// await waits for the pending writes that were noted.
func (w *runningWrite) await(ctx context.Context) error {
	for ; len(w.pending) > 0; w.pending = w.pending[1:] {
		if err := w.awaitPart(ctx, w.pending[0]); err != nil {
			return err
		}
	}
	return nil
}

func (w *runningWrite) awaitPart(ctx context.Context, part pendingPart) error {
	if !part.distributed {
		_, err := w.fanout.db.awaitPending(ctx, w.collection.ID, part.id)
		return err
	}

	col := w.collection // a group that waits here must keep its shards
	defer func() { w.collection = col }()

	err := w.retry(ctx, func() error {
		shardIndex := w.collection.Index(part.shard)
		if shardIndex < 0 {
			return nil // a shard is replaced only after its pending writes have ended
		}
		shard, err := w.fanout.reader.ShardClient(w.collection.Placement[shardIndex])
		if err != nil {
			return err
		}
		return shard.AwaitWrites(ctx, w.collection.Name, part.id)
	})
	if kind := api.KindOf(err); kind == api.KindTimeout || kind == api.KindClosed {
		return errPending()
	}
	return err
}

// AwaitField implements collectionWrite.
func (w *runningWrite) AwaitField(ctx context.Context, field string, wait bool) (pending bool, err error) {
	if !w.collection.Distributed {
		return w.fanout.db.awaitField(ctx, w.collection.ID, field, wait)
	}

	err = w.retry(ctx, func() error {
		shards := w.fanout.reader.Of(w.collection)
		building, err := query.Ask(shards, func(shardIndex int, _ query.Shard) (building bool, _ error) {
			err := shards.AskDistributed(reqctx.RequireShards(ctx), shardIndex, func(shard ShardClient) (err error) {
				building, err = shard.AwaitField(ctx, w.collection.Name, field, wait)
				return err
			})
			return building, err
		})
		pending = slices.Contains(building, true)
		return err
	})
	return pending, err
}
