package engine

import (
	"context"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/reqctx"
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
	texts := onlyTexts(ops)
	results, err := attemptWrite(ctx, co, name, func(ctx context.Context, col *catalog.Collection) ([]api.UpdateResult, error) {
		if switchedSince(ctx, col) {
			return nil, errModelChanged
		}
		if !texts {
			return co.write(ctx, col, ops, o, hash)
		}
		results, err := co.write(ctx, col, cloned(ops), o, hash) // it replaces the texts by vectors
		return results, withNewModel(err)
	})
	co.wrote(began, err)
	return results, err
}

// write is one attempt of Write.
func (co *Coordinator) write(ctx context.Context, col *catalog.Collection, ops []api.Operation, o api.WriteOptions,
	hash uint64) ([]api.UpdateResult, error) {
	if co.readsPoints(ctx, col, ops) {
		if err := reqctx.CatchUp(ctx); err != nil {
			return nil, err
		}
	}

	col, parts, err := byShardKey(col, ops)
	if err != nil {
		return nil, err
	}
	r := writeRequest{key: o.IdempotencyKey, fingerprint: hash}

	checked, refusal := co.checkWrite(ctx, col, ops, parts)
	if refusal != nil && r.key != "" { // an earlier attempt may have succeeded, see acceptWrite
		if err := reqctx.CatchUp(ctx); err != nil {
			return nil, err
		}
		if isLimit(refusal) && co.hasBegun(ctx, col, ops, parts, r) {
			checked, refusal = co.checkWrite(admitted(ctx), col, ops, parts)
		}
	}
	if refusal == nil {
		col = checked
	}

	if col.Keyed() {
		return co.writeParts(ctx, col, parts, ops, o, hash, refusal)
	}
	return runWrite(ctx, co.fanout.writeTo(col, r), co.reader.Models, col, ops, o, refusal)
}

// isLimit reports whether an error may say that a collection or a tenant has too much data.
func isLimit(err error) bool {
	return api.KindOf(err) == api.KindLimited || api.CodeOf(err) == api.CodeQuotaExceeded
}

// hasBegun reports whether an earlier attempt of a write is known to have applied some of it.
func (co *Coordinator) hasBegun(ctx context.Context, col *catalog.Collection, ops []api.Operation, parts []keyedPart,
	r writeRequest) bool {
	if len(parts) > 0 {
		col, ops = col.View(col.KeyIndex(parts[0].key)), ops[:parts[0].end]
	}

	ctx, effects := effect.Track(ctx)
	_, _, _ = co.fanout.writeTo(col, r).Recorded(ctx, ops) // it notes the effects that it finds
	return effects.Happened()
}

type admittedKey struct{}

// admitted returns the context for the checks of a write that has begun. The limits of sizes have
// admitted all of it then. If they judged it again, its first half would keep out the second.
func admitted(ctx context.Context) context.Context {
	return context.WithValue(ctx, admittedKey{}, true)
}

func isAdmitted(ctx context.Context) bool { return ctx.Value(admittedKey{}) != nil }

// readsPoints reports whether the checks of a write may depend on stored points. A filter does not
// count, because its resolution begins with a barrier.
func (co *Coordinator) readsPoints(ctx context.Context, col *catalog.Collection, ops []api.Operation) bool {
	limited := co.hasQuota(ctx, col) || col.Strict().Mode() != nil
	checksExistence := col.Keyed() && slices.ContainsFunc(ops, needsPoints)
	return limited || checksExistence || col.Shared()
}

// checkWrite has all checks of a client's write that Apply does not make. Their order matters,
// because the client gets the first error. It returns the collection as recordModels leaves it.
func (co *Coordinator) checkWrite(ctx context.Context, col *catalog.Collection, ops []api.Operation,
	parts []keyedPart) (*catalog.Collection, error) {
	if err := checkOperations(co.reader.Models, col, ops); err != nil {
		return nil, err
	}
	if err := checkTextsForNextModel(ctx, col, ops); err != nil {
		return nil, err
	}
	if err := co.checkStrictWrite(ctx, col, forEachKey(ops, parts)); err != nil {
		return nil, err
	}
	if err := co.db.admitWrite(ctx, col, ops); err != nil {
		return nil, err
	}
	if err := co.fanout.checkIDs(ctx, col, ops); err != nil {
		return nil, err
	}
	if err := co.checkQuota(ctx, col, ops); err != nil {
		return nil, err
	}
	return co.recordModels(ctx, col, ops)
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
// refusal is as for acceptWrite.
func runWrite(ctx context.Context, w collectionWrite, models schema.Models, col *catalog.Collection, ops []api.Operation,
	o api.WriteOptions, refusal error) ([]api.UpdateResult, error) {
	results, err := acceptWrite(ctx, w, models, col, ops, o, refusal)
	if err != nil {
		return nil, err
	}
	return results, w.Finish(ctx, results, !o.NoWait)
}

// acceptWrite applies checked operations. Writes by filter may still be pending afterwards.
//
// refusal is the result of the checks. They see the present state, and an earlier attempt of the
// request may have filled the collection, or deleted the points. So a refusal holds only if the
// request has no idempotency record.
func acceptWrite(ctx context.Context, w collectionWrite, models schema.Models, col *catalog.Collection, ops []api.Operation,
	o api.WriteOptions, refusal error) (results []api.UpdateResult, err error) {
	truncated := make([]int, len(ops)) // counted first, because Run replaces the texts by vectors
	for i := 0; i < len(ops) && (refusal == nil || o.IdempotencyKey != ""); i++ {
		truncated[i] = models.Truncated(ops[i].Points, col.Spec)
	}
	if refusal == nil {
		results, err = w.Run(ctx, ops)
	} else {
		var done bool
		results, done, err = w.Recorded(ctx, ops)
		err = firstOutcome(refusal, done, err)
	}
	for i := range results {
		results[i].Truncated = truncated[i]
	}
	return results, err
}

// firstOutcome returns the error for a request that the checks have refused, which is nil if an
// earlier attempt has succeeded. done and recorded come from the look-up of its idempotency key.
func firstOutcome(refusal error, done bool, recorded error) error {
	if !done || api.KindOf(recorded) == api.KindUnprocessable { // the key belongs to another request
		return refusal
	}
	return recorded
}

// prepareUpsert checks an operation that adds points for a completed task or for a write of
// memories, and gives its vectors the form that the collection stores.
func (co *Coordinator) prepareUpsert(ctx context.Context, col *catalog.Collection, ops []api.Operation) error {
	col, err := co.checkWrite(ctx, col, ops, nil)
	if err != nil {
		return withoutRateCode(err)
	}
	return prepareVectors(ctx, co.reader, col, ops)
}

// writeRequest has what all commands of a write need to know about their request.
type writeRequest struct {
	key         string // idempotency key; may be empty
	fingerprint uint64 // hash of the request, if it has a key
	switches    int    // see commands.Write
}

// collectionWrite is a runningWrite, or the tenantWrite that wraps it.
type collectionWrite interface {
	// Run applies checked operations in order. Results may be pending.
	Run(ctx context.Context, ops []api.Operation) ([]api.UpdateResult, error)
	// Recorded reports whether the request was completed before under its idempotency key, and
	// returns what Run returns then. It changes nothing, and the operations need not be checked.
	Recorded(ctx context.Context, ops []api.Operation) (results []api.UpdateResult, done bool, err error)
	// Finish waits for the pending writes of Run, and clears their mark in its results. Without
	// wait, it skips the writes that the client can await by their OperationID.
	Finish(ctx context.Context, results []api.UpdateResult, wait bool) error
	// Await waits until the pending write with this id has ended; 0: all that are pending now.
	Await(ctx context.Context, id uint64) error
	// AwaitField reports whether a new payload index is still being built. If wait is set, it first
	// waits until the index is ready or ctx ends.
	AwaitField(ctx context.Context, field string, wait bool) (pending bool, err error)
	memories.Writer
}
