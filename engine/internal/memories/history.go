package memories

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
)

// History implements Coordinator.MemoryHistory.
func (m *Memories) History(ctx context.Context, name string, id api.PointID) ([]api.Record, error) {
	if err := m.checkCollection(name); err != nil {
		return nil, err
	}

	newer, err := m.follow(ctx, name, id, successor, predecessor)
	if err != nil || len(newer) == 0 {
		return nil, err
	}
	older, err := m.follow(ctx, name, id, predecessor, successor)
	if err != nil {
		return nil, err
	}

	successors := newer[1:] // both chains begin with the memory itself
	slices.Reverse(successors)
	return append(successors, older...), nil
}

// withHistory returns the given ids, and the ids of all older memories that these memories have
// replaced.
func (m *Memories) withHistory(ctx context.Context, name string, ids []api.PointID) ([]api.PointID, error) {
	all := slices.Clone(ids)
	for i := range ids {
		records, err := m.follow(ctx, name, ids[i], predecessor, successor)
		if err != nil {
			return nil, err
		}
		for j := range records {
			all = append(all, records[j].ID)
		}
	}

	slices.SortFunc(all, api.PointID.Compare)
	return slices.Compact(all), nil
}

func predecessor(m *api.Memory) *api.PointID { return m.Supersedes }
func successor(m *api.Memory) *api.PointID   { return m.SupersededBy }

// follow returns a chain of at most api.MaxMemories memories, beginning with the given one. The
// function next returns the id of the memory that comes after a given memory in the chain, and back
// returns the id of the one before it. The chain ends where next returns nil, or where a memory no
// longer exists. It also ends at a memory that does not refer back, because an unrelated memory may
// have got the id of a deleted one.
func (m *Memories) follow(ctx context.Context, name string, first api.PointID,
	next, back func(*api.Memory) *api.PointID) (records []api.Record, err error) {
	id := &first
	seen := map[api.PointID]bool{} // clients can create a cycle with the points API
	for id != nil && !seen[*id] && len(records) < api.MaxMemories {
		seen[*id] = true

		found, err := m.reader.Retrieve(ctx, name, api.RetrieveRequest{IDs: []api.PointID{*id}, Select: api.Selection{Payload: true}})
		if err != nil {
			return nil, err
		}
		if len(found) == 0 {
			break
		}

		memory, err := api.ParseMemory(found[0].Payload)
		if err != nil || memory.Kind == "" {
			break // the point is not a memory
		}
		if len(records) > 0 && !refersTo(back(&memory), records[len(records)-1].ID) {
			break
		}

		hideInternal(&found[0])
		records = append(records, found[0])
		id = next(&memory)
	}
	return records, nil
}
