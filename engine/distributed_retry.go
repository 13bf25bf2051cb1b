package engine

import (
	"context"
	"encoding/binary"
	"iter"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/engine/internal/query"
	"github.com/vectord/vectord/engine/internal/reshard"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/reqctx"
)

// This file finds out which parts of a request were applied when a client sent it before, with the
// same idempotency key. The shards may have been replaced since. The present shards have the
// idempotency records of the replaced ones for a day.

// Recorded implements collectionWrite.
func (w *distributedWrite) Recorded(ctx context.Context, ops []api.Operation) (results []api.UpdateResult, done bool, err error) {
	_, done, err = w.progress(reqctx.Deciding(ctx), slices.Clone(ops))
	if !done || err != nil {
		return nil, done, err
	}
	return firstResults(ops, w.operationID), true, nil
}

// RecordedResult implements memories.Writer.
func (w *distributedWrite) RecordedResult(ctx context.Context) (result []byte, done bool, err error) {
	_, done, err = w.progress(reqctx.Deciding(ctx), nil)
	return w.result, done, err
}

// progress returns the points for which each operation must still be applied. If the whole request
// was completed before, it sets w.result and w.operationID instead. If the key belongs to another
// request, or a shard has refused its part, it returns an error. ops is nil for memories.
//
// A portion has all points of a shard or none. So if a shard has applied only some, progress
// removes these from ops, by replacing its elements.
func (w *distributedWrite) progress(ctx context.Context, ops []api.Operation) (left []reshard.Portion, done bool, err error) {
	if w.key == "" {
		return make([]reshard.Portion, len(ops)), false, nil
	}

	var record logentry.IdempotencyRecord // of the whole request, in the present shards
	var earlier []layoutRecords
	err = w.retry(ctx, func() (err error) {
		home := homeShard(w.key, w.collection.Width())
		record, done, err = w.readRecord(ctx, home, w.key)
		if done || err != nil {
			return err
		}
		earlier, err = w.readEarlierRecords(ctx, ops)
		return err
	})
	if err != nil {
		return nil, false, err
	}
	if !done {
		return w.progressInLayouts(earlier, ops)
	}

	if commands.Filtered(ops) { // the first attempt may still be pending
		w.expectAll()
	}
	return nil, true, w.adoptRequestOutcome(record, ops, w.sole())
}

// layoutRecords are the idempotency records of a request in the shards of one earlier layout.
type layoutRecords struct {
	catalog.Layout
	found map[recordID]logentry.IdempotencyRecord
}

// recordID identifies one of the idempotency records that a request has left in a layout.
type recordID struct {
	operation  int  // position in the request, or wholeRequest
	shardIndex int  // of the shard that stored it
	progress   bool // it says how far the shard has come with its part
}

// wholeRequest takes the place of an operation in the id of the record of a whole request.
const wholeRequest = -1

// progressInLayouts does the work of progress for the records of earlier layouts.
func (w *distributedWrite) progressInLayouts(layouts []layoutRecords,
	ops []api.Operation) (left []reshard.Portion, done bool, err error) {
	left = make([]reshard.Portion, len(ops))
	for _, layout := range layouts {
		if layout.Ordinary {
			done, err := w.narrowByOrdinary(layout, ops, left)
			if done || err != nil {
				return nil, done, err
			}
			continue
		}

		home := homeShard(w.key, len(layout.Shards))
		if record, ok := layout.found[recordID{operation: wholeRequest, shardIndex: home}]; ok {
			return nil, true, w.adoptRequestOutcome(record, ops, layout.Whole)
		}
		if err := w.narrowByDistributed(layout, ops, left); err != nil {
			return nil, false, err
		}
	}
	return left, false, nil
}

// narrowByDistributed removes from left the points whose parts the shards of a distributed layout
// have applied. Each of these shards has recorded its part of each operation, or its progress.
func (w *distributedWrite) narrowByDistributed(layout layoutRecords, ops []api.Operation, left []reshard.Portion) error {
	shardMap := catalog.DistributedMap(layout.Shards)

	if layout.Whole { // its only shard may have got all operations at once
		done, err := layout.itemsDone(wholeRequest, 0, ops)
		if err != nil {
			return err
		}

		counts := []int{done}
		for i := range ops {
			ops[i] = withoutFirstItems(ops[i], nil, shardMap, counts)
		}
	}

	for i := range ops {
		if left[i].None() {
			continue
		}

		var missing []int // indexes of the shards without a record
		counts := make([]int, len(layout.Shards))
		for shardIndex, part := range partsOf(shardMap, &ops[i], left[i]) {
			var err error
			if record, ok := layout.found[recordID{operation: i, shardIndex: shardIndex}]; ok {
				err = w.adoptOutcome(record, part)
			} else {
				missing = append(missing, shardIndex)
				counts[shardIndex], err = layout.itemsDone(i, shardIndex, part)
			}
			if err != nil {
				return err
			}
		}

		ops[i] = withoutFirstItems(ops[i], left[i], shardMap, counts)
		if len(missing) < len(layout.Shards) {
			left[i] = left[i].And(len(layout.Shards), missing)
		}
	}
	return nil
}

// itemsDone returns how many items a distributed shard has applied of a part that it has not ended.
func (l layoutRecords) itemsDone(operation, shardIndex int, part []api.Operation) (int, error) {
	record, ok := l.found[recordID{operation: operation, shardIndex: shardIndex, progress: true}]
	if !ok {
		return 0, nil
	}

	fingerprint, err := commands.Fingerprint(part)
	if err != nil {
		return 0, err
	}
	if record.Fingerprint != fingerprint {
		return 0, commands.ErrKeyReused
	}
	return commands.ItemsDone(commands.Items(part...), record.Result), nil
}

// narrowByOrdinary removes from ops the points that a collection has got before it was spread. It
// empties the portion of an operation that has ended. It reports whether the request is complete.
func (w *distributedWrite) narrowByOrdinary(layout layoutRecords, ops []api.Operation,
	left []reshard.Portion) (done bool, err error) {
	reachedEnd := false // a shard has ended the last step
	for id, record := range layout.found {
		if id.operation != wholeRequest || id.progress {
			continue
		}

		w.result, err = commands.Outcome(record.Fingerprint, record.Result, w.fingerprint)
		if err != nil {
			return false, err
		}
		index, _ := commands.CutIndex(record.Result)
		w.operationID = max(w.operationID, index)
		reachedEnd = true
	}
	if len(layout.found) == 0 {
		return false, nil
	}

	shardMap := catalog.DistributedMap(layout.Shards)
	for g := range ordinaryGroups(ops, len(layout.Shards)) {
		itemsDone, recorded, err := w.groupProgress(layout, g.step, shardMap.Divided(ops[g.first:g.end]))
		if err != nil {
			return false, err
		}

		for i := g.first; i < g.end; i++ {
			ops[i] = withoutFirstItems(ops[i], nil, shardMap, itemsDone)

			awaitsFilter := ops[i].Filter != nil && !recorded
			if commands.Items(ops[i]) == 0 && !awaitsFilter {
				left[i] = left[i].And(len(layout.Shards), nil)
			}
		}
	}

	unfinished := slices.ContainsFunc(left, func(p reshard.Portion) bool { return !p.None() })
	return reachedEnd && !unfinished, nil
}

// ordinaryGroup locates operations that a proposal sends together.
type ordinaryGroup struct {
	first, end int // positions in the request
	step       int // recordID.operation of the group's records
}

// ordinaryGroups yields the groups that a proposal makes for so many shards. The caller may change
// the operations of the groups that it has got.
func ordinaryGroups(ops []api.Operation, shards int) iter.Seq[ordinaryGroup] {
	return func(yield func(ordinaryGroup) bool) {
		for first := 0; first < len(ops); {
			g := ordinaryGroup{first: first, end: first + len(nextGroup(ops[first:], shards)), step: first}
			if g.end == len(ops) {
				g.step = wholeRequest
			}
			if !yield(g) {
				return
			}
			first = g.end
		}
	}
}

// groupProgress returns how many items of its part of a group each ordinary shard has applied, and
// whether one of them has ended the group. If a shard has refused its part, it returns that error.
func (w *distributedWrite) groupProgress(layout layoutRecords, step int,
	parts [][]api.Operation) (done []int, recorded bool, err error) {
	done = make([]int, len(parts))
	for shardIndex, part := range parts {
		items := commands.Items(part...)
		id := recordID{operation: step, shardIndex: shardIndex}

		if record, ok := layout.found[id]; ok {
			if _, err := commands.Outcome(record.Fingerprint, record.Result, w.fingerprint); err != nil {
				return nil, false, err
			}
			done[shardIndex] = items
			recorded = true
			continue
		}

		id.progress = true
		if record, ok := layout.found[id]; ok {
			if record.Fingerprint != w.fingerprint {
				return nil, false, commands.ErrKeyReused
			}
			done[shardIndex] = commands.ItemsDone(items, record.Result)
		}
	}
	return done, recorded, nil
}

// withoutFirstItems returns an operation without the first items that each shard has in a portion.
// counts has their numbers, and is reduced by the items that were removed.
func withoutFirstItems(op api.Operation, of reshard.Portion, m *catalog.ShardMap, counts []int) api.Operation {
	take := func(id api.PointID) bool {
		count := &counts[m.ShardIndex(id)]
		if *count == 0 || !of.Has(id) {
			return false
		}
		*count--
		return true
	}

	op.IDs = slices.DeleteFunc(slices.Clone(op.IDs), take)
	op.Points = slices.DeleteFunc(slices.Clone(op.Points), func(p api.Point) bool { return take(p.ID) })
	return op
}

// leftPrepared returns the points for which no replaced shard has applied its part of prepared
// operations. Shards record their parts under key. Which shards had a part depends on what the
// layout before has left. So it reads one layout after the other.
func (w *distributedWrite) leftPrepared(ctx context.Context, ops []api.Operation,
	key string) (left reshard.Portion, err error) {
	for layoutIndex, layout := range w.collection.EarlierLayouts() {
		recordsNoParts := layout.Ordinary && len(layout.Shards) == 1
		if w.expired(layout) || recordsNoParts {
			continue
		}

		var asked []int // indexes of the shards that had a part
		var locations []recordLocation
		parts := catalog.DistributedMap(layout.Shards).Divided(within(left, ops))
		for shardIndex, part := range parts {
			if len(part) > 0 {
				asked = append(asked, shardIndex)
				locations = append(locations, w.locate(layoutIndex, shardIndex, key))
			}
		}
		records, err := w.readRecords(ctx, locations)
		if err != nil {
			return nil, err
		}

		var missing []int // indexes of the shards without a record
		for i, record := range records {
			if record.Time == 0 {
				missing = append(missing, asked[i])
				continue
			}
			if _, err := commands.Outcome(record.Fingerprint, record.Result, w.fingerprint); err != nil {
				return nil, err
			}
		}
		left = left.And(len(layout.Shards), missing)
	}
	return left, nil
}

// checkExistence checks that the points exist which an operation has yet to change. Shards record
// their parts of the operation under key.
func (w *distributedWrite) checkExistence(ctx context.Context, op api.Operation, key string, left reshard.Portion) error {
	op.IDs = left.IDs(op.IDs)
	op.Points = left.Points(op.Points)
	refusal := checkExistence(ctx, w.fanout.reader.Of(w.collection), &op)
	if key == "" || api.KindOf(refusal) != api.KindNotFound {
		return refusal
	}

	// If a shard has recorded its part, an earlier attempt has passed this check. A later operation
	// of that attempt may have deleted the points.
	for shardIndex, part := range partsOf(&w.collection.ShardMap, &op, nil) {
		if part == nil {
			continue
		}
		_, recorded, err := w.readRecord(reqctx.Deciding(ctx), shardIndex, key)
		if err != nil {
			return err
		}
		if recorded {
			return nil
		}
	}
	return refusal
}

// adoptOutcome sets w.result to the result that a shard has recorded for some operations. It
// returns the recorded error, or an error if the record is for other operations.
func (w *distributedWrite) adoptOutcome(record logentry.IdempotencyRecord, ops []api.Operation) error {
	fingerprint, err := commands.Fingerprint(ops)
	if err != nil {
		return err
	}
	w.result, err = commands.Outcome(record.Fingerprint, record.Result, fingerprint)
	return err
}

// adoptRequestOutcome is adoptOutcome for the record of the whole request. It also sets
// w.operationID. sole says that the record comes from a shard that was always the only one.
func (w *distributedWrite) adoptRequestOutcome(record logentry.IdempotencyRecord, ops []api.Operation, sole bool) error {
	w.operationID, _ = commands.CutIndex(record.Result)

	err := w.adoptOutcome(record, w.noted())
	if err != nil && sole { // that shard may have recorded the operations themselves
		return w.adoptOutcome(record, ops)
	}

	if id, ok := decodeOperationID(w.result); ok && ops != nil {
		w.operationID = id
	}
	return err
}

// encodeOperationID returns the result that the home shard records for a write of points. The index
// of the record's own entry would be the wrong id, because that entry changes no point.
func encodeOperationID(id uint64) []byte { return binary.LittleEndian.AppendUint64(nil, id) }

// decodeOperationID reverses encodeOperationID. ok is false if the record has no id.
func decodeOperationID(result []byte) (id uint64, ok bool) {
	n, err := binary.Decode(result, binary.LittleEndian, &id)
	return id, err == nil && n == len(result)
}

// readEarlierRecords reads the idempotency records that the request has left in earlier layouts. It
// skips the layouts whose records have expired.
func (w *distributedWrite) readEarlierRecords(ctx context.Context, ops []api.Operation) ([]layoutRecords, error) {
	// A destination says where the record at the same position of locations belongs.
	type destination struct {
		layout int // position in layouts
		id     recordID
	}
	var (
		layouts      []layoutRecords
		locations    []recordLocation
		destinations []destination
	)
	for layoutIndex, layout := range w.collection.EarlierLayouts() {
		if w.expired(layout) {
			continue
		}
		for _, id := range w.possibleRecords(layout, ops) {
			key := w.keyOf(layout, id)
			locations = append(locations, w.locate(layoutIndex, id.shardIndex, key))
			destinations = append(destinations, destination{len(layouts), id})
		}
		layouts = append(layouts, layoutRecords{layout, map[recordID]logentry.IdempotencyRecord{}})
	}

	records, err := w.readRecords(ctx, locations)
	if err != nil {
		return nil, err
	}

	for i, record := range records {
		if record.Time != 0 {
			to := destinations[i]
			layouts[to.layout].found[to.id] = record
		}
	}
	return layouts, nil
}

// keyOf returns the key under which a shard of a layout stores a record of the request.
func (w *distributedWrite) keyOf(layout catalog.Layout, id recordID) (key string) {
	switch {
	case id.operation == wholeRequest:
		key = w.key
	case layout.Ordinary:
		key = groupKey(id.operation, w.key)
	default:
		key = partKey(id.operation, w.key)
	}

	if id.progress {
		return progressKey(key)
	}
	return key
}

// possibleRecords returns the ids of all records that the request may have left in a layout.
func (w *distributedWrite) possibleRecords(layout catalog.Layout, ops []api.Operation) (ids []recordID) {
	if layout.Ordinary {
		for shardIndex := range layout.Shards {
			ids = append(ids, recordID{operation: wholeRequest, shardIndex: shardIndex})

			for g := range ordinaryGroups(ops, len(layout.Shards)) {
				ids = append(ids, recordID{operation: g.step, shardIndex: shardIndex, progress: true})
				if g.step != wholeRequest {
					ids = append(ids, recordID{operation: g.step, shardIndex: shardIndex})
				}
			}
		}
		return ids
	}

	home := homeShard(w.key, len(layout.Shards))
	ids = append(ids, recordID{operation: wholeRequest, shardIndex: home})
	if layout.Whole {
		ids = append(ids, recordID{operation: wholeRequest, progress: true})
	}

	shardMap := catalog.DistributedMap(layout.Shards)
	for operation := range ops {
		for shardIndex, part := range partsOf(shardMap, &ops[operation], nil) {
			if part != nil {
				ids = append(ids, recordID{operation: operation, shardIndex: shardIndex},
					recordID{operation: operation, shardIndex: shardIndex, progress: true})
			}
		}
	}
	return ids
}

// expired reports whether all idempotency records of an earlier layout have expired.
func (w *distributedWrite) expired(layout catalog.Layout) bool {
	return layout.Until < w.fanout.reader.Now()-commands.RecordLifetime.Milliseconds()
}

// recordLocation says where the present shards keep an idempotency record of a replaced shard.
type recordLocation struct {
	key        [16]byte
	shardIndex int
}

// locate returns the present location of the record that a shard of an earlier layout would have
// stored under a key.
func (w *distributedWrite) locate(layoutIndex, shardIndex int, key string) (at recordLocation) {
	layouts := w.collection.EarlierLayouts()[layoutIndex:]
	collectionID := uint32(soleNumber)
	if layouts[0].Ordinary {
		collectionID = w.collection.ID
	}

	recordKey := commands.RecordKey(collectionID, key)
	at.key, at.shardIndex = reshard.Locate(layouts, shardIndex, recordKey, w.collection.Width())
	return at
}

// readRecord returns the idempotency record that one of the present shards has stored under a key.
func (w *distributedWrite) readRecord(ctx context.Context, shardIndex int,
	key string) (record logentry.IdempotencyRecord, ok bool, err error) {
	shard, err := w.fanout.reader.ShardClient(w.collection.Placement[shardIndex])
	if err != nil {
		return record, false, err
	}

	recordKey := commands.RecordKey(soleNumber, key)
	records, err := shard.IdempotencyRecords(ctx, w.collection.Name, [][16]byte{recordKey})
	if err != nil {
		return record, false, w.named(shardIndex, err)
	}
	return records[0], records[0].Time != 0, nil
}

// readRecords reads idempotency records from all present shards at the same time. The result has
// the order of locations, and the zero value for a record that does not exist.
func (w *distributedWrite) readRecords(ctx context.Context, locations []recordLocation) ([]logentry.IdempotencyRecord, error) {
	if len(locations) == 0 {
		return nil, nil
	}

	// For each shard: the keys to ask for, and their positions in locations.
	keys := make([][][16]byte, w.collection.Width())
	positions := make([][]int, w.collection.Width())
	for i, at := range locations {
		keys[at.shardIndex] = append(keys[at.shardIndex], at.key)
		positions[at.shardIndex] = append(positions[at.shardIndex], i)
	}

	found := make([]logentry.IdempotencyRecord, len(locations))
	_, err := query.Ask(w.fanout.reader.Of(w.collection), func(shardIndex int, _ query.Shard) (struct{}, error) {
		if len(keys[shardIndex]) == 0 {
			return struct{}{}, nil
		}
		shard, err := w.fanout.reader.ShardClient(w.collection.Placement[shardIndex])
		if err != nil {
			return struct{}{}, err
		}

		records, err := shard.IdempotencyRecords(ctx, w.collection.Name, keys[shardIndex])
		for i, record := range records {
			found[positions[shardIndex][i]] = record
		}
		return struct{}{}, err
	})
	return found, err
}
