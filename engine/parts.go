package engine

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/service"
)

// This file sends the shards their parts of one group of a runningWrite.

// sentParts has the results of the shards that have applied their parts of a group, by their ids.
type sentParts map[uint32]Written

// sendGroup sends the parts of a group that are not in sent yet, all at the same time.
func (w *runningWrite) sendGroup(ctx, waitCtx context.Context, g *group, sent sentParts) (result api.UpdateResult, err error) {
	if err := w.checkPoints(ctx, waitCtx, g); err != nil {
		return result, err
	}
	parts, err := w.partsOf(ctx, g)
	if err != nil {
		return result, err
	}

	w.begun = true
	var waiting []int // indexes of shards
	for shardIndex, part := range parts {
		if _, ok := sent[w.collection.IDAt(shardIndex)]; part != nil && !ok {
			waiting = append(waiting, shardIndex)
		}
	}

	var mu sync.Mutex // guards sent and w
	err = eachShard(waiting, func(shardIndex int) error {
		written, err := w.sendPart(ctx, waitCtx, shardIndex, parts[shardIndex])

		mu.Lock()
		defer mu.Unlock()
		w.deleted += written.Deleted
		if err == nil {
			sent[w.collection.IDAt(shardIndex)] = written
			w.expect(shardIndex, written.Pending...)
		}
		return err
	})
	if err != nil {
		return result, err
	}

	for _, written := range sent {
		result.OperationID = max(result.OperationID, written.Index)
		result.Pending = result.Pending || len(written.Pending) > 0 && !w.collection.Distributed
	}
	w.index = max(w.index, result.OperationID)
	w.announced = true
	return result, nil
}

// eachShard calls fn for some shards at the same time. It returns catalog.ErrStale only if there is
// no other error.
func eachShard(indexes []int, fn func(shardIndex int) error) (err error) {
	if len(indexes) == 1 {
		return fn(indexes[0])
	}

	errs := make([]error, len(indexes))
	var calls service.WaitGroup
	for i, shardIndex := range indexes {
		calls.Go(func() { errs[i] = fn(shardIndex) })
	}
	calls.Wait()

	for _, next := range errs {
		if next != nil && (err == nil || catalog.IsStale(err)) {
			err = next
		}
	}
	return err
}

// checkPoints makes sure that no shard applies an operation for which another one lacks a point.
func (w *runningWrite) checkPoints(ctx, waitCtx context.Context, g *group) error {
	if len(w.pending) > 0 && slices.ContainsFunc(g.Operations, needsPoints) {
		// An earlier operation may be deleting these points.
		if err := w.await(waitCtx); err != nil && api.CodeOf(err) != api.CodeWritePending {
			return err
		}
	}

	start := commands.StartOf(g.first)
	if w.collection.Width() == 1 || start < w.checked {
		return nil
	}
	if w.ofClient && len(g.Operations) > 0 {
		if err := checkExistence(ctx, w.fanout.reader.Of(w.collection), &g.Operations[0]); err != nil {
			return err
		}
	}
	w.checked = start + 1
	return nil
}

// partsOf returns the part of a group for each shard, or nil for a shard that needs no command.
func (w *runningWrite) partsOf(ctx context.Context, g *group) ([]*Part, error) {
	common := Part{ByFilter: g.byFilter, Prepared: w.prepared && !g.byFilter, Counted: w.counted,
		Checked: w.checked, Switches: w.switches}
	inLedger := w.fanout.db.isLedger()
	if inLedger && g.byFilter {
		if err := w.resolveForLedger(ctx, g, &common); err != nil {
			return nil, err
		}
	}

	shards := w.collection.Width()
	divided := g.divide(&w.collection.ShardMap, &w.earlier.replaced)
	if inLedger && w.ofClient && len(g.Numbers) == 0 {
		divided[0].Operations = g.Operations // even operations without points get an entry, and so a proof
	}
	// In a ledger, another attempt may find points for a filter in a shard where this one has none.
	allRecord := inLedger && w.key != "" && w.steps[g.first].byFilter

	// The client of a distributed shard may send a part twice.
	isUnused := w.request != nil && w.request.IsTemporary() && !w.begun && !w.collection.Distributed

	parts := make([]*Part, shards)
	add := func(shardIndex int, items commands.Numbered, progress commands.Progress) {
		part := common
		part.Numbered = items
		if w.request != nil {
			part.Request = new(*w.request)
			part.Request.Progress = progress
			if isUnused {
				part.Request.KeyKind = commands.KeyUnused
			}
		}
		parts[shardIndex] = &part
	}

	end := commands.StartOf(g.end)
	for shardIndex, items := range divided {
		if g.byFilter && !w.collection.Distributed { // one command changes all shards of the main DB
			add(0, items, commands.Progress{Slice: commands.AllPoints, Next: end})
			break
		}
		if len(items.Operations) > 0 || allRecord {
			add(shardIndex, items, commands.Progress{Slice: commands.SliceOf(shardIndex, shards), Next: end})
		}
	}

	if g.result != nil || w.mustAnnounce(parts) {
		home := w.home()
		if parts[home] == nil {
			common.ByFilter, common.Prepared = false, true
			add(home, commands.Numbered{}, commands.Progress{Slice: commands.AllPoints})
		}
		parts[home].Result = g.result
	}

	if w.request != nil && w.request.IsTemporary() {
		markFinal(parts)
	}
	return parts, w.addFormerKeys(g, parts)
}

// markFinal spares a shard the receipt for a temporary key if no other shard has a part. Once that
// shard has applied its part, nobody sends the group again.
func markFinal(parts []*Part) {
	first := slices.IndexFunc(parts, isPart)
	if first >= 0 && !slices.ContainsFunc(parts[first+1:], isPart) {
		parts[first].Request.Final = true
	}
}

func isPart(p *Part) bool { return p != nil }

// resolveForLedger lets a group with a filter name the points that match now. A ledger has no
// leader that could be trusted with a pending write. The commands also contain the filter, and
// Apply skips points that do not match it any more.
func (w *runningWrite) resolveForLedger(ctx context.Context, g *group, part *Part) error {
	op := g.Operations[0]
	filter, err := w.collection.CompileFilter(op.Filter)
	if err != nil {
		return err
	}
	ids, storedBytes, err := w.fanout.reader.MatchingIDs(ctx, w.collection, op.Kind, filter, math.MaxInt, math.MaxInt)
	if err != nil {
		return err
	}

	bytesPerPoint := 1 + len(op.Payload) + storedBytes/max(len(ids), 1)
	fitting := max(w.fanout.db.commandBytes()/bytesPerPoint, 1)
	part.ItemsMax = min(fitting, selectedPerCommand)
	part.ByFilter, g.byFilter = false, false

	if len(ids) > 0 {
		op.IDs = ids
		g.Numbered = commands.ByID(g.first, []api.Operation{op})
	}
	return nil
}

// sendPart sends a part to the shard at an index, and notes its effect.
func (w *runningWrite) sendPart(ctx, waitCtx context.Context, shardIndex int, part *Part) (written Written, err error) {
	if part.OnlyAnnounces() {
		ctx = effect.Aside(ctx)
	}

	if w.collection.Distributed {
		written, err = w.sendToDistributed(ctx, shardIndex, *part)
	} else {
		written, err = w.fanout.db.writePart(ctx, waitCtx, w.collection, shardIndex, *part)
	}

	if part.OnlyAnnounces() {
		return Written{}, err
	}
	return written, err
}

func (w *runningWrite) sendToDistributed(ctx context.Context, shardIndex int, part Part) (Written, error) {
	if !part.Prepared {
		if hasDense(part.Operations, w.collection.Switches.Names[w.switches:]) {
			return Written{}, errModelChanged
		}
		part.Operations = cloned(part.Operations)
	}

	shard, err := w.fanout.reader.ShardClient(w.collection.Placement[shardIndex])
	if err != nil {
		return Written{}, err
	}
	written, err := shard.Write(ctx, w.collection.NameForShards(), part)
	effect.Note(ctx, err)
	return written, w.named(shardIndex, err)
}

// named adds the name of a distributed shard to an error which says that it does not answer.
func (w *runningWrite) named(shardIndex int, err error) error {
	err = w.fanout.catalog.Explain(w.collection, shardIndex, err)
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
