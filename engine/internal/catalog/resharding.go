package catalog

import (
	"cmp"
	"slices"

	"github.com/vectord/vectord/api"
)

// Resharding is a running change of a collection's shards. New, distributed shards get copies of
// everything while the present shards stay in use. Then the new shards replace the present ones.
// Its JSON form is part of the log's format.
type Resharding struct {
	// Shards has the new shards, in the order of their numbers.
	Shards []api.ShardPlacement `json:"shards,omitempty"`
	// Step is 1 at first, and increases by 1 whenever Sealed changes.
	Step uint32 `json:"step"`
	// Sealed says that the present shards refuse all requests, so that the copies become complete.
	Sealed bool `json:"sealed,omitempty"`
	// Copies is the replication factor that an ordinary collection gets with the new shards. It is 0
	// if the collection is distributed already.
	Copies int `json:"copies,omitempty"`
	// Factor is the same for a collection that is distributed already. It is 0 if the factor stays.
	Factor int `json:"factor,omitempty"`
}

// NextFactor returns the replication factor that the collection has after its running change.
func (c *Collection) NextFactor() int {
	r := cmp.Or(c.Resharding, &Resharding{})
	return cmp.Or(r.Copies, r.Factor, c.Config.Params.ReplicationFactor)
}

// ID identifies the change. It is the number of the first new shard, which no other change gets.
func (r *Resharding) ID() uint32 { return r.Shards[0].Shard }

// Layout is an earlier division of a collection into shards. Its JSON form is part of the catalog.
type Layout struct {
	Shards []uint32 `json:"shards"` // numbers of the shards, in the order of their indexes
	Until  int64    `json:"until"`  // when other shards replaced them, by the time of the log
	// Whole says that there was a single shard, which may have got all operations of a request at
	// once. It then recorded these operations under the key of the request.
	Whole bool `json:"whole,omitempty"`
	// Ordinary says that the shards were in the main DB, because the collection was not spread yet.
	Ordinary bool `json:"ordinary,omitempty"`
}

// successors returns the numbers of the shards that have replaced a shard, or nil if none of the
// layouts has the shard. present has the numbers of the present shards.
func successors(layouts []Layout, present []uint32, shard uint32) []uint32 {
	for i, l := range layouts {
		if !slices.Contains(l.Shards, shard) {
			continue
		}
		if i+1 < len(layouts) {
			return layouts[i+1].Shards
		}
		return present
	}
	return nil
}

// Receivers returns the distributed shards that get a write which was made when the
// collection had the given shard. That is the shard's own layout, or the next one if the collection
// was not spread yet. The result stays the same when further shards replace these. With shard keys,
// it has the shards of the shard's key, which must exist.
func (c *Collection) Receivers(shard uint32) *ShardMap {
	i := slices.IndexFunc(c.Earlier, func(l Layout) bool { return slices.Contains(l.Shards, shard) })
	switch {
	case i < 0:
		return &c.Around(shard).ShardMap
	case c.Earlier[i].Ordinary:
		return DistributedMap(successors(c.Earlier, c.IDs(), shard))
	}
	return DistributedMap(c.Earlier[i].Shards)
}
