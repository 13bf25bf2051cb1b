package engine

import (
	"context"
	"encoding/json"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/internal/reqctx"
)

// Store implements collectionWrite. The scopes are locked until the outcome is known.
func (p *proposal) Store(ctx context.Context, w *memories.Write) ([]api.MemoryResult, error) {
	release, err := w.Lock(ctx)
	if err != nil {
		return nil, err
	}
	var ops []api.Operation
	done, err := p.Stored(ctx, w)
	if err == nil && !done {
		ops, err = w.Decide(ctx)
	}
	if err == nil && !done && p.key != "" {
		p.result, err = json.Marshal(w.Results)
	}
	if err != nil || done {
		release()
		return w.Results, err
	}
	if err := holding(ctx, release, func(ctx context.Context) error { return p.commit(ctx, w, ops) }); err != nil {
		return nil, err
	}
	w.Count()
	return w.Results, nil
}

// Stored implements collectionWrite.
func (p *proposal) Stored(ctx context.Context, w *memories.Write) (done bool, err error) {
	if p.key == "" {
		return false, nil
	}
	p.recordKey = commands.RecordKey(p.collection.ID, p.key)
	// Always record the key in the first shard, because a repeated request cannot know to which
	// shards the first attempt wrote.
	p.noting = p.collection.Shards[:1]
	if done, err = p.repeated(ctx); err != nil || !done {
		return done, err
	}
	return true, readResults(p.repeatedResult, w)
}

// readResults sets w.Results to the results that are recorded under its idempotency key.
func readResults(recorded []byte, w *memories.Write) error {
	if json.Unmarshal(recorded, &w.Results) != nil {
		return api.Errorf(api.KindUnprocessable, "this idempotency key was used for another request before")
	}
	return nil
}

// commit proposes the operations that w.Decide returned.
func (p *proposal) commit(ctx context.Context, w *memories.Write, ops []api.Operation) error {
	steps := [][]api.Operation{ops}
	if len(w.Collection.Shards) > 1 {
		// First apply the changes that do not depend on another shard, then the changes that do.
		// The idempotency key is recorded last, when everything else is durable.
		steps = [][]api.Operation{nil, nil, nil}
		for _, op := range ops {
			step := 0
			if op.Kind != api.OpUpsert && w.FollowsAnother(op.IDs[0]) {
				step = 1
			}
			steps[step] = append(steps[step], op)
		}
	}
	for i, step := range steps {
		last := i == len(steps)-1
		if len(step) == 0 && (!last || len(p.noting) == 0) {
			continue
		}
		if _, err := p.propose(ctx, step, last); err != nil {
			return err
		}
	}
	return nil
}

// Touch implements collectionWrite.
func (p *proposal) Touch(ctx context.Context, ids []api.PointID) (int, error) {
	return p.change(ctx, ids, func(found []api.Memory) ([]api.Operation, error) {
		return memories.Touches(found, api.Datetime(p.db.now()*1000))
	})
}

// Pin implements collectionWrite.
func (p *proposal) Pin(ctx context.Context, ids []api.PointID, pinned bool) (int, error) {
	return p.change(ctx, ids, func(found []api.Memory) ([]api.Operation, error) {
		return memories.Pins(found, pinned), nil
	})
}

// change proposes operations on existing memories, and returns how many memories exist.
func (p *proposal) change(ctx context.Context, ids []api.PointID,
	operations func(found []api.Memory) ([]api.Operation, error)) (int, error) {
	return withScopesOf(ctx, p.db.memories, p.collection, ids, func(ctx context.Context) (int, error) {
		return withExisting(ctx, p.db.memories, p.collection, ids, func(found []api.Memory) error {
			ops, err := operations(found)
			if err == nil {
				_, err = p.propose(ctx, ops, true)
			}
			return err
		})
	})
}

// withExisting reads some memories, calls change if any of them exist, and returns how many do.
func withExisting(ctx context.Context, of *memories.Memories, col *catalog.Collection, ids []api.PointID,
	change func(found []api.Memory) error) (int, error) {
	found, err := of.Read(ctx, col, ids)
	if err != nil || len(found) == 0 {
		return 0, err
	}
	return len(found), change(found)
}

// withScopesOf calls change while it holds the locks of the scopes of some memories, because a
// write with dedup can change the same fields. change must read the memories again. If none of them
// exists, it is not called.
func withScopesOf(ctx context.Context, of *memories.Memories, col *catalog.Collection, ids []api.PointID,
	change func(context.Context) (int, error)) (int, error) {
	found, err := of.Read(ctx, col, ids)
	if err != nil || len(found) == 0 {
		return 0, err
	}
	scopes := make([]api.MemoryScope, len(found))
	for i := range found {
		scopes[i] = found[i].Scope
	}
	release, err := of.Locks.Lock(ctx, col.ID, scopes)
	if err != nil {
		return 0, err
	}
	changed := 0
	err = holding(ctx, release, func(ctx context.Context) (err error) {
		changed, err = change(ctx)
		return err
	})
	if err != nil {
		return 0, err
	}
	return changed, nil
}

// Forget implements collectionWrite.
func (p *proposal) Forget(ctx context.Context, s api.MemorySelector, f *api.Filter) (int, error) {
	op := api.Operation{Kind: api.OpDelete, Filter: f}
	var err error
	if s.IDs != nil {
		op.IDs = s.IDs
		_, err = p.propose(ctx, []api.Operation{op}, true)
	} else {
		sending, cancel := reqctx.Linger(ctx) // the other shards of a distributed collection get the same request
		defer cancel()
		var r api.UpdateResult
		if r, err = p.proposeFiltered(sending, op, true); err == nil && r.Pending {
			p.deleted, err = p.db.awaitPending(ctx, p.collection.ID, r.OperationID)
		}
	}
	p.db.metrics.memories.Forgotten.Add(float64(p.deleted))
	return p.deleted, err
}

// memoryCommitMax bounds how long a lock is held for a command whose client has gone.
const memoryCommitMax = time.Minute

// holding runs a commit while the caller holds locks, and frees these locks afterwards. If ctx ends
// during the commit, holding returns at once, but the commands may still take effect. The locks
// then stay held until the commit has ended, because no other write may decide based on memories
// that are about to change.
func holding(ctx context.Context, release func(), commit func(ctx context.Context) error) error {
	outcome := make(chan error, 1)
	go func() {
		defer release()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), memoryCommitMax)
		defer cancel()
		outcome <- commit(ctx)
	}()
	select {
	case err := <-outcome:
		return err
	case <-ctx.Done():
		return api.Errorf(api.KindTimeout, "the outcome is unknown, the write may still take effect: %v", ctx.Err())
	}
}
