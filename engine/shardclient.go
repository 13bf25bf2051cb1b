package engine

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/relevance"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/reqctx"
)

// ShardClient calls the DB of a shard, on this node or another one.
type ShardClient = query.ShardClient

// A DB implements ShardClient with the methods in this file, and with Follow, Receive, Take,
// IdempotencyRecords and Archive. They concern only local shards. The calling Coordinator has
// enforced strict mode, and tries again if they return ErrShardReplaced.
var _ ShardClient = (*DB)(nil)

// Write applies a part of a write to the only shard of a collection.
func (db *DB) Write(ctx context.Context, name string, part Part) (Written, error) {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return Written{}, err
	}
	if col.Sealed() { // before any text is embedded
		return Written{}, catalog.ErrStale()
	}
	if err := col.Undivided("write"); err != nil {
		return Written{}, err
	}
	if err := db.preparePart(ctx, col, &part); err != nil {
		return Written{}, err
	}

	return effect.Whole(ctx, func(ctx context.Context) (Written, error) {
		sending := ctx
		if part.ByFilter { // the other shards get the same write
			var cancel context.CancelFunc
			sending, cancel = reqctx.Linger(ctx)
			defer cancel()
		}
		return db.writePart(sending, ctx, col, 0, part)
	})
}

// preparePart checks that the shard can take a part, and embeds its texts.
func (db *DB) preparePart(ctx context.Context, col *catalog.Collection, part *Part) error {
	// Prepared operations need room only for new points. The others finish a write that was admitted,
	// or count the uses of memories, which reads do.
	if part.Prepared || part.Counted {
		return db.admitWrite(ctx, col, commands.UpsertsFirst(part.Operations)[0])
	}

	if err := checkOperations(db.models, col, part.Operations); err != nil {
		return err
	}
	if err := db.admitWrite(ctx, col, part.Operations); err != nil {
		return err
	}
	part.Switches = len(col.Switches.Names)
	return prepareVectors(ctx, db.reader, col, part.Operations)
}

// AwaitWrites is like Coordinator.AwaitWrites.
func (db *DB) AwaitWrites(ctx context.Context, name string, id uint64) error {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return err
	}
	return db.awaitAccepted(ctx, col.ID, id)
}

// AwaitField reports whether a payload index is still being built. If wait is set, it first waits
// until the index is ready or ctx ends.
func (db *DB) AwaitField(ctx context.Context, name, field string, wait bool) (pending bool, err error) {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return false, err
	}
	return db.awaitField(ctx, col.ID, field, wait)
}

// awaitField implements mainDB.
func (db *DB) awaitField(ctx context.Context, collection uint32, field string, wait bool) (pending bool, err error) {
	return db.fields.await(ctx, collection, field, wait)
}

// CollectionInfo is like Coordinator.CollectionInfo.
func (db *DB) CollectionInfo(name string) (api.CollectionInfo, error) {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return api.CollectionInfo{}, err
	}
	info := api.CollectionInfo{Status: api.StatusGreen}
	db.describeCollection(col, &info)
	err = db.reader.Of(col).AddInfo(context.Background(), &info)
	return info, err
}

// ModelSwitches is the result of the method ModelSwitches.
type ModelSwitches = catalog.ModelSwitches

// ModelSwitches returns how far the collection is in a change of the model.
func (db *DB) ModelSwitches(_ context.Context, name string) (ModelSwitches, error) {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return ModelSwitches{}, err
	}
	return col.Switches, nil
}

// Retrieve is like Coordinator.Retrieve.
func (db *DB) Retrieve(ctx context.Context, name string, ids []api.PointID, s api.Selection) ([]api.Record, error) {
	return db.reader.Retrieve(ctx, name, api.RetrieveRequest{IDs: ids, Select: s})
}

// Scroll is like Coordinator.Scroll.
func (db *DB) Scroll(ctx context.Context, name string, r api.ScrollRequest) (api.ScrollPage, error) {
	return db.reader.Scroll(ctx, name, r)
}

// Count is like Coordinator.Count.
func (db *DB) Count(ctx context.Context, name string, f *api.Filter) (int, error) {
	return db.reader.Count(ctx, name, api.CountRequest{Filter: f})
}

// Usage returns the number of the matching points, and their bytes.
func (db *DB) Usage(ctx context.Context, name string, f *api.Filter) (api.TenantUsage, error) {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return api.TenantUsage{}, err
	}
	return db.reader.UsageIn(ctx, col, f)
}

// Search is like Coordinator.Search.
func (db *DB) Search(ctx context.Context, name string, q api.Query) ([]api.Hit, error) {
	return db.reader.Search(ctx, name, q)
}

// SearchBatch is like Coordinator.SearchBatch.
func (db *DB) SearchBatch(ctx context.Context, name string, queries []api.Query) ([][]api.Hit, error) {
	return db.reader.SearchBatch(ctx, name, queries)
}

// Facet is like Coordinator.Facet.
func (db *DB) Facet(ctx context.Context, name string, f api.Facet) ([]api.FacetHit, error) {
	return db.reader.Facet(ctx, name, f)
}

// SearchMemories is like Coordinator.SearchMemories, but ignores q.Touch.
func (db *DB) SearchMemories(ctx context.Context, name string, q api.MemoryQuery) ([]backend.MemoryHit, error) {
	return db.memories.Search(ctx, name, q)
}

// FrequenciesRequest is the argument of the method Frequencies.
type FrequenciesRequest = query.FrequenciesRequest

// Frequencies are the result of the method Frequencies.
type Frequencies = shard.Frequencies

// Frequencies counts sparse vectors or texts, and how many of them have each term.
func (db *DB) Frequencies(ctx context.Context, name string, r FrequenciesRequest) (Frequencies, error) {
	return db.reader.Frequencies(ctx, name, r)
}

// EvidenceRequest is the argument of Evidence.
type EvidenceRequest = query.EvidenceRequest

// Findings are the result of Evidence.
type Findings = relevance.Findings

// Evidence answers one round of a search of memories by text, in the DB of a distributed shard.
func (db *DB) Evidence(ctx context.Context, name string, r EvidenceRequest) (Findings, error) {
	return db.reader.Evidence(ctx, name, r)
}

// DuplicatesRequest is the argument of Duplicates.
type DuplicatesRequest = query.DuplicatesRequest

// Duplicate is a part of the result of Duplicates.
type Duplicate = query.Duplicate

// Duplicates returns the stored duplicates of each of some new memories.
func (db *DB) Duplicates(ctx context.Context, name string, r DuplicatesRequest) ([][]Duplicate, error) {
	return db.memories.Duplicates(ctx, name, r)
}
