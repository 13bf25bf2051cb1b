package client

import (
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
	"github.com/vectord/vectord/internal/rest"
)

// Collections implements api.Database.
func (c *Client) Collections() api.Collections { return collections{c} }

type collections struct{ *Client }

func (c collections) Create(ctx context.Context, name string, config api.CollectionConfig) error {
	if err := arguments.Accept(&config); err != nil {
		return err
	}
	if err := config.Validate(); err != nil {
		return err
	}
	body, err := rest.MarshalCollection(&config)
	if err != nil {
		return withoutEffect(err)
	}
	return c.call(ctx, writeOnce(http.MethodPut, collectionPath(name, ""), body), nil)
}

func (c collections) Update(ctx context.Context, name string, u api.CollectionUpdate) error {
	if err := arguments.Accept(&u); err != nil {
		return err
	}
	return c.change(ctx, http.MethodPatch, collectionPath(name, ""), rest.CollectionUpdateOf(&u), nil)
}

// impossible reports whether no collection can have a name. A server refuses to look for it.
func impossible(name string) bool { return api.CheckCollectionOrPart(name) != nil }

func (c collections) Delete(ctx context.Context, name string) (bool, error) {
	if impossible(name) {
		return false, nil
	}
	var deleted bool
	err := c.call(ctx, writeOnce(http.MethodDelete, collectionPath(name, ""), nil), &deleted)
	return deleted, err
}

func (c collections) List(ctx context.Context) (names []string, err error) {
	var result struct {
		Collections []struct {
			Name string `json:"name"`
		} `json:"collections"`
	}
	err = c.get(ctx, "/collections", &result)
	for _, collection := range result.Collections {
		names = append(names, collection.Name)
	}
	return names, err
}

func (c collections) Info(ctx context.Context, name string) (info api.CollectionInfo, err error) {
	err = c.get(ctx, collectionPath(name, ""), &info)
	return info, err
}

func (c collections) Exists(ctx context.Context, name string) (bool, error) {
	if impossible(name) {
		return false, nil
	}
	var result struct {
		Exists bool `json:"exists"`
	}
	err := c.get(ctx, collectionPath(name, "/exists"), &result)
	return result.Exists, err
}

func (c collections) Aliases(ctx context.Context) ([]api.Alias, error) {
	var result rest.Aliases
	err := c.get(ctx, "/aliases", &result)
	return result.Aliases, err
}

func (c collections) UpdateAliases(ctx context.Context, actions []api.AliasAction) error {
	if err := arguments.Accept(&actions); err != nil {
		return err
	}
	return c.changeOnce(ctx, http.MethodPost, "/collections/aliases", rest.AliasActionsOf(actions), nil)
}

func (c collections) CreateFieldIndex(ctx context.Context, collection, field string, schema api.FieldSchema,
	wait bool) (result api.UpdateResult, err error) {
	if err := arguments.Accept(&schema); err != nil {
		return result, err
	}
	path := collectionPath(collection, "/index?wait="+strconv.FormatBool(wait))
	r := request{method: http.MethodPut, path: path, mutating: true}
	if wait {
		r.wait = backgroundWait
	}
	err = c.tell(ctx, r, rest.FieldIndexOf(field, schema), &result)
	for err == nil && wait && result.Pending { // the server waits only as long as one request may take
		err = withEffect(c.tell(ctx, r, rest.FieldIndexOf(field, schema), &result), api.EffectUnknown)
	}
	return result, err
}

func (c collections) DeleteFieldIndex(ctx context.Context, collection, field string) (result api.UpdateResult, err error) {
	err = c.change(ctx, http.MethodDelete, collectionPath(collection, "/index/"+url.PathEscape(field)+"?wait=true"), nil, &result)
	return result, err
}

func vectorPath(collection, name string) string {
	return collectionPath(collection, "/vectors/"+url.PathEscape(name)+"?wait=true")
}

func (c collections) CreateVectorName(ctx context.Context, collection, name string, v api.NewVectors) (result api.UpdateResult, err error) {
	if err := arguments.Accept(&v); err != nil {
		return result, err
	}
	body, err := rest.NewVectorsOf(v)
	if err != nil {
		return result, withoutEffect(err)
	}
	err = c.change(ctx, http.MethodPut, vectorPath(collection, name), body, &result)
	return result, err
}

func (c collections) DeleteVectorName(ctx context.Context, collection, name string) (result api.UpdateResult, err error) {
	err = c.change(ctx, http.MethodDelete, vectorPath(collection, name), nil, &result)
	return result, err
}

func (c collections) TextModels(ctx context.Context) ([]api.TextModel, error) {
	var all rest.TextModels
	err := c.get(ctx, "/models", &all)
	models := make([]api.TextModel, len(all.Models))
	for i, m := range all.Models {
		models[i] = api.TextModel{Name: m.Name, Size: m.Size, TokensMax: m.TokensMax, Default: m.Default}
	}
	return models, err
}

func (c collections) ChangeModel(ctx context.Context, name string, change api.ModelChange) error {
	if err := arguments.Accept(&change); err != nil {
		return err
	}
	body, err := rest.Marshal(change)
	if err != nil {
		return withoutEffect(err)
	}
	var begun bool
	return c.call(ctx, writeOnce(http.MethodPut, collectionPath(name, "/model"), body), &begun)
}

func (c collections) CancelModelChange(ctx context.Context, name string) (bool, error) {
	var canceled bool
	err := c.call(ctx, writeOnce(http.MethodDelete, collectionPath(name, "/model"), nil), &canceled)
	return canceled, err
}

func (c collections) ShardKeys(ctx context.Context, collection string) ([]api.ShardKey, error) {
	var list rest.ShardKeys
	err := c.call(ctx, request{method: http.MethodGet, path: collectionPath(collection, "/shards")}, &list)
	return list.Keys(), err
}

func (c collections) CreateShardKey(ctx context.Context, collection string, k api.NewShardKey) error {
	if err := arguments.Accept(&k); err != nil {
		return err
	}
	return c.call(ctx, writeOnce(http.MethodPut, collectionPath(collection, "/shards"), rest.MarshalShardKey(k)), nil)
}

func (c collections) DeleteShardKey(ctx context.Context, collection string, key api.ShardKey) error {
	if err := arguments.Accept(&key); err != nil {
		return err
	}
	body := rest.MarshalShardKey(api.NewShardKey{Key: key})
	return c.call(ctx, writeOnce(http.MethodPost, collectionPath(collection, "/shards/delete"), body), nil)
}

// CollectionWithFingerprints is like Collections().Info, but the models have their fingerprints,
// for api.CollectionConfig.SetModels.
func (c *Client) CollectionWithFingerprints(ctx context.Context, name string) (info api.CollectionInfo, err error) {
	err = c.get(ctx, collectionPath(name, "?with_fingerprints=true"), &info)
	return info, err
}
