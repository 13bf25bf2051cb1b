package engine

import (
	"context"
	"slices"
	"time"

	"github.com/vectord/vectord/api"
	"github.com/vectord/vectord/engine/internal/catalog"
	"github.com/vectord/vectord/engine/internal/commands"
	"github.com/vectord/vectord/internal/service"
)

// A request is admitted once, but may become many commands. And an operation that frees space in
// the end may need more at first: deleting a small key writes the rest of each payload again. So
// every command other than a delete of points also needs spare disk space (see budget.NoSpareDisk).

const (
	// spareWaitMax is how long a command waits for compactions to free disk space.
	spareWaitMax = 10 * time.Second
	spareBackoff = 100 * time.Millisecond
)

// frees reports whether operations of a kind free disk space in the end.
func frees(kind api.OperationKind) bool {
	switch kind {
	case api.OpDelete, api.OpDeletePayload, api.OpClearPayload, api.OpDeleteVectors:
		return true
	}
	return false
}

// addsTerms reports whether operations of a kind can make the payload indexes of a collection grow.
func addsTerms(col *catalog.Collection, kind api.OperationKind) bool {
	return len(col.Fields) > 0 && kind.WritesPayload()
}

// awaitSpareDisk waits until the disk has room for a command with these operations. It returns an
// error of KindNoSpace after spareWaitMax, or when ctx ends.
func (b *budget) awaitSpareDisk(ctx context.Context, ops ...api.Operation) error {
	writes := func(op api.Operation) bool { return op.Kind != api.OpDelete }
	for waited := time.Duration(0); slices.ContainsFunc(ops, writes); waited += spareBackoff {
		if err := b.NoSpareDisk(); err == nil || waited >= spareWaitMax || service.Sleep(ctx, spareBackoff) != nil {
			return err
		}
	}
	return nil
}

// noRoom returns an error if a pending write must pause until there is disk space or memory.
func (b *budget) noRoom(col *catalog.Collection, kind api.OperationKind) error {
	switch {
	case kind == api.OpDelete:
		return nil
	case frees(kind):
		return b.NoSpareDisk()
	}
	err := b.NoDisk()
	if err == nil && addsTerms(col, kind) {
		err = b.NoMemory()
	}
	return err
}

// admitCommand returns an error if the node lacks disk space or memory for a change of the catalog.
func (b *budget) admitCommand(kind commands.Kind) error {
	switch kind {
	case commands.KindCreateField, commands.KindCreateShardKey:
		return b.Admit()
	case commands.KindCreateCollection, commands.KindCreateVectorName, commands.KindBeginModelChange,
		commands.KindReshard, commands.KindSpread:
		return b.AdmitDisk()
	}
	return nil
}

// admitWrite returns an error if the node lacks disk space or memory for the operations. It waits
// while the indexes are too far behind.
func (db *DB) admitWrite(ctx context.Context, col *catalog.Collection, ops []api.Operation) error {
	upserts, adds, grows := false, false, false // points; points or terms in memory; bytes on disk
	for i := range ops {
		upserts = upserts || ops[i].Kind == api.OpUpsert
		adds = adds || upserts || addsTerms(col, ops[i].Kind)
		grows = grows || !frees(ops[i].Kind)
	}
	if grows {
		if err := db.budget.AdmitDisk(); err != nil {
			return err
		}
	}
	if adds {
		if err := db.budget.Admit(); err != nil {
			return err
		}
	}
	if upserts {
		return waitForIndex(ctx, col, ops)
	}
	return nil
}

// waitForIndex holds writers back while too many vectors wait for the graph, because every search
// scans them.
func waitForIndex(ctx context.Context, col *catalog.Collection, ops []api.Operation) error {
	points := 0
	for i := range ops {
		points += len(ops[i].Points)
	}
	began := time.Now()
	for _, s := range col.Shards {
		for _, x := range s.Indexes() {
			if err := x.AwaitRoom(ctx, began, 1+points/len(col.Shards)); err != nil {
				return err
			}
		}
	}
	return nil
}
