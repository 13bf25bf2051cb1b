package engine

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/reshard"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/reqctx"
)

// Distributed collections get their memories in the same way as ordinary collections. The leader of
// the cluster gets the request, locks the scopes, decides, and holds the locks until the shards
// have answered. It only reads and writes the shards through their ShardClients.

// deciding returns the context for reads on which a decision about memories depends. They must see
// all that the last holder of the locks has written.
func deciding(ctx context.Context) context.Context {
	return reqctx.WithLinearizable(reqctx.RequireShards(ctx))
}

// lockMemories locks the scopes of a write. For a distributed collection, it also calls
// awaitDelivered.
func (f *fanout) lockMemories(ctx context.Context, m *memories.Write) (release func(), err error) {
	if release, err = m.Lock(ctx); err != nil || !m.Collection.Distributed {
		return release, err
	}
	if err := f.awaitDelivered(ctx, m.Collection); err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// awaitDelivered waits for the memories of completed tasks. A completion frees its locks when its
// decisions are in the outbox, so the next holder of the locks must wait until the shards have
// them.
func (f *fanout) awaitDelivered(ctx context.Context, col *catalog.Collection) error {
	if f.delivered == nil {
		return nil
	}
	return f.delivered(ctx, memoryLog(col))
}

// Store implements collectionWrite. If the request has an idempotency key, the ids of the memories
// depend only on this key. So if the request was only applied in part and is repeated, it writes
// the same memories.
func (w *distributedWrite) Store(ctx context.Context, m *memories.Write) ([]api.MemoryResult, error) {
	ctx = deciding(ctx)
	release, err := w.fanout.lockMemories(ctx, m)
	if err != nil {
		return nil, err
	}
	var ops []api.Operation
	done, err := w.recorded(ctx, nil)
	switch {
	case err != nil:
	case done:
		err = readResults(w.result, m)
	default:
		ops, err = m.Decide(ctx)
	}
	if err != nil || done {
		release()
		return m.Results, err
	}
	if err := holding(ctx, release, func(ctx context.Context) error { return w.commit(ctx, m, ops) }); err != nil {
		return nil, err
	}
	m.Count()
	return m.Results, nil
}

// Stored implements collectionWrite.
func (w *distributedWrite) Stored(ctx context.Context, m *memories.Write) (done bool, err error) {
	if done, err = w.recorded(deciding(ctx), nil); !done || err != nil {
		return done, err
	}
	return true, readResults(w.result, m)
}

// commit applies the operations that m.Decide has returned. The shards get the new memories first,
// so no memory is marked as superseded before its successor exists. The request is recorded last.
func (w *distributedWrite) commit(ctx context.Context, m *memories.Write, ops []api.Operation) (err error) {
	// A repeated request decides anew. Where it comes to the same decisions, the shard skips them.
	var keyOf func([]api.Operation) string
	if w.key != "" {
		keyOf = func(part []api.Operation) string { return fmt.Sprintf("%x %s", m.Decisions(part), w.key) }
	}
	for _, step := range upsertsFirst(ops) {
		if _, err := w.applyPrepared(ctx, step, keyOf); err != nil {
			return err
		}
	}
	if w.result, err = json.Marshal(m.Results); err != nil {
		return err
	}
	return w.note(ctx)
}

// upsertsFirst divides the operations of a write of memories or of a completion into two steps: the
// upserts, and all other operations.
func upsertsFirst(ops []api.Operation) (steps [2][]api.Operation) {
	for _, op := range ops {
		if op.Kind == api.OpUpsert {
			steps[0] = append(steps[0], op)
		} else {
			steps[1] = append(steps[1], op)
		}
	}
	return steps
}

// Touch implements collectionWrite.
func (w *distributedWrite) Touch(ctx context.Context, ids []api.PointID) (int, error) {
	return w.change(ctx, ids, func(ctx context.Context) (int, error) {
		return w.sum(ctx, func(left reshard.Portion) func(int, ShardClient) (int, error) {
			of := w.collection.ByShard(left.IDs(ids))
			return func(shardIndex int, shard ShardClient) (int, error) {
				if len(of[shardIndex]) == 0 {
					return 0, nil
				}
				return shard.TouchMemories(ctx, w.collection.Name, of[shardIndex])
			}
		})
	})
}

// Pin implements collectionWrite.
func (w *distributedWrite) Pin(ctx context.Context, ids []api.PointID, pinned bool) (int, error) {
	return w.change(ctx, ids, func(ctx context.Context) (int, error) {
		return withExisting(ctx, w.fanout.memories, w.collection, ids, func(found []api.Memory) error {
			for _, op := range memories.Pins(found, pinned) {
				if _, err := w.apply(ctx, &op, "", nil); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// change calls fn, which changes existing memories, while their scopes are locked.
func (w *distributedWrite) change(ctx context.Context, ids []api.PointID, fn func(context.Context) (int, error)) (int, error) {
	return withScopesOf(deciding(ctx), w.fanout.memories, w.collection, ids, func(ctx context.Context) (int, error) {
		if err := w.fanout.awaitDelivered(ctx, w.collection); err != nil {
			return 0, err
		}
		return fn(ctx)
	})
}

// Forget deletes the selected memories and returns how many there were.
func (w *distributedWrite) Forget(ctx context.Context, s api.MemorySelector, _ *api.Filter) (int, error) {
	ctx, cancel := reqctx.Linger(ctx) // as in Run
	defer cancel()
	return w.sum(ctx, func(left reshard.Portion) func(int, ShardClient) (int, error) {
		part := s
		if s.IDs == nil {
			part.Filter = schema.Both(s.Filter, left.Filter())
		}
		of := w.collection.ByShard(left.IDs(s.IDs))
		return func(shardIndex int, shard ShardClient) (int, error) {
			part := part
			if s.IDs != nil {
				if part.IDs = of[shardIndex]; len(part.IDs) == 0 {
					return 0, nil
				}
			}
			return shard.ForgetMemories(ctx, w.collection.Name, part)
		}
	})
}
