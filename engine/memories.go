package engine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/admission"
)

// SearchMemories returns the memories that match a query, best first. Equal scores are ordered by
// id.
//
// Package relevance describes the search by text. A search by vector is an ordinary search for
// points. If recency or importance count too, it scores all matching memories, or the
// api.MaxMemoryCandidates most similar ones.
func (co *Coordinator) SearchMemories(ctx context.Context, name string, q api.MemoryQuery) ([]api.MemoryHit, error) {
	began := time.Now()
	hits, err := retry(ctx, co.fanout, func() ([]api.MemoryHit, error) { return co.fanout.memories.Search(ctx, name, q) })
	co.searched(began, err, func() api.SlowSearch {
		return co.describe(name, api.SearchedMemories, &api.Query{Filter: q.Filter, Limit: q.Limit, Using: q.Using}, len(hits))
	})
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
func (co *Coordinator) ListMemories(ctx context.Context, name string, l api.MemoryList) (api.MemoryPage, error) {
	return retry(ctx, co.fanout, func() (api.MemoryPage, error) { return co.fanout.memories.List(ctx, name, l) })
}

// MemoryHistory returns a memory, the memories that it has replaced, and the memories that have
// replaced it. The newest comes first. If the memory does not exist, the result is empty. The
// history does not continue beyond a deleted memory.
func (co *Coordinator) MemoryHistory(ctx context.Context, name string, id api.PointID) ([]api.Record, error) {
	return retry(ctx, co.fanout, func() ([]api.Record, error) { return co.fanout.memories.History(ctx, name, id) })
}

// TouchMemories records one use of each memory and returns how many of them exist.
func (co *Coordinator) TouchMemories(ctx context.Context, name string, ids []api.PointID) (int, error) {
	return co.changeMemories(ctx, name, ids, collectionWrite.Touch)
}

// PinMemories pins memories, or unpins them, and returns how many of them exist. A pinned memory no
// longer expires, even after it was unpinned.
func (co *Coordinator) PinMemories(ctx context.Context, name string, ids []api.PointID, pinned bool) (int, error) {
	return co.changeMemories(ctx, name, ids, func(w collectionWrite, ctx context.Context, ids []api.PointID) (int, error) {
		return w.Pin(ctx, ids, pinned)
	})
}

func (co *Coordinator) changeMemories(ctx context.Context, name string, ids []api.PointID,
	change func(w collectionWrite, ctx context.Context, ids []api.PointID) (int, error)) (int, error) {
	return retry(ctx, co.fanout, func() (int, error) { return co.changeMemoriesOnce(ctx, name, ids, change) })
}

func (co *Coordinator) changeMemoriesOnce(ctx context.Context, name string, ids []api.PointID,
	change func(w collectionWrite, ctx context.Context, ids []api.PointID) (int, error)) (int, error) {
	col, err := co.resolveUnkeyed(name, "memories")
	if err != nil {
		return 0, err
	}
	if ids, err = distinctIDs(ids); err != nil {
		return 0, err
	}
	if err := co.checkLimits(ctx, col, []api.Operation{{Kind: api.OpSetPayload}}, nil); err != nil {
		return 0, err
	}
	return change(co.fanout.writeTo(col, "", 0), ctx, ids)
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
func (co *Coordinator) ForgetMemories(ctx context.Context, name string, s api.MemorySelector) (int, error) {
	return retry(ctx, co.fanout, func() (int, error) { return co.forgetMemories(ctx, name, s) })
}

func (co *Coordinator) forgetMemories(ctx context.Context, name string, s api.MemorySelector) (int, error) {
	col, err := co.resolveUnkeyed(name, "memories")
	if err != nil {
		return 0, err
	}
	if err := s.Check(); err != nil {
		return 0, err
	}
	if s.History { // the history of a memory may span shards
		if s.IDs, err = co.fanout.memories.WithHistory(ctx, name, s.IDs); err != nil {
			return 0, err
		}
		s.History = false
	}
	f, err := forgetFilter(col, s)
	if err != nil {
		return 0, err
	}
	op := api.Operation{Kind: api.OpDelete, Filter: f, IDs: s.IDs}
	if err := co.checkLimits(ctx, col, []api.Operation{op}, nil); err != nil {
		return 0, err
	}
	return co.fanout.writeTo(col, "", 0).Forget(ctx, s, f)
}

// forgetFilter returns a checked filter with the conditions of a selector, except for its ids.
func forgetFilter(col *catalog.Collection, s api.MemorySelector) (*api.Filter, error) {
	f := memories.SelectedMemories(s.Scope, s.Kind, s.AllUsers || s.IDs != nil)
	if s.IDs == nil && !s.IncludePinned {
		f.MustNot = append(f.MustNot, memories.OnField("pinned", api.FieldCondition{
			Match: &api.Match{Value: &api.Scalar{Kind: api.ScalarBool, Bool: true}}}))
	}
	f = schema.Both(f, s.Filter)
	_, err := col.CompileFilter(f)
	return f, err
}

// StoreMemories writes memories. If dedup is not nil, each memory is first compared with the other
// memories of its scope, and dedup says what happens if one of them is similar. If dedup is nil,
// all memories are written. The results are in the order of the memories.
//
// If the collection has one shard, everything is one command unless it is too large. Otherwise each
// shard first gets the changes that do not depend on other shards. When these are durable, further
// commands mark the memories that were superseded by a memory of another shard. So no memory is
// ever marked before its successor exists.
func (co *Coordinator) StoreMemories(ctx context.Context, name string, memories []api.Memory,
	dedup *api.MemoryDedup, o api.WriteOptions) ([]api.MemoryResult, error) {
	return retry(ctx, co.fanout, func() ([]api.MemoryResult, error) {
		w, upsert, err := co.newMemoryWrite(name, memories, dedup, o.IdempotencyKey)
		if err != nil {
			return nil, err
		}
		to := co.fanout.writeTo(w.Collection, o.IdempotencyKey, w.Fingerprint)
		if refusal := co.embedMemories(ctx, w, upsert); refusal != nil { // see runWrite
			done, err := to.Stored(ctx, w)
			return w.Results, firstOutcome(refusal, done, err)
		}
		results, err := to.Store(ctx, w)
		if w.Collection.Width() == 1 && !slices.ContainsFunc(memories, func(m api.Memory) bool { return m.Vector != nil }) {
			err = withNewModel(err) // no other shard can have stored some of them
		}
		return results, err
	})
}

// prepareMemories does everything that StoreMemories does before it proposes a command. It is for
// callers that commit the memories together with something else. It returns the operations that
// store the memories, and the results to return after the commit. If dedup is given, the scopes of
// the memories stay locked until the caller calls release. The caller does so when it knows the
// outcome of its commit, or when it gives up.
//
// The operations are meant for a command, not for Write: texts are already embedded, and operations
// that mark another memory carry ids and a filter. Apply does not refuse these operations, unless
// the vector names of the collection have changed. An operation that marks a memory as superseded
// comes after the one that writes its successor.
func (co *Coordinator) prepareMemories(ctx context.Context, name string, memories []api.Memory,
	dedup *api.MemoryDedup) (ops []api.Operation, results []api.MemoryResult, release func(), err error) {
	w, upsert, err := co.newMemoryWrite(name, memories, dedup, "")
	if err == nil {
		err = co.embedMemories(ctx, w, upsert)
	}
	if err != nil {
		return nil, nil, nil, err
	}
	ctx = deciding(ctx)
	if release, err = co.fanout.lockMemories(ctx, w); err != nil {
		return nil, nil, nil, err
	}
	if ops, err = w.Decide(ctx); err != nil {
		release()
		return nil, nil, nil, err
	}
	return ops, w.Results, release, nil
}

// newMemoryWrite checks the memories, and returns the arguments of embedMemories.
func (co *Coordinator) newMemoryWrite(name string, memories []api.Memory, dedup *api.MemoryDedup,
	key string) (w *memories.Write, upsert api.Operation, err error) {
	col, err := co.resolveUnkeyed(name, "memories")
	if err != nil {
		return nil, upsert, err
	}
	return co.fanout.memories.NewWrite(col, memories, dedup, key)
}

// embedMemories checks that the collection can take the memories now, and embeds their texts. It
// changes no memories.
func (co *Coordinator) embedMemories(ctx context.Context, w *memories.Write, upsert api.Operation) error {
	col := w.Collection
	ctx, ops := admission.KeepPlace(ctx), []api.Operation{upsert}
	if err := co.prepareUpsert(ctx, col, ops); err != nil {
		return err
	}
	if err := w.EmbedPassages(ctx); err != nil {
		return err
	}
	if err := co.indexMemories(ctx, col); err != nil {
		return err
	}
	w.SetPoints(ops[0].Points)
	return nil
}

// memoryIndexes are the payload indexes of memories, besides those on their scopes. Lists are
// ordered by the first. With the others, the filter of a search reads no payloads.
var memoryIndexes = []payloadIndex{{memories.CreatedPath, api.FieldDatetime}, {"kind", api.FieldKeyword},
	{"superseded_by", api.FieldKeyword}, {"valid_from", api.FieldDatetime}, {"valid_to", api.FieldDatetime}}

type payloadIndex struct {
	path string
	kind api.FieldType
}

// indexMemories creates the missing payload indexes of memories, before memories are written. If
// one of the scope fields already has an index, it does not index the other scope fields. If the
// collection has strict limits, it creates no index at all.
func (co *Coordinator) indexMemories(ctx context.Context, col *catalog.Collection) error {
	if col.Strict().Mode() != nil {
		return nil
	}
	var missing []payloadIndex
	exists := func(x payloadIndex) bool { return col.Fields.ByName(x.path) != nil }
	for _, key := range (api.MemoryScope{}).Keys() {
		missing = append(missing, payloadIndex{key.Path, api.FieldKeyword})
	}
	if slices.ContainsFunc(missing, exists) {
		missing = nil
	}
	missing = slices.DeleteFunc(append(missing, memoryIndexes...), exists)
	if len(col.Fields)+len(missing) > api.MaxFieldIndexes {
		return nil
	}
	for _, x := range missing {
		if _, err := co.CreateFieldIndex(ctx, col.Name, x.path, api.FieldSchema{Type: x.kind}, false); err != nil {
			return fmt.Errorf("payload index on %s: %w", x.path, err)
		}
	}
	return nil
}
