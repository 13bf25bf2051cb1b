package storage

import (
	"context"
	"io"

	"github.com/cockroachdb/pebble/v2"
)

// Pebble inserts a key into its skip lists in constant time if the key follows the one before.
// Otherwise it searches the list. The slots of new points ascend, and often their ids do too. But
// if their rows alternated, no key would follow the one before. So a Batch holds its slot rows back
// in Batch.slots, and appends them together as soon as their absence could be noticed.

func isSlotKey(key []byte) bool { return subOf(key) == subSlot }

// target returns the Pebble batch that takes a change of the key.
func (b *Batch) target(key []byte) *pebble.Batch {
	if isSlotKey(key) {
		return &b.slots
	}
	return b.batch
}

// whole returns the Pebble batch, with all changes so far.
func (b *Batch) whole() *pebble.Batch {
	if !b.slots.Empty() {
		b.fail(b.batch.Apply(&b.slots, nil))
		b.slots.Reset()
	}
	return b.batch
}

// batchReader is the pebble.Reader of a Batch.
type batchReader struct{ *Batch }

func (r batchReader) Get(key []byte) ([]byte, io.Closer, error) {
	if isSlotKey(key) {
		return r.whole().Get(key)
	}
	return r.batch.Get(key)
}

func (r batchReader) NewIter(o *pebble.IterOptions) (*pebble.Iterator, error) {
	return r.whole().NewIter(o)
}

func (r batchReader) NewIterWithContext(ctx context.Context, o *pebble.IterOptions) (*pebble.Iterator, error) {
	return r.whole().NewIterWithContext(ctx, o)
}
