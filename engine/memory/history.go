package memory

import (
	"context"
	"slices"

	"github.com/vectord/vectord"
)

// History implements DB.MemoryHistory.
func (m *Memories) History(ctx context.Context, name string, id vectord.PointID) ([]vectord.Record, error) {
	newer, err := m.follow(ctx, name, id, successor, predecessor)
	if err != nil || len(newer) == 0 {
		return nil, err
	}
	older, err := m.follow(ctx, name, id, predecessor, successor)
	slices.Reverse(newer)
	return append(newer[:len(newer)-1], older...), err
}

// WithHistory returns the given ids, and the ids of all older memories that these memories have
// replaced.
func (m *Memories) WithHistory(ctx context.Context, name string, ids []vectord.PointID) ([]vectord.PointID, error) {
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
	slices.SortFunc(all, vectord.PointID.Compare)
	return slices.Compact(all), nil
}

func predecessor(m *vectord.Memory) *vectord.PointID { return m.Supersedes }
func successor(m *vectord.Memory) *vectord.PointID   { return m.SupersededBy }

// follow returns a chain of at most vectord.MaxMemories memories, beginning with the given one. The
// function next returns the id of the memory that comes after a given memory in the chain, and back
// returns the id of the one before it. The chain ends where next returns nil, or where a memory no
// longer exists. It also ends at a memory that does not refer back, because an unrelated memory may
// have got the id of a deleted one.
func (m *Memories) follow(ctx context.Context, name string, first vectord.PointID,
	next, back func(*vectord.Memory) *vectord.PointID) (records []vectord.Record, err error) {
	id := &first
	seen := map[vectord.PointID]bool{} // clients can create a cycle with the points API
	for id != nil && !seen[*id] && len(records) < vectord.MaxMemories {
		seen[*id] = true
		found, err := m.reader.Retrieve(ctx, name, []vectord.PointID{*id}, vectord.Selection{Payload: true})
		if err != nil {
			return nil, err
		}
		if len(found) == 0 {
			break
		}
		of, err := vectord.ParseMemory(found[0].Payload)
		if err != nil || of.Kind == "" {
			break // the point is not a memory
		}
		if len(records) > 0 && !refersTo(back(&of), records[len(records)-1].ID) {
			break
		}
		records = append(records, found[0])
		id = next(&of)
	}
	return records, nil
}
