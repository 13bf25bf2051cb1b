package engine

import (
	"context"
	"errors"
	"slices"

	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/effect"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/internal/reqctx"
)

// This file reads the receipts of a write. Apply keeps any item from being applied twice, so a
// write reads them only to answer a repetition without checking or embedding it again, and to
// refuse a key that belongs to another request.
//
// That request may have changed any shard. In the main DB, a write simply reads all of them. One
// distributed shard is the key's home: it gets a command with the first step, even if that changes
// none of its points. So a new write asks only one shard.

// earlierAttempts is what the shards have recorded of a write.
type earlierAttempts struct {
	commands.Receipt // the union of their receipts
	found            bool
	entries          []uint64 // the Index of each receipt
	// replaced has the items that no present shard knows to be done, see former.go.
	replaced commands.Receipt
}

func (e *earlierAttempts) add(r commands.Receipt) {
	e.Merge(r)
	e.found = true
	if r.Index != 0 {
		e.entries = append(e.entries, r.Index)
	}
}

// home returns the index of the shard that keeps the result of the write.
func (w *runningWrite) home() int {
	if !w.collection.Distributed {
		return 0
	}
	return commands.ReceiptKeyOf(w.key).Home(w.collection.Width())
}

// mustAnnounce reports whether the home shard needs a command besides the given parts, so that a
// later request with the same key finds a receipt.
func (w *runningWrite) mustAnnounce(parts []*Part) bool {
	if w.announced || w.request == nil {
		return false
	}
	return w.collection.Distributed || !slices.ContainsFunc(parts, isPart)
}

// applyRecognizesRepetition reports whether a write goes only to its distributed home shard. Asking
// that shard first would cost a round trip, and Apply tells the same.
func (w *runningWrite) applyRecognizesRepetition() bool {
	if !w.collection.Distributed {
		return false
	}
	if w.hasFormerKeys() {
		return w.hasOneFormerKey(w.layout())
	}

	isTarget := targets(w.steps, &w.collection.ShardMap)
	isTarget[w.home()] = false
	return !slices.Contains(isTarget, true)
}

// lookBack reads what earlier attempts have done. ended is true if one of them has recorded a
// result or a refusal, or if the key belongs to another request.
func (w *runningWrite) lookBack(ctx context.Context) (result []byte, ended bool, err error) {
	// On a single shard, Apply recognizes a repetition that this node's old data do not show.
	mustBeCurrent := !w.ofClient || w.collection.Width() > 1

	err = w.retry(ctx, func() (err error) {
		if mustBeCurrent && !w.collection.Distributed {
			if err := reqctx.CatchUp(ctx); err != nil {
				return err
			}
		}
		result, ended, err = w.readOutcome(ctx, false)
		return err
	})
	return result, ended, err
}

// readOutcome is one try of lookBack. Unless begun is set, it trusts a home shard that has no
// receipt.
func (w *runningWrite) readOutcome(ctx context.Context, begun bool) (result []byte, ended bool, err error) {
	w.earlier = earlierAttempts{}
	err = w.readFormer(ctx)
	if err == nil {
		err = w.readReceipts(ctx, begun)
	}
	if err != nil {
		return nil, errors.Is(err, commands.ErrKeyReused), err
	}

	w.checked = max(w.checked, w.earlier.Reached())
	if len(w.earlier.Done) > 0 {
		effect.Note(ctx, nil)
	}

	result, refusal := commands.DecodeOutcome(w.earlier.Outcome)
	return result, len(w.earlier.Outcome) > 0, refusal
}

// readReceipts adds the receipts of the shards to w.earlier.
func (w *runningWrite) readReceipts(ctx context.Context, begun bool) error {
	if w.request == nil {
		return nil
	}

	shards := w.collection.Width()
	if !w.collection.Distributed {
		return w.readReceiptsOf(ctx, slices.Repeat([]bool{true}, shards))
	}

	isHome := make([]bool, shards)
	isHome[w.home()] = true
	if err := w.readReceiptsOf(ctx, isHome); err != nil || !begun && !w.earlier.found {
		return err
	}

	isTarget := targets(w.steps, &w.collection.ShardMap)
	isTarget[w.home()] = false
	return w.readReceiptsOf(ctx, isTarget)
}

// readReceiptsOf is readReceipts for the shards at whose indexes asked is true.
func (w *runningWrite) readReceiptsOf(ctx context.Context, asked []bool) error {
	var locations []recordLocation
	for shardIndex := range asked {
		if asked[shardIndex] {
			locations = append(locations, recordLocation{w.request.Key, shardIndex})
		}
	}
	records, err := w.readRecords(ctx, locations)
	if err != nil {
		return err
	}

	for _, record := range records {
		if !w.isLive(record) {
			continue
		}
		if record.Fingerprint != w.request.Fingerprint {
			return commands.ErrKeyReused
		}

		receipt, err := commands.DecodeReceipt(record.Result)
		if err != nil {
			return err
		}
		w.earlier.add(receipt)
	}
	return nil
}

// isLive reports whether a record exists and has not expired. A shard removes expired records only
// when it is written.
func (w *runningWrite) isLive(record logentry.IdempotencyRecord) bool {
	return record.Key != [16]byte{} && !commands.Expired(record.Time, w.fanout.reader.Now())
}

// recordLocation says where the present shards keep an idempotency record.
type recordLocation struct {
	key        [16]byte
	shardIndex int
}

// readRecords reads idempotency records from all shards at the same time. The result has the order
// of locations, and the zero value for a record that does not exist.
func (w *runningWrite) readRecords(ctx context.Context, locations []recordLocation) ([]logentry.IdempotencyRecord, error) {
	found := make([]logentry.IdempotencyRecord, len(locations))
	if !w.collection.Distributed {
		for i, at := range locations {
			var err error
			if found[i], err = w.fanout.db.idempotencyRecord(w.collection, at.shardIndex, at.key); err != nil {
				return nil, err
			}
		}
		return found, nil
	}

	var asked []int                                  // indexes of shards
	keys := make([][][16]byte, w.collection.Width()) // to ask each shard for
	positions := make([][]int, w.collection.Width()) // of these keys in locations
	for i, at := range locations {
		if keys[at.shardIndex] == nil {
			asked = append(asked, at.shardIndex)
		}
		keys[at.shardIndex] = append(keys[at.shardIndex], at.key)
		positions[at.shardIndex] = append(positions[at.shardIndex], i)
	}

	return found, eachShard(asked, func(shardIndex int) error {
		shard, err := w.fanout.reader.ShardClient(w.collection.Placement[shardIndex])
		if err != nil {
			return err
		}
		records, err := shard.IdempotencyRecords(reqctx.Deciding(ctx), w.collection.Name, keys[shardIndex])
		for i, record := range records {
			found[positions[shardIndex][i]] = record
		}
		return w.named(shardIndex, err)
	})
}
