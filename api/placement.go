package api

import "slices"

// ShardPlacement says which nodes keep a shard of a distributed collection. Its JSON form is part
// of the log's format.
type ShardPlacement struct {
	Shard   uint32   `json:"shard"`   // unique in the cluster; never changes
	Version uint32   `json:"version"` // 1 at first; each change of Nodes or Group adds 1
	Nodes   []uint64 `json:"nodes"`   // ids of the nodes; the first one leads if it can
	// Former lists other nodes that have a copy. They keep it until the new Nodes have caught up.
	Former []uint64 `json:"former,omitempty"`
	// Wanted is the number of nodes that should keep the shard if Nodes are fewer, and otherwise 0.
	// They are fewer after a restore from a backup, or after a node was removed with a loss.
	Wanted int `json:"wanted,omitempty"`
	// Group is 0, except for a shard that was recovered after it had lost its majority. It is then
	// the number of its new replication group, from the same sequence as the numbers of shards.
	// Survivor is a random number that only the copy with which that group began knows.
	Group    uint32 `json:"group,omitempty"`
	Survivor uint64 `json:"survivor,omitempty"`
}

// Copies returns how many copies the shard should have.
func (p ShardPlacement) Copies() int { return max(len(p.Nodes), p.Wanted) }

// Replaced returns the placement with new nodes. The old ones become Former.
func (p ShardPlacement) Replaced(nodes []uint64) ShardPlacement {
	former := slices.Concat(p.Nodes, p.Former)
	slices.Sort(former)
	p.Former = slices.DeleteFunc(slices.Compact(former), func(node uint64) bool { return slices.Contains(nodes, node) })
	p.Version, p.Nodes, p.Wanted = p.Version+1, nodes, 0
	return p
}

// Restored returns the first placement of a shard that one node has restored from a backup.
func (p ShardPlacement) Restored(node uint64) ShardPlacement {
	return ShardPlacement{Shard: p.Shard, Version: 1, Nodes: []uint64{node}, Wanted: p.Copies(), Group: p.Group}
}

// Team is a set of agents with their own queues, tasks and shared states. Some nodes of the cluster
// keep all of it, as if it were a shard.
type Team struct {
	Name string
	ShardPlacement
}

// Reshard asks for new shards that replace the present ones of a collection.
type Reshard struct {
	// Shards is their number, for each shard key if there are any; 0: it stays.
	Shards int `json:"shard_number,omitempty"`
	// Copies is their replication factor; 0: it stays. A collection that every node keeps needs one.
	Copies int `json:"replication_factor,omitempty"`
	// Key limits the change to one shard key of a distributed collection. If it is nil, the numbers
	// also become the defaults for new keys, and a key with a factor of its own keeps that.
	Key *ShardKey `json:"shard_key,omitempty"`
}

// ReshardingProgress says how far a collection is in changing its number of shards.
type ReshardingProgress struct {
	Shards int // number of new shards
	Points int // number of points that they have
}
