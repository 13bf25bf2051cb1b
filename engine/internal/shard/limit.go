package shard

import (
	"errors"
	"fmt"
	"slices"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/payloadindex"
	"github.com/vectord/vectord/engine/internal/schema"
	"github.com/vectord/vectord/internal/payload"
	"github.com/vectord/vectord/storage"
)

// The size of a command says little about the work of applying it: a few ids may name large points
// with many postings, and a filter may have many conditions. So a Writer measures what it reads,
// tests and writes, and stops between two points when that exceeds its Limit. The measure depends
// only on the log and the state, so all replicas stop at the same point.
//
// An operation has the whole limit for itself, and a command starts no further operation once it
// has used the limit. So small operations stay atomic, and a command takes at most about twice the
// limit plus one point.

// writtenBytesMax bounds a command that cannot be cut. In a ledger, one command fills a whole
// payload index.
const writtenBytesMax = 1 << 30

// ErrTooLarge is the refusal for a command that writes more than writtenBytesMax.
var ErrTooLarge = api.Errorf(api.KindTooLarge,
	"the operation would write more than %d bytes at once: change fewer points at a time", writtenBytesMax)

// Cut is the refusal for an operation that does not fit in the rest of its command.
type Cut struct {
	// Done is how many of the first points or ids were applied. If all points must exist, a Writer
	// applies none unless it has checked them all.
	Done int
	// Fits is how many points probably fit in a command; 0: unknown.
	Fits int
}

func (c *Cut) Error() string { return fmt.Sprintf("the command is full after %d points", c.Done) }

// CutOf returns the refusal if it is a *Cut, and otherwise nil.
func CutOf(refusal error) *Cut {
	cut, _ := errors.AsType[*Cut](refusal)
	return cut
}

// StartCommand begins to measure a command.
func (c *Changes) StartCommand() { c.begun, c.worked = c.batch.Size(), false }

// Spent returns how much was read and written since StartCommand.
func (c *Changes) Spent() storage.Size { return c.batch.Size().Since(c.begun) }

// exceeds reports whether the batch has grown by at least limit bytes.
func (w *Writer) exceeds(since storage.Size, limit int) bool {
	return w.batch.Size().Since(since).Bytes() >= limit
}

// testBytes is how many bytes of the limit one unit of a filter's work takes.
const testBytes = 8

// matches tests a filter on a point, and counts this work toward the limit. It returns a refusal if
// this point alone is too much work.
func (w *Writer) matches(f *schema.Filter, id api.PointID, row storage.PointRow) (holds bool, refusal, err error) {
	holds, work, err := f.Measure(id, row)
	w.batch.Charge(work * testBytes)
	if errors.Is(err, payload.ErrTooMuchWork) {
		return false, fmt.Errorf("point %s: %w", id, err), nil
	}
	return holds, nil, err
}

// readEnough reports whether an operation must stop checking points, to leave room for its writes.
func (w *Writer) readEnough() bool { return w.exceeds(w.begun, w.Limit/2) }

// outcome gets the error of a change of one point, and returns a refusal if the change was too
// large.
func (w *Writer) outcome(id api.PointID, err error) (refusal, _ error) {
	switch {
	case errors.Is(err, payloadindex.ErrTooManyTerms):
		return fmt.Errorf("point %s: %w", id, err), nil
	case err == nil && w.all.Spent().Written > writtenBytesMax:
		return ErrTooLarge, nil
	}
	return nil, err
}

// mark is a state of a Writer to which it can return.
type mark struct {
	batch                  storage.Savepoint
	steps, touched, fields int // lengths
	points, payload        int64
	deleted, effects       int
}

func (w *Writer) mark() mark {
	c := w.changes
	return mark{batch: w.batch.Savepoint(), steps: len(c.steps), touched: len(c.touched), fields: len(c.fields),
		points: c.points, payload: c.payload, deleted: w.Deleted, effects: len(w.Effects)}
}

// undo discards the changes since a mark.
func (w *Writer) undo(m mark) {
	w.batch.Rollback(m.batch)
	c := w.changes
	for _, s := range slices.Backward(c.steps[m.steps:]) {
		switch s.kind {
		case slotFilled:
			c.shard.allocator.release(s.slot)
		case slotFreed:
			c.shard.allocator.take(s.slot)
		}
	}
	c.steps, c.touched, c.fields = c.steps[:m.steps], c.touched[:m.touched], c.fields[:m.fields]
	c.points, c.payload = m.points, m.payload
	w.Deleted, w.Effects = m.deleted, w.Effects[:m.effects]
}

// Undo discards all changes of the batch since the first of the writers was created. They must be
// all writers since then, in the order of their creation.
func Undo(writers ...*Writer) {
	first := writers[0].created.batch
	for _, w := range slices.Backward(writers) {
		m := w.created
		m.batch = first // a rollback copies the batch, so do only one
		w.undo(m)
	}
}
