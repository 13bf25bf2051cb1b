package engine

import (
	"context"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/relevance"
	"github.com/vectord/vectord/engine/internal/shard"
	"github.com/vectord/vectord/internal/backend"
	"github.com/vectord/vectord/internal/effect"
)

// ShardClient calls the DB of a shard, on this node or another one.
type ShardClient = query.ShardClient

// A DB implements ShardClient with the methods in this file, and with Follow, Receive, Take,
// IdempotencyRecords and Archive. They concern only local shards. The calling Coordinator has
// enforced strict mode, and tries again if they return ErrShardReplaced.
var _ ShardClient = (*DB)(nil)

// proposalTo begins a write to a collection whose shards are in this DB.
func (db *DB) proposalTo(name string) (*proposal, error) {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return nil, err
	}
	if col.Sealed() { // before any text is embedded
		return nil, catalog.ErrStale()
	}
	return &proposal{db: db, collection: col, writeRequest: writeRequest{switches: len(col.Switches.Names)}}, col.Undivided("write")
}

// Write is like Coordinator.Write.
func (db *DB) Write(ctx context.Context, name string, ops []api.Operation,
	o api.WriteOptions) ([]api.UpdateResult, error) {
	p, err := db.proposalTo(name)
	if err != nil {
		return nil, err
	}
	p.key = o.IdempotencyKey
	if p.fingerprint, err = fingerprint(ops, o); err != nil {
		return nil, err
	}
	refusal := checkOperations(db.models, p.collection, ops)
	if refusal == nil {
		refusal = db.admitWrite(ctx, p.collection, ops)
	}
	return effect.Whole(ctx, func(ctx context.Context) ([]api.UpdateResult, error) {
		return runWrite(ctx, p, db.models, p.collection, ops, o, refusal)
	})
}

// PreparedWrite is the argument of WritePrepared.
type PreparedWrite = query.PreparedWrite

// WritePrepared applies operations that a Coordinator has checked and prepared. It returns how many
// points they have deleted. Only new points need room: the other operations finish a write that was
// admitted, or count the uses of memories, which reads do.
func (db *DB) WritePrepared(ctx context.Context, name string, w PreparedWrite) (deleted int, err error) {
	p, err := db.proposalTo(name)
	if err != nil {
		return 0, err
	}
	p.writeRequest = writeRequest{key: w.Key, fingerprint: w.Fingerprint, switches: w.Switches}
	if _, done, err := p.RecordedResult(ctx); done || err != nil {
		return 0, err
	}
	if err := db.admitWrite(ctx, p.collection, commands.UpsertsFirst(w.Operations)[0]); err != nil {
		return 0, err
	}
	return effect.Whole(ctx, func(ctx context.Context) (int, error) {
		return p.Commit(ctx, memories.Changes{Steps: [][]api.Operation{w.Operations}, Result: w.Result})
	})
}

// DeleteMatching deletes the points that match a filter, and returns their number.
func (db *DB) DeleteMatching(ctx context.Context, name string, f *api.Filter) (deleted int, err error) {
	p, err := db.proposalTo(name)
	if err != nil {
		return 0, err
	}
	return p.DeleteMatching(ctx, f)
}

// AwaitWrites is like Coordinator.AwaitWrites.
func (db *DB) AwaitWrites(ctx context.Context, name string, id uint64) error {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return err
	}
	return (&proposal{db: db, collection: col}).Await(ctx, id)
}

// AwaitField reports whether a payload index is still being built. If wait is set, it first waits
// until the index is ready or ctx ends.
func (db *DB) AwaitField(ctx context.Context, name, field string, wait bool) (pending bool, err error) {
	col, err := db.catalog.Resolve(name)
	if err != nil {
		return false, err
	}
	return db.fields.await(ctx, col.ID, field, wait)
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
