package engine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/schema"
)

// A distributed collection has a replication factor: each of its shards is kept by that many nodes
// of the cluster. These nodes form a replication group with a DB of its own, in which the shard is
// the only collection. The DB that every node keeps has the distributed collection in its catalog,
// but none of its points. It sends requests to the DBs of the shards and merges their results.

// definition describes a distributed collection to the DBs of its shards.
type definition struct {
	Name string `json:"name"`
	// Version is the active version of commands in the cluster.
	Version    uint32               `json:"version"`
	Revision   uint64               `json:"revision"`
	Config     api.CollectionConfig `json:"config"`
	Numbers    map[string]uint16    `json:"vector_numbers"`
	NextNumber uint16               `json:"next_vector_number"`
	Fields     []createField        `json:"fields,omitempty"`
	// Resharding is set for the present shards while their number changes.
	Resharding *catalog.Resharding `json:"resharding,omitempty"`
	// The next fields come from catalog.ModelSwitches, where Switches is called Names.
	Switches  []string `json:"switches,omitempty"`
	Sealed    bool     `json:"sealed,omitempty"`
	OfKey     bool     `json:"of_key,omitempty"`
	SetsAside bool     `json:"sets_aside,omitempty"`
}

// placeShard is the command that assigns a shard to other nodes.
type placeShard struct {
	Collection string   `json:"collection"`
	Shard      uint32   `json:"shard"`
	Version    uint32   `json:"version"` // version of the placement that the command replaces
	Nodes      []uint64 `json:"nodes"`
}

// definitionOf returns the definition of a distributed collection for the DBs of its shards.
// r is nil for shards that stay, and for new ones.
func definitionOf(c *catalog.Collection, r *catalog.Resharding, version uint32) ([]byte, error) {
	d := definition{Name: catalog.FinalName(c.Name), Version: version, Revision: c.Revision, Config: c.Config, Numbers: c.Numbers,
		NextNumber: c.NextNumber, Switches: c.Switches.Names, Sealed: c.Switches.Sealed, OfKey: c.Keyed(),
		SetsAside: c.Switches.SetsAside}
	d.Config.Params.ShardNumber, d.Config.Params.ShardingMethod = 1, ""
	d.Config.StrictMode = nil // the limits are checked before requests go to the shards
	d.Config.Metadata = nil   // a shard would write it again for each payload index
	for _, f := range c.Fields {
		d.Fields = append(d.Fields, newCreateField(d.Name, f.Name, f.Schema))
	}
	d.Resharding = r
	return json.Marshal(d)
}

// DistributedCollection is a collection whose shards are each kept by some of the cluster's nodes.
type DistributedCollection struct {
	Name   string
	Shards []api.ShardPlacement // in the order of their indexes; empty while the collection is spread
	// Local has the ids of the shards in the main DB while an ordinary collection is spread.
	Local []uint32
	// Resharding is nil, except while new shards get copies.
	Resharding *catalog.Resharding
	// Models changes whenever a change of a model begins, switches or is canceled. The first element
	// counts the switches.
	Models [2]int

	shardMap   *catalog.ShardMap
	definition []byte                 // for shards that stay, and for new ones
	replaced   map[uint32]replacement // by the ids of the other shards
}

// replacement is the part of a resharding for one shard key, or all of it without keys.
type replacement struct {
	by         *catalog.Resharding
	definition []byte // for the present shards, if they are distributed
}

// describeDistributed describes a collection or a view. version is the active one of the log.
func describeDistributed(c *catalog.Collection, version uint32) (d DistributedCollection, err error) {
	d = DistributedCollection{Name: c.Name, Shards: c.Placement, Resharding: c.Resharding,
		Models: [2]int{len(c.Switches.Names), int(hiddenNumber(c))}, shardMap: &c.ShardMap}
	if d.definition, err = definitionOf(c, nil, version); err != nil || c.Resharding == nil {
		return d, err
	}
	d.replaced = map[uint32]replacement{}
	for _, view := range c.EachKey() {
		r := replacement{by: view.OwnResharding()}
		if r.by == nil {
			continue
		}
		if c.Spreading() {
			d.Local = append(d.Local, view.IDs()...)
		} else if r.definition, err = definitionOf(c, r.by, version); err != nil {
			return d, err
		}
		for _, shard := range view.IDs() {
			d.replaced[shard] = r
		}
	}
	return d, nil
}

// Definition returns the definition that the DB of a present or new shard must follow (DB.Follow).
// A later definition of the same collection replaces it.
func (c *DistributedCollection) Definition(shard uint32) []byte {
	if r, ok := c.replaced[shard]; ok {
		return r.definition
	}
	return c.definition
}

// ReplacedBy returns the part of the resharding that replaces a present shard, or nil.
func (c *DistributedCollection) ReplacedBy(shard uint32) *catalog.Resharding {
	return c.replaced[shard].by
}

// Replaced returns the shards in c.Shards that the resharding replaces.
func (c *DistributedCollection) Replaced() []api.ShardPlacement {
	return slices.DeleteFunc(slices.Clone(c.Shards), func(p api.ShardPlacement) bool { return c.ReplacedBy(p.Shard) == nil })
}

// Siblings returns how many shards share their points with the shard at an index, including itself.
func (c *DistributedCollection) Siblings(shardIndex int) int { return c.shardMap.Siblings(shardIndex) }

// DistributedCollections returns the collections that are distributed or being spread,
// ordered by name. The channel is closed when a distributed collection or a team is created,
// changed or dropped after this call. The channel is also valid if there was an error.
func (db *DB) DistributedCollections() ([]DistributedCollection, <-chan struct{}, error) {
	changed := db.placements.next()
	cols := db.catalog.AllDistributed()
	distributed := make([]DistributedCollection, len(cols))
	for i, c := range cols {
		p, err := describeDistributed(c, db.Version())
		if err != nil {
			return nil, changed, fmt.Errorf("definition of collection %q: %w", c.Name, err)
		}
		distributed[i] = p
	}
	return distributed, changed, nil
}

// PlaceShard assigns a shard of a distributed collection to other nodes. If the placement no longer
// has the given version, the change is refused.
func (db *DB) PlaceShard(ctx context.Context, name string, shard, version uint32, nodes []uint64) error {
	return proposeCatalog(ctx, db.log, commands.KindPlaceShard,
		placeShard{Collection: name, Shard: shard, Version: version, Nodes: nodes})
}

// A backup copies the catalog first and the shards later. revisionsOfBackup is more than the number
// of changes that a collection can get in between.
const revisionsOfBackup = 1 << 32

// PlaceAlone assigns shards and teams to the given node alone, as if they had been placed there
// from the start. It skips a shard or a team if has(number) returns false, because the node does
// not have the data. PlaceAlone is used to start a new cluster with the data of another one, before
// the log starts.
func (db *DB) PlaceAlone(node uint64, has func(shard uint32) bool) error {
	if err := db.AbortSpreadingAlone(); err != nil {
		return err
	}
	a := &Applier{db: db, batch: db.store.NewBatch()}
	for _, col := range db.catalog.All() {
		if !col.Distributed {
			continue
		}
		changed := *col
		changed.Placement, changed.Resharding = slices.Clone(col.Placement), nil // the backup has no copies for new shards
		for i, p := range changed.Placement {
			if has(p.Shard) {
				changed.Placement[i] = p.Restored(node)
			} else {
				db.logger.Warn("a shard of a collection is missing in the data, its points are unavailable",
					"collection", col.Name, "shard", i)
			}
		}
		// A shard may already have a later definition than the catalog. The shard must accept the
		// catalog's definition anyway.
		changed.Revision += revisionsOfBackup
		// The points of such a shard may list vectors whose names the catalog does not know. No
		// other name may get their numbers.
		changed.NextNumber = uint16(min(int(changed.NextNumber)+api.MaxVectorNames, math.MaxUint16))
		if err := a.putCollection(&changed); err != nil {
			return errors.Join(err, a.batch.Close())
		}
		db.catalog.Put(&changed)
	}
	for _, t := range db.Teams() {
		if !has(t.Shard) {
			db.logger.Warn("a team is missing in the data, its tasks are unavailable", "team", t.Name)
			continue
		}
		if err := a.saveTeam(t.Name, t.Restored(node)); err != nil {
			return errors.Join(err, a.batch.Close())
		}
	}
	durable, err := a.batch.Commit()
	if err != nil {
		return err
	}
	return durable()
}

// Follow changes the collection of a shard's DB to match the definition, unless the collection
// already has the same or a later definition.
func (db *DB) Follow(ctx context.Context, body []byte) error {
	var d definition
	if err := json.Unmarshal(body, &d); err != nil {
		return api.Errorf(api.KindInvalid, "malformed definition of a collection: %v", err)
	}
	if err := db.RaiseVersion(ctx, d.Version); err != nil {
		return err
	}
	if col, err := db.catalog.Resolve(d.Name); err == nil && col.Revision >= d.Revision {
		return nil
	}
	return proposeCatalog(ctx, db.log, commands.KindFollow, d)
}

// placeShard applies a placeShard command.
func (a *Applier) placeShard(c placeShard) (refusal, err error) {
	return a.changePlacement(c.Collection, c.Shard, c.Version,
		func(p api.ShardPlacement) api.ShardPlacement { return a.replaced(p, c.Nodes) })
}

// changePlacement changes the placement of a shard, if the placement still has the given version.
func (a *Applier) changePlacement(collection string, shard, version uint32,
	change func(api.ShardPlacement) api.ShardPlacement) (refusal, err error) {
	col := a.db.catalog.Collections[collection]
	if col == nil {
		return catalog.NoCollection(collection), nil
	}
	changed := *col
	changed.Placement = slices.Clone(col.Placement)
	of := changed.Placement
	isIt := func(p api.ShardPlacement) bool { return p.Shard == shard }
	if r := col.Resharding; r != nil && slices.ContainsFunc(r.Shards, isIt) {
		next := *r
		next.Shards = slices.Clone(r.Shards)
		changed.Resharding, of = &next, next.Shards
	}
	i := slices.IndexFunc(of, isIt)
	switch {
	case i < 0:
		return api.Errorf(api.KindNotFound, "collection `%s` does not have the shard any more", collection), nil
	case of[i].Version != version:
		return api.Errorf(api.KindConflict, "the nodes of shard %d have changed meanwhile", i), nil
	}
	next := change(of[i])
	if refusal := a.refuseLeaving(of[i].Nodes, next.Nodes); refusal != nil {
		return refusal, nil
	}
	of[i] = next
	if err := a.putCollection(&changed); err != nil {
		return nil, err
	}
	a.db.catalog.Put(&changed)
	return nil, nil
}

// follow applies a definition in the DB of a shard. Vector names keep their numbers from the
// cluster's catalog. So if a name was dropped and created again, the new vectors are not confused
// with the old ones.
func (a *Applier) follow(d definition) (refusal, err error) {
	cat := a.db.catalog
	shape, err := a.db.shapes.Of(d.Config, d.Numbers)
	if err != nil {
		return nil, err
	}
	col := cat.Collections[d.Name]
	if col == nil {
		if err := a.addCollection(&catalog.Collection{Name: d.Name, Schema: schema.Schema{Shape: shape, NextNumber: d.NextNumber}}, nil); err != nil {
			return nil, err
		}
	} else if col.Revision >= d.Revision {
		return nil, nil
	} else if err := a.endModelChange(col, shape); err != nil {
		return nil, err
	} else if refusal, err = a.followNames(cat.Collections[d.Name], shape); refusal != nil || err != nil {
		return refusal, err
	}
	for _, f := range cat.Collections[d.Name].Fields {
		if !slices.ContainsFunc(d.Fields, func(c createField) bool { return c.Name == f.Name }) {
			if _, refusal, err = a.deleteField(deleteField{Collection: d.Name, Name: f.Name}); refusal != nil || err != nil {
				return refusal, err
			}
		}
	}
	for _, f := range d.Fields {
		if _, refusal, err = a.createField(f); refusal != nil || err != nil {
			return refusal, err
		}
	}
	changed := *cat.Collections[d.Name]
	changed.Shape, changed.NextNumber, changed.Revision = shape, d.NextNumber, d.Revision
	if changed.Resharding != nil && d.Resharding == nil {
		a.dropJournals(&changed) // nobody copies the recorded changes any more
	}
	changed.Resharding = d.Resharding
	changed.Switches.Names, changed.Switches.Sealed = d.Switches, d.Sealed
	changed.Switches.OfKey, changed.Switches.SetsAside = d.OfKey, d.SetsAside
	if col != nil && changed.Change != nil && hiddenNumber(&changed) != hiddenNumber(col) {
		changed.Switches.ModelTrouble = catalog.ModelTrouble{}
		changed.Shards[0].AddName(changed.Change.To)
	}
	for name, v := range d.Config.Params.Vectors {
		if col != nil && v.Label != col.Config.Params.Vectors[name].Label { // see recordModel.Passages
			a.markPassages(&changed)
		}
	}
	if err := a.putCollection(&changed); err != nil {
		return nil, err
	}
	cat.Put(&changed)
	a.changed = append(a.changed, &changed)
	return nil, nil
}

// followNames gives a collection the vector names of a new schema.Shape. It drops the names that
// are missing there or have another number there. Then it adds the new names.
func (a *Applier) followNames(col *catalog.Collection, shape *schema.Shape) (refusal, err error) {
	for _, name := range slices.Sorted(maps.Keys(col.Numbers)) {
		if number, ok := shape.Numbers[name]; ok && number == col.Numbers[name] {
			continue
		}
		if _, refusal, err = a.deleteVectorName(deleteVectorName{Collection: col.Name, Name: name}); refusal != nil || err != nil {
			return refusal, err
		}
	}
	for _, spec := range shape.Specs {
		now := a.db.catalog.Collections[col.Name]
		if _, ok := now.Numbers[spec.Name]; ok || spec.Hidden {
			continue
		}
		numbered := *now
		numbered.NextNumber = spec.Number
		a.db.catalog.Put(&numbered)
		c := createVectorName{Collection: col.Name, Name: spec.Name}
		if dense, ok := shape.Config.Params.Vectors[spec.Name]; ok {
			dense.Next = nil // follow adds the hidden vectors
			c.Vectors.Dense = &dense
		} else {
			sparse := shape.Config.Params.SparseVectors[spec.Name]
			c.Vectors.Sparse = &sparse
		}
		if _, refusal, err = a.createVectorName(c); refusal != nil || err != nil {
			return refusal, err
		}
	}
	return nil, nil
}

// MayChangePlacements reports whether a command in a replication group may create, delete, move or
// replace a distributed shard or a team, or switch their model.
func MayChangePlacements(group uint32, command []byte) bool {
	kind, body, err := commands.Split(command)
	if err != nil || group != catalog.MetaGroup {
		return false
	}

	switch kind {
	case commands.KindCreateCollection:
		var c createCollection
		return json.Unmarshal(body, &c) != nil || c.Nodes != nil || c.DistributesKeys
	case commands.KindDeleteCollection, commands.KindReplaceCollections, commands.KindStepStaged,
		commands.KindCreateShardKey, commands.KindDeleteShardKey, commands.KindPutTeam, commands.KindDeleteTeam,
		commands.KindPlaceShard, commands.KindRecoverGroup, commands.KindSpread, commands.KindReshard,
		commands.KindStepReshard, commands.KindStepModelChange:
		return true
	}
	return false
}
