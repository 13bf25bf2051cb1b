package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// Salvaged tells what Salvage has copied and what was lost.
type Salvaged struct {
	Points    uint64
	Rows      uint64 // rows of the catalog, the scheduler and idempotency records
	LostCount uint64
	Lost      []string // descriptions of the first 100 losses
}

// Add adds the result of another store.
func (s *Salvaged) Add(other Salvaged) {
	s.Points += other.Points
	s.Rows += other.Rows
	s.LostCount += other.LostCount
	s.Lost = append(s.Lost, other.Lost[:min(len(other.Lost), verifyProblemsMax-len(s.Lost))]...)
}

// salvageBatchBytes is the size at which Salvage commits a batch.
const salvageBatchBytes = 4 << 20

// Salvage copies all readable data to another store, which must be empty. It copies a point either
// with all its vectors or not at all. It omits postings, the change feed and derived files, because
// they can be rebuilt. If the damaged part contained a deletion or a newer version of a point, the
// copy has the older version. The result lists all ranges of keys where that is possible.
//
// Salvage can only read past damaged tables if the store was opened with Options.Scratch.
func (s *Store) Salvage(ctx context.Context, to *Store, progress func(points uint64)) (Salvaged, error) {
	if err := s.users.enter(); err != nil {
		return Salvaged{}, err
	}
	defer s.users.leave()
	inTables, err := s.db.Damages(ctx)
	if err != nil {
		return Salvaged{}, err
	}
	v := &salvager{from: s.Reader, to: to, batch: to.NewBatch()}
	for _, d := range slices.Concat(s.damages, inTables) {
		if d.Rows == nil {
			v.lose("%v", d)
			continue
		}
		v.lose("%v: rows from %s to %s may be missing, or older than the last acknowledged write", d,
			boundText(d.Rows.First, "the first one"), boundText(d.Rows.Last, "the last one"))
	}
	err = v.copy(ctx, progress)
	if err == nil {
		err = v.batch.CommitUnsynced() // Close makes it durable
	}
	return v.report, errors.Join(err, v.batch.Close())
}

type salvager struct {
	from   Reader
	to     *Store
	batch  *Batch
	report Salvaged
}

func (s *salvager) lose(format string, args ...any) {
	s.report.LostCount++
	if len(s.report.Lost) < verifyProblemsMax {
		s.report.Lost = append(s.report.Lost, fmt.Sprintf(format, args...))
	}
}

// copy copies the rows in the order of their keys.
func (s *salvager) copy(ctx context.Context, progress func(points uint64)) error {
	it, err := s.from.r.NewIter(nil)
	if err != nil {
		return err
	}
	for valid := it.First(); valid && err == nil; valid = it.Next() {
		if value, valueErr := it.ValueAndErr(); valueErr != nil {
			s.lose("%s: %v", keyText(it.Key()), valueErr)
		} else {
			s.row(it.Key(), value)
		}
		if s.batch.batch.Len() > salvageBatchBytes {
			if err = s.batch.CommitUnsynced(); err == nil {
				s.batch, err = s.to.NewBatch(), ctx.Err()
			}
			if progress != nil {
				progress(s.report.Points)
			}
		}
	}
	return errors.Join(err, it.Close())
}

// boundText describes an end of a range of damaged rows. It returns unknown if key is nil.
func boundText(key []byte, unknown string) string {
	if key == nil {
		return unknown
	}
	return keyText(key)
}

// row copies one row. For a point, it also copies the slot and the vectors.
func (s *salvager) row(key, value []byte) {
	k, ok := parseKey(key)
	if !ok {
		s.lose("%s", keyText(key))
		return
	}
	var err error
	switch {
	case k.kind == kindShard && k.sub == subPoint:
		err = s.point(k, value)
	case k.kind == kindShard && k.sub == subSlot:
		err = s.slot(k, value)
	case k.kind == kindShard, k.kind == kindExpiry:
		// Vectors are copied with their points, and expiries with their idempotency records.
		// Postings and changes can be rebuilt.
	case k.kind == kindIdempotency:
		var record IdempotencyRecord
		if record, err = decodeIdempotencyRecord(value); err == nil {
			s.batch.PutIdempotencyRecord(k.group, k.idempotency, record)
			s.report.Rows++
		}
	default:
		if _, err = unseal(value); err == nil {
			s.batch.set(key, value)
			s.report.Rows++
		}
	}
	if err != nil {
		s.lose("%s: %v", k, err)
	}
}

// point copies a point if its rows can be read and are consistent.
func (s *salvager) point(k parsedKey, value []byte) error {
	row, err := decodePoint(value)
	if err != nil {
		return err
	}
	slot, ok, err := s.from.Slot(k.shard, row.Slot)
	switch {
	case err != nil:
		return err
	case !ok:
		return fmt.Errorf("slot %d is free", row.Slot)
	case slot.ID != k.id:
		return fmt.Errorf("slot %d belongs to point %s", row.Slot, slot.ID)
	}
	type copied struct{ key, value []byte }
	var rows []copied
	check := verifier{r: s.from}
	for _, number := range slot.Vectors {
		set := VectorSet{k.shard, number}
		if err := check.expectVector(set, row.Slot); err != nil {
			return err
		}
		key := vectorKey(set, row.Slot)
		if _, err := s.from.get(key, func(vector []byte) error {
			rows = append(rows, copied{key, slices.Clone(vector)})
			_, err := unseal(vector)
			return err
		}); err != nil {
			return err
		}
	}
	row.Vectors = slot.Vectors // one of the two rows may be from before the point got its vectors
	s.batch.PutPoint(k.shard, k.id, row)
	s.batch.PutSlot(k.shard, row.Slot, slot)
	for _, r := range rows {
		s.batch.set(r.key, r.value)
	}
	s.report.Points++
	return nil
}

// slot returns an error if a slot has lost its point. Points sort before slots, so all readable
// points have been copied.
func (s *salvager) slot(k parsedKey, value []byte) error {
	row, err := decodeSlot(value)
	if err != nil {
		return err
	}
	if _, ok, err := s.from.Point(k.shard, row.ID); err != nil || ok {
		return nil // copied, or already reported
	}
	return fmt.Errorf("point %s is lost", row.ID)
}
