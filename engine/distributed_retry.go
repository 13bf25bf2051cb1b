package engine

import (
	"context"
	"encoding/binary"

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
	if _, done, err = w.progress(reqctx.Deciding(ctx), ops); !done || err != nil {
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
func (w *distributedWrite) progress(ctx context.Context, ops []api.Operation) (left []reshard.Portion, done bool, err error) {
	if w.key == "" {
		return make([]reshard.Portion, len(ops)), false, nil
	}
	var record logentry.IdempotencyRecord
	var layouts []earlierRecords
	err = w.retry(ctx, func() (err error) {
		if record, done, err = w.record(ctx, homeShard(w.key, w.collection.Width()), w.key); !done && err == nil {
			layouts, err = w.earlier(ctx, ops)
		}
		return err
	})
	if err != nil {
		return nil, false, err
	}
	if !done {
		return w.left(layouts, ops)
	}
	if commands.Filtered(ops) { // the first attempt may still be pending
		w.expectAll()
	}
	return nil, true, w.wholeOutcome(record, ops, w.sole())
}

// record returns the idempotency record that one of the present shards has stored under a key.
func (w *distributedWrite) record(ctx context.Context, shardIndex int, key string) (r logentry.IdempotencyRecord, ok bool, err error) {
	shard, err := w.fanout.reader.ShardClient(w.collection.Placement[shardIndex])
	if err != nil {
		return r, false, err
	}
	records, err := shard.IdempotencyRecords(ctx, w.collection.Name, [][16]byte{commands.RecordKey(soleNumber, key)})
	if err != nil {
		return r, false, w.named(shardIndex, err)
	}
	return records[0], records[0].Time != 0, nil
}

// checkExistence checks that the points exist which an operation has yet to change. Shards record
// their parts of the operation under key. If one has done so, an earlier attempt has passed this
// check, and a later operation of that attempt may have deleted the points.
func (w *distributedWrite) checkExistence(ctx context.Context, op api.Operation, key string, left reshard.Portion) error {
	op.IDs, op.Points = left.IDs(op.IDs), left.Points(op.Points)
	missing := checkExistence(ctx, w.fanout.reader.Of(w.collection), &op)
	if key == "" || api.KindOf(missing) != api.KindNotFound {
		return missing
	}
	for shardIndex, part := range partsOf(&w.collection.ShardMap, &op, nil) {
		if part == nil {
			continue
		}
		if _, ok, err := w.record(reqctx.Deciding(ctx), shardIndex, key); ok || err != nil {
			return err
		}
	}
	return missing
}

// earlierRecords are the idempotency records of a request in the shards of one earlier layout.
type earlierRecords struct {
	catalog.Layout
	found map[recordID]logentry.IdempotencyRecord
}

// recordID says which idempotency record is meant.
type recordID struct {
	operation  int // position in the request; -1: the idempotency record of the whole request
	shardIndex int // of the shard that stored it
}

// left does the work of progress for the records of earlier layouts.
func (w *distributedWrite) left(layouts []earlierRecords, ops []api.Operation) (left []reshard.Portion, done bool, err error) {
	left = make([]reshard.Portion, len(ops))
	for _, l := range layouts {
		if l.Ordinary {
			if done, err := w.leftByOrdinary(l, ops, left); done || err != nil {
				return nil, done, err
			}
			continue
		}
		if record, ok := l.found[recordID{-1, homeShard(w.key, len(l.Shards))}]; ok {
			return nil, true, w.wholeOutcome(record, ops, l.Whole)
		}
		of := catalog.DistributedMap(l.Shards)
		for i := range ops {
			if left[i].None() {
				continue
			}
			var missing []int
			for shardIndex, part := range partsOf(of, &ops[i], left[i]) {
				if record, ok := l.found[recordID{i, shardIndex}]; !ok {
					missing = append(missing, shardIndex)
				} else if err := w.outcome(record, part); err != nil {
					return nil, false, err
				}
			}
			if len(missing) < len(l.Shards) {
				left[i] = left[i].And(len(l.Shards), missing)
			}
		}
	}
	return left, false, nil
}

// leftByOrdinary does the work of left for the shards that a collection had before it was spread.
// Each of them has recorded the whole request, when it applied its part of the last operation.
func (w *distributedWrite) leftByOrdinary(l earlierRecords, ops []api.Operation, left []reshard.Portion) (done bool, err error) {
	for shardIndex := range l.Shards {
		if record, ok := l.found[recordID{-1, shardIndex}]; ok {
			if w.result, err = commands.Outcome(record.Fingerprint, record.Result, w.fingerprint); err != nil {
				return false, err
			}
			index, _ := commands.CutIndex(record.Result)
			w.operationID = max(w.operationID, index)
		}
	}
	if len(l.found) == 0 || len(ops) == 0 {
		return len(l.found) > 0, nil
	}
	last, of := len(ops)-1, catalog.DistributedMap(l.Shards)
	var missing []int
	for shardIndex, part := range partsOf(of, &ops[last], nil) {
		if _, ok := l.found[recordID{-1, shardIndex}]; !ok && part != nil {
			missing = append(missing, shardIndex)
		}
	}
	for i := range last {
		left[i] = left[i].And(len(l.Shards), nil)
	}
	left[last] = left[last].And(len(l.Shards), missing)
	return len(missing) == 0, nil
}

// wholeOutcome is outcome for the idempotency record of the whole request. It also sets
// w.operationID. sole says that the record comes from a shard that was always the only one.
func (w *distributedWrite) wholeOutcome(r logentry.IdempotencyRecord, ops []api.Operation, sole bool) error {
	w.operationID, _ = commands.CutIndex(r.Result)
	err := w.outcome(r, w.noted())
	if err != nil && sole {
		err = w.outcome(r, ops) // that shard may have recorded the operations themselves
	} else if id, ok := decodeOperationID(w.result); ok && ops != nil {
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

// outcome returns the error that a shard has recorded, or an error if the idempotency record is for
// other operations. It sets w.result to the recorded result.
func (w *distributedWrite) outcome(r logentry.IdempotencyRecord, ops []api.Operation) error {
	hash, err := commands.Fingerprint(ops)
	if err == nil {
		w.result, err = commands.Outcome(r.Fingerprint, r.Result, hash)
	}
	return err
}

// earlier reads the idempotency records of the request in the layouts whose idempotency records
// have not expired.
func (w *distributedWrite) earlier(ctx context.Context, ops []api.Operation) (layouts []earlierRecords, err error) {
	type wanted struct {
		layout int
		recordID
	}
	var of []wanted
	var moved []movedRecord
	for i, l := range w.collection.EarlierLayouts() {
		if w.expired(l) {
			continue
		}
		n := len(layouts)
		layouts = append(layouts, earlierRecords{l, map[recordID]logentry.IdempotencyRecord{}})
		want := func(key string, operation, shardIndex int) {
			of, moved = append(of, wanted{n, recordID{operation, shardIndex}}), append(moved, w.locate(i, shardIndex, key))
		}
		if l.Ordinary {
			for shardIndex := range l.Shards {
				want(w.key, -1, shardIndex)
			}
			continue
		}
		want(w.key, -1, homeShard(w.key, len(l.Shards)))
		division := catalog.DistributedMap(l.Shards)
		for operation := range ops {
			for shardIndex, part := range partsOf(division, &ops[operation], nil) {
				if part != nil {
					want(partKey(operation, w.key), operation, shardIndex)
				}
			}
		}
	}
	records, err := w.movedRecords(ctx, moved)
	for i, r := range records {
		if r.Time != 0 {
			layouts[of[i].layout].found[of[i].recordID] = r
		}
	}
	return layouts, err
}

// leftPrepared returns the points for which no replaced shard has applied its part of prepared
// operations. keyOf returns the idempotency key of a part. That key depends on the points of the
// part, and these on what the layout before has left. So it reads one layout after the other.
func (w *distributedWrite) leftPrepared(ctx context.Context, ops []api.Operation,
	keyOf func(part []api.Operation) string) (left reshard.Portion, err error) {
	for i, l := range w.collection.EarlierLayouts() {
		if w.expired(l) || l.Ordinary && len(l.Shards) == 1 { // such a shard records no parts
			continue
		}
		var asked, missing []int // indexes of shards
		var moved []movedRecord
		for shardIndex, part := range catalog.DistributedMap(l.Shards).Divided(within(left, ops)) {
			if len(part) > 0 {
				asked, moved = append(asked, shardIndex), append(moved, w.locate(i, shardIndex, keyOf(part)))
			}
		}
		records, err := w.movedRecords(ctx, moved)
		if err != nil {
			return nil, err
		}
		for j, r := range records {
			if r.Time == 0 {
				missing = append(missing, asked[j])
			} else if _, err := commands.Outcome(r.Fingerprint, r.Result, w.fingerprint); err != nil {
				return nil, err
			}
		}
		left = left.And(len(l.Shards), missing)
	}
	return left, nil
}

// expired reports whether all idempotency records of an earlier layout have expired.
func (w *distributedWrite) expired(l catalog.Layout) bool {
	return l.Until < w.fanout.reader.Now()-commands.RecordLifetime.Milliseconds()
}

// movedRecord says where the present shards have an idempotency record of a replaced one.
type movedRecord struct {
	key        [16]byte
	shardIndex int
}

// locate returns where the record is now that a shard of an earlier layout would have stored under
// a key. The first two parameters are the indexes of the layout and of the shard.
func (w *distributedWrite) locate(layout, shardIndex int, key string) (r movedRecord) {
	since, collection := w.collection.EarlierLayouts()[layout:], uint32(soleNumber)
	if since[0].Ordinary {
		collection = w.collection.ID
	}
	r.key, r.shardIndex = reshard.Locate(since, shardIndex, commands.RecordKey(collection, key), w.collection.Width())
	return r
}

// movedRecords reads idempotency records from all present shards at the same time. The result has
// the order of wanted, and the zero value for a record that does not exist.
func (w *distributedWrite) movedRecords(ctx context.Context, wanted []movedRecord) ([]logentry.IdempotencyRecord, error) {
	if len(wanted) == 0 {
		return nil, nil
	}
	keys, places := make([][][16]byte, w.collection.Width()), make([][]int, w.collection.Width())
	for i, r := range wanted {
		keys[r.shardIndex], places[r.shardIndex] = append(keys[r.shardIndex], r.key), append(places[r.shardIndex], i)
	}
	found := make([]logentry.IdempotencyRecord, len(wanted))
	_, err := query.Ask(w.fanout.reader.Of(w.collection), func(shardIndex int, _ query.Shard) (struct{}, error) {
		if len(keys[shardIndex]) == 0 {
			return struct{}{}, nil
		}
		shard, err := w.fanout.reader.ShardClient(w.collection.Placement[shardIndex])
		if err != nil {
			return struct{}{}, err
		}
		records, err := shard.IdempotencyRecords(ctx, w.collection.Name, keys[shardIndex])
		for i, r := range records {
			found[places[shardIndex][i]] = r
		}
		return struct{}{}, err
	})
	return found, err
}
