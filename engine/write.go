package engine

import (
	"cmp"
	"context"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/schema"
)

// Write applies operations to a collection in order. It returns when all of them are durable and
// visible to every later read. An operation that fits in one command is atomic within a shard. If
// an operation is refused, the earlier ones stay applied and the later ones are not tried.
// Everything that can be checked without reading points is checked for all operations before
// anything changes. An operation for several shard keys is applied to one key after the other.
//
// An operation with a filter changes the points that match when it is accepted. If ctx ends after
// that, the error has CodeWritePending, and the operation continues (see pending.go).
func (co *Coordinator) Write(ctx context.Context, name string, ops []api.Operation,
	o api.WriteOptions) ([]api.UpdateResult, error) {
	began := time.Now()
	hash, err := fingerprint(ops, o)
	if err != nil {
		return nil, err
	}
	var texts []api.Operation // a copy for a second attempt, because a write replaces its texts
	if onlyTexts(ops) {
		texts = cloned(ops)
	}
	results, err := co.write(ctx, name, ops, o, hash)
	if texts != nil && api.CodeOf(err) == api.CodeModelChanged {
		results, err = co.write(ctx, name, texts, o, hash)
	}
	if err == nil {
		co.latencies.writes.Note(time.Since(began))
	}
	return results, err
}

// write is one attempt of Write.
func (co *Coordinator) write(ctx context.Context, name string, ops []api.Operation, o api.WriteOptions,
	hash uint64) ([]api.UpdateResult, error) {
	return retryOnReshard(ctx, co.fanout, func() ([]api.UpdateResult, error) {
		col, err := co.catalog.Resolve(name)
		if err != nil {
			return nil, err
		}
		if switchedSince(ctx, col) {
			return nil, errModelChanged
		}
		col, parts, err := byShardKey(ctx, col, ops)
		if err != nil {
			return nil, err
		}
		if err := checkOperations(co.db.models, col, ops); err != nil {
			return nil, err
		}
		if err := cmp.Or(co.db.version.requireSizes(ops...), checkFilterWork(ops...)); err != nil {
			return nil, err
		}
		if err := co.checkStrictWrite(ctx, col, forEachKey(ops, parts)); err != nil {
			return nil, err
		}
		if err := co.db.admitWrite(ctx, col, ops); err != nil {
			return nil, err
		}
		if col, err = co.recordModels(ctx, col, ops); err != nil {
			return nil, err
		}
		if col.Keyed() {
			return co.writeParts(ctx, col, parts, ops, o, hash)
		}
		return runWrite(ctx, co.fanout.writeTo(col, o.IdempotencyKey, hash), co.db.models, col, ops, o)
	})
}

// fingerprint returns the hash of a request with an idempotency key, and 0 for other requests. Call
// it before the texts are embedded, because a model may return slightly different vectors each
// time.
func fingerprint(ops []api.Operation, o api.WriteOptions) (uint64, error) {
	if o.IdempotencyKey == "" {
		return 0, nil
	}
	return commands.Fingerprint(ops)
}

// runWrite applies checked operations, and waits for pending writes unless o.NoWait is true.
func runWrite(ctx context.Context, w collectionWrite, models schema.Models, col *catalog.Collection,
	ops []api.Operation, o api.WriteOptions) ([]api.UpdateResult, error) {
	truncated := make([]int, len(ops)) // counted first, because Run replaces the texts by vectors
	for i := range ops {
		truncated[i] = models.Truncated(ops[i].Points, col.Spec)
	}
	results, err := w.Run(ctx, ops)
	for i := 0; i < len(results) && err == nil; i++ {
		r := &results[i]
		if r.Truncated = truncated[i]; r.Pending && !o.NoWait {
			r.Pending, err = false, w.Await(ctx, r.OperationID)
		}
	}
	return results, err
}

// prepareUpsert prepares an operation that adds points for a completed task or for a write of
// memories. It does the same checks as Write, and then turns texts into vectors.
func (co *Coordinator) prepareUpsert(ctx context.Context, col *catalog.Collection, ops []api.Operation) error {
	for _, step := range []func() error{
		func() error { return checkOperation(co.db.models, col, &ops[0]) },
		func() error { return co.db.version.requireSizes(ops...) },
		func() error { return withoutRateCode(co.checkStrictWrite(ctx, col, ops)) },
		co.db.budget.Admit,
		func() error { return waitForIndex(ctx, col, ops) },
		func() (err error) { col, err = co.recordModels(ctx, col, ops); return err },
		func() error { return embedPoints(ctx, co.db.models, col, ops) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	col.Prepare(ops)
	return nil
}

// collectionWrite is a running write to a collection. There are two implementations. A proposal
// writes to the log of one DB. A distributedWrite writes to the DBs of a distributed collection's
// shards.
type collectionWrite interface {
	// Run applies checked operations in order. Results may be pending.
	Run(ctx context.Context, ops []api.Operation) ([]api.UpdateResult, error)
	// Await waits until the pending write with this id has ended; 0: all that are pending now.
	Await(ctx context.Context, id uint64) error
	// AwaitField reports whether a new payload index is still being built. If wait is set, it first
	// waits until the index is ready or ctx ends.
	AwaitField(ctx context.Context, field string, schema api.FieldSchema, wait bool) (pending bool, err error)
	// Store writes memories and returns the outcome for each of them.
	Store(ctx context.Context, w *memories.Write) ([]api.MemoryResult, error)
	// Touch records one use of each memory and returns how many of them exist.
	Touch(ctx context.Context, ids []api.PointID) (int, error)
	// Pin pins memories, or unpins them, and returns how many of them exist.
	Pin(ctx context.Context, ids []api.PointID, pinned bool) (int, error)
	// Forget deletes the selected memories and returns how many there were. The filter f has the
	// same conditions as s, but without the ids.
	Forget(ctx context.Context, s api.MemorySelector, f *api.Filter) (int, error)
}
