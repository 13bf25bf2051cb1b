package memories

import (
	"cmp"
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/storage"
)

type duplicate = query.Duplicate

func mostSimilarFirst(a, b duplicate) int {
	return cmp.Or(cmp.Compare(b.Similarity, a.Similarity), a.ID.Compare(b.ID))
}

// alike reports whether dedup treats a memory of the write and another memory of the same scope as
// duplicates.
func (w *Write) alike(item *memoryItem, similarity float64, other *api.Memory) bool {
	if w.dedup.Action.BySimilarity() {
		return w.similar(similarity) && (w.dedup.Action == api.DedupLink || api.Restates(item.memory.Text, other.Text))
	}
	return api.SameText(item.memory.Text, other.Text) && other.Covers(&item.memory, w.now)
}

// skips reports whether a stored memory may take the place of a new one.
func (w *Write) skips() bool { return w.dedup != nil && !w.dedup.Action.BySimilarity() }

func (w *Write) similar(similarity float64) bool {
	return similarity >= w.dedup.Threshold-similarGranted
}

// compare finds the stored duplicates of each new memory.
func (w *Write) compare(ctx context.Context) (err error) {
	if w.corrected, err = w.correctedBefore(ctx); err != nil {
		return err
	}
	for i := range w.items {
		item := &w.items[i]
		if item.near, err = w.of.reader.NewSearch(ctx, w.Collection, &api.Query{
			Nearest: &api.Example{Vector: item.point.Vectors[0].Vector}, Using: item.memory.Using, Limit: 1}); err != nil {
			return err
		}
	}
	if w.Collection.Distributed {
		return w.compareRemote(ctx)
	}
	return w.compareLocal(ctx)
}

// correctedBefore returns the memories that an earlier attempt of the write has corrected. That
// attempt may have skipped a new memory as a duplicate of one of them. If this attempt did not, the
// corrected text would be current again. So they are compared as they were before their marks.
func (w *Write) correctedBefore(ctx context.Context) (ids []api.PointID, err error) {
	for i := range w.items {
		item := &w.items[i]
		if !item.repeated() || item.memory.Supersedes == nil || !w.skips() {
			continue
		}
		old, err := w.storedMemory(ctx, *item.memory.Supersedes)
		if err != nil {
			return nil, err
		}
		// If no end was kept and the memory ends where its successor begins, it had no end before.
		if old != nil && refersTo(old.SupersededBy, item.point.ID) && (old.keptEnd || old.ValidTo == item.before.ValidFrom) {
			ids = append(ids, *item.memory.Supersedes)
		}
	}
	return ids, nil
}

// compareRemote lets each shard of a distributed collection find its duplicates.
func (w *Write) compareRemote(ctx context.Context) error {
	r := query.DuplicatesRequest{Action: w.dedup.Action, Threshold: w.dedup.Threshold, Now: w.now,
		Among: w.Collection.Own(), Corrected: w.corrected}
	for i := range w.items {
		item, m := &w.items[i], &w.items[i].memory
		r.Memories = append(r.Memories, query.NewMemory{ID: item.point.ID, Scope: m.Scope, Text: m.Text,
			ValidFrom: m.ValidFrom, ValidTo: m.ValidTo, Using: m.Using, Vector: item.near.Vector})
	}
	shards := w.of.reader.Of(w.Collection)
	found, err := query.Ask(shards, func(shardIndex int, _ query.Shard) (found [][]duplicate, err error) {
		err = shards.AskDistributed(ctx, shardIndex, func(db query.ShardClient) (err error) {
			found, err = db.Duplicates(ctx, w.Collection.NameForShards(), r)
			return err
		})
		return found, err
	})
	if err != nil {
		return err
	}
	for i := range w.items {
		for _, ofShard := range found {
			w.items[i].duplicates = append(w.items[i].duplicates, ofShard[i]...)
		}
		w.items[i].sortDuplicates()
	}
	return nil
}

// Duplicates answers the request of compareRemote in the DB of a shard.
func (m *Memories) Duplicates(ctx context.Context, name string, r query.DuplicatesRequest) ([][]query.Duplicate, error) {
	col, err := m.reader.Catalog.Resolve(name)
	if err != nil {
		return nil, err
	}
	w := &Write{of: m, Collection: col, dedup: &api.MemoryDedup{Action: r.Action, Threshold: r.Threshold}, now: r.Now,
		among: r.Among, corrected: r.Corrected}
	for _, n := range r.Memories {
		near, err := m.reader.NewSearch(ctx, col, &api.Query{Nearest: &api.Example{Vector: n.Vector}, Using: n.Using,
			Limit: 1, Shard: &api.ShardQuery{}})
		if err != nil {
			return nil, err
		}
		w.items = append(w.items, memoryItem{point: api.Point{ID: n.ID}, near: near,
			memory: api.Memory{Scope: n.Scope, Text: n.Text, ValidFrom: n.ValidFrom, ValidTo: n.ValidTo, Using: n.Using}})
	}
	if err := w.compareLocal(ctx); err != nil {
		return nil, err
	}
	found := make([][]duplicate, len(w.items))
	for i := range w.items {
		found[i] = w.items[i].duplicates
	}
	return found, nil
}

// compareLocal compares the new memories with those in the shards of this DB.
func (w *Write) compareLocal(ctx context.Context) error {
	type group struct {
		scope api.MemoryScope
		using string
	}
	ours := map[api.PointID]bool{} // ids of the new memories; the write overwrites stored memories with equal ids
	groups := map[group][]*memoryItem{}
	for i := range w.items {
		item := &w.items[i]
		ours[item.point.ID] = true
		g := group{item.memory.Scope, item.memory.Using}
		groups[g] = append(groups[g], item)
	}
	pending := w.of.pending(w.Collection.ID)
	for g, items := range groups {
		filter, err := w.Collection.CompileFilter(schema.Both(currentMemories(g.scope, w.now, w.corrected), w.among))
		if err != nil {
			return err
		}
		compare := func(id api.PointID, row storage.PointRow, v *api.Vector) bool {
			// A memory that is being forgotten must not take the place of a new one.
			if ours[id] || len(pending) > 0 && w.Collection.ShardOf(id).WillDelete(pending, id, row) {
				return true
			}
			var stored *api.Memory // read only if the vectors do not decide
			for _, item := range items {
				similarity, ok := item.near.SimilarityTo(v)
				if !ok || w.dedup.Action.BySimilarity() && !w.similar(similarity) {
					continue
				}
				if stored == nil {
					stored = new(statementOf(row.Payload, slices.Contains(w.corrected, id)))
					if !stored.Current(w.now) { // it had ended before its correction
						return true
					}
				}
				if w.alike(item, similarity, stored) {
					item.add(duplicate{ID: id, Similarity: similarity}, len(items))
				}
			}
			return true
		}
		for _, shard := range w.Collection.Shards {
			if err := shard.EachVector(ctx, &items[0].near.Search, filter, compare); err != nil {
				return err
			}
		}
		for _, item := range items {
			item.sortDuplicates()
		}
	}
	return nil
}

// add adds a duplicate and keeps only the most similar duplicates. Each memory that comes before
// this item in the write supersedes at most one duplicate. So it is enough to keep one more
// duplicate than there are such memories.
func (item *memoryItem) add(d duplicate, enough int) {
	item.duplicates = append(item.duplicates, d)
	if len(item.duplicates) >= 2*enough+16 {
		item.sortDuplicates()
		item.duplicates = item.duplicates[:enough]
	}
}

func (item *memoryItem) sortDuplicates() {
	slices.SortFunc(item.duplicates, mostSimilarFirst)
}
