package memories

import (
	"cmp"
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/storage"
)

// This file finds the stored duplicates of new memories. An approximate search could miss one. So
// the word index finds the memories with an equal text, and an exact search the similar ones.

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
	return w.findLocal(ctx, w.part)
}

// findRemote lets each shard of a distributed collection find its duplicates.
func (w *Write) findRemote(ctx context.Context) error {
	request := query.DuplicatesRequest{Action: w.dedup.Action, Threshold: w.dedup.Threshold, Now: w.now,
		Among: schema.Both(w.Collection.Own(), w.part)}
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
		candidates, err := w.narrow(ctx, schema.Both(currentMemories(g.scope, w.now), among), items)
		if err != nil {
			return err
		}
		if candidates == nil {
			continue
		}

		filter, err := w.Collection.CompileFilter(candidates)
		if err != nil {
			return err
		}
		if err := w.scan(ctx, filter, items); err != nil {
			return err
		}
	}
	return nil
}

// candidatesMax is how many candidates a filter may name. More are no cheaper than their scope.
const candidatesMax = api.MaxBatchPoints

// narrow returns a filter for the current memories that may be duplicates of the items. It returns
// nil if there are none.
func (w *Write) narrow(ctx context.Context, current *api.Filter, items []*memoryItem) (*api.Filter, error) {
	find := w.withEqualText
	if w.dedup.Action.BySimilarity() {
		find = w.similar
	}

	ids, complete, err := find(ctx, current, items)
	switch {
	case err != nil:
		return nil, err
	case !complete || len(ids) > candidatesMax:
		return current, nil
	case len(ids) == 0:
		return nil, nil
	}

	named := schema.WithIDs(ids)
	named.Must = append(named.Must, api.Condition{Filter: current})
	return named, nil
}

// withEqualText returns at least the ids of the current memories that have the text of an item.
func (w *Write) withEqualText(ctx context.Context, current *api.Filter,
	items []*memoryItem) (ids []api.PointID, complete bool, err error) {
	filter, err := w.Collection.CompileFilter(current)
	if err != nil {
		return nil, false, err
	}
	texts := make([]string, len(items))
	for i, item := range items {
		texts[i] = item.memory.Text
	}

	for _, s := range w.Collection.Shards {
		found, err := s.Stating(ctx, filter, items[0].search.Now, texts)
		if err != nil {
			return nil, false, err
		}
		ids = append(ids, found...)
	}
	return ids, true, nil
}

const (
	// similarMax is how many similar memories a search finds for one item. Its cost grows with them.
	similarMax = 16
	// similarityMargin allows for the rounding in which a search differs from SimilarityTo.
	similarityMargin = 1e-3
)

// similar returns at least the ids of the current memories that reach the threshold for an item.
// complete is false if an item has too many of them.
func (w *Write) similar(ctx context.Context, current *api.Filter,
	items []*memoryItem) (ids []api.PointID, complete bool, err error) {
	if items[0].search.Spec.Kind != api.DenseVector {
		return nil, false, nil // a search leaves out sparse vectors without a common component
	}
	filter, err := w.Collection.CompileFilter(current)
	if err != nil {
		return nil, false, err
	}

	for _, item := range items {
		exact := item.search.Search
		exact.Filter = filter
		exact.Wanted = similarMax
		exact.Query = new(*exact.Query)
		exact.Query.Limit = similarMax
		exact.Query.Params.Exact = true

		for _, s := range w.Collection.Shards {
			hits, err := s.Search(ctx, &exact)
			if err != nil {
				return nil, false, err
			}
			hits = slices.DeleteFunc(hits, func(h api.Hit) bool {
				return !w.reachesThreshold(shard.Similarity(exact.Order, h.Score) + similarityMargin)
			})
			if len(hits) == similarMax {
				return nil, false, nil
			}
			for _, h := range hits {
				ids = append(ids, h.ID)
			}
		}
	}
	return ids, true, nil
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
