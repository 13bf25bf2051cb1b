package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/memories"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/reshard"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/reqctx"
)

// distributedWrite is a running write to a collection whose shards have DBs of their own.
//
// It splits each operation by shard and sends the parts to all shards concurrently. The next
// operation follows when all shards have answered. The DBs of the shards embed the texts of points.
// The texts of memories are already embedded.
//
// If the request has an idempotency key, each shard records every part that it has applied. So a
// repeated request only applies the missing parts. When all parts are applied, the whole request is
// recorded in the shard that the hash of the key selects. After that, a repeated request is
// answered without reading the points, which may have changed. A different request with the same
// key is refused.
//
// A shard answers a write by filter as soon as it has accepted it. The request waits for the end of
// such writes only after all shards have all its operations.
//
// The shards may be replaced meanwhile. Each of them then either applies its part or refuses it.
// The refused parts go to the new shards, which divide the points differently. So a reshard.Portion
// says which points are left. A request with an idempotency key gets its portions from the records
// of the replaced shards instead (see distributed_retry.go), because another attempt may have come
// further.
type distributedWrite struct {
	fanout     *fanout
	collection *catalog.Collection
	writeRequest
	// result, if not nil, is recorded with the key. For a repeated request, it is the result that
	// the first attempt has recorded.
	result []byte
	// operationID is the id that the first attempt has returned for the last operation; 0: unknown.
	operationID uint64
	// layout, if not nil, has the ids of the only shards for which the present portions hold.
	layout []uint32

	mu      sync.Mutex // guards pending
	pending []pendingPart
}

// Run applies checked operations in order.
func (w *distributedWrite) Run(ctx context.Context, ops []api.Operation) ([]api.UpdateResult, error) {
	sending := ctx
	if commands.Filtered(ops) { // all shards must accept such a write, or it would never finish
		var cancel context.CancelFunc
		sending, cancel = reqctx.Linger(ctx)
		defer cancel()
	}
	return w.run(sending, ctx, ops)
}

// Finish implements collectionWrite. It always waits, because only shards have ids for writes.
func (w *distributedWrite) Finish(ctx context.Context, results []api.UpdateResult, wait bool) error {
	if err := w.await(ctx); err != nil {
		return err
	}
	if wait {
		w.shareLastID(results)
	}
	return nil
}

// run sends the operations to the shards. It waits for pending writes only until waitCtx ends.
func (w *distributedWrite) run(ctx, waitCtx context.Context, ops []api.Operation) (results []api.UpdateResult, err error) {
	// A shard that was always the only one gets all operations at once if they are in one command.
	// With several commands, the shard could be sealed in between. All operations would then be
	// sent again, and the first ones would undo what later ones have done.
	together := len(ops) == 1 || !slices.ContainsFunc(ops, commands.Separate)
	whole := false
	err = w.retry(ctx, func() (err error) {
		if whole = together && w.sole(); whole {
			results, err = w.send(ctx, 0, ops, w.key)
		}
		return err
	})
	if whole || err != nil {
		return results, err
	}

	for {
		results, err = w.runInLayout(ctx, waitCtx, slices.Clone(ops))
		if !errors.Is(err, errOtherLayout) {
			return results, err
		}
	}
}

// errOtherLayout says that the shards in distributedWrite.layout were replaced.
var errOtherLayout = errors.New("other shards have taken over")

// runInLayout sends the shards their parts of one operation after the other, and may replace the
// elements of ops. With an idempotency key, it returns errOtherLayout if the shards are replaced.
func (w *distributedWrite) runInLayout(ctx, waitCtx context.Context, ops []api.Operation) (results []api.UpdateResult, err error) {
	left, done, err := w.progress(ctx, ops)
	if done || err != nil {
		return firstResults(ops, w.operationID), err
	}

	if w.key != "" {
		w.layout = w.collection.IDs()
		defer func() { w.layout = nil }()
	}

	results = make([]api.UpdateResult, len(ops))
	for i := range ops {
		if left[i].None() {
			continue
		}
		key := ""
		if w.key != "" {
			key = partKey(i, w.key)
		}
		if needsPoints(ops[i]) { // an earlier operation may be deleting these points
			if err := w.await(waitCtx); err != nil && api.CodeOf(err) != api.CodeWritePending {
				return nil, err
			}
		}
		err := w.retry(ctx, func() error { return w.checkExistence(ctx, ops[i], key, left[i]) })
		if err == nil {
			results[i], err = w.apply(ctx, &ops[i], key, left[i])
		}
		if err != nil {
			return nil, err
		}
	}
	if w.key == "" {
		return results, nil
	}

	w.layout = nil
	if len(ops) > 0 {
		w.operationID = results[len(ops)-1].OperationID
		w.result = encodeOperationID(w.operationID)
	}
	return firstResults(ops, w.operationID), w.note(ctx)
}

// sole reports whether the collection has always had a single shard.
func (w *distributedWrite) sole() bool {
	return w.collection.Width() == 1 && w.collection.EarlierLayouts() == nil
}

// partKey returns the key under which shards record their parts of the operation i of a request.
func partKey(i int, key string) string { return fmt.Sprintf("%d %s", i, key) }

// retry is fanout.retry for one step of the write. Before each call of fn, it updates w.collection.
func (w *distributedWrite) retry(ctx context.Context, fn func() error) error {
	return w.fanout.retry(ctx, func() error {
		now := w.fanout.reader.Catalog.Current(w.collection)
		if now == nil {
			return api.Errorf(api.KindNotFound, "the collection or its shard key was deleted while the write waited")
		}
		w.collection = now

		if w.layout != nil && !slices.Equal(w.layout, now.IDs()) {
			return errOtherLayout
		}
		return fn()
	})
}

// homeShard returns the index of the shard that records the idempotency key of a whole request.
func homeShard(key string, shards int) int { return int(xxh3.HashString(key) % uint64(shards)) }

// note records the request in the key's home shard. It returns an error if another request is
// recorded there with this key.
func (w *distributedWrite) note(ctx context.Context) error {
	if w.key == "" {
		return nil
	}
	return w.retry(ctx, func() error {
		home := homeShard(w.key, w.collection.Width())
		if w.result == nil {
			_, err := w.send(ctx, home, w.noted(), w.key)
			return err
		}
		hash, err := commands.Fingerprint(w.noted())
		if err == nil {
			_, err = w.sendPrepared(ctx, home, PreparedWrite{Key: w.key, Fingerprint: hash, Result: w.result})
		}
		return err
	})
}

// noted returns the operation that the home shard records. It changes no points, and contains the
// hash of the request.
func (w *distributedWrite) noted() []api.Operation {
	return []api.Operation{{Kind: api.OpDeletePayload, Keys: []string{fmt.Sprintf("%016x", w.fingerprint)}}}
}

// send sends operations to the shard at the given position in the collection. The shard applies
// them.
func (w *distributedWrite) send(ctx context.Context, shardIndex int, ops []api.Operation,
	key string) (results []api.UpdateResult, err error) {
	if hasDense(ops, w.collection.Switches.Names[w.switches:]) {
		return nil, errModelChanged
	}
	shard, err := w.fanout.reader.ShardClient(w.collection.Placement[shardIndex])
	if err != nil {
		return nil, err
	}
	results, err = shard.Write(ctx, w.collection.NameForShards(), cloned(ops), api.WriteOptions{IdempotencyKey: key, NoWait: true})
	effect.Note(ctx, err)
	w.expect(shardIndex, results)
	return results, w.named(shardIndex, err)
}

// sendPrepared is like send for prepared operations. It returns how many points they have deleted.
func (w *distributedWrite) sendPrepared(ctx context.Context, shardIndex int, p PreparedWrite) (deleted int, err error) {
	shard, err := w.fanout.reader.ShardClient(w.collection.Placement[shardIndex])
	if err != nil {
		return 0, err
	}
	p.Switches = w.switches
	deleted, err = shard.WritePrepared(ctx, w.collection.NameForShards(), p)
	effect.Note(ctx, err)
	return deleted, w.named(shardIndex, err)
}

// named adds the name of a shard to an error which says that it does not answer.
func (w *distributedWrite) named(shardIndex int, err error) error {
	err = w.fanout.reader.Catalog.Explain(w.collection, shardIndex, err)
	if kind := api.KindOf(err); kind == api.KindClosed || kind == api.KindTimeout {
		return fmt.Errorf("shard %d of collection `%s`: %w", w.collection.IndexInWhole(shardIndex), w.collection.Name, err)
	}
	return err
}

// cloned copies operations with their vectors. A shard on this node turns texts into vectors and
// normalizes these in place. If it then refuses the operations, another shard needs the originals.
func cloned(ops []api.Operation) []api.Operation {
	ops = slices.Clone(ops)
	for i := range ops {
		ops[i].Points = slices.Clone(ops[i].Points)
		for j := range ops[i].Points {
			p := &ops[i].Points[j]
			p.Vectors = slices.Clone(p.Vectors)
			for k := range p.Vectors {
				p.Vectors[k].Vector = p.Vectors[k].Vector.Clone()
			}
		}
	}
	return ops
}

// each calls a function for every shard, all at the same time. Shards that are being replaced
// refuse the call. For these, each waits until there are new shards, and makes calls for the points
// that are left. Before the first call, and again for new shards, the function prepare gets the
// portion of the points and returns the function to call.
func (w *distributedWrite) each(ctx context.Context, of reshard.Portion,
	prepare func(of reshard.Portion) (call func(shardIndex int) error, err error)) error {
	var layout []uint32 // the ids of the shards when prepare was called last
	var call func(shardIndex int) error
	var waiting []int // indexes of the shards that have not accepted their call yet
	return w.retry(ctx, func() error {
		if w.collection.Width() == 0 { // it has no shard key
			return nil
		}
		if shards := w.collection.IDs(); !slices.Equal(shards, layout) {
			// If all shards have refused their calls, all points are left, and need no filter.
			left := of
			if len(waiting) < len(layout) {
				left = of.And(len(layout), waiting)
			}
			next, err := prepare(left)
			if err != nil {
				return err
			}
			of, call, layout, waiting = left, next, shards, nil
			for shardIndex := range shards {
				waiting = append(waiting, shardIndex)
			}
		}
		refused := make([]bool, len(layout))
		_, err := query.Ask(w.fanout.reader.Of(w.collection), func(shardIndex int, _ query.Shard) (struct{}, error) {
			if !slices.Contains(waiting, shardIndex) {
				return struct{}{}, nil
			}
			err := call(shardIndex)
			if refused[shardIndex] = catalog.IsStale(err); refused[shardIndex] {
				err = nil
			}
			return struct{}{}, err
		})
		waiting = slices.DeleteFunc(waiting, func(shardIndex int) bool { return !refused[shardIndex] })
		if err == nil && len(waiting) > 0 {
			err = catalog.ErrStale()
		}
		return err
	})
}

// apply sends each shard its part of an operation, as far as it concerns the given points. An
// operation with a filter goes to all shards. The OperationID of the result is the highest log
// index that a shard returned.
func (w *distributedWrite) apply(ctx context.Context, op *api.Operation, key string,
	of reshard.Portion) (result api.UpdateResult, err error) {
	var mu sync.Mutex // guards result
	return result, w.each(ctx, of, func(of reshard.Portion) (func(int) error, error) {
		parts := partsOf(&w.collection.ShardMap, op, of)
		return func(shardIndex int) error {
			if parts[shardIndex] == nil {
				return nil
			}
			results, err := w.send(ctx, shardIndex, parts[shardIndex], key)
			mu.Lock()
			defer mu.Unlock()
			for _, r := range results {
				result.OperationID = max(result.OperationID, r.OperationID)
			}
			return err
		}, nil
	})
}

// applyPrepared sends each shard its part of prepared operations, which all name their points. It
// returns how many points they have deleted. The shards record their parts under an idempotency
// key, unless it is empty.
func (w *distributedWrite) applyPrepared(ctx context.Context, ops []api.Operation, key string) (int, error) {
	var deleted atomic.Int64
	err := w.each(ctx, nil, func(of reshard.Portion) (func(int) error, error) {
		left := within(of, ops)
		if key != "" { // an earlier attempt may have reached shards that were replaced since
			unapplied, err := w.leftPrepared(ctx, ops, key)
			if err != nil {
				return nil, err
			}
			left = within(unapplied, left)
		}

		parts := w.collection.Divided(left)
		return func(shardIndex int) error {
			if len(parts[shardIndex]) == 0 {
				return nil
			}

			p := PreparedWrite{Operations: parts[shardIndex]}
			if key != "" {
				p.Key = key
				p.Fingerprint = w.fingerprint
			}
			n, err := w.sendPrepared(ctx, shardIndex, p)
			deleted.Add(int64(n))
			return err
		}, nil
	})
	return int(deleted.Load()), err
}

// within returns operations that name their points, reduced to the points of a portion.
func within(of reshard.Portion, ops []api.Operation) []api.Operation {
	ops = slices.Clone(ops)
	for i := range ops {
		ops[i].IDs, ops[i].Points = of.IDs(ops[i].IDs), of.Points(ops[i].Points)
	}
	return ops
}

// partsOf returns the part of an operation for each shard of a map, as far as it concerns the
// given points. The part of a shard without such points is nil.
func partsOf(m *catalog.ShardMap, op *api.Operation, of reshard.Portion) [][]api.Operation {
	left := *op
	if op.Filter != nil {
		left.Filter = schema.Both(op.Filter, of.Filter())
	}
	left.IDs, left.Points = of.IDs(op.IDs), of.Points(op.Points)
	parts := make([][]api.Operation, m.Width())
	for shardIndex, part := range m.Parts(&left) {
		if op.Filter != nil || len(part.Points)+len(part.IDs) > 0 {
			parts[shardIndex] = []api.Operation{part}
		}
	}
	return parts
}

// FitsOneCommand implements memories.Writer. The result always needs a command of its own.
func (w *distributedWrite) FitsOneCommand(int) bool { return false }

// Commit implements memories.Writer.
func (w *distributedWrite) Commit(ctx context.Context, c memories.Changes) (deleted int, err error) {
	for i, step := range c.Steps {
		if len(step) == 0 {
			continue
		}

		key := ""
		if w.key != "" {
			key = partKey(i, w.key)
		}
		n, err := w.applyPrepared(ctx, step, key)
		deleted += n
		if err != nil {
			return deleted, err
		}
	}

	w.result = c.Result
	return deleted, w.note(ctx)
}

// DeleteMatching implements memories.Writer.
func (w *distributedWrite) DeleteMatching(ctx context.Context, f *api.Filter) (deleted int, err error) {
	ctx, cancel := reqctx.Linger(ctx) // as in Run
	defer cancel()
	return w.sum(ctx, func(left reshard.Portion) func(int, ShardClient) (int, error) {
		return func(_ int, shard ShardClient) (int, error) {
			deleted, err := shard.DeleteMatching(ctx, w.collection.Name, schema.Both(f, left.Filter()))
			effect.Note(ctx, err)
			return deleted, err
		}
	})
}

// AwaitField reports whether one of the shards is still building a payload index. If wait is set,
// it first waits until all are ready or ctx ends.
func (w *distributedWrite) AwaitField(ctx context.Context, field string, wait bool) (pending bool, err error) {
	n, err := w.sum(ctx, func(reshard.Portion) func(int, ShardClient) (int, error) {
		return func(_ int, shard ShardClient) (int, error) {
			pending, err := shard.AwaitField(ctx, w.collection.Name, field, wait)
			if pending {
				return 1, err
			}
			return 0, err
		}
	})
	return n > 0, err
}

// sum calls a function for each shard, like the method each, and returns the sum of the results.
func (w *distributedWrite) sum(ctx context.Context,
	prepare func(reshard.Portion) func(shardIndex int, shard ShardClient) (int, error)) (int, error) {
	var sum atomic.Int64
	err := w.each(ctx, nil, func(of reshard.Portion) (func(int) error, error) {
		call := prepare(of)
		return func(shardIndex int) error {
			return w.fanout.reader.Of(w.collection).AskDistributed(reqctx.RequireShards(ctx), shardIndex, func(shard ShardClient) error {
				n, err := call(shardIndex, shard)
				sum.Add(int64(n))
				return err
			})
		}, nil
	})
	return int(sum.Load()), err
}

// pendingPart is a write by filter that one shard has accepted and continues in the background.
type pendingPart struct {
	shard uint32 // its number in the cluster
	id    uint64 // 0: all pending writes of the shard
}

// expect notes the pending writes among the results of a shard, and clears their mark.
func (w *distributedWrite) expect(shardIndex int, results []api.UpdateResult) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i := range results {
		if r := &results[i]; r.Pending {
			r.Pending = false
			w.pending = append(w.pending, pendingPart{w.collection.Placement[shardIndex].Shard, r.OperationID})
		}
	}
}

// expectAll notes that any shard may have pending writes of the request.
func (w *distributedWrite) expectAll() {
	for shardIndex := range w.collection.Placement {
		w.expect(shardIndex, []api.UpdateResult{{Pending: true}})
	}
}

// Await waits until all shards have finished the writes that are pending now. Only shards have ids
// for their writes, so it ignores the id.
func (w *distributedWrite) Await(ctx context.Context, _ uint64) error {
	w.expectAll()
	return w.await(ctx)
}

// await waits for the pending writes that were noted. No call of send may be running.
func (w *distributedWrite) await(ctx context.Context) error {
	for ; len(w.pending) > 0; w.pending = w.pending[1:] {
		part := w.pending[0]
		err := w.retry(ctx, func() error {
			shardIndex := w.collection.Index(part.shard)
			if shardIndex < 0 {
				return nil // a shard is replaced only after its pending writes have ended
			}
			shard, err := w.fanout.reader.ShardClient(w.collection.Placement[shardIndex])
			if err != nil {
				return err
			}
			return shard.AwaitWrites(ctx, w.collection.Name, part.id)
		})
		if kind := api.KindOf(err); kind == api.KindTimeout || kind == api.KindClosed {
			return errPending()
		}
		if err != nil {
			return err
		}
	}
	return nil
}
