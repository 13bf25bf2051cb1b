package engine

import (
	"errors"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
)

// This file applies the commands that create, change and delete collections and aliases.

func (a *Applier) createCollection(c createCollection) (value any, refusal, err error) {
	cat := a.db.catalog
	if _, ok := cat.Collections[c.Name]; ok {
		return nil, api.Errorf(api.KindExists, "Collection `%s` already exists!", c.Name), nil
	}
	if _, ok := cat.Aliases[c.Name]; ok {
		return nil, api.Errorf(api.KindInvalid,
			"Can't create collection with name %s. Alias with the same name already exists", c.Name), nil
	}
	if refusal := a.refuseLeaving(nil, c.Nodes...); refusal != nil {
		return nil, refusal, nil
	}

	for name, v := range c.Config.Params.Vectors {
		v.Next = nil // a cluster recovers a snapshot without its unfinished change of the model
		c.Config.Params.Vectors[name] = v
	}
	numbers := numberNames(&c.Config)
	shape, err := a.db.shapes.Of(c.Config, numbers)
	if err != nil {
		return nil, nil, err
	}

	col := &catalog.Collection{
		Name:    c.Name,
		Created: api.Timestamp(a.entry.Time),
		Schema:  schema.Schema{Shape: shape, NextNumber: uint16(len(numbers))},
	}
	hasDistributedKeys := c.DistributesKeys && col.Keyed()
	col.Distributed = c.Nodes != nil || hasDistributedKeys
	return nil, nil, a.addCollection(col, c.Nodes)
}

// addCollection gives a new collection its id and its shards. For a distributed collection, nodes
// lists the nodes that keep each shard.
func (a *Applier) addCollection(col *catalog.Collection, nodes [][]uint64) error {
	cat := a.db.catalog
	col.ID = cat.Next.Collection
	cat.Next.Collection++
	if !col.Keyed() {
		a.addShards(col, col.Config.Params.ShardNumber, nodes)
	}

	if err := errors.Join(a.putCollection(col), a.putMeta(catalog.MetaCounters, cat.Next)); err != nil {
		return err
	}
	cat.Put(col)
	return nil
}

// addShards appends n new shards to a collection. nodes is as for addCollection. The caller must
// store the counters of the catalog.
func (a *Applier) addShards(col *catalog.Collection, n int, nodes [][]uint64) {
	if col.Distributed {
		col.Placement = slices.Concat(col.Placement, a.newPlacements(nodes[:n]))
		return
	}

	next := &a.db.catalog.Next
	col.Shards = slices.Clip(col.Shards)
	for range n {
		col.Shards = append(col.Shards, shard.New(a.db.resources, next.Shard, next.Shard, &col.Schema, a.entry.Index))
		next.Shard++
	}
}

// newPlacements gives ids to distributed shards with these nodes. The caller must store the
// counters of the catalog.
func (a *Applier) newPlacements(nodes [][]uint64) (shards []api.ShardPlacement) {
	next := &a.db.catalog.Next
	for _, of := range nodes {
		shards = append(shards, api.ShardPlacement{Shard: next.Shard, Version: 1, Nodes: of})
		next.Shard++
	}
	return shards
}

// putCollection writes the catalog entry of a new or changed collection.
func (a *Applier) putCollection(col *catalog.Collection) error {
	if col.Distributed || col.Spreading() {
		col.Revision++
	}
	return a.putMeta(catalog.CollectionKey(col.ID), col.Meta())
}

// updatedConfig returns the configuration that an update gives a collection, or why it is refused.
func updatedConfig(col *catalog.Collection, u api.CollectionUpdate) (config api.CollectionConfig, refusal error) {
	if refusal := changeable(col, false); refusal != nil {
		return config, refusal
	}
	config, refusal = api.UpdateConfig(col.Config, u)
	if refusal != nil {
		return config, refusal
	}

	size := len(config.Metadata)
	grows := size > len(col.Config.Metadata)
	if grows && size > api.MaxPayloadBytes {
		return config, api.Errorf(api.KindTooLarge, "metadata: %d bytes with the new values, at most %d are accepted",
			size, api.MaxPayloadBytes)
	}
	return config, nil
}

func (a *Applier) updateCollection(c updateCollection) (value any, refusal, err error) {
	col := a.db.catalog.Collections[c.Name]
	if col == nil {
		return nil, catalog.NoCollection(c.Name), nil
	}
	config, refusal := updatedConfig(col, c.Update)
	if refusal != nil {
		return nil, refusal, nil
	}

	changed := *col
	if err := a.reshape(&changed, config, col.Numbers); err != nil {
		return nil, nil, err
	}
	a.db.catalog.Put(&changed)
	a.changed = append(a.changed, &changed)
	return nil, nil, nil
}

// deleteCollection deletes a collection and reports whether it existed.
func (a *Applier) deleteCollection(c deleteCollection) (existed any, refusal, err error) {
	cat := a.db.catalog
	col := cat.Collections[c.Name]
	if col == nil {
		return false, nil, nil
	}

	for _, alias := range cat.Remove(col) {
		a.batch.DeleteMeta(catalog.AliasKey(alias))
	}
	a.batch.DeleteMeta(catalog.CollectionKey(col.ID))
	for _, s := range col.Shards {
		s.Drop(a.batch)
	}
	a.dropGroups(col)
	a.dropped = append(a.dropped, col)
	return true, nil, nil
}

// dropGroups drops the replication groups of a collection or a view, and with them its idempotency
// records, its pending writes and its recorded changes.
func (a *Applier) dropGroups(col *catalog.Collection) {
	a.dropJournals(col)
	for _, p := range pendingOf(a.db.pending.applied, col.ID) {
		if p.Shards == nil {
			a.endPending(p.Index, errCollectionGone)
		} else if col.Shard(p.Shards[0]) != nil {
			a.endPending(p.Index, errShardKeyGone)
		}
	}
	for _, s := range col.Shards {
		a.batch.DropGroup(s.Group)
		delete(a.db.applied, s.Group)
	}
}

func (a *Applier) updateAliases(c updateAliases) (value any, refusal, err error) {
	cat := a.db.catalog
	aliases, refusal := cat.ChangeAliases(c.Actions)
	if refusal != nil {
		return nil, refusal, nil
	}

	for name := range cat.Aliases {
		if _, ok := aliases[name]; !ok {
			a.batch.DeleteMeta(catalog.AliasKey(name))
		}
	}
	for name, target := range aliases {
		if cat.Aliases[name] != target {
			if err := a.putMeta(catalog.AliasKey(name), catalog.AliasMeta{Collection: target}); err != nil {
				return nil, nil, err
			}
		}
	}

	cat.SetAliases(aliases)
	return nil, nil, nil
}
