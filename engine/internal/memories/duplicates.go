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

// This file finds the stored duplicates of new memories. It compares them with all current memories
// of their scope, because an approximate search could miss one.

type duplicate = query.Duplicate

func mostSimilarFirst(a, b duplicate) int {
	return cmp.Or(cmp.Compare(b.Similarity, a.Similarity), a.ID.Compare(b.ID))
}

// similarityTolerance is how far a similarity may be below the threshold. Floats are rounded, so
// the cosine of a vector with itself may be slightly less than 1.
const similarityTolerance = 1e-6

// isDuplicate reports whether dedup pairs a new memory with another one of the same scope.
func (w *Write) isDuplicate(item *memoryItem, other *api.Memory, similarity float64) bool {
	switch w.dedup.Action {
	case api.DedupLink:
		return w.reachesThreshold(similarity)
	case api.DedupSupersede:
		return w.reachesThreshold(similarity) && api.Restates(item.memory.Text, other.Text)
	}
	return api.SameText(item.memory.Text, other.Text) && other.Covers(&item.memory, w.now)
}

func (w *Write) reachesThreshold(similarity float64) bool {
	return similarity >= w.dedup.Threshold-similarityTolerance
}

// findDuplicates sets the duplicates of each item, if the write has dedup.
func (w *Write) findDuplicates(ctx context.Context) (err error) {
	if w.dedup == nil {
		return nil
	}

	for i := range w.items {
		item := &w.items[i]
		nearest := api.Query{Nearest: &api.Example{Vector: item.point.Vectors[0].Vector}, Using: item.memory.Using, Limit: 1}
		item.search, err = w.of.reader.NewSearch(ctx, w.Collection, &nearest)
		if err != nil {
			return err
		}
	}

	if w.Collection.Distributed {
		return w.findRemote(ctx)
	}
	return w.findLocal(ctx, nil)
}

// findRemote lets each shard of a distributed collection find its duplicates.
func (w *Write) findRemote(ctx context.Context) error {
	request := query.DuplicatesRequest{Action: w.dedup.Action, Threshold: w.dedup.Threshold, Now: w.now,
		Among: w.Collection.Own()}
	for i := range w.items {
		item := &w.items[i]
		m := &item.memory
		request.Memories = append(request.Memories, query.NewMemory{ID: item.point.ID, Scope: m.Scope, Text: m.Text,
			ValidFrom: m.ValidFrom, ValidTo: m.ValidTo, Using: m.Using, Vector: item.search.Vector})
	}

	shards := w.of.reader.Of(w.Collection)
	byShard, err := query.Ask(shards, func(shardIndex int, _ query.Shard) (found [][]duplicate, err error) {
		err = shards.AskDistributed(ctx, shardIndex, func(db query.ShardClient) (err error) {
			found, err = db.Duplicates(ctx, w.Collection.NameForShards(), request)
			return err
		})
		return found, err
	})
	if err != nil {
		return err
	}

	for i := range w.items {
		item := &w.items[i]
		for _, found := range byShard {
			item.duplicates = append(item.duplicates, found[i]...)
		}
		slices.SortFunc(item.duplicates, mostSimilarFirst)
	}
	return nil
}

// Duplicates answers the request of findRemote in the DB of a shard.
func (m *Memories) Duplicates(ctx context.Context, name string, r query.DuplicatesRequest) ([][]query.Duplicate, error) {
	col, err := m.reader.Catalog.Resolve(name)
	if err != nil {
		return nil, err
	}

	// This Write has only the fields that findLocal reads.
	w := &Write{of: m, Collection: col, now: r.Now, positions: map[api.PointID]int{},
		dedup: &api.MemoryDedup{Action: r.Action, Threshold: r.Threshold}}
	for i, n := range r.Memories {
		nearest := api.Query{Nearest: &api.Example{Vector: n.Vector}, Using: n.Using, Limit: 1, Shard: &api.ShardQuery{}}
		search, err := m.reader.NewSearch(ctx, col, &nearest)
		if err != nil {
			return nil, err
		}

		memory := api.Memory{Scope: n.Scope, Text: n.Text, ValidFrom: n.ValidFrom, ValidTo: n.ValidTo, Using: n.Using}
		w.items = append(w.items, memoryItem{memory: memory, search: search})
		w.positions[n.ID] = i
	}

	if err := w.findLocal(ctx, r.Among); err != nil {
		return nil, err
	}

	found := make([][]duplicate, len(w.items))
	for i := range w.items {
		found[i] = w.items[i].duplicates
	}
	return found, nil
}

// findLocal finds the duplicates in the shards of this DB, among the points that match a filter;
// nil: among all. Items with the same scope and vector name share one scan.
func (w *Write) findLocal(ctx context.Context, among *api.Filter) error {
	type group struct {
		scope api.MemoryScope
		using string
	}
	groups := map[group][]*memoryItem{}
	for i := range w.items {
		item := &w.items[i]
		g := group{item.memory.Scope, item.memory.Using}
		groups[g] = append(groups[g], item)
	}

	for g, items := range groups {
		filter, err := w.Collection.CompileFilter(schema.Both(currentMemories(g.scope, w.now), among))
		if err != nil {
			return err
		}
		if err := w.scan(ctx, filter, items); err != nil {
			return err
		}
	}
	return nil
}

// scan compares items with all stored memories that match a filter.
func (w *Write) scan(ctx context.Context, filter *schema.Filter, items []*memoryItem) error {
	pending := w.of.pending(w.Collection.ID)
	for _, s := range w.Collection.Shards {
		err := s.EachVector(ctx, &items[0].search.Search, filter, func(id api.PointID, row storage.PointRow, v *api.Vector) bool {
			// Neither of these may take the place of a new memory.
			_, overwritten := w.positions[id]
			beingForgotten := len(pending) > 0 && s.WillDelete(pending, id, row)
			if !overwritten && !beingForgotten {
				w.compareStored(items, id, row.Payload, v)
			}
			return true
		})
		if err != nil {
			return err
		}
	}

	for _, item := range items {
		slices.SortFunc(item.duplicates, mostSimilarFirst)
	}
	return nil
}

// compareStored adds a stored memory to the duplicates of the items that it matches.
func (w *Write) compareStored(items []*memoryItem, id api.PointID, object []byte, v *api.Vector) {
	var stored *api.Memory // parsed only if the vectors do not decide
	for _, item := range items {
		similarity, ok := item.search.SimilarityTo(v)
		tooDifferent := w.dedup.Action.BySimilarity() && !w.reachesThreshold(similarity)
		if !ok || tooDifferent {
			continue
		}

		if stored == nil {
			stored = new(statementOf(object))
		}
		if w.isDuplicate(item, stored, similarity) {
			// Each of the other items supersedes at most one duplicate, so one of these is left.
			item.addDuplicate(duplicate{ID: id, Similarity: similarity}, len(items))
		}
	}
}

// addDuplicate adds a duplicate. From time to time, it drops all except the most similar ones, of
// which it keeps as many as needed.
func (item *memoryItem) addDuplicate(d duplicate, needed int) {
	item.duplicates = append(item.duplicates, d)
	if len(item.duplicates) >= 2*needed+16 {
		slices.SortFunc(item.duplicates, mostSimilarFirst)
		item.duplicates = item.duplicates[:needed]
	}
}
