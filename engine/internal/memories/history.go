package memories

import (
	"context"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/internal/reqctx"
)

// A memory names its predecessor in supersedes, and its successor in superseded_by. An unrelated
// memory may get the id of a deleted one, so a link counts only if the successor confirms it.
//
// Usually the successor names the memory itself. But a rival (see Write.supersede) names the
// predecessor for which it has competed with the memory:
//
//	old ← own ← last      old.superseded_by = rival
//	old ← rival           last.superseded_by = rival

// memoryReader returns the memory with an id, or nil if there is none.
type memoryReader func(api.PointID) (*api.Memory, error)

// confirms reports whether successor really superseded m. It may be another memory, which has got
// the same id later. Both memories have their ids, and m names successor.
func confirms(successor, m *api.Memory, read memoryReader) (bool, error) {
	named := successor.Supersedes
	if named == nil {
		return false, nil
	}
	if *named == *m.ID {
		return true, nil
	}

	for range api.MaxMemories { // clients can create a cycle with the points API
		if m == nil || m.Supersedes == nil {
			break
		}
		if *m.Supersedes == *named {
			return true, nil
		}

		var err error
		if m, err = read(*m.Supersedes); err != nil {
			return false, err
		}
	}
	return false, nil
}

// History implements Coordinator.MemoryHistory.
func (m *Memories) History(ctx context.Context, name string, id api.PointID) ([]api.Record, error) {
	col, err := m.view(name)
	if err != nil {
		return nil, err
	}

	h := history{m, col}
	newer, err := h.follow(ctx, id, h.successor)
	if err != nil || len(newer) == 0 {
		return nil, err
	}
	older, err := h.follow(ctx, id, h.predecessor)
	if err != nil {
		return nil, err
	}

	successors := newer[1:] // both chains begin with the memory itself
	slices.Reverse(successors)

	var records []api.Record
	for _, v := range slices.Concat(successors, older) {
		hideInternal(&v.record)
		records = append(records, v.record)
	}
	return records, nil
}

// withHistory returns the given ids, and the ids of all older memories that these memories have
// replaced.
func (m *Memories) withHistory(ctx context.Context, col *catalog.Collection, ids []api.PointID) ([]api.PointID, error) {
	h := history{m, col}
	all := slices.Clone(ids)
	followed := map[api.PointID]bool{}

	for newest := ids; len(newest) > 0; {
		var found []api.PointID
		for _, id := range newest {
			chain, err := h.follow(ctx, id, h.predecessor)
			if err != nil {
				return nil, err
			}
			for _, v := range chain {
				if !followed[*v.ID] {
					followed[*v.ID] = true
					found = append(found, *v.ID)
				}
			}
		}
		all = append(all, found...)

		newest = nil
		for some := range slices.Chunk(found, api.MaxMemories) {
			overtaken, err := h.overtakenBy(ctx, some, followed)
			if err != nil {
				return nil, err
			}
			newest = append(newest, overtaken...)
		}
	}

	slices.SortFunc(all, api.PointID.Compare)
	return slices.Compact(all), nil
}

// history follows the links between the memories of a collection.
type history struct {
	of         *Memories
	collection *catalog.Collection
}

// version is one memory of a history.
type version struct {
	api.Memory // with its id
	record     api.Record
}

// versionOf returns nil if the point is no memory.
func versionOf(r api.Record) *version {
	memory, err := api.ParseMemory(r.Payload)
	if err != nil || memory.Kind == "" {
		return nil
	}
	memory.ID = &r.ID
	return &version{memory, r}
}

// read returns nil if there is no such memory.
func (h history) read(ctx context.Context, id api.PointID) (*version, error) {
	request := api.RetrieveRequest{IDs: []api.PointID{id}, Select: api.Selection{Payload: true}}
	found, err := reqctx.InnerRead(ctx, func(ctx context.Context) ([]api.Record, error) {
		return h.of.reader.Retrieve(ctx, h.collection.FullName(), request)
	})
	if err != nil || len(found) == 0 {
		return nil, err
	}
	if tenantOf(h.collection, found[0].Payload) != "" {
		return nil, nil
	}
	return versionOf(found[0]), nil
}

// follow returns a chain of at most api.MaxMemories memories, beginning with the given one. The
// function next returns the memory that comes after another one, or nil at the end.
func (h history) follow(ctx context.Context, first api.PointID,
	next func(context.Context, *version) (*version, error)) (chain []*version, err error) {
	seen := map[api.PointID]bool{} // clients can create a cycle with the points API
	v, err := h.read(ctx, first)
	for err == nil && v != nil && !seen[*v.ID] && len(chain) < api.MaxMemories {
		seen[*v.ID] = true
		chain = append(chain, v)
		v, err = next(ctx, v)
	}
	return chain, err
}

// predecessor returns the memory that v has superseded, or nil.
func (h history) predecessor(ctx context.Context, v *version) (*version, error) {
	if v.Supersedes == nil {
		return nil, nil
	}

	older, err := h.read(ctx, *v.Supersedes)
	if err != nil || older == nil || !refersTo(older.SupersededBy, *v.ID) {
		return nil, err
	}
	return older, nil
}

// successor returns the memory that has superseded v, or nil.
func (h history) successor(ctx context.Context, v *version) (*version, error) {
	if v.SupersededBy == nil {
		return nil, nil
	}
	newer, err := h.read(ctx, *v.SupersededBy)
	if err != nil || newer == nil {
		return nil, err
	}

	confirmed, err := confirms(&newer.Memory, &v.Memory, func(id api.PointID) (*api.Memory, error) {
		older, err := h.read(ctx, id)
		if older == nil {
			return nil, err
		}
		return &older.Memory, nil
	})
	if !confirmed {
		return nil, err
	}
	return newer, nil
}

// overtakenBy returns the memories that some of the given ones have superseded as their rivals. It
// leaves out the known ones, among which are the ordinary predecessors.
func (h history) overtakenBy(ctx context.Context, rivals []api.PointID,
	known map[api.PointID]bool) (overtaken []api.PointID, err error) {
	request := api.ScrollRequest{Limit: api.MaxMemories, Filter: supersededByAny(rivals), Select: api.Selection{Payload: true}}
	for {
		page, err := reqctx.InnerRead(reqctx.Composing(ctx), func(ctx context.Context) (api.ScrollPage, error) {
			return h.of.reader.Scroll(ctx, h.collection.FullName(), request)
		})
		if err != nil {
			return nil, err
		}

		for _, record := range page.Points {
			v := versionOf(record)
			if v == nil || known[record.ID] {
				continue
			}
			rival, err := h.successor(ctx, v)
			if err != nil {
				return nil, err
			}
			if rival != nil && slices.Contains(rivals, *rival.ID) {
				overtaken = append(overtaken, record.ID)
			}
		}

		if page.Next == nil {
			return overtaken, nil
		}
		request.Offset = page.Next
	}
}

// supersededByAny selects at least the memories that name one of the ids as their successor.
func supersededByAny(ids []api.PointID) *api.Filter {
	const key = "superseded_by"
	values := make([]api.Scalar, len(ids))
	for i, id := range ids {
		switch {
		case id.IsUUID():
			values[i] = stringScalar(id.String())
		case id.Number() <= math.MaxInt64:
			values[i] = api.Scalar{Kind: api.ScalarInt, Int: int64(id.Number())}
		default: // no match condition can name this number
			return &api.Filter{MustNot: []api.Condition{{IsEmpty: key}}}
		}
	}
	return &api.Filter{Must: []api.Condition{OnField(key, api.FieldCondition{Match: &api.Match{Any: &values}})}}
}
