package server

import (
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/rest"
)

// collectionsAPI serves the routes for collections, their aliases and their indexes.
type collectionsAPI struct {
	engine backend.Collections
}

func (a *collectionsAPI) routes() []route {
	return []route{
		{"GET", "/models", permissionRead, scopeListed, a.listTextModels},
		{"GET", "/collections", permissionRead, scopeListed, a.listCollections},
		{"GET", "/collections/{name}", permissionRead, scopeTenant, a.getCollection},
		{"GET", "/collections/{name}/exists", permissionRead, scopeTenant, a.collectionExists},
		{"PUT", "/collections/{name}", permissionManage, scopeCollection, takes(rest.ReadCollection, a.createCollection)},
		{"PATCH", "/collections/{name}", permissionManage, scopeCollection, takes(rest.ReadCollectionUpdate, a.updateCollection)},
		{"DELETE", "/collections/{name}", permissionManage, scopeCollection, a.deleteCollection},
		{"GET", "/aliases", permissionRead, scopeListed, a.listAliases},
		{"GET", "/collections/{name}/aliases", permissionRead, scopeCollection, a.listCollectionAliases},
		{"POST", "/collections/aliases", permissionManage, scopeServer, takes(rest.ReadAliases, a.updateAliases)},
		{"PUT", "/collections/{name}/index", permissionMaintain, scopeCollection, takes(rest.ReadFieldIndex, a.createFieldIndex)},
		{"DELETE", "/collections/{name}/index/{field}", permissionMaintain, scopeCollection, ofField(a.deleteFieldIndex)},
		{"PUT", "/collections/{name}/vectors/{vector}", permissionManage, scopeCollection, ofVector(alsoTakes(rest.ReadNewVectors, a.createVectorName))},
		{"DELETE", "/collections/{name}/vectors/{vector}", permissionManage, scopeCollection, ofVector(a.deleteVectorName)},
		{"GET", "/collections/{name}/shards", permissionRead, scopeCollection, a.listShardKeys},
		{"PUT", "/collections/{name}/shards", permissionManage, scopeCollection, takes(rest.ReadNewShardKey, a.createShardKey)},
		{"POST", "/collections/{name}/shards/delete", permissionManage, scopeCollection, takes(rest.ReadShardKey, a.deleteShardKey)},
		{"PUT", "/collections/{name}/model", permissionManage, scopeCollection, takes(rest.ReadOwn[api.ModelChange], a.changeModel)},
		{"DELETE", "/collections/{name}/model", permissionManage, scopeCollection, a.cancelModelChange},
	}
}

func (a *collectionsAPI) listCollections(r *request) error {
	r.out = append(r.out, `{"collections":[`...)
	listed := 0
	for _, name := range a.engine.Collections() {
		if !r.caller.Sees(name) {
			continue
		}
		if listed++; listed > 1 {
			r.out = append(r.out, ',')
		}
		r.out = append(r.out, `{"name":`...)
		r.out = rest.AppendString(r.out, name)
		r.out = append(r.out, '}')
	}
	r.out = append(r.out, "]}"...)
	return nil
}

func (a *collectionsAPI) getCollection(r *request) error {
	withFingerprints, err := r.params.boolean("with_fingerprints")
	if err != nil {
		return err
	}
	info, err := a.engine.CollectionInfo(r.collection)
	for name, m := range info.Models {
		if !withFingerprints {
			info.Models[name] = m.Brief()
		}
	}
	return r.reply(info, err)
}

func (a *collectionsAPI) collectionExists(r *request) error {
	return r.json(map[string]bool{"exists": a.engine.CollectionExists(r.collection)})
}

func (a *collectionsAPI) createCollection(r *request, config api.CollectionConfig) error {
	return r.done(a.engine.CreateCollection(r.ctx, r.collection, config))
}

func (a *collectionsAPI) updateCollection(r *request, update api.CollectionUpdate) error {
	return r.done(a.engine.UpdateCollection(r.ctx, r.collection, update))
}

func (a *collectionsAPI) deleteCollection(r *request) error {
	return r.reply(a.engine.DeleteCollection(r.ctx, r.collection))
}

func (a *collectionsAPI) listAliases(r *request) error {
	aliases := slices.DeleteFunc(a.engine.Aliases(),
		func(alias api.Alias) bool { return !r.caller.Sees(alias.Collection) })
	return r.json(rest.Aliases{Aliases: aliases})
}

func (a *collectionsAPI) listCollectionAliases(r *request) error {
	if _, err := a.engine.CollectionInfo(r.collection); err != nil {
		return err
	}
	var own []api.Alias
	for _, alias := range a.engine.Aliases() {
		if alias.Collection == r.collection {
			own = append(own, alias)
		}
	}
	return r.json(rest.Aliases{Aliases: own})
}

func (a *collectionsAPI) updateAliases(r *request, actions []api.AliasAction) error {
	return r.done(a.engine.UpdateAliases(r.ctx, actions))
}

func (a *collectionsAPI) createFieldIndex(r *request, index rest.FieldIndex) error {
	ctx := r.ctx
	if r.params.wait {
		waiting, done, err := r.startWaiting(ctx)
		if err != nil {
			return err
		}
		defer done()
		ctx = waiting
	}
	result, err := a.engine.CreateFieldIndex(ctx, r.collection, index.Name, index.Schema, r.params.wait)
	return replyUpdated(r, result, err)
}

func (a *collectionsAPI) deleteFieldIndex(r *request, field string) error {
	result, err := a.engine.DeleteFieldIndex(r.ctx, r.collection, field)
	return replyUpdated(r, result, err)
}

func (a *collectionsAPI) createVectorName(r *request, name string, v api.NewVectors) error {
	result, err := a.engine.CreateVectorName(r.ctx, r.collection, name, v)
	return replyUpdated(r, result, err)
}

func (a *collectionsAPI) deleteVectorName(r *request, name string) error {
	result, err := a.engine.DeleteVectorName(r.ctx, r.collection, name)
	return replyUpdated(r, result, err)
}

func (a *collectionsAPI) listShardKeys(r *request) error {
	keys, err := a.engine.ShardKeys(r.collection)
	return r.reply(rest.ShardKeysOf(keys), err)
}

func (a *collectionsAPI) createShardKey(r *request, k api.NewShardKey) error {
	return r.done(a.engine.CreateShardKey(r.ctx, r.collection, k))
}

func (a *collectionsAPI) deleteShardKey(r *request, key api.ShardKey) error {
	return r.done(a.engine.DeleteShardKey(r.ctx, r.collection, key))
}

func (a *collectionsAPI) changeModel(r *request, c api.ModelChange) error {
	return r.reply(true, a.engine.ChangeModel(r.ctx, r.collection, c))
}

func (a *collectionsAPI) cancelModelChange(r *request) error {
	return r.reply(a.engine.CancelModelChange(r.ctx, r.collection))
}

// replyUpdated answers with the result of an update, unless err is set.
func replyUpdated(r *request, u api.UpdateResult, err error) error {
	if err == nil {
		r.out = rest.AppendUpdateResult(r.out, u, r.params.wait)
	}
	return err
}

// listTextModels lists the models that turn texts into vectors.
func (a *collectionsAPI) listTextModels(r *request) error {
	return r.json(rest.TextModelsOf(a.engine.TextModels()))
}
