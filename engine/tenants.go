package engine

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/documents"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/reqctx"
)

// This file has what a Coordinator does for a tenant, beyond using its view (see tenants.go in
// package catalog). The log knows no tenants: their writes reach it as operations with filters.

// viewOfOneKey returns a collection or a tenant's view, for a feature whose ids must be unique.
func (co *Coordinator) viewOfOneKey(name, feature string) (*catalog.Collection, error) {
	col, err := co.catalog.View(name)
	if err != nil {
		return nil, err
	}
	return col, col.NeedsOneKey(feature)
}

// checkIDs checks the ids in a write to a shared view. To the tenant, the points of others do not
// exist, and it may add points only with ids that are free for it.
func (f *fanout) checkIDs(ctx context.Context, view *catalog.Collection, ops []api.Operation) error {
	if !view.Shared() {
		return nil
	}
	free := func(id api.PointID) bool {
		return id.FreeFor(view.Tenant) || view.OwnsKey() || reqctx.Unrestricted(ctx)
	}

	var wanted []api.PointID // most new points have free ids, and need no lookup
	for i := range ops {
		wanted = append(wanted, commands.MustExist(&ops[i])...)
	}
	for _, id := range upserted(ops) {
		if !free(id) {
			wanted = append(wanted, id)
		}
	}
	own, err := existing(ctx, f.reader.Of(view), nil, wanted)
	if err != nil {
		return err
	}

	for i := range ops {
		for _, id := range commands.MustExist(&ops[i]) {
			if !own[id] {
				return shard.NoPoint(id)
			}
		}
		for _, id := range upserted(ops[i : i+1]) {
			if !own[id] && !free(id) {
				return api.Errorf(api.KindDenied, "id %s: the tenants of `%s` share its ids, so a new point needs a random UUID "+
					"(version 4 or 7); with shard keys, each tenant has ids of its own", id, view.Name)
			}
			own[id] = true
		}
	}

	if _, err := view.Bind(ops); err != nil {
		return err
	}
	return f.checkNotTaken(ctx, view, ops)
}

// checkNotTaken returns an error if an upsert has the id of a point outside of a shared view.
func (f *fanout) checkNotTaken(ctx context.Context, view *catalog.Collection, ops []api.Operation) error {
	ids := upserted(ops)
	others, err := view.Schema.CompileFilter(&api.Filter{MustNot: view.Own().Must})
	if err != nil {
		return err
	}
	taken, err := existing(ctx, f.reader.Of(view), others, ids)
	for _, id := range ids {
		if taken[id] {
			return api.Errorf(api.KindConflict, "id %s is taken, so its point was not written: give each point a new random UUID", id)
		}
	}
	return err
}

// upserted returns the ids of the points that operations may add.
func upserted(ops []api.Operation) (ids []api.PointID) {
	for _, op := range ops {
		if op.Kind != api.OpUpsert || op.UpdateMode == api.WriteExists {
			continue
		}
		for i := range op.Points {
			ids = append(ids, op.Points[i].ID)
		}
	}
	return ids
}

// existing returns which of some ids have a point that matches a filter; nil: one of the view.
func existing(ctx context.Context, of query.Shards, f *schema.Filter, ids []api.PointID) (map[api.PointID]bool, error) {
	found := map[api.PointID]bool{}
	err := of.Each(reqctx.Deciding(ctx), of.Request(f), ids, api.Selection{}, func(p shard.Point) error {
		found[p.ID] = true
		return nil
	})
	return found, err
}

// tenantWrite is a write to a shared view. Its filters let Apply skip the points of others, so they
// are safe even if checkIDs has seen an earlier state.
type tenantWrite struct {
	collectionWrite
	fanout *fanout
	view   *catalog.Collection
}

// bind is catalog.Collection.Bind for the operations of a client, which have either ids or a
// filter.
func (w *tenantWrite) bind(ops []api.Operation) ([]api.Operation, error) {
	ops, err := w.view.Bind(ops)
	for i := range ops {
		if op := &ops[i]; len(op.IDs) > 0 {
			op.Filter = schema.Both(schema.WithIDs(op.IDs), op.Filter)
			op.IDs = nil
		}
	}
	return ops, err
}

func (w *tenantWrite) Run(ctx context.Context, ops []api.Operation) ([]api.UpdateResult, error) {
	bound, err := w.bind(ops)
	if err != nil {
		return nil, err
	}
	results, err := w.collectionWrite.Run(ctx, bound)
	if err != nil {
		return nil, err
	}
	return results, w.confirm(ctx, ops)
}

// confirm returns an error if Apply may have skipped a point, because another tenant took its id
// after the check.
func (w *tenantWrite) confirm(ctx context.Context, ops []api.Operation) error {
	return w.fanout.retry(ctx, func() error {
		view := w.fanout.catalog.Refreshed(w.view)
		return w.fanout.checkNotTaken(ctx, view, ops)
	})
}

func (w *tenantWrite) Recorded(ctx context.Context, ops []api.Operation) (results []api.UpdateResult, done bool, err error) {
	bound, err := w.bind(ops)
	if err != nil {
		return nil, false, err
	}

	results, done, err = w.collectionWrite.Recorded(ctx, bound)
	if !done || err != nil {
		return results, done, err
	}
	return results, true, w.confirm(ctx, ops)
}

func (w *tenantWrite) Commit(ctx context.Context, c memories.Changes) (deleted int, err error) {
	var all []api.Operation
	steps := make([][]api.Operation, len(c.Steps))
	for i, step := range c.Steps {
		if steps[i], err = w.view.Bind(step); err != nil {
			return 0, err
		}
		all = append(all, step...)
	}
	c.Steps = steps
	if deleted, err = w.collectionWrite.Commit(ctx, c); err != nil {
		return deleted, err
	}
	return deleted, w.confirm(ctx, all)
}

func (w *tenantWrite) DeleteMatching(ctx context.Context, f *api.Filter) (deleted int, err error) {
	return w.collectionWrite.DeleteMatching(ctx, schema.Both(f, w.view.Own()))
}

// tenantInfo returns the parts of a view's info that show nothing of other tenants. It lists them,
// so that a new field stays hidden until somebody has thought about it.
func (co *Coordinator) tenantInfo(ctx context.Context, view *catalog.Collection, all *api.CollectionInfo) (info api.CollectionInfo, err error) {
	info = api.CollectionInfo{Status: all.Status, Config: all.Config, Created: all.Created, Models: all.Models, Fields: all.Fields}
	info.Config.Params.ShardNumber = view.Width()
	if all.Problem != "" {
		info.Problem = "the collection has a problem, which its operator can see"
	}

	if !view.Shared() {
		info.Points = all.Points
		info.IndexedVectors = all.IndexedVectors
		info.Embedding = all.Embedding
		info.VectorBytes = all.VectorBytes
		info.PayloadBytes = all.PayloadBytes
		info.Recall = all.Recall
		return info, nil
	}

	for name, field := range info.Fields {
		info.Fields[name] = api.FieldInfo{FieldSchema: field.FieldSchema}
	}
	info.Points, err = co.reader.CountIn(ctx, view, nil)
	if err != nil || all.Embedding == nil {
		return info, err
	}

	model := view.Config.Params.Vectors[""].Model
	waiting, err := co.reader.CountIn(ctx, view, documents.Waiting(model))
	if waiting > 0 {
		info.Embedding = &api.EmbeddingProgress{Embedded: max(info.Points-waiting, 0), Waiting: waiting}
	}
	return info, err
}

// hideVisits removes from a tenant's explanations how many codes were compared, because a walk
// through a shared graph also meets the points of others.
func hideVisits(name string, queries ...api.Query) {
	if _, _, ofTenant := api.SplitTenant(name); !ofTenant {
		return
	}
	for i := range queries {
		if e := queries[i].Explain; e != nil {
			e.Visited = 0
		}
	}
}
