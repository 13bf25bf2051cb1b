package engine

import (
	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/logentry"
	"github.com/vectord/vectord/storage"
)

// This file lets Apply read and write the receipts of writes. It also keeps the records under
// former keys, which commands of version 13 have instead (see former.go).

// recorded is what a shard knows about other attempts of a command.
type recorded struct {
	receipt commands.Receipt
	found   bool  // the shard has a receipt
	time    int64 // of the receipt's record
	hasAll  bool  // the receipt has all that the command would change
	ended   bool  // the command has nothing left to do
	skipped int   // of its first items, by a former key; may exceed their number
}

// earlier returns what the entry's shard has recorded of a write. It also returns the refusal if an
// earlier attempt was refused, or if the key belongs to another request.
func (a *Applier) earlier(w *commands.Write) (r recorded, refusal, err error) {
	if refusal, err = a.addReceipt(&r, w.Request); refusal != nil || err != nil {
		return r, refusal, err
	}
	if refusal, err = a.addFormer(&r, w); refusal != nil || err != nil {
		return r, refusal, err
	}

	_, refusal = commands.DecodeOutcome(r.receipt.Outcome)
	hasNothingLeft := w.Request != nil && len(w.Result) == 0 && w.Request.Next > 0 &&
		r.receipt.Next(w.Request.Slice) >= w.Request.Next
	if hasNothingLeft || r.ended || len(r.receipt.Outcome) > 0 {
		a.db.metrics.applied.WithLabelValues("repeated").Inc()
	}

	r.ended = r.ended || len(r.receipt.Outcome) > 0
	return r, refusal, nil
}

// addReceipt adds the receipt of a request, which may be nil, to r.
func (a *Applier) addReceipt(r *recorded, q *commands.Request) (refusal, err error) {
	if q == nil || q.KeyKind == commands.KeyUnused && !a.db.untrusted {
		return nil, nil
	}
	record, ok, err := a.liveRecord(a.entry.Group, q.Key)
	if err != nil || !ok {
		return nil, err
	}

	// In a ledger, a liar may have put another kind of record there.
	receipt, damage := commands.DecodeReceipt(record.Result)
	if damage != nil || record.Fingerprint != q.Fingerprint {
		return commands.ErrKeyReused, nil
	}
	r.receipt, r.found, r.time = receipt, true, record.Time
	return nil, nil
}

// result returns the result of a command that has nothing left to do.
func (r *recorded) result() written {
	_, refusal := commands.DecodeOutcome(r.receipt.Outcome)
	return written{index: r.receipt.Index, repeated: r.ended, changed: len(r.receipt.Done) > 0 || r.ended && refusal == nil}
}

// left returns the operations for the items that are not done. Given a number of these items,
// positionOf returns how many of the command's items are done with them.
func (r *recorded) left(w *commands.Write) (ops []api.Operation, positionOf func(applied int) int) {
	ops = w.Operations
	if r.skipped > 0 {
		_, ops = commands.Divide(ops, r.skipped)
	}
	if len(r.receipt.Done) == 0 {
		return ops, func(applied int) int { return r.skipped + applied }
	}

	skipped := min(r.skipped, len(w.Numbers))
	left, positions := r.receipt.Left(commands.Numbered{Operations: ops, Numbers: w.Numbers[skipped:]})
	positions = append(positions, len(w.Numbers)-skipped)
	return left.Operations, func(applied int) int { return skipped + positions[applied] }
}

// recordReceipt adds what a command has done to its receipt, if it has one, and completes the
// result.
func (a *Applier) recordReceipt(col *catalog.Collection, w *commands.Write, earlier recorded, result *written, refusal error) {
	q, receipt := w.Request, earlier.receipt
	isWhole := refusal == nil && !result.cut
	if q == nil || q.Final && isWhole {
		return
	}

	progress := q.Progress
	switch {
	case isWhole:
	case result.done == 0:
		progress.Next = 0
	case result.done < len(w.Numbers):
		progress.Next = w.Numbers[result.done]
	}
	// After a resharding, a command may add a wider slice to the receipt although it changes nothing.
	advanced := receipt.Add(progress)
	if advanced && !earlier.hasAll {
		receipt.Index = max(receipt.Index, a.entry.Index)
	}
	if !result.cut {
		receipt.Outcome = commands.EncodeOutcome(refusal, w.Result)
	}
	result.index, result.next = receipt.Index, receipt.Next(q.Slice)
	if earlier.found && !advanced && len(receipt.Outcome) == 0 {
		return
	}

	// All records expire at the same age, so a temporary one begins old.
	since := a.entry.Time - (commands.RecordLifetime - q.Lifetime()).Milliseconds()
	if earlier.hasAll { // a repetition does not renew its key
		since = earlier.time
	}
	a.putRecord(col, a.entry.Group, q.Key, storage.IdempotencyRecord{Time: since, Fingerprint: q.Fingerprint, Result: receipt.Encode()})
}

// takeRecord stores an idempotency record of a shard that the shard of a group replaces. Several of
// those may have a receipt of the same write.
func (a *Applier) takeRecord(col *catalog.Collection, group uint32, r logentry.IdempotencyRecord) error {
	record := storage.IdempotencyRecord{Time: r.Time, Fingerprint: r.Fingerprint, Result: r.Result}
	if !commands.IsReceipt(r.Result) {
		a.putRecord(col, group, r.Key, record)
		return nil
	}
	if commands.Expired(r.Time, a.entry.Time) { // the union would bring it back
		return nil
	}

	own, ok, err := a.liveRecord(group, r.Key)
	switch {
	case err != nil:
		return err
	case ok && own.Fingerprint == r.Fingerprint:
		record.Time = max(own.Time, r.Time)
		if record.Result, err = commands.Union(own.Result, r.Result); err != nil {
			return err
		}
	case ok && own.Time > r.Time: // of two requests with one key, the later one keeps it
		return nil
	}

	a.putRecord(col, group, r.Key, record)
	return nil
}

// liveRecord returns an idempotency record of a group, unless it has expired.
func (a *Applier) liveRecord(group uint32, key [16]byte) (record storage.IdempotencyRecord, ok bool, err error) {
	record, ok, err = a.batch.IdempotencyRecord(group, key)
	return record, ok && !commands.Expired(record.Time, a.entry.Time), err
}

func (a *Applier) putRecord(col *catalog.Collection, group uint32, key [16]byte, r storage.IdempotencyRecord) {
	a.batch.PutIdempotencyRecord(group, key, r)
	if col.Tracked() {
		journalOf(col, group).NoteRecord(a.batch, a.entry.Index, key) // a group has the number of its shard
	}
}

// addFormer adds the records under the former keys of a command to r.
func (a *Applier) addFormer(r *recorded, w *commands.Write) (refusal, err error) {
	for _, key := range [...][16]byte{w.RecordKey, w.ProgressKey} {
		if key == ([16]byte{}) {
			continue
		}
		record, ok, err := a.liveRecord(a.entry.Group, key)
		switch {
		case err != nil:
			return nil, err
		case !ok:
		case record.Fingerprint != w.Fingerprint:
			return commands.ErrKeyReused, nil
		case key == w.RecordKey:
			r.receipt.Index, r.receipt.Outcome = commands.CutIndex(record.Result)
			r.ended = true
			return nil, nil
		default:
			r.skipped = commands.ItemsDone(commands.Items(w.Operations...)+w.Following, record.Result)
		}
	}
	return nil, nil
}

// recordFormer stores in a group that a command has ended the part under its former key.
func (a *Applier) recordFormer(col *catalog.Collection, group uint32, w *commands.Write, refusal error) {
	if w.RecordKey == ([16]byte{}) {
		return
	}

	outcome := commands.WithIndex(a.entry.Index, commands.EncodeOutcome(refusal, w.Result))
	record := storage.IdempotencyRecord{Time: a.entry.Time, Fingerprint: w.Fingerprint, Result: outcome}
	a.putRecord(col, group, w.RecordKey, record)
}

// recordFormerProgress stores that the first items of a command are done, if it has a key for that.
func (a *Applier) recordFormerProgress(col *catalog.Collection, w *commands.Write, done int) {
	if w.ProgressKey == ([16]byte{}) {
		return
	}

	left := commands.Items(w.Operations...) + w.Following - done
	record := storage.IdempotencyRecord{Time: a.entry.Time, Fingerprint: w.Fingerprint, Result: commands.EncodeProgress(left)}
	a.putRecord(col, a.entry.Group, w.ProgressKey, record)
}
