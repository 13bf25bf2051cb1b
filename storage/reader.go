package storage

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/internal/logentry"
)

// Reader reads one state of the store. Store, Snapshot and Batch embed it. If a method says that an
// argument of a callback is valid during the callback, the callback must copy what it wants to
// keep. If a callback returns an error, the scan ends and returns that error unchanged. Callbacks
// may read, but must not change a Batch that they scan.
type Reader struct {
	r        pebble.Reader
	users    *users         // of the store; nil for a snapshot that keeps the store open
	direct   *directReader  // only the reader of a Store that can be written has one
	counted  *Size          // of the batch; nil for other readers
	rowsRead *atomic.Uint64 // of the store, see Metrics
}

// count notes that a row was read.
func (r Reader) count(key, value []byte) {
	if r.counted != nil {
		r.counted.Read += len(key) + len(value)
		r.counted.Rows++
	}
}

// Point returns the row of a point, and whether the point exists. The caller owns the payload.
func (r Reader) Point(shard uint32, id api.PointID) (row PointRow, ok bool, err error) {
	ok, err = r.get(pointKey(shard, id), func(value []byte) error {
		row, err = decodePoint(value)
		row.Payload = slices.Clone(row.Payload)
		return err
	})
	return row, ok, err
}

// Slot returns the row of a slot, and whether the slot is in use.
func (r Reader) Slot(shard, slot uint32) (row SlotRow, ok bool, err error) {
	ok, err = r.get(slotKey(shard, slot), func(value []byte) error {
		row, err = decodeSlot(value)
		return err
	})
	return row, ok, err
}

// Vector returns the components of the vector at a slot, and whether there is a vector. The result
// reuses the memory of dst.
func (r Reader) Vector(set VectorSet, slot uint32, dst []float32) (v []float32, ok bool, err error) {
	v = dst[:0]
	ok, err = r.get(vectorKey(set, slot), func(value []byte) error {
		v, err = decodeVector(v, value)
		return err
	})
	return v, ok, err
}

// Sparse returns the sparse vector at a slot, and whether there is one.
func (r Reader) Sparse(set VectorSet, slot uint32) (indices []uint32, values []float32, ok bool, err error) {
	ok, err = r.get(vectorKey(set, slot), func(value []byte) error {
		indices, values, err = decodeSparse(nil, nil, value)
		return err
	})
	return indices, values, ok, err
}

// ScanSparse calls fn for every sparse vector of a set, in ascending order of slots. The vector is
// valid during fn.
func (r Reader) ScanSparse(set VectorSet, fn func(slot uint32, indices []uint32, values []float32) error) error {
	prefix := set.prefix()
	var indices []uint32
	var values []float32
	return r.scan(prefix, prefixEnd(prefix), func(k parsedKey, value []byte) (_ bool, err error) {
		if indices, values, err = decodeSparse(indices[:0], values[:0], value); err != nil {
			return false, damaged(k, err)
		}
		return true, fn(k.slot, indices, values)
	})
}

// Vectors calls fn for each of the given slots that has a vector, in the given order. Consecutive
// slots are fastest. v is valid during fn. A Store may read each vector from another state.
func (r Reader) Vectors(set VectorSet, slots []uint32, fn func(slot uint32, v []float32) error) (err error) {
	v := vectorBuffers.Get().(*[]float32)
	defer vectorBuffers.Put(v)
	for len(slots) > 0 && err == nil {
		run := 1
		for run < len(slots) && int64(slots[run])-int64(slots[0]) == int64(run) {
			run++
		}
		if run < scannedRunMin {
			var ok bool
			if *v, ok, err = r.Vector(set, slots[0], *v); ok {
				err = fn(slots[0], *v)
			}
			slots = slots[1:]
			continue
		}
		last := slots[run-1]
		err = r.scan(vectorKey(set, slots[0]), append(vectorKey(set, last), 0),
			func(k parsedKey, value []byte) (_ bool, err error) {
				if *v, err = decodeVector((*v)[:0], value); err != nil {
					return false, damaged(k, err)
				}
				return k.slot < last, fn(k.slot, *v) // a step beyond the last one would read another block
			})
		slots = slots[run:]
	}
	return err
}

// scannedRunMin is the number of consecutive slots from which a scan is cheaper than their lookups.
// A scan seeks in all levels, and a lookup ends at the first level that has the row.
const scannedRunMin = 4

var vectorBuffers = sync.Pool{New: func() any { return new([]float32) }}

// ScanPoints calls fn for the points of a shard in ascending order of ids, until fn returns false.
// It starts with the first id that is not less than *from, or with the first point if from is nil.
// row.Payload is valid during fn.
func (r Reader) ScanPoints(shard uint32, from *api.PointID,
	fn func(id api.PointID, row PointRow) (more bool, err error)) error {
	prefix := shardPrefix(shard, subPoint)
	start := prefix
	if from != nil {
		start = pointKey(shard, *from)
	}
	return r.scan(start, prefixEnd(prefix), func(k parsedKey, value []byte) (more bool, err error) {
		row, err := decodePoint(value)
		if err != nil {
			return false, damaged(k, err)
		}
		return fn(k.id, row)
	})
}

// ScanSlots calls fn for every slot in use, in ascending order.
func (r Reader) ScanSlots(shard uint32, fn func(slot uint32, row SlotRow) error) error {
	return r.ScanSlotsFrom(shard, 0, func(slot uint32, row SlotRow) (bool, error) { return true, fn(slot, row) })
}

// ScanSlotsFrom calls fn for the slots in use, in ascending order, until fn returns false. It skips
// slots with lower numbers than the given slot.
func (r Reader) ScanSlotsFrom(shard, from uint32, fn func(slot uint32, row SlotRow) (more bool, err error)) error {
	return r.scan(slotKey(shard, from), prefixEnd(shardPrefix(shard, subSlot)),
		func(k parsedKey, value []byte) (bool, error) {
			row, err := decodeSlot(value)
			if err != nil {
				return false, damaged(k, err)
			}
			return fn(k.slot, row)
		})
}

// ScanVectors calls fn for every dense vector or multivector of a set, in ascending order of slots.
// v is valid during fn.
func (r Reader) ScanVectors(set VectorSet, fn func(slot uint32, v []float32) error) error {
	prefix := set.prefix()
	var v []float32
	return r.scan(prefix, prefixEnd(prefix), func(k parsedKey, value []byte) (_ bool, err error) {
		if v, err = decodeVector(v[:0], value); err != nil {
			return false, damaged(k, err)
		}
		return true, fn(k.slot, v)
	})
}

// ScanPostings calls fn for every posting of a field. Postings come in ascending order of term and
// slot, provided that no term is a prefix of another. The term is valid during fn.
func (r Reader) ScanPostings(shard uint32, field uint16, fn func(term []byte, slot uint32) error) error {
	prefix := postingPrefix(shard, field)
	return r.scan(prefix, prefixEnd(prefix), func(k parsedKey, value []byte) (bool, error) {
		if err := decodePosting(value); err != nil {
			return false, damaged(k, err)
		}
		return true, fn(k.term, k.slot)
	})
}

// Changes calls fn for the entries of the shard's change feed, in ascending order of their indexes.
// It skips all entries up to the given index. The slots are valid during fn.
func (r Reader) Changes(shard uint32, after uint64, fn func(index uint64, slots []uint32) error) error {
	if after == math.MaxUint64 {
		return nil
	}
	var slots []uint32
	end := prefixEnd(shardPrefix(shard, subChange))
	return r.scan(changeKey(shard, after+1), end, func(k parsedKey, value []byte) (_ bool, err error) {
		if slots, err = decodeChange(slots[:0], value); err != nil {
			return false, damaged(k, err)
		}
		return true, fn(k.index, slots)
	})
}

// Applied returns how far a group's log has been applied, or the zero value if no entry was
// applied.
func (r Reader) Applied(group uint32) (a Applied, err error) {
	_, err = r.get(appliedKey(group), func(value []byte) error {
		a, err = decodeApplied(value)
		return err
	})
	return a, err
}

// LastApplied returns the greatest index and the greatest time over all groups. If all groups share
// one log, the next entry of this log must have a greater index.
func (r Reader) LastApplied() (last Applied, err error) {
	err = r.ScanApplied(func(_ uint32, a Applied) error {
		last.Index = max(last.Index, a.Index)
		last.Time = max(last.Time, a.Time)
		return nil
	})
	return last, err
}

// LogHash returns the values of the last SetLogHash, or zeros if there were none.
func (r Reader) LogHash() (index uint64, t logentry.LogHash, err error) {
	_, err = r.get(logHashKey, func(value []byte) error {
		index, t, err = decodeLogHash(value)
		return err
	})
	return index, t, err
}

// ScanApplied calls fn for every group with an applied entry, in ascending order.
func (r Reader) ScanApplied(fn func(group uint32, a Applied) error) error {
	prefix := []byte{kindApplied}
	return r.scan(prefix, prefixEnd(prefix), func(k parsedKey, value []byte) (bool, error) {
		a, err := decodeApplied(value)
		if err != nil {
			return false, damaged(k, err)
		}
		return true, fn(k.group, a)
	})
}

// IdempotencyRecord returns the record that is stored under an idempotency key, and whether there
// is one. The caller owns its Result.
func (r Reader) IdempotencyRecord(group uint32, key [16]byte) (record IdempotencyRecord, ok bool, err error) {
	ok, err = r.get(idempotencyKey(group, key), func(value []byte) error {
		record, err = decodeIdempotencyRecord(value)
		record.Result = slices.Clone(record.Result)
		return err
	})
	return record, ok, err
}

// ScanIdempotencyRecords calls fn for the idempotency records of a group in ascending order of
// idempotency keys, until fn returns false. It skips keys that are less than the given key.
// record.Result is valid during fn.
func (r Reader) ScanIdempotencyRecords(group uint32, from [16]byte,
	fn func(key [16]byte, record IdempotencyRecord) (more bool, err error)) error {
	return r.scan(idempotencyKey(group, from), prefixEnd(kindPrefix(kindIdempotency, group)),
		func(k parsedKey, value []byte) (bool, error) {
			record, err := decodeIdempotencyRecord(value)
			if err != nil {
				return false, damaged(k, err)
			}
			return fn(k.idempotency, record)
		})
}

// PointBytes returns the approximate size on disk of the rows of a shard's points. It counts
// tables, but not memtables.
func (s *Store) PointBytes(shard uint32) (int64, error) {
	return s.diskBytes(shardPrefix(shard, subPoint))
}

// VectorBytes returns the approximate size on disk of the vectors of a set. It counts tables, but
// not memtables.
func (s *Store) VectorBytes(set VectorSet) (int64, error) { return s.diskBytes(set.prefix()) }

func (s *Store) diskBytes(prefix []byte) (int64, error) {
	if err := s.users.enter(); err != nil {
		return 0, err
	}
	defer s.users.leave()
	bytes, err := s.db.EstimateDiskUsage(prefix, prefixEnd(prefix))
	if err != nil {
		return 0, fmt.Errorf("estimate the size on disk: %w", err)
	}
	return int64(bytes), nil
}

// ScanMeta calls fn for every meta entry, in ascending order of keys. The value is valid during fn.
func (r Reader) ScanMeta(fn func(key string, value []byte) error) error {
	prefix := []byte{kindMeta}
	return r.scan(prefix, prefixEnd(prefix), func(k parsedKey, value []byte) (bool, error) {
		body, err := unseal(value)
		if err != nil {
			return false, damaged(k, err)
		}
		return true, fn(k.name, body)
	})
}

// Row returns the row of a table that is stored under a key, and whether there is one. The caller
// owns the row.
func (r Reader) Row(table byte, key []byte) (row []byte, ok bool, err error) {
	ok, err = r.get(tableKey(table, key), func(value []byte) error {
		body, err := unseal(value)
		row = slices.Clone(body)
		return err
	})
	return row, ok, err
}

// ScanRows calls fn for the rows of a table in ascending order of keys, until fn returns false. It
// skips keys that are less than the given key. The key and the row are valid during fn.
func (r Reader) ScanRows(table byte, from []byte, fn func(key, row []byte) (more bool, err error)) error {
	return r.scan(tableKey(table, from), prefixEnd(tableKey(table, nil)), unsealed(fn))
}

// ScanRowsBack calls fn for the rows of a table in descending order of keys, until fn returns
// false. It visits the keys in [from, before). The key and the row are valid during fn.
func (r Reader) ScanRowsBack(table byte, from, before []byte, fn func(key, row []byte) (more bool, err error)) error {
	return r.walk(tableKey(table, from), tableKey(table, before), (*pebble.Iterator).Last, (*pebble.Iterator).Prev, unsealed(fn))
}

func unsealed(fn func(key, row []byte) (more bool, err error)) func(k parsedKey, value []byte) (bool, error) {
	return func(k parsedKey, value []byte) (bool, error) {
		row, err := unseal(value)
		if err != nil {
			return false, damaged(k, err)
		}
		return fn(k.tableKey, row)
	}
}

// get calls decode with the value of a key, and reports whether there is one. The value is valid
// during decode.
func (r Reader) get(key []byte, decode func(value []byte) error) (bool, error) {
	if err := r.users.enter(); err != nil {
		return false, err
	}
	defer r.users.leave()
	r.rowsRead.Add(1)
	found, err := r.direct.get(key, decode)
	if !found {
		found, err = r.getFromPebble(key, decode)
	}
	if err != nil {
		return false, fmt.Errorf("read %s: %w", keyText(key), err)
	}
	return found, nil
}

func (r Reader) getFromPebble(key []byte, decode func(value []byte) error) (bool, error) {
	value, closer, err := r.r.Get(key)
	r.count(key, value)
	if errors.Is(err, pebble.ErrNotFound) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return true, errors.Join(decode(value), closer.Close())
}

// scan calls fn for the keys in [start, end) until fn returns false. The value is valid during fn.
func (r Reader) scan(start, end []byte, fn func(k parsedKey, value []byte) (more bool, err error)) error {
	return r.walk(start, end, (*pebble.Iterator).First, (*pebble.Iterator).Next, fn)
}

// walk does the same as scan, but the functions first and next determine the order of the keys.
func (r Reader) walk(start, end []byte, first, next func(*pebble.Iterator) bool,
	fn func(k parsedKey, value []byte) (more bool, err error)) (err error) {
	if err := r.users.enter(); err != nil {
		return err
	}
	defer r.users.leave()
	it, err := r.r.NewIter(&pebble.IterOptions{LowerBound: start, UpperBound: end})
	if err != nil {
		return fmt.Errorf("scan: %w", err)
	}
	defer func() { err = closeIter(it, err) }()

	rows := uint64(0)
	defer func() { r.rowsRead.Add(rows) }()
	for valid := first(it); valid; valid = next(it) {
		rows++
		k, ok := parseKey(it.Key())
		if !ok {
			return fmt.Errorf("scan: %s: %w", keyText(it.Key()), ErrDamaged)
		}
		value, err := it.ValueAndErr()
		if err != nil {
			return fmt.Errorf("read %s: %w", k, err)
		}
		r.count(it.Key(), value)
		if more, err := fn(k, value); err != nil || !more {
			return err
		}
	}
	return nil
}

// closeIter closes an iterator. It returns err, or if that is nil, the iterator's own error.
func closeIter(it *pebble.Iterator, err error) error {
	if closeErr := it.Close(); err == nil && closeErr != nil {
		return fmt.Errorf("scan: %w", closeErr)
	}
	return err
}

func damaged(k parsedKey, err error) error { return fmt.Errorf("read %s: %w", k, err) }
