package placed

import (
	"context"
	"slices"

	"github.com/vectord/vectord"
)

// pendingPart is a write by filter that one shard has accepted and continues in the background.
type pendingPart struct {
	shard uint32 // its number in the cluster
	id    uint64 // 0: all pending writes of the shard
}

// expect notes the pending writes among the results of a shard, and clears their mark.
func (w *Write) expect(place int, results []vectord.UpdateResult) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range results {
		if r := &results[i]; r.Pending {
			r.Pending = false
			w.pending = append(w.pending, pendingPart{w.Collection.Placement[place].Shard, r.OperationID})
		}
	}
}

// expectAll notes that any shard may have pending writes of the request.
func (w *Write) expectAll() {
	if !w.DB.HasPending() {
		return
	}
	for place := range w.Collection.Placement {
		w.expect(place, []vectord.UpdateResult{{Pending: true}})
	}
}

// Await waits until all shards have finished the writes that are pending now. Only shards have ids
// for their writes, so it ignores the id.
func (w *Write) Await(ctx context.Context, _ uint64) error {
	w.expectAll()
	return w.await(ctx)
}

// await waits for the pending writes that were noted. No call of send may be running.
func (w *Write) await(ctx context.Context) error {
	for ; len(w.pending) > 0; w.pending = w.pending[1:] {
		part := w.pending[0]
		err := w.steady(ctx, func() error {
			place := slices.IndexFunc(w.Collection.Placement, func(p vectord.ShardPlacement) bool { return p.Shard == part.shard })
			if place < 0 {
				return nil // a shard is replaced only after its pending writes have ended
			}
			shard, err := w.DB.Reader.PlacedShard(w.Collection.Placement[place])
			if err != nil {
				return err
			}
			return shard.AwaitWrites(ctx, w.Collection.Name, part.id)
		})
		if kind := vectord.KindOf(err); kind == vectord.KindTimeout || kind == vectord.KindClosed {
			return ErrPending()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// ErrPending returns the error for a request that stops waiting for an accepted write.
func ErrPending() error {
	return vectord.Refuse(vectord.KindTimeout, vectord.CodeWritePending,
		"the write by filter was accepted and continues in the background: pending_writes in the collection's info shows its progress")
}
