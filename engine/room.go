package engine

import (
	"context"
	"slices"
	"time"

	"github.com/vectord/vectord"
	"github.com/vectord/vectord/engine/catalog"
)

// A request is admitted once, but may become many commands. And an operation that frees space in
// the end may need more at first: deleting a small key writes the rest of each payload again. So
// every command other than a delete of points also needs spare disk space (see Budget.NoSpareDisk).

const (
	// spareWaitMax is how long a command waits for compactions to free disk space.
	spareWaitMax = 10 * time.Second
	sparePause   = 100 * time.Millisecond
)

// frees reports whether operations of a kind free disk space in the end.
func frees(kind vectord.OperationKind) bool {
	switch kind {
	case vectord.OpDelete, vectord.OpDeletePayload, vectord.OpClearPayload, vectord.OpDeleteVectors:
		return true
	}
	return false
}

// addsTerms reports whether operations of a kind can make the payload indexes of a collection grow.
func addsTerms(col *catalog.Collection, kind vectord.OperationKind) bool {
	return len(col.Fields) > 0 && (kind == vectord.OpSetPayload || kind == vectord.OpOverwritePayload)
}

// awaitSpareDisk waits until the disk has room for a command with these operations. It returns an
// error of KindNoSpace after spareWaitMax, or when ctx ends.
func (db *DB) awaitSpareDisk(ctx context.Context, ops ...vectord.Operation) error {
	writes := func(op vectord.Operation) bool { return op.Kind != vectord.OpDelete }
	for waited := time.Duration(0); slices.ContainsFunc(ops, writes); waited += sparePause {
		if err := db.budget.NoSpareDisk(); err == nil || waited >= spareWaitMax || pause(ctx, sparePause) != nil {
			return err
		}
	}
	return nil
}

// noRoom returns an error if a pending write must pause until there is disk space or memory.
func (db *DB) noRoom(col *catalog.Collection, kind vectord.OperationKind) error {
	switch {
	case kind == vectord.OpDelete:
		return nil
	case frees(kind):
		return db.budget.NoSpareDisk()
	}
	err := db.budget.NoDisk()
	if err == nil && addsTerms(col, kind) {
		err = db.budget.NoMemory()
	}
	return err
}
