package engine

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/internal/admission"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/reqctx"
)

// SearchMemories returns the memories that match a query, best first. Equal scores are ordered by
// id.
//
// Package relevance describes the search by text. A search by vector is an ordinary search for
// points. If recency or importance count too, it scores all matching memories, or the
// api.MaxMemoryCandidates most similar ones.
func (co *Coordinator) SearchMemories(ctx context.Context, name string, q api.MemoryQuery) ([]backend.MemoryHit, error) {
	began := time.Now()
	ctx = query.WithoutTenants(ctx)
	hits, err := readMemories(ctx, co, func(ctx context.Context) ([]backend.MemoryHit, error) {
		return co.memories.Search(ctx, name, q)
	})
	co.searched(api.SearchedMemories, began, err, func() api.SlowSearch {
		return co.describe(name, &api.Query{Filter: q.Filter, Limit: q.Limit, Using: q.Using}, len(hits))
	})
	if len(hits) > 0 {
		co.indexMemoriesSoon(name)
	}
	if err == nil && q.Touch && len(hits) > 0 {
		ids := make([]api.PointID, len(hits))
		for i := range hits {
			ids[i] = hits[i].ID
		}
		_, err = co.TouchMemories(ctx, name, ids)
	}
	return hits, err
}

// ListMemories returns a page of the matching memories, the newest first.
func (co *Coordinator) ListMemories(ctx context.Context, name string, l api.MemoryList) (backend.MemoryPage, error) {
	page, err := readMemories(ctx, co, func(ctx context.Context) (backend.MemoryPage, error) {
		return co.memories.List(ctx, name, l)
	})
	if len(page.Memories) > 0 || errors.Is(err, memories.ErrNoTimeIndex) {
		co.indexMemoriesSoon(name)
	}
	return page, err
}

// MemoryHistory returns a memory, the memories that it has replaced, and the memories that have
// replaced it. The newest comes first. If the memory does not exist, the result is empty. The
// history does not continue beyond a deleted memory.
func (co *Coordinator) MemoryHistory(ctx context.Context, name string, id api.PointID) ([]api.Record, error) {
	return retry(ctx, co.fanout, func() ([]api.Record, error) { return co.memories.History(ctx, name, id) })
}

// TouchMemories records one use of each memory and returns how many of them exist.
func (co *Coordinator) TouchMemories(ctx context.Context, name string, ids []api.PointID) (int, error) {
	return co.changeMemories(ctx, name, ids, co.memories.Touch)
}

// PinMemories pins memories, or unpins them, and returns how many of them exist. A pinned memory no
// longer expires, even after it was unpinned.
func (co *Coordinator) PinMemories(ctx context.Context, name string, ids []api.PointID, pinned bool) (int, error) {
	return co.changeMemories(ctx, name, ids,
		func(ctx context.Context, col *catalog.Collection, to memories.Writer, ids []api.PointID) (int, error) {
			return co.memories.Pin(ctx, col, to, ids, pinned)
		})
}

func (co *Coordinator) changeMemories(ctx context.Context, name string, ids []api.PointID,
	change func(context.Context, *catalog.Collection, memories.Writer, []api.PointID) (int, error)) (_ int, err error) {
	defer func(began time.Time) { co.wrote(began, err) }(time.Now())
	return attemptWrite(ctx, co, name, func(ctx context.Context, col *catalog.Collection) (int, error) {
		if err := col.NeedsOneKey("memories"); err != nil {
			return 0, err
		}
		ids, err := distinctIDs(ids)
		if err != nil {
			return 0, err
		}
		if err := co.checkStrictWrite(ctx, col, []api.Operation{{Kind: api.OpSetPayload}}); err != nil {
			return 0, err
		}

		return change(ctx, col, co.fanout.writeTo(col, writeRequest{}), ids)
	})
}

// distinctIDs checks the number of ids in a request, and returns them sorted, each once.
func distinctIDs(ids []api.PointID) ([]api.PointID, error) {
	if len(ids) == 0 || len(ids) > api.MaxBatchPoints {
		return nil, api.Errorf(api.KindUnprocessable, "ids: %d ids, expected from 1 to %d",
			len(ids), api.MaxBatchPoints)
	}
	ids = slices.Clone(ids)
	slices.SortFunc(ids, api.PointID.Compare)
	return slices.Compact(ids), nil
}

// ForgetMemories deletes the selected memories and returns how many there were.
func (co *Coordinator) ForgetMemories(ctx context.Context, name string, s api.MemorySelector) (_ int, err error) {
	defer func(began time.Time) { co.wrote(began, err) }(time.Now())
	return attemptWrite(ctx, co, name, func(ctx context.Context, col *catalog.Collection) (int, error) {
		if err := col.NeedsOneKey("memories"); err != nil {
			return 0, err
		}
		op, err := co.memories.ForgetOperation(ctx, col, s)
		if err != nil {
			return 0, err
		}

		judged := op
		judged.Filter = s.Filter // strict mode judges only what the caller has written
		if reqctx.Composed(ctx) {
			judged.Filter = nil
		}
		if err := co.checkStrictWrite(ctx, col, []api.Operation{judged}); err != nil {
			return 0, err
		}

		return co.memories.Forget(ctx, co.fanout.writeTo(col, writeRequest{}), op)
	})
}

// StoreMemories writes memories. If dedup is not nil, each memory is first compared with the other
// memories of its scope, and dedup says what happens if one of them is similar. If dedup is nil,
// all memories are written. The results are in the order of the memories.
//
// If the collection has one shard, everything is one command unless it is too large. Otherwise no
// memory is marked as superseded before its successor is durable, and a repetition with the same
// idempotency key completes what the first attempt has decided.
func (co *Coordinator) StoreMemories(ctx context.Context, name string, all []api.Memory,
	dedup *api.MemoryDedup, o api.WriteOptions) (_ []api.MemoryResult, err error) {
	defer func(began time.Time) { co.wrote(began, err) }(time.Now())
	return attemptWrite(ctx, co, name, func(ctx context.Context, col *catalog.Collection) ([]api.MemoryResult, error) {
		return co.storeMemories(ctx, col, all, dedup, o.IdempotencyKey)
	})
}

// storeMemories is one attempt of StoreMemories.
func (co *Coordinator) storeMemories(ctx context.Context, col *catalog.Collection, all []api.Memory,
	dedup *api.MemoryDedup, key string) ([]api.MemoryResult, error) {
	w, upsert, err := co.memories.NewWrite(col, all, dedup, key)
	if err != nil {
		return nil, err
	}
	writers := func(key string, fingerprint uint64) memories.Writer {
		return co.fanout.writeTo(col, writeRequest{key: key, fingerprint: fingerprint})
	}

	if refusal := co.embedMemories(ctx, w, upsert); refusal != nil { // see acceptWrite
		planned, done, err := w.Progress(ctx, writers)
		if done || !planned || !isLimit(refusal) {
			return w.Results, firstOutcome(refusal, done, err)
		}
		if err := co.embedMemories(admitted(ctx), w, upsert); err != nil {
			return nil, err
		}
	}

	err = w.Store(ctx, writers)

	// After a switch of the model, texts can be embedded again. With several shards, some of them may
	// have stored their memories already, and only a key keeps these from being written twice.
	hasVectors := slices.ContainsFunc(all, func(m api.Memory) bool { return m.Vector != nil })
	mayBeginAgain := col.Width() == 1 || key != ""
	if mayBeginAgain && !hasVectors {
		err = withNewModel(err)
	}
	if err != nil {
		return nil, err
	}
	return w.Results, nil
}

// prepareMemories is StoreMemories for a completed task, see memories.Write.Prepare. It also
// returns the results for after the commit. Apply does not refuse the operations, unless the vector
// names of the collection have changed.
func (co *Coordinator) prepareMemories(ctx context.Context, col *catalog.Collection, all []api.Memory,
	dedup *api.MemoryDedup) (ops []api.Operation, results []api.MemoryResult, release func(), err error) {
	w, upsert, err := co.memories.NewWrite(col, all, dedup, "")
	if err != nil {
		return nil, nil, nil, err
	}
	if err := co.embedMemories(ctx, w, upsert); err != nil {
		return nil, nil, nil, err
	}

	ops, release, err = w.Prepare(ctx)
	return ops, w.Results, release, err
}

// embedMemories checks that the collection can take the memories now, and embeds their texts. It
// changes no memories.
func (co *Coordinator) embedMemories(ctx context.Context, w *memories.Write, upsert api.Operation) error {
	if err := w.ChooseModels(upsert.Points); err != nil {
		return err
	}

	col := w.Collection
	ctx = admission.KeepPlace(query.WithoutTenants(ctx))
	ops := []api.Operation{upsert}
	if err := co.prepareUpsert(ctx, col, ops); err != nil {
		return err
	}
	if err := w.EmbedPassages(ctx); err != nil {
		return err
	}

	if err := co.createMissing(ctx, col, memoryIndexesOf(col, co.memoryKeywords...)); err != nil {
		return err
	}
	w.SetPoints(ops[0].Points)
	return nil
}

// readMemories retries a read, as a reqctx.InnerRead if the server has composed it.
func readMemories[T any](ctx context.Context, co *Coordinator, read func(context.Context) (T, error)) (T, error) {
	return retry(ctx, co.fanout, func() (T, error) {
		if reqctx.Composed(ctx) {
			return reqctx.InnerRead(ctx, read)
		}
		return read(ctx)
	})
}
