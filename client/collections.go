package client

import (
	"context"
	"net/http"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/rest"
)

// CreateCollection creates a collection. By default, every node of a cluster keeps the whole
// collection. If config.Params.Distributed is set or the replication factor is larger than 1, only
// some of the nodes keep each shard.
func (c *Client) CreateCollection(ctx context.Context, name string, config api.CollectionConfig) error {
	if err := config.Validate(); err != nil {
		return err
	}
	body, err := rest.MarshalCollection(&config)
	if err != nil {
		return err
	}
	return c.call(ctx, writeOnce(http.MethodPut, collectionPath(name, ""), body), nil)
}

// Collection returns the state and configuration of a collection. name may be an alias.
func (c *Client) Collection(ctx context.Context, name string) (info api.CollectionInfo, err error) {
	err = c.get(ctx, collectionPath(name, ""), &info)
	return info, err
}

// CollectionModels returns the models of a collection with their fingerprints, for
// api.CollectionConfig.SetModels.
func (c *Client) CollectionModels(ctx context.Context, name string) (map[string]api.CollectionModel, error) {
	var info api.CollectionInfo
	err := c.get(ctx, collectionPath(name, "?with_fingerprints=true"), &info)
	return info.Models, err
}

// TextModels returns the models that the server has loaded, from the simplest built-in one to the
// operator's own.
func (c *Client) TextModels(ctx context.Context) ([]api.TextModel, error) {
	var all rest.TextModels
	err := c.get(ctx, "/models", &all)
	models := make([]api.TextModel, len(all.Models))
	for i, m := range all.Models {
		models[i] = api.TextModel{Name: m.Name, Size: m.Size, TokensMax: m.TokensMax, Default: m.Default}
	}
	return models, err
}

// ChangeModel begins to embed the texts of a collection again with another model. The collection's
// info shows the progress.
func (c *Client) ChangeModel(ctx context.Context, name string, change api.ModelChange) error {
	body, err := rest.Marshal(change)
	if err != nil {
		return err
	}
	var begun bool
	return c.call(ctx, writeOnce(http.MethodPut, collectionPath(name, "/model"), body), &begun)
}

// CancelModelChange keeps the present model of a collection. It reports whether a change was
// waiting for its switch.
func (c *Client) CancelModelChange(ctx context.Context, name string) (bool, error) {
	var canceled bool
	err := c.call(ctx, writeOnce(http.MethodDelete, collectionPath(name, "/model"), nil), &canceled)
	return canceled, err
}

// ShardKeys returns the shard keys of a collection, the oldest first.
func (c *Client) ShardKeys(ctx context.Context, collection string) ([]api.ShardKey, error) {
	var list rest.ShardKeys
	err := c.call(ctx, request{method: http.MethodGet, path: collectionPath(collection, "/shards")}, &list)
	return list.Keys(), err
}

// CreateShardKey adds a key to a collection that was created with api.ShardingCustom.
func (c *Client) CreateShardKey(ctx context.Context, collection string, k api.NewShardKey) error {
	return c.call(ctx, writeOnce(http.MethodPut, collectionPath(collection, "/shards"), rest.MarshalShardKey(k)), nil)
}

// DeleteShardKey deletes a key with all its points.
func (c *Client) DeleteShardKey(ctx context.Context, collection string, key api.ShardKey) error {
	body := rest.MarshalShardKey(api.NewShardKey{Key: key})
	return c.call(ctx, writeOnce(http.MethodPost, collectionPath(collection, "/shards/delete"), body), nil)
}

// DeleteCollection deletes a collection and reports whether it existed.
func (c *Client) DeleteCollection(ctx context.Context, name string) (bool, error) {
	var deleted bool
	err := c.call(ctx, writeOnce(http.MethodDelete, collectionPath(name, ""), nil), &deleted)
	return deleted, err
}
