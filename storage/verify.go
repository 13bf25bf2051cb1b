package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/vectord/vectord/api"
)

const (
	verifyProblemsMax = 100     // number of problems to describe; further ones are only counted
	verifyStep        = 1 << 12 // number of keys between checks of the context and calls of progress
)

// Report is the result of Verify.
type Report struct {
	Keys               uint64 // number of keys read
	Points             uint64
	Slots              uint64
	Vectors            uint64
	Postings           uint64
	Changes            uint64
	IdempotencyRecords uint64
	Meta               uint64
	Rows               uint64 // rows of the scheduler's tables

	ProblemCount uint64
	Problems     []string // descriptions of the first 100 problems
}

// Add adds the report on another store.
func (r *Report) Add(other Report) {
	r.Keys += other.Keys
	r.Points += other.Points
	r.Slots += other.Slots
	r.Vectors += other.Vectors
	r.Postings += other.Postings
	r.Changes += other.Changes
	r.IdempotencyRecords += other.IdempotencyRecords
	r.Meta += other.Meta
	r.Rows += other.Rows
	r.ProblemCount += other.ProblemCount
	r.Problems = append(r.Problems, other.Problems[:min(len(other.Problems), verifyProblemsMax-len(r.Problems))]...)
}

// Verify reads every key in the store and verifies every checksum. It also checks that points,
// slots and vectors refer to each other correctly, and likewise idempotency records and their
// expiries. It continues after problems, and returns an error only if ctx ends or the store cannot
// be read at all. progress, if not nil, is called now and then with the number of keys read so far.
//
// Derived files have their own checksums, which the code that owns them verifies. Reading the
// rows also verifies Pebble's own checksums of their blocks. If the store is read-only, Verify also
// reads the other blocks of the tables, such as Bloom filters.
func (s *Store) Verify(ctx context.Context, progress func(keys uint64)) (Report, error) {
	snapshot := s.NewSnapshot()
	v := verifier{r: snapshot.Reader}
	for _, d := range s.damages {
		v.problem("%v", d)
	}
	err := v.run(ctx, &pebble.IterOptions{}, progress)
	if err == nil && v.report.ProblemCount == 0 {
		if err = s.db.CheckTables(ctx); IsDamage(err) {
			v.problem("%v", err)
			err = nil
		}
	}
	return v.report, errors.Join(err, snapshot.Close())
}

// VerifyShard does the same as Verify for the rows of one shard.
func (s *Store) VerifyShard(ctx context.Context, shard uint32) (Report, error) {
	prefix := kindPrefix(kindShard, shard)
	v := verifier{r: s.Reader}
	err := v.run(ctx, &pebble.IterOptions{LowerBound: prefix, UpperBound: prefixEnd(prefix)}, nil)
	return v.report, err
}

type verifier struct {
	r      Reader
	report Report
}

func (v *verifier) run(ctx context.Context, rows *pebble.IterOptions, progress func(keys uint64)) error {
	if err := v.r.users.enter(); err != nil {
		return err
	}
	defer v.r.users.leave()
	it, err := v.r.r.NewIter(rows)
	if err != nil {
		return fmt.Errorf("verify: %w", err)
	}
	var unreadable error
	for valid := it.First(); valid; valid = it.Next() {
		if v.report.Keys%verifyStep == 0 {
			if ctx.Err() != nil {
				return errors.Join(fmt.Errorf("verify: %w", context.Cause(ctx)), it.Close())
			}
			if progress != nil {
				progress(v.report.Keys)
			}
		}
		v.report.Keys++
		if unreadable = v.check(it); unreadable != nil {
			break
		}
	}
	// An unreadable block ends the iteration. The report says that the rest was not read.
	if err := cmp.Or(it.Close(), unreadable); err != nil {
		v.problem("reading stopped after %d keys: %v", v.report.Keys, err)
	}
	return nil
}

// check checks the iterator's current entry. It returns an error if the entry refers to a damaged
// block of a table. Thousands of entries may do so, and each read of such a block takes many
// milliseconds, because Pebble tries to find the flipped bit.
func (v *verifier) check(it *pebble.Iterator) error {
	k, ok := parseKey(it.Key())
	if !ok {
		v.problem("%s", keyText(it.Key()))
		return nil
	}
	value, err := it.ValueAndErr()
	if err == nil {
		err = v.checkEntry(k, value)
	}
	if pebble.IsCorruptionError(err) {
		return err
	}
	if err != nil {
		v.problem("%s: %v", k, err)
	}
	return nil
}

// checkEntry counts one entry, and checks its value and references.
func (v *verifier) checkEntry(k parsedKey, value []byte) error {
	switch k.kind {
	case kindApplied:
		_, err := decodeApplied(value)
		return err
	case kindMeta:
		v.report.Meta++
		_, err := unseal(value)
		return err
	case kindTable:
		v.report.Rows++
		_, err := unseal(value)
		return err
	case kindExpiry:
		if err := decodeExpiry(value); err != nil {
			return err
		}
		return v.expectIdempotencyRecord(k)
	case kindIdempotency:
		v.report.IdempotencyRecords++
		record, err := decodeIdempotencyRecord(value)
		if err != nil {
			return err
		}
		return v.expectKey(expiryKey(k.group, record.Time, k.idempotency))
	}
	switch k.sub {
	case subPoint:
		v.report.Points++
		row, err := decodePoint(value)
		if err != nil {
			return err
		}
		return v.expectSlot(k.shard, row.Slot, k.id)
	case subSlot:
		v.report.Slots++
		row, err := decodeSlot(value)
		if err != nil {
			return err
		}
		errs := []error{v.expectPoint(k.shard, row.ID, k.slot)}
		for _, number := range row.Vectors {
			errs = append(errs, v.expectVector(VectorSet{k.shard, number}, k.slot))
		}
		return errors.Join(errs...)
	case subVector:
		v.report.Vectors++
		if _, err := decodeVector(nil, value); err != nil {
			return err
		}
		return v.expectHolder(k)
	case subPosting:
		v.report.Postings++
		if err := decodePosting(value); err != nil {
			return err
		}
		return v.expectInUse(k.shard, k.slot)
	default:
		v.report.Changes++
		_, err := decodeChange(nil, value)
		return err
	}
}

// expectSlot returns an error unless the slot belongs to the point.
func (v *verifier) expectSlot(shard, slot uint32, id api.PointID) error {
	owner, ok, err := v.r.Slot(shard, slot)
	switch {
	case err != nil:
		return err
	case !ok:
		return fmt.Errorf("slot %d is free", slot)
	case owner.ID != id:
		return fmt.Errorf("slot %d belongs to point %s", slot, owner.ID)
	}
	return nil
}

func (v *verifier) expectInUse(shard, slot uint32) error {
	_, ok, err := v.r.Slot(shard, slot)
	if err == nil && !ok {
		err = fmt.Errorf("slot %d is free", slot)
	}
	return err
}

// expectVector returns an error if the slot has no vector in the set, unless the whole set is
// empty. A set is empty after its name was dropped, although rows still list the vectors.
func (v *verifier) expectVector(set VectorSet, slot uint32) error {
	err := v.expectKey(vectorKey(set, slot))
	if err == nil {
		return nil
	}
	dropped := true
	prefix := set.prefix()
	scanErr := v.r.scan(prefix, prefixEnd(prefix), func(parsedKey, []byte) (bool, error) {
		dropped = false
		return false, nil
	})
	if dropped && scanErr == nil {
		return nil
	}
	return errors.Join(err, scanErr)
}

// expectHolder returns an error unless the slot of a vector is in use and lists the vector.
func (v *verifier) expectHolder(k parsedKey) error {
	row, ok, err := v.r.Slot(k.shard, k.slot)
	switch {
	case err != nil:
		return err
	case !ok:
		return fmt.Errorf("slot %d is free", k.slot)
	case !slices.Contains(row.Vectors, k.number):
		return fmt.Errorf("slot %d has the vectors %v", k.slot, row.Vectors)
	}
	return nil
}

func (v *verifier) expectPoint(shard uint32, id api.PointID, slot uint32) error {
	row, ok, err := v.r.Point(shard, id)
	switch {
	case err != nil:
		return err
	case !ok:
		return fmt.Errorf("point %s does not exist", id)
	case row.Slot != slot:
		return fmt.Errorf("point %s is at slot %d", id, row.Slot)
	}
	return nil
}

func (v *verifier) expectIdempotencyRecord(expiry parsedKey) error {
	record, ok, err := v.r.IdempotencyRecord(expiry.group, expiry.idempotency)
	switch {
	case err != nil:
		return err
	case !ok:
		return errors.New("the idempotency record does not exist")
	case record.Time != expiry.time:
		return fmt.Errorf("the idempotency record is of time %d", record.Time)
	}
	return nil
}

// expectKey returns an error unless the key exists. It does not check the value, because Verify
// checks every value when it reaches its key.
func (v *verifier) expectKey(key []byte) error {
	ok, err := v.r.get(key, func([]byte) error { return nil })
	if err == nil && !ok {
		err = fmt.Errorf("%s is missing", keyText(key))
	}
	return err
}

func (v *verifier) problem(format string, args ...any) {
	v.report.ProblemCount++
	if len(v.report.Problems) < verifyProblemsMax {
		v.report.Problems = append(v.report.Problems, fmt.Sprintf(format, args...))
	}
}
