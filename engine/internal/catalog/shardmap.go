package catalog

import (
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/shard"
)

// ShardMap says which shards a collection has, where they are, and which of them keeps a point. It
// also describes a selection of shard keys (see keys.go), and an earlier or later division of the
// same points. Its slices are immutable.
//
// A shard has two numbers. Its index is its position in the map, and chooses its points. Its id
// comes from Counters, and is unique in the cluster.
type ShardMap struct {
	// Distributed says that each shard has a DB of its own, on the nodes in Placement. Otherwise the
	// shards are in this DB, and in Shards. Invariant: the other slice is empty.
	Distributed bool
	Shards      []*shard.Shard
	Placement   []api.ShardPlacement
	// Keys divides the shards among the shard keys. Without keys, all shards share the points. A
	// collection for shard keys has no shards until it has a key.
	Keys []Key
}

// DistributedMap returns the map of the distributed shards with these ids, without their nodes.
func DistributedMap(ids []uint32) *ShardMap {
	m := &ShardMap{Distributed: true, Placement: make([]api.ShardPlacement, len(ids))}
	for i, id := range ids {
		m.Placement[i].Shard = id
	}
	return m
}

// IDs returns the ids of the shards, in the order of their indexes.
func (m *ShardMap) IDs() []uint32 {
	ids := make([]uint32, 0, m.Width())
	for _, s := range m.Shards {
		ids = append(ids, s.ID)
	}
	for _, p := range m.Placement {
		ids = append(ids, p.Shard)
	}
	return ids
}

// IDAt returns the id of the shard at an index.
func (m *ShardMap) IDAt(index int) uint32 {
	if m.Distributed {
		return m.Placement[index].Shard
	}
	return m.Shards[index].ID
}

// Index returns the index of the shard with this id, or -1.
func (m *ShardMap) Index(id uint32) int {
	return max(slices.IndexFunc(m.Shards, func(s *shard.Shard) bool { return s.ID == id }),
		slices.IndexFunc(m.Placement, func(p api.ShardPlacement) bool { return p.Shard == id }))
}

// Width returns the number of shards.
func (m *ShardMap) Width() int { return max(len(m.Shards), len(m.Placement)) }

// Shard returns the local shard with this id, or nil.
func (m *ShardMap) Shard(id uint32) *shard.Shard {
	for _, s := range m.Shards {
		if s.ID == id {
			return s
		}
	}
	return nil
}

// ShardIndex returns the index of a point's shard in the map. If the map has
// several shard keys, the id needs a partition.
func (m *ShardMap) ShardIndex(id api.PointID) int {
	if len(m.Keys) > 1 {
		return m.keyOf(id).ShardIndex(id)
	}
	if n := m.Width(); n > 1 {
		return int(id.Hash() % uint64(n))
	}
	return 0
}

// ShardOf returns the local shard that keeps the point.
func (m *ShardMap) ShardOf(id api.PointID) *shard.Shard { return m.Shards[m.ShardIndex(id)] }

// ByShard splits ids by shard, keeps their order, and removes their partitions.
func (m *ShardMap) ByShard(ids []api.PointID) [][]api.PointID {
	of := make([][]api.PointID, m.Width())
	if len(of) == 1 {
		of[0] = ids
		return of
	}
	for id := range m.Meanings(ids) {
		i := m.ShardIndex(id)
		of[i] = append(of[i], id.InPartition(0))
	}
	return of
}

// Parts splits an operation by the shards of its points.
func (m *ShardMap) Parts(op *api.Operation) []api.Operation {
	parts := make([]api.Operation, m.Width())
	for i := range parts {
		parts[i] = *op
	}
	if len(parts) == 1 {
		return parts
	}
	for i := range parts {
		parts[i].Points, parts[i].IDs = nil, nil
	}
	for _, point := range op.Points {
		of := &parts[m.ShardIndex(point.ID)]
		of.Points = append(of.Points, point)
	}
	for i, ids := range m.ByShard(op.IDs) {
		parts[i].IDs = ids
	}
	return parts
}

// Divided splits several operations like Parts. It returns a list of operations for each shard, and
// omits operations without points.
func (m *ShardMap) Divided(ops []api.Operation) [][]api.Operation {
	divided := make([][]api.Operation, m.Width())
	for i := range ops {
		for shardIndex, part := range m.Parts(&ops[i]) {
			if len(part.Points)+len(part.IDs) > 0 {
				divided[shardIndex] = append(divided[shardIndex], part)
			}
		}
	}
	return divided
}
