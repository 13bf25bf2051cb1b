package engine

import (
	"context"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/internal/reqctx"
)

// CreateCollection creates an empty collection.
func (co *Coordinator) CreateCollection(ctx context.Context, name string, config api.CollectionConfig) error {
	if err := checkCollection(name, &config); err != nil {
		return err
	}
	if err := config.CheckChoices(); err != nil {
		return err
	}
	if config.RescoringStrategy == api.RescoringAuto {
		config.RescoringStrategy = ""
	}
	if err := config.SetModels(config.Models()); err != nil {
		return err
	}
	if err := co.fanout.proposeCollection(ctx, name, co.reader.Models.ChooseAll(config)); err != nil {
		return err
	}
	return co.fanout.settle(ctx, name)
}

// checkCollection returns an error if a collection cannot be created with this name and
// configuration.
func checkCollection(name string, config *api.CollectionConfig) error {
	if err := api.CheckCollectionName(name); err != nil {
		return err
	}
	if err := config.Validate(); err != nil {
		return err
	}
	return payload.Check("metadata", config.Metadata)
}

// UpdateCollection changes settings of a collection while searches and writes continue.
func (co *Coordinator) UpdateCollection(ctx context.Context, name string, u api.CollectionUpdate) error {
	if err := payload.Check("metadata", u.Metadata); err != nil {
		return err
	}
	col, err := co.checkUpdate(name, u)
	if err != nil {
		return err
	}
	name = col.Name
	if u.ReplicationFactor != nil {
		if err := co.spreadByUpdate(ctx, col, u); err != nil {
			return err
		}
	}
	err = co.fanout.retry(ctx, func() error {
		return proposeCatalog(ctx, co.db, commands.KindUpdateCollection, updateCollection{Name: name, Update: u})
	})
	if err != nil {
		return err
	}
	return co.fanout.settle(ctx, name)
}

// checkUpdate returns the collection, or an error if an update would give it settings that requests
// may not choose. Apply checks the rest.
func (co *Coordinator) checkUpdate(name string, u api.CollectionUpdate) (*catalog.Collection, error) {
	col, err := co.catalog.Resolve(name)
	if err != nil {
		return nil, err
	}
	config, err := api.UpdateConfig(col.Config, u)
	if err != nil {
		return nil, err
	}
	return col, config.CheckChoices()
}

// DeleteCollection removes a collection with its points and the aliases that point to it. It
// reports whether the collection existed.
func (co *Coordinator) DeleteCollection(ctx context.Context, name string) (existed bool, err error) {
	return proposeDeletion(ctx, co.db, commands.KindDeleteCollection, deleteCollection{Name: name})
}

// UpdateAliases applies all actions or none.
func (co *Coordinator) UpdateAliases(ctx context.Context, actions []api.AliasAction) error {
	if err := checkAliases(actions); err != nil {
		return err
	}
	return proposeCatalog(ctx, co.db, commands.KindUpdateAliases, updateAliases{Actions: actions})
}

func checkAliases(actions []api.AliasAction) error {
	for _, a := range actions {
		var name string
		switch {
		case a.Create != nil:
			name = a.Create.Name
		case a.Rename != nil:
			name = a.Rename.New
		default:
			continue
		}
		if err := api.CheckCollectionName(name); err != nil {
			return err
		}
	}
	return nil
}

// Collections returns the names of all collections in ascending order, without aliases.
func (co *Coordinator) Collections() []string {
	return slices.Clone(co.catalog.Names())
}

// CollectionExists reports whether a collection or an alias has the name. For a tenant's part, it
// reports whether the collection exists.
func (co *Coordinator) CollectionExists(name string) bool {
	name, _, _ = api.SplitTenant(name)
	_, err := co.catalog.Resolve(name)
	return err == nil
}

// Aliases returns all aliases, sorted by name.
func (co *Coordinator) Aliases() []api.Alias { return co.catalog.AllAliases() }

// ResolveAlias returns the collection that an alias points to. It returns any other name unchanged,
// whether or not a collection has this name.
func (co *Coordinator) ResolveAlias(name string) string { return co.catalog.ResolveAlias(name) }

// TextModels returns the models that turn texts into vectors.
func (co *Coordinator) TextModels() []api.TextModel { return co.reader.Models.All() }

// CollectionInfo returns the configuration and state of a collection.
func (co *Coordinator) CollectionInfo(name string) (api.CollectionInfo, error) {
	return co.info(context.Background(), name)
}

// ReachableInfo is like CollectionInfo, but shards that do not answer count as empty.
func (co *Coordinator) ReachableInfo(name string) (api.CollectionInfo, error) {
	ctx, _ := reqctx.AllowMissingShards(context.Background())
	return co.info(ctx, name)
}

// Placement returns the nodes of each shard of a distributed collection, or nil for other
// collections. It asks no shard.
func (co *Coordinator) Placement(name string) ([]api.ShardPlacement, error) {
	c, err := co.catalog.Resolve(name)
	if err != nil {
		return nil, err
	}
	return c.Placement, nil
}

func (co *Coordinator) info(ctx context.Context, name string) (api.CollectionInfo, error) {
	return attempt(ctx, co, name, func(c *catalog.Collection) (info api.CollectionInfo, err error) {
		info.Status = api.StatusGreen
		if co.fanout.shards != nil {
			info.Status, info.Problem = co.fanout.shards.Condition(c.Placement)
		}
		co.db.describeCollection(c, &info)
		if err = co.reader.Of(c).AddInfo(ctx, &info); err == nil && c.Resharding != nil && c.Tenant == "" {
			info.Resharding, err = co.reshardingProgress(c)
		}
		if info.Embedding != nil && info.Embedding.Waiting == 0 {
			info.Embedding = nil
		}
		if err == nil && c.Tenant != "" {
			info, err = co.tenantInfo(ctx, c, &info)
		}
		if err == nil && c.Tenant != "" {
			err = co.describeOwnWithoutText(ctx, c, &info)
		}
		if err == nil && info.Embedding != nil {
			err = co.describeWaiting(ctx, c, &info)
		}
		return info, err
	})
}

// describeCollection implements mainDB.
func (db *DB) describeCollection(c *catalog.Collection, info *api.CollectionInfo) {
	info.Config, info.Created = c.Config, c.Created
	db.models.Describe(info)
	describeModelChange(c, info, db.catalog.OfShard)
	if c.Switches.Stalled != "" && c.Points() > 0 { // the backfiller does not visit an empty collection
		info.Status, info.Problem = api.StatusRed, c.Switches.Stalled
	}
	db.checker.describe(c, info)
	if len(c.Fields) > 0 {
		info.Fields = make(map[string]api.FieldInfo, len(c.Fields))
	}
	for _, d := range c.Fields {
		info.Fields[d.Name] = api.FieldInfo{FieldSchema: d.Schema}
		if d.Problem != "" {
			info.Status, info.Problem = api.StatusRed, d.Problem
		} else if !d.Ready && info.Status == api.StatusGreen {
			info.Status = api.StatusYellow
		}
	}
	if info.PendingWrites = db.pending.describe(c.ID); len(info.PendingWrites) > 0 && info.Status == api.StatusGreen {
		info.Status = api.StatusYellow
	}
	if err := db.budget.Refusal(); err != nil && info.Status != api.StatusRed {
		info.Status, info.Problem = api.StatusRed, "new points are refused, because "+err.Error()
	}
}

type (
	createCollection = commands.CreateCollection
	updateCollection = commands.UpdateCollection
	deleteCollection = commands.DeleteCollection
	updateAliases    = commands.UpdateAliases
)
