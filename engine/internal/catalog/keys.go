package catalog

import (
	"cmp"
	"iter"
	"slices"

	"github.com/vectord/vectord/api"
)

// A collection with shard keys has no shards at first. Each key adds some, and the hash of an id
// chooses among the shards of its key.
//
// Requests use a view: a copy of the Collection that has only the selected keys and their shards.
// The view of one key behaves like a collection without keys, so writes need nothing more. In a
// view of several keys, an id may occur once for each key. Reads tell these points apart by the
// partition of the id, which is the position of the key in the view, counted from 1.

// Key is a shard key of a collection. Its JSON form is part of the catalog.
type Key struct {
	Value api.ShardKey `json:"key"`
	// The key has the shards from the index First to End-1 of a ShardMap. Invariant: First is the End
	// of the previous key, or 0.
	First  int `json:"first"`
	End    int `json:"end"`
	Copies int `json:"copies,omitempty"` // its replication factor; 0: that of the collection
	// Earlier is like Collection.Earlier, because each key can be resharded by itself.
	Earlier []Layout `json:"earlier,omitempty"`
}

// Width returns the number of the key's shards.
func (k *Key) Width() int { return k.End - k.First }

// ShardIndex returns the index of the shard that keeps a point of the key.
func (k *Key) ShardIndex(id api.PointID) int { return k.First + int(id.Hash()%uint64(k.Width())) }

// Keyed reports whether the collection was created for shard keys. It may have none yet.
func (c *Collection) Keyed() bool { return c.Config.Params.ShardingMethod == api.ShardingCustom }

// NeedsKeyed returns an error unless the collection is for shard keys.
func (c *Collection) NeedsKeyed() error {
	if c.Keyed() {
		return nil
	}
	return api.Errorf(api.KindInvalid,
		"Shard key cannot be used with Auto sharding method: `%s` was not created with the sharding_method custom", c.Name)
}

// Whole returns the collection of a view, and any other collection unchanged.
func (c *Collection) Whole() *Collection {
	if c.whole != nil {
		return c.whole
	}
	return c
}

// KeyIndex returns the position of a key in m.Keys, or -1.
func (m *ShardMap) KeyIndex(key api.ShardKey) int {
	return slices.IndexFunc(m.Keys, func(k Key) bool { return k.Value == key })
}

// Select returns the view of the selected keys. If c is a view, it selects from the whole
// collection, unless it is a tenant's. If s is nil, it returns c.
func (c *Collection) Select(s *api.ShardSelector) (*Collection, error) {
	if s == nil {
		return c, nil
	}
	if err := cmp.Or(c.NeedsKeyed(), s.Check()); err != nil {
		return nil, err
	}
	if c.Tenant != "" {
		return c.selectOwn(s)
	}
	c = c.Whole()
	positions := make([]int, len(s.Keys))
	for i, key := range s.Keys {
		if positions[i] = c.KeyIndex(key); positions[i] >= 0 {
			continue
		}
		if s.Fallback == nil {
			return nil, NoKey(key)
		}
		if positions[i] = c.KeyIndex(*s.Fallback); positions[i] < 0 {
			return nil, api.Errorf(api.KindNotFound, "Neither target shard key %s nor fallback shard key %s exist", key, s.Fallback)
		}
	}
	slices.Sort(positions)
	return c.View(slices.Compact(positions)...), nil
}

// NoKey returns the error for a shard key that a collection does not have.
func NoKey(key api.ShardKey) error {
	return api.Errorf(api.KindNotFound, "Shard key %s not found", api.Excerpt(key.String()))
}

// View returns the view of the keys at these positions of c.Keys.
func (c *Collection) View(positions ...int) *Collection {
	view := *c
	view.whole, view.ShardMap = c.Whole(), c.ofKeys(positions)
	return &view
}

// ofKeys returns the map of the keys at these positions of m.Keys.
func (m *ShardMap) ofKeys(positions []int) ShardMap {
	part := ShardMap{Distributed: m.Distributed}
	for _, i := range positions {
		key := m.Keys[i]
		if m.Distributed {
			part.Placement = append(part.Placement, m.Placement[key.First:key.End]...)
		} else {
			part.Shards = append(part.Shards, m.Shards[key.First:key.End]...)
		}
		key.First, key.End = part.Width()-key.Width(), part.Width()
		part.Keys = append(part.Keys, key)
	}
	return part
}

// EachKey returns the view of each key. A collection that is not for shard keys stands for itself.
func (c *Collection) EachKey() []*Collection {
	if !c.Keyed() {
		return []*Collection{c}
	}
	views := make([]*Collection, len(c.Keys))
	for i := range views {
		views[i] = c.View(i)
	}
	return views
}

// WithoutKey returns the map that remains when a key is deleted.
func (m *ShardMap) WithoutKey(key api.ShardKey) ShardMap {
	var others []int
	for i := range m.Keys {
		if m.Keys[i].Value != key {
			others = append(others, i)
		}
	}
	return m.ofKeys(others)
}

// AppendKey returns a copy of keys with one more, which has the next so many shards.
func AppendKey(keys []Key, k Key, shards int) []Key {
	k.First = 0
	if len(keys) > 0 {
		k.First = keys[len(keys)-1].End
	}
	k.End = k.First + shards
	return append(slices.Clip(keys), k)
}

// KeyAt returns the position of the key that has the shard at an index.
func (m *ShardMap) KeyAt(shardIndex int) int {
	i, _ := slices.BinarySearchFunc(m.Keys, shardIndex+1, func(k Key, end int) int { return k.End - end })
	return i
}

// Siblings returns how many shards share their points with the shard at an index, including itself.
func (m *ShardMap) Siblings(shardIndex int) int {
	if len(m.Keys) == 0 {
		return m.Width()
	}
	return m.Keys[m.KeyAt(shardIndex)].Width()
}

// Around returns the view of the key that has or had the shard with this id, or nil if that key was
// deleted. It returns a collection without shard keys unchanged.
func (c *Collection) Around(shard uint32) *Collection {
	if !c.Keyed() {
		return c
	}
	if i := c.Index(shard); i >= 0 {
		return c.View(c.KeyAt(i))
	}
	if position := slices.IndexFunc(c.Keys, func(k Key) bool { return layoutOf(k.Earlier, shard) >= 0 }); position >= 0 {
		return c.View(position)
	}
	return nil
}

// Current returns the present state of a collection or of the view of one of its keys.
// It returns nil if the collection or the key was deleted.
func (c *Catalog) Current(col *Collection) *Collection {
	now := c.Get(col.ID)
	switch {
	case now == nil:
		return nil
	case col.whole != nil && col.Keyed():
		return now.Around(col.IDs()[0])
	}
	return now
}

// codeNoCollectionYet marks the error of a shard's DB that has not got its collection yet. It
// learns of it a moment after the catalog.
const codeNoCollectionYet api.Code = "no_collection_yet"

// Explain returns what the error of the distributed shard at an index means for a request. That is
// ErrStale if the shard's key is just being created or was deleted, so that the request selects its
// shards again.
func (c *Catalog) Explain(col *Collection, shardIndex int, err error) error {
	if err == nil {
		return nil
	}
	switch kind, early := api.KindOf(err), api.CodeOf(err) == codeNoCollectionYet; {
	case early && col.Keyed():
		return ErrStale()
	case early:
		return NoCollection(col.Name)
	case col.Keyed() && (kind == api.KindClosed || kind == api.KindTimeout):
		if _, exists := c.PlacementOf(col.Placement[shardIndex].Shard); !exists {
			return ErrStale()
		}
	}
	return err
}

// IndexInWhole returns the index that a distributed shard of a view has in the whole collection.
func (c *Collection) IndexInWhole(shardIndex int) int {
	return c.Whole().Index(c.Placement[shardIndex].Shard)
}

// Partition returns the partition for the ids of the shard at an index. It is 0 unless the
// map has several keys.
func (m *ShardMap) Partition(shardIndex int) uint32 {
	if len(m.Keys) < 2 {
		return 0
	}
	return uint32(m.KeyAt(shardIndex)) + 1
}

// Meanings yields the points that ids may stand for. An id without a partition stands for one point
// of each key.
func (m *ShardMap) Meanings(ids []api.PointID) iter.Seq[api.PointID] {
	return func(yield func(api.PointID) bool) {
		if m.Width() == 0 {
			return
		}
		for _, id := range ids {
			first, last := id.Partition(), id.Partition()
			if first == 0 && len(m.Keys) > 1 {
				first, last = 1, uint32(len(m.Keys))
			}
			for partition := first; partition <= last; partition++ {
				if !yield(id.InPartition(partition)) {
					return
				}
			}
		}
	}
}

// Label gives a record its shard key, and removes the partition from its id. A record needs this
// before a client gets it.
func (m *ShardMap) Label(r *api.Record) {
	if len(m.Keys) > 0 {
		r.ShardKey, r.ID = &m.keyOf(r.ID).Value, r.ID.InPartition(0)
	}
}

// LabelHits calls Label for all hits.
func (m *ShardMap) LabelHits(hits []api.Hit) {
	for i := range hits {
		m.Label(&hits[i].Record)
	}
}

// LabelAll calls Label for all records.
func (m *ShardMap) LabelAll(records []api.Record) {
	for i := range records {
		m.Label(&records[i])
	}
}

func (m *ShardMap) keyOf(id api.PointID) *Key { return &m.Keys[max(id.Partition(), 1)-1] }

// CheckKeys returns an error unless the keys of a stored collection fit its shards.
func (m *Meta) CheckKeys() error {
	end, seen := 0, map[api.ShardKey]bool{}
	for _, k := range m.Keys {
		if k.First != end || k.Width() < 1 || k.Width() > api.MaxShards || k.Copies < 0 || seen[k.Value] {
			return api.Errorf(api.KindInvalid, "shard key %s occurs twice, or has invalid shards", k.Value)
		}
		end, seen[k.Value] = k.End, true
	}
	if m.Config.Params.ShardingMethod != api.ShardingCustom {
		if len(m.Keys) > 0 || m.DistributesKeys {
			return api.Errorf(api.KindInvalid, "it has shard keys, but not the sharding_method custom")
		}
		end = m.Config.Params.ShardNumber
	}
	if len(m.Shards) != end || end > api.MaxKeyedShards {
		return api.Errorf(api.KindInvalid, "it has %d shards and is configured to have %d", len(m.Shards), end)
	}
	return nil
}

// Belongs returns a function that reports whether a point belongs in the shard at an index.
func (m *Meta) Belongs(shardIndex int) func(api.PointID) bool {
	key := Key{End: len(m.Shards)}
	if len(m.Keys) > 0 {
		key = m.Keys[(&ShardMap{Keys: m.Keys}).KeyAt(shardIndex)]
	}
	return func(id api.PointID) bool { return key.ShardIndex(id) == shardIndex }
}
