package engine

import (
	"context"
	"slices"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/commands"
	"github.com/vectord/vectord/engine/payload"
	"github.com/vectord/vectord/internal/requests"
)

// CreateCollection creates an empty collection.
func (db *DB) CreateCollection(ctx context.Context, name string, config vectord.CollectionConfig) error {
	if err := checkCollection(name, &config); err != nil {
		return err
	}
	if err := db.proposeCollection(ctx, name, db.models.ChooseAll(config, db.Version() >= tokensVersion)); err != nil {
		return err
	}
	return db.settle(ctx, name)
}

// proposeCollection creates a collection. If the collection is placed, it chooses the nodes first.
func (db *DB) proposeCollection(ctx context.Context, name string, config vectord.CollectionConfig) error {
	c := createCollection{Name: name, Config: config}
	if config.Params.Placed && db.shards != nil {
		// Nodes with an older program would treat the new collection as one that all nodes keep.
		err := db.requireVersion(uint32(commands.KindPlaceShard.Version()))
		if err != nil {
			return err
		}
		if c.Nodes, err = db.shards.Place(name, config.Params.ShardNumber, config.Params.ReplicationFactor); err != nil {
			return err
		}
	}
	return db.proposeCatalog(ctx, commands.KindCreateCollection, c)
}

// checkCollection returns an error if a collection cannot be created with this name and
// configuration.
func checkCollection(name string, config *vectord.CollectionConfig) error {
	if err := vectord.CheckCollectionName(name); err != nil {
		return err
	}
	if err := config.Validate(); err != nil {
		return err
	}
	return payload.Check("metadata", config.Metadata)
}

// UpdateCollection changes settings of a collection while searches and writes continue.
func (db *DB) UpdateCollection(ctx context.Context, name string, u vectord.CollectionUpdate) error {
	if err := payload.Check("metadata", u.Metadata); err != nil {
		return err
	}
	err := db.steady(ctx, func() error {
		return db.proposeCatalog(ctx, commands.KindUpdateCollection, updateCollection{Name: name, Update: u})
	})
	if err != nil {
		return err
	}
	return db.settle(ctx, name)
}

// DeleteCollection removes a collection with its points and the aliases that point to it. It
// reports whether the collection existed.
func (db *DB) DeleteCollection(ctx context.Context, name string) (existed bool, err error) {
	return db.proposeDeletion(ctx, commands.KindDeleteCollection, deleteCollection{Name: name})
}

// proposeDeletion proposes a command that deletes something, and reports whether there was anything
// to delete.
func (db *DB) proposeDeletion(ctx context.Context, kind commands.Kind, body any) (existed bool, err error) {
	command, err := commands.Encode(kind, body)
	if err != nil {
		return false, err
	}
	r, err := db.log.Propose(ctx, catalog.MetaGroup, command)
	if err != nil {
		return false, err
	}
	existed, _ = r.Value.(bool)
	return existed, r.Err
}

// UpdateAliases applies all actions or none.
func (db *DB) UpdateAliases(ctx context.Context, actions []vectord.AliasAction) error {
	if err := checkAliases(actions); err != nil {
		return err
	}
	return db.proposeCatalog(ctx, commands.KindUpdateAliases, updateAliases{Actions: actions})
}

func checkAliases(actions []vectord.AliasAction) error {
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
		if err := vectord.CheckCollectionName(name); err != nil {
			return err
		}
	}
	return nil
}

func (db *DB) proposeCatalog(ctx context.Context, kind commands.Kind, body any) error {
	command, err := commands.Encode(kind, body)
	if err != nil {
		return err
	}
	r, err := db.log.Propose(ctx, catalog.MetaGroup, command)
	if err != nil {
		return err
	}
	return r.Err
}

// Collections returns the names of all collections in ascending order, without aliases.
func (db *DB) Collections() []string {
	return slices.Clone(db.catalog.Names())
}

// CollectionExists reports whether a collection or an alias has the name.
func (db *DB) CollectionExists(name string) bool {
	_, err := db.catalog.Resolve(name)
	return err == nil
}

// Aliases returns all aliases, sorted by name.
func (db *DB) Aliases() []vectord.Alias { return db.catalog.AllAliases() }

// ResolveAlias returns the collection that an alias points to. It returns any other name unchanged,
// whether or not a collection has this name.
func (db *DB) ResolveAlias(name string) string { return db.catalog.ResolveAlias(name) }

// TextModels returns the models that turn texts into vectors.
func (db *DB) TextModels() []vectord.TextModel { return db.models.All() }

// CollectionInfo returns the configuration and state of a collection.
func (db *DB) CollectionInfo(name string) (vectord.CollectionInfo, error) {
	ctx := context.Background()
	return steadily(ctx, db, func() (vectord.CollectionInfo, error) { return db.info(ctx, name) })
}

// ReachableInfo is like CollectionInfo, but shards that do not answer count as empty.
func (db *DB) ReachableInfo(name string) (vectord.CollectionInfo, error) {
	ctx, _ := requests.AllowMissingShards(context.Background())
	return steadily(ctx, db, func() (vectord.CollectionInfo, error) { return db.info(ctx, name) })
}

// Placement returns the nodes of each shard of a placed collection, or nil for other collections.
// It asks no shard.
func (db *DB) Placement(name string) ([]vectord.ShardPlacement, error) {
	c, err := db.catalog.Resolve(name)
	if err != nil {
		return nil, err
	}
	return c.Placement, nil
}

func (db *DB) info(ctx context.Context, name string) (vectord.CollectionInfo, error) {
	c, err := db.catalog.Resolve(name)
	if err != nil {
		return vectord.CollectionInfo{}, err
	}
	info := vectord.CollectionInfo{Status: vectord.StatusGreen, Config: c.Config}
	if db.shards != nil {
		info.Status, info.Problem = db.shards.Condition(c.Placement)
	}
	db.models.Describe(&info)
	if len(c.Fields) > 0 {
		info.Fields = make(map[string]vectord.FieldInfo, len(c.Fields))
	}
	for _, d := range c.Fields {
		info.Fields[d.Name] = vectord.FieldInfo{FieldSchema: d.Schema}
		if d.Problem != "" {
			info.Status, info.Problem = vectord.StatusRed, d.Problem
		} else if !d.Ready && info.Status == vectord.StatusGreen {
			info.Status = vectord.StatusYellow
		}
	}
	if info.PendingWrites = db.pending.describe(c.ID); len(info.PendingWrites) > 0 && info.Status == vectord.StatusGreen {
		info.Status = vectord.StatusYellow
	}
	if err = db.reader.Of(c).AddInfo(ctx, &info); err == nil && c.Placement != nil && c.Resharding != nil {
		info.Resharding, err = db.reshardingProgress(c)
	}
	return info, err
}

type (
	createCollection = commands.CreateCollection
	updateCollection = commands.UpdateCollection
	deleteCollection = commands.DeleteCollection
	updateAliases    = commands.UpdateAliases
)
