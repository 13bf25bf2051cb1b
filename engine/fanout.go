package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/query"
)

// Shards gives access to the shards of distributed collections.
type Shards interface {
	// Place chooses different nodes for the copies of each new shard of a collection.
	Place(collection string, shards, copies int) ([][]uint64, error)
	// PlaceTeam chooses different nodes for the copies of a new team.
	PlaceTeam(team string, copies int) ([]uint64, error)
	// Condition returns the status that follows from the copies of a collection's shards, and the
	// problem if it is red. shards is nil for a collection that every node keeps.
	Condition(shards []api.ShardPlacement) (status api.CollectionStatus, problem string)
	query.Cluster
}

// fanout is the part of a Coordinator that knows where the shards of a collection are: in the main
// DB, or in DBs of their own. It is the only part of the engine that calls other DBs.
type fanout struct {
	db      mainDB
	catalog *catalog.Catalog // of db
	shards  Shards           // nil: the node is not in a cluster
	reader  *query.Reader    // of all shards, wherever they are
}

// writeTo begins a write to a collection or a view.
func (f *fanout) writeTo(c *catalog.Collection, r writeRequest) collectionWrite {
	r.key, r.switches = c.IdempotencyKey(r.key), len(c.Switches.Names)
	w := &runningWrite{fanout: f, collection: c, writeRequest: r}
	if c.Shared() {
		return &tenantWrite{collectionWrite: w, fanout: f, view: c}
	}
	return w
}

// proposeCollection creates a collection. If the collection is distributed, it chooses the nodes
// first.
func (f *fanout) proposeCollection(ctx context.Context, name string, config api.CollectionConfig) error {
	c := createCollection{Name: name, Config: config}
	distributed := config.Params.Distributed && f.shards != nil
	if config.Params.ShardingMethod == api.ShardingCustom {
		c.DistributesKeys = distributed
	} else if distributed {
		var err error
		if c.Nodes, err = f.shards.Place(name, config.Params.ShardNumber, config.Params.ReplicationFactor); err != nil {
			return err
		}
	}
	return proposeCatalog(ctx, f.db, commands.KindCreateCollection, c)
}

// settle waits until all shards of a distributed collection follow its current definition. For
// other collections it does nothing.
func (f *fanout) settle(ctx context.Context, name string) error {
	return f.retry(ctx, func() error { return f.settleOnce(ctx, name) })
}

func (f *fanout) settleOnce(ctx context.Context, name string) error {
	col, err := f.catalog.Resolve(name)
	if err != nil {
		return nil // just dropped
	}

	err = f.settleShards(ctx, col)
	if f.catalog.Get(col.ID) == nil {
		return nil // dropped meanwhile, with its shards
	}
	return err
}

// settleShards is one attempt of settle, for a collection or a view.
func (f *fanout) settleShards(ctx context.Context, col *catalog.Collection) error {
	if !col.Distributed {
		return nil
	}
	d, err := describeDistributed(col, f.db.Version())
	if err != nil {
		return err
	}
	errs, _ := query.Ask(f.reader.Of(col), func(i int, _ query.Shard) (error, error) {
		shard, err := f.reader.ShardClient(col.Placement[i])
		if err == nil {
			err = shard.Follow(ctx, d.Definition(col.Placement[i].Shard))
		}
		if err != nil {
			err = fmt.Errorf("the cluster has applied the change, but shard %d of the collection has not yet: %w", i, err)
		}
		return err, nil
	})
	return errors.Join(errs...)
}
