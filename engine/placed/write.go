// Package placed writes to collections whose shards have DBs of their own.
//
// It splits each operation by shard and sends the parts to
// all shards concurrently. The next operation follows when all shards have answered. The DBs of the
// shards embed the texts of points. The texts of memories are already embedded.
//
// If the request has an idempotency key, each shard records every part that it has applied. So a
// repeated request only applies the missing parts. When all parts are applied, the whole request is
// recorded in the shard that the hash of the key selects. After that, a repeated request is
// answered without reading the points, which may have changed. A different request with the same
// key is refused.
//
// A shard answers a write by filter as soon as it has accepted it. The request waits for the end of
// such writes only after all shards have all its operations (see pending.go).
//
// The shards may be replaced meanwhile. Each of them then either applies its part or refuses it.
// The refused parts go to the new shards, which divide the points differently. So a reshard.Portion
// says which points are left. If a client repeats a request later, the receipts of the replaced
// shards give the same portion (see receipts.go).
package placed

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/zeebo/xxh3"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
	"github.com/vectord/vectord/engine/commands"
	"github.com/vectord/vectord/engine/memory"
	"github.com/vectord/vectord/engine/query"
	"github.com/vectord/vectord/engine/reshard"
	"github.com/vectord/vectord/engine/schema"
	"github.com/vectord/vectord/internal/requests"
)

// DB has the parts of an engine.DB that a write needs.
type DB struct {
	Reader   *query.Reader
	Memories *memory.Memories
	// Steady calls a function that sends requests to placed shards. If these are being replaced, it
	// waits for their successors and calls the function again.
	Steady func(ctx context.Context, fn func() error) error
	// CheckExistence returns an error if a point that the operation names does not exist.
	CheckExistence func(ctx context.Context, c *catalog.Collection, op *vectord.Operation) error
	// HasPending reports whether all nodes know pending writes.
	HasPending func() bool
}

// Write is a write to a placed collection in progress.
type Write struct {
	DB          *DB
	Collection  *catalog.Collection
	Key         string // idempotency key; may be empty
	Fingerprint uint64 // hash of the request, if it has a key

	mu      sync.Mutex // guards pending
	pending []pendingPart
}

// Run applies checked operations in order.
func (w *Write) Run(ctx context.Context, ops []vectord.Operation) ([]vectord.UpdateResult, error) {
	sending := ctx
	if commands.Filtered(ops) { // all shards must accept such a write, or it would never finish
		var cancel context.CancelFunc
		sending, cancel = requests.Linger(ctx)
		defer cancel()
	}
	results, err := w.run(sending, ctx, ops)
	if err == nil {
		err = w.await(ctx)
	}
	return results, err
}

// run sends the operations to the shards. It waits for pending writes only as long as the context
// patience lasts.
func (w *Write) run(ctx, patience context.Context, ops []vectord.Operation) (results []vectord.UpdateResult, err error) {
	// A shard that was always the only one gets all operations at once if they are in one command.
	// With several commands, the shard could be sealed in between. All operations would then be sent
	// again, and the first ones would undo what later ones have done.
	together := len(ops) == 1 || !slices.ContainsFunc(ops, commands.Separate)
	whole := false
	err = w.steady(ctx, func() (err error) {
		if whole = together && w.sole(); whole {
			results, err = w.send(ctx, 0, cloned(ops), w.Key)
		}
		return err
	})
	if whole || err != nil {
		return results, err
	}
	results = make([]vectord.UpdateResult, len(ops))
	if done, err := w.repeated(ctx, ops); done || err != nil {
		if commands.Filtered(ops) {
			w.expectAll()
		}
		return results, err
	}
	left, done, err := w.left(ctx, ops)
	if done || err != nil {
		return results, err
	}
	for i := range ops {
		if left[i].None() {
			continue
		}
		key := ""
		if w.Key != "" {
			key = partKey(i, w.Key)
		}
		if len(commands.MustExist(&ops[i])) > 0 { // an earlier operation may be deleting these points
			if err := w.await(patience); err != nil && vectord.CodeOf(err) != vectord.CodeWritePending {
				return nil, err
			}
		}
		err := w.steady(ctx, func() error { return w.DB.CheckExistence(ctx, w.Collection, &ops[i]) })
		if err == nil {
			results[i], err = w.apply(ctx, &ops[i], key, left[i])
		}
		if err != nil {
			return nil, err
		}
	}
	return results, w.note(ctx, ops)
}

// sole reports whether the collection has always had a single shard.
func (w *Write) sole() bool { return len(w.Collection.Placement) == 1 && w.Collection.Earlier == nil }

// partKey returns the key under which shards record their parts of the operation i of a request.
func partKey(i int, key string) string { return fmt.Sprintf("%d %s", i, key) }

// steady calls fn. If the shards are being replaced, it waits for the new ones and calls fn again.
func (w *Write) steady(ctx context.Context, fn func() error) error {
	return w.DB.Steady(ctx, func() error {
		if w.Collection = w.DB.Reader.Catalog.Get(w.Collection.ID); w.Collection == nil {
			return vectord.Errorf(vectord.KindNotFound, "the collection was deleted while the write waited")
		}
		return fn()
	})
}

// repeated reports whether this request was already completed under its key. It returns an error if
// the key belongs to another request.
func (w *Write) repeated(ctx context.Context, ops []vectord.Operation) (done bool, err error) {
	if w.Key == "" {
		return false, nil
	}
	// A write without operations does not record the key, but it is refused if the key is already
	// recorded. In that case, w.note checks whether the same request was recorded.
	err = w.steady(ctx, func() error {
		_, err := w.send(ctx, w.Home(len(w.Collection.Placement)), nil, w.Key)
		return err
	})
	if vectord.KindOf(err) == vectord.KindUnprocessable {
		return true, w.note(ctx, ops)
	}
	return false, err
}

// Home returns the position of the shard that records the key of the whole request. The parameter
// is the number of shards.
func (w *Write) Home(shards int) int { return int(xxh3.HashString(w.Key) % uint64(shards)) }

// note records the request in the key's home shard. It returns an error if another request is
// recorded there with this key.
func (w *Write) note(ctx context.Context, ops []vectord.Operation) error {
	if w.Key == "" {
		return nil
	}
	return w.steady(ctx, func() error {
		_, err := w.send(ctx, w.Home(len(w.Collection.Placement)), w.noted(), w.Key)
		if vectord.KindOf(err) == vectord.KindUnprocessable && w.sole() {
			return w.notedWhole(ctx, ops)
		}
		return err
	})
}

// notedWhole returns the outcome that the only shard has recorded for these operations, or an error
// if it has recorded another request. Earlier releases sent such a shard the operations of every
// request at once, and the shard recorded them instead of the result of noted.
func (w *Write) notedWhole(ctx context.Context, ops []vectord.Operation) error {
	shard, err := w.DB.Reader.PlacedShard(w.Collection.Placement[0])
	if err != nil {
		return err
	}
	receipts, err := shard.Receipts(ctx, w.Collection.Name, [][16]byte{commands.ReceiptKey(soleNumber, w.Key)})
	if err != nil {
		return err
	}
	return w.outcome(receipts[0], ops)
}

// noted returns the operation that the home shard records. It changes no points, and contains the
// hash of the request.
func (w *Write) noted() []vectord.Operation {
	return []vectord.Operation{{Kind: vectord.OpDeletePayload, Keys: []string{fmt.Sprintf("%016x", w.Fingerprint)}}}
}

// send sends operations to the shard at the given position in the collection. The shard applies
// them.
func (w *Write) send(ctx context.Context, place int, ops []vectord.Operation,
	key string) ([]vectord.UpdateResult, error) {
	shard, err := w.DB.Reader.PlacedShard(w.Collection.Placement[place])
	if err != nil {
		return nil, err
	}
	results, err := shard.Write(ctx, w.Collection.Name, ops, vectord.WriteOptions{IdempotencyKey: key, NoWait: true})
	w.expect(place, results)
	if kind := vectord.KindOf(err); kind == vectord.KindClosed || kind == vectord.KindTimeout {
		err = fmt.Errorf("shard %d of collection `%s`: %w", place, w.Collection.Name, err)
	}
	return results, err
}

// cloned copies operations with their vectors. A shard on this node turns texts into vectors and
// normalizes these in place. If it then refuses the operations, another shard needs the originals.
func cloned(ops []vectord.Operation) []vectord.Operation {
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
func (w *Write) each(ctx context.Context, of reshard.Portion,
	prepare func(of reshard.Portion) func(place int) error) error {
	var layout uint32 // number of the first shard when prepare was called last
	var call func(place int) error
	var waiting []int // places of the shards that have not accepted their call yet
	total := 0
	return w.steady(ctx, func() error {
		if placement := w.Collection.Placement; layout != placement[0].Shard {
			// If all shards have refused their calls, all points are left. A filter for the places
			// of all shards would then change the fingerprint of the operation, and a repetition of
			// the request would look like another one (see left).
			if len(waiting) < total {
				of = of.And(total, waiting)
			}
			layout, total, waiting = placement[0].Shard, len(placement), nil
			for place := range placement {
				waiting = append(waiting, place)
			}
			call = prepare(of)
		}
		refused := make([]bool, total)
		_, err := query.Ask(w.DB.Reader.Of(w.Collection), func(place int, _ query.Shard) (struct{}, error) {
			if !slices.Contains(waiting, place) {
				return struct{}{}, nil
			}
			err := call(place)
			if refused[place] = vectord.CodeOf(err) == vectord.CodeShardReplaced; refused[place] {
				err = nil
			}
			return struct{}{}, err
		})
		waiting = slices.DeleteFunc(waiting, func(place int) bool { return !refused[place] })
		if err == nil && len(waiting) > 0 {
			err = catalog.ErrReplaced()
		}
		return err
	})
}

// apply sends each shard its part of an operation, as far as it concerns the given points. An
// operation with a filter goes to all shards. The OperationID of the result is the highest log
// index that a shard returned.
func (w *Write) apply(ctx context.Context, op *vectord.Operation, key string,
	of reshard.Portion) (result vectord.UpdateResult, err error) {
	var mu sync.Mutex // guards result
	return result, w.each(ctx, of, func(of reshard.Portion) func(int) error {
		parts := w.parts(w.Collection, op, of)
		return func(place int) error {
			if parts[place] == nil {
				return nil
			}
			results, err := w.send(ctx, place, cloned(parts[place]), key)
			mu.Lock()
			defer mu.Unlock()
			for _, r := range results {
				result.OperationID = max(result.OperationID, r.OperationID)
			}
			return err
		}
	})
}

// parts returns the part of an operation for each shard of a collection, as far as it concerns the
// given points. The part of a shard without such points is nil.
func (w *Write) parts(c *catalog.Collection, op *vectord.Operation, of reshard.Portion) [][]vectord.Operation {
	left := *op
	if op.Filter != nil {
		left.Filter = schema.Both(op.Filter, of.Filter())
	}
	left.IDs = of.IDs(op.IDs)
	if len(of) > 0 {
		left.Points = slices.DeleteFunc(slices.Clone(op.Points), func(p vectord.Point) bool { return !of.Has(p.ID) })
	}
	parts := make([][]vectord.Operation, c.Width())
	for place, part := range c.Parts(&left) {
		if op.Filter != nil || len(part.Points)+len(part.IDs) > 0 {
			parts[place] = []vectord.Operation{part}
		}
	}
	return parts
}

// AwaitField creates a payload index in all shards, and reports whether one of them is still
// building it. If wait is set, it first waits until all are ready or ctx ends.
func (w *Write) AwaitField(ctx context.Context, field string, schema vectord.FieldSchema,
	wait bool) (pending bool, err error) {
	n, err := w.sum(ctx, func(reshard.Portion) func(int, query.Remote) (int, error) {
		return func(_ int, shard query.Remote) (int, error) {
			result, err := shard.CreateFieldIndex(ctx, w.Collection.Name, field, schema, wait)
			if result.Pending {
				return 1, err
			}
			return 0, err
		}
	})
	return n > 0, err
}

// Store writes memories. It does not support dedup, which needs all shards in one DB. If the
// request has an idempotency key, the ids of the memories depend only on this key. So if the
// request was only applied in part and is repeated, it writes the same memories.
func (w *Write) Store(ctx context.Context, m *memory.Write) ([]vectord.MemoryResult, error) {
	ops, err := m.Decide(ctx)
	if err != nil {
		return nil, err
	}
	done, err := w.repeated(ctx, nil)
	if err == nil && !done {
		_, done, err = w.left(ctx, nil)
	}
	if err != nil || done {
		return m.Results, err
	}
	for i := range ops {
		if _, err := w.apply(ctx, &ops[i], "", nil); err != nil {
			return nil, err
		}
	}
	if err := w.note(ctx, nil); err != nil {
		return nil, err
	}
	m.Count()
	return m.Results, nil
}

// Touch records one use of each memory and returns how many of them exist.
func (w *Write) Touch(ctx context.Context, ids []vectord.PointID) (int, error) {
	return w.sum(ctx, func(left reshard.Portion) func(int, query.Remote) (int, error) {
		of := w.Collection.ByPlace(left.IDs(ids))
		return func(place int, shard query.Remote) (int, error) {
			if len(of[place]) == 0 {
				return 0, nil
			}
			return shard.TouchMemories(ctx, w.Collection.Name, of[place])
		}
	})
}

// Pin pins memories, or unpins them, and returns how many of them exist.
func (w *Write) Pin(ctx context.Context, ids []vectord.PointID, pinned bool) (int, error) {
	found, err := w.DB.Memories.Read(ctx, w.Collection, ids)
	if err != nil || len(found) == 0 {
		return 0, err
	}
	ops := memory.Pins(found, pinned)
	for i := range ops {
		if _, err := w.apply(ctx, &ops[i], "", nil); err != nil {
			return 0, err
		}
	}
	return len(found), nil
}

// Forget deletes the selected memories and returns how many there were.
func (w *Write) Forget(ctx context.Context, s vectord.MemorySelector, _ *vectord.Filter) (int, error) {
	ctx, cancel := requests.Linger(ctx) // as in Run
	defer cancel()
	return w.sum(ctx, func(left reshard.Portion) func(int, query.Remote) (int, error) {
		part := s
		if s.IDs == nil {
			part.Filter = schema.Both(s.Filter, left.Filter())
		}
		of := w.Collection.ByPlace(left.IDs(s.IDs))
		return func(place int, shard query.Remote) (int, error) {
			part := part
			if s.IDs != nil {
				if part.IDs = of[place]; len(part.IDs) == 0 {
					return 0, nil
				}
			}
			return shard.ForgetMemories(ctx, w.Collection.Name, part)
		}
	})
}

// sum calls a function for each shard, like the method each, and returns the sum of the results.
func (w *Write) sum(ctx context.Context,
	prepare func(reshard.Portion) func(place int, shard query.Remote) (int, error)) (int, error) {
	var sum atomic.Int64
	err := w.each(ctx, nil, func(of reshard.Portion) func(int) error {
		call := prepare(of)
		return func(place int) error {
			return w.DB.Reader.Of(w.Collection).AskPlaced(requests.RequireShards(ctx), place, func(shard query.Remote) error {
				n, err := call(place, shard)
				sum.Add(int64(n))
				return err
			})
		}
	})
	return int(sum.Load()), err
}
