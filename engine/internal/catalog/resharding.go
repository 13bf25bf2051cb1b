package catalog

import (
	"cmp"
	"slices"

	"github.com/vectord/vectord/api"
)

// Resharding is a running change of a collection's shards. New, distributed shards get copies of
// everything while the present shards stay in use. Then the new shards replace the present ones.
// Its JSON form is part of the log's format.
//
// With shard keys, each key is copied like a collection of its own, and all are replaced at once.
type Resharding struct {
	// Shards has the new shards, in the order of their numbers. Invariant: there is at least one.
	Shards []api.ShardPlacement `json:"shards,omitempty"`
	// Keys divides Shards among the shard keys that change. Invariant: the collection has these keys,
	// and no others if it is being spread.
	Keys []Key `json:"shard_keys,omitempty"`
	// ShardNumber is the default for the shards of a new key after the change; 0: it stays.
	ShardNumber int `json:"shard_number,omitempty"`
	// Step is 1 at first, and increases by 1 whenever Sealed or Keys change.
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

// NextShardNumber is like NextFactor for the shard_number.
func (c *Collection) NextShardNumber() int {
	r := c.Resharding
	switch {
	case r == nil:
		return c.Config.Params.ShardNumber
	case c.Keyed():
		return cmp.Or(r.ShardNumber, c.Config.Params.ShardNumber)
	}
	return len(r.Shards)
}

// NextWidth is like NextFactor for the number of shards of all keys.
func (c *Collection) NextWidth() int {
	width := c.Width()
	for _, k := range cmp.Or(c.Resharding, &Resharding{}).Keys {
		width += k.Width() - c.Keys[c.KeyIndex(k.Value)].Width()
	}
	return width
}

// ID identifies the change. It is the number of the first new shard, which no other change gets.
func (r *Resharding) ID() uint32 { return r.Shards[0].Shard }

// Map returns the map of the new shards.
func (r *Resharding) Map() *ShardMap {
	return &ShardMap{Distributed: true, Placement: r.Shards, Keys: r.Keys}
}

// WithMap returns the change with other new shards, after a key was created or deleted.
func (r *Resharding) WithMap(m ShardMap) *Resharding {
	next := *r
	next.Shards, next.Keys, next.Step = m.Placement, m.Keys, r.Step+1
	return &next
}

// OwnResharding returns the part of the running change that replaces the shards of one result of
// EachKey, or nil if they stay. The part has its own ID, which does not depend on other keys.
func (c *Collection) OwnResharding() *Resharding {
	r := c.Resharding
	if r == nil || !c.Keyed() {
		return r
	}
	position := r.Map().KeyIndex(c.Keys[0].Value)
	if position < 0 {
		return nil
	}
	own, m := *r, r.Map().ofKeys([]int{position})
	own.Shards, own.Keys = m.Placement, m.Keys
	return &own
}

// Resharded returns the collection after its new shards have taken over at a time of the log. The
// caller must change the configuration.
func (c *Collection) Resharded(now int64) *Collection {
	next := *c
	next.ShardMap, next.Resharding = ShardMap{Distributed: true}, nil
	if !c.Keyed() {
		next.Placement, next.Earlier = c.Resharding.Shards, c.layoutsUntil(now)
	}
	for i, key := range c.Keys {
		view := c.View(i)
		shards := view.Placement
		if r := view.OwnResharding(); r != nil {
			shards, key.Copies, key.Earlier = r.Shards, r.Keys[0].Copies, view.layoutsUntil(now)
		}
		next.Placement, next.Keys = append(next.Placement, shards...), AppendKey(next.Keys, key, len(shards))
	}
	return &next
}

// earlierMax is the number of earlier layouts that a collection or a key remembers. All replicas
// must forget the same ones, so changing this number needs a new kind of command.
const earlierMax = 64

// layoutsUntil returns the earlier layouts, and the present one as ended.
func (c *Collection) layoutsUntil(now int64) []Layout {
	earlier := c.EarlierLayouts()
	return append(slices.Clone(earlier[max(0, len(earlier)+1-earlierMax):]),
		Layout{Shards: c.IDs(), Until: now, Whole: len(c.Placement) == 1 && len(earlier) == 0, Ordinary: !c.Distributed})
}

// EarlierLayouts returns the earlier layouts of one result of EachKey, the oldest first.
func (c *Collection) EarlierLayouts() []Layout {
	if len(c.Keys) == 1 {
		return c.Keys[0].Earlier
	}
	return c.Earlier
}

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

// layoutOf returns the position of the layout that has a shard, or -1.
func layoutOf(layouts []Layout, shard uint32) int {
	return slices.IndexFunc(layouts, func(l Layout) bool { return slices.Contains(l.Shards, shard) })
}

// shardsAfter returns the ids of the shards that have replaced the earlier layout at a position.
func (c *Collection) shardsAfter(position int) []uint32 {
	if later := c.EarlierLayouts()[position+1:]; len(later) > 0 {
		return later[0].Shards
	}
	return c.IDs()
}

// Receivers returns the distributed shards that get a write which was made when the
// collection had the given shard. That is the shard's own layout, or the next one if the collection
// was not spread yet. The result stays the same when further shards replace these. With shard keys,
// it has the shards of the shard's key, which must exist.
func (c *Collection) Receivers(shard uint32) *ShardMap {
	c = c.Around(shard)
	earlier := c.EarlierLayouts()
	switch i := layoutOf(earlier, shard); {
	case i < 0:
		return &c.ShardMap
	case earlier[i].Ordinary:
		return DistributedMap(c.shardsAfter(i))
	default:
		return DistributedMap(earlier[i].Shards)
	}
}
