package guard

import (
	"context"
	"io"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/arguments"
	"github.com/vectord/vectord/internal/backend"
)

// Collections returns the api.Collections of a DB.
func (g *Guard) Collections(next backend.Collections) api.Collections { return collections{g, next} }

type collections struct {
	g    *Guard
	next backend.Collections
}

func (x collections) Create(ctx context.Context, name string, config api.CollectionConfig) error {
	return x.g.Do(ctx, func(ctx context.Context) error {
		return x.next.CreateCollection(ctx, name, config)
	}, &config)
}

func (x collections) Update(ctx context.Context, name string, u api.CollectionUpdate) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.UpdateCollection(ctx, name, u) }, &u)
}

func (x collections) Delete(ctx context.Context, name string) (bool, error) {
	return call(ctx, x.g, func(ctx context.Context) (bool, error) { return x.next.DeleteCollection(ctx, name) })
}

func (x collections) List(ctx context.Context) ([]string, error) {
	return peek(ctx, x.g, x.next.Collections)
}

func (x collections) Info(ctx context.Context, name string) (api.CollectionInfo, error) {
	return read(ctx, x.g, func() (api.CollectionInfo, error) { return x.next.CollectionInfo(name) })
}

func (x collections) Exists(ctx context.Context, name string) (bool, error) {
	return peek(ctx, x.g, func() bool { return x.next.CollectionExists(name) })
}

func (x collections) TextModels(ctx context.Context) ([]api.TextModel, error) {
	return peek(ctx, x.g, x.next.TextModels)
}

func (x collections) UpdateAliases(ctx context.Context, actions []api.AliasAction) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.UpdateAliases(ctx, actions) }, &actions)
}

func (x collections) Aliases(ctx context.Context) ([]api.Alias, error) {
	return peek(ctx, x.g, x.next.Aliases)
}

func (x collections) CreateFieldIndex(ctx context.Context, collection, field string, schema api.FieldSchema,
	wait bool) (api.UpdateResult, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.UpdateResult, error) {
		result, err := x.next.CreateFieldIndex(ctx, collection, field, schema, wait)
		if err == nil && wait && result.Pending {
			err = ctx.Err()
		}
		return result, err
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

func (x collections) ShardKeys(ctx context.Context, collection string) ([]api.ShardKey, error) {
	return read(ctx, x.g, func() ([]api.ShardKey, error) { return x.next.ShardKeys(collection) })
}

func (x collections) CreateShardKey(ctx context.Context, collection string, k api.NewShardKey) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.CreateShardKey(ctx, collection, k) }, &k)
}

func (x collections) DeleteShardKey(ctx context.Context, collection string, key api.ShardKey) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.DeleteShardKey(ctx, collection, key) }, &key)
}

func (x collections) ChangeModel(ctx context.Context, collection string, c api.ModelChange) error {
	return x.g.Do(ctx, func(ctx context.Context) error { return x.next.ChangeModel(ctx, collection, c) }, &c)
}

func (x collections) CancelModelChange(ctx context.Context, collection string) (bool, error) {
	return call(ctx, x.g, func(ctx context.Context) (bool, error) { return x.next.CancelModelChange(ctx, collection) })
}

// Points returns the api.Points of a DB.
func (g *Guard) Points(next backend.Points) api.Points { return points{g, next} }

type points struct {
	g    *Guard
	next backend.Points
}

func (x points) Write(ctx context.Context, collection string, ops []api.Operation,
	o api.WriteOptions) ([]api.UpdateResult, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.UpdateResult, error) {
		return x.next.Write(ctx, collection, ops, o)
	}, &ops, &o)
}

func (x points) Retrieve(ctx context.Context, collection string, r api.RetrieveRequest) ([]api.Record, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.Record, error) {
		r.IDs = api.UniqueIDs(r.IDs)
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

// Memories returns the api.Memories of a DB.
func (g *Guard) Memories(next backend.Conversations) api.Memories { return memories{g, next} }

type memories struct {
	g    *Guard
	next backend.Conversations
}

func (x memories) Remember(ctx context.Context, collection string, c api.Conversation) (api.Remembered, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Remembered, error) { return x.next.Remember(ctx, collection, c) }, &c)
}

func (x memories) Recall(ctx context.Context, collection string, q api.RecallQuery) (api.Recalled, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Recalled, error) { return x.next.Recall(ctx, collection, q) }, &q)
}

func (x memories) Store(ctx context.Context, collection string, memories []api.Memory, dedup *api.MemoryDedup,
	o api.WriteOptions) ([]api.MemoryResult, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.MemoryResult, error) {
		return x.next.StoreMemories(ctx, collection, memories, dedup, o)
	}, &memories, &dedup, &o)
}

func (x memories) Search(ctx context.Context, collection string, q api.MemoryQuery) ([]api.MemoryHit, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.MemoryHit, error) {
		hits, err := x.next.SearchMemories(ctx, collection, q)
		return backend.DecodeHits(hits, q.Using), err
	}, &q)
}

func (x memories) List(ctx context.Context, collection string, l api.MemoryList) (api.MemoryPage, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.MemoryPage, error) {
		page, err := x.next.ListMemories(ctx, collection, l)
		return api.MemoryPage{Memories: backend.DecodeMemories(page.Memories), Next: page.Next}, err
	}, &l)
}

func (x memories) History(ctx context.Context, collection string, id api.PointID) ([]api.Memory, error) {
	return call(ctx, x.g, func(ctx context.Context) ([]api.Memory, error) {
		records, err := x.next.MemoryHistory(ctx, collection, id)
		return backend.DecodeMemories(records), err
	})
}

func (x memories) Touch(ctx context.Context, collection string, ids []api.PointID) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) {
		return x.next.TouchMemories(ctx, collection, ids)
	}, &ids)
}

func (x memories) Pin(ctx context.Context, collection string, ids []api.PointID, pinned bool) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) {
		return x.next.PinMemories(ctx, collection, ids, pinned)
	}, &ids)
}

func (x memories) Forget(ctx context.Context, collection string, s api.MemorySelector) (int, error) {
	return x.forget(ctx, collection, s, false)
}

func (x memories) ForgetAll(ctx context.Context, collection string, s api.MemorySelector) (int, error) {
	return x.forget(ctx, collection, s, true)
}

func (x memories) forget(ctx context.Context, collection string, s api.MemorySelector, all bool) (int, error) {
	return call(ctx, x.g, func(ctx context.Context) (int, error) {
		if err := arguments.Forget(&s, all); err != nil {
			return 0, err
		}
		return x.next.ForgetMemories(ctx, collection, s)
	}, &s)
}

// Snapshots returns the api.Snapshots of a DB.
func (g *Guard) Snapshots(next backend.Snapshots) api.Snapshots { return snapshots{g, next} }

type snapshots struct {
	g    *Guard
	next backend.Snapshots
}

func (x snapshots) Create(ctx context.Context, collection string) (api.Snapshot, error) {
	return call(ctx, x.g, func(ctx context.Context) (api.Snapshot, error) {
		return x.next.CreateSnapshot(ctx, collection)
	})
}

func (x snapshots) List(ctx context.Context, collection string) ([]api.Snapshot, error) {
	return read(ctx, x.g, func() ([]api.Snapshot, error) { return x.next.Snapshots(collection) })
}

func (x snapshots) Download(ctx context.Context, collection, name string, w io.Writer) error {
	return x.g.Copy(ctx, w, func(context.Context) (io.ReadCloser, error) {
		file, _, err := x.next.OpenSnapshot(collection, name)
		return file, err
	})
}

func (x snapshots) Delete(ctx context.Context, collection, name string) error {
	return x.g.Do(ctx, func(context.Context) error { return x.next.DeleteSnapshot(collection, name) })
}

func (x snapshots) Recover(ctx context.Context, collection string, source api.SnapshotSource) error {
	return x.g.Do(ctx, func(ctx context.Context) error {
		return x.next.RecoverSnapshot(ctx, collection, source)
	}, &source)
}

func (x snapshots) Upload(ctx context.Context, collection string, file io.Reader, o api.RecoverOptions) error {
	return x.g.Do(ctx, func(ctx context.Context) error {
		recoverIt, err := x.next.ReceiveSnapshot(ctx, collection, file, o)
		if err != nil {
			return err
		}
		return recoverIt(ctx)
	})
}
