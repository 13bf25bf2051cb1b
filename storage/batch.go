package storage

import (
	"errors"
	"fmt"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
)

// BatchBytesMax is the maximum size of a batch. Pebble's own limit is 4 GiB. Callers stay far below
// it: they watch Batch.Size, and commit or roll back in time.
const BatchBytesMax = 3 << 30

// Batch collects changes that become visible and durable together or not at all. Its reads see its
// own writes. Setters copy their arguments and return no error. If a setter fails, Commit returns
// the first error and changes nothing. Only one goroutine may use a batch.
type Batch struct {
	Reader // the latest state, including the batch's own writes

	store *Store
	batch *pebble.Batch // nil once committed or closed
	slots pebble.Batch  // changes of slot rows that batch does not have yet; see slotrows.go
	err   error         // the first error of a setter
	size  Size

	changes map[string]*regionChange // by prefix; see garbage.go
	last    *regionChange            // the latest one in use
	streams map[stream]int           // bytes written; see load.go
	value   []byte                   // reused to encode rows
}

// Size says how much a batch has read and written. It counts keys and values, so it does not depend
// on how Pebble stores them, and is the same on all replicas.
type Size struct {
	Read    int // bytes
	Written int // bytes
	Rows    int // that were read, written or deleted
	Charged int // bytes that stand for other work; see Batch.Charge
}

// RowBytes is about the memory that a row in a batch takes besides its key and its value.
const RowBytes = 64

// Bytes returns one number for the memory and the work that the size stands for.
func (s Size) Bytes() int { return s.Read + s.Written + s.Rows*RowBytes + s.Charged }

// Since returns how much the size has grown since an earlier size of the same batch.
func (s Size) Since(earlier Size) Size {
	return Size{Read: s.Read - earlier.Read, Written: s.Written - earlier.Written, Rows: s.Rows - earlier.Rows,
		Charged: s.Charged - earlier.Charged}
}

// Size returns how much the batch has read and written. Writes that were rolled back still count.
func (b *Batch) Size() Size { return b.size }

// Charge adds work to the size of the batch, in the bytes that could be read in the same time. The
// amount must be the same on all replicas.
func (b *Batch) Charge(bytes int) { b.size.Charged += bytes }

// Savepoint is a state of a batch to which Rollback can return.
type Savepoint struct {
	length int
	count  uint32
	err    error
}

// Savepoint returns the present state of the batch. It costs next to nothing.
func (b *Batch) Savepoint() Savepoint {
	batch := b.whole()
	return Savepoint{batch.Len(), batch.Count(), b.err}
}

// Rollback discards the writes since a savepoint, and their errors. It copies all earlier writes,
// because Pebble cannot remove any. No scan of the batch may be running.
func (b *Batch) Rollback(to Savepoint) {
	b.err = to.err
	b.slots.Reset()
	if b.batch.Count() <= to.count {
		return
	}
	old, repr := b.batch, b.batch.Repr()[:to.length]
	batchrepr.SetCount(repr, to.count)
	var kept pebble.Batch
	b.batch = b.store.db.NewIndexedBatch()
	b.fail(errors.Join(kept.SetRepr(repr), b.batch.Apply(&kept, nil), old.Close()))
}

// NewBatch returns an empty batch. The caller commits or closes it. If an earlier batch had a very
// large row, NewBatch may wait for compactions.
func (s *Store) NewBatch() *Batch {
	s.awaitMerges()
	batch := s.db.NewIndexedBatch() // it only allocates, so the store may be closed
	b := &Batch{store: s, batch: batch}
	b.Reader = Reader{r: batchReader{b}, users: s.users, counted: &b.size, rowsRead: s.rowsRead}
	return b
}

// Close discards the batch. After a commit it does nothing.
func (b *Batch) Close() error {
	if b.batch == nil {
		return nil
	}
	batch := b.batch
	b.batch = nil
	return batch.Close()
}

// Commit makes the batch visible to readers, and returns a function that waits until it is durable.
// Any goroutine may call that function, more than once. If it returns an error, Options.Fatal was
// called with that error. The batch cannot be used again, whether Commit succeeds or not.
func (b *Batch) Commit() (durable func() error, err error) {
	if err := b.users.enter(); err != nil {
		return nil, errors.Join(err, b.Close())
	}
	defer b.users.leave()
	batch, err := b.take()
	if err != nil {
		return nil, err
	}
	if err := b.store.direct.commit(batch, b.store.db.ApplyNoSyncWait, pebble.Sync); err != nil {
		return nil, errors.Join(fmt.Errorf("commit: %w", err), batch.Close())
	}
	// If Pebble cannot write its log, it calls Store.fail, which ends a server. A program
	// that embeds the store goes on, and Pebble's commit then returns no error. So check here.
	if err := b.store.failure(); err != nil {
		return nil, err
	}
	return sync.OnceValue(func() error {
		if err := batch.SyncWait(); err != nil {
			b.store.fail(fmt.Errorf("write-ahead log: %w", err))
		}
		if err := b.store.failure(); err != nil {
			return err
		}
		return batch.Close()
	}), nil
}

// CommitUnsynced makes the batch visible without waiting for the disk. It becomes durable together
// with the next durable batch, and a power cut before that may lose it. Use it for housekeeping
// that will be repeated if lost, such as TrimChanges.
func (b *Batch) CommitUnsynced() error {
	if err := b.users.enter(); err != nil {
		return errors.Join(err, b.Close())
	}
	defer b.users.leave()
	batch, err := b.take()
	if err != nil {
		return err
	}
	err = b.store.direct.commit(batch, b.store.db.Apply, pebble.NoSync)
	if err == nil {
		err = b.store.failure()
	}
	if err != nil {
		return fmt.Errorf("commit: %w", err)
	}
	return batch.Close()
}

// take returns the Pebble batch to commit. After that, b cannot be used again.
func (b *Batch) take() (*pebble.Batch, error) {
	if b.batch == nil {
		return nil, errors.New("commit: the batch was committed or closed before")
	}
	batch := b.whole()
	err := b.err
	if err == nil {
		err = b.store.failure()
	}
	if err == nil && b.store.readOnly {
		err = fmt.Errorf("data directory %q is open for reading only", b.store.dir)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("commit: %w", err), b.Close())
	}
	b.batch = nil
	b.store.garbage.add(b.changes, batch.Len())
	b.store.noteCommit(b.streams, batch.Len())
	return batch, nil
}

// PutPoint writes the row of a point.
func (b *Batch) PutPoint(shard uint32, id api.PointID, row PointRow) {
	b.countStream(stream{set: VectorSet{Shard: shard}, points: true}, len(row.Payload))
	b.value = encodePoint(b.value, row)
	b.set(pointKey(shard, id), b.value)
}

// DeletePoint removes the row of a point.
func (b *Batch) DeletePoint(shard uint32, id api.PointID) { b.delete(pointKey(shard, id)) }

// PutSlot writes the row of a slot.
func (b *Batch) PutSlot(shard, slot uint32, row SlotRow) {
	b.value = encodeSlot(b.value, row)
	b.set(slotKey(shard, slot), b.value)
}

// DeleteSlot frees a slot.
func (b *Batch) DeleteSlot(shard, slot uint32) { b.delete(slotKey(shard, slot)) }

// PutVector writes a dense vector, or all rows of a multivector, at a slot. It keeps the exact
// bits.
func (b *Batch) PutVector(set VectorSet, slot uint32, v []float32) {
	b.value = encodeVector(b.value, v)
	b.countStream(stream{set: set}, len(b.value))
	b.set(vectorKey(set, slot), b.value)
}

// PutSparse writes a sparse vector at a slot.
func (b *Batch) PutSparse(set VectorSet, slot uint32, indices []uint32, values []float32) {
	value := encodeSparse(indices, values)
	b.countStream(stream{set: set}, len(value))
	b.set(vectorKey(set, slot), value)
}

// DeleteVector removes the vector at a slot.
func (b *Batch) DeleteVector(set VectorSet, slot uint32) { b.delete(vectorKey(set, slot)) }

// DropVectors removes all vectors of a set. The rows of points and slots still list these vectors.
func (b *Batch) DropVectors(set VectorSet) { b.drop(set.prefix()) }

// AppendChange records in the shard's change feed that the log entry with the given index changed
// these slots. A second call for the same index replaces the first record.
func (b *Batch) AppendChange(shard uint32, index uint64, slots []uint32) {
	b.set(changeKey(shard, index), encodeChange(slots))
}

// trimmedSinglyMax is how many entries TrimChanges deletes one by one. Deleting a range makes
// Pebble flush within dropDelay, and each flush causes a compaction. That would be most of what a
// store with few writes has to write.
const trimmedSinglyMax = 10_000

// TrimChanges removes the entries of the shard's change feed whose index is at most upTo.
func (b *Batch) TrimChanges(shard uint32, upTo uint64) {
	first := shardPrefix(shard, subChange)
	end := prefixEnd(first)
	if upTo+1 != 0 {
		end = changeKey(shard, upTo+1)
	}
	var indexes []uint64
	err := b.scan(first, end, func(k parsedKey, _ []byte) (bool, error) {
		indexes = append(indexes, k.index)
		return len(indexes) <= trimmedSinglyMax, nil
	})
	if err != nil || len(indexes) > trimmedSinglyMax { // a range also removes unreadable entries
		b.deleteRange(first, end)
		return
	}
	for _, index := range indexes {
		b.delete(changeKey(shard, index))
	}
}

// PutPosting records that the slot's payload has the term at a field. The term must have 1 to
// TermBytesMax bytes.
func (b *Batch) PutPosting(shard uint32, field uint16, term string, slot uint32) {
	if len(term) == 0 || len(term) > TermBytesMax {
		b.fail(fmt.Errorf("term of %d bytes: must be from 1 to %d", len(term), TermBytesMax))
		return
	}
	b.set(postingKey(shard, field, term, slot), encodePosting())
}

// DeletePosting removes a posting that PutPosting has written.
func (b *Batch) DeletePosting(shard uint32, field uint16, term string, slot uint32) {
	b.delete(postingKey(shard, field, term, slot))
}

// DropPostings removes all postings of a field.
func (b *Batch) DropPostings(shard uint32, field uint16) { b.drop(postingPrefix(shard, field)) }

// DropShard removes all points, slots, vectors, postings and changes of a shard.
func (b *Batch) DropShard(shard uint32) { b.drop(kindPrefix(kindShard, shard)) }

// DropGroup removes the applied index of a group, and its idempotency records.
func (b *Batch) DropGroup(group uint32) {
	b.delete(appliedKey(group))
	for _, kind := range []byte{kindIdempotency, kindExpiry} {
		prefix := kindPrefix(kind, group)
		b.deleteRange(prefix, prefixEnd(prefix))
	}
}

// SetApplied records how far a group's log has been applied.
func (b *Batch) SetApplied(group uint32, a Applied) { b.set(appliedKey(group), encodeApplied(a)) }

// SetLogHash records the log hash (see logentry.LogHash) of the batch's last log entry, which has
// the given index.
func (b *Batch) SetLogHash(index uint64, t logentry.LogHash) {
	b.set(logHashKey, encodeLogHash(index, t))
}

// PutIdempotencyRecord stores the result of a write under its idempotency key. It replaces any
// earlier result.
func (b *Batch) PutIdempotencyRecord(group uint32, key [16]byte, record IdempotencyRecord) {
	old, ok, err := b.IdempotencyRecord(group, key)
	if err != nil {
		b.fail(err)
		return
	}
	if ok && old.Time != record.Time {
		b.delete(expiryKey(group, old.Time, key))
	}
	b.set(expiryKey(group, record.Time, key), encodeExpiry())
	b.set(idempotencyKey(group, key), encodeIdempotencyRecord(record))
}

// ExpireIdempotencyRecords removes idempotency records of a group for which IdempotencyRecord.Time
// < before. It removes at most limit records, the oldest first, and returns how many it removed. A
// call takes longer if the previous call removed many records. So expire some every second rather
// than one at every write.
func (b *Batch) ExpireIdempotencyRecords(group uint32, before int64, limit int) (n int, err error) {
	if limit <= 0 {
		return 0, nil
	}
	var expired []parsedKey
	err = b.scan(kindPrefix(kindExpiry, group), expiryPrefix(group, before),
		func(k parsedKey, value []byte) (bool, error) {
			if err := decodeExpiry(value); err != nil {
				return false, damaged(k, err)
			}
			expired = append(expired, k)
			return len(expired) < limit, nil
		})
	if err != nil {
		return 0, err
	}
	for _, k := range expired {
		b.delete(expiryKey(group, k.time, k.idempotency))
		b.delete(idempotencyKey(group, k.idempotency))
	}
	return len(expired), nil
}

// PutMeta writes a meta entry: a small value whose name has 1 to 2,048 bytes.
func (b *Batch) PutMeta(key string, value []byte) {
	if len(key) == 0 || len(key) > metaKeyMax {
		b.fail(fmt.Errorf("meta key of %d bytes: must be from 1 to %d", len(key), metaKeyMax))
		return
	}
	b.set(metaKey(key), encodeMeta(value))
}

// DeleteMeta removes a meta entry.
func (b *Batch) DeleteMeta(key string) { b.delete(metaKey(key)) }

// PutRow writes a row of a table. The key must have 1 to 8,192 bytes. The caller decides which
// tables there are and what their rows contain.
func (b *Batch) PutRow(table byte, key, value []byte) {
	if b.rowKey(key) {
		b.set(tableKey(table, key), encodeMeta(value))
	}
}

// DeleteRow removes a row of a table.
func (b *Batch) DeleteRow(table byte, key []byte) {
	if b.rowKey(key) {
		row := tableKey(table, key)
		b.countValue(row)
		b.delete(row)
	}
}

// DropRows removes the rows of a table whose keys begin with the given bytes; nil: all rows.
func (b *Batch) DropRows(table byte, begin []byte) { b.drop(tableKey(table, begin)) }

// DiscardRows tells the store that DropRows removes values of about this size. The store itself
// only counts values that it has flushed.
func (b *Batch) DiscardRows(table byte, bytes int) { b.count(tableKey(table, nil), bytes, 0) }

func (b *Batch) rowKey(key []byte) bool {
	if len(key) == 0 || len(key) > tableKeyMax {
		b.fail(fmt.Errorf("key of a row with %d bytes: must be from 1 to %d", len(key), tableKeyMax))
		return false
	}
	return true
}

func (b *Batch) set(key, value []byte) {
	if b.room(len(key) + len(value)) {
		b.count(key, 0, len(key)+len(value))
		b.fail(b.target(key).Set(key, value, nil))
		if len(value) > largeRowBytes {
			b.store.load.largeRow.Store(int64(len(value)))
		}
	}
}

func (b *Batch) delete(key []byte) {
	if b.room(len(key)) {
		b.count(key, len(key)+rowOverhead, 0)
		b.fail(b.target(key).Delete(key, nil))
	}
}

func (b *Batch) deleteRange(start, end []byte) {
	if b.room(len(start) + len(end)) {
		b.fail(b.whole().DeleteRange(start, end, nil))
	}
}

// room counts a row with the given number of bytes, and reports whether it still fits into the
// batch. If not, it records an error.
func (b *Batch) room(bytes int) bool {
	b.size.Written += bytes
	b.size.Rows++
	switch {
	case b.err != nil:
		return false
	case b.batch == nil:
		b.fail(errors.New("the batch was committed or closed before"))
	case b.batch.Len()+b.slots.Len()+bytes > BatchBytesMax:
		b.fail(fmt.Errorf("batch of more than %d bytes", BatchBytesMax))
	}
	return b.err == nil
}

// fail records the first error, which Commit returns.
func (b *Batch) fail(err error) {
	if b.err == nil {
		b.err = err
	}
}
