package guard

import (
	"cmp"
	"context"
	"errors"
	"io"

	"github.com/vectord/vectord/api"
)

// Collections returns a guarded api.Collections.
func (g *Guard) Collections(next api.Collections) api.Collections { return collections{g, next} }

type collections struct {
	g    *Guard
	next api.Collections
}

func (x collections) CreateCollection(ctx context.Context, name string, config api.CollectionConfig) error {
	return x.g.Do(ctx, func(ctx context.Context) error {
		return x.next.CreateCollection(ctx, name, config)
	}, &config)
}

func (x collections) UpdateCollection(ctx context.Context, name string, u api.CollectionUpdate) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.UpdateCollection(ctx, name, u) }, &u)
}

func (x collections) DeleteCollection(ctx context.Context, name string) (bool, error) {
	return call(ctx, x.g, func(ctx context.Context) (bool, error) { return x.next.DeleteCollection(ctx, name) })
}

func (x collections) Collections() []string {
	return peek(x.g, x.next.Collections)
}

func (x collections) CollectionInfo(name string) (api.CollectionInfo, error) {
	return read(x.g, func() (api.CollectionInfo, error) { return x.next.CollectionInfo(name) })
}

func (x collections) ReachableInfo(name string) (api.CollectionInfo, error) {
	return read(x.g, func() (api.CollectionInfo, error) { return x.next.ReachableInfo(name) })
}

func (x collections) Placement(name string) ([]api.ShardPlacement, error) {
	return read(x.g, func() ([]api.ShardPlacement, error) { return x.next.Placement(name) })
}

func (x collections) CollectionExists(name string) bool {
	return peek(x.g, func() bool { return x.next.CollectionExists(name) })
}

func (x collections) TextModels() []api.TextModel {
	return peek(x.g, x.next.TextModels)
}

func (x collections) UpdateAliases(ctx context.Context, actions []api.AliasAction) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.UpdateAliases(ctx, actions) }, &actions)
}

func (x collections) Aliases() []api.Alias {
	return peek(x.g, x.next.Aliases)
}

func (x collections) ResolveAlias(name string) string {
	return cmp.Or(peek(x.g, func() string { return x.next.ResolveAlias(name) }), name)
}

func (x collections) CreateFieldIndex(ctx context.Context, collection, field string, schema api.FieldSchema,
	wait bool) (api.UpdateResult, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.UpdateResult, error) {
		return x.next.CreateFieldIndex(ctx, collection, field, schema, wait)
	}, &schema)
}

func (x collections) DeleteFieldIndex(ctx context.Context, collection, field string) (api.UpdateResult, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.UpdateResult, error) {
		return x.next.DeleteFieldIndex(ctx, collection, field)
	})
}

func (x collections) CreateVectorName(ctx context.Context, collection, name string,
	v api.NewVectors) (api.UpdateResult, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.UpdateResult, error) {
		return x.next.CreateVectorName(ctx, collection, name, v)
	}, &v)
}

func (x collections) DeleteVectorName(ctx context.Context, collection, name string) (api.UpdateResult, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.UpdateResult, error) {
		return x.next.DeleteVectorName(ctx, collection, name)
	})
}

func (x collections) ShardKeys(collection string) ([]api.ShardKey, error) {
	return read(x.g, func() ([]api.ShardKey, error) { return x.next.ShardKeys(collection) })
}

func (x collections) CreateShardKey(ctx context.Context, collection string, k api.NewShardKey) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.CreateShardKey(ctx, collection, k) }, &k)
}

func (x collections) DeleteShardKey(ctx context.Context, collection string, key api.ShardKey) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.DeleteShardKey(ctx, collection, key) }, &key)
}

func (x collections) ChangeModel(ctx context.Context, collection string, c api.ModelChange) error {
	_, err := call(ctx, x.g, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, x.next.ChangeModel(ctx, collection, c)
	})
	return err
}

func (x collections) CancelModelChange(ctx context.Context, collection string) (bool, error) {
	return call(ctx, x.g, func(ctx context.Context) (bool, error) { return x.next.CancelModelChange(ctx, collection) })
}

// Points returns a guarded api.Points.
func (g *Guard) Points(next api.Points) api.Points { return points{g, next} }

type points struct {
	g    *Guard
	next api.Points
}

func (x points) Write(ctx context.Context, collection string, ops []api.Operation,
	o api.WriteOptions) ([]api.UpdateResult, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.UpdateResult, error) {
		return x.next.Write(ctx, collection, ops, o)
	}, &ops, &o)
}

func (x points) Retrieve(ctx context.Context, collection string, r api.RetrieveRequest) ([]api.Record, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.Record, error) {
		return x.next.Retrieve(ctx, collection, r)
	}, &r)
}

func (x points) Scroll(ctx context.Context, collection string, r api.ScrollRequest) (api.ScrollPage, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.ScrollPage, error) {
		return x.next.Scroll(ctx, collection, r)
	}, &r)
}

func (x points) Count(ctx context.Context, collection string, r api.CountRequest) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) { return x.next.Count(ctx, collection, r) }, &r)
}

func (x points) HasMatch(ctx context.Context, collection string, f *api.Filter) (bool, error) {
	return call(ctx, x.g, func(ctx context.Context) (bool, error) {
		return x.next.HasMatch(ctx, collection, f)
	}, &f)
}

func (x points) Search(ctx context.Context, collection string, q api.Query) ([]api.Hit, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.Hit, error) {
		return x.next.Search(ctx, collection, q)
	}, &q)
}

func (x points) SearchBatch(ctx context.Context, collection string, queries []api.Query) ([][]api.Hit, error) {
	return call(ctx, x.g, func(ctx context.Context) ([][]api.Hit, error) {
		return x.next.SearchBatch(ctx, collection, queries)
	}, &queries)
}

func (x points) SearchGroups(ctx context.Context, collection string, g api.Groups) ([]api.Group, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.Group, error) {
		return x.next.SearchGroups(ctx, collection, g)
	}, &g)
}

func (x points) Facet(ctx context.Context, collection string, f api.Facet) ([]api.FacetHit, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.FacetHit, error) {
		return x.next.Facet(ctx, collection, f)
	}, &f)
}

func (x points) Matrix(ctx context.Context, collection string, m api.Matrix) ([]api.MatrixRow, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.MatrixRow, error) {
		return x.next.Matrix(ctx, collection, m)
	}, &m)
}

func (x points) Map(ctx context.Context, collection string, m api.MapRequest) (api.PointMap, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.PointMap, error) {
		return x.next.Map(ctx, collection, m)
	}, &m)
}

// Memories returns a guarded api.Memories.
func (g *Guard) Memories(next api.Memories) api.Memories { return memories{g, next} }

type memories struct {
	g    *Guard
	next api.Memories
}

func (x memories) StoreMemories(ctx context.Context, collection string, memories []api.Memory, dedup *api.MemoryDedup,
	o api.WriteOptions) ([]api.MemoryResult, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.MemoryResult, error) {
		return x.next.StoreMemories(ctx, collection, memories, dedup, o)
	}, &memories, &dedup, &o)
}

func (x memories) SearchMemories(ctx context.Context, collection string, q api.MemoryQuery) ([]api.MemoryHit, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.MemoryHit, error) {
		return x.next.SearchMemories(ctx, collection, q)
	}, &q)
}

func (x memories) ListMemories(ctx context.Context, collection string, l api.MemoryList) (api.MemoryPage, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.MemoryPage, error) {
		return x.next.ListMemories(ctx, collection, l)
	}, &l)
}

func (x memories) MemoryHistory(ctx context.Context, collection string, id api.PointID) ([]api.Record, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.Record, error) {
		return x.next.MemoryHistory(ctx, collection, id)
	})
}

func (x memories) TouchMemories(ctx context.Context, collection string, ids []api.PointID) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) {
		return x.next.TouchMemories(ctx, collection, ids)
	}, &ids)
}

func (x memories) PinMemories(ctx context.Context, collection string, ids []api.PointID, pinned bool) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) {
		return x.next.PinMemories(ctx, collection, ids, pinned)
	}, &ids)
}

func (x memories) ForgetMemories(ctx context.Context, collection string, s api.MemorySelector) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) {
		return x.next.ForgetMemories(ctx, collection, s)
	}, &s)
}

// Snapshots returns a guarded api.Snapshots.
func (g *Guard) Snapshots(next api.Snapshots) api.Snapshots { return snapshots{g, next} }

type snapshots struct {
	g    *Guard
	next api.Snapshots
}

func (x snapshots) CreateSnapshot(ctx context.Context, collection string) (api.Snapshot, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Snapshot, error) {
		return x.next.CreateSnapshot(ctx, collection)
	})
}

func (x snapshots) Snapshots(collection string) ([]api.Snapshot, error) {
	return read(x.g, func() ([]api.Snapshot, error) { return x.next.Snapshots(collection) })
}

func (x snapshots) OpenSnapshot(collection, name string) (content io.ReadCloser, size int64, err error) {
	err = x.g.Do(context.Background(), func(context.Context) (err error) {
		content, size, err = x.next.OpenSnapshot(collection, name)
		return err
	})
	if err != nil && content != nil { // the database has failed meanwhile
		return nil, 0, errors.Join(err, content.Close())
	}
	return content, size, err
}

func (x snapshots) DeleteSnapshot(collection, name string) error {
	return x.g.Do(context.Background(), func(context.Context) error { return x.next.DeleteSnapshot(collection, name) })
}

func (x snapshots) RecoverSnapshot(ctx context.Context, collection string, source api.SnapshotSource) error {
	return x.g.Do(ctx, func(ctx context.Context) error {
		return x.next.RecoverSnapshot(ctx, collection, source)
	}, &source)
}

func (x snapshots) ReceiveSnapshot(ctx context.Context, collection string, content io.Reader,
	checksum string) (func(context.Context) error, error) {
	recoverIt, err := call(ctx, x.g, func(ctx context.Context) (func(context.Context) error, error) {
		return x.next.ReceiveSnapshot(ctx, collection, content, checksum)
	})
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error { return x.g.Do(ctx, recoverIt) }, nil
}
